//! Tests `init --witness`, `witness init` and `witness serve`, without starting a node.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use domain::topology::cluster::Founding;

use crate::cluster::{TIDEMARK, code_and_text, until};
use crate::exit::{DONE, PRE_CHECK, USAGE};

const CHECK: &str = "witness serve --check --config";

fn command(folder: &Path, line: &str) -> Command {
    let mut command = Command::new(TIDEMARK);
    command.args(line.split(' ')).current_dir(folder);
    command.env_remove("TIDEMARK_PROFILE").stdin(Stdio::null());
    command
}

#[track_caller]
fn expect(folder: &Path, line: &str, code: i32, words: &str) -> String {
    let (found, text) = code_and_text(&command(folder, line).output().unwrap());
    assert!(found == code && text.contains(words), "{line}: {text}");
    text
}

fn founding(folder: &Path) -> Founding {
    serde_json::from_slice(&fs::read(folder.join("c/nodes/1/founding.json")).unwrap()).unwrap()
}

#[test]
fn init_writes_a_witness_folder_without_cluster_secrets_and_signs_the_standing_order() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let serve = "tidemark witness serve --config c/witness/witness.toml";
    let text = expect(folder, "init --dir c --witness automatic", DONE, serve);
    assert!(!text.contains("witness mode"), "{text}");
    let founding = founding(folder);
    let witness = founding.witness.unwrap();
    assert_eq!(witness.settings.address, "127.0.0.1:7018");
    assert_eq!(witness.by.len(), 2);
    for operator in &founding.operators {
        let approval = &witness.by[&operator.id];
        let act = witness.settings.act();
        let statement = act.statement((founding.cluster, 1), 0, approval.statement.expires_at);
        assert_eq!(approval.statement, statement);
        assert_eq!(approval.key, operator.key);
        credential::approval::verify_signature(approval).unwrap();
    }

    // The folder works alone.
    fs::rename(folder.join("c/witness"), folder.join("w")).unwrap();
    fs::remove_dir_all(folder.join("c")).unwrap();
    let key = witness.settings.key.to_string();
    expect(folder, &format!("{CHECK} w/witness.toml"), DONE, &key);
    assert_eq!(fs::read_dir(folder.join("w")).unwrap().count(), 3);
    assert_eq!(fs::read_dir(folder.join("w/anchors")).unwrap().count(), 1);
    let key_file = fs::metadata(folder.join("w/witness.key")).unwrap();
    assert_eq!(key_file.permissions().mode() & 0o777, 0o600);
}

#[test]
fn init_without_operators_keys_explains_how_to_sign_the_standing_order() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    for id in ["alice", "bob"] {
        let request = format!("certificate request operator/{id} --dir keys");
        expect(folder, &request, DONE, ".csr");
    }
    let init = "init --dir c --witness automatic --operator-requests keys/operators";
    expect(folder, init, DONE, "tidemark witness mode automatic");
    assert!(founding(folder).witness.unwrap().by.is_empty());
}

#[test]
fn init_refuses_an_unusable_witness_and_writes_nothing() {
    let temporary = tempfile::tempdir().unwrap();
    for (flags, problem) in [
        ("--single-centre", "--single-centre"),
        ("--host node.example.net", "--witness-address"),
        ("--witness-address 0.0.0.0:7446", "can connect to"),
        ("--witness-address 127.0.0.1:7023", "node 2 also uses"),
        ("--witness-address 127.0.0.1:7019 --health", "node 2 also"),
    ] {
        let init = format!("init --dir c --witness manual {flags}");
        expect(temporary.path(), &init, USAGE, problem);
        assert!(!temporary.path().join("c").exists(), "{flags}");
    }
}

#[test]
fn witness_init_needs_only_public_files_and_overwrites_nothing() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    expect(folder, "init --dir c", DONE, "created cluster");
    fs::remove_file(folder.join("c/ca/peer.key")).unwrap();
    fs::remove_dir_all(folder.join("c/operators")).unwrap();
    let init = "witness init --address 127.0.0.1:7446";
    let from_node = "--founding c/nodes/1/founding.json --ca c/nodes/1";
    let wrong = format!("{init} --dir a {from_node}/node.pem");
    expect(folder, &wrong, PRE_CHECK, "no CA certificate");
    for (dir, source) in [
        ("a", "--profile c/profile.toml".to_owned()),
        ("b", format!("{from_node}/anchors/peer.pem")),
    ] {
        let line = format!("{init} --dir {dir} {source}");
        let created = expect(folder, &line, DONE, &founding(folder).cluster.to_string());
        let key = created.split(' ').nth(2).unwrap();
        assert!(created.contains(&format!("witness add --address 127.0.0.1:7446 --key {key}")));
        assert!(created.contains("--mode automatic") && !created.contains("--mode manual"));
        expect(folder, &line, PRE_CHECK, "is not empty");
        expect(folder, &format!("{CHECK} {dir}/witness.toml"), DONE, key);
    }
}

#[test]
fn ca_rotation_updates_the_anchors_of_the_witness() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    expect(folder, "init --dir c --witness manual", DONE, "witness");
    let read = |path: &str| fs::read_to_string(folder.join(path)).unwrap();
    for (step, words, count) in [
        ("rotate-ca begin", "witness", 2),
        ("renew --all", "node", 2),
        ("rotate-ca finish", "witness", 1),
    ] {
        expect(folder, &format!("certificate {step} --dir c"), DONE, words);
        let anchors = read("c/witness/anchors/peer.pem");
        assert_eq!(anchors, read("c/nodes/1/anchors/peer.pem"));
        assert_eq!(anchors.matches("BEGIN CERTIFICATE").count(), count);
    }
}

/// A process that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn witness_serve_notifies_systemd_reloads_and_stops_cleanly() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    expect(folder, "init --dir c --witness manual", DONE, "witness");
    let path = folder.join("c/witness/witness.toml");
    let config = fs::read_to_string(&path).unwrap();
    fs::write(&path, config.replace(":7018", ":0")).unwrap();
    let socket = UnixDatagram::bind(folder.join("notify")).unwrap();
    let timeout = Some(Duration::from_secs(60));
    socket.set_read_timeout(timeout).unwrap();
    let expect_state = |state: &str| {
        let mut buffer = [0; 64];
        socket.recv(&mut buffer).unwrap();
        assert!(buffer.starts_with(state.as_bytes()), "{state}");
    };
    let serve = "witness serve --config c/witness/witness.toml";
    let witness = command(folder, serve)
        .env("NOTIFY_SOCKET", folder.join("notify"))
        .stderr(fs::File::create(folder.join("log")).unwrap())
        .spawn();
    let mut witness = Running(witness.unwrap());
    let process = witness.0.id().to_string();
    let signal = |name: &str| {
        let sent = Command::new("kill").args([name, process.as_str()]).status();
        assert!(sent.unwrap().success());
    };
    expect_state("READY=1");
    expect(folder, serve, PRE_CHECK, "in use by another process");
    signal("-HUP");
    expect_state("RELOADING=1");
    expect_state("READY=1");
    signal("-TERM");
    expect_state("STOPPING=1");
    until("the witness exits", || {
        witness.0.try_wait().unwrap().is_some()
    });
    assert_eq!(witness.0.wait().unwrap().code(), Some(DONE));
    let log = fs::read_to_string(folder.join("log")).unwrap();
    assert!(log.contains("reloaded the trust anchors"), "{log}");
}
