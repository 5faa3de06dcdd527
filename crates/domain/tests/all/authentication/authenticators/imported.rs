//! Accounts that bring a login name, a subject id and credentials from another system.

use super::from_backup::{newcomer, person, recover_from};
use super::*;
use domain::auth::login::Subject;
use domain::directory::account::import::{Row as ImportRow, part_digest};
use domain::directory::account::login_name::{self, Identifier, LoginName};
use domain::directory::account::transfer::{Transfer, TransferDetails};
use domain::directory::account::{Imported, Stage};
use domain::recovery::Scope;
use domain::schedule::calendar::Day;
use domain::sso::subject::SubjectId;

const NAME: &str = "ann.lee";
const SECOND: &str = "ann@firm.example";
const SUB: SubjectId = SubjectId([9; 16]);

fn row(who: &str, details: TransferDetails) -> Imported {
    let transfer = Transfer {
        verifier: details.has_credentials().then(|| encrypted(PASSWORD)),
        seeds: vec![encrypted("seed"); details.apps],
        details,
    };
    Imported {
        email: Some("new@example.com".to_owned()),
        transfer: Some(Box::new(transfer)),
        ..newcomer(who, "A", None)
    }
}

fn named(name: &str) -> TransferDetails {
    TransferDetails {
        name: LoginName::parse(name).ok(),
        ..Default::default()
    }
}

fn second_named(name: &str) -> TransferDetails {
    TransferDetails {
        second_name: LoginName::parse(name).ok(),
        ..Default::default()
    }
}

fn leaving_in_june(day: i8) -> TransferDetails {
    TransferDetails {
        leaves_on: Day::new(2023, 6, day),
        ..Default::default()
    }
}

fn with_password() -> TransferDetails {
    TransferDetails {
        has_password: true,
        ..Default::default()
    }
}

/// `AN1` has two names, a subject id, a password, an app and a passkey.
fn moved_in() -> World {
    let mut world = ready();
    let passkeys = vec![new_passkey(&mut world)];
    let details = TransferDetails {
        subject: Some(SUB),
        has_password: true,
        apps: 1,
        passkeys,
        second_name: LoginName::parse(SECOND).ok(),
        ..named(NAME)
    };
    assert!(is_done(&world.import(&[], &[row("AN1", details)]).result));
    world
}

#[track_caller]
fn assert_conflict(world: &mut World, rows: &[Imported], text: &str) {
    let before = world.state.digests().account;
    let result = format!("{:?}", world.import(&[], rows).result);
    assert!(result.contains(text), "{result}");
    assert_eq!(world.state.digests().account, before);
}

#[test]
fn credentials_work_and_the_account_is_marked_and_notified() {
    let mut world = moved_in();
    assert_notified(&mut world, "AN1", Notice::CredentialsImported);
    let account = person(&world, "AN1");
    assert_eq!(account.subject, Some(SUB));
    assert!(account.transfer.unwrap().credentials_at.is_some());
    let own = ids(&world, "AN1");
    assert!(accepts_app(&mut world, "AN1", own[0]));
    assert!(log_in_alone(&mut world, "AN1", own[1]).is_some());
    world.import(
        &[],
        &[row(
            "AN2",
            TransferDetails {
                is_suspended: true,
                apps: 1,
                ..with_password()
            },
        )],
    );
    let app = ids(&world, "AN2")[0];
    assert!(!accepts_app(&mut world, "AN2", app));
}

#[test]
fn password_alone_only_serves_as_the_second_proof() {
    let mut world = ready();
    world.import(&[], &[row("AN1", with_password())]);
    assert_eq!(person(&world, "AN1").stage(), Stage::EmailRegistered);
    assert!(!issued(&log_in(
        &mut world,
        "AN1",
        Proof::Code(CodeProof::Mailed { matched: true })
    )));
    take_notices(&mut world);
    set_up_again(&mut world, "AN1");
    assert_notified(&mut world, "AN1", Notice::Initiated);
    assert_eq!(person(&world, "AN1").stage(), Stage::TwoFactorOnly);
}

#[test]
fn name_and_sub_stay_reserved_after_deletion_and_return_from_a_backup() {
    let mut world = moved_in();
    let backup = world.state.clone();
    tick(&mut world);
    world.apply_change("AN1", Change::Delete);
    assert_eq!(person(&world, "AN1").login_name(), None);
    assert_eq!(person(&world, "AN1").second_login_name(), None);
    let mut loaded = world.clone();
    loaded.state = domain::State::from_rows(world.state.rows()).unwrap();
    for mut world in [world.clone(), loaded] {
        for name in ["ANN.lee", "Ann@Firm.example", "au1"] {
            let second = row("AN2", second_named(name));
            assert_conflict(&mut world, &[second], "second login name is or was");
            assert_conflict(
                &mut world,
                &[row("AN2", named(name))],
                "login name is or was",
            );
        }
        assert_conflict(
            &mut world,
            &[row("AN2", named("an3")), newcomer("AN3", "A", None)],
            "login name",
        );
        assert_conflict(&mut world, &[newcomer(NAME, "A", None)], "login name");
        for sub in [
            SUB,
            SubjectId::from_account(&world.state, &person(&world, "AU1")),
        ] {
            assert_conflict(
                &mut world,
                &[row(
                    "AN2",
                    TransferDetails {
                        subject: Some(sub),
                        ..Default::default()
                    },
                )],
                "sub is or was",
            );
        }
        let create = Change::Create(Box::new(newcomer(NAME, "A", None)));
        let admin = world.card_token("AD1");
        assert_eq!(
            world.make(&front(), Some(admin), NAME, create).1.result,
            ApplyResult::Rejected(Rejection::IdUsedBefore)
        );
    }
    recover_from(&mut world, &backup, Scope::Account(id("AN1")));
    let found = login_name::find(&world.state, NAME).unwrap();
    assert_eq!(found.second_login_name(), Some(SECOND));
    assert_eq!(
        (found.login_name(), found.subject, found.active()),
        (Some(NAME), Some(SUB), true)
    );
}

#[test]
fn name_and_id_share_the_lock_but_each_waits_like_an_unknown_id_s23() {
    let mut world = moved_in();
    let subjects = [
        Subject::Named(id("AN1")),
        Subject::SecondNamed(id("AN1")),
        Subject::Known(id("AN1")),
        Subject::Unknown(Digest([3; 32])),
    ];
    let wait = |world: &World, subject| {
        login::wait_until(&world.state, subject, Method::Otp, None, world.now)
    };
    for subject in &subjects {
        for _ in 0..10 {
            assert_eq!(wait(&world, subject), None);
            let begin = login::Command::Begin {
                login: domain::LoginId(world.next_id()),
                subject: subject.clone(),
                option: OtpOnline,
                address: None,
                verdict: Verdict::Wrong,
                code: None,
                nonce: world.next_id(),
            };
            world.submit(&front(), Command::Login(begin));
        }
        assert!(wait(&world, subject).is_some());
    }
    assert_eq!(person(&world, "AN1").attempts[&Method::Otp].consecutive, 30);
    world.apply_change("AN1", Change::Unlock(Method::Otp));
    assert_eq!(wait(&world, &subjects[0]), None);
    assert_eq!(wait(&world, &subjects[1]), None);
}

#[test]
fn either_name_resolves_to_the_id_but_not_for_another_firm() {
    let mut world = moved_in();
    world.apply_change("AN1", Change::SetEmail("other@firm.example".to_owned()));
    let resolve = |text: &str, firm: Option<&str>| {
        let firm = firm.map(|firm| domain::ParticipantId::parse(firm).unwrap());
        let name = LoginName::parse(text).unwrap();
        name.resolve(&world.state, firm.as_ref()).unwrap()
    };
    for (text, identifier) in [
        ("an1", Identifier::UserId),
        ("Ann.Lee", Identifier::FirstName),
        ("ANN@firm.example", Identifier::SecondName),
    ] {
        assert_eq!(resolve(text, None), Some(id("AN1")));
        assert_eq!(resolve(text, Some("A")), Some(id("AN1")));
        let account = person(&world, "AN1");
        assert_eq!(Identifier::from_text(&account, text), identifier);
    }
    assert_eq!(resolve("other@firm.example", None), None);
    assert_eq!(resolve(SECOND, Some("B")), None);
    assert_eq!(resolve(NAME, Some("B")), Some(id(NAME)));
}

#[test]
fn name_does_not_resolve_to_an_account_that_only_shares_its_upper_case() {
    let mut world = ready();
    let rows = [row("AN1", named("strasse")), row("AN2", named("aydın"))];
    assert!(is_done(&world.import(&[], &rows).result));
    let resolve = |text| {
        LoginName::parse(text)
            .unwrap()
            .resolve(&world.state, None)
            .unwrap()
    };
    assert_eq!(resolve("straße"), None);
    assert_eq!(resolve("Strasse"), Some(id("AN1")));
    assert_eq!(resolve("Aydın"), Some(id("AN2")));
}

#[test]
fn second_name_differs_from_every_name_and_id_of_its_own_entry() {
    let mut world = ready();
    let twice = TransferDetails {
        name: LoginName::parse(SECOND).ok(),
        ..second_named(SECOND)
    };
    for rows in [
        vec![row("AN1", twice)],
        vec![row("AN1", second_named("an1"))],
        vec![row("AN1", second_named(SECOND)), row("AN2", named(SECOND))],
        vec![row("AN1", second_named("an2")), newcomer("AN2", "A", None)],
    ] {
        assert_conflict(&mut world, &rows, "login name");
    }
}

#[test]
fn past_leaving_date_arrives_suspended_and_a_later_one_becomes_due() {
    let mut world = ready();
    let rows = [
        row("AN1", leaving_in_june(9)),
        row("AN2", leaving_in_june(10)),
    ];
    assert!(is_done(&world.import(&[], &rows).result));
    assert!(!person(&world, "AN1").active());
    assert!(person(&world, "AN2").active());
    let due = |at| {
        let accounts = account::leaving::due(&world.state, at);
        accounts.map(|one| one.id.clone()).collect::<Vec<_>>()
    };
    assert!(due(world.now).is_empty());
    assert_eq!(due(world.now.plus(24 * HOUR)), [id("AN2")]);

    let endless = TransferDetails {
        leaves_on: Day::new(9999, 12, 31),
        ..Default::default()
    };
    assert_conflict(&mut world, &[row("AN3", endless)], "out of range");
}

#[test]
fn approval_covers_the_second_name_and_the_leaving_date() {
    let all = [
        TransferDetails::default(),
        named(SECOND),
        second_named(SECOND),
        second_named(NAME),
        leaving_in_june(29),
        leaving_in_june(30),
    ];
    let digests = all.map(|details| {
        let imported = row("AN1", details);
        part_digest([], [ImportRow::from_imported(&imported)], &Digest::ZERO)
    });
    assert_eq!(std::collections::BTreeSet::from(digests).len(), 6);
}

#[test]
fn firm_lacks_an_administrator_only_if_it_has_accounts_to_manage() {
    let mut world = ready();
    let lacking = |world: &World| -> Vec<String> {
        let firms = world.state.firms_without_admin();
        firms.map(ToString::to_string).collect()
    };
    let firms = ["EMPTY", "NEW"].map(|firm| {
        domain::directory::participant::Participant::new(firm.parse().unwrap(), firm.to_owned())
    });
    world.import(&firms, &[newcomer("N1", "NEW", None)]);
    assert_eq!(lacking(&world), ["NEW"]);
    let admin = |who, is_suspended| Imported {
        participant: "NEW".parse().unwrap(),
        class: Class::DelegatedAdmin,
        ..row(
            who,
            TransferDetails {
                is_suspended,
                ..Default::default()
            },
        )
    };
    assert!(is_done(&world.import(&[], &[admin("N2", true)]).result));
    assert_eq!(lacking(&world), ["NEW"]);
    world.import(&[], &[admin("N3", false)]);
    assert!(lacking(&world).is_empty());
}

#[test]
fn passkey_must_be_new_and_for_a_listed_domain() {
    let mut world = moved_in();
    let known = passkey(&world, "AN1", ids(&world, "AN1")[1]);
    let foreign = Passkey {
        rp_id: "other.example".to_owned(),
        ..new_passkey(&mut world)
    };
    for (key, text) in [(known, "registered already"), (foreign, "former_rp_ids")] {
        assert_conflict(
            &mut world,
            &[row(
                "AN2",
                TransferDetails {
                    passkeys: vec![key],
                    ..with_password()
                },
            )],
            text,
        );
    }
}

#[test]
fn transfer_needs_its_own_approval() {
    let mut world = ready();
    let approved = terms(&[(&[], &[row("AN1", named(NAME))])]);
    for who in ["ann", "ben"] {
        world.approve_import(who, &approved);
    }
    let other = entry(
        &approved,
        0,
        &[],
        &[row(
            "AN1",
            TransferDetails {
                apps: 1,
                ..named(NAME)
            },
        )],
    );
    assert_eq!(
        world.rejected(&operator("ann"), other),
        Rejection::ApprovalDiffers
    );
}

#[test]
fn closed_import_takes_accounts_but_no_credentials() {
    let mut world = ready();
    change_policy(&mut world, |policy| policy.credential_import_closed = true);
    for new in [
        row("AN1", with_password()),
        newcomer("AN1", "A", Some("K99")),
    ] {
        assert_conflict(&mut world, &[new], "closed for good");
    }
    assert!(is_done(
        &world.import(&[], &[row("AN1", named(NAME))]).result
    ));
}

#[test]
fn discarded_set_up_leaves_the_imported_factor() {
    use domain::audit::help_desk::Cause;
    use domain::audit::help_desk::discards::{self, MissingChange};

    for (apps, cause) in [
        (1, Cause::DiscardedNewPassword),
        (0, Cause::DiscardedNewAuthenticator),
    ] {
        let details = TransferDetails {
            has_password: apps == 0,
            apps,
            ..Default::default()
        };
        let person = row("AN1", details);
        let mut world = ready();
        assert!(is_done(&world.import(&[], &[person]).result));
        let missing = [MissingChange {
            row: domain::audit::Row {
                kind: domain::audit::Kind::Initiated,
                ..world.rows.last().unwrap().clone()
            },
            history: session("S2"),
            cause: domain::removal::ledger::Cause::Branch,
            since: world.now,
        }];
        let account = world.state.account(&id("AN1"));
        let found = discards::list(&world.state, account, &missing, &[]);
        assert_eq!(found[0].cause(), cause);
    }
}

#[test]
fn name_that_is_another_accounts_address_is_ambiguous_within_the_callers_view() {
    let resolve = |world: &World, text: &str, firm: Option<&str>| {
        let firm = firm.map(|firm| firm.parse().unwrap());
        LoginName::parse(text)
            .unwrap()
            .resolve(&world.state, firm.as_ref())
    };
    let with_address = |who: &str, firm: &str| Imported {
        email: Some("Ann@firm.example".to_owned()),
        ..newcomer(who, firm, None)
    };
    let ambiguous = |addressee: &str| {
        Err(login_name::AmbiguousName {
            owner: id("AN1"),
            addressee: id(addressee),
        })
    };
    let (mut world, ann) = (moved_in(), Ok(Some(id("AN1"))));
    assert_eq!(resolve(&world, SECOND, None), ann);

    assert!(is_done(
        &world.import(&[], &[with_address("BN1", "B")]).result
    ));
    assert_eq!(resolve(&world, SECOND, None), ambiguous("BN1"));
    assert_eq!(resolve(&world, SECOND, Some("A")), ann);
    assert_eq!(resolve(&world, SECOND, Some("B")), Ok(None));

    assert!(is_done(
        &world.import(&[], &[with_address("AN2", "A")]).result
    ));
    assert_eq!(
        resolve(&world, "ANN@FIRM.example", Some("A")),
        ambiguous("AN2")
    );
    assert_eq!(resolve(&world, NAME, None), ann);
    // Login still finds the name's owner.
    assert_eq!(
        login_name::find(&world.state, SECOND).unwrap().id,
        id("AN1")
    );
}
