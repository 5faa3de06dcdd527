//! Tests nodes with DNS names, and moving nodes to new addresses (docs/runbooks/move.md).

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::cluster::{
    Cluster, TIDEMARK, code_and_text, repository, tidemark, until, until_ok, with,
};
use crate::exit::{DONE, PRE_CHECK, USAGE};

const NODES: [u64; 3] = [1, 2, 3];

/// Three nodes in one centre, not started yet.
fn three_nodes(hosts: &str) -> Cluster {
    let flags = ["--single-centre", "--nodes", "3", "--host", hosts];
    Cluster::initialise_with(&repository("deploy/local/day.toml"), &flags)
}

fn edit(path: &Path, change: impl FnOnce(String) -> String) {
    fs::write(path, change(fs::read_to_string(path).unwrap())).unwrap();
}

fn listen(cluster: &Cluster, node: u64) -> server::config::Listen {
    let path = cluster.path(&format!("nodes/{node}/node.toml"));
    server::Config::read(&path).unwrap().listen
}

/// Assigns new ports to a stopped node, and returns its new peer address.
fn change_ports(cluster: &Cluster, node: u64) -> String {
    let first = listen(cluster, node).front.port();
    for file in ["profile.toml", &format!("nodes/{node}/node.toml")] {
        edit(&cluster.path(file), |text| {
            (first..first + 4).fold(text, |text, port| {
                text.replace(&format!(":{port}\""), &format!(":{}\"", port + 30))
            })
        });
    }
    listen(cluster, node).peer.to_string()
}

fn move_to<'a>(node: &'a str, address: &'a str) -> Vec<&'a str> {
    with(
        &["node", "move", node],
        &["--address", address, "--reason", "x"],
    )
}

/// Waits until every node reports three healthy nodes and has the imported accounts.
fn wait_until_healthy(cluster: &Cluster) {
    for node in NODES {
        until_ok("all three nodes are healthy", || {
            let (code, text) = code_and_text(&cluster.status(node, &["--nodes"]));
            (code == DONE && text.contains("3/3"))
                .then_some(())
                .ok_or(text)
        });
        let list = ["account", "list", "--node", &node.to_string()];
        cluster.expect(&list, DONE, &["C00001U1"]);
    }
}

#[test]
fn init_and_node_prepare_accept_dns_names_as_hosts() {
    let cluster = three_nodes("a.localhost,B.localhost,::1");
    let peer = listen(&cluster, 2).peer;
    assert_eq!(peer.to_string(), format!("b.localhost:{}", peer.port()));
    let read = |file| fs::read_to_string(cluster.path(file)).unwrap();
    assert!(read("nodes/1/founding.json").contains(&peer.to_string()));
    let chain = credential::pki::certificate::from_pem(&read("nodes/2/node.pem")).unwrap();
    assert!(String::from_utf8_lossy(&chain[0]).contains("b.localhost"));
    assert!(read("profile.toml").contains("operator = \"a.localhost:"));
    assert!(read("profile.toml").contains("operator = \"[::1]:"));

    let dir = cluster.path("");
    let prepare = ["node", "prepare", "--node", "4", "--centre", "east"];
    let prepare = with(&prepare, &["--dir", dir.to_str().unwrap(), "--host"]);
    let (code, text) = code_and_text(&tidemark(&with(&prepare, &["10.0.0.256"])));
    assert_eq!(code, USAGE, "{text}");
    assert!(text.contains("neither an IP address nor a DNS name"));
    let (_, text) = code_and_text(&tidemark(&with(&prepare, &["d.localhost"])));
    assert!(text.contains("--address d.localhost:7446"), "{text}");
    assert_eq!(listen(&cluster, 4).front.to_string(), "d.localhost:7443");
}

#[test]
fn one_node_moves_while_the_others_keep_running() {
    let mut cluster = Cluster::start_nodes(&NODES, || three_nodes("localhost"));
    cluster.import();
    cluster.terminate(3);
    let address = change_ports(&cluster, 3);
    cluster.spawn(&[3]);
    until("node 3 serves again", || {
        cluster.log(3).matches("serving:").count() == 2
    });

    // Wrong addresses: this node's front listener, and another node's operator listener.
    for wrong in [listen(&cluster, 3).front, listen(&cluster, 2).operator] {
        let refused = ["peer listener of node 3 does not respond"];
        cluster.expect(&move_to("3", &wrong.to_string()), PRE_CHECK, &refused);
    }
    assert!(!cluster.operator(&["node", "list"]).1.contains(&address));
    cluster.expect_two_approvals(&move_to("3", &address), DONE, "done, 2 of 2");
    cluster.expect(&["node", "list"], DONE, &[&address]);
    wait_until_healthy(&cluster);
}

#[test]
fn all_nodes_move_at_once_and_later_restart_without_the_overrides() {
    let mut cluster = Cluster::start_nodes(&NODES, || three_nodes("127.0.0.1"));
    cluster.import();
    cluster.kill(&NODES);
    let addresses =
        NODES.map(|node| change_ports(&cluster, node).replace("127.0.0.1", "localhost"));
    let [first, second, third] = &addresses;
    let table = format!("[peer_addresses]\n1 = '{first}'\n2 = '{second}'\n3 = '{third}'\n");
    let configs = NODES.map(|node| cluster.path(&format!("nodes/{node}/node.toml")));
    for config in &configs {
        edit(config, |text| text + &table);
    }
    cluster.spawn(&NODES);
    wait_until_healthy(&cluster);

    for (node, address) in ["1", "2", "3"].into_iter().zip(&addresses) {
        cluster.expect_two_approvals(&move_to(node, address), DONE, "done, 2 of 2");
    }
    wait_until_healthy(&cluster);
    cluster.kill(&NODES);
    for config in &configs {
        edit(config, |text| text.replace(&table, ""));
    }
    cluster.spawn(&NODES);
    wait_until_healthy(&cluster);
}

/// Each process runs in its own mount namespace, with the test's hosts file and no DNS.
#[test]
fn running_peers_follow_a_name_to_its_new_ip_address() {
    let mut cluster = three_nodes("n1.localhost,n2.localhost,n3.localhost");
    let [hosts, nsswitch, wrapper] =
        ["hosts", "nsswitch.conf", "wrapper"].map(|name| cluster.parent().join(name));
    let names = "127.0.0.11 n1.localhost\n127.0.0.12 n2.localhost\n127.0.0.13 n3.localhost\n";
    fs::write(&hosts, names).unwrap();
    fs::write(&nsswitch, "hosts: files\n").unwrap();
    let script = format!(
        "#!/bin/sh\nexec unshare --map-root-user --mount sh -c 'mount --bind {} /etc/hosts && \
         mount --bind {} /etc/nsswitch.conf && exec \"$0\" \"$@\"' '{TIDEMARK}' \"$@\"\n",
        hosts.display(),
        nsswitch.display()
    );
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o700)).unwrap();
    cluster.use_binary(&wrapper);
    cluster.spawn(&NODES);
    assert!(cluster.ready());
    cluster.import();

    cluster.terminate(3);
    edit(&hosts, |text| text.replace("127.0.0.13", "127.0.0.23"));
    cluster.spawn(&[3]);
    wait_until_healthy(&cluster);
    assert!(cluster.log(3).contains("peer 127.0.0.23:"));
}
