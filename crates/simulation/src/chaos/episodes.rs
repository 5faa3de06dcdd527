//! Episodes: scripted sequences of faults that endanger a witnessed cluster. Chance alone would
//! rarely produce them.

use consensus::simulated::dice;

use super::one_of;
use crate::checks::SERVES_WITHIN_MS;
use crate::operator::WitnessTask;
use crate::world::{WITNESS, all};

/// The time for writes in flight to reach the secondary, once clients have stopped sending them.
const DRAIN_MS: u64 = 300;
/// The range of the time from a cut to the loss of the primary. It degrades after about 3 s.
const DEGRADES_MS: (u64, u64) = (2_900, 5_000);
/// The length of an outage: usually longer than the silence that permits an automatic claim.
const OUTAGE_MS: (u64, u64) = (2_500, 6_500);
/// The time in which an automatic promotion would happen.
const AUTOMATIC_MS: u64 = 4_500;

/// An event for which an episode waits.
#[derive(Debug, Clone, Copy)]
pub(super) enum Milestone {
    /// A node knows of the witness's grant to promote.
    Claim,
    /// A promotion is decided, and its order is on the way to the voters.
    Decision,
    /// The next epoch has acknowledged a write.
    Service,
    /// An operator has begun the requested task.
    Task,
}

/// One step of an episode.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Wait(u64),
    /// Waits for a milestone, for at most this many milliseconds.
    Await(Milestone, u64),
    /// From now on, clients only read at these nodes.
    OnlyReadAt(Vec<u64>),
    Crash(Vec<u64>),
    PowerCut(Vec<u64>),
    /// Cuts the power of the node that coordinates a promotion.
    LoseCoordinator,
    LoseWitnessDisk,
    Boot(Vec<u64>),
    Cut(Vec<u64>, Vec<u64>),
    RepairLinks,
    /// Reports the primary as lost, unless the secondary has already been promoted.
    Alarm,
    Hurry,
    Request(WitnessTask),
    /// Requires automatic promotion in time, if the episode began in a healthy cluster.
    ExpectService,
    /// Forbids automatic promotion, if the episode began in a healthy cluster.
    ExpectNoPromotion,
}

/// A kind of episode. The variant names appear in the run's summary.
#[derive(Debug, Clone, Copy)]
pub(super) enum Episode {
    PrimaryKilled,
    /// The primary keeps its clients, but reaches neither the secondary nor the witness.
    PrimaryCutOff,
    /// Operators promote right after a cut, while the primary's read lease lasts.
    HurriedPromotion,
    /// The primary degrades and acknowledges writes, and is then lost.
    DegradedPrimaryLost,
    CoordinatorLost,
    LinkCut,
    LinkFlapping,
    WitnessAway,
    WitnessDiskLost,
    /// The primary loses the witness and the secondary. Operators usually override the witness.
    PrimaryAlone,
    Switchover,
    ModeChange,
}

/// Each kind of episode, with its relative frequency.
const WEIGHTS: [(Episode, usize); 12] = [
    (Episode::PrimaryKilled, 3),
    (Episode::PrimaryCutOff, 4),
    (Episode::HurriedPromotion, 4),
    (Episode::DegradedPrimaryLost, 4),
    (Episode::CoordinatorLost, 3),
    (Episode::LinkCut, 1),
    (Episode::LinkFlapping, 1),
    (Episode::WitnessAway, 2),
    (Episode::WitnessDiskLost, 1),
    (Episode::PrimaryAlone, 2),
    (Episode::Switchover, 2),
    (Episode::ModeChange, 1),
];

impl Episode {
    pub(super) fn draw() -> Option<Self> {
        let repeat = |(episode, weight): (Self, usize)| std::iter::repeat_n(episode, weight);
        let urn: Vec<Self> = WEIGHTS.into_iter().flat_map(repeat).collect();
        one_of(&urn)
    }
}

/// The cluster at the start of an episode.
pub(super) struct EpisodeSetting {
    pub(super) primary: Vec<u64>,
    pub(super) secondary: Vec<u64>,
    pub(super) is_automatic: bool,
}

fn wait((least, most): (u64, u64)) -> Step {
    Step::Wait(dice::between(least, most))
}

fn stop(machines: &[u64]) -> Step {
    match dice::once_in(4) {
        true => Step::Crash(machines.to_vec()),
        false => Step::PowerCut(machines.to_vec()),
    }
}

fn cut_witness(from: &[u64]) -> Step {
    Step::Cut(vec![WITNESS], from.to_vec())
}

/// Waits for the new primary, and then lets both centres' clients work for a moment.
fn until_promoted() -> Vec<Step> {
    let served = Step::Await(Milestone::Service, SERVES_WITHIN_MS + 500);
    vec![served, wait((500, 2_000))]
}

impl EpisodeSetting {
    /// Returns the episode's steps. All faults are repaired after the last one.
    pub(super) fn script(&self, episode: Episode) -> Vec<Step> {
        let (primary, secondary) = (&self.primary, &self.secondary);
        let parts = match episode {
            Episode::PrimaryKilled => vec![vec![stop(primary)], self.promotion()],
            Episode::PrimaryCutOff => vec![
                self.only_reads_unless_once_in(2),
                vec![self.cut_link(), cut_witness(primary)],
                self.promotion(),
            ],
            Episode::HurriedPromotion => vec![
                self.only_reads_unless_once_in(4),
                vec![self.cut_link()],
                Vec::from_iter(dice::once_in(2).then(|| cut_witness(primary))),
                vec![Step::Hurry, Step::Alarm],
                until_promoted(),
            ],
            Episode::DegradedPrimaryLost => vec![self.degraded_primary_lost()],
            Episode::CoordinatorLost => vec![self.coordinator_lost()],
            Episode::LinkCut => vec![vec![
                Step::ExpectNoPromotion,
                self.cut_link(),
                wait(OUTAGE_MS),
            ]],
            Episode::LinkFlapping => {
                let flap = || {
                    let (down, up) = (wait((100, 3_500)), wait((50, 900)));
                    vec![self.cut_link(), down, Step::RepairLinks, up]
                };
                vec![vec![Step::ExpectNoPromotion], flap(), flap(), flap()]
            }
            Episode::WitnessAway => {
                let fault = match dice::below(4) {
                    0 => Step::Crash(vec![WITNESS]),
                    1 => Step::PowerCut(vec![WITNESS]),
                    2 => cut_witness(primary),
                    _ => cut_witness(secondary),
                };
                vec![vec![Step::ExpectNoPromotion, fault, wait(OUTAGE_MS)]]
            }
            Episode::WitnessDiskLost => {
                let fault = match dice::once_in(2) {
                    true => Step::ExpectNoPromotion,
                    false => self.cut_link(),
                };
                vec![vec![
                    fault,
                    wait((0, 4_000)),
                    Step::LoseWitnessDisk,
                    Step::Wait(1_000),
                ]]
            }
            Episode::PrimaryAlone => vec![self.primary_alone()],
            Episode::Switchover => self.task_before_fault(WitnessTask::Switchover),
            Episode::ModeChange => self.task_before_fault(WitnessTask::ChangeMode),
        };
        parts.concat()
    }

    fn cut_link(&self) -> Step {
        Step::Cut(self.primary.clone(), self.secondary.clone())
    }

    /// A write that the secondary lacks holds up all later reads. So a read depends on the lease
    /// alone only if the primary's clients do not write.
    fn only_reads_unless_once_in(&self, times: u64) -> Vec<Step> {
        if dice::once_in(times) {
            return Vec::new();
        }
        vec![
            Step::OnlyReadAt(all().collect()),
            Step::Wait(DRAIN_MS),
            Step::OnlyReadAt(self.primary.clone()),
        ]
    }

    /// The steps after the loss of a primary that was in sync.
    fn promotion(&self) -> Vec<Step> {
        let first = match self.is_automatic {
            true => vec![Step::ExpectService],
            false => vec![wait((0, AUTOMATIC_MS)), Step::Alarm],
        };
        [first, until_promoted()].concat()
    }

    fn degraded_primary_lost(&self) -> Vec<Step> {
        let mut steps = vec![self.cut_link(), wait(DEGRADES_MS)];
        if dice::once_in(4) {
            // The grant must survive this.
            steps.extend([Step::PowerCut(vec![WITNESS]), Step::Boot(vec![WITNESS])]);
        }
        steps.push(match dice::once_in(2) {
            true => stop(&self.primary),
            false => cut_witness(&self.primary),
        });
        if self.is_automatic && dice::once_in(2) {
            steps.push(Step::Await(Milestone::Service, AUTOMATIC_MS));
        }
        steps.extend([Step::Alarm, Step::Await(Milestone::Service, 4_000)]);
        steps
    }

    fn coordinator_lost(&self) -> Vec<Step> {
        let mut steps = vec![stop(&self.primary)];
        if !self.is_automatic {
            steps.extend([Step::Hurry, Step::Alarm]);
        }
        steps.push(Step::Await(Milestone::Claim, 6_000));
        steps.push(match dice::once_in(3) {
            true => Step::Await(Milestone::Decision, 4_000),
            false => wait((0, 300)),
        });
        if dice::once_in(3) {
            // Nobody continues this promotion, so its claim must be given back.
            steps.extend([stop(&self.secondary), wait((100, 1_000))]);
            return steps;
        }
        steps.extend([
            Step::LoseCoordinator,
            wait((100, 3_000)),
            Step::Boot(self.secondary.clone()),
            Step::Await(Milestone::Service, 5_000),
        ]);
        steps
    }

    fn primary_alone(&self) -> Vec<Step> {
        let mut steps = match dice::below(3) {
            0 => vec![stop(&[WITNESS]), stop(&self.secondary)],
            1 => vec![stop(&[WITNESS]), self.cut_link()],
            // The other two still reach each other, so an override can split the brain.
            _ => vec![cut_witness(&self.primary), self.cut_link()],
        };
        steps.push(wait((500, 4_000)));
        if !dice::once_in(4) {
            let task = Step::Request(WitnessTask::Override);
            steps.extend([task, Step::Await(Milestone::Task, 3_000)]);
        }
        steps.push(wait((1_500, 3_500)));
        steps
    }

    /// Half of the time, a fault follows while the task is in progress or just after it.
    fn task_before_fault(&self, task: WitnessTask) -> Vec<Vec<Step>> {
        let start = vec![Step::Request(task), Step::Await(Milestone::Task, 3_000)];
        let fault = match dice::below(6) {
            0 => stop(&self.primary),
            1 => stop(&self.secondary),
            2 => self.cut_link(),
            _ => return vec![start],
        };
        vec![start, vec![wait((0, 1_000)), fault, wait(OUTAGE_MS)]]
    }
}
