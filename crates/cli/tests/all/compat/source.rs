//! Released error reasons, findings and scripts. A binary cannot list these, so they are recorded from
//! the release's source tree and looked up in the current one.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::{assert_all_exist, file_name, files_below, read};
use crate::cluster::repository;

/// The sources that define error reasons, findings, switchover check names and calendar findings.
const REASON_SOURCES: [&str; 5] = [
    "crates/proto/src/reason",
    "crates/proto/src/health/code.rs",
    "crates/holidays/src",
    "crates/server/src",
    "crates/domain/src/schedule/calendar",
];
/// Files that mention reasons without returning them: tests, and the table of translations.
const IGNORED_FILES: [&str; 2] = ["tests.rs", "words.rs"];
/// Source text before a field name from which the server builds a `MALFORMED_<FIELD>` reason.
const FIELD_PREFIXES: [&str; 3] = ["Field::Other(", "Field::Required(", "malformed("];
/// Upper-case literals in those sources that are not reasons.
const NOT_REASONS: [&str; 4] = ["CENTRE", "MALFORMED_", "POST", "UPPERCASE"];

#[test]
fn released_error_reasons_are_still_defined() {
    let mut defined = BTreeSet::new();
    for literal in literals(&repository("")) {
        // Any literal counts as a field name here: the name may reach `Field` through a variable.
        defined.insert(malformed(&literal.text));
        defined.insert(literal.text);
    }
    assert_all_exist("error-reasons.txt", |reason| defined.contains(reason));
}

#[test]
fn released_scripts_are_still_executable() {
    assert_all_exist("scripts.txt", |path| is_executable(&repository(path)));
}

/// Lists the error reasons of a source tree.
pub(super) fn record_reasons(root: &Path) -> Vec<String> {
    let mut reasons = BTreeSet::new();
    for Literal { file, before, text } in literals(root) {
        let is_field = FIELD_PREFIXES.iter().any(|one| before.ends_with(one))
            || (file == "status.rs" && before.ends_with("=> "));
        let is_reason = text.len() > 3
            && text.starts_with(|c: char| c.is_ascii_uppercase())
            && text.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        if is_field {
            reasons.insert(malformed(&text));
        } else if is_reason && !NOT_REASONS.contains(&text.as_str()) {
            reasons.insert(text);
        }
    }
    reasons.into_iter().collect()
}

/// Lists the executable files of a source tree's `scripts/` and `deploy/`.
pub(super) fn record_scripts(root: &Path) -> Vec<String> {
    let files = ["deploy", "scripts"].map(|folder| files_below(&root.join(folder)));
    let scripts = files.iter().flatten().filter(|path| is_executable(path));
    scripts
        .map(|path| path.strip_prefix(root).unwrap().display().to_string())
        .collect()
}

fn is_executable(path: &Path) -> bool {
    let metadata = path.metadata();
    metadata.is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o100 != 0)
}

fn malformed(field: &str) -> String {
    format!("MALFORMED_{}", field.replace('.', "_").to_ascii_uppercase())
}

/// A one-line string literal, with the code before it on its line.
struct Literal {
    file: String,
    before: String,
    text: String,
}

/// The string literals of `REASON_SOURCES`, without comments and test modules.
fn literals(root: &Path) -> Vec<Literal> {
    let files = REASON_SOURCES.map(|source| files_below(&root.join(source)));
    let mut literals = Vec::new();
    for path in files.iter().flatten() {
        if IGNORED_FILES.contains(&file_name(path)) {
            continue;
        }
        let source = read(path);
        let code = source.lines().take_while(|line| *line != "mod tests {");
        for line in code.filter(|line| !line.trim_start().starts_with("//")) {
            let parts: Vec<&str> = line.split('"').collect();
            let (pairs, _) = parts.as_chunks();
            literals.extend(pairs.iter().map(|&[before, text]| Literal {
                file: file_name(path).to_owned(),
                before: before.to_owned(),
                text: text.to_owned(),
            }));
        }
    }
    literals
}
