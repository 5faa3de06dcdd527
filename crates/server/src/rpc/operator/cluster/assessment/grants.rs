//! Checks that the grants of scheduled scripts will be valid during the next 24 hours, and that
//! standing grants are renewed in time.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use domain::access::approval::Act;
use domain::access::registration::CallerId;
use domain::access::script::{self, ScriptOperation as Operation, Terms};
use domain::schedule::session::Phase;
use domain::{State, UnixMs};
use proto::health::Code;
use proto::operator::v1::{FindingImpact as Impact, GrantState};

use super::finding::{Finding, Findings, Step, some_of};
use super::survey::Survey;
use crate::rpc::operator::script::state_of;

/// How far ahead the check looks.
const DAY_MS: u64 = 86_400_000;
/// The notice before a standing grant expires. Its renewal needs two operators on a working day.
const RENEWAL_MS: u64 = 14 * DAY_MS;
const FINDINGS_MAX: usize = 10;

/// A grant that is approved, or awaits an approval.
#[derive(Clone, Copy)]
struct KnownGrant<'a> {
    terms: &'a Terms,
    state: GrantState,
    used: u32,
    plan_differs: bool,
    /// Absent for a standing grant, and for a session that has left the timetable.
    session: Option<SessionProgress>,
}

#[derive(Clone, Copy)]
struct SessionProgress {
    opens: UnixMs,
    closes: UnixMs,
    /// Absent until it is opened.
    phase: Option<Phase>,
    has_branch: bool,
}

/// Why a script will be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Problem {
    PlanChanged,
    UsedUp,
    Unapproved,
    Expired,
    EndsBeforeSession,
    EndsWithinDay,
    EndsSoon,
}

impl Problem {
    fn text(self) -> &'static str {
        match self {
            Self::PlanChanged => "the plan changed after the grant",
            Self::UsedUp => "the grant's runs are used up",
            Self::Unapproved => "the grant needs another operator's approval",
            Self::Expired => "the grant has expired",
            Self::EndsBeforeSession => "the grant expires before the session closes",
            Self::EndsWithinDay => "the grant expires within 24 hours",
            Self::EndsSoon => "the grant expires within 14 days",
        }
    }
}

/// An operation that a script may attempt within a day.
struct DueOperation<'a> {
    operation: Operation,
    terms: &'a Terms,
    problem: Option<Problem>,
}

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let due = due_operations(&known_grants(survey), survey.now);
    let (mut jobs, mut others) = (Vec::new(), Vec::new());
    for one in &due {
        let Some(problem) = one.problem else { continue };
        let (name, script, why) = (one.operation.name(), &one.terms.script, problem.text());
        let observed = if one.terms.is_standing() {
            format!("standing grant of {name} to script/{script}: {why}")
        } else {
            format!("{name} of {} by {script}: {why}", one.terms.session)
        };
        if is_regular(one.operation, one.terms) && problem != Problem::Unapproved {
            jobs.push(job_finding(survey, one, observed));
        } else {
            others.push(observed);
        }
    }
    jobs.sort_by_key(|finding| Reverse(finding.impact));
    findings.all.extend(jobs.into_iter().take(FINDINGS_MAX));
    // `DRILL_UNAPPROVED` is the warning for a drill that nobody may open.
    if !others.is_empty() {
        let step = "see tidemark script list; two operators must approve or renew the grant";
        let finding = Finding::upkeep(Code::GrantUnusable, Impact::Attention, some_of(&others));
        let finding = finding.effect("the script will be refused");
        findings.add(finding.step(Step::physical(step)));
    }
    let standing = due.iter().filter(|one| one.terms.is_standing()).count();
    let mut observed = match due.len().saturating_sub(standing) {
        0 => "no scripted operations are due within 24 hours".to_owned(),
        count => format!("{count} scripted operations are due within 24 hours, all granted"),
    };
    if standing > 0 {
        observed.push_str(&format!("; standing grants in force: {standing}"));
    }
    findings.otherwise(Code::GrantUnusable, observed);
}

/// Reports the grant of a backup, archive or drill job.
fn job_finding(survey: &Survey<'_>, due: &DueOperation<'_>, observed: String) -> Finding {
    let (terms, script) = (due.terms, &due.terms.script);
    let withdraw = format!("script withdraw {:.12}", terms.id().to_string());
    let caller = CallerId::Script(script.clone());
    if survey.state.registered(&caller).is_none() {
        let step = Step::command(format!("{caller} cannot use it, so withdraw it"), &withdraw);
        return Finding::upkeep(Code::GrantUnusable, Impact::Attention, observed)
            .step(step.reason("the job is retired"));
    }
    let (flags, effect) = if due.operation == Operation::Backup {
        let effect = "without a grant, the job takes no backup, and a restore would lose more";
        ("--act backup", effect)
    } else if due.operation == Operation::Archive {
        let effect = "without a grant, the job archives no audit record, and the disks fill";
        ("--act archive", effect)
    } else if due.operation == Operation::Canary {
        let effect = "without a grant, no restore drill is signed or recorded";
        ("--act canary", effect)
    } else {
        let effect = "without a grant, no shadow drill shows that the secondary can serve";
        ("--shadow", effect)
    };
    // The renewal lasts as long as the operators chose before.
    let lifetime_ms = terms.until.since(terms.from);
    let end = survey.now.plus(lifetime_ms.clamp(7 * DAY_MS, 364 * DAY_MS));
    let end = survey.state.calendar().zone.format(end);
    let step = Step::command(
        format!("renew the grant of {caller}; if the job is retired, use tidemark {withdraw}"),
        &format!("script grant {script} {flags} --until {end:.10}"),
    );
    let finding = if due.problem == Some(Problem::EndsSoon) {
        Finding::upkeep(Code::GrantUnusable, Impact::Attention, observed)
    } else {
        Finding::new(Code::GrantUnusable, Impact::Attention, observed)
    };
    finding
        .effect(effect)
        .since(Some(terms.until).filter(|until| *until <= survey.now))
        .step(step.reason("renewal").by_operators(survey.operators()))
}

/// Lists the grants that await an approval, and then those that are not withdrawn, by their ends.
fn known_grants<'a>(survey: &Survey<'a>) -> Vec<KnownGrant<'a>> {
    let (main, now) = (survey.state, survey.now);
    let branch = survey.edge.node().branch().map(|line| line.state());
    let known = |terms: &'a Terms, state, used| KnownGrant {
        terms,
        state,
        used,
        plan_differs: !script::is_planned_as(main, terms),
        session: session_progress(survey, branch.as_deref(), terms),
    };
    let mut approved = Vec::from_iter(main.grants().filter(|one| one.withdrawn.is_none()));
    approved.sort_by_key(|grant| grant.terms.until);
    let waiting = main.pending(now).filter_map(|pending| {
        let Act::Grant(terms) = &pending.act else {
            return None;
        };
        Some(known(terms, GrantState::Waiting, 0))
    });
    let approved = approved.into_iter();
    waiting
        .chain(approved.map(|grant| known(&grant.terms, state_of(grant, now), grant.used)))
        .collect()
}

fn session_progress(
    survey: &Survey<'_>,
    branch: Option<&State>,
    terms: &Terms,
) -> Option<SessionProgress> {
    if terms.is_standing() {
        return None;
    }
    let (main, id) = (survey.state, &terms.session);
    let plan = main.plan(id);
    let planned = || main.calendar().session(id, survey.primary());
    let session = plan.map(|plan| plan.session.clone()).or_else(planned)?;
    // The branch records its closing, and an opening without the primary, before the main line.
    let on_branch = branch.and_then(|state| Some(state.plan(id)?.phase));
    let phase = match (plan.map(|plan| plan.phase), on_branch) {
        (Some(Phase::Opening | Phase::Open), Some(Phase::Closed)) | (None, _) => on_branch,
        (phase, _) => phase,
    };
    Some(SessionProgress {
        opens: session.opens,
        closes: session.closes,
        phase,
        has_branch: plan.is_some_and(|plan| plan.boundary.is_some()),
    })
}

/// Lists each script's due operations. One has a problem, its last grant's, only if all grants do.
fn due_operations<'a>(grants: &[KnownGrant<'a>], now: UnixMs) -> Vec<DueOperation<'a>> {
    let mut due: BTreeMap<_, DueOperation<'a>> = BTreeMap::new();
    for grant in grants {
        let terms = grant.terms;
        for &operation in terms.deeds.iter().filter(|one| grant.is_due(**one, now)) {
            let key = (operation, &terms.session, &terms.script);
            if due.get(&key).is_some_and(|known| known.problem.is_none()) {
                continue;
            }
            let problem = grant.refusal(operation);
            let latest = DueOperation {
                operation,
                terms,
                problem: problem.or_else(|| ends_soon(operation, terms, grants, now)),
            };
            due.insert(key, latest);
        }
    }
    due.into_values().collect()
}

/// Whether a timer relies on the grant. Grants with participants are for single tests.
fn is_regular(operation: Operation, terms: &Terms) -> bool {
    let is_job = [Operation::Shadow, Operation::Backup, Operation::Archive].contains(&operation);
    (is_job && terms.participants.is_empty()) || terms.is_for_restore_drills()
}

fn ends_soon(
    operation: Operation,
    terms: &Terms,
    grants: &[KnownGrant<'_>],
    now: UnixMs,
) -> Option<Problem> {
    let continues = |next: &KnownGrant<'_>| {
        next.state == GrantState::Coming
            && next.terms.script == terms.script
            && next.terms.deeds.contains(&operation)
            && is_regular(operation, next.terms)
            && (next.terms.from..next.terms.until).contains(&terms.until)
    };
    let notice_ms = RENEWAL_MS.min(terms.until.since(terms.from) / 3);
    match terms.until.since(now) {
        _ if !is_regular(operation, terms) => None,
        ..=DAY_MS => Some(Problem::EndsWithinDay),
        left => (left <= notice_ms && !grants.iter().any(continues)).then_some(Problem::EndsSoon),
    }
}

impl KnownGrant<'_> {
    /// Whether the script may still attempt the operation within a day.
    fn is_due(&self, operation: Operation, now: UnixMs) -> bool {
        let terms = self.terms;
        let is_near = |from: UnixMs, until: UnixMs| from < now.plus(DAY_MS) && now < until;
        if is_regular(operation, terms) {
            // A job's expired grant counts until it is withdrawn.
            return terms.from < now.plus(DAY_MS);
        }
        if terms.is_standing() {
            let has_runs = operation == Operation::Shadow
                || (operation == Operation::SwitchOver && self.used < terms.runs);
            return has_runs && is_near(terms.from, terms.until);
        }
        let Some(session) = self.session else {
            return is_near(terms.from, terms.until);
        };
        let goes_on = match session.phase {
            None => is_near(session.opens, session.closes),
            Some(Phase::Opening | Phase::Open) => true,
            // Only a branch has a rollover.
            Some(Phase::Closed) => session.has_branch,
            Some(Phase::RolledOver | Phase::Abandoned) => false,
        };
        let is_done = match operation {
            Operation::Open | Operation::OpenUnplanned => session.phase.is_some(),
            Operation::Close => session.phase == Some(Phase::Closed),
            Operation::RollOver | Operation::Canary => false,
            // It goes there and back, so only its runs show that it is over.
            Operation::SwitchOver => self.used >= terms.runs,
            Operation::Shadow | Operation::Backup | Operation::Archive => true,
        };
        goes_on && !is_done
    }

    fn refusal(&self, operation: Operation) -> Option<Problem> {
        if self.plan_differs {
            return Some(Problem::PlanChanged);
        }
        // A grant for canaries stays open after its last run.
        if operation != Operation::Canary && self.used >= self.terms.runs {
            return Some(Problem::UsedUp);
        }
        if self.state == GrantState::Waiting {
            return Some(Problem::Unapproved);
        }
        if self.state == GrantState::Over {
            return Some(Problem::Expired);
        }
        let ends_first = (self.session).is_some_and(|one| self.terms.until <= one.closes);
        (operation == Operation::RollOver && ends_first).then_some(Problem::EndsBeforeSession)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::{Digest, ScriptId, SessionId};

    use super::*;

    const NOW: UnixMs = UnixMs(1_686_391_200_000);

    fn after(hours: u64) -> UnixMs {
        NOW.plus(hours * 3_600_000)
    }

    fn terms(session: &str, operations: &[Operation], from: u64, until: u64) -> Terms {
        Terms {
            script: ScriptId::parse("job").unwrap(),
            session: SessionId::parse(session).unwrap(),
            plan: Digest::ZERO,
            deeds: operations.iter().copied().collect(),
            from: after(from),
            until: after(until),
            runs: 2,
            participants: Default::default(),
        }
    }

    /// Unless the grant is a standing one, its session opens in four hours, for one hour.
    fn grant(terms: &Terms, state: GrantState, phase: Option<Phase>) -> KnownGrant<'_> {
        let session = SessionProgress {
            opens: after(4),
            closes: after(5),
            phase,
            has_branch: phase.is_some(),
        };
        KnownGrant {
            terms,
            state,
            used: if state == GrantState::Used { 2 } else { 0 },
            plan_differs: false,
            session: (!terms.is_standing()).then_some(session),
        }
    }

    fn problems(grants: &[KnownGrant<'_>], now: UnixMs) -> Vec<(Operation, Problem)> {
        let due = due_operations(grants, now).into_iter();
        due.filter_map(|one| Some((one.operation, one.problem?)))
            .collect()
    }

    #[test]
    fn due_operation_is_reported_with_its_cause_unless_another_grant_holds() {
        let terms = terms("S2", &[Operation::Open], 2, 8);
        let good = grant(&terms, GrantState::Coming, None);
        let changed = KnownGrant {
            plan_differs: true,
            ..good
        };
        let removed = KnownGrant {
            session: None,
            ..changed
        };
        for (bad, problem) in [
            (changed, Problem::PlanChanged),
            (removed, Problem::PlanChanged),
            (
                grant(&terms, GrantState::Waiting, None),
                Problem::Unapproved,
            ),
            (grant(&terms, GrantState::Used, None), Problem::UsedUp),
            (grant(&terms, GrantState::Over, None), Problem::Expired),
        ] {
            assert_eq!(problems(&[bad], NOW), [(Operation::Open, problem)]);
            assert_eq!(problems(&[bad, good], NOW), []);
            assert_eq!(problems(&[good, bad], NOW), []);
            assert_eq!(problems(&[bad], NOW.minus(7 * DAY_MS)), []);
        }
    }

    #[test]
    fn finished_operations_are_not_reported() {
        let terms = terms("S2", &[Operation::Open, Operation::RollOver], 2, 8);
        let used = |phase| problems(&[grant(&terms, GrantState::Used, Some(phase))], NOW);
        assert_eq!(used(Phase::RolledOver), []);
        assert_eq!(
            used(Phase::Closed),
            [(Operation::RollOver, Problem::UsedUp)]
        );
    }

    #[test]
    fn window_that_ends_with_the_session_is_too_short_to_roll_over() {
        let terms = terms("S2", &[Operation::Open, Operation::RollOver], 2, 5);
        let found = problems(&[grant(&terms, GrantState::Coming, None)], NOW);
        assert_eq!(found, [(Operation::RollOver, Problem::EndsBeforeSession)]);
    }

    #[test]
    fn standing_grant_is_reported_only_if_a_job_would_stop() {
        let shadow = [Operation::Shadow, Operation::Canary];
        let valid = terms(script::STANDING, &shadow, 0, 15 * 24);
        let valid = grant(&valid, GrantState::Open, None);
        let switchovers = terms(script::STANDING, &[Operation::SwitchOver], 0, 48);
        let used_up = grant(&switchovers, GrantState::Used, None);
        assert_eq!(problems(&[valid, used_up], NOW), []);
        for (state, hours, problem) in [
            (GrantState::Open, 5, Problem::EndsWithinDay),
            (GrantState::Over, 0, Problem::Expired),
        ] {
            let ending = terms(script::STANDING, &shadow, 0, hours);
            let ending = grant(&ending, state, None);
            assert_eq!(problems(&[ending], NOW), [(Operation::Shadow, problem)]);
            assert_eq!(problems(&[ending, valid], NOW), []);
        }
    }

    #[test]
    fn standing_grant_without_a_successor_is_reported_in_its_last_14_days_or_last_third() {
        let backup = |from: u64, until: u64| {
            terms(
                script::STANDING,
                &[Operation::Backup],
                from * 24,
                until * 24,
            )
        };
        let is_reported =
            |grants: &[KnownGrant<'_>], day: u64| !problems(grants, after(day * 24)).is_empty();
        for (end, first_day) in [(365, 351), (9, 6)] {
            let current = backup(0, end);
            let current = grant(&current, GrantState::Open, None);
            assert!(!is_reported(&[current], first_day - 1));
            assert!(is_reported(&[current], first_day));
            for (start, leaves_gap) in [(end, false), (end + 1, true)] {
                let next = backup(start, 700);
                let next = grant(&next, GrantState::Coming, None);
                assert_eq!(is_reported(&[current, next], first_day), leaves_gap);
            }
        }
    }
}
