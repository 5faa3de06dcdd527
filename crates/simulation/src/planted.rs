//! Bugs that can be planted to test the checks, each with its expected symptoms. A run that fails
//! in another way, such as a timeout, has not detected the bug.

use domain::apply::planted::Fault;

/// A plantable bug and the failure messages that reveal it.
pub(crate) struct PlantedBug {
    pub(crate) name: &'static str,
    pub(crate) fault: Fault,
    /// The failure message must contain one of these.
    symptoms: &'static [&'static str],
}

/// An assertion failed in openraft, recognised by its source path.
const ENGINE: &str = "openraft";
/// Two nodes applied different entries at the same index.
const LOGS: &str = "one log";
/// An acknowledged write was lost when no such loss was allowed.
const LOST: &str = "I11";
/// A node applied an entry that does not continue its audit trail.
const TRAILS: &str = "does not belong to this trail";
/// A read returned a stale value, or one that was never committed.
const ORDER: &str = "is not linearizable";

const fn planted(
    name: &'static str,
    fault: Fault,
    symptoms: &'static [&'static str],
) -> PlantedBug {
    PlantedBug {
        name,
        fault,
        symptoms,
    }
}

pub(crate) static ALL: [PlantedBug; 21] = [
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

impl PlantedBug {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        ALL.iter().find(|planted| planted.name == name)
    }

    /// Whether this failure message is one of the bug's expected symptoms.
    pub(crate) fn explains(&self, why: &str) -> bool {
        self.symptoms.iter().any(|shown| why.contains(shown))
    }
}
