//! Runs one cell of the matrix: a state meets a fault of one site. Where I14 applies, the right
//! centre must serve without an operator, and protection must return with the site.

use std::sync::Arc;

use consensus::simulated::{dice, files};
use domain::auth::totp::STEP_MS;
use domain::schedule::session::resume::OPENING_GRACE_MS;

use crate::chaos::{self, one_of};
use crate::checks::{self, SERVES_WITHIN_MS};
use crate::founding::{DRILL_HOURS, local_hour};
use crate::operator::Expectation;
use crate::run::Run;
use crate::world::{EAST, Shared, WEST, WITNESS, World, net};

mod cell;
mod situations;
pub(crate) mod statements;

pub(crate) use cell::{Cell, Moment, Site, SiteFault, Situation};
use statements::Truth;

/// The time in which every fault is noticed. A hung disk takes longest.
const NOTICED_MS: u64 = 6_000;
/// The deadline for a takeover that discards a branch, or follows a hung disk.
const SLOW_TAKEOVER_MS: u64 = 15_000;
const LOGIN_MS_MAX: u64 = 2 * STEP_MS;
const PROTECTED_MS_MAX: u64 = 60_000;
/// Monday, 09:00. A run begins on Friday.
const NEXT_BUSINESS_HOUR: u64 = 3 * 24 + 9;

fn require(holds: bool) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| "not yet".to_owned())
}

pub(crate) struct CellRun<'a> {
    run: &'a mut Run,
    shared: Arc<Shared>,
    cell: Cell,
    /// The machines of the centre that is the primary when the fault begins, and of the other.
    primary: [u64; 3],
    secondary: [u64; 3],
}

impl<'a> CellRun<'a> {
    pub(crate) fn new(run: &'a mut Run, cell: Cell) -> Self {
        let shared = Arc::clone(&run.world.shared);
        Self {
            run,
            shared,
            cell,
            primary: EAST,
            secondary: WEST,
        }
    }

    /// Enters the state, injects the fault and repairs it.
    pub(crate) fn play(mut self) -> Result<(), String> {
        self.shared.operators().witness.is_in_episode = true;
        self.enter()?;
        if self.cell.strands_branch() && self.cell.situation != Situation::Opening {
            let [_, closes] = DRILL_HOURS.map(local_hour);
            self.shared.skip_until(closes.minus(STEP_MS));
        }
        if !self.cell.can_skip() && self.cell.situation != Situation::Switchover {
            self.run.pass(2_500)?;
        }
        let began_ms = self.shared.now_ms();
        self.inject()?;
        match self.cell.is_unattended() {
            true => self.without_operators(began_ms)?,
            false => self.with_operators()?,
        }
        self.shared.operators().witness.is_in_episode = false;
        if self.cell.situation == Situation::Upgrade {
            for id in EAST {
                self.run.pass(2_000)?;
                self.shared.operators().scenario.is_upgraded = true;
                self.run.world.crash(id, false);
                self.run.world.boot(id);
            }
        }
        Ok(())
    }

    fn machines(&self, site: Site) -> Vec<u64> {
        match site {
            Site::Primary => self.primary.to_vec(),
            Site::Secondary => self.secondary.to_vec(),
            Site::Witness => Vec::from_iter(self.cell.witness.map(|_| WITNESS)),
        }
    }

    fn inject(&mut self) -> Result<(), String> {
        let (site, world) = (self.machines(self.cell.site), &mut self.run.world);
        let mut others = world.machines();
        others.retain(|id| !site.contains(id));
        let mut set_disks = |fault| site.iter().for_each(|id| world.set_fault(*id, Some(fault)));
        match self.cell.fault {
            SiteFault::DiskHung => set_disks(files::Fault::Hung),
            SiteFault::DiskFull => set_disks(files::Fault::Full),
            SiteFault::DiskSlow => set_disks(files::Fault::Stalling(200)),
            SiteFault::Killed | SiteFault::KilledWithNode => {
                let power = dice::once_in(2);
                site.iter().for_each(|id| world.crash(*id, power));
            }
            SiteFault::Delayed => world.hold(&site, &others),
            SiteFault::CutOff => world.partition(&site, &others, true),
            SiteFault::CannotCall => net::block(&site, &others),
            SiteFault::Unreachable => net::block(&others, &site),
            SiteFault::ClockJump => site.iter().for_each(|id| world.set_offset(*id, -10_000)),
        }
        self.shared.note("the site's fault begins");
        if self.cell.fault != SiteFault::KilledWithNode {
            return Ok(());
        }
        let node = if self.cell.site == Site::Primary {
            self.wait_for(NOTICED_MS, |world| chaos::claimant(world).is_some())?;
            chaos::claimant(&self.run.world)
        } else {
            chaos::leader(&self.run.world)
        };
        node.into_iter()
            .for_each(|id| self.run.world.crash(id, true));
        Ok(())
    }

    /// Waits for an event that need not happen.
    fn wait_for(&mut self, ms: u64, holds: impl Fn(&World) -> bool) -> Result<(), String> {
        let end = self.shared.now_ms() + ms;
        while self.shared.now_ms() < end && !holds(&self.run.world) {
            self.run.pass(1)?;
        }
        Ok(())
    }

    /// Operators promote if the primary is lost. Time may reach the drill, or its end.
    fn with_operators(&mut self) -> Result<(), String> {
        self.run.pass(dice::below(NOTICED_MS))?;
        self.shared.operators().promotions.alarmed =
            self.cell.site == Site::Primary && self.cell.loses_a_centre();
        self.shared.operators().witness.is_in_episode = !self.cell.is_mixed;
        for hour in DRILL_HOURS {
            if self.cell.drill().is_some() && dice::once_in(2) {
                self.shared
                    .skip_until(local_hour(hour).minus(one_of(&[0, 2_000, 30_000]).unwrap_or(0)));
            }
            let end = self.shared.now_ms() + dice::between(2_000, 7_000);
            while self.shared.now_ms() < end {
                if self.cell.is_mixed {
                    self.run.chaos.step(&mut self.run.world);
                }
                self.run.pass(1)?;
            }
        }
        self.run.chaos.heal(&mut self.run.world);
        self.shared.count("cells:with operators");
        Ok(())
    }

    /// The centre that must run the main line, by I14 and its exceptions.
    fn survivor(&self) -> Option<Site> {
        if matches!(
            self.cell.situation,
            Situation::Degraded | Situation::JustPromoted
        ) {
            return (!self.cell.stops(Site::Primary)).then_some(Site::Primary);
        }
        Some(
            match self.cell.site == Site::Primary && self.cell.loses_a_centre() {
                true => Site::Secondary,
                false => Site::Primary,
            },
        )
    }

    fn without_operators(&mut self, began_ms: u64) -> Result<(), String> {
        let (cell, survivor) = (self.cell, self.survivor());
        statements::check_prediction(cell, survivor)?;
        if survivor != Some(Site::Secondary) && cell.situation != Situation::Switchover {
            self.shared.operators().witness.expectation = Expectation::NoPromotion;
        }
        if cell.situation == Situation::Unapproved {
            self.pass_unapproved()?;
        } else if cell.situation == Situation::Opening {
            self.pass_opening()?;
        } else if let Some(moment) = cell.drill() {
            self.pass_drill(moment, began_ms)?;
        } else if cell.situation == Situation::Closed {
            self.expect(None, began_ms)?;
            if cell.can_skip() {
                self.shared.skip_until(local_hour(NEXT_BUSINESS_HOUR));
                self.expect(survivor, self.shared.now_ms())?;
            }
        } else if cell.situation == Situation::Switchover {
            self.pass_switchover()?;
        } else {
            self.expect(survivor, began_ms)?;
        }
        self.shared.operators().witness.expectation = Expectation::Any;
        self.run.chaos.heal(&mut self.run.world);
        self.shared.count("cells:without operators");
        if !cell.can_skip() && cell.drill().is_some() {
            self.run.pass(3_000)?;
            self.shared.skip_until(local_hour(NEXT_BUSINESS_HOUR));
        }
        // An order from the previous release allows no reinstatement.
        if cell.situation == Situation::Upgrade && survivor == Some(Site::Secondary) {
            return Ok(());
        }
        let end = self.shared.now_ms() + PROTECTED_MS_MAX;
        while let Err(why) = checks::idle(&self.run.world) {
            if self.shared.now_ms() > end {
                return Err(format!("I14: protection does not return: {why}"));
            }
            self.shared.skip_until(self.shared.time().plus(3 * STEP_MS));
            self.wait_for(3_000, |world| checks::idle(world).is_ok())?;
        }
        Ok(())
    }

    /// Without the witness, the primary cannot skip the drill, and waits for it as usual.
    fn pass_unapproved(&mut self) -> Result<(), String> {
        let (cell, [opens, closes]) = (self.cell, DRILL_HOURS.map(local_hour));
        self.run.pass(opens.since(self.shared.time()))?;
        if cell.site == Site::Witness {
            self.run.pass(OPENING_GRACE_MS)?;
        } else if !cell.loses_a_centre() {
            let main = self.shared.latest().ok_or("no node runs")?;
            let mut skipped = main.plans().filter(|plan| plan.was_never_opened());
            if !skipped.any(|plan| plan.opened_at < opens) {
                return Err("I14: the primary stops for an unapproved drill".to_owned());
            }
        }
        self.expect(self.survivor(), self.shared.now_ms())?;
        if cell.can_skip() {
            self.shared.skip_until(closes.plus(STEP_MS));
        }
        Ok(())
    }

    /// A secondary that replicates, but never gets a lease, has the usual time to open.
    fn pass_opening(&mut self) -> Result<(), String> {
        let cell = self.cell;
        if !cell.keeps_lease() && !cell.loses_a_centre() {
            self.run.pass(OPENING_GRACE_MS)?;
        }
        self.pass_switchover()?;
        if cell.can_skip() {
            let [_, closes] = DRILL_HOURS.map(local_hour);
            self.shared.skip_until(closes.plus(STEP_MS));
            self.expect(self.survivor(), self.shared.now_ms())?;
        }
        Ok(())
    }

    /// A switchover or an opening that meets a fault may end at either centre.
    fn pass_switchover(&mut self) -> Result<(), String> {
        self.run.pass(SLOW_TAKEOVER_MS)?;
        let serving = statements::serving(&self.shared);
        let has_moved = serving.iter().any(|id| self.secondary.contains(id));
        self.expect(
            Some(if has_moved {
                Site::Secondary
            } else {
                Site::Primary
            }),
            self.shared.now_ms(),
        )
    }

    fn pass_drill(&mut self, moment: Moment, began_ms: u64) -> Result<(), String> {
        let (cell, survivor, [opens, closes]) =
            (self.cell, self.survivor(), DRILL_HOURS.map(local_hour));
        let is_planned = cell.situation == Situation::Planned(moment);
        let business =
            survivor.filter(|_| cell.closes_at.is_none_or(|hour| local_hour(hour) > closes));
        let is_leased = is_planned && business.is_some();
        match moment {
            Moment::Before => {
                self.expect(survivor, began_ms)?;
                if is_planned && cell.loses_a_centre() && cell.can_skip() {
                    self.shared.skip_until(opens.minus(STEP_MS));
                    self.run.pass(2_000)?;
                    self.shared.skip_until(opens);
                    return self.expect(business, self.shared.now_ms());
                }
            }
            Moment::During if is_planned && survivor == Some(Site::Secondary) => {
                self.run
                    .until("I14: the secondary takes over", SLOW_TAKEOVER_MS, |world| {
                        require(world.shared.record().has_served(2))
                    })?;
                self.expect(business, began_ms)?;
            }
            Moment::During if is_leased && !cell.keeps_lease() => {
                self.expect(business, began_ms)?
            }
            Moment::After if is_leased => self.expect(business, began_ms)?,
            Moment::During => self.expect(
                (!cell.stops(Site::Secondary)).then_some(Site::Secondary),
                began_ms,
            )?,
            Moment::After => self.run.pass(NOTICED_MS)?,
        }
        if cell.strands_branch() && business.is_some() {
            self.run
                .pass(closes.plus(STEP_MS).since(self.shared.time()))?;
            return self.expect(business, self.shared.now_ms());
        }
        if !cell.can_skip() {
            return Ok(());
        }
        self.shared
            .skip_until(business.map_or(local_hour(NEXT_BUSINESS_HOUR), |_| closes.plus(STEP_MS)));

        self.expect(survivor, self.shared.now_ms())
    }

    /// Checks that people log in at this centre and nowhere else, and that the nodes report it.
    fn expect(&mut self, centre: Option<Site>, since_ms: u64) -> Result<(), String> {
        let (cell, shared) = (self.cell, Arc::clone(&self.shared));
        let nodes = centre.map(|site| self.machines(site)).unwrap_or_default();
        shared.note(&format!("expected to serve: {nodes:?}"));
        let left_ms = |ms: u64| (since_ms + ms).saturating_sub(shared.now_ms());
        let is_slow = cell.fault == SiteFault::DiskHung || cell.drill().is_some();
        let limit_ms = if is_slow {
            SLOW_TAKEOVER_MS
        } else {
            SERVES_WITHIN_MS
        };
        self.run
            .until(&format!("I14: {nodes:?} serve"), left_ms(limit_ms), |_| {
                require(
                    nodes.is_empty()
                        || statements::serving(&shared)
                            .iter()
                            .any(|id| nodes.contains(id)),
                )
            })?;
        shared.summary().took(
            &format!("until-served:{:?}", cell.fault),
            shared.now_ms() - since_ms,
        );
        self.run.pass(left_ms(NOTICED_MS))?;

        // Two steps also outlast a TOTP floor.
        if cell.can_skip() {
            shared.skip_until(shared.time().plus(2 * STEP_MS));
        }
        let from_ms = shared.now_ms();
        let logins = || {
            Vec::from_iter(
                shared
                    .people()
                    .served_at
                    .iter()
                    .filter(|(_, at)| **at > from_ms)
                    .map(|(id, _)| *id),
            )
        };
        if nodes.is_empty() {
            self.run.pass(NOTICED_MS)?;
        } else {
            self.run.until("I14: somebody logs in", LOGIN_MS_MAX, |_| {
                require(!logins().is_empty())
            })?;
        }
        let is_closed = cell.closes_at.is_some_and(|hour| {
            (local_hour(hour)..local_hour(NEXT_BUSINESS_HOUR)).contains(&shared.time())
        });
        let awaits_branch = cell.drill() == Some(Moment::During) && cell.stops(Site::Secondary);
        let truth = Truth {
            is_down: nodes.is_empty() && (!is_closed || awaits_branch),
            is_unprotected: cell.loses_a_centre()
                && self.survivor() == Some(Site::Primary)
                && cell.situation != Situation::Switchover,
            informed: self.informed(centre),
            near_primary: self.informed(Some(Site::Primary)),
            serving: nodes.clone(),
        };
        self.run
            .until("the nodes report the truth", NOTICED_MS, |_| {
                truth.check(&shared)
            })?;
        match logins().iter().find(|id| !nodes.contains(id)) {
            Some(id) => Err(format!(
                "I12: somebody logged in at node {id}, but {nodes:?} serve"
            )),
            None => Ok(()),
        }
    }

    /// The working nodes that can call the centre that serves, and so must know of it.
    fn informed(&self, serving: Option<Site>) -> Vec<u64> {
        let (cell, target) = (self.cell, serving.or(self.survivor()));
        let knows = |site: &Site| {
            let reaches = |other| {
                other == *site
                    || !cell.separates(*site, other) && cell.situation != Situation::Degraded
            };
            !cell.stops(*site) && target.is_none_or(reaches)
        };
        [Site::Primary, Site::Secondary]
            .into_iter()
            .filter(knows)
            .flat_map(|site| self.machines(site))
            .collect()
    }
}
