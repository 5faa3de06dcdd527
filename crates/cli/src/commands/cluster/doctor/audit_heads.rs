//! Compares the nodes' signed audit heads, which takes a call to each.

use std::collections::BTreeMap;

use proto::audit::v1::GetCheckpointRequest;

use super::{Check, Level, NodeProbe};
use crate::commands::cluster::format::listed;
use crate::operator::read_response;

/// Whether every node signs its audit head, and nodes with equal event counts have equal heads.
pub(super) async fn check(found: &[NodeProbe<'_>]) -> Check {
    const NAME: &str = "audit";
    let mut heads: BTreeMap<u64, BTreeMap<String, Vec<u64>>> = BTreeMap::new();
    let mut failed = Vec::new();
    for found in found.iter().filter(|found| found.answer.is_ok()) {
        let message = GetCheckpointRequest {
            line: "main".to_owned(),
        };
        let request = found.client.request(message, None);
        match read_response(found.client.audit().get_checkpoint(request).await) {
            Ok(signed) => {
                let at = heads.entry(signed.event_count).or_default();
                at.entry(signed.hash).or_default().push(found.node.id);
            }
            Err(failure) if Check::is_beyond_grants(&failure) => {
                return Check::not_run(NAME, &failure);
            }
            Err(failure) => failed.push(format!("node {}: {}", found.node.id, failure.what)),
        }
    }
    of_heads(&heads, &failed).unwrap_or_else(|| {
        let events = heads.keys().max().copied().unwrap_or(0);
        let found = format!("{events} events; every node signed the head, and no heads conflict");
        Check::ok(NAME, found)
    })
}

fn of_heads(heads: &BTreeMap<u64, BTreeMap<String, Vec<u64>>>, failed: &[String]) -> Option<Check> {
    const NAME: &str = "audit";
    let differ = heads.iter().find(|(_, at)| at.len() > 1);
    if let Some((count, at)) = differ {
        let sides: Vec<String> = at.values().map(listed).collect();
        let found = format!(
            "audit heads differ after {count} events: nodes {}",
            sides.join(" versus nodes ")
        );
        let next = "preserve the data directories, and run tidemark audit verify --all-nodes";
        return Some(Check::problem(Level::Mismatch, NAME, found, next));
    }
    (!failed.is_empty()).then(|| {
        let found = format!("cannot get a signed audit head: {}", failed.join("; "));
        Check::problem(Level::Error, NAME, found, "check the logs of those nodes")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_heads_after_as_many_events_are_a_mismatch() {
        let head = |hash: &str, nodes: &[u64]| (hash.to_owned(), nodes.to_vec());
        let one = BTreeMap::from([head("aa", &[1, 2])]);
        let two = BTreeMap::from([head("aa", &[1]), head("bb", &[2])]);
        let later = BTreeMap::from([head("cc", &[3])]);
        let level = |heads: &_, failed: &[String]| of_heads(heads, failed).map(|check| check.level);
        let same = BTreeMap::from([(5, one), (6, later.clone())]);
        assert_eq!(level(&same, &[]), None);
        assert_eq!(level(&same, &["node 4".to_owned()]), Some(Level::Error));
        let differ = BTreeMap::from([(5, two), (6, later)]);
        assert_eq!(level(&differ, &[]), Some(Level::Mismatch));
    }
}
