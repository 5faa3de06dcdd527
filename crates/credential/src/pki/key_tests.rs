//! Tests every supported key type and encoding: as a CA, in a request and in an approval.

use std::collections::BTreeMap;

use domain::access::approval::Statement;
use domain::{ClusterId, Digest, NodeId, UnixMs};

use super::authority::{self, Authority, Validity};
use super::bundle::{Bundle, ChainEnd};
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
        assert_eq!(approval::check_key(&signed.certificate), Ok(()));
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
    let wrong_kind = PublicKey::from_request(key.pem()).unwrap_err().to_string();
    assert!(wrong_kind.contains("holds a private key"), "{wrong_kind}");
    let older_label = request.replace("CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST");
    assert_eq!(PublicKey::from_request(&older_label), Ok(public));
}

#[test]
fn pem_errors_name_their_cause() {
    let ca = Authority::create("test", VALIDITY).unwrap();
    let (pem, key) = (ca.certificate_pem(), ca.key_pem());
    let relabelled = |label: &str| pem.replace("CERTIFICATE", label);
    for (text, cause) in [
        (" \n".to_owned(), "is empty"),
        ("0\u{fffd}\u{1}".to_owned(), "is not PEM"),
        (pem[..pem.len() / 2].to_owned(), "is truncated"),
        (pem.replacen("MII", "M?I", 1), "is damaged"),
        (relabelled("PKCS7"), "openssl pkcs7 -print_certs"),
        (relabelled("CERTIFICATE REQUEST"), "a certificate request"),
        (key.to_owned(), "holds a private key"),
    ] {
        let error = certificate::from_pem(&text).unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
    let header = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    for (text, cause) in [
        (key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "is encrypted"),
        (key.replacen("KEY-----\n", header, 1), "is encrypted"),
        (key.replace("PRIVATE", "OPENSSH PRIVATE"), "an OpenSSH key"),
        (key.replace("PRIVATE", "PUBLIC"), "holds a public key"),
        (key[..key.len() / 2].to_owned(), "is truncated"),
        (pem.to_owned(), "holds a certificate"),
    ] {
        let error = PrivateKey::from_pem(&text).err().unwrap().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn concatenated_certificate_files_are_read_in_full() {
    let ca = Authority::create("test", VALIDITY).unwrap();
    let pem = ca.certificate_pem().trim_end();
    for joint in ["", "\n", "\r\n", "\u{feff}", "\n\u{feff}"] {
        let read = certificate::from_pem(&format!("{pem}{joint}{pem}")).unwrap();
        assert_eq!(read.len(), 2, "{joint:?}");
    }
}

#[test]
fn a_chain_is_completed_with_its_own_intermediates_only() {
    let root = Authority::create_root("root", VALIDITY).unwrap();
    let upper = root.create_intermediate("upper", VALIDITY).unwrap();
    let lower = upper.create_intermediate("lower", VALIDITY).unwrap();
    let other = root.create_intermediate("other", VALIDITY).unwrap();
    let bundle = |cas: &[&Authority]| {
        let pem: String = cas.iter().map(|ca| ca.certificate_pem()).collect();
        Bundle::from_pem(&pem).unwrap()
    };
    let key = PrivateKey::generate().unwrap();
    let leaf = lower.certify(&operator(), key.public(), VALIDITY).unwrap();
    let (leaf, trusted) = (Bundle::from_pem(&leaf).unwrap(), bundle(&[&root]));
    assert!(leaf.has_only_leaves() && !trusted.has_only_leaves());
    assert!(!trusted.accepts(leaf.certificates(), NOW));
    let missing = ChainEnd::MissingIssuer("CN=lower".to_owned());
    assert_eq!(leaf.chain_end(), Some(missing));

    let gap = |anchors: &[&Authority]| {
        let anchors = bundle(anchors);
        leaf.completed_from(&anchors).gap_below_a_root_in(&anchors)
    };
    assert_eq!(gap(&[&root, &lower]).as_deref(), Some("CN=upper"));
    assert_eq!(
        (gap(&[&lower]), gap(&[&root, &upper, &lower])),
        (None, None)
    );

    let chain = leaf.completed_from(&bundle(&[&root, &other, &upper, &lower]));
    assert_eq!(chain, leaf.followed_by(&bundle(&[&lower, &upper])));
    assert!(trusted.accepts(chain.certificates(), NOW));
    let end = chain.followed_by(&trusted).chain_end();
    assert_eq!(end, Some(ChainEnd::Root("CN=root".to_owned())));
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
