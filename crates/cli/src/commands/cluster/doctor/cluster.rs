//! Checks of the whole cluster, based on one node's status.

use proto::health::{self, LAG_MAX};
use proto::operator::v1::{GetStatusResponse, ProtectionMode, Verdict};

use super::{Check, Level};
use crate::commands::cluster::format::{ESCALATE, duration, mode};
use crate::render::wire;

/// How old the last backup may be: one is taken every week, and may come a day late.
const BACKUP_OLD_MS: u64 = 8 * 86_400_000;

pub(super) fn of_status(status: &GetStatusResponse) -> Vec<Check> {
    let mut checks = vec![verdict(status), digests(status), lag(status)];
    checks.extend(protection(status));
    checks.push(mail(status));
    checks.extend(backup(status));
    checks.push(held(status));
    checks.extend(status.removal_checks.iter().map(removal));
    checks.extend(rollover(status));
    checks.push(approvals(status));
    checks
}

fn verdict(status: &GetStatusResponse) -> Check {
    const NAME: &str = "status";
    if status.verdict() == Verdict::Ok {
        return Check::ok(NAME, status.summary.clone());
    }
    // A drill's runner checks the cluster while its own session is due, so that must not stop it.
    let level = match status.verdict_before_opening() {
        Verdict::Unspecified => status.verdict().into(),
        known @ (Verdict::Ok | Verdict::Warning | Verdict::Error) => known.into(),
    };
    let reasons = status.reasons.join("; ");
    let found = format!("{}: {reasons}", status.summary);
    Check::problem(level, NAME, found, "follow it with tidemark status --watch")
}

fn digests(status: &GetStatusResponse) -> Check {
    if status.digests_differ {
        let found = "replicas have diverged: their digests differ at the same log entry";
        let next = ESCALATE;
        return Check::problem(Level::Mismatch, "digests", found, next);
    }
    Check::ok("digests", "nodes at the same log entry have equal digests")
}

fn lag(status: &GetStatusResponse) -> Check {
    const NAME: &str = "lag";
    let reachable = status.nodes.iter().filter(|node| node.reachable);
    let trails = reachable.flat_map(|node| {
        let lines = node.lines.iter().filter(|line| !line.shadow);
        lines.filter_map(|line| Some((health::lag(&status.nodes, line)?, node.node_id)))
    });
    match trails.max() {
        Some((most, node)) if most > LAG_MAX => Check::problem(
            Level::Warning,
            NAME,
            format!("node {node} is {most} entries behind"),
            "wait for it to catch up; if it does not, check its log and disk",
        ),
        Some((most, _)) => Check::ok(NAME, format!("at most {most} entries behind")),
        None => Check::problem(
            Level::Warning,
            NAME,
            "no node has applied a log entry yet",
            "wait for a leader to be elected: tidemark status --watch",
        ),
    }
}

fn protection(status: &GetStatusResponse) -> Option<Check> {
    const NAME: &str = "protection";
    if let [only] = status.centres.as_slice() {
        let centre = &only.centre;
        let found = format!(
            "none: {centre} is the only centre; if it is lost, only a backup can restore it"
        );
        return Some(Check::ok(NAME, found));
    }
    let protection = status.protection.as_ref()?;
    let mode = mode(protection);
    let check = match (&protection.degraded_time, protection.mode()) {
        (Some(since), _) => Check::problem(
            Level::Warning,
            NAME,
            format!("{mode}, degraded since {}", wire::local(Some(since))),
            "restore the secondary's nodes or the link; until then, new writes are lost if \
                 the primary fails",
        ),
        (None, ProtectionMode::Async | ProtectionMode::Unspecified) => Check::problem(
            Level::Warning,
            NAME,
            format!("{mode}: writes are acknowledged before they reach the secondary"),
            "if this is unintended, run tidemark policy set with protection = \"sync\"",
        ),
        (None, ProtectionMode::Sync | ProtectionMode::Strict) => {
            let times = match protection.degraded_count {
                0 => "never degraded".to_owned(),
                count => format!(
                    "degraded {count} times, for {} in total",
                    duration(protection.degraded_ms)
                ),
            };
            Check::ok(NAME, format!("{mode}, {times}"))
        }
    };
    Some(check)
}

fn mail(status: &GetStatusResponse) -> Check {
    const NAME: &str = "mail";
    let mail = status.mail.unwrap_or_default();
    let now = status.clock_time.unwrap_or_default();
    if let Some(fault) = health::mail_queue(&mail, now.seconds) {
        return Check::from_fault(NAME, fault);
    }
    let waiting = mail.waiting_count;
    let dropped = match mail.dropped_count {
        0 => String::new(),
        dropped => format!("; {dropped} dropped so far because the queue was full"),
    };
    Check::ok(NAME, format!("{waiting} notices queued{dropped}"))
}

/// Checks the age of the last backup. A new main line needs none until it is that old.
fn backup(status: &GetStatusResponse) -> Option<Check> {
    const NAME: &str = "backup";
    let known = status.backup.as_ref()?;
    let (since, found) = match (&known.last_time, &known.line_time) {
        (Some(last), _) => (last, "last backup at"),
        (None, Some(began)) => (began, "no backup since at least"),
        (None, None) => return None,
    };
    let verified = known.verified_time.map_or_else(
        || "no node has verified one".to_owned(),
        |at| format!("the newest verified one is from {}", wire::local(Some(&at))),
    );
    let found = format!("{found} {}; {verified}", wire::local(Some(since)));
    // Once nodes verify backups, an unverified one means that the job fails halfway.
    let since = known.verified_time.as_ref().unwrap_or(since);
    let now = wire::unix_ms(status.clock_time.as_ref());
    if now.since(wire::unix_ms(Some(since))) < BACKUP_OLD_MS {
        return Some(Check::ok(NAME, found));
    }
    let next =
        "tidemark backup take --out FILE --reason TEXT, and tidemark backup verify FILE --online";
    Some(Check::problem(Level::Warning, NAME, found, next))
}

fn held(status: &GetStatusResponse) -> Check {
    match status.held_count {
        0 => Check::ok("holds", "no accounts are on hold"),
        held => Check::problem(
            Level::Warning,
            "holds",
            format!(
                "accounts or other targets on hold for removals that a rollover, promotion or restore dropped: {held}"
            ),
            "repeat or waive each item; start with tidemark session answer-holds --list",
        ),
    }
}

fn removal(check: &proto::operator::v1::RemovalCheck) -> Check {
    let (name, next) = match check.check.as_str() {
        "SKIPPED_RESETS" => (
            "skipped-resets",
            "make each change again, or run tidemark account stolen ACCOUNT",
        ),
        _ => (
            "removal-gap",
            "supply the records, or make that period's removals again and accept the gap",
        ),
    };
    match check.verdict() == Verdict::Ok {
        true => Check::ok(name, &check.text),
        false => Check::problem(Level::Warning, name, &check.text, next),
    }
}

fn rollover(status: &GetStatusResponse) -> Option<Check> {
    const NAME: &str = "rollover";
    let rollover = status.rollover.as_ref()?;
    let due = wire::local(rollover.due_time.as_ref());
    let session = &rollover.session;
    Some(match rollover.must_repeat_count {
        Some(0) => Check::ok(
            NAME,
            format!("{session}: nothing to repeat; due before {due}"),
        ),
        Some(items) => Check::problem(
            Level::Warning,
            NAME,
            format!("{session}: {items} changes must be repeated or waived before {due}"),
            "list them with tidemark session rollover SESSION --dry-run; accounts with \
                 undecided items are put on hold",
        ),
        None => Check::problem(
            Level::Warning,
            NAME,
            format!("{session}: no node of its branch is reachable"),
            "start the secondary's nodes",
        ),
    })
}

fn approvals(status: &GetStatusResponse) -> Check {
    const NAME: &str = "approvals";
    if status.pending_acts.is_empty() {
        return Check::ok(NAME, "no operations await a second approval");
    }
    let acts: Vec<String> = status
        .pending_acts
        .iter()
        .map(|act| {
            format!(
                "{} until {}",
                act.about,
                wire::local(act.expire_time.as_ref())
            )
        })
        .collect();
    let found = format!("awaiting a second approval: {}", acts.join("; "));
    Check::problem(
        Level::Warning,
        NAME,
        found,
        "a second operator runs the same command with --as NAME; otherwise the approval expires",
    )
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use proto::operator::v1::{
        BackupStatus, MailStatus, PendingAct, ProtectionStatus, RolloverStatus,
    };

    use super::*;

    fn at(ms: i64) -> Option<prost_types::Timestamp> {
        Some(prost_types::Timestamp {
            seconds: ms / 1_000,
            nanos: 0,
        })
    }

    fn well() -> GetStatusResponse {
        GetStatusResponse {
            verdict: Verdict::Ok.into(),
            clock_time: at(100 * 60_000),
            protection: Some(ProtectionStatus {
                mode: ProtectionMode::Sync.into(),
                ..ProtectionStatus::default()
            }),
            ..GetStatusResponse::default()
        }
    }

    fn wrong(status: &GetStatusResponse) -> Vec<(&'static str, Level)> {
        let checks = of_status(status).into_iter();
        let levels = checks.map(|check| (check.name, check.level));
        // These statuses have no log entries, so `lag` always warns.
        levels
            .filter(|(name, level)| *level != Level::Ok && *name != "lag")
            .collect()
    }

    #[test]
    fn a_healthy_status_has_no_problems() {
        assert_eq!(wrong(&well()), []);
    }

    #[test]
    fn a_backup_is_due_eight_days_after_the_last_one_or_the_line_start() {
        const DAY_MS: i64 = 86_400_000;
        let level = |last: Option<i64>, today: i64| {
            let known = BackupStatus {
                last_time: last.and_then(|day| at(day * DAY_MS)),
                line_time: at(0),
                verified_time: None,
            };
            let status = GetStatusResponse {
                clock_time: at(today * DAY_MS),
                backup: Some(known),
                ..well()
            };
            backup(&status).map(|check| check.level)
        };
        assert_eq!(level(None, 7), Some(Level::Ok));
        assert_eq!(level(None, 8), Some(Level::Warning));
        assert_eq!(level(Some(8), 15), Some(Level::Ok));
        assert_eq!(level(Some(8), 16), Some(Level::Warning));
    }

    #[test]
    fn each_problem_in_the_status_fails_its_own_check() {
        let cases = [
            (
                "digests",
                Level::Mismatch,
                GetStatusResponse {
                    digests_differ: true,
                    ..well()
                },
            ),
            (
                "status",
                Level::Error,
                GetStatusResponse {
                    verdict: Verdict::Error.into(),
                    ..well()
                },
            ),
            (
                "status",
                Level::Warning,
                GetStatusResponse {
                    verdict: Verdict::Error.into(),
                    verdict_before_opening: Verdict::Warning.into(),
                    ..well()
                },
            ),
            (
                "holds",
                Level::Warning,
                GetStatusResponse {
                    held_count: 1,
                    ..well()
                },
            ),
            (
                "mail",
                Level::Warning,
                GetStatusResponse {
                    mail: Some(MailStatus {
                        waiting_count: 1,
                        oldest_time: at(80 * 60_000),
                        dropped_count: 0,
                    }),
                    ..well()
                },
            ),
            (
                "rollover",
                Level::Warning,
                GetStatusResponse {
                    rollover: Some(RolloverStatus {
                        must_repeat_count: Some(1),
                        ..RolloverStatus::default()
                    }),
                    ..well()
                },
            ),
            (
                "approvals",
                Level::Warning,
                GetStatusResponse {
                    pending_acts: vec![PendingAct::default()],
                    ..well()
                },
            ),
            (
                "protection",
                Level::Warning,
                GetStatusResponse {
                    protection: Some(ProtectionStatus {
                        mode: ProtectionMode::Sync.into(),
                        degraded_time: at(1),
                        ..ProtectionStatus::default()
                    }),
                    ..well()
                },
            ),
            (
                "protection",
                Level::Warning,
                GetStatusResponse {
                    protection: Some(ProtectionStatus {
                        mode: ProtectionMode::Async.into(),
                        ..ProtectionStatus::default()
                    }),
                    ..well()
                },
            ),
        ];
        for (name, level, status) in cases {
            assert_eq!(wrong(&status), [(name, level)]);
        }
    }
}
