//! `AccountService`: account administration by delegated administrators and operators.

use domain::audit::help_desk::obstacles;
use domain::auth::authenticator::passkey;
use domain::auth::factor::Method;
use domain::auth::migration::Switch;
use domain::directory::account::Class;
use domain::directory::account::unused;
use domain::directory::account::{Account, Command};
use domain::primitives::id::{AccountId, ParticipantId};
use domain::{Answer, Rejection, State, UnixMs};
use proto::account::v1::{AccountClass, AccountStatus, Stage};
use proto::admin::v1 as admin;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{self, Edge, WriteMode};
use crate::rpc::carry_forward;
use crate::rpc::fields::{AccountPath, read_mask, read_optional_time, read_title, resolve_user};
use crate::rpc::paging;
use crate::rpc::scope::{AdminScope, accounts};
use crate::rpc::service;

mod authenticators;
pub(crate) mod emergency;
mod machine_keys;
mod roles;
mod search;
pub(crate) mod spoken_codes;
mod stolen;
mod tokens;

service! {
    unary: [
        get,
        list,
        search::search,
        suspend,
        stolen::report,
        update,
        revoke_card,
        authenticators::revoke,
machine_keys::remove,
        spoken_codes::issue,
        disable_method,
        roles::list,
        roles::remove,
        tokens::list,
        tokens::get,
        end_tokens,
    ],
    download: [tokens::watch],
}

/// Iterates over deleted accounts. They are listed only if the filter selects the `Deleted` status.
fn tombstones<'a>(
    state: &'a State,
    scope: &'a AdminScope,
    participant: Option<&'a ParticipantId>,
    after: Option<&'a AccountId>,
) -> Box<dyn Iterator<Item = &'a Account> + Send + 'a> {
    let from = after.cloned().unwrap_or_else(AccountId::first);
    let deleted = state.accounts_from(&from).filter(move |account| {
        account.deleted()
            && after.is_none_or(|after| account.id > *after)
            && participant.is_none_or(|participant| account.participant == *participant)
    });
    Box::new(deleted.filter(|account| scope.contains(account)))
}

async fn get(
    edge: &Edge,
    call: RpcCall<admin::GetAccountRequest>,
) -> Result<admin::GetAccountResponse, Refusal> {
    let path = AccountPath::parse(&call.body.name)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let name = path.resolve(&state, &scope)?;
    let name = name.ok_or_else(|| scope.not_found(now))?;
    let account = state
        .account(&name.id)
        .filter(|account| name.matches(account) && scope.contains(account))
        // Hide accounts that were deleted with their participant, even if they are not erased yet.
        .filter(|account| account.deleted() || !state.is_deleted(account))
        .ok_or_else(|| scope.not_found(now))?;
    edge.reads()
        .record_for_account(&call, &state, &call.body.name, 1, Some(name.id))?;
    let methods = |selects: &dyn Fn(Method) -> bool| {
        let all = [Method::Otp, Method::Smartcard].into_iter();
        let selected = all.filter(|method| selects(*method));
        selected.map(|it| convert::method(it).into()).collect()
    };
    let has_failures = |method: Method| match &scope {
        AdminScope::All => (account.attempts.get(&method)).is_some_and(|it| !it.is_clear()),
        // A first failure would show whether a guessed password was right. Anybody can see a wait.
        AdminScope::UsersOf(_) => {
            account.locked(method) || obstacles::wait_end(account, method, UnixMs(0)).is_some()
        }
    };
    let chosen_by = (account.email.iter()).flat_map(|email| email.restricted_people(now));
    Ok(admin::GetAccountResponse {
        account: Some(convert::account(&state, account)),
        unlockable_methods: methods(&has_failures),
        locked_methods: methods(&|method| account.locked(method)),
        channel_locked: account.otp.as_ref().is_some_and(|otp| otp.locked()),
        email_chosen_by: chosen_by.map(convert::suspension::actor_name).collect(),
        email_unproved: account.email.as_ref().is_some_and(|it| it.unproved),
        email_on_hold: account.email.as_ref().is_some_and(|it| !it.gets_codes(now)),
        grantable_roles: roles::grantable(&state, account),
        phishing_resistant_required: passkey::is_required(&state, account),
        suspensions: convert::suspension::suspensions(&state, account),
    })
}

async fn list(
    edge: &Edge,
    call: RpcCall<admin::ListAccountsRequest>,
) -> Result<admin::ListAccountsResponse, Refusal> {
    let size = paging::read_size(call.body.page_size)?;
    let after: Option<AccountId> = paging::read_token(&call.body.page_token)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let participant = scope.participant(&call.body.parent, now)?;
    let mut filter = call.body.filter.clone().unwrap_or_default();
    // Leave a malformed id in the filter, where it matches no account. Clearing it would match them
    // all.
    if let Some(id) = resolve_user(&state, participant.as_ref(), &filter.user_id)? {
        filter.user_id = id.to_string();
    }
    let matcher = matcher(&filter)?;
    let role = convert::read_optional_role(&filter.role)?;
    roles::check_declared((&state, now), role.as_ref())?;
    let found = match filter.status() {
        AccountStatus::Deleted => tombstones(&state, &scope, participant.as_ref(), after.as_ref()),
        AccountStatus::Unspecified
        | AccountStatus::Active
        | AccountStatus::Suspended
        | AccountStatus::Held
        | AccountStatus::Locked => accounts(&state, &scope, participant.as_ref(), after.as_ref()),
    };
    let unused_since = search::unused_since(filter.unused_days, now);
    // A released caller that lists people must not meet a machine. A search by id, role or use is
    // about access, so it must not hide one.
    let lists_machines = filter.account_class() == AccountClass::Machine
        || role.is_some()
        || unused_since.is_some()
        || !filter.user_id.is_empty();
    let matching = found
        .filter(|account| lists_machines || account.class != Class::Machine)
        .filter(|account| {
            role.as_ref()
                .is_none_or(|role| account.roles.contains(role))
        })
        .filter(|account| {
            let wanted = filter.has_passkey;
            wanted.is_none_or(|wanted| wanted == convert::has_passkey(account))
        })
        .filter(|account| {
            unused_since.is_none() || unused::last_use(&state, account) < unused_since
        })
        .map(|account| convert::account(&state, account))
        .filter(|account| matcher.matches(account));
    let (page, next_page_token) = paging::take(matching, size, |account| account.user_id.clone());
    let about = format!("{} {}", call.body.parent, matcher.description);
    edge.reads().record(&call, &state, &about, page.len())?;
    Ok(admin::ListAccountsResponse {
        accounts: page,
        next_page_token,
    })
}

/// A validated account filter, with its description for the read log.
struct AccountMatcher<'a> {
    filter: &'a admin::AccountFilter,
    description: String,
}

fn matcher(filter: &admin::AccountFilter) -> Result<AccountMatcher<'_>, Refusal> {
    let malformed = |name| Refusal::malformed(Field::Other(name), "a value defined in the API");
    let class = AccountClass::try_from(filter.account_class)
        .map_err(|_| malformed("filter.account_class"))?;
    let status = AccountStatus::try_from(filter.status).map_err(|_| malformed("filter.status"))?;
    let stage = Stage::try_from(filter.stage).map_err(|_| malformed("filter.stage"))?;
    let mut description = Vec::new();
    description.extend((!filter.user_id.is_empty()).then(|| filter.user_id.clone()));
    description
        .extend((class != AccountClass::Unspecified).then(|| class.as_str_name().to_owned()));
    description
        .extend((status != AccountStatus::Unspecified).then(|| status.as_str_name().to_owned()));
    description.extend((stage != Stage::Unspecified).then(|| stage.as_str_name().to_owned()));
    description.extend((!filter.role.is_empty()).then(|| filter.role.trim().to_owned()));
    description.extend(filter.has_passkey.map(|has| format!("passkey={has}")));
    description
        .extend((filter.unused_days > 0).then(|| format!("unused_days={}", filter.unused_days)));
    Ok(AccountMatcher {
        filter,
        description: description.join(" "),
    })
}

impl AccountMatcher<'_> {
    fn matches(&self, account: &proto::account::v1::Account) -> bool {
        let filter = self.filter;
        let accepts = |expected: i32, found: i32| expected == 0 || expected == found;
        (filter.user_id.is_empty() || filter.user_id == account.user_id)
            && accepts(filter.account_class, account.account_class)
            && accepts(filter.status, account.status)
            && accepts(filter.stage, account.stage)
    }
}

/// Finds the account with this resource name. The name's participant and class must match the
/// account, and the caller must be allowed to administer it.
fn find_account(
    call: &CallHead,
    state: &State,
    name: &str,
    now: UnixMs,
) -> Result<Account, Refusal> {
    borrow_account(call, state, name, now).cloned()
}

fn borrow_account<'a>(
    call: &CallHead,
    state: &'a State,
    name: &str,
    now: UnixMs,
) -> Result<&'a Account, Refusal> {
    let path = AccountPath::parse(name)?;
    let scope = AdminScope::of_caller(call, state, now)?;
    let name = path.resolve(state, &scope)?;
    let name = name.ok_or_else(|| scope.not_found(now))?;
    state
        .account(&name.id)
        .filter(|account| name.matches(account) && scope.contains(account))
        .ok_or_else(|| scope.not_found(now))
}

async fn suspend(
    edge: &Edge,
    call: RpcCall<admin::SuspendAccountRequest>,
) -> Result<admin::SuspendAccountResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::Suspend {
        account: account.id.clone(),
        token: call.admin_token()?,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(admin::SuspendAccountResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn update(
    edge: &Edge,
    call: RpcCall<admin::UpdateAccountRequest>,
) -> Result<admin::UpdateAccountResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    read_mask(body.update_mask.as_ref(), &["title"])?;
    let requested = body
        .account
        .as_ref()
        .ok_or_else(|| Refusal::malformed(Field::Required("account"), "set"))?;
    let etag = convert::read_etag(&requested.etag)?;
    let title = read_title(&requested.title)?;
    let find = |state: &State| {
        let account = borrow_account(&call, state, &requested.name, edge.now(state))?;
        Ok(account.id.clone())
    };
    let (line, account) = edge.router().find(&call, find).await?;
    let command = Command::SetTitle {
        account,
        token: call.admin_token()?,
        title,
        seen: etag,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(admin::UpdateAccountResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn revoke_card(
    edge: &Edge,
    call: RpcCall<admin::RevokeCardRequest>,
) -> Result<admin::RevokeCardResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::RevokeCard {
        account: account.id.clone(),
        token: call.admin_token()?,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(admin::RevokeCardResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn disable_method(
    edge: &Edge,
    call: RpcCall<admin::DisableMethodRequest>,
) -> Result<admin::DisableMethodResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let method = convert::required_method(body.method, "method")?;
    let from = read_optional_time(body.effective_time.as_ref(), "effective_time")?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let command = Command::DisableMethod {
        account: account.id.clone(),
        token: call.admin_token()?,
        method,
        from,
        reason: call.reason(&body.reason)?,
    };
    let request = (key, body.validate_only);
    let command = domain::Command::Account(command);
    let current = account.methods.get(method);
    let carry = carry_forward::propose(edge, &call, &line, request, command)
        .await
        .map_err(|refusal| explain_later_time(&state, current, from, refusal))?;
    Ok(admin::DisableMethodResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

/// Explains that a later time changed nothing, because the method is off by then anyway.
fn explain_later_time(
    state: &State,
    current: Switch,
    requested: Option<UnixMs>,
    refusal: Refusal,
) -> Refusal {
    let Switch::OffFrom(at) = current else {
        return refusal;
    };
    if requested <= Some(at) || !refusal.is(&Rejection::AlreadySo) {
        return refusal;
    }
    let at = state.calendar().zone.format(at);
    refusal.explained(
        Some(format!(
            "the method stays off from {at}; a later time takes two people"
        )),
        "request that the method is turned on, and switch it off again once that is approved",
    )
}

async fn end_tokens(
    edge: &Edge,
    call: RpcCall<admin::EndAccountTokensRequest>,
) -> Result<admin::EndAccountTokensResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let reason = call.reason(&body.reason)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let account = find_account(&call, &state, &body.name, edge.now(&state))?;
    let token_id = match body.token_id.as_str() {
        "" => None,
        text => Some(convert::read_digest(text, "token_id")?),
    };
    let command = Command::EndTokens {
        account: account.id,
        one: token_id,
        token: call.admin_token()?,
        reason,
    };
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    let applied = edge
        .propose_or_validate(&call, &line, request, domain::Command::Account(command))
        .await?;
    let Answer::TokensEnded { count } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok(admin::EndAccountTokensResponse { ended_count: count })
}
