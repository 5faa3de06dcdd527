//! State that survives crashes of the simulated hosts: time, running nodes and recorded responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consensus::Node;
use consensus::cluster::node::FIRST_EPOCH;
use domain::topology::cluster::Founding;
use domain::topology::witness::WitnessMode;
use domain::{State, UnixMs};

use super::{EPOCH_MS, Scenario, Theme, WitnessPlan, all};
use crate::client::ClientRecord;
use crate::matrix::Cell;
use crate::matrix::statements::Statement;
use crate::operator::OperatorState;
use crate::people;
use crate::summary::Summary;
use crate::world::trace::Trace;

/// The state shared between the hosts and the checks.
pub(crate) struct Shared {
    pub(super) founding: Mutex<Founding>,
    theme: Theme,
    scenario: Option<Scenario>,
    /// Whether this is a removal seed.
    pub(crate) has_leavers: bool,
    pub(super) now_ms: AtomicU64,
    /// The total time by which the simulation has jumped all clocks forward.
    skipped_ms: AtomicU64,
    pub(super) offsets_ms: BTreeMap<u64, Arc<AtomicI64>>,
    pub(super) running: Mutex<BTreeMap<u64, Node>>,
    /// The nodes whose process exited by itself, with the reason.
    pub(super) ended: Mutex<BTreeMap<u64, String>>,
    /// The nodes whose process exited in order to restart under a new node id, after being
    /// replaced.
    pub(super) pending_restarts: Mutex<BTreeSet<u64>>,
    record: Mutex<ClientRecord>,
    operators: Mutex<OperatorState>,
    people: Mutex<people::PeopleRecord>,
    statements: Mutex<BTreeMap<u64, Statement>>,
    trace: Mutex<Trace>,
    summary: Mutex<Summary>,
    pub(super) quiet: AtomicBool,
    /// The nodes at which clients send no writes.
    read_only: Mutex<Vec<u64>>,
    pub(super) witness_disks_lost: AtomicU8,
    /// In a witness seed, the latest epoch that has begun. A node can be in a later one that never
    /// will, because the others have given the claim back. Other seeds have no limit.
    epoch_max: AtomicU64,
    /// Tells every node to snapshot the main line and purge its log.
    pub(crate) compacts: tokio::sync::Notify,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    pub(super) fn new(
        founding: Founding,
        theme: Theme,
        scenario: Option<Scenario>,
        has_leavers: bool,
        trace: Trace,
    ) -> Self {
        let plan = scenario.and_then(Scenario::witness_plan);
        let mut operators = OperatorState::default();
        if plan.is_some_and(|plan| plan.mode != WitnessMode::Automatic) {
            operators.witness.without_standing_order.insert(FIRST_EPOCH);
        }
        Self {
            founding: Mutex::new(founding),
            theme,
            scenario,
            has_leavers,
            now_ms: AtomicU64::default(),
            skipped_ms: AtomicU64::default(),
            offsets_ms: all().map(|id| (id, Arc::default())).collect(),
            running: Mutex::default(),
            ended: Mutex::default(),
            pending_restarts: Mutex::default(),
            record: Mutex::default(),
            operators: Mutex::new(operators),
            people: Mutex::default(),
            statements: Mutex::default(),
            trace: Mutex::new(trace),
            summary: Mutex::default(),
            quiet: AtomicBool::new(true),
            read_only: Mutex::default(),
            witness_disks_lost: AtomicU8::default(),
            epoch_max: AtomicU64::new(plan.map_or(u64::MAX, |_| FIRST_EPOCH)),
            compacts: tokio::sync::Notify::new(),
        }
    }

    pub(crate) fn record(&self) -> MutexGuard<'_, ClientRecord> {
        lock(&self.record)
    }

    pub(crate) fn trace(&self) -> MutexGuard<'_, Trace> {
        lock(&self.trace)
    }

    pub(crate) fn summary(&self) -> MutexGuard<'_, Summary> {
        lock(&self.summary)
    }

    /// Increments a counter in the run's summary.
    pub(crate) fn count(&self, what: &str) {
        self.summary().count(what, 1);
    }

    pub(crate) fn note(&self, what: &str) {
        self.trace().note(self.now_ms(), what);
    }

    pub(crate) fn operators(&self) -> MutexGuard<'_, OperatorState> {
        lock(&self.operators)
    }

    pub(crate) fn people(&self) -> MutexGuard<'_, people::PeopleRecord> {
        lock(&self.people)
    }

    pub(crate) fn founding(&self) -> Founding {
        lock(&self.founding).clone()
    }

    /// Records an invalid response. The first one fails the run.
    pub(crate) fn report_violation(&self, what: String) {
        self.record().violation.get_or_insert(what);
    }

    pub(crate) fn theme(&self) -> Theme {
        self.theme
    }

    pub(crate) fn scenario(&self) -> Option<Scenario> {
        self.scenario
    }

    pub(crate) fn cell(&self) -> Option<Cell> {
        self.scenario.and_then(Scenario::cell)
    }

    pub(crate) fn statements(&self) -> MutexGuard<'_, BTreeMap<u64, Statement>> {
        lock(&self.statements)
    }

    pub(crate) fn witness_plan(&self) -> Option<WitnessPlan> {
        self.scenario.and_then(Scenario::witness_plan)
    }

    pub(crate) fn witness_disks_lost(&self) -> u8 {
        self.witness_disks_lost.load(Ordering::Relaxed)
    }

    /// Records that the main line of `epoch` has applied its first entry.
    pub(crate) fn begin_epoch(&self, epoch: u64) {
        self.epoch_max.fetch_max(epoch, Ordering::Relaxed);
    }

    /// Returns the epoch of the node's main line, but none after `epoch_max`.
    pub(crate) fn epoch_of(&self, node: &Node) -> u64 {
        let epoch = node.main().reference().epoch;
        epoch.min(self.epoch_max.load(Ordering::Relaxed))
    }

    /// Whether every node's clock shows the true simulated time.
    pub(crate) fn clocks_are_right(&self) -> bool {
        let mut offsets = self.offsets_ms.values();
        offsets.all(|offset| offset.load(Ordering::Relaxed) == 0)
    }

    /// Returns the true simulated time, without any node's clock error.
    pub(crate) fn time(&self) -> UnixMs {
        UnixMs(EPOCH_MS + self.now_ms() + self.skipped_ms())
    }

    pub(crate) fn skipped_ms(&self) -> u64 {
        self.skipped_ms.load(Ordering::Relaxed)
    }

    /// Skips all clocks forward to `then`, if it is in the future.
    pub(crate) fn skip_until(&self, then: UnixMs) {
        let ms = then.since(self.time());
        if ms > 0 {
            self.note(&format!("{} minutes are skipped", ms / 60_000));
            self.skipped_ms.fetch_add(ms, Ordering::Relaxed);
        }
    }

    /// Returns the offset of a node's clock from the true time, in milliseconds.
    pub(crate) fn offset_of(&self, id: u64) -> Arc<AtomicI64> {
        self.offsets_ms.get(&id).cloned().unwrap_or_default()
    }

    /// Registers a running node.
    pub(crate) fn begin(&self, id: u64, node: Node) {
        lock(&self.running).insert(id, node);
    }

    /// Records that a node's process exited by itself.
    pub(crate) fn end(&self, id: u64, why: String) {
        lock(&self.running).remove(&id);
        lock(&self.ended).insert(id, why);
        self.operators().leave(id);
    }

    /// Schedules a node's restart under a new id.
    pub(crate) fn schedule_restart(&self, id: u64) {
        lock(&self.pending_restarts).insert(id);
    }

    /// Milliseconds since the simulation began.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    /// Whether clients have stopped sending requests.
    pub(crate) fn quiet(&self) -> bool {
        self.quiet.load(Ordering::Relaxed)
    }

    /// Whether clients have stopped sending writes to this node.
    pub(crate) fn quiet_at(&self, id: u64) -> bool {
        self.quiet() || lock(&self.read_only).contains(&id)
    }

    /// Stops the clients' writes at these nodes, and resumes them at the others.
    pub(crate) fn only_read_at(&self, nodes: &[u64]) {
        self.note(&format!("clients only read at {nodes:?}"));
        *lock(&self.read_only) = nodes.to_vec();
    }

    /// Returns the running nodes, by machine number (1 to 6).
    pub(crate) fn nodes(&self) -> BTreeMap<u64, Node> {
        lock(&self.running).clone()
    }

    /// Returns the main line's state from the running node with the latest epoch and applied entry.
    pub(crate) fn latest(&self) -> Option<Arc<State>> {
        let nodes = self.nodes();
        let known = nodes.values().map(|node| node.main());
        let epoch_max = self.epoch_max.load(Ordering::Relaxed);
        let known = known.filter(|main| main.reference().epoch <= epoch_max);
        let known = known.max_by_key(|main| (main.reference().epoch, *main.applied().borrow()));
        known.map(|main| main.state())
    }

    pub(crate) fn ended(&self) -> BTreeMap<u64, String> {
        lock(&self.ended).clone()
    }
}
