//! Runs pausing drills on an always-open service, where every delay of the runner is an outage.

use std::fs;

use serde_json::Value;
use tests::cast::LAU;
use tests::cluster::local;
use tests::relay::Relay;

use super::shadow::INCOMPLETE;
use super::{claims, enable_canaries, report, start};
use crate::cluster::{Cluster, RunningCommand, until, with};
use crate::drill_runs::scripts::{S2, grant_operations, register_script};
use crate::exit::{DONE, LOSS, PRE_CHECK, REFUSED};
use crate::grpc_clients::GrpcClients;

pub(super) const OPENS: &str = "2023-06-10 22:00";
pub(super) const CLOSES: &str = "2023-06-10 22:30";

/// Starts one node per centre, grants these operations, and moves to just before the drill.
pub(super) fn cluster_with(operations: &[&str]) -> (Cluster, GrpcClients) {
    configured_cluster(operations, |_| {})
}

fn configured_cluster(operations: &[&str], configure: impl Fn(&Cluster)) -> (Cluster, GrpcClients) {
    let folder = tempfile::tempdir().unwrap();
    let timetable = folder.path().join("timetable.toml");
    let text = format!(
        "always_open = true\n[[day]]\ndate = 2023-06-10\n[[day.session]]\nid = '{S2}'\n\
         centre = 'west'\npurpose = 'drill'\nopens = '22:00'\ncloses = '22:30'\nsource = 'test'\n"
    );
    fs::write(&timetable, text).unwrap();
    let initialise = || {
        let cluster = Cluster::initialise_with(&timetable, &["--nodes", "1"]);
        configure(&cluster);
        cluster
    };
    let cluster = Cluster::start_nodes(&[1, 2], initialise);
    let grpc = GrpcClients::connect(&cluster);
    cluster.wait_until_protected();
    register_script(&cluster);
    enable_canaries(&cluster);
    grant_operations(&cluster, operations, "2023-06-11 02:00");
    set_clock(&grpc, OPENS, 110);
    (cluster, grpc)
}

/// Sets the clock to some seconds before `time`.
pub(super) fn set_clock(grpc: &GrpcClients, time: &str, seconds: u64) {
    let time = local(time).minus(seconds * 1_000);
    grpc.runtime.block_on(grpc.cluster.until(time));
}

/// When the step whose title starts like this ended, by the cluster's clock.
fn end_of_step(cluster: &Cluster, title: &str) -> u64 {
    let journal = fs::read_to_string(cluster.path(S2).join("journal.json")).unwrap();
    let journal: Value = serde_json::from_str(&journal).unwrap();
    let mut steps = journal["record"]["steps"].as_array().unwrap().iter();
    let step = steps.find(|step| step["title"].as_str().unwrap().starts_with(title));
    let step = step.unwrap();
    step["at"].as_u64().unwrap() + step["took_ms"].as_u64().unwrap()
}

#[test]
fn an_early_runner_waits_opens_at_once_and_sends_a_hold_to_answer_holds() {
    let (cluster, grpc) = cluster_with(&["open", "rollover", "canary"]);
    let mut run = RunningCommand::start(start(&cluster, &["--require-canary"]));
    run.until(&format!("prepared; waiting until {OPENS}:00+08:00"));
    let people = &grpc.cluster;
    let token = grpc.runtime.block_on(people.with_card(&LAU));
    assert!(
        grpc.runtime
            .block_on(people.is_valid(&token, token.scope()))
    );

    set_clock(&grpc, OPENS, 2);
    run.until("Log in on the branch");
    let opens = local(OPENS).0;
    assert!(end_of_step(&cluster, "Set up the canary") < opens);
    let opened = end_of_step(&cluster, "Open the session");
    assert!((opens..opens + 10_000).contains(&opened), "{opened}");

    let (_, status) = cluster.operator(&["status", "--nodes"]);
    assert!(status.contains(&format!("due before {CLOSES}")), "{status}");

    let suspend = ["account", "suspend", "C00001U1", "--reason", "card stolen"];
    until("the branch suspends", || cluster.operator(&suspend).0 == 0);
    cluster.expect(&["account", "readiness"], DONE, &["C00001"]);
    // The prober logs in on the branch until the timetable closes it.
    set_clock(&grpc, CLOSES, 6);
    let (code, output) = run.end();
    assert_eq!(code, PRE_CHECK, "{output}");
    let advice = format!("an operator runs tidemark session answer-holds {S2}");
    assert!(output.contains(&advice), "{output}");
    let unrecorded = [S2, "not tested", "without a runner's result"];
    cluster.expect(&["drill", "list"], DONE, &unrecorded);

    let row = output.lines().find(|row| row.contains("C00001U1")).unwrap();
    let item = row.split_whitespace().next().unwrap();
    cluster.expect(
        &["session", "answer-holds", S2, "--repeat", item],
        DONE,
        &[],
    );
    let (code, output) = RunningCommand::start(start(&cluster, &[])).end();
    assert_eq!(code, DONE, "{output}");
    let report = report(&cluster.path(S2));
    let passed = claims(&report, "PASS");
    assert!(passed.contains(&"must-repeat"), "{output}");
    assert!(passed.contains(&"canary-branch-token"), "{output}");
    cluster.expect(&["drill", "list"], DONE, &[S2, "PASS"]);
}

#[test]
fn a_second_runner_is_refused_and_an_abandoned_drill_is_recorded_without_its_secrets() {
    let (mut cluster, grpc) = cluster_with(&["open", "rollover", "canary"]);
    let mut run = RunningCommand::start(start(&cluster, &["--require-canary"]));
    run.until("prepared; waiting");
    let (code, output) = RunningCommand::start(start(&cluster, &["--dir", "second"])).end();
    assert_eq!(code, PRE_CHECK, "{output}");
    assert!(
        output.contains("another drill is using the canaries"),
        "{output}"
    );

    // The first runner's credentials still work.
    set_clock(&grpc, OPENS, 2);
    run.until("PASS  Log in on the branch");
    let secrets = cluster.path(S2).join("canary-secrets.json");
    assert!(secrets.exists());
    cluster.kill(&[2]);
    let approve = ["session", "approve", S2, "--act", "resume"];
    cluster.expect_two_approvals(&approve, LOSS, "2 of 2");
    let abandon = ["session", "abandon", S2, "--confirm", S2];
    let flags = ["--accept-split-brain", "--reason", "west is down"];
    cluster.expect(&with(&abandon, &flags), LOSS, &[]);

    let reason = format!("{S2} was abandoned: west is down");
    let first = run.end();
    assert!(!secrets.exists(), "{}", first.1);
    for (code, output) in [first, RunningCommand::start(start(&cluster, &[S2])).end()] {
        assert_eq!(code, REFUSED, "{output}");
        assert!(output.contains(&format!("tidemark: {reason}")), "{output}");
    }
    let listed = cluster.expect(&["drill", "list"], DONE, &["FAIL"]);
    assert_eq!(listed.matches(&reason).count(), 1, "{listed}");
}

#[test]
fn a_scheduled_drills_runner_cancels_a_shadow_drill() {
    let (cluster, _grpc) = cluster_with(&["open", "rollover", "canary"]);
    let grant = [
        "script", "grant", "saturday", "--shadow", "--reason", "test",
    ];
    let until = ["--until", "2023-06-11 18:00"];
    cluster.expect_two_approvals(&with(&grant, &until), DONE, "2 of 2");
    let flags = ["--kind", "shadow", "--close-after", "10m"];
    let mut shadow = RunningCommand::start(start(&cluster, &flags));
    shadow.until("Prove that the secondary is ready");

    let mut run = RunningCommand::start(start(&cluster, &[S2, "--require-canary"]));
    run.until("prepared; waiting");
    let (code, output) = shadow.end();
    assert_eq!(code, INCOMPLETE, "{output}");
    assert!(output.contains("needs the canaries"), "{output}");
}

#[test]
fn the_primary_stays_stopped_only_while_a_runner_waits_for_it_to_be_off() {
    let (cluster, grpc) = cluster_with(&["open-unplanned", "rollover", "canary"]);
    let flags = ["--kind", "primary-off", "--wait-for-off", "10m"];
    let mut run = RunningCommand::start(start(&cluster, &flags));
    run.until("prepared; waiting");
    set_clock(&grpc, OPENS, 1);
    run.until("switch the primary off now");
    let is_missed = || {
        cluster
            .expect(&["drill", "list"], DONE, &[])
            .contains("MISSED")
    };
    // Longer than the primary waits by itself, and than one deferral lasts.
    while grpc.runtime.block_on(grpc.cluster.now()) < local(OPENS).plus(55_000) {
        assert!(!is_missed());
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    // The canary could log in all that time, but people could not.
    let probes = fs::read_to_string(cluster.path(S2).join("probes.jsonl")).unwrap();
    assert!(probes.matches("SESSION_CLOSED").count() > 30, "{probes}");

    drop(run);
    set_clock(&grpc, "2023-06-10 22:03", 0);
    until("the drill is recorded as missed", is_missed);
    let (code, output) = RunningCommand::start(start(&cluster, &flags)).end();
    assert_eq!(code, REFUSED, "{output}");
    assert!(output.contains(&format!("{S2} was missed")), "{output}");
}

#[test]
fn runner_does_not_ask_to_switch_the_primary_off_for_a_deleted_drill() {
    let (cluster, grpc) = cluster_with(&["open-unplanned", "rollover", "canary"]);
    let flags = ["--kind", "primary-off", "--wait-for-off", "10m"];
    let mut run = RunningCommand::start(start(&cluster, &flags));
    run.until("prepared; waiting");
    let timetable = cluster.path("no-drill.toml");
    fs::write(&timetable, "always_open = true\n").unwrap();
    cluster.expect(&["calendar", "set", timetable.to_str().unwrap()], DONE, &[]);
    set_clock(&grpc, OPENS, 1);
    let (code, output) = run.end();
    assert_eq!(code, REFUSED, "{output}");
    assert!(output.contains("leave the primary on"), "{output}");
    assert!(!output.contains("switch the primary off"), "{output}");
}

#[test]
fn canary_and_removals_find_the_branch_although_the_primary_is_only_cut_off() {
    let (runtime, relay) = (tokio::runtime::Runtime::new().unwrap(), Relay::default());
    let (cluster, grpc) = configured_cluster(&["open-unplanned", "rollover", "canary"], |new| {
        runtime.block_on(relay.route(&new.path(""), 1, [2]));
        runtime.block_on(relay.route(&new.path(""), 2, [1]));
    });
    let flags = ["--kind", "primary-off", "--wait-for-off", "10m"];
    let mut run = RunningCommand::start(start(&cluster, &flags));
    run.until("prepared; waiting");
    set_clock(&grpc, OPENS, 1);
    run.until("switch the primary off now");
    relay.set_cut(true);
    run.until("PASS  Log in on the branch");
    // A login at the primary would count as a write that the branch has lost.
    let writes = || {
        let probes = fs::read_to_string(cluster.path(S2).join("probes.jsonl")).unwrap();
        probes.matches("main e1 east").count()
    };
    let before = writes();
    let suspend = ["account", "suspend", "C00001U1", "--reason", "card stolen"];
    cluster.expect(&suspend, DONE, &["only the secondary has this removal"]);
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(writes(), before);
}
