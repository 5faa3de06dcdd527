//! Tests `scripts/reasons`, which compares the likely reasons with those that the tests observed.

use std::fs;
use std::path::Path;
use std::process::Command;

/// A test of this file, which quotes the reason in `PAUSED` and so expects it.
const TEST: &str = "api::observed::example";
const PAUSED: &str = "auth.v1.AuthService/VerifyFactor CODES_PAUSED";
const COMPLETE: &str = "ran sample\nran rest\n";

/// Returns whether the script passed, and the table afterwards.
fn run(mode: &str, table: &str, observed: &str) -> (bool, String) {
    let folder = tempfile::tempdir().unwrap();
    let paths = ["observed", "table"].map(|name| folder.path().join(name));
    fs::write(&paths[0], observed).unwrap();
    fs::write(&paths[1], table).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts/reasons");
    let output = Command::new(script).arg(mode).args(&paths).output();
    let table = fs::read_to_string(&paths[1]).unwrap();
    (output.unwrap().status.success(), table)
}

#[test]
fn expected_reason_must_be_listed_and_listed_reason_must_be_observed() {
    let (table, seen) = (format!("{PAUSED}\n"), format!("{PAUSED} {TEST}\n"));
    assert!(run("check", &table, &format!("{seen}{COMPLETE}")).0);
    assert!(!run("check", "", &seen).0);
    assert!(!run("check", &table, COMPLETE).0);
    assert_eq!(run("write", "", &seen), (true, table.clone()));
    assert_eq!(run("write", &table, COMPLETE), (true, String::new()));
}

#[test]
fn partial_run_neither_misses_nor_removes_a_reason() {
    let table = format!("{PAUSED}\n");
    assert!(run("check", &table, "ran rest\n").0);
    assert_eq!(run("write", &table, "ran rest\n"), (true, table));
}

#[test]
fn reason_that_may_vary_between_runs_is_optional() {
    let timed = "operator.v1.SessionService/RollOver NO_EVIDENCE";
    for (pair, test) in [
        (PAUSED, "api::reasons::does_not_quote_it".to_owned()),
        (PAUSED, "faults::partition::races".to_owned()),
        (PAUSED, format!("{TEST}\nretried {TEST}")),
        (timed, TEST.to_owned()),
    ] {
        let seen = format!("{pair} {test}\n{COMPLETE}");
        let table = format!("{pair} optional\n");
        assert!(run("check", "", &seen).0, "{seen}");
        assert!(run("check", &table, COMPLETE).0, "{seen}");
        assert_eq!(run("write", "", &seen), (true, table));
    }
}

#[test]
fn reasons_of_any_call_are_not_listed() {
    for reason in ["NO_LEADER", "MALFORMED_USER_ID"] {
        let seen = format!("auth.v1.AuthService/BeginLogin {reason} {TEST}\n");
        assert_eq!(run("write", "", &seen), (true, String::new()));
    }
}
