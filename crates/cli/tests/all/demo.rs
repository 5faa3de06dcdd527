//! Checks that `tidemark demo` passes outside the repository and logs no warning or error.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::cluster::{TIDEMARK, code_and_text, repository};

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
    assert!(text.contains("PASS  92 steps, 9 proofs"), "{text}");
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
