//! Reminders to set up 2FA: their recipients, frequency and limits.

use std::collections::BTreeSet;

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::token::TokenId;
use domain::directory::change_request::Act;
use domain::directory::notice::{self, Kind, Notice, NoticeId, REMINDED_MAX, REMINDERS_ROOM};
use domain::primitives::id::AccountId;
use domain::state::AccountsSnapshot;
use domain::{Answer, Command, Rejection, Row, State, audit};

const ALL: [&str; 12] = [
    "AD1", "AD2", "AU1", "AU2", "AU3", "AU4", "BD1", "BD2", "BU1", "BU2", "BU3", "BU4",
];

fn remind(accounts: &[&str]) -> Command {
    Command::Notice(notice::Command::Remind {
        accounts: accounts.iter().map(|account| id(account)).collect(),
        reason: "go-live is near".to_owned(),
        token: None,
    })
}

/// Sends reminders. Returns the accounts that got one, and the count in the response.
fn reminded(world: &mut World, accounts: &[&str]) -> (Vec<String>, u32) {
    let before: BTreeSet<NoticeId> = world.state.outbox().iter().map(|one| one.id).collect();
    let answer = world.done(&operator("ann"), remind(accounts));
    let Answer::Reminded { count, through } = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(through, accounts.iter().max().map(|last| id(last)));
    let new = world
        .state
        .outbox()
        .iter()
        .filter(|one| !before.contains(&one.id));
    let recipients = new
        .inspect(|one| {
            assert_eq!(one.kind, Kind::Reminder);
            assert_eq!(one.address, format!("{}@example.com", one.account));
        })
        .map(|one| one.account.to_string())
        .collect();
    (recipients, count)
}

#[test]
fn initiation_reminders_go_only_to_active_uninitiated_accounts_with_an_email_r1_r8() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.suspend(&operator("ann"), None, "AU2");
    let delete = Act::Delete;
    let (request, made) = world.make(&operator("ann"), None, "AD2", delete);
    assert!(matches!(made.result, ApplyResult::Done(_)), "{made:?}");
    let done = world.approve_change(&operator("ben"), None, request);
    assert!(matches!(done.result, ApplyResult::Done(_)), "{done:?}");
    let digest = world.state.digests().account;
    // AU1 has initiated, AU2 is suspended, AD2 is deleted, and AU4 and BU4 have no address.
    let (recipients, count) = reminded(&mut world, &ALL);
    assert_eq!(
        recipients,
        ["AD1", "AU3", "BD1", "BD2", "BU1", "BU2", "BU3"]
    );
    assert_eq!(count, 7);
    assert_eq!(world.state.digests().account, digest, "no account changed");
    let row = world.rows.last().unwrap();
    assert_eq!(row.kind, audit::Kind::RemindersSent);
    assert_eq!(
        row.detail.as_deref(),
        Some("7 reminded from AD1 to BU4: go-live is near")
    );
    // An unknown account, and an empty list.
    assert_eq!(reminded(&mut world, &["NOBODY"]), (vec![], 0));
    assert_eq!(reminded(&mut world, &[]), (vec![], 0));
}

#[test]
fn account_is_reminded_at_most_once_per_local_day() {
    let mut world = World::in_session_1();
    assert_eq!(reminded(&mut world, &["AU1", "AU1"]).1, 1);
    assert_eq!(reminded(&mut world, &["AU1", "AU2"]).0, ["AU2"]);
    let now = world.now;
    assert!(world.state.outbox().was_reminded(&id("AU1"), now));
    // The daily limit still applies after the mail is sent, and after a restart.
    let ids: Vec<NoticeId> = world.state.outbox().iter().map(|one| one.id).collect();
    let sent = notice::Command::Sent {
        sent: ids,
        given_up: Vec::new(),
    };
    world.done(&node(), Command::Notice(sent));
    world.state = State::from_rows(world.state.rows()).unwrap();
    // A millisecond before midnight, and at midnight.
    let midnight = SATURDAY_1800.plus(6 * HOUR);
    world.at(midnight.minus(1));
    assert_eq!(reminded(&mut world, &["AU1"]).1, 0);
    world.at(midnight);
    assert_eq!(reminded(&mut world, &["AU1"]).0, ["AU1"]);
    assert_eq!(world.state.outbox().counts().withheld, 0);
}

#[test]
fn without_a_token_only_an_operator_with_a_reason_can_remind_and_not_while_a_branch_is_open() {
    let mut world = World::in_session_1();
    for other in [front(), back(), node()] {
        let refused = world.rejected(&other, remind(&["AU1"]));
        assert_eq!(refused, Rejection::NotAllowed);
    }
    for reason in [String::new(), "x".repeat(257)] {
        let command = notice::Command::Remind {
            accounts: vec![id("AU1")],
            reason,
            token: None,
        };
        let refused = world.rejected(&operator("ann"), Command::Notice(command));
        assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
    }
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let mut branch = world.branch();
    let refused = branch.rejected(&operator("ann"), remind(&["AU1"]));
    assert_eq!(refused, Rejection::MainLineOnly);
    let refused = world.rejected(&operator("ann"), remind(&["AU1"]));
    let session = session("S2");
    assert_eq!(refused, Rejection::BranchOpen { session });
    for line in [&world, &branch] {
        assert!(line.state.outbox().is_empty());
        assert!(!line.state.outbox().was_reminded(&id("AU1"), line.now));
    }
}

#[test]
fn reminders_are_rejected_before_they_can_fill_the_email_queue() {
    let mut world = World::in_session_1();
    let many: Vec<AccountId> = (0..=REMINDED_MAX).map(|n| id(&format!("X{n}"))).collect();
    let all = |accounts: &[AccountId]| {
        Command::Notice(notice::Command::Remind {
            accounts: accounts.to_vec(),
            reason: "all".to_owned(),
            token: None,
        })
    };
    let refused = world.rejected(&operator("ann"), all(&many));
    assert_eq!(refused, Rejection::TooMany);
    world.done(&operator("ann"), all(&many[1..]));

    world.suspend(&operator("ann"), None, "AU1");
    let first = world.state.outbox().iter().next().unwrap().clone();
    let rows = (1..REMINDERS_ROOM).map(|part| {
        let part = u32::try_from(part).unwrap();
        Row::Notice(Box::new(Notice {
            id: NoticeId { part, ..first.id },
            ..first.clone()
        }))
    });
    world.state = State::from_rows(world.state.rows().chain(rows)).unwrap();
    let refused = world.rejected(&operator("ann"), remind(&["AU3"]));
    assert_eq!(refused, Rejection::TooMany);
    assert!(!world.state.outbox().was_reminded(&id("AU3"), world.now));
    // Notices about account changes are still queued.
    world.suspend(&operator("ann"), None, "AU2");
    assert_eq!(world.state.outbox().len(), REMINDERS_ROOM + 1);
    let sent = notice::Command::Sent {
        sent: world
            .state
            .outbox()
            .iter()
            .take(2)
            .map(|one| one.id)
            .collect(),
        given_up: Vec::new(),
    };
    world.done(&node(), Command::Notice(sent));
    assert_eq!(reminded(&mut world, &["AU3"]).0, ["AU3"]);
}

fn remind_as(token: TokenId) -> Command {
    Command::Notice(notice::Command::Remind {
        accounts: ALL.map(id).into(),
        reason: String::new(),
        token: Some(token),
    })
}

#[test]
fn administrator_reminds_only_the_users_of_the_own_firm() {
    let mut world = World::in_session_1();
    let (admin, user) = (world.card_token("AD1"), world.card_token("AU1"));
    assert_eq!(
        world.rejected(&front(), remind_as(user)),
        Rejection::NotAllowed
    );
    assert_eq!(
        world.rejected(&back(), remind_as(admin)),
        Rejection::TokenEnded
    );
    assert!(world.state.outbox().is_empty());

    let before = AccountsSnapshot::new(&world.state);
    world.done(&front(), remind_as(admin));
    let users = ["AU1", "AU2", "AU3"].map(id);
    let notices = world.state.outbox().iter();
    assert_eq!(
        Vec::from_iter(notices.map(|one| one.account.clone())),
        users
    );
    assert_eq!(before.changed_in(&world.state, 3).unwrap(), users);
    assert_eq!(before.changed_in(&world.state, 2), None);
    let row = world.rows.last().unwrap();
    let firm = &world.state.account(&id("AD1")).unwrap().participant;
    assert_eq!(
        (row.by.as_str(), row.participant.as_ref()),
        ("AD1", Some(firm))
    );
}

#[test]
fn administrator_cannot_remind_on_a_branch() {
    let mut world = World::in_session_1();
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let mut branch = world.branch();
    let token = branch.card_token("AD1");
    assert_eq!(
        branch.rejected(&front(), remind_as(token)),
        Rejection::MainLineOnly
    );
    assert!(branch.state.outbox().is_empty());
}
