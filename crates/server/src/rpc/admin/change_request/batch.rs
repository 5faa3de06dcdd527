//! Creates or decides many change requests in one call, for delegated administrators.

use std::collections::BTreeSet;

use consensus::Line;
use domain::apply::request::Key;
use domain::auth::token::Token;
use domain::directory::account::Class;
use domain::directory::account::login_name::NameResolver;
use domain::directory::change_request::{
    BATCH_MAX, Command, Decision, NewAddress, NewChange, NewGrant, StaffChange, batch_refusals,
    confirm,
};
use domain::primitives::id::ChangeRequestId;
use domain::{AccountId, Rejection, State, UnixMs};
use proto::account::v1::Account;
use proto::admin::v1 as admin;
use proto::admin::v1::staff_row::Change;

use super::shared_address::{self, WantedAddress};
use super::{name_of, read_account, read_day, read_email, read_name};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::{CallHead, RpcCall};
use crate::rpc::carry_forward;
use crate::rpc::fields::{read_user, row_resolver};
use crate::rpc::scope::AdminScope;

fn check_size(count: usize, field: &'static str) -> Result<(), Refusal> {
    if (1..=BATCH_MAX).contains(&count) {
        return Ok(());
    }
    let should_be = format!("a list of 1 to {BATCH_MAX} items");
    Err(Refusal::malformed(Field::Other(field), &should_be))
}

/// Checks the number of rows, and returns the batch's reason, which is required.
pub(super) fn check_batch(call: &CallHead, rows: usize, reason: &str) -> Result<String, Refusal> {
    check_size(rows, "rows")?;
    let reason = call.reason(reason)?;
    if reason.is_empty() {
        return Err(Refusal::malformed(Field::Other("reason"), "set"));
    }
    Ok(reason)
}

/// Proposes the batch's command, unless it was only validated. Returns the response's
/// `carry_forward` and `notice`.
async fn submit(
    edge: &Edge,
    (call, key): (&CallHead, Key),
    line: &Line,
    command: Option<Command>,
) -> Result<(i32, String), Refusal> {
    let carry = match command.map(domain::Command::ChangeRequest) {
        Some(command) => carry_forward::propose(edge, call, line, (key, false), command).await?,
        None => line.reference().line.carry(),
    };
    Ok((convert::carry(carry).into(), edge.notice_text(carry)))
}

pub(crate) fn read_names(
    names: &[String],
    field: &'static str,
) -> Result<BTreeSet<ChangeRequestId>, Refusal> {
    check_size(names.len(), field)?;
    names.iter().map(|name| read_name(name)).collect()
}

/// Returns the token of the calling delegated administrator. Operators sign each approval instead.
fn administrator<'a>(call: &CallHead, state: &'a State, now: UnixMs) -> Result<&'a Token, Refusal> {
    match AdminScope::of_caller(call, state, now)? {
        AdminScope::UsersOf(_) => call.live_token(state, now),
        AdminScope::All => Err(Refusal::NotAllowed {
            why: "only delegated administrators handle requests in batches".to_owned(),
        }),
    }
}

pub(super) fn request_id(edge: &Edge, key: &Key, index: usize) -> ChangeRequestId {
    ChangeRequestId(edge.derive_bytes(&format!("change request id {index}"), key))
}

fn malformed_user() -> Refusal {
    Refusal::malformed(Field::Other("user_id"), "the id of a user")
}

/// Finds the existing users that an upload's rows name, in the maker's firm.
struct RowUsers<'a> {
    state: &'a State,
    maker: &'a Token,
    names: NameResolver<'a>,
}

impl<'a> RowUsers<'a> {
    fn new(state: &'a State, maker: &'a Token, texts: impl Iterator<Item = &'a String>) -> Self {
        let names = row_resolver(state, Some(&maker.participant), texts);
        Self {
            state,
            maker,
            names,
        }
    }

    /// Reads a user id or login name. An unknown name is refused as an unknown id would be.
    fn id(&self, text: &str) -> Result<AccountId, Refusal> {
        let user = read_user(text).ok_or_else(malformed_user)?;
        let unknown = || Refusal::rejected(Rejection::OtherParticipant, self.state.header().clock);
        self.names.resolve(&user)?.ok_or_else(unknown)
    }

    /// The user with this id or login name, if the maker's firm has one.
    fn subject(&self, text: &str) -> Option<Account> {
        let user = self.state.account(&self.id(text).ok()?)?;
        let is_own = user.participant == self.maker.participant && user.class == Class::User;
        is_own.then(|| convert::account(self.state, user))
    }
}

fn read_row(
    edge: &Edge,
    users: &RowUsers<'_>,
    key: &Key,
    (index, row): (usize, &admin::EmailRow),
) -> Result<NewAddress, Refusal> {
    Ok(NewAddress {
        id: request_id(edge, key, index),
        account: users.id(&row.user_id)?,
        address: read_email(row.email.trim())?,
    })
}

pub(super) async fn create(
    edge: &Edge,
    call: RpcCall<admin::CreateEmailRequestsRequest>,
) -> Result<admin::CreateEmailRequestsResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let token = administrator(&call, &state, now)?;
    let reason = check_batch(&call, body.rows.len(), &body.reason)?;
    let users = RowUsers::new(&state, token, body.rows.iter().map(|row| &row.user_id));
    let rows = body.rows.iter().enumerate();
    let rows: Vec<_> = rows.map(|row| read_row(edge, &users, &key, row)).collect();
    let mut response = admin::CreateEmailRequestsResponse::default();
    let command = if body.validate_only {
        let count = rows.len();
        edge.reads().record(&call, &state, "validate only", count)?;
        let wanted = rows.iter().flatten().map(wanted_address).collect();
        let shared = shared_address::find(edge, &state, (&token.participant, now), wanted).await?;
        response.checks = check_rows(&users, now, (&body.rows, rows), &shared);
        None
    } else {
        let addresses = rows.into_iter().collect::<Result<Vec<_>, _>>()?;
        response.name = convert::text_or_empty(addresses.first().map(|it| name_of(it.id)));
        Some(Command::MakeAddresses {
            addresses,
            reason,
            token: token.id,
        })
    };
    (response.carry_forward, response.notice) =
        submit(edge, (&call.head, key), &line, command).await?;
    Ok(response)
}

fn wanted_address(new: &NewAddress) -> WantedAddress {
    (new.account.clone(), new.address.clone())
}

fn check_rows(
    users: &RowUsers<'_>,
    now: UnixMs,
    (rows, parsed): (&[admin::EmailRow], Vec<Result<NewAddress, Refusal>>),
    shared: &BTreeSet<WantedAddress>,
) -> Vec<admin::EmailRowCheck> {
    let is_shared = |new: &NewAddress| shared.contains(&wanted_address(new));
    let marks = parsed.iter().map(|new| new.as_ref().is_ok_and(is_shared));
    let marks: Vec<bool> = marks.collect();
    let refusals = refusals(users.state, now, users.maker, parsed, NewAddress::change);
    let checks = rows.iter().zip(refusals).zip(marks);
    let checks = checks.map(|((row, refusal), address_shared)| admin::EmailRowCheck {
        subject: users.subject(&row.user_id),
        refusal,
        address_shared,
    });
    checks.collect()
}

/// The error reason that each row would get; empty if it is valid.
fn refusals<T>(
    state: &State,
    now: UnixMs,
    maker: &Token,
    parsed: Vec<Result<T, Refusal>>,
    change: fn(&T) -> NewChange<'_>,
) -> Vec<String> {
    let valid: Vec<_> = parsed.iter().flatten().map(change).collect();
    let by = (&maker.account, &maker.participant);
    let mut rejections = batch_refusals(state, now, by, &valid).into_iter();
    drop(valid);
    let refused = |rejection: Rejection| Refusal::rejected(rejection, now);
    let refusals = parsed.into_iter().map(|parsed| match parsed {
        Ok(_) => rejections.next().flatten().map(refused),
        Err(refusal) => Some(refusal),
    });
    let reasons = refusals.map(|refusal| refusal.map(Refusal::reason).unwrap_or_default());
    reasons.collect()
}

fn read_grant(
    edge: &Edge,
    users: &RowUsers<'_>,
    key: &Key,
    (index, row): (usize, &admin::RoleRow),
) -> Result<NewGrant, Refusal> {
    Ok(NewGrant {
        id: request_id(edge, key, index),
        account: users.id(&row.user_id)?,
        role: convert::read_role(&row.role)?,
    })
}

pub(super) async fn create_grants(
    edge: &Edge,
    call: RpcCall<admin::CreateRoleRequestsRequest>,
) -> Result<admin::CreateRoleRequestsResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let token = administrator(&call, &state, now)?;
    let reason = check_batch(&call, body.rows.len(), &body.reason)?;
    let users = RowUsers::new(&state, token, body.rows.iter().map(|row| &row.user_id));
    let rows = body.rows.iter().enumerate();
    let rows: Vec<_> = rows
        .map(|row| read_grant(edge, &users, &key, row))
        .collect();
    let mut response = admin::CreateRoleRequestsResponse::default();
    let command = if body.validate_only {
        let count = rows.len();
        edge.reads().record(&call, &state, "validate only", count)?;
        let refusals = refusals(&state, now, token, rows, NewGrant::change);
        let checks = body.rows.iter().zip(refusals);
        let checks = checks.map(|(row, refusal)| admin::RoleRowCheck {
            subject: users.subject(&row.user_id),
            refusal,
        });
        response.checks = checks.collect();
        None
    } else {
        let grants = rows.into_iter().collect::<Result<Vec<_>, _>>()?;
        response.name = convert::text_or_empty(grants.first().map(|it| name_of(it.id)));
        Some(Command::MakeGrants {
            grants,
            reason,
            token: token.id,
        })
    };
    (response.carry_forward, response.notice) =
        submit(edge, (&call.head, key), &line, command).await?;
    Ok(response)
}

fn read_staff_change(
    edge: &Edge,
    users: &RowUsers<'_>,
    key: &Key,
    (index, row): (usize, &admin::StaffRow),
) -> Result<StaffChange, Refusal> {
    let request = request_id(edge, key, index);
    let id = if matches!(row.change, Some(Change::Joiner(_))) {
        AccountId::parse(&typed_text::identifier(&row.user_id)).map_err(|_| malformed_user())?
    } else {
        users.id(&row.user_id)?
    };
    match &row.change {
        Some(Change::Joiner(new)) if new.card.is_none() && new.key.is_none() => {
            let name = convert::AccountName {
                participant: users.maker.participant.clone(),
                class: Class::User,
                id,
            };
            Ok(StaffChange::Joiner(
                request,
                read_account(edge, users.state, new, &name)?,
            ))
        }
        Some(Change::LeavingDate(day)) => Ok(StaffChange::Leaver(
            request,
            id,
            read_day(day, "leaving_date")?,
        )),
        Some(Change::Joiner(_)) | None => Err(Refusal::malformed(
            Field::Other("rows"),
            "joiners without a card or a key, or leaving dates",
        )),
    }
}

fn joiner_address(row: &Result<StaffChange, Refusal>) -> Option<WantedAddress> {
    let Ok(StaffChange::Joiner(_, new)) = row else {
        return None;
    };
    Some((new.id.clone(), new.email.clone()?))
}

pub(super) async fn create_staff(
    edge: &Edge,
    call: RpcCall<admin::CreateStaffRequestsRequest>,
) -> Result<admin::CreateStaffRequestsResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let token = administrator(&call, &state, now)?;
    let reason = check_batch(&call, body.rows.len(), &body.reason)?;
    let users = RowUsers::new(&state, token, body.rows.iter().map(|row| &row.user_id));
    let rows = body.rows.iter().enumerate();
    let rows: Vec<_> = rows
        .map(|row| read_staff_change(edge, &users, &key, row))
        .collect();
    let mut response = admin::CreateStaffRequestsResponse::default();
    let command = if body.validate_only {
        edge.reads()
            .record(&call, &state, "validate only", rows.len())?;
        let addresses: Vec<_> = rows.iter().map(joiner_address).collect();
        let wanted = addresses.iter().flatten().cloned().collect();
        let shared = shared_address::find(edge, &state, (&token.participant, now), wanted).await?;
        let refusals = refusals(&state, now, token, rows, StaffChange::change);
        let checks = body.rows.iter().zip(refusals).zip(addresses);
        let checks = checks.map(|((row, refusal), address)| admin::EmailRowCheck {
            subject: users.subject(&row.user_id),
            refusal,
            address_shared: address.is_some_and(|one| shared.contains(&one)),
        });
        response.checks = checks.collect();
        None
    } else {
        let changes = rows.into_iter().collect::<Result<Vec<_>, _>>()?;
        response.name = convert::text_or_empty(changes.first().map(|it| name_of(it.change().id)));
        Some(Command::MakeStaffChanges {
            changes,
            reason,
            token: token.id,
        })
    };
    (response.carry_forward, response.notice) =
        submit(edge, (&call.head, key), &line, command).await?;
    Ok(response)
}

pub(super) async fn decide(
    edge: &Edge,
    call: RpcCall<admin::DecideChangeRequestsRequest>,
) -> Result<admin::DecideChangeRequestsResponse, Refusal> {
    use admin::ChangeRequestState as Wanted;
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let token = administrator(&call, &state, edge.now(&state))?.id;
    let decision = match body.state() {
        Wanted::Approved => Decision::Approved,
        Wanted::Rejected => Decision::Rejected {
            reason: call.reason(&body.reason)?,
        },
        Wanted::Withdrawn => Decision::Withdrawn,
        Wanted::Unspecified | Wanted::Open | Wanted::Expired => {
            let should_be = "approved, rejected or withdrawn";
            return Err(Refusal::malformed(Field::Other("state"), should_be));
        }
    };
    let ids = read_names(&body.names, "names")?;
    let command = domain::Command::ChangeRequest(Command::DecideMany {
        ids: ids.clone(),
        decision,
        token,
    });
    let request = (key, body.validate_only);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    // This node has applied the decision by now. A dry run finds the same requests, still open.
    let state = line.state();
    let now = edge.now(&state);
    let requests = ids
        .iter()
        .filter_map(|id| state.change_requests().get(id, now));
    let left_out = requests
        .filter(|it| body.state() == Wanted::Approved && confirm::is_left_out(&state, now, it));
    Ok(admin::DecideChangeRequestsResponse {
        left_out_accounts: left_out
            .map(|it| convert::account_name(&it.participant, it.class, &it.account))
            .collect(),
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
