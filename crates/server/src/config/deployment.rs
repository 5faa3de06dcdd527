//! Extracts the node settings that a backup records from the node's configuration.

use credential::backup::Deployment;
use domain::NodeId;
use input::file::InputFile;

use crate::config::Config;
use crate::config::peer_name;

/// Returns the node's settings. The server name is absent if the certificate cannot be read.
#[must_use]
pub fn from_config(config: &Config) -> Deployment {
    let pem = InputFile::Pem.read_text(&config.certificate);
    let peer_name = peer_name(NodeId(config.node));
    Deployment {
        server_name: pem
            .ok()
            .and_then(|pem| Deployment::server_name_in(&pem, &peer_name)),
        health: config.listen.health.is_some(),
        metrics: config.listen.metrics.is_some(),
    }
}
