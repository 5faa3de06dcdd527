//! Scenarios are runs that repeat one kind of drill or failover. Outside the matrix, their timetable
//! allows logins at all hours.

use domain::topology::witness::WitnessMode;

use crate::matrix::{Cell, Situation};

/// The seeds of `Theme::Elections`.
pub(super) const ELECTION_SEEDS: std::ops::Range<u64> = 50_000..FIRST_SEED;
/// The first seed that runs a scenario. Lower seeds mix all operations at random.
const FIRST_SEED: u64 = 100_000;
/// The first seed whose cluster has a witness.
const FIRST_WITNESS_SEED: u64 = 200_000;
/// The first seed in which operators remove leavers' access.
pub(super) const FIRST_REMOVAL_SEED: u64 = 300_000;
/// The first seed of the generator that mixes all features.
const FIRST_CELL_SEED: u64 = 400_000;

/// The operation that a run repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// A script runs shadow drills, during which the main line keeps serving. Operators authorise
    /// the script once for all drills. People log in to the drills through a separate front end.
    Shadow,
    /// Scheduled drills that nobody opens, or that the secondary opens late without the primary.
    Missed,
    /// Scheduled drills that close early, so that one-time codes used on the branch have not yet
    /// expired at rollover.
    Rollover,
    /// Scheduled drills that operators abandon while the secondary is down or cut off.
    Resume,
    /// Promotions with and without data loss, while people hold tokens.
    Promotion,
    /// A cluster with a witness loses centres, links and the witness.
    Witness(WitnessPlan),
    /// One state meets one fault of a site, in any kind of cluster.
    Cell(Cell),
}

/// The choices that a witness seed makes by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WitnessPlan {
    /// The initial mode.
    pub(crate) mode: WitnessMode,
    /// Whether replication starts as `strict`, and not as `sync`.
    pub(crate) is_strict: bool,
    /// Whether faults of every kind occur at random, and not in scripted episodes.
    pub(crate) is_mixed: bool,
}

impl WitnessPlan {
    /// The three periods share no factor, so every combination occurs.
    fn numbered(number: u64) -> Self {
        Self {
            mode: match number % 4 {
                1 => WitnessMode::Manual,
                3 => WitnessMode::Observe,
                _ => WitnessMode::Automatic,
            },
            is_strict: number % 7 == 6,
            is_mixed: number % 5 == 4,
        }
    }
}

impl Scenario {
    /// Returns the seed's scenario, if any. Below the witness seeds, consecutive seeds cycle
    /// through the scenarios, and `scripts/sim` relies on there being five.
    pub(crate) fn from_seed(seed: u64) -> Option<Self> {
        if let Some(number) = seed.checked_sub(FIRST_CELL_SEED) {
            return Cell::draw(number).map(Self::Cell);
        }
        if let Some(number) = seed.checked_sub(FIRST_REMOVAL_SEED) {
            return match number % 4 {
                0 => Some(Self::Rollover),
                1 => Some(Self::Promotion),
                2 => Some(Self::Resume),
                _ => None,
            };
        }
        if let Some(number) = seed.checked_sub(FIRST_WITNESS_SEED) {
            return Some(Self::Witness(WitnessPlan::numbered(number)));
        }
        Some(match seed.checked_sub(FIRST_SEED)? % 5 {
            0 => Self::Shadow,
            1 => Self::Missed,
            2 => Self::Rollover,
            3 => Self::Resume,
            _ => Self::Promotion,
        })
    }

    /// Whether the timetable lists drills.
    pub(crate) fn has_scheduled_drills(self) -> bool {
        match self {
            Self::Missed | Self::Rollover | Self::Resume => true,
            Self::Cell(cell) => cell.drill().is_some(),
            Self::Shadow | Self::Promotion | Self::Witness(_) => false,
        }
    }

    pub(crate) fn cell(self) -> Option<Cell> {
        let Self::Cell(cell) = self else { return None };
        Some(cell)
    }

    pub(crate) fn has_shadow_drills(self) -> bool {
        self == Self::Shadow
            || self
                .cell()
                .is_some_and(|cell| matches!(cell.situation, Situation::Shadow(_)))
    }

    /// The rules version of the first primary's nodes, and so of the cluster.
    pub(crate) fn rules(scenario: Option<Self>) -> u32 {
        let is_upgrade = scenario
            .and_then(Self::cell)
            .is_some_and(|cell| cell.situation == Situation::Upgrade);
        domain::state::RULES_VERSION - u32::from(is_upgrade)
    }

    pub(crate) fn witness_plan(self) -> Option<WitnessPlan> {
        match self {
            Self::Witness(plan) => Some(plan),
            Self::Cell(cell) => cell.witness_plan(),
            Self::Shadow | Self::Missed | Self::Rollover | Self::Resume | Self::Promotion => None,
        }
    }
}
