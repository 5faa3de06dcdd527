//! Finds advice to import a file without one of its columns.

use super::{LAYERS, layout::crate_code};

/// The columns that a message may advise leaving out. None of them can bar a person. `NAME` stands
/// for the data that Keycloak's export may lose.
const DISPENSABLE: [&str; 4] = ["NAME", "id", "passkeys", "roles"];

/// The names in each `--column NAME=` that no header follows. A string may continue on the next line.
fn dropped_columns(code: &str) -> Vec<&str> {
    let flags = code.split("--column").skip(1);
    flags
        .filter_map(|rest| rest.trim_start_matches([' ', '\\', '\n']).split_once('='))
        .filter(|(name, _)| !name.contains(char::is_whitespace))
        .filter(|(_, header)| !header.starts_with(char::is_alphabetic))
        .map(|(name, _)| name)
        .collect()
}

#[test]
fn no_message_advises_dropping_a_status() {
    let sample = "--column status= ignores it; --column \\\n  {name}=\", --column a=B";
    assert_eq!(dropped_columns(sample), ["status", "{name}"]);
    let mut count = 0;
    for (path, code) in LAYERS.iter().flat_map(|(name, _)| crate_code(name)) {
        for name in dropped_columns(&code) {
            assert!(DISPENSABLE.contains(&name), "{}: {name}", path.display());
            count += 1;
        }
    }
    assert!(count >= DISPENSABLE.len(), "the messages were found");
}
