//! Tests that one node, which holds the cluster key, cannot speak for the others.

use credential::SeededEntropy;
use credential::keys::attestation::Attestation;
use credential::keys::node_key::{NodeSigner, endorse};
use credential::pki::authority::{Authority, Validity};
use data_encoding::BASE64;
use domain::access::keys::CheckpointKey;
use domain::access::keys::node::NodeKey;
use domain::drill::statement::{BranchFiles, Finding, Readiness, Statement};
use domain::{NodeId, UnixMs};

use super::fixture::{CLUSTER, Drill, START, at, keyring};
use super::{claim_of, failed};
use crate::bundle::BundleSubject;
use crate::statements::parse;
use crate::{Anchors, Assessment, Severity, Verdict, view};

const CLAIM: &str = "node-signatures";
const VALID: Validity = Validity {
    not_before: UnixMs(1_577_836_800_000),
    not_after: UnixMs(2_208_988_800_000),
};

fn signer(seed: u64) -> NodeSigner {
    NodeSigner::generate(&SeededEntropy::new(seed)).unwrap()
}

/// The key from `seed`, listed for `node`, and endorsed with the certificate of `slot`.
fn key(ca: &Authority, node: u64, seed: u64, slot: u64) -> NodeKey {
    let issued = ca.issue_node(CLUSTER, NodeId(slot), &["node.example"], &[], VALID);
    let issued = issued.unwrap();
    let chain = std::slice::from_ref(&issued.certificate);
    let (node, public) = (NodeId(node), CheckpointKey(signer(seed).public().0));
    let endorsement = endorse(
        (chain, issued.key_pem.as_str()),
        CLUSTER,
        node,
        public,
        START,
    );
    NodeKey {
        node,
        public,
        registered_at: START.minus(1),
        endorsement: Some(endorsement.unwrap()),
    }
}

/// Signs with the cluster key, and with the node key from `seed`.
fn sign(statement: &Statement, seed: Option<u64>) -> String {
    let text = serde_json::to_string(statement).unwrap();
    let signed = match seed {
        Some(seed) => Attestation::sign_as_node(&keyring(1), &signer(seed), text),
        None => Attestation::sign(&keyring(1), text),
    };
    BASE64.encode(&serde_json::to_vec(&signed.unwrap()).unwrap())
}

fn read(text: &str) -> Statement {
    parse(&BASE64.decode(text.as_bytes()).unwrap()).unwrap().1
}

/// Signs every statement again, with the key that `seed_of` selects for its node.
fn sign_all(drill: &mut Drill, seed_of: fn(u64) -> Option<u64>) {
    for text in &mut drill.run.statements {
        let mut statement = read(text);
        let centre = if statement.node == 1 { "east" } else { "west" };
        statement.centre = centre.to_owned();
        *text = sign(&statement, seed_of(statement.node));
    }
}

/// A drill whose two nodes signed with their own keys, and their CA.
fn honest() -> (Drill, Authority) {
    let (mut drill, ca) = (
        Drill::with_accounts(1),
        Authority::create("peer", VALID).unwrap(),
    );
    drill.node_keys = vec![key(&ca, 1, 1, 1), key(&ca, 2, 2, 2)];
    sign_all(&mut drill, Some);
    (drill, ca)
}

/// The position of a node's statement on its digests, and that statement.
fn digests(drill: &Drill, node: u64) -> (usize, Statement) {
    let mut all = drill
        .run
        .statements
        .iter()
        .map(|text| read(text))
        .enumerate();
    all.find(|(_, one)| one.node == node && matches!(one.finding, Finding::Digests { .. }))
        .unwrap()
}

fn with_ca(drill: &Drill, ca: &Authority) -> Assessment {
    drill.assess_with(&Anchors {
        nodes: Some(vec![ca.certificate().clone()]),
        timestamp: None,
    })
}

#[track_caller]
fn assert_claim(assessment: &Assessment, result: Verdict, words: &str) {
    let claim = claim_of(assessment, CLAIM);
    assert!(
        claim.result == result && claim.detail.contains(words),
        "{claim:?}"
    );
    let severity = (result == Verdict::Fail).then_some(Severity::Mismatch);
    assert_eq!(assessment.severity(), severity);
}

#[test]
fn reports_list_each_signer_and_state_what_the_list_rests_on() {
    let (drill, ca) = honest();
    let assessment = drill.assess();
    assert_claim(&assessment, Verdict::Pass, "2 nodes");
    let key = signer(2).public().to_string();
    let json = serde_json::to_value(&assessment).unwrap();
    let expected = serde_json::json!({
        "node": 2, "slot": 2, "centre": "west", "key": key, "checks": ["boundary", "digests", "discards"],
    });
    assert_eq!(json["signers"][1], expected);
    assert!(json["signers_endorsed"].is_null());
    let html = view::html(&assessment).unwrap();
    for part in [key.as_str(), "rests on the cluster key"] {
        assert!(html.contains(part), "{part} is not in {html}");
    }
    assert!(!html.contains("not checked: node"), "{html}");

    let endorsed = with_ca(&drill, &ca);
    assert_claim(&endorsed, Verdict::Pass, "2 nodes");
    assert_eq!(endorsed.signers.signers_endorsed, Some(true));
    let namesake = Authority::create("peer", VALID).unwrap();
    let refused = with_ca(&drill, &namesake);
    assert_claim(&refused, Verdict::Fail, "not endorsed");
    assert_eq!(refused.verdict().1, "Signers not verified");
    assert_eq!(refused.signers.signers_endorsed, Some(false));
}

#[test]
fn a_node_with_several_endorsed_keys_counts_once() {
    let (mut drill, ca) = honest();
    drill.node_keys.push(key(&ca, 1, 7, 1));
    let (_, again) = digests(&drill, 1);
    drill.run.statements.push(sign(&again, Some(7)));
    let assessment = with_ca(&drill, &ca);
    assert_eq!(assessment.signers.signers.len(), 3);
    assert_claim(&assessment, Verdict::Pass, "2 nodes");
}

#[test]
fn genuine_digests_from_an_earlier_drill_fail() {
    let (mut drill, ca) = honest();
    let (position, mut old) = digests(&drill, 2);
    old.at = START.minus(24 * 60 * 60_000);
    drill.run.statements[position] = sign(&old, Some(2));
    let cause = "node 2 signed its digests before this drill";
    assert_claim(&with_ca(&drill, &ca), Verdict::Fail, cause);
}

#[test]
fn one_node_cannot_sign_the_statements_of_another() {
    type SeedOf = fn(u64) -> Option<u64>;
    let cases: [(SeedOf, &str); 3] = [
        (|_| Some(1), "node 2 is signed with the key of node 1"),
        (
            |node| Some(node * node),
            "node 2 is signed with a key that is not registered",
        ),
        (
            |node| (node == 1).then_some(1),
            "node 2 lacks its signature",
        ),
    ];
    for (seed_of, cause) in cases {
        let (mut drill, _) = honest();
        sign_all(&mut drill, seed_of);
        assert_claim(&drill.assess(), Verdict::Fail, cause);
    }
}

#[test]
fn one_key_cannot_serve_two_nodes() {
    let (mut drill, ca) = honest();
    drill.node_keys[1] = key(&ca, 2, 1, 2);
    sign_all(&mut drill, |_| Some(1));
    assert_claim(
        &drill.assess(),
        Verdict::Fail,
        "nodes 1 and 2 have the same key",
    );
}

#[test]
fn a_false_list_of_keys_is_caught_only_with_the_nodes_ca() {
    let (mut drill, ca) = honest();
    drill.node_keys[1] = key(&ca, 2, 4, 1);
    sign_all(&mut drill, |node| Some(node * node));
    assert_claim(&drill.assess(), Verdict::Pass, "2 nodes");
    let cause = "node 2's key is not endorsed";
    assert_claim(&with_ca(&drill, &ca), Verdict::Fail, cause);
    drill.node_keys[1].endorsement = None;
    assert_claim(&with_ca(&drill, &ca), Verdict::Fail, cause);
}

#[test]
fn a_statement_from_before_its_nodes_key_is_not_tested_and_fails_with_the_ca() {
    let (mut drill, ca) = honest();
    sign_all(&mut drill, |node| (node == 1).then_some(1));
    drill.node_keys[1].registered_at = at(30);
    let cause = "node 2 had no key yet";
    assert_claim(&drill.assess(), Verdict::NotTested, cause);
    assert_claim(&with_ca(&drill, &ca), Verdict::Fail, cause);
    drill.node_keys.pop();
    let assessment = drill.assess();
    assert_claim(&assessment, Verdict::NotTested, cause);
    let line = ("Shared key only", "node 2".to_owned());
    assert!(assessment.provenance().contains(&line));
}

#[test]
fn a_bundle_without_node_keys_keeps_its_claims_and_fails_with_the_ca() {
    let (mut drill, ca) = honest();
    let mut claims = drill.assess().claims;
    claims.retain(|claim| claim.id != CLAIM);
    drill.node_keys.clear();
    let assessment = drill.assess();
    assert_eq!(assessment.claims, claims);
    let html = view::html(&assessment).unwrap();
    assert!(html.contains("only the cluster key"), "{html}");
    assert_claim(&with_ca(&drill, &ca), Verdict::Fail, "no node keys");
}

#[test]
fn a_bundle_without_statements_fails_with_the_ca() {
    let (mut drill, ca) = honest();
    drill.subject = Some(BundleSubject::RoleChange {
        sequence: 1,
        terms: None,
        loss_listed: false,
    });
    assert!(drill.assess().claims.iter().all(|claim| claim.id != CLAIM));
    assert_claim(&with_ca(&drill, &ca), Verdict::Fail, "omit --node-ca");
}

#[test]
fn a_second_statement_cannot_hide_a_dissenting_one() {
    let (mut drill, _) = honest();
    let (position, mut dissent) = digests(&drill, 2);
    if let Finding::Digests { full, .. } = &mut dissent.finding {
        *full = "ff".to_owned();
    }
    drill
        .run
        .statements
        .insert(position, sign(&dissent, Some(2)));
    assert_eq!(failed(&drill), [(CLAIM.to_owned(), Severity::Mismatch)]);
    assert_claim(&drill.assess(), Verdict::Fail, "node 2 made two different");
}

#[test]
fn a_node_cannot_agree_with_itself_under_another_id_or_at_another_entry() {
    for (node, later) in [(1_001, 0), (1, 1)] {
        let (mut drill, ca) = honest();
        // Node 1's certificate also vouches for the ids of its replacements.
        drill.node_keys.push(key(&ca, 1_001, 1_001, 1));
        let (position, mut twin) = digests(&drill, 2);
        twin.node = node;
        if let Finding::Digests { entry, .. } = &mut twin.finding {
            entry.index += later;
        }
        drill.run.statements[position] = sign(&twin, Some(node));
        assert_claim(
            &with_ca(&drill, &ca),
            Verdict::Fail,
            "node 1 made two different",
        );
    }
}

#[test]
fn a_claim_names_the_nodes_that_its_statements_leave_out() {
    let (mut drill, ca) = honest();
    drill.node_keys.push(key(&ca, 3, 3, 3));
    let (_, own) = digests(&drill, 1);
    // Node 1 replaces node 2's statement on the boundary, and lists only itself in two others.
    let boundary = read(&drill.run.statements.remove(0)).finding;
    let files = Finding::BranchFiles(BranchFiles {
        nodes: vec![1],
        ..BranchFiles::default()
    });
    let readiness = Finding::Readiness(Box::new(Readiness {
        nodes: vec![1],
        ..Readiness::default()
    }));
    for finding in [boundary, files, readiness] {
        let statement = Statement {
            finding,
            ..own.clone()
        };
        drill.run.statements.push(sign(&statement, Some(1)));
    }
    let assessment = drill.assess();
    for id in ["I1", "branch-files", "readiness-mail"] {
        let what = &claim_of(&assessment, id).what;
        assert!(what.ends_with("(not checked: node 2)"), "{what}");
    }
    let line = ("Key but no statement", "node 3".to_owned());
    assert!(assessment.provenance().contains(&line));
}
