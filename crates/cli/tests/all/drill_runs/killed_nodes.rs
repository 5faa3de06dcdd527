//! Runs the annex drill against six processes, killing and restarting nodes in each phase. The
//! drill must still pass.

use crate::cluster;

use crate::cluster::{ALL, Cluster, RunningCommand, SECONDARY};

const IN_SESSION_1: &str = "A user who has no card sets up 2FA by e-mail";
const OPENED: &str = "the boundary is taken";
const IN_SESSION_2: &str = "A user changes the OTP password";
const BEFORE_CLOSE: &str = "Rolling over before the close is refused";
const BEFORE_ROLLOVER: &str = "Rolling over with undecided must-repeat items is refused";
const ON_SUNDAY: &str = "A login on Sunday is refused";

/// Asserts that the drill passes with every proof, and that its report verifies.
fn assert_passes(cluster: &Cluster, drill: RunningCommand) {
    let (code, output) = drill.end();
    assert_eq!(code, 0, "{output}");
    assert!(output.contains("PASS  100 steps, 9 proofs"), "{output}");
    let report = cluster.path("report/report.json");
    let (code, output) = cluster::code_and_text(&cluster::tidemark(&[
        "drill",
        "verify",
        report.to_str().unwrap(),
    ]));
    assert_eq!(code, 0, "{output}");
}

/// Waits until a secondary node starts to write the genesis, or the session has opened.
fn wait_for_genesis_file(cluster: &Cluster, drill: &mut RunningCommand) {
    cluster::until("a genesis appears", || {
        SECONDARY.iter().any(|node| {
            let folder = cluster.path(&format!("nodes/{node}/data/genesis"));
            std::fs::read_dir(folder).is_ok_and(|mut files| files.next().is_some())
        }) || drill.has_printed(OPENED)
    });
}

/// Runs the annex, and in each phase kills and restarts the nodes that `next` returns.
fn run_annex_with_kills(mut next: impl FnMut() -> Vec<u64>) {
    let mut cluster = Cluster::start();
    let mut drill = cluster.annex();
    drill.until(IN_SESSION_1);
    cluster.kill_and_start(&next());
    drill.until("The primary refuses a login");
    wait_for_genesis_file(&cluster, &mut drill);
    cluster.kill_and_start(&next());
    drill.until("The branch starts from the boundary");
    cluster.kill_and_start(&next());
    drill.until(IN_SESSION_2);
    cluster.kill_and_start(&next());
    drill.until(BEFORE_CLOSE);
    cluster.kill_and_start(&next());
    drill.until(BEFORE_ROLLOVER);
    cluster.kill_and_start(&next());
    drill.until(ON_SUNDAY);
    cluster.kill_and_start(&next());
    assert_passes(&cluster, drill);
}

#[test]
fn the_annex_passes_against_six_processes() {
    let cluster = Cluster::start();
    let drill = cluster.annex();
    assert_passes(&cluster, drill);
}

#[test]
fn the_annex_passes_when_one_process_is_killed_in_each_phase() {
    // Kill a different node each time, so that both centres' leaders are hit.
    let mut order = [1, 4, 5, 6, 2, 3, 1].into_iter();
    run_annex_with_kills(|| vec![order.next().unwrap()]);
}

#[test]
fn the_annex_passes_when_the_whole_secondary_is_killed_in_each_phase() {
    run_annex_with_kills(|| SECONDARY.to_vec());
}

#[test]
fn the_annex_passes_when_all_six_are_killed_in_each_phase() {
    run_annex_with_kills(|| ALL.to_vec());
}

#[test]
fn annex_passes_when_the_secondary_is_killed_right_after_the_boundary() {
    let mut cluster = Cluster::start();
    let mut drill = cluster.annex();
    drill.until(OPENED);
    cluster.kill_and_start(&SECONDARY);
    assert_passes(&cluster, drill);
}

/// The node sees the same when a drill retries an advance that a killed node had committed.
#[test]
fn advance_succeeds_if_its_time_passes_before_the_request_arrives() {
    let cluster = Cluster::start();
    let grpc = crate::grpc_clients::GrpcClients::connect(&cluster);
    grpc.runtime.block_on(async {
        let clock = drill::scenario::Clock::new(grpc.cluster.operators_at(tests::cluster::EAST));
        for ms in (1..=30).cycle().take(90) {
            let at = clock.now().await.unwrap().plus(ms);
            clock.until(at).await.unwrap();
            assert!(clock.now().await.unwrap() >= at);
        }
    });
}
