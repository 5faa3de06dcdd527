//! What outlives the hosts' processes: the time, who runs, and what everybody was told.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use consensus::Node;
use domain::topology::cluster::Founding;
use domain::{State, UnixMs};

use super::{EPOCH_MS, Theme, all};
use crate::client::Record;
use crate::operator::Desk;
use crate::people;
use crate::summary::Summary;
use crate::world::trace::Trace;

/// What the hosts and the one who watches them share.
pub(crate) struct Shared {
    pub(super) founding: Mutex<Founding>,
    theme: Theme,
    pub(super) now_ms: AtomicU64,
    /// How far everybody's time was moved on.
    passed_ms: AtomicU64,
    pub(super) offsets_ms: BTreeMap<u64, Arc<AtomicI64>>,
    pub(super) running: Mutex<BTreeMap<u64, Node>>,
    /// Nodes whose process ended by itself, and why.
    pub(super) ended: Mutex<BTreeMap<u64, String>>,
    /// Nodes whose process ended to begin anew under another id.
    pub(super) anew: Mutex<BTreeSet<u64>>,
    record: Mutex<Record>,
    desk: Mutex<Desk>,
    people: Mutex<people::Record>,
    trace: Mutex<Trace>,
    summary: Mutex<Summary>,
    pub(super) quiet: AtomicBool,
    /// Every node is to build a snapshot of the main line now, and purge the log before it.
    pub(crate) compacts: tokio::sync::Notify,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    pub(super) fn new(founding: Founding, theme: Theme, trace: Trace) -> Self {
        Self {
            founding: Mutex::new(founding),
            theme,
            now_ms: AtomicU64::default(),
            passed_ms: AtomicU64::default(),
            offsets_ms: all().map(|id| (id, Arc::default())).collect(),
            running: Mutex::default(),
            ended: Mutex::default(),
            anew: Mutex::default(),
            record: Mutex::default(),
            desk: Mutex::default(),
            people: Mutex::default(),
            trace: Mutex::new(trace),
            summary: Mutex::default(),
            quiet: AtomicBool::new(true),
            compacts: tokio::sync::Notify::new(),
        }
    }

    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.record)
    }

    pub(crate) fn trace(&self) -> MutexGuard<'_, Trace> {
        lock(&self.trace)
    }

    pub(crate) fn summary(&self) -> MutexGuard<'_, Summary> {
        lock(&self.summary)
    }

    /// This happened once more.
    pub(crate) fn count(&self, what: &str) {
        self.summary().count(what, 1);
    }

    pub(crate) fn note(&self, what: &str) {
        self.trace().note(self.now_ms(), what);
    }

    /// The operators' desk.
    pub(crate) fn desk(&self) -> MutexGuard<'_, Desk> {
        lock(&self.desk)
    }

    /// What people know.
    pub(crate) fn people(&self) -> MutexGuard<'_, people::Record> {
        lock(&self.people)
    }

    pub(crate) fn founding(&self) -> Founding {
        lock(&self.founding).clone()
    }

    /// Notes what nobody should ever be told: the run ends with the first.
    pub(crate) fn wrong(&self, what: String) {
        self.record().wrong.get_or_insert(what);
    }

    /// What this run is about.
    pub(crate) fn theme(&self) -> Theme {
        self.theme
    }

    /// The true time.
    pub(crate) fn time(&self) -> UnixMs {
        UnixMs(EPOCH_MS + self.now_ms() + self.passed_ms())
    }

    /// The time that was skipped for everybody.
    pub(crate) fn passed_ms(&self) -> u64 {
        self.passed_ms.load(Ordering::Relaxed)
    }

    /// The time until then passes for everybody at once, if it is yet to come.
    pub(crate) fn pass_until(&self, then: UnixMs) {
        let ms = then.since(self.time());
        if ms > 0 {
            self.note(&format!("{} minutes pass", ms / 60_000));
            self.passed_ms.fetch_add(ms, Ordering::Relaxed);
        }
    }

    /// How far a node's clock is wrong.
    pub(crate) fn offset_of(&self, id: u64) -> Arc<AtomicI64> {
        self.offsets_ms.get(&id).cloned().unwrap_or_default()
    }

    /// A node runs.
    pub(crate) fn begin(&self, id: u64, node: Node) {
        lock(&self.running).insert(id, node);
    }

    /// A node's process ended by itself.
    pub(crate) fn end(&self, id: u64, why: String) {
        lock(&self.running).remove(&id);
        lock(&self.ended).insert(id, why);
        self.desk().leave(id);
    }

    /// A node's process ends to begin anew under another id.
    pub(crate) fn starts_anew(&self, id: u64) {
        lock(&self.anew).insert(id);
    }

    /// Milliseconds since the simulation began.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    /// Whether clients ask for nothing more.
    pub(crate) fn quiet(&self) -> bool {
        self.quiet.load(Ordering::Relaxed)
    }

    /// The nodes that run.
    pub(crate) fn nodes(&self) -> BTreeMap<u64, Node> {
        lock(&self.running).clone()
    }

    /// The main line's state, as whoever has heard most of it knows it.
    pub(crate) fn latest(&self) -> Option<Arc<State>> {
        let nodes = self.nodes();
        let known = nodes.values().map(|node| node.main());
        let known = known.max_by_key(|main| (main.reference().epoch, *main.applied().borrow()));
        known.map(|main| main.state())
    }

    pub(crate) fn ended(&self) -> BTreeMap<u64, String> {
        lock(&self.ended).clone()
    }
}
