//! Tests that approvals show the change in access, and that one can be withdrawn, on two processes.

use std::fs;

use super::approvals::printed_command;
use crate::cluster::{Cluster, code_and_text, repository, tidemark, with};
use crate::exit::{DONE, PRE_CHECK, USAGE};

const BOB: [&str; 2] = ["--as", "bob"];
const HEADING: &str = "access before and after (the node's word)";

fn pair() -> Cluster {
    let timetable = repository("deploy/demo/timetable.toml");
    Cluster::start_nodes(&[1, 2], || {
        Cluster::initialise_with(&timetable, &["--nodes", "1"])
    })
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Issues a certificate with a new key, and returns the command that `certificate issue` prints.
fn issue(cluster: &Cluster, caller: &str, folder: &str) -> String {
    let (authority, out) = (cluster.path(""), cluster.path(folder));
    let line = format!(
        "certificate issue {caller} --dir {} --out {}",
        authority.display(),
        out.display()
    );
    let (code, text) = code_and_text(&tidemark(&words(&line)));
    assert_eq!(code, DONE, "{text}");
    let start = text.find("caller register").unwrap();
    text[start..].lines().next().unwrap().to_owned()
}

/// Alice runs the command and Bob signs it by its id. Both, and the list, must show the lines.
fn approve_showing(cluster: &Cluster, command: &str, lines: &[&str]) {
    let first = cluster.expect(&words(command), DONE, &with(lines, &[HEADING]));
    cluster.expect(&["approval", "list"], DONE, &with(lines, &[HEADING]));
    let sign = with(&printed_command(&first), &BOB);
    let second = cluster.expect(&sign, DONE, &with(lines, &["2 of 2"]));
    assert_eq!(second.matches(HEADING).count(), 1, "{second}");
}

#[test]
fn printed_commands_replace_a_key_and_keep_its_restrictions() {
    let cluster = pair();
    let drills = "reaches     shadow drills only";
    let limit = "reads       only what its grants need";
    let rehearsal = ["caller", "show", "front-end/rehearsal"];

    let register = issue(&cluster, "front-end/rehearsal", "web-old") + " --drill --portal ccms";
    cluster.expect_two_approvals(&words(&register), DONE, "2 of 2");
    let register = issue(&cluster, "front-end/rehearsal", "web-new");
    approve_showing(&cluster, &register, &[drills, "portals     ccms\n"]);
    cluster.expect(&rehearsal, DONE, &["shadow drills only", "ccms\n"]);
    let lifted = [
        "! reaches     shadow drills only -> production",
        "portals     ccms\n",
    ];
    approve_showing(&cluster, &format!("{register} --lift drill"), &lifted);
    assert!(!cluster.expect(&rehearsal, DONE, &[]).contains("shadow"));
    let register = issue(&cluster, "front-end/rehearsal", "web-third") + " --portal ccms,dms";
    approve_showing(&cluster, &register, &["! portals     ccms -> ccms dms"]);
    cluster.expect(&rehearsal, DONE, &["ccms,dms"]);

    let register = issue(&cluster, "script/nightly", "script-old") + " --limited";
    cluster.expect_two_approvals(&words(&register), DONE, "2 of 2");
    let register = issue(&cluster, "script/nightly", "script-new");
    approve_showing(&cluster, &register, &[limit]);
    cluster.expect(
        &["caller", "show", "script/nightly"],
        DONE,
        &["only what its grants need"],
    );
    cluster.expect(
        &words(&format!("{register} --lift drill")),
        USAGE,
        &["does not apply"],
    );
    let lifting = format!("{register} --lift limited");
    cluster.expect(
        &words(&format!("{lifting} --limited")),
        PRE_CHECK,
        &["both set and lifted"],
    );
    cluster.expect(
        &words(&lifting),
        DONE,
        &["lifts       limited", "need -> every account"],
    );
}

#[test]
fn operators_and_checkers_see_the_access_before_and_after() {
    let cluster = pair();
    cluster.import();
    let register =
        "application register orders --api --issuer https://id.example --role clerk --reason new";
    cluster.expect_two_approvals(&words(register), DONE, "2 of 2");
    let update = "application update orders --require-role --reason stricter";
    approve_showing(
        &cluster,
        update,
        &["roles       clerk", "! require role false -> true"],
    );
    let retention = "audit retention --days 400 --reason policy";
    approve_showing(&cluster, retention, &["! days        unlimited -> 400"]);

    cluster.expect(&words("account suspend C00001A1 --reason away"), DONE, &[]);
    let made = cluster.expect(&words("account resume C00001A1 --reason back"), DONE, &[]);
    let name = made
        .lines()
        .find(|line| line.starts_with("changeRequests/"))
        .unwrap();
    let resumed = [
        HEADING,
        "! state       suspended -> active",
        "roles       none",
    ];
    cluster.expect(&["request", "show", name], DONE, &resumed);
    let json = ["request", "show", name, "--output=json"];
    cluster.expect(
        &json,
        DONE,
        &["\"access_changes\"", "\"before\": \"suspended\""],
    );
    let listed = cluster.expect(&["approval", "list"], DONE, &resumed);
    let withdraw = [
        "approval",
        "withdraw",
        printed_command(&listed)[2],
        "--reason",
        "no",
    ];
    cluster.expect(&withdraw, PRE_CHECK, &["tidemark request withdraw"]);
    cluster.expect(&["request", "approve", name, "--as", "bob"], DONE, &resumed);

    let (_, policy) = cluster.operator(&["policy", "show"]);
    let file = cluster.path("policy.toml");
    fs::write(
        &file,
        policy.replace("activations_an_hour = 3", "activations_an_hour = 2"),
    )
    .unwrap();
    let set = ["policy", "set", file.to_str().unwrap()];
    cluster.expect(
        &set,
        DONE,
        &["(the node's word)", "+ activations_an_hour = 2"],
    );
    cluster.expect(
        &["approval", "list"],
        DONE,
        &["! activations_an_hour 3 -> 2"],
    );
}

#[test]
fn withdrawn_approval_is_no_longer_offered_to_colleagues() {
    let cluster = pair();
    cluster.import();
    for command in [
        "participant delete C00001 --confirm C00001 --reason mistake",
        "method go-live schedule 2023-06-12 --reason circular",
        "session approve S2-2023-06-10",
    ] {
        let first = cluster.expect(&words(command), DONE, &["1 of 2"]);
        let sign = with(&printed_command(&first), &BOB);
        let withdraw = ["approval", "withdraw", sign[2], "--reason", "wrong one"];
        cluster.expect(&withdraw[..3], USAGE, &["--reason"]);
        cluster.expect(&with(&withdraw, &BOB), PRE_CHECK, &["no approval by bob"]);
        cluster.expect(&with(&withdraw, &["--dry-run"]), DONE, &["would withdraw"]);
        cluster.expect(&["approval", "list"], DONE, &[sign[2]]);

        cluster.expect(&withdraw, DONE, &["is withdrawn"]);
        cluster.expect(
            &["approval", "list", "--node", "1"],
            DONE,
            &["nothing waits"],
        );
        cluster.expect(&sign, PRE_CHECK, &["nothing was signed"]);
        cluster.expect(&withdraw, PRE_CHECK, &["no approval by alice"]);
    }
    cluster.expect(&["participant", "show", "C00001"], DONE, &["active"]);
    let audit = ["audit", "list", "--kind", "ApprovalWithdrawn"];
    cluster.expect(
        &audit,
        DONE,
        &["participant.delete", "session.open", "wrong one"],
    );
}
