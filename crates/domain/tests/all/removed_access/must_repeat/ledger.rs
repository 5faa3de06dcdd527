//! The items of a branch or a lossy promotion: what they hold, and who can answer them (I13).

use std::collections::BTreeSet;

use super::*;
use crate::failover::centre::{begin, signed_order, terms};
use crate::sso::{WIKI, register, reloaded, settings};
use domain::access::registration::{self, CallerId, RegistrationTerms};
use domain::apply::rules::{V5, V6};
use domain::directory::account::suspension::{self, SuspensionCause};
use domain::removal::ledger::{self, Coverage};
use domain::removal::{self, ItemCollector, Selection, Waiver};
use domain::topology::cluster::{self, KeyPin};
use domain::topology::promotion::Loss;
use domain::{Answer, SessionId};

const OTP: LandingOption = LandingOption::OtpOnline;
const ALL: Selection = Selection::Matching {
    actor: None,
    from: None,
    until: None,
};

/// Promotes the secondary without the changes that `lost` makes, and then reads their records.
fn lose(world: &mut World, lost: impl FnOnce(&mut World)) -> SessionId {
    let mut old = world.clone();
    old.rows.clear();
    old.at(old.now.plus(MINUTE));
    lost(&mut old);
    world.now = old.now.plus(MINUTE);
    let mut terms = terms(world);
    terms.accepted_loss = Loss::Unknown;
    let order = signed_order(world, terms, &["ann", "ben"]);
    world.done(&node(), begin(order));
    let history = ledger::histories(&world.state).next().unwrap().id.clone();
    let mut collector = ItemCollector::default();
    old.rows.iter().for_each(|row| collector.add(row));
    for command in removal::record_commands(&history, collector.finish(), None) {
        world.done(&node(), command);
    }
    assert_eq!(reloaded(&world.state).digests(), world.state.digests());
    history
}

pub(super) fn open(world: &World, history: &SessionId) -> BTreeSet<u64> {
    let open = ledger::items(&world.state, history, 0).filter(|item| item.reply.is_none());
    open.map(|item| item.change.sequence).collect()
}

fn repeat(world: &World, history: &SessionId) -> Command {
    let (history, items) = (history.clone(), open(world, history));
    Command::Removal(removal::Command::Repeat { history, items })
}

pub(super) fn repeat_all(world: &mut World, history: &SessionId) {
    world.done(&operator("ann"), repeat(world, history));
}

fn waiver(world: &World, history: &SessionId, selection: Selection, gap: bool) -> Command {
    let waiver = Box::new(Waiver::from_state(&world.state, history, selection, gap));
    Command::Removal(removal::Command::Waive {
        waiver,
        reason: "an intruder".to_owned(),
    })
}

fn by_both(world: &mut World, command: &Command) {
    for name in ["ann", "ben"] {
        world.done(&operator(name), command.clone());
    }
}

pub(super) fn waive_all(world: &mut World, history: &SessionId) {
    let command = waiver(world, history, ALL, false);
    by_both(world, &command);
}

fn logs_in(world: &mut World, who: &str) -> bool {
    issued(&world.login(who, CARD, "friday"))
}

#[test]
fn repeated_deletion_blocks_the_account_after_a_resume_until_two_operators_waive_it() {
    let (mut main, evidence) = closed_after(&Act::Delete, Reason::Routine);
    roll_over_automatically(&mut main, evidence);
    let items = open(&main, &session("S2"));
    repeat_all(&mut main, &session("S2"));
    main.start("day-2023-06-12", MONDAY_0800);
    main.apply_change("AU1", Act::Resume);
    let refusal = Answer::Refused(Box::new(Rejection::OnHold(RepeatReason::Deletion)));
    assert_eq!(
        main.login("AU1", CARD, "friday").result,
        ApplyResult::FailedAttempt(refusal)
    );
    let unproved = ApplyResult::FailedAttempt(Answer::CredentialsRejected);
    assert_eq!(main.login("AU1", CARD, "wrong").result, unproved);
    let command = waiver(&main, &session("S2"), Selection::Items(items), false);
    by_both(&mut main, &command);
    assert!(logs_in(&mut main, "AU1"));
}

#[test]
fn dropped_theft_is_known_before_and_after_its_repeat_even_if_that_removes_nothing() {
    use SuspensionCause::{Decision, Repeat, Theft};
    let mut world = World::in_session_1();
    // `AU3` has no credential to remove.
    world.suspend(&operator("ann"), None, "AU3");
    let history = lose(&mut world, |old| {
        let report = domain::directory::account::Command::ReportStolen {
            account: id("AU3"),
            token: None,
            reason: "phished".to_owned(),
        };
        old.done(&operator("ben"), Command::Account(report));
        old.suspend(&operator("ben"), None, "AU1");
    });
    let shown = suspension::explain(&world.state, world.state.account(&id("AU3")).unwrap());
    assert_eq!((shown[0].cause, shown.len()), (Theft, 2));
    assert_eq!(shown[0].by.to_string(), "operator ben");
    repeat_all(&mut world, &history);
    let stored = |who: &str| -> Vec<_> {
        let all = &world.state.account(&id(who)).unwrap().suspensions;
        all.iter().map(|one| one.cause).collect()
    };
    assert_eq!(stored("AU3"), [Theft, Decision]);
    assert_eq!(stored("AU1"), [Repeat]);
}

#[test]
fn two_operators_waive_one_actors_items_and_only_the_list_that_they_saw() {
    let mut world = World::in_session_1();
    let history = lose(&mut world, |old| {
        old.suspend(&operator("ann"), None, "AU1");
        old.suspend(&operator("ben"), None, "AU2");
    });
    let reason = "alone".to_owned();
    let replies = BTreeMap::from([(
        *open(&world, &history).last().unwrap(),
        Reply::Waived { reason },
    )]);
    let alone = Command::Session(Plan::AnswerHolds {
        session: history.clone(),
        replies,
    });
    assert_eq!(
        world.rejected(&operator("ann"), alone),
        Rejection::NotApproved { have: 0, need: 2 }
    );
    let everything = waiver(&world, &history, ALL, false);
    let actor = Some("operator/ben".to_owned());
    let command = waiver(
        &world,
        &history,
        Selection::Matching {
            actor,
            from: None,
            until: None,
        },
        false,
    );
    for _ in 0..2 {
        world.done(&operator("ann"), command.clone());
        assert!(!logs_in(&mut world, "AU2"));
    }
    world.done(&operator("ben"), command);
    assert!(logs_in(&mut world, "AU2") && !logs_in(&mut world, "AU1"));
    assert_eq!(
        world.rejected(&operator("ann"), everything),
        Rejection::ChangedSince
    );
}

#[test]
fn gap_starts_at_the_last_known_record_and_one_operator_cannot_close_it() {
    let mut world = World::in_session_1();
    let known = world.state.header().clock;
    let history = lose(&mut world, |_| {});
    let gap = |world: &World| ledger::history(&world.state, &history).unwrap().open_gap();
    assert_eq!(gap(&world).unwrap().from, known);
    let read = |coverage| removal::record_commands(&history, Vec::new(), Some(coverage)).remove(0);
    assert_eq!(
        world.rejected(&operator("ann"), read(Coverage::Complete)),
        Rejection::NotAllowed
    );
    world.done(&operator("ann"), read(Coverage::Until(known.plus(MINUTE))));
    assert_eq!(gap(&world).unwrap().from, known.plus(MINUTE));
    let command = waiver(&world, &history, ALL, true);
    world.done(&operator("ann"), command.clone());
    assert!(gap(&world).is_some());
    world.done(&operator("ben"), command);
    assert_eq!(gap(&world), None);
}

#[test]
fn lost_policy_keeps_only_its_restrictions_until_they_are_waived() {
    let mut world = World::in_session_1();
    let before = world.state.policy().clone();
    let mut stricter = before.clone();
    (stricter.token_life_ms, stricter.recovery_codes) = (HOUR, false);
    let mut lost = stricter.clone();
    (lost.token_idle_ms, lost.support_contact) = (HOUR, "the desk".to_owned());
    let history = lose(&mut world, |old| old.set_policy(lost));
    assert_eq!(world.state.policy(), &stricter);
    let mut waived = world.clone();
    waive_all(&mut waived, &history);
    assert_eq!(waived.state.policy(), &before);
    repeat_all(&mut world, &history);
    assert_eq!(
        (world.state.policy(), world.state.holds().count()),
        (&stricter, 0)
    );
}

#[test]
fn lost_confirmation_of_a_native_client_is_held_until_it_is_waived() {
    use crate::sso::confirmation::native;
    let mut world = World::in_session_1();
    register(&mut world, &native(false));
    let history = lose(&mut world, |old| register(old, &native(true)));
    let confirms = |world: &World| {
        let known = world.state.sso().applications().next().unwrap();
        known.settings.confirms_logins()
    };
    assert!(confirms(&world));
    waive_all(&mut world, &history);
    assert!(!confirms(&world));
}

#[test]
fn waiver_of_a_held_setting_keeps_the_confirmation_that_the_upgrade_turned_on() {
    use crate::sso::confirmation::native;
    use domain::apply::rules::{V8, V9};
    let mut world = World::in_session_1_under(V8);
    register(&mut world, &native(false));
    // The held settings lack the loopback URI, so only those behind the hold are native.
    let mut stricter = native(false);
    stricter.client.as_mut().unwrap().redirect_uris.pop();
    let history = lose(&mut world, |old| register(old, &stricter));
    world.raise_rules(V9);
    waive_all(&mut world, &history);
    let known = world.state.sso().applications().next().unwrap();
    assert_eq!(known.settings, native(true));
}

#[test]
fn lost_application_settings_keep_only_their_restrictions_until_they_are_waived() {
    let mut world = World::in_session_1();
    let before = settings(WIKI);
    register(&mut world, &before);
    let mut stricter = before.clone();
    stricter.participants.insert("A".parse().unwrap());
    stricter.phishing_resistant = true;
    let mut lost = stricter.clone();
    lost.client
        .as_mut()
        .unwrap()
        .redirect_uris
        .push("https://new.example.com/".to_owned());
    let history = lose(&mut world, |old| register(old, &lost));
    let current = |world: &World| {
        world
            .state
            .sso()
            .applications()
            .next()
            .unwrap()
            .settings
            .clone()
    };
    assert_eq!(current(&world), stricter);
    let mut waived = world.clone();
    waive_all(&mut waived, &history);
    assert_eq!(current(&waived), before);
    repeat_all(&mut world, &history);
    assert_eq!(current(&world), stricter);
}

#[test]
fn lost_revocation_list_blocks_its_cards_until_the_list_is_set_again() {
    let mut world = World::in_session_1();
    let list = |number, serials: &[u8]| {
        Command::SetRevocationList(Box::new(revocation_list(1, number, SATURDAY_1800, serials)))
    };
    let history = lose(&mut world, |old| {
        drop(old.done(&operator("ann"), list(2, &[3])))
    });
    assert!(!card_logs_in(&mut world, 3) && card_logs_in(&mut world, 4));
    repeat_all(&mut world, &history);
    assert!(!card_logs_in(&mut world, 3));
    world.done(&operator("ann"), list(3, &[]));
    assert!(card_logs_in(&mut world, 3));
}

#[test]
fn script_is_held_if_a_promotion_drops_its_limit() {
    use crate::operators::approval::{registered, script_holder};
    let mut world = World::in_session_1();
    registered(&mut world, script_holder(), 50, &[]);
    let limit = crate::operators::limited_script::limit(script_holder());
    let history = lose(&mut world, |old| by_both(old, &limit));
    assert!(world.state.registered(&script_holder()).is_none());
    repeat_all(&mut world, &history);
    assert!(world.state.registered(&script_holder()).is_none());
    by_both(&mut world, &limit);
    assert!(world.state.registered(&script_holder()).unwrap().limited);
}

#[test]
fn held_operator_answers_nothing() {
    let mut world = World::in_session_1();
    let ben: CallerId = "operator/ben".parse().unwrap();
    let history = lose(&mut world, |old| {
        let registering = RegistrationTerms {
            holder: ben.clone(),
            key: KeyPin([99; 32]),
            portals: Vec::new(),
            drill: false,
            limited: false,
            lifts: [].into(),
        };
        let reason = "the key was stolen".to_owned();
        by_both(
            old,
            &Command::Registration(registration::Command::Register {
                registering,
                reason,
            }),
        );
    });
    assert!(world.state.registered(&ben).is_none());
    assert_eq!(
        world.rejected(&operator("ben"), repeat(&world, &history)),
        Rejection::CallerRetired
    );
    assert_eq!(open(&world, &history).len(), 1);
}

#[test]
fn items_beyond_the_listed_ones_must_be_held_first_and_never_block_the_firm() {
    let (mut main, evidence, rows) = closed_after_many(MUST_REPEAT_MAX as u64 + 2, V6);
    assert_eq!(
        (evidence.must_repeat.len(), evidence.unlisted),
        (MUST_REPEAT_MAX, 5)
    );
    assert_eq!(
        main.rejected(&node(), roll_over(evidence.clone())),
        Rejection::EvidenceDiffers
    );
    let mut collector = ItemCollector::for_branch();
    rows[MUST_REPEAT_MAX..]
        .iter()
        .for_each(|row| collector.add(row));
    for command in removal::record_commands(&session("S2"), collector.finish(), None) {
        main.done(&node(), command);
    }
    roll_over_automatically(&mut main, evidence);
    assert_eq!(open(&main, &session("S2")).len(), rows.len());
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(logs_in(&mut main, "AU2"));
}

fn raise(world: &mut World) {
    world.done(
        &node(),
        Command::Cluster(cluster::Command::RaiseRules { to: V6 }),
    );
}

/// A branch under rules version 5 that revoked the 2FA of `AU1`.
fn revoked_under_rules_5() -> (World, Evidence) {
    let (mut main, mut branch) = drill_under(V5);
    branch.revoke_otp("AU1");
    close_both(&mut main, &mut branch);
    (main, branch.evidence())
}

#[test]
fn upgrade_narrows_an_older_hold_to_what_was_removed() {
    let (mut main, evidence) = revoked_under_rules_5();
    roll_over_automatically(&mut main, evidence);
    main.start("day-2023-06-12", MONDAY_0800);
    assert!(!logs_in(&mut main, "AU1"));
    raise(&mut main);
    assert!(logs_in(&mut main, "AU1") && !issued(&main.login("AU1", OTP, "first")));
    repeat_all(&mut main, &session("S2"));
    assert!(main.state.account(&id("AU1")).unwrap().otp.is_none());
}

#[test]
fn suspension_counts_as_no_other_repeat_after_the_upgrade() {
    let (mut main, evidence) = revoked_under_rules_5();
    let item = evidence.must_repeat[0].sequence;
    main.suspend(&operator("ann"), None, "AU1");
    raise(&mut main);
    let refused = main.roll_over(evidence, repeated(item)).result;
    assert_eq!(
        refused,
        ApplyResult::Rejected(Rejection::NotRepeated { item })
    );
}

#[test]
fn older_main_line_records_are_classified_by_their_kind() {
    let mut world = World::in_session_1_under(V5);
    register(&mut world, &settings(WIKI));
    world.rows.clear();
    world.suspend(&operator("ann"), None, "AU1");
    let (application, reason) = (WIKI.parse().unwrap(), "leaked: twice".to_owned());
    world.done(
        &operator("ann"),
        Command::Sso(domain::sso::Command::Retire {
            application,
            reason,
        }),
    );
    world.set_policy(world.state.policy().clone());
    assert!(
        world
            .rows
            .iter()
            .all(|row| row.repeat.is_none() && row.removed.is_none())
    );
    let mut collector = ItemCollector::default();
    world.rows.iter().for_each(|row| collector.add(row));
    let found: Vec<_> = collector
        .finish()
        .iter()
        .map(|item| format!("{:?} {}", item.kind, item.of))
        .collect();
    assert_eq!(
        found,
        [
            "Suspension AU1",
            "ClientRetirement applications/wiki",
            "Unclassified service"
        ]
    );
}

#[test]
fn item_keeps_its_own_time_when_its_hold_is_dropped_too() {
    let mut world = World::in_session_1();
    let history = lose(&mut world, |old| {
        drop(old.suspend(&operator("ann"), None, "AU1"))
    });
    let removed_at = ledger::items(&world.state, &history, 0)
        .next()
        .unwrap()
        .change
        .at;
    let mut collector = ItemCollector::default();
    world.rows.iter().for_each(|row| collector.add(row));
    assert!(removed_at < world.now);
    assert_eq!(collector.finish()[0].at, removed_at);
}
