//! Shadow drills: a branch at the secondary while the primary goes on serving.
//!
//! A shadow drill never pauses the main line, ends its tokens or makes it refuse everyone's
//! authenticator codes. Only front ends and back ends that are registered for drills reach the
//! branch. People can only log in and out, and the server runs each login step on the main line
//! first.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::plan::{TransitionResult, evict_finished_plans, plan_answer, plan_of};
use super::{Boundary, BranchRecord, Ending, Phase, Plan, agreed};
use crate::access::registration::{CallerId, validate_reason};
use crate::access::script::{self, ScriptOperation};
use crate::apply::envelope::{Actor, Command};
use crate::apply::outcome::{self, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::auth::factor::Method;
use crate::auth::{login, migration};
use crate::directory::account::Account;
use crate::drill::checks::is_unchanged;
use crate::line::{self, LineId};
use crate::machine::grant;
use crate::primitives::digest::Digest;
use crate::primitives::id::ApplicationId;
use crate::primitives::id::{AccountId, ParticipantId, SessionId};
use crate::primitives::table::{Expiring, Table};
use crate::primitives::time::UnixMs;
use crate::removal::hold;
use crate::schedule::calendar::Session;
use crate::state::State;

/// The id of every shadow drill starts with this.
pub const ID_PREFIX: &str = "shadow-";
/// The shortest and the longest shadow drill.
pub const DURATION_MS: std::ops::RangeInclusive<u64> = 60_000..=12 * 3_600_000;
/// The leader rolls a shadow drill over this long after it closes, unless the script that runs the
/// drill has already done so.
pub const ROLLOVER_AFTER_MS: u64 = 5 * 60_000;
/// The leader cancels a shadow drill that is still unfinished this long after its closing time.
pub const CANCEL_AFTER_MS: u64 = 15 * 60_000;

/// The settings of a shadow drill: a session whose branch runs while the primary goes on serving.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shadow {
    /// The participants whose people may log in on the branch. If empty, only canaries may.
    pub participants: BTreeSet<ParticipantId>,
}

/// Returns the record of the current shadow drill: on the main line, the unfinished one; on a
/// branch, the one that it serves.
#[must_use]
pub fn plan(state: &State) -> Option<&Plan> {
    state.plan(state.header.shadow.as_ref()?)
}

/// Whether the state is a shadow drill's branch.
#[must_use]
pub fn is_branch(state: &State) -> bool {
    state.header.shadow.is_some() && state.header.line != LineId::Main
}

/// Whether the actor is a front end or back end that is registered for drills.
#[must_use]
pub fn is_drill_caller(state: &State, actor: &Actor) -> bool {
    let known = CallerId::from_actor(actor).and_then(|id| state.registrations.get(&id));
    known.is_some_and(|known| known.drill)
}

/// Whether the main line still allows this account to log in or use a token on a shadow drill's
/// branch. The drill must be running. The account must not be suspended, on hold or locked, and
/// must not have changed since the boundary.
#[must_use]
pub fn main_line_allows(
    main: &State,
    branch: &State,
    (id, method): (&AccountId, Method),
    now: UnixMs,
) -> bool {
    let is_same_drill = main.header.shadow == branch.header.shadow;
    let Some(plan) = plan(main).filter(|plan| is_same_drill && plan.closed_at.is_none()) else {
        return false;
    };
    // Canaries skip the checks: a drill changes them on the branch, and they grant no access.
    if id.is_canary() || planted::is(Fault::ShadowIgnoresMainLine) {
        return true;
    }
    let (Some(account), Some(copy)) = (main.account(id), branch.account(id)) else {
        return false;
    };
    // Wrong codes do not lock a passkey.
    let otp = account.otp.as_ref();
    let is_code_locked = otp.is_some_and(|otp| otp.locked() && otp.passkeys().next().is_none());
    let is_locked = account.locked(method) || (method == Method::Otp && is_code_locked);
    !is_locked
        && login::may_set_up(main, account)
        && is_unchanged(copy, account)
        && hold::on_account(main, account).eq(hold::on_account(branch, copy))
        && migration::admit(main, method, now).is_ok()
        && migration::refusal(main, account, method, &plan.session, now).is_none()
}

/// Like `main_line_allows`, for a machine that uses this key at this API.
#[must_use]
pub fn main_line_allows_machine(
    main: &State,
    branch: &State,
    copy: &Account,
    key: Digest,
    api: &ApplicationId,
    now: UnixMs,
) -> bool {
    main.header.shadow == branch.header.shadow
        && plan(main).is_some_and(|plan| plan.closed_at.is_none())
        && main.account(&copy.id).is_some_and(|machine| {
            is_unchanged(copy, machine)
                && hold::on_account(main, machine).eq(hold::on_account(branch, copy))
                && grant::admit(main, machine, key, api, now).is_ok()
        })
}

/// Whether the session is a shadow drill that admits this account.
pub(crate) fn is_enrolled(state: &State, session: &SessionId, account: &Account) -> bool {
    let shadow = state.plan(session).and_then(|plan| plan.shadow.as_ref());
    shadow.is_some_and(|shadow| {
        account.id.is_canary() || shadow.participants.contains(&account.participant)
    })
}

/// Returns the shadow drill's session, if it is open and admits real participants. The main line
/// uses this session to check logins that come from a drill's front end.
pub(crate) fn session_for_people(state: &State, now: UnixMs) -> Result<&Session, Rejection> {
    let admits_people = |plan: &&Plan| {
        let shadow = plan.shadow.as_ref();
        plan.closed_at.is_none()
            && plan.session.holds(now)
            && shadow.is_some_and(|shadow| !shadow.participants.is_empty())
    };
    let plan = plan(state).filter(admits_people);
    plan.map(|plan| &plan.session)
        .ok_or(Rejection::SessionClosed { next: None })
}

/// Keeps production traffic off a shadow drill's branch, where operators may send only session and
/// cluster commands. Callers that are registered for drills may send only login commands and, on
/// the branch, token commands.
pub(crate) fn check_caller(
    state: &State,
    actor: &Actor,
    is_drill_caller: bool,
    command: &Command,
) -> Result<(), Rejection> {
    let is_login = matches!(
        command,
        Command::Login(
            login::Command::Begin { .. }
                | login::Command::Resend { .. }
                | login::Command::Verify { .. }
                | login::Command::Passkey(_)
        )
    );
    let is_allowed = match (is_drill_caller, is_branch(state)) {
        (false, false) => true,
        // An operator's change to an account would be discarded, so it must not seem to succeed.
        (false, true) => {
            matches!(actor, Actor::Operator(_))
                && matches!(command, Command::Session(_) | Command::Cluster(_))
        }
        (true, true) => is_login || matches!(command, Command::Token(_) | Command::Sso(_)),
        (true, false) => is_login && state.header.line == LineId::Main,
    };
    is_allowed.then_some(()).ok_or(Rejection::NotAllowed)
}

/// Opens a shadow drill: this entry is its boundary.
pub(super) fn open(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    (duration_ms, with_participants): (u64, bool),
) -> TransitionResult {
    let Actor::Script(script) = context.actor else {
        return Err(Rejection::NotAllowed);
    };
    let grant = script::shadow_grant(state, context.now, script, with_participants)?;
    let mut session = may_open(state, context.now, id, duration_ms)?;
    let mut shadow = Shadow::default();
    if with_participants {
        shadow.participants.clone_from(&grant.terms.participants);
        session.closes = session.closes.min(grant.terms.until);
    }
    let approved_by = grant.approvals.clone();
    evict_finished_plans(state);
    state.plans.set(Plan {
        approved_by,
        boundary: Some(Boundary {
            at: context.at,
            epoch: state.header.epoch,
            digest: None,
        }),
        shadow: Some(shadow),
        ..Plan::opening(session, context.now)
    });
    state.header.shadow = Some(id.clone());
    if planted::is(Fault::ShadowEndsTokens) {
        line::end_short_lived(state);
    }
    plan_answer(id, Phase::Opening)
}

/// Checks that a shadow drill can open, and returns its session. The session is cut short if it
/// would run into the secondary's next scheduled one.
fn may_open(
    state: &State,
    now: UnixMs,
    id: &SessionId,
    duration_ms: u64,
) -> Result<Session, Rejection> {
    let centres = state.centres().ok_or(Rejection::NotFounded)?;
    let centre = centres.secondary.as_ref().ok_or(Rejection::NoSuchCentre)?;
    let (primary, centre) = (&centres.primary.name, centre.name.clone());
    if let Some(plan) = state.plan(id) {
        return Err(match plan.phase {
            Phase::Opening | Phase::Open if plan.shadow.is_some() => Rejection::AlreadySo,
            phase @ (Phase::Opening
            | Phase::Open
            | Phase::Closed
            | Phase::RolledOver
            | Phase::Abandoned) => Rejection::WrongPhase { phase },
        });
    }
    let mut problems = Vec::new();
    if !id.as_str().starts_with(ID_PREFIX) || state.calendar.session(id, primary).is_some() {
        problems.push(format!(
            "a shadow drill's id starts with \"{ID_PREFIX}\" and is not in the timetable"
        ));
    }
    if !DURATION_MS.contains(&duration_ms) {
        problems.push("a shadow drill lasts between 1 minute and 12 hours".to_owned());
    }
    if !problems.is_empty() {
        return Err(Rejection::BadValues(problems));
    }
    if state.nodes_of(&centre).next().is_none() {
        return Err(Rejection::CentreWithoutNodes { centre });
    }
    if let Some(session) = state.active_branch().or(state.header.shadow.as_ref()) {
        let session = session.clone();
        return Err(Rejection::RolloverPending { session });
    }
    if let Some(switch) = &centres.switch {
        let to = switch.to.clone();
        return Err(Rejection::CentreSwitching { to });
    }
    let mut closes = now.plus(duration_ms);
    let mut scheduled = state.calendar.sessions_between(now, closes, primary);
    scheduled.extend(state.calendar.session_at(now, primary));
    scheduled.retain(|other| other.centre == centre && state.plan(&other.id).is_none());
    for other in scheduled {
        if other.opens <= now {
            return Err(Rejection::EarlierSessionOpen { session: other.id });
        }
        closes = closes.min(other.opens);
    }
    Session::shadow(id.clone(), centre, &state.calendar.zone, now..closes)
}

/// Clears the main line's open session, pending approvals, tokens and single-use codes from a
/// shadow drill's new branch, which inherited them in its genesis.
pub(super) fn clear_copied_service(state: &mut State) {
    state.header.current = None;
    state.pending = Expiring::default();
    state.proposals = Expiring::default();
    state.approvals = Table::default();
    state.sso.drop_copied_logins();
    // The previous shadow drill's spent assertions went with its branch.
    grant::raise_floor(state, state.header.clock);
    line::end_short_lived(state);
}

/// Cancels the running shadow drill. One operator may do this alone, because it only removes
/// access.
pub(super) fn cancel(
    state: &mut State,
    context: &Context<'_>,
    id: &SessionId,
    reason: &str,
) -> TransitionResult {
    agreed::authorise(state, context, id, ScriptOperation::Close)?;
    validate_reason(reason)?;
    let plan = plan_of(state, id)?;
    match plan.phase {
        _ if state.header.shadow.as_ref() == Some(id) => {}
        Phase::Abandoned if plan.shadow.is_some() => return Err(Rejection::AlreadySo),
        phase @ (Phase::Opening
        | Phase::Open
        | Phase::Closed
        | Phase::RolledOver
        | Phase::Abandoned) => return Err(Rejection::WrongPhase { phase }),
    }
    end_cancelled(state, context, reason);
    plan_answer(id, Phase::Abandoned)
}

fn end_cancelled(state: &mut State, context: &Context<'_>, why: &str) -> Option<SessionId> {
    let id = state.header.shadow.take()?;
    state.plans.change(&id, |plan| {
        plan.phase = Phase::Abandoned;
        plan.closed_at = plan.closed_at.or(Some(context.now));
        let ending = Some(Ending::Cancelled);
        plan.final_record = Some(BranchRecord::without_evidence(context, why, ending));
    });
    Some(id)
}

/// The operations that cancel a shadow drill, identified by their audit event. Each one needs the
/// secondary, the keys or the clock, or may withdraw the drill's authorisation.
const CANCELLED_BY: [(Kind, &str); 12] = [
    (Kind::SessionOpened, "a scheduled session"),
    (Kind::SessionAdopted, "a scheduled session"),
    (Kind::SwitchStarted, "a switchover"),
    (Kind::Promoted, "a promotion"),
    (Kind::KeyAnnounced, "a key rotation"),
    (Kind::KeyUsed, "a key rotation"),
    (Kind::ValuesResealed, "a key rotation"),
    (Kind::KeyRetired, "a key rotation"),
    (Kind::NodesChanged, "a change of nodes"),
    (Kind::Restored, "a restore"),
    (Kind::ScriptGrantWithdrawn, "the withdrawal of a grant"),
    (Kind::ClockRepaired, "a clock repair"),
];

/// Cancels the running shadow drill if this log entry performed one of the operations in
/// `CANCELLED_BY`. A drill that this same entry opened is not cancelled.
pub(crate) fn cancel_for_real_work(state: &mut State, context: &Context<'_>, effect: &mut Effect) {
    let is_earlier = |plan: &Plan| {
        let boundary = plan.boundary.map(|boundary| (boundary.at, boundary.epoch));
        boundary != Some((context.at, state.header.epoch))
    };
    if state.header.line != LineId::Main
        || !plan(state).is_some_and(is_earlier)
        || !matches!(effect.result, outcome::Result::Done(_))
    {
        return;
    }
    let happened = |kind: Kind| effect.events.iter().any(|event| event.kind == kind);
    let Some((_, work)) = CANCELLED_BY.iter().find(|(kind, _)| happened(*kind)) else {
        return;
    };
    let why = format!("cancelled by {work}");
    if let Some(id) = end_cancelled(state, context, &why) {
        let event = Event::new(Kind::ShadowCancelled)
            .facts(Facts::for_session(&id))
            .detail(format!("{id}: {why}"))
            .reason(why);
        effect.events.push(event);
    }
}
