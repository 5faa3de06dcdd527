//! `centre`: moves the primary role between the centres.

use proto::operator::v1::{
    Check, CheckSwitchoverRequest, GetStatusResponse, SwitchoverRequest, Verdict,
};

use self::args::{Centre, Switchover};
use super::format::millis;
use crate::args::accept_if_done;
use crate::commands::sessions::calendar;
use crate::commands::{already, confirmed};
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response};
use crate::render::{Output, Table};

pub mod args;
mod dropped;
mod former_primary;
mod promote;
mod reinstate;
mod release;
mod report;
pub mod terms;

/// Moves the primary's role.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Centre, output: Output) -> Result<(), Failure> {
    match flags {
        Centre::Switchover(flags) => {
            already(&flags.change, switchover(flags, output).await, output)
        }
        Centre::Promote(flags) => {
            accept_if_done(flags.ok_if_done, promote::run(flags, output).await, output)
        }
        Centre::Report(flags) => report::run(flags, output).await,
        Centre::Release(flags) => release::run(flags, output).await,
        Centre::Reinstate(flags) => {
            already(&flags.change, reinstate::run(flags, output).await, output)
        }
    }
}

fn checks_table(checks: &[Check]) -> String {
    let mut table = Table::new(&["CHECK", "VERDICT", "FOUND"]);
    for check in checks {
        table.row([
            check.check.as_str(),
            calendar::verdict(check.verdict()),
            &check.text,
        ]);
    }
    table.text()
}

fn documents(checks: &[Check]) -> Vec<serde_json::Value> {
    checks
        .iter()
        .map(|check| {
            serde_json::json!({
                "check": check.check, "verdict": calendar::verdict(check.verdict()), "found": check.text,
            })
        })
        .collect()
}

/// The centres, their roles and how many of their nodes answer.
fn topology(status: &GetStatusResponse) -> String {
    let mut table = Table::new(&["CENTRE", "ROLE", "NODES"]);
    for centre in &status.centres {
        let nodes = status.nodes.iter();
        let nodes = nodes.filter(|node| node.centre == centre.centre);
        let reachable = nodes.clone().filter(|node| node.reachable).count();
        let role = crate::render::wire::centre_role(centre.role);
        table.row([
            centre.centre.as_str(),
            role,
            &format!("{reachable}/{}", nodes.count()),
        ]);
    }
    table.text()
}

async fn switchover(flags: &Switchover, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let message = CheckSwitchoverRequest {
        centre: flags.to.clone(),
    };
    let request = node.request(message, None);
    let found = read_response(node.centre().check_switchover(request).await)?;
    let failed: Vec<&Check> = found
        .checks
        .iter()
        .filter(|check| check.verdict() == Verdict::Error)
        .collect();
    output.note(&topology(&node.status().await?));
    if flags.change.dry_run {
        let document = serde_json::json!({
            "primary": found.primary, "to": flags.to, "ready": failed.is_empty(),
            "checks": documents(&found.checks),
        });
        output.data(&document, || checks_table(&found.checks))?;
        output.note("dry run: nothing was changed");
        return match failed.as_slice() {
            [] => Ok(()),
            [..] => Err(Failure::pre_check("a check failed; nothing was changed")
                .next("fix each ERROR above, then run the command again")),
        };
    }
    output.note(&checks_table(&found.checks));
    // A retry with the original request id must get the original result.
    if let ([first, ..], None) = (failed.as_slice(), flags.change.request_id) {
        if found.primary == flags.to {
            let what = format!("{} is the primary", flags.to);
            return Err(Failure::new(Exit::Already, what));
        }
        return Err(
            Failure::pre_check(format!("{}; nothing was changed", first.text)).next(format!(
                "fix it, then check with tidemark centre switchover --to {} --dry-run",
                flags.to
            )),
        );
    }
    let warning = format!(
        "{} will replace {} as the primary. Logins fail briefly; no data is lost.",
        flags.to, found.primary
    );
    confirmed(&flags.confirm, &flags.to, &warning, output)?;
    let message = SwitchoverRequest {
        centre: flags.to.clone(),
        reason: flags.change.reason.clone().unwrap_or_default(),
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    output.note(&topology(&node.status().await?));
    calendar::warn_after_role_change(&node, output).await;
    output.note(report::HINT);
    let ms = millis(answer.duration);
    let document = serde_json::json!({
        "primary": answer.primary, "duration_ms": ms,
        "start": answer.start_log_id.map(|at| at.index),
    });
    output.data(&document, || {
        format!("{} is the primary (took {ms} ms)", answer.primary)
    })
}
