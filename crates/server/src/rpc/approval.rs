//! `ApprovalService`: lists the operations that wait for another operator, and withdraws approvals.
//!
//! They wait in four places: the state's tables of approvals, its change requests, the open branch,
//! and, for a promotion, one node's memory. Limited scripts cannot call the service. They get only
//! `pending_acts`, which adds no person's name.

use consensus::Line;
use consensus::storage::audit::Selector;
use domain::access::approval::{self, Act, ApprovalMap, ApprovedAct, ID_DIGITS, Withdrawal};
use domain::audit::Row;
use domain::directory::account::By;
use domain::directory::participant::ParticipantChange;
use domain::primitives::encoding::{decode, encode};
use domain::removal::{Selection, Waiver, ledger};
use domain::schedule::calendar::Session;
use domain::schedule::session::{self, Plan};
use domain::sso::exception::ClientException;
use domain::{AccountId, LineId, Rejection, State, UnixMs};
use proto::operator::v1 as operator;

use super::operator::session::{find_session, must_be_forced, session_to_abandon};
use super::service;
use crate::convert;
use crate::convert::access_change::access_changes;
use crate::convert::approval::describe;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::transport::gate::ReadConsistency;

/// The most operations in one response.
const LISTED_MAX: usize = 1_000;
/// The most operations of one response whose reasons are looked up in the audit trail.
const REASONS_MAX: usize = 50;
/// The most audit records of one millisecond that are searched for an approval.
const ROWS_MAX: usize = 1_024;

service! {
    unary: [list, withdraw],
}

/// An operation that some operators have approved.
struct Entry {
    about: String,
    act: Act,
    approvers: Vec<String>,
    needed: u32,
    expires_at: UnixMs,
    /// When the last approval's audit record was written, if it has a reason.
    recorded_at: Option<UnixMs>,
}

impl Entry {
    fn from_approvals(state: &State, about: String, act: Act, by: &ApprovalMap) -> Option<Self> {
        let expiries = by.values().map(|approval| approval.statement.expires_at);
        Some(Self {
            about,
            act,
            approvers: by.keys().map(ToString::to_string).collect(),
            needed: state.policy().approvals,
            expires_at: expiries.min()?,
            recorded_at: None,
        })
    }

    fn count(&self) -> u32 {
        u32::try_from(self.approvers.len()).unwrap_or(u32::MAX)
    }

    /// An approved session, import or recovery stays stored, for the commands that carry it out.
    fn is_waiting(&self) -> bool {
        let stays = matches!(
            self.act,
            Act::Session(..) | Act::Import(_) | Act::Recovery(_)
        );
        !stays || self.count() < self.needed
    }
}

/// Returns the operations that a line's state holds.
fn stored(state: &State, now: UnixMs) -> Vec<Entry> {
    let is_main = state.header().line == LineId::Main;
    // A branch inherits the main line's approvals, but can complete only its own kind.
    let acts = approval::approved_acts(state, now).filter(|found| {
        let is_admission = matches!(found.act, Act::Client(ClientException::Admission(..)));
        is_admission != is_main && !is_outdated(state, &found.act)
    });
    let acts = acts.filter_map(|found| {
        let ApprovedAct {
            about,
            act,
            by,
            approved_at,
        } = found;
        // The approvals of a policy and of an import are recorded without a reason.
        let has_reason = !matches!(act, Act::Policy(..) | Act::Import(_));
        Some(Entry {
            recorded_at: approved_at.filter(|_| has_reason),
            ..Entry::from_approvals(state, about, act, &by)?
        })
    });
    // While the main line is paused, change requests are decided on the branch.
    let takes_requests = !is_main || state.header().paused_for.is_none();
    let requests = state.change_requests().iter();
    let requests = requests.filter(|request| takes_requests && request.open(now));
    let mut reviews = std::collections::BTreeSet::new();
    let requests = requests.filter_map(|request| {
        let By::Operator(maker) = &request.maker else {
            return None;
        };
        // One request stands for an access review, which may have hundreds.
        if request.is_confirmation() {
            reviews.insert(request.batch()).then_some(())?;
        }
        Some(Entry {
            about: format!("change request {}", request.id),
            act: request.approved_as(),
            approvers: vec![maker.to_string()],
            needed: 2,
            expires_at: request.expires_at,
            recorded_at: None,
        })
    });
    acts.chain(requests).collect()
}

/// Whether the operation is about a session that has changed or opened since it was approved.
fn is_outdated(state: &State, act: &Act) -> bool {
    let Act::Session(operation, plan) = act else {
        return false;
    };
    let has_opened = matches!(operation, session::Act::Open(id) if state.plan(id).is_some());
    has_opened || session_of(state, act).is_none_or(|found| Plan::digest_of(&found) != *plan)
}

fn session_of(state: &State, act: &Act) -> Option<Session> {
    if let Act::Grant(terms) = act {
        return find_session(state, &terms.session);
    }
    let Act::Session(operation, _) = act else {
        return None;
    };
    match operation {
        session::Act::Open(id) => find_session(state, id),
        session::Act::Abandon(id) | session::Act::Resume(id) => session_to_abandon(state, id),
    }
}

/// Returns the promotion that was signed at this node, if it can still be completed.
fn promotion(edge: &Edge, state: &State, now: UnixMs) -> Option<Entry> {
    // The promotion may have been finished or released through another node.
    let is_frozen = edge.node().failover().standing().releasable().is_some();
    let (terms, mut by) = edge.pending_promotion().read().filter(|_| is_frozen)?;
    by.retain(|_, approval| now < approval.statement.expires_at);
    let about = format!("promotion of {}", terms.centre);
    Entry::from_approvals(state, about, Act::Promotion(Box::new(terms)), &by)
}

/// Returns the branch that has paused the main line, once it has a state of its own.
fn open_branch(edge: &Edge) -> Option<Line> {
    let branch = edge.router().pausing_branch()?;
    let (state, name) = (branch.state(), branch.reference().line);
    let is_paused = edge.node().main().state().header().paused_for.is_some();
    let is_own = state.header().line == name;
    (is_own && (is_paused || state.open_session(edge.now(&state)).is_ok())).then_some(branch)
}

/// Summarises the waiting operations for the status. `state` is the main line's.
pub(in crate::rpc) fn pending_acts(
    edge: &Edge,
    state: &State,
    now: UnixMs,
) -> Vec<operator::PendingAct> {
    let mut entries = Vec::from_iter(promotion(edge, state, now));
    entries.extend(stored(state, now));
    if let Some(branch) = open_branch(edge) {
        entries.extend(stored(&branch.state(), now));
    }
    let mut seen = std::collections::BTreeSet::new();
    let waiting = entries.into_iter().filter(Entry::is_waiting);
    let acts = waiting.map(|entry| operator::PendingAct {
        id: entry.act.id(),
        summary: describe(&entry.act),
        approval_count: entry.count(),
        needed_count: entry.needed,
        expire_time: Some(convert::time(entry.expires_at)),
        about: entry.about,
    });
    let acts = acts.filter(|act| seen.insert(act.id.clone()));
    acts.take(LISTED_MAX).collect()
}

async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListApprovalsRequest>,
) -> Result<operator::ListApprovalsResponse, Refusal> {
    let view = edge.router().view_main_unflagged().await;
    let mut response = operator::ListApprovalsResponse {
        confirmed: view.consistency == ReadConsistency::Confirmed,
        ..operator::ListApprovalsResponse::default()
    };
    let mut lines = vec![(edge.node().main(), view.state.clone())];
    if let Some(branch) = open_branch(edge) {
        let state = edge.router().view(&branch).await.state;
        lines.push((branch, state));
    }
    let now = edge.now(&view.state);
    if !call.body.preview_act.is_empty() {
        let act: Act = decode(&call.body.preview_act)
            .map_err(|_| Refusal::malformed(Field::Other("preview_act"), "an encoded operation"))?;
        // While a branch is open, change requests are decided there.
        let branch = lines
            .get(1)
            .filter(|_| matches!(act, Act::ChangeRequest(..)));
        let state = branch.map_or(&view.state, |(_, state)| state);
        response.access_changes = access_changes(state, now, &act);
        let what = format!("effect of {} {}", act.name(), act.id());
        edge.reads().record(&call, &view.state, &what, 1)?;
        return Ok(response);
    }
    let mut in_memory = promotion(edge, &view.state, now);
    let wanted = call.body.id.as_str();
    for (line, state) in &lines {
        let mut entries = Vec::from_iter(in_memory.take());
        entries.extend(stored(state, now));
        entries.retain(|entry| match wanted {
            "" => entry.is_waiting(),
            id => entry.act.id() == id,
        });
        for entry in entries {
            let listed = response.approvals.len();
            if listed >= LISTED_MAX {
                response.omitted_count = response.omitted_count.saturating_add(1);
                continue;
            }
            let mut message = to_message(state, &entry, now);
            message.unconfirmed = !response.confirmed
                && state.header().line == LineId::Main
                && !matches!(entry.act, Act::Promotion(_));
            if let Some(at) = entry.recorded_at.filter(|_| listed < REASONS_MAX) {
                let reason = Box::pin(recorded_reason(edge, line, state, &entry.act, at)).await;
                message.reason = reason.unwrap_or_default();
            }
            if matches!(entry.act, Act::Session(session::Act::Abandon(_), _))
                && let Some(session) = session_of(state, &entry.act)
            {
                message.needs_fence = Box::pin(must_be_forced(edge, state, &session)).await;
            }
            response.approvals.push(message);
        }
    }
    let count = response.approvals.len();
    edge.reads()
        .record(&call, &view.state, "waiting operations", count)?;
    Ok(response)
}

async fn withdraw(
    edge: &Edge,
    call: RpcCall<operator::WithdrawApprovalRequest>,
) -> Result<operator::WithdrawApprovalResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    if body.id.len() != ID_DIGITS || !body.id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        let should_be = format!("{ID_DIGITS} hexadecimal digits");
        return Err(Refusal::malformed(Field::Other("id"), &should_be));
    }
    let command = domain::Command::WithdrawApproval(Withdrawal {
        id: body.id.to_ascii_lowercase(),
        reason: call.reason(&body.reason)?,
    });
    let line = edge.router().line(&call)?;
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await
        .map_err(|refusal| {
            if matches!(refusal.rejection(), Some(Rejection::BadValues(_))) {
                let next = "the operation may have run or expired; see tidemark approval list";
                return refusal.explained(None, next);
            }
            refusal
        })?;
    Ok(operator::WithdrawApprovalResponse {})
}

fn to_message(state: &State, entry: &Entry, now: UnixMs) -> operator::WaitingApproval {
    let mut message = operator::WaitingApproval {
        id: entry.act.id(),
        summary: describe(&entry.act),
        act: encode(&entry.act),
        approvers: entry.approvers.clone(),
        needed_count: entry.needed,
        expire_time: Some(convert::time(entry.expires_at)),
        access_changes: access_changes(state, now, &entry.act),
        ..operator::WaitingApproval::default()
    };
    match &entry.act {
        Act::Session(..) | Act::Grant(_) => {
            let session = session_of(state, &entry.act);
            message.content = session.as_ref().map(encode).unwrap_or_default();
        }
        Act::Participant(act) => {
            let firm = state.participant(&act.participant);
            message.content = firm.map(encode).unwrap_or_default();
            if act.wanted == ParticipantChange::Delete {
                let accounts = state.accounts_of(&act.participant, &AccountId::first());
                let erased = accounts.filter(|account| !account.deleted());
                message.erased_account_count = erased.count() as u64;
            }
        }
        Act::ChangeRequest(id, ..) => {
            if let Some(request) = state.change_requests().get(id, now) {
                message.content = encode(&request.as_signed());
                message.reason.clone_from(&request.reason);
            }
        }
        Act::Policy(..) => message.content = encode(state.policy()),
        Act::Promotion(terms) => message.reason.clone_from(&terms.reason),
        Act::Waiver(waiver) => find_waived_items(state, waiver, &mut message),
        Act::Migration(_)
        | Act::Import(_)
        | Act::Register(_)
        | Act::DeleteCaller(_)
        | Act::Nodes(_)
        | Act::Application(..)
        | Act::Client(_)
        | Act::Witness(_)
        | Act::Recovery(_)
        | Act::Retention(_) => {}
    }
    message
}

/// A waiver stores only the digest of its items. This recognises one item, and all of them.
fn find_waived_items(state: &State, waiver: &Waiver, message: &mut operator::WaitingApproval) {
    let all = Selection::Matching {
        actor: None,
        from: None,
        until: None,
    };
    if waiver.count == 1 {
        let mut items = ledger::items(state, &waiver.history, 0);
        let item = items.find(|item| {
            let alone = [(item.change.sequence, item.change.of.to_string())];
            Waiver::new(waiver.history.clone(), all.clone(), &alone, None).list == waiver.list
        });
        message.waived_item = convert::text_or_empty(item.map(|item| item.change.sequence));
    } else if waiver.count > 1 {
        let whole = Waiver::from_state(state, &waiver.history, all, false);
        message.waives_all = whole.list == waiver.list;
    }
}

/// Reads the reason in the audit record that an approval of `act` left at the time `at`. The state
/// does not keep an approval's reason.
async fn recorded_reason(
    edge: &Edge,
    line: &Line,
    state: &State,
    act: &Act,
    at: UnixMs,
) -> Option<String> {
    let (mut low, mut high) = (
        line.initial_audit_head().sequence,
        state.header().audit.sequence,
    );
    while low < high {
        let middle = low.midpoint(high);
        let row = read_rows(edge, line, middle, 1).await?.pop();
        match row.filter(|row| row.at < at) {
            Some(row) => low = row.sequence.saturating_add(1).min(high),
            None => high = middle,
        }
    }
    let digest = act.digest();
    let rows = read_rows(edge, line, low, ROWS_MAX).await?;
    let row = rows.into_iter().find(|row| {
        let approval = row.approval.as_ref();
        approval.is_some_and(|approval| approval.statement.arguments == digest)
    })?;
    row.read_approval_reason(act.name()).map(str::to_owned)
}

async fn read_rows(edge: &Edge, line: &Line, from: u64, rows_max: usize) -> Option<Vec<Row>> {
    let (audit, line) = (edge.node().audit(), line.reference());
    let found = audit.search(&line, from, Selector::default(), rows_max);
    Some(found.await.ok()?.rows)
}
