//! `request`: lists and decides change requests, which need a second person's approval.

mod access_review;
pub mod args;

use std::path::Path;

use domain::Digest;
use domain::access::approval;
use domain::directory::change_request::verifier_digest;
use input::file::InputFile;
use proto::account::v1::{ChangeReason, Method};
use proto::admin::v1::NewMachineKey;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    ApproveChangeRequestRequest, ChangeRequest, ChangeRequestState, GetChangeRequestRequest,
    ListChangeRequestsRequest, RejectChangeRequestRequest, WithdrawChangeRequestRequest,
};

use self::access_review::{ReviewBatch, ReviewDecision};
use crate::args::read_input;
use crate::commands::already;
use crate::commands::directory::request::args::{Approve, Decide, List, Request, Show};
use crate::commands::directory::suspension;
use crate::commands::directory::warning;
use crate::exit::Failure;
use crate::operator::approval::{access_documents, access_lines, is_restricted};
use crate::operator::{Operator, read_response};
use crate::render::wire;
use crate::render::{Output, Table};

/// Lists, shows or decides.
///
/// # Errors
/// The failure, with its exit code.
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

/// Returns the resource name, given it or the bare id.
fn name(text: &str) -> String {
    if text.starts_with("changeRequests/") {
        text.to_owned()
    } else {
        format!("changeRequests/{text}")
    }
}

fn state(request: &ChangeRequest) -> &'static str {
    match request.state() {
        ChangeRequestState::Open => "open",
        ChangeRequestState::Approved => "approved",
        ChangeRequestState::Rejected => "rejected",
        ChangeRequestState::Withdrawn => "withdrawn",
        ChangeRequestState::Expired => "expired",
        ChangeRequestState::Unspecified => "-",
    }
}

/// Describes everything that the checker would approve. The maker's free text comes last, so that
/// it cannot imitate the other fields.
fn act(request: &ChangeRequest) -> String {
    let Some(act) = request.act.as_ref().and_then(|act| act.act.as_ref()) else {
        return "-".to_owned();
    };
    let why = match request.change_reason() {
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
            let roles = match new.roles.as_slice() {
                [] => String::new(),
                roles => format!(", roles {}", roles.join(" ")),
            };
            let leaves = match new.leaving_date.as_str() {
                "" => String::new(),
                day => format!(", leaving date {day}"),
            };
            if request.account.contains("/machines/") {
                let key = new
                    .key
                    .as_ref()
                    .map_or_else(|| "no key".to_owned(), describe_key);
                return format!("create a machine, {key}{roles}{leaves}: {}", new.title);
            }
            format!("create, {email}, {card}{roles}{leaves}: {}", new.title)
        }
        Act::AddKey(key) => format!("add {}", describe_key(key)),
        Act::ConfirmAccess(_) => "confirm the roles and status".to_owned(),
        Act::SetLeavingDate(day) if day.is_empty() => "clear the leaving date".to_owned(),
        Act::SetLeavingDate(day) => format!("set the leaving date {day}"),
        Act::Resume(_) => "resume".to_owned(),
        Act::Unlock(method) => match Method::try_from(*method) {
            Ok(Method::Smartcard) => "unlock the smartcard".to_owned(),
            Ok(Method::Otp) => "unlock two-factor login".to_owned(),
            Ok(Method::Unspecified) | Err(_) => "unlock".to_owned(),
        },
        Act::SetEmail(address) => format!("set e-mail {address}{why}"),
        Act::RegisterCard(card) => format!("register card {}", card.number),
        Act::ResetPassword(_) => format!("reset the password{why}"),
        Act::ResetChannel(_) => format!("reset all authenticators{why}"),
        Act::ResetBoth(_) => "reset password and all authenticators".to_owned(),
        Act::Delete(_) => "delete".to_owned(),
        Act::GrantRole(role) => format!("grant the role {role}"),
        Act::AllowMethod(method) => match Method::try_from(*method) {
            Ok(Method::Smartcard) => "allow the smartcard".to_owned(),
            Ok(Method::Otp) => "allow two-factor login".to_owned(),
            Ok(Method::Unspecified) | Err(_) => "allow a method".to_owned(),
        },
    }
}

fn describe_key(key: &NewMachineKey) -> String {
    format!(
        "key {} ({}, until {})",
        key.key_id, key.key_type, key.last_day
    )
}

fn key_values(key: &NewMachineKey) -> serde_json::Value {
    serde_json::json!({ "key_id": key.key_id, "key_type": key.key_type, "last_day": key.last_day })
}

/// The requested values, under the API's field names.
fn values(request: &ChangeRequest) -> serde_json::Value {
    let Some(act) = request.act.as_ref().and_then(|act| act.act.as_ref()) else {
        return serde_json::Value::Null;
    };
    let plain = |kind: &str| serde_json::json!({ "kind": kind });
    let method = |kind: &str, method: i32| {
        let method = Method::try_from(method).unwrap_or_default();
        serde_json::json!({ "kind": kind, "method": method.as_str_name() })
    };
    let why = request.change_reason().as_str_name();
    let replaced = |kind: &str| serde_json::json!({ "kind": kind, "change_reason": why });
    match act {
        Act::Create(new) => serde_json::json!({
            "kind": "create", "title": new.title, "email": new.email,
            "card": new.card.as_ref().map(|card| &card.number), "roles": new.roles,
            "leaving_date": new.leaving_date, "key": new.key.as_ref().map(key_values),
        }),
        Act::AddKey(key) => serde_json::json!({ "kind": "add_key", "key": key_values(key) }),
        Act::SetLeavingDate(day) => {
            serde_json::json!({ "kind": "set_leaving_date", "leaving_date": day })
        }
        Act::ConfirmAccess(access) => serde_json::json!({
            "kind": "confirm_access", "roles": access.roles, "suspended": access.suspended,
            "left_out": access.left_out,
        }),
        Act::Resume(_) => plain("resume"),
        Act::Unlock(value) => method("unlock", *value),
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
        Act::GrantRole(role) => serde_json::json!({ "kind": "grant_role", "role": role }),
        Act::AllowMethod(value) => method("allow_method", *value),
    }
}

fn document(request: &ChangeRequest) -> serde_json::Value {
    serde_json::json!({
        "request": request.name, "account": request.account, "act": act(request), "values": values(request), "state": state(request),
        "reason": request.reason, "maker": request.maker,
        "made": wire::local(request.create_time.as_ref()),
        "expires": wire::local(request.expire_time.as_ref()),
        "decider": request.decider, "decided": wire::local(request.decide_time.as_ref()),
        "rejection_reason": request.rejection_reason,
        "card_verifier_digest": request.card_verifier_digest,
        "suspensions": suspension::documents(&request.suspensions),
    })
}

fn table(requests: &[ChangeRequest], for_people: bool) -> Table {
    let mut table = Table::new(&[
        "REQUEST", "ACCOUNT", "WHAT", "STATE", "MADE BY", "EXPIRES", "REASON",
    ]);
    // People get one row for an access review, so that it hides no other request.
    let is_one_row = |one: &ChangeRequest, next: &ChangeRequest| {
        for_people && access_review::go_together(one, next)
    };
    for group in requests.chunk_by(is_one_row) {
        let Some(request) = group.first() else {
            continue;
        };
        let account = match group.len() {
            1 => request.account.clone(),
            count => format!("{count} accounts"),
        };
        let why = request.suspensions.first().map(suspension::summary);
        let why = why.filter(|_| for_people);
        table.row([
            wire::last(&request.name).to_owned(),
            account,
            act(request) + &why.map(|why| format!(" ({why})")).unwrap_or_default(),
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
            ..ListChangeRequestsRequest::default()
        };
        let request = node.request(message, None);
        let answer = read_response(node.change_request().list_change_requests(request).await)?;
        requests.extend(answer.change_requests);
        if answer.next_page_token.is_empty() {
            break;
        }
        page_token = answer.next_page_token;
    }
    let documents: Vec<_> = requests.iter().map(document).collect();
    output.list(&serde_json::json!({ "requests": documents }), || {
        table(&requests, !output.csv())
    })
}

async fn get(node: &Operator, request: &str) -> Result<ChangeRequest, Failure> {
    let message = GetChangeRequestRequest {
        name: name(request),
    };
    let request = node.request(message, None);
    let answer = read_response(node.change_request().get_change_request(request).await)?;
    Ok(answer.change_request.unwrap_or_default())
}

async fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let request = get(&node, &flags.request).await?;
    let changes = node.access_changes(&signed_act(&request, None)?).await?;
    let review = ReviewBatch::read(&node, &request).await?;
    let mut document = document(&request);
    if let Some(fields) = document.as_object_mut() {
        fields.insert("access_changes".to_owned(), access_documents(&changes));
        fields.extend((review.as_ref()).map(|one| ("accounts".to_owned(), one.documents())));
    }
    output.data(&document, || match &review {
        Some(review) => format!("{}\n{}", details(&request).trim_end(), review.text()),
        None => details(&request) + &access_lines(&changes, ""),
    })
}

/// The request's row and, for a resume, why the account is suspended.
fn details(request: &ChangeRequest) -> String {
    table(std::slice::from_ref(request), true).text() + &suspension::lines(&request.suspensions)
}

/// Reads the request, shows it on stderr and returns it. If it is part of a waiting access review,
/// this decides all of that review instead, and returns `None`.
async fn show_or_decide_review(
    node: &Operator,
    decision: ReviewDecision<'_>,
    flags: &Decide,
    output: Output,
) -> Result<Option<ChangeRequest>, Failure> {
    let request = get(node, &flags.request).await?;
    match ReviewBatch::read(node, &request).await? {
        // `approval sign` has shown one request, and may sign no other.
        Some(review) if review.is_open() && !is_restricted() => {
            Box::pin(review.decide(node, &decision, flags, output)).await?;
            return Ok(None);
        }
        Some(review) if is_restricted() => output.note(&review.only(&request).text()),
        Some(_) | None => output.note(&details(&request)),
    }
    Ok(Some(request))
}

/// Reports the decision, or its dry run.
fn decided(flags: &Decide, state: &str, notice: &str, output: Output) -> Result<(), Failure> {
    let name = name(&flags.request);
    if flags.change.dry_run {
        output.note("dry run: nothing was decided");
        let document = serde_json::json!({ "dry_run": true, "request": name, "state": state });
        return output.data(&document, || format!("{name} would be {state}"));
    }
    let document = serde_json::json!({ "request": name, "state": state, "notice": notice });
    output.data(&document, || {
        format!("{name} is {state}\n{}", warning(notice))
    })
}

/// Returns the digest of the request's card password hash, if it has one. Fails if it differs from
/// the file's. The digest that was compared is the one that is signed.
fn verifier(request: &ChangeRequest, file: Option<&Path>) -> Result<Option<Digest>, Failure> {
    let brought = match request.card_verifier_digest.as_str() {
        "" => None,
        text => Some(text.parse().map_err(|_| incomplete_response())?),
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

fn incomplete_response() -> Failure {
    Failure::internal("the node's response lacks the request's id or digest")
}

/// Returns the operation that an operator signs to approve the request.
fn signed_act(request: &ChangeRequest, file: Option<&Path>) -> Result<approval::Act, Failure> {
    let id = request.name.rsplit('/').next().unwrap_or_default();
    Ok(approval::Act::ChangeRequest(
        id.parse().map_err(|_| incomplete_response())?,
        request
            .content_digest
            .parse()
            .map_err(|_| incomplete_response())?,
        verifier(request, file)?,
    ))
}

async fn approve(flags: &Approve, output: Output) -> Result<(), Failure> {
    let file = flags.card_verifier_file.as_deref();
    let flags = &flags.decide;
    let node = Operator::serving(&flags.connection).await?;
    let seen = node.seen().await?;
    let decision = ReviewDecision::Approve(&seen);
    let Some(request) = show_or_decide_review(&node, decision, flags, output).await? else {
        return Ok(());
    };
    let act = signed_act(&request, file)?;
    let message = ApproveChangeRequestRequest {
        name: name(&flags.request),
        ..Default::default()
    };
    let answer = node
        .approve(message, (&act, &seen), &flags.change, output)
        .await?;
    decided(flags, "approved", &answer.notice, output)
}

async fn reject(flags: &Decide, output: Output) -> Result<(), Failure> {
    let Some(reason) = flags.change.reason.clone() else {
        return Err(Failure::usage(
            "a rejection needs a reason for the requester; add --reason TEXT",
        ));
    };
    let node = Operator::serving(&flags.connection).await?;
    let decision = ReviewDecision::Reject(&reason);
    let Some(_) = show_or_decide_review(&node, decision, flags, output).await? else {
        return Ok(());
    };
    let message = RejectChangeRequestRequest {
        name: name(&flags.request),
        reason,
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    decided(flags, "rejected", &answer.notice, output)
}

async fn withdraw(flags: &Decide, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let decision = ReviewDecision::Withdraw;
    let Some(_) = show_or_decide_review(&node, decision, flags, output).await? else {
        return Ok(());
    };
    let message = WithdrawChangeRequestRequest {
        name: name(&flags.request),
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    decided(flags, "withdrawn", &answer.notice, output)
}
