//! A simulated node's process, from start-up to exit.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use consensus::cluster::node::Config;
use consensus::cluster::service::Service;
use consensus::replication::transport::versions::Versions;
use consensus::runtime::clock::{Clock, HoldoverClock};
use consensus::simulated::dice;
use consensus::storage::base;
use consensus::{Line, Node};
use domain::{NodeId, UnixMs};

use crate::client::{self, registers};
use crate::matrix::statements;
use crate::world::net;
use crate::world::{EAST, Scenario, Shared, base_file, data};
use crate::{edge, operator, people};

/// A machine's clock. It includes any injected error, but excludes the simulation's jumps forward.
struct MachineClock {
    shared: Arc<Shared>,
    offset_ms: Arc<AtomicI64>,
}

impl Clock for MachineClock {
    fn now(&self) -> UnixMs {
        let now = self.shared.time().minus(self.shared.skipped_ms()).0;
        UnixMs(now.saturating_add_signed(self.offset_ms.load(Ordering::Relaxed)))
    }
}

/// The clock that a node reads: the production `HoldoverClock`, plus the time that the simulation
/// has skipped. That time is added last, or `HoldoverClock` would treat each skip as a clock fault.
struct HostClock {
    shared: Arc<Shared>,
    holdover: HoldoverClock<MachineClock>,
}

impl Clock for HostClock {
    fn now(&self) -> UnixMs {
        self.holdover.now().plus(self.shared.skipped_ms())
    }

    fn accept_step(&self) {
        self.holdover.accept_step();
    }
}

/// Runs the node until it exits or its host crashes.
pub(crate) async fn serve(id: u64, shared: Arc<Shared>) -> turmoil::Result {
    let why = match run_node(id, &shared).await {
        Ok(why) | Err(why) => why,
    };
    shared.note(&format!("node {id} exits: {why}"));
    shared.end(id, why);
    Ok(())
}

async fn run_node(id: u64, shared: &Arc<Shared>) -> Result<String, String> {
    let incoming = net::listen(net::PORT, ())
        .await
        .map_err(|error| error.to_string())?;
    let clock = HostClock {
        shared: Arc::clone(shared),
        holdover: HoldoverClock::new(MachineClock {
            shared: Arc::clone(shared),
            offset_ms: shared.offset_of(id),
        }),
    };
    let founding = shared.founding();
    let base = base::read(&base_file(), &founding).map_err(|error| error.to_string())?;
    let mut versions = Versions::default();
    if EAST.contains(&id) && !shared.operators().scenario.is_upgraded {
        versions.rules = Scenario::rules(shared.scenario());
    }
    let config = Config {
        data: data(id),
        node: NodeId(id),
        others: Vec::new(),
        founding,
        base,
        dialer: net::dialer(id),
        base_clock: Arc::new(clock),
        mails_notices: false,
        versions,
        // Simulated operators do not sign their approvals, so skip the verification.
        order_verifier: Arc::new(|_, _| Ok(())),
        record_verifier: credential::witness::verify,
        key_reader: credential::witness::node_key_pin,
    };
    let node = Node::open(config)
        .await
        .map_err(|error| error.to_string())?;
    // The gRPC handlers never get a stop signal. They end with the node's process.
    let (_stop, stopping) = tokio::sync::watch::channel(false);
    let edge = edge::open(node.clone(), shared, stopping)?;
    shared.begin(id, node.clone());
    shared.note(&format!("node {id} is running"));
    if shared.witness_plan().is_some() {
        // One client keeps a witness seed cheap.
        tokio::spawn(client::on_main(id, node.clone(), Arc::clone(shared)));
        let promoter = operator::promote_automatically(edge.clone(), Arc::clone(shared));
        tokio::task::spawn_local(promoter);
    } else {
        for _ in 0..client::CLIENTS_PER_NODE {
            tokio::spawn(client::on_main(id, node.clone(), Arc::clone(shared)));
        }
    }
    tokio::spawn(client::on_branch(id, node.clone(), Arc::clone(shared)));
    if shared.cell().is_some() {
        tokio::spawn(statements::observe(id, edge.clone(), Arc::clone(shared)));
    }
    tokio::spawn(registers::run(id, node.clone(), Arc::clone(shared)));
    tokio::spawn(people::openid::run(node.clone(), Arc::clone(shared)));
    tokio::spawn(operator::run(id, edge.clone(), Arc::clone(shared)));
    tokio::spawn(compact(node.clone(), Arc::clone(shared)));
    let served = tonic::transport::Server::builder()
        .add_service(Service::server(node.clone()))
        .serve_with_incoming(incoming);
    tokio::select! {
        served = served => Err(format!("{served:?}")),
        served = edge::serve(&edge, shared.scenario()) => Err(format!("its edge stopped: {served:?}")),
        failed = main_line_failure(&node) => Ok(failed),
        new_id = node.membership().replacement_id() => {
            shared.operators().wiped.insert(node.id(), node.main().reference().epoch);
            shared.schedule_restart(id);
            Ok(format!("it was replaced by node {new_id}"))
        }
    }
}

/// Waits until the node's main line fails, and returns the error. A deliberate stop does not count.
async fn main_line_failure(node: &Node) -> String {
    loop {
        let main = node.main();
        let failed = tokio::select! {
            failed = main.failed() => Some(failed),
            () = node.wait_for_new_main(&main) => None,
        };
        match failed {
            Some(consensus::replication::line::Error::Stopped) => {
                node.wait_for_new_main(&main).await
            }
            Some(failed) => return failed.to_string(),
            None => {}
        }
    }
}

/// Compacts one of the node's Raft logs at random intervals. Also compacts the main line's log
/// whenever the fault injector requests it.
async fn compact(node: Node, shared: Arc<Shared>) {
    loop {
        let pause = Duration::from_millis(dice::between(2_000, 15_000));
        tokio::select! {
            () = tokio::time::sleep(pause) => compact_some(&node).await,
            () = shared.compacts.notified() => compact_all(&node.main()).await,
        }
    }
}

/// Snapshots one of the node's lines, and sometimes purges most of the log before the snapshot.
async fn compact_some(node: &Node) {
    let branch = node.branch().filter(|_| dice::once_in(3));
    let line = branch.unwrap_or_else(|| node.main());
    // Ignore the error, which means that the line has stopped.
    let _stopped = line.trigger_snapshot().await;
    tokio::time::sleep(Duration::from_millis(dice::between(50, 500))).await;
    if let Some(upto) = line.snapshot_index().filter(|_| dice::once_in(2)) {
        let upto = upto.saturating_sub(dice::below(50));
        let _stopped = line.trigger_purge(upto).await;
    }
}

/// Snapshots the line, and promptly purges the whole log that the snapshot covers.
async fn compact_all(line: &Line) {
    let _stopped = line.trigger_snapshot().await;
    tokio::time::sleep(Duration::from_millis(dice::between(50, 100))).await;
    if let Some(upto) = line.snapshot_index() {
        let _stopped = line.trigger_purge(upto).await;
    }
}
