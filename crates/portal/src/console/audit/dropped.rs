//! The firm's changes and requests that a rollover, a promotion or a restore dropped.

use askama::Template;
use proto::audit::v1::{ChangeFate, DropOccasion, DroppedChange, ListDroppedChangesRequest};

use super::PAGE_CALLS_MAX;
use super::sentence::Description;
use crate::console::accounts::Tag;
use crate::i18n::{ConsoleTexts, HoldTexts};
use crate::web::{Reply, Tone, Visit, Width, format};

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
}

struct ChangeRow {
    time: String,
    text: Description,
    fate: Tag,
    hint: &'static str,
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
            ChangeFate::Repeated => (h.repeated, Tone::Good, h.repeated_hint),
            ChangeFate::Waived => (h.waived, Tone::Bad, h.waived_hint),
            ChangeFate::Discarded | ChangeFate::Unspecified => {
                (h.discarded, Tone::Neutral, h.discarded_hint)
            }
        };
        Some(Self {
            time: v.time(event.time),
            text: Description::new(v.language(), event),
            fate: Tag::new(fate, tone),
            hint,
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
        rows: found
            .changes
            .iter()
            .filter_map(|one| ChangeRow::new(&v, one))
            .collect(),
        next: (!found.next_page_token.is_empty()).then(|| format::url(PATH, &next)),
    };
    v.page(h.title, Width::Wide, &page).await
}

/// Names the period whose removals may be unknown, if there is one.
fn gap(v: &Visit, occasion: &DropOccasion) -> Option<String> {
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
