//! Verifies the audit files that an operator uploads, and holds the removals that they show.
//!
//! One operator can forge unsigned records. A hold from one blocks no more than suspending every
//! firm would, and a change that takes two operators cannot be repeated from one.

use std::collections::BTreeSet;

use consensus::Proposal;
use domain::access::registration::CallerId;
use domain::apply::outcome;
use domain::audit::{Kind, RepeatReason, Row};
use domain::primitives::text::is_misleading;
use domain::removal::ledger::{self, Cause, Coverage, ITEMS_MAX};
use domain::removal::{AccessTarget, MustRepeat, PolicyRule, Removal, legacy, record_commands};
use domain::{Actor, Command, LineRef, Rejection, SessionId, State, UnixMs};
use evidence::export::dropped::{DroppedRemovals, KnownChain, TrailReader, unsettled_branches};
use proto::operator::v1::{SupplyTrailRequest, SupplyTrailResponse};
use tonic::Streaming;

use super::read_session;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::dispatch::next_chunk;
use crate::rpc::trail_upload::{self, FileChunk, invalid};

/// How many records before the promotion's head the old primary's chain may fork.
const FORK_DEPTH_MAX: usize = 16_384;
/// Unsigned items leave the other half of the ledger to genuine ones.
const UNSIGNED_ITEMS_MAX: usize = ITEMS_MAX / 2;
const ACTOR_CHARS_MAX: usize = 128;

pub(super) async fn supply(
    edge: &Edge,
    mut call: RpcCall<Streaming<SupplyTrailRequest>>,
) -> Result<SupplyTrailResponse, Refusal> {
    let message = next_chunk(&mut call.body).await?;
    let (id, is_dry_run) = (read_session(&message.session)?, message.validate_only);
    let state = edge.node().main().read_state().await?;
    let known = known_chain(edge, &state, &id).await?;
    let reader = Box::new(TrailReader::new(known, &state, edge.keyring()));
    let split = |message: SupplyTrailRequest| FileChunk {
        file: message.file,
        chunk: message.chunk,
        last: message.last,
    };
    let reader = trail_upload::read(message, &mut call.body, split, reader).await?;
    let (call, mut found) = (call.map(()), reader.finish().map_err(invalid)?);
    let (_, state) = edge.router().read_latest(&call).await?;
    let is_new = |item: &MustRepeat| !ledger::is_stored(&state, &id, item);
    found.signed.retain(is_new);
    found.unsigned = found
        .unsigned
        .into_iter()
        .filter(is_new)
        .flat_map(|item| restrict(&state, item))
        .filter(is_new)
        .collect();
    let stored: usize = ledger::histories(&state)
        .map(|one| ledger::items(&state, &one.id, 0).count())
        .sum();
    let count = found.signed.len() + found.unsigned.len();
    let limit = if found.unsigned.is_empty() {
        ITEMS_MAX
    } else {
        UNSIGNED_ITEMS_MAX
    };
    if stored + count > limit {
        return Err(invalid(format!(
            "the files would bring the stored items to over {limit}"
        )));
    }
    let mut response = SupplyTrailResponse {
        record_count: found.records,
        item_count: count as u64,
        warnings: std::mem::take(&mut found.warnings),
    };
    if found
        .unsigned
        .iter()
        .any(|item| item.kind == RepeatReason::Unclassified)
    {
        let text = "Unclassified items cannot be repeated: make each change again if it removed access, and then waive it";
        response.warnings.push(text.to_owned());
    }
    match is_dry_run {
        true => edge.reads().record_dry_run(&call, &state)?,
        false => response
            .warnings
            .extend(Box::pin(record(edge, &call, &id, found)).await?),
    }
    Ok(response)
}

async fn known_chain(edge: &Edge, state: &State, id: &SessionId) -> Result<KnownChain, Refusal> {
    let unknown = || {
        invalid(format!(
            "{id} is not a dropped history; see tidemark session answer-holds --list"
        ))
    };
    let history = ledger::history(state, id).ok_or_else(unknown)?;
    if history.coverage == Some(Coverage::Complete) {
        return Err(Refusal::rejected(Rejection::AlreadySo, edge.now(state)));
    }
    let (main, mut head, mut earlier) = (edge.node().main(), history.head, BTreeSet::new());
    let (epoch, branches) = match history.cause {
        Cause::Promotion { epoch } => (Some(epoch), BTreeSet::new()),
        Cause::Restore => (None, unsettled_branches(state)),
        Cause::MainLine => return Err(unknown()),
        Cause::Branch => {
            let boundary = state.plan(id).and_then(|plan| plan.boundary);
            let epoch = boundary.map_or(state.header().epoch, |one| one.epoch);
            (Some(epoch), BTreeSet::from([id.to_string()]))
        }
    };
    if let Some(epoch) = epoch
        && history.cluster == state.cluster()
    {
        // An earlier release's promotion did not store its head.
        let is_latest = epoch.saturating_add(1) == main.reference().epoch;
        head = head.or(is_latest.then(|| main.initial_audit_head()));
        let end = head.unwrap_or_default().sequence;
        let (line, from) = (
            LineRef {
                epoch,
                ..main.reference()
            },
            end.saturating_sub(FORK_DEPTH_MAX as u64),
        );
        // Without these records, only a file that has the head itself is accepted.
        let rows = edge
            .node()
            .audit()
            .audit_rows(&line, from, FORK_DEPTH_MAX)
            .await;
        earlier.extend(
            rows.iter()
                .flatten()
                .filter(|row| row.sequence < end)
                .map(Row::hash),
        );
    }
    let no_head = || invalid(format!("the last record before {id} is not known"));
    let (cluster, head) = history.cluster.zip(head).ok_or_else(no_head)?;
    let restored = state
        .founding()
        .and_then(|founding| founding.restored.as_ref());
    let restored =
        restored.filter(|one| history.cause == Cause::Restore && one.backup.audit == head);
    Ok(KnownChain {
        cause: history.cause,
        cluster,
        head,
        earlier,
        backup_clock: restored.map(|one| one.backup.clock),
        branches,
    })
}

/// Splits an unsigned item into what one operator could remove, and the rest, which is held but
/// cannot be repeated.
fn restrict(state: &State, mut item: MustRepeat) -> Vec<MustRepeat> {
    let by = item.by.chars().filter(|one| !is_misleading(*one));
    item.by = by.take(ACTOR_CHARS_MAX).collect();
    if item.of == AccessTarget::Cards || item.has_namesake(state) {
        // The ledger compares neither lists nor firms, so a forged one must not pass for the genuine
        // one. With another firm, it would hold nothing.
        item.by.push_str(" (unsigned)");
    }
    let mut removals = legacy::removals(&item);
    let needs_two = |removal: &Removal| match (removal, &item.of) {
        (Removal::Policy(_), _) => Some(Kind::PolicySet),
        (Removal::GoLive(_), _) => Some(Kind::GoLiveSet),
        (Removal::Application(_), _) | (Removal::Role(_), AccessTarget::Application(_)) => {
            Some(Kind::ApplicationRegistered)
        }
        (Removal::Method(..), AccessTarget::Service) => Some(Kind::MethodsSet),
        _ => None,
    };
    let Some(kind) = removals.iter().find_map(needs_two) else {
        return vec![item];
    };
    let mut note = without_hold(item.clone(), kind);
    let rest = removals.extract_if(.., |one| needs_two(one).is_some());
    note.removals
        .extend(rest.filter(|one| is_safe_unsigned(state, one)));
    let held = (!removals.is_empty()).then_some(MustRepeat { removals, ..item });
    held.into_iter().chain([note]).collect()
}

/// A forged number of approvals would give its author a veto, and a forged limit may be invalid.
fn is_safe_unsigned(state: &State, removal: &Removal) -> bool {
    let Removal::Policy(rule) = removal else {
        return true;
    };
    let mut policy = state.policy().clone();
    rule.apply(&mut policy);
    let is_limit = matches!(
        rule,
        PolicyRule::AtMost(..) | PolicyRule::Activations(_) | PolicyRule::EmailHold(_)
    );
    !matches!(rule, PolicyRule::Approvals(_)) && (!is_limit || policy.problems().is_empty())
}

/// Returns an item that needs an answer, but blocks nothing and cannot be repeated.
fn without_hold(item: MustRepeat, kind: Kind) -> MustRepeat {
    MustRepeat {
        kind: RepeatReason::Unclassified,
        removals: vec![Removal::Unknown(kind)],
        ..item
    }
}

/// Stores the items. Returns a warning for each operator who could not be held.
async fn record(
    edge: &Edge,
    call: &RpcCall<()>,
    id: &SessionId,
    found: DroppedRemovals,
) -> Result<Vec<String>, Refusal> {
    let (operator, node) = (call.caller.actor(), Actor::Node(edge.node().id()));
    let is_operator =
        |item: &MustRepeat| matches!(item.of, AccessTarget::Caller(CallerId::Operator(_)));
    let (mut operators, others): (Vec<_>, Vec<_>) =
        found.unsigned.into_iter().partition(is_operator);
    // Even without items, this entry records who supplied the file.
    propose(edge, &operator, id, others, Some(UnixMs(0))).await?;
    // The node vouches for signed items. They may hold any operator, including the caller.
    let until = Some(found.covered_until).filter(|at| *at > UnixMs(0));
    propose(edge, &node, id, found.signed, until).await?;
    operators.sort_by_key(|item| item.of.to_string() == operator.to_string());
    let mut warnings = BTreeSet::new();
    for item in operators {
        match propose(edge, &operator, id, vec![item.clone()], None).await {
            Err(Refusal::Rejected {
                rejection: Rejection::LastOperators { .. } | Rejection::CallerRetired,
                ..
            }) => {
                warnings.insert(format!(
                    "{0} is NOT held, because the record is unsigned and too few operators would remain: \
                     register another operator, and run tidemark caller retire {0}",
                    item.of
                ));
                propose(
                    edge,
                    &node,
                    id,
                    vec![without_hold(item, Kind::CallerRetired)],
                    None,
                )
                .await?;
            }
            result => result?,
        }
    }
    // Last, because no hold must wait for them.
    let state = edge.node().main().state();
    propose_all(edge, &node, found.changes.commands(&state, id)).await?;
    Ok(warnings.into_iter().collect())
}

async fn propose(
    edge: &Edge,
    actor: &Actor,
    id: &SessionId,
    items: Vec<MustRepeat>,
    until: Option<UnixMs>,
) -> Result<(), Refusal> {
    let commands = record_commands(id, items, until.map(Coverage::Until));
    propose_all(edge, actor, commands).await
}

async fn propose_all(edge: &Edge, actor: &Actor, commands: Vec<Command>) -> Result<(), Refusal> {
    for command in commands {
        let proposal = Proposal {
            actor: actor.clone(),
            request: None,
            command,
            address: None,
        };
        let outcome = edge.node().main().propose(proposal).await?;
        if let outcome::Result::Rejected(rejection) = outcome.result {
            return Err(Refusal::rejected(rejection, outcome.clock));
        }
    }
    Ok(())
}
