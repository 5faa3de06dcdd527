//! Parses and validates `witness.toml`. Its keys are named like those of `node.toml`.

use std::path::{Path, PathBuf};

use domain::ClusterId;
use input::file::InputFile;
use serde::Deserialize;

use super::Error;
use super::address::HostPort;

/// A witness's validated configuration. Relative paths are resolved against the file's folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WitnessConfig {
    /// The only cluster whose nodes may call.
    pub cluster: ClusterId,
    /// The data folder. Only one process can use it at a time.
    pub data: PathBuf,
    /// The witness's Ed25519 key (PEM).
    pub private_key: PathBuf,
    /// The listeners' addresses.
    pub listen: Listen,
    /// The file of CAs that are trusted to issue nodes' certificates.
    pub peer_anchors: PathBuf,
}

/// The addresses to bind. Port 0 takes any free port, and a name is resolved at start.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// The listener for the nodes.
    pub peer: HostPort,
    /// The optional health probe listener, in plain HTTP.
    pub health: Option<HostPort>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Anchors {
    peer: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    cluster: String,
    data: PathBuf,
    private_key: PathBuf,
    listen: Listen,
    anchors: Anchors,
}

impl WitnessConfig {
    /// Reads a configuration file.
    ///
    /// # Errors
    /// [`Error`], which names the file and the fault.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let text = InputFile::WitnessConfig.read_text(path);
        let text = text.map_err(|source| Error::Read {
            path: path.to_owned(),
            source,
        })?;
        let file: File = input::file::parse_toml(&text).map_err(|source| Error::Form {
            path: path.to_owned(),
            source: Box::new(source),
        })?;
        let cluster = file.cluster.parse().map_err(|_| Error::Value {
            path: path.to_owned(),
            what: "cluster is not a UUID; copy it from an operator's profile".to_owned(),
        })?;
        let base = path.parent().unwrap_or_else(|| Path::new(""));
        Ok(Self {
            cluster,
            data: base.join(file.data),
            private_key: base.join(file.private_key),
            listen: file.listen,
            peer_anchors: base.join(file.anchors.peer),
        })
    }
}
