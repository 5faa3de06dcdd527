//! Findings about the nodes' machines: disks, clocks, keys, certificates, hooks and the network.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use consensus::runtime::clock::{HoldoverClock, OffsetClock};
use credential::pki::authority::{Authority, Validity};
use domain::{NodeId, UnixMs};
use proto::health::Code;
use server::node::{Environment, Node};
use testkit::ports::{free_address, loopbacks};
use tests::relay::Relay;
use tokio::runtime::Runtime;

use super::reader::{READER, Reader};
use super::upkeep::single_centre;
use crate::cluster::{Cluster, TIDEMARK, code_and_text, free_ports, tidemark, until, with};
use crate::exit::DONE;
use crate::failover::witness::harness::{EAST, WEST, Witness, as_bob, initialise, until_done};
use crate::key_management::unwrapping::{configure, distribute, node_file, with_wraps};

const HOUR_MS: i64 = 3_600_000;

#[track_caller]
pub(super) fn run_offline(arguments: &[&str]) {
    let (code, text) = code_and_text(&tidemark(arguments));
    assert_eq!(code, DONE, "{text}");
}

/// Starts a node in this process, where the test can set the clock of its machine.
fn start_with_clock(runtime: &Runtime, cluster: &Cluster, node: u64, clock: &OffsetClock) -> Node {
    let config = server::Config::read(&node_file(cluster, node, "node.toml")).unwrap();
    let environment = Environment {
        clock: Arc::new(HoldoverClock::new(clock.clone())),
        ..Environment::default()
    };
    let started = runtime.block_on(Box::pin(Node::start_in(config, environment)));
    started.unwrap()
}

#[test]
fn expired_certificate_is_reported_until_its_replacement_is_loaded() {
    let mut cluster = single_centre();
    let file = node_file(&cluster, EAST, "node.pem");
    let valid = fs::read_to_string(&file).unwrap();
    let anchor = fs::read_to_string(node_file(&cluster, EAST, "anchors/peer.pem")).unwrap();
    let past = Validity {
        not_before: UnixMs(1_600_000_000_000),
        not_after: UnixMs(1_700_000_000_000),
    };
    let authority = Authority::create("expired", past).unwrap();
    let chain = [valid.as_str(), authority.certificate_pem(), anchor.as_str()];
    fs::write(&file, chain.concat()).unwrap();
    cluster.kill_and_start(&[EAST]);
    let expired = READER
        .sees(&cluster, Code::CertificateExpired)
        .advises("physical", "replace the node's certificate file");

    fs::write(&file, valid).unwrap();
    let process = cluster.process(EAST).to_string();
    let sent = Command::new("kill").args(["-HUP", &process]).status();
    assert!(sent.unwrap().success());
    expired.goes(&cluster);
}

#[test]
fn printed_repair_sets_back_a_line_whose_clock_ran_ahead() {
    let mut cluster = Cluster::empty(Path::new(TIDEMARK));
    let folder = cluster.parent().join("cluster");
    let (host, port) = (loopbacks()[0].to_string(), free_ports().to_string());
    let init = ["init", "--single-centre", "--nodes", "1", "--always-open"];
    let init = with(&init, &["--dir", folder.to_str().unwrap()]);
    run_offline(&with(&init, &["--host", &host, "--port", &port]));

    let (runtime, clock) = (Runtime::new().unwrap(), OffsetClock::default());
    clock.set_offset_ms(8 * HOUR_MS);
    let node = start_with_clock(&runtime, &cluster, EAST, &clock);
    until("the log has an entry with the wrong time", || {
        node.lines().main().state().node_key(NodeId(EAST)).is_some()
    });
    runtime.block_on(node.stop());
    // The node's remaining tasks hold the lock on its folder.
    drop(runtime);

    cluster.spawn(&[EAST]);
    let ahead = READER
        .sees(&cluster, Code::ClockAhead)
        .checks_first("the machines' time is right");
    until("the node can repair the clock", || {
        cluster.operator(&["clock", "repair", "--dry-run"]).0 == DONE
    });
    ahead.run_command(&cluster).goes(&cluster);
}

#[test]
fn slow_clock_and_clock_step_are_reported_until_the_time_is_corrected() {
    let mut cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&[]));
    cluster.kill(&[WEST]);
    let (runtime, clock) = (Runtime::new().unwrap(), OffsetClock::default());
    let node = start_with_clock(&runtime, &cluster, WEST, &clock);
    let reader = Reader::at(EAST);

    clock.set_offset_ms(-1_000);
    let offset = reader
        .sees_with(&cluster, Code::ClockOffset, "the clock of node 2 is")
        .advises("physical", "time synchronisation at node 2");
    clock.set_offset_ms(0);
    offset.goes(&cluster);

    clock.set_offset_ms(HOUR_MS);
    let step = reader
        .sees_with(&cluster, Code::ClockStepHeld, "node 2 stepped")
        .advises("physical", "correct it now");
    clock.set_offset_ms(0);
    step.goes(&cluster);
    runtime.block_on(node.stop());
}

#[test]
fn damaged_key_file_and_missing_fence_hook_are_reported_until_the_files_are_in_place() {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || {
        let cluster = initialise(&[]);
        for node in [EAST, WEST] {
            let config = node_file(&cluster, node, "node.toml");
            let text = fs::read_to_string(&config).unwrap();
            fs::write(config, format!("fence_hook = 'fence'\n{text}")).unwrap();
        }
        cluster
    });
    fs::write(node_file(&cluster, WEST, "keys.toml"), "damaged").unwrap();
    let hook = READER
        .sees_with(&cluster, Code::FenceHookUnusable, "does not exist")
        .advises("physical", "fix the hook");
    let keys = READER
        .sees_with(&cluster, Code::KeyFileInvalid, "node 2")
        .advises("physical", "copy keys.toml from another node");

    distribute(&cluster);
    for node in [EAST, WEST] {
        let program = node_file(&cluster, node, "fence");
        fs::write(&program, "#!/bin/sh\nexit 1\n").unwrap();
        fs::set_permissions(program, fs::Permissions::from_mode(0o700)).unwrap();
    }
    keys.goes(&cluster);
    hook.goes(&cluster);
}

/// Initialises a cluster whose node at west unwraps its key file with the recovery key.
fn with_west_on_recovery_key() -> Cluster {
    let cluster = with_wraps(&["east", "west"]);
    let path = |node: u64, name: &str| node_file(&cluster, node, name).display().to_string();
    let keys = path(EAST, "keys.toml");
    let hook = format!("hook:{}", path(EAST, "hook"));
    let recovery = format!("file:{}", path(WEST, "recovery.key"));
    let wrap = ["key", "wrap", "--name", "recovery", "--file", &keys];
    run_offline(&with(&wrap, &["--with", &recovery, "--unwrap-with", &hook]));
    distribute(&cluster);
    configure(&cluster, WEST, "file:recovery.key");
    cluster
}

#[test]
fn failing_key_source_and_recovery_key_are_reported_until_each_node_uses_its_source() {
    let mut cluster = Cluster::start_nodes(&[EAST, WEST], with_west_on_recovery_key);
    let down = node_file(&cluster, EAST, "hook.down");
    fs::write(&down, "").unwrap();
    // `doctor` makes every node unwrap its key file again.
    cluster.operator(&["doctor"]);
    let failing = Reader::at(EAST)
        .sees_with(&cluster, Code::KeyUnwrapFailing, "the vault is sealed")
        .advises("physical", "repair its key source");
    fs::remove_file(down).unwrap();

    let recovery = Reader::at(WEST)
        .sees_with(&cluster, Code::RecoveryKeyInUse, "node 2 of west")
        .advises("physical", "its centre's key source");
    configure(&cluster, WEST, "hook:hook");
    cluster.kill_and_start(&[WEST]);
    assert!(cluster.ready());
    recovery.goes(&cluster);
    failing.goes(&cluster);
}

#[test]
fn slow_link_is_reported_until_it_is_fast_again() {
    let (runtime, relay) = (Runtime::new().unwrap(), Relay::default());
    let cluster = Cluster::start_nodes(&[EAST, WEST], || {
        let cluster = initialise(&[]);
        runtime.block_on(relay.route(&cluster.path(""), EAST, [WEST]));
        cluster
    });
    relay.set_round_trip(Duration::from_millis(400));
    let slow = Reader::at(EAST)
        .sees(&cluster, Code::LinkSlow)
        .advises("physical", "check the link between the centres");
    relay.set_round_trip(Duration::ZERO);
    slow.goes(&cluster);
}

/// Writes a loopback address in its IPv6 form, which the check does not exempt as a trial.
fn mapped(ip: IpAddr) -> String {
    format!("::ffff:{ip}")
}

#[test]
fn witness_on_a_nodes_host_is_reported_until_it_is_moved() {
    let [host, third_site] = loopbacks().map(mapped);
    let address = format!("[{host}]:{}", free_address().port());
    let flags = ["--witness", "manual", "--witness-address", &address];
    let flags = with(&flags, &["--host", &host]);
    let cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&flags));
    let _first = Witness::start(&cluster.path("witness"));
    let misplaced = READER
        .sees_with(&cluster, Code::WitnessMisplaced, "shares a host")
        .advises("physical", "a third site");

    let folder = cluster.path("third");
    let address = format!("[{third_site}]:{}", free_address().port());
    let init = ["witness", "init", "--dir", folder.to_str().unwrap()];
    let text = cluster.expect(&with(&init, &["--address", &address]), DONE, &[]);
    let mut words = text.split_whitespace();
    let key = words.find(|word| word.len() == 64).unwrap();
    let _second = Witness::start(&folder);
    let replace = ["witness", "replace", "--address", &address, "--key", key];
    let replace = with(&replace, &["--reason", "a third site"]);
    until_done(&cluster, EAST, &replace);
    until_done(&cluster, EAST, &as_bob(&replace));
    misplaced.goes(&cluster);
}
