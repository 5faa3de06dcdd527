//! Tests emergency commands: inspecting a leaked token, and removing access during a session on a
//! branch.

mod both_lines;
mod waivers;

use std::io::Write as _;
use std::process::{Command, Stdio};

use proto::operator::v1::Answer;
use tests::cast::WONG;

use crate::cluster::{Cluster, TIDEMARK, code_and_text, until_ok, with};
use crate::exit::{ALREADY, PRE_CHECK, USAGE};
use crate::grpc_clients::GrpcClients;

const WHY: [&str; 2] = ["--reason", "the telephone was stolen"];

/// Pipes a live token to `token introspect`, which must print its details but not the token.
fn assert_introspection_hides_token(cluster: &Cluster, token: &str) {
    let mut child = Command::new(TIDEMARK)
        .args(["token", "introspect", "--profile", &cluster.profile()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    writeln!(stdin, "{token}").unwrap();
    drop(stdin);
    let (code, output) = code_and_text(&child.wait_with_output().unwrap());
    assert_eq!(code, 0, "{output}");
    let name = WONG.resource();
    for word in [name.as_str(), "ccms", "smartcard", "web-1"] {
        assert!(output.contains(word), "no \"{word}\" in:\n{output}");
    }
    assert!(!output.contains(token), "the token is shown");
}

/// Removes access on the main line while a branch serves logins.
fn remove_access_on_main_line(cluster: &Cluster, name: &str) {
    let listed = cluster.expect(&["account", "authenticators", name], 0, &[]);
    let row = listed.lines().find(|line| line.contains(" authenticator "));
    let id = row.and_then(|row| row.split(' ').next()).unwrap();
    let one = ["account", "revoke-authenticator", name, id, "--main-line"];
    let one = with(&one, &WHY);
    cluster.expect(&with(&one, &["--dry-run"]), 0, &["would revoke", id]);
    cluster.expect(&one, 0, &["revoked authenticator", name]);
    cluster.expect(&one, PRE_CHECK, &["NO_SUCH_AUTHENTICATOR"]);
    // The branch still has it.
    cluster.expect(&["account", "authenticators", name], 0, &[id]);

    let revoke = with(&["account", "revoke-otp", name], &WHY);
    let suspend = with(&["account", "suspend", name, "--main-line"], &WHY);
    let branch_hint = "is on a branch, which holds this removal";
    for (args, would, done) in [
        (
            revoke,
            "would revoke the two-factor login of",
            "revoked the two-factor login of",
        ),
        (
            suspend,
            "would suspend on the main line",
            "suspended on the main line",
        ),
    ] {
        let dry = with(&args, &["--dry-run"]);
        cluster.expect(&dry, 0, &["nothing was changed", would, name]);
        cluster.expect(&args, 0, &[done, name, branch_hint]);
        cluster.expect(&args, ALREADY, &[]);
        cluster.expect(&dry, ALREADY, &[]);
        cluster.expect(&with(&args, &["--ok-if-done"]), 0, &[]);
    }
}

#[test]
fn main_line_revocation_is_held_on_the_branch_and_survives_rollover_r9() {
    let cluster = Cluster::start();
    let grpc = GrpcClients::connect(&cluster);
    let people = &grpc.cluster;
    let token = grpc.runtime.block_on(async {
        people.serves_at("2023-06-10 18:00").await;
        people.sets_up_app(&WONG).await;
        people.with_card(&WONG).await
    });
    assert_introspection_hides_token(&cluster, &token.text);

    grpc.runtime.block_on(people.session_2());
    for args in [&["revoke-otp"][..], &["suspend", "--main-line"]] {
        let by_id = [&["account"][..], args, &[WONG.id], &WHY].concat();
        cluster.expect(&by_id, USAGE, &["resource name"]);
    }
    remove_access_on_main_line(&cluster, &WONG.resource());
    // The branch holds what the main line removed, but its own account is unchanged.
    let show = ["account", "show", WONG.id];
    until_ok("the branch holds the removals", || {
        let (_, output) = cluster.operator(&show);
        let words = [
            "set up",
            "every login",
            "the password and all authenticators",
        ];
        let is_held = words.iter().all(|word| output.contains(word));
        is_held.then_some(()).ok_or(output)
    });
    let here = with(&["account", "suspend", WONG.id], &WHY);
    cluster.expect(&here, 0, &["suspended participants/"]);
    cluster.expect(&show, 0, &["suspended", "set up"]);

    // Rollover discards the branch's suspension, and the must-repeat item is waived.
    grpc.runtime.block_on(async {
        people.at("2023-06-10 23:00").await;
        people.closed().await;
        people.rolled_over(Answer::Waive).await;
    });
    until_ok("the account shows the main line's changes", || {
        let (_, output) = cluster.operator(&show);
        let stays = output.contains("suspended") && output.contains("e-mail registered");
        stays.then_some(()).ok_or(output)
    });
}
