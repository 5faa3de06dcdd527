//! Turns a snapshot into the rows and tags of the status page.

use askama::Template;
use jiff::tz::TimeZone;
use proto::health::hosts::HostNames;
use proto::health::{self, Code, has_quorum};
use proto::operator::v1::{
    CentreRole, CentreStatus, GetStatusResponse, LineRole, LineStatus, NodeStatus, PlanStage,
    PromotionOutlook, ProtectionMode, ProtectionStatus, Session, Verdict,
};

use super::assessment::AssessmentView;
use super::picture::Picture;
use super::snapshot::Snapshot;
use super::witness::WitnessView;
use crate::i18n::StatusTexts;
use crate::web::{Tone, format};

/// The timetable shows this many finished sessions, and this many in all.
const PAST_SESSIONS: usize = 2;
const SESSIONS: usize = 8;

#[derive(Template)]
#[template(path = "status/overview.html")]
pub(super) struct Overview<'a> {
    t: &'a StatusTexts,
    status: &'a GetStatusResponse,
    operator: &'a str,
    refreshing: bool,
    toggle_url: String,
    clock: String,
    verdict: Tag,
    picture: Picture<'a>,
    assessment: AssessmentView,
    /// The rendered history section.
    history: &'a str,
    /// The host of the node whose view this is.
    reporter: String,
    silent_nodes: usize,
    /// The primary comes first.
    centres: Vec<CentreView<'a>>,
    replication: Option<Tag>,
    session: Option<SessionView<'a>>,
    branch: Option<BranchView<'a>>,
    promotion: Option<PromotionView<'a>>,
    witness: Option<WitnessView<'a>>,
    timetable: Vec<SessionView<'a>>,
}

struct Tag {
    class: &'static str,
    text: &'static str,
}

impl Tag {
    fn new(tone: Tone, text: &'static str) -> Self {
        Self {
            class: tone.class(),
            text,
        }
    }
}

/// Whether people can log in to a session. Its stage cannot show that: it stays open when the
/// nodes that would close it are down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SessionService {
    Future,
    Served,
    Unserved,
    /// Within its hours, but not the production session: a shadow drill, or one that another
    /// session displaces.
    Inactive,
    Past,
}

struct CentreView<'a> {
    name: &'a str,
    role: &'static str,
    state: Tag,
    nodes: Vec<NodeView>,
}

struct NodeView {
    id: u64,
    host: String,
    state: Tag,
    /// Its Raft role on the branch; empty if it runs none.
    on_branch: &'static str,
    /// Entries behind the most advanced node on the main line.
    behind: String,
    lag: String,
}

struct SessionView<'a> {
    id: &'a str,
    centre: &'a str,
    opens: String,
    closes: String,
    stage: Tag,
}

struct BranchView<'a> {
    session: &'a str,
    is_shadow: bool,
    boundary: String,
    changes: String,
    must_repeat: String,
    due: String,
}

struct PromotionView<'a> {
    outlook: &'a PromotionOutlook,
    ready: Tag,
    loss: &'static str,
}

impl<'a> Overview<'a> {
    pub(super) fn new(
        t: &'a StatusTexts,
        snapshot: &'a Snapshot,
        history: &'a str,
        refreshing: bool,
        toggle_url: String,
    ) -> Self {
        let status = &snapshot.status;
        let mut centres: Vec<_> = status.centres.iter().collect();
        centres.sort_by_key(|centre| centre.role() != CentreRole::Primary);
        let seconds = |at: Option<prost_types::Timestamp>| at.map(|at| at.seconds);
        let is_past = |session: &Session| seconds(session.close_time) <= seconds(status.clock_time);
        let past = snapshot
            .sessions
            .iter()
            .take_while(|session| is_past(session))
            .count();
        let shown = snapshot
            .sessions
            .iter()
            .skip(past.saturating_sub(PAST_SESSIONS));
        let zone = &snapshot.zone();
        let hosts = HostNames::from_nodes(&status.nodes);
        let assessment = AssessmentView::new(
            t,
            hosts.in_assessment(status.assessment.clone().unwrap_or_default()),
        );
        let parts = status.assessment.as_ref().map_or(&[][..], |it| &it.parts);
        let is_service_down = assessment.has(Code::ServiceDown);
        let are_codes_paused = assessment.has(Code::CodesPaused);
        let session = |session: &'a Session| {
            let current = status.session.as_ref();
            let current = current.filter(|current| current.session == session.session);
            let service = if current.is_some_and(|current| current.serving) {
                SessionService::Served
            } else if is_past(session) {
                SessionService::Past
            } else if seconds(session.open_time) > seconds(status.clock_time) {
                SessionService::Future
            } else if !session.shadow
                && (current.is_some() || is_service_down || session.stage() == PlanStage::Open)
            {
                SessionService::Unserved
            } else {
                SessionService::Inactive
            };
            SessionView::new(t, zone, session, service)
        };
        Self {
            t,
            status,
            operator: &snapshot.operator,
            refreshing,
            toggle_url,
            clock: format::time_as("%Y-%m-%d %H:%M:%S", zone, status.clock_time),
            verdict: match status.verdict() {
                _ if assessment.is_outage => Tag::new(Tone::Bad, t.outage),
                Verdict::Ok if snapshot.silent_nodes == 0 => Tag::new(Tone::Good, t.healthy),
                Verdict::Warning if are_codes_paused => Tag::new(Tone::Warning, t.codes_paused),
                Verdict::Ok | Verdict::Warning => Tag::new(Tone::Warning, t.warning),
                Verdict::Error | Verdict::Unspecified => Tag::new(Tone::Bad, t.error),
            },
            picture: Picture::new(t, status, parts),
            history,
            reporter: (status.nodes.iter())
                .find(|node| node.node_id == status.node_id)
                .map_or(format::NONE, |node| hosts.of_node(node))
                .to_owned(),
            silent_nodes: snapshot.silent_nodes,
            centres: centres
                .into_iter()
                .map(|centre| CentreView::new(t, status, &assessment, centre))
                .collect(),
            replication: status
                .protection
                .as_ref()
                .map(|protection| replication(t, status, protection)),
            session: status.session.as_ref().map(session),
            branch: BranchView::new(snapshot),
            promotion: status
                .promotion
                .as_ref()
                .map(|outlook| PromotionView::new(t, outlook)),
            witness: (status.witness.as_ref()).map(|witness| WitnessView::new(t, zone, witness)),
            timetable: shown.take(SESSIONS).map(session).collect(),
            assessment,
        }
    }
}

impl<'a> CentreView<'a> {
    fn new(
        t: &StatusTexts,
        status: &GetStatusResponse,
        assessment: &AssessmentView,
        centre: &'a CentreStatus,
    ) -> Self {
        let is_former_primary = centre.role() != CentreRole::Primary
            && (assessment.has(Code::PromotedAutomatically)
                || assessment.has(Code::ReinstatementPending));
        let nodes = status
            .nodes
            .iter()
            .filter(|node| node.centre == centre.centre);
        Self {
            name: &centre.centre,
            role: if centre.role() == CentreRole::Primary {
                t.primary
            } else {
                t.secondary
            },
            state: if is_former_primary {
                Tag::new(Tone::Warning, t.not_reinstated)
            } else if !has_quorum(&status.nodes, &centre.centre) {
                Tag::new(Tone::Bad, t.no_quorum)
            } else if centre.serving {
                Tag::new(Tone::Good, t.serving)
            } else {
                Tag::new(Tone::Neutral, t.not_serving)
            },
            nodes: nodes
                .map(|node| NodeView::new(t, status, assessment, node))
                .collect(),
        }
    }
}

impl NodeView {
    fn new(
        t: &StatusTexts,
        status: &GetStatusResponse,
        assessment: &AssessmentView,
        node: &NodeStatus,
    ) -> Self {
        let stall = node.stalls.first();
        let role = |line: &LineStatus| match line.role() {
            LineRole::Leader => t.leader,
            LineRole::Follower => t.follower,
            LineRole::Learner => t.learner,
            LineRole::Unspecified => t.stopped,
        };
        let main = line(node, false).filter(|main| main.role() != LineRole::Unspecified);
        // A promoted node's last heartbeat came from the old primary, and only gets older.
        let is_leader = main.is_some_and(|main| main.role() == LineRole::Leader);
        Self {
            id: node.node_id,
            host: HostNames::from_nodes(&status.nodes)
                .of_node(node)
                .to_owned(),
            state: match (stall, main) {
                _ if node.cut_off && !node.reachable => Tag::new(Tone::Warning, t.cut_off),
                _ if !node.reachable => Tag::new(Tone::Bad, t.unreachable),
                _ if node.frozen => Tag::new(Tone::Bad, t.frozen),
                (Some(_), _) => Tag::new(assessment.stall_tone(node.node_id), t.stalled),
                (None, Some(main)) => Tag::new(Tone::Good, role(main)),
                (None, None) => Tag::new(Tone::Bad, t.stopped),
            },
            on_branch: line(node, true).filter(|_| node.reachable).map_or("", role),
            behind: number(
                line(node, false)
                    .filter(|_| node.reachable)
                    .and_then(|main| health::lag(&status.nodes, main)),
            ),
            lag: match node.canary_age_ms.filter(|_| node.reachable && !is_leader) {
                Some(ms @ ..10_000) => format!("{ms} ms"),
                Some(ms) => format!("{} s", ms / 1000),
                None => format::NONE.to_owned(),
            },
        }
    }
}

impl<'a> SessionView<'a> {
    fn new(
        t: &StatusTexts,
        zone: &TimeZone,
        session: &'a Session,
        service: SessionService,
    ) -> Self {
        let is_past = service == SessionService::Past;
        let is_unserved = service == SessionService::Unserved;
        Self {
            id: &session.session,
            centre: &session.centre,
            opens: format::time(zone, session.open_time),
            closes: format::time(zone, session.close_time),
            stage: match session.stage() {
                PlanStage::Unspecified | PlanStage::Opening | PlanStage::Open if is_unserved => {
                    Tag::new(Tone::Bad, t.not_served)
                }
                PlanStage::Abandoned if session.ending == "missed" => {
                    Tag::new(Tone::Warning, t.not_held)
                }
                PlanStage::Unspecified if is_past => Tag::new(Tone::Neutral, t.not_held),
                PlanStage::Unspecified => Tag::new(Tone::Neutral, t.planned),
                PlanStage::Opening => Tag::new(Tone::Warning, t.opening),
                PlanStage::Open if service == SessionService::Served => {
                    Tag::new(Tone::Good, t.open)
                }
                PlanStage::Open if is_past => Tag::new(Tone::Warning, t.not_closed),
                PlanStage::Open if service == SessionService::Future => {
                    Tag::new(Tone::Neutral, t.opened_early)
                }
                PlanStage::Open => Tag::new(Tone::Neutral, t.open),
                PlanStage::Closed => Tag::new(Tone::Neutral, t.closed),
                PlanStage::RolledOver => Tag::new(Tone::Neutral, t.rolled_over),
                PlanStage::Abandoned => Tag::new(Tone::Warning, t.abandoned),
            },
        }
    }
}

impl<'a> BranchView<'a> {
    /// A session that was opened without the primary has a branch before it has a pending rollover.
    fn new(snapshot: &'a Snapshot) -> Option<Self> {
        let status = &snapshot.status;
        let session = status
            .session
            .iter()
            .chain(&status.shadow)
            .chain(&snapshot.sessions)
            .find(|session| {
                session.boundary.is_some()
                    && !matches!(
                        session.stage(),
                        PlanStage::RolledOver | PlanStage::Abandoned
                    )
            })?;
        let rollover = status.rollover.as_ref();
        Some(Self {
            session: &session.session,
            is_shadow: session.shadow,
            boundary: number(session.boundary.as_ref()?.log_id.map(|entry| entry.index)),
            changes: number(rollover.and_then(|rollover| rollover.forgotten_count)),
            must_repeat: number(rollover.and_then(|rollover| rollover.must_repeat_count)),
            due: format::time(
                &snapshot.zone(),
                rollover.and_then(|rollover| rollover.due_time),
            ),
        })
    }
}

impl<'a> PromotionView<'a> {
    fn new(t: &StatusTexts, outlook: &'a PromotionOutlook) -> Self {
        Self {
            outlook,
            ready: if outlook.ready {
                Tag::new(Tone::Good, t.possible)
            } else {
                Tag::new(Tone::Bad, t.not_ready)
            },
            loss: match (outlook.loses_nothing, outlook.loses_nothing_if_fenced) {
                (true, _) => t.loss_none,
                (false, true) => t.loss_none_if_fenced,
                (false, false) => t.loss_unknown,
            },
        }
    }
}

fn replication(t: &StatusTexts, status: &GetStatusResponse, protection: &ProtectionStatus) -> Tag {
    let is_linked = status
        .centres
        .iter()
        .all(|centre| has_quorum(&status.nodes, &centre.centre));
    match protection.mode() {
        _ if protection.degraded_time.is_some() => Tag::new(Tone::Bad, t.degraded),
        _ if !is_linked => Tag::new(Tone::Bad, t.interrupted),
        ProtectionMode::Strict => Tag::new(Tone::Good, t.strict),
        ProtectionMode::Sync => Tag::new(Tone::Good, t.synchronous),
        ProtectionMode::Async | ProtectionMode::Unspecified => {
            Tag::new(Tone::Warning, t.asynchronous)
        }
    }
}

/// The node's branch, or its main line.
fn line(node: &NodeStatus, branch: bool) -> Option<&LineStatus> {
    node.lines.iter().find(|status| {
        let name = status.line.as_ref();
        name.is_some_and(|name| name.line.starts_with("branch/") == branch)
    })
}

fn number(value: Option<u64>) -> String {
    value.map_or_else(|| format::NONE.to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests;
