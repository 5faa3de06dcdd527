//! Injects the faults of a witness seed: one episode after another, or else the ordinary mix with
//! faults of the witness added.

use std::collections::VecDeque;

use consensus::simulated::dice;
use domain::topology::witness::{Grant, WitnessMode};

use super::episodes::{Episode, EpisodeSetting, Milestone, Step};
use super::{CentreSlots, Chaos, FaultKind, KINDS, one_of};
use crate::operator::Expectation;
use crate::world::{EAST, WEST, WITNESS, WitnessPlan, World, all};
use crate::{checks, people};

/// The time that people have to set up 2FA, before the first fault.
const SET_UP_MS: u64 = 3_000;
/// A cluster counts as healthy once it has been idle and in sync for this long.
const HEALTHY_MS: u64 = 1_500;
const POLL_EVERY_MS: u64 = 100;
/// An episode waits this long for a healthy cluster. One in `EARLY_ONCE_IN` waits only briefly, and
/// so strikes before the old primary is reinstated or the secondary has caught up.
const RECOVERY_MS_MAX: u64 = 20_000;
const EARLY_MS_MAX: u64 = 2_500;
const EARLY_ONCE_IN: u64 = 6;
/// In the ordinary mix: the range of the pause between two faults, and of the time until all links
/// are repaired.
const MIXED_CALM_MS: (u64, u64) = (500, 5_000);
const MIXED_CUT_MS: (u64, u64) = (1_000, 9_000);

/// The progress of the current episode, or of the pause before the next one.
#[derive(Default)]
pub(super) struct EpisodeRunner {
    steps: VecDeque<Step>,
    /// The start of the current step.
    since_ms: u64,
    /// The latest start of the next episode; `None` until people have set up 2FA.
    next_by_ms: Option<u64>,
    idle_since_ms: Option<u64>,
    /// Whether the cluster was healthy when the episode began.
    was_healthy: bool,
    /// The epoch, the secondary and the number of decided promotions when the episode began.
    epoch: u64,
    secondary: Vec<u64>,
    decisions: usize,
}

impl EpisodeRunner {
    /// Begins the next episode, if it is time.
    fn poll(&mut self, world: &World, next_by_ms: u64) -> Option<()> {
        let (shared, now) = (&world.shared, world.shared.now_ms());
        self.was_healthy = self.is_healthy(world);
        if !self.was_healthy && now < next_by_ms {
            return None;
        }
        let (state, episode) = (shared.latest()?, Episode::draw()?);
        let primary = CentreSlots::from_world(world)?.primary;
        self.secondary = all().filter(|id| !primary.contains(id)).collect();
        let setting = EpisodeSetting {
            primary,
            secondary: self.secondary.clone(),
            is_automatic: state.witness()?.settings().mode == WitnessMode::Automatic,
        };
        shared.count(&format!("episode:{episode:?}"));
        let was_healthy = self.was_healthy;
        shared.note(&format!("episode: {episode:?}; healthy: {was_healthy}"));
        self.steps = setting.script(episode).into();
        (self.since_ms, self.idle_since_ms) = (now, None);
        self.epoch = state.header().epoch;
        let mut operators = shared.operators();
        self.decisions = operators.promotions.claims.len();
        operators.witness.is_in_episode = true;
        operators.witness.expectation = Expectation::Any;
        if was_healthy {
            operators.witness.overridden.remove(&self.epoch);
        }
        Some(())
    }

    /// Whether the cluster has been idle and in sync for a while, and every node has served a write
    /// since. A node does not notice at once that a connection has broken.
    fn is_healthy(&mut self, world: &World) -> bool {
        let now = world.shared.now_ms();
        if checks::idle(world).is_err() {
            self.idle_since_ms = None;
            return false;
        }
        let since_ms = *self.idle_since_ms.get_or_insert(now);
        let record = world.shared.record();
        let has_served = |id: u64| record.done_at.get(&id).is_some_and(|at| *at > since_ms);
        now >= since_ms + HEALTHY_MS && all().all(has_served)
    }

    /// Runs the steps that are due, and returns whether the episode has ended.
    fn advance(&mut self, world: &mut World) -> bool {
        while let Some(step) = self.steps.front() {
            if !self.run(world, step) {
                return false;
            }
            self.steps.pop_front();
            self.since_ms = world.shared.now_ms();
        }
        true
    }

    /// Returns whether the step is complete.
    fn run(&self, world: &mut World, step: &Step) -> bool {
        let now = world.shared.now_ms();
        match step {
            Step::Wait(ms) => return now >= self.since_ms + ms,
            Step::Await(milestone, ms) => {
                return now >= self.since_ms + ms || self.has_reached(world, *milestone);
            }
            Step::OnlyReadAt(nodes) => world.shared.only_read_at(nodes),
            Step::Crash(machines) => machines.iter().for_each(|id| world.crash(*id, false)),
            Step::PowerCut(machines) => machines.iter().for_each(|id| world.crash(*id, true)),
            Step::LoseCoordinator => {
                let acting = world.shared.operators().acting_at();
                let acting = acting.filter(|id| self.secondary.contains(id));
                if let Some(id) = acting.or(self.secondary.first().copied()) {
                    world.crash(id, true);
                }
            }
            Step::LoseWitnessDisk => world.lose_witness(),
            Step::Boot(machines) => machines.iter().for_each(|id| world.boot(*id)),
            Step::Cut(some, others) => world.partition(some, others, true),
            Step::RepairLinks => world.repair_links(),
            Step::Alarm => {
                let mut operators = world.shared.operators();
                let is_promoted = operators.witness.begun.contains_key(&(self.epoch + 1));
                operators.promotions.alarmed = !is_promoted;
            }
            Step::Hurry => world.shared.operators().witness.is_hurried = true,
            Step::Request(task) => world.shared.operators().witness.task = Some(*task),
            Step::ExpectService => {
                let (epoch, since_ms) = (self.epoch + 1, now);
                self.expect(world, Expectation::Service { epoch, since_ms });
            }
            Step::ExpectNoPromotion => self.expect(world, Expectation::NoPromotion),
        }
        true
    }

    fn expect(&self, world: &World, expectation: Expectation) {
        if self.was_healthy {
            world.shared.operators().witness.expectation = expectation;
        }
    }

    fn has_reached(&self, world: &World, milestone: Milestone) -> bool {
        let shared = &world.shared;
        match milestone {
            Milestone::Claim => claimant(world).is_some(),
            Milestone::Decision => shared.operators().promotions.claims.len() > self.decisions,
            Milestone::Service => shared.record().has_served(self.epoch + 1),
            Milestone::Task => shared.operators().witness.task.is_none(),
        }
    }
}

/// A node that knows of the witness's grant to promote. The coordinator is the first to know.
pub(crate) fn claimant(world: &World) -> Option<u64> {
    world.shared.nodes().into_iter().find_map(|(id, node)| {
        let memory = node.failover().standing().witness?;
        (memory.last.record.grant == Some(Grant::Promote)).then_some(id)
    })
}

impl Chaos {
    /// Whether an episode is running. A run's faults end only between two episodes.
    pub(crate) fn is_in_episode(&self) -> bool {
        !self.episodes.steps.is_empty()
    }

    pub(super) fn step_with_witness(&mut self, world: &mut World, plan: WitnessPlan) {
        let now = world.shared.now_ms();
        if self.next_ms == 0 {
            self.next_ms = now + SET_UP_MS;
        }
        if now < self.next_ms {
            return;
        }
        if plan.is_mixed {
            self.next_ms = now + dice::between(MIXED_CALM_MS.0, MIXED_CALM_MS.1);
            return self.inject_mixed(world);
        }
        let Some(next_by_ms) = self.episodes.next_by_ms else {
            people::skip_to_login_window(world);
            self.episodes.next_by_ms = Some(now + RECOVERY_MS_MAX);
            return;
        };
        if !self.is_in_episode() && now.is_multiple_of(POLL_EVERY_MS) {
            self.episodes.poll(world, next_by_ms);
        }
        if self.is_in_episode() && self.episodes.advance(world) {
            self.end_episode(world);
        }
    }

    fn end_episode(&mut self, world: &mut World) {
        self.heal(world);
        world.shared.only_read_at(&[]);
        // Skip time only here, because a jump can briefly fail the nodes' clock checks.
        people::skip_to_login_window(world);
        let pause_ms = match dice::once_in(EARLY_ONCE_IN) {
            true => dice::below(EARLY_MS_MAX),
            false => RECOVERY_MS_MAX,
        };
        self.episodes.next_by_ms = Some(world.shared.now_ms() + pause_ms);
        let mut operators = world.shared.operators();
        operators.promotions.alarmed = false;
        operators.witness.is_in_episode = false;
        operators.witness.is_hurried = false;
        operators.witness.task = None;
    }

    fn inject_mixed(&mut self, world: &mut World) {
        let repaired_at = world.shared.now_ms() + dice::between(MIXED_CUT_MS.0, MIXED_CUT_MS.1);
        self.links.insert(repaired_at, Vec::new());
        let (near, far) = if dice::once_in(3) {
            (WEST, EAST)
        } else {
            (EAST, WEST)
        };
        let name = match dice::below(24) {
            0..=2 => {
                self.crash(world, WITNESS, dice::once_in(2));
                "WitnessCrash"
            }
            3 | 4 => {
                world.partition(&near, &[WITNESS], dice::once_in(2));
                "WitnessCut"
            }
            5..=7 => {
                world.partition(&near, &[WITNESS], true);
                world.partition(&near, &far, true);
                "CentreIsolation"
            }
            8 => {
                self.crash(world, WITNESS, true);
                world.lose_witness();
                "WitnessLoss"
            }
            _ => {
                // An automatic promotion may be in progress, and needs the disks of its voters.
                let is_safe =
                    |kind: &FaultKind| *kind != FaultKind::Loss || checks::idle(world).is_ok();
                if let Some(kind) = one_of(KINDS).filter(is_safe) {
                    self.inject(world, kind);
                }
                return;
            }
        };
        world.shared.count(&format!("fault:{name}"));
    }
}
