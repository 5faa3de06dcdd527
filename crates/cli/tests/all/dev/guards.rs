//! `dev` refuses other sites, other people's folders, and ports that are taken.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use super::harness::{Dev, http, text};
use crate::cluster::{Cluster, code_and_text, tidemark};
use crate::exit::PRE_CHECK;

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read(path).unwrap_or_default());
    }
    found
}

fn expect_refusal(folder: &Path, port: &str, words: &str) {
    let folder = folder.to_str().unwrap();
    let (code, text) = code_and_text(&tidemark(&["dev", "--port", port, "--data-dir", folder]));
    assert_eq!(code, PRE_CHECK, "{text}");
    assert!(text.contains(words), "{text}");
}

#[test]
fn a_real_clusters_folder_is_refused_and_left_untouched() {
    let cluster = Cluster::initialise();
    let before = contents(cluster.parent());
    expect_refusal(&cluster.path(""), "0", "holds a cluster");
    expect_refusal(&cluster.path("nodes/1"), "0", "holds a cluster");
    expect_refusal(cluster.parent(), "0", "holds cluster, which");
    assert!(contents(cluster.parent()) == before);

    // The marker of another run does not make it a throwaway one.
    fs::write(cluster.path("tidemark-dev"), "").unwrap();
    expect_refusal(&cluster.path(""), "0", "holds a cluster");
    fs::remove_file(cluster.path("tidemark-dev")).unwrap();
    assert!(contents(cluster.parent()) == before);
}

#[test]
fn a_port_in_use_is_named_before_any_file_is_written() {
    let (folder, taken) = (tempfile::tempdir(), TcpListener::bind("127.0.0.1:0"));
    let (folder, taken) = (folder.unwrap(), taken.unwrap());
    let address = taken.local_addr().unwrap();
    let words = format!("cannot listen on {address}");
    expect_refusal(folder.path(), &address.port().to_string(), &words);
    assert!(contents(folder.path()).is_empty());
}

#[test]
fn its_own_folder_is_reused_by_one_run_at_a_time_and_only_its_token_opens_the_controls() {
    let folder = tempfile::tempdir().unwrap();
    let (data, flags) = (folder.path().join("data"), ["--data-dir", "data"]);
    let first = Dev::start(folder.path(), &flags);
    let ca = text(&first.document["ca"]).to_owned();
    let first_ca = fs::read_to_string(&ca).unwrap();
    expect_refusal(&data, "0", "another tidemark dev");

    for headers in [
        &["Host: rebound.example"][..],
        &["Host: localhost", "Origin: https://site.example"],
        &["Host: localhost", "Origin: null"],
        &["Host: localhost", "Sec-Fetch-Site: same-site"],
        &[],
    ] {
        for request in ["GET /", "POST /centres/west/lose"] {
            let (status, body) = http(first.controls_port(), request, headers, "");
            assert_eq!(status, 403, "{headers:?}: {body}");
        }
    }
    assert_eq!(
        first.expect("GET /state", 200)["lost"],
        serde_json::json!([])
    );
    assert!(data.join("dev.json").exists());
    first.terminate();
    assert!(!data.join("dev.json").exists());

    fs::write(data.join("notes.txt"), "mine").unwrap();
    let before = contents(&data);
    expect_refusal(&data, "0", "holds notes.txt");
    assert!(contents(&data) == before);
    fs::remove_file(data.join("notes.txt")).unwrap();

    let second = Dev::start_with_token(folder.path(), &flags, "sixteen-letters-or-more");
    assert_eq!(second.document["ca"], ca);
    assert_ne!(fs::read_to_string(&ca).unwrap(), first_ca);
    second.expect("GET /", 401);
    second.expect("GET /files/front-end.key", 401);
    let headers = [
        "Host: tidemark",
        "Authorization: Bearer sixteen-letters-or-more",
    ];
    let downloaded = http(second.controls_port(), "GET /files/ca.pem", &headers, "");
    assert_eq!(downloaded, (200, fs::read_to_string(&ca).unwrap()));
}
