//! Checks that a long `account import` resumes by request id after the command is killed or the
//! leader is lost, with no row imported twice or skipped, and that the cluster settles the names
//! and expiries of other systems' exports.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::cluster::{Cluster, TIDEMARK, until, with};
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
fn approve_as_first_operator(cluster: &Cluster, files: &[PathBuf; 2]) {
    let (code, text) = wait_for_output(import(cluster, files, &[]));
    assert_eq!(code, DONE, "{text}");
    assert!(text.contains("1 of 2 operators have approved"), "{text}");
}

/// Reads output until a line contains `text`. Returns the request id, if one was printed.
fn read_until(lines: &mut dyn Iterator<Item = String>, text: &str) -> Option<String> {
    let mut id = None;
    for line in lines {
        if let Some((_, printed_id)) = line.split_once("under the request id ") {
            id = Some(printed_id.to_owned());
        }
        if line.contains(text) {
            return id;
        }
    }
    panic!("the command never printed \"{text}\"");
}

fn wait_for_output(child: Child) -> (i32, String) {
    let output = child.wait_with_output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.code().unwrap_or(-1),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

/// The number of accounts in participants whose id starts with `name`.
fn count(cluster: &Cluster, name: &str) -> u64 {
    let (code, csv) = cluster.operator(&["--output", "csv", "account", "readiness"]);
    assert_eq!(code, DONE, "{csv}");
    let firms = csv
        .lines()
        .filter(|line| line.starts_with(&format!("participants/{name}")));
    firms
        .map(|line| line.split(',').nth(1).unwrap().parse::<u64>().unwrap())
        .sum()
}

/// The node that leads the main line.
pub(crate) fn leader(cluster: &Cluster) -> u64 {
    let mut found = None;
    until("the main line has a leader", || {
        let status = cluster.status(1, &["--output", "json"]);
        let document = serde_json::from_slice(&status.stdout).unwrap_or_default();
        found = find_leader(&document);
        found.is_some()
    });
    found.unwrap()
}

/// Searches the status JSON recursively for the leader's node id.
fn find_leader(document: &serde_json::Value) -> Option<u64> {
    if document
        .get("line_role")
        .is_some_and(|role| role == "leader")
    {
        return document.get("node").and_then(serde_json::Value::as_u64);
    }
    let rows = document.as_array().into_iter().flatten();
    let fields = document
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.values());
    rows.chain(fields).find_map(find_leader)
}

/// Kills an import, then imports the remaining rows with `--skip-imported` and no request id.
fn assert_skip_imported_completes_the_import(cluster: &Cluster) {
    let paths = files(cluster, "R", false);
    approve_as_first_operator(cluster, &paths);
    let mut child = import(cluster, &paths, &BOB);
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let mut lines = stderr.lines().map_while(Result::ok);
    read_until(&mut lines, "0 of 10000 accounts");
    child.kill().unwrap();
    child.wait().unwrap();
    let before = count(cluster, "R");
    assert!(before > 0 && before < ROWS as u64, "{before}");

    let (code, text) = wait_for_output(import(cluster, &paths, &[]));
    assert_eq!(code, PRE_CHECK, "{text}");
    assert!(
        text.contains("exists already and matches this row"),
        "{text}"
    );
    // Retry: a batch from the killed command may still commit after the first operator's check.
    until("the rest is imported", || {
        let (first, text) = wait_for_output(import(cluster, &paths, &["--skip-imported"]));
        assert_eq!(first, DONE, "{text}");
        assert!(text.contains("already exist and are skipped"), "{text}");
        let (second, text) =
            wait_for_output(import(cluster, &paths, &["--skip-imported", "--as", "bob"]));
        assert_eq!(second, DONE, "{text}");
        text.contains("accounts imported")
    });
    assert_eq!(count(cluster, "R"), ROWS as u64);
    let (code, text) = wait_for_output(import(cluster, &paths, &["--skip-imported"]));
    assert_eq!(code, ALREADY, "{text}");

    // A row that differs from the existing account is an error, and is not skipped.
    let changed = std::fs::read_to_string(&paths[0]).unwrap();
    std::fs::write(&paths[0], changed.replace("Person 77,", "Person 78,")).unwrap();
    let (code, text) = wait_for_output(import(cluster, &paths, &["--skip-imported"]));
    assert_eq!(code, PRE_CHECK, "{text}");
    assert_eq!(text.matches("exists already").count(), 1, "{text}");
}

#[test]
fn long_import_resumes_after_the_command_or_the_leader_is_killed() {
    let mut cluster = Cluster::start();

    // A dry run reports the errors of every batch, and changes nothing.
    let bad = files(&cluster, "X", true);
    let (code, text) = wait_for_output(import(&cluster, &bad, &["--dry-run"]));
    assert_eq!(code, PRE_CHECK, "{text}");
    assert_eq!(
        text.matches("there is no participant X999").count(),
        ROWS / 2_500,
        "{text}"
    );
    assert!(text.contains("checked 10000 of 10000"), "{text}");
    assert_eq!(count(&cluster, "X"), 0);

    // Kill the command after the first batches.
    let paths = files(&cluster, "K", false);
    approve_as_first_operator(&cluster, &paths);
    let mut child = import(&cluster, &paths, &BOB);
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let mut lines = stderr.lines().map_while(Result::ok);
    let id = read_until(&mut lines, "under the request id").unwrap();
    read_until(&mut lines, "0 of 10000 accounts");
    child.kill().unwrap();
    child.wait().unwrap();
    let before = count(&cluster, "K");
    assert!(
        before > 0 && before < ROWS as u64,
        "{before} were imported before the kill"
    );
    let (code, text) = wait_for_output(import(
        &cluster,
        &paths,
        &["--request-id", &id, "--as", "bob"],
    ));
    assert_eq!(code, DONE, "{text}");
    assert_eq!(count(&cluster, "K"), ROWS as u64);
    // Long listings report their progress.
    let words = ["5000 accounts so far", "10000 accounts so far"];
    cluster.expect(&["account", "list"], DONE, &words);
    cluster.expect(&["account", "readiness", "--accounts"], DONE, &words);
    let few = ["account", "list", "--participant", "K1"];
    let text = cluster.expect(&few, DONE, &["KU1"]);
    assert!(!text.contains("so far"), "{text}");

    assert_skip_imported_completes_the_import(&cluster);

    // Kill the leader during an import.
    let paths = files(&cluster, "L", false);
    approve_as_first_operator(&cluster, &paths);
    let leader = leader(&cluster);
    let other = (1..=3).find(|node| *node != leader).unwrap().to_string();
    let mut child = import(&cluster, &paths, &["--node", &other, "--as", "bob"]);
    let stderr = BufReader::new(child.stderr.take().unwrap());
    let mut lines = stderr.lines().map_while(Result::ok);
    let id = read_until(&mut lines, "under the request id").unwrap();
    read_until(&mut lines, "0 of 10000 accounts");
    cluster.kill(&[leader]);
    let text: Vec<String> = lines.collect();
    let code = child.wait().unwrap().code().unwrap_or(-1);
    if code != DONE {
        // If the outcome is unknown, the command prints the request id for resuming.
        assert!(
            text.iter().any(|line| line.contains(&id)),
            "{code} {text:?}"
        );
        let again = ["--request-id", &id, "--node", &other, "--as", "bob"];
        let (code, text) = wait_for_output(import(&cluster, &paths, &again));
        assert_eq!(code, DONE, "{text}");
    }
    assert_eq!(count(&cluster, "L"), ROWS as u64);
}

#[test]
fn exports_bring_leaving_dates_and_only_free_second_names() {
    let cluster = Cluster::start();
    let write = |name: &str, text: &str| {
        std::fs::write(cluster.path(name), text).unwrap();
        cluster.path(name).to_str().unwrap().to_owned()
    };
    let firms = write("firms.csv", "participant,name\nF1,Firm\n");
    let directory = write(
        "directory.csv",
        "id,name,userPrincipalName,Enabled,AccountExpirationDate\n\
         gone,Gone,desk@firm.example,True,2001-07-01\nstays,Stays,,True,2099-07-01\n",
    );
    let import = ["account", "import", &directory, "--participant", "F1"];
    let done = cluster.import_with(&with(&import, &["--participants", &firms]));
    let next = "tidemark account create participants/F1/delegatedAdmins/F1A1";
    assert!(done.contains(next), "{done}");
    let shown = |name: &str, words: &[&str]| {
        cluster.expect(&["account", "show", name, "--output", "json"], DONE, words)
    };
    shown("gone", &["\"status\": \"suspended\""]);
    shown("stays", &["\"status\": \"active\"", "2099-06-30"]);

    let realm = write(
        "realm.json",
        r#"{"loginWithEmailAllowed":true,"users":[
            {"username":"ann","enabled":true,"email":"ann@firm.example"},
            {"username":"bo","enabled":true,"email":"desk@firm.example"}]}"#,
    );
    let import = ["account", "import", &realm, "--participant", "F1"];
    let listed = ["a second login name 1", "dropped: bo: the address as a"];
    cluster.expect(&with(&import, &["--dry-run"]), DONE, &listed);
    cluster.import_with(&import);
    shown("ann@firm.example", &["\"user_id\": \"ANN\""]);
    // One account's login name is the other's address.
    for command in ["show", "stolen", "suspend", "explain"] {
        let mut line = vec!["account", command, "desk@firm.example"];
        if matches!(command, "stolen" | "suspend") {
            line.extend(["--reason", "test"]);
        }
        let both = ["login name of GONE", "address of BO", "AMBIGUOUS_NAME"];
        cluster.expect(&line, crate::exit::REFUSED, &both);
    }
    shown("bo", &["\"status\": \"active\""]);
    cluster.expect(&with(&import, &["--skip-imported"]), ALREADY, &[]);
}

#[test]
fn auth0_download_needs_only_the_firm_and_a_blocked_person_arrives_suspended() {
    let cluster = Cluster::start();
    cluster.expect(&["participant", "create", "F1", "Firm"], DONE, &[]);
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../import-files/tests/fixtures/auth0.ndjson.gz"
    );
    cluster.import_with(&["account", "import", file, "--participant", "F1"]);
    for (name, status) in [
        ("ben@firm.example", "active"),
        ("hooft@firm.example", "suspended"),
    ] {
        let show = ["account", "show", name, "--output", "json"];
        cluster.expect(&show, DONE, &[&format!("\"status\": \"{status}\"")]);
    }
}
