//! Help links for landing pages, each with a release date (R7). They are part of the timetable
//! file:
//!
//! ```toml
//! [[link]]
//! id = "guide"
//! text = "Two-factor authentication: registration guide"
//! text_zh_hant = "雙重身份驗證登記指引"       # default: the English text
//! url = "https://www.example.com/guide"
//! from = "2023-06-02"                    # inclusive, in the calendar's time zone
//! portals = ["CCMS", "DMS"]              # default: both
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::Day;
use super::timetable::{FieldReader, Presence, Problem, display_text};
use crate::UnixMs;
use crate::auth::portal::Portal;
use crate::primitives::id::LinkId;

/// Maximum links in a timetable. All must fit in one response.
pub const LINKS_MAX: usize = 32;

/// Maximum length of a link's URL, in bytes.
pub const URL_BYTES_MAX: usize = 512;

const SCHEME: &str = "https://";

/// The error for an invalid link URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "must be an address such as https://www.example.com/guide, in ASCII, of at most {URL_BYTES_MAX} bytes"
)]
pub struct InvalidUrl;

/// An `https` URL that is safe inside an HTML attribute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Arc<str>", into = "Arc<str>")]
pub struct Url(Arc<str>);

impl Url {
    /// Returns the URL as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Url {
    type Err = InvalidUrl;

    fn from_str(text: &str) -> Result<Self, InvalidUrl> {
        let rest = text.strip_prefix(SCHEME).ok_or(InvalidUrl)?;
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (host, port) = match authority.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (authority, None),
        };
        let label = |label: &str| {
            let plain = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
            !label.is_empty() && label.bytes().all(plain)
        };
        let is_safe =
            |b: u8| b.is_ascii_graphic() && !matches!(b, b'"' | b'\'' | b'<' | b'>' | b'\\' | b'`');
        if text.len() <= URL_BYTES_MAX
            && text.bytes().all(is_safe)
            && host.split('.').all(label)
            && port.is_none_or(|port| port.parse::<u16>().is_ok())
        {
            Ok(Self(Arc::from(text)))
        } else {
            Err(InvalidUrl)
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<Arc<str>> for Url {
    type Error = InvalidUrl;
    fn try_from(text: Arc<str>) -> Result<Self, InvalidUrl> {
        text.parse()
    }
}

impl From<Url> for Arc<str> {
    fn from(url: Url) -> Self {
        url.0
    }
}

/// A help link on the landing pages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// The link's id in the timetable.
    pub id: LinkId,
    /// The link text in English, which is the authoritative version (R12).
    pub text: String,
    /// The link text in Traditional Chinese, if any.
    #[serde(default)]
    pub text_zh_hant: Option<String>,
    /// The address that the link points to.
    pub url: Url,
    /// The first day on which the link is shown, from local midnight (R14).
    pub from: Day,
    /// The portals whose landing pages show the link.
    pub portals: BTreeSet<Portal>,
}

impl Link {
    /// Whether the link may be shown at `now` (R7).
    #[must_use]
    pub fn is_released(&self, now: UnixMs, zone: &super::Zone) -> bool {
        zone.start_of(self.from).is_some_and(|start| start <= now)
    }
}

/// Parses one `[[link]]` table. Returns `None` and adds to `problems` if it is invalid.
pub(super) fn read(at: String, table: &Table, problems: &mut Vec<Problem>) -> Option<Link> {
    let mut fields = FieldReader::new(at, table, problems);
    let id = fields.parsed("id", Presence::Required);
    let text = display_text(&mut fields, "text", Presence::Required);
    let text_zh_hant = display_text(&mut fields, "text_zh_hant", Presence::Optional);
    let url = fields.parsed("url", Presence::Required);
    let from = fields.parsed("from", Presence::Required);
    let portals = portals(&mut fields);
    if !fields.finish() {
        return None;
    }
    Some(Link {
        id: id?,
        text: text?,
        text_zh_hant,
        url: url?,
        from: from?,
        portals,
    })
}

fn portals(fields: &mut FieldReader<'_, '_>) -> BTreeSet<Portal> {
    let both = BTreeSet::from([Portal::Ccms, Portal::Dms]);
    let Some(value) = fields.value("portals", Presence::Optional) else {
        return both;
    };
    let listed = value.as_array().map(Vec::as_slice).unwrap_or_default();
    let named: Option<BTreeSet<Portal>> = listed
        .iter()
        .map(|name| {
            let named = |portal: &Portal| name.as_str() == Some(&portal.to_string());
            both.iter().copied().find(named)
        })
        .collect();
    let named = named.unwrap_or_default();
    if named.is_empty() {
        fields.report("portals", "must list \"CCMS\", \"DMS\" or both");
    }
    named
}

/// Converts the link to its `[[link]]` table.
pub(super) fn to_toml(link: &Link) -> Value {
    let mut table = Table::new();
    let mut set = |name: &str, text: String| table.insert(name.to_owned(), Value::String(text));
    set("id", link.id.to_string());
    set("text", link.text.clone());
    if let Some(text) = &link.text_zh_hant {
        set("text_zh_hant", text.clone());
    }
    set("url", link.url.to_string());
    set("from", link.from.to_string());
    let portals = link
        .portals
        .iter()
        .map(|portal| Value::from(portal.to_string()));
    table.insert("portals".to_owned(), portals.collect::<Vec<_>>().into());
    Value::Table(table)
}
