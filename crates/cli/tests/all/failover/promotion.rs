//! Tests the operator interface of `centre promote` on six processes (replication.md, "Promotion").

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Command, Stdio};

use crate::cluster::{Cluster, TIDEMARK, until};
use crate::exit::{ALREADY, LOSS, PRE_CHECK, REFUSED, USAGE};

pub(crate) fn started() -> Cluster {
    let cluster = Cluster::start();
    cluster.wait_until_protected();
    cluster
}

pub(crate) fn promote<'a>(more: &[&'a str]) -> Vec<&'a str> {
    let args = ["centre", "promote", "--to", "west", "--reason", "a drill"];
    [&args[..], more].concat()
}

fn create(firm: &str) -> [&str; 4] {
    ["participant", "create", firm, "A firm"]
}

/// Promotes west as both operators, through `node`. The second run must exit with `code`.
pub(crate) fn promote_as_both_operators(
    cluster: &Cluster,
    node: &str,
    more: &[&str],
    code: i32,
    words: &[&str],
) -> String {
    let more = [&["--confirm", "west", "--node", node][..], more].concat();
    cluster.expect(&promote(&more), 0, &["1 of 2"]);
    let second = [&promote(&more)[..], &["--as", "bob"]].concat();
    cluster.expect(&second, code, words)
}

fn is_frozen(cluster: &Cluster) -> bool {
    let output =
        ["4", "5", "6"].map(|node| cluster.operator(&["status", "--nodes", "--node", node]).1);
    output
        .iter()
        .any(|output| output.contains("frozen for a promotion"))
}

/// Runs `centre promote` on a pseudo-terminal, and types `answer` at the prompt. Returns the exit
/// code and the output.
fn promote_at_terminal(cluster: &Cluster, answer: &str) -> (Option<i32>, String) {
    let profile = cluster.profile();
    // Use `exec`: otherwise Ctrl-C also interrupts the shell, which returns its own exit code.
    let command = format!(
        "exec {TIDEMARK} centre promote --to west --accept-loss=unknown --reason a-drill --profile {profile}"
    );
    let mut child = Command::new("script")
        .args(["--quiet", "--return", "--command", &command, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    let mut output = Vec::new();
    // The prompt does not end with a newline.
    while !String::from_utf8_lossy(&output).contains("All users are logged out") {
        let read = stdout.read_until(b'.', &mut output).unwrap();
        assert!(read > 0, "{}", String::from_utf8_lossy(&output));
    }
    assert!(is_frozen(cluster));
    let mut terminal = child.stdin.take().unwrap();
    terminal.write_all(answer.as_bytes()).unwrap();
    drop(terminal);
    stdout.read_to_end(&mut output).unwrap();
    let output = String::from_utf8_lossy(&output).into_owned();
    (child.wait().unwrap().code(), output)
}

#[test]
fn promote_prompt_requires_the_centre_name_and_otherwise_unfreezes_the_nodes() {
    let cluster = started();
    for (answer, code, words) in [
        ("\x03", REFUSED, "interrupted; nothing was promoted"),
        ("east\n", USAGE, "\"east\" is not west"),
    ] {
        let (exit_code, output) = promote_at_terminal(&cluster, answer);
        assert_eq!(exit_code, Some(code), "{output}");
        assert!(output.contains(words), "{output}");
        assert!(output.contains("the nodes were unfrozen"), "{output}");
        assert!(!is_frozen(&cluster), "{output}");
    }
    let (exit_code, output) = promote_at_terminal(&cluster, "west\n");
    assert_eq!(exit_code, Some(0), "{output}");
    assert!(
        output.contains("1 of 2 operators have approved"),
        "{output}"
    );
    assert!(is_frozen(&cluster), "{output}");
}

#[test]
fn aborted_promotion_unfreezes_nodes_and_lossless_promotion_exits_with_0() {
    let cluster = started();
    let dry = promote(&["--dry-run"]);
    let words = [
        "east    primary",
        "promotion point: entry",
        "AGE",
        "the nodes were unfrozen",
        "0 if the old primary acknowledges fencing",
    ];
    cluster.expect(&dry, 0, &words);
    assert!(!is_frozen(&cluster));
    let reads = ["audit", "list", "--line", "reads", "--node", "4"];
    cluster.expect(
        &reads,
        0,
        &[
            "operator/alice",
            "assessment of west",
            "seals of west released",
        ],
    );
    let json = [&["--output", "json"], &dry[..]].concat();
    cluster.expect(
        &json,
        0,
        &["\"loss\": \"unknown\"", "\"loss_at_best\": \"0\""],
    );
    // Without a terminal or `--confirm`, the command fails before it freezes any node.
    let output = cluster.expect(&promote(&[]), USAGE, &["--confirm west"]);
    assert!(!output.contains("freezing the nodes"), "{output}");
    let wrong = promote(&["--confirm", "east"]);
    let output = cluster.expect(&wrong, USAGE, &["is not west"]);
    assert!(!output.contains("freezing the nodes"), "{output}");
    let silent = promote(&["--confirm", "west"]);
    cluster.expect(
        &silent,
        USAGE,
        &["--accept-loss=0", "--accept-loss=unknown"],
    );
    let odd = promote(&["--accept-loss", "some"]);
    cluster.expect(&odd, USAGE, &["0, a number of entries, or unknown"]);
    assert!(!is_frozen(&cluster));
    until("replication is not degraded", || {
        !cluster
            .operator(&["status", "--nodes"])
            .1
            .contains("DEGRADED")
    });

    cluster.expect(&create("C00081"), 0, &[]);
    let words = [
        "east    primary",
        "west    primary",
        "fencing: acknowledged\ndata loss: 0",
    ];
    promote_as_both_operators(&cluster, "4", &["--accept-loss=0"], 0, &words);
    let show = ["participant", "show", "C00081", "--node", "5"];
    cluster.expect(&show, 0, &["A firm"]);
    let again = promote(&["--confirm", "west", "--accept-loss=0"]);
    cluster.expect(&again, ALREADY, &["west is the primary"]);
    let ok_if_done = [&again[..], &["--ok-if-done"]].concat();
    cluster.expect(&ok_if_done, 0, &["west is the primary"]);
}

#[test]
fn a_write_between_the_approvals_stops_a_lossless_promotion_and_the_advice_works() {
    let cluster = started();
    let first = promote(&["--confirm", "west", "--node", "4", "--accept-loss=0"]);
    cluster.expect(&first, 0, &["1 of 2", "even a login"]);
    cluster.expect(&create("C00081"), LOSS, &[]);
    let status = cluster.operator(&["status", "--nodes", "--node", "4"]).1;
    assert!(status.contains("nodes of west are frozen"), "{status}");

    let second = [&first[..], &["--as", "bob"]].concat();
    let advice = "centre release --centre west, then tidemark centre switchover --to west";
    let output = cluster.expect(&second, PRE_CHECK, &["cannot be claimed", advice]);
    assert!(!output.contains("promote again"), "{output}");
    let release = ["centre", "release", "--centre", "west", "--reason", "x"];
    cluster.expect(&release, 0, &[]);
    cluster.wait_until_protected();
    let switch = ["centre", "switchover", "--to", "west", "--confirm", "west"];
    cluster.expect(&[&switch[..], &["--reason", "x"]].concat(), 0, &[]);
    cluster.expect(&["participant", "show", "C00081"], 0, &["A firm"]);
}

#[test]
fn strict_mode_promotion_loses_nothing_when_the_primary_is_dead() {
    let mut cluster = started();
    let policy = cluster.path("policy.toml");
    let (_, output) = cluster.operator(&["policy", "show"]);
    let strict = output.replace("protection = \"sync\"", "protection = \"strict\"");
    assert_ne!(strict, output, "{output}");
    std::fs::write(&policy, strict).unwrap();
    let set = [
        "policy",
        "set",
        policy.to_str().unwrap(),
        "--reason",
        "a drill",
    ];
    cluster.expect(&set, 0, &[]);
    cluster.expect(&[&set[..], &["--as", "bob"]].concat(), 0, &[]);
    cluster.expect(&create("C00081"), 0, &[]);
    cluster.kill(&[1, 2, 3]);
    // No data is lost, but the old primary is not fenced, so `--accept-split-brain` is required.
    until("east is unreachable", || {
        let output = cluster.operator(&promote(&["--dry-run"])).1;
        output.contains("east is unreachable")
    });
    promote_as_both_operators(
        &cluster,
        "4",
        &["--accept-loss=0"],
        REFUSED,
        &["NOT_FENCED"],
    );
    let words = [
        "fencing: none",
        "data loss: 0",
        "both centres may be serving",
    ];
    let zero = ["--accept-loss=0", "--accept-split-brain"];
    promote_as_both_operators(&cluster, "4", &zero, LOSS, &words);
    let show = ["participant", "show", "C00081", "--node", "5"];
    cluster.expect(&show, 0, &["A firm"]);
}

#[test]
fn two_promoted_halves_stop_until_operators_promote_one_again() {
    let mut cluster = started();
    // Wait until nodes 5 and 6 store this write, so that they know the cluster is initialised.
    cluster.expect(&create("C00081"), 0, &[]);
    for node in ["5", "6"] {
        let show = ["participant", "show", "C00081", "--node", node];
        until("the node has the participant", || {
            cluster.operator(&show).0 == 0
        });
    }
    cluster.kill(&[1, 2, 3, 5, 6]);
    let unknown = ["--accept-loss", "unknown", "--accept-split-brain"];
    let alone = [
        &promote(&["--confirm", "west", "--node", "4"])[..],
        &unknown,
    ]
    .concat();
    cluster.expect(&alone, USAGE, &["declare it dead", "--name-dead 5,6"]);
    let running = [&alone[..], &["--name-dead", "4,5,6", "--dry-run"]].concat();
    cluster.expect(&running, USAGE, &["node 4 is running", "--name-dead 5,6"]);
    let dead = [&unknown[..], &["--name-dead", "5,6"]].concat();
    // Without any quorum, the second operator finds the promotion, and signs it by its id.
    let first = [&["--confirm", "west", "--node", "4"][..], &dead].concat();
    cluster.expect(&promote(&first), 0, &["1 of 2"]);
    let listed = cluster.expect(&["approval", "list"], 0, &["make west the primary"]);
    let sign = crate::administration::approvals::printed_command(&listed);
    let bare = [&sign[..3], &["--as", "bob"]].concat();
    cluster.expect(&bare, USAGE, &["--accept-split-brain, --name-dead=5,6"]);
    let second = [&sign[..], &["--as", "bob"]].concat();
    cluster.expect(&second, LOSS, &["west is the primary"]);
    cluster.expect(
        &[&create("C00084")[..], &["--node", "4"]].concat(),
        LOSS,
        &["C00084"],
    );
    cluster.kill(&[4]);
    cluster.spawn(&[5, 6]);
    until("nodes 5 and 6 can be frozen", || {
        let output = cluster.operator(&promote(&["--dry-run", "--node", "5"])).1;
        output.contains("6     yes")
    });
    promote_as_both_operators(&cluster, "5", &unknown, LOSS, &["west is the primary"]);
    cluster.expect(
        &[&create("C00085")[..], &["--node", "5"]].concat(),
        LOSS,
        &["C00085"],
    );

    cluster.spawn(&[4]);
    until(
        "both halves report the conflicting promotion orders",
        || {
            ["4", "5", "6"].iter().all(|node| {
                let output = cluster.operator(&["status", "--nodes", "--node", node]).1;
                output.contains("there are two promotion orders for epoch 2")
                    && output.contains("ERROR")
            })
        },
    );

    // The other half's acknowledged writes can be read before its data is wiped.
    cluster.expect(&["audit", "list", "--node", "4"], 0, &["C00084"]);
    until("the dry run reports node 4's competing main line", || {
        let output = cluster.operator(&promote(&["--dry-run", "--node", "5"])).1;
        output.contains("a competing main line for this epoch was started by node 4 of west")
    });
    let words = [
        "west is the primary (took",
        "fencing: acknowledged\ndata loss: unknown",
        "two main lines started",
    ];
    let unknown = ["--accept-loss", "unknown"];
    promote_as_both_operators(&cluster, "5", &unknown, LOSS, &words);
    until("node 4 reports the new promotion", || {
        let output = cluster.operator(&["status", "--nodes", "--node", "4"]).1;
        output.contains("from a line that this node does not have")
    });

    let replace = ["node", "replace", "4", "--reason", "a drill"];
    let replace = [&replace[..], &["--confirm", "4", "--node", "5"]].concat();
    cluster.expect(&replace, LOSS, &["1 of 2"]);
    cluster.expect(&[&replace[..], &["--as", "bob"]].concat(), LOSS, &["done"]);
    until("node 4 has rejoined and caught up", || {
        let show = ["participant", "show", "C00085", "--node", "4"];
        cluster.operator(&show).0 == 0
    });
    let (code, output) = cluster.operator(&["participant", "show", "C00084", "--node", "4"]);
    assert_ne!(code, 0, "{output}");
    assert!(cluster.path("nodes/4/data/audit.4").is_dir());
}
