//! `account stolen`: shuts a thief out of an account, and shows the way back for its owner.

use std::sync::OnceLock;

use proto::admin::v1::{ReportAccountStolenRequest, ReportAccountStolenResponse};
use proto::operator::v1::ReportAccountStolenOnMainLineRequest;
use serde_json::json;

use super::flow::AccountFlow;
use super::person_args::{AccountChange, Suspend};
use super::shown::find;
use crate::args::Change;
use crate::commands::both_lines::BothOutcomes;
use crate::commands::directory::warning;
use crate::commands::would;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;

pub(super) async fn run(flags: &Suspend, output: Output) -> Result<(), Failure> {
    let (on, change) = (&flags.on, &flags.on.change);
    if flags.lines.both_lines {
        return on_both_lines(on, output).await;
    }
    let (name, notice, steps) = if flags.main_line {
        let flow = AccountFlow::on_main_line(on, output).await?;
        let message = ReportAccountStolenOnMainLineRequest {
            name: flow.name(),
            ..Default::default()
        };
        let answer = flow.send(message).await?;
        (flow.name(), answer.notice, answer.next_steps)
    } else {
        let flow = AccountFlow::open(on, output).await?;
        let answer = report(&flow.node, &flow.name(), change).await?;
        (flow.name(), answer.notice, answer.next_steps)
    };
    if change.dry_run {
        return would(output, &format!("report {name} as stolen"));
    }
    let document = json!({
        "act": "reported as stolen", "account": name, "notice": notice, "next_steps": steps,
    });
    output.data(&document, || {
        let ended = "it is suspended, and has no login, credential or waiting request left";
        let done = format!("reported {name} as stolen: {ended}\n{}", warning(&notice));
        format!("{}{}", done.trim_end(), way_back(&steps))
    })
}

async fn report(
    node: &Operator,
    name: &str,
    change: &Change,
) -> Result<ReportAccountStolenResponse, Failure> {
    let message = ReportAccountStolenRequest {
        name: name.to_owned(),
        ..Default::default()
    };
    node.submit(message, change).await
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
