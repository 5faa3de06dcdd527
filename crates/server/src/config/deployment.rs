//! Extracts the settings that leave a node: those in a backup, and those that operators can read.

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

/// Returns a valid `node.toml` without the places where a secret could have been written: its
/// comments, and the user and query of each URL.
pub(super) fn published(text: &str) -> String {
    let mut table: toml::Table = text.parse().unwrap_or_default();
    table.iter_mut().for_each(|(_, value)| redact(value));
    table.to_string()
}

fn redact(value: &mut toml::Value) {
    use toml::Value;
    match value {
        Value::Table(table) => table.iter_mut().for_each(|(_, value)| redact(value)),
        Value::Array(values) => values.iter_mut().for_each(redact),
        Value::String(text) => {
            if let Some((scheme, rest)) = text.split_once("://") {
                let end = rest.find('?').unwrap_or(rest.len());
                let start = rest.rfind('@').map_or(0, |at| at + 1);
                *text = format!("{scheme}://{}", rest.get(start..end).unwrap_or_default());
            }
        }
        Value::Integer(_) | Value::Float(_) | Value::Boolean(_) | Value::Datetime(_) => {}
    }
}
