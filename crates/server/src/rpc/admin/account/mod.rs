//! `AccountService`: account administration by delegated administrators and operators.

use credential::keys::associated::{ActivationHalf, Associated};
use credential::otp::code::Half;
use domain::directory::account::{Account, Command};
use domain::primitives::id::{AccountId, ParticipantId};
use domain::{Answer, State, UnixMs};
use proto::account::v1::{AccountClass, AccountStatus, Stage};
use proto::admin::v1 as admin;
use proto::admin::v1::account_service_server::AccountService;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::factor;
use crate::edge::read_log::ReadRecord;
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge, WriteMode};
use crate::rpc::carry_forward;
use crate::rpc::fields::{read_mask, read_optional_time, read_title};
use crate::rpc::paging;
use crate::rpc::scope::{AdminScope, accounts};
use crate::rpc::service;

mod emergency;
mod tokens;

service! {
    impl AccountService;
    type WatchAccountTokensStream = tokens::Watched;
    fn get_account(admin::GetAccountRequest) -> admin::GetAccountResponse = get;
    fn list_accounts(admin::ListAccountsRequest) -> admin::ListAccountsResponse = list;
    fn suspend_account(admin::SuspendAccountRequest) -> admin::SuspendAccountResponse = suspend;
    fn update_account(admin::UpdateAccountRequest) -> admin::UpdateAccountResponse = update;
    fn revoke_card(admin::RevokeCardRequest) -> admin::RevokeCardResponse = revoke_card;
    fn issue_activation_code(admin::IssueActivationCodeRequest)
        -> admin::IssueActivationCodeResponse = issue_activation;
    fn disable_method(admin::DisableMethodRequest) -> admin::DisableMethodResponse = disable_method;
    fn list_account_tokens(admin::ListAccountTokensRequest)
        -> admin::ListAccountTokensResponse = tokens::list;
    fn get_account_token(admin::GetAccountTokenRequest)
        -> admin::GetAccountTokenResponse = tokens::get;
    fn watch_account_tokens(admin::WatchAccountTokensRequest)
        -> Self::WatchAccountTokensStream = tokens::watch;
    fn end_account_tokens(admin::EndAccountTokensRequest)
        -> admin::EndAccountTokensResponse = end_tokens;
}

/// Iterates over deleted accounts. They are listed only if the filter selects the `Deleted` status.
fn tombstones<'a>(
    state: &'a State,
    scope: &'a AdminScope,
    participant: Option<&'a ParticipantId>,
    after: Option<&'a AccountId>,
) -> Box<dyn Iterator<Item = &'a Account> + Send + 'a> {
    let from = after.cloned().unwrap_or_else(AccountId::first);
    let left = state.accounts_from(&from).filter(move |account| {
        account.deleted()
            && after.is_none_or(|after| account.id > *after)
            && participant.is_none_or(|participant| account.participant == *participant)
    });
    Box::new(left.filter(|account| scope.holds(account)))
}

async fn get(
    edge: &Edge,
    ask: RpcCall<admin::GetAccountRequest>,
) -> Result<admin::GetAccountResponse, Refusal> {
    let name = convert::read_account_name(&ask.body.name)?;
    let (_, state) = edge.router().read_latest(&ask).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&ask, &state, now)?;
    let account = state
        .account(&name.id)
        .filter(|account| name.is_of(account) && scope.holds(account))
        // Hide accounts that were deleted with their participant, even if they are not erased yet.
        .filter(|account| account.deleted() || !state.gone(account))
        .ok_or_else(|| scope.absent(now))?;
    let read = ReadRecord::new(ask.body.name.clone(), 1).about(Some(name.id));
    edge.reads().record(&ask, &state, read)?;
    Ok(admin::GetAccountResponse {
        account: Some(convert::account(account)),
    })
}

async fn list(
    edge: &Edge,
    ask: RpcCall<admin::ListAccountsRequest>,
) -> Result<admin::ListAccountsResponse, Refusal> {
    let size = paging::read_size(ask.body.page_size)?;
    let after: Option<AccountId> = paging::read_token(&ask.body.page_token)?;
    let (_, state) = edge.router().read_latest(&ask).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&ask, &state, now)?;
    let participant = scope.participant(&ask.body.parent, now)?;
    let mut filter = ask.body.filter.clone().unwrap_or_default();
    // Keep a malformed id, which matches no account. An empty id would match all accounts.
    if let Ok(id) = AccountId::parse(&credential::typed::identifier(&filter.user_id)) {
        filter.user_id = id.to_string();
    }
    let wanted = wanted(&filter)?;
    let found = match filter.status() {
        AccountStatus::Deleted => tombstones(&state, &scope, participant.as_ref(), after.as_ref()),
        AccountStatus::Unspecified
        | AccountStatus::Active
        | AccountStatus::Suspended
        | AccountStatus::Locked => accounts(&state, &scope, participant.as_ref(), after.as_ref()),
    };
    let matching = found
        .map(convert::account)
        .filter(|account| wanted.fits(account));
    let (page, next_page_token) = paging::take(matching, size, |account| account.user_id.clone());
    let about = format!("{} {}", ask.body.parent, wanted.said);
    edge.reads()
        .record(&ask, &state, ReadRecord::new(about, page.len()))?;
    Ok(admin::ListAccountsResponse {
        accounts: page,
        next_page_token,
    })
}

/// A validated account filter, with its description for the read log.
struct AccountMatcher<'a> {
    filter: &'a admin::AccountFilter,
    said: String,
}

fn wanted(filter: &admin::AccountFilter) -> Result<AccountMatcher<'_>, Refusal> {
    let malformed = |name| Refusal::malformed(Field::Other(name), "a value defined in the API");
    let class = AccountClass::try_from(filter.account_class)
        .map_err(|_| malformed("filter.account_class"))?;
    let status = AccountStatus::try_from(filter.status).map_err(|_| malformed("filter.status"))?;
    let stage = Stage::try_from(filter.stage).map_err(|_| malformed("filter.stage"))?;
    let mut said = Vec::new();
    said.extend((!filter.user_id.is_empty()).then(|| filter.user_id.clone()));
    said.extend((class != AccountClass::Unspecified).then(|| class.as_str_name().to_owned()));
    said.extend((status != AccountStatus::Unspecified).then(|| status.as_str_name().to_owned()));
    said.extend((stage != Stage::Unspecified).then(|| stage.as_str_name().to_owned()));
    Ok(AccountMatcher {
        filter,
        said: said.join(" "),
    })
}

impl AccountMatcher<'_> {
    fn fits(&self, account: &proto::account::v1::Account) -> bool {
        let filter = self.filter;
        let is = |wanted: i32, found: i32| wanted == 0 || wanted == found;
        (filter.user_id.is_empty() || filter.user_id == account.user_id)
            && is(filter.account_class, account.account_class)
            && is(filter.status, account.status)
            && is(filter.stage, account.stage)
    }
}

/// Finds the account with this resource name. It must match fully and be in the caller's scope.
fn named<B>(ask: &RpcCall<B>, state: &State, name: &str, now: UnixMs) -> Result<Account, Refusal> {
    let name = convert::read_account_name(name)?;
    let scope = AdminScope::of_caller(ask, state, now)?;
    state
        .account(&name.id)
        .filter(|account| name.is_of(account) && scope.holds(account))
        .cloned()
        .ok_or_else(|| scope.absent(now))
}

async fn suspend(
    edge: &Edge,
    ask: RpcCall<admin::SuspendAccountRequest>,
) -> Result<admin::SuspendAccountResponse, Refusal> {
    let body = &ask.body;
    let (key, _) = edge.begin_write(&ask, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let command = Command::Suspend {
        account: account.id.clone(),
        token: ask.admin_token()?,
        reason: ask.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &ask, &line, request, command).await?;
    Ok(admin::SuspendAccountResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn update(
    edge: &Edge,
    ask: RpcCall<admin::UpdateAccountRequest>,
) -> Result<admin::UpdateAccountResponse, Refusal> {
    let body = &ask.body;
    let (key, _) = edge.begin_write(&ask, &body.request_id, &body.client_address)?;
    read_mask(body.update_mask.as_ref(), &["title"])?;
    let asked = body
        .account
        .as_ref()
        .ok_or_else(|| Refusal::malformed(Field::Required("account"), "set"))?;
    let seen = convert::read_etag(&asked.etag)?;
    let title = read_title(&asked.title)?;
    let find = |state: &State| named(&ask, state, &asked.name, edge.now(state));
    let (line, account) = edge.router().find(&ask, find).await?;
    let command = Command::SetTitle {
        account: account.id,
        token: ask.admin_token()?,
        title,
        seen,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &ask, &line, request, command).await?;
    Ok(admin::UpdateAccountResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn revoke_card(
    edge: &Edge,
    ask: RpcCall<admin::RevokeCardRequest>,
) -> Result<admin::RevokeCardResponse, Refusal> {
    let body = &ask.body;
    let (key, _) = edge.begin_write(&ask, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let command = Command::RevokeCard {
        account: account.id.clone(),
        token: ask.admin_token()?,
        reason: ask.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &ask, &line, request, command).await?;
    Ok(admin::RevokeCardResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn disable_method(
    edge: &Edge,
    ask: RpcCall<admin::DisableMethodRequest>,
) -> Result<admin::DisableMethodResponse, Refusal> {
    let body = &ask.body;
    let (key, _) = edge.begin_write(&ask, &body.request_id, &body.client_address)?;
    let method = convert::required_method(body.method, "method")?;
    let from = read_optional_time(body.effective_time.as_ref(), "effective_time")?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let command = Command::DisableMethod {
        account: account.id.clone(),
        token: ask.admin_token()?,
        method,
        from,
        reason: ask.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &ask, &line, request, command).await?;
    Ok(admin::DisableMethodResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn issue_activation(
    edge: &Edge,
    ask: RpcCall<admin::IssueActivationCodeRequest>,
) -> Result<admin::IssueActivationCodeResponse, Refusal> {
    let body = &ask.body;
    let (key, _) = edge.begin_write(&ask, &body.request_id, &body.client_address)?;
    let find = |state: &State| named(&ask, state, &body.name, edge.now(state));
    let (line, account) = edge.router().find(&ask, find).await?;
    let half = Half::random(edge.entropy());
    let associated = Associated::activation(&account.id, ActivationHalf::Spoken);
    let command = Command::IssueActivationCode {
        account: account.id.clone(),
        token: ask.admin_token()?,
        code: factor::encrypt(edge, half.as_bytes(), &associated)?,
    };
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    let settled = edge
        .propose_or_validate(&ask, &line, request, domain::Command::Account(command))
        .await?;
    let Answer::HalfIssued { carry, .. } = settled.answer else {
        return Err(edge::unexpected(&settled.answer));
    };
    // A dry run stores no code, so it returns none.
    let told = (!body.validate_only).then(|| factor::plain(&half.text()));
    Ok(admin::IssueActivationCodeResponse {
        second_half: told.unwrap_or_default(),
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn end_tokens(
    edge: &Edge,
    ask: RpcCall<admin::EndAccountTokensRequest>,
) -> Result<admin::EndAccountTokensResponse, Refusal> {
    let body = &ask.body;
    let (key, _) = edge.begin_write(&ask, &body.request_id, &body.client_address)?;
    let reason = ask.reason(&body.reason)?;
    let (line, state) = edge.router().read_latest(&ask).await?;
    let account = named(&ask, &state, &body.name, edge.now(&state))?;
    let one = match body.token_id.as_str() {
        "" => None,
        text => Some(convert::read_digest(text, "token_id")?),
    };
    let command = Command::EndTokens {
        account: account.id,
        one,
        token: ask.admin_token()?,
        reason,
    };
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    let settled = edge
        .propose_or_validate(&ask, &line, request, domain::Command::Account(command))
        .await?;
    let Answer::TokensEnded { count } = settled.answer else {
        return Err(edge::unexpected(&settled.answer));
    };
    Ok(admin::EndAccountTokensResponse { ended_count: count })
}
