//! Brings a healthy cluster into a cell's state.

use consensus::simulated::{dice, files};
use domain::schedule::session::{Phase, shadow};
use domain::topology::witness::WitnessMode;

use super::{CellRun, Moment, Site, Situation, require};
use crate::chaos::one_of;
use crate::founding::{DRILL_HOURS, local_hour};
use crate::operator::{DrillStep, WitnessTask};
use crate::world::{EAST, WEST, World};
use crate::{chaos, checks};

const STEP_MS_MAX: u64 = 60_000;

impl CellRun<'_> {
    pub(super) fn enter(&mut self) -> Result<(), String> {
        // People set up 2FA.
        self.run.pass(3_000)?;
        self.run
            .until("the cluster is in sync", STEP_MS_MAX, checks::idle)?;
        self.shared
            .skip_until(self.shared.time().plus(domain::auth::totp::STEP_MS));
        self.run.pass(1_500)?;
        match self.cell.situation {
            Situation::Normal | Situation::Upgrade | Situation::Planned(Moment::Before) => Ok(()),
            Situation::Closed => {
                self.shared.skip_until(local_hour(22));
                self.run.pass(2_000)
            }
            Situation::Degraded => {
                self.run.world.partition(&EAST, &WEST, true);
                self.run.pass(5_000)
            }
            Situation::Announced(Moment::Before) => self.operate(&[DrillStep::Announce]),
            Situation::Planned(moment) | Situation::Announced(moment) => self.open_drill(moment),
            Situation::Shadow(moment) => self.open_shadow(moment),
            Situation::Switchover if self.cell.site == Site::Secondary => self.begin_voting(),
            Situation::Switchover => self.begin(WitnessTask::Switchover, 1_000),
            Situation::NodeChange => self.begin(WitnessTask::ReplaceNode, 2_000),
            Situation::JustPromoted => self.promote(),
            Situation::SnapshotInstalled => self.cut_power_at_snapshot(),
            Situation::Unapproved => {
                let [opens, _] = DRILL_HOURS.map(local_hour);
                self.shared.skip_until(opens.minus(12_000));
                self.run.pass(2_000 + dice::below(7_000))
            }
            Situation::Opening => self.begin_drill(),
        }
    }

    fn reach(&mut self, what: &str, holds: impl Fn(&World) -> bool) -> Result<(), String> {
        self.run
            .until(what, STEP_MS_MAX, |world| require(holds(world)))
    }

    fn operate(&mut self, steps: &[DrillStep]) -> Result<(), String> {
        let session = self.shared.founding().calendar.timetable.first().cloned();
        self.shared
            .operators()
            .scenario
            .start(session.ok_or("the timetable has no drill")?, steps);
        self.run.until("operators are done", STEP_MS_MAX, |world| {
            world
                .shared
                .operators()
                .scenario
                .unfinished()
                .map_or(Ok(()), Err)
        })
    }

    /// Returns at a random moment of the operation's first `ms`.
    fn begin(&mut self, task: WitnessTask, ms: u64) -> Result<(), String> {
        self.shared.operators().witness.task = Some(task);
        self.reach("an operator begins", |world| {
            world.shared.operators().witness.task.is_none()
        })?;
        let lead_ms = one_of(&[0, dice::below(ms / 10), dice::below(ms)]).unwrap_or(0);
        self.run.pass(lead_ms)
    }

    /// Returns just after a random step of a switchover. The steps are too short to hit by chance.
    fn begin_voting(&mut self) -> Result<(), String> {
        self.shared.operators().witness.task = Some(WitnessTask::Switchover);
        let step = dice::below(4);
        self.wait_for(5_000, |world| {
            world.shared.nodes().values().any(|node| {
                let main = node.main();
                let (state, members) = (main.state(), main.group().membership());
                let target_votes = members.voters.iter().all(|id| WEST.contains(&id.0));
                match step {
                    0 => state.centres().is_some_and(|all| all.switch.is_some()),
                    1 => members.joint,
                    2 => target_votes,
                    _ => state.secondary_nodes().any(|id| EAST.contains(&id.0)),
                }
            })
        })?;
        self.run
            .pass(one_of(&[0, dice::below(30), dice::below(700)]).unwrap_or(0))
    }

    /// Returns just after the boundary. The steps until the branch serves are too short to hit by chance.
    fn begin_drill(&mut self) -> Result<(), String> {
        use DrillStep::{Approve, AwaitStop, Open, SkipTo};
        let [opens, _] = DRILL_HOURS.map(local_hour);
        self.shared.skip_until(opens.minus(120_000));
        self.operate(&[Approve, SkipTo(opens), AwaitStop, Open])?;
        self.run
            .pass(one_of(&[0, dice::below(100), dice::below(1_500)]).unwrap_or(0))
    }

    fn open_drill(&mut self, moment: Moment) -> Result<(), String> {
        use DrillStep::{Announce, Approve, AwaitBranch, AwaitStop, Open, OpenLate, SkipTo};
        let [opens, closes] = DRILL_HOURS.map(local_hour);
        self.shared.skip_until(opens.minus(120_000));
        if self.cell.situation == Situation::Planned(moment) {
            self.operate(&[Approve, SkipTo(opens), AwaitStop, Open, AwaitBranch])?;
        } else {
            self.operate(&[Announce, Approve, SkipTo(opens), AwaitStop])?;
            self.run.pass(500)?;
            EAST.into_iter()
                .for_each(|id| self.run.world.crash(id, false));
            self.operate(&[OpenLate, AwaitBranch])?;
            self.run.chaos.heal(&mut self.run.world);
            self.reach("the primary adopts the session", |world| {
                world
                    .shared
                    .latest()
                    .is_some_and(|main| main.active_branch().is_some())
            })?;
        }
        self.run.pass(2_500)?;
        if moment == Moment::After {
            self.shared.skip_until(closes);
            self.run.pass(dice::below(1_000))?;
        }
        Ok(())
    }

    fn open_shadow(&mut self, moment: Moment) -> Result<(), String> {
        let closes = |world: &World| {
            let main = world.shared.latest()?;
            shadow::plan(&main)
                .filter(|plan| plan.phase == Phase::Open)
                .map(|plan| plan.session.closes)
        };
        self.shared.operators().scenario.wants_shadow = true;
        self.reach("a shadow drill opens", |world| closes(world).is_some())?;
        self.shared.operators().scenario.wants_shadow = false;
        self.run.pass(1_500)?;
        if let Some(closes) = closes(&self.run.world).filter(|_| moment == Moment::After) {
            self.shared.skip_until(closes);
        }
        self.run.pass(dice::below(1_000))
    }

    fn promote(&mut self) -> Result<(), String> {
        EAST.into_iter()
            .for_each(|id| self.run.world.crash(id, true));
        self.shared.operators().promotions.alarmed =
            self.cell.witness != Some(WitnessMode::Automatic);
        self.wait_for(15_000, |world| world.shared.record().has_served(2))?;
        self.run.chaos.heal(&mut self.run.world);
        (self.primary, self.secondary) = (WEST, EAST);
        self.run.pass(dice::below(2_000))
    }

    /// Only the log's fsync is slow, so the snapshot could overtake the truncation.
    fn cut_power_at_snapshot(&mut self) -> Result<(), String> {
        let old = chaos::leader(&self.run.world).ok_or("no node leads")?;
        chaos::isolate(&self.run.world, &[old]);
        self.shared.record().burst_at = Some(old);
        self.reach("another node leads", |world| {
            chaos::leader(world) != Some(old)
        })?;
        self.run.pass(3_000)?;
        self.shared.compacts.notify_waiters();
        self.run.pass(1_500)?;
        let applied = |world: &World| *world.shared.nodes().get(&old)?.main().applied().borrow();
        let before = applied(&self.run.world);
        self.run
            .world
            .set_fault(old, Some(files::Fault::Stalling(500)));
        self.run.world.repair_links();
        self.reach("the old leader catches up", |world| applied(world) > before)?;
        self.run.world.crash(old, true);
        self.run.world.boot(old);
        self.run
            .until("the cluster is in sync", STEP_MS_MAX, checks::idle)?;
        self.run.pass(2_000)
    }
}
