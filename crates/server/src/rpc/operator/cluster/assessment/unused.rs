//! Reports the unused accounts that stay active, because the policy's limit spares them.

use domain::directory::account::unused::UnusedRule;
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step, some_of};
use super::survey::Survey;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let state = survey.state;
    let (Some(days), Some(rule)) = (
        state.policy().suspend_unused_days,
        UnusedRule::in_force(state, survey.now),
    ) else {
        return;
    };
    let (canaries, administrators): (Vec<_>, Vec<_>) =
        rule.spared().partition(|one| one.id.is_canary());
    let firms = administrators.chunk_by(|one, next| one.participant == next.participant);
    let mut spared: Vec<String> = firms
        .filter_map(|all| {
            let firm = &all.first()?.participant;
            let who = if survey.names_accounts {
                Vec::from_iter(all.iter().map(|one| one.id.as_str())).join(" and ")
            } else {
                all.len().to_string()
            };
            Some(format!("{who} of the last two administrators of {firm}"))
        })
        .collect();
    if !canaries.is_empty() {
        let ids = Vec::from_iter(canaries.iter().map(|one| one.id.to_string()));
        spared.insert(0, format!("the canaries ({})", some_of(&ids)));
    }
    if spared.is_empty() {
        return;
    }
    let observed = format!(
        "unused for over {days} days, but not suspended: {}",
        some_of(&spared)
    );
    let step = Step::command(
        "have each administrator log in, or replace them",
        &format!("account list --status active --unused-days {days}"),
    );
    let finding = Finding::upkeep(Code::UnusedAccountsSpared, Impact::Note, observed);
    findings.add(finding.effect("their credentials still work").step(step));
}
