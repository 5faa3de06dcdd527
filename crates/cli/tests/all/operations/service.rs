//! Tests the features that a service manager relies on: `serve --check`, readiness notifications,
//! and the warning about exposed key files.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::cluster::{Cluster, code_and_text, repository, tidemark, until};
use crate::exit::{DONE, PRE_CHECK};

/// Initialises a single-centre cluster with `count` nodes, without starting it.
fn nodes(count: &str) -> Cluster {
    let flags = ["--single-centre", "--nodes", count];
    Cluster::initialise_with(&repository("deploy/local/day.toml"), &flags)
}

fn check(cluster: &Cluster) -> (i32, String) {
    let config = cluster.path("nodes/1/node.toml");
    let arguments = ["serve", "--check", "--config", config.to_str().unwrap()];
    code_and_text(&tidemark(&arguments))
}

#[test]
fn serve_check_does_not_bind_ports_take_locks_or_create_files() {
    let mut cluster = nodes("1");
    let config = server::Config::read(&cluster.path("nodes/1/node.toml")).unwrap();
    let taken = TcpListener::bind(config.listen.front.to_string()).unwrap();
    let (code, text) = check(&cluster);
    assert_eq!(code, DONE, "{text}");
    assert!(text.ends_with("is valid for node 1\n") && !text.contains("WARN"));
    assert!(!config.data.exists());

    drop(taken);
    cluster.spawn(&[1]);
    assert!(cluster.ready());
    assert_eq!(check(&cluster), (DONE, text));
}

#[test]
fn serve_check_names_the_invalid_setting_or_file() {
    let (cluster, other) = (nodes("2"), nodes("1"));
    let path = cluster.path("nodes/1/node.toml");
    let good = fs::read_to_string(&path).unwrap();
    let listen = server::Config::read(&path).unwrap().listen;
    let (front, back) = (listen.front.to_string(), listen.back.to_string());
    let foreign_keys = other.path("nodes/1/keys.toml");
    let lists = "[revocation_lists]\nurls = ['https://localhost/a']\nanchors = 'absent.pem'";
    for (config, problem) in [
        (format!("nodes = 1\n{good}"), "unknown field `nodes`"),
        (good.replace("founding.json", "node.pem"), "founding file"),
        (
            good.replace("keys.toml", foreign_keys.to_str().unwrap()),
            "copy the key file from another node",
        ),
        (good.replace("node.key", "../2/node.key"), "not the key of"),
        (good.replace("\"node.", "\"../2/node."), "it names"),
        (good.replace("cards.pem", "absent.pem"), "absent.pem"),
        (good.replace("\"data\"", "\"node.pem/a\""), "not a folder"),
        (good.replace(&back, &front), "listen.front also uses port"),
        (good.replace(&back, "localhost"), "not a host and a port"),
        (format!("{good}[mail]\nfrom = 'nobody'"), "nobody"),
        (format!("{good}{lists}"), "absent.pem"),
    ] {
        fs::write(&path, config).unwrap();
        let (code, text) = check(&cluster);
        assert_eq!(code, PRE_CHECK, "{problem}: {text}");
        assert!(text.contains(problem), "{problem}: {text}");
    }
}

#[test]
fn each_key_file_that_others_can_read_gets_one_warning() {
    let mut cluster = nodes("1");
    let keys = [
        "nodes/1/keys.toml",
        "nodes/1/node.key",
        "operators/alice.key",
    ];
    for key in keys {
        fs::set_permissions(cluster.path(key), fs::Permissions::from_mode(0o644)).unwrap();
    }
    cluster.spawn(&[1]);
    assert!(cluster.ready());
    let command = cluster.expect(&["status", "--nodes"], DONE, &[]);
    let all = cluster.terminate(1).1 + &command;
    assert_eq!(all.matches("other users can read").count(), 3, "{all}");
    for key in keys {
        assert!(all.contains(&format!("{key} (mode 644)")), "{all}");
    }
}

fn receive(socket: &UnixDatagram) -> String {
    let timeout = Duration::from_secs(60);
    socket.set_read_timeout(Some(timeout)).unwrap();
    let mut buffer = [0; 64];
    let length = socket.recv(&mut buffer).unwrap();
    str::from_utf8(&buffer[..length]).unwrap().to_owned()
}

#[track_caller]
fn expect(socket: &UnixDatagram, message: &str) {
    assert_eq!(receive(socket), message);
}

fn monotonic_us() -> u128 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::try_from(now).unwrap().as_micros()
}

#[test]
fn a_node_without_a_quorum_reports_ready_reloading_and_stopping() {
    let mut cluster = nodes("2");
    let path = cluster.parent().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    cluster.spawn_in(&[1], &[("NOTIFY_SOCKET", path.as_path())]);
    // A first start notifies twice: before and after peer discovery.
    expect(&socket, "READY=1");
    expect(&socket, "READY=1");
    for certificate_is_broken in [false, true] {
        if certificate_is_broken {
            fs::write(cluster.path("nodes/1/node.pem"), "half a file").unwrap();
        }
        let (process, before) = (cluster.process(1).to_string(), monotonic_us());
        let sent = Command::new("kill").args(["-HUP", &process]).status();
        assert!(sent.unwrap().success());
        let message = receive(&socket);
        let time = message.strip_prefix("RELOADING=1\nMONOTONIC_USEC=");
        let time: u128 = time.expect(&message).parse().unwrap();
        assert!((before..=monotonic_us()).contains(&time), "{message}");
        expect(&socket, "READY=1");
    }
    assert_eq!(cluster.terminate(1).0, DONE);
    expect(&socket, "STOPPING=1");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_that_waits_for_its_id_is_ready_and_stops_cleanly() {
    use std::os::linux::net::SocketAddrExt as _;

    let mut cluster = nodes("2");
    let name = format!("tidemark-test-{}", uuid::Uuid::new_v4());
    let address = std::os::unix::net::SocketAddr::from_abstract_name(&name).unwrap();
    let socket = UnixDatagram::bind_addr(&address).unwrap();
    cluster.spawn_in(&[2], &[("NOTIFY_SOCKET", Path::new(&format!("@{name}")))]);
    expect(&socket, "READY=1");
    assert_eq!(cluster.terminate(2).0, DONE);
    expect(&socket, "STOPPING=1");
}

#[test]
fn node_closes_its_store_on_sigterm_while_a_peer_is_silent() {
    let mut cluster = nodes("3");
    cluster.spawn(&[1, 2, 3]);
    until("the centre is healthy", || {
        cluster.status(1, &[]).status.success()
    });
    cluster.pause(&[3]);
    for node in [2, 1] {
        let (code, log) = cluster.terminate(node);
        assert_eq!(code, DONE, "{log}");
        assert!(!log.contains("the store is still open"), "{log}");
    }
}
