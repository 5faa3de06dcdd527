//! Fault injection: chooses faults and their timing from the seed.

use std::collections::{BTreeMap, BTreeSet};

use consensus::simulated::dice;
use consensus::simulated::files::Fault;
use domain::schedule::session::Phase;
use domain::topology::cluster::Centre;
use domain::{NodeId, SessionId};

use crate::operator::SecondaryOutage;
use crate::world::{EAST, Scenario, Theme, WEST, WITNESS, World, all};

mod episodes;
mod holds;
mod witness;

pub(crate) use witness::claimant;

/// The range of the pause between two faults, for each `Theme`.
const CALM_MS: (u64, u64) = (100, 2_500);
const CALM_BETWEEN_DISASTERS_MS: (u64, u64) = (2_000, 6_000);
const CALM_BETWEEN_ELECTIONS_MS: (u64, u64) = (300, 1_000);
const CALM_BETWEEN_DRILLS_MS: (u64, u64) = (2_000, 12_000);
/// The range of the pause between two faults in a `Scenario` run. There, cut links and slow disks
/// recover after a time within `BRIEF_MS`.
const CALM_IN_SCENARIO_MS: (u64, u64) = (7_000, 12_000);
const BRIEF_MS: (u64, u64) = (1_000, 5_000);
/// The length of the primary's outage in a drill: usually long enough for the secondary to notice.
const PRIMARY_OUTAGE_MS: (u64, u64) = (5_000, 16_000);
/// The time in which a primary that is cut off degrades, and acknowledges some removals.
const ALONE_MS: u64 = 6_000;
/// The number of times that a flapping link changes state, and the time between changes.
const FLAPS: (u64, u64) = (4, 12);
const FLAP_MS: (u64, u64) = (50, 900);
/// The range of the maximum latency on a slow link.
const SLOW_LINK_MS: (u64, u64) = (100, 1_500);
/// The delay between isolating the leader and alerting the operators. It allows for a new election.
const ELECTION_MS: (u64, u64) = (1_500, 4_000);
/// The time for which links hold messages back. It is too short for replication to degrade.
const HELD_MS: (u64, u64) = (300, 2_000);
/// The maximum fsync time on a slow disk, and the duration of the slowdown.
const SLOW_MS: (u64, u64) = (100, 400);
const SLOW_FOR_MS: u64 = 3_000;
/// Some faults slow a disk or purge a log, and then cut the power. This is the delay before the
/// cut.
const POWER_CUT_AFTER_MS: (u64, u64) = (150, 400);
/// The interval for polling for a newly opened session. After one in `PURGE_ONCE_IN` openings, all
/// nodes purge their logs and lose power.
const OPENING_POLL_MS: u64 = 50;
const PURGE_ONCE_IN: u64 = 3;
/// The largest offset of a faulty clock from the true time, in either direction.
const OFFSET_MS_MAX: u64 = 30_000;

/// A kind of fault. The variant names appear in the run's summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    Crash,
    PowerCut,
    CentreCrash,
    CentrePowerCut,
    Cut,
    OneWayCut,
    CentresCut,
    CentresOneWayCut,
    Isolation,
    /// A centre or a single node is repeatedly cut off and reconnected.
    Flapping,
    SlowLink,
    /// Each direction of a leader's connections is held and released by itself.
    HeldLeader,
    /// All links are repaired.
    Mend,
    Disk,
    Stall,
    Clock,
    /// A machine is lost with its disk.
    Loss,
    /// Operators are told that the primary is lost. It may be down, cut off or in fact healthy.
    Disaster,
    /// Right after a session opens, all nodes purge their logs and lose power.
    Forgetting,
    /// The primary is powered off or cut off for a drill.
    PrimaryAway,
}

const KINDS: &[FaultKind] = &[
    FaultKind::Crash,
    FaultKind::Crash,
    FaultKind::PowerCut,
    FaultKind::PowerCut,
    FaultKind::CentreCrash,
    FaultKind::CentrePowerCut,
    FaultKind::Cut,
    FaultKind::OneWayCut,
    FaultKind::CentresCut,
    FaultKind::CentresOneWayCut,
    FaultKind::Isolation,
    FaultKind::Flapping,
    FaultKind::SlowLink,
    FaultKind::HeldLeader,
    FaultKind::Mend,
    FaultKind::Mend,
    FaultKind::Disk,
    FaultKind::Stall,
    FaultKind::Clock,
    FaultKind::Loss,
    FaultKind::Disaster,
    FaultKind::Disaster,
];
/// The faults to choose from in runs that concentrate on losing the primary (`Theme::Disasters`).
const DISASTERS: &[FaultKind] = &[
    FaultKind::Disaster,
    FaultKind::Mend,
    FaultKind::Disaster,
    FaultKind::Mend,
    FaultKind::Loss,
];
/// The faults to choose from under `Theme::Elections`. A cut between the centres degrades the line.
const ELECTIONS: &[FaultKind] = &[
    FaultKind::HeldLeader,
    FaultKind::HeldLeader,
    FaultKind::HeldLeader,
    FaultKind::HeldLeader,
    FaultKind::CentresCut,
    FaultKind::Mend,
];

/// The fault injector and its scheduled events.
#[derive(Default)]
pub(crate) struct Chaos {
    next_ms: u64,
    /// The restart time of each crashed node.
    boots: BTreeMap<u64, u64>,
    /// The time at which the operators will be told that the primary appears to be lost.
    alarms_at_ms: Option<u64>,
    /// The time at which slow disks recover.
    disks_recover_at_ms: Option<u64>,
    opened: Option<SessionId>,
    /// The time of each node's scheduled power cut.
    power_cuts: BTreeMap<u64, u64>,
    /// Scheduled network changes: the nodes to isolate, by time. An empty list repairs all links.
    links: BTreeMap<u64, Vec<u64>>,
    holds: holds::HoldSchedule,
    episodes: witness::EpisodeRunner,
}

/// Removes and returns the nodes whose scheduled time has come.
fn due(times: &mut BTreeMap<u64, u64>, now: u64) -> Vec<u64> {
    let due = times.extract_if(.., |_, at| *at <= now);
    due.map(|(id, _)| id).collect()
}

pub(crate) fn one_of<T: Clone>(these: &[T]) -> Option<T> {
    let at = usize::try_from(dice::below(these.len() as u64)).ok()?;
    these.get(at).cloned()
}

/// The machine numbers (1 to 6) of the current primary and of the current secondary.
struct CentreSlots {
    primary: Vec<u64>,
    secondary: Vec<u64>,
}

impl CentreSlots {
    fn from_world(world: &World) -> Option<Self> {
        let state = world.shared.latest();
        let centres = state.as_ref().and_then(|state| state.centres())?;
        let slots = |centre: &Centre| -> Vec<u64> {
            let nodes = centre.nodes.iter();
            nodes.map(|node| node.id.slot().0).collect()
        };
        Some(Self {
            primary: slots(&centres.primary),
            secondary: centres.secondary.as_ref().map(slots).unwrap_or_default(),
        })
    }
}

/// Picks a node whose disk can be destroyed without losing an acknowledged write. Returns `None`
/// unless the cluster is fully healthy, with every earlier lost node replaced.
fn expendable_node(world: &World) -> Option<u64> {
    let is_idle = {
        let operators = world.shared.operators();
        operators.lost.is_empty() && !operators.promotions.is_under_way()
    };
    let nodes = world.shared.nodes();
    let main = nodes.get(&leader(world)?).map(|node| node.main())?;
    let state = main.state();
    let centres = state.centres()?;
    let primary = centres.primary.nodes.iter().map(|node| node.id);
    let primary: BTreeSet<NodeId> = primary.collect();
    let is_healthy = is_idle
        && nodes.len() == all().count()
        && main.group().membership().voters == primary
        && state.secondary_nodes().count() == WEST.len()
        && centres.former.is_none()
        && centres.switch.is_none()
        && state.header().protection.degraded_since.is_none();
    let ids: Vec<u64> = nodes.keys().copied().collect();
    one_of(&ids).filter(|_| is_healthy)
}

impl Chaos {
    /// Runs the scheduled events that are due, and injects the next fault when it is time.
    pub(crate) fn step(&mut self, world: &mut World) {
        let now = world.shared.now_ms();
        for id in due(&mut self.boots, now) {
            world.boot(id);
        }
        for id in due(&mut self.power_cuts, now) {
            self.crash(world, id, true);
        }
        // Restart processes that exited because of a disk fault. The restart repairs the disk.
        for id in world.shared.ended().into_keys() {
            if world.is_faulty(id) {
                self.crash(world, id, false);
            }
        }
        if self.alarms_at_ms.take_if(|at| *at <= now).is_some() {
            world.shared.operators().promotions.alarmed = true;
        }
        for (_, nodes) in self.links.extract_if(..=now, |_, _| true) {
            match nodes.is_empty() {
                true => world.repair_links(),
                false => isolate(world, &nodes),
            }
        }
        self.holds.advance(world, now);
        if std::mem::take(&mut world.shared.operators().wants_primary_outage) {
            self.inject(world, FaultKind::PrimaryAway);
        }
        if self.disks_recover_at_ms.take_if(|at| *at <= now).is_some() {
            all().for_each(|id| world.clear_stall(id));
        }
        if let Some(plan) = world.shared.witness_plan() {
            return self.step_with_witness(world, plan);
        }
        if let Some(scenario) = world.shared.scenario() {
            return self.step_in_scenario(world, scenario);
        }
        if now.is_multiple_of(OPENING_POLL_MS) {
            self.poll_openings(world);
        }
        if now < self.next_ms {
            return;
        }
        let (kinds, (least, most)) = match world.shared.theme() {
            Theme::Everything => (KINDS, CALM_MS),
            Theme::Elections => (ELECTIONS, CALM_BETWEEN_ELECTIONS_MS),
            Theme::Drills => (KINDS, CALM_BETWEEN_DRILLS_MS),
            Theme::Disasters => (DISASTERS, CALM_BETWEEN_DISASTERS_MS),
        };
        self.next_ms = now + dice::between(least, most);
        let Some(kind) = one_of(kinds) else { return };
        self.inject(world, kind);
    }

    /// Injects faults in a `Scenario` run: an outage of the secondary if operators requested one,
    /// and otherwise only brief faults, so that the scenario can make progress.
    fn step_in_scenario(&mut self, world: &mut World, scenario: Scenario) {
        let wanted = world.shared.operators().scenario.wanted_outage.take();
        if let Some(outage) = wanted {
            self.start_secondary_outage(world, outage);
        }
        let now = world.shared.now_ms();
        if now < self.next_ms {
            return;
        }
        let is_first = self.next_ms == 0;
        self.next_ms = now + dice::between(CALM_IN_SCENARIO_MS.0, CALM_IN_SCENARIO_MS.1);
        // People first need time to set up 2FA and to log in.
        if is_first {
            return;
        }
        if scenario == Scenario::Promotion && world.shared.has_leavers && !dice::once_in(3) {
            return self.cut_off_primary(world);
        }
        let mut kinds = KINDS.to_vec();
        if scenario.has_scheduled_drills() {
            // A node that loses its disk also loses its promise not to open a session.
            kinds.retain(|kind| !matches!(kind, FaultKind::Loss | FaultKind::Disaster));
        } else if scenario == Scenario::Promotion && !dice::once_in(4) {
            kinds = vec![FaultKind::Disaster];
        }
        let Some(kind) = one_of(&kinds) else { return };
        self.inject(world, kind);
        let recovery = now + dice::between(BRIEF_MS.0, BRIEF_MS.1);
        self.links.insert(recovery, Vec::new());
        self.disks_recover_at_ms = Some(recovery);
    }

    /// Lets the primary acknowledge writes alone for a while, and then reports it as lost.
    fn cut_off_primary(&mut self, world: &mut World) {
        let Some(CentreSlots { primary, .. }) = CentreSlots::from_world(world) else {
            return;
        };
        world.shared.count("fault:PrimaryAlone");
        isolate(world, &primary);
        let alarm = world.shared.now_ms() + ALONE_MS;
        let back = alarm + dice::between(PRIMARY_OUTAGE_MS.0, PRIMARY_OUTAGE_MS.1);
        self.alarms_at_ms = Some(alarm);
        self.links = BTreeMap::from([(back, Vec::new())]);
        self.next_ms = back + CALM_IN_SCENARIO_MS.0;
    }

    /// Powers off or isolates the secondary. No other fault begins meanwhile.
    fn start_secondary_outage(&mut self, world: &mut World, outage: SecondaryOutage) {
        let Some(CentreSlots { secondary, .. }) = CentreSlots::from_world(world) else {
            return;
        };
        world.shared.count("fault:SecondaryOutage");
        let back = world.shared.now_ms() + outage.ms;
        self.next_ms = self.next_ms.max(back + BRIEF_MS.0);
        self.links = BTreeMap::from([(back, Vec::new())]);
        world.repair_links();
        if !outage.is_power_cut {
            return isolate(world, &secondary);
        }
        for id in secondary {
            world.crash(id, true);
            self.boots.insert(id, back);
        }
    }

    /// Looks for a newly opened session. Sometimes it then makes every node purge its log and lose
    /// power before the branch's genesis is written to disk.
    fn poll_openings(&mut self, world: &mut World) {
        let Some(state) = world.shared.latest() else {
            return;
        };
        let opened = state.plans().find(|plan| plan.phase == Phase::Open);
        let Some(session) = opened.map(|plan| &plan.session.id) else {
            return;
        };
        if self.opened.as_ref() == Some(session) {
            return;
        }
        self.opened = Some(session.clone());
        if dice::once_in(PURGE_ONCE_IN) {
            self.inject(world, FaultKind::Forgetting);
        }
    }

    fn crash(&mut self, world: &mut World, id: u64, power: bool) {
        world.crash(id, power);
        let boot = world.shared.now_ms() + dice::between(10, 6_000);
        self.boots.entry(id).or_insert(boot);
    }

    fn cut_power_soon(&mut self, world: &World, nodes: impl IntoIterator<Item = u64>) {
        let (least, most) = POWER_CUT_AFTER_MS;
        let at = world.shared.now_ms() + dice::between(least, most);
        self.power_cuts.extend(nodes.into_iter().map(|id| (id, at)));
    }

    fn inject(&mut self, world: &mut World, kind: FaultKind) {
        world.shared.count(&format!("fault:{kind:?}"));
        let nodes: Vec<u64> = all().collect();
        let centre = if dice::once_in(3) { WEST } else { EAST };
        let (Some(one), Some(other)) = (one_of(&nodes), one_of(&nodes)) else {
            return;
        };
        match kind {
            FaultKind::Crash | FaultKind::PowerCut => {
                if let Some(id) = one_of(&world.up()) {
                    self.crash(world, id, kind == FaultKind::PowerCut);
                }
            }
            FaultKind::CentreCrash => {
                for id in centre {
                    self.crash(world, id, false);
                }
            }
            FaultKind::CentrePowerCut => self.cut_power_while_slow(world, &centre),
            FaultKind::Cut if one != other => world.partition(&[one], &[other], true),
            FaultKind::OneWayCut if one != other => world.partition(&[one], &[other], false),
            FaultKind::Cut | FaultKind::OneWayCut => {}
            FaultKind::CentresCut => world.partition(&EAST, &WEST, true),
            FaultKind::CentresOneWayCut if dice::once_in(2) => world.partition(&EAST, &WEST, false),
            FaultKind::CentresOneWayCut => world.partition(&WEST, &EAST, false),
            FaultKind::Isolation => isolate(world, &[one]),
            FaultKind::Flapping if dice::once_in(2) => self.flap(world, &centre),
            FaultKind::Flapping => self.flap(world, &[one]),
            FaultKind::SlowLink => {
                world.set_inter_centre_latency(dice::between(SLOW_LINK_MS.0, SLOW_LINK_MS.1))
            }
            FaultKind::HeldLeader => {
                let node = branch_leader(world)
                    .or_else(|| leader(world))
                    .unwrap_or(one);
                let now = world.shared.now_ms();
                let end = self.holds.surround(node, now);
                if world.shared.theme() == Theme::Elections {
                    self.next_ms += end - now;
                }
            }
            FaultKind::PrimaryAway => self.start_primary_outage(world),
            FaultKind::Mend => world.repair_links(),
            FaultKind::Disk => {
                let fault = if dice::once_in(2) {
                    Fault::Failing
                } else {
                    Fault::Full
                };
                world.set_fault(one, Some(fault));
            }
            FaultKind::Stall => {
                world.set_fault(one, Some(Fault::Stalling(dice::between(50, 2_000))))
            }
            FaultKind::Clock => {
                let offset = i64::try_from(dice::below(2 * OFFSET_MS_MAX)).unwrap_or(0);
                let most = i64::try_from(OFFSET_MS_MAX).unwrap_or(0);
                world.set_offset(one, offset - most);
            }
            FaultKind::Loss => {
                if let Some(id) = expendable_node(world) {
                    world.lose(id);
                }
            }
            FaultKind::Disaster => self.disaster(world),
            FaultKind::Forgetting => {
                world.shared.note("all logs are purged");
                world.shared.compacts.notify_waiters();
                self.cut_power_soon(world, all());
            }
        }
    }

    fn flap(&mut self, world: &World, nodes: &[u64]) {
        let mut at = world.shared.now_ms();
        for _ in 0..dice::between(FLAPS.0, FLAPS.1) / 2 {
            for cut_off in [nodes, &[]] {
                at += dice::between(FLAP_MS.0, FLAP_MS.1);
                self.links.insert(at, cut_off.to_vec());
            }
        }
    }

    fn start_primary_outage(&mut self, world: &mut World) {
        let Some(CentreSlots { primary, .. }) = CentreSlots::from_world(world) else {
            return;
        };
        let back = world.shared.now_ms() + dice::between(PRIMARY_OUTAGE_MS.0, PRIMARY_OUTAGE_MS.1);
        if dice::once_in(2) {
            isolate(world, &primary);
            self.links.insert(back, Vec::new());
        } else {
            self.boots.extend(primary.iter().map(|id| (*id, back)));
            self.cut_power_while_slow(world, &primary);
        }
    }

    /// Slows the nodes' disks, then cuts their power while writes are still in flight.
    fn cut_power_while_slow(&mut self, world: &mut World, nodes: &[u64]) {
        for id in nodes {
            let (least, most) = SLOW_MS;
            world.set_fault(*id, Some(Fault::Stalling(dice::between(least, most))));
        }
        self.cut_power_soon(world, nodes.iter().copied());
    }

    /// Injects a fault that makes the operators believe that the primary is lost.
    fn disaster(&mut self, world: &mut World) {
        let Some(CentreSlots { primary, secondary }) = CentreSlots::from_world(world) else {
            return;
        };
        let now = world.shared.now_ms();
        let after_ms = match dice::below(8) {
            // A false alarm: the primary is healthy.
            0 | 1 => 0,
            2 => self.slow_down(world, &primary),
            3 => {
                world.partition(&primary, &secondary, true);
                0
            }
            4 => {
                let power = dice::once_in(2);
                for id in &primary {
                    self.crash(world, *id, power);
                }
                0
            }
            // Hold messages back, so that entries, possibly acknowledged ones, are still in flight
            // when operators freeze the secondary's nodes for a promotion.
            5 => {
                world.hold(&primary, &secondary);
                let (least, most) = HELD_MS;
                self.links
                    .insert(now + dice::between(least, most), Vec::new());
                dice::below(least)
            }
            _ => isolate_leader(world, &primary, &secondary),
        };
        self.alarms_at_ms = Some(now + after_ms);
    }

    /// Slows the disks of the primary's followers, so that the secondary receives entries long
    /// before they are committed. Returns the delay until operators are wrongly told that the
    /// primary is lost.
    fn slow_down(&mut self, world: &mut World, primary: &[u64]) -> u64 {
        let leads = leader(world);
        let (least, most) = SLOW_MS;
        for id in primary.iter().filter(|id| leads != Some(**id)) {
            let fault = Fault::Stalling(dice::between(least, most));
            world.set_fault(*id, Some(fault));
        }
        self.disks_recover_at_ms = Some(world.shared.now_ms() + SLOW_FOR_MS);
        dice::between(least, SLOW_FOR_MS / 3)
    }

    /// Repairs all faults and restarts every node that can start.
    pub(crate) fn heal(&mut self, world: &mut World) {
        self.boots.clear();
        self.power_cuts.clear();
        self.disks_recover_at_ms = None;
        self.alarms_at_ms = None;
        self.links.clear();
        self.holds.advance(world, u64::MAX);
        world.set_fault(WITNESS, None);
        for id in all() {
            world.set_offset(id, 0);
            if world.shared.cell().is_some() {
                world.clear_stall(id);
            }
            if world.is_faulty(id) || world.shared.ended().contains_key(&id) {
                world.crash(id, false);
            }
        }
        for id in world.down() {
            world.boot(id);
        }
        world.repair_links();
    }
}

pub(crate) fn isolate(world: &World, nodes: &[u64]) {
    let rest: Vec<u64> = all().filter(|id| !nodes.contains(id)).collect();
    world.partition(nodes, &rest, true);
}

/// Returns a node that believes it leads the main line, preferring the latest epoch and log.
pub(crate) fn leader(world: &World) -> Option<u64> {
    let nodes = world.shared.nodes().into_iter();
    let lines = nodes.map(|(id, node)| (id, node.main()));
    let leads = lines.filter(|(_, main)| main.is_leader());
    let latest = leads.max_by_key(|(_, main)| (main.reference().epoch, *main.applied().borrow()));
    latest.map(|(id, _)| id)
}

/// Returns a node that believes it leads a branch that is still open.
fn branch_leader(world: &World) -> Option<u64> {
    let mut nodes = world.shared.nodes().into_iter();
    let leads = |line: consensus::Line| line.is_leader() && !line.state().header().ended;
    nodes.find_map(|(id, node)| node.branch().is_some_and(leads).then_some(id))
}

/// Cuts the leader and one node of the secondary off from the rest of the primary. The leader
/// appends entries that it cannot commit, while the others elect a new leader. Returns the
/// approximate time until the new leader serves.
fn isolate_leader(world: &World, primary: &[u64], secondary: &[u64]) -> u64 {
    let (Some(leader), Some(one)) = (leader(world), one_of(secondary)) else {
        return 0;
    };
    let others = |nodes: &[u64], but: u64| -> Vec<u64> {
        nodes.iter().copied().filter(|id| *id != but).collect()
    };
    let (rest, far) = (others(primary, leader), others(secondary, one));
    world.partition(&[leader], &rest, true);
    world.partition(&[leader], &far, true);
    world.partition(&[one], &rest, true);
    world.shared.record().burst_at = Some(leader);
    let (least, most) = ELECTION_MS;
    dice::between(least, most)
}
