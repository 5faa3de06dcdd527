//! The status page's history: a timeline of the last days, and the newest lines of `tidemark history`.

use std::time::Duration;

use askama::Template;
use client::Endpoint;
use jiff::tz::TimeZone;
use printed_text::duration_rounded_up;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{
    GetHistoryRequest, GetHistoryResponse, HistoryEvent, HistoryKind, HistoryLoss, HistoryOutage,
};
use proto::operator::v1::GetStatusResponse;

use super::timeline::Timeline;
use crate::i18n::StatusTexts;
use crate::web::format;

const EVENTS_LISTED: usize = 10;
const EVENTS_DRAWN: u32 = 200;
/// A replaced node keeps its slot, by which the profile names it: node 1 becomes node 1001.
const NODE_SLOTS: u64 = 1_000;
/// A node waits up to a second for its leader. The page is shown without the list after this time.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Template)]
#[template(path = "status/history.html")]
struct HistorySection<'a> {
    t: &'a StatusTexts,
    timeline: Option<Timeline<'a>>,
    rows: Vec<HistoryRow>,
    /// The reason why there are no rows, or why there are more events.
    hint: &'static str,
    /// The records that the list does not cover, in English.
    gaps: Vec<String>,
}

struct HistoryRow {
    time: String,
    kind: &'static str,
    lasted: String,
    outage: String,
    loss: String,
    summary: String,
    /// Who ordered it, and why.
    by: String,
    reason: String,
}

/// Reads the history from the node that returned `status`, and renders it. A failure affects only
/// this section, because the rest of the page matters more in an outage.
pub(super) async fn section(
    t: &StatusTexts,
    nodes: &[Endpoint],
    status: &GetStatusResponse,
) -> String {
    let history = fetch(nodes, status.node_id).await;
    let now = status.clock_time.map_or(0, milliseconds);
    render(t, &format::zone(&status.time_zone), now, history.as_ref())
}

async fn fetch(nodes: &[Endpoint], node: u64) -> Option<GetHistoryResponse> {
    let mut endpoints = nodes.iter();
    let endpoint = endpoints.find(|endpoint| endpoint.node % NODE_SLOTS == node % NODE_SLOTS)?;
    let mut client = AuditServiceClient::new(endpoint.channel.clone());
    let call = client.get_history(GetHistoryRequest {
        limit: EVENTS_DRAWN,
        ..GetHistoryRequest::default()
    });
    match tokio::time::timeout(TIMEOUT, call).await.ok()? {
        Ok(response) => Some(response.into_inner()),
        Err(error) => {
            tracing::warn!(%error, "the status page cannot read the history");
            None
        }
    }
}

fn render(
    t: &StatusTexts,
    zone: &TimeZone,
    now: u64,
    history: Option<&GetHistoryResponse>,
) -> String {
    let events = history.iter().flat_map(|history| &history.events);
    let coverage = history.and_then(|history| history.coverage.as_ref());
    let gaps = coverage.iter().flat_map(|coverage| &coverage.gaps);
    let section = HistorySection {
        t,
        timeline: history.map(|history| Timeline::new(t, zone, now, history)),
        rows: events
            .take(EVENTS_LISTED)
            .map(|event| row(t, zone, event))
            .collect(),
        hint: match history {
            None => t.history_unreadable,
            Some(history) if history.events.is_empty() => t.history_empty,
            Some(history) if history.events.len() > EVENTS_LISTED => t.history_more,
            Some(_) => "",
        },
        gaps: gaps.map(|gap| gap.description.clone()).collect(),
    };
    section.render().unwrap_or_default()
}

pub(super) fn milliseconds(at: prost_types::Timestamp) -> u64 {
    let whole = at.seconds.saturating_mul(1_000);
    u64::try_from(whole.saturating_add(i64::from(at.nanos) / 1_000_000)).unwrap_or(0)
}

pub(super) fn outage_text(t: &StatusTexts, event: &HistoryEvent) -> String {
    match (event.outage(), event.outage_ms) {
        (HistoryOutage::Unspecified, _) => format::NONE.to_owned(),
        (HistoryOutage::Unknown, _) => t.history_unknown.to_owned(),
        (HistoryOutage::Measured | HistoryOutage::AtMost, 0) => t.history_none.to_owned(),
        (HistoryOutage::Measured, outage_ms) => duration_rounded_up(outage_ms),
        (HistoryOutage::AtMost, outage_ms) => format!("≤ {}", duration_rounded_up(outage_ms)),
        (HistoryOutage::Handovers, outage_ms) => {
            format!(
                "{} ({})",
                duration_rounded_up(outage_ms),
                t.history_handovers
            )
        }
    }
}

fn row(t: &StatusTexts, zone: &TimeZone, event: &HistoryEvent) -> HistoryRow {
    let count = event.loss_count;
    HistoryRow {
        time: format::time(zone, event.start_time),
        kind: match event.kind() {
            HistoryKind::Takeover => t.history_takeover,
            HistoryKind::Switchover => t.history_switchover,
            HistoryKind::Drill => t.history_drill,
            HistoryKind::Degraded => t.history_degraded,
            HistoryKind::Restore => t.history_restore,
            HistoryKind::NodeChange => t.history_node_change,
            HistoryKind::BothServed => t.history_both_served,
            HistoryKind::Outage => t.history_outage,
            HistoryKind::Unspecified => t.history_other,
        },
        lasted: match event.start_time.zip(event.end_time) {
            Some((start, end)) => {
                duration_rounded_up(milliseconds(end).saturating_sub(milliseconds(start)))
            }
            None if event.ongoing => t.history_ongoing.to_owned(),
            None if event.kind() == HistoryKind::Degraded => t.history_unknown.to_owned(),
            None => format::NONE.to_owned(),
        },
        outage: outage_text(t, event),
        loss: match event.loss() {
            HistoryLoss::Unspecified => format::NONE.to_owned(),
            HistoryLoss::Unknown => t.history_unknown.to_owned(),
            HistoryLoss::Nothing => t.history_none.to_owned(),
            HistoryLoss::Discarded => t.history_discarded.to_owned(),
            HistoryLoss::Entries => format!("{}: ≤ {count}", t.history_entries),
            HistoryLoss::Records => format!("{}: ≤ {count}", t.history_records),
            HistoryLoss::AfterBackup => {
                let backup = format::time(zone, event.backup_time);
                format!("{} ({backup})", t.history_after_backup)
            }
        },
        summary: event.summary.clone(),
        by: event.by.clone(),
        reason: event.reason.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::i18n::Language;

    #[test]
    fn section_shows_bounds_and_does_not_pass_a_failed_read_for_an_empty_history() {
        let t = StatusTexts::get(Language::english());
        let mut history = GetHistoryResponse::default();
        assert!(render(t, &TimeZone::UTC, 0, Some(&history)).contains(t.history_empty));
        assert!(render(t, &TimeZone::UTC, 0, None).contains(t.history_unreadable));
        history.events.push(HistoryEvent {
            kind: HistoryKind::Takeover.into(),
            outage: HistoryOutage::AtMost.into(),
            outage_ms: 11_200,
            loss: HistoryLoss::Unknown.into(),
            summary: "west took over".to_owned(),
            by: "operator/alice".to_owned(),
            reason: "<b>fire".to_owned(),
            ..HistoryEvent::default()
        });
        let shown = render(t, &TimeZone::UTC, 0, Some(&history));
        for part in [">Takeover<", ">≤ 12 s<", ">Unknown<", ">west took over<"] {
            assert!(shown.contains(part), "{part} is not in {shown}");
        }
        assert!(shown.contains("operator/alice") && shown.contains("fire"));
        assert!(!shown.contains("<b>"), "{shown}");
    }
}
