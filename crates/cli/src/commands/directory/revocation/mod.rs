//! `revocation show` and `revocation set`: the revocation lists of smartcards (S36), one for each
//! authority and distribution point.

pub mod args;

use input::file::InputFile;
use proto::ErrorReason;
use proto::operator::v1::{
    GetRevocationListRequest, RevocationList, SetRevocationListOnBranchRequest,
    SetRevocationListRequest,
};

use crate::args::Connection;
use crate::commands::directory::revocation::args::{Revocation, Set};
use crate::commands::{already, both_lines};
use crate::exit::{Exit, Failure, file_failure};
use crate::operator::{Operator, read_response};
use crate::render::wire;
use crate::render::{Output, Table};

/// Shows the lists, or sets one.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Revocation, output: Output) -> Result<(), Failure> {
    match flags {
        Revocation::Show(flags) => show(flags, output).await,
        Revocation::Set(flags) => already(&flags.change, set(flags, output).await, output),
    }
}

/// The issuer, the partition if there is one, and a mark for a delta list.
pub(crate) fn title(list: &RevocationList) -> String {
    let is_full = list.base_number_text.is_empty();
    let kind = if is_full { "" } else { " (delta)" };
    match list.partition.as_str() {
        "" => format!("{}{kind}", list.issuer),
        partition => format!("{} [{partition}]{kind}", list.issuer),
    }
}

fn document(list: &RevocationList) -> serde_json::Value {
    let warnings: Vec<_> = list
        .warnings
        .iter()
        .map(|warning| serde_json::json!({ "problem": warning.problem, "next": warning.next }))
        .collect();
    serde_json::json!({
        "issuer": list.issuer,
        "anchored": list.anchored,
        "number": list.number,
        "number_text": list.number_text,
        "partition": list.partition,
        "superseded": list.superseded,
        "this_update": wire::local(list.this_update_time.as_ref()),
        "next_update": wire::local(list.next_update_time.as_ref()),
        "usable_until": wire::local(list.usable_until_time.as_ref()),
        "revoked": list.revoked_count,
        "base_number_text": list.base_number_text,
        "removed": list.removed_count,
        "warnings": warnings,
    })
}

fn text(list: &RevocationList) -> String {
    let note = if !list.anchored {
        "\nits issuer is not a trust anchor of this node, so its cards are rejected"
    } else if list.superseded {
        "\nsuperseded by a later list; its entries stay revoked"
    } else {
        ""
    };
    let delta = match list.base_number_text.as_str() {
        "" => String::new(),
        base => format!(" and {} released since number {base}", list.removed_count),
    };
    let mut text = format!(
        "{}\nnumber {}: {} revoked{delta}\nmade         {}\nnext update  {}\nusable until {}{note}",
        title(list),
        list.number_text,
        list.revoked_count,
        wire::local(list.this_update_time.as_ref()),
        wire::local(list.next_update_time.as_ref()),
        wire::local(list.usable_until_time.as_ref()),
    );
    for warning in &list.warnings {
        let (problem, next) = (&warning.problem, &warning.next);
        text = format!("{text}\nwarning: {problem}\nnext: {next}");
    }
    text
}

fn table(lists: &[RevocationList], issuers_without: &[String]) -> Table {
    let mut table = Table::new(&[
        "ISSUER",
        "ANCHORED",
        "NUMBER",
        "REVOKED",
        "THIS UPDATE",
        "NEXT UPDATE",
        "USABLE UNTIL",
    ]);
    for list in lists {
        table.row([
            match list.base_number_text.is_empty() {
                true => list.issuer.clone(),
                false => format!("{} (delta)", list.issuer),
            },
            if list.anchored { "yes" } else { "no" }.to_owned(),
            list.number.to_string(),
            list.revoked_count.to_string(),
            wire::local(list.this_update_time.as_ref()),
            wire::local(list.next_update_time.as_ref()),
            wire::local(list.usable_until_time.as_ref()),
        ]);
    }
    for issuer in issuers_without {
        table.row([issuer.as_str(), "yes", "-", "-", "-", "-", "-"]);
    }
    table
}

async fn show(connection: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let request = node.request(GetRevocationListRequest {}, None);
    let answer = read_response(node.revocation_list().get_revocation_list(request).await)?;
    if output.csv() {
        return output.rows(&table(&answer.revocation_lists, &answer.issuers_without));
    }
    let lists = answer.revocation_lists.iter();
    let data = serde_json::json!({
        "required": answer.required,
        "revocation_lists": lists.clone().map(document).collect::<Vec<_>>(),
        "without": answer.issuers_without,
    });
    let none = if answer.required {
        "no revocation list was set: its smartcards are refused until one is"
    } else {
        "no revocation list was set"
    };
    let without = answer.issuers_without.iter();
    let without = without.map(|issuer| format!("{issuer}\n{none}"));
    let texts: Vec<String> = lists.map(text).chain(without).collect();
    output.data(&data, || texts.join("\n\n"))
}

/// Sets the list on the main line and on any open branch. Each is a separate change with its own
/// result, because nothing replicates between lines.
async fn set(flags: &Set, output: Output) -> Result<(), Failure> {
    let list = InputFile::RevocationList
        .read_bytes(&flags.list)
        .map_err(|error| file_failure("read", &flags.list, &error))?;
    if flags.lines.both_lines {
        let list = &list;
        let remove = |node: Operator| async move {
            let message = SetRevocationListRequest {
                list: list.clone(),
                ..Default::default()
            };
            node.submit(message, &flags.change).await.map(drop)
        };
        let act = format!("set the revocation list {}", flags.list.display());
        return both_lines::run((&flags.connection, &flags.change), &act, output, remove).await;
    }
    let node = Operator::connect(&flags.connection).await?;
    let id = node.request_id(&flags.change);
    let message = SetRevocationListRequest {
        request_id: id.to_string(),
        list: list.clone(),
        dry_run: flags.change.dry_run,
    };
    let on_main = node.change(id, &flags.change, message).await;
    let message = SetRevocationListOnBranchRequest {
        request_id: id.to_string(),
        list,
        dry_run: flags.change.dry_run,
    };
    // The branch gets the list even if the main line is unreachable or already has it.
    let serving = Operator::serving(&flags.connection).await?;
    let on_branch = serving.change(id, &flags.change, message).await;
    if flags.change.dry_run {
        output.note("dry run: nothing was changed");
    }
    let on_branch = match on_branch {
        Err(failure) if failure.is(ErrorReason::BranchOnly) => None,
        result => Some(result),
    };
    if let Some(result) = &on_branch {
        let describe = |what: &Result<(), &Failure>| match what {
            Ok(()) => "set".to_owned(),
            Err(failure) => failure.what.clone(),
        };
        let main = on_main.as_ref().map(|_| ());
        let branch = result.as_ref().map(|_| ());
        output.note(&format!("main line: {}", describe(&main)));
        output.note(&format!("branch: {}", describe(&branch)));
    }
    let list = match (on_main, on_branch) {
        (Err(failure), Some(Ok(answer))) if failure.exit == Exit::Already => answer.revocation_list,
        (Err(failure), Some(Ok(_)) | None) => return Err(failure),
        (Ok(_) | Err(_), Some(Err(failure))) => return Err(failure),
        (Ok(answer), Some(Ok(_)) | None) => answer.revocation_list,
    };
    let data = serde_json::json!({
        "dry_run": flags.change.dry_run,
        "revocation_list": list.as_ref().map(document),
    });
    let text = list.as_ref().map_or_else(|| "-".to_owned(), text);
    output.data(&data, || text)
}
