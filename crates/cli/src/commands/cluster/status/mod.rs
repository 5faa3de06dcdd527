//! `status`: shows the cluster's health on one screen, beginning with the three answers.

use std::path::Path;
use std::time::{Duration, Instant};

use consensus::cluster::monitor::clock_check::STATUS_AGE_MAX;
use proto::health::Code;
use proto::health::hosts::HostNames;
use proto::operator::v1::{
    GetStatusResponse, PlanStage, ProtectionStatus, RolloverStatus, Session, Verdict,
};

use self::args::Status;
use self::lines::{LineRow, grouped, short};
use self::screen::wrapped;
use super::format::{ESCALATE, counted, duration, log_position, mode};
use crate::args::Connection;
use crate::commands::cluster::round_trip;
use crate::commands::sessions::calendar::verdict;
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::profile::Profile;
use crate::render::Output;
use crate::render::wire;

pub(super) mod answers;
pub mod args;
mod lines;
mod outlook;
pub(super) mod screen;
pub(super) mod source;
mod watch;
mod witness;

/// Shows the status. An error verdict is an exit code too, so that a monitor can use it.
///
/// # Errors
/// Exit code 6 if the cluster needs attention, 7 if replicas have diverged.
pub async fn run(flags: &Status, output: Output) -> Result<(), Failure> {
    if flags.watch {
        return watch::run(flags, output).await;
    }
    let (profile, nodes) = profile_nodes(&flags.connection)?;
    let mut report = StatusReport::fetch(&profile, nodes.clone()).await;
    if let Ok(first) = &report
        && first.blames_address()
    {
        // A centre that has just failed makes the addresses fail before the other nodes notice.
        output.progress("a public address fails; checking again whether the nodes are the cause");
        tokio::time::sleep(STATUS_AGE_MAX.saturating_sub(first.asked.elapsed())).await;
        report = StatusReport::fetch(&profile, nodes).await;
    }
    let report = report.inspect_err(|failure| {
        if failure.exit == Exit::PreCheck && failure.reason.as_deref() != Some("BAD_PROFILE") {
            output.progress(&answers::text(
                &answers::without_node(failure, flags.connection.node),
                None,
            ));
        }
    })?;
    output.data(&report.document(), || report.text(flags))?;
    exit_status(&report.status, flags.fail_on_warning)
}

fn profile_nodes(connection: &Connection) -> Result<(Profile, Vec<Operator>), Failure> {
    let profile = Profile::read(&connection.profile)?;
    let nodes = Operator::each(connection, &profile)?;
    Ok((profile, nodes))
}

/// One node's status response.
struct StatusReport {
    status: GetStatusResponse,
    rows: Vec<LineRow>,
    /// When the first request was sent, which bounds the age of the response.
    asked: Instant,
}

impl StatusReport {
    async fn fetch(profile: &Profile, nodes: Vec<Operator>) -> Result<Self, Failure> {
        let asked = Instant::now();
        let status = Box::pin(async { assessed(source::current_status(nodes).await?) });
        let status = Box::pin(toolkit::public::assess(profile, status)).await?;
        let rows = lines::rows(&status);
        Ok(Self {
            status,
            rows,
            asked,
        })
    }

    /// Whether the only known cause of an outage is a public address.
    fn blames_address(&self) -> bool {
        let assessment = self.status.assessment.as_ref();
        let first = assessment.and_then(|it| it.findings.first());
        self.status.verdict() == Verdict::Error
            && first.is_some_and(|finding| finding.is(Code::AddressUnreachable))
    }

    fn document(&self) -> serde_json::Value {
        document(&self.status, &self.rows, self.asked.elapsed())
    }

    fn text(&self, flags: &Status) -> String {
        let profile = screen::profile_flag(&flags.connection);
        let mut text = text(&self.status, self.asked.elapsed(), profile);
        if flags.nodes {
            text.push_str(&format!("\n\n{}", tables(&self.status, &self.rows)));
        }
        text
    }
}

/// Refuses a status without an assessment, whose three answers would be blank.
fn assessed(status: GetStatusResponse) -> Result<GetStatusResponse, Failure> {
    if status.assessment.is_none() {
        let what = "the node runs a release that is too old for this CLI";
        return Err(Failure::pre_check(what).next("install this release on every node"));
    }
    Ok(status)
}

/// Maps the verdict to an exit code. The next step is already in the output.
fn exit_status(status: &GetStatusResponse, fail_on_warning: bool) -> Result<(), Failure> {
    if status.digests_differ {
        return Err(Failure::mismatch(
            "replicas have diverged: their digests differ at the same log entry",
        )
        .next(ESCALATE));
    }
    match status.verdict() {
        Verdict::Warning if fail_on_warning => Err(Failure::new(
            Exit::Loss,
            format!("the cluster has warnings: {}", status.summary),
        )),
        Verdict::Ok | Verdict::Warning => Ok(()),
        Verdict::Error | Verdict::Unspecified => Err(Failure::new(
            Exit::Loss,
            format!("the cluster needs attention: {}", status.summary),
        )),
    }
}

fn document(status: &GetStatusResponse, rows: &[LineRow], age: Duration) -> serde_json::Value {
    let assessment = status.assessment.clone().unwrap_or_default();
    let findings = assessment.findings.iter().map(answers::finding_document);
    let findings: Vec<_> = findings.collect();
    let predictions = assessment.predictions.iter();
    let predictions: Vec<_> = predictions.map(answers::prediction_document).collect();
    serde_json::json!({
        "answers": answers::document(&assessment),
        "findings": findings,
        "predictions": predictions,
        "parts": Vec::from_iter(assessment.parts.iter().map(answers::part_document)),
        "waiting_approvals": status.pending_acts.len(),
        "verdict": verdict(status.verdict()),
        "summary": status.summary,
        "reasons": status.reasons,
        "checked_ms_ago": u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        "cluster": status.cluster,
        "asked_node": status.node_id,
        "clock": wire::local(status.clock_time.as_ref()),
        "simulated_clock": status.simulated_clock,
        "business_day": status.business_day,
        "rules_version": status.rules_version,
        "digests_differ": status.digests_differ,
        "unreachable": lines::unreachable(status),
        "stalled": lines::node_ids(status, |node| !node.stalls.is_empty()),
        "frozen": lines::node_ids(status, |node| node.reachable && node.frozen),
        "lines": rows,
        "session": status.session.as_ref().map(session),
        "shadow": status.shadow.as_ref().map(session),
        "rollover": status.rollover.as_ref().map(rollover),
        "refused_outside_session": status.refused_outside_session_count,
        "protection": status.protection.as_ref().map(|of| protection(of, rows)),
        "round_trip_ms": round_trip::between_centres_ms(status),
        "promotion": status.promotion.as_ref().map(outlook::document),
        "witness": status.witness.as_ref().map(witness::document),
    })
}

fn session(session: &Session) -> serde_json::Value {
    let boundary = session.boundary.as_ref();
    let digests = boundary.and_then(|boundary| boundary.digests.as_ref());
    serde_json::json!({
        "session": session.session,
        "centre": session.centre,
        "opens": wire::local(session.open_time.as_ref()),
        "closes": wire::local(session.close_time.as_ref()),
        "source": session.source,
        "stage": wire::stage(session.stage),
        "serving": session.serving,
        "boundary": boundary.and_then(|boundary| boundary.log_id.as_ref()).map(wire::log_id),
        "boundary_digest": digests.map(|digests| &digests.full),
    })
}

fn protection(protection: &ProtectionStatus, rows: &[LineRow]) -> serde_json::Value {
    let degraded = protection.degraded_time.as_ref();
    serde_json::json!({
        "mode": mode(protection),
        "degraded_since": degraded.map(|since| wire::local(Some(since))),
        "degraded_count": protection.degraded_count,
        "degraded_ms": protection.degraded_ms,
        "unconfirmed": protection.unconfirmed_count,
        "canary_age_ms": lines::canary_age_ms(rows),
    })
}

fn rollover(rollover: &RolloverStatus) -> serde_json::Value {
    serde_json::json!({
        "session": rollover.session,
        "due": rollover.due_time.as_ref().map(|due| wire::local(Some(due))),
        "forgotten_changes": rollover.forgotten_count,
        "forgotten_accounts": rollover.forgotten_account_count,
        "to_repeat": rollover.must_repeat_count,
    })
}

fn text(status: &GetStatusResponse, age: Duration, profile: Option<&Path>) -> String {
    let hosts = HostNames::from_nodes(&status.nodes);
    let assessment = hosts.in_assessment(status.assessment.clone().unwrap_or_default());
    let mut parts = vec![answers::text(&assessment, profile)];
    parts.extend(answers::predictions_text(&assessment.predictions));
    if !status.pending_acts.is_empty() {
        parts.push(format!(
            "Waiting for a second operator: {}. See `tidemark approval list`.",
            counted(status.pending_acts.len(), "operation")
        ));
    }
    // Only a session at the secondary has news that the answers lack: its changes are discarded.
    if let Some(branch) = branch_text(status) {
        parts.push(wrapped_lines(&branch));
    }
    let checked = format!(
        "checked {:.1} s ago at node {}",
        age.as_secs_f32(),
        status.node_id
    );
    parts.push(format!(
        "{}  {}",
        verdict(status.verdict()),
        hosts.in_text(&checked)
    ));
    parts.join("\n\n")
}

fn wrapped_lines(text: &str) -> String {
    Vec::from_iter(text.lines().map(|line| wrapped("", line))).join("\n")
}

/// The session that awaits a rollover, if that is the one that the status shows.
fn branch_text(status: &GetStatusResponse) -> Option<String> {
    let (session, rollover) = status.session.as_ref().zip(status.rollover.as_ref())?;
    (rollover.session == session.session)
        .then(|| session_line(status, session) + &rollover_text(session, rollover))
}

/// The summary, the centres, the details and the nodes.
fn tables(status: &GetStatusResponse, rows: &[LineRow]) -> String {
    let (summary, details) = (
        wrapped("", &status.summary),
        wrapped_lines(&details(status, rows)),
    );
    format!(
        "{summary}\n{}\n{details}\n\n{}",
        grouped(status, rows),
        lines::each(status, rows)
    )
}

/// The session, replication, the witness, the promotion and the clock, a line or two for each.
fn details(status: &GetStatusResponse, rows: &[LineRow]) -> String {
    let mut text = String::new();
    if let Some(session) = status
        .session
        .as_ref()
        .filter(|_| branch_text(status).is_none())
    {
        text.push_str(&session_line(status, session));
    }
    if let Some(protection) = &status.protection {
        let degraded = protection.degraded_time.as_ref();
        let since = degraded.map(|since| format!(", DEGRADED since {}", wire::local(Some(since))));
        let since = since.unwrap_or_default();
        let canary = lines::canary_age_ms(rows);
        let canary = canary.map(|ms| {
            format!(
                ", newest heartbeat at the secondary is {} old",
                duration(ms)
            )
        });
        let canary = canary.unwrap_or_default();
        let round_trip = round_trip::between_centres_ms(status);
        let round_trip = round_trip.map(|ms| format!(", round trip {ms:.1} ms"));
        let round_trip = round_trip.unwrap_or_default();
        text.push_str(&format!(
            "\nreplication {}{since}{canary}{round_trip}",
            mode(protection)
        ));
    } else if let [only] = status.centres.as_slice() {
        let centre = &only.centre;
        text.push_str(&format!(
            "\n\
                 replication none: {centre} is the only centre; if it is lost, only a backup can \
                 restore it"
        ));
    }
    if let Some(found) = &status.witness {
        text.push_str(&format!("\n{}", witness::text(found)));
    }
    if let Some(promotion) = &status.promotion {
        text.push_str(&format!("\n{}", outlook::text(promotion)));
    }
    let clock = wire::local(status.clock_time.as_ref());
    let simulated = if status.simulated_clock {
        " (simulated)"
    } else {
        ""
    };
    let day = match status.business_day.as_str() {
        "" => "not set yet",
        day => day,
    };
    text.push_str(&format!("\nclock {clock}{simulated}, business day {day}"));
    text.trim_start().to_owned()
}

fn session_line(status: &GetStatusResponse, session: &Session) -> String {
    let source = if session.source.is_empty() {
        String::new()
    } else {
        format!("   ({})", session.source)
    };
    let now = wire::unix_ms(status.clock_time.as_ref());
    let until = |word: &str, at: Option<&prost_types::Timestamp>| {
        let left = wire::unix_ms(at).since(now);
        (left > 0 && wire::unix_ms(at) != domain::UnixMs::NEVER).then(|| {
            format!(
                ", {word} in {}",
                duration(left.div_ceil(60_000).saturating_mul(60_000))
            )
        })
    };
    let when = match session.stage() {
        PlanStage::Open | PlanStage::Opening => until("opens", session.open_time.as_ref())
            .or_else(|| until("closes", session.close_time.as_ref())),
        PlanStage::Unspecified => until("opens", session.open_time.as_ref()),
        PlanStage::Closed | PlanStage::RolledOver | PlanStage::Abandoned => None,
    };
    format!(
        "SESSION {}  {}  {} to {}, {}{}{source}",
        session.session,
        session.centre,
        wire::local(session.open_time.as_ref()),
        wire::local(session.close_time.as_ref()),
        wire::stage(session.stage),
        when.unwrap_or_default()
    )
}

fn rollover_text(session: &Session, rollover: &RolloverStatus) -> String {
    let mut text = String::new();
    if let Some(boundary) = &session.boundary {
        let digest = boundary
            .digests
            .as_ref()
            .map_or("", |digests| &digests.full);
        let position = log_position(boundary.log_id);
        text = format!("\n  boundary {position}  {}", short(digest));
    }
    match (rollover.forgotten_count, rollover.forgotten_account_count) {
        (Some(changes), Some(accounts)) => text.push_str(&format!(
            "      branch: {}, {}",
            counted(changes, "change"),
            counted(accounts, "account")
        )),
        (_, _) => text.push_str("      branch: unreachable"),
    }
    let what = match session.stage() {
        PlanStage::Opening | PlanStage::Open => "Changes made now",
        PlanStage::Unspecified
        | PlanStage::Closed
        | PlanStage::RolledOver
        | PlanStage::Abandoned => "Changes made in this session",
    };
    text.push_str(&format!("\n  {what} are DISCARDED at rollover"));
    if let Some(due) = &rollover.due_time {
        text.push_str(&format!(", due before {}", wire::local(Some(due))));
    }
    if let Some(items) = rollover.must_repeat_count.filter(|items| *items > 0) {
        text.push_str(&format!(
            "\n  To repeat on the main line or waive: {}",
            counted(items, "change")
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use proto::line::v1::{Digests, LineReference, LogId};
    use proto::operator::v1::{
        Assessment, CentreRole, CentreStatus, HealthAnswer, LineStatus, LossPrediction, NodeStatus,
        PromotionOutlook, ProtectionMode, WitnessGrant, WitnessMode, WitnessSettings,
        WitnessStatus,
    };

    use super::*;

    fn node(node_id: u64) -> NodeStatus {
        NodeStatus {
            node_id,
            centre: if node_id <= 3 { "east" } else { "west" }.to_owned(),
            reachable: true,
            clock_ahead_ms: Some(-109),
            canary_age_ms: Some(640),
            round_trip_us: Some(31_000),
            lines: vec![LineStatus {
                line: Some(LineReference {
                    line: "main".to_owned(),
                    epoch: 1,
                    ..LineReference::default()
                }),
                applied_log_id: Some(LogId {
                    index: 128_734_000 + node_id,
                    ..LogId::default()
                }),
                digests: Some(Digests {
                    full: "ab".repeat(32),
                    ..Digests::default()
                }),
                ..LineStatus::default()
            }],
            ..NodeStatus::default()
        }
    }

    /// Six nodes and a witness, with the longest predictions that a node may send.
    fn healthy() -> GetStatusResponse {
        let centre = |name: &str, role: CentreRole| CentreStatus {
            centre: name.to_owned(),
            role: role.into(),
            serving: role == CentreRole::Primary,
        };
        let yes = HealthAnswer {
            text: "Yes, at east.".to_owned(),
            ..HealthAnswer::default()
        };
        let prediction = |name: &str| LossPrediction {
            name: name.to_owned(),
            text: "a few words more ".repeat(5).chars().take(80).collect(),
            ..LossPrediction::default()
        };
        let at = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        GetStatusResponse {
            verdict: Verdict::Ok.into(),
            summary: "primary session open-2027-01-02-0759Z is open, on plan".to_owned(),
            node_centre: "east".to_owned(),
            clock_time: at(1_798_880_000),
            centres: vec![
                centre("east", CentreRole::Primary),
                centre("west", CentreRole::Secondary),
            ],
            nodes: (1..=6).map(node).collect(),
            session: Some(Session {
                session: "open-2027-01-02-0759Z".to_owned(),
                centre: "east".to_owned(),
                stage: PlanStage::Open.into(),
                open_time: at(1_798_876_740),
                close_time: at(1_798_900_000),
                ..Session::default()
            }),
            protection: Some(ProtectionStatus {
                mode: ProtectionMode::Sync.into(),
                ..ProtectionStatus::default()
            }),
            witness: Some(WitnessStatus {
                settings: Some(WitnessSettings {
                    address: "witness.example.com:7450".to_owned(),
                    mode: WitnessMode::Automatic.into(),
                    ..WitnessSettings::default()
                }),
                grant: WitnessGrant::None.into(),
                standing_order_signers: vec!["alice".to_owned(), "bob".to_owned()],
                ..WitnessStatus::default()
            }),
            promotion: Some(PromotionOutlook {
                ready: true,
                loses_nothing: true,
                ..PromotionOutlook::default()
            }),
            assessment: Some(Assessment {
                login: Some(yes.clone()),
                protection: Some(yes),
                predictions: ["east", "west", "the witness", "the link"]
                    .map(prediction)
                    .to_vec(),
                ..Assessment::default()
            }),
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn a_healthy_status_begins_with_the_answers_and_fits_24_lines_of_100_characters() {
        let status = healthy();
        let shown = text(&status, Duration::ZERO, None);
        let start = "Can people log in?      Yes, at east.\n\
                     Is the data protected?  Yes, at east.\n\
                     What must I do?         Nothing.\n";
        assert!(shown.starts_with(start), "{shown}");
        assert!(shown.lines().count() <= 24, "{shown}");
        let fits = |line: &str| line.chars().count() <= screen::WIDTH;
        assert!(shown.lines().all(fits), "{shown}");
    }

    #[test]
    fn a_warning_fails_only_with_the_flag() {
        let exit = |verdict: Verdict, flag| {
            let status = GetStatusResponse {
                verdict: verdict.into(),
                ..GetStatusResponse::default()
            };
            exit_status(&status, flag).err().map(|failure| failure.exit)
        };
        assert_eq!(exit(Verdict::Ok, true), None);
        assert_eq!(exit(Verdict::Warning, false), None);
        assert_eq!(exit(Verdict::Warning, true), Some(Exit::Loss));
        assert_eq!(exit(Verdict::Error, false), Some(Exit::Loss));
    }

    #[test]
    fn status_of_a_node_that_sends_no_assessment_is_refused() {
        let mut status = GetStatusResponse::default();
        let refused = assessed(status.clone()).err().map(|failure| failure.exit);
        assert_eq!(refused, Some(Exit::PreCheck));
        status.assessment.get_or_insert_default();
        assert!(assessed(status).is_ok());
    }

    #[test]
    fn a_branch_shows_its_discarded_changes_and_the_rollover_deadline() {
        let session = Session {
            stage: PlanStage::Open.into(),
            ..Session::default()
        };
        let rollover = RolloverStatus {
            forgotten_count: Some(57),
            forgotten_account_count: Some(12),
            must_repeat_count: Some(1),
            due_time: Some(prost_types::Timestamp::default()),
            ..RolloverStatus::default()
        };
        let text = rollover_text(&session, &rollover);
        assert!(text.contains("57 changes, 12 accounts"), "{text}");
        assert!(text.contains("DISCARDED at rollover, due before"), "{text}");
        assert!(text.contains("or waive: 1 change"), "{text}");
    }
}
