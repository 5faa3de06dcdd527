//! The files that `init --kubernetes` writes. `scripts/kubernetes` renders and runs them.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::set_up::expect;
use crate::exit::{DONE, PRE_CHECK, USAGE};

const INIT: &str = "init --dir cluster --kubernetes";

/// The `.key` files of each Secret of a site. Every file that a Secret names must exist.
fn private_keys(folder: &Path, site: &str) -> BTreeMap<String, String> {
    let dir = folder.join("cluster");
    let text = fs::read_to_string(dir.join(format!("kubernetes/{site}/kustomization.yaml")));
    let keys_of = |secret: &str| {
        let paths = secret
            .lines()
            .filter_map(|line| line.split("../../").nth(1));
        let keys = paths.filter(|path| {
            let content = fs::read_to_string(dir.join(path)).unwrap();
            content.contains("PRIVATE KEY") || path.contains("key")
        });
        let name = secret.lines().next().unwrap().to_owned();
        (name, Vec::from_iter(keys).join(" "))
    };
    let text = text.unwrap();
    text.split("- name: ").skip(1).map(keys_of).collect()
}

#[test]
fn each_secret_has_only_its_holders_keys_and_none_of_an_operator_or_a_ca() {
    let folder = tempfile::tempdir().unwrap();
    let init = format!(
        "{INIT} --nodes 1 --witness automatic --portal-url https://login.example.net \
         --front-ends web-2,web-1 --scripts drill,backup,archive"
    );
    let text = expect(
        folder.path(),
        &init,
        DONE,
        "install-site cluster/kubernetes/*",
    );
    assert!(text.contains("forward tidemark status"), "{text}");
    assert!(!text.contains("--config"), "{text}");
    let sites = ["east", "west", "witness"].into_iter().flat_map(|site| {
        let secrets = private_keys(folder.path(), site).into_iter();
        secrets.map(move |(name, keys)| format!("{site}/{name}: {keys}"))
    });
    let expected = [
        "east/node-1: nodes/1/node.key nodes/1/keys.toml",
        "east/portal: portal.key front-ends/web-1.key back-ends/ccms-1.key",
        "west/drill: scripts/drill.key",
        "west/node-2: nodes/2/node.key nodes/2/keys.toml",
        "west/portal: portal.key front-ends/web-1.key back-ends/ccms-1.key",
        "witness/archive: scripts/archive.key",
        "witness/backup: scripts/backup.key",
        "witness/witness: witness/witness.key",
    ];
    assert_eq!(Vec::from_iter(sites), expected);
    let check = "portal --check --offline --config cluster/portal.toml";
    expect(folder.path(), check, DONE, "is valid");
}

#[test]
fn first_and_added_nodes_bind_any_address_and_keep_their_data_on_the_volume() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    expect(folder, &format!("{INIT} test"), DONE, "6 nodes");
    let prepare = "node prepare --dir cluster --node 7 --host node-7.test-west.svc --centre";
    expect(folder, &format!("{prepare} north"), PRE_CHECK, "north");
    expect(
        folder,
        &format!("{prepare} east"),
        USAGE,
        "write node-7.test-east.svc",
    );
    expect(
        folder,
        &format!("{prepare} west --port 443"),
        USAGE,
        "from 1024",
    );
    let edited = folder.join("cluster/nodes/1/node.toml");
    let settings = fs::read_to_string(&edited).unwrap();
    fs::write(edited, settings + "[mail]\nfrom = 'a@b.example'\n").unwrap();
    let text = expect(folder, &format!("{prepare} west"), DONE, "kubernetes/west");
    assert!(text.contains("lacks mail, which"), "{text}");

    let values = fs::read_to_string(folder.join("cluster/kubernetes/west/values.yaml")).unwrap();
    for id in [4, 7] {
        let path = folder.join(format!("cluster/nodes/{id}/node.toml"));
        let config = server::Config::read(&path).unwrap();
        assert_eq!(config.data, Path::new("/var/lib/tidemark/data"));
        assert_eq!(config.listen.peer.to_string(), "0.0.0.0:7446");
        assert_eq!(config.listen.health.unwrap().to_string(), "0.0.0.0:7447");
        let entry = format!("{{id: {id}, host: \"node-{id}.test-west.svc\", port: 7443}}");
        assert!(values.contains(&entry), "{values}");
        assert!(private_keys(folder, "west").contains_key(&format!("node-{id}")));
    }
}

#[test]
fn node_that_one_site_lists_is_not_added_to_another() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    expect(folder, INIT, DONE, "6 nodes");
    let prepare = "node prepare --dir cluster --node 7 --host n7.example --centre";
    expect(folder, &format!("{prepare} east"), DONE, "kubernetes/east");
    fs::remove_dir_all(folder.join("cluster/nodes/7")).unwrap();
    let again = format!("{prepare} west");
    expect(folder, &again, PRE_CHECK, "already lists node 7");
    assert!(!folder.join("cluster/nodes/7").exists());
    assert!(!private_keys(folder, "west").contains_key("node-7"));
}

#[test]
fn cluster_that_the_chart_cannot_run_is_refused_and_nothing_is_written() {
    let folder = tempfile::tempdir().unwrap();
    for (flags, cause) in [
        ("Test", "lower-case"),
        ("--primary data_hall", "tidemark-data_hall"),
        ("--secondary witness", "third site"),
        ("--host all.example", "one pod's Service"),
        ("--nodes 1 --host a.example,localhost", "localhost"),
        (
            "--nodes 1 --host node-1.tidemark-east.svc.cluster.local,b.example",
            "write node-1.tidemark-east.svc",
        ),
        ("--port 443", "from 1024"),
        (
            "--nodes 1 --host a.example,b.example --witness manual",
            "--witness-address",
        ),
    ] {
        expect(folder.path(), &format!("{INIT} {flags}"), USAGE, cause);
        assert!(!folder.path().join("cluster").exists(), "{flags}");
    }
}
