//! Connecting to the cluster that a profile from `tidemark init` describes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use client::{Endpoint, Pool, Tls};
use reachability::{ClusterIdentity, Prober, PublicAddresses};
use serde::Deserialize;

use super::input::{self, ConfigError};
use crate::cluster::Cluster;

/// The part of a profile that the portal reads. Operators' keys are never opened.
#[derive(Deserialize)]
struct Profile {
    #[serde(default)]
    cluster: String,
    server_name: String,
    ca: PathBuf,
    #[serde(default)]
    front_ends: BTreeMap<String, Identity>,
    #[serde(default)]
    back_ends: BTreeMap<String, Identity>,
    #[serde(default)]
    scripts: BTreeMap<String, Identity>,
    #[serde(default)]
    public: PublicAddresses,
    #[serde(default)]
    node: Vec<Node>,
}

#[derive(Deserialize)]
struct Identity {
    cert: PathBuf,
    key: PathBuf,
}

#[derive(Deserialize)]
struct Node {
    id: u64,
    centre: String,
    front: String,
    back: String,
    #[serde(default)]
    operator: String,
}

/// Prepares connections to every node in a profile. An identity's name may be left out if the
/// profile has only one of that kind. Needs a Tokio runtime.
///
/// # Errors
/// If the profile or one of its files is invalid, or an identity is missing or ambiguous.
pub fn connect(
    path: &Path,
    front_end: Option<&str>,
    back_end: Option<&str>,
) -> Result<Cluster, ConfigError> {
    let profile = Profile::read("profile", path)?;
    let front = select("front_end", &profile.front_ends, front_end)?;
    let back = select("back_end", &profile.back_ends, back_end)?;
    Ok(Cluster::new(
        &Pool::new(profile.endpoints(path, "front_end", front, |node| &node.front)?),
        &Pool::new(profile.endpoints(path, "back_end", back, |node| &node.back)?),
    ))
}

/// Prepares connections to every node's operator listener. A script without a grant can only read.
pub(super) fn connect_as_script(
    path: &Path,
    script: Option<&str>,
) -> Result<Vec<Endpoint>, ConfigError> {
    let profile = Profile::read("status.profile", path)?;
    let script = select("status.script", &profile.scripts, script)?;
    profile.endpoints(path, "status.script", script, |node| &node.operator)
}

/// The certificate files with which the portal connects.
pub(super) struct CertificateFiles {
    pub(super) ca: PathBuf,
    pub(super) front_end: PathBuf,
    pub(super) back_end: PathBuf,
}

pub(super) fn certificate_files(
    path: &Path,
    front_end: Option<&str>,
    back_end: Option<&str>,
) -> Result<CertificateFiles, ConfigError> {
    let profile = Profile::read("profile", path)?;
    let folder = path.parent().unwrap_or(Path::new(""));
    Ok(CertificateFiles {
        ca: folder.join(&profile.ca),
        front_end: folder.join(&select("front_end", &profile.front_ends, front_end)?.cert),
        back_end: folder.join(&select("back_end", &profile.back_ends, back_end)?.cert),
    })
}

pub(super) fn script_certificate(
    path: &Path,
    script: Option<&str>,
) -> Result<PathBuf, ConfigError> {
    let profile = Profile::read("status.profile", path)?;
    let folder = path.parent().unwrap_or(Path::new(""));
    Ok(folder.join(&select("status.script", &profile.scripts, script)?.cert))
}

/// Prepares the probes of the profile's public addresses.
pub(super) fn prober(setting: &'static str, path: &Path) -> Result<Prober, ConfigError> {
    let profile = Profile::read(setting, path)?;
    let folder = path.parent().unwrap_or(Path::new(""));
    let read = |file: &PathBuf| input::read_pem(setting, &folder.join(file));
    if profile.cluster.is_empty() && profile.public.balancers.is_some() {
        let problem = "public.balancers needs `cluster`, the cluster's UUID";
        return Err(ConfigError::in_file(setting, path, problem));
    }
    let cluster = ClusterIdentity {
        id: &profile.cluster,
        server_name: &profile.server_name,
        ca: &read(&profile.ca)?,
    };
    let portal_ca = profile.public.ca.as_ref().map(read).transpose()?;
    let portal_ca = portal_ca.as_deref().map(String::as_str);
    Prober::new(&profile.public, cluster, portal_ca)
        .map_err(|error| ConfigError::in_file(setting, path, error))
}

impl Profile {
    fn read(setting: &'static str, path: &Path) -> Result<Self, ConfigError> {
        let profile: Self = input::read_toml(setting, path)?;
        if profile.node.is_empty() {
            return Err(ConfigError::in_file(setting, path, "no [[node]] entry"));
        }
        Ok(profile)
    }

    fn endpoints(
        &self,
        path: &Path,
        setting: &'static str,
        identity: &Identity,
        address: fn(&Node) -> &str,
    ) -> Result<Vec<Endpoint>, ConfigError> {
        let folder = path.parent().unwrap_or(Path::new(""));
        let ca = input::read_pem("profile", &folder.join(&self.ca))?;
        let cert = input::read_pem(setting, &folder.join(&identity.cert))?;
        let key = input::read_pem(setting, &folder.join(&identity.key))?;
        let tls = Tls::from_pem(&ca, &cert, &key, &self.server_name);
        let nodes = self.node.iter();
        let endpoints = nodes.map(|node| tls.endpoint(node.id, &node.centre, address(node)));
        let endpoints = endpoints.collect::<Result<Vec<_>, _>>();
        endpoints.map_err(|error| ConfigError::in_file(setting, path, error))
    }
}

fn select<'a>(
    setting: &'static str,
    identities: &'a BTreeMap<String, Identity>,
    name: Option<&str>,
) -> Result<&'a Identity, ConfigError> {
    let found = match name {
        Some(name) => identities.get(name),
        None => identities.values().next().filter(|_| identities.len() == 1),
    };
    found.ok_or_else(|| {
        let names: Vec<&str> = identities.keys().map(String::as_str).collect();
        let problem = if names.is_empty() {
            let table = setting.trim_start_matches("status.");
            format!("the profile has none. Add [{table}s.NAME] with cert and key to it")
        } else {
            format!("must be one of the profile's: {}", names.join(", "))
        };
        ConfigError::new(setting, problem)
    })
}
