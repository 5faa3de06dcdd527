//! The queue of back-channel logouts, and their results for a drill's evidence.
//!
//! A closed branch applies no more entries, so it cannot record deliveries. Its queue is therefore
//! part of the evidence, and the main line takes it over at rollover.

use serde::{Deserialize, Serialize};

use super::client_login::{CLIENT_LOGINS_MAX, ClientLogin, Sid};
use super::subject::SubjectId;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::line::LineId;
use crate::primitives::encoding::encode;
use crate::primitives::id::{ApplicationId, SessionId};
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Maximum number of queued logouts.
pub const QUEUED_MAX: usize = 2 * CLIENT_LOGINS_MAX;
/// Maximum number of logouts in one report.
pub const REPORTED_MAX: usize = 1_000;
/// Maximum number of logouts that a rollover carries. The rest count as failed.
pub const CARRIED_MAX: usize = 5_000;
/// Maximum encoded size of those logouts. With long issuers, they would not fit into one log entry.
const CARRIED_BYTES_MAX: usize = 1 << 20;

/// A back-channel logout that awaits delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Logout {
    /// The client to notify.
    pub client: ApplicationId,
    /// The `sid` claim.
    pub sid: Sid,
    /// The `sub` claim.
    pub subject: SubjectId,
    /// The `iss` claim.
    pub issuer: String,
    /// The session, if the login was on a branch.
    pub branch: Option<SessionId>,
    /// When the logout entered this line's queue.
    pub since: UnixMs,
}

impl Record for Logout {
    type Key = (ApplicationId, Sid);
    const TABLE: &'static str = "logout";
    fn key(&self) -> Self::Key {
        (self.client.clone(), self.sid)
    }
}

/// The results of logging a branch's people out of one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogoutTally {
    /// The branch's session.
    pub session: SessionId,
    /// The client.
    pub client: ApplicationId,
    /// The number of its logins that have ended.
    pub ended: u64,
    /// The number of logouts that it confirmed.
    pub confirmed: u64,
    /// The number of logouts that were given up.
    pub failed: u64,
    /// The number that were never sent, because it has no back-channel logout URI.
    pub unsent: u64,
}

impl Record for LogoutTally {
    type Key = (SessionId, ApplicationId);
    const TABLE: &'static str = "logout tally";
    fn key(&self) -> Self::Key {
        (self.session.clone(), self.client.clone())
    }
}

impl LogoutTally {
    /// Returns the number of logouts that are still being tried.
    #[must_use]
    pub fn pending(&self) -> u64 {
        let settled = self.confirmed.saturating_add(self.failed);
        self.ended
            .saturating_sub(settled.saturating_add(self.unsent))
    }
}

/// A closed branch's logouts, as its evidence holds them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchLogouts {
    /// The results so far, by client.
    pub tallies: Vec<LogoutTally>,
    /// The logouts that the main line must deliver.
    pub queued: Vec<Logout>,
}

impl BranchLogouts {
    /// Returns the logouts of a closed branch, or `None` if no client had a login on it.
    #[must_use]
    pub fn from_branch(state: &State) -> Option<Self> {
        let LineId::Branch { session, .. } = &state.header.line else {
            return None;
        };
        let mut carried = Self::default();
        let mut bytes_left = CARRIED_BYTES_MAX;
        let own = tallies(state, session).count();
        for (done, tally) in tallies(state, session).enumerate() {
            // Share the room, so that a large client does not displace the small ones.
            let room = (CARRIED_MAX - carried.queued.len()) / (own - done);
            let queued = queued_for(state, &tally.client);
            let queued = queued.filter(|logout| logout.branch.as_ref() == Some(session));
            let reserved = bytes_left - bytes_left / (own - done);
            let queued = queued.take(room).take_while(|logout| {
                let left = bytes_left.checked_sub(encode(*logout).len());
                let left = left.filter(|left| *left >= reserved);
                bytes_left = left.unwrap_or(bytes_left);
                left.is_some()
            });
            let queued: Vec<Logout> = queued.cloned().collect();
            let dropped = tally.pending().saturating_sub(queued.len() as u64);
            carried.tallies.push(LogoutTally {
                failed: tally.failed.saturating_add(dropped),
                ..tally.clone()
            });
            carried.queued.extend(queued);
        }
        (own > 0).then_some(carried)
    }
}

/// Returns the logouts that a branch owes if it is dropped in this state, without a close.
#[must_use]
pub fn owed_by(branch: &State) -> Vec<Logout> {
    let mut state = branch.clone();
    super::client_login::end_where(&mut state, |_, _| true);
    let own = state.sso.logouts.iter().filter(|one| one.branch.is_some());
    own.cloned().collect()
}

/// Iterates over the client's queued logouts.
pub fn queued_for<'a>(
    state: &'a State,
    client: &'a ApplicationId,
) -> impl Iterator<Item = &'a Logout> {
    let from = state.sso.logouts.iter_from(&(client.clone(), Sid([0; 16])));
    from.take_while(move |logout| logout.client == *client)
}

/// Returns the number of queued logouts.
#[must_use]
pub fn queued_count(state: &State) -> usize {
    state.sso.logouts.len()
}

/// Iterates over the results of a branch's logouts, by client. The main line has them from the
/// rollover on.
pub fn tallies<'a>(
    state: &'a State,
    session: &'a SessionId,
) -> impl Iterator<Item = &'a LogoutTally> {
    let first = (session.clone(), ApplicationId::first());
    let from = state.sso.tallies.iter_from(&first);
    from.take_while(move |tally| tally.session == *session)
}

fn count(state: &mut State, logout: &Logout, change: impl FnOnce(&mut LogoutTally)) {
    if let Some(session) = &logout.branch {
        let key = (session.clone(), logout.client.clone());
        state.sso.tallies.change(&key, change);
    }
}

pub(super) fn queue(state: &mut State, login: &ClientLogin) {
    let logout = Logout {
        client: login.client.clone(),
        sid: login.sid,
        subject: login.subject,
        issuer: login.issuer.clone(),
        branch: login.branch.clone(),
        since: state.header.clock,
    };
    if let Some(session) = login.branch.clone() {
        let client = login.client.clone();
        let known = state.sso.tallies.get(&(session.clone(), client.clone()));
        let mut tally = known.cloned().unwrap_or(LogoutTally {
            session,
            client,
            ended: 0,
            confirmed: 0,
            failed: 0,
            unsent: 0,
        });
        tally.ended = tally.ended.saturating_add(1);
        state.sso.tallies.set(tally);
    }
    insert(state, logout);
}

fn insert(state: &mut State, logout: Logout) {
    let application = state.sso.application(&logout.client);
    let client = application.and_then(|known| known.settings.client.as_ref());
    if client.is_none_or(|client| client.backchannel_logout_uri.is_none()) {
        count(state, &logout, |one| {
            one.unsent = one.unsent.saturating_add(1)
        });
    } else if state.sso.logouts.len() >= QUEUED_MAX {
        count(state, &logout, |one| {
            one.failed = one.failed.saturating_add(1)
        });
    } else {
        state.sso.logouts.set(logout);
    }
}

/// Takes a closed branch's logouts over, and drops the results of sessions that are no longer kept.
pub(crate) fn carry(state: &mut State, session: &SessionId, logouts: Option<&BranchLogouts>) {
    let Some(logouts) = logouts.filter(|_| !state.sso.applications.is_empty()) else {
        return;
    };
    let tallies = state.sso.tallies.iter();
    let old = tallies.filter(|tally| state.plan(&tally.session).is_none());
    for key in old.map(Record::key).collect::<Vec<_>>() {
        state.sso.tallies.remove(&key);
    }
    let tallies = logouts.tallies.iter();
    for tally in tallies.filter(|tally| tally.session == *session) {
        state.sso.tallies.set(tally.clone());
    }
    for logout in logouts.queued.iter().take(CARRIED_MAX) {
        let since = state.header.clock;
        insert(
            state,
            Logout {
                since,
                ..logout.clone()
            },
        );
    }
}

pub(super) fn report(
    state: &mut State,
    context: &Context<'_>,
    client: &ApplicationId,
    (confirmed, failed): (&[Sid], &[Sid]),
) -> Result<Effect, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    if confirmed.len() + failed.len() > REPORTED_MAX {
        return Err(Rejection::TooMany);
    }
    let mut settle = |sids: &[Sid], field: fn(&mut LogoutTally) -> &mut u64| {
        let mut settled = 0_u32;
        for sid in sids {
            if let Some(logout) = state.sso.logouts.remove(&(client.clone(), *sid)) {
                count(state, &logout, |one| {
                    *field(one) = field(one).saturating_add(1)
                });
                settled += 1;
            }
        }
        settled
    };
    let confirmed = settle(confirmed, |tally| &mut tally.confirmed);
    let failed = settle(failed, |tally| &mut tally.failed);
    if confirmed + failed == 0 {
        return Err(Rejection::AlreadySo);
    }
    let detail = format!("{client}: {confirmed} confirmed, {failed} given up");
    let event = Event::new(Kind::LogoutsReported).detail(detail);
    Ok(Effect::done(Answer::Nothing, event))
}
