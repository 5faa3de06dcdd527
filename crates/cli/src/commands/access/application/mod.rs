//! `application`: manages applications, their roles and their OpenID Connect clients. Registering
//! and updating need two operators; retiring needs one.

pub mod args;
mod edit;
mod exception;
pub(crate) mod paste;
mod register;
mod registry;

use proto::line::v1::CarryForward;
use proto::operator::v1::RetireClientRequest;
use serde_json::json;

use self::args::{Application, Retire, Show};
use self::paste::ClientConfig;
pub(crate) use self::register::sign;
use self::registry::{Entry, Registry};
use crate::args::Connection;
use crate::commands::{already, both_lines, would};
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::{Output, Table, or_dash};

/// Lists, shows, registers, updates, admits or retires.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Application, output: Output) -> Result<(), Failure> {
    let (named, update) = match flags {
        Application::List(flags) => return list(flags, output).await,
        Application::Show(flags) => return show(flags, output).await,
        Application::Admit(flags) => {
            return already(
                &flags.change,
                Box::pin(exception::admit(flags, output)).await,
                output,
            );
        }
        Application::Retire(flags) if flags.old_secret => {
            return already(
                &flags.change,
                Box::pin(exception::end_overlap(flags, output)).await,
                output,
            );
        }
        Application::Retire(flags) => {
            return already(&flags.change, retire(flags, output).await, output);
        }
        Application::Register(flags) => (&**flags, None),
        Application::Update(flags) => (&flags.named, Some(&**flags)),
    };
    let result = Box::pin(register::run(named, update, output)).await;
    already(&named.change, result, output)
}

fn not_registered(id: &str) -> Failure {
    Failure::pre_check(format!("no application {id} is registered"))
        .next("see the ids, whose case matters: tidemark application list")
}

async fn list(connection: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let Registry(entries) = Registry::read(&node).await?;
    let document: Vec<_> = entries.iter().map(Entry::document).collect();
    output.list(&document, || {
        let mut table = Table::new(&["APPLICATION", "LABEL", "FOR", "ROLES", "ISSUER", "STATE"]);
        for entry in &entries {
            let names = ["application", "label", "for", "roles", "issuer"];
            let cells = names.map(|name| or_dash(&entry.argument(name)).to_owned());
            table.row(cells.into_iter().chain([entry.state()]));
        }
        table
    })
}

async fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let registry = Registry::read(&node).await?;
    let (known, waiting) = (registry.registered(&flags.id), registry.waiting(&flags.id));
    let entry = known.or(waiting).ok_or_else(|| not_registered(&flags.id))?;
    if let Some(program) = flags.print {
        let lines = ClientConfig::printable(&entry.settings, program)?.lines(program);
        output.note(&format!("{}: {}", flags.id, entry.state()));
        return output.data(&json!({ "configuration": lines }), || lines);
    }
    let change = known.and(waiting);
    let mut document = entry.document();
    if let Some(fields) = document.as_object_mut() {
        fields.insert(
            "waiting_change".to_owned(),
            json!(change.map(Entry::document)),
        );
    }
    output.data(&document, || match change {
        Some(change) => {
            let differences = entry.differences(&change.act());
            format!("{}\n\nchange {}{differences}", entry.text(), change.state())
        }
        None => entry.text(),
    })
}

async fn retire(flags: &Retire, output: Output) -> Result<(), Failure> {
    let (id, change) = (&flags.id, &flags.change);
    let reason = change.required_reason()?;
    let message = RetireClientRequest {
        application: id.clone(),
        reason,
        ..Default::default()
    };
    if flags.lines.both_lines {
        let message = &message;
        let remove =
            |node: Operator| async move { node.submit(message.clone(), change).await.map(drop) };
        let act = format!("retire the client of {id}");
        return both_lines::run((&flags.connection, &flags.change), &act, output, remove).await;
    }
    let node = Operator::serving(&flags.connection).await?;
    let answer = node.submit(message, change).await?;
    let (count, carry) = (answer.ended_login_count, answer.carry_forward());
    let line = both_lines::note_line(carry, output);
    if change.dry_run {
        return would(
            output,
            &format!("retire the client of {id}, and end {count} logins"),
        );
    }
    let document =
        json!({ "application": id, "retired": true, "ended_logins": count, "line": line });
    output.data(&document, || {
        let place = match carry == CarryForward::DiscardedAtRollover {
            true => "the branch",
            false => "the main line, and any on a branch end within seconds",
        };
        format!("the client of {id} is retired; {count} logins ended on {place}")
    })
}
