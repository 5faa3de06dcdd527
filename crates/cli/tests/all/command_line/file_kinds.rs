//! Gives each kind of our files to every argument that reads a file.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::CommandFactory as _;
use clap::builder::ValueParser;
use tidemark::parser::Tidemark;
use tidemark::parser::input_files::InputFiles;

use crate::cluster::{
    Cluster, RunningCommand, TIDEMARK, code_and_text, free_ports, repository, tidemark, until,
};
use crate::exit::{DONE, PRE_CHECK};

/// A file of each kind in the folder of `samples`, and the kind's name.
const SAMPLES: [(&str, &str); 25] = [
    ("files/main.backup", "a backup"),
    ("files/main.audit", "an audit export or archive"),
    ("feed.jsonl", "the audit feed's file"),
    ("position", "the audit feed's position file"),
    ("files/access.csv", "an access report"),
    ("files/main.log", "a log export"),
    ("new/nodes/1/restored.image", "a snapshot of a node's state"),
    ("files/evidence.tmk", "an evidence bundle"),
    (
        "reports/report.json",
        "the unsigned report of an evidence bundle",
    ),
    ("files/report.json", "the report of a drill file"),
    ("annex-1.toml", "a drill file"),
    ("profile.toml", "a profile"),
    ("nodes/1/node.toml", "a node's configuration"),
    ("full/witness/witness.toml", "a witness's configuration"),
    ("full/portal.toml", "a portal's configuration"),
    ("nodes/1/founding.json", "a cluster's founding file"),
    ("nodes/1/keys.toml", "a key file"),
    ("recovery.key", "a recovery key"),
    ("full/operators/set-up.toml", "the scripts' set-up file"),
    ("policy.toml", "a policy"),
    ("institution.toml", "an institution's settings"),
    ("timetable.toml", "a timetable"),
    ("operators/alice.pem", "a certificate"),
    ("own/operators/dave.csr", "a certificate request"),
    ("operators/alice.key", "a private key"),
];

/// The path arguments that are written, or that take a file of any kind. Folders need no entry.
const UNCHECKED: [(&str, &str); 10] = [
    ("approval sign", "file"),
    ("audit access", "file"),
    ("audit export", "file"),
    ("backup restore", "new_recovery_key"),
    ("backup take", "out"),
    ("centre reinstate", "out"),
    ("doctor", "support_archive"),
    ("drill start", "junit"),
    ("init", "new_recovery_key"),
    ("log export", "file"),
];

/// Builds a shell command that runs in the cluster's folder.
fn shell(cluster: &Cluster, line: &str) -> Command {
    let mut shell = Command::new("bash");
    let script = format!("set -e; tidemark() {{ \"$0\" \"$@\"; }}\n{line}");
    shell.args(["-c", &script, TIDEMARK]);
    shell.env("TIDEMARK_PROFILE", cluster.profile());
    shell.env("REPOSITORY", repository(""));
    shell.current_dir(cluster.path(""));
    shell
}

fn run(cluster: &Cluster, line: &str) -> (i32, String) {
    code_and_text(&shell(cluster, line).output().unwrap())
}

/// Starts one node, and has the product write a file of each kind into its cluster's folder.
fn samples() -> Cluster {
    let cluster = Cluster::start_nodes(&[1], || {
        let cluster = Cluster::empty(Path::new(TIDEMARK));
        let (dir, port) = (cluster.parent().join("cluster"), free_ports());
        let init = format!("--port {port} --single-centre --nodes 1 --always-open --dir");
        let mut words: Vec<_> = ["init"].into_iter().chain(init.split(' ')).collect();
        words.push(dir.to_str().unwrap());
        assert!(tidemark(&words).status.success());
        cluster
    });
    let (code, text) = run(
        &cluster,
        r#"for name in files held killed; do tar -xf "$REPOSITORY/tests/compat/0.5.0/$name.tar.xz" files; done
        cp "$REPOSITORY"/deploy/{drills/annex-1,london/institution,demo/timetable}.toml .
        cp "$REPOSITORY/tests/compat/0.5.0/inputs/policy.toml" .
        tidemark init --dir full --nodes 1 --always-open --scripts backup --portal-url https://login.example.net \
            --witness automatic --witness-address 127.0.0.1:1
        cp nodes/1/keys.toml wrapped.toml
        tidemark key wrap --file wrapped.toml --name recovery --with file:recovery.key
        tidemark certificate request operator/dave --dir own
        tidemark backup restore files/main.backup --keys files/keys.toml --init new --by alice --reason test
        keys=$(tidemark key list --file files/keys.toml --output json | grep -oE '[0-9a-f]{64}' | sed 's/^/--key /')
        tidemark drill verify files/evidence.tmk $keys --dir reports || test -f reports/report.json"#,
    );
    assert_eq!(code, DONE, "{text}");
    let watch = "exec \"$0\" audit watch --output json --position-file position >feed.jsonl";
    let _feed = RunningCommand::start(shell(&cluster, watch));
    until("the feed has printed an event", || {
        let printed = fs::read(cluster.path("feed.jsonl")).unwrap_or_default();
        printed.contains(&b'\n') && cluster.path("position").exists()
    });
    cluster
}

/// Every argument that names a file, as its command and its id.
fn file_arguments() -> Vec<(String, String)> {
    let (mut found, mut left) = (Vec::new(), vec![(String::new(), Tidemark::command())]);
    while let Some((name, command)) = left.pop() {
        for arg in command.get_arguments() {
            let mut value_names = arg.get_value_names().into_iter().flatten();
            let is_folder = value_names.any(|it| ["DIR", "FOLDER"].contains(&it.as_str()));
            let is_path = arg.get_value_parser().type_id() == ValueParser::path_buf().type_id();
            if is_path && !is_folder {
                found.push((name.trim_start().to_owned(), arg.get_id().to_string()));
            }
        }
        let children = command.get_subcommands();
        left.extend(children.map(|child| (format!("{name} {}", child.get_name()), child.clone())));
    }
    found
}

/// Returns the advice that each refused kind gets.
fn assert_every_argument_names_the_other_kinds(cluster: &Cluster) -> BTreeSet<String> {
    let (mut advice, mut unknown) = (BTreeSet::new(), Vec::new());
    for (command, id) in file_arguments() {
        let check = |path: &Path| InputFiles::single(&command, &id, path).map(|one| one.check());
        let is_unchecked = UNCHECKED.contains(&(command.as_str(), id.as_str()));
        if check(Path::new("absent")).is_none() != is_unchecked {
            unknown.push((command.clone(), id.clone()));
        }
        let mut accepted = Vec::new();
        for (file, kind) in SAMPLES {
            let path = cluster.path(file);
            match check(&path) {
                None => {}
                Some(Ok(())) => accepted.push(file),
                Some(Err(failure)) => {
                    let named = format!("{} is {kind}, not ", path.display());
                    assert!(
                        failure.what.starts_with(&named),
                        "{command} {id}: {failure}"
                    );
                    advice.extend(failure.next);
                }
            }
        }
        let readable = match (command.as_str(), id.as_str()) {
            ("drill verify", "report") => 3,
            ("audit verify", "file") | (_, "audit") => 2,
            _ => 1,
        };
        assert!(
            accepted.len() <= readable,
            "{command} {id} takes {accepted:?}"
        );
    }
    assert!(
        unknown.is_empty(),
        "list each in ARGUMENTS of parser/input_files.rs, or else in UNCHECKED: {unknown:?}"
    );
    advice
}

#[test]
fn every_command_names_the_kind_of_a_wrong_file_and_a_command_that_reads_it() {
    let cluster = samples();
    let advice = assert_every_argument_names_the_other_kinds(&cluster);
    assert_eq!(advice.len(), SAMPLES.len(), "{advice:#?}");
    let key = "11".repeat(32);
    for (_, command) in advice.iter().filter_map(|one| one.split_once(", run ")) {
        // It would not end. The feed above has read this file's kind.
        if command.contains("audit watch") {
            continue;
        }
        let command = command
            .replace("HEX", &key)
            .replace("CALLER", "operator/dave")
            .replace("HOST:PORT", "127.0.0.1:1");
        let (_, text) = run(&cluster, &command);
        let is_wrong = |(_, kind): (&str, &str)| text.contains(&format!(" is {kind}, not "));
        assert!(
            !SAMPLES.into_iter().any(is_wrong) && !text.contains("Usage:"),
            "{command}: {text}"
        );
    }

    let archive = "files/archives/main-00000000000000000000.2.audit";
    for line in [
        format!("tidemark log list {archive}"),
        format!("tidemark log list - <{archive}"),
        format!("cat {archive} | tidemark log list -"),
        format!("tidemark log list <(cat {archive})"),
    ] {
        let (code, text) = run(&cluster, &line);
        let is_named = text.contains("is an audit export or archive, not a log export");
        assert!(code == PRE_CHECK && is_named, "{line}: {text}");
        assert!(text.contains("tidemark audit list --archives"), "{text}");
    }
    // The check takes nothing out of a pipe, and a damaged file is still called damaged.
    for (line, expected) in [
        ("cat files/main.log | tidemark log replay -", "entries from"),
        (
            "tidemark backup verify <(cat files/main.backup)",
            "checksum",
        ),
        (
            "tidemark drill start --kind restore --keys nodes/1/keys.toml --store files/main.log",
            "is a log export, not a backup",
        ),
        (
            "head -c 500 files/main.log | tidemark log list -",
            "damaged",
        ),
    ] {
        let (_, text) = run(&cluster, line);
        assert!(text.contains(expected), "{line}: {text}");
    }
}

#[test]
fn files_of_other_programs_have_no_kind() {
    let inputs = repository("tests/compat/scenarios/inputs");
    let files = fs::read_dir(inputs).unwrap().map(|one| one.unwrap().path());
    let is_foreign = |path: &PathBuf| {
        let extension = path.extension().unwrap_or_default();
        ["csv", "json", "txt"].iter().any(|one| extension == *one)
    };
    let foreign: Vec<_> = files.filter(is_foreign).collect();
    assert!(foreign.len() > 5, "{foreign:?}");
    for path in foreign {
        let import = InputFiles::single("account import", "accounts", &path).unwrap();
        assert_eq!(import.check(), Ok(()));
    }
}
