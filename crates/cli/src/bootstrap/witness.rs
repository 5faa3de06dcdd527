//! Creates a witness's folder, and a new cluster's standing order.

use std::path::{Path, PathBuf};

use credential::SystemEntropy;
use credential::pki::certificate::Holder;
use credential::pki::witness::WitnessIdentity;
use domain::access::approval::{ApprovalMap, TTL_MS_MAX};
use domain::topology::cluster::Founding;
use domain::topology::witness::{Appointment, Settings, WitnessMode};
use domain::{ClusterId, UnixMs};
use input::file::InputFile;
use server::config::address::HostPort;

use super::certificates::{CaRole, Issued, unusable};
use super::create;
use super::placement::Placement;
use crate::args::read_input;
use crate::exit::Failure;

/// The name of the witness's folder in a cluster folder.
pub(crate) const FOLDER: &str = "witness";

/// The witness of a new cluster.
#[derive(Debug, Clone)]
pub struct PlannedWitness {
    /// Who promotes.
    pub mode: WitnessMode,
    /// Its listener. If the nodes have health listeners, it has one on the next port.
    pub address: HostPort,
}

/// A witness with a new key, before its folder is written.
pub(crate) struct NewWitness {
    pub(crate) settings: Settings,
    identity: WitnessIdentity,
    peer: HostPort,
    health: Option<HostPort>,
}

impl NewWitness {
    pub(crate) fn generate(planned: &PlannedWitness, has_health: bool) -> Result<Self, Failure> {
        let identity = WitnessIdentity::generate(&SystemEntropy::new())
            .map_err(|error| Failure::internal(format!("cannot generate a key: {error}")))?;
        let address = &planned.address;
        let health = match (has_health, address.port().checked_add(1)) {
            (false, _) => None,
            (true, Some(port)) => Some(address.host().with_port(port)),
            (true, None) => {
                return Err(Failure::usage(
                    "the witness's health port would exceed 65535: choose a lower port",
                ));
            }
        };
        let settings = Settings {
            key: identity.key(),
            address: address.to_string(),
            mode: planned.mode,
            unattended: planned.mode == WitnessMode::Automatic,
            protects_drills: planned.mode == WitnessMode::Automatic,
        };
        Ok(Self {
            settings,
            identity,
            peer: address.clone(),
            health,
        })
    }

    /// Returns its entry for `founding.json`. In automatic mode, every operator whose private key
    /// and certificate are at hand signs the standing order.
    pub(super) fn appoint(
        &self,
        cluster: ClusterId,
        callers: &[(Holder, Issued)],
        now: UnixMs,
    ) -> Result<Appointment, Failure> {
        let settings = self.settings.clone();
        let act = settings.act();
        let mut by = ApprovalMap::new();
        for (holder, issued) in callers {
            if settings.mode == WitnessMode::Automatic
                && let Holder::Operator(id) = holder
                && let Some((key, certificate)) = issued.key_and_certificate()
            {
                // The first epoch, before any log entry. The expiry does not end a standing order.
                let statement = act.statement((cluster, 1), 0, now.plus(TTL_MS_MAX));
                let approval = credential::approval::sign(key, certificate, statement);
                let approval = approval.map_err(|error| Failure::internal(error.to_string()))?;
                by.insert(id.clone(), approval);
            }
        }
        Ok(Appointment { settings, by })
    }

    /// Writes the folder. `anchors` is the PEM text of the nodes' CAs. The witness's own key is the
    /// folder's only secret.
    pub(crate) fn write(
        &self,
        folder: &Path,
        cluster: ClusterId,
        anchors: &str,
        placement: Placement,
    ) -> Result<(), Failure> {
        let (key, data) = (&self.settings.key, placement.data());
        let address = placement.bind(&self.peer);
        let health = self.health.as_ref().map_or_else(String::new, |address| {
            let address = placement.bind(address);
            format!("# Plain HTTP, for monitoring only: GET /readyz.\nhealth = \"{address}\"\n")
        });
        let config = format!(
            "# Witness {key}.\n\
             # Paths are relative to this file.\n\
             cluster = \"{cluster}\"\n\
             # Never restore this folder from a backup or a snapshot: replace the witness instead.\n\
             data = \"{data}\"\n\
             private_key = \"witness.key\"\n\n\
             [listen]\n\
             # Behind NAT, write this machine's own address, or 0.0.0.0.\n\
             peer = \"{address}\"\n\
             {health}\n\
             # The certificate authorities of the nodes.\n\
             [anchors]\n\
             peer = \"anchors/peer.pem\"\n"
        );
        create(&folder.join("witness.key"), &self.identity.to_pem(), 0o600)?;
        create(&CaRole::Peer.anchor_file(folder), anchors, 0o644)?;
        create(&config_path(folder), &config, 0o644)
    }
}

/// Returns the configuration file in a witness's folder.
pub(crate) fn config_path(folder: &Path) -> PathBuf {
    folder.join("witness.toml")
}

/// Reads a `founding.json`.
pub(crate) fn read_founding(path: &Path) -> Result<Founding, Failure> {
    serde_json::from_str(&read_input(InputFile::Founding, path)?).map_err(|error| {
        unusable(path, format!("it is not a valid founding file: {error}"))
            .next("use the founding.json from a node's folder")
    })
}
