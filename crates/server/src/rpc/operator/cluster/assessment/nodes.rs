//! Checks that each node is reachable, belongs to the current main line, and replicates it.

use std::cmp::Ordering;

use domain::topology::promotion::PromotionOrder;
use domain::{CentreName, LineId, NodeId};
use proto::health::{self, Code, LAG_MAX};
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::outage::{lost_disk, or_replace, recover_primary, start_nodes, start_secondary};
use super::survey::Survey;
use crate::edge::monitor::service::Service;
use crate::edge::monitor::views::{NodeView, current_branch_plan, listed};

const CUT_LINK: &str = "docs/runbooks/alerts.md#a-link-is-cut";

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let (state, views, node) = (survey.state, survey.views, survey.edge.node());
    for what in &survey.differing {
        let observed = format!("digests differ on {what}: the replicas have diverged");
        let step = Step::physical("change nothing and escalate");
        findings.add(Finding::new(Code::ReplicasDiverged, Impact::Diverged, observed).step(step));
    }
    findings.otherwise(
        Code::ReplicasDiverged,
        "nodes at the same log entry have equal digests",
    );
    if state.primary().is_none() {
        let observed = "the cluster is not initialised yet";
        let step = Step::physical("start all of its nodes");
        findings.add(Finding::new(Code::NoLeader, Impact::Service, observed).step(step));
    }
    findings.all.extend(this_node(survey));
    for centre in survey.centres.all() {
        findings.all.extend(unreachable(survey, &centre.name));
    }
    findings.all.extend(cut_towards_here(survey));
    let count = views.len();
    findings.otherwise(
        Code::NodeUnreachable,
        format!("all {count} nodes can reach each other"),
    );
    check_lines(views, state.header().epoch, survey.operators(), findings);
    if !node.failover().is_stopped_for_promotion() {
        let own = node.main().reference().epoch;
        let nodes = views.iter().filter(|node| node.is_reachable());
        findings
            .all
            .extend(nodes.filter_map(|node| other_epoch(node, own)));
    }
    super::progress::check(node.id(), views, findings);
}

/// Whether this node knows of two conflicting promotions for its current epoch or a later one.
pub(in crate::rpc) fn is_contested(node: &consensus::Node) -> bool {
    let epoch = node.main().reference().epoch;
    node.failover().standing().is_contested(epoch)
}

fn outdated(observed: String, step: Step) -> Finding {
    Finding::new(Code::NodeOutdated, Impact::Service, observed)
        .effect("this node serves nobody, and its view is out of date")
        .step(step)
}

/// Returns the first reason why this node cannot use its main line.
fn this_node(survey: &Survey<'_>) -> Option<Finding> {
    let (node, router, id) = (survey.edge.node(), survey.edge.router(), survey.own_id());
    let is_frozen = node.failover().standing().releasable().is_some();
    // If the primary has no quorum, that finding has the cause.
    let has_other_cause = is_frozen || !survey.reaches(survey.primary());
    let finding = if node.is_disk_hung() {
        let step = Step::physical(format!("repair the storage of node {id}"));
        Finding::new(Code::NodeNotReady, Impact::Service, health::DISK_HUNG).step(step)
    } else if let Some(finding) = conflict(survey).or_else(|| stopped_by_promotion(node)) {
        finding
    } else if let Some(promoted) = router.superseded().filter(|_| !is_frozen) {
        let step = "stop it, and add its machine again as a new node";
        let observed = format!("node {id} was declared dead when {promoted} was promoted");
        outdated(observed, Step::physical(step))
    } else if router.is_removed() {
        let step = "a replaced node rejoins by itself; stop a removed one, and delete it from the \
                    profiles";
        let observed = format!("node {id} was removed or replaced, so this status is out of date");
        outdated(observed, Step::physical(step))
    } else if let Some(promoted) = &survey.superseded
        && router.superseded().is_none()
    {
        let step = if router.is_here(promoted) {
            Step::wait("this node has not joined its main line yet: use another of its nodes")
        } else {
            Step::physical(format!(
                "this centre is no longer the primary: repair the link between the centres, and \
                 use a node of {promoted}"
            ))
        };
        outdated(
            format!("the witness reports that {promoted} was promoted"),
            step,
        )
        .runbook(Code::PromotedAutomatically.runbook())
    } else if !has_other_cause && !survey.has_leader() {
        let observed = "the main line has no leader that this node can reach, so writes fail";
        let step = "wait a few seconds for an election; if it lasts, read the logs of the \
                    primary's nodes";
        Finding::new(Code::NoLeader, Impact::Service, observed).step(Step::wait(step))
    } else {
        return None;
    };
    Some(finding.about(&[id]))
}

fn conflict(survey: &Survey<'_>) -> Option<Finding> {
    let (node, id) = (survey.edge.node(), survey.own_id());
    let standing = node.failover().standing();
    let (Some(known), Some(other), true) = (
        &standing.accepted,
        &standing.conflicting,
        is_contested(node),
    ) else {
        return None;
    };
    let describe = |order: &PromotionOrder| {
        let voters: Vec<NodeId> = order.terms.voters.keys().copied().collect();
        format!("{} with node {}", order.terms.centre, listed(&voters))
    };
    let observed = format!(
        "node {id} has stopped: there are two promotion orders for epoch {}: {} (accepted here) \
         and {}",
        other.terms.epoch,
        describe(known),
        describe(other)
    );
    let (mut step, to) = (
        Step::physical("escalate, and choose the history to keep"),
        &known.terms.centre,
    );
    if survey.is_here(to) {
        step = step
            .or_run(&format!(
                "centre promote --to {to} --node {id} --confirm {to} --accept-loss unknown"
            ))
            .reason(format!("keep the history of node {id}"))
            .by_operators(survey.operators())
            .check_first(format!(
                "node {id} has the history to keep: the other one is dropped"
            ));
    }
    Some(Finding::new(Code::PromotionConflict, Impact::Service, observed).step(step))
}

/// A node that is only frozen in preparation for a promotion is reported by `check_progress`.
fn stopped_by_promotion(node: &consensus::Node) -> Option<Finding> {
    let (standing, id) = (node.failover().standing(), node.id());
    let terms = &standing.accepted.as_ref()?.terms;
    let (centre, epoch) = (&terms.centre, terms.epoch);
    let is_latest = (standing.freeze.as_ref()).is_none_or(|freeze| freeze.epoch <= epoch);
    if !is_latest || !standing.stops(node.main().reference().epoch) {
        return None;
    }
    let mut observed = format!("node {id} has stopped: {centre} was promoted, in epoch {epoch}");
    if standing.diverged_epoch >= epoch {
        observed.push_str(", from a line that this node does not have");
    }
    let step = format!("leave it running, and use a node of {centre}, which has the next step");
    Some(outdated(observed, Step::wait(step)))
}

fn unreachable(survey: &Survey<'_>, centre: &CentreName) -> Option<Finding> {
    let ids: Vec<NodeId> = survey
        .unreachable(centre)
        .iter()
        .map(|node| node.id)
        .collect();
    if ids.is_empty() {
        return None;
    }
    let own = survey.own_id();
    let mut observed = format!(
        "node {} of {centre} cannot be reached from node {own}",
        listed(&ids)
    );
    if let Some(names) = survey.unresolved_names(centre) {
        observed.push_str(&format!(", where the name {names} does not resolve"));
    }
    let is_primary = centre == survey.primary();
    let has_branch =
        current_branch_plan(survey.state).is_some_and(|plan| plan.session.centre == *centre);
    let start = start_nodes(survey, centre);
    let finding = if let Some(lost) = lost_disk(survey, &ids) {
        lost
    } else if survey.reaches(centre) {
        Finding::new(Code::NodeUnreachable, Impact::Redundancy, observed)
            .step(Step::physical(start))
    } else if is_primary && survey.hears_primary {
        let observed = format!("{observed}, but its leader still sends entries here");
        let step = format!("repair the network from node {own} to {centre}, and do not promote");
        Finding::new(Code::CentreUnreachable, Impact::Redundancy, observed)
            .effect("this node cannot pass calls on to the primary")
            .step(Step::physical(step))
    } else if is_primary || has_branch {
        // While a session is due, its outage has the step. A drill may run with the primary off.
        let step = match &survey.service {
            Service::Closed(_) if is_primary && survey.superseded.is_none() => {
                recover_primary(survey)
            }
            Service::Served(_) if is_primary && !survey.is_cut_off(centre) => {
                Step::physical(format!("{start}, unless {centre} is off for this drill"))
            }
            Service::Closed(_) | Service::Served(_) | Service::Changing(_) | Service::Down(..) => {
                Step::physical(start)
            }
        };
        let observed = if survey.is_cut_off(centre) {
            format!("{observed}, although {centre} runs")
        } else {
            format!("{observed}, so that centre has no quorum")
        };
        Finding::new(Code::CentreUnreachable, Impact::Service, observed).step(step)
    } else if survey.is_cut_off(centre) {
        let observed = format!("{observed}, although {centre} runs");
        Finding::new(Code::CentreUnreachable, Impact::Redundancy, observed)
            .effect("the secondary is cut off, so the data is not protected")
            .step(Step::physical(start))
    } else {
        Finding::new(Code::CentreUnreachable, Impact::Redundancy, observed)
            .effect("the secondary is lost, so the data is not protected")
            .step(Step::physical(start_secondary(survey, centre)))
    };
    let is_link = survey
        .unreachable(centre)
        .iter()
        .all(|node| node.is_cut_off);
    let finding = if is_link {
        finding.runbook(CUT_LINK)
    } else {
        finding
    };
    Some(finding.about(&ids).since(survey.last_contact(centre)))
}

/// Reports a link that works from this centre, but not back to it.
fn cut_towards_here(survey: &Survey<'_>) -> Option<Finding> {
    let own = survey.own_centre();
    let other = &survey
        .centres
        .all()
        .find(|centre| centre.name != *own)?
        .name;
    if !survey.reaches(own) || !survey.cannot_call(other, own) {
        return None;
    }
    let ids = Vec::from_iter(survey.members(own).iter().map(|node| node.id));
    let observed = format!("both centres run, but {other} cannot reach {own}");
    let effect = if own == survey.primary() {
        "the secondary cannot pass calls on to the primary"
    } else {
        "the secondary gets no writes, so the data is not protected"
    };
    let step = Step::physical(format!(
        "repair the link from {other} to {own}, and do not promote"
    ));
    let finding = Finding::new(Code::CentreUnreachable, Impact::Redundancy, observed);
    Some(
        finding
            .effect(effect)
            .step(step)
            .runbook(CUT_LINK)
            .about(&ids),
    )
}

/// Explains why a machine cannot join this epoch's main line without an operator. This happens if
/// the old primary gave it a new node id, and the promotion lost that change. A machine wipes its
/// disk and rejoins only when it is given an id greater than its own.
fn left_behind(node: &NodeView, epoch: u64) -> Option<String> {
    let mut lines = node.lines.iter();
    let main = lines.find(|line| line.reference.line == LineId::Main)?;
    let node_epoch = main.reference.epoch;
    // The machine may have entered this epoch, but it gets no entries if they are addressed to
    // another node id. If it has applied some, or is in a later epoch, it is this node that is out
    // of date.
    let gets_no_entries = node_epoch < epoch || (node_epoch == epoch && main.applied.is_none());
    match node.runs_as.cmp(&node.id) {
        Ordering::Greater if gets_no_entries => Some(format!(
            "runs as node {}, which is not a member of the current main line",
            node.runs_as
        )),
        Ordering::Equal if node.is_fenced && node_epoch < epoch => {
            Some(format!("was fenced under this id in epoch {node_epoch}"))
        }
        Ordering::Greater | Ordering::Equal | Ordering::Less => None,
    }
}

/// Reports a node that runs the main line of another epoch. Its lag cannot be measured.
fn other_epoch(node: &NodeView, own: u64) -> Option<Finding> {
    let mut lines = node.lines.iter();
    let main = lines.find(|line| line.running && line.reference.line == LineId::Main)?;
    let (id, epoch) = (node.id, main.reference.epoch);
    let finding = match epoch.cmp(&own) {
        Ordering::Less if node.runs_as == id => {
            let observed =
                format!("node {id} is still in epoch {epoch}, and gets no entries of epoch {own}");
            let step = Step::wait(
                "wait a minute; if it lasts, check the network to the node, and then follow the runbook",
            );
            Finding::new(Code::NodeLeftBehind, Impact::Attention, observed).step(step)
        }
        Ordering::Greater => {
            let observed = format!(
                "node {id} is in epoch {epoch}, so this view from epoch {own} is out of date"
            );
            let step = Step::wait(format!("use --node {id} until this node has caught up"));
            Finding::new(Code::NodeOutdated, Impact::Attention, observed).step(step)
        }
        Ordering::Less | Ordering::Equal => return None,
    };
    Some(finding.about(&[id]))
}

fn check_lines(views: &[NodeView], epoch: u64, operators: u32, findings: &mut Findings) {
    let messages: Vec<_> = views.iter().map(NodeView::message).collect();
    let mut furthest = 0;
    for node in views {
        let id = node.id;
        let mut add = |code, impact, observed: String, step| {
            findings.add(Finding::new(code, impact, observed).step(step).about(&[id]));
        };
        if let Some(refusal) = &node.refusal {
            let observed = format!("node {id} refuses connections from this node: {refusal}");
            let step = Step::physical(format!("correct that at node {id}"));
            add(Code::NodeNotReady, Impact::Service, observed, step);
        }
        if !node.is_reachable() || node.is_too_old {
            continue;
        }
        if let Some(why) = left_behind(node, epoch) {
            let step = or_replace(Step::command("replace the node", ""), id, operators);
            add(
                Code::NodeLeftBehind,
                Impact::Attention,
                format!("node {id}: its machine {why}"),
                step,
            );
            continue;
        }
        for line in node.lines.iter().filter(|line| !line.is_shadow) {
            let (name, own) = (&line.reference.line, line.reference.epoch);
            let is_main = *name == LineId::Main;
            if is_main && node.is_frozen() {
                continue;
            }
            if !line.running && own < epoch {
                let observed = format!(
                    "node {id}: {name} is stopped in epoch {own} and has not joined epoch {epoch} yet"
                );
                add(
                    Code::NodeBehind,
                    Impact::Attention,
                    observed,
                    Step::wait("wait for it to join"),
                );
            } else if !line.running {
                let step = Step::physical(format!("read the log of node {id}, and restart it"));
                let observed = format!("node {id}: {name} has stopped there");
                add(Code::NodeNotReady, Impact::Service, observed, step);
            }
            let behind = health::lag(&messages, &line.message()).unwrap_or(0);
            furthest = furthest.max(behind);
            if behind > LAG_MAX {
                let observed = format!("node {id}: {name} is {behind} entries behind");
                add(
                    Code::NodeBehind,
                    Impact::Attention,
                    observed,
                    Step::wait("wait for it to catch up"),
                );
            }
        }
    }
    findings.otherwise(
        Code::NodeBehind,
        format!("at most {furthest} entries behind"),
    );
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
pub(super) mod tests {
    use domain::{Digest, Digests};

    use super::*;
    use crate::edge::monitor::views::digest_mismatches_with;

    /// A node that has applied nothing in its epoch.
    fn node(id: u64, runs_as: u64, epoch: u64) -> NodeView {
        let mut view = NodeView::example(id, 0);
        view.runs_as = NodeId(runs_as);
        view.lines[0].reference.epoch = epoch;
        view.lines[0].applied = None;
        view
    }

    fn lines(views: &[NodeView], epoch: u64) -> Vec<Finding> {
        let mut findings = Findings::default();
        check_lines(views, epoch, 2, &mut findings);
        findings.all
    }

    #[track_caller]
    pub(in super::super) fn assert_only(found: &[Finding], impact: Impact, words: &[&str]) {
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].impact, impact, "{found:?}");
        for word in words {
            assert!(found[0].reason().contains(word), "{found:?}");
        }
    }

    #[test]
    fn log_positions_and_digests_of_different_epochs_are_not_compared() {
        let at = |id: u8, epoch, index| {
            let (mut view, full) = (NodeView::example(id.into(), index), Digest([id; 32]));
            view.lines[0].reference.epoch = epoch;
            view.lines[0].digests = Some(Digests {
                account: full,
                full,
            });
            view
        };
        for (epoch, expected) in [(2, 1), (1, 0)] {
            assert_eq!(
                lines(&[at(4, 2, 7), at(5, epoch, 9_000)], 2).len(),
                expected
            );
            let differing =
                digest_mismatches_with(NodeId(4), &[at(4, 2, 7), at(5, epoch, 7)], |_, _| None);
            assert_eq!(differing.len(), expected, "{differing:?}");
        }
    }

    #[test]
    fn both_sides_report_that_a_node_runs_an_earlier_epoch() {
        let views = [node(4, 4, 3), node(6, 6, 1)];
        for (own, advice) in [(3, "wait a minute"), (1, "--node 4")] {
            let found = Vec::from_iter(views.iter().filter_map(|node| other_epoch(node, own)));
            assert_only(&found, Impact::Attention, &[advice]);
        }
    }

    #[test]
    fn stopped_shadow_branch_is_no_finding() {
        for (is_shadow, expected) in [(false, 1), (true, 0)] {
            let mut view = node(4, 4, 1);
            view.lines[0].reference.line = LineId::Branch {
                session: "shadow-1".parse().unwrap(),
                genesis: Digest([7; 32]),
            };
            (view.lines[0].is_shadow, view.lines[0].running) = (is_shadow, false);
            assert_eq!(lines(&[view], 1).len(), expected);
        }
    }

    #[test]
    fn node_that_is_still_fenced_under_its_current_id_must_be_replaced() {
        // The second will wipe its own disk, and the third has not learnt of the promotion yet.
        let mut views = [node(1_001, 1_001, 1), node(1_002, 2, 1), node(6, 6, 1)];
        (views[0].is_fenced, views[1].is_fenced) = (true, true);
        let words = [
            "fenced under this id in epoch 1",
            "node replace 1001 --confirm 1001 --reason",
        ];
        assert_only(&lines(&views, 2), Impact::Attention, &words);
    }

    #[test]
    fn machine_whose_node_id_is_no_longer_a_member_must_be_replaced() {
        // The third will wipe its own disk, and the fourth is in a later epoch.
        let views = [
            node(4, 4, 2),
            node(5, 1_005, 1),
            node(1_006, 6, 1),
            node(1, 1_001, 3),
        ];
        assert_only(
            &lines(&views, 2),
            Impact::Attention,
            &["tidemark node replace 5"],
        );

        let mut views = [node(6, 1_006, 2)];
        assert_only(&lines(&views, 2), Impact::Attention, &["runs as node 1006"]);
        // This machine receives entries, so it is a member. The reporting node is out of date.
        views[0].lines[0].applied = Some(domain::LogId::default());
        assert_eq!(left_behind(&views[0], 2), None);
    }
}
