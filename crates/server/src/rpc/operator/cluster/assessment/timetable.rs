//! Checks the holidays, and the problems of the timetable that only matter to `doctor`.

use domain::UnixMs;
use domain::schedule::calendar::{self, Calendar, Severity};
use domain::schedule::session::resume;
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step, some_of};
use super::survey::Survey;
use crate::edge::monitor::service::Service;

const TIMETABLE: &str = "timetable";
const HOLIDAYS: &str = "holidays";
/// For how long ahead holidays should be known.
const HOLIDAYS_AHEAD_MS: u64 = 30 * 86_400_000;

/// Runs after the checks of the sessions, which report the problems of the near future.
pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let (state, now, calendar) = (survey.state, survey.now, survey.state.calendar());
    match holidays(calendar, now) {
        Ok(observed) => findings.pass(HOLIDAYS, observed, ""),
        Err(observed) => {
            let step = Step::physical("load the holidays: tidemark calendar set --holidays FILE");
            let finding = Finding::upkeep(Code::TimetableProblem, Impact::Attention, observed);
            findings.add(finding.under(HOLIDAYS).step(step));
        }
    }
    // The main line learns only later that the secondary has opened a session without it.
    let is_opened = resume::unopened(state, now)
        .is_some_and(|due| survey.edge.node().unplanned().is_ordered(&due.id));
    // An outage has a finding of its own, with the true effect.
    let is_down = matches!(survey.service, Service::Down(..));
    let (mut errors, mut warnings) = (Vec::new(), Vec::new());
    for problem in calendar::lint_for_cluster(state, calendar, now) {
        let is_same = |one: &&mut Finding| {
            (one.code == Code::TimetableProblem && one.observed.ends_with(&problem.what))
                || (one.code == Code::ServiceDown && problem.code == super::sessions::CLOSED)
        };
        if let Some(reported) = findings.all.iter_mut().find(is_same) {
            reported.second_check = TIMETABLE;
        } else if problem.severity == Severity::Error {
            errors.push(problem.what);
        } else if problem.code != "SESSION_NOT_OPENED" || !(is_opened || is_down) {
            warnings.push(problem.what);
        }
    }
    for (precheck, problems) in [(Impact::Service, errors), (Impact::Attention, warnings)] {
        if !problems.is_empty() {
            let step = Step::physical("to change the timetable, run tidemark calendar set FILE");
            let finding = Finding::upkeep(Code::TimetableProblem, precheck, some_of(&problems));
            findings.add(finding.under(TIMETABLE).step(step));
        }
    }
    let next = (calendar.business_day(state.header().business_day, now))
        .and_then(|day| calendar.next_business_day(day))
        .map(|day| format!("; the next business day is {day}"));
    findings.otherwise_under(
        TIMETABLE,
        format!("no problems{}", next.unwrap_or_default()),
    );
}

/// Describes how far the holidays are known, as an error unless that is far enough. Those of a year
/// are loaded at a time.
fn holidays(calendar: &Calendar, now: UnixMs) -> Result<String, String> {
    if calendar.always_open {
        return Ok("not needed: the service is always open".to_owned());
    }
    let year = calendar
        .holidays
        .last()
        .ok_or("no holidays are loaded")?
        .year();
    let ahead = calendar.zone.day_of(now.plus(HOLIDAYS_AHEAD_MS));
    if ahead.is_some_and(|day| day.year() > year) {
        return Err(format!("holidays are loaded only until the end of {year}"));
    }
    Ok(format!("loaded until the end of {year}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use domain::State;

    use super::*;

    #[test]
    fn holidays_are_wanted_a_month_before_the_year_ends() {
        let suffice = |days: &[&str], now| {
            let mut calendar = State::default().calendar().clone();
            calendar.holidays = serde_json::from_value(serde_json::json!(days)).unwrap();
            holidays(&calendar, now).is_ok()
        };
        // 10 June and 10 December 2023.
        let (june, december) = (UnixMs(1_686_391_200_000), UnixMs(1_702_202_400_000));
        assert!(suffice(&["2023-12-25", "2023-06-22"], june));
        assert!(!suffice(&["2023-12-25", "2023-06-22"], december));
        assert!(suffice(&["2023-12-25", "2024-01-01"], december));
        assert!(!suffice(&[], june));
    }
}
