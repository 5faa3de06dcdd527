//! `caller`: manages the clients that may use the API. Registering and deleting need two operators;
//! retiring needs one.

pub mod args;
mod operator_key;
mod restrictions;

use credential::pki::certificate;
use domain::access::approval::Act;
use domain::access::registration::{CallerId, ParseCallerIdError, RegistrationTerms};
use domain::auth::portal::Portal;
use input::file::InputFile;
use proto::ErrorReason;
use proto::account::v1 as account;
use proto::operator::v1::{
    DeleteCallerRequest, GetRegistrationRequest, ListRegistrationsRequest, RegisterBackEndRequest,
    RegisterFrontEndRequest, RegisterOperatorRequest, RegisterScriptRequest, Registration,
    RetireCallerRequest,
};

use crate::args::read_input;
use crate::commands::access::caller::args::{
    Caller, Delete, Lifted, List, Portal as Named, Register, Retire, Role, Show,
};
use crate::commands::signing::{approved_with, file_flag};
use crate::commands::{already, approved, both_lines, confirmed, would};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::profile::Profile;
use crate::render::wire;
use crate::render::{Output, Table};

/// Lists, shows, registers, retires or deletes.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Caller, output: Output) -> Result<(), Failure> {
    match flags {
        Caller::List(flags) => list(flags, output).await,
        Caller::Register(flags) => already(&flags.change, register(flags, output).await, output),
        Caller::Show(flags) => show(flags, output).await,
        Caller::Delete(flags) => already(&flags.of.change, delete(flags, output).await, output),
        Caller::Retire(flags) => already(&flags.of.change, retire(flags, output).await, output),
    }
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Operator => "operator",
        Role::FrontEnd => "front-end",
        Role::BackEnd => "back-end",
        Role::Script => "script",
    }
}

/// Returns the registrations that match the filter, and those that await approval.
pub(crate) async fn all(
    node: &Operator,
    wanted: ListRegistrationsRequest,
) -> Result<(Vec<Registration>, Vec<Registration>), Failure> {
    let mut known = Vec::new();
    let mut page_token = String::new();
    loop {
        let message = ListRegistrationsRequest {
            page_size: 500,
            page_token,
            ..wanted.clone()
        };
        let request = node.request(message, None);
        let answer = read_response(node.registration().list_registrations(request).await)?;
        known.extend(answer.registrations);
        if answer.next_page_token.is_empty() {
            return Ok((known, answer.waiting));
        }
        page_token = answer.next_page_token;
    }
}

fn state(entry: &Registration) -> String {
    if entry.delete_time.is_some() {
        let when = wire::local(entry.delete_time.as_ref());
        let by = entry.delete_approvers.join(", ");
        return format!("deleted {when} by {by}: {}", entry.delete_reason);
    }
    match (&entry.retire_time, &entry.register_time) {
        (Some(_), _) => format!(
            "retired {} by {}: {}",
            wire::local(entry.retire_time.as_ref()),
            entry.retired_by,
            entry.retire_reason
        ),
        (None, Some(_)) => {
            let since = wire::local(entry.register_time.as_ref());
            super::state_or_holds(format!("since {since}"), &entry.holds)
        }
        (None, None) => "waits for another operator".to_owned(),
    }
}

pub(crate) fn portals(entry: &Registration) -> String {
    let portals = entry.portals().map(|portal| match portal {
        account::Portal::Ccms => "ccms",
        account::Portal::Dms => "dms",
        account::Portal::Unspecified => "-",
    });
    portals.collect::<Vec<_>>().join(",")
}

fn document(entry: &Registration) -> serde_json::Value {
    serde_json::json!({
        "caller": entry.caller, "key": entry.key, "portals": portals(entry), "state": state(entry),
        "approved_by": entry.approvers, "retired": entry.retire_time.is_some(),
        "deleted": entry.delete_time.is_some(), "deletion_approved_by": entry.delete_approvers,
        "waits": entry.register_time.is_none(), "drill": entry.drill, "holds": entry.holds,
        "limited": entry.limited,
    })
}

async fn get(node: &Operator, caller: &str) -> Result<Registration, Failure> {
    let message = GetRegistrationRequest {
        caller: caller.to_owned(),
    };
    let request = node.request(message, None);
    let answer = read_response(node.registration().get_registration(request).await)?;
    Ok(answer.registration.unwrap_or_default())
}

async fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let found = get(&node, &flags.caller).await?;
    output.data(&document(&found), || {
        let mut lines = vec![
            found.caller.clone(),
            format!("key          {}", found.key),
            format!("state        {}", state(&found)),
        ];
        if !found.portals.is_empty() {
            lines.push(format!("portals      {}", portals(&found)));
        }
        if found.drill {
            lines.push("reaches      shadow drills only".to_owned());
        }
        if found.limited {
            lines.push("reads        only what its grants need".to_owned());
        }
        if !found.approvers.is_empty() {
            lines.push(format!("approved by  {}", found.approvers.join(", ")));
        }
        if found.delete_time.is_none() && !found.delete_approvers.is_empty() {
            let by = found.delete_approvers.join(", ");
            lines.push(format!(
                "deletion     approved by {by}, waits for another operator"
            ));
        }
        lines.join("\n")
    })
}

async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let wanted = ListRegistrationsRequest {
        role: flags.role.map(role).unwrap_or_default().to_owned(),
        omit_retired: flags.omit_retired,
        ..ListRegistrationsRequest::default()
    };
    let (known, waiting) = all(&node, wanted).await?;
    let rows: Vec<&Registration> = waiting.iter().chain(&known).collect();
    let document: Vec<serde_json::Value> = rows.iter().map(|entry| document(entry)).collect();
    output.list(&document, || {
        let mut table = Table::new(&[
            "CALLER",
            "KEY",
            "PORTALS",
            "STATE",
            "APPROVED BY",
            "DRILL",
            "LIMITED",
        ]);
        for entry in &rows {
            let key: String = entry.key.chars().take(16).collect();
            table.row([
                entry.caller.clone(),
                key,
                portals(entry),
                state(entry),
                entry.approvers.join(", "),
                if entry.drill { "yes" } else { "no" }.to_owned(),
                if entry.limited { "yes" } else { "no" }.to_owned(),
            ]);
        }
        table
    })
}

/// Reads the caller's role, id and key from the certificate.
fn read(flags: &Register) -> Result<RegistrationTerms, Failure> {
    let path = &flags.certificate;
    let text = read_input(InputFile::Pem, path)?;
    let wrong = |error: certificate::Error| {
        Failure::pre_check(format!("{}: {error}", path.display()))
            .next("issue one: tidemark certificate issue ROLE/ID --dir FOLDER")
    };
    let chain = certificate::from_pem(&text).map_err(wrong)?;
    let first = chain.first().ok_or(certificate::Error::Unreadable);
    let peer = certificate::peer(first.map_err(wrong)?).map_err(wrong)?;
    if peer.identity.cluster != Profile::read(&flags.connection.profile)?.cluster() {
        return Err(Failure::pre_check(format!(
            "{} is a certificate of another cluster",
            path.display()
        )));
    }
    let holder = match peer.identity.holder {
        certificate::Holder::Operator(id) => CallerId::Operator(id),
        certificate::Holder::FrontEnd(id) => CallerId::FrontEnd(id),
        certificate::Holder::BackEnd(id) => CallerId::BackEnd(id),
        certificate::Holder::Script(id) => CallerId::Script(id),
        certificate::Holder::Node(_) => {
            return Err(Failure::pre_check(
                "this is a node certificate; add nodes with `tidemark node add`",
            ));
        }
    };
    if flags.drill && matches!(holder, CallerId::Operator(_) | CallerId::Script(_)) {
        return Err(Failure::usage(format!(
            "--drill is for front ends and back ends, and this is the certificate of {holder}"
        ))
        .next("run the command without --drill"));
    }
    if flags.limited && !matches!(holder, CallerId::Script(_)) {
        return Err(Failure::usage(format!(
            "--limited is for scripts, and this is the certificate of {holder}"
        ))
        .next("run the command without --limited"));
    }
    for lifted in &flags.lift {
        let applies = match lifted {
            Lifted::Drill => matches!(holder, CallerId::FrontEnd(_) | CallerId::BackEnd(_)),
            Lifted::Limited => matches!(holder, CallerId::Script(_)),
            Lifted::Portals => matches!(holder, CallerId::FrontEnd(_)),
        };
        if !applies {
            let name = restrictions::from_flag(*lifted).name();
            let what = format!("--lift {name} does not apply to {holder}");
            return Err(Failure::usage(what).next("run the command without it"));
        }
    }
    let mut portals: Vec<Portal> = flags
        .portal
        .iter()
        .map(|portal| match portal {
            Named::Ccms => Portal::Ccms,
            Named::Dms => Portal::Dms,
        })
        .collect();
    if matches!(holder, CallerId::FrontEnd(_)) && portals.is_empty() {
        portals = vec![Portal::Ccms, Portal::Dms];
    }
    portals.sort_unstable();
    portals.dedup();
    Ok(RegistrationTerms {
        holder,
        key: peer.key,
        portals,
        drill: flags.drill,
        limited: flags.limited,
        lifts: flags
            .lift
            .iter()
            .copied()
            .map(restrictions::from_flag)
            .collect(),
    })
}

async fn register(flags: &Register, output: Output) -> Result<(), Failure> {
    let mut registering = read(flags)?;
    let reason = flags.change.required_reason()?;
    let node = Operator::connect(&flags.connection).await?;
    let seen = node.seen().await?;
    if matches!(registering.holder, CallerId::Operator(_)) {
        operator_key::check(&flags.certificate)?;
    }
    match get(&node, &registering.holder.to_string()).await {
        Ok(known) => restrictions::keep(&mut registering, &known, !flags.portal.is_empty()),
        Err(failure) if failure.reason.as_deref() == Some(ErrorReason::NoSuchCaller.as_str()) => {}
        Err(failure) => return Err(failure),
    }
    let lifts = restrictions::to_message(&registering);
    let act = Act::Register(registering.clone());
    let validate_only = flags.change.dry_run;
    let key = registering.key.to_string();
    let change = &flags.change;
    let (have, need) = match &registering.holder {
        CallerId::Operator(operator) => {
            let message = RegisterOperatorRequest {
                operator: operator.to_string(),
                key,
                reason,
                ..Default::default()
            };
            let answer = node.approve(message, (&act, &seen), change, output).await?;
            (answer.approval_count, answer.needed_count)
        }
        CallerId::FrontEnd(front_end) => {
            let portals = registering.portals.iter().map(|portal| match portal {
                Portal::Ccms => account::Portal::Ccms.into(),
                Portal::Dms => account::Portal::Dms.into(),
            });
            let message = RegisterFrontEndRequest {
                front_end: front_end.to_string(),
                key,
                portals: portals.collect(),
                drill: registering.drill,
                lifts,
                reason,
                ..Default::default()
            };
            let answer = node.approve(message, (&act, &seen), change, output).await?;
            (answer.approval_count, answer.needed_count)
        }
        CallerId::BackEnd(back_end) => {
            let message = RegisterBackEndRequest {
                back_end: back_end.to_string(),
                key,
                drill: registering.drill,
                lifts,
                reason,
                ..Default::default()
            };
            let answer = node.approve(message, (&act, &seen), change, output).await?;
            (answer.approval_count, answer.needed_count)
        }
        CallerId::Script(script) => {
            let message = RegisterScriptRequest {
                script: script.to_string(),
                key,
                limited: registering.limited,
                lifts,
                reason,
                ..Default::default()
            };
            let answer = node.approve(message, (&act, &seen), change, output).await?;
            (answer.approval_count, answer.needed_count)
        }
    };
    if validate_only {
        return would(output, &format!("approve: register {}", registering.holder));
    }
    let (what, file) = (registering.holder.to_string(), &flags.certificate);
    approved_with(output, &what, &act, (have, need), &[file_flag(file)])
}

async fn retire(Retire { of: flags, lines }: &Retire, output: Output) -> Result<(), Failure> {
    let reason = flags.change.required_reason()?;
    let message = RetireCallerRequest {
        caller: flags.caller.clone(),
        reason,
        ..Default::default()
    };
    if lines.both_lines {
        let message = &message;
        let remove = |node: Operator| async move {
            node.submit(message.clone(), &flags.change).await.map(drop)
        };
        let act = format!("retire {}", flags.caller);
        return both_lines::run((&flags.connection, &flags.change), &act, output, remove).await;
    }
    let node = Operator::serving(&flags.connection).await?;
    let found = get(&node, &flags.caller).await?;
    output.note(&format!(
        "{}, key {}, {}",
        found.caller,
        found.key,
        state(&found)
    ));
    let answer = node.submit(message, &flags.change).await?;
    let line = both_lines::note_line(answer.carry_forward(), output);
    if flags.change.dry_run {
        return would(output, &format!("retire {}", flags.caller));
    }
    let document = serde_json::json!({
        "caller": flags.caller, "retired": true, "ended_tokens": answer.ended_token_count,
        "line": line,
    });
    output.data(&document, || {
        format!(
            "{} is retired; {} tokens ended",
            flags.caller, answer.ended_token_count
        )
    })
}

async fn delete(flags: &Delete, output: Output) -> Result<(), Failure> {
    let (change, caller) = (&flags.of.change, &flags.of.caller);
    let reason = change.required_reason()?;
    let node = Operator::connect(&flags.of.connection).await?;
    let seen = node.seen().await?;
    let found = get(&node, caller).await?;
    output.note(&format!("{caller}, key {}, {}", found.key, state(&found)));
    if !change.dry_run {
        let question = "Deleting a caller is permanent, and its id cannot be reused.";
        confirmed(&flags.confirm, caller, question, output)?;
    }
    let holder: CallerId = caller
        .parse()
        .map_err(|wrong: ParseCallerIdError| Failure::usage(wrong.to_string()))?;
    let act = Act::DeleteCaller(holder);
    let message = DeleteCallerRequest {
        caller: caller.clone(),
        reason,
        ..Default::default()
    };
    let answer = node.approve(message, (&act, &seen), change, output).await?;
    if change.dry_run {
        return would(output, &format!("approve: delete {caller}"));
    }
    let (have, need) = (answer.approval_count, answer.needed_count);
    approved(output, &format!("delete {caller}"), &act, (have, need))
}
