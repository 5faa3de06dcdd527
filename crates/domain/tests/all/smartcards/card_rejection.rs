//! Audit records of rejected cards, and the four formats of a card number.

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::card::CardRejection;
use domain::auth::change::{self, StepUpProof};
use domain::auth::factor::{CardProof, NewChannel};
use domain::auth::initiation::{self, SecondProof, SetUpTarget};
use domain::auth::login::Proof;
use domain::auth::portal::LandingOption::SmartcardOnlineAndReports as Card;
use domain::directory::change_request::Act;
use domain::{Answer, CardNumber, Command, Outcome, ProcedureId};

/// The result of the server's check of a card.
type Verdict = Result<CardProof, CardRejection>;

fn log_in(world: &mut World, card: Verdict) -> Outcome {
    world.begin_login("AU1", Card, "friday");
    world.verify_login(card.map_or_else(Proof::RejectedCard, |card| Proof::Card(Some(card))))
}

fn initiate(world: &mut World, card: Verdict) -> Outcome {
    world.request_activation("AU1");
    let begin = initiation::Command::Begin {
        procedure: ProcedureId(world.next_id()),
        subject: world.subject("AU1"),
        address: None,
        serial: world.serial("AU1"),
        code_matched: true,
        second: card.map_or_else(SecondProof::RejectedCard, |card| {
            SecondProof::CardSignature(Some(card))
        }),
        setting: SetUpTarget::Channel(NewChannel::Authenticator {
            seed: encrypted("seed"),
        }),
    };
    world.submit(&front(), Command::Initiation(begin))
}

fn step_up(world: &mut World, card: Verdict) -> Outcome {
    assert!(issued(&world.login("AU1", Card, "friday")));
    let (procedure, token) = (ProcedureId(world.next_id()), *world.tokens.last().unwrap());
    let begin = change::Command::BeginStepUp {
        procedure,
        token,
        act: change::Act::IssueActivation(id("AU3")),
        code: None,
        nonce: [2; 16],
    };
    world.done(&front(), Command::Change(begin));
    let proof = card.map_or_else(StepUpProof::RejectedCard, |card| {
        StepUpProof::Card(Some(card))
    });
    let verify = change::Command::VerifyStepUp {
        procedure,
        token,
        proof,
    };
    world.submit(&front(), Command::Change(verify))
}

const USES: [fn(&mut World, Verdict) -> Outcome; 3] = [log_in, initiate, step_up];
const REJECTED: ApplyResult = ApplyResult::FailedAttempt(Answer::CredentialsRejected);

fn last_detail(world: &World) -> Option<&str> {
    world.rows.last().unwrap().detail.as_deref()
}

#[test]
fn card_rejection_reason_is_audited_but_hidden_from_the_caller_s23() {
    for present in USES {
        for (card, reason) in [
            (Err(CardRejection::Expired), "the certificate has expired"),
            (
                Ok(card_proof("CARD-AU1", &[(1, 7)])),
                "the certificate is revoked",
            ),
            (
                Ok(card_proof("CARD-AU1", &[(2, 7), (1, 7)])),
                "an intermediate certificate is revoked",
            ),
            (
                Ok(card_proof("CARD-AU2", &[])),
                "it is another account's card",
            ),
            (
                Ok(card_proof("CARD-X", &[])),
                "the card is not registered to any account",
            ),
        ] {
            let mut world = World::in_session_1();
            let list = Box::new(revocation_list(1, 1, world.now, &[7]));
            world.done(&operator("ann"), Command::SetRevocationList(list));
            assert_eq!(present(&mut world, card).result, REJECTED);
            assert_eq!(
                last_detail(&world),
                Some(&*format!("card rejected: {reason}"))
            );
        }
    }
}

#[test]
fn audit_record_of_a_rejected_card_does_not_reveal_whether_the_password_was_correct() {
    let mut world = World::in_session_1();
    let mut detail = |card: &str, password: &str| {
        assert_eq!(world.login_with("AU1", card, password).result, REJECTED);
        last_detail(&world).unwrap().to_owned()
    };
    assert_eq!(detail("CARD-AU2", "friday"), detail("CARD-AU2", "wrong"));
    assert!(detail("CARD-AU1", "wrong").starts_with("card accepted"));
}

#[test]
fn card_rejection_reason_is_not_audited_until_the_cluster_upgrades_from_rules_version_1() {
    for present in USES {
        let mut world = World::in_session_1().under_rules_1();
        assert_eq!(
            present(&mut world, Ok(card_proof("CARD-AU2", &[]))).result,
            REJECTED
        );
        assert_eq!(last_detail(&world), None);
    }
}

#[test]
fn card_registered_by_its_user_principal_name_can_log_in() {
    let mut world = World::in_session_1();
    let (number, password) = ("Ida@Bank.example".parse().unwrap(), encrypted("monday"));
    world.apply_change("AU3", Act::RegisterCard { number, password });
    assert!(issued(&world.login_with(
        "AU3",
        "ida@bank.EXAMPLE",
        "monday"
    )));
}

#[test]
fn card_numbers_are_parsed_to_one_canonical_form() {
    let issuer = "0123456789ABCDEF0123456789ABCDEF";
    let uuid = "7B13D0E6-1F6E-478E-A0AA-BE0F9AD64A6C";
    for (typed, canonical) in [
        ("k1".to_owned(), "K1".to_owned()),
        ("o'neil@bank".to_owned(), "O'NEIL@BANK".to_owned()),
        (format!("urn:uuid:{}", uuid.to_lowercase()), uuid.to_owned()),
        (format!("{issuer}:00:8a:01"), format!("{issuer}:8A01")),
        (format!("{issuer}:a01"), format!("{issuer}:0A01")),
        (format!("{issuer}:0"), format!("{issuer}:00")),
    ] {
        assert_eq!(CardNumber::parse(&typed).unwrap().as_str(), canonical);
        assert_eq!(CardNumber::parse(&canonical).unwrap().as_str(), canonical);
    }
    let long = format!("{}@b", "a".repeat(255));
    let no_serial = format!("{issuer}:");
    for bad in [
        "",
        "a b",
        "@b",
        "a@",
        "a@b@c",
        "=a@b",
        "-a@b",
        "a\n@b",
        "urn:uuid:K1",
        "ab:01",
        &no_serial,
        &long,
    ] {
        assert!(CardNumber::parse(bad).is_err(), "{bad}");
    }
}
