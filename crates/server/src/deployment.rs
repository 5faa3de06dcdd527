//! Reads the settings that a backup records from a node's configuration.

use std::fs::File;
use std::io::{self, Read as _};

use credential::backup::Deployment;
use domain::NodeId;

use crate::config::Config;
use crate::node::peer_name;

/// Only the first certificate of the chain is needed.
const PEM_BYTES_MAX: u64 = 1024 * 1024;

/// The node's settings. The server name is absent if its certificate cannot be read.
#[must_use]
pub fn from_config(config: &Config) -> Deployment {
    let file = File::open(&config.certificate);
    let pem = file.and_then(|file| io::read_to_string(file.take(PEM_BYTES_MAX)));
    let peer_name = peer_name(NodeId(config.node));
    Deployment {
        server_name: pem
            .ok()
            .and_then(|pem| Deployment::server_name_in(&pem, &peer_name)),
        health: config.listen.health.is_some(),
        metrics: config.listen.metrics.is_some(),
    }
}
