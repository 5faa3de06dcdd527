//! Checks released JSON keys, exit codes, metrics and portal routes. The steps recorded with each
//! release run again with the current binary on a new cluster.

use std::path::Path;

use super::runner::Runner;
use super::{older_clients, releases, releases_with, serde_names};
use crate::cluster::TIDEMARK;

#[test]
fn released_commands_keep_their_exit_codes_json_keys_and_metrics() {
    for release in releases() {
        let mut runner = Runner::new(Path::new(TIDEMARK), &release.join("inputs"));
        runner.run(&release.join("commands.txt"));
        // The scenario uses only the release's features, so its records may add only facts.
        if release.join(serde_names::FILE).exists() {
            for file in ["main.audit", "branch.audit", "reads.audit"] {
                older_clients::assert_readable(&runner.folder().join(file), &release);
            }
        }
    }
}

#[test]
fn released_portal_keeps_its_config_routes_and_forward_auth_headers() {
    for release in releases_with("portal.txt") {
        let mut runner = Runner::new(Path::new(TIDEMARK), &release.join("inputs"));
        runner.run(&release.join("portal.txt"));
    }
}
