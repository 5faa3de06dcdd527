//! The firm's 2FA readiness: a chart that links to the people, reminders, and CSV downloads.

use askama::Template;
use proto::account::v1::Stage;
use proto::admin::v1::{AccountFilter, GetReadinessReportRequest, SendRemindersRequest};

use super::accounts::{Tag, stage};
use super::authenticators::{has_passkey, offers_passkeys};
use super::lists::{Csv, for_each_user, last_cells, last_headings};
use crate::i18n::{ConsoleTexts, ListTexts};
use crate::web::{Failure, Notice, Reply, Tone, Visit, Width};

const PATH: &str = "/dms/readiness";
/// Pages of 256 reminders in one submission: more than the cluster's mail queue takes.
const REMINDER_PAGES_MAX: usize = 200;

#[derive(Template)]
#[template(path = "console/readiness.html")]
struct ReadinessPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    percent: u64,
    segments: [Segment; 3],
    suspended: String,
    /// The label of the button that sends reminders, or the reason why there is none.
    remind: Result<String, &'a str>,
    has_missing_addresses: bool,
    /// A label, the user list's filter and a count. Empty if the institution has no passkeys.
    passkeys: Vec<(&'a str, &'a str, String)>,
    phishable_administrators: String,
}

/// One part of the stacked bar. Positions are percentages.
struct Segment {
    tag: Tag,
    count: String,
    /// The user list's filter that shows these people.
    stage: &'static str,
    x: String,
    width: String,
}

pub(super) async fn show(v: Visit) -> Reply {
    let login = v.login().await?;
    let (t, l) = (
        ConsoleTexts::get(v.language()),
        ListTexts::get(v.language()),
    );
    let parent = login.participant();
    let report = v
        .call_as(&login.token, GetReadinessReportRequest { parent })
        .await?;
    let firm = report.participants.into_iter().next().unwrap_or_default();

    let total = firm.account_count.max(1);
    let mut x = 0.0;
    let segments = [
        (t.stage_done, Tone::Good, "done", firm.initiated_count),
        (t.stage_ready, Tone::Warning, "ready", firm.ready_count),
        (
            t.stage_no_email,
            Tone::Bad,
            "no-email",
            firm.without_email_count,
        ),
    ]
    .map(|(text, tone, stage, count)| {
        let (start, width) = (x, 100.0 * f64::from(count) / f64::from(total));
        x += width;
        Segment {
            tag: Tag::new(text, tone),
            count: l.language.number(count),
            stage,
            x: format!("{start:.2}"),
            width: format!("{width:.2}"),
        }
    });
    let mut passkeys = Vec::new();
    if firm.passkey_count > 0 || offers_passkeys(&v).await {
        let without = firm.account_count.saturating_sub(firm.passkey_count);
        passkeys.push((l.with_passkey, "yes", l.language.number(firm.passkey_count)));
        passkeys.push((l.without_passkey, "no", l.language.number(without)));
    }
    let page = ReadinessPage {
        v: &v,
        t,
        l,
        // Rounded down, so that 100 % means everybody.
        percent: 100 * u64::from(firm.initiated_count) / u64::from(total),
        segments,
        suspended: l.language.number(firm.suspended_count),
        remind: match firm.remindable_count {
            _ if firm.ready_count == 0 => Err(l.remind_nobody),
            _ if login.on_branch => Err(l.remind_on_branch),
            0 => Err(l.remind_tomorrow),
            count => Ok(l.remind_people(&l.language.number(count))),
        },
        has_missing_addresses: firm.without_email_count > 0,
        passkeys,
        phishable_administrators: l.language.number(firm.phishable_administrator_count),
    };
    v.page(v.common().nav_readiness, Width::Wide, &page).await
}

/// Reminds everybody who is due. The cluster skips people who were reminded today, so submitting
/// again completes an interrupted run.
pub(super) async fn remind(v: Visit) -> Reply {
    let (login, l) = (v.login().await?, ListTexts::get(v.language()));
    if login.on_branch {
        return Err(Failure::Invalid(l.remind_on_branch));
    }
    let mut request = SendRemindersRequest {
        parent: login.participant(),
        ..Default::default()
    };
    let mut count = 0;
    for _ in 0..REMINDER_PAGES_MAX {
        let page = match v.call_as(&login.token, request.clone()).await {
            Ok(page) => page,
            Err(failure) if count == 0 => return Err(failure),
            Err(failure) => {
                failure.log();
                break;
            }
        };
        count += page.reminded_count;
        if page.next_page_token.is_empty() {
            let text = match count {
                0 => l.remind_tomorrow.to_owned(),
                _ => l.reminded_people(&l.language.number(count)),
            };
            return Ok(v.done(PATH, &text));
        }
        request.page_token = page.next_page_token;
    }
    let text = l.reminded_partly(&l.language.number(count));
    Ok(v.redirect_with(PATH, Notice::new(Tone::Warning, &text)))
}

pub(super) async fn download(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let headings = [
        t.user_id,
        t.name,
        t.email,
        t.status,
        t.stage,
        t.last_login,
        t.passkey,
    ];
    let mut csv = Csv::new(&[&headings[..], &last_headings(t)].concat());
    for_each_user(&v, &login, AccountFilter::default(), |account| {
        let last_login = account.last_login_time.map(|at| v.time(Some(at)));
        let cells: [&str; 6] = [
            &account.title,
            &account.email,
            Tag::status(t, account.status()).text,
            stage(t, account.stage()),
            &last_login.unwrap_or_default(),
            if has_passkey(account) {
                t.registered
            } else {
                t.none
            },
        ];
        csv.push_user(
            &account.user_id,
            &[&cells[..], &last_cells(account)].concat(),
        );
    })
    .await?;
    Ok(csv.download("2fa-readiness.csv"))
}

/// The upload finds its columns by these headings, so they are not translated.
pub(super) const MISSING_COLUMNS: [&str; 6] = [
    "id",
    "name",
    "email",
    "login_name",
    "second_login_name",
    "leaving_date",
];

/// The users without an address, as a file to fill in and upload.
pub(super) async fn download_missing(v: Visit) -> Reply {
    let login = v.login().await?;
    let filter = AccountFilter {
        stage: Stage::SmartcardOnly.into(),
        ..Default::default()
    };
    let mut csv = Csv::new(&MISSING_COLUMNS);
    for_each_user(&v, &login, filter, |account| {
        let cells = [account.title.as_str(), ""];
        csv.push_user(
            &account.user_id,
            &[&cells[..], &last_cells(account)].concat(),
        );
    })
    .await?;
    Ok(csv.download("missing-email.csv"))
}
