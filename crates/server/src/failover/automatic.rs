//! The background task that promotes the secondary in automatic mode, and records in observe mode
//! that it would have.

use consensus::cluster::failover::witness::secondary::{self, ClaimOptions};
use consensus::{Node, Proposal};
use domain::topology::witness::{self, Command, WitnessMode};
use domain::{Actor, UnixMs};
use tokio::time::{Duration, sleep};

use super::{Coordinator, Decision};

const CHECK_EVERY: Duration = Duration::from_millis(200);
/// The interval while the cluster has no witness, or only operators promote.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Runs for as long as the node does. Calls `on_decision` just before it starts a new main line.
pub async fn run(coordinator: Coordinator<'_>, on_decision: impl Fn(&Decision)) {
    let reinstater = Box::pin(super::reinstater::run(coordinator.node));
    futures::future::join(reinstater, promote(coordinator, on_decision)).await;
}

async fn promote(coordinator: Coordinator<'_>, on_decision: impl Fn(&Decision)) {
    let node = coordinator.node;
    let mut observer = Observer::default();
    let mut last_refusal = String::new();
    loop {
        let mode = node.main().state().witness().map(|one| one.settings().mode);
        let is_idle = matches!(mode, None | Some(WitnessMode::Manual));
        sleep(if is_idle {
            IDLE_CHECK_EVERY
        } else {
            CHECK_EVERY
        })
        .await;
        if is_idle || !secondary::should_coordinate(node).await {
            observer.report(node).await;
            last_refusal.clear();
        } else if mode == Some(WitnessMode::Observe) {
            observer.observe(node).await;
        } else {
            let promoted = async {
                let decision = coordinator.decide_automatically().await?;
                on_decision(&decision);
                coordinator.start(&decision).await
            };
            // The next round retries. Nodes that have stored the order pass it on by themselves.
            if let Err(refusal) = promoted.await {
                let refusal = refusal.message();
                if refusal != last_refusal {
                    tracing::warn!(reason = refusal, "no automatic promotion");
                }
                last_refusal = refusal;
            }
        }
    }
}

/// An observation that is not in the main line's audit trail yet. That line has no leader while the
/// primary is lost.
#[derive(Default)]
struct Observer(Option<UnixMs>);

impl Observer {
    async fn observe(&mut self, node: &Node) -> Option<()> {
        let state = node.main().state();
        let (settings, tenure) = (state.witness()?.settings(), witness::tenure(&state)?);
        // A real claim would keep the primary from degrading, so observe mode only makes a dry run.
        let options = ClaimOptions {
            automatic: true,
            dry_run: true,
        };
        if self.0.is_none()
            && secondary::claim(node, settings, &tenure, options)
                .await
                .is_ok()
        {
            tracing::warn!(primary = %tenure.primary, "the primary is lost; automatic mode would promote this centre now");
            self.0 = Some(node.time());
        }
        Some(())
    }

    async fn report(&mut self, node: &Node) {
        let main = node.main();
        let has_leader = main
            .leader()
            .is_some_and(|id| node.monitor().is_reachable(id));
        let Some(at) = self
            .0
            .filter(|_| has_leader && !secondary::is_ready_to_promote(node))
        else {
            return;
        };
        let proposal = Proposal {
            actor: Actor::Node(node.id()),
            request: None,
            command: domain::Command::Witness(Box::new(Command::WouldHavePromoted { at })),
            address: None,
        };
        if main.propose(proposal).await.is_ok() {
            self.0 = None;
        }
    }
}
