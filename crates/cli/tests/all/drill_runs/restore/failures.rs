//! Each fault of the inputs fails a restore drill at a stage that the report names.

use std::fs;
use std::io::Write as _;
use std::time::Duration;

use super::{
    INCOMPLETE, back_up, drill, expect_drill, export_trail, latest_report, production, result_of,
    verdicts,
};
use crate::cluster::{Cluster, RunningCommand};
use crate::exit::{DONE, LOSS, MISMATCH, USAGE};
use crate::failover::loss::harness::{approve_twice, change};

#[track_caller]
fn expect_failure(cluster: &Cluster, flags: &str, code: i32, stage: &str, cause: &str) {
    let named = format!("the stage \"{stage}\" failed");
    expect_drill(cluster, flags, code, &[&named, cause]);
    let report = latest_report(cluster);
    assert_eq!(report["result"], "FAIL");
    assert_eq!(result_of(&report, "restore-erased"), "PASS");
    let mut stages = report["restore"]["stages"].as_array().unwrap().iter();
    let failed = stages.find(|stage| stage["result"] == "FAIL").unwrap();
    assert_eq!(failed["title"], stage);
}

fn flip_a_bit(file: &std::path::Path, from_end: usize) {
    let mut bytes = fs::read(file).unwrap();
    let at = bytes.len() - from_end;
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
fn missing_stale_or_altered_inputs_and_wrong_keys_fail_at_their_stage() {
    const FETCH: &str = "Fetch the newest backup";
    const VERIFY: &str = "Decrypt and verify the backup";
    const AUDIT: &str = "Read the audit records";
    let cluster = production();
    export_trail(&cluster);
    // The backup lacks the canary, so that no run waits for an app's code.
    let stored = back_up(&cluster);
    fs::create_dir(cluster.path("empty")).unwrap();
    expect_failure(
        &cluster,
        "--store empty",
        INCOMPLETE,
        FETCH,
        "has no backup",
    );
    expect_failure(
        &cluster,
        "--store-program false",
        INCOMPLETE,
        FETCH,
        "false ended with",
    );
    expect_failure(
        &cluster,
        "--rpo 0s",
        LOSS,
        "Check the backup's age",
        "the limit is 0 s",
    );
    assert_eq!(
        result_of(&latest_report(&cluster), "restore-digest"),
        "PASS"
    );

    expect_failure(
        &cluster,
        "--keys absent",
        INCOMPLETE,
        "Open the key file",
        "absent",
    );
    let other = Cluster::initialise();
    let flags = format!("--keys {}", other.path("nodes/1/keys.toml").display());
    expect_failure(&cluster, &flags, MISMATCH, VERIFY, "the key is wrong");

    expect_failure(&cluster, "--audit absent", INCOMPLETE, AUDIT, "absent");
    expect_failure(
        &cluster,
        "--audit trail.audit",
        MISMATCH,
        AUDIT,
        "trail.audit",
    );
    change(&cluster, "account suspend C00001U1");
    export_trail(&cluster);
    flip_a_bit(&cluster.path("trail.audit"), 1_000);
    expect_failure(
        &cluster,
        "--audit trail.audit",
        MISMATCH,
        AUDIT,
        "trail.audit",
    );

    flip_a_bit(&stored, 500);
    expect_failure(&cluster, "", MISMATCH, VERIFY, "damaged");
    assert_eq!(verdicts(&cluster), ["FAIL"; 9]);

    // These are refused before the drill begins.
    expect_drill(
        &cluster,
        "--unwrap-with file:recovery.key",
        USAGE,
        &["never uses a recovery key"],
    );
    expect_drill(
        &cluster,
        "--close-after 1m",
        USAGE,
        &["takes no --close-after"],
    );
    assert_eq!(verdicts(&cluster).len(), 9);
}

#[test]
fn disabled_canaries_compressed_feeds_and_empty_settings_do_not_fail_a_good_restore() {
    let cluster = production();
    expect_drill(&cluster, "", INCOMPLETE, &["it is now set up"]);
    back_up(&cluster);
    change(&cluster, "canary disable");
    approve_twice(&cluster, "canary enable");
    export_trail(&cluster);
    fs::create_dir(cluster.path("trail")).unwrap();
    fs::rename(
        cluster.path("trail.audit"),
        cluster.path("trail/latest.audit"),
    )
    .unwrap();
    fs::write(cluster.path("trail/audit.jsonl.2.gz"), [0x1f, 0x8b, 8, 0]).unwrap();
    let wanted = [
        "not tested  Restore drill",
        "disabled after the backup",
        "it is compressed",
    ];
    expect_drill(&cluster, "--audit trail --store-program=", DONE, &wanted);
    assert_eq!(
        result_of(&latest_report(&cluster), "restore-holds"),
        "NOT_TESTED"
    );
}

#[test]
fn report_names_a_chosen_backup_and_one_whose_people_are_all_shut_out() {
    let cluster = production();
    let chosen = format!("--store {}", back_up(&cluster).display());
    let wanted = ["a backup that the operator chose", "/report.html"];
    let output = expect_drill(&cluster, &chosen, DONE, &wanted);
    assert!(!output.contains("newest"), "{output}");
    assert!(!output.contains("none of the backup's people"), "{output}");

    change(&cluster, "participant suspend C00001");
    change(&cluster, "participant suspend C00002");
    change(&cluster, "participant suspend C00003");
    back_up(&cluster);
    let wanted = ["): 0 of ", "none of the backup's people could log in"];
    expect_drill(&cluster, "", DONE, &wanted);

    change(&cluster, "canary disable");
    let cause = "canary accounts are disabled";
    expect_failure(&cluster, "", INCOMPLETE, "Prepare the canary", cause);
}

#[test]
fn backup_whose_upload_pauses_is_awaited() {
    let cluster = production();
    let stored = back_up(&cluster);
    let whole = fs::read(&stored).unwrap();
    let (first, rest) = whole.split_at(whole.len() / 2);
    let mut upload = fs::File::create(&stored).unwrap();
    upload.write_all(first).unwrap();
    let mut running = RunningCommand::start(drill(&cluster, ""));
    running.until("Prepare the canary");
    std::thread::sleep(Duration::from_secs(10));
    upload.write_all(rest).unwrap();
    let (code, output) = running.end();
    assert_eq!(code, DONE, "{output}");
    assert_eq!(
        result_of(&latest_report(&cluster), "restore-digest"),
        "PASS"
    );
}
