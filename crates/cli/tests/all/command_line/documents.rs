//! With `--output json`, every command prints exactly one document, also when it fails.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use clap::CommandFactory as _;
use serde_json::Value;
use tidemark::parser::Tidemark;

use super::reference::{examples, leaves, shell_words};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, repository};
use crate::exit::{DONE, PRE_CHECK, REFUSED, USAGE};

/// The commands whose stdout is a stream or a file in any case.
const STREAMS: [&str; 3] = ["audit watch", "token watch", "completions"];

fn run(folder: &Path, profile: &str, words: &[&str]) -> Output {
    Command::new(TIDEMARK)
        .args(words)
        .args(["--output", "json"])
        .env("TIDEMARK_PROFILE", profile)
        .current_dir(folder)
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Parses all of stdout as one document, which has `error` exactly if the command failed.
#[track_caller]
fn document(words: &[&str], output: &Output) -> Value {
    let (code, text) = code_and_text(output);
    let document: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{words:?}: {error}\n{text}"));
    let error = &document["error"];
    assert_eq!(error.is_null(), code == DONE, "{words:?}\n{text}");
    if code != DONE {
        assert_eq!(error["exit_code"], code, "{words:?}\n{text}");
        let has_texts = error["reason"].is_string() && error["message"].is_string();
        assert!(has_texts && error["details"].is_object(), "{text}");
    }
    document
}

#[test]
fn every_command_reports_its_failure_in_one_document() {
    let folder = tempfile::tempdir().unwrap();
    let mut without_profile = 0;
    for (path, command) in leaves("", &Tidemark::command()) {
        let name = path.trim_start().strip_prefix("tidemark ").unwrap();
        let reason = |words: &[&str]| {
            let output = run(folder.path(), "missing.toml", words);
            assert!(!output.status.success(), "{words:?}");
            assert!(!output.stderr.is_empty(), "{words:?}");
            if STREAMS.contains(&name) {
                assert!(output.stdout.is_empty(), "{words:?}");
                return None;
            }
            Some(document(words, &output)["error"]["reason"].clone())
        };
        let wrong: Vec<&str> = name.split(' ').chain(["--no-such-flag"]).collect();
        assert!(reason(&wrong).is_none_or(|it| it == "USAGE"), "{name}");

        // An example that needs the missing profile fails before it can change anything.
        let mut arguments = command.get_arguments();
        if !arguments.any(|arg| arg.get_long() == Some("profile") && arg.is_required_set()) {
            continue;
        }
        let is_excluded = |word: &String| {
            let flags = ["-", "--address", "--output", "--watch"];
            word.starts_with('/') || word.contains("://") || flags.contains(&word.as_str())
        };
        let lines = examples(&command);
        let mut usable = lines.iter().map(|line| shell_words(line));
        if let Some(words) = usable.find(|words| !words.iter().any(is_excluded)) {
            let words: Vec<&str> = words.iter().skip(1).map(String::as_str).collect();
            without_profile += usize::from(reason(&words).is_some_and(|it| it == "NO_PROFILE"));
        }
    }
    assert!(without_profile > 80, "{without_profile}");
}

#[test]
fn a_failure_stays_out_of_a_file_on_stdout_and_a_silent_success_has_a_document() {
    let folder = tempfile::tempdir().unwrap();
    for (words, code, reason) in [
        (&["log", "export", "-"][..], PRE_CHECK, "\"NO_PROFILE\""),
        (&["log", "export", "-", "--wrong"][..], USAGE, "\"USAGE\""),
    ] {
        let output = run(folder.path(), "missing.toml", words);
        let (exit, text) = code_and_text(&output);
        assert!(exit == code && text.contains(reason), "{text}");
        assert!(output.stdout.is_empty(), "{text}");
    }
    let protos = ["protos", "--dir", "proto"];
    let output = run(folder.path(), "missing.toml", &protos);
    assert_eq!(document(&protos, &output), serde_json::json!({}));
}

#[test]
fn a_script_waits_for_a_sessions_stages_and_tells_failures_apart() {
    let timetable = repository("deploy/demo/timetable.toml");
    let cluster = Cluster::start_nodes(&[1, 2], || {
        Cluster::initialise_with(&timetable, &["--nodes", "1"])
    });
    let expect = |command: &str, code: i32| {
        let command = command.replace("S2", "S2-2023-06-10");
        let words: Vec<&str> = command.split(' ').collect();
        let output = run(cluster.parent(), &cluster.profile(), &words);
        let (exit, text) = code_and_text(&output);
        assert_eq!(exit, code, "{command}\n{text}");
        document(&words, &output)
    };

    // An array is printed last, so a failure replaces it and never follows it.
    for noun in ["application", "caller", "drill", "script", "session"] {
        assert!(expect(&format!("{noun} list"), DONE).is_array(), "{noun}");
        let words = [noun, "list"];
        let failed = document(&words, &run(cluster.parent(), "missing.toml", &words));
        assert_eq!(failed["error"]["reason"], "NO_PROFILE");
    }

    let wrong = expect("session show S9 --wait-for open", PRE_CHECK);
    assert_eq!(wrong["error"]["reason"], "NO_SUCH_SESSION");
    let planned = expect("session close S2 --confirm S2", PRE_CHECK);
    assert_eq!(planned["error"]["reason"], "NOT_OPENED");
    let message = planned["error"]["message"].as_str().unwrap();
    assert!(message.contains("has not been opened"), "{message}");
    let early = expect("session show S2 --wait-for serving --within 2s", PRE_CHECK);
    assert_eq!(early["error"]["reason"], "TIMED_OUT");
    assert_eq!(early["stage"], "planned");

    cluster.run_steps(&[
        "at = \"2023-06-10 20:01\"\ndo.approve = { session = \"S2-2023-06-10\", operator = 1 }",
    ]);
    expect("session approve S2 --as bob", DONE);
    expect("session open S2 --confirm S2", DONE);
    let again = expect("session open S2 --confirm S2 --ok-if-done", DONE);
    assert_eq!(again["already_done"], true);
    let open = expect("session show S2 --wait-for open --within 1m", DONE);
    assert_eq!(open["stage"], "open");

    // If the branch has only just started, the first request may be meant for another line.
    let close = ["session", "close", "S2-2023-06-10"];
    let close = [&close[..], &["--confirm", "S2-2023-06-10", "--ok-if-done"]].concat();
    crate::cluster::until("the session closes", || cluster.operator(&close).0 == DONE);
    expect("session show S2 --wait-for closed --within 1m", DONE);
    let late = expect("session show S2 --wait-for serving", REFUSED);
    assert_eq!(late["error"]["reason"], "SESSION_ENDED");
}
