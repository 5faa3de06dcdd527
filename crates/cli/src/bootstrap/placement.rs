//! The settings that differ between a process on a machine and one in a pod of the Helm chart.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use server::config::address::HostPort;

/// Where a node, the witness or the portal runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Machine,
    /// The configuration's folder is a read-only Secret, and the name belongs to a Service.
    Pod,
    /// A pod of a restored cluster. Its first state is too large for a Secret, so that file and
    /// `founding.json`, which must be beside it, are on the volume.
    RestoredPod,
}

impl Placement {
    pub(crate) fn new(plan: &super::Plan, is_restored: bool) -> Self {
        match plan.kubernetes {
            None => Self::Machine,
            Some(_) if is_restored => Self::RestoredPod,
            Some(_) => Self::Pod,
        }
    }

    /// The placement of the nodes in the cluster folder `dir`, given the folder of one of them.
    pub(crate) fn from_folder(dir: &Path, node: &Path) -> Self {
        if !dir.join(super::kubernetes::FOLDER).is_dir() {
            Self::Machine
        } else if node.join(consensus::storage::base::FILE).exists() {
            Self::RestoredPod
        } else {
            Self::Pod
        }
    }

    pub(super) fn data(self) -> &'static str {
        match self {
            Self::Machine => "data",
            Self::Pod | Self::RestoredPod => "/var/lib/tidemark/data",
        }
    }

    pub(super) fn founding(self) -> &'static str {
        match self {
            Self::Machine | Self::Pod => "founding.json",
            Self::RestoredPod => "/var/lib/tidemark/founding.json",
        }
    }

    /// The address to bind, for a listener that others reach at `address`.
    pub(super) fn bind(self, address: &HostPort) -> HostPort {
        match self {
            Self::Machine => address.clone(),
            Self::Pod | Self::RestoredPod => {
                SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())).into()
            }
        }
    }
}
