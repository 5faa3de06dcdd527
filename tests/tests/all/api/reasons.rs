//! The error reasons in the API reference, checked against the server's source.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::files_below;
use super::pages::{ERRORS, href};

/// One line per reason: the reason, its gRPC code and its meaning.
const TABLE: &str = include_str!("reasons.txt");

const HEAD: &str = "# Error reasons

Every error has a `google.rpc.ErrorInfo` with the domain `tidemark` and one of these reasons. Match \
on the reason: the message may change. The metadata holds `reference`, `support` and \
`support_zh_hant`. Errors that end users see also have a `zh-Hant` `LocalizedMessage`. Retry \
automatically only on UNAVAILABLE.

Each method in the [API reference](../login/api.md) lists its likely reasons: those that it has \
returned in the tests. It can return others, so handle an unexpected reason by its gRPC code.

## Any call

Methods do not repeat these reasons.

| Cause | Reasons |
|---|---|
";

fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    TABLE.lines().map(|line| {
        let (reason, rest) = line.split_once(' ').unwrap();
        let (code, meaning) = rest.split_once(' ').unwrap();
        (reason, code, meaning)
    })
}

/// Links to a reason's meaning from the page `from`.
pub(super) fn link(from: &str, reason: &str) -> String {
    let is_known = rows().any(|row| row.0 == reason);
    assert!(is_known, "api/reasons.txt lacks {reason}");
    let anchor = reason.replace(['<', '>'], "");
    format!("[`{reason}`]({})", href(from, ERRORS, &anchor))
}

/// Reads a table at run time, so that rewriting it needs no new build.
fn read_table(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/all/api");
    fs::read_to_string(folder.join(name)).unwrap()
}

/// The likely reasons by the method's path. `scripts/reasons` checks and writes their table.
pub(super) fn likely() -> BTreeMap<String, Vec<String>> {
    let mut likely: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in read_table("likely.txt").lines() {
        let mut words = line.split(' ');
        let path = format!("/tidemark.{}", words.next().unwrap());
        let exists = proto::METHODS.iter().any(|method| method.path == path);
        assert!(exists, "api/likely.txt has an unknown method: {line}");
        let reason = words.next().unwrap().to_owned();
        likely.entry(path).or_default().push(reason);
    }
    likely
}

pub(super) fn page() -> String {
    let mut text = HEAD.to_owned();
    for line in read_table("any_call.txt").lines() {
        let (cause, reasons) = line.split_once(": ").unwrap();
        let links: Vec<String> = reasons.split(' ').map(|it| link(ERRORS, it)).collect();
        writeln!(text, "| {cause} | {} |", links.join(", ")).unwrap();
    }
    text.push_str("\n## All reasons\n");
    for (reason, code, meaning) in rows() {
        writeln!(text, "\n### `{reason}`\n\n{meaning} Code: {code}.").unwrap();
    }
    text
}

/// Extracts the gRPC code from the source text before a reason, in capitals without underscores.
fn code_before(source: &str) -> Option<String> {
    let code = match source.trim_end().rsplit_once("::")? {
        (_, "precondition(") => "FailedPrecondition",
        (_, "invalid(" | "problems(") => "InvalidArgument",
        (before, code) if before.ends_with("Code") => code.strip_suffix(',')?,
        _ => return None,
    };
    Some(code.to_uppercase())
}

/// Each reason in the server's source, with its code where that is written next to it.
fn defined() -> Vec<(String, Option<String>)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/server/src");
    let mut found = Vec::new();
    let mut sources = files_below(root.clone());
    sources.retain(|path| !path.ends_with("tests.rs") && !path.ends_with("words.rs"));
    for path in sources {
        let builds_statuses = path.starts_with(root.join("convert/status"));
        let source = fs::read_to_string(&path).unwrap();
        let parts: Vec<&str> = source.split('"').collect();
        for (before, text) in parts.iter().zip(parts.iter().skip(1)) {
            let is_reason = text.starts_with(|c: char| c.is_ascii_uppercase())
                && text.chars().all(|c| c.is_ascii_uppercase() || c == '_');
            if is_reason && (builds_statuses || before.ends_with("reason: ")) {
                found.push(((*text).to_owned(), code_before(before)));
            }
        }
    }
    found
}

#[test]
fn every_error_reason_is_documented_with_its_code() {
    let defined = defined();
    for (reason, code) in &defined {
        let row = rows().find(|row| row.0 == reason);
        let (_, documented, _) = row.unwrap_or_else(|| panic!("add {reason} to api/reasons.txt"));
        if let Some(code) = code {
            assert_eq!(&documented.replace('_', ""), code, "{reason}");
        }
    }
    let defined: BTreeSet<&str> = defined.iter().map(|(reason, _)| reason.as_str()).collect();
    let unused = rows().map(|row| row.0).filter(|row| !defined.contains(row));
    // The server builds this family of reasons from field names.
    assert_eq!(unused.collect::<Vec<_>>(), ["MALFORMED_<FIELD>"]);
}
