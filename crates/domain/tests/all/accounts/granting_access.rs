//! Permission to grant access: step-ups by delegated administrators, operations reserved for
//! operators, and who manages which accounts (accounts.md, "Administration").

use crate::world::*;
use domain::access::approval;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::change::Act as Proved;
use domain::auth::factor::Method;
use domain::auth::portal::LandingOption;
use domain::directory::account::spoken_codes::batch_step_up;
use domain::directory::account::{self, Class, Imported};
use domain::directory::change_request;
use domain::directory::change_request::Act;
use domain::{Answer, Carry, Command, Digest, Outcome, Rejection};

const CARRIED: ApplyResult = ApplyResult::Done(Answer::Changed {
    carry: Carry::CarriedForward,
});

fn refused(outcome: &Outcome) -> Rejection {
    match &outcome.result {
        ApplyResult::Rejected(rejection) => rejection.clone(),
        other => panic!("{other:?}"),
    }
}

fn two_admins() -> (World, Digest, Digest) {
    let mut world = World::in_session_1();
    let (maker, checker) = (world.card_token("AD1"), world.card_token("AD2"));
    (world, maker, checker)
}

#[test]
fn administrator_needs_a_fresh_step_up_for_each_change_request_that_they_approve() {
    let (mut world, maker, checker) = two_admins();
    let email = |address: &str| Act::SetEmail(address.to_owned());
    let (first, _) = world.make(&front(), Some(maker), "AU1", email("a@example.com"));
    let (second, _) = world.make(&front(), Some(maker), "AU2", email("b@example.com"));
    let before = world.state.digests().account;
    let approve = |world: &mut World, token, id| {
        let approved = world.approve_without_step_up(&front(), Some(token), id);
        approved.result
    };
    let required = || ApplyResult::Rejected(Rejection::StepUpRequired);
    assert_eq!(approve(&mut world, checker, first), required());
    // A step-up is invalid for another request, operation or token, and after it expires.
    for act in [
        Proved::ApproveChange(second),
        Proved::IssueActivation(id("AU1")),
    ] {
        let proved = world.step_up(checker, act);
        assert!(matches!(proved.result, ApplyResult::Done(_)), "{proved:?}");
        assert_eq!(approve(&mut world, checker, first), required());
    }
    let other = world.card_token("AD2");
    world.step_up(other, Proved::ApproveChange(first));
    assert_eq!(approve(&mut world, checker, first), required());
    world.step_up(checker, Proved::ApproveChange(first));
    let life = world.state.policy().step_up_life_ms;
    assert_eq!(life, 5 * MINUTE);
    let mut late = world.clone();
    late.at(late.now.plus(life));
    assert_eq!(approve(&mut late, checker, first), required());
    assert_eq!(world.state.digests().account, before);
    assert_eq!(approve(&mut world, checker, first), CARRIED);
    // The step-up has been used up.
    assert_eq!(approve(&mut world, checker, second), required());
}

#[test]
fn rejected_approval_does_not_use_up_the_step_up() {
    let (mut world, maker, checker) = two_admins();
    let (request, _) = world.make(&front(), Some(maker), "AU1", Act::ResetBoth);
    assert!(
        world
            .state
            .change_requests()
            .get(&request, world.now)
            .is_none()
    );
    world.initiate("AU1", "first", false);
    let (request, _) = world.make(&front(), Some(maker), "AU1", Act::ResetBoth);
    world.step_up(checker, Proved::ApproveChange(request));
    world.suspend(&operator("ann"), None, "AD1");
    let approved = world.approve_without_step_up(&front(), Some(checker), request);
    assert_eq!(refused(&approved), Rejection::MakerNotActive);
    world.apply_change("AD1", Act::Resume);
    let approved = world.approve_without_step_up(&front(), Some(checker), request);
    assert_eq!(approved.result, CARRIED);
}

#[test]
fn administrator_needs_a_step_up_to_issue_an_activation_code_s24() {
    let (mut world, admin, _) = two_admins();
    let issue = |world: &mut World| world.issue(&front(), Some(admin), "AU3");
    assert_eq!(refused(&issue(&mut world)), Rejection::StepUpRequired);
    world.step_up(admin, Proved::IssueActivation(id("AU1")));
    assert_eq!(refused(&issue(&mut world)), Rejection::StepUpRequired);
    assert!(world.state.activation(&id("AU3"), world.now).is_none());
    world.step_up(admin, Proved::IssueActivation(id("AU3")));
    let issued = issue(&mut world);
    assert!(matches!(
        issued.result,
        ApplyResult::Done(Answer::HalfIssued { .. })
    ));
    assert_eq!(refused(&issue(&mut world)), Rejection::StepUpRequired);
}

fn issue_codes(token: Digest, accounts: &[&str]) -> Command {
    let codes = accounts
        .iter()
        .map(|who| (id(who), encrypted(who)))
        .collect();
    Command::Account(account::Command::IssueActivationCodes { codes, token })
}

fn step_up_for_codes(world: &mut World, token: Digest, accounts: &[&str]) {
    let accounts = accounts.iter().map(|who| id(who)).collect();
    let proved = world.step_up(token, batch_step_up(&accounts));
    assert!(matches!(proved.result, ApplyResult::Done(_)), "{proved:?}");
}

#[test]
fn one_step_up_covers_the_spoken_codes_of_exactly_its_accounts_once() {
    let (mut world, admin, colleague) = two_admins();
    step_up_for_codes(&mut world, admin, &["AU1", "AU3"]);
    for command in [
        issue_codes(admin, &["AU3"]),
        issue_codes(admin, &["AU1", "AU2", "AU3"]),
        issue_codes(colleague, &["AU1", "AU3"]),
    ] {
        assert_eq!(world.rejected(&front(), command), Rejection::StepUpRequired);
    }
    let single = world.issue(&front(), Some(admin), "AU3");
    assert_eq!(refused(&single), Rejection::StepUpRequired);

    world.rows.clear();
    let command = issue_codes(admin, &["AU3", "AU1"]);
    world.done(&front(), command.clone());
    let audited: Vec<_> = world.rows.iter().map(|row| row.account.clone()).collect();
    assert_eq!(audited, [Some(id("AU3")), Some(id("AU1"))]);
    let ends_at = world.now.plus(world.state.policy().activation_life_ms);
    for who in ["AU1", "AU3"] {
        let stored = world.state.activation(&id(who), world.now).unwrap();
        assert_eq!(stored.issued, Some(encrypted(who)));
        assert_eq!(stored.issued_ends, ends_at);
    }
    assert_eq!(world.rejected(&front(), command), Rejection::StepUpRequired);
}

#[test]
fn refused_account_stops_all_spoken_codes_and_leaves_the_step_up_unspent() {
    let (mut world, admin, checker) = two_admins();
    step_up_for_codes(&mut world, admin, &["AU3", "AU4"]);
    let names: Vec<_> = (0..21).map(|number| format!("N{number}")).collect();
    let too_many: Vec<_> = names.iter().map(String::as_str).collect();
    for accounts in [&[][..], &["AU3", "AU3"], &too_many] {
        let why = world.rejected(&front(), issue_codes(admin, accounts));
        assert!(matches!(why, Rejection::BadValues(_)), "{why:?}");
    }
    for (who, why) in [
        ("AU4", Rejection::NoEmail),
        ("BU3", Rejection::OtherParticipant),
        ("AD2", Rejection::OtherParticipant),
    ] {
        let command = issue_codes(admin, &["AU3", who]);
        assert_eq!(world.rejected(&front(), command), why);
        assert_eq!(world.rows.last().unwrap().account, Some(id(who)));
    }
    assert!(world.state.activation(&id("AU3"), world.now).is_none());

    step_up_for_codes(&mut world, admin, &["AU1", "AU3"]);
    let address = Act::SetEmail("a@example.com".to_owned());
    let (request, _) = world.make(&front(), Some(admin), "AU4", address);
    world.step_up(checker, Proved::ApproveChange(request));
    world.approve_without_step_up(&front(), Some(checker), request);
    let chosen = world.rejected(&front(), issue_codes(admin, &["AU3", "AU4"]));
    assert_eq!(chosen, Rejection::IssuerChoseEmail);
    world.done(&front(), issue_codes(admin, &["AU1", "AU3"]));
}

#[test]
fn step_up_needs_a_fresh_second_factor_as_well_as_the_token() {
    let mut world = World::in_session_1();
    world.initiate("AD2", "first", false);
    world.at(world.now.plus(MINUTE));
    world.login("AD2", LandingOption::OtpSecurity, "first");
    let token = *world.tokens.last().unwrap();
    let procedure = domain::ProcedureId(world.next_id());
    let begin = domain::auth::change::Command::BeginStepUp {
        procedure,
        token,
        act: Proved::IssueActivation(id("AU3")),
        code: None,
        nonce: [2; 16],
    };
    world.done(&front(), Command::Change(begin));
    let issued = world.issue(&front(), Some(token), "AU3");
    assert_eq!(
        refused(&issued),
        Rejection::StepUpRequired,
        "an unverified step-up does not count"
    );
    // The login's code is already used, so only the next code passes the step-up.
    for (wait, proves) in [(0, false), (MINUTE, true)] {
        world.at(world.now.plus(wait));
        let proof = domain::auth::change::StepUpProof::Code(world.code("AD2"));
        let verify = domain::auth::change::Command::VerifyStepUp {
            procedure,
            token,
            proof,
        };
        let verified = world.submit(&front(), Command::Change(verify));
        assert_eq!(matches!(verified.result, ApplyResult::Done(_)), proves);
        let mut tried = world.clone();
        let issued = tried.issue(&front(), Some(token), "AU3");
        assert_eq!(matches!(issued.result, ApplyResult::Done(_)), proves);
    }
}

/// The two changes that register a card and its password verifier.
fn with_a_card(firm: &str, new: &str) -> [(String, Act); 2] {
    let number = |number: &str| domain::CardNumber::parse(number).unwrap();
    let create = Act::Create(Box::new(Imported {
        id: id(new),
        participant: domain::ParticipantId::parse(firm).unwrap(),
        class: Class::User,
        title: new.to_owned(),
        email: None,
        card: Some((number("CHOSEN-1"), encrypted("chosen"))),
        roles: Default::default(),
        leaves_on: None,
        transfer: None,
        key: None,
    }));
    let register = Act::RegisterCard {
        number: number("CHOSEN-2"),
        password: encrypted("chosen"),
    };
    [(new.to_owned(), create), (format!("{firm}U3"), register)]
}

#[test]
fn delegated_administrator_cannot_register_a_smartcard_s25() {
    let (mut world, maker, checker) = two_admins();
    for (who, act) in with_a_card("A", "AU9") {
        let (request, made) = world.make(&front(), Some(maker), &who, act);
        assert_eq!(refused(&made), Rejection::NotAllowed);
        assert!(
            world
                .state
                .change_requests()
                .get(&request, world.now)
                .is_none()
        );
    }
    // An administrator cannot approve an operator's card request either. It needs two operators.
    let [_, (who, register)] = with_a_card("A", "AU9");
    let (request, made) = world.make(&operator("ann"), None, &who, register);
    assert_eq!(made.result, CARRIED);
    let before = world.state.digests().account;
    let by_admin = world.approve_change(&front(), Some(checker), request);
    assert_eq!(refused(&by_admin), Rejection::NotAllowed);
    let own = world.approve_change(&operator("ann"), None, request);
    assert_eq!(refused(&own), Rejection::MakerIsChecker);
    assert_eq!(world.state.digests().account, before);
    let approved = world.approve_change(&operator("ben"), None, request);
    assert_eq!(approved.result, CARRIED);
    assert!(issued(&world.login_with(&who, "CHOSEN-2", "chosen")));
}

#[test]
fn approval_of_a_card_registration_is_bound_to_the_hash_of_the_card_password_s25_s34() {
    for (who, mut act) in with_a_card("A", "AD9") {
        // Operators create only administrators' accounts, but register cards for anyone.
        if let Act::Create(new) = &mut act {
            new.class = Class::DelegatedAdmin;
        }
        let mut world = World::in_session_1();
        let unnamed = Command::ChangeRequest(change_request::Command::Make {
            id: domain::ChangeRequestId([7; 16]),
            account: id(&who),
            act: act.clone(),
            verifier: None,
            reason: "test".to_owned(),
            change_reason: domain::auth::change::Reason::default(),
            token: None,
            seen: None,
        });
        let refused = world.rejected(&operator("ann"), unnamed);
        assert!(matches!(refused, Rejection::BadValues(_)), "{refused:?}");
        let (request, made) = world.make(&operator("ann"), None, &who, act);
        assert_eq!(made.result, CARRIED);
        let known = world.state.change_requests().get(&request, world.now);
        let right = known.unwrap().approved_as();
        let verifier = change_request::verifier_digest(&encrypted("chosen").bytes);
        let argument = ("card verifier", verifier.to_string());
        assert!(right.arguments().contains(&argument), "{right:?}");
        let approval::Act::ChangeRequest(_, content, _) = right else {
            panic!("{right:?}");
        };
        let before = world.state.digests().account;
        let approve = change_request::Command::Approve {
            id: request,
            token: None,
        };
        for other in [None, Some(change_request::verifier_digest(b"the issuer's"))] {
            let seen = approval::Act::ChangeRequest(request, content, other);
            let signed = approval::Signed {
                approval: world.approval("ben", &seen),
                command: Command::ChangeRequest(approve.clone()),
            };
            let refused = world.rejected(&operator("ben"), Command::Signed(Box::new(signed)));
            assert_eq!(refused, Rejection::ApprovalDiffers);
        }
        assert_eq!(world.state.digests().account, before);
        let approved = world.approve_change(&operator("ben"), None, request);
        assert_eq!(approved.result, CARRIED);
    }
}

#[test]
fn operator_cannot_grant_access_to_a_user_whose_firm_has_an_active_administrator_r9() {
    let (mut world, admin, _) = two_admins();
    let ann = operator("ann");
    let rename = account::Command::SetTitle {
        account: id("AU3"),
        token: None,
        title: "somebody else".into(),
        seen: None,
    };
    let before = world.state.digests().account;
    let issued = world.issue(&ann, None, "AU3");
    assert_eq!(refused(&issued), Rejection::LookedAfterByAdmins);
    assert_eq!(
        world.rejected(&ann, Command::Account(rename.clone())),
        Rejection::LookedAfterByAdmins
    );
    let (_, made) = world.make(&ann, None, "AU3", Act::Unlock(Method::Otp));
    assert_eq!(refused(&made), Rejection::LookedAfterByAdmins);
    assert_eq!(world.state.digests().account, before);
    assert!(world.state.activation(&id("AU3"), world.now).is_none());
    // Operators manage administrators, and the users of a firm that has no active administrator.
    world.done(&ann, Command::Account(rename_of("AD1")));
    world.suspend(&ann, None, "AD1");
    let issued = world.issue(&ann, None, "AU3");
    assert_eq!(
        refused(&issued),
        Rejection::LookedAfterByAdmins,
        "one administrator is still active"
    );
    world.suspend(&ann, None, "AD2");
    // Dan issues the code because Ann imported the e-mail address.
    assert!(matches!(
        world.issue(&operator("dan"), None, "AU3").result,
        ApplyResult::Done(_)
    ));
    world.done(&ann, Command::Account(rename));
    assert!(world.state.tokens().get(&admin, world.now).is_none());
    // An operator may remove any user's access at once.
    assert_eq!(world.suspend(&ann, None, "BU1").result, CARRIED);
}

fn rename_of(who: &str) -> account::Command {
    account::Command::SetTitle {
        account: id(who),
        token: None,
        title: "another name".into(),
        seen: None,
    }
}
