//! Key rotation: announcing, proving, using and retiring keys, and re-encrypting stored values
//! (accounts.md, "Keys"; S22, S39).

use std::collections::BTreeMap;

use crate::authentication::password_policy::{change_and_back, set_history};
use crate::world::*;
use domain::access::keys::{self, CheckpointKey, Purpose, Reencrypted, SecretLocation, Stage};
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::factor::Method;
use domain::directory::change_request::Act;
use domain::topology::cluster::{self, KeyProof};
use domain::{Actor, Answer, Ciphertext, Command, Digest, NodeId, Rejection, State, UnixMs};

pub(crate) fn proof(id: u32, purpose: Purpose) -> KeyProof {
    let public = match purpose {
        Purpose::Seal => None,
        Purpose::Digest => Some(CheckpointKey([u8::try_from(id).unwrap(); 32])),
    };
    KeyProof {
        id,
        purpose,
        code: Digest::of("reference", &[&id.to_le_bytes()]),
        public,
    }
}

fn code(key: u32, node: u64) -> Digest {
    Digest::of("node", &[&key.to_le_bytes(), &node.to_le_bytes()])
}

/// The usual fixture, bootstrapped with one encryption key and one digest key.
pub(crate) fn founded() -> World {
    let mut founding = founding();
    founding.keys = vec![proof(1, Purpose::Seal), proof(2, Purpose::Digest)];
    let mut world = World::empty();
    let command = cluster::Command::Found(Box::new(founding));
    world.done(&node(), Command::Cluster(command));
    let other = World::founded();
    for (_, envelope) in other.log.iter().skip(1) {
        world.done(&envelope.actor, envelope.command.clone());
    }
    world
}

pub(crate) fn announce(world: &mut World, id: u32, purpose: Purpose) -> ApplyResult {
    let key = proof(id, purpose);
    let command = Command::Keys(keys::Command::Announce { key });
    world.submit(&operator("ann"), command).result
}

fn prove(world: &mut World, key: u32, by: u64) -> ApplyResult {
    let code = code(key, by);
    let command = Command::Keys(keys::Command::Prove { key, code });
    world.submit(&Actor::Node(NodeId(by)), command).result
}

pub(crate) fn use_key(world: &mut World, key: u32) -> ApplyResult {
    let checked = world.state.key(key).map(|key| key.proofs.clone());
    let checked = checked.unwrap_or_default();
    let command = Command::Keys(keys::Command::Use { key, checked });
    world.submit(&operator("ann"), command).result
}

pub(crate) fn retire(world: &mut World, key: u32) -> ApplyResult {
    let command = Command::Keys(keys::Command::Retire { key });
    world.submit(&operator("ben"), command).result
}

pub(crate) fn put_to_use(world: &mut World, key: u32, purpose: Purpose) {
    assert_eq!(
        announce(world, key, purpose),
        ApplyResult::Done(Answer::Nothing)
    );
    for by in 1..=6 {
        assert_eq!(prove(world, key, by), ApplyResult::Done(Answer::Nothing));
    }
    assert_eq!(use_key(world, key), ApplyResult::Done(Answer::Nothing));
}

/// The same value, re-encrypted with another key as the leader would do it.
fn re_encrypted(place: SecretLocation, ciphertext: &Ciphertext, key: u32) -> Reencrypted {
    Reencrypted {
        place,
        was: ciphertext.digest(),
        ciphertext: Ciphertext {
            key,
            nonce: [9; 12],
            bytes: ciphertext.bytes.clone(),
        },
    }
}

pub(crate) fn waiting(state: &State, key: u32) -> Vec<Reencrypted> {
    let waiting = state.to_reencrypt(key);
    waiting
        .map(|(place, ciphertext)| re_encrypted(place, ciphertext, key))
        .collect()
}

pub(crate) fn reencrypt(world: &mut World, key: u32, values: Vec<Reencrypted>) -> ApplyResult {
    let command = Command::Keys(keys::Command::Reencrypt { key, values });
    world.submit(&node(), command).result
}

fn stage(world: &World, key: u32) -> Stage {
    world.state.key(key).unwrap().stage
}

#[test]
fn keys_given_at_cluster_creation_are_active_immediately() {
    let world = founded();
    assert_eq!(world.state.keys().count(), 2);
    let key_for = |purpose| world.state.key_in_use(purpose).map(|key| key.id);
    assert_eq!(
        (key_for(Purpose::Seal), key_for(Purpose::Digest)),
        (Some(1), Some(2))
    );
    assert!(world.state.values_encrypted_by(1) > 0);
}

#[test]
fn new_key_is_activated_only_after_every_node_has_proved_that_it_holds_the_key() {
    let mut world = founded();
    let unknown = ApplyResult::Rejected(Rejection::NoSuchKey { key: 3 });
    assert_eq!(use_key(&mut world, 3), unknown);
    assert_eq!(prove(&mut world, 3, 1), unknown);
    announce(&mut world, 3, Purpose::Seal);
    for by in [1, 2, 3, 4, 6] {
        prove(&mut world, 3, by);
    }
    let before = world.state.digests().account;
    let not_yet = Rejection::KeyNotProved {
        key: 3,
        nodes: vec![NodeId(5)],
    };
    assert_eq!(use_key(&mut world, 3), ApplyResult::Rejected(not_yet));
    assert_eq!(
        (stage(&world, 1), stage(&world, 3)),
        (Stage::InUse, Stage::Announced)
    );
    prove(&mut world, 3, 5);
    assert_eq!(use_key(&mut world, 3), ApplyResult::Done(Answer::Nothing));
    assert_eq!(
        (stage(&world, 1), stage(&world, 3)),
        (Stage::Old, Stage::InUse)
    );
    assert_eq!(
        use_key(&mut world, 3),
        ApplyResult::Rejected(Rejection::AlreadySo)
    );
    // Changing the key changes no account.
    assert_eq!(world.state.digests().account, before);
}

#[test]
fn key_is_not_activated_if_a_node_changed_its_proof_of_possession_after_verification() {
    let mut world = founded();
    announce(&mut world, 3, Purpose::Seal);
    let stranger = prove(&mut world, 3, 7);
    assert_eq!(stranger, ApplyResult::Rejected(Rejection::NotAllowed));
    for by in 1..=6 {
        prove(&mut world, 3, by);
    }
    let checked: BTreeMap<_, _> = world.state.key(3).unwrap().proofs.clone();
    // Node 6 submits a different proof after the operator's check.
    let code = Digest::of("a guess", &[]);
    let false_proof = Command::Keys(keys::Command::Prove { key: 3, code });
    world.done(&Actor::Node(NodeId(6)), false_proof);
    let command = Command::Keys(keys::Command::Use { key: 3, checked });
    let refused = world.rejected(&operator("ann"), command);
    assert_eq!(refused, Rejection::ChangedSince);
    assert_eq!(stage(&world, 3), Stage::Announced);
}

#[test]
fn only_operators_can_manage_keys_and_only_on_the_main_line() {
    let mut world = founded();
    announce(&mut world, 3, Purpose::Seal);
    for actor in [front(), back(), node()] {
        let command = Command::Keys(keys::Command::Use {
            key: 3,
            checked: BTreeMap::new(),
        });
        assert_eq!(world.rejected(&actor, command), Rejection::NotAllowed);
        let command = Command::Keys(keys::Command::Retire { key: 3 });
        assert_eq!(world.rejected(&actor, command), Rejection::NotAllowed);
        let key = proof(4, Purpose::Seal);
        let command = Command::Keys(keys::Command::Announce { key });
        assert_eq!(world.rejected(&actor, command), Rejection::NotAllowed);
    }
    let mut world = in_session_1();
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000.plus(MINUTE));
    let mut branch = world.branch();
    let refused = announce(&mut branch, 3, Purpose::Seal);
    assert_eq!(refused, ApplyResult::Rejected(Rejection::MainLineOnly));
}

#[test]
fn id_of_an_encryption_key_can_never_be_used_for_another_key() {
    let mut world = founded();
    announce(&mut world, 3, Purpose::Seal);
    let again = announce(&mut world, 3, Purpose::Seal);
    assert_eq!(again, ApplyResult::Rejected(Rejection::AlreadySo));
    let used = ApplyResult::Rejected(Rejection::KeyIdUsed { key: 3 });
    assert_eq!(announce(&mut world, 3, Purpose::Digest), used);
    assert_eq!(retire(&mut world, 3), ApplyResult::Done(Answer::Nothing));
    assert_eq!(announce(&mut world, 3, Purpose::Seal), used);
    let retired = ApplyResult::Rejected(Rejection::KeyRetired { key: 3 });
    assert_eq!(use_key(&mut world, 3), retired);
}

fn in_session_1() -> World {
    let mut world = founded();
    world.start("S1", SATURDAY_1800);
    world
}

/// A world with an encrypted value in every kind of location.
fn full() -> World {
    let mut world = in_session_1();
    world.initiate("AU1", "first", false);
    world.initiate("AU2", "first", true);
    let ann = operator("ann");
    let card = Act::RegisterCard {
        number: domain::CardNumber::parse("CARD-NEW").unwrap(),
        password: encrypted("friday"),
    };
    world.make(&ann, None, "AD1", card);
    let issue = domain::directory::account::Command::IssueActivationCode {
        account: id("AD2"),
        token: None,
        code: encrypted("half"),
    };
    world.done(&operator("dan"), Command::Account(issue));
    world.request_activation("BU3");
    world.begin_login(
        "AU2",
        domain::auth::portal::LandingOption::OtpOnline,
        "first",
    );
    world
}

#[test]
fn re_encryption_finds_every_encrypted_value_in_the_state() {
    let world = full();
    // Count encrypted values in the encoded rows by their `nonce` field.
    let mut encoded = 0;
    for row in world.state.rows() {
        let bytes = domain::primitives::encoding::encode(&row);
        encoded += bytes
            .windows(6)
            .filter(|window| *window == b"\xa5nonce")
            .count();
    }
    let plain_nonces = world
        .state
        .rows()
        .map(|row| format!("{row:?}"))
        .map(|text| text.matches("nonce: [").count())
        .sum::<usize>();
    let found: Vec<SecretLocation> = world
        .state
        .to_reencrypt(99)
        .map(|(place, _)| place)
        .collect();
    assert_eq!(found.len() + plain_nonces, encoded, "{found:?}");
    let kinds =
        |wanted: fn(&SecretLocation) -> bool| found.iter().filter(|place| wanted(place)).count();
    assert!(
        kinds(|place| matches!(
            place,
            SecretLocation::Verifier {
                method: Method::Otp,
                ..
            }
        )) >= 2
    );
    assert!(kinds(|place| matches!(place, SecretLocation::Seed { .. })) >= 1);
    assert!(kinds(|place| matches!(place, SecretLocation::AskedFor { .. })) >= 1);
    assert!(kinds(|place| matches!(place, SecretLocation::IssuedHalf { .. })) >= 1);
    assert!(kinds(|place| matches!(place, SecretLocation::MailedHalf { .. })) >= 1);
}

#[test]
fn re_encryption_covers_refused_passwords() {
    let mut world = full();
    world.revoke_otp("AU1");
    world.apply_change("AU2", Act::ResetPassword);
    put_to_use(&mut world, 3, Purpose::Seal);
    let values = waiting(&world.state, 3);
    reencrypt(&mut world, 3, values);
    for who in ["AU1", "AU2"] {
        let refused = &world.state.account(&id(who)).unwrap().refused_passwords;
        let keys: Vec<_> = refused.iter().map(|one| one.verifier.key).collect();
        assert_eq!(keys, [3], "{who}");
    }
    assert_eq!(world.state.values_encrypted_by(1), 0);
}

#[test]
fn re_encryption_covers_the_password_history() {
    let mut world = full();
    set_history(&mut world, 3);
    change_and_back(
        &mut world,
        &["second"],
        domain::auth::change::Reason::Routine,
    );
    put_to_use(&mut world, 3, Purpose::Seal);
    let values = waiting(&world.state, 3);
    reencrypt(&mut world, 3, values);
    let history = &world.state.account(&id("AU1")).unwrap().refused_passwords;
    assert_eq!(
        Vec::from_iter(history.iter().map(|one| one.verifier.key)),
        [3, 3]
    );
    assert_eq!(world.state.values_encrypted_by(1), 0);
}

#[test]
fn s39_re_encryption_moves_every_secret_to_the_new_key_without_changing_its_plaintext() {
    let mut world = full();
    put_to_use(&mut world, 3, Purpose::Seal);
    let notices = world.state.outbox().len();
    let values = waiting(&world.state, 3);
    let count = u32::try_from(values.len()).unwrap();
    assert!(count > 10);
    let plain = |state: &State| -> Vec<Vec<u8>> {
        let all = state.to_reencrypt(99);
        all.map(|(_, ciphertext)| ciphertext.bytes.clone())
            .collect()
    };
    let before = plain(&world.state);
    let result = reencrypt(&mut world, 3, values);
    assert_eq!(result, ApplyResult::Done(Answer::Reencrypted { count }));
    assert_eq!(world.state.values_encrypted_by(1), 0);
    assert_eq!(world.state.to_reencrypt(3).count(), 0);
    assert_eq!(plain(&world.state), before);
    // No factor has changed, so no notice is sent.
    assert_eq!(world.state.outbox().len(), notices);
    let account = world.state.account(&id("AU1")).unwrap();
    let version = account.password(Method::Otp).unwrap().version;
    assert!(version > 0);
    world.at(SATURDAY_1800.plus(2 * MINUTE));
    let logged_in = world.login(
        "AU1",
        domain::auth::portal::LandingOption::OtpOnline,
        "first",
    );
    assert!(
        matches!(logged_in.result, ApplyResult::Done(_)),
        "{logged_in:?}"
    );
    // A state that is restored from its rows agrees.
    let again = State::from_rows(world.state.rows()).unwrap();
    assert_eq!(again.digests(), world.state.digests());
    assert_eq!(again.to_reencrypt(3).count(), 0);
}

#[test]
fn re_encryption_skips_values_that_changed_after_they_were_read() {
    let mut world = full();
    put_to_use(&mut world, 3, Purpose::Seal);
    let place = SecretLocation::Verifier {
        account: id("AU1"),
        method: Method::Otp,
    };
    let values = waiting(&world.state, 3);
    let value = values.iter().find(|value| value.place == place).unwrap();
    // The password changes after the leader read it, and before the entry is applied.
    world.at(SATURDAY_1800.plus(2 * MINUTE));
    let logged_in = world.login(
        "AU1",
        domain::auth::portal::LandingOption::OtpOnline,
        "first",
    );
    assert!(
        matches!(logged_in.result, ApplyResult::Done(_)),
        "{logged_in:?}"
    );
    let token = world.tokens.last().copied().unwrap();
    let changed = world.change_password(
        token,
        "first",
        "second",
        domain::auth::change::Reason::Routine,
    );
    assert!(
        matches!(changed.result, ApplyResult::Done(_)),
        "{changed:?}"
    );
    let before = world.state.digests().account;
    let result = reencrypt(&mut world, 3, vec![value.clone()]);
    assert_eq!(result, ApplyResult::Done(Answer::Reencrypted { count: 0 }));
    assert_eq!(world.state.digests().account, before);
    // A value is also rejected if it is encrypted with a key other than the current one.
    let mut other = value.clone();
    other.ciphertext.key = 1;
    let refused = reencrypt(&mut world, 3, vec![other.clone()]);
    assert_eq!(refused, ApplyResult::Rejected(Rejection::ChangedSince));
    let refused = reencrypt(&mut world, 1, vec![other]);
    assert_eq!(refused, ApplyResult::Rejected(Rejection::ChangedSince));
    let many = vec![value.clone(); keys::REENCRYPTED_MAX + 1];
    let refused = reencrypt(&mut world, 3, many);
    assert_eq!(refused, ApplyResult::Rejected(Rejection::TooMany));
    let command = keys::Command::Reencrypt {
        key: 3,
        values: vec![value.clone()],
    };
    let refused = world.rejected(&operator("ann"), Command::Keys(command));
    assert_eq!(refused, Rejection::NotAllowed);
    assert_eq!(world.state.digests().account, before);
}

#[test]
fn encryption_key_can_be_retired_only_when_no_stored_value_uses_it() {
    let mut world = full();
    put_to_use(&mut world, 3, Purpose::Seal);
    let values = world.state.values_encrypted_by(1);
    let in_use = |key, values| {
        ApplyResult::Rejected(Rejection::KeyInUse {
            key,
            values,
            until: None,
        })
    };
    assert_eq!(retire(&mut world, 1), in_use(1, values));
    assert_eq!(retire(&mut world, 3), in_use(3, 0));
    // The key cannot be retired while any value still uses it.
    let mut all = waiting(&world.state, 3);
    while let Some(last) = all.pop() {
        let mut world = world.clone();
        let place = last.place.clone();
        reencrypt(&mut world, 3, all.clone());
        assert_ne!(
            retire(&mut world, 1),
            ApplyResult::Done(Answer::Nothing),
            "{place:?}"
        );
        if all.len() < 3 {
            break;
        }
    }
    let all = waiting(&world.state, 3);
    reencrypt(&mut world, 3, all);
    // A node that has not seen the rotation yet encrypts with the old key. That is accepted.
    let late = domain::directory::account::Command::IssueActivationCode {
        account: id("BD1"),
        token: None,
        code: encrypted("half"),
    };
    world.done(&operator("dan"), Command::Account(late.clone()));
    assert_eq!(retire(&mut world, 1), in_use(1, 1));
    let all = waiting(&world.state, 3);
    reencrypt(&mut world, 3, all);
    assert_eq!(retire(&mut world, 1), ApplyResult::Done(Answer::Nothing));
    assert_eq!(stage(&world, 1), Stage::Retired);
    // After retirement, values under the old key are rejected: no node could decrypt them.
    let before = world.state.digests().account;
    let refused = world.rejected(&operator("dan"), Command::Account(late));
    assert_eq!(refused, Rejection::KeyRetired { key: 1 });
    let token = world.tokens.last().copied().unwrap_or(Digest::ZERO);
    let changed = world.change_password(
        token,
        "first",
        "second",
        domain::auth::change::Reason::Routine,
    );
    assert_eq!(
        changed.result,
        ApplyResult::Rejected(Rejection::KeyRetired { key: 1 })
    );
    assert_eq!(world.state.digests().account, before);
    assert_eq!(
        retire(&mut world, 1),
        ApplyResult::Rejected(Rejection::AlreadySo)
    );
}

#[test]
fn deleted_account_keeps_no_encrypted_credentials() {
    let mut world = full();
    let (request, made) = world.make(&operator("ann"), None, "AD1", Act::Delete);
    assert!(matches!(made.result, ApplyResult::Done(_)), "{made:?}");
    world.approve_change(&operator("ben"), None, request);
    let belongs_to_deleted = |place: &SecretLocation| matches!(place, SecretLocation::Verifier { account, .. } | SecretLocation::Seed { account } if *account == id("AD1"));
    assert!(world.state.account(&id("AD1")).unwrap().deleted());
    assert!(
        !world
            .state
            .to_reencrypt(99)
            .any(|(place, _)| belongs_to_deleted(&place))
    );
}

#[test]
fn previous_encryption_key_can_be_reactivated_without_nodes_proving_possession_again() {
    let mut world = full();
    put_to_use(&mut world, 3, Purpose::Seal);
    assert_eq!(use_key(&mut world, 1), ApplyResult::Done(Answer::Nothing));
    assert_eq!(
        (stage(&world, 1), stage(&world, 3)),
        (Stage::InUse, Stage::Old)
    );
    assert_eq!(retire(&mut world, 3), ApplyResult::Done(Answer::Nothing));
}

#[test]
fn replaced_hmac_key_cannot_be_retired_until_a_day_after_the_rotation() {
    let mut world = in_session_1();
    put_to_use(&mut world, 3, Purpose::Digest);
    let from = world.state.header().clock.plus(keys::DIGEST_LEAD_MS);
    assert_eq!(world.state.key(3).unwrap().used_from, Some(from));
    assert_eq!(world.state.key(2).unwrap().used_until, Some(from));
    let until = from.plus(24 * HOUR);
    let refused = Rejection::KeyInUse {
        key: 2,
        values: 0,
        until: Some(until),
    };
    assert_eq!(
        retire(&mut world, 2),
        ApplyResult::Rejected(refused.clone())
    );
    world.at(UnixMs(until.0 - 1));
    assert_eq!(retire(&mut world, 2), ApplyResult::Rejected(refused));
    world.at(until);
    assert_eq!(retire(&mut world, 2), ApplyResult::Done(Answer::Nothing));
    // The public key is kept, so that old signatures can always be verified.
    let retired = world.state.key(2).unwrap();
    assert_eq!(retired.public, Some(CheckpointKey([2; 32])));
    // The encryption key is unaffected.
    assert_eq!(world.state.key_in_use(Purpose::Seal).unwrap().id, 1);
}

#[test]
fn i10_key_rotation_during_a_drill_affects_only_the_main_line() {
    let mut world = full();
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000.plus(MINUTE));
    let mut without = world.clone();
    let mut branch = world.branch();
    let genesis = branch.state.to_reencrypt(99).count();
    // A key rotation while the branch is open affects only the main line.
    put_to_use(&mut world, 3, Purpose::Seal);
    put_to_use(&mut without, 3, Purpose::Seal);
    assert!(branch.state.key(3).is_none());
    for main in [&mut world, &mut without] {
        let values = waiting(&main.state, 3);
        let count = u32::try_from(values.len()).unwrap();
        assert_eq!(
            reencrypt(main, 3, values),
            ApplyResult::Done(Answer::Reencrypted { count })
        );
    }
    assert_eq!(branch.state.to_reencrypt(99).count(), genesis);
    // The old key cannot be retired while the branch is open: its values still use that key.
    let session = ApplyResult::Rejected(Rejection::BranchOpen {
        session: session("S2"),
    });
    assert_eq!(retire(&mut world, 1), session);
    branch.close("S2", SATURDAY_2300);
    let boundary = world.state.digests().account;
    world.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    let rolled = world.roll_over(evidence, BTreeMap::new());
    assert!(matches!(rolled.result, ApplyResult::Done(_)), "{rolled:?}");
    assert_eq!(world.state.digests().account, boundary);
    assert_eq!(
        world.state.digests().account,
        without.state.digests().account
    );
    assert_eq!(retire(&mut world, 1), ApplyResult::Done(Answer::Nothing));
}
