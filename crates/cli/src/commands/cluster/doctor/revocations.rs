//! Checks the revocation lists of smartcards: their dates, their downloads, and gaps between them.

use std::collections::BTreeMap;

use domain::UnixMs;
use proto::operator::v1::{
    GetRevocationListRequest, GetRevocationListResponse, GetStatusResponse, RevocationList,
};

use super::{Check, Level};
use crate::commands::cluster::format::listed;
use crate::commands::directory::revocation;
use crate::operator::{Operator, read_response};
use crate::render::wire;

const NAME: &str = "revocations";
/// A full list whose update is due within this time is a warning.
const SOON_MS: u64 = 86_400_000;
const SET: &str = "load a newer list: tidemark revocation set";

/// Checks the stored lists, and the problems that each node has reported in its status.
pub(super) async fn check(
    node: &Operator,
    statuses: &[&GetStatusResponse],
    now: UnixMs,
) -> Vec<Check> {
    let request = node.request(GetRevocationListRequest {}, None);
    let mut checks = match read_response(node.revocation_list().get_revocation_list(request).await)
    {
        Ok(stored) => stored_lists(&stored, now),
        Err(failure) => vec![Check::not_run(NAME, &failure)],
    };
    let problems = node_problems(statuses);
    // A list that is in date is no comfort while newer ones may be missed.
    if !problems.is_empty() {
        checks.retain(|check| check.level != Level::Ok);
    }
    checks.extend(problems);
    checks
}

fn stored_lists(stored: &GetRevocationListResponse, now: UnixMs) -> Vec<Check> {
    let mut checks = Vec::new();
    // Lists of issuers that are no longer trusted do not matter.
    let lists = stored.revocation_lists.iter();
    for list in lists.filter(|list| list.anchored && !list.superseded) {
        let dates = list_dates(list, now);
        if dates.level != Level::Ok || list.warnings.is_empty() {
            checks.push(dates);
        }
        for warning in &list.warnings {
            let found = format!("{}: {}", describe(list), warning.problem);
            checks.push(Check::problem(Level::Warning, NAME, found, &warning.next));
        }
    }
    for warning in &stored.anchor_warnings {
        let next = "correct the file that anchors.cards or revocation_lists.intermediates names \
                    in node.toml";
        checks.push(Check::problem(Level::Warning, NAME, warning, next));
    }
    for issuer in &stored.issuers_without {
        let found = format!("no revocation list is loaded for {issuer}");
        checks.push(if stored.required {
            let found = format!("{found}, so its smartcards are rejected");
            Check::problem(Level::Error, NAME, found, SET)
        } else {
            Check::ok(NAME, found)
        });
    }
    checks
}

fn describe(list: &RevocationList) -> String {
    let (number, issuer) = (revocation::number(list), revocation::title(list));
    format!("list {number} of {issuer}")
}

fn list_dates(list: &RevocationList, now: UnixMs) -> Check {
    let next_update = wire::unix_ms(list.next_update_time.as_ref());
    let usable = wire::unix_ms(list.usable_until_time.as_ref());
    let due = format!("{}: next update due at {next_update}", describe(list));
    // A delta list often lasts less than a day.
    let is_full = list.base_number_text.is_empty();
    let notice_ms = if is_full { SOON_MS } else { 0 };
    if usable <= now {
        let found =
            format!("{due}; the list has expired, so this issuer's smartcards are rejected");
        Check::problem(Level::Error, NAME, found, SET)
    } else if next_update <= now.plus(notice_ms) {
        let found = format!("{due}; this issuer's smartcards will be rejected from {usable}");
        Check::problem(Level::Warning, NAME, found, SET)
    } else {
        Check::ok(NAME, due)
    }
}

/// Returns one warning for each failing URL and cause, and for each issuer of uncovered cards.
fn node_problems(statuses: &[&GetStatusResponse]) -> Vec<Check> {
    let mut failing: BTreeMap<(&str, &str), (UnixMs, Vec<u64>)> = BTreeMap::new();
    let mut uncovered: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for status in statuses {
        for failure in &status.revocation_fetch_failures {
            let since = wire::unix_ms(failure.since_time.as_ref());
            let key = (failure.url.as_str(), failure.cause.as_str());
            let (earliest, nodes) = failing.entry(key).or_insert((since, Vec::new()));
            *earliest = since.min(*earliest);
            nodes.push(status.node_id);
        }
        for issuer in &status.uncovered_card_issuers {
            let nodes = uncovered.entry(issuer.as_str()).or_default();
            nodes.push(status.node_id);
        }
    }
    let mut checks = Vec::new();
    for ((url, cause), (since, nodes)) in &failing {
        let nodes = listed(nodes);
        let found = format!("node {nodes}: cannot fetch {url} since {since}: {cause}");
        let next = "newly revoked cards can still log in; repair the download, or load the list \
                    with tidemark revocation set";
        checks.push(Check::problem(Level::Warning, NAME, found, next));
    }
    for (issuer, nodes) in &uncovered {
        let found = format!(
            "node {}: a smartcard was presented with a certificate from {issuer} that no \
             revocation list covers",
            listed(nodes)
        );
        let next = "its revocation would go unnoticed; load that issuer's lists with tidemark \
                    revocation set, or add their URLs to revocation_lists.urls";
        checks.push(Check::problem(Level::Warning, NAME, found, next));
    }
    checks
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::{RevocationFetchFailure, RevocationListWarning};

    use super::*;

    #[test]
    fn failing_url_and_uncovered_issuer_are_each_one_warning_that_names_the_nodes() {
        let healthy = GetStatusResponse::default();
        assert!(node_problems(&[&healthy]).is_empty());
        let [first, second] = [4, 5].map(|node_id| GetStatusResponse {
            node_id,
            revocation_fetch_failures: vec![RevocationFetchFailure {
                url: "http://crl.example/a".to_owned(),
                since_time: None,
                cause: "HTTP 404".to_owned(),
            }],
            uncovered_card_issuers: vec!["CN=cards".to_owned()],
            ..GetStatusResponse::default()
        });
        let checks = node_problems(&[&healthy, &first, &second]);
        assert_eq!(checks.len(), 2);
        for (check, text) in checks.iter().zip(["HTTP 404", "CN=cards"]) {
            assert_eq!(check.level, Level::Warning);
            assert!(check.found.starts_with("node 4, 5: "), "{}", check.found);
            assert!(check.found.contains(text), "{}", check.found);
        }
    }

    #[test]
    fn list_with_a_gap_is_a_warning() {
        let list = RevocationList {
            anchored: true,
            warnings: vec![RevocationListWarning {
                problem: "it misses cards".to_owned(),
                next: "link the keys".to_owned(),
            }],
            ..RevocationList::default()
        };
        let stored = GetRevocationListResponse {
            revocation_lists: vec![list],
            ..GetRevocationListResponse::default()
        };
        let checks = stored_lists(&stored, UnixMs(0));
        let gap = checks.last().unwrap();
        assert_eq!(gap.level, Level::Warning);
        assert_eq!(gap.next.as_deref(), Some("link the keys"));
    }
}
