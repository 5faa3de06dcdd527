//! Checks that the harness fails any test that leaves an invalid audit trail.

use consensus::storage::audit::Trail;
use domain::AccountId;
use domain::audit::{Kind, Row};

use super::{NODES, at_drill_time};
use crate::cluster::Cluster;

/// A stopped cluster whose node 2 has a forged, well-chained record of a script creating a user.
fn with_forged_account() -> Cluster {
    let mut cluster = Cluster::start_nodes(&NODES, || at_drill_time("1"));
    for node in NODES {
        cluster.terminate(node);
    }
    let folder = cluster.path("nodes/2/data/audit/main.e1");
    let trail = Trail::open_in(folder, "main.e1".to_owned()).unwrap();
    let head = trail.head();
    let last = trail.rows(head.sequence - 1..head.sequence, 1).unwrap();
    let forged = Row {
        sequence: head.sequence,
        previous: head.hash,
        kind: Kind::AccountCreated,
        actor: "script/saturday".to_owned(),
        account: AccountId::parse("C00001U9").ok(),
        ..last[0].clone()
    };
    trail.append(&[forged]).unwrap();
    trail.sync().unwrap();
    cluster
}

#[test]
#[should_panic(expected = "it grants access without an approved change request")]
fn a_trail_that_does_not_verify_fails_the_test() {
    drop(with_forged_account());
}

#[test]
fn test_that_declares_a_damaged_trail_passes() {
    with_forged_account().folder.expect_damaged_audit();
}
