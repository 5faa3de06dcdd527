//! The error reasons in the API reference, written from `proto::ErrorReason`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use proto::ErrorReason;

use super::pages::{ERRORS, href};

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

/// The name of a reason's gRPC code in the specification, such as `NOT_FOUND`.
fn code_name(reason: ErrorReason) -> String {
    let mut name = String::new();
    for letter in format!("{:?}", reason.code()).chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// Links to a reason's meaning from the page `from`.
pub(super) fn link(from: &str, reason: &str) -> String {
    let is_known = ErrorReason::ALL.iter().any(|it| it.as_str() == reason);
    assert!(is_known, "ErrorReason lacks {reason}");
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
    let mut reasons = ErrorReason::ALL.to_vec();
    reasons.sort_by_key(|reason| reason.as_str());
    for reason in reasons {
        let (meaning, code) = (reason.meaning(), code_name(reason));
        writeln!(text, "\n### `{reason}`\n\n{meaning} Code: {code}.").unwrap();
    }
    text
}
