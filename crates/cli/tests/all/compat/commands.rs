//! Checks the last release's JSON keys, exit codes, metrics and portal routes. Its recorded steps run
//! again with the current binary on a new cluster.

use std::path::Path;

use super::runner::Runner;
use super::{last_release, previous_client};
use crate::cluster::TIDEMARK;

#[test]
fn released_commands_keep_their_exit_codes_json_keys_and_metrics() {
    let release = last_release();
    let mut runner = Runner::new(Path::new(TIDEMARK), &release.join("inputs"));
    runner.run(&release.join("commands.txt"));
    // The scenario uses only the release's features, so its verifier must know every record.
    for file in ["main.audit", "branch.audit", "reads.audit"] {
        previous_client::assert_readable(&runner.folder().join(file), &release);
    }
}

#[test]
fn released_portal_keeps_its_config_routes_and_forward_auth_headers() {
    let release = last_release();
    Runner::new(Path::new(TIDEMARK), &release.join("inputs")).run(&release.join("portal.txt"));
}
