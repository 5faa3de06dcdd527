//! The firm's 2FA readiness: a chart, the accounts that are blocked, and a CSV download.

use askama::Template;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use proto::account::v1::{Account, AccountClass};
use proto::admin::v1::{
    GetReadinessReportRequest, ListAccountsRequest, ListUnreadyAccountsRequest, UnreadyReason,
};

use super::accounts::{Tag, stage, user_url};
use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Reply, Tone, Visit, Width, format};

/// Pages of 500 accounts in one download.
const EXPORT_PAGES_MAX: usize = 100;

#[derive(Template)]
#[template(path = "console/readiness.html")]
struct ReadinessPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    percent: u64,
    segments: Vec<Segment>,
    rows: Vec<BlockedRow<'a>>,
    next: Option<String>,
}

/// One part of the stacked bar. Positions are percentages.
struct Segment {
    tag: Tag,
    count: u32,
    x: String,
    width: String,
}

struct BlockedRow<'a> {
    account: &'a Account,
    /// Administrators have no page here: operators look after them.
    url: Option<String>,
    reason: &'a str,
}

pub(super) async fn show(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let parent = login.participant();
    let report = v
        .call_as(&login.token, GetReadinessReportRequest { parent })
        .await?;
    let firm = report.participants.into_iter().next().unwrap_or_default();
    let request = ListUnreadyAccountsRequest {
        parent: login.participant(),
        page_token: v.query("page").to_owned(),
        ..Default::default()
    };
    let blocked = v.call_as(&login.token, request).await?;

    let total = firm.account_count.max(1);
    let mut x = 0.0;
    let segments = [
        (t.stage_done, Tone::Good, firm.initiated_count),
        (t.stage_ready, Tone::Warning, firm.ready_count),
        (t.stage_no_email, Tone::Bad, firm.without_email_count),
    ]
    .map(|(text, tone, count)| {
        let (start, width) = (x, 100.0 * f64::from(count) / f64::from(total));
        x += width;
        Segment {
            tag: Tag::new(text, tone),
            count,
            x: format!("{start:.2}"),
            width: format!("{width:.2}"),
        }
    });
    let rows = blocked.accounts.iter().filter_map(|entry| {
        let account = entry.account.as_ref()?;
        let is_user = account.account_class() == AccountClass::User;
        Some(BlockedRow {
            account,
            url: is_user.then(|| user_url(&account.user_id)),
            reason: match entry.reason() {
                UnreadyReason::NoEmail => t.stage_no_email,
                UnreadyReason::Shut => t.shut,
                UnreadyReason::Unspecified => format::NONE,
            },
        })
    });
    let next = &blocked.next_page_token;
    let page = ReadinessPage {
        v: &v,
        t,
        // Rounded down, so that 100 % means everybody.
        percent: 100 * u64::from(firm.initiated_count) / u64::from(total),
        segments: segments.into(),
        rows: rows.collect(),
        next: (!next.is_empty()).then(|| format::url("/dms/readiness", &[("page", next)])),
    };
    v.page(v.common().nav_readiness, Width::Wide, &page).await
}

pub(super) async fn download(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    // Excel reads the file as UTF-8 only with a byte order mark.
    let mut csv = String::from('\u{feff}');
    csv += &csv_row(&[t.user_id, t.name, t.email, t.status, t.stage, t.last_login]);
    let mut request = ListAccountsRequest {
        parent: login.participant(),
        page_size: 500,
        ..Default::default()
    };
    for _ in 0..EXPORT_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        for account in &page.accounts {
            let last_login = account.last_login_time.map(|at| v.time(Some(at)));
            csv += &csv_row(&[
                &account.user_id,
                &account.title,
                &account.email,
                Tag::status(t, account.status()).text,
                stage(t, account.stage()),
                &last_login.unwrap_or_default(),
            ]);
        }
        if page.next_page_token.is_empty() {
            let headers = [
                (CONTENT_TYPE, "text/csv; charset=utf-8"),
                (
                    CONTENT_DISPOSITION,
                    "attachment; filename=\"2fa-readiness.csv\"",
                ),
            ];
            return Ok((headers, csv).into_response());
        }
        request.page_token = page.next_page_token;
    }
    Err(Failure::Invalid(t.export_too_large))
}

/// Quotes every cell, and keeps spreadsheets from running a cell as a formula.
fn csv_row(cells: &[&str]) -> String {
    let quoted = cells.iter().map(|cell| {
        let formula = cell
            .trim_start()
            .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
        let guard = if formula { "'" } else { "" };
        format!("\"{guard}{}\"", cell.replace('"', "\"\""))
    });
    quoted.collect::<Vec<_>>().join(",") + "\r\n"
}

#[cfg(test)]
mod tests {
    #[test]
    fn cells_stay_text() {
        let row = super::csv_row(&["=1+1", "a,\"b\"", "陳"]);
        assert_eq!(row, "\"'=1+1\",\"a,\"\"b\"\"\",\"陳\"\r\n");
    }
}
