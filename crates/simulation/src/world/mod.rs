//! The simulated environment: six hosts in two centres and sometimes a witness, with their network,
//! disks and clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use consensus::cluster::node::FIRST_EPOCH;
use consensus::simulated::{dice, files};
use consensus::storage::base;
use domain::topology::protection::Mode;
use domain::{LineId, LineRef, NodeId};

use crate::chaos::one_of;
use crate::founding::{founding, restored};
use crate::host::serve;
use crate::operator::{self, OperatorMode, OperatorState, StoredBackup};
use crate::world::trace::Trace;
use crate::{edge, people};

pub(crate) mod net;
mod scenario;
mod shared;
pub(crate) mod trace;
pub(crate) mod witness;

pub(crate) use scenario::{Scenario, WitnessPlan};
pub(crate) use shared::Shared;
use shared::lock;
pub(crate) use witness::WITNESS;

/// The Unix time at which every simulation starts.
pub(crate) const EPOCH_MS: u64 = 1_800_000_000_000;
/// The nodes of the initial primary, and of the initial secondary.
pub(crate) const EAST: [u64; 3] = [1, 2, 3];
pub(crate) const WEST: [u64; 3] = [4, 5, 6];
/// A margin above any clock's error, except while a run sets all clocks hours ahead.
pub(crate) const CLOCK_MARGIN_MS: u64 = 35_000;
/// The maximum message latency within a centre, and between the centres.
const INSIDE_MS_MAX: u64 = 4;
const BETWEEN_MS_MAX: u64 = 15;
/// The possible tick lengths. Most runs use 5 ms, because hosts are idle in most 1 ms ticks.
const TICKS_MS: [u64; 8] = [1, 5, 5, 5, 5, 5, 5, 5];
const WITNESS_TICK_MS: u64 = 5;
/// The maximum number of TCP segments in flight per connection.
const TCP_CAPACITY: usize = 65_536;

pub(crate) fn all() -> impl Iterator<Item = u64> {
    EAST.into_iter().chain(WEST)
}

pub(crate) fn host(id: u64) -> String {
    match id {
        WITNESS => "witness".to_owned(),
        _ => format!("node{id}"),
    }
}

pub(crate) fn data(id: u64) -> PathBuf {
    PathBuf::from(format!("/{}", host(id)))
}

/// Returns the path of the file from which a restored cluster loads its initial state. The file is
/// outside the nodes' data folders, so it survives the loss of a node's disk.
pub(crate) fn base_file() -> PathBuf {
    PathBuf::from("/safe").join(base::FILE)
}

/// The mix of faults in a run without a `Scenario`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Theme {
    /// Faults of every kind occur often, so few promotions complete.
    Everything,
    /// The faults concentrate on losing the primary, really or only apparently.
    Disasters,
    /// Faults of every kind occur rarely, which leaves time for several drills in a row.
    Drills,
    /// Leaders are replaced while their messages are held, mostly without synchronous replication.
    Elections,
}

/// The simulated environment, advanced by `step`.
pub(crate) struct World {
    sim: turmoil::Sim<'static>,
    pub(crate) shared: Arc<Shared>,
    tick_ms: u64,
    down: BTreeSet<u64>,
    /// The highest main-line epoch that any node has reached.
    epoch: u64,
    faulty: BTreeMap<u64, files::Fault>,
    /// Nodes whose disk has been failing or full since their last start. `faulty` cannot show this,
    /// because a later slowdown overwrites the node's entry there.
    failed_disks: BTreeSet<u64>,
}

impl World {
    /// Creates and starts the hosts.
    pub(crate) fn new(seed: u64, trace: Trace) -> Option<Self> {
        dice::seed(seed);
        let scenario = Scenario::from_seed(seed);
        let tick_ms = match scenario.and_then(Scenario::witness_plan) {
            Some(_) => WITNESS_TICK_MS,
            None => one_of(&TICKS_MS)?,
        };
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH + Duration::from_millis(EPOCH_MS))
            .simulation_duration(Duration::from_secs(86_400))
            .tick_duration(Duration::from_millis(tick_ms))
            .min_message_latency(Duration::from_millis(0))
            .max_message_latency(Duration::from_millis(INSIDE_MS_MAX))
            .tcp_capacity(TCP_CAPACITY)
            // turmoil never frees the local port of a refused connection, so use a wide range.
            .ephemeral_ports(10_000..=65_535)
            .enable_random_order();
        let theme = match dice::below(3) {
            _ if scenario::ELECTION_SEEDS.contains(&seed) => Theme::Elections,
            0 => Theme::Disasters,
            1 => Theme::Drills,
            _ => Theme::Everything,
        };
        let mut founding = founding(&edge::FIRST, scenario)?;
        // Otherwise the wait for the secondary hides what the primary's own quorum lets through.
        if theme == Theme::Elections && !dice::once_in(4) {
            founding.policy.protection = Mode::Async;
        }
        let has_leavers = scenario
            .and_then(Scenario::cell)
            .map_or(seed >= scenario::FIRST_REMOVAL_SEED, |cell| {
                cell.has_leavers
            });
        let shared = Arc::new(Shared::new(founding, theme, scenario, has_leavers, trace));
        let mut world = Self {
            sim: builder.build(),
            shared,
            tick_ms,
            down: BTreeSet::new(),
            epoch: 0,
            faulty: BTreeMap::new(),
            failed_disks: BTreeSet::new(),
        };
        world.shared.note(&match scenario {
            Some(scenario) => format!("scenario: {scenario:?}"),
            None => format!("theme: {theme:?}"),
        });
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
        world.set_inter_centre_latency(BETWEEN_MS_MAX);
        if world.shared.witness_plan().is_some() {
            world.add_witness();
        }
        Some(world)
    }

    fn add_witness(&mut self) {
        let shared = Arc::clone(&self.shared);
        self.sim
            .host(host(WITNESS), move || witness::serve(Arc::clone(&shared)));
        for id in all() {
            let most = Duration::from_millis(BETWEEN_MS_MAX);
            self.sim
                .set_link_max_message_latency(host(id), host(WITNESS), most);
        }
    }

    /// Returns the nodes' machine numbers, and the witness's if there is one.
    pub(crate) fn machines(&self) -> Vec<u64> {
        let witness = self.shared.witness_plan().map(|_| WITNESS);
        all().chain(witness).collect()
    }

    /// Destroys the witness's disk. It has a new identity when it starts again.
    pub(crate) fn lose_witness(&mut self) {
        self.crash(WITNESS, true);
        files::replace_disk(&data(WITNESS));
        self.shared.note("the disk of the witness is lost");
        let disks_lost = &self.shared.witness_disks_lost;
        disks_lost.fetch_add(1, Ordering::Relaxed);
    }

    /// Advances the simulation by one tick.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| error.to_string())?;
        self.shared
            .now_ms
            .fetch_add(self.tick_ms, Ordering::Relaxed);
        let restarting = std::mem::take(&mut *lock(&self.shared.pending_restarts));
        for id in restarting {
            // If the node crashed after it requested the restart, the fault injector restarts it
            // later.
            if self.down.contains(&id) {
                continue;
            }
            self.crash(id, false);
            self.boot(id);
        }
        Ok(())
    }

    /// Starts each machine that lost its disk, once the main line has given it a new node id. If it
    /// started earlier, it would run under its old id, having forgotten its Raft votes and log.
    pub(crate) fn restart_replaced_nodes(&mut self) {
        let lost = self.shared.operators().lost.clone();
        let nodes = self.shared.nodes();
        // An isolated old primary may also replace a node, so count only replacements in the latest
        // epoch. Remember that epoch, because all of its nodes may be down for a while.
        let epochs = nodes.values().map(|node| self.shared.epoch_of(node));
        self.epoch = epochs.fold(self.epoch, u64::max);
        for (slot, id) in lost {
            if self.is_replaced(id) {
                self.shared.operators().lost.remove(&slot);
                self.boot(slot);
            }
        }
        // A node that stopped for a promotion that operators then abandoned refuses to rejoin the
        // current main line. Wipe its disk once operators have replaced the node.
        if !self.shared.operators().promotions.is_under_way() {
            for (slot, node) in nodes {
                let is_stranded = operator::stopped_for_abandoned_promotion(&node, self.epoch)
                    || operator::follows_dead_order(&self.shared, &node);
                if is_stranded && self.is_replaced(node.id()) {
                    self.lose(slot);
                }
            }
        }
    }

    /// Whether the latest main line has given this node's machine a newer node id.
    fn is_replaced(&self, id: NodeId) -> bool {
        self.shared.nodes().values().any(|node| {
            let main = node.main();
            if main.reference().epoch != self.epoch {
                return false;
            }
            let state = main.state();
            let now = state.centres().and_then(|centres| centres.node_in_slot(id));
            // Require a greater id: a node that has just restarted may have an old state, with a
            // lower id.
            main.running().is_ok() && now.is_some_and(|now| now.id > id)
        })
    }

    pub(crate) fn up(&self) -> Vec<u64> {
        all().filter(|id| !self.down.contains(id)).collect()
    }

    pub(crate) fn down(&self) -> Vec<u64> {
        self.down.iter().copied().collect()
    }

    /// Kills a node's process. With `power`, data that was not fsynced is lost too, and peers get
    /// no connection reset.
    pub(crate) fn crash(&mut self, id: u64, power: bool) {
        if !self.down.insert(id) {
            return;
        }
        self.shared
            .note(&format!("node {id} crashes, power cut: {power}"));
        lock(&self.shared.running).remove(&id);
        lock(&self.shared.ended).remove(&id);
        self.shared.operators().leave(id);
        files::turn_off(&data(id));
        if power {
            for other in self.machines().into_iter().filter(|other| *other != id) {
                self.sim.partition(host(id), host(other));
            }
        }
        self.sim.crash(host(id));
        if power {
            files::cut_power(&data(id));
        }
    }

    /// Destroys a node's machine and disk. The empty replacement machine starts only after the node
    /// has been replaced on the main line.
    pub(crate) fn lose(&mut self, id: u64) {
        let node = self.shared.nodes().get(&id).map(|node| node.id());
        let Some(node) = node else { return };
        self.crash(id, true);
        files::replace_disk(&data(id));
        self.shared
            .note(&format!("the disk of node {node} is lost"));
        self.shared.operators().lost.insert(id, node);
        self.shared.operators().wiped.insert(node, self.epoch);
    }

    /// Destroys both centres with their disks, and bootstraps a new cluster from a backup.
    ///
    /// # Errors
    /// If the new cluster's initial configuration or state file cannot be created.
    pub(crate) fn restore(&mut self, stored: &StoredBackup) -> Result<(), String> {
        for id in all() {
            self.crash(id, true);
            files::replace_disk(&data(id));
        }
        let (shared, backup) = (&self.shared, &stored.backup);
        shared.note(&format!(
            "both centres are lost, and restored from the backup at {} in epoch {}",
            backup.log, backup.epoch
        ));
        let founding =
            restored(stored, shared.time()).ok_or("cannot build the bootstrap record")?;
        let line = LineRef {
            cluster: founding.cluster,
            line: LineId::Main,
            epoch: FIRST_EPOCH,
        };
        base::write(&base_file(), line.cluster, &stored.state)
            .map_err(|error| error.to_string())?;
        *lock(&shared.founding) = founding;
        let record = shared.record().restored(&line, &stored.state);
        *shared.record() = record;
        *shared.operators() = OperatorState::default();
        shared.count("act:restored a backup");
        self.epoch = FIRST_EPOCH;
        all().for_each(|id| self.boot(id));
        Ok(())
    }

    /// Restarts a crashed node, and clears its disk fault.
    pub(crate) fn boot(&mut self, id: u64) {
        if self.shared.operators().lost.contains_key(&id) || !self.down.remove(&id) {
            return;
        }
        self.shared.note(&format!("node {id} starts"));
        self.set_fault(id, None);
        self.failed_disks.remove(&id);
        files::turn_on(&data(id));
        for other in self.machines().into_iter().filter(|other| *other != id) {
            self.sim.release(host(id), host(other));
        }
        self.sim.bounce(host(id));
    }

    /// Sets or clears a node's disk fault.
    pub(crate) fn set_fault(&mut self, id: u64, fault: Option<files::Fault>) {
        if fault.is_some() || self.faulty.contains_key(&id) {
            self.shared.note(&format!("disk of node {id}: {fault:?}"));
        }
        if !matches!(
            fault,
            None | Some(files::Fault::Stalling(_) | files::Fault::Hung)
        ) {
            self.failed_disks.insert(id);
        }
        match fault {
            Some(fault) => self.faulty.insert(id, fault),
            None => self.faulty.remove(&id),
        };
        files::set_fault(&data(id), fault);
    }

    /// Clears a node's disk fault if the disk is only slow or hung, and not failing or full.
    pub(crate) fn clear_stall(&mut self, id: u64) {
        if let Some(files::Fault::Stalling(_) | files::Fault::Hung) = self.faulty.get(&id) {
            self.set_fault(id, None);
        }
    }

    pub(crate) fn is_faulty(&self, id: u64) -> bool {
        self.faulty.contains_key(&id)
    }

    /// Whether a disk fault explains why the node exited. Past faults count too, because a node's
    /// storage stays failed after its disk recovers.
    pub(crate) fn disk_explains_exit(&self, id: u64) -> bool {
        self.is_faulty(id) || self.failed_disks.contains(&id)
    }

    /// Sets the offset of a node's clock from the true time.
    pub(crate) fn set_offset(&self, id: u64, offset_ms: i64) {
        self.shared
            .note(&format!("clock of node {id}: {offset_ms} ms"));
        if let Some(offset) = self.shared.offsets_ms.get(&id) {
            offset.store(offset_ms, Ordering::Relaxed);
        }
    }

    /// Drops all messages from `from` to `to`, and in the other direction too if `both`.
    pub(crate) fn partition(&self, from: &[u64], to: &[u64], both: bool) {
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

    /// Delays messages between the two groups until the links are repaired. Unlike a partition,
    /// this loses nothing.
    pub(crate) fn hold(&self, some: &[u64], others: &[u64]) {
        self.shared.note(&format!(
            "messages are delayed between {some:?} and {others:?}"
        ));
        for (one, other) in pairs(some, others) {
            self.sim.hold(host(one), host(other));
        }
    }

    pub(crate) fn set_inter_centre_latency(&self, most_ms: u64) {
        self.shared
            .note(&format!("up to {most_ms} ms between the centres"));
        for (east, west) in pairs(&EAST, &WEST) {
            let most = Duration::from_millis(most_ms);
            self.sim
                .set_link_max_message_latency(host(east), host(west), most);
        }
    }

    /// Repairs all links between running machines.
    pub(crate) fn repair_links(&self) {
        self.shared.note("all links are repaired");
        net::unblock();
        self.set_inter_centre_latency(BETWEEN_MS_MAX);
        let mut up = self.machines();
        up.retain(|id| !self.down.contains(id));
        for (one, other) in pairs(&up, &up) {
            if one < other {
                self.sim.release(host(one), host(other));
            }
        }
    }

    pub(crate) fn set_operator_mode(&self, mode: OperatorMode) {
        self.shared.note(&format!("operators: {mode:?}"));
        self.shared.operators().mode = mode;
    }

    /// Stops or resumes the clients' requests.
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
