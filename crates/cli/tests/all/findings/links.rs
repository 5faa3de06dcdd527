//! A centre behind a cut link runs, so no step starts it, replaces it or overrides the witness.

use proto::health::Code;

use super::nodes::BrokenLink;
use super::outages::{
    AT_EAST, AT_WEST, start_without_witness, wait_for_prediction, wait_until_serving,
};
use super::reader::{READER, Reader};
use crate::cluster::{Cluster, until_ok};
use crate::failover::witness::harness::{EAST, WEST, create, start, until_done};

const REPAIR: &str = "west runs; repair the link between east and west";

fn cut(cluster: &mut Cluster) -> [BrokenLink; 2] {
    let links = [(WEST, EAST), (EAST, WEST)];
    links.map(|(caller, peer)| BrokenLink::new(cluster, caller, peer))
}

fn wait_for_entry(cluster: &Cluster, reader: Reader, list: &str, kind: &str, words: &str) {
    until_ok(&format!("the {kind} has \"{words}\""), || {
        let status = reader.status(cluster);
        let mut entries = status[list].as_array().into_iter().flatten();
        let entry = entries.find(|one| one["kind"] == kind || one["part"] == kind);
        let is_found = entry.is_some_and(|one| one["text"].as_str().unwrap().contains(words));
        is_found
            .then_some(())
            .ok_or_else(|| status[list].to_string())
    });
}

#[test]
fn operator_who_reaches_both_centres_is_told_to_repair_the_link() {
    let mut cluster = start_without_witness();
    let links = cut(&mut cluster);
    until_done(&cluster, EAST, &create("C00081"));
    let unreachable = READER.sees_with(&cluster, Code::CentreUnreachable, REPAIR);
    wait_for_entry(
        &cluster,
        READER,
        "predictions",
        "primary",
        "operators promote it",
    );
    wait_for_entry(&cluster, READER, "parts", "link", "cut");
    let (_, doctor) = cluster.operator(&["doctor"]);
    assert!(
        doctor.contains(REPAIR) && !doctor.contains("start node"),
        "{doctor}"
    );

    // One node's view has nothing to join.
    wait_for_entry(&cluster, AT_EAST, "predictions", "primary", "cannot know");
    for link in links.into_iter().rev() {
        link.repair(&mut cluster);
    }
    unreachable.goes(&cluster);
}

#[test]
fn witness_shows_that_the_other_centre_runs_and_nobody_overrides_it_while_that_responds() {
    let (mut cluster, witness) = start("manual", |_| ());
    let _links = cut(&mut cluster);
    until_done(&cluster, EAST, &create("C00081"));
    AT_EAST
        .sees_with(&cluster, Code::CentreUnreachable, REPAIR)
        .stays();
    let down = AT_WEST.sees_with(&cluster, Code::ServiceDown, "and do not promote west");
    assert_eq!(down.document["next"]["command"], serde_json::json!([]));
    down.stays();
    drop(witness);
    wait_for_entry(&cluster, READER, "parts", "witness", "unreachable");
}

#[test]
fn halted_primary_gets_no_override_while_the_secondary_responds() {
    let (mut cluster, witness) = start("manual", |_| ());
    drop(witness);
    let _links = cut(&mut cluster);
    let down = READER.sees_with(&cluster, Code::ServiceDown, "runs; repair the link");
    assert_eq!(down.document["next"]["command"], serde_json::json!([]));
    down.stays();
}

#[test]
fn secondary_that_cannot_call_the_primary_is_reported_there_and_would_still_take_over() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    let link = BrokenLink::new(&mut cluster, WEST, EAST);
    let cut = AT_EAST.sees_with(
        &cluster,
        Code::CentreUnreachable,
        "the link from west to east",
    );
    wait_for_prediction(&cluster, "primary", "west", 0);
    wait_for_entry(
        &cluster,
        AT_WEST,
        "predictions",
        "primary",
        "takes over by itself",
    );
    wait_for_entry(&cluster, READER, "parts", "link", "cut from west to east");
    link.repair(&mut cluster);
    cut.goes(&cluster);
}

#[test]
fn replaced_primary_that_calls_the_new_one_is_not_to_be_started() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    wait_for_prediction(&cluster, "primary", "west", 0);
    cluster.kill(&[EAST]);
    wait_until_serving(&cluster, WEST);
    let link = BrokenLink::new(&mut cluster, WEST, EAST);
    cluster.spawn(&[EAST]);
    AT_WEST
        .sees_with(&cluster, Code::PromotedAutomatically, "east runs")
        .advises("physical", "repair the network from west to east")
        .stays();
    link.repair(&mut cluster);
    AT_WEST
        .sees_with(&cluster, Code::PromotedAutomatically, "east is back")
        .stays();
}
