//! Splits an iCalendar file into properties and components (RFC 5545 §3.1 and §3.4).
//!
//! No library fits: `calcard` skips damaged lines, `icalendar` refuses joined files, and neither
//! keeps the line numbers that each note and refusal needs.

use super::{problem_at, shortened};
use domain::schedule::calendar::Problem;

/// Most components inside each other. An alarm in an event has a depth of three.
const DEPTH_MAX: usize = 8;
/// The properties of an event in RFC 5545 and RFC 7986.
const EVENT_PROPERTIES: &str = "ATTACH ATTENDEE CATEGORIES CLASS COLOR COMMENT CONFERENCE CONTACT \
    CREATED DESCRIPTION DTEND DTSTAMP DTSTART DURATION EXDATE GEO IMAGE LAST-MODIFIED LOCATION \
    ORGANIZER PRIORITY RDATE RECURRENCE-ID RELATED-TO REQUEST-STATUS RESOURCES RRULE SEQUENCE \
    STATUS SUMMARY TRANSP UID URL";

/// One content line.
pub(super) struct Property {
    /// In upper case.
    pub(super) name: String,
    /// The names are in upper case, and the values have no quotes.
    parameters: Vec<(String, String)>,
    pub(super) value: String,
}

/// The lines from a `BEGIN` to its `END`.
pub(super) struct Component {
    /// In upper case.
    pub(super) name: String,
    pub(super) line: usize,
    properties: Vec<Property>,
    pub(super) children: Vec<Component>,
}

/// Moves each fold that splits a UTF-8 character behind that character, as RFC 5545 §3.1 requires
/// of readers. Valid UTF-8 is returned unchanged.
#[must_use]
pub fn join_split_characters(bytes: &[u8]) -> Vec<u8> {
    let mut joined = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while !rest.is_empty() {
        let fold_length = match rest {
            [b'\r', b'\n', b' ' | b'\t', ..] => 3,
            [b'\n', b' ' | b'\t', ..] => 2,
            _ => 0,
        };
        let (fold, after) = rest.split_at(fold_length);
        let count = match fold_length {
            0 => 1,
            _ => after.iter().take_while(|byte| **byte >> 6 == 0b10).count(),
        };
        let (moved, after) = after.split_at(count);
        joined.extend_from_slice(moved);
        joined.extend_from_slice(fold);
        rest = after;
    }
    joined
}

pub(super) fn is_icalendar(text: &str) -> bool {
    let start = text.trim_start().get(.."BEGIN:".len());
    start.is_some_and(|start| start.eq_ignore_ascii_case("BEGIN:"))
}

/// Returns the file's calendars, or the first fault in its structure.
pub(super) fn parse(text: &str) -> Result<Vec<Component>, Problem> {
    let mut calendars = Vec::new();
    let mut open: Vec<Component> = Vec::new();
    for (line, text) in unfold(text) {
        let refuse = |fault: &str| problem_at(line, format!("\"{}\" {fault}", shortened(&text)));
        let property = Property::parse(&text);
        let property = property
            .ok_or_else(|| refuse("is not a line such as NAME:value; the file is damaged"))?;
        let name = property.value.to_ascii_uppercase();
        if property.name == "BEGIN" {
            let is_in_place = match name.as_str() {
                "VCALENDAR" => open.is_empty(),
                "VEVENT" => open.len() == 1,
                _ => (1..DEPTH_MAX).contains(&open.len()),
            };
            if !is_in_place {
                return Err(refuse(
                    "is out of place: a BEGIN or END before it is missing",
                ));
            }
            open.push(Component {
                name,
                line,
                properties: Vec::new(),
                children: Vec::new(),
            });
        } else if property.name == "END" {
            let ended = open.pop().filter(|component| component.name == name);
            let ended = ended.ok_or_else(|| refuse("does not match the last BEGIN"))?;
            match open.last_mut() {
                Some(parent) => parent.children.push(ended),
                None => calendars.push(ended),
            }
        } else if property.name == "DTSTART" && open.len() == 1 {
            return Err(refuse("is outside an event: BEGIN:VEVENT is missing"));
        } else {
            let component = open.last_mut();
            let component = component.ok_or_else(|| refuse("is after END:VCALENDAR"))?;
            component.properties.push(property);
        }
    }
    if !open.is_empty() {
        let what = "it ends before END:VCALENDAR; download it again";
        return Err(Problem::new("the file".to_owned(), what.to_owned()));
    }
    Ok(calendars)
}

/// Joins continuation lines, and numbers each result by its first line.
fn unfold(text: &str) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        match (line.strip_prefix([' ', '\t']), lines.last_mut()) {
            (Some(rest), Some((_, last))) => last.push_str(rest),
            _ if line.trim().is_empty() => {}
            _ => lines.push((number, line.to_owned())),
        }
    }
    lines
}

impl Property {
    fn parse(line: &str) -> Option<Self> {
        // The name and the parameters. A quoted value can hold both delimiters.
        let mut fields = vec![String::new()];
        let mut is_quoted = false;
        let mut characters = line.chars();
        loop {
            match characters.next()? {
                '"' => is_quoted = !is_quoted,
                ':' if !is_quoted => break,
                ';' if !is_quoted => fields.push(String::new()),
                other => fields.last_mut()?.push(other),
            }
        }
        let (name, parameters) = fields.split_first()?;
        let name = name.trim().to_ascii_uppercase();
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        let parameters = parameters.iter().map(|field| {
            let (name, value) = field.split_once('=').unwrap_or((field.as_str(), ""));
            (name.trim().to_ascii_uppercase(), value.to_owned())
        });
        (!name.is_empty() && name.chars().all(is_name)).then(|| Self {
            name,
            parameters: parameters.collect(),
            value: characters.as_str().trim().to_owned(),
        })
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.parameters.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    /// The value without its escapes (§3.3.11).
    pub(super) fn text(&self) -> String {
        let mut text = String::with_capacity(self.value.len());
        let mut characters = self.value.chars();
        while let Some(character) = characters.next() {
            text.push(match character {
                '\\' => match characters.next() {
                    Some('n' | 'N') => '\n',
                    escaped => escaped.unwrap_or('\\'),
                },
                plain => plain,
            });
        }
        text
    }
}

impl Component {
    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &Property> {
        let properties = self.properties.iter();
        properties.filter(move |property| property.name == name)
    }

    /// The names of the properties that no standard gives an event. They may be misspelt.
    pub(super) fn unknown_names(&self) -> impl Iterator<Item = &str> {
        let names = self.properties.iter().map(|it| it.name.as_str());
        names.filter(|name| {
            !name.starts_with("X-") && !EVENT_PROPERTIES.split(' ').any(|known| known == *name)
        })
    }

    /// A property that may occur once. A second one would otherwise be dropped.
    pub(super) fn single(&self, name: &'static str) -> Result<Option<&Property>, String> {
        let mut all = self.all(name);
        match (all.next(), all.next()) {
            (first, None) => Ok(first),
            (_, Some(_)) => Err(format!("the event has more than one {name}")),
        }
    }

    /// The text of a property, or an empty one.
    pub(super) fn text(&self, name: &'static str) -> String {
        let first = self.all(name).next();
        first.map(Property::text).unwrap_or_default()
    }

    /// Whether a property has this value, in any case.
    pub(super) fn has(&self, name: &'static str, value: &str) -> bool {
        let mut all = self.all(name);
        all.any(|property| property.value.eq_ignore_ascii_case(value))
    }
}
