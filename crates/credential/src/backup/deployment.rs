//! The node settings that a backup records beside the state, so that a restore can keep them.

use serde::{Deserialize, Serialize};
use x509_parser::extensions::GeneralName;

use crate::pki::certificate;

/// How clients, load balancers and monitoring reached the node that took a backup.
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
    /// The first DNS name of a node's certificate that is neither its peer name nor a wildcard.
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
