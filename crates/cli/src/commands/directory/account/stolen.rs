//! `account stolen`: shuts a thief out of an account, and shows the way back for its owner.

use std::sync::OnceLock;

use proto::admin::v1::{ReportAccountStolenRequest, ReportAccountStolenResponse};
use proto::operator::v1::ReportAccountStolenOnMainLineRequest;
use serde_json::json;

use super::person::{before, main_line_account};
use super::person_args::{AccountChange, Suspend};
use super::shown::find;
use crate::args::Change;
use crate::commands::both_lines::BothOutcomes;
use crate::commands::would;
use crate::exit::Failure;
use crate::operator::{Operator, send};
use crate::render::Output;

pub(super) async fn run(flags: &Suspend, output: Output) -> Result<(), Failure> {
    let (on, change) = (&flags.on, &flags.on.change);
    if flags.lines.both_lines {
        return on_both_lines(on, output).await;
    }
    let (name, notice, steps) = if flags.main_line {
        let name = main_line_account(on)?.name;
        let node = Operator::connect(&on.connection).await?;
        let message = ReportAccountStolenOnMainLineRequest {
            name: name.clone(),
            validate_only: change.dry_run,
            ..Default::default()
        };
        let answer = send!(
            node.emergency().report_account_stolen_on_main_line(message),
            change
        )?;
        (name, answer.notice, answer.next_steps)
    } else {
        let node = Operator::serving(&on.connection).await?;
        let name = before(&node, on, output).await?.name;
        let answer = report(&node, &name, change).await?;
        (name, answer.notice, answer.next_steps)
    };
    if change.dry_run {
        return would(output, &format!("report {name} as stolen"));
    }
    let document = json!({
        "act": "reported as stolen", "account": name, "notice": notice, "next_steps": steps,
    });
    output.data(&document, || {
        let ended = "it is suspended, and has no login, credential or waiting request left";
        format!(
            "reported {name} as stolen: {ended}\n{notice}{}",
            way_back(&steps)
        )
    })
}

async fn report(
    node: &Operator,
    name: &str,
    change: &Change,
) -> Result<ReportAccountStolenResponse, Failure> {
    let message = ReportAccountStolenRequest {
        name: name.to_owned(),
        validate_only: change.dry_run,
        ..Default::default()
    };
    send!(node.account().report_account_stolen(message), change)
}

async fn on_both_lines(flags: &AccountChange, output: Output) -> Result<(), Failure> {
    let steps = &OnceLock::<Vec<String>>::new();
    let remove = |node: Operator| async move {
        let name = find(&node, &flags.account).await?.name;
        let answer = report(&node, &name, &flags.change).await?;
        let _same_on_both_lines = steps.set(answer.next_steps);
        Ok::<(), Failure>(())
    };
    let outcomes = BothOutcomes::collect(&flags.connection, remove).await?;
    let steps = steps.get().cloned().unwrap_or_default();
    let (act, dry_run) = (
        format!("report {} as stolen", flags.account),
        flags.change.dry_run,
    );
    let mut document = outcomes.document(&act, dry_run);
    if let Some(fields) = document.as_object_mut() {
        fields.insert("next_steps".to_owned(), json!(steps));
    }
    output.data(&document, || {
        outcomes.text(&act, dry_run) + way_back(&steps).as_str()
    })?;
    outcomes.verdict(dry_run)
}

/// Formats the steps as a paragraph to append. Empty if there are none.
fn way_back(steps: &[String]) -> String {
    if steps.is_empty() {
        return String::new();
    }
    let numbered = steps
        .iter()
        .zip(1..)
        .map(|(step, number)| format!("  {number}. {step}"));
    format!(
        "\n\nThe way back for the owner:\n{}",
        Vec::from_iter(numbered).join("\n")
    )
}
