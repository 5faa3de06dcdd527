//! The primary is killed, and the secondary takes over under the witness's grant.

use serde_json::json;

use super::harness::{
    EAST, WEST, as_bob, create, start, status, wait_for_epoch, wait_for_firm, wait_until_ready,
};
use crate::cluster::{Cluster, until, until_ok, with};
use crate::drill_runs::evidence::centre_report;
use crate::exit::{DONE, LOSS};

fn assert_evidence_shows_no_loss(cluster: &Cluster, verify_flags: &[&str]) {
    until_ok("the audit trail verifies", || {
        let (code, text) = cluster.operator(&with(&["audit", "verify"], verify_flags));
        (code == DONE).then_some(()).ok_or(text)
    });
    let report = centre_report(cluster, &["--rpo", "0s", "--node", "2"], DONE);
    assert_eq!(report["loss_list"], "nothing-lost", "{report}");
}

#[test]
fn secondary_promotes_itself_without_loss_and_is_protected_again_after_reinstatement() {
    let (mut cluster, _witness) = start("automatic", |_| ());
    let before = wait_until_ready(&cluster, WEST);
    assert_eq!(before["mode"], "automatic");
    assert_eq!(before["standing_order_signers"], json!(["alice", "bob"]));
    cluster.expect(&create("C00081"), DONE, &[]);

    cluster.kill(&[EAST]);
    wait_for_epoch(&cluster, WEST, 2);
    wait_for_firm(&cluster, WEST, "C00081");
    // No secondary protects this write.
    cluster.expect(&create("C00082"), LOSS, &[]);
    assert_evidence_shows_no_loss(&cluster, &["--node", "2"]);
    let promoted = status(&cluster, WEST).unwrap();
    assert!(promoted["automatic_blocker"].is_string(), "{promoted}");

    cluster.spawn(&[EAST]);
    until("the old primary has stopped", || {
        let text = cluster.operator(&["status", "--nodes", "--node", "1"]).1;
        text.contains("has stopped: west was promoted")
    });
    let back = ["centre", "reinstate", "--centre", "east", "--node", "2"];
    let back = with(&back, &["--confirm", "east", "--reason", "repaired"]);
    cluster.expect_two_approvals(&back, LOSS, "1 of 1 nodes are back");
    let after = wait_until_ready(&cluster, EAST);
    for key in ["key", "mode", "standing_order_signers"] {
        assert_eq!(after[key], before[key], "{after}");
    }
    cluster.expect(&create("C00083"), DONE, &[]);
    wait_for_firm(&cluster, EAST, "C00082");
    assert_evidence_shows_no_loss(&cluster, &["--all-nodes"]);
}

#[test]
fn two_operators_promote_without_accepting_a_risk_and_only_the_second_claims_the_witness() {
    let (mut cluster, _witness) = start("manual", |_| ());
    cluster.expect(&create("C00081"), DONE, &[]);
    let before = wait_until_ready(&cluster, WEST);
    cluster.kill(&[EAST]);

    let promote = ["centre", "promote", "--to", "west", "--confirm", "west"];
    let promote = with(&promote, &["--reason", "east is lost"]);
    for unclaiming in [with(&promote, &["--dry-run"]), promote.clone()] {
        cluster.expect(&unclaiming, DONE, &[]);
        // A claim that was given back would have raised the sequence number.
        let witness = status(&cluster, WEST).unwrap();
        assert_eq!(witness["grant"], "none", "{unclaiming:?}: {witness}");
        assert_eq!(witness["sequence"], before["sequence"], "{unclaiming:?}");
        wait_for_epoch(&cluster, WEST, 1);
    }
    cluster.expect(&as_bob(&promote), DONE, &[]);
    wait_for_epoch(&cluster, WEST, 2);
    wait_for_firm(&cluster, WEST, "C00081");
    assert_evidence_shows_no_loss(&cluster, &["--node", "2"]);
}
