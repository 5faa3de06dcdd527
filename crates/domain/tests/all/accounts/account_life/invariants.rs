//! Invariants that must hold after any sequence of steps.

use std::collections::BTreeSet;

use super::coverage::Coverage;
use super::step::{Admins, ReferenceModel, begin_set_up, confirm, done, newcomer};
use super::{PASSWORDS, PEOPLE, options};
use crate::world::*;
use domain::auth::change::Reason;
use domain::auth::factor::{CardProof, ChannelKind, CodeProof, Method, NewChannel, Verdict};
use domain::auth::initiation::{Command as Initiate, SecondProof, SetUpTarget};
use domain::auth::login::Proof;
use domain::auth::token::TokenId;
use domain::auth::totp;
use domain::directory::account::{self, SetUp};
use domain::directory::change_request::{self, Act};
use domain::{CardNumber, Command, ParticipantId, ProcedureId};
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

/// Checks that the card index and the tokens agree with the accounts.
pub(super) fn indexes_match_accounts(world: &World) -> TestCaseResult {
    let mut cards = BTreeSet::new();
    for account in world.state.accounts() {
        if let Some(card) = &account.card {
            prop_assert!(
                cards.insert(card.number.clone()),
                "two accounts share a card"
            );
            let owner = world.state.account_of_card(&card.number);
            prop_assert_eq!(owner.map(|owner| &owner.id), Some(&account.id));
        }
        let live = world
            .state
            .tokens()
            .for_account(&account.id, world.now)
            .count();
        prop_assert!(account.active() || live == 0, "{} has tokens", account.id);
        if account.deleted() {
            prop_assert!(account.email.is_none() && account.card.is_none());
            prop_assert!(account.otp.is_none() && account.title.is_empty());
        }
    }
    Ok(())
}

/// Checks that an ended token never becomes valid again and authorises nothing.
pub(super) fn ended_tokens_stay_invalid(
    world: &World,
    model: &mut ReferenceModel,
    coverage: &Coverage,
) -> TestCaseResult {
    let mut copy = world.clone();
    for token in &world.tokens {
        let live = world.state.tokens().get(token, world.now).is_some();
        if live {
            prop_assert!(
                !model.ended.contains(token),
                "an ended token is valid again"
            );
        } else if model.ended.insert(*token) {
            coverage.note("token ended");
            check_token_rejected(&mut copy, *token)?;
            coverage.note("ended token refused");
        }
    }
    Ok(())
}

/// Checks that user and administrator operations all reject the token.
fn check_token_rejected(world: &mut World, token: TokenId) -> TestCaseResult {
    prop_assert!(!done(&world.change_password(
        token,
        "friday",
        "first",
        Reason::Routine
    )));
    prop_assert!(!done(&world.replace_channel(
        token,
        "first",
        Reason::Routine
    )));
    prop_assert!(!done(&world.suspend(&front(), Some(token), "AU1")));
    let (_, made) = world.make(&front(), Some(token), "AU1", Act::ResetBoth);
    prop_assert!(!done(&made));
    prop_assert!(!done(&world.end_token(token)));
    Ok(())
}

/// Checks that no member of an inactive firm, administrators included, can log in or act.
pub(super) fn inactive_firm_has_no_access(
    world: &World,
    admins: &Admins,
    coverage: &Coverage,
) -> TestCaseResult {
    let firm = world.state.participant(&ParticipantId::parse("A").unwrap());
    if firm.is_none_or(domain::directory::participant::Participant::active) {
        return Ok(());
    }
    for account in world.state.accounts() {
        if account.participant.as_str() == "A" {
            let live = world
                .state
                .tokens()
                .for_account(&account.id, world.now)
                .count();
            prop_assert_eq!(live, 0, "{} has tokens", account.id);
        }
    }
    let mut copy = world.clone();
    for who in PEOPLE.into_iter().filter(|who| who.starts_with('A')) {
        for option in options(world, who) {
            for password in PASSWORDS {
                let entered = copy.login_later(who, option, password, None);
                prop_assert!(!issued(&entered), "{}", who);
            }
        }
        prop_assert!(!done(&copy.initiate(who, "first", false)), "{}", who);
        for admin in admins.own {
            prop_assert!(!done(&copy.suspend(&front(), Some(admin), who)));
            let (request, made) = copy.make(&front(), Some(admin), who, Act::Resume);
            prop_assert!(!done(&made));
            prop_assert!(!done(&copy.approve_change(&front(), Some(admin), request)));
        }
        coverage.note("inactive firm's member refused");
    }
    let [by_card, _] = options(world, "AD1");
    prop_assert!(!issued(&copy.login("AD1", by_card, "friday")));
    Ok(())
}

/// The changes that grant access, each with its target account.
fn granting_acts(who: &str) -> Vec<(String, Act)> {
    let number = CardNumber::parse(&format!("STRANGERS-{who}")).unwrap();
    let acts = [
        Act::Resume,
        Act::Unlock(Method::Otp),
        Act::Unlock(Method::Smartcard),
        Act::SetEmail("stranger@example.com".into()),
        Act::RegisterCard {
            number,
            password: encrypted("a stranger's"),
        },
        Act::ResetPassword,
        Act::ResetChannel,
        Act::ResetBoth,
        Act::Delete,
        Act::AllowMethod(Method::Otp),
        Act::AllowMethod(Method::Smartcard),
    ];
    let mut acts: Vec<_> = acts.map(|act| (who.to_owned(), act)).into();
    // A new account of the same firm and class.
    let new = format!("{}9", &who[..2]);
    let create = Act::Create(Box::new(newcomer(&new, true)));
    acts.push((new, create));
    acts
}

/// Checks that outsiders are rejected and change nothing: another firm's administrator, an ordinary
/// user, or a colleague who targets an administrator's account.
pub(super) fn outsiders_are_rejected(
    world: &World,
    admins: &Admins,
    who: &str,
    coverage: &Coverage,
) -> TestCaseResult {
    let mut copy = world.clone();
    let before = copy.state.digests().account;
    for stranger in admins.strangers(who) {
        let token = Some(stranger);
        let account = || id(who);
        let reason = || "x".to_owned();
        let mut commands = vec![
            account::Command::Suspend {
                account: account(),
                token,
                reason: reason(),
            },
            account::Command::RevokeCard {
                account: account(),
                token,
                reason: reason(),
            },
            account::Command::SetTitle {
                account: account(),
                token,
                title: "x".into(),
                seen: None,
            },
            account::Command::IssueActivationCode {
                account: account(),
                token,
                code: encrypted("x"),
            },
            account::Command::EndTokens {
                account: account(),
                one: None,
                token,
                reason: String::new(),
            },
            // Only operators may send these commands.
            account::Command::RevokeOtp {
                account: account(),
                reason: reason(),
            },
            account::Command::Import {
                participants: Vec::new(),
                accounts: vec![newcomer("BU9", true)],
                part: None,
            },
        ];
        for method in [Method::Smartcard, Method::Otp] {
            commands.push(account::Command::DisableMethod {
                account: account(),
                token,
                method,
                from: None,
                reason: reason(),
            });
        }
        for command in commands {
            let outcome = copy.submit(&front(), Command::Account(command.clone()));
            prop_assert!(!done(&outcome), "{:?}", command);
            coverage.note("other firm's operation refused");
        }
        for act in world.state.reviews(world.now) {
            if act.account.as_ref() == Some(&id(who)) && act.reviewed.is_none() {
                let review = account::Command::Review { act: act.id, token };
                prop_assert!(!done(&copy.submit(&front(), Command::Account(review))));
                coverage.note("outsider's review refused");
            }
        }
        for (whom, act) in granting_acts(who) {
            let (_, made) = copy.make(&front(), token, &whom, act.clone());
            prop_assert!(!done(&made), "{:?}", act);
            coverage.note("other firm's operation refused");
        }
    }
    prop_assert_eq!(copy.state.digests().account, before);
    Ok(())
}

/// Checks that a maker cannot approve their own request, and that an unauthorised caller cannot
/// approve, reject or withdraw it.
pub(super) fn maker_cannot_approve(
    world: &World,
    admins: &Admins,
    who: &str,
    coverage: &Coverage,
) -> TestCaseResult {
    let [(maker, token), _] = admins.maker_and_checker(who);
    for (whom, act) in granting_acts(who) {
        let mut copy = world.clone();
        let (request, made) = copy.make(&maker, token, &whom, act.clone());
        if !done(&made) {
            continue;
        }
        let before = copy.state.account(&id(&whom)).cloned();
        let strangers = admins.strangers(who).map(|token| (front(), Some(token)));
        for (by, token) in &strangers {
            let ends = [
                change_request::Command::Reject {
                    id: request,
                    reason: "x".to_owned(),
                    token: *token,
                },
                change_request::Command::Withdraw {
                    id: request,
                    token: *token,
                },
            ];
            for end in ends {
                let ended = copy.submit(by, Command::ChangeRequest(end));
                prop_assert!(!done(&ended), "{:?}", act);
                coverage.note("outsider's decision on a request refused");
            }
        }
        let stored = copy.state.change_requests().get(&request, copy.now);
        prop_assert!(stored.is_some_and(|stored| stored.decided.is_none()));
        for (by, token) in strangers.into_iter().chain([(maker.clone(), token)]) {
            let approved = copy.approve_change(&by, token, request);
            prop_assert!(!done(&approved), "{:?}", act);
            coverage.note("maker's approval refused");
        }
        prop_assert_eq!(copy.state.account(&id(&whom)), before.as_ref(), "{:?}", act);
    }
    Ok(())
}

/// Checks that one activation code without the second proof cannot set up 2FA (S24).
pub(super) fn one_code_is_not_enough(
    world: &World,
    who: &str,
    coverage: &Coverage,
) -> TestCaseResult {
    let account = world.state.account(&id(who));
    let has_card = account.is_some_and(|account| account.card.is_some());
    // Choose the set-up that the account needs, so that only the proof can fail.
    let setting = match account.and_then(account::Account::set_up) {
        Some(SetUp::Password) => SetUpTarget::Password {
            code: Some(encrypted("a stranger's")),
        },
        Some(SetUp::Both | SetUp::Channel) | None => SetUpTarget::Channel(NewChannel::Email {
            code: encrypted("a stranger's"),
        }),
    };
    let others = CardNumber::parse("CARD-BU1").unwrap();
    let mut tries = vec![
        (true, SecondProof::CardPassword(Verdict::Wrong)),
        (true, SecondProof::CardSignature(None)),
        (
            true,
            SecondProof::CardSignature(Some(CardProof::bare(others))),
        ),
        (true, SecondProof::IssuedHalf { matched: false }),
        (true, SecondProof::CurrentPassword(Verdict::Wrong)),
        // The half of the code that the administrator passes on, without the mailed half.
        (false, SecondProof::IssuedHalf { matched: true }),
    ];
    if has_card {
        // Both halves are not enough if the account has a card.
        tries.push((true, SecondProof::IssuedHalf { matched: true }));
    }
    for (code_matched, second) in tries {
        let mut copy = world.clone();
        let subject = copy.subject(who);
        copy.request_activation(who);
        let issue = account::Command::IssueActivationCode {
            account: id(who),
            token: None,
            code: encrypted("half"),
        };
        // Dan issues the code because Ann and Ben imported the e-mail addresses.
        copy.submit(&operator("dan"), Command::Account(issue));
        let before = copy.state.account(&id(who)).and_then(|one| one.otp.clone());
        let procedure = ProcedureId(copy.next_id());
        let begun = Initiate::Begin {
            procedure,
            serial: copy.serial(who),
            subject,
            address: None,
            code_matched,
            second: second.clone(),
            setting: setting.clone(),
        };
        let begun = copy.submit(&front(), Command::Initiation(begun));
        prop_assert!(!done(&begun), "{:?}", second);
        let mailed = CodeProof::Mailed { matched: true };
        let set = confirm(&mut copy, procedure, mailed, Some("a stranger's"));
        prop_assert!(!done(&set), "{:?}", second);
        let after = copy.state.account(&id(who)).and_then(|one| one.otp.clone());
        prop_assert_eq!(after, before, "{:?}", second);
        coverage.note("set-up with one proof refused");
    }
    // Control case: with both proofs the set-up begins, if the account needs one.
    let begun = begin_set_up(&mut world.clone(), who, setting);
    coverage.note_if(begun.is_some(), "begun with both proofs");
    Ok(())
}

/// Whether the login should succeed: current password, enabled method and active account.
fn login_is_allowed(
    world: &World,
    model: &ReferenceModel,
    who: &str,
    method: Method,
    password: &str,
) -> bool {
    let key = (who.to_owned(), method);
    let account = world.state.account(&id(who));
    model.passwords.get(&key).map(String::as_str) == Some(password)
        && !model.off.contains(&key)
        && account.is_some_and(account::Account::active)
}

/// Checks that a pending login or set-up fails once its password, method or account is invalid.
pub(super) fn stale_logins_fail(
    world: &World,
    model: &ReferenceModel,
    coverage: &Coverage,
) -> TestCaseResult {
    for begun in &model.begun {
        let mut copy = world.clone();
        let method = begun.option.method();
        let proof = copy.factor(begun.who, method);
        let outcome = copy.end_login(begun.login, proof, 1);
        if issued(&outcome) {
            let right = login_is_allowed(world, model, begun.who, method, &begun.password);
            prop_assert!(right, "{}: {:?}", begun.who, outcome);
        } else {
            coverage.note("ended login refused");
        }
    }
    for (who, procedure) in &model.set_ups {
        let account = world.state.account(&id(who));
        if account.is_none_or(|account| !account.active() || account.otp.is_some()) {
            let mailed = CodeProof::Mailed { matched: true };
            let set = confirm(&mut world.clone(), *procedure, mailed, Some("first"));
            prop_assert!(!done(&set), "{}", who);
        }
    }
    Ok(())
}

/// Tries every password with both methods and a correct second factor. Only the current password
/// may work, and never with a replaced card.
pub(super) fn old_passwords_fail(
    world: &World,
    model: &ReferenceModel,
    passwords: &[&str],
    coverage: &Coverage,
) -> TestCaseResult {
    for who in PEOPLE {
        for option in options(world, who) {
            let method = option.method();
            for password in passwords {
                let mut copy = world.clone();
                if issued(&copy.login_later(who, option, password, None)) {
                    prop_assert!(
                        login_is_allowed(world, model, who, method, password),
                        "{}",
                        who
                    );
                    coverage.note("current password accepted");
                } else {
                    coverage.note("old password refused");
                }
            }
        }
        let first = CardNumber::parse(&format!("CARD-{who}")).unwrap();
        let account = world.state.account(&id(who));
        let card = account.and_then(|account| account.card.as_ref());
        if card.is_none_or(|card| card.number != first) {
            let [by_card, _] = options(world, who);
            for password in passwords {
                let mut copy = world.clone();
                let (login, _) = copy.open_login(who, by_card, password, None);
                let proof = Proof::Card(Some(CardProof::bare(first.clone())));
                prop_assert!(!issued(&copy.end_login(login, proof, 1)), "{}", who);
            }
            coverage.note("former card refused");
        }
    }
    Ok(())
}

/// Checks that logins, set-ups and activation codes are invalid if they began on another line, or
/// on this line before the branch opened.
pub(super) fn other_line_procedures_fail(
    world: &World,
    model: &ReferenceModel,
    coverage: &Coverage,
) -> TestCaseResult {
    let mut copy = world.clone();
    for begun in &model.begun {
        let proof = copy.factor(begun.who, begun.option.method());
        prop_assert!(!issued(&copy.end_login(begun.login, proof, 1)));
        coverage.note("other line's login or set-up refused");
    }
    for (who, procedure) in &model.set_ups {
        let mailed = CodeProof::Mailed { matched: true };
        let set = confirm(&mut copy, *procedure, mailed, Some("first"));
        prop_assert!(!done(&set), "{}", who);
        coverage.note("other line's login or set-up refused");
    }
    for who in PEOPLE {
        let kept = world.state.activation(&id(who), world.now);
        prop_assert!(kept.is_none(), "{} keeps its activation code", who);
    }
    Ok(())
}

/// Checks that the session after the rollover refuses a code from the branch's last second only if
/// the branch accepted it (I6).
pub(super) fn only_used_codes_fail_after_rollover(
    main: &World,
    branch: &World,
    coverage: &Coverage,
) -> TestCaseResult {
    let has_app = |world: &World, who: &str| {
        let account = world.state.account(&id(who));
        account.is_some_and(|account| {
            let channel = account.otp.as_ref().map(|otp| otp.channel.kind());
            channel == Some(ChannelKind::Authenticator) && account.password(Method::Otp).is_some()
        })
    };
    let last_second = SATURDAY_2300.minus(1_000);
    let step = totp::step(last_second);
    let next_session = |mut branch: World| {
        let mut main = main.clone();
        close_both(&mut main, &mut branch);
        let evidence = branch.evidence();
        main.roll_over(evidence.clone(), waive(&evidence));
        main.start("S3", SATURDAY_2300);
        main
    };
    for who in PEOPLE.into_iter().filter(|who| has_app(main, who)) {
        let mut unused = next_session(branch.clone());
        let expected = unused.clone().accepts_step(who, step + 1);
        prop_assert_eq!(unused.accepts_step(who, step), expected, "{}", who);
        coverage.note_if(expected, "unused code accepted");
        let mut used = branch.clone();
        used.at(last_second);
        if has_app(&used, who) && used.accepts_step(who, step) {
            prop_assert!(!next_session(used).accepts_step(who, step), "{}", who);
            coverage.note("branch's code refused");
        }
    }
    Ok(())
}

/// Checks that Saturday's tokens, from both lines, are invalid on Monday.
pub(super) fn saturday_tokens_fail(
    world: &World,
    tokens: &[TokenId],
    coverage: &Coverage,
) -> TestCaseResult {
    let mut copy = world.clone();
    for token in tokens {
        prop_assert!(world.state.tokens().get(token, world.now).is_none());
        check_token_rejected(&mut copy, *token)?;
        coverage.note("Saturday's token refused");
    }
    Ok(())
}
