//! Only `domain::audit::sentence` parses the English text of a record. Other code reads typed facts.

use std::collections::BTreeSet;

use super::{root, sources};

const PARSER: &str = "domain/src/audit/sentence.rs";

/// The other files that the search finds, each with the uses that it may have, and why.
const EXCEPTIONS: [(&str, &[&str]); 7] = [
    // These build a sentence, or copy it whole.
    ("domain/src/access/update.rs", &["take"]),
    ("domain/src/directory/account/review.rs", &["clone"]),
    ("domain/src/audit/help_desk/firm_view.rs", &["map"]),
    ("domain/src/audit/help_desk/later_causes.rs", &["as_deref"]),
    ("domain/src/apply/mod.rs", &["moved"]),
    // No sentences: a peer's refusal has a number here, and a finding the ids of its advice.
    ("consensus/src/replication/line/forward.rs", &["parse"]),
    ("texts/src/language.rs", &["split", "starts_with"]),
];

/// The names under which code holds a record's text.
const TEXTS: [&str; 4] = ["detail", "ending_reason", "quote", "node_change_text"];

/// The methods that search a text or take it apart.
const SEARCHES: &str = "bytes chars contains ends_with eq find lines matches parse rfind rsplit \
    rsplit_once rsplitn split split_at split_once split_whitespace splitn starts_with strip_prefix \
    strip_suffix trim_end_matches trim_start_matches";

/// The methods that reach the text in an audit record's `Option`. Whoever has it can parse it under
/// any name, so other code calls `sentence::quote`.
const UNWRAPS: &str = "? and_then as_deref as_ref filter is_none_or is_some_and iter map map_or \
    map_or_else take unwrap_or unwrap_or_default unwrap_or_else";

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Skips a group in parentheses, if the code starts with one.
fn after_arguments(code: &str) -> &str {
    let mut depth = 0;
    for (at, letter) in code.char_indices() {
        if depth == 0 && (at > 0 || letter != '(') {
            return &code[at..];
        }
        depth += i32::from(letter == '(') - i32::from(letter == ')');
    }
    ""
}

/// The methods and `?` of the chain with which the code starts, and the code after it.
fn chain(code: &str) -> (Vec<&str>, &str) {
    let (mut calls, mut rest) = (Vec::new(), after_arguments(code).trim_start());
    loop {
        if let Some(next) = rest.strip_prefix('?') {
            calls.push("?");
            rest = next.trim_start();
        } else if let Some(next) = rest.strip_prefix('.') {
            let end = next
                .find(|letter| !is_in_name(letter))
                .unwrap_or(next.len());
            calls.push(&next[..end]);
            rest = after_arguments(&next[end..]).trim_start();
        } else {
            return (calls, rest);
        }
    }
}

/// The ways in which this product code reads inside a record's text.
fn uses(source: &str) -> BTreeSet<String> {
    let product = source.split("\nmod tests {").next().unwrap();
    let lines = product.lines().filter(|it| !it.trim().starts_with("//"));
    let code = lines.map(str::trim).collect::<Vec<_>>().join(" ");
    let is_among = |list: &str, call: &str| list.split(' ').any(|one| one == call);
    let mut found = BTreeSet::new();
    for (at, name) in TEXTS.iter().flat_map(|name| code.match_indices(name)) {
        let (before, after) = (&code[..at], &code[at + name.len()..]);
        let is_field = name == "detail" && before.ends_with('.');
        // `.detail(…)` sets the text.
        let is_setter = is_field && after.starts_with('(');
        if before.ends_with(is_in_name) || after.starts_with(is_in_name) || is_setter {
            continue;
        }
        let (calls, rest) = chain(after);
        let searches = calls.iter().filter(|call| is_among(SEARCHES, call));
        found.extend(searches.map(|call| (*call).to_owned()));
        if rest.starts_with("== \"") || rest.starts_with("!= \"") {
            found.insert("compared".to_owned());
        }
        let is_records = before.ends_with("row.") || before.ends_with("event.");
        match calls.first().filter(|_| is_field) {
            Some(call) if is_among(UNWRAPS, call) || (is_records && *call == "clone") => {
                found.insert((*call).to_owned());
            }
            None if is_field && is_records && !rest.starts_with("= ") => {
                found.insert("moved".to_owned());
            }
            _ => {}
        }
    }
    found
}

#[test]
fn only_one_module_parses_the_sentences_of_records() {
    let (crates, mut problems, mut seen) = (root().join("crates"), Vec::new(), 0);
    for (path, source) in sources() {
        let path = path.strip_prefix(&crates).ok().and_then(|it| it.to_str());
        let Some(path) = path.filter(|it| it.contains("/src/") && !it.contains("tests")) else {
            continue;
        };
        let found = uses(&source);
        let exception = EXCEPTIONS.iter().find(|(file, _)| *file == path);
        seen += usize::from(path == PARSER || exception.is_some());
        let allowed = exception.map_or(&[][..], |(_, allowed)| allowed);
        if path == PARSER {
            assert!(!found.is_empty(), "the search misses the parser itself");
        } else if !found.iter().eq(allowed) {
            problems.push(format!("{path}: {found:?}, but expected {allowed:?}"));
        }
    }
    assert!(
        problems.is_empty(),
        "read `Row::read_facts`, and extend `Facts` if it lacks something:\n{}",
        problems.join("\n")
    );
    assert_eq!(seen, EXCEPTIONS.len() + 1, "a listed file is gone");
}

#[test]
fn the_search_finds_parsing_and_passes_writing_and_showing() {
    for parsing in [
        r#"if !detail.contains("; gap") {"#,
        "result.detail.starts_with(untested)",
        "let text = later\n    .detail\n    .as_deref()\n    .unwrap_or_default();",
        "let text = one.detail?;",
        "if let Some(text) = &row.detail {",
        "let text = row.detail.clone();",
        r#"sentence::quote(&rows[0]).to_string().split(": ")"#,
        r#"session.ending_reason.as_str().starts_with("skipped")"#,
        r#"drill.detail == "missed""#,
    ] {
        assert!(!uses(parsing).is_empty(), "{parsing}");
    }
    for harmless in [
        r#"Event::new(kind).detail(format!("key {id}")).by(by)"#,
        "event.detail = Some(reason);",
        "row.detail.is_none()",
        r#"format!("{}: {}", step.title, step.detail)"#,
        "sentence::quote(row).to_string()",
        "failure.details.contains(&one)",
        r#"// detail.contains("; gap")"#,
        "\nmod tests {\n    row.detail.as_deref()",
    ] {
        assert_eq!(uses(harmless), BTreeSet::new(), "{harmless}");
    }
}
