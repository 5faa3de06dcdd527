//! Joins the results of the probes into the nodes' assessment.

use proto::health::Code;
use proto::operator::v1::{
    AnswerState, Assessment, FindingImpact, GetStatusResponse, HealthAnswer, HealthFinding,
    NextStep, PartKind, PartState, PartStatus, PassedCheck, StepKind, Verdict,
};

use crate::portal::BAD_PROXY;
use crate::report::{AddressCheck, AddressKind, Outcome, Report};

/// Adds the addresses to the answers, findings, parts, verdict, summary and reasons of `status`.
///
/// People at an unreachable address are locked out, so one is enough for a "No". If the nodes
/// already report an outage, their answer and their step stay first.
pub fn join(status: &mut GetStatusResponse, report: &Report) {
    let mut assessment = status.assessment.take().unwrap_or_default();
    let is_down = assessment
        .findings
        .iter()
        .any(|it| it.is(Code::ServiceDown));
    let login = assessment.login.get_or_insert_default();
    // A node that cannot know whether another centre serves has the likely cause of a failed probe.
    if is_down
        && login.state() == AnswerState::Unknown
        && report
            .checks
            .iter()
            .any(|it| it.outcome == Outcome::PortalNotReady)
    {
        let cause = login.text.trim_start_matches("Not here. ");
        login.text = format!("No: the portal reaches no serving node. {cause}");
        login.set_state(AnswerState::No);
    }
    let nodes_answer = login.state();
    amend_answer(login, report);
    assessment.parts.extend(parts(report));

    // A portal that no node serves is the effect of the nodes' outage, and needs no step of its own.
    let is_effect = |check: &AddressCheck| {
        nodes_answer == AnswerState::No && check.outcome == Outcome::PortalNotReady
    };
    for check in &report.checks {
        if check.outcome.is_fault() && !is_effect(check) {
            add(status, &mut assessment, finding(check, nodes_answer));
        }
    }
    let results: Vec<String> = report.checks.iter().map(ToString::to_string).collect();
    if !results.is_empty() && !report.checks.iter().any(|check| check.outcome.is_fault()) {
        assessment.passed_checks.push(PassedCheck {
            check: Code::AddressUnreachable.check().to_owned(),
            observed: results.join("; "),
            ..PassedCheck::default()
        });
    }
    status.assessment = Some(assessment);
}

fn amend_answer(login: &mut HealthAnswer, report: &Report) {
    let mut down = report.checks.iter().filter(|check| check.outcome.is_down());
    match (login.state(), down.next()) {
        (AnswerState::No | AnswerState::NoAsPlanned, _) => {}
        (AnswerState::Yes | AnswerState::Unknown | AnswerState::Unspecified, Some(first)) => {
            let is_usable = |other: &AddressCheck| {
                other.kind == AddressKind::Portal && !other.outcome.is_down()
            };
            let who = if report.checks.iter().any(is_usable) {
                "No, not everybody"
            } else {
                "No"
            };
            login.text = match down.count() {
                0 => format!("{who}: {first}."),
                1 => format!("{who}: {first}. Another address fails too."),
                more => format!("{who}: {first}. {more} other addresses fail too."),
            };
            login.set_state(AnswerState::No);
        }
        (AnswerState::Yes, None) => {
            if let Some(gaps) = report.unchecked() {
                login.text.push_str(&format!(" Not checked: {gaps}."));
            }
        }
        (AnswerState::Unknown | AnswerState::Unspecified, None) => {}
    }
}

fn finding(check: &AddressCheck, nodes_answer: AnswerState) -> HealthFinding {
    let (impact, effect) = match (check.outcome.is_down(), nodes_answer, check.kind) {
        (false, _, _) => (
            FindingImpact::Redundancy,
            "some logins may be slow, or need a second try",
        ),
        (true, AnswerState::NoAsPlanned, _) => (
            FindingImpact::Attention,
            "people cannot log in through this address when the service opens",
        ),
        (true, _, AddressKind::Balancer) => (
            FindingImpact::Service,
            "front ends and back ends that use this address cannot serve anybody",
        ),
        (true, _, AddressKind::Portal) => (
            FindingImpact::Service,
            "people cannot log in at this portal",
        ),
    };
    let step = match check.kind {
        AddressKind::Balancer => {
            "check that the balancers run, that their servers are enabled, and that they reach the \
             nodes' health listeners"
        }
        AddressKind::Portal if check.outcome == Outcome::PortalNotReady => {
            "check the portal's certificates, and its network path to the nodes"
        }
        AddressKind::Portal if check.outcome.to_string().starts_with(BAD_PROXY) => {
            "make the proxy pass on POST requests, and the Cookie and Set-Cookie headers"
        }
        AddressKind::Portal => {
            "check that the portal and its proxy run, and check the proxy's certificate"
        }
    };
    let code = Code::AddressUnreachable;
    HealthFinding {
        code: code.as_str().to_owned(),
        impact: impact.into(),
        precheck_impact: FindingImpact::Attention.into(),
        effect: effect.to_owned(),
        observed: check.to_string(),
        next: Some(NextStep {
            kind: StepKind::Physical.into(),
            text: step.to_owned(),
            ..NextStep::default()
        }),
        runbook: code.runbook().to_owned(),
        check: code.check().to_owned(),
        ..HealthFinding::default()
    }
}

/// Inserts the finding after those that are at least as severe.
fn add(status: &mut GetStatusResponse, assessment: &mut Assessment, finding: HealthFinding) {
    let verdict = finding.status_verdict();
    let step = finding.next.as_ref().map(NextStep::sentence);
    let (code, observed, step) = (&finding.code, &finding.observed, step.unwrap_or_default());
    let reason = format!("{code}: {observed}: {step}; see {}", finding.runbook);
    let earlier = assessment.findings.iter();
    let position = earlier
        .take_while(|other| other.status_verdict() >= verdict)
        .count();
    if position == 0 {
        assessment.next.clone_from(&finding.next);
        let summary = status.summary.replace(", on plan", "");
        status.summary = format!("{summary}; {}", finding.effect);
    }
    let reason_position = position.min(status.reasons.len());
    status.reasons.insert(reason_position, reason);
    assessment.findings.insert(position, finding);
    status.set_verdict(status.verdict().max(verdict));
    status.set_verdict_before_opening(status.verdict_before_opening().max(Verdict::Warning));
}

fn parts(report: &Report) -> impl Iterator<Item = PartStatus> {
    let part = |kind, name: &str, state: PartState, text: String| PartStatus {
        kind: match kind {
            AddressKind::Balancer => PartKind::Balancer.into(),
            AddressKind::Portal => PartKind::PortalUrl.into(),
        },
        name: name.to_owned(),
        state: state.into(),
        text,
    };
    let named = report.checks.iter().map(move |check| {
        let state = match check.outcome {
            Outcome::Works => PartState::Working,
            Outcome::Impaired(_) => PartState::Impaired,
            Outcome::PortalNotReady | Outcome::Unreachable(_) => PartState::Down,
            Outcome::Skipped => PartState::Unspecified,
        };
        let text = check.outcome.to_string();
        let text = text.trim_start_matches("is ").trim_start_matches("was ");
        part(check.kind, &check.address, state, text.to_owned())
    });
    named.chain(report.unnamed.iter().map(move |&kind| {
        let text = "not checked: none in the profile".to_owned();
        part(kind, kind.as_str(), PartState::Unspecified, text)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::PublicAddresses;

    fn nodes(state: AnswerState, text: &str, impact: Option<FindingImpact>) -> GetStatusResponse {
        let next = impact.map(|_| NextStep {
            text: "the nodes' step".to_owned(),
            ..NextStep::default()
        });
        let findings = impact.map(|impact| HealthFinding {
            impact: impact.into(),
            next: next.clone(),
            ..HealthFinding::default()
        });
        GetStatusResponse {
            verdict: impact.map_or(Verdict::Ok, FindingImpact::verdict).into(),
            summary: "primary session is open, on plan".to_owned(),
            reasons: impact.iter().map(|_| "theirs".to_owned()).collect(),
            assessment: Some(Assessment {
                login: Some(HealthAnswer {
                    state: state.into(),
                    text: text.to_owned(),
                }),
                next,
                findings: findings.into_iter().collect(),
                ..Assessment::default()
            }),
            ..GetStatusResponse::default()
        }
    }

    fn serving() -> GetStatusResponse {
        nodes(AnswerState::Yes, "Yes, at east.", None)
    }

    fn report(balancer: Outcome, portal: Outcome) -> Report {
        let table = "balancers = [\"api:1\"]\nportals = [\"https://login\"]";
        let mut report = Report::skipped(&toml::from_str(table).unwrap());
        (report.checks[0].outcome, report.checks[1].outcome) = (balancer, portal);
        report
    }

    fn silent() -> Outcome {
        Outcome::Unreachable("is silent".to_owned())
    }

    fn joined(mut status: GetStatusResponse, report: &Report) -> (GetStatusResponse, Assessment) {
        join(&mut status, report);
        let assessment = status.assessment.clone().unwrap();
        (status, assessment)
    }

    #[test]
    fn an_unreachable_address_is_a_no_that_comes_before_the_nodes_warnings() {
        let warned = nodes(AnswerState::Yes, "Yes.", Some(FindingImpact::Redundancy));
        let (status, found) = joined(warned, &report(silent(), Outcome::PortalNotReady));
        let login = found.login.unwrap();
        assert_eq!(login.state(), AnswerState::No);
        assert_eq!(
            login.text,
            "No: the balancer api:1 is silent. Another address fails too."
        );
        assert_eq!(status.verdict(), Verdict::Error);
        assert!(!status.summary.contains("on plan"), "{}", status.summary);
        assert!(status.reasons[0].starts_with("ADDRESS_UNREACHABLE: the balancer"));
        assert_eq!(status.reasons[2], "theirs");
        assert!(found.next.unwrap().text.contains("the balancers run"));
        assert_eq!(found.findings[0].doctor_verdict(), Verdict::Warning);
        assert_eq!(status.verdict_before_opening(), Verdict::Warning);
        assert_eq!(found.parts[0].state(), PartState::Down);
        assert_eq!(found.parts[0].text, "silent");
    }

    #[test]
    fn one_unreachable_address_is_a_no_although_another_works() {
        let (status, found) = joined(serving(), &report(silent(), Outcome::Works));
        assert!(found.login.unwrap().text.starts_with("No, not everybody:"));
        assert_eq!(status.verdict(), Verdict::Error);
    }

    #[test]
    fn the_nodes_outage_keeps_its_answer_and_step() {
        let outage = nodes(AnswerState::No, "No: why.", Some(FindingImpact::Service));
        let (status, found) = joined(outage, &report(silent(), Outcome::PortalNotReady));
        assert_eq!(found.login.unwrap().text, "No: why.");
        assert_eq!(found.next.unwrap().text, "the nodes' step");
        assert_eq!(status.reasons[0], "theirs");
        assert_eq!(found.findings.len(), 2, "the portal needs no finding");
        assert_eq!(found.parts[1].state(), PartState::Down);
    }

    #[test]
    fn closed_hours_and_a_partial_failure_give_warnings() {
        let closed = nodes(AnswerState::NoAsPlanned, "No, as planned.", None);
        let partial = Outcome::Impaired("works only in part".to_owned());
        for (before, outcome) in [(closed, silent()), (serving(), partial)] {
            let answer = before.assessment.clone().unwrap().login;
            let (status, found) = joined(before, &report(outcome, Outcome::Works));
            assert_eq!(found.login, answer);
            assert_eq!(status.verdict(), Verdict::Warning);
            assert!(found.findings[0].is(Code::AddressUnreachable));
            assert_eq!(found.next, found.findings[0].next);
        }
    }

    #[test]
    fn a_yes_says_what_was_not_checked() {
        let skipped = |table| Report::skipped(&toml::from_str::<PublicAddresses>(table).unwrap());
        for (report, gaps) in [
            (report(Outcome::Works, Outcome::Works), ""),
            (skipped("portals = []\nbalancers = []"), ""),
            (skipped(""), "public addresses (none in the profile)"),
            (skipped("portals = []"), "balancers (none in the profile)"),
            (
                report(Outcome::Skipped, Outcome::Skipped),
                "public addresses (this machine is outside)",
            ),
        ] {
            let (status, found) = joined(serving(), &report);
            let expected = match gaps {
                "" => "Yes, at east.".to_owned(),
                gaps => format!("Yes, at east. Not checked: {gaps}."),
            };
            assert_eq!(found.login.unwrap().text, expected);
            assert_eq!((status.verdict(), found.next), (Verdict::Ok, None));
        }
    }
}
