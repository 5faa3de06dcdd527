//! Rows of sessions and discarded changes, shared by `session` commands and drill reports, and
//! their escaping for Markdown.

use domain::primitives::text::is_misleading;
use proto::operator::v1::{Answer, Evidence, SessionEntry};
use serde::{Deserialize, Serialize};

use crate::render::wire;

/// A session of the timetable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SessionRow {
    /// Its id.
    pub session: String,
    /// The centre that serves it.
    pub centre: String,
    /// The centre's role.
    pub role: String,
    /// When it opens, local.
    pub opens: String,
    /// When it closes, local.
    pub closes: String,
    /// The circular that announced it (R57).
    pub source: String,
    /// Its stage.
    pub stage: String,
}

/// A change that the rollover discarded. It holds no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// What was done.
    pub kind: String,
    /// The account.
    pub account: String,
    /// When, local.
    pub at: String,
    /// By whom.
    pub by: String,
}

/// An item of the must-repeat list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answered {
    /// Its name.
    pub item: String,
    /// The change.
    pub change: Change,
    /// `repeated`, `waived` or `unanswered`.
    pub answer: String,
    /// Why, if it was waived.
    pub reason: String,
}

/// A listed session as a row of the report.
pub(crate) fn session_row(entry: &SessionEntry) -> Option<SessionRow> {
    let session = entry.session.as_ref()?;
    Some(SessionRow {
        session: session.session.clone(),
        centre: session.centre.clone(),
        role: wire::centre_role(session.centre_role).to_owned(),
        opens: wire::local(session.open_time.as_ref()),
        closes: wire::local(session.close_time.as_ref()),
        source: session.source.clone(),
        stage: wire::stage(session.stage).to_owned(),
    })
}

/// A change as the report shows it.
pub(crate) fn change(change: &proto::operator::v1::Change) -> Change {
    Change {
        kind: change.kind.clone(),
        account: change.account.clone(),
        at: wire::local(change.time.as_ref()),
        by: change.actor.clone(),
    }
}

/// The must-repeat list with its answers.
pub(crate) fn answered(evidence: &Evidence) -> Vec<Answered> {
    evidence
        .answered
        .iter()
        .filter_map(|row| {
            let item = row.item.as_ref()?;
            Some(Answered {
                item: item.item.clone(),
                change: item.change.as_ref().map(change).unwrap_or_default(),
                answer: match row.answer() {
                    Answer::Repeat => "repeated",
                    Answer::Waive => "waived",
                    Answer::Unspecified => "unanswered",
                }
                .to_owned(),
                reason: row.reason.clone(),
            })
        })
        .collect()
}

/// Escapes text so that Markdown shows it as it is, on one line.
pub(crate) fn markdown_text(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    let mut previous = None;
    for letter in text.chars() {
        let is_markup = match letter {
            // Within a word, as in an error reason, an underscore cannot start emphasis.
            '_' => !previous.is_some_and(char::is_alphanumeric),
            '-' | '+' | '=' => previous.is_none() && text != "-",
            _ => "\\`*[]<>|&~#$".contains(letter),
        };
        if letter == '\n' {
            safe.push(' ');
        } else if is_misleading(letter) {
            safe.extend(letter.escape_default());
        } else {
            safe.extend(is_markup.then_some('\\'));
            safe.push(letter);
        }
        previous = Some(letter);
    }
    safe
}

/// Converts a plain-text report with `#` headings to Markdown in which only those are markup.
pub(crate) fn markdown_document(text: &str) -> String {
    let line = |line: &str| {
        let heading = ["# ", "## "]
            .into_iter()
            .find(|marks| line.starts_with(marks));
        let (heading, rest) = line.split_at(heading.map_or(0, str::len));
        format!("{heading}{}\n", markdown_text(rest))
    };
    text.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped_and_ordinary_text_is_not() {
        for (text, expected) in [
            ("<img src=x> [a](b) `c`", r"\<img src=x\> \[a\](b) \`c\`"),
            ("a\\|b\n# c _d_", r"a\\\|b \# c \_d_"),
            ("- a\r\u{202e}", r"\- a\r\u{202e}"),
            ("SESSION_CLOSED S2-2023 陳", "SESSION_CLOSED S2-2023 陳"),
        ] {
            assert_eq!(markdown_text(text), expected);
        }
        assert_eq!(markdown_document("## A\n\n<b>"), "## A\n\n\\<b\\>\n");
    }
}
