//! Tests card verification with software cards.

use rcgen::{DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose};

use super::*;
use crate::pki::authority::{self, SERIAL_NUMBER_OID};
use crate::pki::card::{self, Anchors, VerifiedCard, verify};
use crate::pki::revocation;
use domain::auth::portal::Portal;
use domain::auth::revocation::Certificate;
use domain::line::{LineId, LineRef};
use domain::primitives::id::{ClusterId, SessionId};
use domain::{Digest, UnixMs};

/// A validity period from 2020 to 2040.
const VALIDITY: Validity = Validity {
    not_before: UnixMs(1_577_836_800_000),
    not_after: UnixMs(2_208_988_800_000),
};
/// The tests' current time: 10 June 2023, 18:00 in Hong Kong.
const NOW: UnixMs = UnixMs(1_686_391_200_000);

struct Fixture {
    authority: Authority,
    anchors: Anchors,
    card: SoftwareCard,
}

fn fixture() -> Fixture {
    let authority = Authority::create("test card CA", VALIDITY).unwrap();
    let anchors = Anchors::from_pem(authority.certificate_pem()).unwrap();
    let number = CardNumber::parse("SC-0001").unwrap();
    let card = SoftwareCard::issue(&authority, &number, "Wong Tai", VALIDITY).unwrap();
    Fixture {
        authority,
        anchors,
        card,
    }
}

impl Fixture {
    fn verify(&self, challenge: &Challenge, signature: &[u8]) -> Result<VerifiedCard, card::Error> {
        self.verify_at(challenge, signature, NOW)
    }

    fn verify_at(
        &self,
        challenge: &Challenge,
        signature: &[u8],
        now: UnixMs,
    ) -> Result<VerifiedCard, card::Error> {
        verify(&self.anchors, self.card.chain(), challenge, signature, now)
    }

    fn signed(&self, challenge: &Challenge) -> Vec<u8> {
        self.card.sign(challenge).unwrap()
    }

    fn swap_card(&mut self, change: impl FnOnce(&mut rcgen::CertificateParams)) {
        let mut params = authority::params("Wong Tai", VALIDITY).unwrap();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        change(&mut params);
        let issued = self.authority.issue(&params).unwrap();
        let pem = format!("{}{}", issued.certificate_pem, *issued.key_pem);
        self.card = SoftwareCard::from_pem(&pem).unwrap();
    }
}

fn number_type() -> DnType {
    DnType::CustomDnType(SERIAL_NUMBER_OID.to_vec())
}

fn challenge() -> Challenge {
    Challenge {
        line: LineRef {
            cluster: ClusterId([7; 16]),
            line: LineId::Main,
            epoch: 1,
        },
        portal: Portal::Ccms,
        option: "ccms-smartcard-online-and-reports".to_owned(),
        user_id: "C001USER1".to_owned(),
        nonce: [9; 16],
        expires_at: NOW.plus(120_000),
    }
}

#[test]
fn s36_valid_card_signature_verifies_and_gives_the_card_number() {
    let fixture = fixture();
    let challenge = challenge();
    let verified_card = fixture
        .verify(&challenge, &fixture.signed(&challenge))
        .unwrap();
    assert_eq!(verified_card.number.as_str(), "SC-0001");
}

#[test]
fn s36_signature_is_valid_for_one_challenge_only() {
    let fixture = fixture();
    let signed = challenge();
    let signature = fixture.signed(&signed);
    let branch = LineId::Branch {
        session: SessionId::parse("s2").unwrap(),
        genesis: Digest([1; 32]),
    };
    let other_branch = LineId::Branch {
        session: SessionId::parse("s2").unwrap(),
        genesis: Digest([2; 32]),
    };
    let changes: [fn(&mut Challenge); 7] = [
        |c| c.line.cluster = ClusterId([8; 16]),
        |c| c.line.epoch = 2,
        |c| c.portal = Portal::Dms,
        |c| c.option = "dms-smartcard-security".to_owned(),
        |c| c.user_id = "C001USER2".to_owned(),
        |c| c.nonce = [8; 16],
        |c| c.expires_at = c.expires_at.plus(1),
    ];
    let mut others: Vec<Challenge> = changes
        .into_iter()
        .map(|change| {
            let mut other = signed.clone();
            change(&mut other);
            other
        })
        .collect();
    for line in [branch, other_branch] {
        let mut other = signed.clone();
        other.line.line = line;
        others.push(other);
    }
    for other in &others {
        let refused = fixture.verify(other, &signature);
        assert_eq!(refused, Err(card::Error::Signature), "{other:?}");
    }
    let mut all: Vec<_> = others.iter().map(Challenge::to_bytes).collect();
    all.sort();
    all.dedup();
    assert_eq!(all.len(), others.len());
}

#[test]
fn s36_card_challenge_starts_with_a_domain_separation_prefix() {
    let bytes = challenge().to_bytes();
    assert!(bytes.starts_with(b"tidemark card login v1\0"));
}

#[test]
fn s36_a_card_of_another_authority_is_refused() {
    let (ours, theirs) = (fixture(), fixture());
    let challenge = challenge();
    let refused = verify(
        &ours.anchors,
        theirs.card.chain(),
        &challenge,
        &theirs.signed(&challenge),
        NOW,
    );
    assert!(matches!(refused, Err(card::Error::Chain(_))), "{refused:?}");
}

#[test]
fn s36_ca_certificate_in_the_presented_chain_is_not_trusted() {
    let (ours, theirs) = (fixture(), fixture());
    let challenge = challenge();
    let mut chain = theirs.card.chain().to_vec();
    chain.push(theirs.authority.certificate().clone());
    let signature = theirs.signed(&challenge);
    let check =
        |chain: &[CertificateDer<'_>]| verify(&ours.anchors, chain, &challenge, &signature, NOW);
    assert!(matches!(check(&chain), Err(card::Error::Chain(_))));
    let long = vec![chain[0].clone(); card::CHAIN_MAX + 1];
    assert_eq!(check(&long), Err(card::Error::ChainLength));
    assert_eq!(check(&[]), Err(card::Error::ChainLength));
}

#[test]
fn card_verifies_through_a_chain_of_intermediate_cas_that_can_each_publish_a_crl_s36() {
    let root = Authority::create_root("test root CA", VALIDITY).unwrap();
    let middle = root
        .create_intermediate("test middle CA", VALIDITY)
        .unwrap();
    let issuing = middle
        .create_intermediate("test card CA", VALIDITY)
        .unwrap();
    let anchors = Anchors::from_pem(root.certificate_pem()).unwrap();
    let number = CardNumber::parse("SC-0001").unwrap();
    let card = SoftwareCard::issue(&issuing, &number, "Wong Tai", VALIDITY);
    let card = card.unwrap();
    let challenge = challenge();
    let signature = card.sign(&challenge).unwrap();
    let checked =
        |chain: &[CertificateDer<'_>]| verify(&anchors, chain, &challenge, &signature, NOW);
    let verified_card = checked(card.chain()).unwrap();
    assert_eq!(verified_card.number, number);

    let above = [&issuing, &middle, &root];
    assert_eq!(verified_card.chain.len(), above.len());
    for (certificate, authority) in verified_card.chain.iter().zip(above) {
        let revoked = [certificate.serial.clone()];
        let list = authority.revoke(1, &revoked, VALIDITY).unwrap();
        let file = format!("{list}{}", authority.chain_pem());
        let list = revocation::read(file.as_bytes(), root.certificate_pem()).unwrap();
        assert_eq!(list.issuer.id, certificate.issuer);
        assert_eq!(list.serials, revoked);
        assert!(anchors.has(list.anchor));
    }

    // If any intermediate certificate is missing, the card no longer chains to the trust anchor.
    for lost in 1..above.len() {
        let mut chain = card.chain().to_vec();
        chain.remove(lost);
        assert!(matches!(checked(&chain), Err(card::Error::Chain(_))));
    }
}

#[test]
fn signature_made_by_a_different_card_is_rejected() {
    let mut fixture = fixture();
    let challenge = challenge();
    let signature = fixture.signed(&challenge);
    fixture.swap_card(|params| params.distinguished_name.push(number_type(), "SC-0001"));
    let refused = fixture.verify(&challenge, &signature);
    assert_eq!(refused, Err(card::Error::Signature));
    assert!(
        fixture
            .verify(&challenge, &fixture.signed(&challenge))
            .is_ok()
    );
    for bad in [vec![], vec![0; 64], vec![0; card::SIGNATURE_BYTES_MAX + 1]] {
        assert_eq!(
            fixture.verify(&challenge, &bad),
            Err(card::Error::Signature)
        );
    }
}

#[test]
fn card_challenge_is_rejected_once_it_expires() {
    let fixture = fixture();
    let challenge = challenge();
    let signature = fixture.signed(&challenge);
    let at = |now| fixture.verify_at(&challenge, &signature, now);
    assert!(at(challenge.expires_at.minus(1)).is_ok());
    assert_eq!(at(challenge.expires_at), Err(card::Error::Expired));
}

#[test]
fn card_validity_is_checked_against_cluster_time() {
    let fixture = fixture();
    let mut challenge = challenge();
    challenge.expires_at = UnixMs(u64::MAX);
    let signature = fixture.signed(&challenge);
    let at = |now| fixture.verify_at(&challenge, &signature, now);
    assert!(at(VALIDITY.not_before).is_ok());
    for outside in [
        VALIDITY.not_before.minus(1_000),
        VALIDITY.not_after.plus(1_000),
    ] {
        assert!(matches!(at(outside), Err(card::Error::Chain(_))));
    }
}

#[test]
fn crl_entry_for_a_card_has_the_same_issuer_id_and_serial_as_the_verified_card_s36() {
    let (ours, theirs) = (fixture(), fixture());
    let challenge = challenge();
    let verified_card = ours.verify(&challenge, &ours.signed(&challenge)).unwrap();
    let revoked = [verified_card.chain[0].serial.clone()];
    let list = ours.authority.revoke(1, &revoked, VALIDITY).unwrap();
    let list = revocation::read(list.as_bytes(), ours.authority.certificate_pem()).unwrap();
    let from_list = Certificate {
        issuer: list.issuer.id,
        serial: list.serials[0].clone(),
        coverage: verified_card.chain[0].coverage.clone(),
        authority: Some(domain::auth::revocation::AuthorityId {
            also_under: vec![list.anchor],
            ..ours.anchors.authorities()[0].1.clone()
        }),
    };
    assert_eq!(verified_card.chain, [from_list]);
    assert!(ours.anchors.has(list.issuer.id));
    // A CA with the same name but a different key is a different issuer.
    assert_eq!(theirs.anchors.issuers()[0].name, list.issuer.name);
    assert!(!theirs.anchors.has(list.issuer.id));
}

#[test]
fn certificate_without_card_number_or_required_usage_is_rejected() {
    let mut fixture = fixture();
    let challenge = challenge();
    let mut refused = |change: fn(&mut rcgen::CertificateParams)| {
        fixture.swap_card(change);
        let signature = fixture.signed(&challenge);
        fixture.verify(&challenge, &signature).err()
    };
    let number = |params: &mut rcgen::CertificateParams| {
        params.distinguished_name.push(number_type(), "SC-0001");
    };
    assert_eq!(refused(number), None);
    assert_eq!(refused(|_| {}), Some(card::Error::Number));
    assert_eq!(
        refused(|params| params.distinguished_name.push(number_type(), "SC 0001/x")),
        Some(card::Error::Number)
    );
    assert_eq!(
        refused(|params| params.key_usages = vec![KeyUsagePurpose::KeyEncipherment]),
        Some(card::Error::KeyUsage)
    );
    assert_eq!(
        refused(|params| params.key_usages.clear()),
        Some(card::Error::KeyUsage)
    );
    assert_eq!(
        refused(|params| params.extended_key_usages.clear()),
        Some(card::Error::ExtendedKeyUsage)
    );
    assert_eq!(
        refused(|params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        }),
        Some(card::Error::ExtendedKeyUsage)
    );
    assert_eq!(
        refused(|params| {
            params.distinguished_name.push(number_type(), "SC-0001");
            let logon = vec![1, 3, 6, 1, 4, 1, 311, 20, 2, 2];
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Other(logon)];
        }),
        None
    );
}

#[test]
fn software_card_loaded_from_pem_signs_validly() {
    let fixture = fixture();
    let challenge = challenge();
    let loaded = SoftwareCard::from_pem(fixture.card.pem()).unwrap();
    let signature = loaded.sign(&challenge).unwrap();
    assert!(fixture.verify(&challenge, &signature).is_ok());
    assert!(matches!(
        SoftwareCard::from_pem("").err(),
        Some(Error::Pem(_))
    ));
}
