//! Tests the `certificate`, `caller`, `token`, `script` and `session abandon` commands, in sequence
//! on one cluster of six processes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::cluster::{Cluster, code_and_text, tidemark, until, with};
use crate::exit::{ALREADY, PRE_CHECK, REFUSED, USAGE};

const S2: &str = "S2-2023-06-10";
const CHAN: &str = "C00001U1";

#[test]
fn certificate_caller_token_script_and_abandon_commands_work() {
    let cluster = Cluster::start();
    certificates(&cluster);
    callers(&cluster);
    tokens(&cluster);
    scripts(&cluster);
    standing_grants(&cluster);
    abandon_session(&cluster);
}

/// Runs `certificate issue`, which works offline.
fn issue(cluster: &Cluster, caller: &str, more: &[&str]) -> (i32, String) {
    let folder = cluster.path("");
    let args = ["certificate", "issue", caller, "--dir"];
    let args = with(&args, &[folder.to_str().unwrap()]);
    code_and_text(&tidemark(&with(&args, more)))
}

fn certificates(cluster: &Cluster) {
    for wrong in ["node/7", "nonsense", "front-end/"] {
        let (code, text) = issue(cluster, wrong, &[]);
        assert_eq!(code, USAGE, "{text}");
    }
    let file = |name: &str| cluster.path(&format!("front-ends/{name}"));
    let (code, text) = issue(cluster, "front-end/web-3", &["--dry-run"]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("nothing was written"), "{text}");
    assert!(!file("web-3.pem").exists() && !file("web-3.key").exists());

    let (code, text) = issue(cluster, "front-end/web-3", &[]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("tidemark caller register"), "{text}");
    let before = fs::read_to_string(file("web-3.key")).unwrap();
    let mode = fs::metadata(file("web-3.key"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(!text.contains(before.lines().nth(1).unwrap()), "{text}");
    // Existing files are never overwritten.
    for more in [&[][..], &["--dry-run"]] {
        let (code, text) = issue(cluster, "front-end/web-3", more);
        assert_eq!(code, PRE_CHECK, "{text}");
    }
    assert_eq!(fs::read_to_string(file("web-3.key")).unwrap(), before);

    let (code, text) = issue(cluster, "script/saturday", &["--days", "30"]);
    assert_eq!(code, 0, "{text}");
    let own = fs::read_to_string(cluster.path("scripts/saturday.profile.toml")).unwrap();
    assert!(own.contains("saturday") && !own.contains("alice"), "{own}");
}

fn callers(cluster: &Cluster) {
    let path = |relative: &str| cluster.path(relative).to_str().unwrap().to_owned();
    let certificate = path("front-ends/web-3.pem");
    let register = ["caller", "register", &certificate, "--portal", "ccms"];
    cluster.expect(&register, USAGE, &["--reason"]);
    let key = path("front-ends/web-3.key");
    let no_certificate = ["caller", "register", &key, "--reason", "a new one"];
    cluster.expect(&no_certificate, PRE_CHECK, &["certificate issue"]);

    let register = with(&register, &["--reason", "a new one"]);
    let dry = with(&register, &["--dry-run"]);
    cluster.expect(&dry, 0, &["front-end/web-3", "nothing was changed"]);
    let list = ["caller", "list"];
    assert!(!cluster.expect(&list, 0, &["web-1"]).contains("web-3"));
    cluster.expect(&register, 0, &["registration.register", "1 of 2 operators"]);
    cluster.expect(&list, 0, &["web-3", "waits for another operator"]);
    let second = with(&register, &["--as", "bob"]);
    cluster.expect(&second, 0, &["done, 2 of 2"]);
    cluster.expect(&second, ALREADY, &[]);
    // A dry run is validated by the same rules as the real command.
    cluster.expect(&dry, ALREADY, &[]);
    let text = cluster.expect(&list, 0, &["alice, bob"]);
    let row = text.lines().find(|line| line.contains("web-3")).unwrap();
    assert!(row.contains("ccms") && !row.contains("dms"), "{row}");

    let retire = ["caller", "retire", "front-end/web-3"];
    cluster.expect(&retire, USAGE, &["--reason"]);
    let retire = with(&retire, &["--reason", "sold"]);
    let dry = with(&retire, &["--dry-run"]);
    cluster.expect(&dry, 0, &["would retire front-end/web-3"]);
    cluster.expect(&retire, 0, &["is retired", "0 tokens ended"]);
    cluster.expect(&retire, ALREADY, &[]);
    cluster.expect(&with(&retire, &["--ok-if-done"]), 0, &[]);
    cluster.expect(&list, 0, &["by alice: sold"]);
    let some = with(&list, &["--role", "front-end", "--omit-retired"]);
    let text = cluster.expect(&some, 0, &["front-end/web-1"]);
    assert!(
        !text.contains("web-3") && !text.contains("operator/"),
        "{text}"
    );
    delete_retired_caller(cluster, &register);
    let nobody = ["caller", "retire", "front-end/web-9", "--reason", "sold"];
    cluster.expect(&nobody, PRE_CHECK, &["caller list"]);
    let second = ["caller", "retire", "operator/bob", "--reason", "has left"];
    cluster.expect(&second, REFUSED, &["LAST_OPERATORS", "caller register"]);
    let dry = with(&second, &["--dry-run"]);
    cluster.expect(&dry, REFUSED, &["LAST_OPERATORS"]);
}

/// Two operators delete a retired caller. Its certificate cannot be registered again.
fn delete_retired_caller(cluster: &Cluster, register: &[&str]) {
    let show = ["caller", "show", "front-end/web-3"];
    cluster.expect(&show, 0, &["retired", "by alice: sold", "alice, bob"]);
    let delete = ["caller", "delete", "front-end/web-3", "--reason", "sold"];
    cluster.expect(&delete, USAGE, &["--confirm front-end/web-3"]);
    let delete = with(&delete, &["--confirm", "front-end/web-3"]);
    let dry = with(&delete, &["--dry-run"]);
    cluster.expect(&dry, 0, &["would approve: delete front-end/web-3"]);
    cluster.expect(&delete, 0, &["registration.delete", "1 of 2 operators"]);
    cluster.expect(&show, 0, &["approved by alice, waits for another operator"]);
    cluster.expect(&with(&delete, &["--as", "bob"]), 0, &["done, 2 of 2"]);
    cluster.expect(&show, 0, &["deleted", "by alice, bob: sold"]);
    cluster.expect(&delete, ALREADY, &[]);
    cluster.expect(register, REFUSED, &["CALLER_ID_USED"]);
    let live = ["caller", "delete", "operator/bob", "--reason", "has left"];
    let live = with(&live, &["--confirm", "operator/bob"]);
    cluster.expect(&live, REFUSED, &["CALLER_NOT_RETIRED", "caller retire"]);
}

/// The digests of the live tokens of `CHAN`.
fn digests(cluster: &Cluster) -> Vec<String> {
    let profile = cluster.profile();
    let args = ["--output", "json", "token", "list", CHAN, "--profile"];
    let output = tidemark(&with(&args, &[&profile]));
    let listed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let tokens = listed["tokens"].as_array().unwrap();
    let digests = tokens.iter().map(|token| token["digest"].as_str().unwrap());
    digests.map(str::to_owned).collect()
}

fn tokens(cluster: &Cluster) {
    let login = "do.login = { person = \"chan\", option = \"ccms-smartcard-online-and-reports\", \
                 password = \"card\", factor = \"card\" }";
    let begins = format!("at = \"2023-06-10 18:01\"\n{login}");
    cluster.run_steps(&["do.import = {}", &begins, login]);
    let name = format!("participants/C00001/users/{CHAN}");
    let words = [name.as_str(), "ccms", "smartcard", "web-1"];
    cluster.expect(&["token", "list", CHAN], 0, &words);
    cluster.expect(&["token", "list", "NOBODY"], PRE_CHECK, &["account list"]);
    let [one, other] = digests(cluster).try_into().unwrap();

    let shown = ["token", "introspect", "--digest", &one];
    let text = cluster.expect(&shown, 0, &words);
    assert!(!text.contains(&other), "{text}");
    let nothing = "0".repeat(64);
    let nothing = ["token", "introspect", "--digest", &nothing];
    cluster.expect(&nothing, PRE_CHECK, &["NOT_FOUND"]);
    // Input that is not a token is rejected locally, and never sent.
    cluster.expect(&["token", "introspect"], USAGE, &["is not a token"]);

    // A watch from an unknown position starts with "all ended", because it may have missed events.
    let mut watch = cluster.begin(&["token", "watch", "--position", "none:0:0"]);
    watch.until("all ended");
    let end = ["token", "end", CHAN];
    cluster.expect(&end, USAGE, &["--token"]);
    let first = with(&end, &["--token", &one]);
    let dry = with(&first, &["--dry-run"]);
    cluster.expect(&dry, 0, &["would end 1 tokens"]);
    cluster.expect(&shown, 0, &[]);
    cluster.expect(&first, 0, &["ended 1 tokens"]);
    watch.until(&format!("{one} ended"));
    cluster.expect(&shown, PRE_CHECK, &["NOT_FOUND"]);
    assert_eq!(digests(cluster), std::slice::from_ref(&other));
    cluster.expect(&with(&end, &["--all"]), 0, &["ended 1 tokens"]);
    watch.until(&format!("{other} ended"));
    assert!(digests(cluster).is_empty());
}

/// The id of the first grant in `script list`.
fn grant_id(cluster: &Cluster) -> String {
    let profile = cluster.profile();
    let args = ["--output", "json", "script", "list", "--profile"];
    let output = tidemark(&with(&args, &[&profile]));
    let listed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    listed[0]["grant"].as_str().unwrap().to_owned()
}

/// Runs a command with the script's profile, and asserts its exit code and output.
fn as_script(cluster: &Cluster, args: &[&str], code: i32, words: &[&str]) {
    let own = cluster.path("scripts/saturday.profile.toml");
    let (exit_code, text) = code_and_text(&tidemark(&with(
        args,
        &["--profile", own.to_str().unwrap()],
    )));
    assert_eq!(exit_code, code, "{args:?}\n{text}");
    for word in words {
        assert!(text.contains(word), "{args:?}: no \"{word}\" in:\n{text}");
    }
}

fn scripts(cluster: &Cluster) {
    let open = ["session", "open", S2, "--confirm", S2];
    as_script(cluster, &open, PRE_CHECK, &["not registered"]);
    let certificate = cluster.path("scripts/saturday.pem");
    let certificate = certificate.to_str().unwrap();
    let register = ["caller", "register", certificate, "--reason", "drills"];
    cluster.expect(&register, 0, &["1 of 2"]);
    cluster.expect(&with(&register, &["--as", "bob"]), 0, &["2 of 2"]);
    as_script(cluster, &open, REFUSED, &["NOT_GRANTED", "script list"]);
    as_script(cluster, &["session", "list"], 0, &[S2]);

    let grant = [
        "script",
        "grant",
        "saturday",
        S2,
        "--act",
        "open",
        "--act",
        "close",
        "--from",
        "2023-06-10 20:00",
    ];
    let backwards = with(&grant, &["--until", "2023-06-10 19:00", "--reason", "x"]);
    cluster.expect(&backwards, PRE_CHECK, &[]);
    cluster.expect(&with(&backwards, &["--dry-run"]), PRE_CHECK, &[]);
    let grant = with(&grant, &["--until", "2023-06-11 02:00"]);
    cluster.expect(&grant, USAGE, &["--reason"]);
    let grant = with(&grant, &["--reason", "the drill"]);
    let dry = with(&grant, &["--dry-run"]);
    cluster.expect(&dry, 0, &["script.grant", "nothing was changed"]);
    cluster.expect(&grant, 0, &["1 of 2 operators"]);
    let words = ["saturday", "open,close", "0 of 2", "waits for another"];
    cluster.expect(&["script", "list"], 0, &words);
    as_script(cluster, &open, REFUSED, &["NOT_GRANTED"]);
    let id = grant_id(cluster);
    let approve = ["script", "approve", &id[..8], "--as", "bob"];
    let approve = with(&approve, &["--reason", "the drill"]);
    cluster.expect(
        &with(&approve, &["--dry-run"]),
        0,
        &["would approve: grant"],
    );
    cluster.expect(&approve, 0, &["done, 2 of 2"]);
    cluster.expect(&["script", "list"], 0, &["its window has not begun"]);
    as_script(cluster, &open, REFUSED, &["OUTSIDE_WINDOW", "20:00"]);

    let withdraw = |name| ["script", "withdraw", name, "--reason", "by hand this time"];
    cluster.expect(&withdraw("xyz"), PRE_CHECK, &["script list"]);
    let dry = with(&withdraw(&id), &["--dry-run"]);
    cluster.expect(&dry, 0, &["would withdraw grant"]);
    cluster.expect(&withdraw(&id), 0, &["is withdrawn"]);
    cluster.expect(&withdraw(&id), ALREADY, &[]);
    cluster.expect(&["script", "list"], 0, &["withdrawn"]);
    as_script(cluster, &open, REFUSED, &["NOT_GRANTED"]);
}

/// Grants without a session. The operators give no `--from`, yet must sign the same terms.
fn standing_grants(cluster: &Cluster) {
    let grant = ["script", "grant", "saturday", "--reason", "drills"];
    let shadow = with(&grant, &["--shadow", "--until"]);
    let too_long = with(&shadow, &["2024-06-12"]);
    cluster.expect(&too_long, PRE_CHECK, &["at most 366 days"]);
    let shadow = with(&shadow, &["2024-06-10"]);
    let with_people = with(&shadow, &["--participant", "C00001"]);
    cluster.expect(&with_people, PRE_CHECK, &["at most 31 days"]);
    cluster.expect(&with(&shadow, &["--act", "open"]), USAGE, &[]);
    cluster.expect_two_approvals(&shadow, 0, "done, 2 of 2");
    cluster.expect(&shadow, ALREADY, &[]);

    let month = with(&grant, &["--until", "2023-06-30 12:00"]);
    let open = with(&month, &["--act", "open"]);
    cluster.expect(&open, PRE_CHECK, &["must name its session"]);
    let failover = with(&month, &["--act", "switchover", "--act", "canary"]);
    cluster.expect_two_approvals(&failover, 0, "done, 2 of 2");
    let with_people = with(&month, &["--shadow", "--participant", "C00001"]);
    cluster.expect(&with_people, 0, &["participants C00001", "1 of 2"]);

    let listed = cluster.expect(&["script", "list"], 0, &[]);
    for words in [
        [
            "(standing)",
            "canary,shadow",
            "2024-06-10 00:00",
            "unlimited",
        ],
        ["(standing)", "switchover,canary", "0 of 2", " open "],
        [
            "1 participant",
            "canary,shadow",
            "2023-06-30 12:00",
            "waits",
        ],
    ] {
        let has_all = |row: &str| words.iter().all(|word| row.contains(word));
        assert!(listed.lines().any(has_all), "no {words:?} in:\n{listed}");
    }
}

/// Sets the simulated clock with a harmless drill step. `refused` is its expected error, if any.
fn set_clock(cluster: &Cluster, time: &str, refused: &str) {
    let step = format!("at = \"2023-06-10 {time}\"\ndo.unready = {{ person = \"ho\" }}\n{refused}");
    cluster.run_steps(&[&step]);
}

fn stage(cluster: &Cluster) -> String {
    let text = cluster.expect(&["session", "list"], 0, &[]);
    let row = text.lines().find(|line| line.starts_with(S2));
    row.unwrap_or_else(|| panic!("no {S2} in:\n{text}"))
        .to_owned()
}

/// Stops two primary nodes from storing the branch's audit records, by putting a file in place of
/// their folder. Returns the remaining node.
fn block_branch_audit_copies(cluster: &Cluster) -> &'static str {
    let audit = |node: u64| cluster.path(&format!("nodes/{node}/data/audit"));
    let mut branch = None;
    until("the branch has a trail", || {
        let entries = fs::read_dir(audit(4)).unwrap();
        let mut names = entries.map(|entry| entry.unwrap().file_name());
        branch = names.find(|name| name.to_str().unwrap().starts_with("branch."));
        branch.is_some()
    });
    for node in [2, 3] {
        let folder = audit(node).join(Path::new(branch.as_ref().unwrap()));
        assert!(
            !folder.exists(),
            "the folder exists before the session closed"
        );
        fs::write(folder, "in the way").unwrap();
    }
    "1"
}

fn abandon_session(cluster: &Cluster) {
    set_clock(cluster, "20:01", "");
    for who in ["alice", "bob"] {
        cluster.expect(&["session", "approve", S2, "--as", who], 0, &[]);
    }
    cluster.expect(&["session", "open", S2, "--confirm", S2], 0, &["boundary"]);
    let node = block_branch_audit_copies(cluster);
    until("the branch is confirmed", || {
        stage(cluster).contains(" open ")
    });

    let abandon = ["session", "abandon", S2, "--confirm", S2];
    cluster.expect(&abandon, USAGE, &["--reason"]);
    let abandon = with(&abandon, &["--reason", "the disks of west are gone"]);
    cluster.expect(&abandon, REFUSED, &[]);
    set_clock(cluster, "23:30", "refused = \"BRANCH_OPEN\"");
    until("the session is listed as closed", || {
        stage(cluster).contains(" closed ")
    });
    let rollover = [
        "session",
        "rollover",
        S2,
        "--confirm",
        S2,
        "--node",
        node,
        "--timeout",
        "3s",
    ];
    until("one primary node has the branch's records", || {
        let (code, text) = cluster.operator(&rollover);
        assert_eq!(code, PRE_CHECK, "{text}");
        text.contains("durable at 1 of the 3 nodes") && text.contains("--accept-gap REASON")
    });
    cluster.expect(&abandon, REFUSED, &["NOT_APPROVED", "--approve"]);
    for who in ["alice", "bob"] {
        let approve = ["session", "approve", S2, "--act", "abandon", "--as", who];
        cluster.expect(&approve, 0, &["session.abandon"]);
    }
    // A dry run also reports that the rollover is not possible yet.
    let early = [
        "session",
        "rollover",
        S2,
        "--dry-run",
        "--timeout",
        "3s",
        "--node",
        node,
    ];
    cluster.expect(&early, PRE_CHECK, &["durable at 1 of the 3 nodes"]);
    let unconfirmed = ["session", "abandon", S2, "--reason", "the disks are gone"];
    cluster.expect(&unconfirmed, USAGE, &["--confirm S2-2023-06-10"]);
    let dry = with(&abandon, &["--dry-run"]);
    cluster.expect(&dry, 0, &["would abandon S2-2023-06-10"]);
    assert!(stage(cluster).contains(" closed "));
    cluster.expect(&abandon, 0, &["is abandoned"]);
    assert!(stage(cluster).contains(" abandoned "));
    cluster.expect(&abandon, ALREADY, &[]);
    cluster.expect(&with(&abandon, &["--ok-if-done"]), 0, &[]);

    // The branch turns out to be intact, so the rollover attaches its evidence. Its records are
    // durable in only one centre, which the operator accepts with `--accept-gap`.
    let gap = with(&rollover, &["--accept-gap", "two disks of east are full"]);
    cluster.expect(
        &with(&gap, &["--dry-run"]),
        0,
        &["would roll S2-2023-06-10 over"],
    );
    cluster.expect(&rollover, PRE_CHECK, &[]);
    cluster.expect(&gap, 0, &["business day 2023-06-12"]);
    let report = ["session", "report", S2, "--node", node];
    cluster.expect(&report, 0, &["two disks of east are full"]);
    for node in ["1", "2", "3"] {
        cluster.expect(
            &["status", "--nodes", "--node", node],
            0,
            &["business day 2023-06-12"],
        );
    }
}
