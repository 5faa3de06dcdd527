//! Keeps the primary out of a window that only the primary knows to be withdrawn (R18).
//!
//! The secondary can open a session alone, from its own copy of the timetable. A change of that
//! session therefore takes effect at the primary at once, but its old window stays in the state. The
//! primary serves nobody in that window until the secondary cannot use it any more.
//!
//! Each withdrawal raises the session's revision. Promises and reservations name one revision, so they
//! do not stop the session from opening at its new time.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::plan::TransitionResult;
use super::resume::has_promises;
use super::unplanned::Order;
use super::{Act, Fencing, Plan, rollover, unattended};
use crate::access::script::ScriptOperation;
use crate::apply::Context;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::audit::{Event, Facts, Kind};
use crate::line::{self, LineId};
use crate::primitives::id::{NodeId, SessionId};
use crate::primitives::time::UnixMs;
use crate::removal::ledger;
use crate::schedule::calendar::{Calendar, Session};
use crate::state::State;
use crate::topology::witness::{self, WitnessKey};

/// Maximum number of stored windows.
const WINDOWS_MAX: usize = 256;

/// A session at the secondary, as it was before the timetable moved, changed or deleted it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithdrawnWindow {
    /// The old calendar entry.
    pub session: Session,
    /// The number of that session's earlier withdrawals.
    pub revision: u64,
    /// When it was withdrawn.
    pub at: UnixMs,
    /// The witness without whose grant the secondary cannot open it, if there is one.
    pub witness: Option<WitnessKey>,
    /// The end of the primary's duty to stay out. `None` while the window is kept.
    pub release: Option<WindowRelease>,
    /// Whether the main line knows if the secondary opened it.
    pub is_settled: bool,
}

/// The entry from which the primary may serve in a withdrawn window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowRelease {
    /// Its time.
    pub at: UnixMs,
    /// Set if operators forced it.
    pub fencing: Option<Fencing>,
    /// The secondary's nodes at that time. A successor cannot know what they did in the window.
    pub nodes: Vec<NodeId>,
}

/// The leader's grounds for releasing a window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseGrounds {
    /// These nodes have durably promised never to start the window's branch.
    Promised(Vec<NodeId>),
    /// This witness has reserved the window for the primary.
    Reserved(WitnessKey),
    /// The window is over.
    Passed,
}

/// A withdrawn window in an audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowFacts {
    /// The session.
    pub session: SessionId,
    /// The window's revision.
    pub revision: u64,
    /// Its start.
    pub opens: UnixMs,
    /// Its end.
    pub closes: UnixMs,
    /// Whether the main line knows if the secondary opened it.
    pub is_settled: bool,
    /// The start of the pause that this record ends, if there was one.
    pub paused_since: Option<UnixMs>,
}

impl WithdrawnWindow {
    /// Returns the period in which the primary stays out, if it has begun by `now`. The end is `NEVER`
    /// until the release, because that entry ends the tokens and codes that a branch may have used.
    #[must_use]
    pub fn pause(&self, now: UnixMs) -> Option<(UnixMs, UnixMs)> {
        let from = self.session.opens.max(self.at);
        let until = self.release.as_ref().map_or(UnixMs::NEVER, |end| end.at);
        (from <= now && from < until).then_some((from, until))
    }

    /// Whether the promises of these nodes show that the window's branch never serves, and never has.
    #[must_use]
    pub fn is_settled_by(&self, state: &State, promised: &[NodeId]) -> bool {
        match &self.release {
            Some(WindowRelease { nodes, .. }) => {
                nodes.iter().filter(|id| promised.contains(id)).count() > nodes.len() / 2
            }
            None => has_promises(state, &self.session, promised),
        }
    }

    /// Returns the witness whose reservation would release the window now.
    #[must_use]
    pub fn arbiter(&self, state: &State) -> Option<WitnessKey> {
        let order = witness::unattended_order(state)?;
        self.witness.filter(|key| *key == order.settings.key)
    }

    fn is(&self, id: &SessionId, revision: u64) -> bool {
        self.session.id == *id && self.revision == revision
    }
}

/// Iterates over the stored windows, oldest withdrawal first.
pub fn windows(state: &State) -> impl Iterator<Item = &WithdrawnWindow> {
    state.header.withdrawn.iter().flat_map(|all| all.iter())
}

/// Iterates over the windows that the primary must stay out of.
pub fn kept(state: &State) -> impl Iterator<Item = &WithdrawnWindow> {
    windows(state).filter(|window| window.release.is_none() && state.header.line == LineId::Main)
}

/// Returns the window for which the main line serves nobody at `now`.
#[must_use]
pub fn pausing(state: &State, now: UnixMs) -> Option<&WithdrawnWindow> {
    kept(state).find(|window| window.session.opens <= now)
}

/// Returns the kept window that an abandonment of this session ends. A branch that the main line knows
/// of is abandoned in the usual way.
#[must_use]
pub fn to_abandon<'a>(state: &'a State, id: &SessionId) -> Option<&'a WithdrawnWindow> {
    let own = kept(state).filter(|window| window.session.id == *id);
    own.min_by_key(|window| window.session.opens)
        .filter(|_| state.active_branch() != Some(id))
}

/// Returns the revision of the session: that of its order to open, or else the timetable's.
#[must_use]
pub fn revision(state: &State, id: &SessionId) -> u64 {
    if let Some(unplanned) = state.plan(id).and_then(|plan| plan.unplanned.as_ref()) {
        return unplanned.order.revision;
    }
    let own = windows(state).filter(|window| window.session.id == *id);
    let next = own.map(|window| window.revision.saturating_add(1));
    next.max().unwrap_or(0)
}

/// Whether some earlier state of this line let the secondary open the session alone. A secondary that
/// is cut off knows of no later withdrawal or expiry, so those do not count.
#[must_use]
pub fn was_openable(state: &State, session: &Session) -> bool {
    if let Some(plan) = state.plan(&session.id) {
        // A line that adopted the session while it served its own is held back only by the timetable.
        return plan.is_unplanned_and_unfinished()
            && plan.session == *session
            && state.header.paused_for.as_ref() != Some(&session.id);
    }
    let plan = Plan::digest_of(session);
    let is_granted = state.grants().any(|grant| {
        grant.terms.plan == plan && grant.terms.deeds.contains(&ScriptOperation::OpenUnplanned)
    });
    let approvals = state.approvals(&Act::Open(session.id.clone()));
    let is_approved = approvals.is_some_and(|all| all.plan == plan && all.were_enough(state));
    (is_granted || is_approved) && state.nodes_of(&session.centre).next().is_some()
}

/// Returns the secondary's recent and future sessions that `new` changes or lacks, and that matter to that
/// centre: it may open them alone, or may have given them up for good.
fn changed_by(state: &State, new: &Calendar, now: UnixMs) -> Vec<Session> {
    let Some(primary) = state.primary().map(|primary| &primary.name) else {
        return Vec::new();
    };
    let soon = now.plus(unattended::SKIP_LEAD_MS);
    let due = [now, soon].map(|at| state.calendar.session_at(at, primary));
    let is_recent = |old: &Session| now < old.closes.plus(unattended::RECENT_MS);
    let approved = state.approvals.iter().map(|all| all.act.session());
    let ids: BTreeSet<&SessionId> = (state.grants().map(|grant| &grant.terms.session))
        .chain(approved)
        .chain(state.unplanned().map(|plan| &plan.session.id))
        .chain(due.iter().flatten().map(|session| &session.id))
        .collect();
    let is_due = |old: &Session| old.opens <= soon && state.plan(&old.id).is_none();
    ids.into_iter()
        .filter_map(|id| state.calendar.session(id, primary))
        .filter(|old| old.centre != *primary && is_recent(old))
        .filter(|old| new.session(&old.id, primary).as_ref() != Some(old))
        .filter(|old| is_due(old) || was_openable(state, old))
        .collect()
}

/// Returns the sessions whose old windows the secondary could still use, if `new` took effect.
#[must_use]
pub fn exposed_by(state: &State, new: &Calendar, now: UnixMs) -> Vec<Session> {
    let mut sessions = changed_by(state, new, now);
    sessions.retain(|old| now < old.closes && was_openable(state, old));
    sessions
}

/// Returns the stored windows as they will be once `new` takes effect.
///
/// # Errors
/// `TooMany`, if no window can make room.
pub(crate) fn after_change(
    state: &State,
    new: &Calendar,
    now: UnixMs,
) -> Result<Option<Arc<Vec<WithdrawnWindow>>>, Rejection> {
    let changed = changed_by(state, new, now);
    if changed.is_empty() || !state.rules().keeps_withdrawn_windows() {
        return Ok(state.header.withdrawn.clone());
    }
    let mut all: Vec<WithdrawnWindow> = windows(state).cloned().collect();
    for session in changed {
        let is_exposed = was_openable(state, &session);
        let witness = state.witness().map(|witness| witness.settings().key);
        let window = WithdrawnWindow {
            revision: revision(state, &session.id),
            at: now,
            witness: witness.filter(|_| unattended::may_skip(state, &session)),
            release: (!is_exposed || session.closes <= now)
                .then(|| release_at(state, &session, now, None)),
            is_settled: !is_exposed || state.plan(&session.id).is_some(),
            session,
        };
        // The new window carries the revision on.
        let is_spent = |old: &WithdrawnWindow| old.is_settled && old.release.is_some();
        all.retain(|old| old.session.id != window.session.id || !is_spent(old));
        all.push(window);
    }
    while all.len() > WINDOWS_MAX {
        // Both centres must find the same revision for a session that can still open.
        let is_over = |old: &WithdrawnWindow| {
            let listed = new.session(&old.session.id, &old.session.centre);
            old.is_settled && old.release.is_some() && listed.is_none_or(|one| one.closes <= now)
        };
        all.remove(all.iter().position(is_over).ok_or(Rejection::TooMany)?);
    }
    Ok(Some(Arc::new(all)))
}

fn release_at(
    state: &State,
    session: &Session,
    at: UnixMs,
    fencing: Option<Fencing>,
) -> WindowRelease {
    let nodes = state.nodes_of(&session.centre).collect();
    WindowRelease { at, fencing, nodes }
}

fn change(state: &mut State, id: &SessionId, revision: u64, edit: impl Fn(&mut WithdrawnWindow)) {
    if let Some(all) = &mut state.header.withdrawn
        && all.iter().any(|window| window.is(id, revision))
    {
        let all = Arc::make_mut(all).iter_mut();
        all.filter(|window| window.is(id, revision)).for_each(edit);
    }
}

/// Lets the primary serve in the window, unless it already may.
fn end_pause(state: &mut State, window: &WithdrawnWindow, now: UnixMs, fencing: Option<Fencing>) {
    let end = release_at(state, &window.session, now, fencing);
    change(state, &window.session.id, window.revision, |stored| {
        stored.release.get_or_insert_with(|| end.clone());
    });
}

/// Like `end_pause`, although a branch may have served: that is a line change.
fn end_pause_blindly(
    state: &mut State,
    window: &WithdrawnWindow,
    now: UnixMs,
    fencing: Option<Fencing>,
) {
    end_pause(state, window, now, fencing);
    if window.session.opens <= now {
        line::end_short_lived(state);
        state.header.line_since = now;
        rollover::refuse_unrecorded_codes(state, now);
    }
}

/// Applies the leader's `ReleaseWindow`.
pub(super) fn release(
    state: &mut State,
    context: &Context<'_>,
    (id, revision): (&SessionId, u64),
    grounds: &ReleaseGrounds,
) -> TransitionResult {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    let window = windows(state).find(|window| window.is(id, revision));
    let window = window.ok_or(Rejection::NoSuchSession)?.clone();
    let is_proved = match grounds {
        ReleaseGrounds::Passed if window.release.is_some() => return Err(Rejection::AlreadySo),
        ReleaseGrounds::Passed if context.now < window.session.closes => {
            return Err(Rejection::ChangedSince);
        }
        ReleaseGrounds::Passed => {
            end_pause_blindly(state, &window, context.now, None);
            return Ok(Answer::Nothing);
        }
        _ if window.is_settled => return Err(Rejection::AlreadySo),
        ReleaseGrounds::Promised(nodes) => window.is_settled_by(state, nodes),
        ReleaseGrounds::Reserved(key) => window.arbiter(state) == Some(*key),
    };
    if !is_proved {
        return Err(Rejection::EvidenceDiffers);
    }
    end_pause(state, &window, context.now, None);
    change(state, id, revision, |stored| stored.is_settled = true);
    // A forced release opened that gap, unless another window of the session did.
    let is_unknown = |other: &WithdrawnWindow| other.session.id == *id && !other.is_settled;
    if state.plan(id).is_none() && !windows(state).any(is_unknown) {
        ledger::close_gap(state, id);
    }
    Ok(Answer::Nothing)
}

/// Releases a window on two operators' word, together with the session's others that have begun.
pub(super) fn force(state: &mut State, window: &WithdrawnWindow, now: UnixMs, fencing: Fencing) {
    let id = &window.session.id;
    let begun = kept(state).filter(|one| one.session.id == *id && one.session.opens <= now);
    for one in begun.chain([window]).cloned().collect::<Vec<_>>() {
        rollover::open_gap(state, &one.session, one.session.closes);
        end_pause_blindly(state, &one, now, Some(fencing));
    }
}

/// Notes that the secondary has opened this order's window. The session's plan is its record from now on.
pub(super) fn note_opening(state: &mut State, order: &Order) {
    change(state, &order.session.id, order.revision, |window| {
        window.is_settled = true;
    });
}

/// Releases the window of a session that has just been rolled over or abandoned.
pub(super) fn note_ending(state: &mut State, plan: &Plan, now: UnixMs) {
    let revision = plan.unplanned.as_ref().map(|one| one.order.revision);
    let is_own =
        |window: &&WithdrawnWindow| revision.is_some_and(|own| window.is(&plan.session.id, own));
    let window = windows(state).find(is_own).cloned();
    if let Some(window) = window {
        end_pause(state, &window, now, None);
    }
}

/// Releases every window, because its centre becomes the primary. A node serves one line at a time.
pub(crate) fn note_role_change(state: &mut State, now: UnixMs) {
    for window in kept(state).cloned().collect::<Vec<_>>() {
        end_pause(state, &window, now, None);
    }
}

/// Releases every window, because a restored cluster has other nodes. Those cannot settle a past one.
pub(crate) fn note_restore(state: &mut State, now: UnixMs) {
    let Some(all) = &mut state.header.withdrawn else {
        return;
    };
    for window in Arc::make_mut(all) {
        window.is_settled |= now < window.session.opens;
        window.witness = None;
        let (at, fencing) =
            (window.release.as_ref()).map_or((now, None), |end| (end.at, end.fencing));
        let nodes = Vec::new();
        window.release = Some(WindowRelease { at, fencing, nodes });
    }
}

/// Returns an audit event for each window that an entry has kept, released or settled.
pub(crate) fn events(before: Option<&Arc<Vec<WithdrawnWindow>>>, state: &State) -> Vec<Event> {
    let after = state.header.withdrawn.as_ref();
    if before.map(Arc::as_ptr) == after.map(Arc::as_ptr) {
        return Vec::new();
    }
    let earlier = |new: &WithdrawnWindow| {
        before?
            .iter()
            .find(|old| old.is(&new.session.id, new.revision))
    };
    let event = |window: &WithdrawnWindow| {
        let was_kept = earlier(window).is_some_and(|old| old.release.is_none());
        let pause = window.release.as_ref().and_then(|end| window.pause(end.at));
        let outcome = match (&window.release, window.is_settled) {
            (None, false) => "the primary stays out until the secondary has given it up",
            (None, true) => "the secondary has opened it, and the primary stays out",
            (Some(_), false) => "the primary may serve; the secondary may have opened it",
            (Some(_), true) => "the primary may serve",
        };
        let (session, zone) = (&window.session, &state.calendar.zone);
        let facts = WindowFacts {
            session: session.id.clone(),
            revision: window.revision,
            opens: session.opens,
            closes: session.closes,
            is_settled: window.is_settled,
            paused_since: pause.filter(|_| was_kept).map(|(from, _)| from),
        };
        Event::new(Kind::SessionWithdrawn)
            .facts(Facts::Withdrawal(facts))
            .detail(format!(
                "{}, {}: {outcome}",
                session.id,
                session.window(zone)
            ))
    };
    let changed = windows(state).filter(|window| earlier(window) != Some(window));
    changed.map(event).collect()
}
