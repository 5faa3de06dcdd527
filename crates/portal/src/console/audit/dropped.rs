//! The firm's changes and requests that a rollover, a promotion or a restore dropped.

use askama::Template;
use proto::audit::v1::{
    ChangeFate, DropOccasion, DroppedChange, ListDroppedChangesRequest, ListDroppedChangesResponse,
    RemainingStep,
};

use super::PAGE_CALLS_MAX;
use super::sentence::Description;
use crate::console::accounts::{Tag, account_url};
use crate::console::lists::{Csv, EXPORT_PAGE_ROWS, EXPORT_PAGES_MAX};
use crate::i18n::{ConsoleTexts, HoldTexts};
use crate::web::{Failure, Login, Reply, Tone, Visit, Width, format};

pub(in crate::console) const PATH: &str = "/dms/audit/dropped";

#[derive(Template)]
#[template(path = "console/dropped.html")]
struct DroppedPage<'a> {
    t: &'a ConsoleTexts,
    h: &'a HoldTexts,
    /// Each with its id, its label and whether it is shown.
    histories: Vec<(&'a str, String, bool)>,
    gap: Option<String>,
    incomplete: bool,
    rows: Vec<ChangeRow>,
    next: Option<String>,
    download: String,
}

struct ChangeRow {
    time: String,
    text: Description,
    fate: Tag,
    hint: &'static str,
    /// The page on which the reader can take the remaining step.
    account_url: Option<String>,
}

/// Says what is left to do after a repeat, if anything.
fn remaining(h: &HoldTexts, step: RemainingStep) -> Option<&'static str> {
    Some(match step {
        RemainingStep::Unspecified => return None,
        RemainingStep::Delete => h.left_delete,
        RemainingStep::SetEmail => h.left_set_email,
        RemainingStep::RegisterCard => h.left_register_card,
        RemainingStep::GrantStaffRole => h.left_grant_staff_role,
        RemainingStep::Resume => h.left_resume,
        RemainingStep::SetUp => h.left_set_up,
        RemainingStep::MakeAgain => h.left_make_again,
    })
}

impl ChangeRow {
    fn new(v: &Visit, change: &DroppedChange) -> Option<Self> {
        let (h, event) = (HoldTexts::get(v.language()), change.event.as_ref()?);
        let (fate, tone, hint) = match change.fate() {
            ChangeFate::Held => (
                ConsoleTexts::get(v.language()).held,
                Tone::Warning,
                h.held_hint,
            ),
            ChangeFate::Repeated => match remaining(h, change.remaining_step()) {
                Some(step) => (h.unfinished, Tone::Warning, step),
                None => (h.repeated, Tone::Good, h.repeated_hint),
            },
            ChangeFate::Waived => (h.waived, Tone::Bad, h.waived_hint),
            ChangeFate::Discarded | ChangeFate::Unspecified => {
                (h.discarded, Tone::Neutral, h.discarded_hint)
            }
        };
        // Only operators manage administrators' accounts.
        let is_administrator = change.account.contains("/delegatedAdmins/");
        let is_managed = !change.account.is_empty() && !is_administrator;
        let names_helper = matches!(
            change.remaining_step(),
            RemainingStep::SetUp | RemainingStep::GrantStaffRole
        );
        Some(Self {
            account_url: (is_managed && v.may_change()).then(|| account_url(&change.account)),
            time: v.time(event.time),
            text: Description::new(v.language(), event),
            fate: Tag::new(fate, tone),
            hint: if is_administrator && !names_helper {
                h.left_to_operators
            } else {
                hint
            },
        })
    }
}

pub(in crate::console) async fn list(v: Visit) -> Reply {
    let (login, h) = (v.login().await?, HoldTexts::get(v.language()));
    let request = |page_token: &str| ListDroppedChangesRequest {
        history: v.query("history").to_owned(),
        page_token: page_token.to_owned(),
        ..Default::default()
    };
    let mut found = v.call_as(&login.token, request(v.query("page"))).await?;
    for _ in 1..PAGE_CALLS_MAX {
        if !found.changes.is_empty() || found.next_page_token.is_empty() {
            break;
        }
        found = v
            .call_as(&login.token, request(&found.next_page_token))
            .await?;
    }
    let all = &found.histories;
    let shown = all
        .iter()
        .find(|one| one.history == v.query("history"))
        .or(all.first());
    let id = shown.map_or("", |one| one.history.as_str());
    let histories = all.iter().map(|one| {
        let label = format!(
            "{} · {}",
            v.time(one.time),
            crate::i18n::holds::cause(h, one.cause())
        );
        (one.history.as_str(), label, one.history == id)
    });
    let next = [("history", id), ("page", found.next_page_token.as_str())];
    let page = DroppedPage {
        t: ConsoleTexts::get(v.language()),
        h,
        histories: histories.collect(),
        gap: shown.and_then(|one| gap(&v, one)),
        incomplete: found.incomplete,
        download: format::url("/dms/audit/dropped.csv", &[("history", id)]),
        rows: found
            .changes
            .iter()
            .filter_map(|one| ChangeRow::new(&v, one))
            .collect(),
        next: (!found.next_page_token.is_empty()).then(|| format::url(PATH, &next)),
    };
    v.page(h.title, Width::Wide, &page).await
}

/// Reads all pages of a history as one. An empty `history` selects the newest.
pub(in crate::console) async fn read_all(
    v: &Visit,
    login: &Login,
    history: &str,
) -> Result<ListDroppedChangesResponse, Failure> {
    let mut request = ListDroppedChangesRequest {
        history: history.to_owned(),
        page_size: EXPORT_PAGE_ROWS,
        page_token: String::new(),
    };
    let mut changes = Vec::new();
    for _ in 0..EXPORT_PAGES_MAX {
        let mut page = v.call_as(&login.token, request.clone()).await?;
        changes.append(&mut page.changes);
        if page.next_page_token.is_empty() {
            return Ok(ListDroppedChangesResponse { changes, ..page });
        }
        request.page_token = page.next_page_token;
    }
    Err(Failure::Invalid(
        ConsoleTexts::get(v.language()).export_too_large,
    ))
}

/// The records of a restore never return, so a list that lacks some is sent too, and says so.
pub(in crate::console) async fn download(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let h = HoldTexts::get(v.language());
    let found = read_all(&v, &login, v.query("history")).await?;
    let mut csv = Csv::new(&[t.user_id, t.time, t.event, t.result, h.meaning]);
    for change in &found.changes {
        if let Some((row, event)) = ChangeRow::new(&v, change).zip(change.event.as_ref()) {
            csv.push_user(
                &event.account,
                &[&row.time, &row.text.sentence, row.fate.text, row.hint],
            );
        }
    }
    let mark = if found.incomplete { "-incomplete" } else { "" };
    Ok(csv.download(&format!("dropped-changes{mark}.csv")))
}

/// Names the period whose removals may be unknown, if there is one.
pub(in crate::console) fn gap(v: &Visit, occasion: &DropOccasion) -> Option<String> {
    let h = HoldTexts::get(v.language());
    let time = |at: Option<prost_types::Timestamp>| match at.filter(|at| at.seconds > 0) {
        Some(_) => v.time(at),
        None => h.unknown_time.to_owned(),
    };
    Some(h.gap(
        &time(Some(occasion.gap_start_time?)),
        &time(occasion.gap_end_time),
    ))
}
