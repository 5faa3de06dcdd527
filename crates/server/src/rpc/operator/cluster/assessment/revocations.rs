//! Checks the revocation lists of smartcards: their dates, their downloads, and gaps between them.
//!
//! Only the card issuers that this node trusts count. Cards from other issuers are refused anyway.

use std::collections::BTreeMap;

use domain::auth::revocation::{List, ListSet};
use domain::{NodeId, UnixMs};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step, some_of};
use super::survey::Survey;
use crate::convert;
use crate::edge::monitor::views::{NodeView, listed};
use crate::rpc::operator::revocation_list::{ListReport, Occasion};

const CHECK: &str = "revocations";
/// A full list whose update is due within this time is a warning in `doctor`.
const SOON_MS: u64 = 86_400_000;
const LOAD: &str = "get the issuer's current list, and load that file with tidemark revocation set";

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let (state, now) = (survey.state, survey.now);
    let anchors = survey.edge.parts().anchors.get();
    let report = ListReport::new(survey.edge, state);
    let (mut passed, mut gaps) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
    let lists = ListSet::stored(state);
    let trusted = state.revocations().filter(|list| anchors.trusts(list));
    for list in trusted.filter(|list| !list.is_superseded(state, now)) {
        let name = format!("list {} of {}", list.number_text(), list.title());
        let warnings = report.warnings(list, Occasion::Show);
        let usable = lists.covered_until(list, state.policy(), now);
        match dates(list, usable, now) {
            Some(finding) => findings.add(finding),
            None if warnings.is_empty() => {
                passed.push(format!("{name}: next update due at {}", list.next_update));
            }
            None => {}
        }
        for warning in warnings {
            let same_step = gaps.entry(warning.next).or_default();
            same_step.push(format!("{name}: {}", warning.problem));
        }
    }
    for (step, observed) in gaps {
        findings.add(gap(some_of(&observed), &step));
    }
    for warning in anchors.warnings() {
        let step = "correct the file that anchors.cards or revocation_lists.intermediates names \
                    in node.toml";
        let finding = Finding::upkeep(Code::SettingUnsafe, Impact::Attention, warning)
            .under(CHECK)
            .runbook("docs/rules/smartcards.md");
        findings.add(finding.step(Step::physical(step)));
    }
    let without = report.issuers_without();
    if state.policy().revocation_list_required {
        missing(survey, without, findings);
    } else {
        let describe = |issuer| format!("no revocation list is loaded for {issuer}");
        passed.extend(without.iter().map(describe));
    }
    let problems = node_problems(survey.views);
    // A list that is in date is no comfort while newer ones may be missed.
    if problems.is_empty() {
        for observed in passed {
            findings.pass(CHECK, observed, "");
        }
    }
    findings.all.extend(problems);
}

fn needs_list(finding: Finding) -> Finding {
    finding
        .effect("smartcards need a current list")
        .step(Step::physical(LOAD))
}

fn gap(observed: String, step: &str) -> Finding {
    Finding::upkeep(Code::RevocationListOverdue, Impact::Attention, observed)
        .under(CHECK)
        .effect("a revoked smartcard may still log in")
        .step(Step::physical(step))
}

/// Reports a list that is overdue, or soon will be. Its cards are accepted until `usable`.
fn dates(list: &List, usable: UnixMs, now: UnixMs) -> Option<Finding> {
    let (code, title, due) = (Code::RevocationListOverdue, list.title(), list.next_update);
    // A delta list often lasts less than a day.
    let notice_ms = if list.delta.is_none() { SOON_MS } else { 0 };
    let precheck = if usable <= now {
        Impact::Service
    } else if due <= now.plus(notice_ms) {
        Impact::Attention
    } else {
        return None;
    };
    let tense = if due <= now { "was" } else { "is" };
    let observed = format!(
        "the next revocation list of {title} {tense} due at {due}: its smartcards are refused \
         from {usable} on"
    );
    let mut finding = Finding::upkeep(code, precheck, observed.clone()).under(CHECK);
    if due <= now {
        finding = Finding::new(code, Impact::Attention, observed).precheck(precheck);
        finding.second_check = CHECK;
    }
    Some(needs_list(finding))
}

/// Reports the issuers that lack a required list. `without` includes the intermediates.
fn missing(survey: &Survey<'_>, mut without: Vec<String>, findings: &mut Findings) {
    let code = Code::RevocationListOverdue;
    let describe = |issuer: &str| {
        format!("no revocation list of {issuer} is installed, so its smartcards are refused")
    };
    let anchors = survey.edge.parts().anchors.get();
    let unlisted = (anchors.issuers().iter())
        .filter(|anchor| survey.state.revocation_list(&anchor.id).is_none());
    for anchor in unlisted.map(ToString::to_string) {
        let mut finding = Finding::new(code, Impact::Service, describe(&anchor));
        if without.contains(&anchor) {
            without.retain(|issuer| *issuer != anchor);
            finding.second_check = CHECK;
        }
        findings.add(needs_list(finding));
    }
    for issuer in without {
        let finding = Finding::upkeep(code, Impact::Service, describe(&issuer));
        findings.add(needs_list(finding.under(CHECK)));
    }
}

/// Returns one finding for the failing downloads, and one for the issuers of uncovered cards.
fn node_problems(views: &[NodeView]) -> Vec<Finding> {
    let mut failing: BTreeMap<(&str, &str), (UnixMs, Vec<NodeId>)> = BTreeMap::new();
    let mut uncovered: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in views.iter().filter(|node| node.is_reachable()) {
        for failure in &node.facts.revocation_fetch_failures {
            let since = failure.since_time.as_ref().and_then(convert::read_time);
            let since = since.unwrap_or_default();
            let key = (failure.url.as_str(), failure.cause.as_str());
            let (earliest, nodes) = failing.entry(key).or_insert((since, Vec::new()));
            *earliest = since.min(*earliest);
            nodes.push(node.id);
        }
        for issuer in &node.facts.uncovered_card_issuers {
            uncovered.entry(issuer).or_default().push(node.id);
        }
    }
    let downloads = failing.iter().map(|((url, cause), (since, nodes))| {
        let nodes = listed(nodes);
        format!("node {nodes}: cannot fetch {url} since {since}: {cause}")
    });
    let cards = uncovered.iter().map(|(issuer, nodes)| {
        format!(
            "node {}: a smartcard was presented with a certificate from {issuer} that no \
             revocation list covers",
            listed(nodes)
        )
    });
    let mut problems = Vec::new();
    if !failing.is_empty() {
        let step = "repair the download, or load the list with tidemark revocation set";
        let nodes = Vec::from_iter(failing.values().flat_map(|(_, nodes)| nodes).copied());
        problems.push(gap(some_of(&Vec::from_iter(downloads)), step).about(&nodes));
    }
    if !uncovered.is_empty() {
        let step = "load that issuer's lists with tidemark revocation set, or add their URLs to \
                    revocation_lists.urls";
        let nodes = Vec::from_iter(uncovered.values().flatten().copied());
        let finding = gap(some_of(&Vec::from_iter(cards)), step).about(&nodes);
        problems.push(finding.runbook("docs/runbooks/alerts.md#cards-without-a-revocation-list"));
    }
    problems
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::RevocationFetchFailure;

    use super::*;

    #[test]
    fn failing_url_and_uncovered_issuer_are_each_one_finding_that_names_the_nodes() {
        let nodes = [3, 4, 5].map(|id| {
            let mut node = NodeView::example(id, 9);
            if id > 3 {
                node.facts.revocation_fetch_failures = vec![RevocationFetchFailure {
                    url: "http://crl.example/a".to_owned(),
                    since_time: None,
                    cause: "HTTP 404".to_owned(),
                }];
                node.facts.uncovered_card_issuers = vec!["CN=cards".to_owned()];
            }
            node
        });
        let found = node_problems(&nodes);
        assert_eq!(found.len(), 2);
        for (finding, text) in found.iter().zip(["HTTP 404", "CN=cards"]) {
            assert!(finding.observed.starts_with("node 4, 5: "), "{finding:?}");
            assert!(finding.observed.contains(text), "{finding:?}");
        }
    }
}
