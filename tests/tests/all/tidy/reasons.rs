//! Rules about error reasons: product code uses the enum, and nodes send every member of it.

use std::collections::BTreeSet;

use proto::{ErrorReason, RequestField};

use super::LAYERS;
use super::layout::crate_code;

/// The catalogues of reasons and of findings. Some findings share a reason's name.
const CATALOGUES: [&str; 2] = ["proto/src/reason/", "proto/src/health/code.rs"];

/// Literals that are spelt like a reason and mean something else, with their crates.
const HOMONYMS: [(&str, &str); 3] = [
    // A cell in the table of `status`.
    ("cli", "DEGRADED"),
    // A finding about the calendar.
    ("domain", "CENTRE_WITHOUT_NODES"),
    ("server", "CENTRE_WITHOUT_NODES"),
];

/// The server's files that match on reasons, and send none.
const MATCHING_FILES: [&str; 2] = ["convert/status/mod.rs", "convert/status/words.rs"];

/// Every text between two quotes, which includes each string literal without escapes.
fn quoted(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).filter(|text| !text.is_empty())
}

/// The literals of a line that are a reason or a prefix of one, or are compared with a reason.
fn reason_literals(line: &str) -> Vec<&str> {
    let is_comparison = [".reason() ==", ".reason.as_deref() =="]
        .iter()
        .any(|code| line.contains(code));
    let is_prefix = |text: &str| {
        let mut names = ErrorReason::ALL.iter().map(|reason| reason.as_str());
        text.ends_with('_') && names.any(|name| name.starts_with(text))
    };
    quoted(line)
        .filter(|text| text.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
        .filter(|text| is_comparison || is_prefix(text) || ErrorReason::parse(text).is_some())
        .collect()
}

#[test]
fn reasons_prefixes_and_comparisons_are_recognised() {
    for (line, found) in [
        (r#"Some("NO_LEADER" | "POST") => {"#, vec!["NO_LEADER"]),
        (r#""MALFORMED_KEY" => bad,"#, vec!["MALFORMED_KEY"]),
        (r#"name.starts_with("ALREADY_")"#, vec!["ALREADY_"]),
        (r#"error.reason() == Some("UNSENT")"#, vec!["UNSENT"]),
        (r#"Table::new(&["SESSION", "REASON", ""])"#, vec![]),
    ] {
        assert_eq!(reason_literals(line), found, "{line}");
    }
}

#[test]
fn product_code_has_no_error_reason_as_a_string() {
    let mut found = Vec::new();
    for name in LAYERS.iter().map(|(name, _)| *name).chain(["simulation"]) {
        for (path, code) in crate_code(name) {
            let path = format!("{name}/src/{}", path.display());
            if CATALOGUES.iter().any(|it| path.starts_with(it)) {
                continue;
            }
            for literal in code.lines().flat_map(reason_literals) {
                if !HOMONYMS.contains(&(name, literal)) {
                    found.push(format!("{path}: {literal}"));
                }
            }
        }
    }
    assert!(found.is_empty(), "use proto::ErrorReason: {found:#?}");
}

#[test]
fn every_error_reason_is_sent_by_the_server() {
    let (mut variants, mut fields) = (BTreeSet::new(), BTreeSet::new());
    for (path, code) in crate_code("server") {
        if MATCHING_FILES.iter().any(|file| path.ends_with(file)) {
            continue;
        }
        for rest in code.split("ErrorReason::").skip(1) {
            let variant = rest.chars().take_while(char::is_ascii_alphanumeric);
            variants.insert(variant.collect::<String>());
        }
        // A field's name may reach `Field` through a variable, so any literal of the file counts.
        if code.contains("Field::") {
            fields.extend(quoted(&code).map(|text| ErrorReason::for_field(text).1));
        }
    }
    let named_fields = RequestField::NAMED.iter().copied();
    let unsent: Vec<ErrorReason> = (ErrorReason::ALL.iter().copied())
        .filter(|reason| *reason != ErrorReason::Malformed(RequestField::Other))
        .chain(named_fields.map(ErrorReason::Malformed))
        .filter(|reason| !variants.contains(&format!("{reason:?}")))
        .filter(|reason| {
            !matches!(reason, ErrorReason::Malformed(_)) || !fields.contains(reason.as_str())
        })
        .collect();
    assert!(unsent.is_empty(), "no node sends {unsent:?}");
}
