//! Lists, repeats and waives the must-repeat items of a rollover, a promotion or a restore.

use std::collections::{BTreeMap, BTreeSet};

use domain::removal::ledger::{self, Cause, DroppedHistory, Item};
use domain::removal::{self, AccessTarget, BATCH_MAX, MustRepeat, Reply, Selection, Waiver};
use domain::schedule::session::{Command, Evidence};
use domain::{Rejection, SessionId, State};
use proto::operator::v1 as operator;

use super::{evidence, read_page_start, read_session, rollover};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::{CallHead, RpcCall, check_display_text};
use crate::edge::{Edge, WriteMode};
use crate::rpc::fields::resolve_user;

pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListHoldsRequest>,
) -> Result<operator::ListHoldsResponse, Refusal> {
    let body = &call.body;
    let from = read_page_start(&body.page_token)?;
    let size = convert::page_size(body.page_size, BATCH_MAX, BATCH_MAX)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let selection = body.selection.as_ref();
    let selection = selection
        .map(|one| read_selection(&state, one))
        .transpose()?;
    let histories = ledger::histories(&state)
        .filter(|one| body.session.is_empty() || one.id.as_str() == body.session);
    let mut response = operator::ListHoldsResponse {
        histories: histories.map(|one| history_message(&state, one)).collect(),
        ..Default::default()
    };
    if !body.session.is_empty() {
        let id = read_session(&body.session)?;
        let mut items = ledger::items(&state, &id, from).filter(|item| match &selection {
            Some(selection) => selection.includes(&state, item),
            None => item.reply.is_none() || item.blocked(&state).next().is_some(),
        });
        response.items = items
            .by_ref()
            .take(size)
            .map(|item| item_message(&state, item))
            .collect();
        response.next_page_token =
            convert::text_or_empty(items.next().map(|item| item.change.sequence));
    }
    edge.reads()
        .record(&call, &state, &body.session, response.items.len())?;
    Ok(response)
}

fn history_message(state: &State, history: &DroppedHistory) -> operator::DroppedHistory {
    let cause = match history.cause {
        Cause::Branch => "branch",
        Cause::Promotion { .. } => "promotion",
        Cause::Restore => "restore",
        Cause::MainLine => "main-line",
    };
    operator::DroppedHistory {
        session: history.id.to_string(),
        cause: cause.to_owned(),
        drop_time: Some(convert::time(history.at)),
        unanswered_count: history.unanswered,
        gap_start_time: history.gap.map(|gap| convert::time(gap.from)),
        gap_end_time: history.gap.and_then(|gap| gap.until).map(convert::time),
        gap_accepted: history.is_gap_accepted,
        pausing_session: convert::text_or_empty(state.header().paused_for.as_ref()),
    }
}

fn item_message(state: &State, item: &Item) -> operator::HeldItem {
    operator::HeldItem {
        item: Some(evidence::item(state, &item.change)),
        blocked: item
            .blocked(state)
            .take(16)
            .map(ToString::to_string)
            .collect(),
        repeated: item.reply.is_some(),
        repeatable: item.reply.is_none() && removal::repeat_refusal(state, item).is_none(),
        later_login_time: item.later_login.map(convert::time),
    }
}

fn read_selection(state: &State, given: &operator::ItemSelection) -> Result<Selection, Refusal> {
    if !given.matching {
        let numbers: Result<_, _> = given.items.iter().map(|item| item.parse()).collect();
        let malformed = |_| Refusal::malformed(Field::Other("item"), "an item from the list");
        return numbers.map(Selection::Items).map_err(malformed);
    }
    check_display_text("actor", &given.actor)?;
    let time = |given: Option<_>| {
        let malformed = || Refusal::malformed(Field::Other("selection"), "times after 1970");
        given
            .map(|at| convert::read_time(&at).ok_or_else(malformed))
            .transpose()
    };
    let account = resolve_user(state, None, &given.actor)?;
    let actor = account.map_or_else(|| given.actor.clone(), |id| id.to_string());
    Ok(Selection::Matching {
        actor: (!actor.is_empty()).then_some(actor),
        from: time(given.from_time)?,
        until: time(given.until_time)?,
    })
}

pub(super) async fn waive(
    edge: &Edge,
    call: RpcCall<operator::WaiveHoldsRequest>,
) -> Result<operator::WaiveHoldsResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    check_display_text("reason", &body.reason)?;
    let state = edge.node().main().state();
    // The count, the digest and the gap are the caller's, and not taken from the state. `apply`
    // rejects the waiver if they no longer match what the selection finds.
    let waiver = Box::new(Waiver {
        history: read_session(&body.session)?,
        selection: read_selection(&state, &body.selection.clone().unwrap_or_default())?,
        count: body.item_count,
        list: convert::read_digest(&body.list_digest, "list_digest")?,
        gap: body
            .gap_start_time
            .as_ref()
            .and_then(convert::read_time)
            .map(|from| ledger::Gap {
                from,
                until: body.gap_end_time.as_ref().and_then(convert::read_time),
            }),
    });
    let reason = body.reason.clone();
    let command = domain::Command::Removal(removal::Command::Waive { waiver, reason });
    let (approval_count, needed_count) =
        approvals::approve(edge, &call, approval_request, command).await?;
    Ok(operator::WaiveHoldsResponse {
        approval_count,
        needed_count,
    })
}

pub(super) async fn answer(
    edge: &Edge,
    call: RpcCall<operator::AnswerHoldsRequest>,
) -> Result<operator::AnswerHoldsResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let session = read_session(&call.body.session)?;
    let replies = rollover::read_answers(&call.body.answers, call.reason.as_deref())?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let record = state
        .plan(&session)
        .and_then(|plan| plan.final_record.as_ref());
    let is_stored = ledger::history(&state, &session).is_some();
    // With a ledger, repeats have a command of their own.
    let (repeats, others): (BTreeMap<_, _>, BTreeMap<_, _>) = replies
        .clone()
        .into_iter()
        .partition(|(_, reply)| is_stored && *reply == Reply::Repeated);
    let mut commands = Vec::new();
    if !repeats.is_empty() {
        commands.push(repeat_command(&session, repeats.into_keys().collect()));
    }
    if !others.is_empty() || commands.is_empty() {
        commands.push(domain::Command::Session(Command::AnswerHolds {
            session: session.clone(),
            replies: others,
        }));
    }
    // Items that already have an answer are skipped, unless all of them have one.
    let (mut valid, mut already) = (Vec::new(), None);
    for command in commands {
        match rollover::validate_before_repeating(edge, &call, &line, key, command.clone()).await {
            Ok(()) => valid.push(command),
            Err(refusal) if refusal.is(&Rejection::AlreadySo) => already = Some(refusal),
            Err(refusal) => return Err(explain_lone_waiver(&session, refusal)),
        }
    }
    if let Some(refusal) = already.filter(|_| valid.is_empty()) {
        return Err(refusal);
    }
    if WriteMode::from_flag(call.body.validate_only) == WriteMode::ValidateOnly {
        edge.reads().record_dry_run(&call, &state)?;
        return Ok(operator::AnswerHoldsResponse {});
    }
    if let Some((record, evidence)) =
        record.and_then(|record| Some((record, record.evidence.as_ref()?)))
    {
        let mut held = chosen(evidence, &replies);
        held.retain(|item| record.held.contains(&item.sequence));
        repeat_by_commands(edge, &call, evidence, &held).await?;
    }
    // Only the last command carries the request id, so that a retry after a crash does the rest.
    let last = valid.len().saturating_sub(1);
    for (index, command) in valid.into_iter().enumerate() {
        edge.propose(&call, &line, (index == last).then_some(key), command)
            .await?;
    }
    Ok(operator::AnswerHoldsResponse {})
}

/// The usual advice for `NOT_APPROVED` is about opening a session.
fn explain_lone_waiver(id: &SessionId, refusal: Refusal) -> Refusal {
    if !matches!(refusal.rejection(), Some(Rejection::NotApproved { .. })) {
        return refusal;
    }
    refusal.explained(
        Some("this waiver takes two operators; nothing was changed".to_owned()),
        format!(
            "each runs tidemark session answer-holds {id} --waive ITEM --reason TEXT, with the \
             tidemark version that the nodes run"
        ),
    )
}

fn repeat_command(history: &SessionId, items: BTreeSet<u64>) -> domain::Command {
    let history = history.clone();
    domain::Command::Removal(removal::Command::Repeat { history, items })
}

/// Returns the evidence's items that the operator chose to repeat.
fn chosen(evidence: &Evidence, replies: &BTreeMap<u64, Reply>) -> Vec<MustRepeat> {
    let is_chosen = |item: &&MustRepeat| replies.get(&item.sequence) == Some(&Reply::Repeated);
    evidence
        .must_repeat
        .iter()
        .filter(is_chosen)
        .cloned()
        .collect()
}

/// Repeats the chosen items before the rollover entry, which checks their effect.
pub(super) async fn repeat_for_rollover(
    edge: &Edge,
    call: &CallHead,
    evidence: &Evidence,
    replies: &BTreeMap<u64, Reply>,
) -> Result<(), Refusal> {
    let mut items = chosen(evidence, replies);
    repeat_by_commands(edge, call, evidence, &items).await?;
    items.retain(|item| item.of != AccessTarget::Cards);
    if items.is_empty() {
        return Ok(());
    }
    let numbers = items.iter().map(|item| item.sequence).collect();
    // A repeat works on stored items, so record them first. Both steps skip what is already done.
    let mut commands = removal::record_commands(&evidence.session, items, None);
    commands.push(repeat_command(&evidence.session, numbers));
    propose_unless_done(edge, call, commands).await
}

/// Repeats the items that ordinary commands repeat: a branch's revocation lists.
async fn repeat_by_commands(
    edge: &Edge,
    call: &CallHead,
    evidence: &Evidence,
    items: &[MustRepeat],
) -> Result<(), Refusal> {
    if items.iter().any(|item| item.of == AccessTarget::Cards) {
        let lists = evidence.revocations.iter().cloned().map(Box::new);
        let commands = lists.map(domain::Command::SetRevocationList).collect();
        propose_unless_done(edge, call, commands).await?;
    }
    Ok(())
}

async fn propose_unless_done(
    edge: &Edge,
    call: &CallHead,
    commands: Vec<domain::Command>,
) -> Result<(), Refusal> {
    for command in commands {
        // These rejections mean that nothing is left to remove. If something is, the entry that
        // records the answer is rejected, or keeps that access blocked.
        match edge.propose(call, &edge.node().main(), None, command).await {
            Ok(_)
            | Err(Refusal::Rejected {
                rejection:
                    Rejection::AlreadySo
                    | Rejection::NoSuchAccount
                    | Rejection::NoSuchAuthenticator
                    | Rejection::OtherParticipant
                    | Rejection::RevocationListOlder { .. },
                ..
            }) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    Ok(())
}
