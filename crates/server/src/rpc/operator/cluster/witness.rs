//! Builds the witness's part of the status: its message, its reasons, and the next steps when a
//! centre is lost.

use domain::topology::witness::{self, Blocker, Grant, WitnessMode, reinstatement};
use domain::{CentreName, State};
use proto::health;
use proto::operator::v1::{self as operator, Verdict, WitnessGrant};

use super::node_faults;
use super::reasons::Reason;
use crate::convert;
use crate::edge::Edge;
use crate::edge::monitor::halt::Halt;
use crate::edge::monitor::views::NodeView;
use crate::edge::monitor::witness::{Obstacle, WitnessView, awaits_reinstatement};
use crate::failover::membership::returning_problem;

pub(super) const STRICT_OUTAGE: &str = "strict replication refuses every login without the \
    secondary: restore the nodes that tidemark doctor reports";

pub(super) fn message(
    edge: &Edge,
    state: &State,
    view: &WitnessView<'_>,
) -> Option<operator::WitnessStatus> {
    let witnessing = state.witness()?;
    let grant = match view.current_record().map(|record| record.grant) {
        None => WitnessGrant::Unspecified,
        Some(None) => WitnessGrant::None,
        Some(Some(Grant::Degrade)) => WitnessGrant::Degrade,
        Some(Some(Grant::Promote)) => WitnessGrant::Promote,
    };
    let own = view.nodes.iter().find(|node| node.id == edge.node().id());
    let problem = own.and_then(|own| own.witness_problem.clone());
    let logged = || witnessing.ledger.seen();
    let order = witness::standing_order(state).into_iter();
    let signers = order.flat_map(|order| order.by.into_keys());
    let obstacle = view.obstacle().map(|obstacle| obstacle.to_string());
    Some(operator::WitnessStatus {
        settings: Some(convert::witness::settings(witnessing.settings())),
        problem: problem.unwrap_or_default(),
        grant: grant.into(),
        sequence: (view.record.as_ref()).map_or_else(logged, |record| record.sequence),
        standing_order_signers: signers.map(|signer| signer.to_string()).collect(),
        automatic_blocker: obstacle.unwrap_or_default(),
        overridden: witnessing.is_overridden,
        observed_time: witnessing.would_have_promoted.map(convert::time),
    })
}

fn secondary(state: &State) -> &str {
    let centre = state.centres().and_then(|both| both.secondary.as_ref());
    centre.map_or("the secondary", |centre| centre.name.as_str())
}

/// Reports that the witness knows of a promotion that this node lacks.
pub(super) fn replaced(edge: &Edge, promoted: &CentreName) -> Reason {
    let next = match edge.router().is_here(promoted) {
        true => "this node has not joined its main line yet: use another of its nodes",
        false => {
            "this centre is no longer the primary: repair the link between the centres, and \
             reinstate it; see docs/runbooks/witness.md#after-an-automatic-promotion"
        }
    };
    let text = format!("the witness reports that {promoted} was promoted, and {next}");
    (Verdict::Error, text)
}

pub(super) fn reasons(state: &State, view: &WitnessView<'_>) -> Vec<Reason> {
    let (primary, secondary) = (&view.tenure.primary, secondary(state));
    let messages: Vec<_> = view.nodes.iter().map(NodeView::message).collect();
    let faults = health::witness_faults(&messages).into_iter();
    let mut reasons: Vec<Reason> = faults.map(node_faults::reason).collect();
    let mut warn = |text: String| reasons.push((Verdict::Warning, text));
    if view.is_claimed() {
        warn(format!(
            "{secondary} holds the witness's grant to promote, so {primary} cannot degrade: if no \
             promotion is in progress, run tidemark centre release --centre {secondary}"
        ));
    }
    if state.witness().is_some_and(|witness| witness.is_overridden) {
        warn(format!(
            "WITNESS_OVERRIDDEN: operators overrode the witness, which may still grant a promotion \
             that loses writes: do not promote {secondary} until it and the witness are back"
        ));
    }
    if awaits_reinstatement(state) && !witness::is_unattended(state) {
        warn(format!(
            "PROMOTED_AUTOMATICALLY: {primary} was promoted under the standing order, without data \
             loss: once {secondary} is repaired, run tidemark centre reinstate --centre \
             {secondary}; see docs/runbooks/witness.md#after-an-automatic-promotion"
        ));
    }
    reasons.extend(automatic_promotion_off(view));
    reasons
}

/// Under an unattended order, reports what the old primary's reinstatement waits for.
pub(super) fn pending_reinstatement(edge: &Edge, state: &State) -> Option<Reason> {
    let old = &reinstatement::awaited(state)
        .filter(|_| witness::is_unattended(state))?
        .name;
    let mut retired = state.centres()?.retired.keys();
    let problem = retired.find_map(|id| returning_problem(edge.node(), state, *id));
    let next = match (reinstatement::authority(state, edge.now(state)), problem) {
        (Err(obstacle), _) => format!(
            "{old} is not reinstated automatically, because {obstacle}; two operators run tidemark \
             centre reinstate --centre {old} --reason TEXT"
        ),
        (Ok(_), Some(problem)) => format!("{old} cannot be reinstated yet, because {problem}"),
        (Ok(_), None) => format!(
            "{old} is wiped and reinstated a minute after most of its nodes return; to preserve its \
             disks, run tidemark centre reinstate --centre {old} --pause --reason TEXT"
        ),
    };
    let text = match awaits_reinstatement(state) {
        true => format!(
            "PROMOTED_AUTOMATICALLY: {} was promoted under the standing order: {next}",
            state.primary()?.name
        ),
        false => next,
    };
    Some((Verdict::Warning, text))
}

fn automatic_promotion_off(view: &WitnessView<'_>) -> Option<Reason> {
    let obstacle = view.obstacle();
    let obstacle = obstacle.filter(|_| view.mode == WitnessMode::Automatic)?;
    let (verdict, next) = match obstacle {
        Obstacle::Unknown => return None,
        // Each tenure begins out of sync for a moment. If that lasts, another reason has the cause.
        Obstacle::NotInSync | Obstacle::Blocked(Blocker::Drill | Blocker::Switchover) => {
            (Verdict::Ok, "")
        }
        Obstacle::NoStandingOrder => (
            Verdict::Warning,
            "; two operators sign one with tidemark witness mode automatic --reason TEXT",
        ),
        Obstacle::Blocked(_) | Obstacle::TooFewNodes | Obstacle::Unsupported => {
            (Verdict::Warning, "")
        }
    };
    Some((
        verdict,
        format!("automatic promotion is off: {obstacle}{next}"),
    ))
}

/// Describes a stopped primary as `CAUSE: NEXT STEP`, and names the runbook.
pub(super) fn halted(state: &State, halt: Halt) -> (String, &'static str) {
    let secondary = secondary(state);
    let (cause, first) = match halt {
        Halt::Strict => return (STRICT_OUTAGE.to_owned(), "protection.md"),
        Halt::Claimed => (
            format!("{secondary} holds the witness's grant to promote"),
            format!(
                "use {secondary} if it serves, or run tidemark centre release --centre {secondary}"
            ),
        ),
        Halt::Unconfirmed => (
            format!("{secondary} is missing, and has not confirmed the change of the witness"),
            format!("restore {secondary}, or use it if it was promoted"),
        ),
        Halt::NoGrant => (
            format!("it has neither {secondary} nor the witness's grant to degrade"),
            format!("check whether {secondary} was promoted, and restore it or the witness"),
        ),
    };
    let text = format!(
        "the primary has stopped, because {cause}: {first}; only if {secondary} is lost, two \
         operators run tidemark witness override --reason TEXT with --fence or --accept-split-brain"
    );
    let runbook = "witness.md#the-primary-has-lost-both-the-witness-and-the-secondary";
    (text, runbook)
}

/// Returns the next step for a primary without a leader, if the witness changes it. `promote` is
/// the operators' command.
pub(super) fn leaderless_next_step(view: &WitnessView<'_>, promote: &str) -> Option<String> {
    let step = if !view.would_grant() {
        view.current_record()
            .filter(|record| record.grant == Some(Grant::Degrade))?;
        format!(
            "the witness has let it degrade, so it may be serving out of this node's reach; if its \
             nodes are lost, power them off or isolate them, and then run tidemark {promote}"
        )
    } else if view.mode == WitnessMode::Automatic && view.obstacle().is_none() {
        "the secondary promotes itself within seconds, unless the witness still hears from a \
         leader there; follow it with tidemark status --watch"
            .to_owned()
    } else {
        format!(
            "restore its nodes; if they are lost, two operators run tidemark {promote}, which \
             loses no data and needs no fence"
        )
    };
    Some(step)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::topology::witness::Refusal;

    use super::*;

    #[test]
    fn automatic_promotion_that_is_off_is_a_warning_unless_it_is_planned() {
        let nodes = WitnessView::example_nodes();
        let verdict = |change: fn(&mut WitnessView<'_>)| {
            let mut view = WitnessView::example(&nodes, None);
            change(&mut view);
            automatic_promotion_off(&view).map(|(verdict, _)| verdict)
        };
        let (note, warning) = (Some(Verdict::Ok), Some(Verdict::Warning));
        assert_eq!(verdict(|_| {}), None);
        assert_eq!(verdict(|view| view.blocker = Some(Blocker::Drill)), note);
        assert_eq!(verdict(|view| view.tenure.generation += 1), note);
        assert_eq!(verdict(|view| view.has_standing_order = false), warning);
        assert_eq!(
            verdict(|view| view.blocker = Some(Blocker::Degraded)),
            warning
        );
    }

    #[test]
    fn lost_primary_needs_a_fence_only_if_the_witness_would_not_grant() {
        let nodes = WitnessView::example_nodes();
        let step = |mode, grant| {
            let view = WitnessView {
                mode,
                ..WitnessView::example(&nodes, grant)
            };
            leaderless_next_step(&view, "centre promote").unwrap()
        };
        assert!(step(WitnessMode::Automatic, None).contains("promotes itself"));
        assert!(step(WitnessMode::Observe, None).contains("needs no fence"));
        assert!(step(WitnessMode::Automatic, Some(Grant::Degrade)).contains("power them off"));
    }

    #[test]
    fn witness_that_went_back_must_be_replaced_and_an_unreachable_one_restored() {
        let mut nodes = WitnessView::example_nodes();
        let went_back = Refusal::WentBack.to_string();
        for (node, problem) in nodes
            .iter_mut()
            .zip(["timed out", "timed out", went_back.as_str()])
        {
            node.witness_problem = Some(problem.to_owned());
        }
        let found = reasons(&State::default(), &WitnessView::example(&nodes, None));
        let [(Verdict::Warning, replace), (Verdict::Warning, restore)] = found.as_slice() else {
            panic!("{found:?}");
        };
        assert!(replace.contains("tidemark witness replace"), "{replace}");
        assert!(restore.contains("node 1, 2 cannot use"), "{restore}");
    }

    #[test]
    fn override_is_advised_only_where_it_is_accepted() {
        for halt in [
            Halt::Strict,
            Halt::Claimed,
            Halt::Unconfirmed,
            Halt::NoGrant,
        ] {
            let (text, _) = halted(&State::default(), halt);
            assert_eq!(text.contains("witness override"), halt != Halt::Strict);
        }
    }
}
