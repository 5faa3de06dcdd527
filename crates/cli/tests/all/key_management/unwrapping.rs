//! Runs one node per centre on a key file that a shell hook wraps, and breaks the hook.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tests::cast::LAU;

use crate::cluster::{Cluster, code_and_text, repository, tidemark, until, until_ok, with};
use crate::exit::{DONE, PRE_CHECK};
use crate::grpc_clients::GrpcClients;

/// Logs its calls. The files `hook.down` and `hook.hung` make it fail and hang.
const HOOK: &str = r#"#!/bin/sh
echo "$1 $2" >>"$0.calls"
while [ -e "$0.hung" ]; do sleep 0.1; done
if [ -e "$0.down" ]; then echo 'the vault is sealed' >&2; exit 1; fi
tr 'A-Za-z' 'N-ZA-Mn-za-m'
"#;
pub(crate) const FAILING: &str = "KEY_UNWRAP_FAILING";

pub(crate) fn node_file(cluster: &Cluster, node: u64, name: &str) -> PathBuf {
    cluster.path(&format!("nodes/{node}/{name}"))
}

pub(crate) fn initialise() -> Cluster {
    Cluster::initialise_with(&repository("deploy/demo/timetable.toml"), &["--nodes", "1"])
}

/// Sets or replaces a node's `unwrap_with`.
pub(crate) fn configure(cluster: &Cluster, node: u64, source: &str) {
    let path = node_file(cluster, node, "node.toml");
    let text = fs::read_to_string(&path).unwrap();
    let others = text.lines().filter(|line| !line.starts_with("unwrap_with"));
    let others = others.collect::<Vec<_>>().join("\n");
    fs::write(path, format!("unwrap_with = '{source}'\n{others}\n")).unwrap();
}

/// Copies node 1's key file to node 2.
pub(crate) fn distribute(cluster: &Cluster) {
    let partial = node_file(cluster, 2, "keys.new");
    fs::copy(node_file(cluster, 1, "keys.toml"), &partial).unwrap();
    fs::rename(partial, node_file(cluster, 2, "keys.toml")).unwrap();
}

/// Runs a `key` command on node 1's key file, whose path follows `arguments`.
fn edit_keys(cluster: &Cluster, arguments: &[&str]) {
    let file = node_file(cluster, 1, "keys.toml");
    let hook = format!("hook:{}", node_file(cluster, 1, "hook").display());
    let more = [file.to_str().unwrap(), "--unwrap-with", &hook];
    let (code, text) = code_and_text(&tidemark(&with(arguments, &more)));
    assert_eq!(code, DONE, "{text}");
}

/// Initialises a cluster in which each node has its own hook, and the key file has these wraps.
pub(crate) fn with_wraps(names: &[&str]) -> Cluster {
    let cluster = initialise();
    for node in [1, 2] {
        let hook = node_file(&cluster, node, "hook");
        fs::write(&hook, HOOK).unwrap();
        fs::set_permissions(hook, fs::Permissions::from_mode(0o700)).unwrap();
        configure(&cluster, node, "hook:hook");
    }
    let hook = format!("hook:{}", node_file(&cluster, 1, "hook").display());
    for name in names {
        let wrap = ["key", "wrap", "--name", name, "--with", &hook, "--file"];
        edit_keys(&cluster, &wrap);
    }
    distribute(&cluster);
    cluster
}

fn calls(cluster: &Cluster, node: u64) -> Vec<String> {
    let text = fs::read_to_string(node_file(cluster, node, "hook.calls")).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// Waits until node 1's status has these words, or with `is_wanted` false, lacks them.
pub(crate) fn wait_for_status(cluster: &Cluster, words: &str, is_wanted: bool) {
    until_ok(words, || {
        let (code, text) = code_and_text(&cluster.status(1, &["--output", "json"]));
        let holds = code == DONE && text.contains(words) == is_wanted;
        holds.then_some(()).ok_or(text)
    });
}

#[test]
fn logins_need_no_hook_and_a_rotation_during_its_outage_completes_afterwards() {
    let cluster = Cluster::start_nodes(&[1, 2], || with_wraps(&["east", "west"]));
    assert_eq!(calls(&cluster, 2)[0], "unwrap west");
    let grpc = GrpcClients::connect(&cluster);
    let before = calls(&cluster, 1).len();
    for _ in 0..3 {
        grpc.runtime.block_on(grpc.cluster.with_card(&LAU));
    }
    let after = calls(&cluster, 1).len();
    assert!(after <= before + 1, "only the periodic test calls the hook");
    let (_, report) = cluster.operator(&["doctor", "--all"]);
    assert!(
        report.contains("east: wrap east opens at node 1"),
        "{report}"
    );
    assert!(
        report.contains("west: wrap west opens at node 2"),
        "{report}"
    );

    let down = node_file(&cluster, 2, "hook.down");
    fs::write(&down, "").unwrap();
    let words = ["node 2 of west cannot unwrap", "the vault is sealed"];
    cluster.expect(&["doctor"], PRE_CHECK, &words);
    wait_for_status(&cluster, "this node cannot restart or take a new key", true);
    let switchover = ["centre", "switchover", "--to", "west", "--reason", "a test"];
    until("a switchover is allowed", || {
        cluster.operator(&with(&switchover, &["--dry-run"])).0 == DONE
    });

    edit_keys(&cluster, &["key", "add"]);
    distribute(&cluster);
    until("node 1 has the new key", || {
        cluster.operator(&["key", "announce", "3", "--node", "1"]).0 == DONE
    });
    cluster.expect(&["key", "use", "3"], PRE_CHECK, &[]);
    fs::remove_file(down).unwrap();
    until("node 2 has the new key", || {
        cluster.operator(&["key", "use", "3"]).0 == DONE
    });
    wait_for_status(&cluster, FAILING, false);
    grpc.runtime.block_on(grpc.cluster.with_card(&LAU));
}

#[test]
fn hung_hook_raises_a_warning_and_delays_neither_logins_nor_shutdown() {
    let mut cluster = Cluster::start_nodes(&[1, 2], || with_wraps(&["east"]));
    let grpc = GrpcClients::connect(&cluster);
    fs::write(node_file(&cluster, 1, "hook.hung"), "").unwrap();
    let start_unwrap = || {
        let (before, path) = (
            calls(&cluster, 1).len(),
            node_file(&cluster, 1, "keys.toml"),
        );
        let text = fs::read_to_string(&path).unwrap();
        let partial = path.with_extension("new");
        fs::write(&partial, format!("{text}# changed\n")).unwrap();
        fs::rename(partial, path).unwrap();
        until("the hook is called", || calls(&cluster, 1).len() > before);
    };
    start_unwrap();
    grpc.runtime.block_on(grpc.cluster.with_card(&LAU));
    wait_for_status(&cluster, "no response in 10 s", true);

    start_unwrap();
    let began = Instant::now();
    let (code, log) = cluster.terminate(1);
    assert_eq!(code, DONE, "{log}");
    assert!(began.elapsed() < Duration::from_secs(9), "{log}");
}

#[test]
fn check_only_warns_of_a_failing_hook_and_a_reload_does_not_call_it() {
    let cluster = with_wraps(&["east"]);
    let config = node_file(&cluster, 2, "node.toml");
    let serve = |more: &[&str], expected: i32, words: &str| {
        let arguments = with(&["serve", "--config", config.to_str().unwrap()], more);
        let (code, text) = code_and_text(&tidemark(&arguments));
        assert!(code == expected && text.contains(words), "{code}: {text}");
    };
    serve(&["--check", "--no-unwrap"], DONE, "keys were not checked");
    assert!(calls(&cluster, 2).is_empty());
    serve(&["--check"], DONE, "is valid for node 2\n");
    fs::write(node_file(&cluster, 2, "hook.down"), "").unwrap();
    serve(&["--check"], DONE, "the vault is sealed");
    serve(&[], PRE_CHECK, "the vault is sealed");

    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.split_once('\n').unwrap().1).unwrap();
    serve(&["--check", "--no-unwrap"], PRE_CHECK, "unwrap_with");

    let exposed = node_file(&cluster, 2, "recovery.key");
    fs::write(&exposed, "").unwrap();
    fs::set_permissions(&exposed, fs::Permissions::from_mode(0o644)).unwrap();
    let rest = fs::read_to_string(&config).unwrap();
    fs::write(
        &config,
        format!("unwrap_with = 'file:recovery.key'\n{rest}"),
    )
    .unwrap();
    serve(&["--check"], DONE, "recovery.key (mode 644)");
}

#[test]
fn hook_that_returns_a_wrong_key_for_another_wrap_still_opens_its_own() {
    let folder = tempfile::tempdir().unwrap();
    for (name, count) in [("east", 8), ("west", 16)] {
        // Each hook swaps two parts of the text, which leaves it valid base64.
        let filter = format!(r"sed -E 's/^(.{{{count}}})(.{{{count}}})/\2\1/'");
        let path = folder.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{filter}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let source = |name: &str| format!("hook:{}", folder.path().join(name).display());
    let wraps = ["east", "west"].map(|name| format!("--wrap={name}={}", source(name)));
    let timetable = repository("deploy/demo/timetable.toml");
    let cluster = Cluster::initialise_with(&timetable, &["--nodes=1", &wraps[0], &wraps[1]]);

    let text = fs::read_to_string(node_file(&cluster, 2, "keys.toml")).unwrap();
    let east = source("east").parse().unwrap();
    let opened = custody::open(&text, Some(&east), Some("west")).unwrap();
    assert_eq!(opened.wrap.as_deref(), Some("east"));
}
