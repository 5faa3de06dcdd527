//! Released JSON keys, exit codes and metrics: the commands that were recorded with a release run
//! again, with the current binary and a new cluster.

use std::path::Path;

use super::releases;
use super::runner::Runner;
use crate::cluster::TIDEMARK;

#[test]
fn released_commands_keep_their_exit_codes_json_keys_and_metrics() {
    for release in releases() {
        let mut runner = Runner::new(Path::new(TIDEMARK), &release.join("inputs"));
        runner.run(&release.join("commands.txt"));
    }
}
