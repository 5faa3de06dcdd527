//! Deliberate bugs that test the simulation's checks, each with its expected failure messages. A
//! run that fails in another way, such as a timeout, has not detected the bug.

use domain::apply::planted::Fault;

/// A deliberate bug that `--plant` can enable, and the failure messages that reveal it.
pub(crate) struct PlantedBug {
    pub(crate) name: &'static str,
    pub(crate) fault: Fault,
    /// The run has detected the bug only if its failure message contains one of these strings.
    symptoms: &'static [&'static str],
}

/// Symptom: an assertion failed in openraft. The panic message then has that crate's source path.
const ENGINE: &str = "openraft";
/// Symptom: two nodes applied different entries at the same index.
const LOGS: &str = "one log";
/// Symptom: an acknowledged write was lost when no such loss was allowed.
const LOST: &str = "I11";
/// Symptom: a node applied an entry whose audit record does not follow the node's previous one.
const TRAILS: &str = "does not belong to this trail";
/// Symptom: a read returned a stale value, or one that was never committed.
const ORDER: &str = "is not linearizable";
/// Symptom: a single-use value, such as a one-time code, was accepted twice.
const REUSED: &str = "I6: accepted twice";
/// Symptom: a token was active after a logout, a password change or a suspension.
const REVIVED: &str = "had ended";
/// Symptom: an old primary confirmed a read after a witnessed promotion.
const STALE: &str = "confirmed a stale read";
/// Symptoms: an old primary acknowledged a write after a promotion that claimed to have fenced it.
const LATE_MARK: &str = "after that line had stopped";
const LATE_WRITE: &str = "acknowledged a late write";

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

pub(crate) static ALL: [PlantedBug; 38] = [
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
    planted("read-before-seal", Fault::ReadBeforeFreeze, &[LOST, ORDER]),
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
    planted(
        "old-ack-confirms-read",
        Fault::OldAckConfirmsRead,
        &[ORDER, REVIVED],
    ),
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
    planted("uncarried-steps", Fault::UncarriedSteps, &[REUSED]),
    planted(
        "promotion-keeps-tokens",
        Fault::PromotionKeepsTokens,
        &["survived a promotion", REUSED, REVIVED],
    ),
    planted(
        "missed-without-promises",
        Fault::MissedWithoutPromises,
        &["both centres serve"],
    ),
    planted(
        "shadow-ends-tokens",
        Fault::ShadowEndsTokens,
        &["for no reason"],
    ),
    planted(
        "shadow-ignores-main-line",
        Fault::ShadowIgnoresMainLine,
        &[REVIVED],
    ),
    planted(
        "code-works-twice",
        Fault::CodeWorksTwice,
        &["accepted twice: authorization code"],
    ),
    planted(
        "branch-token-on-main-line",
        Fault::MainLineAcceptsForeignTokens,
        &["from another line (branch"],
    ),
    planted(
        "witness-clears-degrade",
        Fault::WitnessClearsDegrade,
        &[LOST, ORDER, LATE_MARK, LATE_WRITE],
    ),
    planted(
        "degrade-without-grant",
        Fault::DegradeWithoutGrant,
        &[LOST, ORDER, LATE_MARK, LATE_WRITE],
    ),
    planted(
        "read-without-lease",
        Fault::ReadWithoutLease,
        &[STALE, ORDER],
    ),
    planted(
        "refused-claim-used",
        Fault::RefusedClaimUsed,
        &[LOST, ORDER, LATE_MARK, LATE_WRITE],
    ),
    planted("skipped-lease-wait", Fault::SkipLeaseWait, &[STALE, ORDER]),
    planted("slow-lease-clock", Fault::SlowLeaseClock, &[STALE]),
    planted(
        "branch-without-lease",
        Fault::BranchWithoutLease,
        &["I12", "both centres serve", "is wrong in its probe"],
    ),
    planted(
        "repeat-skips-suspended",
        Fault::RepeatSkipsSuspended,
        &["I13"],
    ),
    planted(
        "snapshot-before-truncation",
        Fault::SnapshotBeforeTruncation,
        &["inverted log order"],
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
