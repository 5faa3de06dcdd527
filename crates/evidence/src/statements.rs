//! Derives a live drill's proofs from the statements that the nodes signed.
//!
//! The runner and `drill verify` both call this, so a bundle's proofs are never taken on trust.

use std::collections::{BTreeMap, BTreeSet};

use credential::keys::attestation::Attestation;
use credential::keys::checkpoint::PublicKey;
use domain::ClusterId;
use domain::drill::statement::{Discards, Finding, Initiations, Statement};

use crate::counted;
use crate::proof::Proof;

/// Values that must be equal, keyed by their source.
type Values = BTreeMap<String, String>;

/// Verifies the statements, and returns the proofs that follow from them.
///
/// # Errors
/// If a statement is unreadable, is signed by none of the keys, or belongs to another drill.
pub fn proofs_from_statements(
    statements: &[Vec<u8>],
    keys: &[PublicKey],
    cluster: ClusterId,
    session: &str,
) -> Result<Vec<Proof>, String> {
    let mut verified = Vec::new();
    for bytes in statements {
        let (signed, statement) = parse(bytes)?;
        let node = statement.node;
        if !keys.iter().any(|key| signed.signed_by(key)) {
            return Err(format!(
                "a statement of node {node} is not signed by the given key"
            ));
        }
        if statement.cluster != cluster.to_string() || statement.session != session {
            return Err(format!(
                "a statement of node {node} belongs to another cluster or session"
            ));
        }
        verified.push(statement);
    }
    Ok(proofs(&verified))
}

/// Reads a statement without verifying its signature.
///
/// # Errors
/// If the bytes are not a statement.
pub fn parse(bytes: &[u8]) -> Result<(Attestation, Statement), String> {
    let unreadable = |error| format!("a node's statement is unreadable: {error}");
    let signed: Attestation = serde_json::from_slice(bytes).map_err(unreadable)?;
    let statement = serde_json::from_str(&signed.text).map_err(unreadable)?;
    Ok((signed, statement))
}

/// Returns each proof for which there are statements.
#[must_use]
pub fn proofs(statements: &[Statement]) -> Vec<Proof> {
    let mut proofs = Vec::from_iter(boundary(statements));
    for statement in statements {
        if let Finding::Initiations(found) = &statement.finding {
            proofs.push(initiations(statement.node, found));
        }
    }
    proofs.extend(agreement(statements));
    for statement in statements {
        if let Finding::Discards(found) = &statement.finding {
            proofs.push(discards(statement.node, found));
        }
    }
    proofs
}

/// Derives the proof that the branch starts at the boundary (I1).
fn boundary(statements: &[Statement]) -> Option<Proof> {
    let (mut values, mut has_branch) = (Values::new(), None);
    for Statement { node, finding, .. } in statements {
        let Finding::Boundary {
            entry,
            recorded,
            main,
            branch,
        } = finding
        else {
            continue;
        };
        has_branch = has_branch.max(Some(branch.is_some()));
        for (source, digest) in [
            (format!("node {node} boundary in the plan"), recorded),
            (format!("node {node} main line at {entry}"), main),
            (format!("node {node} branch at start"), branch),
        ] {
            values.extend(digest.clone().map(|digest| (source, digest)));
        }
    }
    if !has_branch? {
        values.insert("branch at start".to_owned(), "no branch".to_owned());
    }
    let claim = "each node starts the branch from the main line's state at the boundary";
    Some(Proof::from_values("I1", claim, values))
}

/// Derives the proofs that the nodes agree with each other, and with the replays (I4).
fn agreement(statements: &[Statement]) -> Vec<Proof> {
    let (mut fulls, mut accounts, mut replays) = (Values::new(), Values::new(), Values::new());
    let (mut registered, mut responded) = (BTreeSet::<u64>::new(), BTreeSet::new());
    for Statement { node, finding, .. } in statements {
        match finding {
            Finding::Digests {
                entry,
                account,
                full,
                nodes,
            } => {
                let source = format!("node {node} at {entry}");
                fulls.insert(source.clone(), full.clone());
                accounts.insert(source, account.clone());
                registered.extend(nodes);
                responded.insert(*node);
            }
            Finding::Replay {
                entry,
                snapshot,
                account,
            } => {
                let from = snapshot.map_or_else(
                    || "the first entry".to_owned(),
                    |snapshot| format!("snapshot {snapshot}"),
                );
                let source = format!("replay on node {node} from {from} up to {entry}");
                replays.insert(source, account.clone());
            }
            Finding::Boundary { .. } | Finding::Initiations(_) | Finding::Discards(_) => {}
        }
    }
    if responded.is_empty() {
        return Vec::new();
    }
    let mut proofs = Vec::new();
    for (kind, digests) in [("full", fulls), ("account", accounts.clone())] {
        let claim = format!("all nodes have the same {kind} digest at one entry of the main line");
        proofs.push(Proof::from_values(
            &format!("nodes, {kind}"),
            &claim,
            digests,
        ));
    }
    if !replays.is_empty() {
        replays.extend(accounts);
        let claim = "replaying the stored snapshot and log into a new state gives every node's \
                     account digest";
        proofs.push(Proof::from_values("I4", claim, replays));
    }
    let absent: Vec<String> = registered
        .difference(&responded)
        .map(u64::to_string)
        .collect();
    if !absent.is_empty() {
        let exception = format!(" (not checked: node {})", absent.join(", "));
        for proof in &mut proofs {
            proof.what.push_str(&exception);
        }
    }
    proofs
}

fn initiations(node: u64, found: &Initiations) -> Proof {
    let claim = "every 2FA set-up in the main line's audit trail since the previous drill is \
                 still in force, unless it was revoked";
    let mut kept = counted(found.found, "set-up");
    if !found.lost.is_empty() {
        kept.push_str(&format!("; lost: {}", found.lost.join(", ")));
    }
    let values = [
        (
            format!("node {node} audit trail"),
            counted(found.audited, "set-up"),
        ),
        (format!("node {node} state"), kept),
    ];
    Proof::from_values("I3", claim, values.into())
}

fn discards(node: u64, found: &Discards) -> Proof {
    let mut claim =
        "the discard list has exactly the changes in the branch's audit trail".to_owned();
    let mut listed = counted(found.listed, "change");
    let mut actual = counted(found.audited, "change");
    if let Some(accounts) = &found.accounts {
        claim.push_str(", and names every account that differs from the genesis");
        listed.push_str(&format!(
            ", {}",
            counted(accounts.listed, "changed account")
        ));
        actual.push_str(&format!(
            ", {}",
            counted(accounts.changed, "changed account")
        ));
        if !accounts.unlisted.is_empty() {
            actual.push_str(&format!("; not listed: {}", accounts.unlisted.join(", ")));
        }
    }
    let values = [
        ("discard list".to_owned(), listed),
        (format!("node {node} branch"), actual),
    ];
    Proof::from_values("I5", &claim, values.into())
}

#[cfg(test)]
mod tests {
    use credential::SeededEntropy;
    use credential::keys::key_file;
    use credential::keys::keyring::Keyring;
    use domain::{LogId, UnixMs};

    use super::*;
    use crate::proof::Verdict;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn statement(node: u64, finding: Finding) -> Statement {
        Statement {
            cluster: CLUSTER.to_string(),
            node,
            centre: "east".to_owned(),
            session: "S2".to_owned(),
            at: UnixMs(1),
            finding,
        }
    }

    fn digests(node: u64) -> Statement {
        let finding = Finding::Digests {
            entry: LogId::default(),
            account: "aa".to_owned(),
            full: "ff".to_owned(),
            nodes: vec![1, 2, 3],
        };
        statement(node, finding)
    }

    #[test]
    fn an_altered_statement_or_one_of_another_key_cluster_or_session_is_rejected() {
        let keyring = |seed| {
            let file = key_file::generate(UnixMs(0), &SeededEntropy::new(seed));
            Keyring::parse(&file).ok().unwrap()
        };
        let keys = |seed| Vec::from_iter(keyring(seed).checkpoint_keys().map(|(_, key)| key));
        let signed = [1, 2].map(|node| {
            let text = serde_json::to_string(&digests(node)).unwrap();
            serde_json::to_vec(&Attestation::sign(&keyring(1), text).unwrap()).unwrap()
        });
        assert!(proofs_from_statements(&signed, &keys(1), CLUSTER, "S2").is_ok());
        assert!(proofs_from_statements(&signed, &keys(2), CLUSTER, "S2").is_err());
        assert!(proofs_from_statements(&signed, &keys(1), CLUSTER, "S3").is_err());
        assert!(proofs_from_statements(&signed, &keys(1), ClusterId([8; 16]), "S2").is_err());
        let altered = signed.map(|bytes| {
            let text = String::from_utf8(bytes).unwrap();
            text.replacen("east", "west", 1).into_bytes()
        });
        assert!(proofs_from_statements(&altered, &keys(1), CLUSTER, "S2").is_err());
    }

    #[test]
    fn a_node_without_a_statement_is_named_in_the_claim() {
        let found = proofs(&[digests(1), digests(3)]);
        assert_eq!(found.len(), 2);
        for proof in found {
            assert!(proof.what.ends_with("(not checked: node 2)"), "{proof:?}");
        }
    }

    #[test]
    fn equal_main_lines_without_a_branch_do_not_prove_i1() {
        let finding = Finding::Boundary {
            entry: LogId::default(),
            recorded: Some("ff".to_owned()),
            main: Some("ff".to_owned()),
            branch: None,
        };
        let found = proofs(&[statement(1, finding)]);
        assert_eq!(found.first().unwrap().result, Verdict::Fail);
    }
}
