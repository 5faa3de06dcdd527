//! Checks that a long `account import` resumes by request id after the command is killed or the
//! leader is lost. No row is imported twice or skipped.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, TIDEMARK, until};
use crate::exit::{ALREADY, DONE, PRE_CHECK};

/// The number of accounts per file: enough to interrupt the import partway.
const ROWS: usize = 10_000;
const FIRMS: usize = 40;

fn files(cluster: &Cluster, name: &str, bad: bool) -> [PathBuf; 2] {
    let mut firms = "participant,name\n".to_owned();
    for firm in 0..FIRMS {
        writeln!(firms, "{name}{firm},Firm {firm}").unwrap();
    }
    let mut accounts = "participant,id,class,name,email,card,card_password_phc\n".to_owned();
    for row in 0..ROWS {
        let firm = if bad && row % 2_500 == 7 {
            999
        } else {
            row % FIRMS
        };
        writeln!(
            accounts,
            "{name}{firm},{name}U{row},user,Person {row},p{row}@example.com,,"
        )
        .unwrap();
    }
    let paths = ["accounts", "firms"].map(|kind| cluster.path(&format!("{name}-{kind}.csv")));
    std::fs::write(&paths[0], accounts).unwrap();
    std::fs::write(&paths[1], firms).unwrap();
    paths
}

fn import(cluster: &Cluster, files: &[PathBuf; 2], more: &[&str]) -> Child {
    Command::new(TIDEMARK)
        .args(["account", "import"])
        .arg(&files[0])
        .arg("--participants")
        .arg(&files[1])
        .args(["--profile", &cluster.profile()])
        .args(more)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs")
}

/// The flags that select the second operator.
const BOB: [&str; 2] = ["--as", "bob"];

/// Approves the import as the first operator. Nothing is imported yet.
fn approved(cluster: &Cluster, files: &[PathBuf; 2]) {
    let (code, said) = ended(import(cluster, files, &[]));
    assert_eq!(code, DONE, "{said}");
    assert!(said.contains("1 of 2 operators have approved"), "{said}");
}

/// Reads output until a line contains `text`. Returns the request id, if one was printed.
fn told(lines: &mut dyn Iterator<Item = String>, text: &str) -> Option<String> {
    let mut id = None;
    for line in lines {
        if let Some((_, told)) = line.split_once("under the request id ") {
            id = Some(told.to_owned());
        }
        if line.contains(text) {
            return id;
        }
    }
    panic!("it never said \"{text}\"");
}

fn ended(child: Child) -> (i32, String) {
    let output = child.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code().unwrap_or(-1),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

/// The number of accounts in participants whose id starts with `name`.
fn count(cluster: &Cluster, name: &str) -> u64 {
    let (code, told) = cluster.operator(&["--output", "csv", "account", "readiness"]);
    assert_eq!(code, DONE, "{told}");
    let firms = told
        .lines()
        .filter(|line| line.starts_with(&format!("participants/{name}")));
    firms
        .map(|line| line.split(',').nth(1).unwrap().parse::<u64>().unwrap())
        .sum()
}

/// The node that leads the main line.
fn leader(cluster: &Cluster) -> u64 {
    let mut found = None;
    until("the main line has a leader", || {
        let status = cluster.status(1, &["--output", "json"]);
        let told = serde_json::from_slice(&status.stdout).unwrap_or_default();
        found = leads(&told);
        found.is_some()
    });
    found.unwrap()
}

/// Searches the status JSON recursively for the leader's node id.
fn leads(told: &serde_json::Value) -> Option<u64> {
    if told.get("line_role").is_some_and(|role| role == "leader") {
        return told.get("node").and_then(serde_json::Value::as_u64);
    }
    let rows = told.as_array().into_iter().flatten();
    let fields = told
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.values());
    rows.chain(fields).find_map(leads)
}

/// Kills an import, then imports the remaining rows with `--skip-imported` and no request id.
fn the_rest_is_an_import_of_its_own(cluster: &Cluster) {
    let paths = files(cluster, "R", false);
    approved(cluster, &paths);
    let mut child = import(cluster, &paths, &BOB);
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let mut lines = stderr.lines().map_while(Result::ok);
    told(&mut lines, "0 of 10000 accounts");
    child.kill().unwrap();
    child.wait().unwrap();
    let before = count(cluster, "R");
    assert!(before > 0 && before < ROWS as u64, "{before}");

    let (code, said) = ended(import(cluster, &paths, &[]));
    assert_eq!(code, PRE_CHECK, "{said}");
    assert!(
        said.contains("exists already and matches this row"),
        "{said}"
    );
    // Retry: a batch from the killed command may still commit after the first operator's check.
    until("the rest is imported", || {
        let (first, said) = ended(import(cluster, &paths, &["--skip-imported"]));
        assert_eq!(first, DONE, "{said}");
        assert!(said.contains("already exist and are skipped"), "{said}");
        let (second, said) = ended(import(cluster, &paths, &["--skip-imported", "--as", "bob"]));
        assert_eq!(second, DONE, "{said}");
        said.contains("accounts imported")
    });
    assert_eq!(count(cluster, "R"), ROWS as u64);
    let (code, said) = ended(import(cluster, &paths, &["--skip-imported"]));
    assert_eq!(code, ALREADY, "{said}");

    // A row that differs from the existing account is an error, and is not skipped.
    let changed = std::fs::read_to_string(&paths[0]).unwrap();
    std::fs::write(&paths[0], changed.replace("Person 77,", "Person 78,")).unwrap();
    let (code, said) = ended(import(cluster, &paths, &["--skip-imported"]));
    assert_eq!(code, PRE_CHECK, "{said}");
    assert_eq!(said.matches("exists already").count(), 1, "{said}");
}

#[test]
fn long_import_resumes_after_the_command_or_the_leader_is_killed() {
    let mut cluster = Cluster::start();

    // A dry run reports the errors of every batch, and changes nothing.
    let bad = files(&cluster, "X", true);
    let (code, said) = ended(import(&cluster, &bad, &["--dry-run"]));
    assert_eq!(code, PRE_CHECK, "{said}");
    assert_eq!(
        said.matches("there is no participant X999").count(),
        ROWS / 2_500,
        "{said}"
    );
    assert!(said.contains("checked 10000 of 10000"), "{said}");
    assert_eq!(count(&cluster, "X"), 0);

    // Kill the command after the first batches.
    let paths = files(&cluster, "K", false);
    approved(&cluster, &paths);
    let mut child = import(&cluster, &paths, &BOB);
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let mut lines = stderr.lines().map_while(Result::ok);
    let id = told(&mut lines, "under the request id").unwrap();
    told(&mut lines, "0 of 10000 accounts");
    child.kill().unwrap();
    child.wait().unwrap();
    let before = count(&cluster, "K");
    assert!(
        before > 0 && before < ROWS as u64,
        "{before} were imported before the kill"
    );
    let (code, said) = ended(import(
        &cluster,
        &paths,
        &["--request-id", &id, "--as", "bob"],
    ));
    assert_eq!(code, DONE, "{said}");
    assert_eq!(count(&cluster, "K"), ROWS as u64);
    // Long listings report their progress.
    let words = ["5000 accounts so far", "10000 accounts so far"];
    cluster.expect(&["account", "list"], DONE, &words);
    cluster.expect(&["account", "readiness", "--accounts"], DONE, &words);
    let few = ["account", "list", "--participant", "K1"];
    let said = cluster.expect(&few, DONE, &["KU1"]);
    assert!(!said.contains("so far"), "{said}");

    the_rest_is_an_import_of_its_own(&cluster);

    // Kill the leader during an import.
    let paths = files(&cluster, "L", false);
    approved(&cluster, &paths);
    let leader = leader(&cluster);
    let other = (1..=3).find(|node| *node != leader).unwrap().to_string();
    let mut child = import(&cluster, &paths, &["--node", &other, "--as", "bob"]);
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let mut lines = stderr.lines().map_while(Result::ok);
    let id = told(&mut lines, "under the request id").unwrap();
    told(&mut lines, "0 of 10000 accounts");
    cluster.kill(&[leader]);
    let said: Vec<String> = lines.collect();
    let code = child.wait().unwrap().code().unwrap_or(-1);
    if code != DONE {
        // If the outcome is unknown, the command prints the request id for resuming.
        assert!(
            said.iter().any(|line| line.contains(&id)),
            "{code} {said:?}"
        );
        let again = ["--request-id", &id, "--node", &other, "--as", "bob"];
        let (code, said) = ended(import(&cluster, &paths, &again));
        assert_eq!(code, DONE, "{said}");
    }
    assert_eq!(count(&cluster, "L"), ROWS as u64);
}
