//! Granting, importing and removing roles.

use std::collections::{BTreeMap, BTreeSet};

use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::audit::{Kind, RepeatReason};
use domain::auth::portal::Portal;
use domain::directory::account::import::{Row, Terms, part_digest, roles_digest};
use domain::directory::account::{self, Class, Imported};
use domain::directory::change_request::{self, Act, Decision, NewGrant, batch_step_up};
use domain::directory::notice;
use domain::removal::Reply;
use domain::schedule::session::{self as plan};
use domain::sso::application::Settings;
use domain::sso::role::Role;
use domain::{ChangeRequestId, Command, Digest, Outcome, Rejection};

const DEALER: &str = "ccms/dealer";
const CLERK: &str = "ccms/clerk";

fn role(text: &str) -> Role {
    text.parse().unwrap()
}

fn grant(text: &str) -> Act {
    Act::GrantRole(role(text))
}

fn result(outcome: Outcome) -> Result<(), Rejection> {
    match outcome.result {
        ApplyResult::Done(_) => Ok(()),
        ApplyResult::Rejected(rejection) => Err(rejection),
        other @ ApplyResult::FailedAttempt(_) => panic!("{other:?}"),
    }
}

/// Registers `ccms` with these roles, for these firms or for all.
pub(crate) fn declare(world: &mut World, roles: &[&str], firms: &[&str]) {
    let settings = Settings {
        id: "ccms".parse().unwrap(),
        label: "CCMS".to_owned(),
        portal: Portal::Ccms,
        roles: roles.iter().map(|name| name.parse().unwrap()).collect(),
        require_role: false,
        participants: firms.iter().map(|firm| firm.parse().unwrap()).collect(),
        single_sign_on: false,
        method: None,
        phishing_resistant: false,
        max_login_age_s: None,
        client: None,
    };
    for who in ["ann", "ben"] {
        let command = domain::sso::Command::Register {
            settings: Box::new(settings.clone()),
            new_secret: false,
            overlap_s: None,
            secret: Digest::ZERO,
            reason: "test".to_owned(),
        };
        world.done(&operator(who), Command::Sso(command));
    }
}

fn with_roles() -> (World, Digest, Digest) {
    let mut world = World::in_session_1();
    declare(&mut world, &["clerk", "dealer"], &[]);
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    (world, maker, checker)
}

fn held(world: &World, who: &str) -> Vec<String> {
    let roles = &world.state.account(&id(who)).unwrap().roles;
    roles.iter().map(ToString::to_string).collect()
}

fn removal(who: &str, text: &str, token: Option<Digest>) -> Command {
    Command::Account(account::Command::RemoveRole {
        account: id(who),
        token,
        role: role(text),
        reason: "changed desk".to_owned(),
    })
}

fn make(world: &mut World, token: Digest, who: &str, text: &str) -> ChangeRequestId {
    let (request, made) = world.make(&front(), Some(token), who, grant(text));
    result(made).unwrap();
    request
}

fn approve(world: &mut World, token: Digest, request: ChangeRequestId) -> Result<(), Rejection> {
    result(world.approve_change(&front(), Some(token), request))
}

fn assert_refused(refused: Result<(), Rejection>, text: &str) {
    let Err(Rejection::RoleRefused(problem)) = &refused else {
        panic!("{refused:?}");
    };
    assert!(problem.contains(text), "{problem}");
}

#[test]
fn role_needs_a_maker_and_a_checker_of_the_users_own_firm() {
    let (mut world, maker, checker) = with_roles();
    let foreign = world.card_token("BD1");
    let (_, made) = world.make(&front(), Some(foreign), "AU1", grant(DEALER));
    assert_eq!(result(made), Err(Rejection::OtherParticipant));
    let request = make(&mut world, maker, "AU1", DEALER);
    for (token, rejection) in [
        (maker, Rejection::MakerIsChecker),
        (foreign, Rejection::NoSuchChangeRequest),
    ] {
        assert_eq!(approve(&mut world, token, request), Err(rejection));
        assert!(held(&world, "AU1").is_empty());
    }
    approve(&mut world, checker, request).unwrap();
    assert_eq!(held(&world, "AU1"), [DEALER]);
    let row = world.rows.iter().find(|row| row.kind == Kind::RoleGranted);
    assert_eq!(row.unwrap().role(), Some(&role(DEALER)));
    let expected = notice::Kind::RoleGranted(role(DEALER));
    assert!(world.state.outbox().iter().any(|it| it.kind == expected));
    let (_, again) = world.make(&front(), Some(maker), "AU1", grant(DEALER));
    assert_eq!(result(again), Err(Rejection::AlreadySo));
}

#[test]
fn role_must_be_declared_and_open_to_the_account_at_request_and_at_approval() {
    let (mut world, maker, checker) = with_roles();
    for (text, cause) in [
        ("other/dealer", "other is not registered"),
        ("ccms/boss", "ccms/boss: ccms declares only clerk, dealer"),
    ] {
        let (_, made) = world.make(&front(), Some(maker), "AU1", grant(text));
        assert_refused(result(made), cause);
    }
    let (_, made) = world.make(&operator("ann"), None, "AD1", grant(DEALER));
    assert_refused(result(made), "another class of account");
    let request = make(&mut world, maker, "AU1", DEALER);
    declare(&mut world, &["clerk", "dealer"], &["B"]);
    let approved = approve(&mut world, checker, request);
    assert_refused(approved, "not open to participant A");
    assert!(held(&world, "AU1").is_empty());
}

fn import_roles(world: &mut World, by: &[&str], rows: &[(&str, &str)]) -> Result<(), Rejection> {
    let grants: Vec<_> = rows.iter().map(|row| (id(row.0), role(row.1))).collect();
    let terms = Terms {
        participants: 0,
        accounts: u32::try_from(grants.len()).unwrap(),
        parts: vec![roles_digest(grants.iter().map(|it| (it.0.as_str(), &it.1)))],
    };
    for who in by {
        world.approve_import(who, &terms);
    }
    let command = account::Command::ImportRoles {
        grants,
        import: terms.id(),
        index: 0,
    };
    result(world.submit(&operator("ann"), Command::Account(command)))
}

#[test]
fn removal_outdates_only_the_requests_for_that_role() {
    let (mut world, maker, checker) = with_roles();
    let dealer = make(&mut world, maker, "AU1", DEALER);
    let clerk = make(&mut world, maker, "AU1", CLERK);
    import_roles(&mut world, &["ann", "ben"], &[("AU1", DEALER)]).unwrap();
    world.at(world.now.plus(MINUTE));
    world.done(&front(), removal("AU1", DEALER, Some(checker)));
    let outdated = approve(&mut world, checker, dealer);
    assert_eq!(outdated, Err(Rejection::ChangeRequestOutdated));
    approve(&mut world, checker, clerk).unwrap();
    assert_eq!(held(&world, "AU1"), [CLERK]);
    let fresh = make(&mut world, maker, "AU1", DEALER);
    approve(&mut world, checker, fresh).unwrap();
    assert_eq!(held(&world, "AU1"), [CLERK, DEALER]);
}

fn batch(
    world: &mut World,
    token: Digest,
    rows: &[(&str, &str)],
) -> Result<BTreeSet<ChangeRequestId>, Rejection> {
    let grants = rows.iter().map(|(who, text)| NewGrant {
        id: ChangeRequestId(world.next_id()),
        account: id(who),
        role: role(text),
    });
    let grants: Vec<_> = grants.collect();
    let ids = grants.iter().map(|it| it.id).collect();
    let command = change_request::Command::MakeGrants {
        grants,
        reason: "new desk".to_owned(),
        token,
    };
    result(world.submit(&front(), Command::ChangeRequest(command))).map(|()| ids)
}

#[test]
fn batch_of_roles_is_made_and_approved_whole_or_not_at_all() {
    let (mut world, maker, checker) = with_roles();
    for bad in [("BU1", DEALER), ("AU1", DEALER), ("AU2", "ccms/boss")] {
        assert!(batch(&mut world, maker, &[("AU1", DEALER), bad]).is_err());
        assert_eq!(world.state.change_requests().iter().count(), 0);
    }
    let rows = [("AU1", DEALER), ("AU1", CLERK), ("AU2", CLERK)];
    let ids = batch(&mut world, maker, &rows).unwrap();
    let decide = |world: &mut World| {
        world.step_up(checker, batch_step_up(&ids));
        let command = change_request::Command::DecideMany {
            ids: ids.clone(),
            decision: Decision::Approved,
            token: checker,
        };
        result(world.submit(&front(), Command::ChangeRequest(command)))
    };
    let mut changed = world.clone();
    declare(&mut changed, &["clerk"], &[]);
    assert_refused(decide(&mut changed), DEALER);
    assert!(held(&changed, "AU1").is_empty() && held(&changed, "AU2").is_empty());
    decide(&mut world).unwrap();
    assert_eq!(held(&world, "AU1"), [CLERK, DEALER]);
    assert_eq!(held(&world, "AU2"), [CLERK]);
}

#[test]
fn one_person_removes_a_role_and_another_reviews_it() {
    let (mut world, maker, _) = with_roles();
    import_roles(&mut world, &["ann", "ben"], &[("AU1", DEALER)]).unwrap();
    let (foreign, user) = (world.card_token("BD1"), world.card_token("AU1"));
    for (token, rejection) in [
        (foreign, Rejection::OtherParticipant),
        (user, Rejection::NotAllowed),
    ] {
        let command = removal("AU1", DEALER, Some(token));
        assert_eq!(world.rejected(&front(), command), rejection);
        assert_eq!(held(&world, "AU1"), [DEALER]);
    }
    let command = removal("AU1", DEALER, Some(maker));
    world.done(&front(), command.clone());
    assert!(held(&world, "AU1").is_empty() && world.is_live(user));
    assert_eq!(world.rejected(&front(), command), Rejection::AlreadySo);
    let reviews = world.state.reviews(world.now);
    let reviews: Vec<_> = reviews.map(|it| (it.kind, it.reason.as_str())).collect();
    assert_eq!(reviews, [(Kind::RoleRemoved, "ccms/dealer: changed desk")]);
}

#[test]
fn import_of_roles_needs_two_operators_is_atomic_and_works_once() {
    let (mut world, ..) = with_roles();
    let both = ["ann", "ben"];
    for bad in [("NOBODY", CLERK), ("AU2", "ccms/boss")] {
        let refused = import_roles(&mut world, &both, &[("AU1", DEALER), bad]);
        assert!(matches!(refused, Err(Rejection::ImportConflicts(_))));
    }
    let rows = [("AU1", DEALER), ("BU1", CLERK)];
    let alone = import_roles(&mut world, &["ann"], &rows);
    assert_eq!(alone, Err(Rejection::NotApproved { have: 1, need: 2 }));
    assert!(held(&world, "AU1").is_empty());
    import_roles(&mut world, &["ben"], &rows).unwrap();
    assert_eq!(
        [held(&world, "AU1"), held(&world, "BU1")],
        [[DEALER], [CLERK]]
    );
    world.done(&operator("ben"), removal("AU1", DEALER, None));
    let again = import_roles(&mut world, &[], &rows);
    assert_eq!(again, Err(Rejection::NotApproved { have: 0, need: 2 }));
    assert!(held(&world, "AU1").is_empty());
}

fn newcomer(roles: &[&str]) -> Imported {
    Imported {
        id: id("AU9"),
        participant: "A".parse().unwrap(),
        class: Class::User,
        title: "New".to_owned(),
        email: None,
        card: None,
        roles: roles.iter().copied().map(role).collect(),
        leaves_on: None,
        transfer: None,
        key: None,
    }
}

#[test]
fn roles_of_a_new_account_are_validated_and_covered_by_the_approval() {
    let (mut world, maker, _) = with_roles();
    let refused = result(world.import(&[], &[newcomer(&["ccms/boss"])]));
    assert!(matches!(refused, Err(Rejection::ImportConflicts(_))));
    let create = Act::Create(Box::new(newcomer(&["ccms/boss"])));
    let (_, made) = world.make(&front(), Some(maker), "AU9", create);
    assert_refused(result(made), "ccms/boss");
    let approved = terms(&[(&[], &[newcomer(&[CLERK])])]);
    for who in ["ann", "ben"] {
        world.approve_import(who, &approved);
    }
    let other = entry(&approved, 0, &[], &[newcomer(&[DEALER])]);
    let refused = world.rejected(&operator("ann"), other);
    assert_eq!(refused, Rejection::ApprovalDiffers);
    assert!(world.state.account(&id("AU9")).is_none());
    let same = entry(&approved, 0, &[], &[newcomer(&[CLERK])]);
    world.done(&operator("ann"), same);
    assert_eq!(held(&world, "AU9"), [CLERK]);
}

#[test]
fn import_without_roles_keeps_its_released_digest() {
    let values = ["AU9", "A", "user", "New", "", ""].map(str::as_bytes);
    let firms = Digest::of("tidemark import participants", &[]);
    let people = Digest::of("tidemark import accounts", &values);
    let released = Digest::of(
        "tidemark import part",
        &[&firms.0, &people.0, &Digest::ZERO.0],
    );
    let account = newcomer(&[]);
    let digest = part_digest([], [Row::from_imported(&account)], &Digest::ZERO);
    assert_eq!(digest, released);
}

#[test]
fn each_role_removed_on_a_branch_is_an_item_that_only_its_own_removal_repeats() {
    let mut main = World::in_session_1();
    declare(&mut main, &["clerk", "dealer"], &[]);
    let rows = [("AU1", DEALER), ("AU1", CLERK)];
    import_roles(&mut main, &["ann", "ben"], &rows).unwrap();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2000);
    let mut branch = main.branch();
    let ann = operator("ann");
    branch.done(&ann, removal("AU1", DEALER, None));
    branch.done(&ann, removal("AU1", CLERK, None));
    branch.apply_change("AU2", grant(DEALER));
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    assert_eq!(evidence.forgotten[&Kind::RoleGranted], 1);
    assert_eq!(evidence.forgotten[&Kind::RoleRemoved], 2);
    let [dealer, clerk] = evidence.must_repeat.as_slice() else {
        panic!("{:?}", evidence.must_repeat);
    };
    assert_eq!(dealer.kind, RepeatReason::RoleRemoval);
    assert_eq!(dealer.role, Some(role(DEALER)));
    assert_eq!(clerk.role, Some(role(CLERK)));

    main.done(&node(), roll_over(evidence.clone()));
    assert_eq!(main.state.holds().count(), 1);
    assert!(held(&main, "AU2").is_empty());
    let repeated = |item: u64| {
        Command::Session(plan::Command::AnswerHolds {
            session: session("S2"),
            replies: BTreeMap::from([(item, Reply::Repeated)]),
        })
    };
    main.done(&ann, removal("AU1", DEALER, None));
    main.done(&ann, repeated(dealer.sequence));
    // Neither the other role's removal nor a suspension counts.
    result(main.suspend(&ann, None, "AU1")).unwrap();
    let item = clerk.sequence;
    let untrue = main.rejected(&ann, repeated(item));
    assert_eq!(untrue, Rejection::NotRepeated { item });
    assert_eq!(main.state.holds().count(), 1);
    main.done(&ann, removal("AU1", CLERK, None));
    main.done(&ann, repeated(item));
    assert_eq!(main.state.holds().count(), 0);
}

#[test]
fn access_report_gives_each_role_of_a_batch_its_own_maker() {
    use super::access_history::{assert_report_matches, origin, report};
    let (mut world, maker, checker) = with_roles();
    let third = account::Imported {
        id: id("AD3"),
        participant: "A".parse().unwrap(),
        class: account::Class::DelegatedAdmin,
        leaves_on: None,
        title: "AD3".to_owned(),
        email: None,
        card: Some((
            domain::CardNumber::parse("CARD-AD3").unwrap(),
            encrypted("friday"),
        )),
        roles: BTreeSet::new(),
        transfer: None,
        key: None,
    };
    let user = account::Imported {
        id: id("AU9"),
        class: account::Class::User,
        card: None,
        roles: [role(CLERK)].into(),
        ..third.clone()
    };
    world.import(&[], &[third, user]);
    assert_eq!(
        world.rows.last().unwrap().detail.as_deref(),
        Some("roles: ccms/clerk")
    );
    import_roles(&mut world, &["dan", "ben"], &[("AU2", CLERK)]).unwrap();
    let other = world.card_token("AD3");
    let ids = [(maker, DEALER), (other, CLERK)]
        .map(|(by, text)| make(&mut world, by, "AU1", text))
        .into();
    world.step_up(checker, batch_step_up(&ids));
    let command = change_request::Command::DecideMany {
        ids,
        decision: Decision::Approved,
        token: checker,
    };
    world.done(&front(), Command::ChangeRequest(command));

    // Roles that their application no longer declares go without a command for the account.
    let past = world.state.clone();
    world.at(world.now.plus(MINUTE));
    declare(&mut world, &["boss"], &[]);
    assert_report_matches(&world, &past, "undeclared");
    let report = report(&world, past.header().clock);
    for (who, role, expected) in [
        ("AU1", DEALER, "RoleGranted: AD1 / AD2"),
        ("AU1", CLERK, "RoleGranted: AD3 / AD2"),
        (
            "AU2",
            CLERK,
            "RoleGranted: operator dan / operator dan, operator ben",
        ),
        (
            "AU9",
            CLERK,
            "AccountsImported: operator ann / operator ann, operator ben",
        ),
    ] {
        assert_eq!(origin(&report, who, role), expected);
    }
}
