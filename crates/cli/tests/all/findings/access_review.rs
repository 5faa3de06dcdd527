//! The operators' part in access reviews: the finding, the administrators, and the evidence.

use std::fs;

use proto::health::Code;
use serde_json::Value;

use super::reader::READER;
use super::upkeep::{DAY_MS, pass, single_centre};
use crate::cluster::{Cluster, tidemark, until};
use crate::exit::{ALREADY, DONE, REFUSED};
use crate::failover::loss::harness::{
    approve_twice, back_up, change, export, restore, reviewed_accounts, run, save, words,
};

const SUBMIT: &str = "account review --administrators";

/// Two firms that have only administrators, and an interval of 30 days.
fn two_firms() -> Cluster {
    let cluster = single_centre();
    let firms = save(&cluster, "firms.csv", "participant,name\nF1,One\nF2,Two\n");
    let people = "participant,id,class,name,email\nF1,F1A,da,Ada,ada@one.example\n\
                  F1,F1B,da,Bo,bo@one.example\nF2,F2A,da,Cy,cy@two.example\n";
    let people = save(&cluster, "people.csv", people);
    cluster.import_with(&["account", "import", &people, "--participants", &firms]);
    let shown = tidemark(&["policy", "show", "--profile", &cluster.profile()]);
    let shown = String::from_utf8(shown.stdout).unwrap();
    let policy = save(
        &cluster,
        "policy.toml",
        format!("access_review_days = 30\n{shown}"),
    );
    approve_twice(&cluster, &format!("policy set {policy}"));
    cluster
}

fn submit(cluster: &Cluster) -> String {
    let made = change(cluster, SUBMIT);
    made["request"].as_str().unwrap().to_owned()
}

fn progress(cluster: &Cluster) -> Vec<String> {
    let listed = run(cluster, "account reviews --access");
    let describe = |one: &Value| format!("{} {} {}", one["participant"], one["state"], one["open"]);
    let all = listed["access_reviews"].as_array().unwrap().iter();
    all.map(|one| describe(one).replace('"', "")).collect()
}

#[test]
fn late_review_of_administrators_ends_with_two_commands_for_all_firms() {
    let cluster = two_firms();
    assert_eq!(progress(&cluster), ["F1 open 2", "F2 open 1"]);
    pass(&cluster, 31 * DAY_MS);
    let late = READER
        .sees_with(&cluster, Code::AccessReviewOverdue, "F2, due 2023-07-10")
        .run_command(&cluster);
    cluster.expect(&words(&format!("{SUBMIT} --reason again")), ALREADY, &[]);
    cluster.expect(&["request", "list"], DONE, &["3 accounts"]);
    let waiting = cluster.expect(&["approval", "list"], DONE, &[]);
    assert_eq!(
        waiting.matches("for all: tidemark request approve").count(),
        1
    );
    let request = run(&cluster, "request list")["requests"][0]["request"].clone();
    let approve = format!("request approve {} --as bob", request.as_str().unwrap());

    change(&cluster, "account suspend F1B");
    assert_eq!(run(&cluster, &format!("{approve} --dry-run"))["decided"], 2);
    assert_eq!(reviewed_accounts(&cluster, "before.csv"), 0);
    let left_out = "participants/F1/delegatedAdmins/F1B: left out";
    cluster.expect(
        &words(&approve),
        DONE,
        &["2 accounts is approved", left_out],
    );
    assert_eq!(progress(&cluster), ["F1 overdue 1", "F2 done 0"]);

    let request = submit(&cluster);
    let removal = "AccountSuspended by operator/alice";
    cluster.expect(&["request", "show", &request], DONE, &[removal]);
    run(&cluster, &format!("request approve {request} --as bob"));
    late.goes(&cluster);
    assert_eq!(
        run(&cluster, "account reviews")["acts"],
        serde_json::json!([])
    );
    assert_eq!(reviewed_accounts(&cluster, "after.csv"), 3);
    let trail = export(&cluster, "trail.audit");
    let keys = cluster.expect(&["key", "list"], DONE, &[]);
    let key = keys.split_whitespace().find(|word| word.len() == 64);
    let report = cluster.path("after.csv").display().to_string();
    for file in [trail, report] {
        run(
            &cluster,
            &format!("audit verify {file} --key {}", key.unwrap()),
        );
    }
}

#[test]
fn approval_fails_if_every_account_has_changed() {
    let cluster = two_firms();
    let made = change(&cluster, &format!("{SUBMIT} --participant F2"));
    change(&cluster, "account suspend F2A");
    let request = made["request"].as_str().unwrap();
    let approve = format!("request approve {request} --as bob --output json");
    cluster.expect(&words(&approve), REFUSED, &["CHANGE_REQUEST_OUTDATED"]);
    assert_eq!(progress(&cluster), ["F1 open 2", "F2 open 1"]);
}

#[test]
fn firm_is_reminded_by_mail_and_named_when_it_is_late() {
    let cluster = two_firms();
    let people = save(
        &cluster,
        "users.csv",
        "participant,id,class,name\nF2,F2U,user,Di\n",
    );
    cluster.import_with(&["account", "import", &people]);
    pass(&cluster, 31 * DAY_MS);
    let late = "for users and machines (F2, due 2023-07-10)";
    READER
        .sees_with(&cluster, Code::AccessReviewOverdue, late)
        .stays();
    until("the firm is reminded", || {
        let files = fs::read_dir(cluster.path("nodes/1/data/outbox"));
        let mut mails = (files.into_iter().flatten().flatten())
            .filter_map(|file| fs::read_to_string(file.path()).ok());
        mails.any(|mail| mail.contains("cy@two.example") && mail.contains("due by 2023-07-10"))
    });
}

#[test]
fn confirmation_that_a_restore_loses_is_open_again_and_in_no_report() {
    let mut old = two_firms();
    let backup = back_up(&old);
    run(&old, &format!("request approve {} --as bob", submit(&old)));
    assert_eq!(reviewed_accounts(&old, "old.csv"), 3);
    let trail = export(&old, "old.audit");
    old.kill(&[1]);
    let new = Cluster::start_nodes(&[1], || {
        let (new, code, text) = restore(&old, &backup, &format!("--by alice --audit {trail}"));
        assert_eq!(code, DONE, "{text}");
        new
    });
    assert_eq!(progress(&new), ["F1 open 2", "F2 open 1"]);
    assert_eq!(reviewed_accounts(&new, "new.csv"), 0);
}
