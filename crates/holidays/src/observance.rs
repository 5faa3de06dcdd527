//! Separates holidays from the observances that public feeds list beside them.
//!
//! RFC 5545 has no property for this, so each publisher has its own mark. `TRANSP` alone is no
//! such mark: Google and Hong Kong's 1823 make true holidays transparent too.

use super::content::Component;

/// Google's labels for an observance, which start the description.
const OBSERVANCE_LABELS: [&str; 21] = [
    "observance",
    "observances",
    "common local observance",
    "local observance",
    "season",
    "clock change",
    "gedenktag",
    "journée d'observance",
    "célébration",
    "celebración",
    "observancia",
    "data comemorativa",
    "ricorrenza",
    "gedenkdag",
    "祭日",
    "기념일",
    "假日節慶",
    "節日",
    "节日",
    "紀念日",
    "纪念日",
];
/// Labels that mark a day off, whatever its name.
const HOLIDAY_LABELS: [&str; 10] = [
    "public holiday",
    "national holiday",
    "bank holiday",
    "federal holiday",
    "general holiday",
    "statutory holiday",
    "gesetzlicher feiertag",
    "公眾假期",
    "國定假日",
    "祝日",
];
/// Marks in an event's name, as Office Holidays and Chinese calendars write them.
const WORKING_DAY_MARKS: [&str; 10] = [
    "not a public holiday",
    "(observance)",
    "(working day)",
    "（班）",
    "(班)",
    "补班",
    "補班",
    "補行上班",
    "调休上班",
    "調整上班",
];
/// Days that Apple and Outlook list without any mark. A few are holidays in some country, so a
/// label overrides the name.
const OBSERVANCE_NAMES: [&str; 28] = [
    "valentin",
    "halloween",
    "groundhog day",
    "april fool",
    "daylight saving",
    "summer time",
    "tax day",
    "earth day",
    "mother's day",
    "mothers' day",
    "mothering sunday",
    "father's day",
    "fathers' day",
    "grandparents",
    "administrative professionals",
    "guy fawkes",
    "bonfire night",
    "black friday",
    "cyber monday",
    "muttertag",
    "情人節",
    "情人节",
    "萬聖節",
    "万圣节前夜",
    "母親節",
    "母亲节",
    "父親節",
    "父亲节",
];
/// Marks of a holiday for only some people or hours.
const PARTIAL_MARKS: [(&str, &str); 12] = [
    ("regional", "is regional"),
    ("public holiday in ", "is regional"),
    ("feiertag in ", "is regional"),
    ("government holiday", "is only for the government"),
    ("optional holiday", "is optional"),
    ("restricted holiday", "is optional"),
    ("half day", "is a half day"),
    ("half-day", "is a half day"),
    ("afternoon", "is a half day"),
    ("early clos", "is a half day"),
    ("半日", "is a half day"),
    ("半天", "is a half day"),
];

/// The meaning of an event for the service.
pub(super) enum EventKind {
    Holiday,
    /// A holiday, with the reason to check it.
    Doubtful(&'static str),
    /// No holiday, with the kind of day that its mark makes it.
    Marked(&'static str),
    /// An observance that only its name gives away.
    Unmarked,
}

/// The marks that a calendar uses, where their absence from an event has a meaning.
pub(super) struct FeedMarks {
    /// Apple's Chinese calendar marks each day off with `X-APPLE-SPECIAL-DAY`.
    marks_days_off: bool,
    /// Thunderbird's calendars make national holidays opaque, and all other days transparent.
    marks_opaque: bool,
}

impl FeedMarks {
    pub(super) fn new(calendar: &Component) -> Self {
        let mut events = calendar.children.iter();
        let is_national =
            |it: &Component| it.has("CATEGORIES", "Holidays") && it.has("TRANSP", "OPAQUE");
        Self {
            marks_days_off: events.clone().any(is_day_off),
            marks_opaque: calendar.text("PRODID").contains("Mozilla") && events.any(is_national),
        }
    }

    pub(super) fn classify(&self, event: &Component) -> EventKind {
        let name = plain(&event.text("SUMMARY"));
        let description = plain(&event.text("DESCRIPTION"));
        let first_line = description.lines().next().unwrap_or_default();
        let categories: Vec<String> = event
            .all("CATEGORIES")
            .map(|it| plain(&it.text()))
            .collect();
        let is_described = |labels: &[&str]| {
            labels
                .iter()
                .any(|label| starts_with_label(first_line, label))
        };
        let is_in_category = |labels: &[&str]| {
            let mut categories = categories.iter().flat_map(|list| list.split(','));
            categories.any(|category| labels.contains(&category.trim()))
        };
        let is_observance =
            is_described(&OBSERVANCE_LABELS) || is_in_category(&["observance", "observances"]);
        let is_holiday = is_described(&HOLIDAY_LABELS)
            || is_day_off(event)
            || (is_in_category(&HOLIDAY_LABELS) && !is_observance);
        // In every language, Google adds a line on hiding observances: "Google … > Holidays in …".
        let mut further_lines = description.lines().skip(1);
        let has_hint = further_lines.any(|line| {
            line.contains("google") && line.contains(['>', '＞']) && !line.contains("http")
        });
        if event.has("X-APPLE-SPECIAL-DAY", "ALTERNATE-WORKDAY")
            || WORKING_DAY_MARKS.iter().any(|mark| name.contains(*mark))
            || starts_with_label(first_line, "not a public holiday")
        {
            return EventKind::Marked("a working day");
        }
        if !is_holiday {
            if is_observance || has_hint || self.marks_days_off {
                return EventKind::Marked("an observance");
            }
            if self.marks_opaque && event.has("TRANSP", "TRANSPARENT") {
                return EventKind::Marked("an observance or a regional holiday");
            }
            if !self.marks_opaque && is_observance_name(&name) {
                return EventKind::Unmarked;
            }
        }
        // Only a short first line is a label. A long one is prose.
        let label = Some(first_line).filter(|line| line.len() < 40 || line.starts_with("public"));
        let tentative = event.has("STATUS", "TENTATIVE").then_some("is tentative");
        let eve = (!is_holiday && name.ends_with(" eve")).then_some("may be a working day");
        let doubt = partial(&name)
            .or(label.and_then(partial))
            .or(tentative)
            .or(eve);
        doubt.map_or(EventKind::Holiday, EventKind::Doubtful)
    }
}

/// The reason to doubt that a day of this name closes the service for the whole day.
pub(super) fn doubt_in_name(name: &str) -> Option<&'static str> {
    let name = plain(name);
    let is_marked = WORKING_DAY_MARKS.iter().any(|mark| name.contains(*mark));
    if is_marked || is_observance_name(&name) {
        return Some("looks like an observance");
    }
    partial(&name)
}

fn plain(text: &str) -> String {
    text.trim().to_lowercase().replace('’', "'")
}

fn is_day_off(event: &Component) -> bool {
    event.has("X-APPLE-SPECIAL-DAY", "WORK-HOLIDAY")
}

fn is_observance_name(name: &str) -> bool {
    OBSERVANCE_NAMES.iter().any(|known| name.contains(*known))
}

fn partial(text: &str) -> Option<&'static str> {
    let found = PARTIAL_MARKS.iter().find(|(mark, _)| text.contains(*mark));
    found.map(|(_, doubt)| *doubt)
}

/// Whether the text is the label, alone or before a region or punctuation. `Observance of
/// Christmas Day` describes a true holiday.
fn starts_with_label(text: &str, label: &str) -> bool {
    text.trim().strip_prefix(label).is_some_and(|rest| {
        let rest = rest.trim_start();
        rest.is_empty()
            || rest.starts_with("in ")
            || rest.starts_with(['.', ',', ':', ';', '-', '(', '（'])
    })
}
