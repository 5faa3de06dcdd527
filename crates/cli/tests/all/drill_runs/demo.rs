//! Checks that `tidemark demo` and its disaster pass outside the repository, without a warning.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::cluster::{TIDEMARK, code_and_text, repository, tidemark, with};
use crate::exit::USAGE;

/// Runs the demo in a folder with the default log filter, checks it, and returns its output.
fn run_demo(folder: &Path, arguments: &[&str]) -> String {
    let temporary = tempfile::tempdir().unwrap();
    let output = Command::new(TIDEMARK)
        .arg("demo")
        .args(arguments)
        .current_dir(folder)
        .env_remove("TIDEMARK_LOG")
        .env("TMPDIR", temporary.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let (code, text) = code_and_text(&output);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("PASS  100 steps, 9 proofs"), "{text}");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let (_, summary) = stdout.split_once("data centre, passed:\n").expect(&text);
    let passed = summary.lines().map(|line| line.starts_with("  PASS  "));
    assert_eq!(Vec::from_iter(passed), [true; 7], "{summary}");
    assert!(!summary.contains("(0 "), "{summary}");
    assert!(!text.contains("WARN") && !text.contains("ERROR"), "{text}");
    let left = fs::read_dir(temporary.path()).unwrap();
    let left: Vec<_> = left.map(|entry| entry.unwrap().path()).collect();
    let [kept] = left.as_slice() else {
        panic!("only the evidence may remain: {left:?}");
    };
    let html = fs::read_to_string(kept.join("evidence/report.html")).unwrap();
    assert!(html.contains("Passed"), "{html}");
    // The nodes are gone, so this is the auditor's offline check.
    let (_, command) = text.split_once("verify  tidemark ").unwrap();
    let arguments = command.lines().next().unwrap().split(' ');
    let verified = Command::new(TIDEMARK).args(arguments).output().unwrap();
    let (code, claims) = code_and_text(&verified);
    assert_eq!(code, 0, "{claims}");
    for basis in ["signed by nodes", "recomputed", "runner only"] {
        assert!(claims.contains(basis), "{claims}");
    }
    text
}

#[test]
fn the_demo_passes_in_an_empty_folder_without_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    run_demo(folder.path(), &[]);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn the_demo_plays_a_drill_file_with_data_relative_to_that_file() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("own/data");
    fs::create_dir_all(&data).unwrap();
    for entry in fs::read_dir(repository("deploy/demo")).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), data.join(entry.file_name())).unwrap();
    }
    let drill = fs::read_to_string(repository("deploy/drills/annex-1.toml")).unwrap();
    let drill = drill
        .replace("../demo/", "data/")
        .replace("The timetable is set", "A step of the given file");
    fs::write(folder.path().join("own/drill.toml"), drill).unwrap();
    let text = run_demo(folder.path(), &["--drill", "own/drill.toml"]);
    assert!(text.contains("A step of the given file"), "{text}");
}

#[test]
fn the_disaster_demo_loses_nothing_and_leaves_only_its_verifiable_evidence() {
    let temporary = tempfile::tempdir().unwrap();
    let output = Command::new(TIDEMARK)
        .args(["demo", "--disaster", "--output", "json"])
        .current_dir(temporary.path())
        .env_remove("TIDEMARK_LOG")
        .env("TMPDIR", temporary.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let (code, text) = code_and_text(&output);
    assert_eq!(code, 0, "{text}");
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    let proofs = document["proofs"].as_array().unwrap();
    let passed = proofs.iter().filter(|proof| proof["result"] == "PASS");
    let passed: Vec<&str> = passed.map(|it| it["id"].as_str().unwrap()).collect();
    assert_eq!(
        passed,
        [
            "first-login",
            "second-loss",
            "writes",
            "tokens",
            "unattended"
        ]
    );
    assert!(text.contains("0 of 4 tokens ended"), "{text}");
    assert!(text.contains("signed by alice and bob"), "{text}");
    assert_eq!(document["evidence"]["loss_list"], "nothing-lost", "{text}");
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 1);

    let bundle = document["bundle"].as_str().unwrap();
    let key = document["evidence"]["key"].as_str().unwrap();
    let (code, claims) = code_and_text(&tidemark(&["drill", "verify", bundle, "--key", key]));
    assert_eq!(code, 0, "{claims}");
}

#[test]
fn the_disaster_demo_refuses_the_flags_of_the_other_demos() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("cluster");
    let demo = ["demo", "--disaster", "--data-dir", folder.to_str().unwrap()];
    let others: [&[&str]; 4] = [
        &["--serve"],
        &["--drill", "drill.toml"],
        &["--port", "0"],
        &["--redirect-uri", "http://localhost/back"],
    ];
    for flag in others {
        let (code, text) = code_and_text(&tidemark(&with(&demo, flag)));
        assert_eq!(code, USAGE, "{text}");
        assert!(text.contains(flag[0]), "{text}");
        assert!(!folder.exists());
    }
}
