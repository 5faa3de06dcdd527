//! Builds the messages that explain the status verdict, each with the operator's next step.

use std::cmp::{Ordering, Reverse};

use domain::primitives::id::NodeId;
use domain::topology::promotion::PromotionOrder;
use domain::topology::protection::{Mode, quorum};
use domain::{LineId, State, UnixMs};
use proto::health::{self, LAG_MAX};
use proto::operator::v1::Verdict;

use super::super::session;
use super::{current, node_faults, waiting, witness};
use crate::edge::Edge;
use crate::edge::monitor::halt::{self, Halt};
use crate::edge::monitor::logouts::backlogs;
use crate::edge::monitor::service::{OutageCause, Service};
use crate::edge::monitor::views::{NodeView, current_branch_plan, listed};
use crate::edge::monitor::witness::WitnessView;
use crate::health::{probes, rules};

pub(super) type Reason = (Verdict, String);

/// Collects the messages that explain the status, worst first. An outage of the login service is
/// reported separately, by `current::outage`.
pub(super) fn all(
    edge: &Edge,
    state: &State,
    views: &[NodeView],
    differing: &[String],
    service: &Service,
) -> Vec<Reason> {
    let mut reasons: Vec<Reason> = differing
        .iter()
        .map(|what| {
            let text = format!(
                "digests differ on {what}: the replicas have diverged; change nothing and escalate"
            );
            (Verdict::Error, text)
        })
        .collect();
    let node = edge.node();
    reasons.extend(node_faults::reasons(node.id(), views, node.base_time()));
    check_this_node(edge, &mut reasons);
    check_centres(edge, state, views, &mut reasons);
    check_lines(views, state.header().epoch, &mut reasons);
    if !node.failover().is_stopped_for_promotion() {
        reasons.extend(other_epochs(views, node.main().reference().epoch));
    }
    if state.primary().is_none() {
        let text = "the cluster is not initialised yet: start all of its nodes".to_owned();
        reasons.insert(0, (Verdict::Error, text));
        return reasons;
    }
    let now = edge.now(state);
    check_plan(state, now, &mut reasons);
    reasons.extend(current::notes(edge, state, views));
    check_migration(state, now, &mut reasons);
    check_revocation_lists(edge, state, now, &mut reasons);
    let mail = health::mail_queue(&waiting::mail(edge), crate::convert::time(now).seconds);
    reasons.extend(mail.map(node_faults::reason));
    check_logouts(edge, &mut reasons);
    reasons.extend(session::unplanned::reasons(edge, state));
    check_protection(edge, state, &mut reasons);
    check_witness(edge, state, views, service, &mut reasons);
    reasons.extend(witness::pending_reinstatement(edge, state));
    reasons.extend(super::removals::reasons(state));
    reasons.extend(super::removals::branch_gap(edge));
    reasons.extend(waiting::recoveries(state, now).map(|text| (Verdict::Warning, text)));
    // Removals of access often await review, so this is no warning. `tidemark doctor` warns if they
    // wait too long.
    let reviews = waiting::reviews(state, now);
    reasons.extend(reviews.map(|text| (Verdict::Ok, text)));
    reasons.extend(waiting::witness_change(state, now).map(|text| (Verdict::Ok, text)));
    let mut findings = domain::schedule::calendar::lint_for_cluster(state, state.calendar(), now);
    // Drop this finding, because the calendar check cannot know whether the secondary has opened
    // the session without the primary.
    findings.retain(|finding| finding.code != "SESSION_NOT_OPENED");
    findings.retain(|finding| !finding.is_distant(state.calendar(), now));
    for finding in findings {
        let verdict = match finding.severity {
            domain::schedule::calendar::Severity::Warning => Verdict::Warning,
            domain::schedule::calendar::Severity::Error => Verdict::Error,
        };
        reasons.push((verdict, format!("calendar: {}", finding.what)));
    }
    // Never report OK while this node's readiness probe fails.
    let is_ok = reasons.iter().all(|(verdict, _)| *verdict == Verdict::Ok);
    if let (true, Err(why)) = (is_ok, probes::readiness(edge)) {
        reasons.push((Verdict::Warning, why.to_string()));
    }
    reasons.sort_by_key(|(verdict, _)| Reverse(*verdict as i32));
    reasons
}

fn check_this_node(edge: &Edge, reasons: &mut Vec<Reason>) {
    let node = edge.node();
    let is_frozen = node.failover().standing().releasable().is_some();
    if node.is_disk_hung() {
        reasons.push((Verdict::Error, health::DISK_HUNG.to_owned()));
    } else if let Some(text) = stopped_by_promotion(node) {
        reasons.push((Verdict::Error, text));
    } else if let Some(promoted) = edge.router().superseded()
        && !is_frozen
    {
        let text = format!(
            "node {} was declared dead when {promoted} was promoted: stop it, and bring its \
             machine back with tidemark node add",
            node.id()
        );
        reasons.push((Verdict::Error, text));
    } else if edge.router().is_removed() {
        let text = format!(
            "node {} was removed or replaced, so this status is out of date. A replaced node \
             rejoins by itself. Stop a removed one, and delete it from the profiles",
            node.id()
        );
        reasons.push((Verdict::Error, text));
    } else if !is_frozen && !edge.router().has_leader(&node.main()) {
        let text =
            "the main line has no leader that this node can reach, so writes fail: check the \
             primary's nodes"
                .to_owned();
        reasons.push((Verdict::Error, text));
    }
    if !node.clock_verdict().is_good() {
        let text = "this node's clock differs from its peers' or has not been compared yet, so it does \
             not lead or serve: check time synchronisation";
        reasons.push((Verdict::Error, text.to_owned()));
    }
}

/// Whether this node knows of two conflicting promotions for its current epoch or a later one.
pub(super) fn is_contested(node: &consensus::Node) -> bool {
    let epoch = node.main().reference().epoch;
    node.failover().standing().is_contested(epoch)
}

/// Describes why a promotion has stopped this node's main line. A node that is only frozen in
/// preparation for a promotion is reported by `node_faults`.
fn stopped_by_promotion(node: &consensus::Node) -> Option<String> {
    let (standing, id) = (node.failover().standing(), node.id());
    let epoch = node.main().reference().epoch;
    if let (Some(known), Some(other), true) = (
        &standing.accepted,
        &standing.conflicting,
        standing.is_contested(epoch),
    ) {
        let describe = |order: &PromotionOrder| {
            let voters: Vec<NodeId> = order.terms.voters.keys().copied().collect();
            format!("{} with node {}", order.terms.centre, listed(&voters))
        };
        return Some(format!(
            "node {id} has stopped: there are two promotion orders for epoch {}: {} (accepted \
             here) and {}. Escalate, choose the one to keep, and run tidemark centre promote --to \
             CENTRE --node NODE there; see docs/runbooks/promotion.md",
            other.terms.epoch,
            describe(known),
            describe(other)
        ));
    }
    if !standing.stops(epoch) {
        return None;
    }
    match standing.accepted {
        Some(accepted) if accepted.terms.epoch >= standing.sealed.map_or(0, |seal| seal.epoch) => {
            let is_apart = standing.apart >= accepted.terms.epoch;
            let (centre, epoch) = (accepted.terms.centre, accepted.terms.epoch);
            let next = match is_apart {
                true => {
                    ", from a line that this node does not have: use tidemark node replace or \
                     tidemark node add"
                }
                false => "",
            };
            Some(format!(
                "node {id} has stopped: {centre} was promoted, in epoch {epoch}{next}"
            ))
        }
        Some(_) | None => None,
    }
}

/// Reports unreachable nodes. The verdict is an error if a line has lost its quorum.
fn check_centres(edge: &Edge, state: &State, views: &[NodeView], reasons: &mut Vec<Reason>) {
    let centres = edge.node().centres();
    let branch_at = current_branch_plan(state).map(|plan| &plan.session.centre);
    for centre in centres.all() {
        let unreachable: Vec<NodeId> = views
            .iter()
            .filter(|node| node.centre == centre.name && !node.is_reachable())
            .map(|node| node.id)
            .collect();
        if unreachable.is_empty() {
            continue;
        }
        let votes = centre.name == centres.primary.name || branch_at == Some(&centre.name);
        let lost = unreachable.len() + quorum(centre.nodes.len()) > centre.nodes.len();
        let verdict = if votes && lost {
            Verdict::Error
        } else {
            Verdict::Warning
        };
        let text = format!(
            "node {} of {} cannot be reached from node {}{}",
            listed(&unreachable),
            centre.name,
            edge.node().id(),
            if votes && lost {
                ", so that centre has no quorum"
            } else {
                ""
            }
        );
        reasons.push((verdict, text));
    }
}

/// Explains why a machine cannot join this epoch's main line without an operator. This happens if
/// the old primary gave it a new node id, and the promotion lost that change. A machine wipes its
/// disk and rejoins only when it is given an id greater than its own.
fn left_behind(node: &NodeView, epoch: u64) -> Option<String> {
    let main = node
        .lines
        .iter()
        .find(|line| line.reference.line == LineId::Main)?;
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

/// Reports nodes that run the main line of another epoch. Their lag cannot be measured.
fn other_epochs(views: &[NodeView], own: u64) -> impl Iterator<Item = Reason> {
    views.iter().filter(|node| node.is_reachable()).filter_map(move |node| {
        let main = node.lines.iter().find(|line| line.running && line.reference.line == LineId::Main)?;
        let (id, epoch) = (node.id, main.reference.epoch);
        let text = match epoch.cmp(&own) {
            Ordering::Less if node.runs_as == id => format!(
                "node {id} is still in epoch {epoch}, and gets no entries of epoch {own}: the \
                 leader's log has the cause. If this lasts, run tidemark node replace {id}"
            ),
            Ordering::Greater => format!(
                "node {id} is in epoch {epoch}, so this view from epoch {own} is out of date: run \
                 tidemark status --node {id}"
            ),
            Ordering::Less | Ordering::Equal => return None,
        };
        Some((Verdict::Warning, text))
    })
}

fn check_lines(views: &[NodeView], epoch: u64, reasons: &mut Vec<Reason>) {
    let messages: Vec<_> = views.iter().map(NodeView::message).collect();
    for node in views {
        if let Some(refusal) = &node.refusal {
            let text = format!(
                "node {} refuses connections from this node: {refusal}",
                node.id
            );
            reasons.push((Verdict::Error, text));
        }
    }
    for node in views.iter().filter(|node| node.is_reachable()) {
        if let Some(why) = left_behind(node, epoch) {
            let id = node.id;
            let text = format!("node {id}: its machine {why}: tidemark node replace {id}");
            reasons.push((Verdict::Warning, text));
            continue;
        }
        for line in node.lines.iter().filter(|line| !line.is_shadow) {
            let name = &line.reference.line;
            let is_main = *name == LineId::Main;
            if is_main && node.is_frozen() {
                continue;
            }
            if !line.running && line.reference.epoch < epoch {
                let text = format!(
                    "node {}: {name} is stopped in epoch {} and has not joined epoch {epoch} yet",
                    node.id, line.reference.epoch
                );
                reasons.push((Verdict::Warning, text));
            } else if !line.running {
                let mut text = format!("node {}: {name} has stopped there; see its log", node.id);
                if is_main && node.frozen.is_none() && !node.is_fenced {
                    text.push_str(&format!(
                        "; if it is frozen: tidemark centre release --centre {}",
                        node.centre
                    ));
                }
                reasons.push((Verdict::Error, text));
            }
            let behind = health::lag(&messages, &line.message()).unwrap_or(0);
            if behind > LAG_MAX {
                let text = format!("node {}: {name} is {behind} entries behind", node.id);
                reasons.push((Verdict::Warning, text));
            }
        }
    }
}

/// Reports a branch that cannot start because an earlier one has not ended, or whose rollover is
/// overdue.
fn check_plan(state: &State, now: UnixMs, reasons: &mut Vec<Reason>) {
    let Some(plan) = current_branch_plan(state) else {
        return;
    };
    let id = &plan.session.id;
    if let Some(first) = state.active_branch().filter(|first| *first != id) {
        let text = format!(
            "{id} cannot begin before {first} has ended: tidemark session rollover {first}"
        );
        reasons.push((Verdict::Error, text));
        return;
    }
    if rules::is_rollover_overdue(plan, state, now) {
        let text = format!(
            "the rollover of {id} is overdue: run tidemark session rollover {id} to see what \
             blocks it"
        );
        reasons.push((Verdict::Error, text));
    }
}

/// Reports the clients that do not confirm their back-channel logouts.
fn check_logouts(edge: &Edge, reasons: &mut Vec<Reason>) {
    for (client, backlog) in backlogs(edge) {
        let verdict = rules::logout_wait(backlog.wait_ms);
        if verdict != Verdict::Ok {
            let text = format!(
                "application {client} has not confirmed {} for up to {} s, so people may still be \
                 logged in there: the leader's log has the cause; check the URI in tidemark \
                 application show {client}",
                evidence::counted(backlog.count, "back-channel logout"),
                backlog.wait_ms / 1_000
            );
            reasons.push((verdict, text));
        }
    }
}

/// Reports that the secondary is not acknowledging writes.
fn check_protection(edge: &Edge, state: &State, reasons: &mut Vec<Reason>) {
    let Some(since) = edge.node().monitor().degraded_since() else {
        return;
    };
    let text = match state.policy().protection {
        Mode::Sync | Mode::Strict => format!(
            "degraded since {since}: replication is asynchronous, so new writes are lost if the \
             primary fails; restore or reinstate the secondary's nodes"
        ),
        Mode::Async => {
            format!("the secondary has acknowledged no writes since {since}: check its nodes")
        }
    };
    reasons.push((Verdict::Warning, text));
}

fn check_witness(
    edge: &Edge,
    state: &State,
    views: &[NodeView],
    service: &Service,
    reasons: &mut Vec<Reason>,
) {
    if edge.router().superseded().is_some() {
        return;
    }
    if let Some(promoted) = halt::replaced_by(edge) {
        reasons.push(witness::replaced(edge, &promoted));
        return;
    }
    // While a session is due, the outage has this text.
    if !matches!(service, Service::Down(_, OutageCause::Halted(_)))
        && let Some(halt) = Halt::assess(edge, views)
    {
        let (text, runbook) = witness::halted(state, halt);
        reasons.push((
            Verdict::Error,
            format!("{text}; see docs/runbooks/{runbook}"),
        ));
    }
    if let Some(view) = WitnessView::new(edge, state, views) {
        reasons.extend(witness::reasons(state, &view));
    }
}

/// Warns if the go-live date, on which smartcard login should end, has come without approval.
fn check_migration(state: &State, now: UnixMs, reasons: &mut Vec<Reason>) {
    if let Some(date) = state.migration().unapproved(now, &state.calendar().zone) {
        let text = format!(
            "go-live was planned for {} but is not approved, so smartcards still work: postpone \
             or withdraw it with tidemark method go-live",
            date.long()
        );
        reasons.push((Verdict::Warning, text));
    }
}

/// Reports overdue or missing revocation lists, but only for the card issuers that this node
/// trusts. Cards from other issuers are refused anyway.
fn check_revocation_lists(edge: &Edge, state: &State, now: UnixMs, reasons: &mut Vec<Reason>) {
    let (anchors, policy) = (edge.parts().anchors.get(), state.policy());
    let trusted = state.revocations().filter(|list| anchors.trusts(list));
    for list in trusted.filter(|list| list.next_update <= now && !list.is_superseded(state, now)) {
        let text = format!(
            "the next revocation list of {} was due at {}: its smartcards are refused from {} on; \
             set a newer one with tidemark revocation set",
            list.title(),
            list.next_update,
            domain::auth::revocation::ListSet::stored(state).covered_until(list, policy, now)
        );
        reasons.push((Verdict::Warning, text));
    }
    if !policy.revocation_list_required {
        return;
    }
    let anchors = anchors.issuers().iter();
    for anchor in anchors.filter(|anchor| state.revocation_list(&anchor.id).is_none()) {
        let text = format!(
            "no revocation list of {anchor} is installed, so its smartcards are refused: run \
             tidemark revocation set"
        );
        reasons.push((Verdict::Error, text));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::{CentreName, ClusterId, Digest, Digests, LineRef, LogId};
    use proto::operator::v1 as operator;

    use super::*;
    use crate::edge::monitor::views::{LineView, digest_mismatches_with};

    fn node(id: u64, runs_as: u64, epoch: u64) -> NodeView {
        let west = CentreName::parse("west").unwrap();
        NodeView {
            runs_as: NodeId(runs_as),
            last_contact_ms: Some(0),
            lines: vec![LineView {
                reference: LineRef {
                    cluster: ClusterId([7; 16]),
                    epoch,
                    line: LineId::Main,
                },
                applied: None,
                digests: None,
                leader: None,
                role: operator::LineRole::Follower,
                running: true,
                last_index: 0,
                voters: Vec::new(),
                clock_ahead_ms: None,
                is_shadow: false,
            }],
            ..NodeView::without_report(NodeId(id), &west)
        }
    }

    #[test]
    fn status_does_not_compare_log_positions_or_digests_of_nodes_in_different_epochs() {
        let at = |id: u8, epoch, index| {
            let mut view = node(id.into(), id.into(), epoch);
            view.lines[0].applied = Some(LogId {
                index,
                ..LogId::default()
            });
            let full = Digest([id; 32]);
            view.lines[0].digests = Some(Digests {
                account: full,
                full,
            });
            view
        };
        for (epoch, expected) in [(2, 1), (1, 0)] {
            let mut reasons = Vec::new();
            check_lines(&[at(4, 2, 7), at(5, epoch, 9_000)], 2, &mut reasons);
            assert_eq!(reasons.len(), expected, "{reasons:?}");
            let differing =
                digest_mismatches_with(NodeId(4), &[at(4, 2, 7), at(5, epoch, 7)], |_, _| None);
            assert_eq!(differing.len(), expected, "{differing:?}");
        }
    }

    #[test]
    fn status_warns_on_both_sides_while_a_node_runs_an_earlier_epoch() {
        let views = [node(4, 4, 3), node(6, 6, 1)];
        for (own, advice) in [(3, "node replace 6"), (1, "status --node 4")] {
            let reasons = Vec::from_iter(other_epochs(&views, own));
            let [(Verdict::Warning, text)] = reasons.as_slice() else {
                panic!("{reasons:?}");
            };
            assert!(text.ends_with(advice), "{text}");
        }
    }

    #[test]
    fn a_stopped_or_ahead_shadow_branch_is_no_reason() {
        for (is_shadow, expected) in [(false, 2), (true, 0)] {
            let mut views = [node(4, 4, 1), node(5, 5, 1)];
            for view in &mut views {
                view.lines[0].reference.line = LineId::Branch {
                    session: "shadow-1".parse().unwrap(),
                    genesis: Digest([7; 32]),
                };
                view.lines[0].is_shadow = is_shadow;
            }
            views[0].lines[0].running = false;
            views[1].lines[0].clock_ahead_ms = Some(60_000);
            let mut reasons = node_faults::reasons(NodeId(4), &views, UnixMs(0));
            check_lines(&views, 1, &mut reasons);
            assert_eq!(reasons.len(), expected, "{reasons:?}");
        }
    }

    #[test]
    fn status_advises_replacing_a_node_that_is_still_fenced_under_its_current_id() {
        let fenced = |views| NodeView {
            is_fenced: true,
            ..views
        };
        // Only the first node needs advice. The second will wipe its own disk, and the third has
        // not learnt of the promotion yet.
        let views = [
            fenced(node(1_001, 1_001, 1)),
            fenced(node(1_002, 2, 1)),
            node(6, 6, 1),
        ];
        let mut reasons = Vec::new();
        check_lines(&views, 2, &mut reasons);
        let text = "node 1001: its machine was fenced under this id in epoch 1: \
                    tidemark node replace 1001";
        assert_eq!(reasons, [(Verdict::Warning, text.to_owned())]);
    }

    #[test]
    fn status_advises_replacing_a_node_again_if_a_promotion_lost_its_replacement() {
        let mut views = [node(6, 1_006, 2)];
        let mut reasons = Vec::new();
        check_lines(&views, 2, &mut reasons);
        let text = "node 6: its machine runs as node 1006, which is not a member of the current \
                    main line: tidemark node replace 6";
        assert_eq!(reasons, [(Verdict::Warning, text.to_owned())]);

        // This machine receives entries, so it is a member. The reporting node is merely out of
        // date.
        views[0].lines[0].applied = Some(LogId::default());
        assert_eq!(left_behind(&views[0], 2), None);
    }

    #[test]
    fn status_gives_the_replace_command_for_a_machine_whose_node_id_is_no_longer_a_member() {
        // Only the second node needs advice. The third will wipe its own disk, and the fourth is in
        // a later epoch.
        let views = [
            node(4, 4, 2),
            node(5, 1_005, 1),
            node(1_006, 6, 1),
            node(1, 1_001, 3),
        ];
        let mut reasons = Vec::new();
        check_lines(&views, 2, &mut reasons);
        let [(Verdict::Warning, text)] = reasons.as_slice() else {
            panic!("{reasons:?}");
        };
        assert!(text.ends_with("tidemark node replace 5"), "{text}");
    }
}
