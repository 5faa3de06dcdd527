//! Names nodes by their hosts in text for people, who log in to a machine and not to "node 4001".

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::operator::v1::{Assessment, NodeStatus};

/// The name of each node's host.
#[derive(Debug, Default)]
pub struct HostNames(BTreeMap<u64, String>);

impl HostNames {
    /// Takes the names from the nodes' addresses, without the domain if they differ without it.
    /// If nodes share a host, its name identifies none of them, so there are no names.
    #[must_use]
    pub fn from_nodes(nodes: &[NodeStatus]) -> Self {
        let names = |is_short: bool| {
            let name = |node: &NodeStatus| {
                let host = node
                    .peer_address
                    .rsplit_once(':')?
                    .0
                    .trim_matches(['[', ']']);
                let label = host.split('.').next();
                let label = label.filter(|_| is_short && host.parse::<IpAddr>().is_err());
                Some((node.node_id, label.unwrap_or(host).to_owned()))
            };
            let all: BTreeMap<u64, String> = nodes.iter().filter_map(name).collect();
            (BTreeSet::from_iter(all.values()).len() == nodes.len()).then_some(all)
        };
        Self(names(true).or_else(|| names(false)).unwrap_or_default())
    }

    /// The node's host, or its address if there are no names.
    #[must_use]
    pub fn of_node<'a>(&'a self, node: &'a NodeStatus) -> &'a str {
        self.0.get(&node.node_id).unwrap_or(&node.peer_address)
    }

    /// Replaces "node 4, 5" with the hosts of those nodes. A flag such as `--node 4` stays.
    #[must_use]
    pub fn in_text(&self, text: &str) -> String {
        let words: Vec<&str> = text.split(' ').collect();
        let mut shown: Vec<String> = Vec::new();
        let mut is_listing = false;
        for (at, word) in words.iter().enumerate() {
            let host = self.host(word).filter(|_| is_listing);
            let begins = matches!(*word, "node" | "nodes")
                && words
                    .get(at + 1)
                    .is_some_and(|next| self.host(next).is_some());
            is_listing = begins || (host.is_some() && word.ends_with(','));
            if !begins {
                shown.push(host.unwrap_or_else(|| (*word).to_owned()));
            }
        }
        shown.join(" ")
    }

    /// Names hosts in place of nodes, in everything but the commands.
    #[must_use]
    pub fn in_assessment(&self, mut assessment: Assessment) -> Assessment {
        let answers = assessment
            .login
            .iter_mut()
            .chain(&mut assessment.protection);
        let mut texts = Vec::from_iter(answers.map(|answer| &mut answer.text));
        let mut steps = Vec::from_iter(&mut assessment.next);
        for finding in &mut assessment.findings {
            texts.push(&mut finding.observed);
            steps.extend(&mut finding.next);
        }
        texts.extend(
            steps
                .into_iter()
                .flat_map(|step| [&mut step.text, &mut step.check_first]),
        );
        for text in texts {
            *text = self.in_text(text);
        }
        assessment
    }

    /// The word with its leading node id replaced, if it has one.
    fn host(&self, word: &str) -> Option<String> {
        let rest = word.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let id: u64 = word.strip_suffix(rest)?.parse().ok()?;
        Some(format!("{}{rest}", self.0.get(&id)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(addresses: [&str; 2], text: &str) -> String {
        let node = |(node_id, address): (u64, &str)| NodeStatus {
            node_id,
            peer_address: address.to_owned(),
            ..NodeStatus::default()
        };
        let nodes = Vec::from_iter([4_001, 5].into_iter().zip(addresses).map(node));
        HostNames::from_nodes(&nodes).in_text(text)
    }

    #[test]
    fn nodes_are_named_by_host_but_flags_numbers_and_strangers_stay() {
        let hosts = ["a.example.com:7446", "b.example.com:7446"];
        assert_eq!(
            shown(
                hosts,
                "start node 4001, 5 of west; node 5's log has 5 lines; node 9; use --node 5"
            ),
            "start a, b of west; b's log has 5 lines; node 9; use --node 5"
        );
        assert_eq!(shown(["n.east:1", "n.west:1"], "node 5:"), "n.west:");
        assert_eq!(
            shown(["10.0.0.1:1", "[::2]:1"], "nodes 4001, 5"),
            "10.0.0.1, ::2"
        );
        assert_eq!(shown(["localhost:1", "localhost:2"], "node 5"), "node 5");
    }
}
