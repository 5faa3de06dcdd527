//! `history`: the cluster's outages, takeovers, switchovers, drills, degraded periods, restores and node
//! changes, newest first.

use clap::Args;
use proto::audit::v1::{GetHistoryRequest, HistoryEvent, HistoryKind, HistoryLoss, HistoryOutage};
use serde_json::{Value, json};

use super::coverage::Coverage;
use crate::args::Connection;
use crate::commands::cluster::format::duration;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::local_time::LocalTime;
use crate::render::{Output, Table, wire};

const HEADINGS: [&str; 8] = [
    "TIME", "EVENT", "LASTED", "OUTAGE", "LOSS", "DETAIL", "BY", "REASON",
];
/// The causes of an outage for which the nodes record none.
const UNSEEN: [&str; 5] = [
    "the balancer",
    "the portal",
    "DNS",
    "the network to the nodes",
    "a hold or a setting, such as a login method that is off",
];

/// Flags of `history`.
#[derive(Debug, Clone, Args)]
pub struct History {
    /// Only events that began at or after this local time, such as `2023-06-10 18:00`.
    #[arg(long, value_name = "TIME")]
    pub from: Option<LocalTime>,
    /// Only events that began before this time.
    #[arg(long, value_name = "TIME")]
    pub until: Option<LocalTime>,
    /// The maximum number of events, up to 1000. The newest are kept.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub limit: u32,
    #[command(flatten)]
    pub connection: Connection,
}

/// Runs `history`.
///
/// # Errors
/// The failure, with its exit code; 6 if another node may have records that this one lacks.
pub async fn run(flags: &History, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let message = GetHistoryRequest {
        from_time: flags.from.map(LocalTime::resolve),
        until_time: flags.until.map(LocalTime::resolve),
        limit: flags.limit,
    };
    if let (Some(from), Some(until)) = (&message.from_time, &message.until_time)
        && wire::unix_ms(Some(from)) >= wire::unix_ms(Some(until))
    {
        return Err(Failure::usage("--from must be earlier than --until"));
    }
    let response = node.audit().get_history(node.request(message, None)).await;
    let history = read_response(response)?;
    let mut coverage = Coverage::from(history.coverage.unwrap_or_default());
    if history.truncated {
        coverage.truncate();
    }
    let mut unseen = UNSEEN.to_vec();
    if history.has_unrecorded_past {
        unseen.push("any fault while this cluster ran a release before 0.6.0");
    }
    let mut list = json!({
        "events": Vec::from_iter(history.events.iter().map(document)),
        "cannot_see": unseen,
    });
    coverage.add_to(&mut list);
    output.list(&list, || table(&history.events))?;
    if !output.json() {
        output.note(&format!(
            "the nodes record no outage that is caused by: {}",
            unseen.join(", ")
        ));
    }
    if history.truncated {
        output.note("partial: there are older events; raise --limit, or use --until");
    }
    if let Some(time) = &history.archived_time {
        output.note(&format!(
            "retention has archived the records up to {}; tidemark audit list --archives reads them",
            wire::local(Some(time))
        ));
    }
    let verdict = coverage.verdict();
    for description in coverage.descriptions() {
        output.note(&format!("partial: {description}"));
    }
    verdict
}

fn kind_name(event: &HistoryEvent) -> &'static str {
    match event.kind() {
        HistoryKind::Takeover => "takeover",
        HistoryKind::Switchover => "switchover",
        HistoryKind::Drill => "drill",
        HistoryKind::Degraded => "degraded",
        HistoryKind::Restore => "restore",
        HistoryKind::NodeChange => "node-change",
        HistoryKind::BothServed => "both-served",
        HistoryKind::Outage => "outage",
        HistoryKind::Unspecified => "other",
    }
}

fn length_ms(event: &HistoryEvent) -> Option<u64> {
    let end = wire::unix_ms(Some(event.end_time.as_ref()?));
    Some(end.since(wire::unix_ms(event.start_time.as_ref())))
}

fn if_set(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn document(event: &HistoryEvent) -> Value {
    let (outage, outage_ms) = match event.outage() {
        HistoryOutage::Unspecified => (None, None),
        HistoryOutage::Unknown => (Some("unknown"), None),
        HistoryOutage::Measured => (Some("measured"), Some(event.outage_ms)),
        HistoryOutage::AtMost => (Some("at-most"), Some(event.outage_ms)),
        HistoryOutage::Handovers => (Some("handovers"), Some(event.outage_ms)),
    };
    let (loss, loss_count) = match event.loss() {
        HistoryLoss::Unspecified => (None, None),
        HistoryLoss::Unknown => (Some("unknown"), None),
        HistoryLoss::Nothing => (Some("none"), None),
        HistoryLoss::Discarded => (Some("discarded"), None),
        HistoryLoss::Entries => (Some("at-most-entries"), Some(event.loss_count)),
        HistoryLoss::Records => (Some("at-most-records"), Some(event.loss_count)),
        HistoryLoss::AfterBackup => (Some("after-backup"), None),
    };
    let ended = event.end_time.as_ref().map(|at| wire::local(Some(at)));
    let backup = event.backup_time.as_ref().map(|at| wire::local(Some(at)));
    json!({
        "time": wire::local(event.start_time.as_ref()),
        "kind": kind_name(event),
        "sequence": event.sequence,
        "session": if_set(&event.session),
        "detail": event.summary,
        "ended": ended,
        "ongoing": event.ongoing,
        "lasted_ms": length_ms(event),
        "outage": outage,
        "outage_ms": outage_ms,
        "loss": loss,
        "loss_count": loss_count,
        "backup_time": backup,
        "by": if_set(&event.by),
        "reason": if_set(&event.reason),
    })
}

fn cells(event: &HistoryEvent) -> [String; 8] {
    let lasted = match length_ms(event) {
        Some(ms) => duration(ms),
        None if event.ongoing => "ongoing".to_owned(),
        None if event.kind() == HistoryKind::Degraded => "unknown".to_owned(),
        None => "-".to_owned(),
    };
    let outage = match (event.outage(), event.outage_ms) {
        (HistoryOutage::Unspecified, _) => "-".to_owned(),
        (HistoryOutage::Unknown, _) => "unknown".to_owned(),
        (HistoryOutage::Measured | HistoryOutage::AtMost, 0) => "none".to_owned(),
        (HistoryOutage::Measured, ms) => duration(ms),
        (HistoryOutage::Handovers, ms) => format!("{} in handovers", duration(ms)),
        // Round up, so that the printed figure is a bound too.
        (HistoryOutage::AtMost, ms) => {
            format!(
                "at most {}",
                duration(ms.div_ceil(1_000).saturating_mul(1_000))
            )
        }
    };
    let is_growing = event.ongoing && event.outage_ms > 0 && event.kind() != HistoryKind::Degraded;
    let outage = outage + if is_growing { " so far" } else { "" };
    let loss = match event.loss() {
        HistoryLoss::Unspecified => "-".to_owned(),
        HistoryLoss::Unknown => "unknown".to_owned(),
        HistoryLoss::Nothing => "none".to_owned(),
        HistoryLoss::Discarded => "branch discarded".to_owned(),
        HistoryLoss::Entries => format!("at most {} entries", event.loss_count),
        HistoryLoss::Records => format!("at most {} records", event.loss_count),
        HistoryLoss::AfterBackup => {
            format!("changes after {}", wire::local(event.backup_time.as_ref()))
        }
    };
    [
        wire::local(event.start_time.as_ref()),
        kind_name(event).to_owned(),
        lasted,
        outage,
        loss,
        event.summary.clone(),
        if_set(&event.by).unwrap_or("-").to_owned(),
        if_set(&event.reason).unwrap_or("-").to_owned(),
    ]
}

fn table(events: &[HistoryEvent]) -> Table {
    let mut table = Table::new(&HEADINGS);
    for event in events {
        table.row(cells(event));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bound_is_rounded_up_and_an_unknown_figure_is_not_zero() {
        let mut event = HistoryEvent {
            outage: HistoryOutage::AtMost.into(),
            outage_ms: 11_200,
            loss: HistoryLoss::Unknown.into(),
            ..HistoryEvent::default()
        };
        let [_, _, _, outage, loss, ..] = cells(&event);
        assert_eq!((outage.as_str(), loss.as_str()), ("at most 12s", "unknown"));
        event.set_outage(HistoryOutage::Unknown);
        assert_eq!(document(&event).get("outage_ms"), Some(&Value::Null));
    }
}
