//! Tests the operators' `account`, `method` and `policy` commands against six processes.

use std::fs;
use std::process::Command;

use domain::directory::change_request::verifier_digest;

use crate::cluster::{ALL, Cluster, TIDEMARK, code_and_text, repository, tidemark, until, with};
use crate::exit::{ALREADY, PRE_CHECK, REFUSED, USAGE};

const DA: &str = "C00001A1";
const NEW_DA: &str = "participants/C00001/delegatedAdmins/C00001A9";

/// Runs a command that must succeed, and returns its JSON output.
fn json(cluster: &Cluster, args: &[&str]) -> serde_json::Value {
    let profile = cluster.profile();
    let output = tidemark(&with(args, &["--output", "json", "--profile", &profile]));
    assert!(
        output.status.success(),
        "{args:?}\n{}",
        code_and_text(&output).1
    );
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{args:?}: {error}\n{}", code_and_text(&output).1))
}

/// Grants access in three steps: a dry run, alice's change request, and bob's approval.
fn request_and_approve(cluster: &Cluster, args: &[&str]) {
    let args = with(args, &["--reason", "asked for by telephone"]);
    let dry_run = json(cluster, &with(&args, &["--dry-run"]));
    assert_eq!(dry_run["dry_run"], true, "{dry_run}");
    let open = json(cluster, &["request", "list"]);
    assert_eq!(open["requests"], serde_json::json!([]), "{args:?}");
    let made = json(cluster, &args);
    let request = made["request"].as_str().unwrap();
    let listed = cluster.expect(&["approval", "list"], 0, &[]);
    let id = request.trim_start_matches("changeRequests/");
    let entry = listed.split("\n\n").find(|entry| entry.contains(id));
    let sign = super::approvals::printed_command(entry.unwrap());
    // A request with a card needs its issuer's file, which `request approve` does without.
    let approve = if sign.len() > 3 {
        vec!["request", "approve", request]
    } else {
        sign
    };
    cluster.expect(&with(&approve, &["--as", "bob"]), 0, &["is approved"]);
}

fn show(cluster: &Cluster, account: &str) -> serde_json::Value {
    json(cluster, &["account", "show", account])["account"].clone()
}

/// The user ids that `account list` returns with this filter.
fn listed(cluster: &Cluster, filter: &[&str]) -> Vec<String> {
    let all = json(cluster, &with(&["account", "list"], filter));
    let accounts = all["accounts"].as_array().unwrap().iter();
    accounts
        .map(|account| account["user_id"].as_str().unwrap().to_owned())
        .collect()
}

/// Checks the JSON report of which accounts are ready for 2FA (R8, R10).
fn assert_readiness_json(cluster: &Cluster) {
    let printed = json(cluster, &["account", "readiness"]);
    assert_eq!(printed["participants"].as_array().unwrap().len(), 3);
    let firm = serde_json::json!({
        "participant": "participants/C00001", "state": "active", "accounts": 6,
        "without_email": 1, "not_initiated": 4, "initiated": 1, "two_factor_only": 0,
        "suspended": 0, "with_passkey": 0, "phishing_resistant": 5,
        "phishable_administrators": 0, "with_recovery_codes": 0,
    });
    assert_eq!(printed["participants"][0], firm);
    let unready = serde_json::json!([
        { "account": "participants/C00001/users/C00001U4", "reason": "no e-mail is registered" },
        {
            "account": "participants/C00003/delegatedAdmins/C00003A1",
            "reason": "no e-mail is registered",
        },
    ]);
    assert_eq!(printed["unready"], unready);

    let each = ["account", "readiness", "--accounts", "--participant"];
    let printed = json(cluster, &with(&each, &["C00003"]));
    assert_eq!(printed["accounts"].as_array().unwrap().len(), 2);
    let person = serde_json::json!({
        "account": "participants/C00003/delegatedAdmins/C00003A1", "title": "Kwan Yuen Ting",
        "stage": "no e-mail", "status": "active", "email": "", "has_passkey": false,
    });
    assert_eq!(printed["accounts"][0], person);
}

fn assert_explains_logins(cluster: &Cluster) {
    let explain = ["account", "explain", "c00001u4"];
    cluster.expect(
        &explain,
        0,
        &["has no e-mail address", "who: The firm's administrators"],
    );
    let printed = json(cluster, &explain);
    assert_eq!(
        printed["obstacles"].as_array().unwrap().last().unwrap()["cause"],
        "NoEmail"
    );
    cluster.expect(
        &["account", "explain", "1234", "5678", "9012"],
        PRE_CHECK,
        &["no record"],
    );
}

/// Checks that alice's two removals of access each need exactly one review by another operator.
fn assert_removals_need_review(cluster: &Cluster) {
    let waiting = |more: &[&str]| {
        let list = json(cluster, &with(&["account", "reviews"], more));
        list["acts"].as_array().unwrap().clone()
    };
    let removals = waiting(&["--participant", "C00001"]);
    let kinds: Vec<_> = removals
        .iter()
        .map(|removal| removal["kind"].clone())
        .collect();
    assert_eq!(kinds, ["TokensEnded", "CardRevoked"]);
    assert_eq!(removals[0]["reason"], "a forgotten desk");
    let mentions_reviews = |status: &serde_json::Value| {
        let notes = status["reasons"].as_array().unwrap().iter();
        let mut notes = notes.map(|note| note.as_str().unwrap());
        notes.any(|note| note.contains(": 2 removals of access await"))
    };
    until("status is OK and reports the pending reviews", || {
        let status = json(cluster, &["status"]);
        mentions_reviews(&status) && status["verdict"] == "OK"
    });
    for removal in &removals {
        let review = ["account", "review", removal["act"].as_str().unwrap()];
        cluster.expect(&review, REFUSED, &["MAKER_IS_CHECKER"]);
        let by_bob = with(&review, &["--as", "bob"]);
        let dry = json(cluster, &with(&by_bob, &["--dry-run"]));
        assert_eq!(dry["dry_run"], true, "{dry}");
        cluster.expect(&by_bob, 0, &["operator/alice", "is reviewed"]);
        cluster.expect(&by_bob, ALREADY, &[]);
        cluster.expect(&with(&by_bob, &["--ok-if-done"]), 0, &[]);
    }
    assert!(waiting(&[]).is_empty());
    let status = cluster.expect(&["status"], 0, &[]);
    assert!(!status.contains("of access await"), "{status}");
    let all = waiting(&["--all"]);
    assert!(
        all.iter()
            .all(|removal| removal["reviewer"] == "operator/bob")
    );
    assert_eq!(all.len(), 2);
    cluster.expect(&["account", "reviews", "--all"], 0, &["reviewed"]);
    cluster.expect(
        &["account", "review", "999999", "--as", "bob"],
        PRE_CHECK,
        &["NO_SUCH_ACT_REVIEW"],
    );
}

/// Checks that `log list` shows each entry's account, even if the entry names only a login or a
/// request, and that it shows no secrets.
fn assert_log_list_has_no_secrets(cluster: &Cluster) {
    let file = cluster.path("main.log");
    let file = file.to_str().unwrap();
    cluster.expect(&["log", "export", file], 0, &["B of main"]);
    let list = |more: &[&str]| {
        let all = with(&["log", "list", file, "--output", "json"], more);
        let output = tidemark(&all);
        assert!(output.status.success(), "{}", code_and_text(&output).1);
        let printed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        (
            printed["entries"].as_array().unwrap().clone(),
            code_and_text(&output).1,
        )
    };
    let (entries, text) = list(&[]);
    let has = |kind: &str, by: &str| {
        entries.iter().any(|entry| {
            let is_by = entry["by"]
                .as_str()
                .is_some_and(|text| text.starts_with(by));
            entry["kind"] == kind && is_by && entry["about"] == DA
        })
    };
    assert!(has("VerifyFactor", "front-end/"), "{text}");
    assert!(has("RevokeAuthenticator", "operator/alice"), "{text}");
    assert!(has("RevokeCard", "operator/alice"), "{text}");
    assert!(has("ApproveChangeRequest", "operator/bob"), "{text}");
    assert!(!text.contains("argon2"), "{text}");
    let (few, printed) = list(&["--from", "3", "--limit", "2"]);
    assert_eq!(few, entries[3..5]);
    assert!(
        printed.contains("more entries follow: use --from 5"),
        "{printed}"
    );
}

/// The hash of a card's initial password, as supplied by the card issuer.
pub(crate) fn verifier() -> String {
    let rows = fs::read_to_string(repository("deploy/demo/accounts.csv")).unwrap();
    let verifier = rows.split('"').find(|text| text.starts_with("$argon2id$"));
    verifier.unwrap().to_owned()
}

/// Alice requests a card registration. Bob's approval must supply the same password hash.
fn register_card_with_issuer_hash(cluster: &Cluster, register: &[&str]) {
    let made = json(cluster, &with(register, &["--reason", "worn out"]));
    let request = made["request"].as_str().unwrap();
    let approve = ["request", "approve", request, "--as", "bob"];
    let approve = with(&approve, &["--card-verifier-file"]);
    let (other, issuer_file) = (cluster.path("other.phc"), cluster.path("card.phc"));
    // Any difference in the hash is rejected, even if the password is the same.
    fs::write(&other, verifier().replace("$argon2id$", "$argon2id$ ")).unwrap();
    let wrong = with(&approve, &[other.to_str().unwrap()]);
    cluster.expect(&wrong, PRE_CHECK, &["card password hash differs"]);
    let digest = verifier_digest(verifier().as_bytes()).to_string();
    let shown = json(cluster, &["request", "show", request]);
    assert_eq!(shown["card_verifier_digest"], digest.as_str());
    let right = with(&approve, &[issuer_file.to_str().unwrap()]);
    cluster.expect(&right, 0, &["card verifier", &digest, "is approved"]);
}

#[test]
fn operator_commands_manage_the_whole_account_lifecycle_s26_s34_r10() {
    let three = ["--operators", "alice,bob,carol"];
    let timetable = repository("deploy/demo/timetable.toml");
    let cluster = Cluster::start_nodes(&ALL, || Cluster::initialise_with(&timetable, &three));
    let card = "do.login = { person = \"cheung\", option = \"dms-smartcard-security\", \
                password = \"card\", factor = \"card\" }";
    let wrong = "do.login = { person = \"cheung\", option = \"dms-otp-security\", \
                 password = \"card\", factor = \"app\" }\nrefused = \"CREDENTIALS_REJECTED\"";
    let sets_up = "do.initiate = { person = \"cheung\", channel = \"app\", \
                   proof = \"card-password\", password = \"otp\" }";
    let begins = format!("at = \"2023-06-10 18:01\"\n{sets_up}");
    cluster.run_steps(&["do.import = {}", &begins, card, wrong]);

    // Filter lists by stage and status (R10).
    assert_eq!(listed(&cluster, &["--stage", "initiated"]), [DA]);
    let no_email = listed(&cluster, &["--stage", "smartcard-only"]);
    assert_eq!(no_email, ["C00001U4", "C00003A1"]);
    assert!(listed(&cluster, &["--status", "locked"]).is_empty());
    assert!(listed(&cluster, &["--status", "deleted"]).is_empty());
    assert_readiness_json(&cluster);
    assert_explains_logins(&cluster);

    // Removing access takes effect immediately. A repeated revocation reports `ALREADY`.
    let end = ["account", "end-tokens", DA, "--reason", "a forgotten desk"];
    let dry = json(&cluster, &with(&end, &["--dry-run"]));
    assert_eq!(dry["dry_run"], true, "{dry}");
    cluster.expect(&end, 0, &["ended the tokens of", "1 tokens were ended"]);
    let revoke = ["account", "revoke-card", DA, "--reason", "lost"];
    cluster.expect(
        &with(&revoke, &["--dry-run"]),
        0,
        &["would revoke the card"],
    );
    assert_eq!(show(&cluster, DA)["has_card"], true);
    cluster.expect(&revoke, 0, &["revoked the card of"]);
    cluster.expect(&revoke, ALREADY, &[]);
    cluster.expect(&with(&revoke, &["--dry-run"]), ALREADY, &[]);
    assert_eq!(listed(&cluster, &["--stage", "two-factor-only"]), [DA]);
    assert_removals_need_review(&cluster);

    // Granting access needs a maker and a checker (S34).
    request_and_approve(&cluster, &["account", "unlock", DA, "--method", "otp"]);
    let unlock = ["account", "unlock", DA, "--method", "otp", "--reason", "x"];
    cluster.expect(&unlock, ALREADY, &[]);
    let card = ["account", "register-card", DA, "--card", "K100000099"];
    cluster.expect(
        &with(&card, &["--reason", "x"]),
        USAGE,
        &["--card-verifier-file"],
    );
    let file = cluster.path("card.phc");
    fs::write(&file, verifier()).unwrap();
    let file = ["--card-verifier-file", file.to_str().unwrap()];
    let before = show(&cluster, DA)["etag"].clone();
    register_card_with_issuer_hash(&cluster, &with(&card, &file));
    assert_eq!(show(&cluster, DA)["stage"], "initiated");

    // The three kinds of reset (S26). The first also checks the account's etag.
    let etag = show(&cluster, DA)["etag"].clone();
    let reset = ["account", "reset-password", DA, "--etag"];
    for more in [&["--reason", "x"][..], &["--reason", "x", "--dry-run"]] {
        let late = with(&with(&reset, &[before.as_str().unwrap()]), more);
        cluster.expect(&late, REFUSED, &["ETAG_MISMATCH"]);
    }
    request_and_approve(&cluster, &with(&reset, &[etag.as_str().unwrap()]));
    assert_eq!(show(&cluster, DA)["reset"], "password");
    let again = ["account", "reset-password", DA, "--reason", "x"];
    cluster.expect(&again, ALREADY, &[]);
    cluster.expect(&with(&again, &["--dry-run"]), ALREADY, &[]);
    assert_authenticator_is_listed_and_revoked(&cluster);
    request_and_approve(&cluster, &["account", "reset", DA]);
    assert_eq!(show(&cluster, DA)["stage"], "e-mail registered");
    let channel = ["account", "reset-channel", DA, "--reason", "x"];
    for more in [&[][..], &["--dry-run"]] {
        cluster.expect(&with(&channel, more), REFUSED, &["INITIATION_REQUIRED"]);
    }

    // Create a new account, then delete it. Its id cannot be reused.
    let create = ["account", "create", NEW_DA, "--title", "Sit Wing Yan"];
    let create = with(&create, &["--email", "sit.wy@harbour.example"]);
    let bare = with(&create, &["--card", "K100000077", "--reason", "x"]);
    cluster.expect(&bare, USAGE, &["--card-verifier-file"]);
    request_and_approve(&cluster, &create);
    let issue = ["account", "issue-code", NEW_DA];
    let dry = json(&cluster, &with(&issue, &["--dry-run", "--as", "carol"]));
    assert_eq!(dry["second_half"], serde_json::Value::Null, "{dry}");
    // Alice and bob chose the e-mail address, so neither may issue the code (S24).
    for who in ["alice", "bob"] {
        let as_approver = with(&issue, &["--as", who]);
        cluster.expect(
            &as_approver,
            REFUSED,
            &["ISSUER_CHOSE_EMAIL", "--as OPERATOR"],
        );
    }
    let issue = with(&issue, &["--as", "carol"]);
    cluster.expect(&issue, 0, &["to pass on by voice"]);
    let delete = ["account", "delete", NEW_DA, "--confirm", "C00001A9"];
    request_and_approve(&cluster, &delete);
    assert_eq!(listed(&cluster, &["--status", "deleted"]), ["C00001A9"]);
    let again = with(&create, &["--reason", "x", "--dry-run"]);
    cluster.expect(&again, REFUSED, &["ID_USED_BEFORE"]);
    assert_roles_are_imported_and_removed(&cluster);
    assert_log_list_has_no_secrets(&cluster);
}

fn assert_authenticator_is_listed_and_revoked(cluster: &Cluster) {
    let list = ["account", "authenticators", DA];
    let before = json(cluster, &list);
    assert_eq!(before["authenticators"][0]["kind"], "authenticator");
    assert_eq!(before["recovery_codes"]["unused"], 0);
    assert_eq!(
        show(cluster, DA)["authenticators"],
        before["authenticators"]
    );
    let id = before["authenticators"][0]["id"].as_str().unwrap();
    cluster.expect(&["account", "show", DA], 0, &[id, "recovery codes: none"]);
    let csv = with(&list, &["--output", "csv"]);
    cluster.expect(&csv, 0, &["AUTHENTICATOR,KIND,", id]);
    assert!(listed(cluster, &["--passkey", "yes"]).is_empty());
    assert_eq!(listed(cluster, &["--passkey", "no"]), listed(cluster, &[]));

    let revoke = ["account", "revoke-authenticator", "--reason", "phone lost"];
    cluster.expect(&with(&revoke, &[DA, "phone"]), USAGE, &["AUTHENTICATOR"]);
    let mistyped = with(&revoke, &[DA, "5", "--ok-if-done"]);
    cluster.expect(&mistyped, PRE_CHECK, &["NO_SUCH_AUTHENTICATOR"]);
    let right = with(&revoke, &[DA, id]);
    let warned = ["would revoke authenticator", "the last authenticator"];
    cluster.expect(&with(&right, &["--dry-run"]), 0, &warned);
    assert_eq!(json(cluster, &list), before);
    cluster.expect(&right, 0, &["revoked authenticator"]);
    cluster.expect(&list, 0, &["authenticators: none"]);
}

fn assert_roles_are_imported_and_removed(cluster: &Cluster) {
    let register = ["application", "register", "ccms", "--role", "dealer"];
    for who in ["alice", "bob"] {
        cluster.expect(&with(&register, &["--reason", "x", "--as", who]), 0, &[]);
    }
    let file = cluster.path("roles.csv");
    let import = ["account", "import-roles", file.to_str().unwrap()];
    let rows = "user_id,role\nc00001u1,ccms/dealer\n";
    fs::write(&file, format!("{rows}C00001U2,ccms/boss\n")).unwrap();
    cluster.expect(&import, PRE_CHECK, &["roles.csv:3", "declares only dealer"]);
    fs::write(&file, rows).unwrap();
    let holders = || listed(cluster, &["--role", "ccms/dealer"]);
    cluster.expect(&import, 0, &["1 of 2 operators"]);
    assert!(holders().is_empty());
    cluster.expect(&with(&import, &["--as", "bob"]), 0, &["1 roles granted"]);
    assert_eq!(holders(), ["C00001U1"]);
    cluster.expect(&import, ALREADY, &[]);
    cluster.expect(&["account", "show", "C00001U1"], 0, &["roles: ccms/dealer"]);
    let grant = ["account", "grant-role", DA, "ccms/dealer", "--reason", "x"];
    cluster.expect(&grant, REFUSED, &["another class of account"]);
    let user = "participants/C00001/users/C00001U1";
    let remove = ["account", "remove-role", user, "ccms/dealer"];
    let on_main = with(&remove, &["--main-line"]);
    cluster.expect(&on_main, 0, &["removed ccms/dealer from"]);
    assert!(holders().is_empty());
    cluster.expect(&remove, ALREADY, &[]);
}

#[test]
fn disabling_an_account_method_takes_one_operator_and_enabling_takes_two_s34() {
    let cluster = Cluster::start();
    cluster.import();
    let name = "participants/C00001/delegatedAdmins/C00001A1";
    let set_method = |state| ["method", "set", "smartcard", state, "--account", name];
    let off = set_method("off");
    let off = with(&off, &["--reason", "cards returned"]);
    let dry = json(&cluster, &with(&off, &["--dry-run"]));
    assert_eq!(dry["dry_run"], true, "{dry}");
    cluster.expect(&off, 0, &["switched off"]);
    cluster.expect(&off, ALREADY, &[]);
    cluster.expect(&with(&off, &["--ok-if-done"]), 0, &[]);
    let later = set_method("on");
    let later = with(&later, &["--from", "2023-06-12 00:00", "--reason", "x"]);
    cluster.expect(&later, USAGE, &["--from cannot be used here"]);
    request_and_approve(&cluster, &set_method("on"));
    cluster.expect(&off, 0, &["switched off"]);

    // A stale etag prevents overwriting a concurrent policy change.
    let before = json(&cluster, &["policy", "show"]);
    let (text, etag) = (&before["policy"], before["etag"].as_str().unwrap());
    let text = text.as_str().unwrap();
    let idle = text.lines().find(|line| line.starts_with("token_idle_ms"));
    let file = cluster.path("policy.toml");
    fs::write(&file, text.replace(idle.unwrap(), "token_idle_ms = 600000")).unwrap();
    let set = ["policy", "set", file.to_str().unwrap(), "--etag", etag];
    cluster.expect(&with(&set, &["--dry-run"]), 0, &["nothing was changed"]);
    cluster.expect(&set, 0, &["1 of 2 operators"]);
    cluster.expect(&with(&set, &["--as", "bob"]), 0, &["+ token_idle_ms"]);
    for more in [&[][..], &["--dry-run"]] {
        cluster.expect(&with(&set, more), REFUSED, &["ETAG_MISMATCH"]);
    }
    let odd = ["policy", "set", file.to_str().unwrap(), "--etag", "odd"];
    cluster.expect(&odd, USAGE, &["etag"]);
    assert_policy_turns_passkeys_on(&cluster);
}

fn assert_policy_turns_passkeys_on(cluster: &Cluster) {
    cluster.expect(&["policy", "show"], 0, &["# [passkeys]"]);
    let before = json(cluster, &["policy", "show"]);
    let before = before["policy"].as_str().unwrap();
    let file = cluster.path("passkeys.toml");
    let write = |origin: &str| {
        let text = format!(
            "phishing_resistant_administrators = true\n{before}\n\
             [passkeys]\nrp_id = 'example.com'\norigins = ['{origin}']\n"
        );
        fs::write(&file, text).unwrap();
    };
    let set = ["policy", "set", file.to_str().unwrap()];
    let dry = with(&set, &["--dry-run"]);
    write("https://login.example.com/");
    cluster.expect(&dry, PRE_CHECK, &["passkeys.origins", "final slash"]);
    write("https://login.example.com");
    let changes = [
        "+ rp_id = \"example.com\"",
        "administrators will be logged out",
    ];
    cluster.expect(&dry, 0, &changes);
    // A terminal shows both stdout and stderr.
    let line = format!(
        "{TIDEMARK} {} --profile {}",
        set.join(" "),
        cluster.profile()
    );
    let mut terminal = Command::new("script");
    terminal.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    let (code, screen) = code_and_text(&terminal.env("SHELL", "/bin/sh").output().unwrap());
    assert!(screen.contains("1 of 2 operators"), "{screen}");
    assert_eq!(
        (code, screen.matches("+ rp_id").count()),
        (0, 1),
        "{screen}"
    );
    cluster.expect(&with(&set, &["--as", "bob"]), 0, &changes);
    let after = cluster.expect(&["policy", "show"], 0, &["\n[passkeys]\n"]);
    assert!(!after.contains("# [passkeys]"), "{after}");
}

#[test]
fn account_create_help_describes_the_card_verifier_file() {
    let (code, printed) = code_and_text(&tidemark(&["account", "create", "--help"]));
    assert_eq!(code, 0, "{printed}");
    assert!(printed.contains("--card-verifier-file"), "{printed}");
    assert!(!printed.contains("asked for without"), "{printed}");
}
