//! Tests `drill start` against processes of the built binary.

mod always_open;
mod checks;
mod proofs;
mod real_clock;
pub(crate) mod shadow;

use std::process::Command;

use serde_json::Value;

use crate::cluster::{Cluster, TIDEMARK};
use crate::exit::DONE;

/// Builds a `drill start` command that runs as the script `saturday`, in the cluster's folder.
fn start(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = Command::new(TIDEMARK);
    command.args(["drill", "start", "--poll", "200ms", "--settle", "50s"]);
    command.args(arguments).current_dir(cluster.path(""));
    let profile = cluster.path("scripts/saturday.profile.toml");
    command.env("TIDEMARK_PROFILE", profile);
    command
}

fn enable_canaries(cluster: &Cluster) {
    for who in ["alice", "bob"] {
        let enable = ["canary", "enable", "--reason", "drills", "--as", who];
        cluster.expect(&enable, DONE, &[]);
    }
}

/// The `report.json` in a work folder.
fn report(folder: &std::path::Path) -> Value {
    let text = std::fs::read_to_string(folder.join("evidence/report.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// The ids of a report's claims with this result.
fn claims<'r>(report: &'r Value, result: &str) -> Vec<&'r str> {
    let all = report["claims"].as_array().unwrap().iter();
    let matching = all.filter(|claim| claim["result"] == result);
    matching
        .map(|claim| claim["id"].as_str().unwrap())
        .collect()
}
