//! Checks what protects the data against the loss of a centre: replication, the witness, and the
//! return of an old primary.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use consensus::cluster::failover::witness::OTHER_KEY;
use domain::topology::protection::Mode;
use domain::topology::witness::{self, Blocker, WitnessMode, reinstatement};
use domain::{CentreName, NodeId};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::outage::{release, start_secondary};
use super::parts::witness_runs;
use super::survey::Survey;
use crate::edge::monitor::views::{NodeView, listed};
use crate::edge::monitor::witness::{Obstacle, WitnessView, awaits_reinstatement};
use crate::failover::membership::{ReturningProblem, returning_problem};

const UNPROTECTED: &str = "the data is not protected";
const NO_TAKEOVER: &str = "the loss of the primary would need operators";

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    replication(survey, findings);
    if survey.superseded.is_some() {
        return;
    }
    findings.all.extend(old_primary(survey));
    if let Some(view) = &survey.witness {
        check_witness(survey, view, findings);
    }
}

fn replication(survey: &Survey<'_>, findings: &mut Findings) {
    let (state, primary) = (survey.state, survey.primary());
    let Some(secondary) = survey.secondary() else {
        let observed = format!(
            "none: {primary} is the only centre; if it is lost, only a backup can restore it"
        );
        findings.otherwise(Code::ReplicationDegraded, observed);
        return;
    };
    let (mode, record) = (state.policy().protection, state.header().protection);
    if let Some(since) = survey.degraded_since() {
        let observed = match mode {
            Mode::Sync | Mode::Strict => format!(
                "degraded since {since}: replication is asynchronous, so new writes are lost if \
                 the primary fails"
            ),
            Mode::Async => format!("the secondary has acknowledged no writes since {since}"),
        };
        let step = if survey.reaches(secondary) {
            format!(
                "wait for {secondary} to catch up; if it does not, repair the network from {primary} to it"
            )
        } else if survey.is_cut_off(secondary) {
            "wait: replication resumes by itself once the link works".to_owned()
        } else if survey.members(secondary).is_empty() {
            format!("wait: replication resumes by itself once {secondary} is reinstated")
        } else {
            format!("wait: replication resumes by itself once {secondary} is back")
        };
        let finding = Finding::new(Code::ReplicationDegraded, Impact::Attention, observed);
        findings.add(
            finding
                .effect(UNPROTECTED)
                .since(Some(since))
                .step(Step::wait(step)),
        );
    } else if mode == Mode::Async {
        let observed = "async: writes are acknowledged before they reach the secondary";
        let step = Step::physical("if this is unintended, set protection = \"sync\" in the policy");
        findings.add(Finding::upkeep(Code::ReplicationAsync, Impact::Note, observed).step(step));
    }
    let name = if mode == Mode::Strict {
        "strict"
    } else {
        "sync"
    };
    let observed = match record.degraded_count {
        0 => format!("{name}, never degraded"),
        count => format!(
            "{name}, degraded {}, for {} s in total",
            evidence::counted(count, "time"),
            record.degraded_ms_at(survey.now) / 1_000
        ),
    };
    findings.otherwise(Code::ReplicationDegraded, observed);
}

/// The state of a replaced primary that is not reinstated yet.
pub(super) enum OldPrimary {
    /// Most of its nodes have not returned.
    Away,
    /// Most of its nodes run, but this node cannot reach them.
    CutOff,
    /// Most of its nodes call this node, which has not yet seen that they are fenced.
    Calling,
    /// It is back, and the leader reinstates it in this many seconds.
    Rejoining(u64),
    /// It is back, and operators must reinstate it, for this reason if an order should have.
    AwaitsOperators(Option<String>),
    /// It is back, but one of its nodes has this problem.
    Unfit(ReturningProblem),
}

/// Returns the replaced primary and its state, until it has nodes again.
pub(super) fn returning<'a>(survey: &Survey<'a>) -> Option<(&'a CentreName, OldPrimary)> {
    let (state, node) = (survey.state, survey.edge.node());
    state.promotion_order()?;
    let name = &reinstatement::awaited(state)?.name;
    let Some(back) = node.monitor().old_primary_back_since() else {
        let retired = state.centres()?.retired.keys();
        let slots = BTreeSet::from_iter(retired.map(|id| id.slot()));
        let is_vacant = |slot: &NodeId| survey.views.iter().all(|node| node.id.slot() != *slot);
        let slots = Vec::from_iter(slots.into_iter().filter(is_vacant));
        let most = |test: &dyn Fn(NodeId) -> bool| {
            slots.iter().filter(|slot| test(**slot)).count() > slots.len() / 2
        };
        let stage = if most(&|slot| survey.signs.calling.contains(&slot)) {
            OldPrimary::Calling
        } else if most(&|slot| survey.signs.runs(slot)) {
            OldPrimary::CutOff
        } else {
            OldPrimary::Away
        };
        return Some((name, stage));
    };
    let mut retired = state.centres()?.retired.keys();
    if let Some(problem) = retired.find_map(|id| returning_problem(node, state, *id)) {
        return Some((name, OldPrimary::Unfit(problem)));
    }
    let stage = match reinstatement::authority(state, survey.now) {
        Ok(_) => {
            let left_ms = back.plus(reinstatement::STEADY_MS).since(node.time());
            OldPrimary::Rejoining(left_ms.div_ceil(1_000))
        }
        Err(obstacle) => {
            OldPrimary::AwaitsOperators(witness::is_unattended(state).then(|| obstacle.to_string()))
        }
    };
    Some((name, stage))
}

fn old_primary(survey: &Survey<'_>) -> Option<Finding> {
    let (state, primary, own) = (survey.state, survey.primary(), survey.own_id());
    let (old, stage) = returning(survey)?;
    let before_return = |news: &str, step: String| {
        let step = match reinstatement::authority(state, survey.now) {
            Ok(_) => format!(
                "{step}. They are wiped and reinstated a minute after they return, unless you \
                 first run tidemark centre reinstate --centre {old} --pause --reason \
                 \"keep the disks\""
            ),
            Err(why) if witness::is_unattended(state) => {
                format!("{step}. They are not reinstated automatically, because {why}")
            }
            Err(_) => step,
        };
        (news.to_owned(), Step::physical(step))
    };
    let (news, step) = match stage {
        OldPrimary::Away => before_return(
            "has not returned",
            format!(
                "start the nodes of {old}, and check their disk space and logs if they do not \
                 stay up; if they are destroyed, follow docs/runbooks/rebuild.md"
            ),
        ),
        OldPrimary::CutOff => before_return(
            "is cut off",
            format!("the nodes of {old} run; repair the link between {old} and {primary}"),
        ),
        OldPrimary::Calling => before_return(
            "runs, but is not back yet",
            format!(
                "the nodes of {old} run; if this lasts, repair the network from {primary} to \
                 {old}, or follow docs/runbooks/rebuild.md if they have lost their disks"
            ),
        ),
        OldPrimary::Rejoining(0) => {
            let step = "wait while it is reinstated; if that lasts, the leader's log has the cause";
            ("is back".to_owned(), Step::wait(step))
        }
        OldPrimary::Rejoining(seconds) => {
            let step = format!("wait: it is wiped and reinstated in {seconds} s");
            ("is back".to_owned(), Step::wait(step))
        }
        OldPrimary::AwaitsOperators(obstacle) => {
            let because =
                obstacle.map(|why| format!(", but is not reinstated automatically, because {why}"));
            let command = format!("centre reinstate --centre {old} --node {own} --confirm {old}");
            let step = Step::command(format!("wipe {old}, and add it as the secondary"), &command)
                .reason(format!("{old} is back"))
                .by_operators(survey.operators())
                .check_first(format!(
                    "nobody needs the disks of {old} for an investigation"
                ));
            (format!("is back{}", because.unwrap_or_default()), step)
        }
        OldPrimary::Unfit(problem) => (
            format!("cannot be reinstated yet, because {}", problem.cause),
            Step::physical(problem.step),
        ),
    };
    let (code, how) = if awaits_reinstatement(state) {
        (Code::PromotedAutomatically, "under the standing order")
    } else {
        (Code::ReinstatementPending, "by operators")
    };
    let observed = format!("{primary} was promoted {how}, and {old} {news}");
    let finding = Finding::new(code, Impact::Attention, observed).effect(UNPROTECTED);
    Some(finding.since(survey.degraded_since()).step(step))
}

fn check_witness(survey: &Survey<'_>, view: &WitnessView<'_>, findings: &mut Findings) {
    let (state, primary) = (survey.state, survey.primary());
    let (Some(witnessing), Some(secondary)) = (state.witness(), survey.secondary()) else {
        return;
    };
    let settings = witnessing.settings();
    let effect = match (survey.has_witness(primary), survey.has_witness(secondary)) {
        (true, true) => "this alone does not affect people yet",
        (true, false) => NO_TAKEOVER,
        (false, true) => "the primary would stop if it lost the secondary",
        (false, false) => "the loss of either centre would need operators",
    };
    let unusable = unusable_witness(view.nodes).into_iter();
    findings
        .all
        .extend(unusable.map(|finding| finding.effect(effect)));
    let users =
        (view.nodes.iter()).filter(|node| node.is_reachable() && node.witness_problem.is_some());
    let users: Vec<NodeId> = users.map(|node| node.id).collect();
    let observed = format!(
        "node {} can use the witness at {}",
        listed(&users),
        settings.address
    );
    if !users.is_empty() {
        findings.otherwise(Code::WitnessUnusable, observed);
    }
    findings
        .all
        .extend(shared_host(&settings.address, view.nodes));
    if view.is_claimed() {
        let observed = format!(
            "{secondary} holds the witness's grant to promote, so {primary} cannot degrade"
        );
        findings.add(
            Finding::new(Code::NodeFrozen, Impact::Attention, observed).step(release(secondary)),
        );
    }
    if witnessing.is_overridden {
        let observed =
            "operators overrode the witness, which may still grant a promotion that loses writes";
        let step = if survey.reaches(secondary) && unusable_witness(view.nodes).is_empty() {
            Step::wait(format!(
                "wait until {secondary} has caught up, and do not promote it"
            ))
        } else if survey.reaches(secondary) {
            Step::physical(format!("start the witness, and do not promote {secondary}"))
        } else {
            Step::physical(start_secondary(survey, secondary))
        };
        let finding = Finding::new(Code::WitnessOverridden, Impact::Attention, observed);
        findings.add(finding.effect(UNPROTECTED).step(step));
    }
    findings
        .all
        .extend(automatic_promotion_off(view, survey.operators()));
    if let Some(order) = witness::standing_order(state) {
        if !settings.unattended {
            let observed = "the standing order covers neither a disaster in a drill or a \
                            switchover, nor reinstatement";
            let finding = Finding::upkeep(Code::AutomaticPromotionOff, Impact::Attention, observed);
            findings.add(finding.step(sign_order(survey.operators())));
        } else if !settings.protects_drills {
            let observed = "the standing order does not let the primary skip an unapproved drill, \
                            or resume early if the secondary is lost in one";
            let finding = Finding::upkeep(Code::AutomaticPromotionOff, Impact::Note, observed);
            findings.add(finding.step(sign_order(survey.operators())));
        }
        let signers: Vec<String> = order.by.keys().map(ToString::to_string).collect();
        findings.otherwise(
            Code::AutomaticPromotionOff,
            format!("signed by {}", signers.join(", ")),
        );
    }
}

/// Whether this problem shows a witness without its data or key. Peers report it only as text.
pub(super) fn must_be_replaced(problem: &str) -> bool {
    problem.contains(&witness::Refusal::WentBack.to_string()) || problem.contains(OTHER_KEY)
}

/// One finding for each reason why reachable nodes cannot use the witness.
pub(super) fn unusable_witness(views: &[NodeView]) -> Vec<Finding> {
    let mut by_problem: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in views
        .iter()
        .filter(|node| node.is_reachable() && node.lacks_witness())
    {
        let problem = node.witness_problem.as_deref().unwrap_or_default();
        by_problem.entry(problem).or_default().push(node.id);
    }
    let describe = |(problem, ids): (&str, Vec<NodeId>)| {
        let observed = format!("node {} cannot use the witness ({problem})", listed(&ids));
        let finding = Finding::new(Code::WitnessUnusable, Impact::Attention, observed).about(&ids);
        if must_be_replaced(problem) {
            let step = "the witness has lost its data or its key: set up a new one, and name it in tidemark witness replace";
            return finding
                .step(Step::physical(step))
                .runbook(Code::WitnessMisplaced.runbook());
        }
        if problem.contains(&witness::Refusal::NotMember.to_string()) {
            let step = "wait a minute while the witness learns of new nodes; if it lasts, follow \
                        the runbook";
            return finding.step(Step::wait(step));
        }
        let step = if witness_runs(views) {
            format!(
                "the witness runs; repair the network to it from node {}",
                listed(&ids)
            )
        } else {
            "start the witness on its own data folder, or repair the network to it; if its disk \
             is lost, do not start it, but set up a new one for tidemark witness replace"
                .to_owned()
        };
        finding.step(Step::physical(step))
    };
    by_problem.into_iter().map(describe).collect()
}

fn sign_order(operators: u32) -> Step {
    Step::command("sign a new standing order", "witness mode automatic")
        .reason("a new standing order")
        .by_operators(operators)
}

fn automatic_promotion_off(view: &WitnessView<'_>, operators: u32) -> Option<Finding> {
    let obstacle = view
        .obstacle()
        .filter(|_| view.mode == WitnessMode::Automatic)?;
    let (impact, step) = match obstacle {
        Obstacle::Unknown => return None,
        // Each tenure begins out of sync for a moment. If that lasts, another finding has the cause.
        Obstacle::NotInSync | Obstacle::Blocked(Blocker::Drill | Blocker::Switchover) => {
            (Impact::Note, None)
        }
        Obstacle::NoStandingOrder => (Impact::Attention, Some(sign_order(operators))),
        Obstacle::Blocked(_) | Obstacle::TooFewNodes | Obstacle::Unsupported => (
            Impact::Attention,
            Some(Step::wait("it resumes by itself once all three sites work")),
        ),
    };
    let observed = format!("automatic promotion is off: {obstacle}");
    let mut finding =
        Finding::new(Code::AutomaticPromotionOff, impact, observed).effect(NO_TAKEOVER);
    finding.next = step;
    Some(finding)
}

fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn is_loopback(address: &str) -> bool {
    let host = host(address);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Compares the addresses as they are written. A cluster on loopback is a trial, and is exempt.
fn shared_host(address: &str, nodes: &[NodeView]) -> Option<Finding> {
    if nodes.iter().all(|node| is_loopback(&node.address)) {
        return None;
    }
    let shares = |node: &&NodeView| host(&node.address).eq_ignore_ascii_case(host(address));
    let observed = match nodes.iter().find(shares) {
        Some(node) => format!(
            "the witness shares a host with node {}, so it is lost together with {}",
            node.id, node.centre
        ),
        None if is_loopback(address) => {
            format!("the witness has the loopback address {address}, but the nodes do not")
        }
        None => return None,
    };
    let step = Step::physical("move the witness to a third site");
    Some(Finding::upkeep(Code::WitnessMisplaced, Impact::Attention, observed).step(step))
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn automatic_promotion_that_is_off_is_a_warning_unless_it_is_planned() {
        let nodes = WitnessView::example_nodes();
        let impact = |change: fn(&mut WitnessView<'_>)| {
            let mut view = WitnessView::example(&nodes, None);
            change(&mut view);
            automatic_promotion_off(&view, 2).map(|finding| finding.impact)
        };
        let (note, warning) = (Some(Impact::Note), Some(Impact::Attention));
        assert_eq!(impact(|_| {}), None);
        assert_eq!(impact(|view| view.blocker = Some(Blocker::Drill)), note);
        assert_eq!(impact(|view| view.tenure.generation += 1), note);
        assert_eq!(impact(|view| view.has_standing_order = false), warning);
        assert_eq!(
            impact(|view| view.blocker = Some(Blocker::Degraded)),
            warning
        );
    }

    #[test]
    fn witness_that_went_back_must_be_replaced_and_an_unreachable_one_restored() {
        let mut nodes = WitnessView::example_nodes();
        let went_back = witness::Refusal::WentBack.to_string();
        for (node, problem) in nodes
            .iter_mut()
            .zip(["timed out", "timed out", went_back.as_str()])
        {
            node.witness_problem = Some(problem.to_owned());
        }
        let found: Vec<String> = unusable_witness(&nodes)
            .iter()
            .map(Finding::reason)
            .collect();
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("tidemark witness replace"), "{found:?}");
        assert!(found[1].contains("node 1, 2 cannot use"), "{found:?}");
    }

    #[test]
    fn witness_on_a_nodes_host_is_reported_except_on_loopback() {
        for (witness, peer, is_reported) in [
            ("10.3.0.1:7450", "10.1.0.1:7446", false),
            ("10.1.0.1:7450", "10.1.0.1:7446", true),
            ("EAST-1:7450", "east-1:7446", true),
            ("[::1]:7450", "10.1.0.1:7446", true),
            ("127.0.0.1:7450", "127.0.0.1:7446", false),
        ] {
            let mut node = NodeView::example(1, 9);
            peer.clone_into(&mut node.address);
            assert_eq!(
                shared_host(witness, &[node]).is_some(),
                is_reported,
                "{witness}"
            );
        }
    }
}
