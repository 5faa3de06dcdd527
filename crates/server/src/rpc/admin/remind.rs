//! Selects the accounts that get a reminder mail (R1, R8).

use domain::directory::notice::{self, Command, REMINDED_MAX};
use domain::directory::participant::allows_login;
use domain::primitives::id::{AccountId, ParticipantId};
use domain::{Answer, LineId, Rejection, State, UnixMs};
use proto::admin::v1 as admin;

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
    scope: &AdminScope,
    participant: Option<&ParticipantId>,
    after: Option<&AccountId>,
    now: UnixMs,
    limit: usize,
) -> Vec<Recipient> {
    accounts(state, scope, participant, after)
        .filter(|account| notice::needs_reminder(account) && allows_login(state, account))
        // A reminder would ask for a code that a changed address does not receive yet.
        .filter(|account| account.email.as_ref().is_some_and(|it| it.gets_codes(now)))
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
    if call.token.is_none() {
        call.require_operator("only operators and delegated administrators can send reminders")?;
    }
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let token = call.admin_token()?;
    let serving = edge.router().serving_line().state();
    // The main line does not know a branch's tokens, and would report them as expired.
    if token.is_some() && serving.header().line != LineId::Main {
        let now = edge.now(&serving);
        AdminScope::of_caller(&call, &serving, now)?;
        return Err(Refusal::rejected(Rejection::MainLineOnly, now));
    }
    let size = convert::page_size(body.page_size, REMINDED_MAX, REMINDED_MAX)?;
    let after: Option<AccountId> = paging::read_token(&body.page_token)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let participant = scope.participant(&body.parent, now)?;
    if let Some(id) = &participant
        && state.participant(id).is_none()
    {
        return Err(Refusal::NotFound {
            what: format!("participant {id}"),
        });
    }
    let from = |after: Option<&AccountId>, limit| {
        due(&state, &scope, participant.as_ref(), after, now, limit)
    };
    let mut page = from(after.as_ref(), size.saturating_add(1));
    let more = page.len() > size;
    page.truncate(size);
    let page_token = |last: Option<&AccountId>, more: bool| {
        let last = last.filter(|_| more);
        last.map(ToString::to_string).unwrap_or_default()
    };
    if body.dry_run {
        edge.reads()
            .record(&call, &state, &body.parent, page.len())?;
        return Ok(admin::SendRemindersResponse {
            reminded_count: u32::try_from(page.len()).unwrap_or(u32::MAX),
            next_page_token: page_token(page.last().map(|recipient| &recipient.id), more),
            accounts: page.into_iter().map(|recipient| recipient.name).collect(),
        });
    }
    let command = domain::Command::Notice(Command::Remind {
        accounts: page.into_iter().map(|recipient| recipient.id).collect(),
        reason: call.reason(&body.reason)?,
        token,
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
        next_page_token: page_token(through.as_ref(), more),
    })
}
