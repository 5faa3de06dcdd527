//! `request`: what one person asked for and another decides.

pub mod args;

use std::path::Path;

use domain::Digest;
use domain::directory::change_request::verifier_digest;
use proto::account::v1::{ChangeReason, Method};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    ApproveChangeRequestRequest, ChangeRequest, ChangeRequestState, GetChangeRequestRequest,
    ListChangeRequestsRequest, RejectChangeRequestRequest, WithdrawChangeRequestRequest,
};
use server::config::input_file::InputFile;

use crate::args::read_input;
use crate::commands::already;
use crate::commands::directory::request::args::{Approve, Decide, List, Request, Show};
use crate::exit::Failure;
use crate::operator::{Operator, send, told};
use crate::render::wire;
use crate::render::{Output, Table};

/// Lists, shows or decides.
///
/// # Errors
/// What went wrong, with its exit code.
pub async fn run(flags: &Request, output: Output) -> Result<(), Failure> {
    match flags {
        Request::List(flags) => list(flags, output).await,
        Request::Show(flags) => show(flags, output).await,
        Request::Approve(flags) => {
            let result = approve(flags, output).await.map_err(super::with_next_step);
            already(&flags.decide.change, result, output)
        }
        Request::Reject(flags) => already(&flags.change, reject(flags, output).await, output),
        Request::Withdraw(flags) => already(&flags.change, withdraw(flags, output).await, output),
    }
}

/// The resource name, also where the id alone was given.
fn name(text: &str) -> String {
    if text.starts_with("changeRequests/") {
        text.to_owned()
    } else {
        format!("changeRequests/{text}")
    }
}

fn state(of: &ChangeRequest) -> &'static str {
    match of.state() {
        ChangeRequestState::Open => "open",
        ChangeRequestState::Approved => "approved",
        ChangeRequestState::Rejected => "rejected",
        ChangeRequestState::Withdrawn => "withdrawn",
        ChangeRequestState::Expired => "expired",
        ChangeRequestState::Unspecified => "-",
    }
}

/// What is asked for, in words: everything that the checker lets in. What the maker words comes
/// last, so that it cannot pass for the rest.
fn act(of: &ChangeRequest) -> String {
    let Some(act) = of.act.as_ref().and_then(|act| act.act.as_ref()) else {
        return "-".to_owned();
    };
    let why = match of.change_reason() {
        ChangeReason::Routine => " (routine)",
        ChangeReason::LostOrCompromised => " (lost or compromised)",
        ChangeReason::Unspecified => "",
    };
    match act {
        Act::Create(new) => {
            let email = match new.email.as_str() {
                "" => "no e-mail",
                address => address,
            };
            let card = new.card.as_ref().map_or_else(
                || "no card".to_owned(),
                |card| format!("card {}", card.number),
            );
            format!("create, {email}, {card}: {}", new.title)
        }
        Act::Resume(_) => "resume".to_owned(),
        Act::Unlock(method) => match Method::try_from(*method) {
            Ok(Method::Smartcard) => "unlock the smartcard".to_owned(),
            Ok(Method::Otp) => "unlock OTP".to_owned(),
            Ok(Method::Unspecified) | Err(_) => "unlock".to_owned(),
        },
        Act::SetEmail(address) => format!("set e-mail {address}{why}"),
        Act::RegisterCard(card) => format!("register card {}", card.number),
        Act::ResetPassword(_) => format!("reset the password{why}"),
        Act::ResetChannel(_) => format!("reset the channel{why}"),
        Act::ResetBoth(_) => "reset password and channel".to_owned(),
        Act::Delete(_) => "delete".to_owned(),
        Act::AllowMethod(method) => match Method::try_from(*method) {
            Ok(Method::Smartcard) => "allow the smartcard".to_owned(),
            Ok(Method::Otp) => "allow OTP".to_owned(),
            Ok(Method::Unspecified) | Err(_) => "allow a method".to_owned(),
        },
    }
}

/// The values of what is asked for, by the names that the API has for them.
fn values(of: &ChangeRequest) -> serde_json::Value {
    let Some(act) = of.act.as_ref().and_then(|act| act.act.as_ref()) else {
        return serde_json::Value::Null;
    };
    let plain = |kind: &str| serde_json::json!({ "kind": kind });
    let method = |kind: &str, method: i32| {
        let method = Method::try_from(method).unwrap_or_default();
        serde_json::json!({ "kind": kind, "method": method.as_str_name() })
    };
    let why = of.change_reason().as_str_name();
    let replaced = |kind: &str| serde_json::json!({ "kind": kind, "change_reason": why });
    match act {
        Act::Create(new) => serde_json::json!({
            "kind": "create", "title": new.title, "email": new.email,
            "card": new.card.as_ref().map(|card| &card.number),
        }),
        Act::Resume(_) => plain("resume"),
        Act::Unlock(of) => method("unlock", *of),
        Act::SetEmail(address) => serde_json::json!({
            "kind": "set_email", "email": address, "change_reason": why,
        }),
        Act::RegisterCard(card) => {
            serde_json::json!({ "kind": "register_card", "card": card.number })
        }
        Act::ResetPassword(_) => replaced("reset_password"),
        Act::ResetChannel(_) => replaced("reset_channel"),
        Act::ResetBoth(_) => plain("reset_both"),
        Act::Delete(_) => plain("delete"),
        Act::AllowMethod(of) => method("allow_method", *of),
    }
}

fn document(of: &ChangeRequest) -> serde_json::Value {
    serde_json::json!({
        "request": of.name, "account": of.account, "act": act(of), "values": values(of), "state": state(of),
        "reason": of.reason, "maker": of.maker,
        "made": wire::local(of.create_time.as_ref()),
        "expires": wire::local(of.expire_time.as_ref()),
        "decider": of.decider, "decided": wire::local(of.decide_time.as_ref()),
        "rejection_reason": of.rejection_reason,
        "card_verifier_digest": of.card_verifier_digest,
    })
}

fn table(requests: &[ChangeRequest]) -> Table {
    let mut table = Table::new(&[
        "REQUEST", "ACCOUNT", "WHAT", "STATE", "MADE BY", "EXPIRES", "REASON",
    ]);
    for request in requests {
        table.row([
            wire::last(&request.name).to_owned(),
            request.account.clone(),
            act(request),
            state(request).to_owned(),
            request.maker.clone(),
            wire::local(request.expire_time.as_ref()),
            request.reason.clone(),
        ]);
    }
    table
}

async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let wanted = if flags.all {
        ChangeRequestState::Unspecified
    } else {
        ChangeRequestState::Open
    };
    let mut requests = Vec::new();
    let mut page_token = String::new();
    loop {
        let message = ListChangeRequestsRequest {
            parent: super::parent(flags.participant.as_deref()),
            state: wanted.into(),
            page_size: 500,
            page_token,
        };
        let request = node.request(message, None);
        let answer = told(node.change_request().list_change_requests(request).await)?;
        requests.extend(answer.change_requests);
        if answer.next_page_token.is_empty() {
            break;
        }
        page_token = answer.next_page_token;
    }
    let documents: Vec<_> = requests.iter().map(document).collect();
    output.list(&serde_json::json!({ "requests": documents }), || {
        table(&requests)
    })
}

async fn get(node: &Operator, request: &str) -> Result<ChangeRequest, Failure> {
    let message = GetChangeRequestRequest {
        name: name(request),
    };
    let request = node.request(message, None);
    let answer = told(node.change_request().get_change_request(request).await)?;
    Ok(answer.change_request.unwrap_or_default())
}

async fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let request = get(&node, &flags.request).await?;
    output.data(&document(&request), || {
        table(std::slice::from_ref(&request)).text()
    })
}

/// Shows what is decided on, on stderr.
async fn look(node: &Operator, flags: &Decide, output: Output) -> Result<ChangeRequest, Failure> {
    let request = get(node, &flags.request).await?;
    output.note(&table(std::slice::from_ref(&request)).text());
    Ok(request)
}

/// What was decided, or would be, and what becomes of it.
fn decided(flags: &Decide, state: &str, notice: &str, output: Output) -> Result<(), Failure> {
    let name = name(&flags.request);
    if flags.change.dry_run {
        output.note("dry run: nothing was decided");
        let document = serde_json::json!({ "dry_run": true, "request": name, "state": state });
        return output.data(&document, || format!("{name} would be {state}"));
    }
    let document = serde_json::json!({ "request": name, "state": state, "notice": notice });
    output.data(&document, || format!("{name} is {state}\n{notice}"))
}

/// The digest of the card's verifier that the request brings, if it brings one; refused where it is
/// not that of the file. What is compared is what is signed.
fn verifier(of: &ChangeRequest, file: Option<&Path>) -> Result<Option<Digest>, Failure> {
    let brought = match of.card_verifier_digest.as_str() {
        "" => None,
        text => Some(text.parse().map_err(|_| unread())?),
    };
    let Some(file) = file else {
        return Ok(brought);
    };
    let text = read_input(InputFile::Secret, file)?;
    let given = verifier_digest(text.trim().as_bytes());
    if brought == Some(given) {
        return Ok(brought);
    }
    let wrong = format!(
        "the request's card password hash differs from {}: nothing was approved",
        file.display()
    );
    Err(Failure::pre_check(wrong).next(
        "ask the card's issuer which one is right; tidemark request reject REQUEST --reason TEXT",
    ))
}

fn unread() -> Failure {
    Failure::internal("the node's response lacks the request's id or digest")
}

async fn approve(flags: &Approve, output: Output) -> Result<(), Failure> {
    let file = flags.card_verifier_file.as_deref();
    let flags = &flags.decide;
    let node = Operator::serving(&flags.connection).await?;
    let seen = node.seen().await?;
    let request = look(&node, flags, output).await?;
    let of = request.name.rsplit('/').next().unwrap_or_default();
    let act = domain::access::approval::Act::ChangeRequest(
        of.parse().map_err(|_| unread())?,
        request.content_digest.parse().map_err(|_| unread())?,
        verifier(&request, file)?,
    );
    let message = ApproveChangeRequestRequest {
        name: name(&flags.request),
        approval: node.sign_unless_dry(&flags.change, &act, &seen, output)?,
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    let answer = send!(
        node.change_request().approve_change_request(message),
        &flags.change
    )?;
    decided(flags, "approved", &answer.notice, output)
}

async fn reject(flags: &Decide, output: Output) -> Result<(), Failure> {
    let Some(reason) = flags.change.reason.clone() else {
        return Err(Failure::usage(
            "a rejection needs a reason for the requester; add --reason TEXT",
        ));
    };
    let node = Operator::serving(&flags.connection).await?;
    look(&node, flags, output).await?;
    let message = RejectChangeRequestRequest {
        name: name(&flags.request),
        reason,
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    let answer = send!(
        node.change_request().reject_change_request(message),
        &flags.change
    )?;
    decided(flags, "rejected", &answer.notice, output)
}

async fn withdraw(flags: &Decide, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    look(&node, flags, output).await?;
    let message = WithdrawChangeRequestRequest {
        name: name(&flags.request),
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    let answer = send!(
        node.change_request().withdraw_change_request(message),
        &flags.change
    )?;
    decided(flags, "withdrawn", &answer.notice, output)
}
