//! Tests smartcards and revocation lists in the forms that real CAs issue. `fixtures.py` defines
//! the cases.

use data_encoding::BASE64;
use rustls_pki_types::CertificateDer;

use domain::ClusterId;
use domain::access::policy::Policy;
use domain::auth::revocation::{IssuerId, List};
use domain::line::LineId;

use super::*;
use crate::pki::revocation;

/// The tests' current time: 10 June 2023.
const NOW: UnixMs = UnixMs(1_686_391_200_000);

#[derive(serde::Deserialize)]
struct Fixtures {
    card: Vec<Case>,
    list: Vec<Case>,
}

#[derive(serde::Deserialize)]
struct Case {
    title: String,
    expect: String,
    anchor: String,
    chain: Vec<String>,
    #[serde(default)]
    identity: CardIdentity,
    /// A card's signature or a revocation list, in base64.
    #[serde(rename = "signature", alias = "der")]
    signed: String,
}

fn fixtures() -> Fixtures {
    toml::from_str(include_str!("fixtures.toml")).unwrap()
}

fn decoded(text: &str) -> Vec<u8> {
    BASE64.decode(text.as_bytes()).unwrap()
}

fn titled<'a>(cases: &'a [Case], title: &str) -> &'a Case {
    cases.iter().find(|case| case.title == title).unwrap()
}

impl Case {
    fn anchors(&self) -> Anchors {
        Anchors::from_certificates(&[decoded(&self.anchor).into()]).unwrap()
    }

    fn chain(&self) -> Vec<Vec<u8>> {
        self.chain.iter().map(|one| decoded(one)).collect()
    }

    fn log_in(&self, chain: &[Vec<u8>], user_id: &str) -> Result<VerifiedCard, Error> {
        let challenge = Challenge {
            line: LineRef {
                cluster: ClusterId([7; 16]),
                line: LineId::Main,
                epoch: 1,
            },
            portal: Portal::Ccms,
            option: "card".to_owned(),
            user_id: user_id.to_owned(),
            nonce: [9; 16],
            expires_at: NOW.plus(60_000),
        };
        let signature = decoded(&self.signed);
        verify_as(
            self.identity,
            &self.anchors(),
            chain,
            &challenge,
            &signature,
            NOW,
        )
    }

    fn list(&self) -> Result<List, revocation::Error> {
        let chain = self.chain();
        let chain: Vec<_> = chain
            .iter()
            .filter_map(|der| ParsedCertificate::parse(der))
            .collect();
        revocation::read_der(&decoded(&self.signed), &self.anchors(), &chain, Some(NOW))
    }
}

#[test]
fn each_sample_card_certificate_is_accepted_or_rejected_as_its_fixture_expects() {
    for case in fixtures().card {
        let result = match case.log_in(&case.chain(), "U1") {
            Ok(verified) => verified.number.to_string(),
            Err(error) => format!("{:?}", error.reason()),
        };
        assert_eq!(result, case.expect, "{}", case.title);
    }
}

#[test]
fn card_with_any_key_algorithm_fails_on_a_wrong_challenge_or_an_altered_certificate() {
    for case in fixtures().card.iter().filter(|case| case.expect == "K1") {
        let mut chain = case.chain();
        assert_eq!(
            case.log_in(&chain, "U2"),
            Err(Error::Signature),
            "{}",
            case.title
        );
        let number = chain[0].windows(4).position(|bytes| bytes == b"\x13\x02K1");
        chain[0][number.unwrap() + 3] = b'2';
        let forged = Error::Chain(CardRejection::CertificateSignature);
        assert_eq!(case.log_in(&chain, "U1"), Err(forged), "{}", case.title);
    }
}

#[test]
fn each_sample_crl_is_parsed_or_rejected_as_its_fixture_expects() {
    for case in fixtures().list {
        let result = match case.list() {
            Ok(list) => {
                assert_eq!(list.serials[0].as_bytes(), [5], "{}", case.title);
                let label = list.partition.as_ref().map_or("", |one| &one.label);
                format!("{} {label}", list.number_text())
            }
            Err(error) => format!("{error:?}"),
        };
        assert_eq!(result.trim_end(), case.expect, "{}", case.title);
    }
}

#[test]
fn card_is_covered_only_by_the_crl_that_its_distribution_point_names() {
    let fixtures = fixtures();
    let card = titled(&fixtures.card, "critical distribution point");
    let verified = card.log_in(&card.chain(), "U1").unwrap();
    let policy = Policy {
        revocation_list_required: true,
        ..Policy::default()
    };
    for (title, covers) in [
        ("partition a", true),
        ("partition b", false),
        ("authorities only", false),
    ] {
        let lists = [titled(&fixtures.list, title).list().unwrap()];
        let current = verified.chain[0].check_lists_current(lists.iter(), &policy, NOW);
        assert_eq!(current.is_ok(), covers, "{title}");
    }
}

/// Stored revocation lists are looked up by issuer id, so the ids must stay as release 0.1.0
/// computed them.
#[test]
fn card_issuer_ids_are_computed_the_same_way_as_in_release_0_1_0() {
    for case in fixtures().card {
        let der = CertificateDer::from(decoded(&case.anchor));
        let old = webpki::anchor_from_trusted_cert(&der).unwrap();
        let parts: [&[u8]; 2] = [&old.subject, &old.subject_public_key_info];
        let id = IssuerId(Digest::of("tidemark card issuer", &parts));
        assert!(case.anchors().has(id), "{}", case.title);
    }
}

#[test]
fn trust_anchor_with_a_weak_key_or_without_the_ca_flag_causes_a_warning() {
    let cards = fixtures().card;
    for case in &cards {
        let warnings = case.anchors().warnings();
        let unusable = warnings
            .iter()
            .any(|text| text.contains("CN=Weak") && text.contains("never"));
        assert_eq!(unusable, case.title == "RSA-1024 anchor", "{}", case.title);
        assert_eq!(warnings.len(), usize::from(unusable), "{warnings:?}");
    }
    let card = decoded(&cards[0].chain[0]);
    let warnings = Anchors::from_certificates(&[card.into()])
        .unwrap()
        .warnings();
    assert!(warnings[0].contains("not a CA certificate"), "{warnings:?}");
}
