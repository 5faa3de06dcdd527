//! Searches, sorts and counts one participant's accounts.

use domain::UnixMs;
use domain::audit::help_desk::StaffRole;
use domain::directory::account::Class;
use proto::account::v1::{Account, AccountStatus, Stage};
use proto::admin::v1 as admin;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::account_index::Search;
use crate::edge::request::RpcCall;
use crate::rpc::paging;
use crate::rpc::scope::AdminScope;

const QUERY_BYTES_MAX: usize = 256;
const DAY_MS: u64 = 24 * 3_600_000;

pub(super) async fn search(
    edge: &Edge,
    call: RpcCall<admin::SearchAccountsRequest>,
) -> Result<admin::SearchAccountsResponse, Refusal> {
    let body = &call.body;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let firm = scope
        .participant(&body.parent, now)?
        .ok_or_else(|| Refusal::malformed(Field::Other("parent"), "one participant"))?;
    if state.firm(&firm).is_none() {
        let what = format!("participant {firm}");
        return Err(Refusal::NotFound { what });
    }
    let search = read_search(body, &scope, now)?;
    let mut about = format!(
        "{} {:?} {:?} {:?}",
        body.parent, search.query, search.status, search.stages
    );
    about.extend(search.role.as_ref().map(|role| format!(" {role}")));
    about.extend(search.has_passkey.map(|has| format!(" passkey={has}")));
    about.extend(
        search
            .unused_since
            .map(|at| format!(" unused_since={}", at.0)),
    );
    about.extend(body.administrators.then_some(" administrators"));
    about.extend(body.machines.then_some(" machines"));
    about.extend(body.warned.then_some(" warned"));
    let (index, searched) = (edge.account_index(), state.clone());
    let found = index.read(&state, &firm, move |roster| {
        roster.search(&searched, now, &search)
    });
    let (ids, total) = found.await?;
    edge.reads().record(&call, &state, &about, ids.len())?;
    let accounts = ids.iter().filter_map(|id| state.account(id));
    let accounts = accounts.map(|one| match scope.contains(one) {
        true => convert::account(&state, one),
        false => for_colleague(convert::account(&state, one)),
    });
    Ok(admin::SearchAccountsResponse {
        accounts: accounts.collect(),
        total_size: u32::try_from(total).unwrap_or(u32::MAX),
    })
}

/// The part of an administrator's account that the firm's other administrators may read.
fn for_colleague(mut account: Account) -> Account {
    account
        .roles
        .retain(|role| StaffRole::from_text(role).is_some());
    Account {
        roles: account.roles,
        name: account.name,
        user_id: account.user_id,
        account_class: account.account_class,
        title: account.title,
        email: account.email,
        status: account.status,
        last_login_time: account.last_login_time,
        log_in_by_date: account.log_in_by_date,
        ..Account::default()
    }
}

/// Reads the filter `unused_days`, which is unset if it is zero.
pub(super) fn unused_since(days: u32, now: UnixMs) -> Option<UnixMs> {
    (days > 0).then(|| now.minus(u64::from(days) * DAY_MS))
}

fn read_search(
    body: &admin::SearchAccountsRequest,
    scope: &AdminScope,
    now: UnixMs,
) -> Result<Search, Refusal> {
    let unknown = |name| Refusal::malformed(Field::Other(name), "a value defined in the API");
    if body.query.len() > QUERY_BYTES_MAX {
        let should_be = format!("at most {QUERY_BYTES_MAX} bytes");
        return Err(Refusal::malformed(Field::Other("query"), &should_be));
    }
    let mut stages = Vec::new();
    for stage in &body.stages {
        let stage = Stage::try_from(*stage).map_err(|_| unknown("stages"))?;
        if !stages.contains(&stage) {
            stages.push(stage);
        }
    }
    let skip = usize::try_from(body.skip).unwrap_or(usize::MAX);
    Ok(Search {
        query: body.query.clone(),
        class: match (body.administrators, body.machines) {
            (true, true) => {
                return Err(Refusal::malformed(
                    Field::Other("machines"),
                    "unset with administrators",
                ));
            }
            (true, false) => Some(Class::DelegatedAdmin),
            (false, true) => Some(Class::Machine),
            (false, false) => matches!(scope, AdminScope::UsersOf(_)).then_some(Class::User),
        },
        unused_since: unused_since(body.unused_days, now),
        only_warned: body.warned,
        status: AccountStatus::try_from(body.status).map_err(|_| unknown("status"))?,
        stages,
        role: convert::read_optional_role(&body.role)?,
        has_passkey: body.has_passkey,
        order: admin::AccountOrder::try_from(body.order).map_err(|_| unknown("order"))?,
        descending: body.descending,
        page: skip..skip.saturating_add(paging::read_size(body.page_size)?),
    })
}
