//! Tests `-` and pipes as file arguments, and printed values as arguments, on one node.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::cluster::{Cluster, TIDEMARK, code_and_text, free_ports, tidemark};
use crate::exit::{DONE, MISMATCH, PRE_CHECK, USAGE};

fn one_node() -> Cluster {
    let cluster = Cluster::empty(Path::new(TIDEMARK));
    let (dir, port) = (cluster.parent().join("cluster"), free_ports().to_string());
    let shape = ["--single-centre", "--nodes", "1", "--always-open"];
    let init = ["init", "--dir", dir.to_str().unwrap(), "--port", &port];
    assert!(tidemark(&[&init[..], &shape].concat()).status.success());
    cluster
}

/// Runs a command in the cluster's folder, with `input` in a pipe on its stdin.
fn piped(cluster: &Cluster, args: &[&str], input: &[u8]) -> Output {
    let mut child = Command::new(TIDEMARK)
        .args(args)
        .env("TIDEMARK_PROFILE", cluster.profile())
        .current_dir(cluster.path(""))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    std::thread::scope(|scope| {
        // A command that fails may not read all of it.
        scope.spawn(move || drop(stdin.write_all(input)));
        child.wait_with_output().unwrap()
    })
}

fn expect(cluster: &Cluster, command: &str, input: &[u8], code: i32, words: &str) -> Output {
    let output = piped(cluster, &command.split(' ').collect::<Vec<_>>(), input);
    let (exit, text) = code_and_text(&output);
    assert_eq!(exit, code, "{command}: {text}");
    assert!(text.contains(words), "{command}: no \"{words}\" in {text}");
    assert!(!cluster.path("-").exists(), "{command}");
    output
}

#[test]
fn a_dash_that_cannot_be_a_stream_is_refused_and_creates_nothing() {
    let cluster = one_node();
    for (command, code, words) in [
        ("init --dir -", USAGE, "cannot use stdin or stdout"),
        ("key add -", USAGE, "cannot use stdin or stdout"),
        ("key add /dev/stdin", PRE_CHECK, "not a regular file"),
        ("backup verify - --keys -", USAGE, "only one argument"),
        ("backup verify - --keys /dev/stdin", USAGE, "only one"),
        ("backup verify -", MISMATCH, "is empty"),
        ("calendar set --holidays -", PRE_CHECK, "is empty"),
        ("calendar set -", PRE_CHECK, "is empty"),
        ("status", PRE_CHECK, "Connection refused"),
    ] {
        expect(&cluster, command, b"", code, words);
    }
}

#[test]
fn backups_exports_and_printed_values_make_the_round_trip() {
    let cluster = Cluster::start_nodes(&[1], one_node);
    let run =
        |command: &str, input: &[u8], words: &str| expect(&cluster, command, input, DONE, words);
    let report = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();

    let taken = run("backup take --out - --reason test --output json", b"", "");
    let (backup, header) = (taken.stdout, report(&taken.stderr));
    assert_eq!(header["bytes"], backup.len());
    run("backup show -", &backup, header["backup"].as_str().unwrap());
    for name in ["-", "/dev/stdin"] {
        let verify = format!("backup verify {name} --keys nodes/1/keys.toml");
        run(&verify, &backup, "secrets decrypt");
        let cut = &backup[..backup.len() - 1];
        expect(&cluster, &verify, cut, MISMATCH, "truncated");
    }
    let restore = "backup restore - --keys nodes/1/keys.toml --init new --by operator/alice \
                   --reason test --dry-run";
    run(restore, &backup, "nothing was written");
    fs::write(cluster.path("saved.backup"), &backup).unwrap();
    let keys = fs::read(cluster.path("nodes/1/keys.toml")).unwrap();
    run("backup verify saved.backup --keys -", &keys, "decrypt");

    let log = run("log export -", b"", "exported").stdout;
    run("log replay -", &log, "entries from the first entry");
    let entry = header["log_id"].as_str().unwrap();
    run(&format!("log list - --from {entry}"), &log, entry);

    let audit = run("audit export - --output json", b"", "");
    let summary = report(&audit.stderr);
    let verify = format!(
        "audit verify - --head {}",
        summary["head"].as_str().unwrap()
    );
    run(&verify, &audit.stdout, "whole and in order");

    let listed = report(&run("audit list --output json", b"", "").stdout);
    let last = listed["events"].as_array().unwrap().last().unwrap();
    let time = last["time"].as_str().unwrap();
    let since = ["audit", "list", "--from", time, "--as", "operator/bob"];
    let (code, text) = code_and_text(&piped(&cluster, &since, b""));
    assert!(code == DONE && text.contains(time), "{text}");
}
