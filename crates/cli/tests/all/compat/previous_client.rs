//! Checks that the last release's CLI keeps working against this build: its signatures, its updates
//! and its verifier. Most of these need only what the release recorded; two run its binary.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use consensus::storage::export::read_log;
use domain::access::approval::Act;
use domain::access::update::keepable_fields;
use domain::audit::Kind;
use domain::state::RULES_VERSION;
use domain::{Command, LineId, State};
use evidence::export::{Reader, Record};

use super::runner::Runner;
use super::serde_names::{self, KnownNames, UsedNames};
use super::stored::{NODES, unpack};
use super::upgrade_steps::UpgradeSteps;
use super::{entries, file_name, last_release, releases_with};
use crate::cluster::{Cluster, TIDEMARK, code_and_text, repository, run, until, with};

/// Precedes a stored name, such as `Row.colour`, in an upgrade step: ordinary trails now have it, so
/// the last release's verifier reports them as newer.
const TRAIL_WITHOUT: &str = "trail without ";

/// Whether an upgrade step names a field or variant that this build has added.
pub(super) fn is_added_to_trail(step: &str) -> bool {
    step.strip_prefix(TRAIL_WITHOUT).is_some_and(|name| {
        let current = KnownNames::parse(&serde_names::record(&repository("")).join("\n"));
        current.has(name) && !KnownNames::read(&last_release()).has(name)
    })
}

/// Returns the names that an export's records use.
fn names_in(export: &Path) -> UsedNames {
    let mut used = UsedNames::default();
    for record in Reader::default().take(&fs::read(export).unwrap()).unwrap() {
        match record {
            Record::Row(row) => used.add(&row),
            Record::Checkpoint(checkpoint) => used.add(&checkpoint),
            Record::UnknownRow(link) => panic!("unreadable: {link:?}"),
        }
    }
    used
}

/// Fails if the export has a field or variant that the release's verifier could not decode, unless an
/// upgrade step names it.
pub(super) fn assert_readable(export: &Path, release: &Path) {
    let (used, mut known) = (names_in(export), KnownNames::read(release));
    let upgrade = UpgradeSteps::since(release);
    let unknown = |known: &KnownNames| {
        let names = known.unknown(&used.written).into_iter();
        let names = names.map(|name| format!("{TRAIL_WITHOUT}{name}"));
        Vec::from_iter(names.filter(|name| !upgrade.covers(name)))
    };
    let gone = unknown(&known);
    assert!(
        gone.is_empty(),
        "no new feature was used in {}, but these are gone without an upgrade step: {gone:?}",
        file_name(export),
    );
    // The check can fail.
    known.forget("Row.verdict");
    assert_eq!(unknown(&known), ["trail without Row.verdict"]);
}

/// Checks the trail of a release's cluster, once this build has raised its rules version.
pub(super) fn assert_raised_trail_is_readable(runner: &Runner, release: &Path) {
    let export = runner.folder().join("raised.audit");
    await_current_rules(&runner.cluster);
    let command = ["audit", "export", export.to_str().unwrap()];
    runner.cluster.expect(&command, 0, &[]);
    let raise = format!("Kind.{:?}", Kind::RulesRaised);
    assert_eq!(
        names_in(&export).written.contains(&raise),
        began_under_older_rules(&runner.cluster)
    );
    assert_readable(&export, release);
}

/// False for the latest release's cluster, until a later rules version is added.
fn began_under_older_rules(cluster: &Cluster) -> bool {
    let founding = super::read(&cluster.path("nodes/1/founding.json"));
    let founding: serde_json::Value = serde_json::from_str(&founding).unwrap();
    founding["rules_version"] != RULES_VERSION
}

fn await_current_rules(cluster: &Cluster) {
    until("the rules version is raised", || {
        let status = cluster.status(1, &["--output", "json"]).stdout;
        let status: serde_json::Value = serde_json::from_slice(&status).unwrap_or_default();
        status["rules_version"] == RULES_VERSION
    });
}

/// Passes each command of the logs that a release exported to `visit`, with the state before it.
fn replay_logs(release: &Path, mut visit: impl FnMut(&State, &Command)) {
    for archive in ["files", "held", "controls"] {
        if !release.join(format!("{archive}.tar.xz")).exists() {
            continue;
        }
        let (runner, _) = unpack(release, archive);
        let mut logs = entries(&runner.folder().join("files"));
        logs.retain(|path| file_name(path).ends_with(".log"));
        for log in logs {
            let mut state = State::unfounded();
            for entry in read_log(&log).unwrap() {
                if let (at, Some(envelope)) = entry.unwrap() {
                    visit(&state, &envelope.command);
                    domain::apply(&mut state, &LineId::Main, at, &envelope);
                }
            }
        }
    }
}

/// Decoding gives every later field its default, so this covers the fields of future releases too.
#[test]
fn every_operation_that_a_release_signed_keeps_its_digest() {
    let mut used = UsedNames::default();
    // Logs and audit trails store signatures, so this includes the earlier releases.
    for release in releases_with("held.tar.xz") {
        replay_logs(&release, |state, command| {
            let (act, approvals) = if let Command::Signed(signed) = command {
                let act = Act::from_command(state, command).unwrap();
                (act, vec![&signed.approval])
            } else if let Command::Promote(begin) = command {
                let order = &begin.certificate;
                (order.act(), order.by.values().collect())
            } else {
                return;
            };
            for approval in approvals {
                assert_eq!(approval.statement.arguments, act.digest(), "{act:?}");
                used.add(&act);
            }
        });
    }
    let names = super::read(&last_release().join(serde_names::FILE));
    let is_operations = |line: &&str| line.starts_with("Act ") && line.contains(" Policy ");
    let operations = names
        .lines()
        .find(is_operations)
        .unwrap()
        .split(' ')
        .skip(1);
    let unsigned: Vec<&str> = operations
        .filter(|one| !used.written.contains(&format!("Act.{one}")))
        .collect();
    assert!(unsigned.is_empty(), "no scenario signs {unsigned:?}");
}

/// The stored commands that replace a whole record, by their method.
const UPDATES: [&str; 6] = [
    "ApproveRetention",
    "ChangeWitness",
    "Register",
    "RegisterApplication",
    "SetCalendar",
    "SetPolicy",
];

#[test]
fn every_update_keeps_the_fields_that_the_last_release_does_not_know() {
    let release = last_release();
    let (mut used, mut methods) = (UsedNames::default(), BTreeSet::new());
    replay_logs(&release, |_, command| {
        if UPDATES.contains(&command.method()) {
            methods.insert(command.method());
            used.add(command);
        }
    });
    assert_eq!(Vec::from_iter(methods), UPDATES);
    let mut known = KnownNames::read(&release);
    let encoded = known.unknown(&used.written);
    assert!(
        encoded.is_empty(),
        "skip these at their default: {encoded:?}"
    );
    let dropped = |known: &KnownNames| {
        let mut unknown = known.unknown(&used.skipped);
        unknown.retain(|name| keepable_fields().all(|one| !name.ends_with(&format!(".{one}"))));
        unknown.join(", ")
    };
    assert_eq!(dropped(&known), "", "add these to `domain::access::update`");

    // The check can fail.
    known.forget("Policy.drill_rto_ms");
    assert_eq!(dropped(&known), "Policy.drill_rto_ms");
}

fn previous_binary() -> PathBuf {
    let path = std::env::var_os("TIDEMARK_PREVIOUS_BIN");
    path.expect("TIDEMARK_PREVIOUS_BIN").into()
}

/// The scenario includes the release's updates. The nodes' binary verifies the trails.
#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn previous_cli_runs_all_its_commands_on_a_new_cluster() {
    let release = last_release();
    let mut runner = Runner::new(Path::new(TIDEMARK), &release.join("inputs"));
    runner.client = Some(previous_binary());
    runner.run(&release.join("commands.txt"));
}

#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn previous_cli_updates_and_verifies_across_the_raise_of_the_rules_version() {
    let (previous, timetable) = (previous_binary(), repository("deploy/demo/timetable.toml"));
    let mut cluster = Cluster::start_nodes(&NODES, || {
        Cluster::initialise_with_binary(&previous, &timetable, &["--nodes", "1"])
    });
    let (profile, policy) = (cluster.profile(), cluster.path("policy.toml"));
    let old = |command: &str| {
        let words: Vec<&str> = command.split(' ').collect();
        let (code, text) = code_and_text(&run(&previous, &with(&words, &["--profile", &profile])));
        assert_eq!(code, 0, "{command}: {text}");
        text
    };
    let approve = |command: &str| {
        for operator in ["alice", "bob"] {
            old(&format!(
                "{command} --reason test --timeout 2m --as {operator}"
            ));
        }
    };
    approve("application register orders --api --issuer https://login.example");
    approve("application register trading --redirect-uri https://app.example/ --audience orders");

    cluster.use_binary(Path::new(TIDEMARK));
    cluster.kill_and_start(&NODES);
    await_current_rules(&cluster);
    cluster.wait_until_protected();

    approve("application update trading --label Trading");
    let show = ["application", "show", "trading"];
    cluster.expect(&show, 0, &["Trading", "orders"]);
    let shown = old("policy show").replace("activations_an_hour = 3", "activations_an_hour = 2");
    fs::write(&policy, shown).unwrap();
    approve(&format!("policy set {}", policy.display()));
    let settings = ["activations_an_hour = 2", "self_service_reset = true"];
    cluster.expect(&["policy", "show"], 0, &settings);

    assert!(old("audit list --kind RulesRaised").contains(&format!("to {RULES_VERSION}")));

    let export = cluster.path("raised.audit");
    for command in [
        ["audit", "verify", "--all-nodes"],
        ["audit", "export", export.to_str().unwrap()],
    ] {
        let output = run(&previous, &with(&command, &["--profile", &profile]));
        let (code, text) = code_and_text(&output);
        if UpgradeSteps::since(&last_release()).has_any(TRAIL_WITHOUT) {
            assert!(code == 3 && text.contains("newer"), "{code}: {text}");
        } else {
            assert_eq!(code, 0, "{text}");
        }
    }
    cluster.expect(&["audit", "verify", "--all-nodes"], 0, &["whole"]);
}
