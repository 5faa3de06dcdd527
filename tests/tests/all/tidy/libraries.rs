//! CSV cells, shell quoting, mail parsing and durations each have one home, which calls a library.

use super::{LAYERS, dependencies, sources};

/// Each library, and the only crate of the product that may call it.
const LIBRARIES: [(&str, &str); 4] = [
    ("csv", "spreadsheet"),
    ("csv-core", "spreadsheet"),
    ("mail-parser", "input"),
    ("shlex", "printed-text"),
];

/// The function to call, its file, and the code that gives a copy away.
const JOBS: [(&str, &str, &[&str]); 4] = [
    (
        "spreadsheet::write_csv_row",
        "spreadsheet/src/write.rs",
        &[
            r#"replace('"', "\"\"")"#,
            "'=', '+', '-', '@'",
            "csv::Writer",
        ],
    ),
    (
        "printed_text::shell_word",
        "printed-text/src/shell.rs",
        &[r#""'\''""#, r#""'\\''""#, "shlex::try_", "shlex::Quoter"],
    ),
    (
        "input::mail::Mail",
        "input/src/mail.rs",
        &[
            "\"=?utf-8?",
            "(\"To:\")",
            "\"X-Tidemark-Kind:\"",
            "strip_prefix(\"Code:",
        ],
    ),
    (
        "printed_text::duration",
        "printed-text/src/duration.rs",
        &["} h {", "} min {} s", "} min {seconds"],
    ),
];

#[test]
fn each_plumbing_library_is_called_from_one_crate() {
    for &(name, _) in LAYERS {
        let used = dependencies(name);
        for (library, home) in LIBRARIES {
            assert!(
                name == home || !used.contains(library),
                "{name} must call {home}, not {library}"
            );
        }
    }
}

#[test]
fn no_plumbing_is_written_by_hand() {
    let mut copies = Vec::new();
    for (path, text) in sources() {
        for (call, home, signs) in JOBS {
            let is_exempt = path.ends_with(home) || path.ends_with("tidy/libraries.rs");
            if let Some(sign) = signs
                .iter()
                .find(|sign| !is_exempt && text.contains(**sign))
            {
                copies.push(format!("{} has {sign}; use {call}", path.display()));
            }
        }
    }
    assert!(copies.is_empty(), "{}", copies.join("\n"));
}
