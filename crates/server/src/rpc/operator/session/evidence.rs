//! Reports a session's evidence: its discarded changes and its must-repeat items.

use consensus::cluster::node;
use consensus::cluster::session::reconcile::EvidenceGoal;
use domain::audit::Row;
use domain::primitives::id::SessionId;
use domain::removal::{AccessTarget, MustRepeat, Reply};
use domain::schedule::session::{Ending, Evidence, Phase};
use domain::sso::logout::{LogoutTally, tallies};
use domain::{Rejection, State};
use proto::operator::v1 as operator;
use tokio::time::{Duration, Instant};

use super::{read_page_start, read_session, session_message, unplanned};
use crate::convert;
use crate::convert::plan;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;

/// How long a report waits for evidence that the main line does not hold yet.
const GATHER_MAX: Duration = Duration::from_secs(3);
const PAGE_DEFAULT: usize = 1_000;
/// Maximum number of changes in a page. Keeps a response within its 4 MiB limit.
const PAGE_MAX: usize = 5_000;

pub(super) async fn evidence(
    edge: &Edge,
    call: RpcCall<operator::GetEvidenceRequest>,
) -> Result<operator::GetEvidenceResponse, Refusal> {
    let session = read_session(&call.body.session)?;
    let page = Page::read(call.body.page_size, &call.body.page_token)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let evidence = evidence_of(edge, &session, &page).await?;
    edge.reads()
        .record(&call, &state, session.as_str(), evidence.forgotten.len())?;
    Ok(operator::GetEvidenceResponse {
        evidence: Some(evidence),
    })
}

/// Returns the evidence about a session's branch. Uses the copy that the main line has recorded, or
/// else collects it from the closed branch.
pub(super) async fn evidence_of(
    edge: &Edge,
    session: &SessionId,
    page: &Page,
) -> Result<operator::Evidence, Refusal> {
    let main = edge.node().main();
    let state = main.state();
    let plan = state
        .plan(session)
        .ok_or_else(|| Refusal::rejected(Rejection::NoSuchSession, state.header().clock))?;
    let finalised = plan.final_record.as_ref();
    let mut message = operator::Evidence {
        session: session_message(edge, session),
        boundary: plan::boundary_of(plan, &main),
        rolled_over_time: finalised.map(|record| convert::time(record.at)),
        gap_accepted: finalised
            .and_then(|record| record.gap_accepted.clone())
            .unwrap_or_default(),
        lost: unplanned::lost(plan.unplanned.as_deref()),
        logouts: logouts(&state, session),
        ..Default::default()
    };
    let recorded = finalised.and_then(|record| record.evidence.clone());
    let evidence = match (recorded, plan.phase) {
        (Some(recorded), _) => Some(recorded),
        (None, _) if plan.was_never_opened() && plan.ending() != Some(Ending::Missed) => {
            message.not_available = "the primary never opened it; if the secondary did, its \
                                     evidence is attached when it returns"
                .to_owned();
            None
        }
        (None, _) if plan.boundary.is_none() => None,
        (None, Phase::Abandoned) if plan.shadow.is_some() => {
            message.not_available = "the shadow drill was cancelled".to_owned();
            None
        }
        (None, Phase::Closed) => {
            // The main line marks the session as closed just before the branch closes, so wait
            // briefly.
            let deadline = Instant::now() + GATHER_MAX;
            let node = edge.node();
            let gathered = node
                .evidence()
                .gather_by(session, EvidenceGoal::Evidence, deadline)
                .await;
            Some(gathered.map_err(|error| not_gathered(&error))?.evidence)
        }
        (None, Phase::Opening | Phase::Open) => {
            message.not_available = "the branch has not closed yet".to_owned();
            None
        }
        (None, Phase::RolledOver | Phase::Abandoned) => {
            message.not_available = why_not_finalised(edge, session).await;
            None
        }
    };
    let Some(evidence) = evidence else {
        return Ok(message);
    };
    message.closed_log_id = Some(convert::log_id(evidence.closed));
    message.closed_digests = Some(convert::digests(&domain::Digests {
        account: evidence.account,
        full: evidence.full,
    }));
    message.audit_head = evidence.audit.hash.to_string();
    message.audit_count = evidence.audit.sequence.saturating_sub(evidence.audit_from);
    message.closed_time = Some(convert::time(evidence.closed_at));
    // If the audit rows are lost, `forgotten_count` shows that the list is incomplete.
    let found = discarded_changes(edge, &evidence, page)
        .await
        .unwrap_or_default();
    message.forgotten = found.changes;
    message.next_page_token = found.next_page_token;
    message.forgotten_count = count(&evidence);
    message.unlisted_count = evidence.unlisted;
    let replies = finalised.map(|record| &record.replies);
    message.answered = evidence
        .must_repeat
        .iter()
        // In a shadow drill (a drill beside production), must-repeat items need no answer and block
        // no account, so omit them.
        .filter(|_| plan.shadow.is_none())
        .map(|one| {
            let reply = replies.and_then(|replies| replies.get(&one.sequence));
            answered_item(&state, one, reply)
        })
        .collect();
    Ok(message)
}

/// Returns the results of logging the branch's people out of each client. The main line has them
/// from the rollover on.
pub(super) fn logouts(main: &State, session: &SessionId) -> Vec<operator::ClientLogouts> {
    let message = |tally: &LogoutTally| operator::ClientLogouts {
        application: tally.client.to_string(),
        ended_count: tally.ended,
        confirmed_count: tally.confirmed,
        pending_count: tally.pending(),
        failed_count: tally.failed,
        no_uri_count: tally.unsent,
    };
    tallies(main, session).map(message).collect()
}

/// Explains why the main line has recorded no evidence for an abandoned session.
async fn why_not_finalised(edge: &Edge, session: &SessionId) -> String {
    match tokio::time::timeout(GATHER_MAX, edge.node().evidence().gather(session)).await {
        Ok(Ok(_)) => {
            "the branch's evidence is available but not finalised; run tidemark session rollover"
                .into()
        }
        Ok(Err(error)) => format!("the branch's evidence cannot be read: {error}"),
        Err(_) => "the branch's evidence cannot be read: its nodes are unreachable".to_owned(),
    }
}

fn answered_item(
    main: &State,
    must_repeat: &MustRepeat,
    reply: Option<&Reply>,
) -> operator::AnsweredItem {
    let (answer, reason) = match reply {
        None | Some(Reply::Held) => (operator::Answer::Unspecified, String::new()),
        Some(Reply::Repeated) => (operator::Answer::Repeat, String::new()),
        Some(Reply::Waived { reason }) => (operator::Answer::Waive, reason.clone()),
    };
    operator::AnsweredItem {
        item: Some(item(main, must_repeat)),
        answer: answer.into(),
        reason,
    }
}

/// If the main line still has the authenticator that the item removed, returns the command that
/// revokes it there.
fn revoke_command(main: &State, must_repeat: &MustRepeat) -> Option<String> {
    let (id, _) = must_repeat.authenticator?;
    let AccessTarget::Account(owner) = &must_repeat.of else {
        return None;
    };
    let account = main.account(owner)?;
    account.otp.as_ref()?.authenticator(id)?;
    let name = convert::account_name(&account.participant, account.class, owner);
    Some(format!(
        "tidemark account revoke-authenticator {name} {id} --main-line --reason \"item {}\"",
        must_repeat.sequence
    ))
}

pub(super) fn item(main: &State, must_repeat: &MustRepeat) -> operator::MustRepeat {
    let removed = must_repeat
        .authenticator
        .map(::evidence::rows::describe_removal);
    let mut reason = removed.unwrap_or_else(|| must_repeat.describe());
    if let Some(command) = revoke_command(main, must_repeat) {
        reason.push_str(&format!("; the main line still has it: {command}"));
    }
    operator::MustRepeat {
        item: must_repeat.sequence.to_string(),
        change: Some(operator::Change {
            kind: match must_repeat.stands_for {
                Some(_) => "SeveralOfParticipant".to_owned(),
                None => format!("{:?}", must_repeat.kind),
            },
            account: must_repeat.of.to_string(),
            time: Some(convert::time(must_repeat.at)),
            actor: must_repeat.by.clone(),
        }),
        reason,
        two_operator_waiver: domain::removal::waiver_takes_two(main, must_repeat),
    }
}

fn change(row: &Row) -> operator::Change {
    operator::Change {
        kind: format!("{:?}", row.kind),
        account: AccessTarget::of(row).map_or_else(String::new, |subject| subject.to_string()),
        time: Some(convert::time(row.at)),
        actor: row.by.clone(),
    }
}

/// Reports a failure to collect a branch's evidence as `NoEvidence`, not as an internal error,
/// because the operator can resolve it.
pub(super) fn not_gathered(error: &node::Error) -> Refusal {
    Refusal::NoEvidence {
        why: error.to_string(),
    }
}

/// A requested page of the discarded changes.
pub(super) struct Page {
    from: u64,
    size: usize,
}

impl Page {
    /// The first page, at the default size.
    pub(super) const FIRST: Self = Self {
        from: 0,
        size: PAGE_DEFAULT,
    };

    pub(super) fn read(size: i32, token: &str) -> Result<Self, Refusal> {
        let from = read_page_start(token)?;
        let size = convert::page_size(size, PAGE_DEFAULT, PAGE_MAX)?;
        Ok(Self { from, size })
    }
}

/// A page of the changes that a rollover discards.
#[derive(Default)]
pub(super) struct DiscardedChanges {
    pub(super) changes: Vec<operator::Change>,
    /// The token for the next page. Empty on the last page.
    pub(super) next_page_token: String,
}

/// Reads the branch's audit rows that changed an account. A page token is a sequence number.
pub(super) async fn discarded_changes(
    edge: &Edge,
    evidence: &Evidence,
    page: &Page,
) -> Result<DiscardedChanges, Refusal> {
    let branch = edge
        .node()
        .branches()
        .branch_reference(&evidence.session, evidence.genesis);
    let end = evidence.audit.sequence;
    let mut at = page.from.max(evidence.audit_from);
    let mut found = DiscardedChanges::default();
    while at < end {
        let rows = edge.node().audit().closed_branch_rows(&branch, at).await;
        let rows = rows.map_err(|error| not_gathered(&error))?;
        let Some(last) = rows.last() else { break };
        at = last.sequence.saturating_add(1);
        let changes = rows
            .iter()
            .filter(|row| row.sequence < end && row.is_change());
        for row in changes {
            if found.changes.len() >= page.size {
                found.next_page_token = row.sequence.to_string();
                return Ok(found);
            }
            found.changes.push(change(row));
        }
    }
    Ok(found)
}

/// The number of changes that the rollover discards.
pub(super) fn count(evidence: &Evidence) -> u64 {
    evidence.forgotten.values().sum()
}

#[cfg(test)]
mod tests {
    use domain::audit::RepeatReason;
    use domain::auth::authenticator::AuthenticatorId;
    use domain::auth::factor::ChannelKind;

    use super::*;

    #[test]
    fn item_names_the_authenticator_and_the_command_until_the_main_line_has_none() {
        let account = convert::authenticator::tests::account_with_passkey();
        let of = AccessTarget::Account(account.id.clone());
        let header = domain::Row::Header(Box::new(State::unfounded().header().clone()));
        let main = State::from_rows([header, domain::Row::Account(Box::new(account))]).unwrap();
        let reason = |id: u64| {
            let removal = MustRepeat {
                sequence: 12,
                kind: RepeatReason::AuthenticatorRemoval,
                of: of.clone(),
                method: None,
                role: None,
                authenticator: Some((AuthenticatorId(id), ChannelKind::Passkey)),
                at: domain::UnixMs(0),
                by: String::new(),
                stands_for: None,
                removals: Vec::new(),
                firm: None,
            };
            item(&main, &removal).reason
        };
        let command = "revoke-authenticator participants/C1/users/U1 7 --main-line";
        assert!(reason(7).contains(command), "{}", reason(7));
        assert_eq!(reason(8), "authenticator 8 (a passkey) was removed");
    }
}
