//! The firm's audit records.

use askama::Template;
use jiff::ToSpan as _;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use proto::audit::v1::{AuditEvent, AuditFilter, ListAuditEventsRequest};

use super::accounts::Tag;
use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Reply, Tone, Visit, Width, format};

const DEFAULT_DAYS: i32 = 7;
/// A page of the API may be empty and still have a successor. At most this many are skipped.
const EMPTY_PAGES_MAX: usize = 10;

#[derive(Template)]
#[template(path = "console/audit.html")]
struct AuditPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    from: &'a str,
    /// The line that is shown, and the lines to choose from with their labels.
    line: &'a str,
    lines: Vec<(&'a str, &'a str)>,
    rows: Vec<AuditRow<'a>>,
    incomplete: bool,
    next: Option<String>,
}

struct AuditRow<'a> {
    event: &'a AuditEvent,
    time: String,
    by: &'a str,
    result: Tag,
}

pub(super) async fn list(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let cluster = &v.config().cluster;
    // What is done during a session at the secondary is recorded on that session's branch.
    let info = cluster.info().await.filter(|_| login.on_branch);
    let branch = info.as_ref().and_then(|info| info.session.as_ref());
    let mut lines =
        Vec::from_iter(branch.map(|open| (open.session.as_str(), open.session.as_str())));
    lines.push(("main", t.main_line));
    let chosen = lines.iter().find(|(id, _)| *id == v.query("line"));
    let line = chosen.or(lines.first()).map_or("main", |(id, _)| id);

    let from = match v.query("from") {
        "" => default_start(v.zone(), cluster.request_ids().now_ms()),
        date => date.to_owned(),
    };
    let bad_date = || Failure::Invalid(t.bad_date);
    let until = Some(v.query("until")).filter(|date| !date.is_empty());
    let mut request = ListAuditEventsRequest {
        line: line.to_owned(),
        page_token: v.query("page").to_owned(),
        filter: Some(AuditFilter {
            account: v.query("user").trim().to_uppercase(),
            from_time: Some(midnight(v.zone(), &from, 0).ok_or_else(bad_date)?),
            until_time: until
                .map(|date| midnight(v.zone(), date, 1).ok_or_else(bad_date))
                .transpose()?,
            ..Default::default()
        }),
        ..Default::default()
    };
    let (mut events, mut incomplete) = (Vec::new(), false);
    for _ in 0..EMPTY_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        incomplete |= page
            .coverage
            .is_some_and(|coverage| !coverage.gaps.is_empty());
        (events, request.page_token) = (page.events, page.next_page_token);
        if !events.is_empty() || request.page_token.is_empty() {
            break;
        }
    }
    let rows = events.iter().map(|event| AuditRow {
        event,
        time: format::time_as("%Y-%m-%d %H:%M:%S", v.zone(), event.time),
        by: format::actor(if event.by.is_empty() {
            &event.actor
        } else {
            &event.by
        }),
        result: match event.verdict.as_str() {
            "Done" => Tag::new(t.succeeded, Tone::Good),
            _ => Tag::new(t.failed, Tone::Bad),
        },
    });
    let next = [
        ("user", v.query("user")),
        ("from", &from),
        ("until", v.query("until")),
        ("line", line),
        ("page", &request.page_token),
    ];
    let page = AuditPage {
        v: &v,
        t,
        from: &from,
        line,
        lines: lines.clone(),
        rows: rows.collect(),
        incomplete,
        next: (!request.page_token.is_empty()).then(|| format::url("/dms/audit", &next)),
    };
    v.page(v.common().nav_audit, Width::Wide, &page).await
}

/// The date a week before the cluster's today.
fn default_start(zone: &TimeZone, now_ms: u64) -> String {
    let now = i64::try_from(now_ms).ok();
    let now = now.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let today = now.unwrap_or_default().to_zoned(zone.clone()).date();
    today.saturating_sub(DEFAULT_DAYS.days()).to_string()
}

/// The start of the day `days_later` after a date.
fn midnight(zone: &TimeZone, date: &str, days_later: i32) -> Option<prost_types::Timestamp> {
    let date = date
        .trim()
        .parse::<Date>()
        .ok()?
        .checked_add(days_later.days())
        .ok()?;
    let seconds = date.to_zoned(zone.clone()).ok()?.timestamp().as_second();
    Some(prost_types::Timestamp {
        seconds: seconds.max(0),
        nanos: 0,
    })
}
