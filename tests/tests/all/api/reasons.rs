//! The table of error reasons in the API reference, checked against the server's source.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// One line per reason: the reason, its gRPC code and its meaning.
const TABLE: &str = include_str!("reasons.txt");

const HEAD: &str = "
## Error reasons

Every error has a `google.rpc.ErrorInfo` with the domain `tidemark` and one of these reasons. Match \
on the reason: the message may change. The metadata holds `reference`, `support` and \
`support_zh_hant`. Errors that end users see also have a `zh-Hant` `LocalizedMessage`. Retry \
automatically only on UNAVAILABLE.

| Reason | gRPC code | Meaning |
|---|---|---|
";

fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    TABLE.lines().map(|line| {
        let (reason, rest) = line.split_once(' ').unwrap();
        let (code, meaning) = rest.split_once(' ').unwrap();
        (reason, code, meaning)
    })
}

pub(super) fn section() -> String {
    let rows =
        rows().map(|(reason, code, meaning)| format!("| `{reason}` | {code} | {meaning} |\n"));
    HEAD.to_owned() + &rows.collect::<String>()
}

fn sources(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .flat_map(|entry| sources(entry.unwrap().path()))
            .collect(),
        Err(_) if path.ends_with("tests.rs") || path.ends_with("words.rs") => Vec::new(),
        Err(_) => vec![path],
    }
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
    for path in sources(root.clone()) {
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
