//! Selects the accounts that get a reminder mail (R1, R8).

use domain::directory::notice::{self, Command, REMINDED_MAX};
use domain::directory::participant::allows_login;
use domain::primitives::id::{AccountId, ParticipantId};
use domain::{Answer, State, UnixMs};
use proto::admin::v1 as admin;

use super::migration::OPERATORS_ONLY;
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge};
use crate::rpc::paging;
use crate::rpc::scope::{AdminScope, accounts};

struct Recipient {
    id: AccountId,
    name: String,
}

/// Returns up to `limit` accounts that are due a reminder today, starting after the id `after`.
fn due(
    state: &State,
    participant: Option<&ParticipantId>,
    after: Option<&AccountId>,
    now: UnixMs,
    limit: usize,
) -> Vec<Recipient> {
    accounts(state, &AdminScope::All, participant, after)
        .filter(|account| notice::needs_reminder(account) && allows_login(state, account))
        .filter(|account| !state.outbox().was_reminded(&account.id, now))
        .take(limit)
        .map(|account| Recipient {
            id: account.id.clone(),
            name: convert::account_name(&account.participant, account.class, &account.id),
        })
        .collect()
}

pub(super) async fn send(
    edge: &Edge,
    call: RpcCall<admin::SendRemindersRequest>,
) -> Result<admin::SendRemindersResponse, Refusal> {
    call.require_operator(OPERATORS_ONLY)?;
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let size = convert::page_size(body.page_size, REMINDED_MAX, REMINDED_MAX)?;
    let after: Option<AccountId> = paging::read_token(&body.page_token)?;
    let participant = convert::read_parent(&body.parent)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    if let Some(id) = &participant
        && state.participant(id).is_none()
    {
        return Err(Refusal::NotFound {
            what: format!("participant {id}"),
        });
    }
    let now = edge.now(&state);
    let from =
        |after: Option<&AccountId>, limit| due(&state, participant.as_ref(), after, now, limit);
    let mut page = from(after.as_ref(), size.saturating_add(1));
    let more = page.len() > size;
    page.truncate(size);
    let token = |last: Option<&AccountId>, more: bool| {
        let last = last.filter(|_| more);
        last.map(ToString::to_string).unwrap_or_default()
    };
    if body.dry_run {
        edge.reads()
            .record(&call, &state, &body.parent, page.len())?;
        return Ok(admin::SendRemindersResponse {
            reminded_count: u32::try_from(page.len()).unwrap_or(u32::MAX),
            next_page_token: token(page.last().map(|recipient| &recipient.id), more),
            accounts: page.into_iter().map(|recipient| recipient.name).collect(),
        });
    }
    let command = domain::Command::Notice(Command::Remind {
        accounts: page.into_iter().map(|recipient| recipient.id).collect(),
        reason: call.reason(&body.reason)?,
    });
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::Reminded { count, through } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    // Start the next page after the last account in the committed entry. On a retry, `page` may
    // differ from the accounts that were really reminded.
    let more = !from(through.as_ref(), 1).is_empty();
    Ok(admin::SendRemindersResponse {
        reminded_count: count,
        accounts: Vec::new(),
        next_page_token: token(through.as_ref(), more),
    })
}
