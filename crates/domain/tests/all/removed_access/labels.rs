//! Removals that a label, a name or a stale copy could hide, where the thief's histories do not reach.

use domain::access::registration::CallerId;
use domain::apply::outcome::Result;
use domain::audit::Row;
use domain::audit::help_desk::right;
use domain::auth::change::Reason::{LostOrCompromised as Lost, Routine};
use domain::auth::factor::Method;
use domain::auth::migration::Switch;
use domain::auth::portal::Portal;
use domain::directory::account::{self, Class, Imported};
use domain::directory::change_request::Act;
use domain::removal::hold::{self, Credential};
use domain::removal::mirror::{self, MainLineFollower};
use domain::removal::{self, ItemCollector, MustRepeat, Removal, ledger};
use domain::schedule::session::unplanned::BoundaryOutcome;
use domain::schedule::session::{self as plan};
use domain::{Command, Rejection};

use crate::accounts::access_history::report;
use crate::operators::approval::{registered, retire};
use crate::sessions::unplanned::{adopt, order_by, serving};
use crate::world::*;

fn items(rows: &[Row]) -> Vec<MustRepeat> {
    let mut collector = ItemCollector::default();
    rows.iter().for_each(|row| collector.add(row));
    collector.finish()
}

/// Makes the changes on a copy, and holds their items on the line that lacks them.
fn drop_changes(world: &mut World, changes: impl FnOnce(&mut World)) -> domain::SessionId {
    world.at(world.now.plus(MINUTE));
    let mut dropped = world.clone();
    dropped.rows.clear();
    changes(&mut dropped);
    world.now = dropped.now.plus(MINUTE);
    let history = super::thief::promote(world);
    for command in removal::record_commands(&history, items(&dropped.rows), None) {
        world.done(&node(), command);
    }
    history
}

fn is_held(world: &World, who: &str, credential: Credential) -> bool {
    let account = world.state.account(&id(who)).unwrap();
    hold::refusal(&world.state, account, credential).is_some()
}

fn refusal(world: &mut World, act: Act) -> Result {
    let token = Some(world.card_token("AD1"));
    world.make_for(&front(), token, "AU1", (act, Lost)).1.result
}

#[test]
fn first_report_of_a_loss_after_a_routine_change_is_a_removal_and_the_second_is_not_i13() {
    let password = Credential::Password(Method::Otp);
    let address = Act::SetEmail("new@example.com".to_owned());
    let both = [Act::ResetPassword, Act::ResetChannel];
    for (routine, lost, credential, again) in [
        (
            &both[..1],
            Act::ResetPassword,
            password,
            Rejection::AlreadySo,
        ),
        (
            &both[..],
            Act::ResetPassword,
            password,
            Rejection::InitiationRequired,
        ),
        (
            &both[..],
            Act::ResetBoth,
            password,
            Rejection::InitiationRequired,
        ),
        (
            std::slice::from_ref(&address),
            address.clone(),
            Credential::Address,
            Rejection::AlreadySo,
        ),
    ] {
        let mut start = World::in_session_1();
        start.initiate("AU1", "first", false);
        for reports in [false, true] {
            let mut world = start.clone();
            drop_changes(&mut world, |world| {
                for act in routine {
                    world.apply_change_for("AU1", act.clone(), Routine);
                }
                if reports {
                    world.apply_change_for("AU1", lost.clone(), Lost);
                    let expected = Result::Rejected(again.clone());
                    assert_eq!(refusal(world, lost.clone()), expected);
                }
            });
            assert_eq!(is_held(&world, "AU1", credential), reports, "{lost:?}");
        }
    }
}

#[test]
fn report_of_an_earlier_address_does_not_block_the_current_one() {
    let (mut world, act) = (
        World::in_session_1(),
        Act::SetEmail("new@example.com".to_owned()),
    );
    world.at(world.now.plus(MINUTE));
    world.apply_change_for("AU1", act.clone(), Routine);
    let history = drop_changes(&mut world, |world| world.apply_change_for("AU1", act, Lost));
    assert_eq!(ledger::items(&world.state, &history, 0).count(), 1);
    assert!(!is_held(&world, "AU1", Credential::Address));
}

#[test]
fn operator_revokes_two_factor_once_after_routine_resets_have_ended_it_i13() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    drop_changes(&mut world, |world| {
        world.apply_change_for("AU1", Act::ResetPassword, Routine);
        world.apply_change_for("AU1", Act::ResetChannel, Routine);
        let revoke = |who: &str| {
            let (account, reason) = (id(who), "stolen".to_owned());
            Command::Account(account::Command::RevokeOtp { account, reason })
        };
        world.done(&operator("ann"), revoke("AU1"));
        for who in ["AU1", "AU2"] {
            assert_eq!(
                world.rejected(&operator("ann"), revoke(who)),
                Rejection::AlreadySo
            );
        }
    });
    assert!(is_held(&world, "AU1", Credential::Password(Method::Otp)));
}

#[test]
fn item_about_one_firms_user_is_neither_held_nor_listed_at_another_firm() {
    let user = |firm: &str| {
        Act::Create(Box::new(Imported {
            id: id("JLEE"),
            participant: firm.parse().unwrap(),
            class: Class::User,
            title: "J Lee".into(),
            email: None,
            card: None,
            roles: [].into(),
            leaves_on: None,
            transfer: None,
            key: None,
        }))
    };
    let create = |world: &mut World, firm: &str| {
        let [maker, checker] = ["D1", "D2"].map(|one| world.card_token(&format!("{firm}{one}")));
        let (request, _) = world.make(&front(), Some(maker), "JLEE", user(firm));
        world.approve_change(&front(), Some(checker), request);
        maker
    };
    let start = World::in_session_1();
    let mut dropped = start.clone();
    dropped.rows.clear();
    let admin = create(&mut dropped, "A");
    dropped.suspend(&front(), Some(admin), "JLEE");
    for (firm, is_held) in [("B", false), ("A", true)] {
        let mut world = start.clone();
        let history = super::thief::promote(&mut world);
        create(&mut world, firm);
        world.rows.clear();
        for command in removal::record_commands(&history, items(&dropped.rows), None) {
            world.done(&node(), command);
        }
        let account = world.state.account(&id("JLEE")).unwrap();
        assert_eq!(world.state.is_held(account), is_held);
        let firms = world.rows.iter().filter_map(|row| row.participant.as_ref());
        assert!(firms.clone().count() > 0 && firms.into_iter().all(|one| one.as_str() == "A"));
    }
}

#[test]
fn stale_branch_has_a_gap_until_the_main_line_knows_it_and_the_report_names_its_time_i13() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.approve(plan::Act::Open(session("S2")));
    let order = order_by(operator("ann"), &main.state, SATURDAY_2200).unwrap();
    let mut branch = serving(&main, &order);
    assert_eq!(
        mirror::gap(&branch.state).map(|gap| gap.from),
        Some(order.clock)
    );
    main.suspend(&operator("ann"), None, "AU1");
    // This one is granted again before the branch reads it.
    main.suspend(&operator("ann"), None, "AD1");
    main.at(main.now.plus(MINUTE));
    main.apply_change("AD1", Act::Resume);
    main.at(SATURDAY_2200.plus(MINUTE));
    let during = main.now;
    assert!(report(&main, during).gaps[0].contains("may have been opened"));

    let follow = |main: &World, branch: &mut World| {
        let follower = MainLineFollower::new(&main.state, &branch.state).unwrap();
        let rows = main.rows.iter();
        let items = rows.filter_map(|row| follower.item(&main.state, &branch.state, row));
        let commands = follower.commands(&main.state, &branch.state, items.collect(), true);
        for command in &commands {
            branch.done(&node(), command.clone());
        }
        commands.len()
    };
    assert_eq!(
        [follow(&main, &mut branch), follow(&main, &mut branch)],
        [1, 0]
    );
    let held = ["AU1", "AD1"].map(|who| {
        branch
            .state
            .is_held(branch.state.account(&id(who)).unwrap())
    });
    assert_eq!(held, [true, false]);
    assert!(mirror::gap(&branch.state).is_some());
    main.done(&node(), adopt(&order, BoundaryOutcome::OnMainLine));
    follow(&main, &mut branch);
    assert_eq!(mirror::gap(&branch.state), None);

    branch.close("S2", SATURDAY_2300);
    main.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    assert!(evidence.must_repeat.is_empty() && evidence.forgotten.is_empty());
    main.roll_over(evidence, [].into());
    assert_eq!(ledger::histories(&main.state).count(), 0);
    assert!(report(&main, during).gaps[0].contains("may have worked"));
    assert_eq!(report(&main, SATURDAY_2000.plus(MINUTE)).gaps, [""; 0]);
}

#[test]
fn report_of_a_planned_session_is_incomplete_from_a_removal_on_the_main_line() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.open_session_2(SATURDAY_2200);
    let mut branch = main.branch();
    let [before, after] = [5, 15].map(|minutes| SATURDAY_2200.plus(minutes * MINUTE));
    main.at(SATURDAY_2200.plus(10 * MINUTE));
    main.suspend(&operator("ann"), None, "AU1");
    branch.close("S2", SATURDAY_2300);
    main.close("S2", SATURDAY_2300);
    main.roll_over(branch.evidence(), [].into());
    assert_eq!(report(&main, before).gaps, [""; 0]);
    assert!(report(&main, after).gaps[0].contains("may have worked"));
}

#[test]
fn grant_of_the_help_desk_role_is_an_item_also_in_the_trail_of_release_0_4_0_i13() {
    for version in [domain::apply::rules::V6, domain::apply::rules::V7] {
        let mut dropped = World::in_session_1_under(version);
        dropped.rows.clear();
        dropped.apply_change("AD1", Act::GrantRole("tidemark/help-desk".parse().unwrap()));
        let found: Vec<_> = items(&dropped.rows)
            .iter()
            .map(MustRepeat::describe)
            .collect();
        assert_eq!(found, ["the role tidemark/administrator was removed"]);
    }
}

fn grant(role: &str) -> Act {
    Act::GrantRole(format!("tidemark/{role}").parse().unwrap())
}

/// Whether the account administers, and whether it reads as an auditor.
fn powers(world: &World, who: &str) -> (bool, bool) {
    let (state, account) = (&world.state, world.state.account(&id(who)).unwrap());
    (
        right::may_administer(state, account),
        right::only_reads(state, account),
    )
}

fn repeat_all(world: &mut World, history: domain::SessionId) {
    let items = ledger::items(&world.state, &history, 0).map(|item| item.change.sequence);
    let items = items.collect();
    world.done(
        &operator("ann"),
        Command::Removal(removal::Command::Repeat { history, items }),
    );
}

#[test]
fn dropped_grant_of_a_staff_role_leaves_the_powers_of_that_role_at_most_i13() {
    for (role, reads) in [("auditor", true), ("help-desk", false)] {
        let mut world = World::in_session_1();
        assert_eq!(powers(&world, "AD1"), (true, false));
        let history = drop_changes(&mut world, |dropped| {
            dropped.apply_change("AD1", grant(role));
        });
        assert_eq!(powers(&world, "AD1"), (false, reads), "{role}");
        repeat_all(&mut world, history);
        assert_eq!(powers(&world, "AD1"), (false, reads), "{role}");
        let token = Some(world.card_token("AD1"));
        assert_eq!(
            world.suspend(&front(), token, "AU1").result,
            Result::Rejected(Rejection::NotAllowed)
        );
        assert!(world.state.account(&id("AU1")).unwrap().active());

        world.apply_change("AD1", grant(role));
        let account = world.state.account(&id("AD1")).unwrap();
        assert_eq!(hold::on_account(&world.state, account).count(), 0);
        assert_eq!(powers(&world, "AD1"), (false, reads), "{role}");
    }
}

#[test]
fn auditor_who_is_imported_again_is_neither_an_administrator_nor_hotline_staff_i13() {
    let row = Imported {
        id: id("AD9"),
        participant: "A".parse().unwrap(),
        class: Class::DelegatedAdmin,
        title: "Kim".into(),
        email: None,
        card: None,
        roles: [].into(),
        leaves_on: None,
        transfer: None,
        key: None,
    };
    let mut world = World::in_session_1();
    let history = drop_changes(&mut world, |dropped| {
        dropped.import(&[], std::slice::from_ref(&row));
        dropped.apply_change("AD9", grant("auditor"));
    });
    repeat_all(&mut world, history);
    world.at(world.now.plus(MINUTE));
    world.import(&[], &[row]);
    let roles = &world.state.account(&id("AD9")).unwrap().roles;
    assert_eq!(
        Vec::from_iter(roles.iter().map(ToString::to_string)),
        ["tidemark/auditor"]
    );
}

#[test]
fn auditors_role_needs_rules_version_8_and_an_administrators_account_without_another_staff_role() {
    let assert_refused = |world: &mut World, who: &str, role: &str, why: &str| {
        let before = world.state.account(&id(who)).cloned();
        let by = if who == "AU1" {
            (front(), Some(world.card_token("AD2")))
        } else {
            (operator("ann"), None)
        };
        let result = world.make(&by.0, by.1, who, grant(role)).1.result;
        assert!(
            matches!(&result, Result::Rejected(Rejection::RoleRefused(text)) if text.contains(why)),
            "{result:?}"
        );
        assert_eq!(world.state.account(&id(who)).cloned(), before);
    };
    let mut world = World::in_session_1_under(domain::apply::rules::V7);
    assert_refused(&mut world, "AD1", "auditor", "not registered");
    let mut world = World::in_session_1();
    assert_refused(&mut world, "AU1", "auditor", "only for administrators");
    world.apply_change("AD1", grant("auditor"));
    assert_refused(&mut world, "AD1", "help-desk", "it has tidemark/auditor");
}

#[test]
fn method_that_was_switched_off_under_a_wrong_clock_is_held_at_once_i13() {
    // This line's clock is right, or it is as wrong and is repaired once the hold is in place.
    for is_repaired in [false, true] {
        let mut world = World::in_session_1();
        let (right, wrong) = (world.now.plus(MINUTE), world.now.plus(3_653 * 24 * HOUR));
        let mut dropped = world.clone();
        dropped.rows.clear();
        dropped.at(wrong);
        let command = super::by_one_person::disable_card("AU1", None, None);
        dropped.done(&operator("ann"), command);
        world.now = if is_repaired { wrong } else { right };
        let history = super::thief::promote(&mut world);
        for command in removal::record_commands(&history, items(&dropped.rows), None) {
            world.done(&node(), command);
        }
        if is_repaired {
            crate::log_entries::clock_repair::repair(&mut world, right);
        }
        let account = world.state.account(&id("AU1")).unwrap();
        let held = hold::on_account(&world.state, account).map(|(_, held)| held.clone());
        let expected = Removal::Method(Method::Smartcard, Switch::OffFrom(right));
        assert_eq!(Vec::from_iter(held), [expected], "{is_repaired}");
    }
}

#[test]
fn branch_does_not_hold_a_caller_whose_key_the_main_line_replaced() {
    let mut main = World::in_session_1();
    main.close("S1", SATURDAY_2000);
    main.approve(plan::Act::Open(session("S2")));
    let order = order_by(operator("ann"), &main.state, SATURDAY_2200).unwrap();
    let branch = serving(&main, &order);
    let follower = MainLineFollower::new(&main.state, &branch.state).unwrap();
    let held = |main: &World| {
        let rows = main.rows.iter();
        rows.filter_map(|row| follower.item(&main.state, &branch.state, row))
            .count()
    };
    let web: CallerId = "front-end/web".parse().unwrap();
    main.done(&operator("ann"), retire(web.clone()));
    assert_eq!(held(&main), 1);
    registered(&mut main, web, 60, &[Portal::Ccms, Portal::Dms]);
    assert_eq!(held(&main), 0);
}
