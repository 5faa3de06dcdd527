//! Checks the settings that weaken the cluster: of scripts, applications and the policy.

use domain::State;
use domain::access::policy::Policy;
use domain::access::registration::{CallerId, Registration};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::survey::Survey;
use crate::health::policy::unusable_settings;

/// At most this many applications get a finding of their own.
const FINDINGS_MAX: usize = 10;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let state = survey.state;
    let live = || state.registrations().filter(|one| one.retired.is_none());
    unlimited_scripts(live(), findings);
    for problem in unusable_settings(state.policy()) {
        let step = Step::physical("two operators correct it with tidemark policy set");
        let finding = Finding::new(Code::SettingUnsafe, Impact::Service, problem)
            .under("policy")
            .runbook("docs/operate/configuration.md#the-policy");
        findings.add(finding.step(step));
    }
    clients(state, findings);
    let operators = live().filter(|one| matches!(one.holder, CallerId::Operator(_)));
    waivers(state.policy(), operators.count(), findings);
}

/// Names the scripts that read all that an operator can. That is no finding, because an audit feed
/// needs those rights.
fn unlimited_scripts<'a>(live: impl Iterator<Item = &'a Registration>, findings: &mut Findings) {
    let names: Vec<String> = live
        .filter(|one| matches!(one.holder, CallerId::Script(_)) && !one.limited)
        .map(|one| one.holder.to_string())
        .collect();
    if !names.is_empty() {
        let names = names.join(", ");
        findings.pass(
            "scripts",
            format!("{names} can read every account, the audit trail and the log"),
            "unless it is an audit feed, two operators limit each with tidemark caller register \
             CERTIFICATE --limited",
        );
    }
}

fn clients(state: &State, findings: &mut Findings) {
    let finding = |observed: String| {
        Finding::upkeep(Code::SettingUnsafe, Impact::Attention, observed)
            .under("clients")
            .runbook("docs/login/openid-connect.md")
    };
    let live = || (state.sso().applications()).filter(|one| one.retired.is_none());
    let locked_out: Vec<String> = live()
        .filter(|one| (one.settings.client.iter()).any(|client| !client.serves_real_days()))
        .map(|one| one.settings.id.to_string())
        .collect();
    if !locked_out.is_empty() {
        let observed = format!(
            "nobody can use {} on a real business day at the secondary",
            locked_out.join(", ")
        );
        let step =
            "tidemark application update ID --real-days; on such a day, tidemark application admit";
        let finding = finding(observed).effect("people are not affected until such a day");
        findings.add(finding.step(Step::physical(step)));
    }
    let unconfirmed = live().filter(|one| one.lacks_confirmation());
    for id in unconfirmed.map(|one| &one.settings.id).take(FINDINGS_MAX) {
        let observed = format!("any program on a person's device can pose as {id} unnoticed");
        let step = Step::command(
            "have people confirm their logins to it",
            &format!("application update {id} --confirm-logins"),
        )
        .reason("ask people to confirm")
        .by_operators(state.policy().approvals);
        let finding = finding(observed).effect("another program could get a person's access to it");
        findings.add(finding.step(step));
    }
}

fn waivers(policy: &Policy, operators: usize, findings: &mut Findings) {
    const CHECK: &str = "waivers";
    if let Some(problem) = policy.waivers_problem(operators) {
        let step = Step::physical("register another operator: tidemark caller register");
        let finding = Finding::upkeep(Code::SettingUnsafe, Impact::Attention, problem)
            .under(CHECK)
            .runbook("docs/rules/removed-access.md#waivers-by-two-operators");
        findings.add(finding.step(step));
    } else if policy.two_operator_waivers {
        let observed = "waiving a theft, or the retirement of a key or secret, takes two operators";
        findings.pass(CHECK, observed, "");
    } else {
        // This is only advice: a warning would change the exit code for every upgraded cluster.
        let mut advice = "add two_operator_waivers = true with tidemark policy set".to_owned();
        if operators < policy.operators_for_waivers() {
            advice.insert_str(0, "register another operator, and then ");
        }
        let observed =
            "one operator can waive a branch's report of a theft, or its retirement of a key";
        findings.pass(CHECK, observed, &advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiver_setting_is_suggested_and_is_a_finding_only_without_a_spare_operator() {
        for (two_operator_waivers, operators, problems, advice) in [
            (false, 3, 0, Some("add two_operator_waivers = true")),
            (false, 2, 0, Some("register another operator, and then")),
            (true, 2, 1, None),
            (true, 3, 0, None),
        ] {
            let policy = Policy {
                two_operator_waivers,
                ..Policy::default()
            };
            let mut findings = Findings::default();
            waivers(&policy, operators, &mut findings);
            assert_eq!(findings.all.len(), problems);
            let passed = findings.passed(&State::default()).into_iter();
            let given: String = passed.map(|one| one.advice).collect();
            let is_expected = advice.map_or(given.is_empty(), |start| given.starts_with(start));
            assert!(is_expected, "{given}");
        }
    }
}
