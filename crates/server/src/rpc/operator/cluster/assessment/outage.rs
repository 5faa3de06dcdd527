//! Explains why nobody can log in, and chooses the step that brings the service back.

use consensus::cluster::monitor::facts::FenceHook;
use domain::apply::rules;
use domain::schedule::calendar::{Session, interrupts_business};
use domain::schedule::session::{Act, lease, resume, unattended, valid_approvals};
use domain::topology::protection::Mode;
use domain::topology::witness::{self, Grant, WitnessMode};
use domain::{CentreName, NodeId, UnixMs};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::hosts::is_disk_full;
use super::parts::witness_runs;
use super::survey::Survey;
use crate::edge::monitor::halt::Halt;
use crate::edge::monitor::service::{OutageCause, Service};
use crate::edge::monitor::views::{NodeView, listed};
use crate::edge::monitor::witness::WitnessView;

const PROMOTION: &str = "docs/runbooks/promotion.md";
const ABANDON: &str = "docs/runbooks/abandon.md";
const DRILL: &str = "docs/runbooks/drill.md";

/// The findings that can leave a reachable centre without a working leader.
const CAUSES: [Code; 7] = [
    Code::DiskFull,
    Code::CertificateExpired,
    Code::ClockAhead,
    Code::NodeFrozen,
    Code::ClockOffset,
    Code::NodeNotReady,
    Code::NodeStalled,
];

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    if let Service::Down(session, cause) = &survey.service {
        let finding = outage(survey, session, cause, findings);
        findings.add(finding.effect("nobody can log in"));
    }
    let is_reported = matches!(survey.service, Service::Down(_, OutageCause::Halted(_)));
    if !is_reported
        && survey.superseded.is_none()
        && let Some(halt) = Halt::assess(survey.edge, survey.views)
    {
        findings.add(halted(survey, Code::PrimaryHalted, halt));
    }
}

fn down(observed: impl Into<String>) -> Finding {
    Finding::new(Code::ServiceDown, Impact::Service, observed)
}

fn outage(
    survey: &Survey<'_>,
    session: &Session,
    cause: &OutageCause,
    findings: &Findings,
) -> Finding {
    let (id, centre) = (&session.id, &session.centre);
    match cause {
        OutageCause::NoLeader => {
            let is_main = centre == survey.primary();
            let line = if is_main {
                "the main line".to_owned()
            } else {
                format!("the branch of {id}")
            };
            let finding = down(format!("{line} has no working leader at {centre}"));
            if survey.reaches(centre) {
                return finding.step(step_of_cause(centre, findings));
            }
            let finding = finding.since(survey.last_contact(centre));
            if is_main {
                finding.step(recover_primary(survey)).runbook(PROMOTION)
            } else {
                finding.step(abandon(survey, session)).runbook(ABANDON)
            }
        }
        OutageCause::OldRules => {
            down("the main line has rules that this release does not serve under")
                .step(Step::physical("restart every node with this release"))
                .runbook("docs/runbooks/upgrade.md")
        }
        OutageCause::NoLease => {
            let finding = down(format!("the branch of {id} at {centre} has lost its lease"));
            finding.step(regain_lease(survey, centre)).runbook(ABANDON)
        }
        OutageCause::Unopened => {
            let (step, runbook) = open(survey, session);
            // A drill's runner checks the cluster while its own session is due.
            down(format!("session {id} is due, but not open"))
                .precheck(Impact::Attention)
                .since(Some(session.opens))
                .step(step)
                .runbook(runbook)
        }
        OutageCause::Withdrawn => super::withdrawals::pause(survey, session),
        OutageCause::AwaitsRollover(closed) => {
            let observed = format!("{centre} is paused in business hours until the rollover");
            let mut finding = down(observed).runbook(Code::RolloverPending.runbook());
            let plan = survey.state.plan(closed);
            finding.next = plan.map(|plan| roll_over(survey, &plan.session));
            finding
        }
        OutageCause::Switchover => {
            let mut centres = survey.centres.all();
            let lost = centres.find(|one| !survey.reaches(&one.name));
            let step = match lost {
                Some(lost) if lost.name == *survey.primary() => recover_primary(survey),
                Some(lost) => Step::physical(start_nodes(survey, &lost.name)),
                None => Step::wait("wait: the leader finishes or cancels it"),
            };
            down("a switchover has stopped the primary, and is not finished")
                .step(step)
                .runbook("docs/runbooks/switchover.md")
        }
        OutageCause::NotStarted => down(format!(
            "session {id} is due, but the leader has not started it"
        ))
        .step(step_of_cause(centre, findings)),
        OutageCause::NoSecondary => halted(survey, Code::ServiceDown, Halt::Strict),
        OutageCause::Halted(halt) => halted(survey, Code::ServiceDown, *halt),
    }
}

/// A centre that responds needs a repair, and never a promotion.
fn step_of_cause(centre: &CentreName, findings: &Findings) -> Step {
    let problems = findings.all.iter().filter(|one| one.impact != Impact::Note);
    let causes = problems.filter(|one| CAUSES.contains(&one.code));
    let step = causes
        .min_by_key(|one| one.code)
        .and_then(|one| one.next.clone());
    step.unwrap_or_else(|| {
        Step::wait(format!(
            "wait a few seconds for the nodes of {centre}; if it lasts, read their logs"
        ))
    })
}

/// Tells the operator to bring back the centre's unreachable nodes.
pub(super) fn start_nodes(survey: &Survey<'_>, centre: &CentreName) -> String {
    let mut nodes = survey.unreachable(centre);
    if survey.is_cut_off(centre) && !survey.is_here(centre) {
        let own = survey.own_centre();
        let link = if survey.is_called_by(centre) {
            format!("from {own} to {centre}, unless {centre} is only just back")
        } else {
            format!("between {own} and {centre}")
        };
        let names = survey.unresolved_names(centre);
        let names = names.map(|names| format!(", and make {names} resolve at {own}"));
        return format!(
            "{centre} runs; repair the link {link}{}",
            names.unwrap_or_default()
        );
    }
    // Never tell anybody to start a node that runs.
    let all_run = nodes.iter().all(|node| node.is_cut_off);
    nodes.retain(|node| all_run || !node.is_cut_off);
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
    let ids = listed(&ids);
    if all_run && !nodes.is_empty() {
        format!(
            "node {ids} of {centre} runs; repair the network to it from node {}, unless it is only \
             just back",
            survey.own_id()
        )
    } else if nodes.is_empty() {
        format!("restore the nodes of {centre}")
    } else if nodes.iter().any(|node| is_disk_full(node)) {
        // A node exits when it cannot write.
        format!("free disk space at node {ids} of {centre}, and start each node again")
    } else if let Some(names) = survey.unresolved_names(centre) {
        // Container networks drop the name of a container that has stopped.
        format!(
            "start node {ids} of {centre} if it is stopped, and make {names} resolve at node {}: \
             check the DNS record, or the Kubernetes Service",
            survey.own_id()
        )
    } else {
        format!(
            "start node {ids} of {centre}, or restart it if it has run for a minute; if that does \
             not help, check its disk space, its log and the network"
        )
    }
}

/// After an override, a secondary that reaches only the witness could still be promoted.
pub(super) fn start_secondary(survey: &Survey<'_>, secondary: &CentreName) -> String {
    let start = start_nodes(survey, secondary);
    let lacks_witness = |node: &NodeView| node.is_reachable() && node.lacks_witness();
    if survey.is_cut_off(secondary)
        || !survey.is_overridden()
        || !survey.views.iter().any(lacks_witness)
    {
        return start;
    }
    let primary = survey.primary();
    format!(
        "start the witness first, and keep {secondary} off until it or the witness can reach \
         {primary}; then {start}"
    )
}

/// Makes `step` end in wiping the node.
pub(super) fn or_replace(step: Step, id: NodeId, operators: u32) -> Step {
    step.or_run(&format!("node replace {id} --confirm {id}"))
        .reason(format!("node {id} does not replicate"))
        .by_operators(operators)
}

/// Reports the first of these unreachable nodes that waits with an empty disk. Its votes were lost
/// with the disk, so it needs a new id, and that takes a leader.
pub(super) fn lost_disk(survey: &Survey<'_>, ids: &[NodeId]) -> Option<Finding> {
    let statuses = survey.edge.node().monitor().statuses();
    let id = *ids.iter().find(|id| statuses.has_lost_disk(**id))?;
    let observed = format!("node {id} runs, but has lost its data, so it cannot rejoin");
    let step = Step::command("replace the node, which then copies the data", "");
    let can_replace = survey.has_leader() && !matches!(survey.service, Service::Down(..));
    can_replace.then(|| {
        Finding::new(Code::NodeLeftBehind, Impact::Redundancy, observed)
            .step(or_replace(step, id, survey.operators()))
            .runbook("docs/runbooks/nodes.md#replace-a-node")
    })
}

/// The step for a primary that has no reachable quorum.
pub(super) fn recover_primary(survey: &Survey<'_>) -> Step {
    let primary = survey.primary();
    let start = start_nodes(survey, primary);
    let secondary = survey.secondary().filter(|to| survey.reaches(to));
    let Some(node) = secondary.and_then(|to| survey.node_at(to)) else {
        if let Some(secondary) = survey.secondary().filter(|to| survey.is_cut_off(to)) {
            return Step::physical(format!(
                "{start}; {secondary} runs, so run tidemark status there"
            ));
        }
        return Step::physical(format!(
            "{start}; if no centre can return, restore a backup (docs/runbooks/restore.md)"
        ));
    };
    // Only the witness's grant makes it safe to replace a primary that runs.
    if survey.is_cut_off(primary) && !survey.would_grant() {
        return Step::physical(format!("{start}, and do not promote {}", node.centre));
    }
    let is_lossless =
        survey.state.policy().protection == Mode::Strict && survey.degraded_since().is_none();
    promote(&start, primary, node, survey.witness.as_ref(), is_lossless)
        .by_operators(survey.operators())
}

/// `node` coordinates the promotion. `is_lossless` is whether replication alone rules out a loss.
fn promote(
    start: &str,
    primary: &CentreName,
    node: &NodeView,
    witness: Option<&WitnessView<'_>>,
    is_lossless: bool,
) -> Step {
    let (to, id) = (&node.centre, node.id);
    let mut command = format!("centre promote --to {to} --node {id} --confirm {to}");
    let reason = format!("{primary} is lost");
    if let Some(view) = witness.filter(|view| view.would_grant()) {
        if view.mode == WitnessMode::Automatic && view.obstacle().is_none() {
            return Step::wait(format!(
                "wait: {to} promotes itself within seconds, unless the witness still hears from a \
                 leader at {primary}"
            ));
        }
        let text = format!("{start}; or promote {to}, which loses no data and needs no fence");
        return Step::physical(text).or_run(&command).reason(reason);
    }
    let mut fact = format!("{primary} will not return in time");
    if node.facts.fence_hook != FenceHook::Ok {
        command.push_str(" --accept-split-brain");
        fact = format!("every node of {primary} is powered off, and {fact}");
    }
    if !is_lossless {
        command.push_str(" --accept-loss unknown");
        fact = format!("{fact}: its latest writes may be lost");
    }
    let record = witness.and_then(WitnessView::current_record);
    let text = if record.is_some_and(|record| record.grant == Some(Grant::Degrade)) {
        format!(
            "the witness has let {primary} degrade, so it may be serving out of this node's reach: \
             {start}; only if it is lost, promote {to}"
        )
    } else {
        format!("{start}; only if {primary} is lost, promote {to}")
    };
    Step::physical(text)
        .or_run(&command)
        .reason(reason)
        .check_first(fact)
}

/// The step for a branch that reaches neither of its grantors.
fn regain_lease(survey: &Survey<'_>, centre: &CentreName) -> Step {
    let primary = survey.primary();
    if survey.reaches(primary) {
        return Step::wait(format!(
            "wait: the lease is renewed, or {primary} resumes; if it lasts, run tidemark status at {primary}"
        ));
    }
    let mut step = recover_primary(survey);
    step.0.text = format!(
        "run tidemark status at {primary}, which resumes by itself if it reaches the witness; \
         otherwise connect {centre} to the witness, or {}",
        step.0.text
    );
    step
}

/// The step for a session whose centre has no reachable quorum.
fn abandon(survey: &Survey<'_>, session: &Session) -> Step {
    let (id, centre, policy) = (&session.id, &session.centre, survey.state.policy());
    let start = start_nodes(survey, centre);
    let node = survey.node_at(survey.primary());
    // A strict primary commits nothing without the secondary.
    let can_commit = policy.protection != Mode::Strict && survey.has_leader();
    let Some(node) = node.filter(|_| can_commit && !survey.is_cut_off(centre)) else {
        return Step::physical(start);
    };
    let has_ended = lease::leased(survey.state).is_some_and(|(_, lease)| lease.is_ended);
    let can_end = lease::endable(survey.state, survey.now).is_some() && !node.lacks_witness();
    if has_ended || can_end {
        return Step::physical(format!(
            "{start}; the primary resumes by itself within 15 s, unless {centre} still serves \
             under the witness's lease"
        ));
    }
    let otherwise = match witness::unattended_order(survey.state) {
        Some(_) => "the primary resumes by itself after the session; to resume sooner, abandon it",
        None => "abandon the session",
    };
    let step = Step::physical(format!("{start}; if {centre} is lost, {otherwise}"));
    let command = format!(
        "session abandon {id} --approve --node {} --confirm {id}",
        node.id
    );
    let mut fact = format!("{centre} will not return in time: the session's changes are discarded");
    let step = if session.closes.plus(policy.clock_skew_ms) <= survey.now {
        step.or_run(&command)
    } else if node.facts.fence_hook == FenceHook::Ok {
        step.or_run(&format!("{command} --fence"))
    } else {
        fact = format!("every node of {centre} is powered off, and {fact}");
        step.or_run(&format!("{command} --accept-split-brain"))
    };
    step.reason(format!("{centre} is lost"))
        .by_operators(survey.operators())
        .check_first(fact)
}

/// The step for a closed session that still pauses the main line.
pub(super) fn roll_over(survey: &Survey<'_>, session: &Session) -> Step {
    if !survey.reaches(&session.centre) {
        return abandon(survey, session);
    }
    let id = &session.id;
    Step::command(
        "roll the session over, and keep the access that it removed on hold",
        &format!("session rollover {id} --hold-rest --confirm {id}"),
    )
}

/// The step for a session that nobody has opened, and its runbook.
fn open(survey: &Survey<'_>, session: &Session) -> (Step, &'static str) {
    let (state, now, primary) = (survey.state, survey.now, survey.primary());
    let (id, centre) = (&session.id, &session.centre);
    let is_approved = |at: UnixMs| {
        let by = valid_approvals(state, at, &Act::Open(id.clone()), session);
        by.len() >= survey.operators() as usize
    };
    if state.nodes_of(centre).next().is_none() {
        let text = format!("{centre} has no nodes, so move its sessions");
        let step = Step::command(
            text,
            &format!("calendar move --from {centre} --to {primary}"),
        );
        return (
            step.reason(format!("{centre} has no nodes")),
            Code::ServiceDown.runbook(),
        );
    }
    if !survey.has_leader() {
        let start = start_nodes(survey, primary);
        // Nobody can approve without the primary, so its last entry decides.
        let node = survey
            .node_at(centre)
            .filter(|_| is_approved(state.header().clock) && !survey.is_cut_off(primary))
            .filter(|_| !rules::is_below_floor(state));
        let step = match node.map(|node| node.id) {
            Some(node) => Step::physical(format!("{start}; or open the session without {primary}"))
                .or_run(&format!(
                    "session open {id} --unplanned --node {node} --confirm {centre}"
                ))
                .reason(format!("{primary} is off")),
            None => Step::physical(start),
        };
        return (step, "docs/runbooks/unplanned.md");
    }
    if resume::is_deferred(state, id, now) {
        let text = format!(
            "a drill's runner is waiting for the primary to be switched off: switch {primary} \
             off, or stop the runner"
        );
        return (Step::physical(text), DRILL);
    }
    if !survey.reaches(centre) {
        return (abandon(survey, session), ABANDON);
    }
    if resume::overdue(state, now).is_some() {
        let text = format!(
            "wait: the primary resumes once a majority of {centre} has promised not to open it"
        );
        return (Step::wait(text), ABANDON);
    }
    let otherwise = if interrupts_business(state, session, now) {
        let seconds = resume::OPENING_GRACE_MS / 1_000;
        format!("; otherwise the primary resumes {seconds} s after it stopped")
    } else {
        ", or remove it from the timetable".to_owned()
    };
    let step = if is_approved(now) {
        let command = format!("session open {id} --confirm {id}");
        Step::command(format!("open it{otherwise}"), &command)
    } else {
        let command = format!("session approve {id}");
        let first = match unattended::is_approved(state, session) {
            true => "start the runner that has its grant; for a drill without a runner's report, ",
            false => "",
        };
        Step::command(format!("{first}approve its opening{otherwise}"), &command)
            .by_operators(survey.operators())
    };
    (step, DRILL)
}

/// Describes a primary that has a leader, but may not continue without the secondary.
fn halted(survey: &Survey<'_>, code: Code, halt: Halt) -> Finding {
    let finding = |observed: String| {
        Finding::new(code, Impact::Service, observed).effect("the primary refuses every call")
    };
    let secondary = survey.secondary().unwrap_or(survey.primary());
    let start = start_nodes(survey, secondary);
    let (cause, first) = match halt {
        Halt::Strict => {
            let observed = "strict replication refuses every login without the secondary";
            return finding(observed.to_owned())
                .step(Step::physical(start))
                .runbook("docs/runbooks/protection.md");
        }
        Halt::Claimed => (
            format!("{secondary} holds the witness's grant to promote"),
            start,
        ),
        Halt::Unconfirmed => (
            format!("{secondary} is missing, and has not confirmed the change of the witness"),
            start,
        ),
        Halt::NoGrant => (
            format!("it has neither {secondary} nor the witness's grant to degrade"),
            if witness_runs(survey.views) {
                format!(
                    "{start}, or repair the network from {} to the witness",
                    survey.primary()
                )
            } else {
                format!("{start}, or start the witness")
            },
        ),
    };
    let step = if halt == Halt::Claimed && survey.reaches(secondary) {
        release(secondary)
    } else if survey.is_cut_off(secondary) {
        Step::physical(first)
    } else {
        override_witness(survey, &first, secondary)
    };
    finding(format!("the primary has stopped, because {cause}"))
        .step(step)
        .runbook(Code::PrimaryHalted.runbook())
}

fn override_witness(survey: &Survey<'_>, first: &str, secondary: &CentreName) -> Step {
    let leader = survey
        .edge
        .node()
        .main()
        .leader()
        .unwrap_or(survey.own_id());
    let mut nodes = survey.views.iter();
    let has_hook = nodes.any(|node| node.id == leader && node.facts.fence_hook == FenceHook::Ok);
    let (flag, fact) = if has_hook {
        ("--fence", "has not been promoted")
    } else {
        (
            "--accept-split-brain",
            "has not been promoted, and all its nodes are powered off",
        )
    };
    Step::physical(format!(
        "{first}; only if that is impossible, override the witness"
    ))
    .or_run(&format!("witness override {flag} --node {leader}"))
    .reason(format!("{secondary} is lost"))
    .by_operators(survey.operators())
    .check_first(format!("{secondary} {fact}"))
}

/// The step that undoes an unfinished promotion.
pub(super) fn release(centre: &CentreName) -> Step {
    Step::command(
        "finish the promotion, or wait a few seconds if it is automatic; or else undo it",
        &format!("centre release --centre {centre}"),
    )
    .check_first("no promotion is in progress")
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use proto::operator::v1::{NextStep, StepKind};

    use super::*;

    fn step(nodes: &[NodeView], witness: Option<&WitnessView<'_>>, is_lossless: bool) -> NextStep {
        promote(
            "start east",
            &nodes[0].centre,
            &nodes[3],
            witness,
            is_lossless,
        )
        .0
    }

    #[test]
    fn lost_primary_needs_risky_flags_only_if_the_witness_would_not_grant() {
        let nodes = WitnessView::example_nodes();
        let with = |mode, grant| {
            let view = WitnessView {
                mode,
                ..WitnessView::example(&nodes, grant)
            };
            step(&nodes, Some(&view), false)
        };
        let automatic = with(WitnessMode::Automatic, None);
        assert_eq!(automatic.kind(), StepKind::Wait);
        assert!(automatic.command.is_empty());
        assert_eq!(
            with(WitnessMode::Observe, None).command_line(),
            "tidemark centre promote --to west --node 4 --confirm west --reason 'east is lost'"
        );
        let degraded = with(WitnessMode::Automatic, Some(Grant::Degrade));
        assert!(degraded.text.contains("may be serving"), "{degraded:?}");
        assert!(degraded.check_first.contains("powered off"), "{degraded:?}");
    }

    #[test]
    fn promotion_accepts_only_the_risks_that_remain_and_names_them_first() {
        for (hook, is_lossless) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut nodes = WitnessView::example_nodes();
            if hook {
                nodes[3].facts.fence_hook = FenceHook::Ok;
            }
            let step = step(&nodes, None, is_lossless);
            let (command, fact) = (step.command_line(), &step.check_first);
            assert_eq!(command.contains("--accept-split-brain"), !hook);
            assert_eq!(fact.contains("powered off"), !hook);
            assert_eq!(command.contains("--accept-loss unknown"), !is_lossless);
            assert_eq!(fact.contains("may be lost"), !is_lossless);
        }
    }
}
