//! `clock repair`: sets back a cluster clock that wrong machine clocks moved ahead.

pub mod args;

use proto::operator::v1::{ClockRepair, RepairClockRequest};

use self::args::Clock;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response};
use crate::render::Output;
use crate::render::wire;

/// Repairs the main line and any open branch.
///
/// # Errors
/// The node's refusal, or exit code 8 if no clock is ahead.
pub async fn run(Clock::Repair(flags): &Clock, output: Output) -> Result<(), Failure> {
    // Only the serving centre has the branch. Every node has the main line.
    let node = Operator::serving(&flags.connection).await?;
    let message = RepairClockRequest {
        reason: flags.reason.clone(),
        dry_run: flags.dry_run,
    };
    let repairs =
        read_response(node.clock().repair_clock(node.request(message, None)).await)?.repairs;
    if repairs.is_empty() && !flags.ok_if_done {
        let what = "the cluster's clock is not ahead of the machines'; nothing was changed";
        return Err(Failure::new(Exit::Already, what).next("tidemark doctor"));
    }
    let times = |repair: &ClockRepair| {
        [&repair.wrong_time, &repair.clock_time].map(|time| wire::local(time.as_ref()))
    };
    let rows = repairs.iter().map(|repair| {
        let [from, to] = times(repair);
        serde_json::json!({ "line": repair.line, "from": from, "to": to })
    });
    let document = serde_json::json!({
        "dry_run": flags.dry_run, "repairs": rows.collect::<Vec<_>>(),
    });
    output.data(&document, || {
        let lines = repairs.iter().map(|repair| {
            let [from, to] = times(repair);
            format!("{}: clock set back from {from} to {to}\n", repair.line)
        });
        let effect = match (repairs.is_empty(), flags.dry_run) {
            (true, _) => "the clock needs no repair",
            (false, true) => "dry run: nothing was changed",
            (false, false) => "everybody was logged out; app codes work again from the next code",
        };
        lines.collect::<String>() + effect
    })
}
