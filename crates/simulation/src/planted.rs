//! The faults that can be planted in a run, and how each shows. A run that ends by anything else,
//! such as a wait that is over, has not found its fault.

use domain::apply::planted::Fault;

/// A fault, and what is said of a run that it ends.
pub(crate) struct Planted {
    pub(crate) name: &'static str,
    pub(crate) fault: Fault,
    /// A part of what is said: one of these.
    shows: &'static [&'static str],
}

/// An assertion of the engine's, by the file that it stands in.
const ENGINE: &str = "openraft";
/// Two nodes have applied two entries at one place.
const LOGS: &str = "one log";
/// What was acknowledged is gone that was not to be.
const LOST: &str = "I11";
/// A node applies what does not follow what it has in its audit trail.
const TRAILS: &str = "does not belong to this trail";
/// A read went back, or saw what never was.
const ORDER: &str = "is not linearizable";

const fn planted(name: &'static str, fault: Fault, shows: &'static [&'static str]) -> Planted {
    Planted { name, fault, shows }
}

/// All of them.
pub(crate) static ALL: [Planted; 21] = [
    planted(
        "early-acknowledgement",
        Fault::EarlyAcknowledgement,
        &[ENGINE, LOGS, LOST, ORDER, TRAILS],
    ),
    planted("skipped-sync", Fault::SkipSync, &["is damaged"]),
    planted(
        "vote-not-persisted",
        Fault::VoteNotPersisted,
        &[ENGINE, LOGS, LOST, ORDER],
    ),
    planted(
        "forgotten-genesis-pin",
        Fault::SkipGenesisPin,
        &["nobody has the state at its boundary"],
    ),
    planted("wrong-boundary", Fault::SkipBoundaryWait, &["I1:"]),
    planted(
        "skipped-discard",
        Fault::SkipDiscard,
        &["keeps what has ended"],
    ),
    planted(
        "branch-on-main-line",
        Fault::BranchOnMainLine,
        &[ENGINE, LOGS, "I2"],
    ),
    planted("read-before-seal", Fault::ReadBeforeSeal, &[LOST, ORDER]),
    planted("longest-log", Fault::LongestLog, &[LOST, ORDER]),
    planted("skipped-fence", Fault::SkipFence, &["and goes on"]),
    planted(
        "promotion-without-tail",
        Fault::PromotionWithoutTail,
        &[LOST, ORDER],
    ),
    planted("skipped-loss-check", Fault::SkipLossCheck, &[LOST, ORDER]),
    planted("forgotten-tail", Fault::ForgetTail, &["not on the list"]),
    planted("late-degrade", Fault::LateDegrade, &[LOST, ORDER]),
    planted("unprotected-read", Fault::UnprotectedRead, &[ORDER]),
    planted("stale-read", Fault::StaleRead, &[ORDER]),
    planted("no-totp-floor", Fault::NoTotpFloor, &["I6"]),
    planted(
        "request-on-any-line",
        Fault::AnyLine,
        &["was first sent to", "I2"],
    ),
    planted(
        "early-evidence",
        Fault::EarlyEvidence,
        &["is not in its evidence"],
    ),
    planted("stuck-opening", Fault::StuckOpening, &["does not open"]),
    planted(
        "eviction-without-floor",
        Fault::EvictionWithoutFloor,
        &["ran twice"],
    ),
];

impl Planted {
    /// The fault of this name.
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|planted| planted.name == name)
    }

    /// Whether the fault is why a run did not hold that ended with these words.
    pub(crate) fn explains(&self, why: &str) -> bool {
        self.shows.iter().any(|shown| why.contains(shown))
    }
}
