//! `approval`: lists the operations that wait for another operator, and signs or withdraws one by
//! its id.
//!
//! A node is not trusted with the choice of what is signed. `entry` computes the id from the
//! arguments, `content` checks the records behind digests, and `original` runs the operation's own
//! command, which can then sign nothing else.

pub mod args;
mod content;
mod entry;
mod original;
mod withdraw;

use std::io::Write as _;
use std::path::Path;

use domain::access::approval::Act;
use domain::schedule::session;
use domain::sso::exception::ClientException;
use serde_json::{Value, json};
use server::convert::approval::describe;

use self::args::Approval;
use self::entry::{Entry, Listing, row};
use self::original::Circumstances;
use crate::args::Connection;
use crate::commands::access::application;
use crate::commands::cluster::format::listed;
use crate::commands::directory::account;
use crate::commands::signing::args::Sign;
use crate::commands::signing::flags::Requirements;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, UNCONFIRMED_WARNING, approval};
use crate::profile::Profile;
use crate::render::{Output, Table, one_line, wire};

/// The longest reason that every operation accepts, in bytes.
const REASON_BYTES_MAX: usize = session::REASON_BYTES_MAX;

/// Lists, signs or withdraws.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Approval, output: Output) -> Result<(), Failure> {
    match flags {
        Approval::List(connection) => Box::pin(list(connection, output)).await,
        Approval::Sign(flags) => Box::pin(sign(flags, output)).await,
        Approval::Withdraw(flags) => Box::pin(withdraw::run(flags, output)).await,
    }
}

/// Returns a node's status, which also sets the zone in which times are printed.
async fn status(
    connection: &Connection,
) -> Result<proto::operator::v1::GetStatusResponse, Failure> {
    Operator::connect(connection).await?.status().await
}

async fn list(connection: &Connection, output: Output) -> Result<(), Failure> {
    Box::pin(status(connection)).await?;
    let listing = Box::pin(Listing::read(connection, "")).await?;
    let mut entries = Vec::new();
    for (one, node) in listing.listed {
        match Entry::verify(one, node) {
            Ok(entry) => entries.push(entry),
            Err(failure) => output.note(&format!("warning: {failure}")),
        }
    }
    // A grant can be signed only after its script's registration.
    entries.sort_by_key(|entry| {
        let expiry = wire::unix_ms(entry.listed.expire_time.as_ref());
        (!matches!(entry.act, Act::Register(_)), expiry)
    });
    if listing.omitted > 0 {
        output.note(&format!("{} more are not listed", listing.omitted));
    }
    if !listing.silent.is_empty() {
        output.note(&format!(
            "no list from node {}; a promotion that was signed there would not be shown",
            listed(listing.silent.iter())
        ));
    }
    if !listing.is_confirmed {
        output.note(UNCONFIRMED_WARNING);
    }
    if output.csv() {
        return output.rows(&table(&entries));
    }
    let documents: Vec<Value> = entries.iter().map(document).collect();
    output.data(&json!({ "approvals": documents }), || list_text(&entries))
}

fn list_text(entries: &[Entry]) -> String {
    if entries.is_empty() {
        return "nothing waits for another operator".to_owned();
    }
    let blocks = entries.iter().map(|entry| {
        let check_first = Requirements::for_act(&entry.act).check_first;
        let check_first = check_first.map(|fact| row("check first", &fact));
        let sign = row("sign", &entry.command());
        format!("{}{}{sign}", entry.text(), check_first.unwrap_or_default())
    });
    Vec::from_iter(blocks).join("\n\n")
}

fn table(entries: &[Entry]) -> Table {
    let mut table = Table::new(&["ID", "OPERATION", "ASKED BY", "WHY", "UNTIL"]);
    for entry in entries {
        table.row([
            entry.listed.id.clone(),
            describe(&entry.act),
            entry.listed.approvers.join(", "),
            entry.listed.reason.clone(),
            wire::local(entry.listed.expire_time.as_ref()),
        ]);
    }
    table
}

fn document(entry: &Entry) -> Value {
    let arguments = entry.act.arguments().into_iter();
    let arguments = arguments.map(|(name, value)| (name.to_owned(), Value::from(value)));
    let arguments: serde_json::Map<String, Value> = arguments.collect();
    json!({
        "id": entry.listed.id, "operation": entry.act.name(), "summary": describe(&entry.act),
        "arguments": arguments, "approvers": entry.listed.approvers,
        "needed": entry.listed.needed_count, "reason": entry.listed.reason,
        "until": wire::local(entry.listed.expire_time.as_ref()),
        "erased_accounts": entry.erased_accounts(),
        "access_changes": approval::access_documents(&entry.listed.access_changes),
        "check_first": Requirements::for_act(&entry.act).check_first,
        "command": entry.command(),
    })
}

async fn find(flags: &Sign) -> Result<Entry, Failure> {
    let listing = Box::pin(Listing::read(&flags.connection, &flags.id)).await?;
    let mut found = listing.listed.into_iter();
    let Some((one, node)) = found.find(|(one, _)| one.id == flags.id) else {
        let what = format!(
            "no operation {} is waiting: it is done, has expired or was replaced; nothing was signed",
            flags.id
        );
        return Err(Failure::pre_check(what).next("tidemark approval list"));
    };
    Entry::verify(one, node)
}

async fn sign(flags: &Sign, output: Output) -> Result<(), Failure> {
    let status = Box::pin(status(&flags.connection)).await?;
    let entry = find(flags).await?;
    let act = &entry.act;
    let arguments = approval::argument_lines(act);
    let content = content::checked(act, &entry.listed.content)?;
    output.note(&format!(
        "{}\nthe arguments of {}, checked against the id{arguments}{content}",
        entry.text(),
        act.name()
    ));
    if !flags.change.dry_run {
        check_is_another_operator(&entry, &flags.connection)?;
    }
    Requirements::for_act(act).check_flags(flags, &entry.known_flags(), output.can_ask())?;
    approval::restrict_to(act);
    let flags = completed(flags, &entry)?;

    let settings = if let Act::Application(settings, new_secret) = act {
        Some((settings, *new_secret, None))
    } else if let Act::Client(ClientException::Overlap(settings, seconds)) = act {
        Some((settings, true, Some(*seconds)))
    } else {
        None
    };
    if let Some((settings, new_secret, overlap_s)) = settings {
        let (connection, change) = (&flags.connection, &flags.change);
        let signed = application::sign(settings, new_secret, overlap_s, connection, change, output);
        return super::already(change, Box::pin(signed).await, output);
    }
    let policy = policy_file(act)?;
    let file = policy.as_ref().map(|file| file.path());
    let file = file.or(flags.file.first().map(|path| path.as_path()));
    let file = file.unwrap_or(Path::new(""));
    let has_roles = if let Act::Import(terms) = act {
        Box::pin(account::holds_roles(
            file,
            terms,
            &flags.connection,
            &flags.change,
        ))
        .await?
    } else {
        false
    };
    let circumstances = Circumstances {
        file,
        has_roles,
        has_witness: status.witness.is_some_and(|one| one.settings.is_some()),
    };
    let command = original::command(act, &flags, circumstances)?;
    Box::pin(command.run(output)).await
}

/// A second signature of the same operator would only renew the first.
fn check_is_another_operator(entry: &Entry, connection: &Connection) -> Result<(), Failure> {
    let profile = Profile::read(&connection.profile)?;
    let own = profile.operator(connection.operator.as_deref())?.0;
    let (have, need) = entry.count();
    if have < need && entry.listed.approvers.iter().any(|by| by == own.as_str()) {
        let what = format!("{own} has already approved this; nothing was signed");
        return Err(Failure::new(Exit::Refused, what).next("another operator must sign: --as NAME"));
    }
    Ok(())
}

/// Adds the reason and the node that the operator need not type.
fn completed(flags: &Sign, entry: &Entry) -> Result<Sign, Failure> {
    let mut flags = flags.clone();
    if let Act::Promotion(terms) = &entry.act {
        if flags.change.reason.iter().any(|own| *own != terms.reason) {
            let what = "a promotion's reason is one of its signed arguments; nothing was signed";
            return Err(Failure::usage(what).next("run the command without --reason"));
        }
        // Only that node has the first approval.
        flags.connection.node = flags.connection.node.or(Some(entry.node));
        flags.change.reason = Some(terms.reason.clone());
    }
    if flags.change.reason.is_none() {
        let mut reason = format!("approval {}", entry.listed.id);
        // Its first approval has no reason, and reports quote this one.
        if let Act::Session(session::Act::Abandon(_) | session::Act::Resume(_), _) = &entry.act {
            reason = format!("its centre is lost; {reason}");
        }
        if !entry.listed.reason.is_empty() {
            reason.push_str(&format!(", asked for: {}", one_line(&entry.listed.reason)));
        }
        while reason.len() > REASON_BYTES_MAX {
            reason.pop();
        }
        flags.change.reason = Some(reason);
    }
    Ok(flags)
}

/// Writes a policy to a temporary file, for `policy set`.
fn policy_file(act: &Act) -> Result<Option<tempfile::NamedTempFile>, Failure> {
    let Act::Policy(policy, _) = act else {
        return Ok(None);
    };
    let text = content::to_toml(policy)?;
    let written = tempfile::NamedTempFile::new()
        .and_then(|mut file| file.write_all(text.as_bytes()).map(|()| file));
    let failure = |error| Failure::pre_check(format!("cannot write a temporary file: {error}"));
    written.map(Some).map_err(failure)
}

#[cfg(test)]
mod tests;
