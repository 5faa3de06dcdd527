//! Tests every supported key type and encoding: as a CA, in a request and in an approval.

use std::collections::BTreeMap;

use domain::access::approval::Statement;
use domain::apply::rules;
use domain::{ClusterId, Digest, NodeId, UnixMs};

use super::authority::{self, Authority, Validity};
use super::bundle::Bundle;
use super::certificate::{self, Holder};
use super::key::{Error, PrivateKey, PublicKey};
use super::subject::Subject;
use crate::approval;

const NOW: UnixMs = UnixMs(1_700_000_000_000);
const VALIDITY: Validity = Validity {
    not_before: UnixMs(1_600_000_000_000),
    not_after: UnixMs(1_900_000_000_000),
};
const CLUSTER: ClusterId = ClusterId([7; 16]);

fn fixtures(table: &str) -> BTreeMap<String, String> {
    let mut all: BTreeMap<String, BTreeMap<String, String>> =
        toml::from_str(include_str!("test_keys.toml")).unwrap();
    all.remove(table).unwrap()
}

fn operator() -> Subject {
    Subject::new(Some(CLUSTER), Holder::Operator("kay".parse().unwrap()))
}

fn statement() -> Statement {
    Statement {
        cluster: CLUSTER,
        epoch: 1,
        act: "session.open".to_owned(),
        arguments: Digest::ZERO,
        index: 41,
        expires_at: NOW.plus(1_000),
    }
}

#[test]
fn every_supported_key_type_can_request_a_certificate_and_sign_approvals() {
    let ca = Authority::create("test", VALIDITY).unwrap();
    for (name, pem) in fixtures("can_approve") {
        let key = PrivateKey::from_pem(&pem).unwrap();
        let public = PublicKey::from_request(&operator().request(&key).unwrap()).unwrap();
        let certified = ca.certify(&operator(), &public, VALIDITY).unwrap();
        let mut signed = approval::sign(&pem, &certified, statement()).unwrap();
        assert_eq!(
            approval::verify(public.pin(), &signed, NOW),
            Ok(()),
            "{name}"
        );
        let needed = match name.starts_with("p256") {
            true => rules::V1,
            false => rules::V3,
        };
        assert_eq!(approval::rules_needed(&signed.certificate), Ok(needed));
        signed.statement.index += 1;
        assert_eq!(
            approval::verify_signature(&signed),
            Err(approval::Error::Signature)
        );
    }
}

#[test]
fn unsupported_keys_cannot_sign_approvals() {
    let ca = Authority::create("test", VALIDITY).unwrap();
    for (name, pem) in fixtures("cannot_approve") {
        let refused = approval::sign(&pem, ca.certificate_pem(), statement());
        assert_eq!(refused.err(), Some(approval::Error::Key), "{name}");
    }
}

#[test]
fn ca_key_of_every_supported_type_loads_only_with_its_matching_certificate() {
    let other = Authority::create("other", VALIDITY).unwrap();
    let leaf = PrivateKey::generate().unwrap();
    for (name, pem) in fixtures("can_approve") {
        let key = PrivateKey::from_pem(&pem).unwrap();
        let mut params = authority::params("own", VALIDITY).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = params.self_signed(&key).unwrap().pem();
        let ca = Authority::load(&root, &pem).unwrap();
        let certified = ca.certify(&operator(), leaf.public(), VALIDITY).unwrap();
        let chain = certificate::from_pem(&certified).unwrap();
        let accepts = |pem: &str| Bundle::from_pem(pem).unwrap().accepts(&chain, NOW);
        assert!(
            accepts(&root) && !accepts(other.certificate_pem()),
            "{name}"
        );
        let mismatch = Authority::load(other.certificate_pem(), &pem);
        assert!(matches!(mismatch, Err(authority::Error::KeyMismatch)));
    }
}

#[test]
fn csr_must_be_validly_self_signed_and_contributes_only_its_public_key() {
    let request = &fixtures("requests")["p384"];
    let public = PublicKey::from_request(request).unwrap();
    let key = PrivateKey::from_pem(&fixtures("can_approve")["p384-sec1"]).unwrap();
    assert_eq!(&public, key.public());
    let ca = Authority::create("test", VALIDITY).unwrap();
    let certified = ca.certify(&operator(), &public, VALIDITY).unwrap();
    assert!(!Bundle::from_pem(&certified).unwrap().has_only_cas());

    let lines: Vec<&str> = request.lines().collect();
    let in_signature = lines[lines.len() - 3];
    let reversed: String = in_signature.chars().rev().collect();
    let altered = PublicKey::from_request(&request.replace(in_signature, &reversed));
    assert_eq!(altered, Err(Error::RequestSignature));
    assert_eq!(PublicKey::from_request(key.pem()), Err(Error::NoRequest));
}

#[test]
fn a_renewed_certificate_keeps_its_names_and_key_but_not_its_serial_number() {
    let ca = Authority::create("test", VALIDITY).unwrap();
    let subject = Subject {
        names: vec!["login.example".to_owned(), "east-1".to_owned()],
        addresses: vec!["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()],
        ..Subject::new(Some(CLUSTER), Holder::Node(NodeId(1)))
    };
    let key = PrivateKey::generate().unwrap();
    let serials = [(); 2].map(|()| {
        let pem = ca.certify(&subject, key.public(), VALIDITY).unwrap();
        let der = certificate::from_pem(&pem).unwrap().remove(0);
        assert_eq!(Subject::from_certificate(&der).unwrap(), subject);
        assert_eq!(&PublicKey::from_certificate(&der).unwrap(), key.public());
        let serial = certificate::parse(&der).unwrap().raw_serial_as_string();
        serial.replace(':', "")
    });
    assert_ne!(serials[0], serials[1]);
}
