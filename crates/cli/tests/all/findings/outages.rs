//! Findings about a service that is down, and about the promotion, override or session that follows.

use std::path::Path;

use proto::health::Code;
use serde_json::Value;
use testkit::ports::free_address;

use super::reader::{READER, Reader};
use crate::audit::history::{events, history};
use crate::cluster::{Cluster, until, until_ok};
use crate::failover::witness::harness::{
    DRILL, EAST, WEST, Witness, advance, as_bob, create, initialise, is_serving,
    pass_minutes_until, set_timetable, start, succeed, until_done, wait_for_firm, wait_until_ready,
};

pub(super) const AT_EAST: Reader = Reader::at(EAST);
pub(super) const AT_WEST: Reader = Reader::at(WEST);

/// The drill is long, so that its automatic rollover is not due when a test closes it early.
pub(super) const LONG_DRILL: &str = "zone = 'Europe/London'\nalways_open = true\n[[day]]\ndate = 2023-06-10\n\
    [[day.session]]\nid = 'D'\ncentre = 'west'\npurpose = 'drill'\n\
    opens = '19:00'\ncloses = '23:00'\n";
const CLOSED_UNTIL_EVENING: &str = "zone = 'Europe/London'\n[[day]]\ndate = 2023-06-10\n\
    [[day.session]]\nid = 'B'\nrole = 'primary'\npurpose = 'business'\n\
    opens = '20:00'\ncloses = '23:00'\n";

/// Starts an always-open service with one node per centre, and no witness.
pub(super) fn start_without_witness() -> Cluster {
    let cluster = Cluster::start_nodes(&[EAST, WEST], || initialise(&["--health"]));
    cluster.wait_until_protected();
    wait_until_serving(&cluster, EAST);
    cluster
}

pub(super) fn wait_until_serving(cluster: &Cluster, node: u64) {
    until(&format!("node {node} serves"), || is_serving(cluster, node));
}

/// Waits until east predicts that `centre` serves after the loss of `part`, with the help of this
/// many operators.
pub(super) fn wait_for_prediction(cluster: &Cluster, part: &str, centre: &str, operators: u64) {
    until_ok(&format!("{centre} would survive the {part}"), || {
        let status = AT_EAST.status(cluster);
        let is_expected = |one: &Value| {
            one["part"] == part && one["serving_centre"] == centre && one["operators"] == operators
        };
        let mut predictions = status["predictions"].as_array().into_iter().flatten();
        let is_predicted = predictions.any(is_expected);
        (is_predicted.then_some(())).ok_or_else(|| status["predictions"].to_string())
    });
}

/// Has two operators approve the drill, and advances the clock to its start.
pub(super) fn approve_drill(cluster: &Cluster) {
    set_timetable(cluster, LONG_DRILL);
    advance(cluster, EAST, "18:55");
    let approve = ["session", "approve", DRILL];
    succeed(cluster, &approve);
    succeed(cluster, &as_bob(&approve));
    advance(cluster, EAST, "19:00");
}

pub(super) fn open_drill(cluster: &Cluster) {
    approve_drill(cluster);
    let open = ["session", "open", DRILL, "--confirm", DRILL];
    until_done(cluster, EAST, &open);
    wait_until_serving(cluster, WEST);
}

/// Checks that the latest event of this kind has a figure and a reason, and returns it.
fn assert_has_outage(cluster: &Cluster, kind: &str) -> Value {
    let event = events(cluster, kind).remove(0);
    // Its outage may have begun before its record, but two adjacent periods do not both list it.
    until("the event is in exactly one period", || {
        let is_listed = |flag: &&str| {
            let list = history(cluster, &[flag, event["time"].as_str().unwrap()]);
            let mut all = list["events"].as_array().into_iter().flatten();
            all.any(|one| one["kind"] == kind && one["sequence"] == event["sequence"])
        };
        ["--from", "--until"].into_iter().filter(is_listed).count() == 1
    });
    assert!(event["outage_ms"].as_u64() > Some(1_500), "{event}");
    assert!(event["reason"].is_string(), "{event}");
    event
}

#[test]
fn lost_primary_without_a_witness_is_replaced_and_reinstated_by_the_printed_commands() {
    let mut cluster = start_without_witness();
    wait_for_prediction(&cluster, "primary", "west", 2);
    cluster.kill(&[EAST]);
    READER
        .sees_with(&cluster, Code::ServiceDown, "promote west")
        .advises("physical", "only if east is lost")
        .checks_first("every node of east is powered off")
        .checks_first("its latest writes may be lost")
        .run_command(&cluster)
        .goes(&cluster);
    wait_until_serving(&cluster, WEST);
    let takeover = assert_has_outage(&cluster, "takeover");
    assert_eq!(takeover["by"], "operator/alice, operator/bob");

    let away = AT_WEST
        .sees_with(&cluster, Code::ReinstatementPending, "has not returned")
        .advises("physical", "start the nodes of east");
    cluster.spawn(&[EAST]);
    let outdated = AT_EAST
        .sees_with(&cluster, Code::NodeOutdated, "west was promoted")
        .advises("wait", "use a node of west");
    AT_WEST
        .sees_with(&cluster, Code::ReinstatementPending, "wipe east")
        .checks_first("nobody needs the disks of east")
        .run_command(&cluster)
        .goes(&cluster);
    away.goes(&cluster);
    outdated.goes(&cluster);
}

#[test]
fn lost_primary_with_a_manual_witness_is_replaced_without_accepting_a_risk() {
    let (mut cluster, _witness) = start("manual", |_| ());
    wait_for_prediction(&cluster, "primary", "west", 2);
    cluster.kill(&[EAST]);
    let down = READER
        .sees_with(&cluster, Code::ServiceDown, "needs no fence")
        .advises("physical", "promote west, which loses no data");
    let command = down.document["next"]["command"].to_string();
    assert!(!command.contains("--accept-"), "{command}");
    down.run_command(&cluster).goes(&cluster);
    wait_until_serving(&cluster, WEST);
}

#[test]
fn automatic_promotion_is_reported_until_the_old_primary_has_rejoined_by_itself() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    wait_for_prediction(&cluster, "primary", "west", 0);
    cluster.kill(&[EAST]);
    let away = AT_WEST
        .sees_with(&cluster, Code::PromotedAutomatically, "has not returned")
        .advises("physical", "start the nodes of east");
    wait_until_serving(&cluster, WEST);

    cluster.spawn(&[EAST]);
    let back = AT_WEST
        .sees_with(&cluster, Code::PromotedAutomatically, "east is back")
        .advises("wait", "reinstated");
    pass_minutes_until(&cluster, WEST, |text| !text.contains("degraded since"));
    back.goes(&cluster);
    away.goes(&cluster);
    // The takeover has displaced a drill that is years away.
    until_ok("nothing is left to do", || {
        let status = READER.status(&cluster);
        let is_done = status["verdict"] == "OK" && status.to_string().contains("will be skipped");
        is_done.then_some(()).ok_or_else(|| status.to_string())
    });
}

#[test]
fn primary_without_its_witness_and_secondary_resumes_after_the_printed_override() {
    let (mut cluster, witness) = start("automatic", |_| ());
    wait_for_prediction(&cluster, "witness", "east", 0);
    drop(witness);
    let unusable = AT_EAST
        .sees_with(&cluster, Code::WitnessUnusable, "start the witness")
        .advises("physical", "start the witness");
    wait_until_serving(&cluster, EAST);

    wait_for_prediction(&cluster, "secondary", "east", 2);
    cluster.kill(&[WEST]);
    READER
        .sees_with(&cluster, Code::ServiceDown, "override the witness")
        .checks_first("west has not been promoted, and all its nodes are powered off")
        .run_command(&cluster)
        .goes(&cluster);
    wait_until_serving(&cluster, EAST);

    let overridden = AT_EAST
        .sees(&cluster, Code::WitnessOverridden)
        .advises("physical", "start the witness first");
    let _witness = Witness::start(&cluster.path("witness"));
    cluster.spawn(&[WEST]);
    unusable.goes(&cluster);
    overridden.goes(&cluster);
    let both = "operator/alice, operator/bob";
    cluster.expect(&["history"], 0, &["the primary had stopped", both]);
    assert_has_outage(&cluster, "degraded");
}

#[test]
fn primary_that_halts_outside_a_session_resumes_after_the_printed_override() {
    let (mut cluster, witness) = start("manual", |_| ());
    wait_until_serving(&cluster, EAST);
    succeed(&cluster, &["session", "close", "open", "--confirm", "open"]);
    cluster.expect(
        &["status"],
        crate::exit::LOSS,
        &["No: an operator has closed the service"],
    );
    assert_eq!(READER.status(&cluster)["answers"]["login"]["state"], "no");
    set_timetable(&cluster, CLOSED_UNTIL_EVENING);
    until("business has closed", || !is_serving(&cluster, EAST));

    drop(witness);
    wait_for_prediction(&cluster, "secondary", "east", 2);
    cluster.kill(&[WEST]);
    READER
        .sees_with(&cluster, Code::PrimaryHalted, "override the witness")
        .checks_first("all its nodes are powered off")
        .run_command(&cluster)
        .goes(&cluster);
    succeed(&cluster, &create("C00081"));
}

#[test]
fn retired_signer_stops_automatic_promotion_until_the_printed_order_is_signed() {
    let start_with_carol = |_| {
        let address = format!("--witness-address={}", free_address());
        let flags = ["--operators=alice,bob,carol", "--witness=manual", &address];
        let mut cluster = initialise(&flags);
        let witness = Witness::start(&cluster.path("witness"));
        cluster.spawn(&[EAST, WEST]);
        cluster.ready().then_some((cluster, witness))
    };
    // Retry, because another test may bind a free port first.
    let (cluster, _witness) = (0..5).find_map(start_with_carol).expect("free ports");
    wait_until_ready(&cluster, WEST);
    for operator in ["--as=alice", "--as=carol"] {
        let sign = ["witness", "mode", "automatic", "--reason=a test", operator];
        succeed(&cluster, &sign);
    }
    wait_for_prediction(&cluster, "primary", "west", 0);

    let retire = ["caller", "retire", "operator/carol", "--reason=she left"];
    succeed(&cluster, &retire);
    wait_for_prediction(&cluster, "primary", "west", 2);
    READER
        .sees_with(&cluster, Code::AutomaticPromotionOff, "no valid standing")
        .advises("command", "sign a new standing order")
        .run_command(&cluster)
        .goes(&cluster);
    wait_for_prediction(&cluster, "primary", "west", 0);
}

#[test]
fn due_drill_is_approved_opened_and_abandoned_by_the_printed_commands() {
    let mut cluster = start_without_witness();
    set_timetable(&cluster, LONG_DRILL);
    advance(&cluster, EAST, "19:00");
    READER
        .sees_with(&cluster, Code::ServiceDown, "approve its opening")
        .run_command(&cluster)
        .stays();
    // The outage is not repeated as a problem of the timetable that affects nobody.
    let findings = READER.status(&cluster)["findings"].to_string();
    assert!(!findings.contains("is due but not open"), "{findings}");
    READER
        .sees_with(&cluster, Code::ServiceDown, "open it")
        .advises("command", "open it")
        .run_command(&cluster)
        .goes(&cluster);
    wait_until_serving(&cluster, WEST);

    wait_for_prediction(&cluster, "secondary", "east", 2);
    cluster.kill(&[WEST]);
    READER
        .sees_with(&cluster, Code::ServiceDown, "abandon the session")
        .checks_first("every node of west is powered off")
        .run_command(&cluster)
        .goes(&cluster);
    wait_until_serving(&cluster, EAST);
    cluster.expect(&["history"], 0, &["abandoned, accepting a split brain"]);
    assert_has_outage(&cluster, "drill");
    cluster.expect(
        &["drill", "list"],
        0,
        &["FAIL", "abandoned: its centre is lost"],
    );

    let paused = READER
        .sees(&cluster, Code::CodesPaused)
        .advises("wait", "ends by itself");
    let (_, status) = cluster.operator(&["status"]);
    assert!(status.contains("codes are refused for another"), "{status}");
    advance(&cluster, EAST, "23:30");
    paused.goes(&cluster);
}

#[test]
fn approved_drill_opens_without_the_primary_and_is_reported_until_its_rollover() {
    let mut cluster = start_without_witness();
    approve_drill(&cluster);
    // West must know that the session is due and approved before east goes.
    AT_WEST
        .sees_with(&cluster, Code::ServiceDown, "open it")
        .stays();
    cluster.kill(&[EAST]);
    AT_WEST
        .sees_with(&cluster, Code::ServiceDown, "open the session without east")
        .run_command(&cluster)
        .goes(&cluster);
    wait_until_serving(&cluster, WEST);

    let unknown = AT_WEST
        .sees(&cluster, Code::SessionUnplanned)
        .advises("physical", "start the primary");
    cluster.spawn(&[EAST]);
    let known = AT_WEST
        .sees_with(&cluster, Code::SessionUnplanned, "this ends with")
        .advises("wait", "the session's rollover");
    advance(&cluster, EAST, "23:01");
    known.goes(&cluster);
    unknown.goes(&cluster);
}

#[test]
fn drill_that_closes_early_stops_the_service_until_the_printed_rollover() {
    let cluster = start_without_witness();
    succeed(&cluster, &create("C00081"));
    open_drill(&cluster);
    let suspend = ["participant", "suspend", "C00081", "--reason", "fraud"];
    until_done(&cluster, WEST, &suspend);
    succeed(&cluster, &["session", "close", DRILL, "--confirm", DRILL]);

    let pending = AT_WEST
        .sees_with(&cluster, Code::RolloverPending, "roll the session over")
        .advises("command", "on hold");
    let down = READER.sees_with(&cluster, Code::ServiceDown, "until the rollover");
    assert_eq!(down.document["next"], pending.document["next"]);
    down.run_command(&cluster).goes(&cluster);
    pending.goes(&cluster);
    wait_until_serving(&cluster, EAST);
}

#[test]
fn service_that_an_operator_closed_is_reopened_by_the_printed_command() {
    let cluster = start_without_witness();
    succeed(&cluster, &["session", "close", "open", "--confirm", "open"]);
    READER
        .sees_with(&cluster, Code::ServiceDown, "reopen the service")
        .checks_first("the cause of the closing has ended")
        .run_command(&cluster)
        .goes(&cluster);
    wait_until_serving(&cluster, EAST);
}

#[test]
fn node_that_lost_its_data_is_replaced_by_the_printed_command() {
    let mut cluster = start_without_witness();
    succeed(&cluster, &create("C00081"));
    cluster.kill(&[WEST]);
    std::fs::remove_dir_all(cluster.path("nodes/2/data")).unwrap();
    cluster.spawn(&[WEST]);
    READER
        .sees_with(&cluster, Code::NodeLeftBehind, "has lost its data")
        .run_command(&cluster)
        .goes(&cluster);
    wait_for_firm(&cluster, WEST, "C00081");
}

#[test]
fn unlogged_change_at_one_node_is_reported_as_a_divergence_without_a_command() {
    let mut cluster = start_without_witness();
    // The fault changes an account during a rollover.
    cluster.import();
    cluster.kill(&[WEST]);
    let fault = Path::new("UnloggedRolloverChange");
    cluster.spawn_in(&[WEST], &[("TIDEMARK_PLANTED_FAULT", fault)]);
    assert!(cluster.ready());
    cluster.wait_until_protected();
    open_drill(&cluster);
    advance(&cluster, EAST, "23:01");

    let diverged = AT_EAST
        .sees(&cluster, Code::ReplicasDiverged)
        .advises("physical", "change nothing and escalate");
    assert_eq!(diverged.document["next"]["command"], serde_json::json!([]));
    diverged.stays();
}
