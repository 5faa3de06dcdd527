//! Rotates a key with the CLI on six processes, following docs/operate/operations.md.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::cluster::{Cluster, code_and_text, tidemark, until};
use crate::exit::{ALREADY, PRE_CHECK, REFUSED, USAGE};

#[test]
fn cli_rotates_a_key_and_a_node_without_that_key_stops() {
    let mut cluster = Cluster::start();
    cluster.import();
    let file = |node: u64| cluster.path(&format!("nodes/{node}/keys.toml"));
    let first = file(1);
    let before = fs::read_to_string(&first).unwrap();

    let add = |more: &[&str]| {
        let mut words = vec!["key", "add", first.to_str().unwrap()];
        words.extend(more);
        code_and_text(&tidemark(&words))
    };
    assert_eq!(add(&["--dry-run"]).0, 0);
    assert_eq!(fs::read_to_string(&first).unwrap(), before);
    assert_eq!(add(&["--id", "1"]).0, PRE_CHECK);
    let (code, text) = add(&[]);
    assert_eq!(code, 0, "{text}");
    assert!(text.lines().any(|line| line == "3"), "{text}");
    let mode = fs::metadata(&first).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let after = fs::read_to_string(&first).unwrap();
    assert!(after.starts_with(&before));
    for line in after.lines() {
        if let Some(secret) = line.strip_prefix("secret = ") {
            assert!(!text.contains(secret.trim_matches('"')), "{text}");
        }
    }

    let run = |args: &[&str]| cluster.operator(args);
    let announce = ["key", "announce", "3", "--node", "1"];
    until("node 1 has reloaded its key file", || run(&announce).0 == 0);
    cluster.expect(&announce, ALREADY, &[]);
    cluster.expect(&["key", "use", "3"], PRE_CHECK, &["2, 3, 4, 5, 6"]);
    for node in 2..=6 {
        let partial = file(node).with_extension("new");
        fs::copy(&first, &partial).unwrap();
        fs::rename(partial, file(node)).unwrap();
    }
    until("every node has proved that it holds key 3", || {
        run(&["key", "use", "3"]).0 == 0
    });
    cluster.expect(
        &["key", "reseal"],
        0,
        &["are encrypted with the active key"],
    );
    cluster.expect(&["key", "list"], 0, &["old", "in use", "6 of 6"]);
    cluster.expect(&["key", "list"], 0, &["NODE'S OWN SIGNING KEY", "yes"]);
    cluster.expect(&["key", "retire", "3", "--confirm", "3"], REFUSED, &[]);
    cluster.expect(&["key", "retire", "1"], USAGE, &["--confirm 1"]);
    cluster.expect(&["key", "retire", "1", "--dry-run"], 0, &["dry run"]);
    cluster.expect(&["key", "retire", "1", "--confirm", "1"], 0, &["retired"]);
    cluster.expect(&["audit", "list", "--kind", "KeyUsed"], 0, &["key 3"]);

    cluster.kill(&[2]);
    fs::write(cluster.path("nodes/2/keys.toml"), &before).unwrap();
    cluster.spawn(&[2]);
    let (code, text) = cluster.wait_for_exit(2);
    assert_ne!(code, 0);
    assert!(text.contains("does not hold key 3"), "{text}");

    // A replacement needs no retired key, although `founding.json` and the log name it.
    let mut tables: Vec<&str> = after.split("[[key]]").collect();
    assert!(tables.remove(1).contains("id = 1\n"));
    fs::write(cluster.path("nodes/2/keys.toml"), tables.join("[[key]]")).unwrap();
    fs::remove_dir_all(cluster.path("nodes/2/data")).unwrap();
    cluster.spawn(&[2]);
    until("node 2 waits to be replaced", || {
        cluster.log(2).contains("tidemark node replace 2")
    });
    until("the line has a leader", || {
        cluster.operator(&["key", "list"]).0 == 0
    });
    let replace = ["node", "replace", "2", "--confirm", "2", "--reason", "test"];
    cluster.expect_two_approvals(&replace, 0, "done, 2 of 2");
    until("node 2 has verified the current keys", || {
        fs::read_to_string(cluster.path("nodes/2/data/keys.json"))
            .is_ok_and(|saved| saved.contains("\"id\":3,"))
    });
}
