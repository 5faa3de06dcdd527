//! Recovery codes: each works once, with the password, and only where it cannot be revived.

use super::*;
use crate::failover::centre::promote;
use domain::auth::attempts::FREE_FAILURES;
use domain::auth::login::Subject;
use domain::topology::promotion::Loss;

/// `AU1` has the recovery codes of set 1.
fn with_codes() -> World {
    let mut world = ready();
    create_codes(&mut world, "AU1", 1);
    assert_notified(&mut world, "AU1", Notice::RecoveryCodesCreated);
    world
}

#[track_caller]
fn assert_code_fails(world: &mut World, code: Digest) {
    let request = recovery(world, "AU1", code, APP);
    assert_fails(world, recover(&request), WRONG);
}

#[test]
fn recovery_replaces_the_lost_authenticators_and_ends_every_login() {
    let mut world = with_codes();
    let lost_app = ids(&world, "AU1")[0];
    let [lost_key, kept] = [PASSKEY; 2].map(|kind| add(&mut world, "AU1", kind));
    let lost_credential = passkey(&world, "AU1", lost_key).credential_id;
    let thief = log_in_alone(&mut world, "AU1", lost_key).unwrap();
    let request = recovery(&mut world, "AU1", hashes(1)[0], APP);
    world.done(&front(), recover(&request));
    // The thief adds a passkey while the person is recovering.
    add(&mut world, "AU1", PASSKEY);
    let complete = completion(&mut world, &request, &[kept]);
    world.done(&front(), complete.clone());
    assert_refused(&mut world, complete, Rejection::ProcedureEnded);
    assert_eq!(kinds(&world, "AU1"), [PASSKEY, APP]);
    assert_eq!(world.state.account_of_passkey(&lost_credential), None);
    assert!(!world.is_live(thief));
    tick(&mut world);
    assert!(!accepts_app(&mut world, "AU1", lost_app));
    assert_eq!(log_in_alone(&mut world, "AU1", lost_key), None);
    let new = ids(&world, "AU1")[1];
    assert!(accepts_app(&mut world, "AU1", new));
    assert!(log_in_alone(&mut world, "AU1", kept).is_some());
}

#[test]
fn recovery_notifies_the_person_and_the_firms_other_administrators() {
    let mut world = with_codes();
    create_codes(&mut world, "AD1", 2);
    take_notices(&mut world);
    for (who, set, admins) in [("AU1", 1, &["AD1", "AD2"][..]), ("AD1", 2, &["AD2"])] {
        let request = recovery(&mut world, who, hashes(set)[0], APP);
        world.done(&front(), recover(&request));
        let to_admin = |admin: &&str| ((*admin).to_owned(), Notice::ColleagueRecovered(id(who)));
        let mut expected: Vec<_> = admins.iter().map(to_admin).collect();
        expected.push((who.to_owned(), Notice::RecoveryCodeUsed(CODES - 1)));
        assert_eq!(take_notices(&mut world), expected);
        let complete = completion(&mut world, &request, &[]);
        world.done(&front(), complete);
        assert_notified(&mut world, who, Notice::ChannelReplaced);
    }
}

#[test]
fn each_code_works_once_even_if_its_recovery_is_abandoned() {
    let mut world = with_codes();
    for (used, code) in hashes(1).into_iter().enumerate() {
        let request = recovery(&mut world, "AU1", code, APP);
        world.done(&front(), recover(&request));
        assert_eq!(codes_left(&world, "AU1"), CODES - used - 1);
    }
    for code in hashes(1) {
        assert_code_fails(&mut world, code);
    }
}

#[test]
fn wrong_code_wrong_password_and_unknown_id_fail_and_are_throttled_alike_s23() {
    let mut start = with_codes();
    create_codes(&mut start, "AU2", 2);
    let valid = recovery(&mut start, "AU1", hashes(1)[0], APP);
    let changes: [fn(&mut Recovery); 7] = [
        |request| request.code = None,
        |request| request.code = Some(hashes(2)[0]),
        |request| request.verdict = Verdict::Wrong,
        |request| request.subject = Subject::Known(id("AD1")),
        |request| request.subject = Subject::Known(id("AU3")),
        |request| request.subject = Subject::Known(id("AU4")),
        |request| request.subject = Subject::Unknown(Digest::of("id", &[])),
    ];
    for change in changes {
        let (mut world, mut request) = (start.clone(), valid.clone());
        change(&mut request);
        for _ in 0..FREE_FAILURES {
            assert_fails(&mut world, recover(&request), WRONG);
        }
        assert_eq!(world.state.procedure(&request.procedure, world.now), None);
        let until = world.now.plus(MINUTE);
        let throttled = Rejection::RateLimited { until };
        assert_refused(&mut world, recover(&request), throttled);
    }
}

#[test]
fn suspended_account_and_reset_password_cannot_recover() {
    let mut suspended = with_codes();
    let mut reset = suspended.clone();
    let request = recovery(&mut suspended, "AU1", hashes(1)[0], APP);
    suspended.suspend(&operator("ann"), None, "AU1");
    reset.apply_change("AU1", Change::ResetPassword);
    for mut world in [suspended, reset] {
        assert_fails(&mut world, recover(&request), WRONG);
    }
}

#[test]
fn new_codes_replace_the_old_ones() {
    let mut world = with_codes();
    create_codes(&mut world, "AU1", 2);
    assert_notified(&mut world, "AU1", Notice::RecoveryCodesCreated);
    assert_code_fails(&mut world, hashes(1)[0]);
    replace_lost(&mut world, "AU1", hashes(2)[0], &[]);
}

#[test]
fn owner_or_administrator_can_stop_a_recovery_that_a_thief_began() {
    let stops: [fn(&mut World); 4] = [
        |world| create_codes(world, "AU1", 2),
        |world| replace_lost(world, "AU1", hashes(1)[1], &[]),
        |world| revoke(world, "AU1", ids(world, "AU1")[0]),
        |world| {
            let token = by_code(world, "AU1");
            world.change_password(token, PASSWORD, "second", change::Reason::Routine);
        },
    ];
    for stop in stops {
        let mut world = with_codes();
        let request = recovery(&mut world, "AU1", hashes(1)[0], PASSKEY);
        world.done(&front(), recover(&request));
        stop(&mut world);
        let complete = completion(&mut world, &request, &[]);
        assert_refused(&mut world, complete, Rejection::ProcedureEnded);
    }
}

#[test]
fn set_has_exactly_ten_different_codes() {
    let mut world = with_codes();
    let (token, verdict) = (by_card(&mut world, "AU1"), Some(right(&world, "AU1")));
    let problem = "a set has 10 different recovery codes".to_owned();
    for set in [
        hashes(2)[1..].to_vec(),
        vec![hashes(2)[0]; CODES],
        [hashes(2), hashes(3)].concat(),
    ] {
        let why = Rejection::BadValues(vec![problem.clone()]);
        assert_refused(&mut world, set_codes(token, set, verdict), why);
    }
}

#[test]
fn recovery_sets_no_password() {
    let mut world = with_codes();
    let request = recovery(&mut world, "AU1", hashes(1)[0], APP);
    world.done(&front(), recover(&request));
    let proof = proof_of(&mut world, APP);
    let confirm = confirm_set_up(request.procedure, proof, Some("new"), Additions::default());
    let problem = "a new password belongs to an initiation and to a password's reset".to_owned();
    assert_refused(&mut world, confirm, Rejection::BadValues(vec![problem]));
}

#[test]
fn recovery_cannot_be_started_with_an_activation_code() {
    let mut world = ready();
    world.apply_change("AU1", Change::ResetChannel);
    world.request_activation("AU1");
    let second = SecondProof::CurrentPassword(right(&world, "AU1"));
    let setting = SetUpTarget::Recovery(NewChannel::Passkey);
    let (procedure, begin) = begin_set_up(&mut world, "AU1", second, setting);
    assert_fails(&mut world, begin, WRONG);
    assert_eq!(world.state.procedure(&procedure, world.now), None);
}

#[test]
fn codes_are_neither_used_nor_created_on_a_branch_and_work_after_rollover() {
    let mut main = with_codes();
    let mut branch = open_branch(&mut main);
    let valid = recovery(&mut branch, "AU1", hashes(1)[0], APP);
    let unknown = Recovery {
        subject: Subject::Unknown(Digest::ZERO),
        ..valid.clone()
    };
    let token = by_card(&mut branch, "AU1");
    let create = set_codes(token, hashes(2), Some(right(&branch, "AU1")));
    for command in [recover(&valid), recover(&unknown), create] {
        assert_refused(&mut branch, command, Rejection::RecoveryOnBranch);
    }
    roll_over_and_serve(&mut main, &mut branch);
    replace_lost(&mut main, "AU1", hashes(1)[0], &[]);
}

#[test]
fn institution_can_turn_codes_off() {
    let mut world = with_codes();
    change_policy(&mut world, |policy| policy.recovery_codes = false);
    assert_eq!(codes_left(&world, "AU1"), 0);
    let request = recovery(&mut world, "AU1", hashes(1)[0], APP);
    let token = by_card(&mut world, "AU1");
    let create = set_codes(token, hashes(2), Some(right(&world, "AU1")));
    for command in [recover(&request), create] {
        assert_refused(&mut world, command, Rejection::RecoveryCodesOff);
    }
}

#[test]
fn session_without_initiation_still_allows_recovery() {
    let denying = TIMETABLE.replace("id = \"S3\"", "id = \"S3\"\ninitiation = \"deny\"");
    let mut world = World::serving(&denying, domain::apply::rules::V5, ("S1", SATURDAY_1800));
    world.initiate("AU1", PASSWORD, false);
    create_codes(&mut world, "AU1", 1);
    world.close("S1", SATURDAY_2000);
    world.start("S3", SATURDAY_2300);
    tick(&mut world);
    let denied = ApplyResult::Rejected(Rejection::InitiationDenied);
    assert_eq!(world.request_activation("AU2").result, denied);
    replace_lost(&mut world, "AU1", hashes(1)[0], &[]);
}

#[test]
fn restore_voids_codes_and_keeps_authenticators() {
    let mut world = with_codes();
    let key = add(&mut world, "AU1", PASSKEY);
    let mut world = restore(&mut world);
    tick(&mut world);
    assert_eq!(codes_left(&world, "AU1"), 0);
    assert_code_fails(&mut world, hashes(1)[0]);
    assert!(log_in_alone(&mut world, "AU1", key).is_some());
    create_codes(&mut world, "AU1", 2);
    replace_lost(&mut world, "AU1", hashes(2)[0], &[]);
}

#[test]
fn promotion_voids_codes_only_if_it_may_lose_writes() {
    for (loss, left) in [
        (Loss::None, CODES - 1),
        (Loss::AtMost(1), 0),
        (Loss::Unknown, 0),
    ] {
        let mut world = with_codes();
        let request = recovery(&mut world, "AU1", hashes(1)[0], APP);
        world.done(&front(), recover(&request));
        promote(&mut world, loss);
        world.state = reloaded(&world.state);
        assert_eq!(codes_left(&world, "AU1"), left, "{loss}");
        assert_code_fails(&mut world, hashes(1)[0]);
        if loss == Loss::None {
            replace_lost(&mut world, "AU1", hashes(1)[1], &[]);
            continue;
        }
        assert_code_fails(&mut world, hashes(1)[1]);
        let complete = completion(&mut world, &request, &[]);
        assert_refused(&mut world, complete, Rejection::ProcedureEnded);
    }
}

#[test]
fn codes_cannot_be_created_to_bypass_a_reset() {
    let mut world = with_codes();
    world.apply_change("AU1", Change::ResetChannel);
    let token = by_card(&mut world, "AU1");
    let create = set_codes(token, hashes(2), Some(right(&world, "AU1")));
    assert_refused(&mut world, create, Rejection::InitiationRequired);
}
