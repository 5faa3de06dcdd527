//! The review list. When one person removes access, the operation is listed until a second person
//! reviews it (accounts.md, "Administration"; R50, S34).

use crate::operators::approval::retire;
use crate::world::*;
use domain::access::registration::CallerId;
use domain::apply::outcome::Result as ApplyResult;
use domain::audit::{Kind, RepeatReason};
use domain::auth::factor::Method;
use domain::auth::migration;
use domain::auth::migration::{Change, Subject, Switch};
use domain::auth::token::TokenId;
use domain::directory::account::review::{KEPT_MS, REVIEWS_MAX, Review, ReviewId};
use domain::directory::account::{self, By};
use domain::directory::change_request::Act;
use domain::directory::participant::ParticipantChange;
use domain::{
    Actor, Answer, Carry, Command, FrontEndId, LineId, OperatorId, ParticipantId, Rejection, Row,
    State,
};

fn changed(carry: Carry) -> Answer {
    Answer::Changed { carry }
}

fn ann() -> By {
    By::Operator(OperatorId::parse("ann").unwrap())
}

fn listed(world: &World) -> Vec<Review> {
    world.state.reviews(world.now).cloned().collect()
}

fn waiting(world: &World) -> Vec<Review> {
    let mut all = listed(world);
    all.retain(|review| review.reviewed.is_none());
    all
}

fn review(act: ReviewId, token: Option<TokenId>) -> Command {
    Command::Account(account::Command::Review { act, token })
}

fn suspend(who: &str, token: Option<TokenId>) -> Command {
    Command::Account(account::Command::Suspend {
        account: id(who),
        token,
        reason: "has left".to_owned(),
    })
}

fn revoke_card(who: &str, token: Option<TokenId>) -> Command {
    Command::Account(account::Command::RevokeCard {
        account: id(who),
        token,
        reason: "lost".to_owned(),
    })
}

fn disable(who: &str, token: Option<TokenId>) -> Command {
    Command::Account(account::Command::DisableMethod {
        account: id(who),
        token,
        method: Method::Smartcard,
        from: None,
        reason: "cards returned".to_owned(),
    })
}

fn end_tokens(who: &str, token: Option<TokenId>) -> Command {
    Command::Account(account::Command::EndTokens {
        account: id(who),
        one: None,
        token,
        reason: "a forgotten screen".to_owned(),
    })
}

fn revoke_otp(who: &str) -> Command {
    Command::Account(account::Command::RevokeOtp {
        account: id(who),
        reason: "stolen".to_owned(),
    })
}

fn suspend_firm(firm: &str) -> Command {
    Command::Participant(domain::directory::participant::Command::Suspend {
        participant: ParticipantId::parse(firm).unwrap(),
        reason: "did not pay".to_owned(),
    })
}

/// Runs the command and returns its new review item, whose id is the audit sequence number.
fn noted(world: &mut World, actor: &Actor, act: Command) -> Review {
    let before = listed(world).len();
    world.done(actor, act.clone());
    let after = listed(world);
    assert_eq!(after.len(), before + 1, "{act:?}");
    let noted = after.last().unwrap().clone();
    let row = world.rows.last().unwrap();
    assert_eq!((noted.id.0, noted.kind), (row.sequence, row.kind));
    assert_eq!(noted.account, row.account, "{act:?}");
    assert_eq!(noted.participant, row.participant, "{act:?}");
    assert_eq!((noted.at, &noted.reviewed), (world.now, &None));
    noted
}

#[test]
fn every_removal_of_access_by_a_single_person_is_queued_for_review_by_another() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    let admin = world.card_token("AD1");
    world.card_token("AU2");
    let by_admin = By::Account(id("AD1"));
    for (act, kind, reason) in [
        (
            end_tokens("AU2", Some(admin)),
            Kind::TokensEnded,
            "a forgotten screen",
        ),
        (
            disable("AU2", Some(admin)),
            Kind::MethodsSet,
            "Smartcard off: cards returned",
        ),
        (revoke_card("AU2", Some(admin)), Kind::CardRevoked, "lost"),
        (
            suspend("AU2", Some(admin)),
            Kind::AccountSuspended,
            "has left",
        ),
    ] {
        let noted = noted(&mut world, &front(), act);
        assert_eq!((noted.kind, &noted.by), (kind, &by_admin));
        assert_eq!(noted.account, Some(id("AU2")));
        assert_eq!(noted.reason, reason);
    }
    world.card_token("BD1");
    let front_end = CallerId::FrontEnd(FrontEndId::parse("web").unwrap());
    for (act, kind) in [
        (end_tokens("BD1", None), Kind::TokensEnded),
        (disable("BD1", None), Kind::MethodsSet),
        (revoke_card("BD1", None), Kind::CardRevoked),
        (suspend("BD1", None), Kind::AccountSuspended),
        (revoke_otp("AU1"), Kind::OtpRevoked),
        (suspend_firm("B"), Kind::ParticipantSuspended),
        (retire(front_end), Kind::CallerRetired),
    ] {
        let noted = noted(&mut world, &operator("ann"), act);
        assert_eq!((noted.kind, noted.by), (kind, ann()));
    }
    // A command that removes no access adds no item.
    let before = listed(&world);
    for act in [
        suspend("BD1", None),
        revoke_card("BD1", None),
        disable("BD1", None),
        revoke_otp("AU1"),
        suspend_firm("B"),
        suspend("NOBODY", None),
    ] {
        world.rejected(&operator("ann"), act);
    }
    let none = world.done(&operator("ann"), end_tokens("BD1", None));
    assert_eq!(none, Answer::TokensEnded { count: 0 });
    assert_eq!(listed(&world), before);
}

#[test]
fn removal_of_access_that_two_people_approved_is_not_queued_for_later_review_s34() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    for act in [Act::ResetBoth, Act::Delete] {
        let (request, _) = world.make(&front(), Some(maker), "AU1", act.clone());
        let done = world.approve_change(&front(), Some(checker), request);
        assert!(
            matches!(done.result, ApplyResult::Done(_)),
            "{act:?}: {done:?}"
        );
    }
    for who in ["ann", "ben"] {
        world.done(
            &operator(who),
            Command::Migration(migration::Command::Say {
                change: Change::Switch {
                    of: Subject::Participant(ParticipantId::parse("B").unwrap()),
                    method: Method::Otp,
                    switch: Switch::Off,
                },
                reason: "as agreed".to_owned(),
            }),
        );
        world.approve_firm_change(who, "B", ParticipantChange::Delete);
    }
    let firm = ParticipantId::parse("B").unwrap();
    assert!(world.state.participant(&firm).unwrap().deleted());
    // A user's own logout adds no item either.
    let own = world.card_token("AU2");
    world.end_token(own);
    assert!(listed(&world).is_empty());
}

#[test]
fn removal_of_access_cannot_be_reviewed_by_the_person_who_made_it_r50() {
    let mut world = World::in_session_1();
    let [one, two] = [world.card_token("AD1"), world.card_token("AD2")];
    let (user, stranger) = (world.card_token("AU1"), world.card_token("BD1"));
    let act = noted(&mut world, &front(), suspend("AU2", Some(one))).id;
    let account = world.state.digests().account;

    let rejection = world.rejected(&front(), review(act, Some(one)));
    assert_eq!(rejection, Rejection::MakerIsChecker);
    let rejection = world.rejected(&front(), review(act, Some(stranger)));
    assert_eq!(
        rejection,
        Rejection::NoSuchReview,
        "another firm's item is not visible"
    );
    let rejection = world.rejected(&front(), review(ReviewId(999_999), Some(two)));
    assert_eq!(rejection, Rejection::NoSuchReview);
    // Users (R50), callers with a missing or borrowed token, nodes and back ends cannot review.
    for (actor, token) in [
        (front(), Some(user)),
        (front(), None),
        (operator("ann"), Some(two)),
        (node(), None),
        (back(), None),
    ] {
        let rejection = world.rejected(&actor, review(act, token));
        assert_eq!(rejection, Rejection::NotAllowed, "{actor:?}");
    }
    assert_eq!(waiting(&world).len(), 1);

    let done = world.done(&front(), review(act, Some(two)));
    assert_eq!(done, changed(Carry::CarriedForward));
    let row = world.rows.last().unwrap();
    assert_eq!((row.kind, row.by.as_str()), (Kind::ActReviewed, "AD2"));
    assert_eq!(row.account, Some(id("AU2")));
    let expected = format!("AccountSuspended ({act}) by AD1: has left");
    assert_eq!(row.detail.as_deref(), Some(expected.as_str()));
    let by = By::Account(id("AD2"));
    assert_eq!(listed(&world)[0].reviewed, Some((by, world.now)));
    for again in [(front(), Some(two)), (operator("ann"), None)] {
        let rejection = world.rejected(&again.0, review(act, again.1));
        assert_eq!(rejection, Rejection::AlreadySo);
    }
    // A review does not undo the suspension or change any account.
    assert_eq!(world.state.digests().account, account);
    assert!(!world.state.account(&id("AU2")).unwrap().active());

    // A reviewed item stays readable for `KEPT_MS`.
    world.at(world.now.plus(KEPT_MS - 1));
    assert_eq!(listed(&world).len(), 1);
    world.at(world.now.plus(1));
    assert!(listed(&world).is_empty());
}

#[test]
fn administrators_can_review_removals_of_access_only_for_users_of_their_own_firm_r9() {
    let mut world = World::in_session_1();
    let [one, two] = [world.card_token("AD1"), world.card_token("AD2")];
    let of_admin = noted(&mut world, &front(), suspend("AU1", Some(one))).id;
    let of_user = noted(&mut world, &operator("ann"), suspend("AU2", None)).id;
    let of_da = noted(&mut world, &operator("ann"), suspend("BD1", None)).id;
    let of_firm = noted(&mut world, &operator("ann"), suspend_firm("B")).id;
    for act in [of_da, of_firm] {
        let rejection = world.rejected(&front(), review(act, Some(two)));
        assert_eq!(rejection, Rejection::NoSuchReview);
    }
    for act in [of_user, of_da, of_firm] {
        let own = world.rejected(&operator("ann"), review(act, None));
        assert_eq!(own, Rejection::MakerIsChecker);
    }
    for act in [of_admin, of_da, of_firm] {
        world.done(&operator("ben"), review(act, None));
    }
    world.done(&front(), review(of_user, Some(two)));
    assert!(waiting(&world).is_empty());
}

/// Fills the review list with firm B's items. With `half_reviewed`, every second one is reviewed.
fn filled(mut world: World, half_reviewed: bool) -> World {
    let waits = |number: u64| Review {
        id: ReviewId(number),
        kind: Kind::TokensEnded,
        account: Some(id("BU1")),
        participant: Some(ParticipantId::parse("B").unwrap()),
        class: Some(account::Class::User),
        reason: format!("act {number}"),
        by: ann(),
        at: world.now,
        reviewed: (half_reviewed && number % 2 == 1).then(|| (ann(), world.now)),
    };
    // Use ids ahead of the audit sequence, so that they collide with no real item.
    let first = world.state.header().audit.sequence + 1_000;
    let last = first + u64::try_from(REVIEWS_MAX).unwrap();
    let rows = (first..last).map(|number| Row::Review(Box::new(waits(number))));
    let all: Vec<Row> = world.state.rows().chain(rows).collect();
    world.state = State::from_rows(all).unwrap();
    world
}

#[test]
fn full_review_queue_evicts_its_oldest_item_and_audits_the_eviction() {
    let mut world = filled(World::in_session_1(), false);
    let oldest = waiting(&world)[0].clone();
    let admin = world.card_token("AD1");
    let before = world.rows.len();
    world.done(&front(), suspend("AU1", Some(admin)));
    assert!(!world.state.account(&id("AU1")).unwrap().active());
    let kinds: Vec<Kind> = world.rows[before..].iter().map(|row| row.kind).collect();
    assert_eq!(kinds, [Kind::AccountSuspended, Kind::ActUnreviewed]);
    let gone = world.rows.last().unwrap();
    assert_eq!(gone.account, Some(id("BU1")));
    assert!(
        !format!("{gone:?}").contains("AD1"),
        "firm B can read this record, so it must not name AD1"
    );
    let detail = gone.detail.clone().unwrap();
    let named = format!("TokensEnded ({}) by operator ann: act ", oldest.id);
    assert!(detail.starts_with(&named), "{detail}");
    assert!(detail.ends_with("nobody reviewed it in time"), "{detail}");
    let left = waiting(&world);
    assert_eq!(left.len(), REVIEWS_MAX);
    assert!(left.iter().all(|review| review.id != oldest.id));
    let number = ReviewId(world.rows[before].sequence);
    assert!(left.iter().any(|review| review.id == number));
}

#[test]
fn firm_that_floods_the_review_queue_evicts_only_its_own_items() {
    let mut world = World::in_session_1();
    let other = noted(&mut world, &operator("ann"), suspend("AU1", None)).id;
    let mut world = filled(world, false);
    // Firm A's item is the oldest, but firm B is over its share of the list.
    let act = |world: &mut World, who| world.done(&operator("ann"), suspend(who, None));
    for who in ["BU1", "BU2", "BU3"] {
        act(&mut world, who);
        let rows = world.rows.iter().rev();
        let evicted: Vec<_> = rows
            .take_while(|row| row.kind == Kind::ActUnreviewed)
            .collect();
        assert!(!evicted.is_empty());
        for row in evicted {
            assert_eq!(row.participant, Some(ParticipantId::parse("B").unwrap()));
        }
        let left = waiting(&world);
        assert_eq!(left.len(), REVIEWS_MAX);
        assert!(left.iter().any(|review| review.id == other));
    }
    // A firm that is under its share evicts the oldest item overall.
    act(&mut world, "AU2");
    assert!(waiting(&world).iter().all(|review| review.id != other));
}

#[test]
fn full_review_queue_evicts_reviewed_items_before_unreviewed_ones() {
    let mut world = filled(World::in_session_1(), true);
    let waits = waiting(&world).len();
    let before = world.rows.len();
    world.done(&operator("ann"), suspend("AU1", None));
    assert_eq!(
        world.rows.len(),
        before + 1,
        "no unreviewed item was evicted"
    );
    assert_eq!(waiting(&world).len(), waits + 1);
    assert_eq!(listed(&world).len(), REVIEWS_MAX);
}

#[test]
fn review_queue_items_added_on_a_branch_are_discarded_at_rollover_r44() {
    let mut world = World::in_session_1();
    let main = noted(&mut world, &operator("ann"), suspend("AU1", None)).id;
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let mut branch = world.branch();
    assert_eq!(
        listed(&branch),
        listed(&world),
        "the branch starts with the main line's list"
    );
    branch.initiate("AU2", "first", true);
    let done = branch.done(&operator("ben"), review(main, None));
    assert_eq!(done, changed(Carry::DiscardedAtRollover));
    branch.card_token("BU1");
    for act in [
        end_tokens("BU1", None),
        disable("BU1", None),
        revoke_card("BU1", None),
        revoke_otp("AU2"),
        suspend("BD1", None),
        suspend_firm("B"),
    ] {
        noted(&mut branch, &operator("ann"), act);
    }
    let taken = |repeat: Option<RepeatReason>| match repeat {
        Some(
            RepeatReason::Suspension
            | RepeatReason::ParticipantSuspension
            | RepeatReason::OtpRevocation
            | RepeatReason::CardRevocation
            | RepeatReason::MethodDisabled
            | RepeatReason::RoleRemoval
            | RepeatReason::AuthenticatorRemoval
            | RepeatReason::Deletion
            | RepeatReason::RevocationList,
        ) => true,
        Some(_) | None => false,
    };
    let rows = branch.rows.iter().filter(|row| taken(row.repeat));
    let repeated: Vec<u64> = rows.map(|row| row.sequence).collect();
    assert_eq!(repeated.len(), 5);
    let there = waiting(&branch);
    for sequence in repeated {
        assert!(there.iter().any(|review| review.id.0 == sequence));
    }
    // An emergency suspension on the paused main line goes on the main line's list.
    let emergency = noted(&mut world, &operator("ann"), suspend("BD1", None)).id;
    branch.close("S2", SATURDAY_2300);
    world.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    let replies = waive(&evidence);
    let done = world.roll_over(evidence, replies);
    assert!(matches!(done.result, ApplyResult::Done(_)), "{done:?}");
    // The rollover's waivers are reviewed, but not the branch's own operations.
    let mut left = waiting(&world);
    left.retain(|review| review.kind != Kind::HoldsAnswered);
    let left: Vec<ReviewId> = left.iter().map(|review| review.id).collect();
    assert_eq!(left, [main, emergency], "the branch's items are discarded");
    assert_eq!(world.line, LineId::Main);
}

#[test]
fn review_queue_survives_a_snapshot() {
    let mut world = World::in_session_1();
    let act = noted(&mut world, &operator("ann"), suspend("AU1", None)).id;
    noted(&mut world, &operator("ann"), suspend_firm("B"));
    world.done(&operator("ben"), review(act, None));
    let stored: Vec<Row> = world
        .state
        .rows()
        .map(|row| {
            domain::primitives::encoding::decode(&domain::primitives::encoding::encode(&row))
                .unwrap()
        })
        .collect();
    let restored = State::from_rows(stored.clone()).unwrap();
    assert_eq!(restored.digests(), world.state.digests());
    let again: Vec<Review> = restored.reviews(world.now).cloned().collect();
    assert_eq!(again, listed(&world));

    let former = stored
        .into_iter()
        .filter(|row| !matches!(row, Row::Review(_)));
    let former = State::from_rows(former).unwrap();
    assert_eq!(former.reviews(world.now).count(), 0);
    assert_eq!(former.digests().account, world.state.digests().account);
    assert_ne!(former.digests().full, world.state.digests().full);
}

#[test]
fn encoding_of_the_review_command_matches_golden_bytes() {
    let command = review(ReviewId(812), None);
    let text = serde_json::to_string(&command).unwrap();
    assert_eq!(text, r#"{"Account":{"Review":{"act":812,"token":null}}}"#);
    let bytes = domain::primitives::encoding::encode(&command);
    let decoded: Command = domain::primitives::encoding::decode(&bytes).unwrap();
    assert_eq!(decoded, command);
    let golden = "81a74163636f756e7481a652657669657782a3616374cd032ca5746f6b656ec0";
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, golden);

    // An older entry, without a reason.
    let former = r#"{"Account":{"EndTokens":{"account":"AU1","one":null,"token":null}}}"#;
    let former: Command = serde_json::from_str(former).unwrap();
    let bare = Command::Account(account::Command::EndTokens {
        account: id("AU1"),
        one: None,
        token: None,
        reason: String::new(),
    });
    assert_eq!(former, bare);
    assert!(!serde_json::to_string(&bare).unwrap().contains("reason"));
}
