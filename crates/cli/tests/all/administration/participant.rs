//! Tests the `participant` commands on six processes. Suspending takes one operator; resuming or
//! deleting takes two.

use std::fs;

use crate::cluster::{Cluster, code_and_text, tidemark};
use crate::exit::{ALREADY, MISMATCH, PRE_CHECK, REFUSED, USAGE};

const FIRM: &str = "C00001";

/// Checks that an import's dry run rejects a deleted participant, and accounts that belong to it.
fn assert_import_rejects_deleted_participant(cluster: &Cluster) {
    let file = |name: &str, text: &str| {
        let path = cluster.path(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let head = "participant,id,class,name,email,card,card_password_phc";
    let people = format!("{head}\n{FIRM},C00001U8,user,New,,,\n");
    let people = file("people.csv", &people);
    let again = file(
        "again.csv",
        &format!("participant,name\n{FIRM},Another Firm\n"),
    );
    let other = file("other.csv", "participant,name\nC00007,Another Firm\n");
    for (firms, found) in [
        (&again, "C00001 was deleted, and its id cannot be reused"),
        (&other, "there is no participant C00001"),
    ] {
        let import = ["account", "import", &people, "--participants", firms];
        cluster.expect(&[&import[..], &["--dry-run"]].concat(), PRE_CHECK, &[found]);
    }
}

#[test]
fn a_participant_is_suspended_by_one_operator_and_resumed_or_deleted_by_two_s34() {
    let cluster = Cluster::start();
    cluster.import();
    let show = ["participant", "show", FIRM];
    cluster.expect(&show, 0, &["participants/C00001", "active"]);

    // Suspension needs a reason, and takes effect immediately.
    cluster.expect(&["participant", "suspend", FIRM], USAGE, &["--reason"]);
    let suspend = ["participant", "suspend", FIRM, "--reason", "did not pay"];
    let with = |operation: &[&'static str], more: &[&'static str]| [operation, more].concat();
    let dry = with(&suspend, &["--dry-run"]);
    cluster.expect(&dry, 0, &["nothing was changed", "would suspend"]);
    cluster.expect(&show, 0, &["active"]);
    let main = with(&suspend, &["--main-line"]);
    cluster.expect(&main, 0, &["suspended participants/C00001"]);
    cluster.expect(&show, 0, &["suspended"]);
    cluster.expect(&main, ALREADY, &[]);
    cluster.expect(&with(&main, &["--ok-if-done"]), 0, &[]);
    cluster.expect(&["account", "readiness"], 0, &["STATE", "suspended"]);
    let output = cluster.expect(&["participant", "list"], 0, &["STATE", "active"]);
    let firm_row = output.lines().find(|line| line.contains(FIRM)).unwrap();
    assert!(firm_row.contains("suspended"), "{output}");
    let by_state = ["participant", "list", "--state", "suspended"];
    let output = cluster.expect(&by_state, 0, &[FIRM]);
    assert!(!output.contains("active"), "{output}");

    // Resuming needs two signed approvals of the participant's displayed state.
    let resume = ["participant", "resume", FIRM, "--reason", "has paid"];
    let dry = with(&resume, &["--dry-run"]);
    cluster.expect(&dry, 0, &["participant.resume", "nothing was changed"]);
    let words = ["signing       participant.resume", "1 of 2 operators"];
    cluster.expect(&resume, 0, &words);
    cluster.expect(&resume, 0, &["1 of 2 operators"]);
    cluster.expect(&show, 0, &["suspended"]);
    cluster.expect(&with(&resume, &["--as", "bob"]), 0, &["2 of 2 operators"]);
    cluster.expect(&show, 0, &["active"]);
    cluster.expect(&resume, ALREADY, &[]);

    // Deletion is irreversible, so it needs `--confirm`.
    let delete = ["participant", "delete", FIRM, "--reason", "has left"];
    cluster.expect(&delete, USAGE, &["--confirm C00001"]);
    let dry = with(&delete, &["--dry-run"]);
    cluster.expect(&dry, 0, &["would delete participants/"]);
    let delete = with(&delete, &["--confirm", FIRM]);
    cluster.expect(&delete, 0, &["1 of 2 operators"]);
    cluster.expect(&show, 0, &["active"]);
    let second = with(&delete, &["--as", "bob"]);
    cluster.expect(&second, 0, &["2 of 2 operators"]);
    cluster.expect(&show, 0, &["deleted"]);
    let output = cluster.expect(&["account", "list"], 0, &[]);
    assert!(!output.contains("participants/C00001/"), "{output}");
    let again = ["participant", "create", FIRM, "Another Firm"];
    cluster.expect(&again, REFUSED, &["never used again"]);
    assert_import_rejects_deleted_participant(&cluster);

    // The approvals can be verified offline in the exported audit trail.
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("main.audit");
    let file = path.to_str().unwrap();
    let output = cluster.expect(&["audit", "export", file], 0, &["head "]);
    let head = &output.split_once("head ").unwrap().1[..64];
    let verify = || code_and_text(&tidemark(&["audit", "verify", file, "--head", head]));
    let (code, output) = verify();
    assert_eq!(code, 0, "{output}");
    assert!(output.contains("7 operators' approvals good"), "{output}");
    let whole = fs::read(&path).unwrap();
    let operation = b"participant.delete";
    let at = whole
        .windows(operation.len())
        .position(|part| part == operation)
        .unwrap();
    let mut altered = whole.clone();
    altered[at + operation.len() - 1] = b'd';
    fs::write(&path, altered).unwrap();
    let (code, output) = verify();
    assert_eq!(code, MISMATCH, "{output}");
}
