//! Writes a node's `node.toml`: its own settings, and those that all nodes share.

use std::path::Path;

use input::file::InputFile;
use server::config::Error;

use super::certificates::unusable;
use super::placement::Placement;
use super::{PlannedNode, create};
use crate::args::read_input;
use crate::exit::Failure;

/// The copy of the shared settings in a cluster folder, for nodes that are added later.
const FILE: &str = "node-settings.toml";

/// Settings for every node's `node.toml`.
#[derive(Default)]
pub(crate) struct SharedSettings(toml::Table);

impl SharedSettings {
    /// Reads a file of settings, and validates it as part of this node's configuration.
    pub(crate) fn read(path: &Path, node: &PlannedNode) -> Result<Self, Failure> {
        let text = read_input(InputFile::NodeConfig, path)?;
        let invalid = |problem: String| {
            unusable(path, problem)
                .next("correct the file; docs/operate/configuration.md lists the keys")
        };
        // No error quotes a line, in which somebody may have written a password.
        let settings = Self(text.parse().map_err(|error: toml::de::Error| {
            invalid(format!(
                "line {}: {}",
                line_index(&text, &error) + 1,
                typed_text::lookalike(&text, error.span())
                    .as_deref()
                    .unwrap_or(error.message())
            ))
        })?);
        if settings.0.is_empty() {
            return Err(invalid("it has no settings".to_owned()));
        }
        let own: toml::Table = own_settings(node, Some(String::new()), Placement::Machine)
            .parse()
            .unwrap_or_default();
        if let Some(key) = settings.0.keys().find(|key| own.contains_key(*key)) {
            let problem = format!("`{key}` is written for each node, and cannot be shared");
            return Err(unusable(path, problem).next("remove it from the file"));
        }
        let whole = settings.configuration(node, None, Placement::Machine);
        match server::Config::parse(&whole, path) {
            Ok(_) => Ok(settings),
            Err(Error::Form { source, .. }) => {
                let line = whole.lines().nth(line_index(&whole, &source));
                let key = line
                    .and_then(|line| line.split(" =").next())
                    .unwrap_or_default();
                Err(invalid(format!("{key}: {}", source.message())))
            }
            Err(Error::Value { what, .. }) => Err(invalid(what)),
            Err(error @ Error::Read { .. }) => Err(invalid(error.to_string())),
        }
    }

    /// The settings for a node that is added to a cluster folder: the saved ones, and those of
    /// another node's configuration that must be equal on all nodes.
    pub(crate) fn inherit(folder: &Path, other: &str, node: &PlannedNode) -> Result<Self, Failure> {
        let path = folder.join(FILE);
        let saved = path.exists().then(|| Self::read(&path, node));
        let mut settings = saved.transpose()?.unwrap_or_default();
        let mut equal: toml::Table = other.parse().unwrap_or_default();
        equal.retain(|key, _| ["authenticator_issuer", "card_identity"].contains(&key));
        settings.0.extend(equal);
        Ok(settings)
    }

    pub(super) fn save(&self, folder: &Path) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let text = format!(
            "# `tidemark node prepare` gives a new node these settings.\n{}",
            self.0
        );
        create(&folder.join(FILE), &text, 0o644)
    }

    /// Returns the text of a node's `node.toml`.
    pub(crate) fn configuration(
        &self,
        node: &PlannedNode,
        unwrap_with: Option<String>,
        placement: Placement,
    ) -> String {
        // In TOML, top-level keys must precede every table.
        let (tables, keys): (toml::Table, toml::Table) = self
            .0
            .clone()
            .into_iter()
            .partition(|(_, value)| value.get(0).unwrap_or(value).is_table());
        let gap = if tables.is_empty() { "" } else { "\n" };
        format!(
            "{keys}{}{gap}{tables}",
            own_settings(node, unwrap_with, placement)
        )
    }
}

fn line_index(text: &str, error: &toml::de::Error) -> usize {
    let before = error.span().and_then(|span| text.get(..span.start));
    before.unwrap_or_default().matches('\n').count()
}

/// A node's own settings. Relative paths begin at its folder.
fn own_settings(node: &PlannedNode, unwrap_with: Option<String>, placement: Placement) -> String {
    let unwrap_with = unwrap_with.map_or_else(String::new, |source| {
        format!("unwrap_with = {}\n", toml::Value::String(source))
    });
    let bind = |address| placement.bind(address);
    let [front, back, operator, peer] = node.listen.each_ref().map(bind);
    let [health, metrics] = [&node.health, &node.metrics].map(|at| at.as_ref().map(bind));
    let health = health.map_or_else(String::new, |address| {
        format!("# Plain HTTP, for load balancers only: GET /serving.\nhealth = \"{address}\"\n")
    });
    let metrics = metrics.map_or_else(String::new, |address| {
        format!("# Plain HTTP, for monitoring only: GET /metrics.\nmetrics = \"{address}\"\n")
    });
    format!(
        "# Node {id}, centre {centre}. Paths are relative to this file.\n\
         node = {id}\n\
         data = \"{data}\"\n\
         founding = \"{founding}\"\n\
         keys = \"keys.toml\"\n\
         {unwrap_with}\
         certificate = \"node.pem\"\n\
         private_key = \"node.key\"\n\n\
         [listen]\n\
         front = \"{front}\"\n\
         back = \"{back}\"\n\
         operator = \"{operator}\"\n\
         peer = \"{peer}\"\n\
         {health}{metrics}\n\
         # The certificate authorities that each listener trusts.\n\
         [anchors]\n\
         front = \"anchors/front.pem\"\n\
         back = \"anchors/back.pem\"\n\
         operator = \"anchors/operator.pem\"\n\
         peer = \"anchors/peer.pem\"\n\
         cards = \"anchors/cards.pem\"\n",
        id = node.id,
        centre = node.centre,
        data = placement.data(),
        founding = placement.founding(),
    )
}
