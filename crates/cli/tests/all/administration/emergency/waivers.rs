//! Tests `two_operator_waivers`, from `init` to the second operator's approval.

use tests::cast::WONG;
use tests::cluster::S2;

use super::WHY;
use crate::cluster::{ALL, Cluster, repository, with};
use crate::exit::REFUSED;
use crate::grpc_clients::GrpcClients;

#[test]
fn rollover_holds_a_waived_theft_and_names_the_command_for_two_operators() {
    let cluster = Cluster::start_nodes(&ALL, || {
        let flags = ["--operators=alice,bob,carol", "--two-operator-waivers"];
        Cluster::initialise_with(&repository("deploy/demo/timetable.toml"), &flags)
    });
    let grpc = GrpcClients::connect(&cluster);
    let people = &grpc.cluster;
    grpc.runtime.block_on(people.serves_at("2023-06-10 18:00"));
    grpc.runtime.block_on(people.session_2());
    cluster.expect(&with(&["account", "stolen", WONG.id], &WHY), 0, &[]);
    let item = grpc.runtime.block_on(async {
        people.at("2023-06-10 23:01").await;
        people.closed().await;
        people.evidence().await;
        people.preview().await.unwrap().must_repeat.remove(0).item
    });
    let abandon = with(&["session", "abandon", S2, "--confirm", S2], &WHY);
    cluster.expect(&abandon, REFUSED, &["BRANCH_RUNS"]);

    let waive = with(&["--waive", item.as_str()], &WHY);
    let next = format!("tidemark session answer-holds {S2} --waive {item}");
    let roll_over = with(&["session", "rollover", S2, "--confirm", S2], &waive);
    cluster.expect(&roll_over, 0, &["is rolled over", "NOT waived", &next]);
    let list = ["session", "answer-holds", S2, "--list"];
    cluster.expect(&list, 0, &["waiving it takes two operators"]);
    let answer = with(&["session", "answer-holds", S2], &waive);
    cluster.expect(&answer, 0, &["1 of 2"]);
    let listed = cluster.expect(&["approval", "list"], 0, &["waive 1 removals"]);
    let sign = crate::administration::approvals::printed_command(&listed);
    cluster.expect(&with(&sign, &["--as", "bob"]), 0, &["waived 1 items"]);
    cluster.expect(&list, 0, &["no items are on hold"]);
    let (_, report) = cluster.operator(&["doctor", "--all"]);
    assert!(report.contains("or secret, takes two"), "{report}");
}
