//! `node prepare`: creates a new node's configuration directory, offline. `node add` then registers
//! the node.

use std::fs;
use std::path::Path;

use credential::keys::wrapped::is_wrapped;
use domain::NodeId;
use domain::primitives::id::NODE_SLOTS;
use input::file::InputFile;
use server::config::address::{Host, HostPort};

use super::args::Prepare;
use crate::args::read_input;
use crate::bootstrap::certificates::{Issued, not_made, read_folder_profile, valid_for};
use crate::bootstrap::node_config::SharedSettings;
use crate::bootstrap::placement::Placement;
use crate::bootstrap::{PlannedNode, create, kubernetes};
use crate::commands::setup::certificate;
use crate::commands::setup::init::now;
use crate::exit::{Failure, file_failure};
use crate::render::Output;

/// Files that all nodes share, apart from the key file.
const SAME: [&str; 6] = [
    "founding.json",
    "anchors/front.pem",
    "anchors/back.pem",
    "anchors/operator.pem",
    "anchors/peer.pem",
    "anchors/cards.pem",
];

fn read(path: &Path) -> Result<zeroize::Zeroizing<String>, Failure> {
    let kind = match path.extension().and_then(|extension| extension.to_str()) {
        Some("json") => InputFile::Founding,
        Some("toml") => InputFile::Keys,
        Some(_) | None => InputFile::Pem,
    };
    read_input(kind, path).map(zeroize::Zeroizing::new)
}

/// The four listeners, one port after the other.
fn listen(host: &Host, first: u16) -> Result<[HostPort; 4], Failure> {
    let port = |offset: u16| {
        let port = first.checked_add(offset);
        let port = port.ok_or_else(|| {
            Failure::usage("the node's ports would exceed 65535; choose a lower --port")
        })?;
        Ok::<_, Failure>(host.with_port(port))
    };
    Ok([port(0)?, port(1)?, port(2)?, port(3)?])
}

/// Writes the folder.
///
/// # Errors
/// The failure, with its exit code.
pub(super) fn run(flags: &Prepare, output: Output) -> Result<(), Failure> {
    if !(1..NODE_SLOTS).contains(&flags.node) {
        let last = NODE_SLOTS - 1;
        return Err(Failure::usage(format!("--node must be from 1 to {last}")));
    }
    let profile = read_folder_profile(&flags.dir)?;
    let folder = flags.dir.join(format!("nodes/{}", flags.node));
    if folder.exists() {
        return Err(
            Failure::pre_check(format!("{} already exists", folder.display()))
                .next("choose an unused --node; tidemark node list shows the used numbers"),
        );
    }
    let like = profile.nodes().first();
    let like = like.ok_or_else(|| {
        Failure::pre_check(
            "profile.toml lists no nodes; set --dir to the directory that tidemark init created",
        )
    })?;
    let like = flags.dir.join(format!("nodes/{}", like.id));
    let authority = certificate::node_ca(&flags.dir, flags.csr)?;
    let validity = valid_for(flags.days, now()?);
    // The new node gets the plain HTTP listeners that the others have, at the same offsets.
    let others = server::Config::read(&like.join("node.toml"));
    if let Err(error) = &others {
        output.note(&format!(
            "warning: {error}\n  next: compare the new node.toml with another node's; it may lack \
             listen.health, listen.metrics, card_identity and authenticator_issuer"
        ));
    }
    let others = others.as_ref().ok().map(|config| &config.listen);
    let like_others = |other: Option<&HostPort>, offset: u16| {
        let port = other.and(flags.port.checked_add(offset))?;
        Some(flags.host.with_port(port))
    };
    let node = PlannedNode {
        id: NodeId(flags.node),
        centre: flags.centre.clone(),
        listen: listen(&flags.host, flags.port)?,
        health: like_others(others.and_then(|listen| listen.health.as_ref()), 4),
        metrics: like_others(others.and_then(|listen| listen.metrics.as_ref()), 5),
    };
    let server_name = &profile.file().server_name;
    let issued = authority.issue_node(profile.cluster(), &node, server_name, validity);
    let issued = issued.map_err(not_made)?;
    let file_of = |id: u64, name: &str| flags.dir.join(format!("nodes/{id}/{name}"));
    // If any node's key file is wrapped, a plain one is a leftover, and must not be copied.
    let others = profile.nodes().iter();
    let mut copies = others.filter_map(|other| read(&file_of(other.id, "keys.toml")).ok());
    let keys = copies.find(|text| is_wrapped(text));
    let keys = keys.map_or_else(|| read(&like.join("keys.toml")), Ok)?;
    let neighbours = profile.nodes().iter().filter(|it| it.centre == node.centre);
    let mut configs = neighbours.map(|other| file_of(other.id, "node.toml"));
    let unwrap_with = configs.find_map(|path| key_source(&path));
    let advice = match (is_wrapped(&keys), &unwrap_with) {
        (true, Some(_)) => Some(
            "unwrap_with is copied from another node of the centre; install the files that it \
             names on the new machine",
        ),
        (true, None) => Some(
            "warning: the key file is wrapped; set unwrap_with in the new node.toml before you \
             start the node",
        ),
        (false, _) => None,
    };
    let other = InputFile::NodeConfig.read_text(&like.join("node.toml"));
    let other = other.unwrap_or_default();
    let shared = SharedSettings::inherit(&flags.dir, &other, &node)?;
    let placement = Placement::from_folder(&flags.dir, &like);
    let config = shared.configuration(&node, unwrap_with, placement);
    let mut written = fill(&folder, &like, &keys, &config, &issued);
    if placement != Placement::Machine {
        let others = profile.nodes().iter();
        let others = others.filter_map(|other| other.front.parse::<HostPort>().ok());
        let hosts = others.map(|address| address.host()).collect();
        written = written.and_then(|()| kubernetes::append_node(&flags.dir, &node, hosts));
    }
    if written.is_err() {
        // A partial directory contains a private key, and would block the next attempt.
        let _gone = fs::remove_dir_all(&folder);
    }
    written?;
    if let Some(advice) = advice {
        output.note(advice);
    }
    if let Some(missing) = missing_settings(&config, &other) {
        output.note(&format!(
            "warning: the new node.toml lacks {missing}, which {} has\n  next: copy what this \
             node needs before you start it",
            like.join("node.toml").display()
        ));
    }
    let document = serde_json::json!({
        "node": flags.node, "folder": folder, "peer_address": node.listen[3].to_string(),
    });
    output.data(&document, || next_steps(flags, &node, &folder, placement))
}

/// The top-level keys and tables that only the other node's configuration has.
fn missing_settings(own: &str, other: &str) -> Option<String> {
    let (own, mut other): (toml::Table, toml::Table) = (own.parse().ok()?, other.parse().ok()?);
    // A missing key source has its own advice.
    other.retain(|key, _| key != "unwrap_with" && !own.contains_key(key));
    let keys = Vec::from_iter(other.keys().map(String::as_str));
    (!keys.is_empty()).then(|| keys.join(", "))
}

fn next_steps(flags: &Prepare, node: &PlannedNode, folder: &Path, placement: Placement) -> String {
    let (folder, centre) = (folder.display(), &flags.centre);
    let sign = match flags.csr {
        true => {
            "have your CA sign node.csr, and save the certificate as node.pem, followed by any \
                 intermediate certificates. Then "
        }
        false => "",
    };
    let start = if placement == Placement::Machine {
        format!(
            "copy the directory to the machine, and start the node: tidemark serve --config \
             {folder}/node.toml"
        )
    } else {
        let command = kubernetes::install_command(&flags.dir, centre.as_str());
        format!("start its pod: {command}")
    };
    format!(
        "{folder}\n\
                 next:\n\
                 1. {sign}{start}\n\
                 2. register it (two operators): tidemark node add {} --centre {centre} \
                 --address {} --reason TEXT\n\
                 3. add the node to profile.toml",
        flags.node, node.listen[3],
    )
}

/// Writes the node's own files, and copies the shared ones from another node.
fn fill(
    folder: &Path,
    like: &Path,
    keys: &str,
    config: &str,
    issued: &Issued,
) -> Result<(), Failure> {
    create(&folder.join("keys.toml"), keys, 0o600)?;
    for name in SAME {
        create(&folder.join(name), &read(&like.join(name))?, 0o644)?;
    }
    // A restored cluster's nodes also need its first state.
    let base = like.join(consensus::storage::base::FILE);
    if base.exists() {
        let copy = folder.join(consensus::storage::base::FILE);
        fs::copy(&base, &copy).map_err(|error| file_failure("write", &copy, &error))?;
    }
    issued.create(&folder.join("node.pem"))?;
    create(&folder.join("node.toml"), config, 0o644)
}

/// The `unwrap_with` of a node's configuration, as written.
fn key_source(config: &Path) -> Option<String> {
    let settings: toml::Table = InputFile::NodeConfig.read_text(config).ok()?.parse().ok()?;
    settings.get("unwrap_with")?.as_str().map(str::to_owned)
}
