//! The node settings that a backup records beside the state, so that a restore can keep them.

use serde::{Deserialize, Serialize};
use x509_parser::extensions::GeneralName;

use crate::pki::certificate;

/// The network settings of the node that took a backup. A restore uses them, so that clients, load
/// balancers and monitoring can connect as before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Deployment {
    /// The cluster's DNS name for clients, if the node's certificate has one.
    pub server_name: Option<String>,
    /// Whether the node had a health listener.
    pub health: bool,
    /// Whether the node had a metrics listener.
    pub metrics: bool,
}

impl Deployment {
    /// Finds the cluster's DNS name for clients in a node's certificate: the first name that is
    /// neither a wildcard nor `peer_name`, which only other nodes use.
    #[must_use]
    pub fn server_name_in(certificate_pem: &str, peer_name: &str) -> Option<String> {
        let chain = certificate::from_pem(certificate_pem).ok()?;
        let leaf = certificate::parse(chain.first()?).ok()?;
        let names = leaf.subject_alternative_name().ok()??;
        names.value.general_names.iter().find_map(|name| {
            let GeneralName::DNSName(name) = name else {
                return None;
            };
            (*name != peer_name && !name.contains('*')).then(|| (*name).to_owned())
        })
    }
}
