//! A restore keeps the callers' restrictions, and a retired key stays retired when its record is
//! dropped (I13).

use super::backup::take_backup;
use crate::operators::approval::{operator_holder, register, registered, retire as retire_caller};
use crate::operators::keys::{
    announce, founded, proof, put_to_use, reencrypt, retire, use_key, waiting,
};
use crate::world::*;
use domain::access::keys::{Purpose, Stage};
use domain::access::registration::{self, CallerId, restore};
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::rules::{V6, V7};
use domain::audit::Kind;
use domain::auth::portal::Portal;
use domain::directory::account::{Class, Imported};
use domain::directory::participant::ParticipantChange;
use domain::drill::restore::RestoreCheck;
use domain::removal::{self, ItemCollector, MustRepeat, key, ledger};
use domain::sso::signing_key::{self, SigningKey};
use domain::topology::backup::{self, Backup, Restored};
use domain::topology::cluster::{self, BackEnd, KeyPin, KeyProof};
use domain::{Answer, ClusterId, Command, Rejection, SessionId, UnixMs};

const DONE: ApplyResult = ApplyResult::Done(Answer::Nothing);
const BOTH: [Portal; 2] = [Portal::Ccms, Portal::Dms];

/// Takes a backup, and returns it with the items of the changes that `later` makes after it.
fn back_up(world: &mut World, later: impl FnOnce(&mut World)) -> (Backup, Vec<MustRepeat>) {
    let backup = take_backup(world);
    let mut old = world.clone();
    old.rows.clear();
    old.at(old.now.plus(MINUTE));
    later(&mut old);
    world.now = old.now.plus(MINUTE);
    let mut collector = ItemCollector::default();
    old.rows.iter().for_each(|row| collector.add(row));
    (backup, collector.finish())
}

/// Restores as the command does. The key file has the keys 1 to 5, and new ones start at 6. The
/// callers `web` and `ledger` get new keys.
fn restore_from(world: &mut World, backup: Backup, items: Vec<MustRepeat>) -> SessionId {
    let mut founding = Box::new(world.state.founding().unwrap().clone());
    let purposes = [Purpose::Seal, Purpose::Digest].into_iter().cycle();
    let file: Vec<KeyProof> = (1..=5)
        .zip(purposes)
        .map(|(id, of)| proof(id, of))
        .collect();
    ledger::preload(&mut world.state, &backup, items, UnixMs(0));
    let replaced = (6..).zip(key::to_replace(&world.state));
    let new: Vec<KeyProof> = replaced.map(|(id, old)| proof(id, old.purpose)).collect();
    key::preload(&mut world.state, &file, &new);
    world.state = backup::base(&world.state);
    let history = session(&format!("restore-{}", backup.audit.sequence));
    founding.cluster = ClusterId(world.next_id());
    founding.keys = [file, new].concat();
    founding.front_ends[0].key = KeyPin([50; 32]);
    founding.back_ends = vec![BackEnd {
        id: "ledger".parse().unwrap(),
        key: KeyPin([51; 32]),
    }];
    founding.operators.truncate(2);
    founding.restored = Some(Box::new(Restored {
        backup,
        base: world.state.digests().full,
        at: world.now,
        by: "ann".parse().unwrap(),
        reason: "test".to_owned(),
        roles: None,
    }));
    world.done(&node(), Command::Cluster(cluster::Command::Found(founding)));
    history
}

fn caller(name: &str) -> CallerId {
    name.parse().unwrap()
}

fn register_for_drills(world: &mut World, name: &str, key: u8, portals: &[Portal]) {
    let mut command = register(caller(name), key, portals);
    if let Command::Registration(registration::Command::Register { registering, .. }) = &mut command
    {
        registering.drill = true;
    }
    for who in ["ann", "ben"] {
        world.done(&operator(who), command.clone());
    }
}

#[test]
fn callers_keep_their_portals_and_their_limit_to_drills() {
    for (version, is_kept) in [(V7, true), (V6, false)] {
        let mut world = World::in_session_1_under(version);
        register_for_drills(&mut world, "front-end/web", 2, &[Portal::Dms]);
        register_for_drills(&mut world, "back-end/ledger", 3, &[]);
        // Replacing a drill caller's key takes nothing from its restored registration.
        let (backup, items) = back_up(&mut world, |old| {
            register_for_drills(old, "back-end/ledger", 4, &[]);
        });
        restore_from(&mut world, backup, items);
        let known = |name| world.state.registered(&caller(name)).unwrap();
        assert_eq!(known("front-end/web").drill, is_kept);
        assert_eq!(known("front-end/web").portals == [Portal::Dms], is_kept);
        assert_eq!(known("back-end/ledger").drill, is_kept);
    }
}

#[test]
fn caller_that_was_limited_to_drills_after_the_backup_starts_on_hold() {
    let mut world = World::in_session_1();
    registered(&mut world, caller("back-end/ledger"), 3, &[]);
    let (backup, items) = back_up(&mut world, |old| {
        register_for_drills(old, "front-end/web", 2, &BOTH);
        registered(old, caller("back-end/ledger"), 4, &[]);
    });
    restore_from(&mut world, backup, items);
    assert!(world.state.registered(&caller("front-end/web")).is_none());
    // This one only changed its key.
    assert!(world.state.registered(&caller("back-end/ledger")).is_some());
    register_for_drills(&mut world, "front-end/web", 52, &BOTH);
    assert!(world.state.registered(&caller("front-end/web")).is_some());
}

#[test]
fn caller_that_is_retired_in_the_backup_stays_retired_or_starts_on_hold() {
    let mut world = World::in_session_1();
    let (dan, web) = (operator_holder("dan"), caller("front-end/web"));
    for holder in [&dan, &web] {
        world.done(&operator("ann"), retire_caller(holder.clone()));
    }
    let (backup, _) = back_up(&mut world, |_| {});
    assert_eq!(
        restore::retirement(&world.state, &operator_holder("ann")),
        None
    );
    let item = restore::retirement(&world.state, &web).unwrap();
    restore_from(&mut world, backup, vec![item]);
    assert!(world.state.registered(&web).is_none());
    let refusal = world.rejected(&operator("ann"), register(dan, 77, &[]));
    assert_eq!(refusal, Rejection::RetiredWithAnotherKey);
}

fn publish(world: &mut World, id: u32) {
    let key = SigningKey {
        id,
        rsa_public: vec![1],
        ec_public: vec![2],
        encrypted: vec![3],
        published_at: UnixMs(0),
    };
    world.done(&node(), Command::Sso(domain::sso::Command::AddKey(key)));
}

fn published(world: &World) -> Vec<u32> {
    let keys = signing_key::published(&world.state);
    keys.map(|key| key.id).collect()
}

fn stages(world: &World) -> Vec<(u32, Stage)> {
    world.state.keys().map(|key| (key.id, key.stage)).collect()
}

fn reencrypt_all(world: &mut World, key: u32) {
    let values = waiting(&world.state, key);
    assert!(matches!(
        reencrypt(world, key, values),
        ApplyResult::Done(_)
    ));
}

/// The keys 3 and 4 replace 1 and 2, which are retired. So is 5, which was never used.
fn rotate(old: &mut World) {
    put_to_use(old, 3, Purpose::Seal);
    put_to_use(old, 4, Purpose::Digest);
    assert_eq!(announce(old, 5, Purpose::Seal), DONE);
    reencrypt_all(old, 3);
    old.at(old.now.plus(25 * HOUR));
    for key in [1, 2, 5] {
        assert_eq!(retire(old, key), DONE);
    }
}

fn repeat_all(world: &mut World, history: SessionId) {
    let items = ledger::items(&world.state, &history, 0);
    let items = items.map(|item| item.change.sequence).collect();
    let command = removal::Command::Repeat { history, items };
    world.done(&operator("ann"), Command::Removal(command));
}

fn refused(key: u32) -> ApplyResult {
    ApplyResult::Rejected(Rejection::KeyRetired { key })
}

#[test]
fn restore_replaces_retired_keys_before_its_first_login() {
    use Stage::{InUse, Old, Retired};
    let mut world = founded();
    publish(&mut world, 2);
    let (backup, items) = back_up(&mut world, rotate);
    world.rows.clear();
    let history = restore_from(&mut world, backup, items);
    let expected = [(1, Old), (2, Retired), (5, Retired), (6, InUse), (7, InUse)];
    assert_eq!(stages(&world), expected);
    let details = |kind| -> Vec<_> {
        let rows = world.rows.iter().filter(|row| row.kind == kind);
        rows.map(|row| row.detail.clone().unwrap()).collect()
    };
    assert_eq!(details(Kind::KeyUsed), ["key 6", "key 7"]);
    assert_eq!(details(Kind::KeyRetired), ["key 2"]);
    assert!(published(&world).is_empty());
    publish(&mut world, 7);
    let signer = signing_key::current(&world.state, world.now);
    assert_eq!(signer.map(|key| key.id), Some(7));

    assert_eq!(use_key(&mut world, 1), refused(1));
    reencrypt_all(&mut world, 6);
    repeat_all(&mut world, history);
    assert_eq!(stages(&world)[0], (1, Retired));
    assert_eq!(world.state.holds().count(), 0);
}

#[test]
fn key_whose_retirement_is_learnt_later_serves_only_until_it_is_replaced() {
    let mut world = founded();
    publish(&mut world, 2);
    let (backup, items) = back_up(&mut world, rotate);
    let history = restore_from(&mut world, backup, Vec::new());
    for command in removal::record_commands(&history, items, None) {
        world.done(&node(), command);
    }
    // A repeat cannot retire a key that is in use, so the hold lasts.
    repeat_all(&mut world, history);
    assert_eq!(key::to_replace(&world.state).len(), 2);
    assert_eq!(published(&world), [2]);
    assert_eq!(announce(&mut world, 5, Purpose::Seal), refused(5));

    put_to_use(&mut world, 4, Purpose::Digest);
    publish(&mut world, 4);
    assert_eq!(published(&world), [4]);
    let signer = signing_key::current(&world.state, world.now);
    assert_eq!(signer.map(|key| key.id), Some(4));
    assert_eq!(use_key(&mut world, 2), refused(2));

    // The next restore replaces the other key, without any trail.
    let (backup, _) = back_up(&mut world, |_| {});
    restore_from(&mut world, backup, Vec::new());
    assert_eq!(world.state.key_in_use(Purpose::Seal).unwrap().id, 6);
    assert_eq!(world.state.key(2).unwrap().stage, Stage::Retired);
}

#[test]
fn retirement_becomes_an_item_only_from_rules_version_7() {
    let (_, items) = back_up(&mut founded(), rotate);
    let world = World::in_session_1_under(V6);
    let history = session("promotion-1");
    assert_eq!(items.len(), 3);
    assert!(ledger::is_stored(&world.state, &history, &items[0]));
}

#[test]
fn restore_drill_finds_a_removal_that_is_not_held_and_an_account_that_differs() {
    let mut world = World::in_session_1();
    let (backup, items) = back_up(&mut world, |old| {
        old.suspend(&operator("ann"), None, "AU1");
    });
    let (check, digest) = (
        RestoreCheck::new(&world.state, items.clone()),
        backup.digests.account,
    );
    let mut without_holds = world.clone();
    restore_from(&mut without_holds, backup.clone(), Vec::new());
    let found = check.holds(&without_holds.state);
    assert_eq!((found.checked, found.failed), (1, 1));
    assert!(found.problems[0].contains("AU1"), "{found:?}");

    restore_from(&mut world, backup, items);
    let found = check.holds(&world.state);
    assert_eq!((found.checked, found.failed), (1, 0));
    assert_eq!(check.account_digest(&world.state), digest);
    world.suspend(&operator("ann"), None, "AU1");
    assert_ne!(check.account_digest(&world.state), digest);
}

#[test]
fn restore_drill_does_not_count_a_removal_that_could_not_fail() {
    let mut world = World::in_session_1();
    let (_, items) = back_up(&mut world, |old| {
        old.suspend(&operator("ann"), None, "AU1");
        // The copy has operators of its own.
        old.done(&operator("ann"), retire_caller(operator_holder("dan")));
    });
    assert_eq!(items.len(), 2);
    world.suspend(&operator("ann"), None, "AU1");
    let check = RestoreCheck::new(&world.state, items);
    assert!(check.holds(&world.state).is_empty());
}

#[test]
fn restore_drill_allows_for_a_change_request_that_has_expired_since_the_backup() {
    let mut world = World::in_session_1();
    world.apply_change(
        "AU1",
        domain::directory::change_request::Act::SetEmail("new@firm.example".to_owned()),
    );
    let backup = take_backup(&mut world);
    let (check, digest) = (
        RestoreCheck::new(&world.state, Vec::new()),
        backup.digests.account,
    );
    world.now = world.now.plus(500 * 24 * HOUR);
    restore_from(&mut world, backup, Vec::new());
    assert_ne!(world.state.digests().account, digest);
    assert_eq!(check.account_digest(&world.state), digest);
}

#[test]
fn restore_drill_allows_for_a_deleted_firm_that_is_half_erased() {
    let mut world = World::in_session_1();
    let firm = world.state.account(&id("AU1")).unwrap().participant.clone();
    let people = (0..300).map(|number| Imported {
        id: id(&format!("MANY{number}")),
        participant: firm.clone(),
        class: Class::User,
        title: "Somebody".to_owned(),
        email: None,
        card: None,
        roles: Default::default(),
        leaves_on: None,
        transfer: None,
        key: None,
    });
    world.import(&[], &Vec::from_iter(people));
    for who in ["ann", "ben"] {
        world.approve_firm_change(who, firm.as_str(), ParticipantChange::Delete);
    }
    let backup = take_backup(&mut world);
    let (check, digest) = (
        RestoreCheck::new(&world.state, Vec::new()),
        backup.digests.account,
    );
    restore_from(&mut world, backup, Vec::new());
    assert_ne!(world.state.digests().account, digest);
    assert_eq!(check.account_digest(&world.state), digest);
}
