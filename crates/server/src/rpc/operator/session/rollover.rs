//! Rollover: previews the discarded changes, repeats or waives the ones that removed access, and
//! commits the rollover entry.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::Line;
use consensus::cluster::session::reconcile::{EvidenceGoal, GatheredEvidence};
use domain::apply::request::Key;
use domain::primitives::id::{NodeId, SessionId};
use domain::removal::Reply;
use domain::schedule::session::{Command, Evidence, Phase, Plan};
use domain::{Rejection, State};
use proto::operator::v1 as operator;
use tokio::time::Instant;

use super::evidence::{Page, count, discarded_changes, evidence_of, item, not_gathered};
use super::{advice, holds, read_session, session_message};
use crate::convert::status::{Field, Refusal};
use crate::convert::text_or_empty;
use crate::edge::Edge;
use crate::edge::request::{CallHead, RpcCall, check_display_text};

/// Longest wait for the branch's records to be durable in both centres.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// The part of the caller's timeout that is reserved for committing the rollover and responding.
const RESPONSE_RESERVE: Duration = Duration::from_secs(3);

pub(super) async fn preview(
    edge: &Edge,
    call: RpcCall<operator::PreviewRolloverRequest>,
) -> Result<operator::PreviewRolloverResponse, Refusal> {
    let session = read_session(&call.body.session)?;
    let page = Page::read(call.body.page_size, &call.body.page_token)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let gathered = gather(edge, &call, &state, &session, EvidenceGoal::Evidence).await?;
    let evidence = gathered.evidence;
    // A shadow drill runs beside production, so its rollover starts no business day and has no
    // must-repeat items to answer.
    let plan = state.plan(&session).filter(|plan| plan.shadow.is_none());
    let must_repeat = plan.map(|_| {
        let items = evidence.must_repeat.iter();
        items.map(|one| item(&state, one)).collect::<Vec<_>>()
    });
    let day = plan.map(|plan| plan.session.day);
    let next = day.and_then(|day| state.calendar().next_business_day(day));
    let found = discarded_changes(edge, &evidence, &page).await?;
    edge.reads()
        .record(&call, &state, session.as_str(), found.changes.len())?;
    Ok(operator::PreviewRolloverResponse {
        forgotten: found.changes,
        next_page_token: found.next_page_token,
        forgotten_count: count(&evidence),
        unlisted_count: evidence.unlisted,
        must_repeat: must_repeat.unwrap_or_default(),
        next_business_day: text_or_empty(next),
        session: session_message(edge, &session),
    })
}

/// Whether the main line has recorded the evidence about the session's branch.
fn is_finalised(plan: &Plan) -> bool {
    let final_record = plan.final_record.as_ref();
    final_record.is_some_and(|record| record.evidence.is_some())
}

/// Requires a closed session, or an abandoned one whose evidence can still be attached.
fn check_closed(state: &State, session: &SessionId) -> Result<(), Refusal> {
    let rejected = |rejection| Refusal::rejected(rejection, state.header().clock);
    let plan = state
        .plan(session)
        .ok_or_else(|| rejected(Rejection::NoSuchSession))?;
    let has_no_evidence = plan.was_never_opened() || plan.shadow.is_some();
    match plan.phase {
        Phase::Closed => Ok(()),
        Phase::Abandoned if !is_finalised(plan) && !has_no_evidence => Ok(()),
        Phase::Opening | Phase::Open | Phase::RolledOver | Phase::Abandoned => {
            Err(rejected(Rejection::WrongPhase { phase: plan.phase }))
        }
    }
}

/// Collects the evidence of the session's closed branch.
async fn gather(
    edge: &Edge,
    call: &CallHead,
    state: &State,
    session: &SessionId,
    goal: EvidenceGoal,
) -> Result<GatheredEvidence, Refusal> {
    let refusal = match check_closed(state, session) {
        Ok(()) => {
            let (collector, deadline) = (edge.node().evidence(), gather_deadline(call));
            match collector.gather_by(session, goal, deadline).await {
                Ok(gathered) => return Ok(gathered),
                Err(error) => not_gathered(&error),
            }
        }
        Err(refusal) => refusal,
    };
    Err(advice::for_ending(edge, session, refusal).await)
}

pub(super) fn read_answers(
    answers: &[operator::MustRepeatAnswer],
    default_reason: Option<&str>,
) -> Result<BTreeMap<u64, Reply>, Refusal> {
    let mut replies = BTreeMap::new();
    for answer in answers {
        let item: u64 = answer
            .item
            .parse()
            .map_err(|_| Refusal::malformed(Field::Other("item"), "an item from the preview"))?;
        let reply = match operator::Answer::try_from(answer.answer) {
            Ok(operator::Answer::Repeat) => Reply::Repeated,
            Ok(operator::Answer::Hold) => Reply::Held,
            Ok(operator::Answer::Waive) => {
                let reason = match answer.reason.as_str() {
                    "" => default_reason.unwrap_or_default(),
                    text => text,
                };
                check_display_text("reason", reason)?;
                if reason.is_empty() {
                    return Err(Refusal::malformed(
                        Field::Required("reason"),
                        "the reason for waiving the item",
                    ));
                }
                Reply::Waived {
                    reason: reason.to_owned(),
                }
            }
            Ok(operator::Answer::Unspecified) | Err(_) => {
                return Err(Refusal::malformed(
                    Field::Required("answer"),
                    "ANSWER_REPEAT or ANSWER_WAIVE",
                ));
            }
        };
        replies.insert(item, reply);
    }
    Ok(replies)
}

/// Validates the command before any must-repeat item is applied to the main line, so that a
/// rejected command changes nothing.
pub(super) async fn validate_before_repeating(
    edge: &Edge,
    call: &CallHead,
    line: &Line,
    key: Key,
    command: domain::Command,
) -> Result<(), Refusal> {
    let state = line.read_state().await?;
    // `NotRepeated` is expected here, because the repeats have not been proposed yet.
    match edge.validate(call, (line, state), Some(key), command) {
        Ok(_)
        | Err(Refusal::Rejected {
            rejection: Rejection::NotRepeated { .. },
            ..
        }) => Ok(()),
        Err(refusal) => Err(refusal),
    }
}

/// Returns the deadline for collecting the branch's records. It leaves time to respond before the
/// caller's own deadline.
fn gather_deadline(call: &CallHead) -> Instant {
    let now = Instant::now();
    let wait = call.deadline.map_or(WAIT_MAX, |deadline| {
        let left = deadline.saturating_duration_since(now);
        // With a short timeout, still wait for half of the remaining time.
        left.saturating_sub(RESPONSE_RESERVE).max(left / 2)
    });
    now + wait.min(WAIT_MAX)
}

/// Explains which nodes lack the branch's audit records, and what to do.
fn missing_at(edge: &Edge, durable_at: &[NodeId]) -> String {
    let state = edge.node().main().state();
    let Some(primary) = state.primary() else {
        return "the cluster is not initialised".to_owned();
    };
    let missing: Vec<String> = primary
        .nodes
        .iter()
        .filter(|node| !durable_at.contains(&node.id))
        .map(|node| node.id.to_string())
        .collect();
    format!(
        "the branch's audit records are durable at {} of the {} nodes of {}, and a majority is \
         needed; missing at node {}. Check that these nodes run and can reach the other centre, \
         then retry, or use --accept-gap REASON",
        durable_at.len(),
        primary.nodes.len(),
        primary.name,
        missing.join(", ")
    )
}

pub(super) async fn roll_over(
    edge: &Edge,
    call: RpcCall<operator::RollOverRequest>,
) -> Result<operator::RollOverResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let session = read_session(&body.session)?;
    let replies = read_answers(&body.answers, call.reason.as_deref())?;
    check_display_text("accept_gap", &body.accept_gap)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    // A repeated rollover succeeds without collecting anything: the branch may be deleted (I8).
    if state.plan(&session).is_some_and(is_finalised) {
        return rolled_over(edge, &session, true).await;
    }
    let attempt = commit(edge, &call, (&line, &state), key, &session, &replies);
    match Box::pin(attempt).await {
        Ok(()) if body.validate_only => Ok(operator::RollOverResponse::default()),
        Ok(()) => rolled_over(edge, &session, false).await,
        Err(refusal) if lost_race(&line, &session, &refusal).await => {
            rolled_over(edge, &session, true).await
        }
        Err(refusal) => Err(refusal),
    }
}

/// Whether another caller's rollover, or the automatic one, came first. That can fail any step,
/// because a rollover drops the branch and makes older request ids invalid.
async fn lost_race(line: &Line, session: &SessionId, refusal: &Refusal) -> bool {
    if refusal.rejection().is_none() && !matches!(refusal, Refusal::NoEvidence { .. }) {
        return false;
    }
    let is_done = |state: &State| state.plan(session).is_some_and(is_finalised);
    refusal.is(&Rejection::AlreadySo) || line.read_state().await.is_ok_and(|state| is_done(&state))
}

/// Collects the evidence and commits the rollover, or only validates it in a dry run.
async fn commit(
    edge: &Edge,
    call: &RpcCall<operator::RollOverRequest>,
    (line, state): (&Line, &State),
    key: Key,
    session: &SessionId,
    replies: &BTreeMap<u64, Reply>,
) -> Result<(), Refusal> {
    let body = &call.body;
    // With `accept_gap`, do not wait for the branch's audit records to reach both centres.
    let wanted = if body.accept_gap.is_empty() {
        EvidenceGoal::InBothCentres
    } else {
        EvidenceGoal::Evidence
    };
    let gathered = gather(edge, call, state, session, wanted).await?;
    let gap = (!gathered.in_both_centres).then(|| body.accept_gap.clone());
    let evidence = gathered.evidence;
    let command = |unlisted| {
        domain::Command::Session(Command::RollOver {
            session: session.clone(),
            evidence: Box::new(Evidence {
                unlisted,
                ..evidence.clone()
            }),
            replies: replies.clone(),
            gap_accepted: gap.clone().filter(|gap| !gap.is_empty()),
        })
    };
    // The unlisted items are not on hold yet, so validate without them.
    let (trial, command) = (command(0), command(evidence.unlisted));
    validate_before_repeating(edge, call, line, key, trial).await?;
    // The audit records are all that outlives the branch. Unless the operator has accepted a gap,
    // both centres must have them before the rollover lets it be deleted.
    if gap.is_some_and(|gap| gap.is_empty()) {
        return Err(Refusal::NoEvidence {
            why: missing_at(edge, &gathered.durable_at),
        });
    }
    if body.validate_only {
        edge.reads().record_dry_run(call, state)?;
        return Ok(());
    }
    // The first change. Holds and repeats only remove access, so they precede the entry that lifts
    // the pause (I13). After a crash in between, they stand, and a retry skips what is done.
    let held = edge.node().evidence().hold_unlisted(&evidence).await;
    held.map_err(|error| not_gathered(&error))?;
    Box::pin(holds::repeat_for_rollover(edge, call, &evidence, replies)).await?;
    // Only this entry carries the request id, so that a retry is not taken as done before it is.
    edge.propose(call, line, Some(key), command).await?;
    Ok(())
}

async fn rolled_over(
    edge: &Edge,
    session: &SessionId,
    already_done: bool,
) -> Result<operator::RollOverResponse, Refusal> {
    let state = edge.node().main().state();
    Ok(operator::RollOverResponse {
        evidence: Some(evidence_of(edge, session, &Page::FIRST).await?),
        business_day: text_or_empty(state.header().business_day),
        already_done,
    })
}
