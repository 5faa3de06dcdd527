//! Creates or decides many change requests in one call, for delegated administrators.

use std::collections::BTreeSet;

use credential::typed;
use domain::apply::request::Key;
use domain::auth::token::Token;
use domain::directory::account::Class;
use domain::directory::change_request::{
    BATCH_MAX, Command, Decision, NewAddress, address_refusals,
};
use domain::primitives::id::ChangeRequestId;
use domain::{AccountId, Rejection, State, UnixMs};
use proto::admin::v1 as admin;

use super::shared_address::{self, WantedAddress};
use super::{name_of, read_email, read_name};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::carry_forward;
use crate::rpc::scope::AdminScope;

fn check_size(count: usize, field: &'static str) -> Result<(), Refusal> {
    if (1..=BATCH_MAX).contains(&count) {
        return Ok(());
    }
    let should_be = format!("a list of 1 to {BATCH_MAX} items");
    Err(Refusal::malformed(Field::Other(field), &should_be))
}

pub(crate) fn read_names(
    names: &[String],
    field: &'static str,
) -> Result<BTreeSet<ChangeRequestId>, Refusal> {
    check_size(names.len(), field)?;
    names.iter().map(|name| read_name(name)).collect()
}

/// Returns the token of the calling delegated administrator. Operators sign each approval instead.
fn administrator<'a, B>(
    call: &RpcCall<B>,
    state: &'a State,
    now: UnixMs,
) -> Result<&'a Token, Refusal> {
    match AdminScope::of_caller(call, state, now)? {
        AdminScope::UsersOf(_) => call.live_token(state, now),
        AdminScope::All => Err(Refusal::NotAllowed {
            why: "only delegated administrators handle requests in batches".to_owned(),
        }),
    }
}

fn read_user_id(row: &admin::EmailRow) -> Result<AccountId, Refusal> {
    AccountId::parse(&typed::identifier(&row.user_id))
        .map_err(|_| Refusal::malformed(Field::Other("user_id"), "the id of a user"))
}

fn read_row(
    edge: &Edge,
    key: &Key,
    (index, row): (usize, &admin::EmailRow),
) -> Result<NewAddress, Refusal> {
    Ok(NewAddress {
        id: ChangeRequestId(edge.derive_bytes(&format!("change request id {index}"), key)),
        account: read_user_id(row)?,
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
    check_size(body.rows.len(), "rows")?;
    let reason = call.reason(&body.reason)?;
    if reason.is_empty() {
        return Err(Refusal::malformed(Field::Other("reason"), "set"));
    }
    let rows = body.rows.iter().enumerate();
    let rows: Vec<_> = rows.map(|row| read_row(edge, &key, row)).collect();
    let mut response = admin::CreateEmailRequestsResponse::default();
    let carry = if body.validate_only {
        let count = rows.len();
        edge.reads().record(&call, &state, "validate only", count)?;
        let wanted = rows.iter().flatten().map(wanted_address).collect();
        let shared = shared_address::find(edge, &state, (&token.participant, now), wanted).await?;
        response.checks = check_rows(&state, now, token, (&body.rows, rows), &shared);
        line.reference().line.carry()
    } else {
        let addresses = rows.into_iter().collect::<Result<Vec<_>, _>>()?;
        response.name = convert::text_or_empty(addresses.first().map(|it| name_of(it.id)));
        let command = domain::Command::ChangeRequest(Command::MakeAddresses {
            addresses,
            reason,
            token: token.id,
        });
        carry_forward::propose(edge, &call, &line, (key, false), command).await?
    };
    response.carry_forward = convert::carry(carry).into();
    response.notice = edge.notice_text(carry);
    Ok(response)
}

fn wanted_address(new: &NewAddress) -> WantedAddress {
    (new.account.clone(), new.address.clone())
}

fn check_rows(
    state: &State,
    now: UnixMs,
    maker: &Token,
    (rows, parsed): (&[admin::EmailRow], Vec<Result<NewAddress, Refusal>>),
    shared: &BTreeSet<WantedAddress>,
) -> Vec<admin::EmailRowCheck> {
    let valid: Vec<NewAddress> = parsed.iter().flatten().cloned().collect();
    let by = (&maker.account, &maker.participant);
    let mut refusals = address_refusals(state, now, by, &valid).into_iter();
    let refused = |rejection: Rejection| Refusal::rejected(rejection, now);
    let checks = rows.iter().zip(parsed).map(|(row, parsed)| {
        let is_shared = |new| shared.contains(&wanted_address(new));
        let address_shared = parsed.as_ref().is_ok_and(is_shared);
        let refusal = match parsed {
            Ok(_) => refusals.next().flatten().map(refused),
            Err(refusal) => Some(refusal),
        };
        let user = read_user_id(row).ok().and_then(|id| state.account(&id));
        let user = user.filter(|it| it.participant == maker.participant && it.class == Class::User);
        admin::EmailRowCheck {
            subject: user.map(|account| convert::account(state, account)),
            refusal: refusal.map(Refusal::reason).unwrap_or_default(),
            address_shared,
        }
    });
    checks.collect()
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
    let command = domain::Command::ChangeRequest(Command::DecideMany {
        ids: read_names(&body.names, "names")?,
        decision,
        token,
    });
    let request = (key, body.validate_only);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(admin::DecideChangeRequestsResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
