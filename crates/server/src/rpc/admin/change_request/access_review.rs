//! Access reviews: their progress, their accounts, and the requests that confirm those accounts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use domain::directory::access_review::{self, ReviewGroup};
use domain::directory::account::Account;
use domain::directory::account::review::{self, Review};
use domain::directory::change_request::confirm::{self, NewConfirmation};
use domain::directory::change_request::{Act, ChangeRequest, Command};
use domain::{AccountId, ParticipantId, Rejection, State, UnixMs};
use proto::admin::v1 as admin;
use proto::admin::v1::AccountReviewState;
use proto::admin::v1::change_act::Act as RequestedAct;

use super::batch::{check_batch, request_id};
use super::{actor_name, name_of};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::fields::AccountPath;
use crate::rpc::scope::{self, AdminScope};
use crate::rpc::{carry_forward, paging};

/// Adds the parts of a confirmation's message that only the state has.
pub(super) fn complete(
    message: &mut admin::ChangeRequest,
    state: &State,
    now: UnixMs,
    request: &ChangeRequest,
) {
    let act = message.act.as_mut().and_then(|act| act.act.as_mut());
    if let (Some(RequestedAct::ConfirmAccess(shown)), Act::ConfirmAccess(stored)) =
        (act, &request.act)
    {
        let removals = stored.removals.iter();
        let removals = removals.filter_map(|id| review::find(state, *id, now));
        shown.removals = removals.map(super::review::to_message).collect();
        shown.left_out = confirm::is_left_out(state, now, request);
    }
}

/// Parses `parent`. An unknown participant is refused, so that a typing error does not read as a
/// review with nothing to do.
fn read_parent(
    state: &State,
    scope: &AdminScope,
    parent: &str,
    now: UnixMs,
) -> Result<Option<ParticipantId>, Refusal> {
    match scope.participant(parent, now)? {
        Some(firm) if state.firm(&firm).is_none() => Err(Refusal::NotFound {
            what: format!("participant {firm}"),
        }),
        firm => Ok(firm),
    }
}

fn progress(
    state: &State,
    firm: &ParticipantId,
    group: ReviewGroup,
    now: UnixMs,
) -> admin::AccessReviewProgress {
    let counts = access_review::counts(state, firm, group, now);
    let waiting: BTreeSet<_> = confirm::waiting(state, firm, now)
        .filter(|one| ReviewGroup::from_class(one.class) == group)
        .map(|one| &one.account)
        .collect();
    let (mut open_count, mut waiting_count) = (counts.open, 0_u32);
    for account in waiting.into_iter().filter_map(|id| state.account(id)) {
        waiting_count += 1;
        let is_open = access_review::is_open(state, account, now);
        open_count = open_count.saturating_sub(u32::from(is_open));
    }
    let due = access_review::due_date(state, firm, group, now);
    admin::AccessReviewProgress {
        open_count,
        waiting_count,
        confirmed_count: counts.total.saturating_sub(open_count + waiting_count),
        due_date: convert::text_or_empty(due.map(|date| date.day)),
        overdue: due.is_some_and(|date| date.is_overdue),
    }
}

/// Numbers name nobody, so reading them is not recorded.
pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<admin::ListAccessReviewsRequest>,
) -> Result<admin::ListAccessReviewsResponse, Refusal> {
    let body = &call.body;
    let size = paging::read_size(body.page_size)?;
    let after: Option<ParticipantId> = paging::read_token(&body.page_token)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let firms: Vec<ParticipantId> = match read_parent(&state, &scope, &body.parent, now)? {
        Some(firm) => vec![firm],
        None => access_review::active_firms(&state).cloned().collect(),
    };
    let later = firms.into_iter().filter(|id| Some(id) > after.as_ref());
    let (page, next_page_token) = paging::take(later, size, ToString::to_string);
    // Many firms may each have thousands of waiting requests to check.
    let messages = tokio::task::spawn_blocking(move || {
        let message = |firm: &ParticipantId| admin::AccessReview {
            participant: convert::participant_name(firm),
            staff: Some(progress(&state, firm, ReviewGroup::Staff, now)),
            administrators: Some(progress(&state, firm, ReviewGroup::Administrators, now)),
        };
        page.iter().map(message).collect()
    });
    Ok(admin::ListAccessReviewsResponse {
        access_reviews: messages.await.map_err(Refusal::internal)?,
        next_page_token,
    })
}

/// The conditions and the page of a list of accounts.
struct AccountQuery {
    firm: Option<ParticipantId>,
    group: ReviewGroup,
    wanted: AccountReviewState,
    after: Option<AccountId>,
    size: usize,
}

impl AccountQuery {
    fn run(&self, state: &State, now: UnixMs) -> admin::ListAccountReviewsResponse {
        let (firm, after) = (self.firm.as_ref(), self.after.as_ref());
        let everybody = AdminScope::All;
        let accounts: Box<dyn Iterator<Item = &Account> + '_> = match self.group {
            ReviewGroup::Staff => {
                let all = scope::accounts(state, &everybody, firm, after);
                Box::new(all.filter(|one| one.class.is_managed_by_firm()))
            }
            ReviewGroup::Administrators => {
                let all = access_review::administrators(state, firm);
                let mut later: Vec<_> = all.filter(|one| Some(&one.id) > after).collect();
                later.sort_by_key(|one| &one.id);
                Box::new(later.into_iter())
            }
        };
        let mut waiting = BTreeMap::<&ParticipantId, BTreeSet<&AccountId>>::new();
        let matching = accounts.filter_map(|account| {
            let of_firm = waiting.entry(&account.participant).or_insert_with(|| {
                let all = confirm::waiting(state, &account.participant, now);
                all.map(|one| &one.account).collect()
            });
            let part = if of_firm.contains(&account.id) {
                AccountReviewState::Waiting
            } else if access_review::is_open(state, account, now) {
                AccountReviewState::Open
            } else {
                AccountReviewState::Confirmed
            };
            let is_wanted = [AccountReviewState::Unspecified, part].contains(&self.wanted);
            is_wanted.then_some((account, part))
        });
        let (page, next_page_token) =
            paging::take(matching, self.size, |(account, _)| account.id.to_string());
        let removals = confirm::waiting_removals(state, now);
        let message = |(account, part): (&Account, AccountReviewState)| {
            let own = removals.get(&account.id).map_or(&[][..], Vec::as_slice);
            to_message(state, account, part, own)
        };
        admin::ListAccountReviewsResponse {
            account_reviews: page.into_iter().map(message).collect(),
            next_page_token,
        }
    }
}

fn to_message(
    state: &State,
    account: &Account,
    part: AccountReviewState,
    removals: &[&Review],
) -> admin::AccountReview {
    let last = access_review::last_review(account);
    let roles = last.into_iter().flat_map(|one| &one.roles);
    admin::AccountReview {
        account: Some(convert::account(state, account)),
        access_etag: confirm::access_etag(state, account).to_string(),
        state: part.into(),
        review_time: last.map(|one| convert::time(one.at)),
        maker: last.map(|one| actor_name(&one.maker)).unwrap_or_default(),
        checker: last.map(|one| actor_name(&one.checker)).unwrap_or_default(),
        confirmed_roles: roles.map(ToString::to_string).collect(),
        removals: (removals.iter().copied())
            .map(super::review::to_message)
            .collect(),
    }
}

pub(super) async fn list_accounts(
    edge: &Edge,
    call: RpcCall<admin::ListAccountReviewsRequest>,
) -> Result<admin::ListAccountReviewsResponse, Refusal> {
    let body = &call.body;
    let size = paging::read_size(body.page_size)?;
    let after: Option<AccountId> = paging::read_token(&body.page_token)?;
    let wanted = AccountReviewState::try_from(body.state)
        .map_err(|_| Refusal::malformed(Field::Other("state"), "an ACCOUNT_REVIEW_STATE"))?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let firm = read_parent(&state, &scope, &body.parent, now)?;
    let group = match (body.administrators, &firm) {
        (true, _) if scope.firm().is_some() => {
            return Err(Refusal::rejected(Rejection::NotAllowed, now));
        }
        (true, _) => ReviewGroup::Administrators,
        (false, Some(_)) => ReviewGroup::Staff,
        (false, None) => {
            let should_be = "one participant, unless `administrators` is set";
            return Err(Refusal::malformed(Field::Other("parent"), should_be));
        }
    };
    let query = AccountQuery {
        firm,
        group,
        wanted,
        after,
        size,
    };
    // Finding a large firm's last open accounts would hold up the other calls on this thread.
    let snapshot = Arc::clone(&state);
    let response = tokio::task::spawn_blocking(move || query.run(&snapshot, now));
    let response = response.await.map_err(Refusal::internal)?;
    let about = format!("{} {}", body.parent, wanted.as_str_name());
    let count = response.account_reviews.len();
    edge.reads().record(&call, &state, &about, count)?;
    Ok(response)
}

pub(super) async fn create(
    edge: &Edge,
    call: RpcCall<admin::CreateConfirmationRequestsRequest>,
) -> Result<admin::CreateConfirmationRequestsResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let token = call.admin_token()?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let reason = check_batch(&call, body.rows.len(), &body.reason)?;
    let read_row = |(index, row): (usize, &admin::ConfirmationRow)| {
        let name = AccountPath::parse(&row.account)?.resolve(&state, &scope)?;
        let name = name.filter(|name| {
            let found = state.account(&name.id);
            found.is_some_and(|account| name.matches(account) && scope.contains(account))
        });
        let account = name.ok_or_else(|| scope.not_found(now))?.id;
        let missing = || Refusal::malformed(Field::Required("access_etag"), "set");
        Ok(NewConfirmation {
            id: request_id(edge, &key, index),
            account,
            seen: convert::read_etag(&row.access_etag)?.ok_or_else(missing)?,
        })
    };
    let rows = body.rows.iter().enumerate().map(read_row);
    let accounts = rows.collect::<Result<Vec<_>, Refusal>>()?;
    let first = accounts.first().filter(|_| !body.validate_only);
    let name = convert::text_or_empty(first.map(|one| name_of(one.id)));
    let command = domain::Command::ChangeRequest(Command::MakeConfirmations {
        accounts,
        reason,
        token,
    });
    let request = (key, body.validate_only);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(admin::CreateConfirmationRequestsResponse {
        name,
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
