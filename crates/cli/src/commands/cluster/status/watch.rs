//! `status --watch`: refreshes the status at an interval.
//!
//! If a node fails, the next refresh uses another. While none responds, the last status stays on
//! screen with its age.

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::MissedTickBehavior;

use super::args::Status;
use super::{StatusReport, answers, exit_status, profile_nodes};
use crate::exit::Failure;
use crate::render::Output;

pub(super) async fn run(flags: &Status, output: Output) -> Result<(), Failure> {
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| {
        Failure::internal(format!("cannot install the Ctrl-C handler: {error}"))
    })?;
    let mut every = tokio::time::interval(flags.interval);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut left = flags.count.unwrap_or(u64::MAX);
    let mut seen: Option<StatusReport> = None;
    let mut end = Ok(());
    while left > 0 {
        let looked = async {
            every.tick().await;
            let (profile, nodes) = profile_nodes(&flags.connection)?;
            StatusReport::fetch(&profile, nodes).await
        };
        let looked = tokio::select! {
            looked = looked => looked,
            _ = interrupt.recv() => break,
        };
        left -= 1;
        end = match &looked {
            Ok(look) => exit_status(&look.status, flags.fail_on_warning),
            Err(failure) => Err(failure.clone()),
        };
        let missed = looked.map(|look| seen = Some(look)).err();
        show(flags, output, seen.as_ref(), missed.as_ref())?;
    }
    end
}

fn show(
    flags: &Status,
    output: Output,
    seen: Option<&StatusReport>,
    missed: Option<&Failure>,
) -> Result<(), Failure> {
    if output.json() {
        let document = match (missed, seen) {
            (None, Some(look)) => look.document(),
            (missed, _) => unanswered(missed, flags.connection.node),
        };
        return output.event(&document, String::new);
    }
    let before = seen.map(|look| look.text(flags));
    output.redraw(&match missed {
        None => before.unwrap_or_default(),
        Some(failure) => {
            let before = before.map(|text| format!("\n\nlast known status:\n{text}"));
            let unknown =
                answers::text(&answers::without_node(failure, flags.connection.node), None);
            format!(
                "{unknown}\n\nERROR  {failure}{}",
                before.unwrap_or_default()
            )
        }
    });
    Ok(())
}

fn unanswered(missed: Option<&Failure>, only: Option<u64>) -> serde_json::Value {
    serde_json::json!({
        "answers": missed.map(|failure| answers::document(&answers::without_node(failure, only))),
        "verdict": "ERROR",
        "summary": missed.map(|failure| failure.what.as_str()),
    })
}
