//! Tests `approval list` and `approval sign` on two processes.

use std::fs;

use serde_json::Value;

use crate::cluster::{Cluster, repository, run, with};
use crate::exit::{PRE_CHECK, REFUSED, USAGE};

const BOB: [&str; 2] = ["--as", "bob"];

/// Returns the words after `tidemark` of the `approval sign` command that `text` prints.
pub(crate) fn printed_command(text: &str) -> Vec<&str> {
    let start = text.find("approval sign ");
    let start = start.unwrap_or_else(|| panic!("no command in:\n{text}"));
    let words = shlex::split(text[start..].lines().next().unwrap()).unwrap();
    words.into_iter().map(|word| &*word.leak()).collect()
}

fn waiting(cluster: &Cluster) -> Vec<Value> {
    let profile = cluster.profile();
    let list = ["approval", "list", "--output=json", "--profile", &profile];
    let listed: Value = serde_json::from_slice(&run(cluster.binary(), &list).stdout).unwrap();
    listed["approvals"].as_array().unwrap().clone()
}

/// Runs a command as alice, and the command that it prints as bob.
fn approve_and_sign(cluster: &Cluster, command: &[&str], summary: &str, done: &str) {
    let first = cluster.expect(command, 0, &["1 of 2 operators have approved"]);
    let sign = printed_command(&first);
    cluster.expect(&["approval", "list"], 0, &[sign[2], summary, "alice"]);
    cluster.expect(&with(&sign, &BOB), 0, &[summary, done]);
}

#[test]
fn second_operator_finds_each_style_of_approval_and_signs_it_by_its_id() {
    let timetable = repository("deploy/demo/timetable.toml");
    let cluster = Cluster::start_nodes(&[1, 2], || {
        Cluster::initialise_with(&timetable, &["--nodes", "1"])
    });
    cluster.expect(&["approval", "list"], 0, &["nothing waits"]);

    // An import's rows come from the second operator's own files.
    let path = |name: &str| cluster.path(name).to_str().unwrap().to_owned();
    let (people, firms) = (path("people.csv"), path("firms.csv"));
    let rows = |name: &str| {
        format!("participant,id,class,name,email,card,card_password_phc\nF1,F1U1,user,{name},,,\n")
    };
    fs::write(&people, rows("Ann")).unwrap();
    fs::write(&firms, "participant,name\nF1,First Firm\n").unwrap();
    let import = ["account", "import", &people, "--participants", &firms];
    let first = cluster.expect(&import, 0, &["1 of 2"]);
    let sign = with(&printed_command(&first), &BOB);
    cluster.expect(&with(&sign[..3], &BOB), USAGE, &["--file"]);
    fs::write(&people, rows("Eve")).unwrap();
    cluster.expect(&sign, PRE_CHECK, &["another id", "nothing was signed"]);
    fs::write(&people, rows("Ann")).unwrap();
    cluster.expect(&sign, 0, &["accounts imported"]);

    // A replaced operation has another id.
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let month = words("audit retention --days 30 --reason test");
    let replaced = cluster.expect(&month, 0, &["1 of 2"]);
    let year = words("audit retention --days 365 --reason test");
    approve_and_sign(&cluster, &year, "for 365 days", "done, 2 of 2");
    let sign = with(&printed_command(&replaced), &BOB);
    cluster.expect(&sign, PRE_CHECK, &["was replaced"]);

    let schedule = words("method go-live schedule 2023-06-12 --reason circular");
    approve_and_sign(&cluster, &schedule, "smartcard logins", "done, 2 of 2");
    let open = words("session approve S2-2023-06-10");
    approve_and_sign(&cluster, &open, "to be opened", "done, 2 of 2");
    let register = words("application register orders --api --issuer https://id.example");
    let register = with(&register, &["--reason", "new", "--timeout", "2m"]);
    approve_and_sign(&cluster, &register, "application orders", "done, 2 of 2");
    let (_, policy) = cluster.operator(&["policy", "show"]);
    let policy = policy.replace("activations_an_hour = 3", "activations_an_hour = 2");
    let file = path("policy.toml");
    fs::write(&file, policy).unwrap();
    let set = ["policy", "set", &file];
    approve_and_sign(&cluster, &set, "replace the policy", "the policy is set");

    let delete = ["participant", "delete", "F1", "--confirm", "F1"];
    let first = cluster.expect(&with(&delete, &["--reason", "has left"]), 0, &["1 of 2"]);
    let sign = printed_command(&first);
    let entries = waiting(&cluster);
    assert_eq!(entries.len(), 1, "{entries:?}");
    assert_eq!(entries[0]["id"], sign[2]);
    assert_eq!(entries[0]["reason"], "has left");
    assert_eq!(entries[0]["erased_accounts"], 1);
    cluster.expect(&sign, REFUSED, &["alice has already approved"]);
    cluster.expect(&with(&sign[..3], &BOB), USAGE, &["--confirm F1"]);
    let dry_run = with(&sign[..3], &["--dry-run", "--as", "bob"]);
    let shown = ["First Firm", "the node's word", "would delete"];
    cluster.expect(&dry_run, 0, &shown);
    cluster.expect(&["participant", "show", "F1"], 0, &["active"]);
    cluster.expect(&with(&sign, &BOB), 0, &["done, 2 of 2"]);
    cluster.expect(&["participant", "show", "F1"], 0, &["deleted"]);
    assert!(waiting(&cluster).is_empty());
}
