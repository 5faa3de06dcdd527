//! Scenarios are runs that repeat one kind of drill or failover. Their timetable allows logins at
//! all hours.

/// The first seed that runs a scenario. Lower seeds mix all operations at random.
const FIRST_SEED: u64 = 100_000;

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
}

impl Scenario {
    /// Returns the seed's scenario, if any. Consecutive seeds cycle through the scenarios, and
    /// `scripts/sim` relies on there being five.
    pub(crate) fn from_seed(seed: u64) -> Option<Self> {
        Some(match seed.checked_sub(FIRST_SEED)? % 5 {
            0 => Self::Shadow,
            1 => Self::Missed,
            2 => Self::Rollover,
            3 => Self::Resume,
            _ => Self::Promotion,
        })
    }

    /// Whether the timetable lists drills. The primary role never moves in these scenarios.
    pub(crate) fn has_scheduled_drills(self) -> bool {
        match self {
            Self::Missed | Self::Rollover | Self::Resume => true,
            Self::Shadow | Self::Promotion => false,
        }
    }
}
