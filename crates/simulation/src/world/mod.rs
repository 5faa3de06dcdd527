//! The world: six hosts in two centres, their disks and clocks, and what happens to them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use consensus::cluster::node::FIRST_EPOCH;
use consensus::simulated::{dice, files};
use consensus::storage::base;
use domain::{LineId, LineRef, NodeId};

use crate::chaos::one_of;
use crate::founding::{founding, restored};
use crate::host::serve;
use crate::operator::{self, Desk, Kept, Mood};
use crate::world::trace::Trace;
use crate::{edge, people};

pub(crate) mod net;
mod shared;
pub(crate) mod trace;

pub(crate) use shared::Shared;
use shared::lock;

/// When every simulation begins.
pub(crate) const EPOCH_MS: u64 = 1_800_000_000_000;
/// The nodes of the primary, and of the secondary.
pub(crate) const EAST: [u64; 3] = [1, 2, 3];
pub(crate) const WEST: [u64; 3] = [4, 5, 6];
/// How long messages travel at most, inside a centre and between the two.
const INSIDE_MS_MAX: u64 = 4;
const BETWEEN_MS_MAX: u64 = 15;
/// How often the network delivers: mostly not every millisecond, which hosts spend on waiting.
const TICKS_MS: [u64; 8] = [1, 5, 5, 5, 5, 5, 5, 5];
/// Bytes in flight on a connection, in segments.
const TCP_CAPACITY: usize = 65_536;

pub(crate) fn all() -> impl Iterator<Item = u64> {
    EAST.into_iter().chain(WEST)
}

pub(crate) fn host(id: u64) -> String {
    format!("node{id}")
}

/// The folder of a node.
pub(crate) fn data(id: u64) -> PathBuf {
    PathBuf::from(format!("/{}", host(id)))
}

/// What the nodes of a restored cluster begin with: a machine that is replaced is given it too.
pub(crate) fn base_file() -> PathBuf {
    PathBuf::from("/safe").join(base::FILE)
}

/// What a run is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Theme {
    /// Everything goes wrong, so that few promotions come to their end.
    Everything,
    /// The primary is lost, or cut off, or looks as if it were, and little else happens.
    Disasters,
    /// Everything goes wrong, but seldom, so that one drill follows another.
    Drills,
}

/// The world, which moves by `step`.
pub(crate) struct World {
    sim: turmoil::Sim<'static>,
    pub(crate) shared: Arc<Shared>,
    tick_ms: u64,
    down: BTreeSet<u64>,
    /// Of the latest main line that any node was ever in.
    epoch: u64,
    faulty: BTreeMap<u64, files::Fault>,
    /// Nodes whose disk has returned errors since they started. A later stall may replace the fault.
    failed_disks: BTreeSet<u64>,
}

impl World {
    /// Six hosts, all of them starting.
    pub(crate) fn new(seed: u64, trace: Trace) -> Option<Self> {
        dice::seed(seed);
        let tick_ms = one_of(&TICKS_MS)?;
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
            .simulation_duration(Duration::from_secs(86_400))
            .tick_duration(Duration::from_millis(tick_ms))
            .min_message_latency(Duration::from_millis(0))
            .max_message_latency(Duration::from_millis(INSIDE_MS_MAX))
            .tcp_capacity(TCP_CAPACITY)
            // A port that a connection was refused from is never free again.
            .ephemeral_ports(10_000..=65_535)
            .enable_random_order();
        let theme = match dice::below(3) {
            0 => Theme::Disasters,
            1 => Theme::Drills,
            _ => Theme::Everything,
        };
        let shared = Arc::new(Shared::new(founding(&edge::FIRST)?, theme, trace));
        let mut world = Self {
            sim: builder.build(),
            shared,
            tick_ms,
            down: BTreeSet::new(),
            epoch: 0,
            faulty: BTreeMap::new(),
            failed_disks: BTreeSet::new(),
        };
        world.shared.note(&format!("this run is about {theme:?}"));
        for id in all() {
            let shared = Arc::clone(&world.shared);
            world
                .sim
                .host(host(id), move || serve(id, Arc::clone(&shared)));
        }
        let shared = Arc::clone(&world.shared);
        world
            .sim
            .host(people::HOST, move || people::run(Arc::clone(&shared)));
        world.set_distance(BETWEEN_MS_MAX);
        Some(world)
    }

    /// One tick passes.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| error.to_string())?;
        self.shared
            .now_ms
            .fetch_add(self.tick_ms, Ordering::Relaxed);
        let anew = std::mem::take(&mut *lock(&self.shared.anew));
        for id in anew {
            // One that crashed since starts in its own time.
            if self.down.contains(&id) {
                continue;
            }
            self.crash(id, false);
            self.boot(id);
        }
        Ok(())
    }

    /// Starts the machines whose disk was lost and whose place has another id on the main line now:
    /// before that, they would speak under one whose promises they have forgotten.
    pub(crate) fn bring_back(&mut self) {
        let lost = self.shared.desk().lost.clone();
        let nodes = self.shared.nodes();
        // An old primary that goes on alone may replace it too: that brings it back to nobody else,
        // also while no node of the latest line runs.
        let epochs = nodes.values().map(|node| node.main().reference().epoch);
        self.epoch = epochs.fold(self.epoch, u64::max);
        for (place, id) in lost {
            if self.is_replaced(id) {
                self.shared.desk().lost.remove(&place);
                self.boot(place);
            }
        }
        // It believes nobody of this line, so operators empty its disk once it is replaced.
        if !self.shared.desk().promotions.is_under_way() {
            for (place, node) in nodes {
                if operator::waits_in_vain(&node, self.epoch) && self.is_replaced(node.id()) {
                    self.lose(place);
                }
            }
        }
    }

    /// Whether the latest main line has a later id at the place of this one.
    fn is_replaced(&self, id: NodeId) -> bool {
        self.shared.nodes().values().any(|node| {
            let main = node.main();
            if main.reference().epoch != self.epoch {
                return false;
            }
            let state = main.state();
            let now = state.centres().and_then(|centres| centres.at_place(id));
            // Who has just come back may have an old state, with an earlier id.
            main.running().is_ok() && now.is_some_and(|now| now.id > id)
        })
    }

    pub(crate) fn up(&self) -> Vec<u64> {
        all().filter(|id| !self.down.contains(id)).collect()
    }

    pub(crate) fn down(&self) -> Vec<u64> {
        self.down.iter().copied().collect()
    }

    /// The process of a node is gone from one moment to the next; with `power`, what was not synced
    /// is lost too, and its peers hear nothing of it.
    pub(crate) fn crash(&mut self, id: u64, power: bool) {
        if !self.down.insert(id) {
            return;
        }
        self.shared
            .note(&format!("node {id} crashes, power cut: {power}"));
        lock(&self.shared.running).remove(&id);
        lock(&self.shared.ended).remove(&id);
        self.shared.desk().leave(id);
        files::turn_off(&data(id));
        if power {
            for other in all().filter(|other| *other != id) {
                self.sim.partition(host(id), host(other));
            }
        }
        self.sim.crash(host(id));
        if power {
            files::cut_power(&data(id));
        }
    }

    /// The machine of a node is gone, and its disk with it. Another one is in its place, has nothing on
    /// its disk, and does not start before the node was replaced.
    pub(crate) fn lose(&mut self, id: u64) {
        let node = self.shared.nodes().get(&id).map(|node| node.id());
        let Some(node) = node else { return };
        self.crash(id, true);
        files::replace_disk(&data(id));
        self.shared
            .note(&format!("the disk of node {node} is lost"));
        self.shared.desk().lost.insert(id, node);
        self.shared.desk().emptied.insert(node, self.epoch);
    }

    /// Both centres are lost with their disks, and another cluster is founded from a backup.
    ///
    /// # Errors
    /// Why it cannot be.
    pub(crate) fn restore(&mut self, kept: &Kept) -> Result<(), String> {
        for id in all() {
            self.crash(id, true);
            files::replace_disk(&data(id));
        }
        let (shared, backup) = (&self.shared, &kept.backup);
        shared.note(&format!(
            "all is lost, and restored as of {} in epoch {}",
            backup.log, backup.epoch
        ));
        let founding = restored(kept, shared.time()).ok_or("no cluster can be founded")?;
        let line = LineRef {
            cluster: founding.cluster,
            line: LineId::Main,
            epoch: FIRST_EPOCH,
        };
        base::write(&base_file(), line.cluster, &kept.state).map_err(|error| error.to_string())?;
        *lock(&shared.founding) = founding;
        let record = shared.record().restored(&line, &kept.state);
        *shared.record() = record;
        *shared.desk() = Desk::default();
        shared.count("act:restored a backup");
        self.epoch = FIRST_EPOCH;
        all().for_each(|id| self.boot(id));
        Ok(())
    }

    /// A node that is down starts again, its disk whole.
    pub(crate) fn boot(&mut self, id: u64) {
        if self.shared.desk().lost.contains_key(&id) || !self.down.remove(&id) {
            return;
        }
        self.shared.note(&format!("node {id} starts"));
        self.set_fault(id, None);
        self.failed_disks.remove(&id);
        files::turn_on(&data(id));
        for other in all().filter(|other| *other != id) {
            self.sim.release(host(id), host(other));
        }
        self.sim.bounce(host(id));
    }

    /// Something is wrong with the disk of a node, or nothing any more.
    pub(crate) fn set_fault(&mut self, id: u64, fault: Option<files::Fault>) {
        if fault.is_some() || self.faulty.contains_key(&id) {
            self.shared.note(&format!("disk of node {id}: {fault:?}"));
        }
        if !matches!(fault, None | Some(files::Fault::Stalling(_))) {
            self.failed_disks.insert(id);
        }
        match fault {
            Some(fault) => self.faulty.insert(id, fault),
            None => self.faulty.remove(&id),
        };
        files::set_fault(&data(id), fault);
    }

    /// The disk of a node is as quick as before, if it was slow alone.
    pub(crate) fn quicken(&mut self, id: u64) {
        if let Some(files::Fault::Stalling(_)) = self.faulty.get(&id) {
            self.set_fault(id, None);
        }
    }

    /// Whether the node's disk has a fault now.
    pub(crate) fn is_faulty(&self, id: u64) -> bool {
        self.faulty.contains_key(&id)
    }

    /// Whether the node's disk explains its exit. A store stays failed after its disk recovers.
    pub(crate) fn disk_explains_exit(&self, id: u64) -> bool {
        self.is_faulty(id) || self.failed_disks.contains(&id)
    }

    /// The clock of a node goes wrong, or right again.
    pub(crate) fn set_offset(&self, id: u64, offset_ms: i64) {
        self.shared
            .note(&format!("clock of node {id}: {offset_ms} ms"));
        if let Some(offset) = self.shared.offsets_ms.get(&id) {
            offset.store(offset_ms, Ordering::Relaxed);
        }
    }

    /// Nothing gets from the one nodes to the others, nor back if `both`.
    pub(crate) fn part(&self, from: &[u64], to: &[u64], both: bool) {
        self.shared
            .note(&format!("cut {from:?} to {to:?}, both ways: {both}"));
        for (one, other) in pairs(from, to) {
            if both {
                self.sim.partition(host(one), host(other));
            } else {
                self.sim.partition_oneway(host(one), host(other));
            }
        }
    }

    /// What the one nodes and the others send each other is kept back until the links are whole
    /// again, and arrives then, as over a short cut: a cut connection loses what was sent for good.
    pub(crate) fn hold(&self, some: &[u64], others: &[u64]) {
        self.shared
            .note(&format!("held back between {some:?} and {others:?}"));
        for (one, other) in pairs(some, others) {
            self.sim.hold(host(one), host(other));
        }
    }

    /// What the centres send each other travels for so long at most.
    pub(crate) fn set_distance(&self, most_ms: u64) {
        self.shared
            .note(&format!("up to {most_ms} ms between the centres"));
        for (east, west) in pairs(&EAST, &WEST) {
            let most = Duration::from_millis(most_ms);
            self.sim
                .set_link_max_message_latency(host(east), host(west), most);
        }
    }

    /// All links are whole, but those of nodes without power.
    pub(crate) fn mend(&self) {
        self.shared.note("all links are whole");
        self.set_distance(BETWEEN_MS_MAX);
        let up = self.up();
        for (one, other) in pairs(&up, &up) {
            if one < other {
                self.sim.release(host(one), host(other));
            }
        }
    }

    /// Operators are up to something else.
    pub(crate) fn set_mood(&self, mood: Mood) {
        self.shared.note(&format!("operators: {mood:?}"));
        self.shared.desk().mood = mood;
    }

    /// Clients begin to ask, or ask for nothing more.
    pub(crate) fn set_quiet(&self, quiet: bool) {
        self.shared.note(&format!("clients are quiet: {quiet}"));
        self.shared.quiet.store(quiet, Ordering::Relaxed);
    }
}

fn pairs(from: &[u64], to: &[u64]) -> Vec<(u64, u64)> {
    let pairs = from
        .iter()
        .flat_map(|one| to.iter().map(|other| (*one, *other)));
    pairs.collect()
}
