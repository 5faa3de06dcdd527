//! The five sentences that open a report, for a reader who reads nothing else.

use std::collections::BTreeSet;

use domain::audit::{Kind, Row};
use domain::primitives::id::CANARY;
use domain::removal::AccessTarget;
use domain::schedule::session::{Ending, Plan};
use printed_text::duration;

use super::claims::{Claim, LOGINS, LossList};
use super::contents::{LocalTime, one_line};
use super::{Assessment, checks, repeats};
use crate::bundle::BundleSubject;
use crate::counted;
use crate::proof::{Severity, Verdict};

/// The most accounts that a sentence names for one kind of change.
const NAMED_MAX: usize = 3;
/// The changes, apart from new accounts, that give somebody access.
const GRANTS: [Kind; 5] = [
    Kind::RoleGranted,
    Kind::CardRegistered,
    Kind::AccountResumed,
    Kind::AccountUnlocked,
    Kind::ParticipantResumed,
];

/// Summarises the event, the logins, the outage, the fate of the data, and the open actions.
/// `discarded` has the branch's changes.
pub(super) fn sentences(a: &Assessment, discarded: &[Row]) -> [String; 5] {
    let conclusion = conclusion(a, discarded);
    [event(a), logins(a), outage(a), data(a), conclusion]
}

/// The recovery from a promotion, if the bundle shows it, and the open actions.
fn conclusion(a: &Assessment, discarded: &[Row]) -> String {
    let Some(protection) = &a.protection else {
        return actions(a, discarded);
    };
    format!(
        "After the failover, the service ran without the protection of a second data centre for \
         {}; both were in service again at {}. {}",
        protection.duration_text(),
        protection.restored_at,
        actions(a, discarded)
    )
}

fn is_shadow(a: &Assessment) -> bool {
    a.facts.plan().is_some_and(|plan| plan.shadow.is_some())
}

/// Whether a branch ran, but left no records.
fn is_branch_unknown(a: &Assessment) -> bool {
    a.facts.plan().is_some_and(|plan| {
        plan.boundary.is_some()
            && plan
                .final_record
                .iter()
                .all(|record| record.evidence.is_none())
    })
}

fn event(a: &Assessment) -> String {
    let first = a
        .timeline
        .milestones
        .first()
        .map_or(a.timeline.start, |one| one.at);
    let at = match a.facts.subject {
        BundleSubject::Session(ref plan) => plan.session.opens,
        BundleSubject::Period | BundleSubject::RestoreDrill => first,
        BundleSubject::RoleChange { .. } => a.changed_at.unwrap_or(first),
    };
    let day = LocalTime::new(&a.facts.zone).format(at, "%-d %B %Y");
    let aim = match &a.facts.subject {
        BundleSubject::RoleChange { .. } => {
            let how = match a.loss_list {
                Some(_) => "an emergency failover",
                None => "a planned switchover",
            };
            return format!("On {day}, one data centre took over the login service in {how}.");
        }
        BundleSubject::RestoreDrill => "restoring a backup".to_owned(),
        BundleSubject::Period => {
            "moving the login service to the secondary data centre and back".to_owned()
        }
        BundleSubject::Session(plan) => {
            let primary = match (&plan.shadow, &plan.unplanned) {
                (Some(_), _) => "beside normal service",
                (None, Some(_)) => "without the primary",
                (None, None) => "with the primary paused",
            };
            format!(
                "serving logins from the secondary data centre, {}, {primary}",
                plan.session.centre
            )
        }
    };
    let ending = match a.facts.plan().and_then(Plan::ending) {
        Some(Ending::Missed) => "nobody started it",
        Some(Ending::Cancelled) => "it was cancelled",
        Some(Ending::Forced(_) | Ending::Lost) => "it was abandoned",
        None if a
            .failed()
            .any(|claim| claim.severity == Severity::Incomplete) =>
        {
            "it was not completed"
        }
        None => return format!("The drill of {day} rehearsed {aim}."),
    };
    format!("The drill of {day} was to rehearse {aim}, but {ending}.")
}

fn logins(a: &Assessment) -> String {
    if is_branch_unknown(a) {
        return "Who logged in is unknown, because the secondary's records are missing.".to_owned();
    }
    let accounts = a
        .contents
        .matrix
        .chunk_by(|one, next| one.account == next.account);
    let tried = accounts.clone().count();
    let passed = accounts
        .filter(|cells| cells.iter().any(|cell| cell.passed > 0))
        .count();
    let when = match a.facts.subject {
        BundleSubject::RoleChange { .. } => "in the recorded time afterwards (at most a minute)",
        BundleSubject::Session(_) | BundleSubject::Period | BundleSubject::RestoreDrill => {
            "during the drill"
        }
    };
    let is_probed = a
        .claims
        .iter()
        .any(|claim| claim.id == LOGINS && claim.result == Verdict::Pass);
    let has_outage = a.impact.as_ref().is_some_and(|impact| impact.outage_ms > 0);
    match tried {
        0 if is_probed => format!("Only test accounts logged in {when}."),
        0 => format!("No participant logged in {when}."),
        _ => format!(
            "Of {} who tried to log in {when}, {passed} succeeded{}.",
            counted(tried, "user"),
            match has_outage {
                true => "; attempts during the outage may have left no record",
                false => "",
            }
        ),
    }
}

fn outage(a: &Assessment) -> String {
    let Some(impact) = &a.impact else {
        return match a.rto.measured_ms {
            Some(_) => format!(
                "The longest measured interruption lasted {}.",
                a.rto.measured_text()
            ),
            None => "The records do not show whether logins were interrupted.".to_owned(),
        };
    };
    let time = impact.outage_text();
    let mut text = match (impact.is_over, impact.outage_ms) {
        (false, _) => {
            format!("Logins had been unavailable for {time}, and still were, when this was signed")
        }
        (true, 0) if impact.was_closed => {
            "An operator had closed the service, so this event stopped no further login".to_owned()
        }
        (true, 0) => "The records show no outage during service hours".to_owned(),
        (true, ms) if impact.recorded_ms < ms => format!(
            "Logins were unavailable for {time}, of which only a test client saw {}",
            duration(ms - impact.recorded_ms)
        ),
        (true, _) => format!("The records show that logins were unavailable for {time}"),
    };
    if let Some(wait) = a.rto.measured_ms.filter(|ms| *ms > impact.outage_ms) {
        text += &format!(" (a test client waited up to {})", duration(wait));
    }
    if impact.unmeasured_ms > 0 {
        text += &format!(" ({} went unmeasured)", duration(impact.unmeasured_ms));
    }
    text + &match impact.tokens_ended {
        Some(0) => ", and nobody was logged out.".to_owned(),
        Some(count) => format!(", and {} ended early.", counted(count, "active login")),
        None => ", and it is unknown how many people were logged out.".to_owned(),
    }
}

fn data(a: &Assessment) -> String {
    let (lost, discarded) = (a.contents.lost.len(), a.contents.discarded.len());
    let loss = match (a.loss_list, a.rpo.measured_ms) {
        _ if a.severity() == Some(Severity::Mismatch) => {
            return "A check failed, so this report does not show that the data is intact."
                .to_owned();
        }
        (Some(LossList::NotListed | LossList::Provisional), _) => {
            "It is not yet known which changes were lost".to_owned()
        }
        (Some(LossList::Final) | None, _) if lost > 0 => {
            format!("The service lost {}", counted(lost, "change"))
        }
        (_, Some(0)) => "No confirmed change was lost".to_owned(),
        (_, Some(ms)) => format!("Up to {} of changes were lost", duration(ms)),
        (_, None) if is_shadow(a) => "The real data stayed at the primary".to_owned(),
        (_, None) => "No test client checked for lost changes".to_owned(),
    };
    match discarded {
        _ if is_branch_unknown(a) => {
            format!("{loss}; changes at the secondary are unknown, and are not kept.")
        }
        0 => format!("{loss}."),
        _ => format!(
            "{loss}; as planned, the drill discarded {} made at the secondary.",
            counted(discarded, "change")
        ),
    }
}

fn remedy(a: &Assessment, claim: &Claim) -> String {
    let missed = |what: &str, objective: &super::Objective| match objective.measured_ms {
        Some(_) if objective.is_upper_bound => format!(
            "find out whether the {what} exceeded its target of {}",
            objective.target_text()
        ),
        Some(_) => format!(
            "find out why the {what} exceeded its target of {}",
            objective.target_text()
        ),
        None => format!("confirm the {what}, because its target counts as missed until then"),
    };
    match (claim.id.as_str(), claim.severity, a.loss_list) {
        ("rto", ..) => return missed("outage", &a.rto),
        ("rpo", ..) => return missed("data loss", &a.rpo),
        (repeats::ANSWERS, ..) => "repeat or waive the removals of access that are on hold",
        (repeats::EFFECT, ..) => "remove the access again that a repeat left in place",
        (_, Severity::Mismatch, _) => "have the operators investigate the failed checks",
        (_, Severity::Incomplete, _) => "find out why the drill was not completed, and repeat it",
        // The centre has nodes again, so no reinstatement is left to complete the list.
        (_, Severity::Loss, Some(LossList::NotListed | LossList::Provisional))
            if a.protection.is_some() =>
        {
            "ask the participants which changes were lost"
        }
        (_, Severity::Loss, Some(LossList::NotListed)) => {
            "reinstate the old primary to establish the loss"
        }
        (_, Severity::Loss, Some(LossList::Provisional)) => {
            "reinstate the old primary or, if that is done, ask the participants what else was lost"
        }
        (_, Severity::Loss, _) => "review the lost changes with the participants",
    }
    .to_owned()
}

/// Counts the selected changes and names their first targets, as in `2 new accounts (U1, U2)`.
/// Canaries are left out.
fn named_changes(rows: &[Row], noun: &str, is_selected: fn(&Row) -> bool) -> Option<String> {
    let (mut count, mut targets) = (0_usize, BTreeSet::<String>::new());
    for row in rows.iter().filter(|row| is_selected(row)) {
        let target = AccessTarget::of(row).map(|of| of.to_string());
        if target.as_ref().is_none_or(|name| !name.starts_with(CANARY)) {
            count += 1;
            targets.extend(target);
        }
    }
    let mut names = Vec::from_iter(targets.iter().take(NAMED_MAX).cloned());
    let more = targets.len() - names.len();
    names.extend((more > 0).then(|| format!("and {more} more")));
    match (count, names.as_slice()) {
        (0, _) => None,
        (_, []) => Some(counted(count, noun)),
        (_, names) => Some(format!("{} ({})", counted(count, noun), names.join(", "))),
    }
}

/// Access that was removed on the branch. It is real news even when every item has its answer.
fn removals(a: &Assessment, discarded: &[Row]) -> Option<String> {
    let removals = named_changes(discarded, "removal", |row| row.repeat.is_some())?;
    let is_theft = |row: &Row| row.kind == Kind::AccountReportedStolen;
    let mut text = format!("review the access that was removed during the drill, in {removals}");
    if let Some(thefts) = named_changes(discarded, "reported theft", is_theft) {
        text += &format!(", including {thefts}");
    }
    let items = a.contents.must_repeat.iter();
    let waived = items.filter(|item| item.answer == "waived").count();
    if waived > 0 {
        text += &format!(", with {waived} waived and so not in force");
    }
    Some(text)
}

/// Access that people were given on the branch, and no longer have.
fn discarded_access(discarded: &[Row]) -> Option<String> {
    let is_created = |row: &Row| row.kind == Kind::AccountCreated;
    let is_imported = |row: &Row| row.kind == Kind::AccountsImported;
    let parts = [
        named_changes(discarded, "new account", is_created),
        named_changes(discarded, "account import", is_imported),
        named_changes(discarded, "access grant", |row| GRANTS.contains(&row.kind)),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten()).join(" and ");
    (!parts.is_empty()).then(|| format!("repeat the discarded {parts}, if still needed"))
}

/// Without a target no outage or loss can fail, so a pass says nothing about either.
fn missing_targets(a: &Assessment) -> Option<String> {
    let is_drill = !matches!(a.facts.subject, BundleSubject::RoleChange { .. });
    let objectives = [
        (&a.rto, "the outage (RTO)"),
        (&a.rpo, "the data loss (RPO)"),
    ];
    let mut missing: Vec<&str> = Vec::new();
    for (objective, name) in objectives {
        let matters = is_drill || objective.measured_ms.is_some_and(|ms| ms > 0);
        missing.extend((matters && objective.target_ms.is_none()).then_some(name));
    }
    let names = missing.join(" and for ");
    (!names.is_empty()).then(|| format!("set the missing target for {names}"))
}

fn actions(a: &Assessment, discarded: &[Row]) -> String {
    let failed = checks::named(&a.checks, Verdict::Fail);
    let failed = failed.map(|named| format!("find out why the check failed ({named})"));
    let mut actions = Vec::from_iter(failed);
    let is_check = |claim: &Claim| claim.id.starts_with(checks::ID_PREFIX);
    let claims = a.failed().filter(|claim| !is_check(claim));
    for action in claims.map(|claim| remedy(a, claim)) {
        if !actions.contains(&action) {
            actions.push(action);
        }
    }
    let unconfirmed = a.contents.logouts.iter().filter(|one| !one.is_confirmed());
    let clients = one_line(&Vec::from_iter(unconfirmed.map(|one| one.client.as_str())).join(", "));
    let firms = a.contents.participants.iter();
    let firms = firms
        .filter(|one| one.result == super::contents::Participation::Failed)
        .count();
    let missed = a
        .impact
        .as_ref()
        .map_or(0, |impact| impact.missed_drills.len());
    let unmeasured_ms = a.impact.as_ref().map_or(0, |impact| impact.unmeasured_ms);
    let is_gap_open = a
        .facts
        .repeats
        .as_ref()
        .is_some_and(|it| it.gap.is_some() && !it.is_gap_accepted);
    let others = [
        (
            // An older node's bundle may lack the record of the recovery, so only ask for a check.
            a.loss_list.is_some() && a.protection.is_none(),
            "have the operators confirm that both data centres are in service again".to_owned(),
        ),
        (
            a.impact.as_ref().is_some_and(|impact| !impact.is_over),
            "restore the login service".to_owned(),
        ),
        (
            unmeasured_ms > 0,
            format!(
                "find out whether people could log in during the {} without a test client",
                duration(unmeasured_ms)
            ),
        ),
        (
            a.result == Verdict::NotTested,
            "repeat the drill with somebody logging in".to_owned(),
        ),
        (
            a.not_tested().any(|claim| claim.id == repeats::EFFECT),
            "check that the repeated removals of access took effect".to_owned(),
        ),
        (
            is_gap_open,
            "establish which removals of access are missing".to_owned(),
        ),
        (
            !clients.is_empty(),
            format!("check that people from the drill are logged out of {clients}"),
        ),
        (
            firms > 0,
            format!(
                "contact {} whose logins all failed",
                counted(firms, "participant")
            ),
        ),
        (
            missed > 0,
            format!(
                "review {} that never ran",
                counted(missed, "scheduled drill")
            ),
        ),
    ];
    actions.extend(
        others
            .into_iter()
            .filter_map(|(applies, text)| applies.then_some(text)),
    );
    let untested = checks::named(&a.checks, Verdict::NotTested);
    actions.extend(untested.map(|named| format!("make up for the untested check ({named})")));
    actions.extend(removals(a, discarded));
    actions.extend(discarded_access(discarded));
    actions.extend(missing_targets(a));
    match actions.is_empty() {
        true => "Nothing needs action.".to_owned(),
        false => format!("Action is needed: {}.", actions.join("; ")),
    }
}
