//! Checks that `status`, `doctor`, `centre promote` and `backup restore` report the actual state,
//! on a cluster with one node per centre.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use crate::cluster::{
    Cluster, TIDEMARK, code_and_text, repository, tidemark, until, until_ok, with,
};
use crate::exit::{ALREADY, LOSS, PRE_CHECK, USAGE};

fn start(flags: &[&str]) -> Cluster {
    let timetable = repository("deploy/demo/timetable.toml");
    let flags = with(&["--nodes", "1"], flags);
    let cluster = Cluster::start_nodes(&[1, 2], || Cluster::initialise_with(&timetable, &flags));
    cluster.wait_until_protected();
    cluster
}

fn status_json(cluster: &Cluster, node: u64) -> serde_json::Value {
    serde_json::from_slice(&cluster.status(node, &["--output", "json"]).stdout).unwrap()
}

/// Runs `centre promote` on a pseudo-terminal up to its prompt. Returns the process that owns the
/// terminal, and the command's process id.
fn promote_at_prompt(cluster: &Cluster) -> (Child, String) {
    let command = format!(
        "echo $$; exec {TIDEMARK} centre promote --to west --accept-loss=unknown --reason test \
         --profile {}",
        cluster.profile()
    );
    let mut terminal = Command::new("script")
        .args(["--quiet", "--return", "--command", &command, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut screen = BufReader::new(terminal.stdout.as_mut().unwrap());
    let mut process = String::new();
    screen.read_line(&mut process).unwrap();
    let mut shown = Vec::new();
    while !String::from_utf8_lossy(&shown).contains("All users are logged out") {
        let read = screen.read_until(b'.', &mut shown).unwrap();
        assert!(read > 0, "{}", String::from_utf8_lossy(&shown));
    }
    (terminal, process.trim().to_owned())
}

#[test]
fn a_signal_or_a_closed_terminal_at_the_promote_prompt_releases_the_frozen_nodes() {
    let cluster = start(&[]);
    for signal in [Some("-HUP"), Some("-TERM"), None] {
        let (mut terminal, process) = promote_at_prompt(&cluster);
        until_ok("the primary names the frozen node", || {
            let (code, text) = code_and_text(&cluster.status(1, &[]));
            let named = text.contains("node 2 of west is frozen")
                && text.contains("tidemark centre release --centre west");
            (code == LOSS && named).then_some(()).ok_or(text)
        });
        match signal {
            Some(signal) => {
                let sent = Command::new("kill").args([signal, &process]).status();
                assert!(sent.unwrap().success());
            }
            None => terminal.kill().unwrap(),
        }
        until("the node is released", || {
            status_json(&cluster, 2)["frozen"] == serde_json::json!([])
        });
        terminal.wait().unwrap();
    }
}

#[test]
fn after_a_promotion_every_command_reports_the_new_primary() {
    let mut cluster = start(&[]);
    cluster.run_steps(&["at = \"2023-06-10 18:05\"\ndo.import = {}"]);
    until("the session is open", || {
        status_json(&cluster, 2)["session"]["stage"] == "open"
    });
    cluster.kill(&[1]);
    let promote = |to| {
        [
            "centre",
            "promote",
            "--to",
            to,
            "--confirm",
            to,
            "--reason",
            "test",
        ]
    };
    let risks = ["--accept-loss=unknown", "--accept-split-brain"];
    let west = with(&promote("west"), &risks);
    cluster.expect(&west, 0, &["1 of 2"]);
    cluster.expect(
        &with(&west, &["--as", "bob"]),
        LOSS,
        &["west is the primary"],
    );
    assert_eq!(status_json(&cluster, 2)["session"]["centre"], "west");
    cluster.expect(&["session", "show", "S1-2023-06-10"], 0, &["west"]);
    cluster.expect(&west, ALREADY, &["west is the primary"]);

    // Degraded replication is a warning.
    until("the new primary's verdict is WARNING", || {
        status_json(&cluster, 2)["verdict"] == "WARNING"
    });
    cluster.expect(&["status", "--nodes"], 0, &["WARNING"]);
    cluster.expect(
        &["status", "--nodes", "--fail-on-warning"],
        LOSS,
        &["WARNING"],
    );

    cluster.spawn(&[1]);
    until("the old primary responds", || {
        status_json(&cluster, 1)["verdict"].is_string()
    });
    let east = with(&promote("east"), &["--ok-if-done"]);
    let words = ["west was promoted", "centre reinstate --centre east"];
    let text = cluster.expect(&east, PRE_CHECK, &words);
    assert!(!text.contains("east is the primary"), "{text}");
    until("the old primary shows the new one", || {
        let status = status_json(&cluster, 1);
        status["lines"][0]["role"] != "primary" && status["session"].is_null()
    });

    let reinstate = ["centre", "reinstate", "--centre", "east", "--node", "2"];
    let reinstate = with(&reinstate, &["--confirm", "east", "--reason", "test"]);
    cluster.expect_two_approvals(&reinstate, LOSS, "1 of 1 nodes are back");
    for id in [1, 1_001] {
        assert_eq!(status_json(&cluster, id)["asked_node"], 1_001);
    }
    cluster.expect(
        &["status", "--nodes", "--node", "2001"],
        USAGE,
        &["--node 1001"],
    );
}

#[test]
fn doctor_reports_an_import_only_while_it_needs_an_approval() {
    let cluster = start(&[]);
    let accounts = repository("deploy/demo/accounts.csv");
    let firms = repository("deploy/demo/participants.csv");
    let (accounts, firms) = (accounts.to_str().unwrap(), firms.to_str().unwrap());
    let import = ["account", "import", accounts, "--participants", firms];
    let is_reported = || {
        cluster
            .operator(&["doctor"])
            .1
            .contains("tidemark approval list")
    };
    cluster.expect(&import, 0, &["1 of 2"]);
    assert!(is_reported());
    cluster.expect(&with(&import, &["--as", "bob"]), 0, &["accounts imported"]);
    assert!(!is_reported());
}

#[test]
fn a_restore_keeps_the_server_name_the_listeners_and_the_size() {
    let cluster = start(&["--server-name", "login.example", "--health", "--metrics"]);
    let path = |name: &str| cluster.parent().join(name).to_str().unwrap().to_owned();
    let (backup, keys, restored) = (path("backup"), path("keys.toml"), path("restored"));
    // Copy the keys away from any `node.toml`, so that settings can only come from the backup.
    fs::copy(cluster.path("nodes/1/keys.toml"), &keys).unwrap();
    cluster.expect(
        &["backup", "take", "--out", &backup, "--reason", "test"],
        0,
        &[],
    );
    let restore = [
        "backup", "restore", &backup, "--keys", &keys, "--init", &restored,
    ];
    let (code, text) = code_and_text(&tidemark(&with(
        &restore,
        &["--by", "alice", "--reason", "test"],
    )));
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("2 nodes"), "{text}");
    // The settings come from the backup, so it warns only of the operators' keys and the gap.
    assert_eq!(text.matches("warning").count(), 2, "{text}");
    assert!(text.contains("warning: access that was removed after"));
    assert!(text.contains("warning: every operator's private key"));
    let read = |name: &str| fs::read_to_string(format!("{restored}/{name}")).unwrap();
    assert!(read("profile.toml").contains(r#"server_name = "login.example""#));

    let prepare = [
        "node", "prepare", "--node", "3", "--dir", &restored, "--centre", "west",
    ];
    let prepare = with(&prepare, &["--host", "127.0.0.1", "--port", "7030"]);
    let (code, text) = code_and_text(&tidemark(&prepare));
    assert_eq!(code, 0, "{text}");
    for node in 1..=3 {
        let config = read(&format!("nodes/{node}/node.toml"));
        assert!(config.contains(&format!("health = \"127.0.0.1:70{node}4\"")));
        assert!(config.contains(&format!("metrics = \"127.0.0.1:70{node}5\"")));
    }
}
