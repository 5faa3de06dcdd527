//! All printing: data to stdout as a table, JSON or CSV, and messages to stderr.
//!
//! Control and bidirectional characters in untrusted text are escaped, because operators sign what
//! they see here.

use std::borrow::Cow;
use std::io::{self, BufRead as _, IsTerminal, Read as _, Write};

use domain::primitives::text::is_misleading;
use serde::Serialize;

use crate::exit::Failure;
use crate::logging;

pub mod document;
pub mod local_time;
mod long_list;
pub mod output_file;
pub mod progress;
pub mod refusal;
pub mod session_report;
pub mod sessions;
pub mod stdout;
mod table;
pub mod unplanned;
pub mod wire;

pub use long_list::LongList;
pub use table::Table;

/// The longest line that is read from stdin.
const LINE_BYTES_MAX: u64 = 4_096;
/// Rows of a long list between two progress lines.
const COUNTED_EACH: usize = 5_000;

/// The form of the data on stdout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Aligned text.
    #[default]
    Table,
    /// One JSON document.
    Json,
    /// Rows for a spreadsheet, for commands that print a list.
    Csv,
}

/// Where a command prints.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    format: Format,
}

impl Output {
    /// An output of this form.
    #[must_use]
    pub fn new(format: Format) -> Self {
        Self { format }
    }

    /// Whether stdout gets JSON.
    #[must_use]
    pub fn json(self) -> bool {
        self.format == Format::Json
    }

    /// Whether stdout gets CSV.
    #[must_use]
    pub fn csv(self) -> bool {
        self.format == Format::Csv
    }

    /// Prints rows as CSV.
    ///
    /// # Errors
    /// If they cannot be written.
    pub fn rows(self, table: &Table) -> Result<(), Failure> {
        print_line(&table.csv()?);
        Ok(())
    }

    /// Prints a list: `document` as JSON, or `table` as aligned columns or CSV.
    ///
    /// # Errors
    /// If the data cannot be encoded.
    pub fn list<T: Serialize>(
        self,
        document: &T,
        table: impl FnOnce() -> Table,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Csv => self.rows(&table()),
            Format::Table | Format::Json => self.data(document, || table().text()),
        }
    }

    /// Prints the command's data: `document` as JSON, or `text` for people.
    ///
    /// # Errors
    /// If the document cannot be written as JSON.
    pub fn data<T: Serialize>(
        self,
        document: &T,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        let text = match self.format {
            Format::Table | Format::Csv => readable(&text()),
            Format::Json => json(serde_json::to_string_pretty(document))?,
        };
        document::write(terminated(&text));
        Ok(())
    }

    /// Prints a progress line to stdout. Prints nothing for JSON and CSV output.
    pub fn progress(self, text: &str) {
        match self.format {
            Format::Table => print_line(&readable(text)),
            Format::Json | Format::Csv => {}
        }
    }

    /// Prints an event on one line, in JSON too.
    ///
    /// # Errors
    /// If the document cannot be written as JSON.
    pub fn event<T: Serialize>(
        self,
        document: &T,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        let text = if self.json() {
            json(serde_json::to_string(document))?
        } else {
            readable(&text())
        };
        print_line(&text);
        Ok(())
    }

    /// Replaces the screen's content with the text. Without a terminal, appends it.
    pub fn redraw(self, text: &str) {
        let text = readable(text);
        if io::stdout().is_terminal() {
            print_line(&overwriting(&text));
        } else {
            print_line(&text);
            print_line("");
        }
    }

    /// Prints the completions of a shell.
    pub fn completions(self, shell: clap_complete::Shell, mut command: clap::Command) {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut command, "tidemark", &mut text);
        print_line(&String::from_utf8_lossy(&text));
    }

    /// Prints a message to stderr.
    pub fn note(self, text: &str) {
        logging::write_stderr(&terminated(&readable(text)));
    }

    /// Prints a progress line each time a long list passes a multiple of `COUNTED_EACH` rows.
    pub fn counted(self, before: usize, now: usize, what: &str) {
        if before / COUNTED_EACH < now / COUNTED_EACH {
            self.note(&format!("{now} {what} so far"));
        }
    }

    /// Prints the error and the next step.
    pub fn failure(self, failure: &Failure) {
        let reason = failure
            .reason
            .as_ref()
            .map_or_else(String::new, |reason| format!(" [{reason}]"));
        self.note(&format!("tidemark: {}{reason}", failure.what));
        if let Some(next) = &failure.next {
            self.note(&format!("  next: {next}"));
        }
    }

    /// Prompts for a secret, with the terminal's echo off.
    ///
    /// # Errors
    /// If there is no terminal.
    pub fn ask_hidden(self, question: &str) -> Result<String, Failure> {
        let echo_failure = || Failure::usage("cannot turn off the terminal's echo");
        if !self.can_ask() {
            return Err(Failure::usage(
                "cannot prompt for a secret: stdin or stderr is not a terminal",
            )
            .next("run the command at a terminal, or pipe the secret to stdin"));
        }
        let echo = |flag: &str| {
            let set = std::process::Command::new("stty").arg(flag).status();
            set.is_ok_and(|status| status.success())
        };
        if !echo("-echo") {
            return Err(echo_failure());
        }
        let typed = prompt(question);
        let restored = echo("echo");
        self.note("");
        if !restored {
            return Err(echo_failure().next("type: stty echo"));
        }
        typed.ok_or_else(|| Failure::usage("nothing was typed"))
    }

    /// Whether there is a terminal to prompt at.
    #[must_use]
    pub fn can_ask(self) -> bool {
        io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Prompts for a line. Returns `None` without a terminal.
    #[must_use]
    pub fn ask(self, question: &str) -> Option<String> {
        let typed = self.can_ask().then(|| prompt(question))??;
        Some(typed.trim().to_owned())
    }
}

/// The text for a table's cell: a dash if it is empty.
pub fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// The cell that names an event's subject: its account, or else its participant.
pub fn subject_cell<'a>(account: &'a str, participant: &'a str) -> &'a str {
    match account {
        "" => or_dash(participant),
        account => account,
    }
}

fn prompt(question: &str) -> Option<String> {
    let _closed = write!(io::stderr(), "{question} ");
    read_line()
}

/// Reads a line from stdin, without its line ending. Spaces stay: a password may have them.
/// Returns `None` at the end of the input, or if the line is too long or not UTF-8.
pub fn read_line() -> Option<String> {
    let mut bytes = zeroize::Zeroizing::new(Vec::new());
    let read = io::stdin()
        .lock()
        .take(LINE_BYTES_MAX)
        .read_until(b'\n', &mut bytes)
        .ok()?;
    let text = decode::text::decode(&bytes).ok()?;
    let line = text.trim_end_matches(['\r', '\n']).to_owned();
    (read > 0 && (read as u64) < LINE_BYTES_MAX).then_some(line)
}

/// Replaces each character for which `misleads` is true with its escape.
fn escape_where(
    text: &str,
    misleads: impl Fn(char) -> bool,
    escape: impl Fn(char) -> String,
) -> Cow<'_, str> {
    if !text.contains(&misleads) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        if misleads(letter) {
            shown.push_str(&escape(letter));
        } else {
            shown.push(letter);
        }
    }
    Cow::Owned(shown)
}

/// Escapes a character for display, as `\u{1b}`.
fn escaped(letter: char) -> String {
    letter.escape_default().to_string()
}

/// Escapes line ends too, for somebody's text that must not pass for further lines of output.
#[must_use]
pub fn one_line(text: &str) -> String {
    escape_where(text, is_misleading, escaped).into_owned()
}

/// Prepares a text for people: times in the cluster's zone, and no misleading characters.
fn readable(text: &str) -> String {
    local_time::localise(&lines(text))
}

/// Escapes control and bidirectional characters, except line ends and tabs.
fn lines(text: &str) -> Cow<'_, str> {
    let moves = |letter| !matches!(letter, '\n' | '\t') && is_misleading(letter);
    escape_where(text, moves, escaped)
}

/// Escapes the characters that JSON allows unescaped, but that a terminal would interpret.
fn json(written: serde_json::Result<String>) -> Result<String, Failure> {
    let written =
        written.map_err(|error| Failure::internal(format!("cannot write JSON: {error}")))?;
    let obeyed = |letter| letter != '\n' && is_misleading(letter);
    // All of them are in the Basic Multilingual Plane, so four digits are enough.
    let escape = |letter| format!("\\u{:04x}", u32::from(letter));
    Ok(escape_where(&written, obeyed, escape).into_owned())
}

/// Adds the escape codes that overwrite the screen from the top. Each line clears its own
/// remainder, and the last clears everything below, so nothing flickers.
fn overwriting(text: &str) -> String {
    const HOME: &str = "\u{1b}[H";
    const CLEAR_LINE: &str = "\u{1b}[K\n";
    const CLEAR_BELOW: &str = "\u{1b}[J";
    let lines: Vec<&str> = text.trim_end_matches('\n').lines().collect();
    format!("{HOME}{}{CLEAR_LINE}{CLEAR_BELOW}", lines.join(CLEAR_LINE))
}

fn terminated(text: &str) -> String {
    format!("{}\n", text.trim_end_matches('\n'))
}

fn print_line(text: &str) {
    stdout::write(&terminated(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_cannot_forge_a_row_or_move_the_cursor() {
        let mut table = Table::new(&["WHAT", "REASON"]);
        table.row(["delete", "left\u{1b}[1A\rresume\n\u{202e}x\u{9b}2K"]);
        let text = table.text();
        assert_eq!(text.lines().count(), 2, "{text}");
        let shown = "delete  left\\u{1b}[1A\\rresume\\n\\u{202e}x\\u{9b}2K";
        assert!(text.ends_with(shown), "{text}");
        assert_eq!(lines("one\ntwo\u{1b}[2J"), "one\ntwo\\u{1b}[2J");
        let untrusted = "\u{1b}\u{9b}\u{2066}港";
        let document = json(serde_json::to_string(untrusted))
            .ok()
            .unwrap_or_default();
        assert_eq!(document, r#""\u001b\u009b\u2066港""#);
        let read: Result<String, _> = serde_json::from_str(&document);
        assert_eq!(read.ok().as_deref(), Some(untrusted));
    }

    #[test]
    fn a_screen_is_written_over_line_by_line() {
        assert_eq!(
            overwriting("OK\nall is well\n"),
            "\u{1b}[HOK\u{1b}[K\nall is well\u{1b}[K\n\u{1b}[J"
        );
    }
}
