//! Checks that need further requests: keys, the calendar, grants, change requests, reviews and the
//! audit head. A failed request does not hide the other checks.

use std::collections::BTreeMap;

use domain::UnixMs;
use domain::apply::rules::Rules;
use domain::sso::client::Client;
use proto::ErrorReason;
use proto::admin::v1::{
    ActReviewState, ChangeRequestState, ListActReviewsRequest, ListChangeRequestsRequest,
};
use proto::audit::v1::GetCheckpointRequest;
use proto::operator::v1::{
    ApplicationSettings, GetCalendarRequest, GetCalendarResponse, GetStatusResponse, KeyStage,
    LintCalendarRequest, ListApplicationsRequest, ListKeysRequest,
};
use server::convert::application::read_settings;

use super::{Check, Level, NodeProbe, grants};
use crate::args::Connection;
use crate::commands::cluster::format::listed;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::wire;

const DAY_MS: u64 = 86_400_000;
/// A change request that expires within this time is a warning.
const REQUEST_SOON_MS: u64 = DAY_MS;
/// For how long ahead holidays should be known.
const HOLIDAYS_AHEAD_MS: u64 = 30 * DAY_MS;
/// How long an act that took access away may wait for its review.
const REVIEW_WAITS_MS: u64 = DAY_MS;
/// Change requests, and acts to review, that are looked at.
const REQUESTS_MAX: i32 = 500;

pub(super) async fn of(
    connection: &Connection,
    node: &Operator,
    status: &GetStatusResponse,
) -> Vec<Check> {
    let now = wire::unix_ms(status.clock_time.as_ref());
    let or_not_run = |name: &'static str, asked: Result<Vec<Check>, Failure>| {
        match asked {
            Ok(checks) => checks,
            // A limited script runs `doctor` before each drill, and may read no person.
            Err(failure) if failure.is(ErrorReason::ScriptMayNot) => Vec::new(),
            Err(failure) => vec![Check::not_run(name, &failure)],
        }
    };
    let mut checks = or_not_run("keys", keys(node).await);
    checks.extend(or_not_run("calendar", calendar(node, now).await));
    checks.extend(or_not_run("grants", grants::check(node, now).await));
    // Under earlier rules, operators could not follow the advice.
    if status.rules_version >= domain::apply::rules::V6 {
        let rules = Rules::from_version(status.rules_version);
        checks.extend(or_not_run("clients", clients(node, rules).await));
    }
    if status.rules_version >= domain::apply::rules::V7 {
        checks.extend(or_not_run("waivers", super::waivers::check(node).await));
    }
    checks.extend(or_not_run("requests", requests(connection, now).await));
    checks.extend(or_not_run("reviews", reviews(connection, now).await));
    checks
}

async fn clients(node: &Operator, rules: Rules) -> Result<Vec<Check>, Failure> {
    let request = node.request(ListApplicationsRequest {}, None);
    let all = match read_response(node.application().list_applications(request).await) {
        Err(failure) if failure.is(ErrorReason::ScriptMayNot) => Vec::new(),
        response => response?.applications,
    };
    let working = all.into_iter().filter(|one| one.retire_time.is_none());
    let working: Vec<_> = working.filter_map(|one| one.settings).collect();
    let mut checks = Vec::from_iter(locked_out_clients(&working));
    if rules.confirms_native_logins() {
        checks.extend(working.iter().filter_map(unconfirmed_client));
    }
    Ok(checks)
}

/// Names a native client that gets codes without the person's confirmation.
fn unconfirmed_client(message: &ApplicationSettings) -> Option<Check> {
    let settings = read_settings(message).ok()?;
    settings.client.filter(Client::lacks_confirmation)?;
    let id = settings.id;
    let found = format!("any program on a person's device can pose as {id} unnoticed");
    let next = format!(
        "two operators run tidemark application update {id} --confirm-logins --reason TEXT"
    );
    Some(Check::problem(Level::Warning, "clients", found, next))
}

/// Names the clients that a real business day at the secondary would lock out.
fn locked_out_clients(working: &[ApplicationSettings]) -> Option<Check> {
    let locked_out: Vec<_> = working
        .iter()
        .filter(|one| {
            one.client
                .iter()
                .any(|client| !client.real_days && !client.allow_drills)
        })
        .map(|one| one.application.as_str())
        .collect();
    if locked_out.is_empty() {
        return None;
    }
    let found = format!(
        "nobody can use {} on a real business day at the secondary",
        locked_out.join(", ")
    );
    let next =
        "tidemark application update ID --real-days; on such a day, tidemark application admit";
    Some(Check::problem(Level::Warning, "clients", found, next))
}

async fn keys(node: &Operator) -> Result<Vec<Check>, Failure> {
    const NAME: &str = "keys";
    let request = node.request(ListKeysRequest {}, None);
    let answer = read_response(node.keys().list_keys(request).await)?;
    let mut checks = Vec::new();
    for key in &answer.keys {
        let missing = listed(&key.missing_node_ids);
        let (level, next) = match key.stage() {
            KeyStage::InUse | KeyStage::Old => (
                Level::Error,
                "copy a complete keys.toml to the node; it cannot restart without one",
            ),
            KeyStage::Announced => (
                Level::Warning,
                "add the key to the node's keys.toml; until then it cannot be activated",
            ),
            KeyStage::Retired | KeyStage::Unspecified => continue,
        };
        if !key.missing_node_ids.is_empty() {
            let found = format!("key {} is missing on node {missing}", key.key_id);
            checks.push(Check::problem(level, NAME, found, next));
        } else if !key.held && level == Level::Error {
            let found = format!("key {} is missing on node {}", key.key_id, answer.node_id);
            checks.push(Check::problem(level, NAME, found, next));
        }
    }
    if answer.waiting_count > 0 {
        let found = format!("{} values still need re-encryption", answer.waiting_count);
        let next = "the leader re-encrypts them automatically; watch with tidemark key reseal";
        checks.push(Check::problem(Level::Warning, NAME, found, next));
    }
    if checks.is_empty() {
        let found = format!("{} keys, present on every node", answer.keys.len());
        checks.push(Check::ok(NAME, found));
    }
    Ok(checks)
}

async fn calendar(node: &Operator, now: UnixMs) -> Result<Vec<Check>, Failure> {
    const NAME: &str = "timetable";
    let request = node.request(GetCalendarRequest {}, None);
    let calendar = read_response(node.calendar().get_calendar(request).await)?;
    let mut checks = vec![holidays(&calendar, now)];
    let request = node.request(LintCalendarRequest::default(), None);
    let found = read_response(node.calendar().lint_calendar(request).await)?.findings;
    checks.extend(found.iter().map(|finding| {
        let level = finding.verdict().into();
        Check::problem(
            level,
            NAME,
            finding.text.clone(),
            "to change the timetable, run tidemark calendar set FILE",
        )
    }));
    if found.is_empty() {
        let next = match calendar.next_business_day.as_str() {
            "" => String::new(),
            day => format!("; the next business day is {day}"),
        };
        checks.push(Check::ok(NAME, format!("no problems{next}")));
    }
    Ok(checks)
}

/// Whether the holidays of the days ahead are known: those of a year are loaded at a time.
fn holidays(calendar: &GetCalendarResponse, now: UnixMs) -> Check {
    const NAME: &str = "holidays";
    let next = "load the holidays: tidemark calendar set --holidays FILE";
    if calendar.always_open {
        return Check::ok(NAME, "not needed: the service is always open");
    }
    let Some(last) = calendar.holidays.iter().max() else {
        return Check::problem(Level::Warning, NAME, "no holidays are loaded", next);
    };
    let year = last.get(..4).unwrap_or(last);
    let ahead = now.plus(HOLIDAYS_AHEAD_MS).to_string();
    if ahead.get(..4).is_some_and(|then| then > year) {
        let found = format!("loaded only until the end of {year}");
        return Check::problem(Level::Warning, NAME, found, next);
    }
    Check::ok(NAME, format!("loaded until the end of {year}"))
}

async fn requests(connection: &Connection, now: UnixMs) -> Result<Vec<Check>, Failure> {
    const NAME: &str = "requests";
    let node = Operator::serving(connection).await?;
    let message = ListChangeRequestsRequest {
        parent: "participants/-".to_owned(),
        state: ChangeRequestState::Open.into(),
        page_size: REQUESTS_MAX,
        page_token: String::new(),
        ..ListChangeRequestsRequest::default()
    };
    let request = node.request(message, None);
    let answer = read_response(node.change_request().list_change_requests(request).await)?;
    let more = if answer.next_page_token.is_empty() {
        ""
    } else {
        " or more"
    };
    let open = answer.change_requests.len();
    let soon: Vec<&str> = answer
        .change_requests
        .iter()
        .filter(|request| wire::unix_ms(request.expire_time.as_ref()) <= now.plus(REQUEST_SOON_MS))
        .map(|request| request.account.as_str())
        .collect();
    if soon.is_empty() {
        let found = format!("{open}{more} pending; none expires within a day");
        return Ok(vec![Check::ok(NAME, found)]);
    }
    let found = format!(
        "{} of {open}{more} pending requests expire within a day",
        soon.len()
    );
    let next = "tidemark request list; approve or reject each";
    Ok(vec![Check::problem(Level::Warning, NAME, found, next)])
}

/// Whether somebody has looked at what was taken away by one person.
async fn reviews(connection: &Connection, now: UnixMs) -> Result<Vec<Check>, Failure> {
    let node = Operator::serving(connection).await?;
    let message = ListActReviewsRequest {
        parent: "participants/-".to_owned(),
        state: ActReviewState::Waiting.into(),
        page_size: REQUESTS_MAX,
        page_token: String::new(),
    };
    let request = node.request(message, None);
    let answer = read_response(node.change_request().list_act_reviews(request).await)?;
    let made = answer.act_reviews.iter();
    let made: Vec<UnixMs> = made
        .map(|act| wire::unix_ms(act.create_time.as_ref()))
        .collect();
    Ok(vec![of_reviews(
        &made,
        !answer.next_page_token.is_empty(),
        now,
    )])
}

/// The check of the acts that wait, made at these times, the oldest first; there may be more.
fn of_reviews(made: &[UnixMs], more: bool, now: UnixMs) -> Check {
    const NAME: &str = "reviews";
    let more = if more { " or more" } else { "" };
    let waiting = made.len();
    let old = made.iter().filter(|at| at.plus(REVIEW_WAITS_MS) <= now);
    match old.count() {
        0 => Check::ok(
            NAME,
            format!("{waiting}{more} operations await review; none is older than a day"),
        ),
        old => {
            let found =
                format!("{old} of {waiting}{more} operations have awaited review for over a day");
            let next = "list them with tidemark account reviews; a second person must review each";
            Check::problem(Level::Warning, NAME, found, next)
        }
    }
}

/// Whether every node signs its audit head, and nodes with equal event counts have equal heads.
pub(super) async fn audit(found: &[NodeProbe<'_>]) -> Check {
    const NAME: &str = "audit";
    let mut heads: BTreeMap<u64, BTreeMap<String, Vec<u64>>> = BTreeMap::new();
    let mut failed = Vec::new();
    for found in found.iter().filter(|found| found.answer.is_ok()) {
        let message = GetCheckpointRequest {
            line: "main".to_owned(),
        };
        let request = found.client.request(message, None);
        match read_response(found.client.audit().get_checkpoint(request).await) {
            Ok(signed) => {
                let at = heads.entry(signed.event_count).or_default();
                at.entry(signed.hash).or_default().push(found.node.id);
            }
            Err(failure) if Check::is_beyond_grants(&failure) => {
                return Check::not_run(NAME, &failure);
            }
            Err(failure) => failed.push(format!("node {}: {}", found.node.id, failure.what)),
        }
    }
    of_heads(&heads, &failed).unwrap_or_else(|| {
        let events = heads.keys().max().copied().unwrap_or(0);
        let found = format!("{events} events; every node signed the head, and no heads conflict");
        Check::ok(NAME, found)
    })
}

fn of_heads(heads: &BTreeMap<u64, BTreeMap<String, Vec<u64>>>, failed: &[String]) -> Option<Check> {
    const NAME: &str = "audit";
    let differ = heads.iter().find(|(_, at)| at.len() > 1);
    if let Some((count, at)) = differ {
        let sides: Vec<String> = at.values().map(listed).collect();
        let found = format!(
            "audit heads differ after {count} events: nodes {}",
            sides.join(" versus nodes ")
        );
        let next = "preserve the data directories, and run tidemark audit verify --all-nodes";
        return Some(Check::problem(Level::Mismatch, NAME, found, next));
    }
    (!failed.is_empty()).then(|| {
        let found = format!("cannot get a signed audit head: {}", failed.join("; "));
        Check::problem(Level::Error, NAME, found, "check the logs of those nodes")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holidays_are_wanted_a_month_before_the_year_ends() {
        let calendar = |holidays: &[&str]| GetCalendarResponse {
            holidays: holidays.iter().map(|&day| day.to_owned()).collect(),
            ..GetCalendarResponse::default()
        };
        // 10 June 2023, 18:00 in Hong Kong; and the 10th of December.
        let (june, december) = (UnixMs(1_686_391_200_000), UnixMs(1_702_202_400_000));
        let known = calendar(&["2023-12-25", "2023-06-22"]);
        assert_eq!(holidays(&known, june).level, Level::Ok);
        assert_eq!(holidays(&known, december).level, Level::Warning);
        let further = calendar(&["2023-12-25", "2024-01-01"]);
        assert_eq!(holidays(&further, december).level, Level::Ok);
        assert_eq!(holidays(&calendar(&[]), june).level, Level::Warning);
    }

    #[test]
    fn an_act_that_waited_for_a_day_wants_its_review() {
        let now = UnixMs(10 * DAY_MS);
        let fresh = UnixMs(now.0 - DAY_MS + 1);
        assert_eq!(of_reviews(&[], false, now).level, Level::Ok);
        assert_eq!(of_reviews(&[fresh, now], false, now).level, Level::Ok);
        let old = of_reviews(&[UnixMs(now.0 - DAY_MS), fresh], true, now);
        assert_eq!(old.level, Level::Warning);
        assert!(old.found.starts_with("1 of 2 or more"), "{}", old.found);
    }

    #[test]
    fn two_heads_after_as_many_events_are_a_mismatch() {
        let head = |hash: &str, nodes: &[u64]| (hash.to_owned(), nodes.to_vec());
        let one = BTreeMap::from([head("aa", &[1, 2])]);
        let two = BTreeMap::from([head("aa", &[1]), head("bb", &[2])]);
        let later = BTreeMap::from([head("cc", &[3])]);
        let level = |heads: &_, failed: &[String]| of_heads(heads, failed).map(|check| check.level);
        let same = BTreeMap::from([(5, one), (6, later.clone())]);
        assert_eq!(level(&same, &[]), None);
        assert_eq!(level(&same, &["node 4".to_owned()]), Some(Level::Error));
        let differ = BTreeMap::from([(5, two), (6, later)]);
        assert_eq!(level(&differ, &[]), Some(Level::Mismatch));
    }
}
