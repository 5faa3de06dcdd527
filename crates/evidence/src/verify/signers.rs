//! Checks that each statement was signed by the node that it names, and lists the signers.
//!
//! Every node holds the cluster key, so one node can sign a whole bundle, with its list of node
//! keys. Only the endorsements, which need each node's TLS key, rule that out.

use std::collections::{BTreeMap, BTreeSet};

use credential::keys::attestation::Attestation;
use credential::keys::checkpoint::PublicKey;
use credential::keys::node_key::verify_endorsement;
use domain::access::keys::node::NodeKey;
use domain::drill::statement::{Finding, Statement};
use domain::{NodeId, UnixMs};
use rustls_pki_types::CertificateDer;
use serde::Serialize;

use super::claims::{Basis, Claim};
use super::contents::one_line;
use crate::bundle::{BundleSubject, ClusterFacts};
use crate::counted;
use crate::statements::exception;

/// How long before a drill's start its final digests may be dated, to allow for clock errors.
const EARLY_MS_MAX: u64 = 15 * 60_000;

/// A statement that the cluster key signed for this drill.
pub(super) type Signed = (Attestation, Statement);

/// A node that signed statements with its own key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Signer {
    /// The node's id.
    pub node: u64,
    /// Its slot. One certificate can endorse keys for all of a slot's ids, so count slots.
    pub slot: u64,
    /// The centre that the node names in its statements.
    pub centre: String,
    /// Its public key, in hexadecimal.
    pub key: String,
    /// The checks whose findings it signed.
    pub checks: BTreeSet<&'static str>,
}

/// Who signed a bundle's statements.
#[derive(Debug, Serialize)]
pub struct Signers {
    /// The nodes that signed with a key that is registered for them.
    pub signers: Vec<Signer>,
    /// Whether every statement has such a signer, whose key the nodes' CA vouches for. `None` if no
    /// CA was given.
    pub signers_endorsed: Option<bool>,
    /// The same as labelled values for people.
    #[serde(skip)]
    pub lines: Vec<(&'static str, String)>,
}

impl Signers {
    /// Adds the claim `node-signatures`, if the bundle is of a drill with node keys or `anchors`
    /// are given. The nodes made no statement before `began`.
    pub(super) fn check(
        claims: &mut Vec<Claim>,
        facts: &ClusterFacts,
        (statements, began): (&[Signed], UnixMs),
        anchors: Option<&[CertificateDer<'static>]>,
    ) -> Self {
        let keys = facts.node_keys.as_slice();
        let (mut signers, mut unsigned) = (BTreeMap::new(), BTreeSet::new());
        let mut problems = BTreeSet::from_iter(shared_key(keys));
        problems.extend(repeated_check(statements));
        problems.extend(replayed(statements, began));
        for (signed, statement) in statements {
            match signing_key(keys, signed, statement.node, began) {
                Ok(Some(key)) => {
                    let signer = signers.entry((statement.node, key.public.0));
                    let signer = signer.or_insert_with(|| {
                        let endorsed = anchors.map(|ca| verify_endorsement(key, facts.cluster, ca));
                        if let Some(Err(why)) = endorsed {
                            let (node, why) = (key.node, one_line(&why));
                            problems.insert(format!("node {node}'s key is not endorsed: {why}"));
                        }
                        Signer {
                            node: statement.node,
                            slot: key.node.slot().0,
                            centre: one_line(&statement.centre),
                            key: PublicKey(key.public.0).to_string(),
                            checks: BTreeSet::new(),
                        }
                    });
                    signer.checks.insert(describe(&statement.finding).0);
                }
                Ok(None) => {
                    unsigned.insert(statement.node);
                }
                Err(problem) => {
                    problems.insert(problem);
                }
            }
        }
        let is_drill = matches!(
            facts.subject,
            BundleSubject::Session(_) | BundleSubject::Period
        );
        let gap = if facts.subject == BundleSubject::RestoreDrill {
            Some("only the cluster key signs a restore drill; omit --node-ca".to_owned())
        } else if !is_drill {
            let why = "only the cluster key signs a promotion or a switchover; omit --node-ca";
            Some(why.to_owned())
        } else if keys.is_empty() {
            Some("the bundle has no node keys".to_owned())
        } else if statements.is_empty() {
            Some("the bundle has no valid statement of a node".to_owned())
        } else {
            let why = "had no key yet, so only the shared key signed";
            (!unsigned.is_empty()).then(|| format!("{} {why}", named(&unsigned)))
        };
        problems.extend(gap.clone().filter(|_| anchors.is_some()));
        let signers = Vec::from_iter(signers.into_values());
        let signers_endorsed = anchors.map(|_| problems.is_empty());
        let mut lines = signer_lines(&signers, signers_endorsed);
        if !signers.is_empty() {
            let present = slots(statements.iter().map(|(_, statement)| statement));
            let silent = keys.iter().map(|key| key.node.slot().0);
            let silent = BTreeSet::from_iter(silent.filter(|slot| !present.contains(slot)));
            for (label, nodes) in [
                ("Shared key only", unsigned),
                ("Key but no statement", silent),
            ] {
                lines.extend((!nodes.is_empty()).then(|| (label, named(&nodes))));
            }
        }

        if anchors.is_some() || (is_drill && !keys.is_empty()) {
            name_omitted_nodes(claims, facts, statements);
            let found = match (problems.is_empty(), &gap) {
                (false, _) => Err(Vec::from_iter(problems).join("; ")),
                (true, Some(gap)) => Ok(gap.clone()),
                (true, None) => Ok(count(&signers)),
            };
            let what = "Each statement is signed with the own key of the node that it names";
            let claim = Claim::new("node-signatures", what, Basis::Recomputed, found);
            claims.push(claim.tested_if(gap.is_none()));
        }
        Self {
            signers,
            signers_endorsed,
            lines,
        }
    }
}

/// Counts slots, because one node can sign under several ids and keys.
fn count(signers: &[Signer]) -> String {
    let slots = BTreeSet::from_iter(signers.iter().map(|signer| signer.slot));
    counted(slots.len(), "node")
}

fn signer_lines(signers: &[Signer], are_endorsed: Option<bool>) -> Vec<(&'static str, String)> {
    let line = |signer: &Signer| {
        let (slot, centre, key) = (signer.slot, &signer.centre, &signer.key);
        let checks = Vec::from_iter(signer.checks.iter().copied()).join(", ");
        let id = match signer.node == slot {
            true => String::new(),
            false => format!(", with id {}", signer.node),
        };
        let value = format!("node {slot} ({centre}{id}), key {key}: {checks}");
        ("Signer", value)
    };
    let trust = match are_endorsed {
        Some(true) => "each key is endorsed with that node's certificate from the given CA",
        Some(false) => "not verified with the given CA",
        None => {
            "this list rests on the cluster key, which every node holds; --node-ca FILE checks it"
        }
    };
    let total = match signers {
        [] => "no node's own key; only the cluster key, which all nodes share".to_owned(),
        _ => format!("{}; {trust}", count(signers)),
    };
    Vec::from_iter(signers.iter().map(line).chain([("Signers", total)]))
}

fn named(nodes: &BTreeSet<u64>) -> String {
    let nodes = Vec::from_iter(nodes.iter().map(u64::to_string));
    format!("node {}", nodes.join(", "))
}

/// The slots of the statements' nodes. A certificate names a slot, and so vouches for all its ids.
fn slots<'s>(statements: impl Iterator<Item = &'s Statement>) -> BTreeSet<u64> {
    statements.map(|one| NodeId(one.node).slot().0).collect()
}

/// The name of a finding's check, and the nodes that it lists as due to run that check.
fn describe(finding: &Finding) -> (&'static str, &[u64]) {
    match finding {
        Finding::Boundary { .. } => ("boundary", &[]),
        Finding::Digests { nodes, .. } => ("digests", nodes.as_slice()),
        Finding::Replay { .. } => ("replay", &[]),
        Finding::Initiations(_) => ("initiations", &[]),
        Finding::Discards(_) => ("discards", &[]),
        Finding::Readiness(found) => ("readiness", found.nodes.as_slice()),
        Finding::BranchFiles(found) => ("branch-files", found.nodes.as_slice()),
    }
}

/// The key of `node` that signed, or `None` if that node may not have had one yet.
fn signing_key<'k>(
    keys: &'k [NodeKey],
    signed: &Attestation,
    node: u64,
    began: UnixMs,
) -> Result<Option<&'k NodeKey>, String> {
    let own = keys.iter().filter(|key| key.node.0 == node);
    let first = own.map(|key| key.registered_at).min();
    let has_signed = |key: &&NodeKey| signed.signed_by_node(&PublicKey(key.public.0));
    let problem = match (keys.iter().find(has_signed), first) {
        (Some(key), _) if key.node.0 == node => return Ok(Some(key)),
        (Some(key), _) => format!("is signed with the key of node {}", key.node),
        (None, Some(_)) if signed.has_node_signature() => {
            "is signed with a key that is not registered".to_owned()
        }
        (None, Some(first)) if first < began => {
            "lacks its signature, although it had a key before the drill".to_owned()
        }
        (None, _) => return Ok(None),
    };
    Err(format!("a statement of node {node} {problem}"))
}

fn shared_key(keys: &[NodeKey]) -> Option<String> {
    let mut owners = BTreeMap::new();
    keys.iter().find_map(|key| {
        let owner = *owners.entry(key.public.0).or_insert(key.node);
        (owner != key.node).then(|| format!("nodes {owner} and {} have the same key", key.node))
    })
}

/// Finds final digests that a node signed before the drill. They could be copied from an earlier
/// bundle, whose statements are all genuine.
fn replayed(statements: &[Signed], began: UnixMs) -> Option<String> {
    let mut all = statements.iter().map(|(_, statement)| statement);
    let old = all.find(|one| {
        matches!(one.finding, Finding::Digests { .. }) && began.since(one.at) > EARLY_MS_MAX
    })?;
    Some(format!(
        "node {} signed its digests before this drill",
        old.node
    ))
}

/// Finds a second, different statement on a check whose findings are compared with each other. It
/// would replace the first in the comparison, or count as another node's.
fn repeated_check(statements: &[Signed]) -> Option<String> {
    let mut seen = BTreeMap::new();
    statements.iter().find_map(|(_, one)| {
        let (check, slot) = (describe(&one.finding).0, NodeId(one.node).slot());
        let first = *seen.entry((check, slot.0)).or_insert(one);
        let differs = first.node != one.node || first.finding != one.finding;
        (differs && matches!(check, "boundary" | "digests" | "replay"))
            .then(|| format!("node {slot} made two different statements on its {check}"))
    })
}

/// Names the nodes that a check's statements leave out of their own lists, but that the drill's
/// other statements show. Otherwise one node could pose as every node, by listing only itself.
fn name_omitted_nodes(claims: &mut [Claim], facts: &ClusterFacts, statements: &[Signed]) {
    let each = || statements.iter().map(|(_, statement)| statement);
    let mentioned = |check: Option<&str>| {
        let mut nodes = BTreeSet::<u64>::new();
        for one in each() {
            let (name, listed) = describe(&one.finding);
            if check.is_none_or(|check| check == name) {
                let ids = listed.iter().chain([&one.node]);
                nodes.extend(ids.map(|id| NodeId(*id).slot().0));
            }
        }
        nodes
    };
    let centre = facts.plan().map(|plan| plan.session.centre.to_string());
    let secondary = slots(each().filter(|one| Some(&one.centre) == centre.as_ref()));
    let all = mentioned(None);
    for claim in claims.iter_mut().filter(|one| one.basis == Basis::Nodes) {
        let (check, due) = match claim.id.as_str() {
            "I1" => ("boundary", &secondary),
            "nodes, full" | "nodes, account" | "I4" => ("digests", &all),
            "branch-files" | "readiness-unwrap" => ("branch-files", &all),
            id if id.starts_with("readiness-") => ("readiness", &secondary),
            _ => continue,
        };
        claim
            .what
            .push_str(&exception(due, &mentioned(Some(check))));
    }
}
