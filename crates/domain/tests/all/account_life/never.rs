//! Invariants that must hold after any sequence of steps.

use std::collections::BTreeSet;

use super::happened::Happened;
use super::step::{Admins, Known, begin_set_up, confirm, done, newcomer};
use super::{PASSWORDS, PEOPLE, options};
use crate::world::*;
use domain::auth::change::Reason;
use domain::auth::factor::{CardProof, CodeProof, Method, NewChannel, Verdict};
use domain::auth::initiation::{Command as Initiate, SecondProof, Setting};
use domain::auth::login::Proof;
use domain::auth::token::TokenId;
use domain::directory::account::{self, SetUp};
use domain::directory::change_request::{self, Act};
use domain::{CardNumber, Command, ParticipantId, ProcedureId};
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

/// Checks that the card index and the tokens agree with the accounts.
pub(super) fn contradicting_look_ups(world: &World) -> TestCaseResult {
    let mut cards = BTreeSet::new();
    for account in world.state.accounts() {
        if let Some(card) = &account.card {
            prop_assert!(
                cards.insert(card.number.clone()),
                "two accounts have one card"
            );
            let owner = world.state.account_of_card(&card.number);
            prop_assert_eq!(owner.map(|owner| &owner.id), Some(&account.id));
        }
        let live = world.state.tokens().of(&account.id, world.now).count();
        prop_assert!(account.active() || live == 0, "{} has tokens", account.id);
        if account.deleted() {
            prop_assert!(account.email.is_none() && account.card.is_none());
            prop_assert!(account.otp.is_none() && account.title.is_empty());
        }
    }
    Ok(())
}

/// Checks that an ended token never becomes valid again and authorises nothing.
pub(super) fn an_ended_token(
    world: &World,
    known: &mut Known,
    happened: &Happened,
) -> TestCaseResult {
    let mut tried = world.clone();
    for token in &world.tokens {
        let live = world.state.tokens().get(token, world.now).is_some();
        if live {
            prop_assert!(!known.ended.contains(token), "an ended token lives");
        } else if known.ended.insert(*token) {
            happened.note("token ended");
            refuses(&mut tried, *token)?;
            happened.note("ended token refused");
        }
    }
    Ok(())
}

/// Checks that user and administrator operations all reject the token.
fn refuses(world: &mut World, token: TokenId) -> TestCaseResult {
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
    prop_assert!(!done(&world.end(token)));
    Ok(())
}

/// Checks that no member of an inactive firm, administrators included, can log in or act.
pub(super) fn anybody_of_a_shut_firm(
    world: &World,
    admins: &Admins,
    happened: &Happened,
) -> TestCaseResult {
    let firm = world.state.participant(&ParticipantId::parse("A").unwrap());
    if firm.is_none_or(domain::directory::participant::Participant::active) {
        return Ok(());
    }
    for account in world.state.accounts() {
        if account.participant.as_str() == "A" {
            let live = world.state.tokens().of(&account.id, world.now).count();
            prop_assert_eq!(live, 0, "{} has tokens", account.id);
        }
    }
    let mut tried = world.clone();
    for who in PEOPLE.into_iter().filter(|who| who.starts_with('A')) {
        for option in options(world, who) {
            for password in PASSWORDS {
                let entered = tried.enter(who, option, password, None);
                prop_assert!(!issued(&entered), "{}", who);
            }
        }
        prop_assert!(!done(&tried.initiate(who, "first", false)), "{}", who);
        for admin in admins.own {
            prop_assert!(!done(&tried.suspend(&front(), Some(admin), who)));
            let (request, made) = tried.make(&front(), Some(admin), who, Act::Resume);
            prop_assert!(!done(&made));
            prop_assert!(!done(&tried.approve_change(&front(), Some(admin), request)));
        }
        happened.note("shut firm's person refused");
    }
    let [by_card, _] = options(world, "AD1");
    prop_assert!(!issued(&tried.login("AD1", by_card, "friday")));
    Ok(())
}

/// The changes that grant access, each with its target account.
fn giving(who: &str) -> Vec<(String, Act)> {
    let number = CardNumber::parse(&format!("STRANGERS-{who}")).unwrap();
    let acts = [
        Act::Resume,
        Act::Unlock(Method::Otp),
        Act::Unlock(Method::Smartcard),
        Act::SetEmail("stranger@example.com".into()),
        Act::RegisterCard {
            number,
            password: sealed("a stranger's"),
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
pub(super) fn another_firms_administrator(
    world: &World,
    admins: &Admins,
    who: &str,
    happened: &Happened,
) -> TestCaseResult {
    let mut tried = world.clone();
    let before = tried.state.digests().account;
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
                code: sealed("x"),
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
            let asked = tried.ask(&front(), Command::Account(command.clone()));
            prop_assert!(!done(&asked), "{:?}", command);
            happened.note("other firm's act refused");
        }
        for act in world.state.reviews(world.now) {
            if act.account.as_ref() == Some(&id(who)) && act.reviewed.is_none() {
                let review = account::Command::Review { act: act.id, token };
                prop_assert!(!done(&tried.ask(&front(), Command::Account(review))));
                happened.note("stranger's review refused");
            }
        }
        for (whom, act) in giving(who) {
            let (_, made) = tried.make(&front(), token, &whom, act.clone());
            prop_assert!(!done(&made), "{:?}", act);
            happened.note("other firm's act refused");
        }
    }
    prop_assert_eq!(tried.state.digests().account, before);
    Ok(())
}

/// Checks that a maker cannot approve their own request, and that an unauthorised caller cannot
/// approve, reject or withdraw it.
pub(super) fn a_maker_who_approves(
    world: &World,
    admins: &Admins,
    who: &str,
    happened: &Happened,
) -> TestCaseResult {
    let [(maker, token), _] = admins.two(who);
    for (whom, act) in giving(who) {
        let mut tried = world.clone();
        let (request, made) = tried.make(&maker, token, &whom, act.clone());
        if !done(&made) {
            continue;
        }
        let before = tried.state.account(&id(&whom)).cloned();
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
                let ended = tried.ask(by, Command::ChangeRequest(end));
                prop_assert!(!done(&ended), "{:?}", act);
                happened.note("stranger's end of a request refused");
            }
        }
        let asked = tried.state.change_requests().get(&request, tried.now);
        prop_assert!(asked.is_some_and(|asked| asked.decided.is_none()));
        for (by, token) in strangers.into_iter().chain([(maker.clone(), token)]) {
            let approved = tried.approve_change(&by, token, request);
            prop_assert!(!done(&approved), "{:?}", act);
            happened.note("maker's approval refused");
        }
        prop_assert_eq!(
            tried.state.account(&id(&whom)),
            before.as_ref(),
            "{:?}",
            act
        );
    }
    Ok(())
}

/// Checks that one activation code without the second proof cannot set up 2FA (S24).
pub(super) fn the_mailed_code_alone(
    world: &World,
    who: &str,
    happened: &Happened,
) -> TestCaseResult {
    let account = world.state.account(&id(who));
    let has_card = account.is_some_and(|account| account.card.is_some());
    // Choose the set-up that the account needs, so that only the proof can fail.
    let setting = match account.and_then(account::Account::set_up) {
        Some(SetUp::Password) => Setting::Password {
            code: Some(sealed("a stranger's")),
        },
        Some(SetUp::Both | SetUp::Channel) | None => Setting::Channel(NewChannel::Email {
            code: sealed("a stranger's"),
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
        let mut tried = world.clone();
        let subject = tried.subject(who);
        tried.ask_activation(who);
        let issue = account::Command::IssueActivationCode {
            account: id(who),
            token: None,
            code: sealed("half"),
        };
        // Dan issues the code because Ann and Ben imported the e-mail addresses.
        tried.ask(&operator("dan"), Command::Account(issue));
        let before = tried
            .state
            .account(&id(who))
            .and_then(|one| one.otp.clone());
        let procedure = ProcedureId(tried.next_id());
        let begun = Initiate::Begin {
            procedure,
            serial: tried.serial(who),
            subject,
            address: None,
            code_matched,
            second: second.clone(),
            setting: setting.clone(),
        };
        let begun = tried.ask(&front(), Command::Initiation(begun));
        prop_assert!(!done(&begun), "{:?}", second);
        let mailed = CodeProof::Mailed { matched: true };
        let set = confirm(&mut tried, procedure, mailed, Some("a stranger's"));
        prop_assert!(!done(&set), "{:?}", second);
        let after = tried
            .state
            .account(&id(who))
            .and_then(|one| one.otp.clone());
        prop_assert_eq!(after, before, "{:?}", second);
        happened.note("stranger's begin refused");
    }
    // Control case: with both proofs the set-up begins, if the account needs one.
    let begun = begin_set_up(&mut world.clone(), who, setting);
    happened.note_if(begun.is_some(), "begun with both proofs");
    Ok(())
}

/// Whether the login should succeed: current password, enabled method and active account.
fn rightly(world: &World, known: &Known, who: &str, method: Method, password: &str) -> bool {
    let place = (who.to_owned(), method);
    let account = world.state.account(&id(who));
    known.passwords.get(&place).map(String::as_str) == Some(password)
        && !known.off.contains(&place)
        && account.is_some_and(account::Account::active)
}

/// Checks that a pending login or set-up fails once its password, method or account is invalid.
pub(super) fn an_ended_login(world: &World, known: &Known, happened: &Happened) -> TestCaseResult {
    for begun in &known.begun {
        let mut tried = world.clone();
        let method = begun.option.method();
        let proof = tried.factor(begun.who, method);
        let outcome = tried.end_login(begun.login, proof, 1);
        if issued(&outcome) {
            let right = rightly(world, known, begun.who, method, &begun.password);
            prop_assert!(right, "{}: {:?}", begun.who, outcome);
        } else {
            happened.note("ended login refused");
        }
    }
    for (who, procedure) in &known.set_ups {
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
pub(super) fn an_ended_password(
    world: &World,
    known: &Known,
    passwords: &[&str],
    happened: &Happened,
) -> TestCaseResult {
    for who in PEOPLE {
        for option in options(world, who) {
            let method = option.method();
            for password in passwords {
                let mut tried = world.clone();
                if issued(&tried.enter(who, option, password, None)) {
                    prop_assert!(rightly(world, known, who, method, password), "{}", who);
                    happened.note("password that counts works");
                } else {
                    happened.note("ended password refused");
                }
            }
        }
        let first = CardNumber::parse(&format!("CARD-{who}")).unwrap();
        let account = world.state.account(&id(who));
        let card = account.and_then(|account| account.card.as_ref());
        if card.is_none_or(|card| card.number != first) {
            let [by_card, _] = options(world, who);
            for password in passwords {
                let mut tried = world.clone();
                let (login, _) = tried.open_login(who, by_card, password, None);
                let proof = Proof::Card(Some(CardProof::bare(first.clone())));
                prop_assert!(!issued(&tried.end_login(login, proof, 1)), "{}", who);
            }
            happened.note("former card refused");
        }
    }
    Ok(())
}

/// Checks that logins, set-ups and activation codes are invalid if they began on another line, or
/// on this line before the branch opened.
pub(super) fn what_another_line_began(
    world: &World,
    known: &Known,
    happened: &Happened,
) -> TestCaseResult {
    let mut tried = world.clone();
    for begun in &known.begun {
        let proof = tried.factor(begun.who, begun.option.method());
        prop_assert!(!issued(&tried.end_login(begun.login, proof, 1)));
        happened.note("thing of another line refused");
    }
    for (who, procedure) in &known.set_ups {
        let mailed = CodeProof::Mailed { matched: true };
        let set = confirm(&mut tried, *procedure, mailed, Some("first"));
        prop_assert!(!done(&set), "{}", who);
        happened.note("thing of another line refused");
    }
    for who in PEOPLE {
        let kept = world.state.activation(&id(who), world.now);
        prop_assert!(kept.is_none(), "{} keeps its activation code", who);
    }
    Ok(())
}

/// Checks that Saturday's tokens, from both lines, are invalid on Monday.
pub(super) fn a_token_of_saturday(
    world: &World,
    tokens: &[TokenId],
    happened: &Happened,
) -> TestCaseResult {
    let mut tried = world.clone();
    for token in tokens {
        prop_assert!(world.state.tokens().get(token, world.now).is_none());
        refuses(&mut tried, *token)?;
        happened.note("token of Saturday refused");
    }
    Ok(())
}
