//! Follows the advice in certificate errors, and checks that it solves the problem.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::own_keys::{InstitutionCa, copy, init, test_key, write};
use super::{Client, NODES, expect, read, reload, wait_for_log, wait_until_healthy};
use crate::cluster::{Cluster, TIDEMARK, code_and_text};
use crate::exit::{PRE_CHECK, USAGE};

const PROFILE: &str = "cluster/profile.toml";
const CHECK: &str = "serve --check --config cluster/nodes/1/node.toml";
const NODE: &str = "cluster/nodes/1/node.pem";
const ANCHORS: &str = "cluster/nodes/1/anchors/peer.pem";
const APPEND: &str = "Append the intermediate certificate \"CN=first issuing\" to this file";

/// Runs each quoted `tidemark` command of a message in a shell, as a person would paste it.
fn follow(cluster: &Cluster, message: &str) {
    let quoted = message.split('`').skip(1).step_by(2);
    let commands: Vec<&str> = quoted
        .filter_map(|text| text.strip_prefix("tidemark "))
        .collect();
    assert!(!commands.is_empty(), "no command in {message}");
    for arguments in commands {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("\"$0\" {arguments}"), TIDEMARK]);
        shell.current_dir(cluster.parent()).stdin(Stdio::null());
        let (code, output) = code_and_text(&shell.output().unwrap());
        assert_eq!(code, 0, "{arguments}\n{output}");
    }
}

fn with_generated_cas() -> Cluster {
    let cluster = Cluster::empty(Path::new(TIDEMARK));
    expect(&cluster, &init(""), 0, "");
    cluster
}

/// A cluster whose nodes and clients trust only the root above the issuing CA.
fn with_own_ca() -> (Cluster, InstitutionCa) {
    let cluster = Cluster::empty(Path::new(TIDEMARK));
    let ca = InstitutionCa::create(&cluster, "first");
    expect(&cluster, &init("--external-ca first"), 0, "intermediate");
    expect(&cluster, CHECK, PRE_CHECK, "have your CA sign");
    for name in [
        "nodes/1/node",
        "nodes/2/node",
        "operators/alice",
        "operators/bob",
        "front-ends/web-1",
        "back-ends/ccms-1",
    ] {
        ca.sign(&cluster, &format!("cluster/{name}"));
    }
    (cluster, ca)
}

fn remove_intermediate(cluster: &Cluster, path: &str, ca: &InstitutionCa) {
    let chain = read(cluster.parent().join(path));
    let leaf = chain.strip_suffix(&ca.issuing.pem()).unwrap();
    write(cluster, path, leaf);
}

/// Appends the issuing CA as `cat` does if the file has no final newline.
fn append_intermediate(cluster: &Cluster, path: &str, ca: &InstitutionCa) {
    let before = read(cluster.parent().join(path));
    write(
        cluster,
        path,
        &format!("{}{}", before.trim_end(), ca.issuing.pem()),
    );
}

fn assert_clients_connect(cluster: &Cluster) {
    assert!(Client::copy_all(cluster).iter().all(Client::connects));
}

#[test]
fn a_missing_intermediate_never_locks_clients_out_of_a_running_node() {
    let (mut cluster, ca) = with_own_ca();
    remove_intermediate(&cluster, NODE, &ca);
    copy(&cluster, NODE, "leaf.pem");
    expect(&cluster, CHECK, PRE_CHECK, APPEND);
    cluster.spawn(&[1]);
    wait_for_log(&cluster, 1, "cannot start the node");
    assert!(cluster.log(1).contains(APPEND));
    cluster.kill(&[1]);

    append_intermediate(&cluster, NODE, &ca);
    expect(&cluster, CHECK, 0, "is valid");
    cluster.spawn(&NODES);
    wait_until_healthy(&cluster, PROFILE);
    assert_clients_connect(&cluster);

    // Release 0.2.0 advised adding the issuer to the anchors. The node then sends it to clients.
    copy(&cluster, "leaf.pem", NODE);
    append_intermediate(&cluster, ANCHORS, &ca);
    reload(&cluster, 1);
    assert_clients_connect(&cluster);

    copy(&cluster, "first/peer.pem", ANCHORS);
    let process = cluster.process(1).to_string();
    let sent = Command::new("kill").args(["-HUP", &process]).status();
    assert!(sent.unwrap().success());
    wait_for_log(&cluster, 1, "reload failed");
    assert_clients_connect(&cluster);

    let (status, alice) = (
        format!("status --profile {PROFILE}"),
        "cluster/operators/alice.pem",
    );
    remove_intermediate(&cluster, alice, &ca);
    expect(&cluster, &status, PRE_CHECK, "its log gives the reason");
    wait_for_log(
        &cluster,
        1,
        "append any intermediate certificates to the client's",
    );
    append_intermediate(&cluster, alice, &ca);
    wait_until_healthy(&cluster, PROFILE);

    copy(&cluster, "cluster/ca/card.pem", "cluster/ca/peer.pem");
    for command in ["status", "doctor"] {
        let line = format!("{command} --profile {PROFILE}");
        expect(
            &cluster,
            &line,
            PRE_CHECK,
            "copy the cluster's current ca/peer.pem",
        );
    }
    copy(&cluster, "first/peer.pem", "cluster/ca/peer.pem");
    wait_until_healthy(&cluster, PROFILE);
}

#[test]
fn nodes_and_operators_connect_with_pem_files_that_are_one_line_of_utf16() {
    let mut cluster = with_generated_cas();
    for file in [
        "nodes/1/node.pem",
        "nodes/1/node.key",
        "nodes/1/anchors/peer.pem",
        "nodes/1/anchors/operator.pem",
        "operators/alice.pem",
        "operators/alice.key",
        "ca/peer.pem",
    ] {
        let path = cluster.path(file);
        let text = format!("\u{feff}  {}", read(&path).replace('\n', " "));
        let bytes = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        fs::write(&path, bytes).unwrap();
    }
    cluster.spawn(&NODES);
    wait_until_healthy(&cluster, PROFILE);
}

#[test]
fn an_unusable_file_is_named_with_the_cause() {
    let (cluster, other) = (with_generated_cas(), with_generated_cas());
    let text = |path: &str| read(cluster.path(path));
    let (node, status) = (
        text("nodes/1/node.pem"),
        format!("status --profile {PROFILE}"),
    );
    let encrypted = text("nodes/1/node.key").replace("PRIVATE", "ENCRYPTED PRIVATE");
    let foreign_ca = read(other.path("ca/peer.pem"));
    for (line, file, contents, cause) in [
        (
            CHECK,
            "nodes/1/node.pem",
            &node[..200],
            "node.pem: expected PEM certificates, but the file is truncated",
        ),
        (
            CHECK,
            "nodes/1/node.key",
            encrypted.as_str(),
            "node.key: the private key is encrypted",
        ),
        (
            CHECK,
            "nodes/1/anchors/front.pem",
            node.as_str(),
            "front.pem: it holds no CA certificate",
        ),
        (
            CHECK,
            "nodes/1/anchors/peer.pem",
            foreign_ca.as_str(),
            "another CA with the same name",
        ),
        (
            status.as_str(),
            "operators/alice.key",
            encrypted.as_str(),
            "alice.key: the private key is encrypted",
        ),
        (
            status.as_str(),
            "operators/alice.pem",
            node.as_str(),
            "alice.key: it is not the key of",
        ),
    ] {
        let good = text(file);
        fs::write(cluster.path(file), contents).unwrap();
        expect(&cluster, line, PRE_CHECK, cause);
        fs::write(cluster.path(file), good).unwrap();
    }
    expect(&cluster, CHECK, 0, "is valid");
}

#[test]
fn advice_of_issue_and_request_leads_to_a_certificate() {
    let cluster = with_generated_cas();
    let text = |path: &str| read(cluster.parent().join(path));
    // The certificate exists, in the cluster folder or in another one.
    for out in ["cluster", "carol's"] {
        let issue = format!("certificate issue script/a --dir cluster --out {out}");
        expect(&cluster, &issue, 0, "");
        let files = || ["pem", "key"].map(|end| text(&format!("{out}/scripts/a.{end}")));
        let [certificate, key] = files();
        follow(
            &cluster,
            &expect(&cluster, &issue, PRE_CHECK, "to keep the key"),
        );
        let [renewed, kept] = files();
        assert!(renewed != certificate && kept == key);
    }
    // Only the key exists.
    expect(
        &cluster,
        "certificate request script/b --dir cluster",
        0,
        "",
    );
    let key = text("cluster/scripts/b.key");
    let issue = "certificate issue script/b --dir cluster";
    follow(
        &cluster,
        &expect(&cluster, issue, PRE_CHECK, "to keep the key"),
    );
    assert!(cluster.path("scripts/b.pem").exists());
    assert_eq!(text("cluster/scripts/b.key"), key);

    let issue = "certificate issue operator/eve --dir cluster --request eve.csr";
    follow(
        &cluster,
        &expect(&cluster, issue, PRE_CHECK, "the .csr file to eve.csr"),
    );
    copy(&cluster, "NEW_DIR/operators/eve.csr", "eve.csr");
    expect(&cluster, issue, 0, "");

    write(
        &cluster,
        "old/operators/kay.key",
        &test_key("cannot_approve", "ed25519"),
    );
    let request = "certificate request operator/kay --dir";
    expect(
        &cluster,
        &format!("{request} old"),
        PRE_CHECK,
        "with a new folder",
    );
    expect(&cluster, &format!("{request} new"), 0, "");
    let issue = "certificate issue script/a!b --dir cluster";
    expect(&cluster, issue, USAGE, "letters, digits");
}

#[test]
fn advice_of_renew_and_rotate_ca_leads_to_a_finished_rotation() {
    let cluster = with_generated_cas();
    let renew = format!("certificate renew {NODE}");
    expect(&cluster, &renew, PRE_CHECK, "pass --dir with the folder");
    let renew = format!("{renew} --dir cluster");
    expect(&cluster, &renew, 0, "");
    expect(
        &cluster,
        "certificate renew node/1001 --dir cluster",
        0,
        NODE,
    );

    fs::remove_file(cluster.path("ca/operator.key")).unwrap();
    let renew = "certificate renew operator/alice --dir cluster";
    follow(
        &cluster,
        &expect(&cluster, renew, PRE_CHECK, "If the key is lost"),
    );
    copy(
        &cluster,
        "cluster/operators/bob.pem",
        "cluster/operators/bob (2).pem",
    );
    expect(&cluster, renew, 0, "");
    let finish = "certificate rotate-ca finish --dir cluster";
    follow(
        &cluster,
        &expect(&cluster, finish, PRE_CHECK, "operator/bob"),
    );
    expect(&cluster, finish, 0, "old operator CA: removed");

    let capped = "certificate renew node/1 --days 9999 --dir cluster";
    expect(&cluster, capped, 0, "warning: the peer CA expires");
    follow(
        &cluster,
        &expect(&cluster, capped, PRE_CHECK, "cannot extend"),
    );
    follow(&cluster, &expect(&cluster, finish, PRE_CHECK, "node/1"));
    expect(&cluster, finish, 0, "old peer CA: removed");
    expect(&cluster, CHECK, 0, "is valid");
}

#[test]
fn advice_for_an_institutions_own_ca_needs_no_ca_key() {
    let (cluster, ca) = with_own_ca();
    let renew = "certificate renew node/1 --dir cluster";
    expect(&cluster, renew, PRE_CHECK, "With your own CA, add --csr");
    expect(&cluster, &format!("{renew} --csr"), 0, "intermediate");
    let issue = "certificate issue script/new --dir cluster";
    let advice = expect(&cluster, issue, PRE_CHECK, "With your own CA");
    follow(&cluster, advice.split_once("If the key is lost").unwrap().0);
    ca.sign(&cluster, "cluster/scripts/new");
    expect(
        &cluster,
        "certificate renew script/new --csr --dir cluster",
        0,
        "",
    );

    let next = InstitutionCa::create(&cluster, "second");
    let begin = "certificate rotate-ca begin --dir cluster";
    expect(&cluster, begin, PRE_CHECK, "pass --external-ca");
    expect(
        &cluster,
        &format!("{begin} --external-ca second --ca peer"),
        0,
        "added",
    );
    let finish = "certificate rotate-ca finish --dir cluster";
    fs::remove_file(cluster.path("nodes/1/node.csr")).unwrap();
    follow(&cluster, &expect(&cluster, finish, PRE_CHECK, "--csr"));
    next.sign(&cluster, "cluster/nodes/1/node");
    next.sign(&cluster, "cluster/nodes/2/node");
    remove_intermediate(&cluster, NODE, &next);
    expect(
        &cluster,
        finish,
        PRE_CHECK,
        "append its intermediate certificates",
    );
    append_intermediate(&cluster, NODE, &next);
    expect(&cluster, finish, 0, "old peer CA: removed");
    expect(&cluster, CHECK, 0, "is valid");
}

#[test]
fn renewal_gives_a_node_the_server_name_of_the_profile() {
    let cluster = with_generated_cas();
    let profile = fs::read_to_string(cluster.path("profile.toml")).unwrap();
    let profile = profile.replace("www.ccass.com", "login.example");
    fs::write(cluster.path("profile.toml"), profile).unwrap();
    let renew = "certificate renew node/1 --dir cluster";
    expect(&cluster, renew, 0, "added the profile's server name");
    let pem = fs::read_to_string(cluster.path("nodes/1/node.pem")).unwrap();
    let name = credential::backup::Deployment::server_name_in(&pem, "");
    assert_eq!(name.as_deref(), Some("login.example"));
}
