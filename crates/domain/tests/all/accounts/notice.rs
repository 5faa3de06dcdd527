//! Notices: which changes create one, where it is sent, and how long it stays in the outbox.

use std::collections::BTreeMap;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::audit;
use domain::auth::change::Reason;
use domain::auth::factor::Method;
use domain::auth::portal::LandingOption;
use domain::directory::change_request::Act;
use domain::directory::notice::forgotten::{BATCH_ACCOUNTS_MAX, BatchCollector, NoticeBatch};
use domain::directory::notice::{self, Kind, Notice, NoticeId};
use domain::primitives::encoding;
use domain::removal::Reply;
use domain::{Command, Rejection, Row, State};

/// The outbox's notices, as account, address and kind.
fn waiting(world: &World) -> Vec<(String, String, Kind)> {
    let summary = |notice: &Notice| {
        let account = notice.account.to_string();
        (account, notice.address.clone(), notice.kind.clone())
    };
    world.state.outbox().iter().map(summary).collect()
}

fn ids(world: &World) -> Vec<NoticeId> {
    world.state.outbox().iter().map(|one| one.id).collect()
}

fn sent(sent: Vec<NoticeId>, given_up: Vec<NoticeId>) -> Command {
    Command::Notice(notice::Command::Sent { sent, given_up })
}

/// Marks every pending notice as sent, and returns them.
fn mailed(world: &mut World) -> Vec<(String, String, Kind)> {
    let pending = waiting(world);
    let all = ids(world);
    if !all.is_empty() {
        world.done(&node(), sent(all, Vec::new()));
    }
    assert!(world.state.outbox().is_empty());
    pending
}

fn notice_for(account: &str, kind: Kind) -> (String, String, Kind) {
    (account.to_owned(), format!("{account}@example.com"), kind)
}

#[test]
fn every_credential_change_atomically_queues_a_notification_email_s28() {
    let mut world = World::in_session_1();
    assert!(waiting(&world).is_empty(), "an import sends no notice");
    world.initiate("AD1", "first", false);
    let before = world.state.outbox().iter().next().unwrap().clone();
    assert_eq!(before.id.entry, world.log.last().unwrap().0);
    assert_eq!(mailed(&mut world), [notice_for("AD1", Kind::Initiated)]);

    world.at(world.now.plus(MINUTE));
    world.login("AD1", LandingOption::OtpSecurity, "first");
    let token = *world.tokens.last().unwrap();
    assert!(waiting(&world).is_empty(), "a login sends no notice");
    world.change_password(token, "first", "second", Reason::Routine);
    let changed = Kind::PasswordChanged(Method::Otp);
    assert_eq!(mailed(&mut world), [notice_for("AD1", changed.clone())]);
    world.at(world.now.plus(MINUTE));
    world.replace_channel(token, "second", Reason::Routine);
    assert_eq!(
        mailed(&mut world),
        [notice_for("AD1", Kind::ChannelReplaced)]
    );

    let token = world.card_token("AD1");
    world.change_password(token, "friday", "saturday", Reason::Routine);
    let card = Kind::PasswordChanged(Method::Smartcard);
    assert_eq!(mailed(&mut world), [notice_for("AD1", card)]);

    world.suspend(&operator("ann"), None, "AD1");
    assert_eq!(mailed(&mut world), [notice_for("AD1", Kind::Suspended)]);
    world.apply_change("AD1", Act::Resume);
    assert_eq!(mailed(&mut world), [notice_for("AD1", Kind::Resumed)]);
    disable(&mut world, "AD1", Method::Otp);
    assert_eq!(
        mailed(&mut world),
        [notice_for("AD1", Kind::MethodsChanged)]
    );
    world.apply_change("AD1", Act::AllowMethod(Method::Otp));
    assert_eq!(
        mailed(&mut world),
        [notice_for("AD1", Kind::MethodsChanged)]
    );
    world.apply_change("AD1", Act::ResetPassword);
    assert_eq!(mailed(&mut world), [notice_for("AD1", Kind::PasswordReset)]);
    world.apply_change("AD1", Act::ResetChannel);
    assert_eq!(mailed(&mut world), [notice_for("AD1", Kind::OtpRevoked)]);
    let act = domain::directory::account::Command::RevokeCard {
        account: id("AD1"),
        token: None,
        reason: "lost".into(),
    };
    world.done(&operator("ann"), Command::Account(act));
    assert_eq!(mailed(&mut world), [notice_for("AD1", Kind::CardRevoked)]);
    let act = Act::RegisterCard {
        number: domain::CardNumber::parse("CARD-NEW").unwrap(),
        password: encrypted("new"),
    };
    world.apply_change("AD1", act);
    assert_eq!(
        mailed(&mut world),
        [notice_for("AD1", Kind::CardRegistered)]
    );
    world.apply_change("AD1", Act::Delete);
    assert_eq!(mailed(&mut world), [notice_for("AD1", Kind::Deleted)]);
    // Each sent notice has an audit record that names its account.
    let noted = world
        .rows
        .iter()
        .filter(|row| row.kind == audit::Kind::NoticeSent && row.account == Some(id("AD1")));
    assert_eq!(noted.count(), 13);
}

/// Disables one of the account's login methods.
fn disable(world: &mut World, who: &str, method: Method) {
    let act = domain::directory::account::Command::DisableMethod {
        account: id(who),
        token: None,
        method,
        from: None,
        reason: "lost".into(),
    };
    world.done(&operator("ann"), Command::Account(act));
}

#[test]
fn email_change_notifies_the_old_address_then_the_new_one_s29() {
    let mut world = World::in_session_1();
    world.apply_change("AD1", Act::SetEmail("new@example.com".into()));
    let to = |address: &str| ("AD1".to_owned(), address.to_owned(), Kind::EmailChanged);
    let expected = [to("AD1@example.com"), to("new@example.com")];
    assert_eq!(waiting(&world), expected);
    // Later notices go only to the new address.
    world.suspend(&operator("ann"), None, "AD1");
    assert_eq!(waiting(&world)[2].1, "new@example.com");
    // An account without an address gets no notice.
    world.suspend(&operator("ann"), None, "AU4");
    assert_eq!(waiting(&world).len(), 3);
}

#[test]
fn account_holder_gets_one_email_after_ten_failed_logins_and_one_at_lockout_s28() {
    let mut world = World::in_session_1();
    let option = LandingOption::SmartcardOnlineAndReports;
    for failure in 1..=100 {
        world.begin_login("AU1", option, "guess");
        let kinds: Vec<Kind> = waiting(&world)
            .into_iter()
            .map(|(_, _, kind)| kind)
            .collect();
        match failure {
            ..10 => assert!(kinds.is_empty(), "{failure}"),
            10..100 => assert_eq!(kinds, [Kind::SuspiciousAttempts], "{failure}"),
            _ => assert_eq!(kinds, [Kind::SuspiciousAttempts, Kind::Locked], "{failure}"),
        }
        if let Some(wait) = domain::auth::login::wait_until(
            &world.state,
            &world.subject("AU1"),
            Method::Smartcard,
            None,
            world.now,
        ) {
            // The delays for a hundred failures outlast the session, so extend it.
            world.state = reopened(&world);
            world.at(wait);
        }
    }
}

/// Returns the state with its sessions extended indefinitely.
fn reopened(world: &World) -> State {
    let rows = world.state.rows().map(|row| match row {
        Row::Plan(mut plan) => {
            plan.session.closes = domain::UnixMs(u64::MAX);
            Row::Plan(plan)
        }
        other => other,
    });
    State::from_rows(rows).unwrap()
}

#[test]
fn warning_emails_about_failed_logins_are_rate_limited() {
    let mut world = World::in_session_1();
    let option = LandingOption::SmartcardOnlineAndReports;
    for _ in 0..3 {
        for _ in 0..10 {
            world.begin_login("AU1", option, "guess");
        }
        let verdict = world.verdict("AU1", Method::Smartcard, "friday");
        assert!(matches!(
            verdict,
            domain::auth::factor::Verdict::Right { .. }
        ));
        world.at(world.now.plus(MINUTE));
        world.login("AU1", option, "friday");
    }
    assert_eq!(
        waiting(&world),
        [notice_for("AU1", Kind::SuspiciousAttempts)]
    );
    assert_eq!(world.state.outbox().counts().withheld, 2);
    // An hour later, another notice is allowed.
    world.at(world.now.plus(notice::HOUR_MS));
    for _ in 0..10 {
        world.begin_login("AU1", option, "guess");
    }
    assert_eq!(waiting(&world).len(), 2);
}

#[test]
fn notification_stays_queued_until_a_node_reports_it_as_sent_or_undeliverable() {
    let mut world = World::in_session_1();
    world.suspend(&operator("ann"), None, "AU1");
    world.suspend(&operator("ann"), None, "AU2");
    let all = ids(&world);
    let before = world.state.digests();
    for other in [operator("ann"), front(), back()] {
        let refused = world.rejected(&other, sent(all.clone(), Vec::new()));
        assert_eq!(refused, Rejection::NotAllowed);
    }
    assert_eq!(ids(&world), all);
    world.done(&node(), sent(vec![all[0]], Vec::new()));
    assert_eq!(ids(&world), all[1..]);
    // A former leader reports the same notice as sent.
    let again = world.rejected(&node(), sent(vec![all[0]], Vec::new()));
    assert_eq!(again, Rejection::AlreadySo);
    world.done(&node(), sent(all.clone(), Vec::new()));
    assert!(world.state.outbox().is_empty());
    // The outbox is not part of the account digest.
    assert_eq!(world.state.digests().account, before.account);
    let many = vec![all[0]; notice::SETTLED_MAX + 1];
    assert_eq!(
        world.rejected(&node(), sent(many, Vec::new())),
        Rejection::TooMany
    );
    world.initiate("BU1", "first", false);
    let given_up = ids(&world);
    world.done(&node(), sent(Vec::new(), given_up));
    assert!(world.state.outbox().is_empty());
    let last = world.rows.last().unwrap();
    assert_eq!(last.kind, audit::Kind::NoticeGivenUp);
    assert_eq!(last.account, Some(id("BU1")));
}

#[test]
fn queued_notification_emails_survive_a_snapshot() {
    let mut world = World::in_session_1();
    let empty = world.state.digests();
    world.suspend(&operator("ann"), None, "AU1");
    assert_ne!(world.state.digests().full, empty.full);
    let rows: Vec<Row> = world
        .state
        .rows()
        .map(|row| encoding::decode(&encoding::encode(&row)).unwrap())
        .collect();
    let without = rows.iter().filter(|row| !matches!(row, Row::Notice(_)));
    let without = State::from_rows(without.cloned()).unwrap();
    assert_ne!(without.digests().full, world.state.digests().full);
    assert_eq!(without.digests().account, world.state.digests().account);
    let restored = State::from_rows(rows).unwrap();
    assert_eq!(restored.digests(), world.state.digests());
    assert_eq!(restored.outbox().len(), 1);
}

#[test]
fn branch_does_not_inherit_the_unsent_notification_emails_of_the_main_line() {
    let (main, branch) = drill();
    assert_eq!(waiting(&main), [notice_for("AU1", Kind::Initiated)]);
    assert!(branch.state.outbox().is_empty());
    // The main line's own leader still mails its notices during the drill.
    let mut main = main;
    assert_eq!(mailed(&mut main).len(), 1);
}

#[test]
fn account_holders_are_emailed_about_their_branch_changes_that_rollover_discarded() {
    let (mut main, mut branch) = drill();
    mailed(&mut main);
    branch.login("AU1", LandingOption::OtpOnline, "first");
    let token = *branch.tokens.last().unwrap();
    branch.at(SATURDAY_2200.plus(14 * MINUTE));
    branch.change_password(token, "first", "second", Reason::Routine);
    // `AU4` has no address, and `BU1`'s address changes only on the branch.
    branch.suspend(&operator("ann"), None, "AU4");
    let email = Act::SetEmail("elsewhere@example.com".into());
    let (request, made) = {
        let maker = branch.card_token("BD1");
        branch.make(&front(), Some(maker), "BU1", email)
    };
    assert!(matches!(made.result, ApplyResult::Done(_)), "{made:?}");
    let checker = branch.card_token("BD2");
    let approved = branch.approve_change(&front(), Some(checker), request);
    assert!(
        matches!(approved.result, ApplyResult::Done(_)),
        "{approved:?}"
    );
    // A login alone causes no notice.
    branch.card_token("BU2");
    let drill_mail = waiting(&branch);
    assert_eq!(drill_mail.len(), 4, "{drill_mail:?}");
    branch.close("S2", SATURDAY_2300);
    main.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    let replies: BTreeMap<u64, Reply> = waive(&evidence);
    let refused = main.roll_over(evidence.clone(), BTreeMap::new());
    assert!(matches!(refused.result, ApplyResult::Rejected(_)));
    assert!(
        waiting(&main).is_empty(),
        "a rejected rollover sends no notice"
    );
    main.roll_over(evidence.clone(), replies.clone());
    assert_eq!(notify_all_discarded(&mut main, &branch.rows, 1), 3);
    let not_carried = |kind: audit::Kind, at: domain::UnixMs| Kind::NotCarriedForward {
        session: session("S2"),
        changes: BTreeMap::from([(kind, at)]),
        restriction: None,
    };
    let at = SATURDAY_2200.plus(14 * MINUTE);
    assert_eq!(
        waiting(&main),
        [
            notice_for("AU1", not_carried(audit::Kind::PasswordChanged, at)),
            notice_for("BU1", not_carried(audit::Kind::EmailSet, at)),
        ]
    );
    // A repeated rollover sends no more notices (I8).
    main.roll_over(evidence, replies);
    assert_eq!(
        main.state.plan(&session("S2")).unwrap().notifications(),
        None
    );
    assert_eq!(waiting(&main).len(), 2);
}

/// The next batch of discarded changes that the leader would propose, from the branch's records.
fn next_part(main: &World, rows: &[audit::Row], accounts_max: usize) -> Option<NoticeBatch> {
    let progress = main.state.plan(&session("S2")).unwrap().notifications()?;
    let mut collector = BatchCollector::new(progress, accounts_max);
    rows.iter().for_each(|row| collector.add(row));
    let (changes, last) = collector.finish();
    Some(NoticeBatch {
        session: session("S2"),
        changes,
        last,
    })
}

fn notify_discarded(part: &NoticeBatch) -> Command {
    Command::Notice(notice::Command::NotifyDiscarded(part.clone()))
}

/// Submits all batches, with up to `accounts_max` accounts each. Returns the number of batches.
pub(crate) fn notify_all_discarded(
    main: &mut World,
    rows: &[audit::Row],
    accounts_max: usize,
) -> usize {
    let mut entries = 0;
    while let Some(part) = next_part(main, rows, accounts_max) {
        main.done(&node(), notify_discarded(&part));
        entries += 1;
    }
    entries
}

#[test]
fn each_of_25000_accounts_with_discarded_changes_is_notified_exactly_once() {
    const PEOPLE: usize = 25_000;
    let (mut main, mut branch) = drill();
    mailed(&mut main);
    branch.suspend(&operator("ann"), None, "AU1");
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let replies = waive(&evidence);
    main.roll_over(evidence, replies);
    // Simulate a branch that suspended 25,000 accounts.
    let names: Vec<_> = (0..PEOPLE).map(|one| id(&format!("M{one:05}"))).collect();
    let one = main.state.account(&id("AU1")).unwrap().clone();
    let people = names.iter().map(|name| {
        let mut person = one.clone();
        person.id = name.clone();
        person.card = None;
        Row::Account(Box::new(person))
    });
    main.state = State::from_rows(main.state.rows().chain(people)).unwrap();
    let suspended = branch.rows.iter().find(|row| row.repeat.is_some()).unwrap();
    let rows: Vec<_> = names
        .iter()
        .rev()
        .map(|name| audit::Row {
            account: Some(name.clone()),
            ..suspended.clone()
        })
        .collect();
    let first = next_part(&main, &rows, BATCH_ACCOUNTS_MAX).unwrap();
    assert_eq!(
        notify_all_discarded(&mut main, &rows, BATCH_ACCOUNTS_MAX),
        PEOPLE / BATCH_ACCOUNTS_MAX
    );
    let notified: Vec<_> = main.state.outbox().iter().map(|one| &one.account).collect();
    assert!(notified.into_iter().eq(&names));
    // A batch that a slow leader repeats is rejected.
    assert_eq!(
        main.rejected(&node(), notify_discarded(&first)),
        Rejection::AlreadySo
    );
}

#[test]
fn emails_about_discarded_changes_are_queued_only_by_nodes_and_in_bounded_batches() {
    let (mut main, mut branch) = drill();
    for who in ["AU1", "AU2", "BU1"] {
        branch.suspend(&operator("ann"), None, who);
    }
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let early = NoticeBatch {
        session: session("S2"),
        changes: BTreeMap::new(),
        last: true,
    };
    assert_eq!(
        main.rejected(&node(), notify_discarded(&early)),
        Rejection::AlreadySo
    );
    let replies = waive(&evidence);
    main.roll_over(evidence, replies);
    let first = next_part(&main, &branch.rows, 2).unwrap();
    assert!(!first.last);
    let refused = main.rejected(&operator("ann"), notify_discarded(&first));
    assert_eq!(refused, Rejection::NotAllowed);
    let changes = first.changes.values().next().unwrap();
    let many = (0..=BATCH_ACCOUNTS_MAX).map(|one| (id(&format!("M{one}")), changes.clone()));
    let many = NoticeBatch {
        changes: many.collect(),
        ..first.clone()
    };
    assert_eq!(
        main.rejected(&node(), notify_discarded(&many)),
        Rejection::TooMany
    );
    main.done(&node(), notify_discarded(&first));
    assert_eq!(
        main.rejected(&node(), notify_discarded(&first)),
        Rejection::AlreadySo
    );
    let rest = next_part(&main, &branch.rows, 2).unwrap();
    assert!(rest.last && rest.changes.keys().eq([&id("BU1")]));
}

#[test]
fn full_email_queue_drops_its_oldest_notification_and_counts_the_loss() {
    let mut world = World::in_session_1();
    world.suspend(&operator("ann"), None, "AU1");
    let first = world.state.outbox().iter().next().unwrap().clone();
    let rows = (1..notice::NOTICES_MAX).map(|part| {
        let part = u32::try_from(part).unwrap();
        Row::Notice(Box::new(Notice {
            id: NoticeId { part, ..first.id },
            ..first.clone()
        }))
    });
    world.state = State::from_rows(world.state.rows().chain(rows)).unwrap();
    assert_eq!(world.state.outbox().len(), notice::NOTICES_MAX);
    world.suspend(&operator("ann"), None, "AU2");
    assert_eq!(world.state.outbox().len(), notice::NOTICES_MAX);
    assert_eq!(world.state.outbox().counts().dropped, 1);
    assert!(!ids(&world).contains(&first.id));
}

#[test]
fn created_account_is_welcomed_once_it_is_approved_and_only_under_rules_version_5() {
    for (version, expected) in [(4, vec![]), (5, vec![notice_for("AU9", Kind::Welcome)])] {
        let mut world = World::in_session_1_under(version);
        let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
        let create = crate::accounts::change_request::new_user("A", "AU9");
        let (request, _) = world.make(&front(), Some(maker), "AU9", create);
        let welcomes = |world: &World| {
            let mut notices = waiting(world);
            notices.retain(|(_, _, kind)| *kind == Kind::Welcome);
            notices
        };
        assert!(welcomes(&world).is_empty());
        world.approve_change(&front(), Some(checker), request);
        assert!(world.state.account(&id("AU9")).is_some());
        assert_eq!(welcomes(&world), expected);
    }
}
