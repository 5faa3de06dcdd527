//! The data that all of a node's components share: its identity, storage, clock and running lines.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock, RwLockWriteGuard};

use domain::apply::planted::{self, Fault};
use domain::state::State;
use domain::topology::centre::Centres;
use domain::topology::cluster::{Centre, Founding};
use domain::{CentreName, ClusterId, Digest, LineId, LineRef, NodeId, SessionId, UnixMs};
use tokio::sync::{Semaphore, watch};

use crate::cluster::Error;
use crate::cluster::failover::promotion;
use crate::cluster::failover::standing::EpochStanding;
use crate::cluster::membership::join;
use crate::cluster::session::boundary;
use crate::cluster::session::branches::is_branch_of;
use crate::cluster::startup::open_main;
use crate::replication::transport::versions::Versions;
use crate::replication::{Line, Machine, Peers, Shared, line};
use crate::runtime::clock::{Clock, ClockVerdict, LastGoodReading};
use crate::runtime::locks::{read_lock, write_lock};
use crate::storage::FIRST_EPOCH;
use crate::storage::audit::Trails;
use crate::storage::store::{Disk, Log};

/// This node's identity, storage, clock, peer directory and running lines.
pub struct LocalNode {
    pub(super) id: NodeId,
    pub(super) founding: Founding,
    pub(super) versions: Versions,
    pub(super) peers: Peers,
    pub(super) clock: NodeClock,
    pub(super) last_good: LastGoodReading,
    pub(super) verdict: watch::Receiver<ClockVerdict>,
    pub(super) main: watch::Sender<Line>,
    pub(super) branch: RwLock<Option<Line>>,
    pub(super) boundaries: boundary::Sender,
    pub(super) disk: Disk,
    pub(super) trails: Trails,
    pub(super) builders: Arc<Semaphore>,
    /// Whether this process has led a witnessed main line, or had caught up on an earlier one.
    pub(super) had_leader: AtomicBool,
    pub(super) last_old_entry: Option<UnixMs>,
}

impl LocalNode {
    /// This node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The versions that this binary supports, of the peer protocol and of the rules for applying
    /// entries.
    #[must_use]
    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The time of the last log entry that this node found when it started on rules below the floor.
    #[must_use]
    pub fn last_old_entry(&self) -> Option<UnixMs> {
        self.last_old_entry
    }

    /// The cluster's id.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.founding.cluster
    }

    /// The cluster's initial configuration (its bootstrap record).
    #[must_use]
    pub fn founding(&self) -> &Founding {
        &self.founding
    }

    /// The node's data folder.
    #[must_use]
    pub fn data(&self) -> &Path {
        self.disk.data()
    }

    /// How many times the log was fsynced since the node was opened.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.disk.syncs()
    }

    /// Whether a write to the log has hung. The node then acts as if it were down, until the write
    /// ends.
    #[must_use]
    pub fn is_disk_hung(&self) -> bool {
        self.disk.is_hung()
    }

    /// The directory of nodes and their addresses.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The result of the latest comparison of this node's clock with its peers'.
    #[must_use]
    pub fn clock_verdict(&self) -> ClockVerdict {
        *self.verdict.borrow()
    }

    /// The clock that timestamps this node's proposals. In a test cluster, it includes the offset
    /// that operators have set.
    #[must_use]
    pub fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(self.clock.clone())
    }

    /// How far the machine's clock has jumped forwards, if this node is still ignoring that jump.
    #[must_use]
    pub fn clock_step_held_ms(&self) -> Option<u64> {
        self.clock.base().held_step_ms()
    }

    /// The current time. In a test cluster, it includes the offset that operators have set.
    #[must_use]
    pub fn time(&self) -> UnixMs {
        self.clock.now()
    }

    /// The machine's time, without the offset that operators can set in a test cluster.
    #[must_use]
    pub fn base_time(&self) -> UnixMs {
        self.clock.base().now()
    }

    /// The current main line.
    #[must_use]
    pub fn main(&self) -> Line {
        self.main.borrow().clone()
    }

    /// Resolves once another line has replaced `current` as the main line.
    #[crate::boxed]
    pub async fn wait_for_new_main(&self, current: &Line) {
        let mut main = self.main.subscribe();
        // Cannot fail, because `self` owns the sender.
        let _closed = main.wait_for(|main| !main.is(current)).await;
    }

    /// Opens the main line `reference` from its initial state `base`, and makes it the current main
    /// line. The previous one must have stopped.
    pub(crate) async fn replace_main(
        &self,
        reference: LineRef,
        base: State,
        standing: impl FnOnce() -> EpochStanding,
    ) -> Result<(), Error> {
        let (log, machine) =
            open_main(&self.disk, &self.trails, &self.boundaries, &reference, base).await?;
        let machine = machine.with_rules_version(self.versions.rules);
        let shared = machine.shared();
        let named = promotion::main_line_digest(&shared.state(), &standing(), reference.epoch);
        let start = self.line_start(reference, log, machine);
        let line = Line::start(start, named).await?;
        self.clock.follow(shared);
        self.had_leader.store(self.has_followed(), Ordering::SeqCst);
        self.main.send_replace(line);
        Ok(())
    }

    /// Whether this node has caught up with a leader of the main line since it started.
    pub(crate) fn has_followed(&self) -> bool {
        let main = self.main();
        let applied = main.applied().borrow().map_or(0, |at| at.index);
        self.had_leader.load(Ordering::SeqCst) || main.inner.contact.has_caught_up(applied)
    }

    /// The branch, if one runs here.
    #[must_use]
    pub fn branch(&self) -> Option<Line> {
        read_lock(&self.branch).clone()
    }

    /// The session's branch, if it runs here.
    pub(crate) fn branch_of(&self, session: &SessionId) -> Option<Line> {
        self.branch()
            .filter(|branch| is_branch_of(&branch.reference(), session))
    }

    /// Returns the local line that `named` refers to.
    ///
    /// # Errors
    /// `WrongLine`, with the requested line and the local one.
    pub fn line(&self, named: &LineRef) -> Result<Line, line::Error> {
        let wrong = |detail: String| line::Error::WrongLine { detail };
        let mine = self.main().reference();
        if named.cluster != mine.cluster {
            return Err(wrong(format!(
                "the message is for cluster {}, but this node belongs to {}",
                named.cluster, mine.cluster
            )));
        }
        match &named.line {
            LineId::Main if named.epoch != mine.epoch => Err(wrong(format!(
                "the message is for epoch {}, but this node is in epoch {}",
                named.epoch, mine.epoch
            ))),
            LineId::Main => Ok(self.main()),
            LineId::Branch { .. }
                if planted::is(Fault::BranchOnMainLine) && self.branch().is_none() =>
            {
                Ok(self.main())
            }
            // A branch keeps its boundary's epoch, even after a promotion.
            LineId::Branch { .. } => match self.branch() {
                Some(branch) if branch.reference() == *named => Ok(branch),
                Some(branch) => Err(wrong(format!(
                    "the message is for {} in epoch {}, but this node runs {} in epoch {}",
                    named.line,
                    named.epoch,
                    branch.reference().line,
                    branch.reference().epoch
                ))),
                None => Err(wrong(format!("{} is not running on this node", named.line))),
            },
        }
    }

    /// The current centres. Before bootstrap, they come from the cluster's initial configuration.
    #[must_use]
    pub fn centres(&self) -> Centres {
        let state = self.main().state();
        let centres = state.centres().cloned();
        centres.unwrap_or_else(|| Centres::initial(self.founding()))
    }

    /// This node's centre, or `None` if the node was removed from the cluster.
    #[must_use]
    pub fn centre(&self) -> Option<Centre> {
        self.centres().of_node(self.id()).cloned()
    }

    /// Whether this node belongs to the centre. It avoids cloning, because it runs for every user
    /// request.
    #[must_use]
    pub fn is_at(&self, centre: &CentreName) -> bool {
        let is_here = |centres: &Centres| {
            let here = centres.of_node(self.id());
            here.is_some_and(|here| here.name == *centre)
        };
        let state = self.main().state();
        state
            .centres()
            .map_or_else(|| is_here(&self.centres()), is_here)
    }

    /// How far the line's latest timestamp is ahead of this node's clock, if that is enough to stop
    /// logins. `None` if this node's clock disagrees with its peers', because the line's time is
    /// then probably the right one.
    #[must_use]
    pub fn line_clock_ahead_ms(&self, line: &Line) -> Option<u64> {
        let state = line.state();
        if state.header().ended || matches!(self.clock_verdict(), ClockVerdict::Off { .. }) {
            return None;
        }
        state.clock_ahead_ms(self.time())
    }

    /// Identifies the promotion that started this main line, in case two promotions compete for one
    /// epoch. `None` in the first epoch.
    #[must_use]
    pub fn main_line_digest(&self) -> Option<Digest> {
        self.main().inner.beginning
    }

    /// Whether this is the node that bootstraps the cluster, and its log is still empty. If the
    /// main line already exists on other nodes, this node has lost its disk.
    pub(crate) fn is_empty_bootstrap_node(&self) -> bool {
        let main = self.main();
        join::bootstrap_node(self.founding()) == Some(self.id())
            && main.reference().epoch == FIRST_EPOCH
            && main.last_log_index().is_none()
    }

    /// The settings with which this node starts a line.
    pub(crate) fn line_start(
        &self,
        reference: LineRef,
        log: Log,
        machine: Machine,
    ) -> line::LineConfig {
        line::LineConfig {
            reference,
            peers: self.peers.clone(),
            clock: self.clock(),
            clock_is_ok: self.clock_verdict().is_good(),
            last_good: self.last_good.clone(),
            log,
            machine,
            builders: Arc::clone(&self.builders),
        }
    }

    /// Write access to the running branch. Only `Branches` uses it, while holding
    /// `Branches::change`.
    pub(crate) fn branch_slot(&self) -> RwLockWriteGuard<'_, Option<Line>> {
        write_lock(&self.branch)
    }

    /// The main line, then the branch if one is running.
    pub(crate) fn running_lines(&self) -> impl Iterator<Item = Line> + use<> {
        std::iter::once(self.main()).chain(self.branch())
    }
}

/// The clock that timestamps a node's proposals: the machine's clock plus an offset from the main
/// line's state. Only test clusters have a non-zero offset.
#[derive(Clone)]
pub(crate) struct NodeClock {
    base: Arc<dyn Clock>,
    founded_offset_ms: i64,
    main: Arc<RwLock<Option<Arc<Shared>>>>,
}

impl NodeClock {
    /// Creates a clock that adds `founded_offset_ms` until the cluster is bootstrapped.
    pub(crate) fn new(base: Arc<dyn Clock>, founded_offset_ms: i64) -> Self {
        Self {
            base,
            founded_offset_ms,
            main: Arc::default(),
        }
    }

    /// The machine's clock.
    pub(crate) fn base(&self) -> &Arc<dyn Clock> {
        &self.base
    }

    /// From now on, reads the clock offset from this main line's state.
    pub(crate) fn follow(&self, main: Arc<Shared>) {
        *write_lock(&self.main) = Some(main);
    }
}

impl Clock for NodeClock {
    fn now(&self) -> UnixMs {
        let main = read_lock(&self.main);
        let state = main.as_ref().map(|shared| shared.state());
        let offset_ms = state
            .filter(|state| state.founding().is_some())
            .map_or(self.founded_offset_ms, |state| {
                state.header().clock_offset_ms
            });
        UnixMs(self.base.now().0.saturating_add_signed(offset_ms))
    }
}
