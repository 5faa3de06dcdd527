//! Checks the routine work around the cluster: backups, drills, logouts, firms without
//! administrators, and whatever awaits a second person.

use domain::access::approval::Act;
use domain::audit::retention::Retention;
use domain::directory::account::By;
use domain::topology::shape::{self, Missing};
use domain::{ParticipantId, State, UnixMs, drill};
use evidence::counted;
use proto::health::Code;
use proto::operator::v1::{FindingImpact as Impact, Verdict};

use super::finding::{Finding, Findings, Step};
use super::survey::Survey;
use crate::edge::monitor::logouts::backlogs;
use crate::health::rules;

const HOUR_MS: u64 = 3_600_000;
/// Without a job, a backup is taken every week, and may come a day late.
const BACKUP_OLD_MS: u64 = 8 * 24 * HOUR_MS;
/// A finding names at most this many firms.
const FIRMS_NAMED_MAX: usize = 5;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    for missing in shape::missing(survey.state) {
        findings.add(after_restore(survey, missing));
    }
    backups(survey, findings);
    findings.all.extend(held_archiving(survey));
    drills(survey, findings);
    logouts(survey, findings);
    second_person(survey, findings);
    findings.all.extend(missing_administrators(survey.state));
    let (state, now) = (survey.state, survey.now);
    if let Some(date) = state.migration().unapproved(now, &state.calendar().zone) {
        let observed = format!(
            "go-live was planned for {} but is not approved, so smartcards still work",
            date.long()
        );
        let step = Step::command(
            "withdraw it, and schedule a new day later",
            "method go-live withdraw",
        )
        .reason("not approved in time")
        .by_operators(survey.operators());
        findings.add(Finding::new(Code::GoLiveUnapproved, Impact::Attention, observed).step(step));
    }
}

fn take_backup(survey: &Survey<'_>, reason: &str) -> Step {
    // The file must not exist yet.
    let command = format!("backup take --out tidemark-{}.backup", survey.now.0 / 1_000);
    Step::command("take a backup, and store it outside both centres", &command).reason(reason)
}

fn after_restore(survey: &Survey<'_>, missing: Missing) -> Finding {
    let (code, step) = match missing {
        Missing::Witness(mode) => {
            let step = format!(
                "set up a witness at a third site, and add it in {} mode",
                mode.name()
            );
            (Code::RestoreIncomplete, Step::physical(step))
        }
        Missing::WitnessMode(mode) => {
            let step = Step::command(
                "change the witness's mode",
                &format!("witness mode {}", mode.name()),
            );
            (
                Code::RestoreIncomplete,
                step.reason("as before the restore")
                    .by_operators(survey.operators()),
            )
        }
        Missing::FirstBackup => (
            Code::BackupOverdue,
            take_backup(survey, "after the restore"),
        ),
        Missing::BackupJob => (
            Code::RestoreIncomplete,
            Step::physical("approve and start the backup job again"),
        ),
        Missing::ArchiveJob => (
            Code::RestoreIncomplete,
            Step::physical("approve and start the archive job again"),
        ),
    };
    Finding::new(code, Impact::Attention, missing.observed())
        .effect("the cluster is less protected than before the restore")
        .step(step)
}

/// Returns the usual time between the backups of a job that has missed two in a row. `runs` are
/// its latest backups, oldest first, and `good` is the time of its last good one.
fn missed_interval(runs: &[UnixMs], good: UnixMs, now: UnixMs) -> Option<u64> {
    let later = runs.iter().skip(1);
    let mut gaps: Vec<u64> = later
        .zip(runs)
        .map(|(later, earlier)| later.since(*earlier))
        .collect();
    gaps.sort_unstable();
    // One gap is no habit. The median ignores a test run and a single miss.
    let usual = *gaps.get(gaps.len() / 2).filter(|_| gaps.len() > 1)?;
    let allowed = usual.max(HOUR_MS).saturating_mul(2).saturating_add(HOUR_MS);
    (now.since(good) >= allowed).then_some(usual)
}

fn backups(survey: &Survey<'_>, findings: &mut Findings) {
    let (header, now) = (survey.state.header(), survey.now);
    let trail = survey.edge.node().audit().backups();
    let (last, mut observed) = match (header.last_backup.or(trail.last), trail.began) {
        // `after_restore` reports this.
        (None, _) if shape::missing(survey.state).contains(&Missing::FirstBackup) => return,
        (Some(last), _) => (last, format!("last backup at {last}")),
        (None, Some(began)) => (began, format!("no backup since at least {began}")),
        (None, None) => return,
    };
    let verified = header.verified_backup;
    observed = match verified {
        Some(at) => format!("{observed}; the newest verified one is from {at}"),
        None => format!("{observed}; no node has verified one"),
    };
    // Once nodes verify backups, an unverified one means that the job fails halfway.
    let good = |taken: UnixMs| verified.map_or(taken, |at| at.min(taken));
    let job = header.job_backups.last().map(|taken| good(*taken));
    if let Some(since) = job
        && let Some(usual) = missed_interval(&header.job_backups, since, now)
    {
        let observed = format!(
            "the backup job ran every {} min, but has stored no good backup for {} h: {observed}",
            usual.div_ceil(60_000),
            now.since(since) / HOUR_MS
        );
        let step = "read the backup job's log, and repair its timer, its grant or its store";
        let finding = Finding::new(Code::BackupOverdue, Impact::Attention, observed)
            .effect("a restore would lose more than planned")
            .runbook("docs/runbooks/backup.md#back-up-every-hour");
        findings.add(finding.since(job).step(Step::physical(step)));
    } else if now.since(good(last)) >= BACKUP_OLD_MS {
        let step = if now.since(last) >= BACKUP_OLD_MS {
            take_backup(survey, "overdue")
        } else {
            Step::physical(
                "have a node verify the newest backup file, with tidemark backup verify --online",
            )
        };
        findings.add(Finding::upkeep(Code::BackupOverdue, Impact::Attention, observed).step(step));
    } else {
        findings.otherwise(Code::BackupOverdue, observed);
    }
}

/// Reports a legal hold that no operator placed. A restore is not complete while it stands.
fn held_archiving(survey: &Survey<'_>) -> Option<Finding> {
    let retention = Retention::from_state(survey.state);
    retention.settings.days?;
    let hold = retention.holds().find(|hold| hold.by.is_none())?;
    let observed = "a restore or promotion placed a legal hold, so no audit record is archived";
    let finding = match shape::restored_backup_time(survey.state) {
        Some(_) => Finding::new(Code::ArchivingHeld, Impact::Attention, observed),
        None => Finding::upkeep(Code::ArchivingHeld, Impact::Attention, observed),
    };
    let command = format!("audit retention --lift-hold --matter {}", hold.sequence);
    let step = Step::command("lift the hold", &command)
        .reason("the lost writes need no hold")
        .by_operators(survey.operators())
        .check_first("the lost writes neither placed a hold nor lengthened the retention period");
    Some(finding.step(step))
}

/// There is no check unless the policy sets an interval.
fn drills(survey: &Survey<'_>, findings: &mut Findings) {
    let (state, policy) = (survey.state, survey.state.policy());
    let kinds = [
        (
            Code::DrillOverdue,
            "drill",
            policy.drill_interval_ms,
            drill::last_failover_pass(state),
        ),
        (
            Code::RestoreDrillOverdue,
            "restore drill",
            policy.restore_drill_interval_ms,
            drill::last_restore_pass(state),
        ),
    ];
    for (code, noun, interval_ms, last) in kinds {
        let Some(interval_ms) = interval_ms else {
            continue;
        };
        let observed = match last {
            Some(last) => format!("the last passed {noun} ended at {last}"),
            None => format!("no {noun} has passed yet"),
        };
        if last.is_some_and(|last| survey.now.since(last) <= interval_ms) {
            findings.otherwise(code, observed);
            continue;
        }
        let interval = match interval_ms / HOUR_MS {
            hours @ ..48 => format!("{hours} h"),
            hours => format!("{} days", hours / 24),
        };
        let observed = format!("{observed}, and the policy requires one every {interval}");
        let step = Step::physical(format!(
            "hold a {noun}; if a timer runs them, read its log and check its grant"
        ));
        findings.add(Finding::upkeep(code, Impact::Attention, observed).step(step));
    }
}

fn logouts(survey: &Survey<'_>, findings: &mut Findings) {
    for (client, backlog) in backlogs(survey.edge) {
        if rules::logout_wait(backlog.wait_ms) == Verdict::Ok {
            continue;
        }
        let observed = format!(
            "application {client} has not confirmed {} for up to {} s",
            counted(backlog.count, "back-channel logout"),
            backlog.wait_ms / 1_000
        );
        let step = "repair the application, or its logout URI; the leader's log has the cause";
        let finding = Finding::new(Code::LogoutsUnconfirmed, Impact::Attention, observed);
        findings.add(
            finding
                .effect("people may still be logged in there")
                .step(Step::physical(step)),
        );
    }
}

/// The command is part of the text, because only the operator knows the person to create.
fn missing_administrators(state: &State) -> Option<Finding> {
    let mut firms = state.firms_without_admin().map(ParticipantId::as_str);
    let named: Vec<&str> = firms.by_ref().take(FIRMS_NAMED_MAX).collect();
    let first = named.first()?;
    let others = firms.next().map_or("", |_| " and other participants");
    let observed = format!(
        "there are accounts but no active administrator in {}{others}: tidemark account create \
         participants/{first}/delegatedAdmins/ID --title NAME --email ADDRESS --reason TEXT",
        named.join(", ")
    );
    let step = "create or resume an administrator, and have a second operator approve the request";
    let finding = Finding::upkeep(Code::AdministratorMissing, Impact::Note, observed);
    let finding = finding.effect("nobody at the firm can manage its users");
    Some(finding.step(Step::physical(step)))
}

fn second_person(survey: &Survey<'_>, findings: &mut Findings) {
    let (state, now) = (survey.state, survey.now);
    let count = crate::rpc::approval::pending_acts(survey.edge, state, now).len();
    if count > 0 {
        let observed = format!(
            "awaiting a second approval: {}",
            counted(count, "operation")
        );
        let step = Step::command("list them for a second operator", "approval list");
        findings
            .add(Finding::upkeep(Code::ApprovalPending, Impact::Attention, observed).step(step));
    }
    findings.otherwise(
        Code::ApprovalPending,
        "no operations await a second approval",
    );

    // The removals that a firm's administrators made are that firm's work.
    let unreviewed = state
        .reviews(now)
        .filter(|act| act.reviewed.is_none() && matches!(act.by, By::Operator(_)));
    let acts = match unreviewed.count() {
        0 => None,
        1 => Some("1 removal of access awaits".to_owned()),
        acts => Some(format!("{acts} removals of access await")),
    };
    findings.all.extend(acts.map(|acts| {
        Finding::new(
            Code::ReviewPending,
            Impact::Note,
            format!("{acts} review by a second person"),
        )
        .step(Step::command("list them", "account reviews"))
    }));

    for pending in state.pending(now) {
        if let Act::Recovery(terms) = &pending.act
            && pending.by.len() >= survey.operators() as usize
        {
            let observed = format!("the recovery of {} is unfinished", terms.scope);
            let step =
                "if its command has ended, repeat tidemark backup recover with the same file";
            let finding = Finding::new(Code::RecoveryUnfinished, Impact::Attention, observed);
            findings.add(
                finding
                    .effect("some of its accounts are still missing")
                    .step(Step::physical(step)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_job_is_overdue_after_two_missed_runs_of_its_own_interval() {
        let missed = |hours: &[u64], now: u64| {
            let runs: Vec<UnixMs> = hours.iter().map(|hour| UnixMs(hour * HOUR_MS)).collect();
            let good = runs.last().copied().unwrap_or_default();
            missed_interval(&runs, good, UnixMs(now * HOUR_MS)).map(|ms| ms / HOUR_MS)
        };
        assert_eq!(missed(&[1, 2, 3, 4], 6), None);
        assert_eq!(missed(&[1, 2, 3, 4], 7), Some(1));
        assert_eq!(missed(&[1, 2, 30, 31], 34), Some(1), "one earlier miss");
        assert_eq!(missed(&[0, 24, 48], 96), None);
        assert_eq!(missed(&[0, 24, 48], 97), Some(24));
        assert_eq!(missed(&[1, 2], 100), None, "one gap is no habit");
        assert_eq!(missed(&[], 100), None);
    }
}
