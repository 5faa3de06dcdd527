//! `ChangeRequestService`: changes that grant access, requested by one person and approved by
//! another (S34).

use credential::jose::machine_key;
use credential::keys::associated::AssociatedData;
use credential::password::Verifier;
use domain::State;
use domain::apply::request::Key;
use domain::auth::change::Reason;
use domain::auth::factor::{Ciphertext, Method};
use domain::directory::account::Imported;
use domain::directory::change_request::{Act, ChangeRequest, Command, Decision, verifier_digest};
use domain::machine::key::NewKey;
use domain::primitives::id::{CardNumber, ChangeRequestId};
use domain::schedule::calendar::Day;
use domain::{Carry, Rejection, UnixMs};
use prost_types::Timestamp;
use proto::account::v1::ChangeReason;
use proto::admin::v1 as admin;
use proto::admin::v1::change_act::Act as RequestedAct;

use crate::convert::status::{Field, Refusal};
use crate::convert::suspension::actor_name;
use crate::convert::{self, AccountName};
use crate::edge::Edge;
use crate::edge::approvals::{self, approval_request};
use crate::edge::factor;
use crate::edge::refused_passwords;
use crate::edge::request::{CallHead, RpcCall};
use crate::identity::Caller;
use crate::rpc::carry_forward;
use crate::rpc::fields::{AccountPath, read_title};
use crate::rpc::scope::AdminScope;
use crate::rpc::service;

mod access_review;
mod batch;
mod list;
mod review;
mod shared_address;

pub(crate) use batch::read_names;

const NAME: &str = "changeRequests/";

service! {
    unary: [
        create,
        list::get,
        list::list,
        approve,
        reject,
        withdraw,
        batch::create,
        batch::create_grants,
        batch::create_staff,
        batch::decide,
        access_review::list,
        access_review::list_accounts,
        access_review::create,
        review::list,
        review::review,
    ],
}

fn name_of(id: ChangeRequestId) -> String {
    format!("{NAME}{id}")
}

pub(crate) fn read_name(text: &str) -> Result<ChangeRequestId, Refusal> {
    text.strip_prefix(NAME)
        .and_then(|id| id.parse().ok())
        .ok_or_else(|| Refusal::malformed(Field::Other("name"), "changeRequests/{id}"))
}

/// Proposes the caller's decision. Returns whether it survives the rollover.
async fn decide(
    edge: &Edge,
    call: &CallHead,
    request: (Key, bool),
    command: domain::Command,
) -> Result<Carry, Refusal> {
    let (line, _) = edge.router().read_latest(call).await?;
    carry_forward::propose(edge, call, &line, request, command).await
}

async fn create(
    edge: &Edge,
    call: RpcCall<admin::CreateChangeRequestRequest>,
) -> Result<admin::CreateChangeRequestResponse, Refusal> {
    let body = &call.body;
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let path = AccountPath::parse(&body.account)?;
    let etag = convert::read_etag(&body.etag)?;
    let token = call.admin_token()?;
    let reason = call.reason(&body.reason)?;
    if reason.is_empty() {
        return Err(Refusal::malformed(Field::Other("reason"), "set"));
    }
    let requested = body
        .act
        .as_ref()
        .and_then(|act| act.act.as_ref())
        .ok_or_else(|| Refusal::malformed(Field::Required("act"), "set"))?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let name = if matches!(requested, RequestedAct::Create(_)) {
        convert::read_account_name(&body.account)?
    } else {
        let name = path.resolve(&state, &scope)?;
        name.ok_or_else(|| scope.not_found(now))?
    };
    // Reject a mismatched or out-of-scope account name before any secret is processed.
    let existing = state.account(&name.id);
    let fits = existing.is_none_or(|account| name.matches(account))
        && scope.covers(&name.participant, name.class);
    if !fits {
        return Err(scope.not_found(now));
    }
    // A new card comes with a password hash. An administrator who supplied that hash could choose
    // the person's password (S25).
    if card(requested).is_some() && matches!(scope, AdminScope::UsersOf(_)) {
        return Err(Refusal::NotAllowed {
            why: "only operators can register cards".to_owned(),
        });
    }
    if let Some(Ok(verifier)) = card(requested).map(|card| Verifier::parse(&card.verifier))
        && let Some(account) = existing
    {
        refused_passwords::check_card_hash(edge, (&state, account), &verifier)?;
    }
    let act = read_act(edge, &state, requested, &name)?;
    let change_reason = match act.wants_change_reason() {
        true => convert::read_reason(body.change_reason, "change_reason")?,
        false => Reason::default(),
    };
    let verifier = card(requested).map(|card| verifier_digest(card.verifier.as_bytes()));
    let id = ChangeRequestId(edge.derive_bytes("change request id", &key));
    let command = Command::Make {
        id,
        account: name.id,
        act,
        verifier,
        reason,
        change_reason,
        token,
        seen: etag,
    };
    let command = domain::Command::ChangeRequest(command);
    let request = (key, body.validate_only);
    let carry = carry_forward::propose(edge, &call, &line, request, command).await?;
    Ok(admin::CreateChangeRequestResponse {
        name: name_of(id),
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

fn card(requested: &RequestedAct) -> Option<&admin::NewCard> {
    match requested {
        RequestedAct::Create(new) => new.card.as_ref(),
        RequestedAct::RegisterCard(card) => Some(card),
        RequestedAct::Resume(_)
        | RequestedAct::Unlock(_)
        | RequestedAct::SetEmail(_)
        | RequestedAct::ResetPassword(_)
        | RequestedAct::ResetChannel(_)
        | RequestedAct::ResetBoth(_)
        | RequestedAct::Delete(_)
        | RequestedAct::AllowMethod(_)
        | RequestedAct::SetLeavingDate(_)
        | RequestedAct::AddKey(_)
        | RequestedAct::ConfirmAccess(_)
        | RequestedAct::GrantRole(_) => None,
    }
}

/// Converts the requested change to its domain type, and encrypts its secrets.
fn read_act(
    edge: &Edge,
    state: &State,
    requested: &RequestedAct,
    name: &AccountName,
) -> Result<Act, Refusal> {
    Ok(match requested {
        RequestedAct::Create(new) => Act::Create(read_account(edge, state, new, name)?),
        RequestedAct::AddKey(key) => Act::AddKey(read_key(edge, state, key)?),
        RequestedAct::SetLeavingDate(day) => Act::SetLeavingDate(read_leaving_date(day)?),
        RequestedAct::ConfirmAccess(_) => {
            let should_be = "another change; submit a review with CreateConfirmationRequests";
            return Err(Refusal::malformed(Field::Other("act"), should_be));
        }
        RequestedAct::Resume(_) => Act::Resume,
        RequestedAct::Unlock(method) => Act::Unlock(convert::required_method(*method, "unlock")?),
        RequestedAct::SetEmail(address) => Act::SetEmail(read_email(address.trim())?),
        RequestedAct::RegisterCard(card) => {
            let (number, password) = read_card(edge, card, name)?;
            Act::RegisterCard { number, password }
        }
        RequestedAct::ResetPassword(_) => Act::ResetPassword,
        RequestedAct::ResetChannel(_) => Act::ResetChannel,
        RequestedAct::ResetBoth(_) => Act::ResetBoth,
        RequestedAct::Delete(_) => Act::Delete,
        RequestedAct::GrantRole(role) => Act::GrantRole(convert::read_role(role)?),
        RequestedAct::AllowMethod(method) => {
            Act::AllowMethod(convert::required_method(*method, "allow_method")?)
        }
    })
}

fn read_account(
    edge: &Edge,
    state: &State,
    new: &admin::NewAccount,
    name: &AccountName,
) -> Result<Box<Imported>, Refusal> {
    let card = match &new.card {
        Some(card) => Some(read_card(edge, card, name)?),
        None => None,
    };
    let roles = new.roles.iter().map(|text| convert::read_role(text));
    Ok(Box::new(Imported {
        id: name.id.clone(),
        participant: name.participant.clone(),
        class: name.class,
        title: read_title(&new.title)?,
        email: match new.email.trim() {
            "" => None,
            address => Some(read_email(address)?),
        },
        card,
        roles: roles.collect::<Result<_, _>>()?,
        leaves_on: read_leaving_date(&new.leaving_date)?,
        transfer: None,
        key: new
            .key
            .as_ref()
            .map(|key| read_key(edge, state, key))
            .transpose()?,
    }))
}

/// Only the public key's canonical form leaves this function, so a private key goes no further.
fn read_key(
    edge: &Edge,
    state: &State,
    key: &admin::NewMachineKey,
) -> Result<Box<NewKey>, Refusal> {
    let public = machine_key::read(&key.public_key)
        .map_err(|error| Refusal::malformed(Field::Other("public_key"), &error.to_string()))?;
    let last_day = match NewKey::default_last_day(state, edge.now(state)) {
        Some(day) if key.last_day.trim().is_empty() => day,
        Some(_) | None => read_day(&key.last_day, "last_day")?,
    };
    Ok(Box::new(NewKey {
        id: machine_key::id(&public),
        public,
        last_day,
    }))
}

fn read_leaving_date(text: &str) -> Result<Option<Day>, Refusal> {
    (!text.trim().is_empty())
        .then(|| read_day(text, "leaving_date"))
        .transpose()
}

/// Reads a date in any form that has only one meaning.
fn read_day(text: &str, field: &'static str) -> Result<Day, Refusal> {
    let should_be = match typed_text::date(text) {
        Ok(date) if (2000..2200).contains(&date.year()) => return Ok(Day(date)),
        Err(typed_text::DateError::Ambiguous(one, other)) => {
            format!("written as {one} or as {other}, because it could mean either")
        }
        Ok(_) | Err(typed_text::DateError::Unreadable) => {
            "a date from 2000 to 2199, such as 2027-06-30 or 30 Jun 2027".to_owned()
        }
    };
    Err(Refusal::malformed(Field::Other(field), &should_be))
}

fn read_email(address: &str) -> Result<String, Refusal> {
    if let Err(error) = input::email::validate(address) {
        let expected = format!("an e-mail address that can receive mail: {error}");
        return Err(Refusal::malformed(Field::Other("email"), &expected));
    }
    Ok(address.to_owned())
}

/// Returns a card's number and its encrypted password hash. The card issuer supplies the hash, so
/// an administrator never chooses or sees the password (S25).
fn read_card(
    edge: &Edge,
    card: &admin::NewCard,
    name: &AccountName,
) -> Result<(CardNumber, Ciphertext), Refusal> {
    let number = CardNumber::parse(card.number.trim())
        .map_err(|error| Refusal::malformed(Field::Other("card.number"), &error.to_string()))?;
    let verifier = Verifier::parse(&card.verifier)
        .map_err(|error| Refusal::malformed(Field::Other("card.verifier"), &error.to_string()))?;
    let associated = AssociatedData::verifier(&name.id, Method::Smartcard);
    Ok((
        number,
        factor::encrypt(edge, verifier.as_bytes(), &associated)?,
    ))
}

fn state_of(request: &ChangeRequest, now: UnixMs) -> admin::ChangeRequestState {
    use admin::ChangeRequestState as State;
    match &request.decided {
        None if request.open(now) => State::Open,
        None => State::Expired,
        Some((Decision::Approved, ..)) => State::Approved,
        Some((Decision::Withdrawn, ..)) => State::Withdrawn,
        Some((Decision::Rejected { .. }, ..)) => State::Rejected,
    }
}

/// Converts a change request to a message, without its secrets.
fn to_message(request: &ChangeRequest, now: UnixMs) -> admin::ChangeRequest {
    let rejection_reason = match &request.decided {
        Some((Decision::Rejected { reason }, ..)) => reason.as_str(),
        Some((Decision::Approved | Decision::Withdrawn, ..)) | None => "",
    };
    let decided = request.decided.as_ref();
    let decide_time: Option<Timestamp> = decided.map(|(_, _, at)| convert::time(*at));
    let change_reason = match request.act.wants_change_reason() {
        true => convert::change_reason(request.change_reason),
        false => ChangeReason::Unspecified,
    };
    admin::ChangeRequest {
        name: name_of(request.id),
        account: convert::account_name(&request.participant, request.class, &request.account),
        act: Some(admin::ChangeAct {
            act: Some(act_to_message(&request.act)),
        }),
        reason: request.reason.clone(),
        state: state_of(request, now).into(),
        maker: actor_name(&request.maker),
        create_time: Some(convert::time(request.made_at)),
        expire_time: Some(convert::time(request.expires_at)),
        decider: decided
            .map(|(_, who, _)| actor_name(who))
            .unwrap_or_default(),
        decide_time,
        rejection_reason: rejection_reason.to_owned(),
        content_digest: request.content().to_string(),
        change_reason: change_reason.into(),
        card_verifier_digest: convert::text_or_empty(request.verifier),
        ..admin::ChangeRequest::default()
    }
}

fn act_to_message(act: &Act) -> RequestedAct {
    let card = |number: &CardNumber| admin::NewCard {
        number: number.to_string(),
        verifier: String::new(),
    };
    let plain = admin::Plain {};
    match act {
        Act::Create(new) => RequestedAct::Create(admin::NewAccount {
            title: new.title.clone(),
            email: new.email.clone().unwrap_or_default(),
            card: new.card.as_ref().map(|(number, _)| card(number)),
            roles: new.roles.iter().map(ToString::to_string).collect(),
            leaving_date: convert::text_or_empty(new.leaves_on),
            key: new.key.as_deref().map(convert::machine::new_key),
        }),
        Act::AddKey(key) => RequestedAct::AddKey(convert::machine::new_key(key)),
        Act::SetLeavingDate(day) => RequestedAct::SetLeavingDate(convert::text_or_empty(*day)),
        Act::ConfirmAccess(access) => RequestedAct::ConfirmAccess(admin::AccessConfirmation {
            roles: access.roles.iter().map(ToString::to_string).collect(),
            suspended: access.is_suspended,
            ..admin::AccessConfirmation::default()
        }),
        Act::Resume => RequestedAct::Resume(plain),
        Act::Unlock(method) => RequestedAct::Unlock(convert::method(*method).into()),
        Act::SetEmail(address) => RequestedAct::SetEmail(address.clone()),
        Act::RegisterCard { number, .. } => RequestedAct::RegisterCard(card(number)),
        Act::ResetPassword => RequestedAct::ResetPassword(plain),
        Act::ResetChannel => RequestedAct::ResetChannel(plain),
        Act::ResetBoth => RequestedAct::ResetBoth(plain),
        Act::Delete => RequestedAct::Delete(plain),
        Act::GrantRole(role) => RequestedAct::GrantRole(role.to_string()),
        Act::AllowMethod(method) => RequestedAct::AllowMethod(convert::method(*method).into()),
    }
}

async fn approve(
    edge: &Edge,
    call: RpcCall<admin::ApproveChangeRequestRequest>,
) -> Result<admin::ApproveChangeRequestResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    let (key, unsigned) = (approval_request.key, approval_request.is_unsigned_dry_run());
    edge.admit_token_holder(&call, &body.client_address)?;
    let id = read_name(&body.name)?;
    let token = call.admin_token()?;
    let command = domain::Command::ChangeRequest(Command::Approve { id, token });
    let (line, state) = edge.router().read_latest(&call).await?;
    let command = match (&call.caller, &body.approval) {
        // Delegated administrators do not sign. The state machine checks their token and step-up.
        (Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_), None) => command,
        (Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_), Some(_)) => {
            let should_be = "omitted: only operators sign approvals";
            return Err(Refusal::malformed(Field::Other("approval"), should_be));
        }
        (Caller::Operator(_) | Caller::Script(_), approval) => {
            let now = edge.now(&state);
            state
                .change_requests()
                .get(&id, now)
                .ok_or(Refusal::rejected(Rejection::NoSuchChangeRequest, now))?;
            match unsigned {
                true => command,
                false => {
                    approvals::attach_approval(edge, &call, &state, approval.as_ref(), command)?
                }
            }
        }
    };
    let request = (key, body.validate_only);
    let carry = match carry_forward::propose(edge, &call, &line, request, command).await {
        // The unsigned dry run passed every check except the signature.
        Err(refusal) if unsigned && refusal.is(&Rejection::ApprovalUnsigned) => {
            line.reference().line.carry()
        }
        carry => carry?,
    };
    Ok(admin::ApproveChangeRequestResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn reject(
    edge: &Edge,
    call: RpcCall<admin::RejectChangeRequestRequest>,
) -> Result<admin::RejectChangeRequestResponse, Refusal> {
    let body = &call.body;
    let command = Command::Reject {
        id: read_name(&body.name)?,
        reason: call.reason(&body.reason)?,
        token: call.admin_token()?,
    };
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let command = domain::Command::ChangeRequest(command);
    let carry = decide(edge, &call, (key, body.validate_only), command).await?;
    Ok(admin::RejectChangeRequestResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}

async fn withdraw(
    edge: &Edge,
    call: RpcCall<admin::WithdrawChangeRequestRequest>,
) -> Result<admin::WithdrawChangeRequestResponse, Refusal> {
    let body = &call.body;
    let command = Command::Withdraw {
        id: read_name(&body.name)?,
        token: call.admin_token()?,
    };
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let command = domain::Command::ChangeRequest(command);
    let carry = decide(edge, &call, (key, body.validate_only), command).await?;
    Ok(admin::WithdrawChangeRequestResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
