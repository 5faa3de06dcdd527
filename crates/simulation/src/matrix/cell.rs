//! The generator: a seed's state, fault and site, and the cluster that meets them.

use consensus::simulated::dice;
use domain::topology::protection::Mode;
use domain::topology::witness::WitnessMode;

use crate::chaos::one_of;
use crate::world::WitnessPlan;

/// The time of the fault, relative to a drill's window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    Before,
    During,
    /// The window has just ended, and the rollover is pending.
    After,
}

/// The cluster's state when the fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Situation {
    Normal,
    Closed,
    Degraded,
    Planned(Moment),
    /// A drill that the secondary opens while the primary is off.
    Announced(Moment),
    /// A shadow drill has no timetable, so the time before it is `Normal`.
    Shadow(Moment),
    Switchover,
    NodeChange,
    /// The primary's nodes, and so the cluster, still have the previous rules.
    Upgrade,
    JustPromoted,
    /// A deposed leader has lost power while a snapshot replaced its uncommitted entries.
    SnapshotInstalled,
    /// A drill that nobody has approved is seconds away, so the fault races the skip.
    Unapproved,
    /// A leased drill has just been opened, and its branch may not run yet.
    Opening,
}

const SITUATIONS: [Situation; 18] = [
    Situation::Normal,
    Situation::Closed,
    Situation::Degraded,
    Situation::Planned(Moment::Before),
    Situation::Planned(Moment::During),
    Situation::Planned(Moment::After),
    Situation::Announced(Moment::Before),
    Situation::Announced(Moment::During),
    Situation::Announced(Moment::After),
    Situation::Shadow(Moment::During),
    Situation::Shadow(Moment::After),
    Situation::Switchover,
    Situation::NodeChange,
    Situation::Upgrade,
    Situation::JustPromoted,
    Situation::SnapshotInstalled,
    Situation::Unapproved,
    Situation::Opening,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Site {
    Primary,
    Secondary,
    Witness,
}

const SITES: [Site; 3] = [Site::Primary, Site::Secondary, Site::Witness];

/// A fault of all machines at one site. People still reach a site whose links have a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SiteFault {
    Killed,
    /// The node that must react dies too: a promotion's coordinator, or else the leader.
    KilledWithNode,
    /// All messages arrive after the repair.
    Delayed,
    CutOff,
    /// A firewall blocks the site's calls to the others.
    CannotCall,
    /// A firewall blocks the others' calls to the site.
    Unreachable,
    DiskHung,
    DiskFull,
    DiskSlow,
    /// The wall clocks jump ten seconds back.
    ClockJump,
}

const FAULTS: [SiteFault; 10] = [
    SiteFault::Killed,
    SiteFault::KilledWithNode,
    SiteFault::Delayed,
    SiteFault::CutOff,
    SiteFault::CannotCall,
    SiteFault::Unreachable,
    SiteFault::DiskHung,
    SiteFault::DiskFull,
    SiteFault::DiskSlow,
    SiteFault::ClockJump,
];

/// One run's choices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) situation: Situation,
    pub(crate) site: Site,
    pub(crate) fault: SiteFault,
    pub(crate) witness: Option<WitnessMode>,
    pub(crate) protection: Mode,
    /// The hour at which business closes, before or after the drill. `None` is always open.
    pub(crate) closes_at: Option<u64>,
    /// Whether the timetable names the drill's role, and not its centre.
    pub(crate) has_role: bool,
    pub(crate) has_leavers: bool,
    /// Whether random faults and operations follow the site's fault.
    pub(crate) is_mixed: bool,
}

impl Cell {
    /// The numbers cycle through the matrix. In the first of every three cycles, I14 applies to
    /// each cell. In the others, the witness, the protection and further faults are drawn too.
    pub(crate) fn draw(number: u64) -> Option<Self> {
        fn digit<T: Copy>(number: &mut usize, values: &[T]) -> Option<T> {
            let value = values.get(*number % values.len()).copied();
            *number /= values.len();
            value
        }
        let mut rest = usize::try_from(number).ok()?;
        let mut cell = Self {
            fault: digit(&mut rest, &FAULTS)?,
            site: digit(&mut rest, &SITES)?,
            situation: digit(&mut rest, &SITUATIONS)?,
            witness: Some(WitnessMode::Automatic),
            protection: Mode::Sync,
            closes_at: one_of(&[None, None, Some(17), Some(20)])?,
            has_role: dice::once_in(2),
            has_leavers: dice::once_in(4),
            is_mixed: false,
        };
        if !rest.is_multiple_of(3) {
            cell.witness = one_of(&[
                None,
                Some(WitnessMode::Manual),
                Some(WitnessMode::Observe),
                cell.witness,
                cell.witness,
                cell.witness,
            ])?;
            let weakest = cell.witness.map_or(Mode::Async, |_| Mode::Sync);
            cell.protection = one_of(&[Mode::Strict, Mode::Sync, Mode::Sync, weakest])?;
            cell.is_mixed = !dice::once_in(3);
        }
        if cell.situation == Situation::Closed {
            cell.closes_at = Some(17);
        }
        if matches!(cell.situation, Situation::Unapproved | Situation::Opening) {
            cell.closes_at = cell.closes_at.map(|_| 20);
        }
        cell.has_leavers &= cell.situation != Situation::Upgrade;
        Some(cell)
    }

    /// Whether I14 applies, so that no operator helps.
    pub(crate) fn is_unattended(self) -> bool {
        // A primary without a secondary has no other clocks to compare its own with.
        let is_unnoticed = (self.site, self.fault) == (Site::Primary, SiteFault::ClockJump)
            && matches!(
                self.situation,
                Situation::Degraded | Situation::JustPromoted
            );
        // With one node wiped and another killed, a second site may have no quorum.
        let loses_two_sites =
            (self.situation, self.fault) == (Situation::NodeChange, SiteFault::KilledWithNode);
        !is_unnoticed
            && !loses_two_sites
            && self.witness == Some(WitnessMode::Automatic)
            && self.protection == Mode::Sync
            && !self.is_mixed
    }

    pub(crate) fn witness_plan(self) -> Option<WitnessPlan> {
        Some(WitnessPlan {
            mode: self.witness?,
            is_strict: self.protection == Mode::Strict,
            is_mixed: self.is_mixed,
        })
    }

    /// The fault's moment, if the timetable has a drill.
    pub(crate) fn drill(self) -> Option<Moment> {
        let situation = if self.situation == Situation::Unapproved {
            Situation::Planned(Moment::Before)
        } else if self.situation == Situation::Opening {
            Situation::Planned(Moment::During)
        } else {
            self.situation
        };
        let (Situation::Planned(moment) | Situation::Announced(moment)) = situation else {
            return None;
        };
        Some(moment)
    }

    /// Whether the site can serve nobody.
    pub(crate) fn stops(self, site: Site) -> bool {
        use SiteFault::{ClockJump, DiskFull, DiskHung, Killed, KilledWithNode};
        self.site == site
            && matches!(
                self.fault,
                Killed | KilledWithNode | DiskHung | DiskFull | ClockJump
            )
    }

    /// Whether calls from one site to another fail.
    pub(crate) fn separates(self, from: Site, to: Site) -> bool {
        let is_silent = |site| {
            self.stops(site) && self.fault != SiteFault::ClockJump
                || self.site == site && matches!(self.fault, SiteFault::Delayed | SiteFault::CutOff)
        };
        is_silent(from)
            || is_silent(to)
            || [(from, SiteFault::CannotCall), (to, SiteFault::Unreachable)]
                .contains(&(self.site, self.fault))
    }

    /// Whether a leased branch can go on serving, and renew its lease.
    pub(crate) fn keeps_lease(self) -> bool {
        let reaches = |site| !self.separates(Site::Secondary, site);
        !self.stops(Site::Secondary) && (reaches(Site::Primary) || reaches(Site::Witness))
    }

    /// Whether time may be skipped during the fault. Nodes tell wrong clocks by their jump, and a skip
    /// makes the right ones jump too.
    pub(crate) fn can_skip(self) -> bool {
        self.fault != SiteFault::ClockJump || self.site == Site::Witness
    }

    /// Whether the secondary replicates, but cannot close its branch.
    pub(crate) fn strands_branch(self) -> bool {
        (self.site, self.fault, self.drill())
            == (Site::Secondary, SiteFault::ClockJump, Some(Moment::During))
    }

    /// Whether the fault ends replication.
    pub(crate) fn loses_a_centre(self) -> bool {
        self.stops(Site::Primary) || self.separates(Site::Primary, Site::Secondary)
    }
}
