//! Findings and responses about a change or a removal that only one centre knows of.

use proto::health::Code;

use super::outages::{
    AT_EAST, AT_WEST, LONG_DRILL, approve_drill, open_drill, start_without_witness,
    wait_until_serving,
};
use crate::cluster::{Cluster, until, until_ok};
use crate::failover::witness::harness::{
    DRILL, EAST, WEST, advance, as_bob, create, is_serving, set_clock, set_timetable, succeed,
    until_done,
};

const OPEN_ALONE: [&str; 8] = [
    "session",
    "open",
    DRILL,
    "--unplanned",
    "--reason",
    "east is off",
    "--confirm",
    "west",
];

/// Moves the drill to the next day, and returns the command's output.
fn postpone(cluster: &Cluster) -> String {
    change_drill(cluster, "2023-06-10", "2023-06-11")
}

fn change_drill(cluster: &Cluster, old: &str, new: &str) -> String {
    let path = cluster.path("changed.toml");
    std::fs::write(&path, LONG_DRILL.replace(old, new)).unwrap();
    let (code, output) =
        cluster.operator(&["calendar", "set", path.to_str().unwrap(), "--node", "1"]);
    assert!(matches!(code, 0 | 6), "{output}");
    output
}

fn pass(cluster: &Cluster, minutes: u64) {
    until_ok("the clock advances", || {
        set_clock(cluster, EAST, |now| now.plus(minutes * 60_000))
    });
}

fn approve(cluster: &Cluster) {
    let approve = ["session", "approve", DRILL];
    succeed(cluster, &approve);
    succeed(cluster, &as_bob(&approve));
}

fn suspend<'a>(firm: &'a str, node: &'a str) -> [&'a str; 7] {
    [
        "participant",
        "suspend",
        firm,
        "--reason",
        "fraud",
        "--node",
        node,
    ]
}

#[test]
fn window_is_kept_until_the_secondary_returns_and_the_drill_opens_on_its_new_day() {
    let mut cluster = start_without_witness();
    set_timetable(&cluster, LONG_DRILL);
    advance(&cluster, EAST, "18:50");
    approve(&cluster);
    cluster.kill(&[WEST]);
    let output = postpone(&cluster);
    assert!(
        output.contains("west has not given up the old window of D"),
        "{output}"
    );
    let kept = AT_EAST
        .sees(&cluster, Code::WindowKept)
        .advises("physical", "abandon the window")
        .checks_first("stays off until 23:00");
    cluster.spawn(&[WEST]);
    kept.goes(&cluster);
    advance(&cluster, EAST, "19:05");
    assert!(is_serving(&cluster, EAST));

    cluster.wait_until_protected();
    advance(&cluster, EAST, "23:55");
    pass(&cluster, 19 * 60);
    approve(&cluster);
    pass(&cluster, 5);
    AT_WEST
        .sees_with(&cluster, Code::ServiceDown, "open it")
        .stays();
    cluster.kill(&[EAST]);
    until_done(&cluster, WEST, &OPEN_ALONE);
    wait_until_serving(&cluster, WEST);
}

#[test]
fn withdrawal_with_a_healthy_link_keeps_no_window() {
    let cluster = start_without_witness();
    approve_drill(&cluster);
    let output = postpone(&cluster);
    assert!(!output.contains("has not given up"), "{output}");
    wait_until_serving(&cluster, EAST);
    let (_, status) = cluster.operator(&["status"]);
    assert!(!status.contains("codes are refused"), "{status}");
}

#[test]
fn first_contact_closes_a_branch_that_serves_beside_a_forced_primary() {
    let mut cluster = start_without_witness();
    succeed(&cluster, &create("C00081"));
    approve_drill(&cluster);
    AT_WEST
        .sees_with(&cluster, Code::ServiceDown, "open it")
        .stays();
    cluster.kill(&[WEST]);
    postpone(&cluster);
    let paused = AT_EAST.sees_with(&cluster, Code::ServiceDown, "the old window of D");
    assert!(!is_serving(&cluster, EAST));
    paused.run_command(&cluster).goes(&cluster);
    wait_until_serving(&cluster, EAST);

    // West was not lost after all, and has never heard of the change.
    cluster.kill(&[EAST]);
    cluster.spawn(&[WEST]);
    until_done(&cluster, WEST, &OPEN_ALONE);
    wait_until_serving(&cluster, WEST);
    let west = WEST.to_string();
    cluster.expect(
        &suspend("C00081", &west),
        0,
        &["only the secondary has this removal"],
    );
    cluster.spawn(&[EAST]);
    until("the branch has closed", || !is_serving(&cluster, WEST));
    wait_until_serving(&cluster, EAST);
    let both = AT_EAST.sees_with(&cluster, Code::BothCentresServed, "review that period");
    assert_eq!(both.document["impact"], "service", "{}", both.document);
    cluster.expect(
        &["history"],
        0,
        &["both-served", "the secondary had opened D"],
    );
    AT_EAST
        .sees_with(&cluster, Code::RemovalHeld, "C00081")
        .run_command(&cluster)
        .goes(&cluster);
    advance(&cluster, EAST, "20:30");
    both.goes(&cluster);
}

#[test]
fn session_that_was_shortened_unknown_to_the_secondary_is_rolled_over_when_it_closes() {
    let mut cluster = start_without_witness();
    approve_drill(&cluster);
    AT_WEST
        .sees_with(&cluster, Code::ServiceDown, "open it")
        .stays();
    cluster.kill(&[WEST]);
    until("east does not claim to know who serves", || {
        let (_, status) = cluster.operator(&["status"]);
        status.contains("cannot know whether west has opened it")
    });
    change_drill(&cluster, "23:00", "22:00");
    cluster.kill(&[EAST]);
    cluster.spawn(&[WEST]);
    until_done(&cluster, WEST, &OPEN_ALONE);
    wait_until_serving(&cluster, WEST);
    cluster.spawn(&[EAST]);
    until("the loss of west would stop the logins", || {
        let (_, status) = cluster.operator(&["status", "--node", "1"]);
        status.contains("operators abandon the session")
    });
    advance(&cluster, EAST, "23:01");
    wait_until_serving(&cluster, EAST);
}

#[test]
fn removal_in_a_drill_holds_at_the_primary_or_says_that_it_does_not() {
    let mut cluster = start_without_witness();
    for firm in ["C00081", "C00082"] {
        succeed(&cluster, &create(firm));
    }
    open_drill(&cluster);
    let west = WEST.to_string();
    let (code, output) = cluster.operator(&suspend("C00081", &west));
    assert!(
        code == 0 && !output.contains("only the secondary"),
        "{output}"
    );

    cluster.kill(&[EAST]);
    let warning = ["only the secondary has this removal"];
    cluster.expect(&suspend("C00082", &west), 6, &warning);
    cluster.expect(&suspend("C00082", &west), 8, &warning);
    AT_WEST
        .sees_with(&cluster, Code::RemovalGap, "works in this session")
        .advises("physical", "restore the link")
        .stays();

    cluster.kill(&[WEST]);
    cluster.spawn(&[EAST]);
    AT_EAST
        .sees_with(&cluster, Code::ServiceDown, "abandon the session")
        .run_command(&cluster)
        .goes(&cluster);
    AT_EAST
        .sees_with(&cluster, Code::RemovalHeld, "C00081")
        .stays();
    cluster.spawn(&[WEST]);
    AT_EAST
        .sees_with(&cluster, Code::RemovalHeld, "C00082")
        .stays();
}
