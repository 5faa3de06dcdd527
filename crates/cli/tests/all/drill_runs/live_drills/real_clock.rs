//! Runs one drill of each kind in a row, on six processes and the real clock, under client load.
//! The drill runner and a node are killed in each phase.

#![allow(clippy::print_stdout, reason = "the test prints its measurements")]

use std::path::Path;
use std::time::{Duration, Instant};

use domain::UnixMs;
use tests::Recorder;
use tests::cast::{CHAN, LAU};
use tests::cluster::{EAST, WEST};

use super::{claims, report, start};
use crate::cluster::{
    ALL, Cluster, PRIMARY, RunningCommand, TIDEMARK, code_and_text, free_ports, tidemark,
};
use crate::drill_runs::scripts::{grants, register_script};
use crate::exit::{DONE, LOSS, PRE_CHECK, UNKNOWN};
use crate::grpc_clients::GrpcClients;

const MINUTE_MS: u64 = 60_000;
/// The time limit for one phase. A phase may wait twice for the next authenticator code.
const PHASE_MAX: Duration = Duration::from_secs(150);
/// The upper bound on the whole test's duration.
const TEST_MINUTES: u64 = 20;

/// The cluster's local date and time, `minutes` from now.
fn local_time_in(minutes: u64) -> (String, String) {
    let now = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap();
    let text = UnixMs(now).plus(minutes * MINUTE_MS).to_string();
    (text[..10].to_owned(), text[11..16].to_owned())
}

/// Writes a timetable whose only session today has just opened, and returns its path.
fn timetable(folder: &Path, id: &str, centre: &str) -> String {
    let ((day, opens), (_, closes)) = (local_time_in(0), local_time_in(TEST_MINUTES / 2));
    let text = format!(
        "[[weekly]]\nid = \"late\"\nweekdays = [\"Mon\", \"Tue\", \"Wed\", \"Thu\", \"Fri\"]\n\
         opens = \"23:00\"\ncloses = \"23:30\"\n\
         [[day]]\ndate = {day}\nbusiness = false\n\
         [[day.session]]\nid = \"{id}\"\ncentre = \"{centre}\"\n\
         opens = \"{opens}\"\ncloses = \"{closes}\"\npurpose = \"drill\"\nsource = \"test\"\n"
    );
    let path = folder.join("timetable.toml");
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn initialise() -> Cluster {
    let cluster = Cluster::empty(Path::new(TIDEMARK));
    let (dir, port) = (cluster.parent().join("cluster"), free_ports().to_string());
    let timetable = timetable(cluster.parent(), "day", EAST);
    let init = ["init", "--dir", dir.to_str().unwrap(), "--port", &port];
    let (code, output) = code_and_text(&tidemark(
        &[&init[..], &["--timetable", &timetable]].concat(),
    ));
    assert_eq!(code, DONE, "{output}");
    // The clients log in by card, but a real-clock profile omits the card CA. Add it.
    let profile = std::fs::read_to_string(cluster.profile()).unwrap();
    let cards = "[cards]\ncert = \"ca/card.pem\"\nkey = \"ca/card.key\"\n";
    std::fs::write(cluster.profile(), format!("{profile}\n{cards}")).unwrap();
    cluster
}

/// Runs an operator's command. Accepts `LOSS`, because a recent kill may degrade replication.
fn operate(cluster: &Cluster, arguments: &[&str]) {
    let (code, output) = cluster.operator(arguments);
    assert!([DONE, LOSS].contains(&code), "{arguments:?}\n{output}");
}

fn grant(cluster: &Cluster, session: Option<&str>, operations: &[&str], runs: &str) {
    let [from, until] =
        [local_time_in(0), local_time_in(TEST_MINUTES)].map(|(day, time)| format!("{day} {time}"));
    let mut grant = vec!["script", "grant", "saturday", "--runs", runs];
    grant.extend(session);
    grant.extend(["--from", &from, "--until", &until, "--reason", "a drill"]);
    for operation in operations.iter().chain(&["canary"]) {
        grant.extend(["--act", operation]);
    }
    for who in ["alice", "bob"] {
        operate(cluster, &[&grant[..], &["--as", who]].concat());
    }
}

fn schedule(cluster: &Cluster, session: &str, open: &str) {
    let file = timetable(cluster.parent(), session, WEST);
    operate(cluster, &["calendar", "set", &file, "--reason", "a drill"]);
    grant(cluster, Some(session), &[open, "close", "rollover"], "3");
}

/// A drill that is restarted whenever it exits, as a scheduler would do.
struct Drill {
    folder: &'static str,
    arguments: Vec<&'static str>,
    running: Option<RunningCommand>,
}

impl Drill {
    fn new(folder: &'static str, flags: &[&'static str]) -> Self {
        let common = [folder, "--require-canary", "--ok-if-done", "--rpo", "0s"];
        Self {
            folder,
            arguments: [&common[..], &["--rto", "3m"], flags].concat(),
            running: None,
        }
    }

    /// Runs the drill until its journal or output contains `text`.
    fn run_until(&mut self, cluster: &Cluster, text: &str) {
        let (began, journal) = (
            Instant::now(),
            cluster.path(self.folder).join("journal.json"),
        );
        let mut last = String::new();
        loop {
            assert!(began.elapsed() < PHASE_MAX, "no \"{text}\":\n{last}");
            let spawn = || RunningCommand::start(start(cluster, &self.arguments));
            let run = self.running.get_or_insert_with(spawn);
            let saved = std::fs::read_to_string(&journal).unwrap_or_default();
            if saved.contains(text) || run.has_printed(text) {
                println!("{}: {text} after {:?}", self.folder, began.elapsed());
                return;
            }
            if run.has_printed("tidemark: ") {
                let (code, output) = self.running.take().unwrap().end();
                println!("{output}");
                // A node that is starting fails the pre-checks, or degrades replication.
                assert!([PRE_CHECK, UNKNOWN, LOSS].contains(&code), "{output}");
                last = output;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills the runner and a node once the journal or output contains `text`.
    fn kill_after(&mut self, cluster: &mut Cluster, text: &str, node: u64) {
        self.run_until(cluster, text);
        self.running = None;
        cluster.kill_and_start(&[node]);
    }

    /// Runs the drill to completion, and verifies the evidence bundle offline.
    fn finish(mut self, cluster: &Cluster, proofs: &[&str]) {
        self.run_until(cluster, "\"finished\": true");
        let (code, output) = self.running.take().unwrap().end();
        println!("{output}");
        let folder = cluster.path(self.folder);
        let report = report(&folder);
        assert_eq!(claims(&report, "FAIL"), [""; 0], "{report}");
        assert!([DONE, LOSS].contains(&code), "{output}");
        let passed = claims(&report, "PASS");
        for id in proofs
            .iter()
            .chain(&["I3", "nodes, full", "I4", "rto", "rpo"])
        {
            assert!(passed.contains(id), "{id}: {passed:?}");
        }
        let bundle = folder.join("evidence/evidence.tmk");
        let (bundle, key) = (bundle.to_str().unwrap(), report["key"].as_str().unwrap());
        let (code, output) = code_and_text(&tidemark(&["drill", "verify", bundle, "--key", key]));
        assert_eq!(code, DONE, "{output}");
        assert!(!folder.join("canary-secrets.json").exists());
    }
}

#[test]
fn three_drills_pass_in_a_row_while_clients_work_and_processes_are_killed() {
    const SESSION_PROOFS: [&str; 5] = [
        "I1",
        "I5",
        "canary-old-password",
        "canary-new-password",
        "canary-branch-token",
    ];
    // Wait if midnight is near: this test's sessions must not span it.
    while local_time_in(0).0 != local_time_in(TEST_MINUTES).0 {
        std::thread::sleep(Duration::from_secs(10));
    }
    let mut cluster = Cluster::start_nodes(&ALL, initialise);
    let grpc = GrpcClients::connect(&cluster);
    register_script(&cluster);
    for who in ["alice", "bob"] {
        operate(
            &cluster,
            &["canary", "enable", "--reason", "drills", "--as", who],
        );
    }
    let clients = grpc.runtime.block_on(async {
        let endpoints = [EAST, WEST].map(|centre| grpc.cluster.front_at(centre));
        let clients = Recorder::start(&grpc.cluster).await;
        let mut clients = clients.pausing(Duration::from_millis(500));
        clients.logs_in(&CHAN, endpoints.concat());
        clients.changes_password(&LAU, endpoints.concat());
        clients
    });
    grpc.wait_for_logins(&clients, EAST);

    grant(&cluster, None, &["switchover"], "2");
    let mut drill = Drill::new("moved", &["--kind", "failover-and-return", "--to", WEST]);
    drill.kill_after(&mut cluster, "Set up the canary", 2);
    drill.kill_after(&mut cluster, "Switch over to west", 4);
    drill.kill_after(&mut cluster, "Switch over to east", 1);
    drill.kill_after(&mut cluster, "Prove that every initiation", 6);
    drill.finish(&cluster, &["canary-login-west", "canary-login-east"]);
    grpc.wait_for_logins(&clients, EAST);
    operate(&cluster, &["session", "close", "day", "--confirm", "day"]);

    schedule(&cluster, "planned", "open");
    let mut drill = Drill::new("planned", &["--close-after", "5s"]);
    drill.kill_after(&mut cluster, "Set up the canary", 3);
    drill.kill_after(&mut cluster, "Open the session", 4);
    drill.kill_after(&mut cluster, "Log in on the branch", 5);
    grpc.wait_for_logins(&clients, WEST);
    drill.kill_after(&mut cluster, "Close the session", 1);
    drill.kill_after(&mut cluster, "Roll over", 2);
    drill.kill_after(&mut cluster, "Try the canary", 6);
    drill.finish(&cluster, &SESSION_PROOFS);

    schedule(&cluster, "off", "open-unplanned");
    let flags = ["--kind", "primary-off", "--wait-for-off", "2m"];
    let mut drill = Drill::new("off", &[&flags[..], &["--close-after", "5s"]].concat());
    drill.run_until(&cluster, "switch the primary off now");
    cluster.kill(&PRIMARY);
    drill.kill_after(&mut cluster, "Open the session", 6);
    drill.kill_after(&mut cluster, "Log in on the branch", 4);
    grpc.wait_for_logins(&clients, WEST);
    drill.kill_after(&mut cluster, "switch it on", 5);
    cluster.spawn(&PRIMARY);
    drill.kill_after(&mut cluster, "Roll over", 3);
    drill.finish(&cluster, &SESSION_PROOFS);

    grpc.runtime.block_on(clients.end());
    let listed = cluster.expect(&["drill", "list"], DONE, &["primary-off"]);
    assert_eq!(listed.matches("PASS").count(), 3, "{listed}");
    println!("{listed}\n{}", grants(&cluster));
}
