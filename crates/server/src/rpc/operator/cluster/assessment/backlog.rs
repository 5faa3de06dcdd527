//! Checks that change requests are decided before they expire, and that removals of access are
//! reviewed within a day. The findings only count them, because they are about people. It also names
//! the firms whose access review is late.

use domain::directory::access_review::{self, ReviewGroup};
use domain::{State, UnixMs};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step, some_of};
use super::survey::Survey;

const DAY_MS: u64 = 86_400_000;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let state = survey.edge.router().serving_line().state();
    let now = survey.edge.now(&state);
    let open = state.change_requests().iter().filter(|one| one.open(now));
    requests(open.map(|one| one.expires_at), now, findings);
    let waiting = state.reviews(now).filter(|one| one.reviewed.is_none());
    reviews(waiting.map(|one| one.at), now, findings);
    if state.policy().access_review_days.is_some() {
        findings.all.extend(late_access_reviews(&state, now));
    }
}

/// Reads two index entries for each firm, and no account. It is only a note, because a firm's
/// lateness must not stop a drill.
fn late_access_reviews(state: &State, now: UnixMs) -> Option<Finding> {
    let late = |group| {
        let firms = access_review::active_firms(state).filter_map(|firm| {
            let due = access_review::due_date(state, firm, group, now)?;
            due.is_overdue.then_some((due.day, firm))
        });
        let mut firms: Vec<_> = firms.collect();
        firms.sort();
        Vec::from_iter(firms.iter().map(|(day, firm)| format!("{firm}, due {day}")))
    };
    let (staff, administrators) = (late(ReviewGroup::Staff), late(ReviewGroup::Administrators));
    let groups = [
        ("users and machines", &staff),
        ("administrators", &administrators),
    ];
    let parts: Vec<_> = groups
        .iter()
        .filter(|(_, firms)| !firms.is_empty())
        .map(|(whom, firms)| format!("for {whom} ({})", some_of(firms)))
        .collect();
    if parts.is_empty() {
        return None;
    }
    let step = if administrators.is_empty() {
        let text = "list the late firms, and ask each to finish its review in the console";
        Step::command(text, "account reviews --access")
    } else {
        let text = "review the administrators, and have a second operator approve the request";
        Step::command(text, "account review --administrators").reason("access review")
    };
    let observed = format!("access reviews are overdue {}", parts.join(" and "));
    let finding = Finding::upkeep(Code::AccessReviewOverdue, Impact::Note, observed);
    Some(finding.effect("nobody loses access for this").step(step))
}

/// Counts all the times, and those up to `limit`.
fn count(times: impl Iterator<Item = UnixMs>, limit: UnixMs) -> (usize, usize) {
    times.fold((0, 0), |(all, early), at| {
        (all + 1, early + usize::from(at <= limit))
    })
}

fn requests(expiries: impl Iterator<Item = UnixMs>, now: UnixMs, findings: &mut Findings) {
    const CHECK: &str = "requests";
    let (open, soon) = count(expiries, now.plus(DAY_MS));
    if soon > 0 {
        let observed = format!("{soon} of {open} pending requests expire within a day");
        let finding = Finding::upkeep(Code::ApprovalPending, Impact::Attention, observed)
            .under(CHECK)
            .effect("an expired request must be made again");
        findings.add(finding.step(Step::command("approve or reject each", "request list")));
    }
    findings.otherwise_under(CHECK, format!("{open} pending; none expires within a day"));
}

fn reviews(made: impl Iterator<Item = UnixMs>, now: UnixMs, findings: &mut Findings) {
    const CHECK: &str = "reviews";
    let (waiting, old) = count(made, now.minus(DAY_MS));
    if old > 0 {
        let observed = format!("{old} of {waiting} operations have awaited review for over a day");
        let step = Step::command("a second person must review each", "account reviews");
        let finding = Finding::upkeep(Code::ReviewPending, Impact::Attention, observed);
        findings.add(finding.under(CHECK).step(step));
    }
    let observed = format!("{waiting} operations await review; none is older than a day");
    findings.otherwise_under(CHECK, observed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_reported_in_its_last_day_and_review_after_its_first() {
        let now = UnixMs(10 * DAY_MS);
        let observed = |expiries: &[UnixMs], made: &[UnixMs]| {
            let mut findings = Findings::default();
            requests(expiries.iter().copied(), now, &mut findings);
            reviews(made.iter().copied(), now, &mut findings);
            Vec::from_iter(findings.all.into_iter().map(|one| one.observed))
        };
        let (later, fresh) = (now.plus(DAY_MS + 1), now.minus(DAY_MS - 1));
        assert!(observed(&[later], &[fresh]).is_empty());
        assert_eq!(
            observed(&[later, now.plus(DAY_MS)], &[now.minus(DAY_MS), fresh]),
            [
                "1 of 2 pending requests expire within a day",
                "1 of 2 operations have awaited review for over a day"
            ]
        );
    }
}
