//! Tests `backup export`. tests/portal/keycloak.test.js logs its people in to a real Keycloak.

use std::fs;
use std::path::Path;

use age::pq::Identity;
use age::secrecy::ExposeSecret as _;
use serde_json::{Value, json};

use crate::cluster::{Cluster, TIDEMARK, code_and_text, free_ports, tidemark};
use crate::exit::{DONE, MISMATCH, PRE_CHECK, USAGE};
use crate::failover::loss::harness::{approve_twice, back_up, change, export, run, save, words};

const OUTPUT: &str = "XZA9+j8JgGbLz0ME+ojMaTK18MD3/WFM+V5zdl4LUKE";
const SALTED_SHA: &str = "{SSHA}zLu+Sb/dOahiNvn4dYqxp35jssJzYWx0c2FsdA==";
const SEED: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

fn one_node() -> Cluster {
    Cluster::start_nodes(&[1], || {
        let cluster = Cluster::empty(Path::new(TIDEMARK));
        let init = format!(
            "init --dir {} --port {} --single-centre --nodes 1 --always-open",
            cluster.parent().join("cluster").display(),
            free_ports()
        );
        assert!(tidemark(&words(&init)).status.success());
        cluster
    })
}

fn register(cluster: &Cluster, application: &str) {
    let client = "--issuer https://login.example --redirect-uri https://app.example/back";
    approve_twice(
        cluster,
        &format!("application register {application} {client}"),
    );
}

/// Starts a cluster whose people are named after their fate.
fn populated() -> Cluster {
    let cluster = one_node();
    register(&cluster, "books --role viewer --role closer");
    register(&cluster, "realm-management --role realm-admin");
    let hash = format!("\"$argon2id$v=19$m=19456,t=2,p=1$3YFkyh3ST58talVA09qCfA${OUTPUT}\"");
    let both = format!("{hash},{SEED},,");
    let file = format!(
        "participant,id,class,name,email,login_name,roles,leaving_date,password_hash,totp_secret,card,card_password_phc
F1,ANN,user,Ann Lee,ann@f1.example,Ann.Lee,books/viewer books/closer,2099-06-30,{both}
F1,ROOT,user,${{HOME}},,,realm-management/realm-admin,,{both}
F1,SALTED,user,S,,,,,{SALTED_SHA},{SEED},,
F1,CARD,user,C,,,,,,,K1,{hash}
F1,HALF,user,H,half@f1.example,,,,{hash},,,
F1,AWAY,user,A,,,,,{both}
F1,STOLEN,user,S,,,,,{both}
F1,OFF,user,O,,,,,{both}
F1,ADMIN,da,A,,,,,{both}
F1,GONE,da,G,,,,,{both}
F2,SHUT,user,S,same@f2.example,,,,{both}
F2,TWIN,user,T,same@f2.example,,,,{both}
F3,CLOSED,user,C,,,,,{both}
"
    );
    let firms = save(
        &cluster,
        "firms.csv",
        "participant,name\nF1,A\nF2,B\nF3,C\n",
    );
    let people = save(&cluster, "people.csv", file);
    let import = format!("account import {people} --participants {firms}");
    run(&cluster, &import);
    run(&cluster, &format!("{import} --as bob"));
    cluster
}

/// Exports the last backup into the cluster's folder `out`.
fn export_to(cluster: &Cluster, out: &str, flags: &str) -> std::process::Output {
    tidemark(&words(&format!(
        "backup export {} --keys {} --out {} {flags}",
        cluster.path("last.backup").display(),
        cluster.path("nodes/1/keys.toml").display(),
        cluster.path(out).display(),
    )))
}

/// An export, as its recipient sees it.
struct Exported {
    report: Value,
    realms: Vec<Value>,
}

impl Exported {
    fn new(cluster: &Cluster, out: &str, audit: &str) -> Self {
        let key = Identity::generate();
        let flags = format!("{audit} --recipient {} --output json", key.to_public());
        let output = export_to(cluster, out, &flags);
        let (code, text) = code_and_text(&output);
        assert_eq!(code, DONE, "{text}");
        let is_secret = |text: &str| text.contains(SEED) || text.contains(OUTPUT);
        assert!(!is_secret(&text));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let realms = report["realms"].as_array().unwrap().iter().map(|one| {
            let file = cluster.path(out).join(one["file"].as_str().unwrap());
            let bytes = fs::read(file).unwrap();
            assert!(!is_secret(&String::from_utf8_lossy(&bytes)));
            let json = age::decrypt(&key, &bytes).unwrap();
            assert!(!json.contains(&b'$'), "Keycloak would expand a placeholder");
            serde_json::from_slice(&json).unwrap()
        });
        let realms: Vec<Value> = realms.collect();
        let files = fs::read_dir(cluster.path(out)).unwrap();
        assert_eq!(files.count(), realms.len());
        Self { report, realms }
    }

    fn users(&self) -> impl Iterator<Item = &Value> {
        let realms = self.realms.iter();
        realms.flat_map(|realm| realm["users"].as_array().unwrap())
    }

    fn user(&self, name: &str) -> &Value {
        self.users().find(|user| user["username"] == name).unwrap()
    }

    /// One line for each person: whether they are enabled, and their credentials.
    fn access(&self) -> Vec<String> {
        let line = |user: &Value| {
            let mut words = vec![user["username"].as_str().unwrap()];
            words.extend((user["enabled"] != true).then_some("disabled"));
            let credentials = user["credentials"].as_array().unwrap().iter();
            words.extend(credentials.map(|one| one["type"].as_str().unwrap()));
            words.join(" ")
        };
        self.users().map(line).collect()
    }

    /// The ids under the report's difference that starts with this text.
    fn listed(&self, kind: &str, text: &str) -> &Value {
        let mut all = self.report["differences"].as_array().unwrap().iter();
        let found =
            all.find(|one| one["kind"] == kind && one["text"].as_str().unwrap().starts_with(text));
        &found.unwrap_or_else(|| panic!("no {text} in {:#}", self.report))["ids"]
    }
}

#[test]
fn nobody_gains_access_by_an_export_even_after_the_backup() {
    let cluster = populated();
    change(&cluster, "account suspend AWAY");
    change(&cluster, "participant suspend F2");
    back_up(&cluster);
    change(&cluster, "account stolen STOLEN");
    change(&cluster, "account remove-role ANN books/closer");
    change(&cluster, "method set otp off --account OFF");
    let request = change(&cluster, "account delete GONE --confirm GONE");
    let request = request["request"].as_str().unwrap();
    run(&cluster, &format!("request approve {request} --as bob"));
    approve_twice(&cluster, "participant delete F3 --confirm F3");
    let policy = cluster.operator(&["policy", "show"]).1;
    let policy = policy.replace("phishing_resistant_administrators = false", "");
    let passkeys = "[passkeys]\nrp_id = 'login.example'\norigins = ['https://login.example']";
    let policy = format!("phishing_resistant_administrators = true\n{policy}\n{passkeys}");
    let policy = save(&cluster, "policy.toml", policy);
    approve_twice(&cluster, &format!("policy set {policy}"));
    let trail = export(&cluster, "later.audit");

    let blind = Exported::new(&cluster, "blind", "--without-audit");
    assert_eq!(
        blind.access(),
        [
            "ADMIN otp password",
            "Ann.Lee otp password",
            "AWAY disabled otp password",
            "CARD",
            "GONE otp password",
            "HALF disabled",
            "OFF otp password",
            "ROOT otp password",
            "SALTED otp",
            "STOLEN otp password",
            "SHUT disabled otp password",
            "TWIN disabled otp password",
            "CLOSED otp password",
        ]
    );
    assert!(
        blind.report["warnings"]
            .to_string()
            .contains("may work again")
    );

    let exported = Exported::new(&cluster, "realms", &format!("--audit {trail}"));
    assert_eq!(
        exported.access(),
        [
            "ADMIN disabled",
            "Ann.Lee otp password",
            "AWAY disabled otp password",
            "CARD",
            "HALF disabled",
            "OFF disabled",
            "ROOT otp password",
            "SALTED otp",
            "STOLEN disabled",
            "SHUT disabled otp password",
            "TWIN disabled otp password",
        ]
    );
    assert_eq!(
        exported.user("Ann.Lee")["clientRoles"]["books"],
        json!(["viewer"])
    );
    assert_eq!(exported.user("ROOT")["firstName"], "${HOME}");
    let roles = &exported.user("ROOT")["clientRoles"];
    assert!(roles["realm-management"].is_null() && roles["tidemark:realm-management"].is_array());
    assert_eq!(exported.realms[1]["duplicateEmailsAllowed"], true);
    for (kind, text, id) in [
        ("disabled", "the policy requires a passkey", "ADMIN"),
        ("disabled", "awaits a set-up", "HALF"),
        ("set_up_again", "Keycloak lacks", "SALTED"),
        ("set_up_again", "no app moves", "CARD"),
        ("not_enforced", "the leaving date 2099-06-30", "ANN"),
        ("left_out", "the role books/closer (on hold)", "ANN"),
        ("left_out", "people whose deletion", "GONE"),
        ("left_out", "firms whose deletion", "F3"),
    ] {
        assert_eq!(exported.listed(kind, text), &json!([id]), "{text}");
    }
}

#[test]
fn another_cluster_imports_an_export_with_the_same_subs_roles_and_secrets() {
    let old = populated();
    change(&old, "account suspend AWAY");
    back_up(&old);
    let first = Exported::new(&old, "realms", "--without-audit");
    let listed = old.operator(&words("account list --output csv")).1;
    let sub = first.user("Ann.Lee")["id"].as_str().unwrap();
    let heading = ",LAST LOGIN,SUB,LOGIN NAME,SECOND LOGIN NAME,LEAVING DATE,ROLES";
    let row = format!(",{sub},Ann.Lee,-,2099-06-30,books/closer books/viewer");
    assert!(
        listed.contains(heading) && listed.contains(&row),
        "{listed}"
    );
    drop(old);

    let new = one_node();
    register(&new, "books --role viewer --role closer");
    run(&new, "participant create F1 A");
    let file = save(&new, "F1-realm.json", first.realms[0].to_string());
    let import = format!("account import {file} --participant F1 --exclude ROOT");
    run(&new, &import);
    run(&new, &format!("{import} --as bob"));
    back_up(&new);
    let second = Exported::new(&new, "realms", "--without-audit");
    let essence = |user: &Value| {
        let all = user["credentials"].as_array().unwrap().iter();
        let secrets = all.map(|one| [&one["secretData"], &one["credentialData"]]);
        let secrets = Vec::from_iter(secrets);
        json!([user["id"], user["enabled"], user["clientRoles"], secrets])
    };
    for name in ["Ann.Lee", "AWAY"] {
        assert_eq!(essence(second.user(name)), essence(first.user(name)));
    }
}

#[test]
fn refused_export_writes_nothing_and_quotes_no_key() {
    let cluster = one_node();
    let early = export(&cluster, "early.audit");
    back_up(&cluster);
    let key = Identity::generate();
    let (public, private) = (key.to_public().to_string(), key.to_string());
    let (private, cut) = (private.expose_secret(), &public[..60]);
    for (flags, code, expected) in [
        (format!("--recipient {public}"), USAGE, "--without-audit"),
        (
            format!("--recipient {public} --without-audit --audit {early}"),
            USAGE,
            "cannot be used with",
        ),
        (
            format!("--recipient {private} --without-audit"),
            USAGE,
            "is a private key",
        ),
        (
            format!("--recipient {cut} --without-audit"),
            USAGE,
            "not a complete public key",
        ),
        (
            format!("--recipient {public} --audit {early}"),
            MISMATCH,
            "nothing was written",
        ),
    ] {
        let (exit, text) = code_and_text(&export_to(&cluster, "realms", &flags));
        assert!(exit == code && text.contains(expected), "{exit}: {text}");
        assert!(!text.contains(private) && !cluster.path("realms").exists());
    }
    let flags = format!("--recipient {public} --without-audit");
    let (exit, text) = code_and_text(&export_to(&cluster, "nodes", &flags));
    assert!(exit == PRE_CHECK && text.contains("exists"), "{text}");
}
