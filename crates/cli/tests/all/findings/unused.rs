//! Unused accounts on a running node: the dry run, the mails, the suspension and those who are spared.

use std::fs;

use proto::health::Code;

use super::reader::READER;
use super::upkeep::{DAY_MS, pass, single_centre};
use crate::cluster::{Cluster, until};
use crate::exit::DONE;
use crate::failover::loss::harness::{approve_twice, change, run, save};

fn mails_with(cluster: &Cluster, words: &str) -> usize {
    let outbox = cluster.path("nodes/1/data/outbox");
    let files = fs::read_dir(outbox).into_iter().flatten();
    let mails = files.filter_map(|file| fs::read_to_string(file.unwrap().path()).ok());
    mails.filter(|mail| mail.contains(words)).count()
}

#[test]
fn unused_user_is_warned_and_suspended_and_the_spared_administrator_is_named() {
    let cluster = single_centre();
    let firms = save(&cluster, "firms.csv", "participant,name\nF1,New firm\n");
    let people = "participant,id,class,name,email\nF1,ANN,user,Ann,ann@firm.example\n\
                  F1,ADA,da,Ada,ada@firm.example\n";
    let people = save(&cluster, "people.csv", people);
    cluster.import_with(&["account", "import", &people, "--participants", &firms]);
    let unused = |days: u32| run(&cluster, &format!("account list --unused-days {days}"));
    assert_eq!(unused(1)["accounts"], serde_json::json!([]));
    pass(&cluster, 100 * DAY_MS);
    assert_eq!(unused(99)["accounts"].as_array().unwrap().len(), 2);

    let shown = run(&cluster, "policy show");
    let policy = format!(
        "suspend_unused_days = 90\n{}",
        shown["policy"].as_str().unwrap()
    );
    let set = format!("policy set {}", save(&cluster, "policy.toml", policy));
    let preview = change(&cluster, &format!("{set} --dry-run"));
    assert_eq!(preview["unused_accounts_to_warn"], 1);
    approve_twice(&cluster, &set);
    let ann = || run(&cluster, "account show ANN");
    until("Ann is warned", || {
        ann()["account"]["log_in_by"] == "2023-10-02"
    });
    until("both mails are sent", || {
        mails_with(&cluster, "log in by the end of 2023-10-02") == 1
            && mails_with(&cluster, "They include ANN.") == 1
    });
    assert_eq!(ann()["account"]["status"], "active");

    pass(&cluster, 15 * DAY_MS);
    until("Ann is suspended", || {
        ann()["account"]["status"] == "suspended"
    });
    cluster.expect(&["account", "show", "ANN"], DONE, &["suspended as unused"]);
    let spared = READER
        .sees_with(&cluster, Code::UnusedAccountsSpared, "ADA")
        .run_command(&cluster);
    change(&cluster, "account suspend ADA");
    spared.goes(&cluster);
}
