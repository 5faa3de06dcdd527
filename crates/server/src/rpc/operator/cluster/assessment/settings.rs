//! Checks the settings that weaken the cluster: of scripts, applications and the policy.

use domain::State;
use domain::access::policy::Policy;
use domain::access::registration::{CallerId, Registration};
use domain::apply::rules::{V6, V7};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;
use url::Url;

use super::finding::{Finding, Findings, Step};
use super::survey::Survey;

/// At most this many applications get a finding of their own.
const FINDINGS_MAX: usize = 10;
/// Nobody reads and types a code in less time.
const STEP_MS_MIN: u64 = 10_000;
/// A day's number of seconds is below this.
const LIFE_MS_MIN: u64 = 90_000;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let state = survey.state;
    let live = || state.registrations().filter(|one| one.retired.is_none());
    unlimited_scripts(live(), findings);
    for problem in unusable_settings(state.policy()) {
        let step = Step::physical("two operators correct it with tidemark policy set");
        let finding = Finding::upkeep(Code::SettingUnsafe, Impact::Attention, problem)
            .under("policy")
            .runbook("docs/operate/configuration.md#the-policy");
        findings.add(finding.step(step));
    }
    // Under earlier rules, operators could not follow the advice.
    if state.header().rules_version >= V6 {
        clients(state, findings);
    }
    if state.header().rules_version >= V7 {
        let operators = live().filter(|one| matches!(one.holder, CallerId::Operator(_)));
        waivers(state.policy(), operators.count(), findings);
    }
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
    if !state.rules().confirms_native_logins() {
        return;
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

/// Describes the values that the policy accepts, but with which people cannot log in.
fn unusable_settings(policy: &Policy) -> Vec<String> {
    let lifetimes = [
        ("token_life_ms", policy.token_life_ms, LIFE_MS_MIN),
        ("activation_life_ms", policy.activation_life_ms, LIFE_MS_MIN),
        ("login_life_ms", policy.login_life_ms, STEP_MS_MIN),
        ("code_life_ms", policy.code_life_ms, STEP_MS_MIN),
        ("step_up_life_ms", policy.step_up_life_ms, STEP_MS_MIN),
    ];
    let too_short = lifetimes.into_iter().filter(|(_, ms, min)| ms < min);
    let too_short = too_short.map(|(key, ms, _)| {
        format!("{key} = {ms} is too short for a person; its unit is milliseconds")
    });
    let suffixes = policy.passkeys.iter().filter_map(|settings| {
        let rp_id = &settings.rp_id;
        // Browsers accept a page's own host, even if that is a suffix such as `localhost`.
        let is_own_host = |origin: &String| {
            Url::parse(origin).is_ok_and(|url| url.host_str() == Some(rp_id))
        };
        let is_refused = psl::domain_str(rp_id).is_none() && !settings.origins.iter().all(is_own_host);
        is_refused.then(|| {
            format!("browsers refuse passkeys.rp_id {rp_id}, which is a public suffix; use your own domain")
        })
    });
    too_short.chain(suffixes).collect()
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
    use domain::auth::authenticator::passkey::PasskeySettings;

    use super::*;

    #[test]
    fn lifetimes_in_seconds_and_a_public_suffix_as_rp_id_are_unusable() {
        assert_eq!(unusable_settings(&Policy::default()), [""; 0]);
        let in_seconds = Policy {
            token_life_ms: 86_400,
            activation_life_ms: 1_800,
            login_life_ms: 300,
            code_life_ms: 600,
            step_up_life_ms: 300,
            ..Policy::default()
        };
        assert_eq!(unusable_settings(&in_seconds).len(), 5);
        for (rp_id, origin, problems) in [
            ("co.uk", "https://login.thames.co.uk", 1),
            ("azurewebsites.net", "https://thames.azurewebsites.net", 1),
            ("thames.co.uk", "https://login.thames.co.uk", 0),
            ("thames.internal", "https://login.thames.internal", 0),
            ("localhost", "http://localhost:8400", 0),
        ] {
            let policy = Policy {
                passkeys: Some(Box::new(PasskeySettings {
                    rp_id: rp_id.to_owned(),
                    origins: vec![origin.to_owned()],
                    ..PasskeySettings::default()
                })),
                ..Policy::default()
            };
            assert_eq!(unusable_settings(&policy).len(), problems, "{rp_id}");
        }
    }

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
