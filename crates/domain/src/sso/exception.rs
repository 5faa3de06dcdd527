//! Temporary exceptions for a client: a replaced secret that still works, and admission to one
//! session at the secondary. Two operators grant either.

use serde::{Deserialize, Serialize};

use super::access;
use super::application::{self, Application, Settings};
use crate::access::approval::{Act, Target};
use crate::access::registration::validate_reason;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::primitives::digest::Digest;
use crate::primitives::id::{ApplicationId, SessionId};
use crate::primitives::time::UnixMs;
use crate::schedule::session;
use crate::state::State;

/// The longest overlap of two secrets, in seconds: 30 days.
pub const OVERLAP_S_MAX: u32 = 30 * 86_400;

/// An exception, as operators sign it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientException {
    /// Registers the settings with a new secret, and keeps the old one for this many seconds.
    Overlap(Box<Settings>, u32),
    /// Lets the client work in this business session at the secondary.
    Admission(ApplicationId, SessionId),
}

impl ClientException {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Overlap(..) => "application.register",
            Self::Admission(..) => "application.admit",
        }
    }

    pub(crate) fn arguments(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Overlap(settings, seconds) => {
                let mut arguments = settings.act(true, None).arguments();
                arguments.push(("overlap", format!("{seconds} s")));
                arguments
            }
            Self::Admission(id, session) => {
                vec![
                    ("application", id.to_string()),
                    ("session", session.to_string()),
                ]
            }
        }
    }
}

/// A client's replaced secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSecret {
    /// The secret's hash.
    pub hash: Digest,
    /// The application's `since` before the replacement.
    pub since: UnixMs,
    /// When it stops working.
    pub ends_at: UnixMs,
    /// Whether a must-repeat item holds it.
    pub is_held: bool,
}

impl OldSecret {
    /// Keeps the client's present secret for `seconds`.
    pub(super) fn keep(
        known: Option<&Application>,
        seconds: u32,
        now: UnixMs,
    ) -> Result<Self, Rejection> {
        if !(1..=OVERLAP_S_MAX).contains(&seconds) {
            return Err(invalid("an overlap lasts from 1 second to 30 days"));
        }
        // An overlap must not bring back a secret that is on hold (I13).
        let working = known.filter(|known| known.client().is_some());
        let (hash, since) = working
            .and_then(|known| Some((known.secret?, known.since)))
            .ok_or_else(|| invalid("the client has no working secret to keep; omit the overlap"))?;
        Ok(Self {
            hash,
            since,
            ends_at: now.plus(u64::from(seconds) * 1_000),
            is_held: false,
        })
    }
}

fn invalid(problem: impl Into<String>) -> Rejection {
    Rejection::BadValues(vec![problem.into()])
}

/// Destroys the replaced secret. A paused main line and a branch accept this too.
pub(super) fn end_overlap(
    state: &mut State,
    context: &Context<'_>,
    id: &ApplicationId,
    reason: &str,
) -> Result<Effect, Rejection> {
    session::operator(context)?;
    validate_reason(reason)?;
    let known = state
        .sso
        .application(id)
        .ok_or(Rejection::NoSuchApplication)?;
    known.overlap(context.now).ok_or(Rejection::AlreadySo)?;
    application::restrict(state, id, |known| known.old_secret = None);
    let event = Event::new(Kind::SecretOverlapEnded)
        .detail(format!("{id}: {reason}"))
        .reason(reason);
    Ok(Effect::done(Answer::Nothing, event))
}

/// Records an approval of the admission. Only a branch accepts it, so the rollover ends it.
pub(super) fn admit(
    state: &mut State,
    context: &Context<'_>,
    (id, session): (&ApplicationId, &SessionId),
    reason: &str,
) -> Result<Effect, Rejection> {
    session::operator(context)?;
    validate_reason(reason)?;
    let client = state.sso.application(id).and_then(Application::client);
    let client = client.ok_or(Rejection::NoSuchApplication)?;
    let running = state.header.current.as_ref();
    let Some(running) = running.filter(|_| access::is_real_day(state)) else {
        return Err(invalid(
            "no business session is running at the secondary; use tidemark application update, \
             with --real-days or --allow-drills",
        ));
    };
    if running != session {
        return Err(invalid(format!("the running session is {running}")));
    }
    if access::serves_client(state, id, client) {
        return Err(Rejection::AlreadySo);
    }
    let act = Act::Client(ClientException::Admission(id.clone(), session.clone()));
    let counted = Target::Named(format!("admit application {id}"), act).record(state, context)?;
    let (have, need) = (counted.have, counted.need);
    let event = Event::new(Kind::ActApproved)
        .detail(format!("admit application {id}: {reason}"))
        .reason(reason);
    let mut effect = Effect::done(Answer::Approved { have, need }, event);
    if have >= need {
        state
            .sso
            .applications
            .change(id, |known| known.is_admitted = true);
        let event = Event::new(Kind::ClientAdmitted)
            .detail(format!("{id}: {session}"))
            .reason(reason);
        effect.events.push(event.approved(counted.act));
    }
    Ok(effect)
}
