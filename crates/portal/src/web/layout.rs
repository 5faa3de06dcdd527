//! The frame around every page: header, navigation, banner, notice and footer.

use askama::Template;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::assets::Assets;
use super::fields::FieldError;
use super::format::DEFAULT_ZONE;
use crate::i18n::{CommonTexts, Language};

/// The width of a page's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Width {
    /// For a single form.
    Narrow,
    /// For tables and columns.
    Wide,
}

/// The colour of a notice or a status tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tone {
    /// Plain information.
    Neutral,
    /// Success.
    Good,
    /// Needs attention.
    Warning,
    /// An error.
    Bad,
}

impl Tone {
    /// The CSS class for `.notice` and `.tag`.
    #[must_use]
    pub fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Good => "good",
            Self::Warning => "warn",
            Self::Bad => "bad",
        }
    }
}

/// A message at the top of the next page.
#[derive(Clone, Serialize, Deserialize)]
pub struct Notice {
    pub(crate) tone: Tone,
    pub(crate) text: String,
    /// The cluster's reference of an error, for support.
    pub(crate) reference: String,
    /// An activation code to show once.
    pub(crate) secret: String,
    /// The errors of single fields, which replace `text`.
    pub(crate) fields: Vec<FieldError>,
}

impl Notice {
    /// Creates a notice. The text is cut so that it fits in a cookie.
    #[must_use]
    pub fn new(tone: Tone, text: &str) -> Self {
        Self {
            tone,
            text: text.chars().take(300).collect(),
            reference: String::new(),
            secret: String::new(),
            fields: Vec::new(),
        }
    }
}

pub(super) struct HeaderUser<'a> {
    pub(super) id: &'a str,
    pub(super) name: &'a str,
    pub(super) firm: &'a str,
    pub(super) base: &'a str,
    pub(super) form_token: &'a str,
}

pub(super) struct Section {
    pub(super) url: &'static str,
    pub(super) label: &'static str,
    pub(super) current: bool,
    /// The number of items that wait for the reader.
    pub(super) waiting: u32,
}

/// `requests` is `None` for help-desk staff, who get only their own sections. An auditor gets all but
/// the help desk.
pub(super) fn console_sections(
    texts: &CommonTexts,
    page: &str,
    requests: Option<u32>,
    may_change: bool,
) -> Vec<Section> {
    let sections = [
        ("/dms/home", texts.nav_home),
        ("/dms/users", texts.nav_users),
        ("/dms/machines", texts.nav_machines),
        ("/dms/help", texts.nav_help),
        ("/dms/requests", texts.nav_requests),
        ("/dms/reviews", texts.nav_reviews),
        (super::ACCESS_REVIEW_PATH, texts.nav_access_review),
        ("/dms/readiness", texts.nav_readiness),
        ("/dms/audit", texts.nav_audit),
        ("/dms/account", texts.nav_account),
    ];
    let section = |(url, label)| Section {
        url,
        label,
        current: page.starts_with(url),
        waiting: requests.filter(|_| url == "/dms/requests").unwrap_or(0),
    };
    let is_offered = |one: &Section| match requests {
        Some(_) => may_change || one.url != "/dms/help",
        None => matches!(one.url, "/dms/help" | "/dms/account"),
    };
    sections
        .into_iter()
        .map(section)
        .filter(is_offered)
        .collect()
}

/// A whole HTML page. Render it with [`askama::Template::render`].
#[derive(Template)]
#[template(path = "layout.html")]
pub struct Layout<'a> {
    /// Shown under the brand's name.
    pub subtitle: &'a str,
    /// Where the logo leads.
    pub home: &'a str,
    /// The language switch: each other language, and the URL of this page in it.
    pub other_languages: Vec<(Language, String)>,
    /// Shows the banner of a session at the secondary centre.
    pub on_branch: bool,
    /// The support contact in the footer.
    pub support: &'a str,
    /// Loads the script that enhances forms.
    pub with_script: bool,
    /// The time zone that the footer names.
    pub(crate) zone: Option<&'a TimeZone>,
    /// Replaces the banner's text with that of a shadow drill.
    pub(super) for_drills: bool,
    pub(super) narrow: bool,
    pub(super) notice: Option<&'a Notice>,
    pub(super) user: Option<HeaderUser<'a>>,
    pub(super) sections: Vec<Section>,
    language: Language,
    c: &'static CommonTexts,
    pub(super) brand: &'a str,
    has_wordmark: bool,
    links: Vec<(&'a str, &'a str)>,
    asset_version: &'a str,
    title: &'a str,
    body: &'a str,
}

impl<'a> Layout<'a> {
    /// Frames `body`, which is inserted as HTML and must come from an escaping template.
    #[must_use]
    pub fn new(assets: &'a Assets, language: Language, title: &'a str, body: &'a str) -> Self {
        Self {
            subtitle: "",
            home: "/",
            other_languages: Vec::new(),
            on_branch: false,
            for_drills: false,
            support: "",
            with_script: true,
            zone: None,
            narrow: false,
            notice: None,
            user: None,
            sections: Vec::new(),
            language,
            c: CommonTexts::get(language),
            brand: assets.brand.name.get(language),
            has_wordmark: assets.brand.wordmark.is_some(),
            links: assets.brand.footer_links(language),
            asset_version: &assets.version,
            title,
            body,
        }
    }

    fn times_note(&self) -> Option<String> {
        Some(match self.zone?.iana_name().unwrap_or("UTC") {
            DEFAULT_ZONE => self.c.times_note.to_owned(),
            name => self.c.times_note_other(name),
        })
    }

    /// The errors of fields that the page does not show beside them.
    fn unplaced_errors(&self) -> Vec<&str> {
        let errors = self.notice.iter().flat_map(|notice| &notice.fields);
        errors
            .filter(|error| !self.body.contains(&format!("id=\"{}-error\"", error.field)))
            .map(|error| error.text.as_str())
            .collect()
    }

    /// The notice for the top of the page, unless the fields show all of it.
    fn top_notice(&self) -> Option<&Notice> {
        self.notice
            .filter(|notice| notice.fields.is_empty() || !self.unplaced_errors().is_empty())
    }

    fn has_error(&self) -> bool {
        self.notice.is_some_and(|notice| notice.tone == Tone::Bad)
    }
}
