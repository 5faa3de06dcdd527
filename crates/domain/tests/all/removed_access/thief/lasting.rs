//! A removal stays a fact about its person: through a repeat, an eviction and an upgrade.

use domain::audit::Kind;
use domain::directory::change_request::Act;
use domain::removal::{self, ItemCollector, MustRepeat, Removal, Selection, ledger};
use domain::topology::cluster;
use domain::{Answer, CardNumber, Rejection, SessionId};

use super::returns::{self, CARD, FIRST};
use super::step::Answers;
use super::step::Change::*;
use super::*;

const ALL: Selection = Selection::Matching {
    actor: None,
    from: None,
    until: None,
};

fn make(scene: &mut Scene, steps: &[Step]) {
    for step in steps {
        assert!(scene.play(*step, &mut Coverage::new()).unwrap(), "{step:?}");
    }
}

/// A promotion has dropped the victim's import and these changes. Their items are not recorded yet.
fn dropped(version: u32, changes: &[Change]) -> (World, SessionId, Vec<MustRepeat>) {
    let mut scene = Scene::imported(version);
    let steps: Vec<_> = changes.iter().copied().map(Step::Do).collect();
    make(&mut scene, &steps);
    let (mut world, mut collector) = (scene.world, ItemCollector::default());
    world.rows.drain(..).for_each(|row| collector.add(&row));
    world.state = scene.lines.before_import.unwrap().state;
    let history = lines::promote(&mut world);
    (world, history, collector.finish())
}

fn record(world: &mut World, history: &SessionId, items: Vec<MustRepeat>) {
    for command in removal::record_commands(history, items, Some(ledger::Coverage::Complete)) {
        world.done(&node(), command);
    }
}

fn repeated(version: u32, changes: &[Change]) -> (World, SessionId) {
    let (mut world, history, items) = dropped(version, changes);
    record(&mut world, &history, items);
    lines::repeat_open(&mut world, &history);
    (world, history)
}

fn raise_rules(world: &mut World) {
    let raise = cluster::Command::RaiseRules { to: V8 };
    world.done(&node(), Command::Cluster(raise));
}

/// Imports the victim's row into this firm, and returns the access that was left out.
fn import(world: &mut World, firm: &str) -> Vec<Removal> {
    let mut row = returns::row();
    row.participant = firm.parse().unwrap();
    world.at(world.now.plus(MINUTE));
    match world.import(&[], &[row]).result {
        ApplyResult::Done(Answer::Imported { withheld, .. }) => {
            withheld.into_iter().flat_map(|(_, all)| all).collect()
        }
        other => panic!("{other:?}"),
    }
}

/// Whether the imported card and the imported app log in.
fn logs_in(world: &World) -> [bool; 2] {
    let mut world = world.clone();
    world.at(world.now.plus(5 * MINUTE));
    let app = attempt::Factor::Authenticator(
        ChannelKind::Authenticator,
        domain::auth::authenticator::AuthenticatorId(1),
    );
    [
        Attempt::Login("friday".into(), attempt::Factor::Card(CARD.into(), 200)),
        Attempt::Login(FIRST.into(), app),
    ]
    .map(|one| one.make(&mut world, &Loot::default()).is_some())
}

const CREDENTIALS: [Removal; 2] = [Removal::TwoFactor(None), Removal::Card(None)];

#[test]
fn import_leaves_out_the_credentials_and_the_person_sets_up_with_a_new_password_i13() {
    let (mut world, _) = repeated(V8, &[RevokeOtp]);
    world.state = crate::sso::reloaded(&world.state);
    assert_eq!(import(&mut world, "A"), CREDENTIALS);
    assert_eq!(logs_in(&world), [false; 2]);
    assert!(returns::is_refused(&world, FIRST, None));
    assert!(!returns::is_refused(&world, "friday", None));
    done(&world.initiate(VICTIM, "second", true)).unwrap();
    let option = domain::auth::portal::LandingOption::OtpOnline;
    assert!(issued(&world.login(VICTIM, option, "second")));
}

#[test]
fn waiver_and_another_firm_get_the_whole_row() {
    let (mut world, history, items) = dropped(V8, &[ReportStolen]);
    record(&mut world, &history, items);
    let mut namesake = world.clone();
    assert_eq!(import(&mut namesake, "B"), []);
    assert_eq!(logs_in(&namesake), [true; 2]);
    lines::waive_by_two(&mut world, &history, ALL);
    assert_eq!(import(&mut world, "A"), []);
    assert_eq!(logs_in(&world), [true; 2]);
}

#[test]
fn late_item_holds_the_imported_credentials_until_it_is_waived_i13() {
    let (mut world, history, items) = dropped(V8, &[RevokeOtp]);
    assert_eq!(import(&mut world, "A"), []);
    record(&mut world, &history, items);
    assert_eq!(logs_in(&world), [false; 2]);
    lines::waive_by_two(&mut world, &history, ALL);
    assert_eq!(logs_in(&world), [true; 2]);
}

#[test]
fn deleted_person_is_imported_on_hold_or_after_the_repeat_suspended_i13() {
    let (mut world, history, items) = dropped(V8, &[Delete]);
    record(&mut world, &history, items);
    assert_eq!(import(&mut world, "A"), [Removal::Suspension]);
    assert_eq!(logs_in(&world), [false; 2]);
    lines::waive_by_two(&mut world, &history, ALL);
    assert_eq!(logs_in(&world), [true; 2]);

    let (mut world, _) = repeated(V8, &[Delete]);
    import(&mut world, "A");
    assert!(!victim(&world).active());
}

#[test]
fn removal_outlives_its_history_i13() {
    let (mut world, history) = repeated(V8, &[RevokeOtp]);
    world.at(world.now.plus(ledger::KEPT_MS + HOUR));
    lines::restore(&mut world, None);
    assert!(ledger::history(&world.state, &history).is_none());
    assert_eq!(import(&mut world, "A"), CREDENTIALS);
    assert!(victim(&world).otp.is_none() && victim(&world).card.is_none());
}

#[test]
fn items_of_earlier_rules_count_after_the_upgrade_i13() {
    let (mut world, _) = repeated(V7, &[RevokeOtp]);
    let mut imported = world.clone();
    raise_rules(&mut world);
    assert_eq!(import(&mut world, "A"), CREDENTIALS);

    assert_eq!(import(&mut imported, "A"), []);
    assert_eq!(logs_in(&imported), [true; 2]);
    imported.rows.clear();
    raise_rules(&mut imported);
    assert_eq!(logs_in(&imported), [false; 2]);
    let mut rows = imported.rows.iter();
    assert!(rows.any(|row| row.kind == Kind::RemovalListed));
}

#[test]
fn password_that_was_reset_as_lost_under_earlier_rules_is_refused_after_the_upgrade() {
    for (why, is_refused) in [(Lost, true), (Routine, false)] {
        let mut scene = Scene::new(V7);
        make(&mut scene, &[Step::Do(ResetPassword(why))]);
        raise_rules(&mut scene.world);
        make(&mut scene, &[Step::Do(SetUp)]);
        assert_eq!(returns::is_refused(&scene.world, FIRST, None), is_refused);
    }
}

#[test]
fn password_that_a_branch_reported_is_refused_on_the_main_line_unless_it_is_waived() {
    let drill = [Step::Branch, Step::Do(SetPassword(Method::Otp, Lost))];
    let (hold, reset) = (
        Step::RollOver(Answers::ByNode),
        Step::Do(ResetPassword(Routine)),
    );
    for (answer, is_refused) in [
        (&[Step::RollOver(Answers::RepeatAll)][..], true),
        (&[hold, reset], true),
        (&[hold, Step::Waive(0), reset], false),
    ] {
        let mut scene = Scene::new(V8);
        make(&mut scene, &[&drill, answer, &[Step::Do(SetUp)]].concat());
        let found = returns::is_refused(&scene.world, FIRST, None);
        assert_eq!(found, is_refused, "{answer:?}");
    }
}

#[test]
fn four_hashes_are_kept_for_key_rotation_and_erased_with_the_account() {
    let mut scene = Scene::new(V8);
    let secrets = |scene: &Scene| {
        let mut account = victim(&scene.world).clone();
        domain::access::keys::account_secrets_mut(&mut account).len()
    };
    let change = Step::Do(SetPassword(Method::Otp, Lost));
    make(&mut scene, &[change]);
    let before = (secrets(&scene), scene.world.state.values_encrypted_by(1));
    make(&mut scene, &[change; 3]);
    assert!(returns::is_refused(&scene.world, FIRST, None));
    make(&mut scene, &[change]);
    assert!(!returns::is_refused(&scene.world, FIRST, None));
    assert_eq!(victim(&scene.world).refused_passwords.len(), 4);
    assert_eq!(secrets(&scene), before.0 + 3);
    assert!(scene.world.state.values_encrypted_by(1) >= before.1 + 3);
    make(&mut scene, &[Step::Do(Delete)]);
    assert_eq!(victim(&scene.world).refused_passwords, []);
}

#[test]
fn card_that_was_stolen_or_whose_registration_was_dropped_too_is_not_registered_again_i13() {
    let register = |world: &mut World| {
        let (number, password) = (CardNumber::parse(CARD).unwrap(), encrypted("monday"));
        let act = Act::RegisterCard { number, password };
        let result = world.make(&operator("ann"), None, VICTIM, act).1.result;
        !matches!(result, ApplyResult::Rejected(Rejection::BadValues(_)))
    };
    for (change, is_accepted) in [(ReportStolen, false), (RevokeCard, true)] {
        let mut scene = Scene::new(V8);
        make(&mut scene, &[Step::Do(change)]);
        assert_eq!(register(&mut scene.world), is_accepted, "{change:?}");
    }
    let (mut world, _) = repeated(V8, &[RevokeCard]);
    import(&mut world, "A");
    assert!(!register(&mut world));
}
