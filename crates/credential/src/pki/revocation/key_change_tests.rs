//! Tests lists that another key signed than the one that issued the card, and delta lists.

use rcgen::{
    BasicConstraints, CertificateRevocationListParams, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod,
    KeyUsagePurpose, RevocationReason, RevokedCertParams, SerialNumber, SigningKey as _,
};
use rustls_pki_types::CertificateDer;

use domain::access::policy::Policy;
use domain::auth::revocation::{Certificate, ListSet, Serial};

use super::*;
use crate::pki::authority::{self, SERIAL_NUMBER_OID, Validity};
use crate::pki::card::{CardIdentity, verify_chain};
use crate::pki::key::PrivateKey;
use crate::pki::x509::der::{self, BIT_STRING, CONTEXT_0, DerElement, SEQUENCE};

/// From 2020 to 2040.
const VALID: Validity = Validity {
    not_before: UnixMs(1_577_836_800_000),
    not_after: UnixMs(2_208_988_800_000),
};
/// 10 June 2023.
const NOW: UnixMs = UnixMs(1_686_391_200_000);
/// The serial number of every card.
const CARD: u8 = 5;
const COMPROMISED: RevocationReason = RevocationReason::KeyCompromise;

/// A key with one certificate.
struct Holder {
    params: rcgen::CertificateParams,
    key: PrivateKey,
    certificate: CertificateDer<'static>,
}

impl Holder {
    /// A CA. Without an issuer, it is self-signed.
    fn new(name: &str, issuer: Option<&Self>) -> Self {
        Self::with(name, issuer, |_| {})
    }

    fn with(
        name: &str,
        issuer: Option<&Self>,
        change: impl FnOnce(&mut rcgen::CertificateParams),
    ) -> Self {
        let mut params = authority::params(name, VALID).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        change(&mut params);
        let key = PrivateKey::generate().unwrap();
        let certificate = match issuer {
            Some(issuer) => params.signed_by(&key, &issuer.as_issuer()),
            None => params.self_signed(&key),
        };
        Self {
            certificate: certificate.unwrap().der().clone(),
            params,
            key,
        }
    }

    fn as_issuer(&self) -> rcgen::Issuer<'_, PrivateKey> {
        rcgen::Issuer::from_params(&self.params, PrivateKey::from_pem(self.key.pem()).unwrap())
    }

    /// Issues another certificate for the name and key of `other`.
    fn certify(&self, other: &Self) -> CertificateDer<'static> {
        let link = other.params.signed_by(&other.key, &self.as_issuer());
        link.unwrap().der().clone()
    }

    fn card(&self, anchors: &Anchors) -> Certificate {
        self.card_chain(anchors).remove(0)
    }

    /// Issues a card that is presented without any intermediate.
    fn card_chain(&self, anchors: &Anchors) -> Vec<Certificate> {
        let card = Self::with("Ida", Some(self), |params| {
            let number = rcgen::DnType::CustomDnType(SERIAL_NUMBER_OID.to_vec());
            params.distinguished_name.push(number, "K1");
            params.serial_number = Some(SerialNumber::from_slice(&[CARD]));
            params.is_ca = IsCa::NoCa;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        });
        let verified = verify_chain(CardIdentity::default(), anchors, &[card.certificate], NOW);
        verified.unwrap().chain
    }

    fn list(&self, entries: &[(u8, RevocationReason)]) -> Vec<u8> {
        let this_update = rcgen::date_time_ymd(2023, 6, 1);
        let entry = |&(serial, reason): &(u8, RevocationReason)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(&[serial]),
            revocation_time: this_update,
            reason_code: Some(reason),
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update,
            next_update: rcgen::date_time_ymd(2023, 7, 1),
            crl_number: SerialNumber::from(7_u64),
            issuing_distribution_point: None,
            revoked_certs: entries.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.as_issuer()).unwrap().der().to_vec()
    }

    fn revoke_card(&self, anchors: &Anchors) -> Result<List, Error> {
        read_at(&self.list(&[(CARD, COMPROMISED)]), anchors, NOW)
    }

    /// Adds an extension that rcgen cannot write to a list, and signs it again.
    fn extend(&self, list: &[u8], extension: &[u8]) -> Vec<u8> {
        let parts = DerElement::parse(list).unwrap().children().unwrap();
        let mut fields = parts[0].children().unwrap();
        let extensions = DerElement::parse(fields.pop().unwrap().content).unwrap();
        let extensions = der::encode(SEQUENCE, &[extensions.content, extension].concat());
        let mut body: Vec<u8> = fields.iter().flat_map(|one| one.raw).copied().collect();
        body.extend(der::encode(CONTEXT_0, &extensions));
        let body = der::encode(SEQUENCE, &body);
        let signature = [vec![0], self.key.sign(&body).unwrap()].concat();
        let signature = der::encode(BIT_STRING, &signature);
        der::encode(SEQUENCE, &[body, parts[1].raw.to_vec(), signature].concat())
    }
}

fn trust(anchors: &[&Holder], intermediates: &[&CertificateDer<'static>]) -> Anchors {
    let anchors: Vec<_> = anchors.iter().map(|one| one.certificate.clone()).collect();
    let intermediates: Vec<_> = intermediates.iter().copied().cloned().collect();
    let anchors = Anchors::from_certificates(&anchors).unwrap();
    anchors.with_intermediates(&intermediates).unwrap()
}

/// Whether a list by `signer` revokes and covers a card from `issuer`.
fn reaches(signer: &Holder, issuer: &Holder, anchors: &Anchors) -> bool {
    let (list, card) = (signer.revoke_card(anchors).unwrap(), issuer.card(anchors));
    let lists = ListSet::new([&list].into_iter());
    let covers = lists.covers(&card, &Policy::default(), NOW);
    assert_eq!(lists.revokes(&card), covers);
    covers
}

#[test]
fn either_key_of_an_intermediate_revokes_the_cards_of_the_other() {
    let root = Holder::new("root", None);
    let [old, new, other] = ["Cards", "CARDS", "Staff"].map(|name| Holder::new(name, Some(&root)));
    let configured = [&old.certificate, &new.certificate, &other.certificate];
    for anchors in [
        trust(&[&root], &configured),
        trust(&[&root, &old], &configured),
        trust(&[&root, &old, &new, &other], &[]),
        trust(&[&old, &new, &other], &[]),
    ] {
        assert!(reaches(&new, &old, &anchors) && reaches(&old, &new, &anchors));
        assert!(!reaches(&other, &old, &anchors));
    }
}

#[test]
fn keys_of_a_root_are_one_authority_only_if_one_certifies_the_other() {
    let [old, new] = ["root"; 2].map(|name| Holder::new(name, None));
    let (new_with_old, old_with_new) = (old.certify(&new), new.certify(&old));
    for anchors in [
        trust(&[&old], &[&new_with_old]),
        trust(&[&new], &[&old_with_new]),
        trust(&[&old, &new], &[&new_with_old]),
        trust(&[&old, &new], &[&old_with_new]),
    ] {
        assert!(reaches(&new, &old, &anchors) && reaches(&old, &new, &anchors));
    }
    assert!(!reaches(&new, &old, &trust(&[&old, &new], &[])));
    assert_eq!(new.revoke_card(&trust(&[&old], &[])), Err(Error::Signature));
}

#[test]
fn authority_with_the_same_name_under_another_anchor_revokes_nothing() {
    let [ours, theirs] = ["our root", "their root"].map(|name| Holder::new(name, None));
    let [own, namesake] = [&ours, &theirs].map(|root| Holder::new("cards", Some(root)));
    let configured = [&own.certificate, &namesake.certificate];
    for anchors in [
        trust(&[&ours, &theirs], &configured),
        trust(&[&own, &namesake], &[]),
    ] {
        assert!(!reaches(&namesake, &own, &anchors));
    }
}

#[test]
fn cross_certified_key_is_revoked_whatever_the_order_of_the_anchors() {
    let [one, other] = ["root A", "root B"].map(|name| Holder::new(name, None));
    let [old, new] = [&one, &other].map(|root| Holder::new("cards", Some(root)));
    let configured = [&old.certificate, &other.certify(&old), &new.certificate];
    for anchors in [[&one, &other], [&other, &one]] {
        assert!(reaches(&new, &old, &trust(&anchors, &configured)));
    }
}

#[test]
fn list_still_revokes_after_its_anchor_became_an_intermediate() {
    let [root, next] = ["root"; 2].map(|name| Holder::new(name, None));
    let [old, new] = ["cards"; 2].map(|name| Holder::new(name, Some(&root)));
    let configured = [&old.certificate, &new.certificate, &next.certify(&root)];
    let list = new.revoke_card(&trust(&[&root], &configured[..2])).unwrap();
    let replaced = trust(&[&next], &configured);
    assert!(ListSet::new([&list].into_iter()).revokes(&old.card(&replaced)));
    assert!(replaced.trusts(&list) && !trust(&[&next], &[]).trusts(&list));
}

#[test]
fn later_certificate_of_a_key_is_preferred_because_the_earlier_may_be_revoked() {
    let root = Holder::new("root", None);
    let mut issuer = Holder::with("cards", Some(&root), |params| {
        params.serial_number = Some(SerialNumber::from_slice(&[1]));
    });
    issuer.params.serial_number = Some(SerialNumber::from_slice(&[2]));
    issuer.params.not_after = rcgen::date_time_ymd(2041, 1, 1);
    let anchors = trust(&[&root], &[&issuer.certificate, &root.certify(&issuer)]);
    assert_eq!(issuer.card_chain(&anchors)[1].serial, Serial(vec![2]));
}

#[test]
fn separate_signing_key_needs_crl_sign_and_a_valid_path() {
    let root = Holder::new("root", None);
    let issuer = Holder::new("cards", Some(&root));
    let signer = |parent: &Holder, usages: &[KeyUsagePurpose], year| {
        Holder::with("cards", Some(parent), |params| {
            params.is_ca = IsCa::ExplicitNoCa;
            params.key_usages = usages.to_vec();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
        })
    };
    let lists_only = [KeyUsagePurpose::CrlSign];
    let good = signer(&root, &lists_only, 2030);
    let configured = [&issuer.certificate, &good.certificate];
    assert!(reaches(&good, &issuer, &trust(&[&root], &configured)));

    let invalid = Error::InvalidSigner;
    let end_entity = Holder::with("Eve", Some(&root), |params| {
        params.is_ca = IsCa::ExplicitNoCa;
    });
    for (bad, error) in [
        (signer(&root, &[], 2030), Error::KeyUsage),
        (
            signer(&root, &lists_only, 2022),
            invalid(CardRejection::Expired),
        ),
        (
            signer(&end_entity, &lists_only, 2030),
            invalid(CardRejection::NotAnAuthority),
        ),
    ] {
        let anchors = trust(&[&root], &[&bad.certificate, &end_entity.certificate]);
        assert_eq!(bad.revoke_card(&anchors), Err(error));
    }
}

#[test]
fn only_a_delta_list_removes_entries() {
    /// A critical `deltaCRLIndicator` with the base number 6.
    const DELTA: &[u8] = b"\x30\x0d\x06\x03\x55\x1d\x1b\x01\x01\xff\x04\x03\x02\x01\x06";
    /// An empty `freshestCRL`.
    const FRESHEST: &[u8] = b"\x30\x09\x06\x03\x55\x1d\x2e\x04\x02\x30\x00";
    let root = Holder::new("root", None);
    let file = root.list(&[
        (1, COMPROMISED),
        (2, RevocationReason::CertificateHold),
        (3, RevocationReason::RemoveFromCrl),
    ]);
    let anchors = trust(&[&root], &[]);
    let [full, delta] = [FRESHEST, DELTA]
        .map(|extension| read_at(&root.extend(&file, extension), &anchors, NOW).unwrap());
    let serials = [1, 2, 3].map(|byte| Serial(vec![byte]));
    assert_eq!(full.serials, serials);
    assert!(full.announces_deltas && full.delta.is_none());
    assert_eq!(delta.base_number_text().as_deref(), Some("6"));
    assert_eq!(delta.serials, serials[..2]);
    assert_eq!(delta.holds, serials[1..2]);
    assert_eq!(delta.removed(), &serials[2..]);
}

#[test]
fn configured_intermediate_is_named_to_browsers_but_is_not_trusted() {
    let [root, stranger] = ["root", "stranger"].map(|name| Holder::new(name, None));
    let issuer = Holder::new("cards", Some(&root));
    let anchors = trust(&[&root], &[&issuer.certificate, &stranger.certificate]);
    let name = ParsedCertificate::parse(&issuer.certificate)
        .unwrap()
        .subject;
    assert!(anchors.subject_names().contains(&name.raw));
    assert_eq!(anchors.authorities().len(), 2);
    assert!(anchors.warnings()[0].contains("CN=stranger"));
    assert_eq!(stranger.revoke_card(&anchors), Err(Error::Signature));
}

#[test]
fn list_that_names_a_trust_anchor_is_detected() {
    let root = Holder::new("root", None);
    let issuer = Holder::with("cards", Some(&root), |params| {
        params.serial_number = Some(SerialNumber::from_slice(&[CARD]));
    });
    let anchors = trust(&[&root, &issuer], &[]);
    let by_root = root.revoke_card(&anchors).unwrap();
    assert_eq!(anchors.listed_in(&by_root), [&anchors.issuers()[1]]);
    let by_itself = issuer.revoke_card(&anchors).unwrap();
    assert!(anchors.listed_in(&by_itself).is_empty());
}
