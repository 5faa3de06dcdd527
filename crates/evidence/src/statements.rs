//! Derives a live drill's proofs from the statements that the nodes signed.
//!
//! The runner and `drill verify` both call this, so a bundle's proofs are never taken on trust.

use std::collections::{BTreeMap, BTreeSet};

use credential::keys::attestation::Attestation;
use credential::keys::checkpoint::PublicKey;
use domain::ClusterId;
use domain::drill::statement::{
    BranchFiles, Discards, Finding, Initiations, Readiness, Statement, Tally,
};

use crate::counted;
use crate::export::json;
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
                "a statement of node {node} is not signed by the given key; after a key rotation, \
                 give the earlier key too"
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

/// Whether one of the keys signed a statement that this version cannot decode whole.
pub(crate) fn is_newer(bytes: &[u8], keys: &[PublicKey]) -> bool {
    let Ok(signed) = serde_json::from_slice::<Attestation>(bytes) else {
        return false;
    };
    let Ok(mut fields) = serde_json::from_str::<serde_json::Map<_, _>>(&signed.text) else {
        return false;
    };
    // `Signers` checks this one.
    fields.remove("node_signature");
    json::decode_all_keys::<Statement>(&fields.into()).is_none()
        && keys.iter().any(|key| signed.signed_by(key))
}

/// Returns each proof for which there are statements.
#[must_use]
pub fn proofs(statements: &[Statement]) -> Vec<Proof> {
    let mut proofs = Vec::from_iter(boundary(statements));
    proofs.extend(readiness(statements));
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
    proofs.extend(branch_files(statements));
    proofs.extend(key_unwrapping(statements));
    proofs
}

/// Returns the words that a claim gets if some registered nodes made no statement.
pub(crate) fn exception(registered: &BTreeSet<u64>, responded: &BTreeSet<u64>) -> String {
    let absent = registered.difference(responded).map(u64::to_string);
    match absent.collect::<Vec<String>>().as_slice() {
        [] => String::new(),
        absent => format!(" (not checked: node {})", absent.join(", ")),
    }
}

/// Derives the proofs that the secondary could serve a real failover.
fn readiness(statements: &[Statement]) -> Vec<Proof> {
    let mut found: Vec<(u64, &Readiness)> = Vec::new();
    for statement in statements {
        if let Finding::Readiness(readiness) = &statement.finding {
            found.push((statement.node, &**readiness));
        }
    }
    if found.is_empty() {
        return Vec::new();
    }
    let registered = found.iter().flat_map(|(_, one)| one.nodes.iter().copied());
    let responded = found.iter().map(|(node, _)| *node);
    let exception = exception(&registered.collect(), &responded.collect());
    let prove = |id: &str, claim: &str, if_empty: &str, part: fn(&Readiness) -> &Tally| {
        let tallies: Vec<_> = found.iter().map(|(node, one)| (*node, part(one))).collect();
        let proof = no_failures(id, &format!("{claim}{exception}"), &tallies);
        match tallies.iter().all(|(_, tally)| tally.checked == 0) {
            true => proof.not_tested(if_empty),
            false => proof,
        }
    };
    let mut proofs = vec![
        prove(
            "readiness-secrets",
            "every account's secrets decrypt with the secondary's keys",
            "no account has a secret",
            |one| &one.secrets,
        ),
        prove(
            "readiness-certificates",
            "the secondary's certificates and trust anchors are current",
            "the nodes reported none",
            |one| &one.certificates,
        ),
        prove(
            "readiness-cards",
            "the secondary has no expired card anchor and no overdue revocation list",
            "no card authority is configured",
            |one| &one.cards,
        ),
        prove(
            "readiness-mail",
            "the secondary's mail relay responds",
            "mail goes to a folder",
            |one| &one.mail,
        ),
    ];
    if found.iter().any(|(_, one)| !one.witness.is_empty()) {
        proofs.push(prove(
            "readiness-witness",
            "the secondary can use the witness",
            "the cluster has no witness",
            |one| &one.witness,
        ));
    }
    proofs
}

fn no_failures(id: &str, claim: &str, tallies: &[(u64, &Tally)]) -> Proof {
    let failures = |tally: &Tally| match tally.failed {
        0 => "no failure".to_owned(),
        count => format!(
            "{}: {}",
            counted(count, "failure"),
            tally.problems.join("; ")
        ),
    };
    let mut values = Values::from([("required".to_owned(), failures(&Tally::default()))]);
    for &(node, tally) in tallies {
        let source = format!("node {node} ({} checked)", tally.checked);
        // Of two statements by one node, the failure counts.
        if tally.failed > 0 || !values.contains_key(&source) {
            values.insert(source, failures(tally));
        }
    }
    Proof::from_values(id, claim, values)
}

/// Derives the proof that the branch's state is gone from every disk, and its audit trail is kept.
fn branch_files(statements: &[Statement]) -> Option<Proof> {
    const GONE: &str = "no file";
    let mut values = Values::from([("required".to_owned(), GONE.to_owned())]);
    let (mut registered, mut responded) = (BTreeSet::<u64>::new(), BTreeSet::new());
    for Statement { node, finding, .. } in statements {
        let Finding::BranchFiles(BranchFiles {
            nodes,
            left,
            has_audit_trail,
            unwrap: _,
        }) = finding
        else {
            continue;
        };
        registered.extend(nodes);
        responded.insert(*node);
        let mut problems = left.clone();
        if *has_audit_trail == Some(false) {
            problems.push("the audit trail is missing".to_owned());
        }
        let value = values.entry(format!("node {node}"));
        let value = value.or_insert_with(|| GONE.to_owned());
        if !problems.is_empty() {
            *value = problems.join(", ");
        }
    }
    let claim = format!(
        "the branch's log, snapshots and genesis are gone on every node, and its audit trail is \
         kept{}",
        exception(&registered, &responded)
    );
    (!responded.is_empty()).then(|| Proof::from_values("branch-files", &claim, values))
}

/// Derives the proof that the nodes of both centres can unwrap their key files, if any is wrapped.
fn key_unwrapping(statements: &[Statement]) -> Option<Proof> {
    let (mut registered, mut tallies) = (BTreeSet::<u64>::new(), Vec::new());
    for Statement { node, finding, .. } in statements {
        if let Finding::BranchFiles(found) = finding {
            registered.extend(&found.nodes);
            tallies.extend((!found.unwrap.is_empty()).then_some((*node, &found.unwrap)));
        }
    }
    let tested: BTreeSet<u64> = tallies.iter().map(|(node, _)| *node).collect();
    let exception = exception(&registered, &tested);
    let claim = format!("the nodes of both centres can unwrap their key files{exception}");
    (!tested.is_empty()).then(|| no_failures("readiness-unwrap", &claim, &tallies))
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
            Finding::Boundary { .. }
            | Finding::Initiations(_)
            | Finding::Discards(_)
            | Finding::Readiness(_)
            | Finding::BranchFiles(_) => {}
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
    let exception = exception(&registered, &responded);
    for proof in &mut proofs {
        proof.what.push_str(&exception);
    }
    proofs
}

fn initiations(node: u64, found: &Initiations) -> Proof {
    // The node may have started later than the previous drill, for example after archived records.
    let range = match i64::try_from(found.since.0 / 1_000).map(jiff::Timestamp::from_second) {
        Ok(Ok(since)) if found.since.0 > 0 => format!("since {since}"),
        Ok(_) | Err(_) => "that the node read".to_owned(),
    };
    let claim = format!(
        "every 2FA set-up in the main line's audit trail {range} is still in force, unless it was \
         revoked"
    );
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
    let proof = Proof::from_values("I3", &claim, values.into());
    match found.audited {
        0 => proof.not_tested("there was no set-up"),
        _ => proof,
    }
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
    let proof = Proof::from_values("I5", &claim, values.into());
    match found.audited {
        0 => proof.not_tested("nothing was changed on the branch"),
        _ => proof,
    }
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
    fn i3_and_i5_pass_only_with_something_to_compare_and_fail_on_any_difference() {
        use Verdict::{Fail, NotTested, Pass};
        let result = |finding| proofs(&[statement(1, finding)])[0].result;
        for (audited, found, expected) in
            [(0, 0, NotTested), (2, 2, Pass), (2, 1, Fail), (0, 1, Fail)]
        {
            let initiations = Initiations {
                audited,
                found,
                ..Initiations::default()
            };
            assert_eq!(result(Finding::Initiations(initiations)), expected);
            let discards = Discards {
                audited,
                listed: found,
                accounts: None,
            };
            assert_eq!(result(Finding::Discards(discards)), expected);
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
