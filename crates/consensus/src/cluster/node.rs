//! The node: opens the data folder, creates the components and starts the background tasks.

use std::fmt;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Arc, RwLock};

use domain::NodeId;
use domain::state::State;
use domain::topology::cluster::Founding;
use domain::topology::witness::KeyReader;
use tokio::sync::{Semaphore, watch};

use super::startup::{last_old_entry, open_disk, open_main};
use crate::cluster::audit::backfill;
use crate::cluster::failover::dropped::DroppedTails;
use crate::cluster::failover::promotion::{self, FailoverClient, OrderVerifier};
use crate::cluster::failover::standing;
use crate::cluster::failover::witness::{self, RecordVerifier, WitnessClient};
use crate::cluster::local::NodeClock;
use crate::cluster::membership::rollback::{self, RollbackGuard, RolledBack};
use crate::cluster::membership::seen::SeenNodes;
use crate::cluster::membership::{Membership, join};
use crate::cluster::monitor::clock_check;
use crate::cluster::session::mail::BranchMail;
use crate::cluster::session::reconcile::{self, EvidenceCollector};
use crate::cluster::session::unplanned::UnplannedOpen;
use crate::cluster::session::{boundary, orders};
use crate::cluster::{
    AuditTrails, Branches, Failover, LocalNode, OrderStore, PeerMonitor, maintenance,
};
use crate::replication::transport::peers::{Dialer, Peer};
use crate::replication::transport::versions::Versions;
use crate::replication::{Line, Peers, line};
use crate::runtime::clock::{Clock, ClockVerdict, LastGoodReading};
use crate::runtime::tasks::TaskSet;
use crate::storage::audit::{Trails, upkeep};
use crate::storage::base;

pub use super::error::Error;
pub use crate::storage::FIRST_EPOCH;

/// The settings with which a node is opened.
#[derive(Clone)]
pub struct Config {
    /// The node's data folder.
    pub data: PathBuf,
    /// This node's number in its configuration and certificate. Unlike its id, the number stays the
    /// same when the node is replaced.
    pub node: NodeId,
    /// Extra peers to contact when joining: nodes that were added after bootstrap.
    pub others: Vec<Peer>,
    /// The cluster's initial configuration (its bootstrap record), which is the same on all nodes.
    pub founding: Founding,
    /// The state before the main line's first entry: empty, or restored from a backup
    /// (`base::read`).
    pub base: State,
    /// Opens connections to peers.
    pub dialer: Dialer,
    /// The machine's clock, without the offset that operators can set in a test cluster.
    pub base_clock: Arc<dyn Clock>,
    /// Verifies the operators' signatures on an order to promote a centre.
    pub order_verifier: OrderVerifier,
    /// Verifies the witness's signatures.
    pub record_verifier: RecordVerifier,
    /// Reads nodes' certificates, to recognise the keys of replaced nodes.
    pub key_reader: KeyReader,
    /// Whether this node e-mails notices to users, and calls `mark_mailed` once a branch has sent
    /// all of its own. If false, an ended branch is deleted without waiting for its e-mails.
    pub mails_notices: bool,
    /// The versions that this binary supports, of the peer protocol and of the rules for applying
    /// entries.
    pub versions: Versions,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("data", &self.data)
            .field("node", &self.node)
            .field("dialer", &self.dialer)
            .finish_non_exhaustive()
    }
}

/// A running node, which owns its components. Clones are handles to the same node.
///
/// It dereferences to `LocalNode` for its identity, clock and lines.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Components>,
}

struct Components {
    local: Arc<LocalNode>,
    monitor: Arc<PeerMonitor>,
    orders: Arc<OrderStore>,
    branches: Branches,
    audit: Arc<AuditTrails>,
    mail: BranchMail,
    failover: Failover,
    client: Arc<FailoverClient>,
    witness: Arc<WitnessClient>,
    dropped: DroppedTails,
    membership: Membership,
    unplanned: UnplannedOpen,
    evidence: EvidenceCollector,
    rollback: RollbackGuard,
    tasks: TaskSet,
}

impl Deref for Node {
    type Target = LocalNode;

    fn deref(&self) -> &LocalNode {
        &self.inner.local
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("id", &self.id())
            .finish_non_exhaustive()
    }
}

impl Node {
    /// Opens the data folder and starts the main line. The caller must then serve the peer service,
    /// because elections begin only after the nodes have compared their clocks.
    ///
    /// # Errors
    /// When the folder is in use, damaged, or belongs to another node.
    #[crate::boxed]
    pub async fn open(config: Config) -> Result<Self, Error> {
        let founding = config.founding;
        if config.node.slot() != config.node || config.node == NodeId(0) {
            return Err(Error::InvalidSlot(config.node));
        }
        let problems = founding.problems();
        if !problems.is_empty() {
            return Err(Error::Founding(problems.join("; ")));
        }
        base::check(&founding, &config.base).map_err(Error::Founding)?;
        let (id, directory) = join::resolve_id(
            &config.data,
            config.node,
            &founding,
            &config.dialer,
            &config.versions,
            config.others,
        )
        .await?;
        let peers = Peers::new(
            founding.cluster,
            id,
            config.dialer,
            &config.versions,
            directory,
        )?;
        let (disk, reference) = open_disk(config.data.clone(), founding.cluster, id).await?;
        let standing = standing::read(&config.data)?;
        let must_stay_stopped = standing.stops(reference.epoch);
        let records = orders::read(&config.data)?;
        let seen = SeenNodes::read(&config.data)?;
        let rollback = RollbackGuard::open(&disk)?;
        let trails = Trails::new(&config.data);
        let clock = NodeClock::new(config.base_clock, founding.clock_offset_ms);
        let last_good = LastGoodReading::none_yet(Arc::clone(clock.base()));
        let (sender, verdict) = watch::channel(ClockVerdict::Unknown);
        let base = promotion::base(&config.data, &reference, config.base).await?;
        let builders = Arc::new(Semaphore::new(1));
        let (boundaries, passed) = boundary::channel();
        let (log, machine) = open_main(&disk, &trails, &boundaries, &reference, base).await?;
        let machine = machine.with_rules_version(config.versions.rules);
        clock.follow(machine.shared());
        let named =
            promotion::main_line_digest(&machine.shared().state(), &standing, reference.epoch);
        let start = line::LineConfig {
            reference,
            peers: peers.clone(),
            clock: Arc::new(clock.clone()),
            clock_is_ok: false,
            last_good: last_good.clone(),
            log,
            machine,
            builders: Arc::clone(&builders),
        };
        let main = Line::start(start, named).await?;
        if must_stay_stopped {
            // A promotion has frozen or ended this main line, so stop it before any peer can make
            // contact.
            main.stop().await;
        }
        let last_old_entry = last_old_entry(&disk, &main.state()).await?;
        let local = LocalNode {
            id,
            founding,
            versions: config.versions,
            peers: peers.clone(),
            clock,
            last_good: last_good.clone(),
            verdict: verdict.clone(),
            main: watch::Sender::new(main),
            branch: RwLock::new(None),
            boundaries,
            disk,
            trails,
            builders,
            had_leader: false.into(),
            last_old_entry,
        };
        let local = Arc::new(local);
        let monitor = Arc::new(PeerMonitor::new(&local));
        let orders = Arc::new(OrderStore::new(&local, records));
        let branches = Branches::new(&local, &orders);
        let audit = Arc::new(AuditTrails::new(&local, &monitor, &orders, &branches));
        let failover = Failover::new(&local, &monitor, standing, config.order_verifier);
        let client = Arc::new(FailoverClient::new(&local, &monitor, &failover));
        let witness = Arc::new(WitnessClient::new(
            &local,
            &failover,
            config.record_verifier,
            config.key_reader,
        ));
        let inner = Arc::new(Components {
            mail: BranchMail::new(&local, &monitor, config.mails_notices),
            dropped: DroppedTails::new(&local, &failover, &client, &audit),
            membership: Membership::new(&local, &monitor, &failover, seen, config.key_reader),
            unplanned: UnplannedOpen::new(
                &local, &monitor, &orders, &branches, &failover, &witness,
            ),
            witness,
            evidence: EvidenceCollector::new(&local, &monitor, &branches, &audit),
            local,
            monitor,
            orders,
            branches,
            audit,
            failover,
            client,
            rollback,
            tasks: TaskSet::default(),
        });
        let node = Self { inner };
        let (statuses, promised) = (
            node.monitor().statuses().clone(),
            node.failover().watch_standing(),
        );
        let watched = clock_check::watch(peers, last_good, statuses, promised, sender);
        let tasks = node.tasks();
        tasks.spawn("clock watch", watched);
        tasks.spawn(
            "clock verdict",
            maintenance::follow_clock(node.clone(), verdict),
        );
        tasks.spawn(
            "main line upkeep",
            maintenance::maintain_main_line(node.clone()),
        );
        tasks.spawn(
            "node directory",
            maintenance::maintain_membership(node.clone()),
        );
        tasks.spawn(
            "genesis writer",
            boundary::run_genesis_writer(node.clone(), passed),
        );
        tasks.spawn("session plans", reconcile::follow(node.clone()));
        tasks.spawn("promotion", promotion::follow(node.clone()));
        tasks.spawn("witness contact", witness::poll(node.clone()));
        tasks.spawn("witness grants", witness::primary::run(node.clone()));
        tasks.spawn("rollback watch", rollback::watch(node.clone()));
        tasks.spawn("audit backfill", backfill::run(node.clone()));
        tasks.spawn("audit upkeep", upkeep::run(node.trails.clone()));
        Ok(node)
    }

    /// The node's background tasks. Each line has its own.
    #[must_use]
    pub fn tasks(&self) -> &TaskSet {
        &self.inner.tasks
    }

    /// Hands over the leadership of this node's lines before a planned stop.
    #[crate::boxed]
    pub async fn leave(&self) {
        for line in self.running_lines() {
            line.group().leave().await;
        }
    }

    /// Stops the lines and the background tasks. The data on disk is kept.
    #[crate::boxed]
    pub async fn stop(&self) {
        self.tasks().abort();
        // An aborted task runs on until its next await, and would report the stop as a failure.
        self.tasks().join().await;
        self.failover().end().await;
        self.main().stop().await;
        let _change_guard = self.branches().change.lock().await;
        if let Some(branch) = self.branch() {
            branch.stop().await;
        }
    }

    /// Returns `Some` once the data folder is known to be an older copy. The caller must then stop
    /// the node.
    #[must_use]
    pub fn rolled_back(&self) -> Option<RolledBack> {
        self.inner.rollback.found()
    }

    /// Tracks the other nodes' status reports, and the facts that this node reports about its own
    /// host.
    #[must_use]
    pub fn monitor(&self) -> &PeerMonitor {
        &self.inner.monitor
    }

    /// Stores this node's Paxos votes and decisions on opening a session without the primary.
    #[must_use]
    pub fn order_store(&self) -> &OrderStore {
        &self.inner.orders
    }

    /// Starts and drops this node's branches, and keeps their genesis files.
    #[must_use]
    pub fn branches(&self) -> &Branches {
        &self.inner.branches
    }

    /// Reads this node's audit trails, and copies missing records from peers.
    #[must_use]
    pub fn audit(&self) -> &AuditTrails {
        &self.inner.audit
    }

    /// Tracks which ended branches still have e-mails to send to users.
    #[must_use]
    pub fn branch_mail(&self) -> &BranchMail {
        &self.inner.mail
    }

    /// This node's side of a promotion: it freezes, accepts the signed order, and starts the next
    /// epoch.
    #[must_use]
    pub fn failover(&self) -> &Failover {
        &self.inner.failover
    }

    /// Sends the requests of a promotion to other nodes, or to this one.
    #[must_use]
    pub fn failover_client(&self) -> &FailoverClient {
        &self.inner.client
    }

    /// This node's connection to the witness.
    #[must_use]
    pub fn witness(&self) -> &WitnessClient {
        &self.inner.witness
    }

    /// Finds and saves an old primary's records that the new main line lacks after a promotion.
    #[must_use]
    pub fn dropped_tails(&self) -> &DroppedTails {
        &self.inner.dropped
    }

    /// Tracks which nodes belong to the cluster, and handles join requests.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.inner.membership
    }

    /// Opens a session at the secondary centre by Paxos, while the primary is unreachable.
    #[must_use]
    pub fn unplanned(&self) -> &UnplannedOpen {
        &self.inner.unplanned
    }

    /// Collects a closed branch's evidence for rollover. To abandon a session, it collects the
    /// nodes' promises never to start the branch.
    #[must_use]
    pub fn evidence(&self) -> &EvidenceCollector {
        &self.inner.evidence
    }

    pub(crate) fn rollback(&self) -> &RollbackGuard {
        &self.inner.rollback
    }
}
