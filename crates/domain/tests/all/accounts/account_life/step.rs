//! Executes one random step, and keeps a reference model that is independent of `State`.

use std::collections::{BTreeMap, BTreeSet};

use super::coverage::Coverage;
use super::{PASSWORDS, PEOPLE, PasswordKey, options};
use crate::world::*;
use domain::auth::change::{self, Reason};
use domain::auth::factor::{ChannelKind, CodeProof, Method, NewChannel, Verdict};
use domain::auth::initiation::{Command as Initiate, SecondProof, SetUpTarget};
use domain::auth::portal::LandingOption;
use domain::auth::token::{Token, TokenId};
use domain::directory::account::{self, Class, Imported, SetUp};
use domain::directory::change_request::Act;
use domain::directory::participant::ParticipantChange;
use domain::{Actor, CardNumber, Command, Digest, LoginId, Outcome, ParticipantId, ProcedureId};

#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) what: u8,
    pub(super) who: usize,
    pub(super) how: usize,
}

impl Step {
    pub(super) fn who(self) -> &'static str {
        PEOPLE[self.who % PEOPLE.len()]
    }
}

/// A login whose password was correct and which has not been completed.
#[derive(Debug, Clone)]
pub(super) struct PendingLogin {
    pub(super) login: LoginId,
    pub(super) who: &'static str,
    pub(super) option: LandingOption,
    pub(super) password: String,
}

/// The reference model: expected facts, derived from the steps that succeeded.
#[derive(Debug, Clone, Default)]
pub(super) struct ReferenceModel {
    /// The current password, by account and method.
    pub(super) passwords: BTreeMap<PasswordKey, String>,
    /// Disabled methods, by account.
    pub(super) off: BTreeSet<PasswordKey>,
    /// Logins that wait for their second factor.
    pub(super) begun: Vec<PendingLogin>,
    /// Set-ups that wait for a code from the OTP channel.
    pub(super) set_ups: Vec<(&'static str, ProcedureId)>,
    /// Tokens that the test has observed as ended.
    pub(super) ended: BTreeSet<TokenId>,
}

impl ReferenceModel {
    /// Builds the model for the imported accounts.
    pub(super) fn from_world(world: &World) -> Self {
        let mut model = Self::default();
        for account in world.state.accounts().filter(|one| one.card.is_some()) {
            let key = (account.id.as_str().to_owned(), Method::Smartcard);
            model.passwords.insert(key, PASSWORDS[0].to_owned());
        }
        model
    }

    fn forget(&mut self, gone: impl Fn(&str) -> bool) {
        self.passwords.retain(|(who, _), _| !gone(who));
        self.off.retain(|(who, _)| !gone(who));
    }
}

/// Tokens of firm A's two administrators, one of firm B's, and an ordinary user.
pub(super) struct Admins {
    pub(super) own: [TokenId; 2],
    pub(super) other: TokenId,
    pub(super) user: TokenId,
}

impl Admins {
    /// Logs all four in. A failed login gives a zero token.
    pub(super) fn log_in(world: &mut World) -> Self {
        let nobody = Self {
            own: [Digest::ZERO; 2],
            other: Digest::ZERO,
            user: Digest::ZERO,
        };
        nobody.refresh(world)
    }

    /// Replaces ended tokens by logging in again.
    pub(super) fn refresh(self, world: &mut World) -> Self {
        let mut token = |who: &str, held: TokenId| {
            if world.state.tokens().get(&held, world.now).is_some() {
                return held;
            }
            let issued = issued(&world.login(who, options(world, who)[0], "friday"));
            let latest = world.tokens.last().copied();
            latest.filter(|_| issued).unwrap_or(Digest::ZERO)
        };
        let [first, second] = self.own;
        Self {
            own: [token("AD1", first), token("AD2", second)],
            other: token("BD1", self.other),
            user: token("BU1", self.user),
        }
    }

    /// Returns the maker and the checker for changes to `who`.
    pub(super) fn maker_and_checker(&self, who: &str) -> [(Actor, Option<TokenId>); 2] {
        if is_admin(who) {
            ["ann", "ben"].map(|name| (operator(name), None))
        } else {
            self.own.map(|token| (front(), Some(token)))
        }
    }

    /// Returns tokens without authority over `who`, including a fellow administrator's.
    pub(super) fn strangers(&self, who: &str) -> [TokenId; 2] {
        match is_admin(who) {
            true => [self.own[0], self.other],
            false => [self.user, self.other],
        }
    }
}

pub(super) fn is_admin(who: &str) -> bool {
    who.contains('D')
}

pub(super) fn done(outcome: &Outcome) -> bool {
    matches!(outcome.result, domain::apply::outcome::Result::Done(_))
}

/// Whether the outcome is the second of two required approvals.
fn done_by_two(outcome: &Outcome) -> bool {
    matches!(
        outcome.result,
        domain::apply::outcome::Result::Done(domain::Answer::Approved { have: 2, need: 2 })
    )
}

/// Finds an account whose password or channel was reset and is not set up again yet.
fn account_awaiting_set_up(world: &World) -> Option<&'static str> {
    PEOPLE.into_iter().find(|who| {
        let account = world.state.account(&id(who));
        let otp = account.and_then(|account| account.otp.as_ref());
        otp.is_some_and(|otp| otp.reset.is_some())
    })
}

/// Returns the newest valid token of any of `PEOPLE`; only from an OTP login if `by_otp`.
fn held(world: &World, by_otp: bool) -> Option<Token> {
    let tokens = world.tokens.iter().rev();
    let mut tokens = tokens.filter_map(|id| world.state.tokens().get(id, world.now));
    let theirs = |token: &&Token| PEOPLE.contains(&token.account.as_str());
    let found = tokens.find(|token| theirs(token) && (!by_otp || token.method() == Method::Otp));
    found.cloned()
}

pub(super) fn run_step(
    world: &mut World,
    model: &mut ReferenceModel,
    admins: &Admins,
    (step, passwords): (Step, &[&'static str]),
    coverage: &Coverage,
) {
    let who = step.who();
    let password = passwords[step.how % passwords.len()];
    let otp = (who.to_owned(), Method::Otp);
    let card = (who.to_owned(), Method::Smartcard);
    let [(by, token), _] = admins.maker_and_checker(who);
    match step.what {
        0..=2 => {
            let waits = account_awaiting_set_up(world).filter(|_| step.what == 0);
            let who = waits.unwrap_or(who);
            let otp = (who.to_owned(), Method::Otp);
            world.at(world.now.plus(MINUTE));
            let by_mail = step.how.is_multiple_of(2);
            if complete_set_up(world, who, password, by_mail, coverage) {
                let first = world.verdict(who, Method::Otp, password) != Verdict::Wrong;
                if first {
                    model.passwords.insert(otp, password.to_owned());
                }
            }
        }
        3..=5 => {
            let [by_card, by_otp] = options(world, who);
            let initiated = model.passwords.contains_key(&otp);
            let option = match step.how % 3 {
                0 => by_card,
                _ if initiated => by_otp,
                _ => by_card,
            };
            let counts = model.passwords.get(&(who.to_owned(), option.method()));
            let mut typed = counts.cloned().unwrap_or_else(|| password.to_owned());
            if step.how.is_multiple_of(5) {
                typed = "mistyped".to_owned();
            }
            coverage.note_if(
                issued(&world.login_later(who, option, &typed, None)),
                "logged in",
            );
        }
        6 | 7 => {
            let Some(held) = held(world, step.what == 7) else {
                return;
            };
            let latest = held.id;
            let key = (held.account.as_str().to_owned(), held.method());
            let Some(current) = model.passwords.get(&key).cloned() else {
                return;
            };
            if step.what == 7 && held.method() == Method::Otp {
                world.at(world.now.plus(MINUTE));
                let replaced = world.replace_channel(latest, &current, Reason::Routine);
                coverage.note_if(done(&replaced), "channel replaced");
            } else if done(&world.change_password(latest, &current, password, Reason::Routine)) {
                model.passwords.insert(key, password.to_owned());
                coverage.note("password changed");
            }
        }
        8 => {
            if done(&world.revoke_otp(who)) {
                model.passwords.remove(&otp);
                coverage.note("OTP revoked");
            }
        }
        9 => {
            let suspended = done(&world.suspend(&by, token, who));
            coverage.note_if(suspended, "suspended");
            coverage.note_if(suspended && is_admin(who), "DA suspended");
        }
        10..=17 => run_approved_change(world, model, admins, (step, password), coverage),
        18 => {
            let command = Command::Account(account::Command::RevokeCard {
                account: id(who),
                token,
                reason: "lost".into(),
            });
            if done(&world.submit(&by, command)) {
                model.passwords.remove(&card);
                coverage.note("card revoked");
            }
        }
        19 => {
            let method = [Method::Smartcard, Method::Otp][step.how % 2];
            let command = Command::Account(account::Command::DisableMethod {
                account: id(who),
                token,
                method,
                from: None,
                reason: "cards returned".into(),
            });
            if done(&world.submit(&by, command)) {
                model.off.insert((who.to_owned(), method));
                coverage.note("method disabled");
            }
        }
        20 => {
            if let Some(token) = token {
                world.step_up(token, change::Act::IssueActivation(id(who)));
            }
            coverage.note_if(done(&world.issue(&by, token, who)), "half issued");
        }
        21 => {
            let account = newcomer(who, step.how.is_multiple_of(2));
            if done(&world.import(&[], std::slice::from_ref(&account))) {
                coverage.note("imported");
                record_new_account(model, &account);
            }
        }
        22 => {
            let option = options(world, who)[step.how % 2];
            let key = (who.to_owned(), option.method());
            let Some(password) = model.passwords.get(&key).cloned() else {
                return;
            };
            let (login, outcome) = world.open_login(who, option, &password, None);
            if done(&outcome) {
                coverage.note("login begun");
                model.begun.push(PendingLogin {
                    login,
                    who,
                    option,
                    password,
                });
            }
        }
        23 => {
            let code = NewChannel::Email {
                code: encrypted("proof"),
            };
            if let Some(procedure) = begin_set_up(world, who, SetUpTarget::Channel(code)) {
                coverage.note("set-up begun");
                model.set_ups.push((who, procedure));
            }
        }
        // Keep this rare: an inactive firm blocks most other steps.
        24 if step.how.is_multiple_of(3) => change_firm(world, model, step, coverage),
        _ => world.at(world.now.plus(MINUTE)),
    }
}

/// Executes a change that needs a maker and a checker.
fn run_approved_change(
    world: &mut World,
    model: &mut ReferenceModel,
    admins: &Admins,
    (step, password): (Step, &str),
    coverage: &Coverage,
) {
    let who = step.who();
    let key = |method| (who.to_owned(), method);
    let exists = world.state.account(&id(who)).is_some();
    let act = match (step.what, step.how % 12) {
        (10..=12, variant) if !exists => {
            Act::Create(Box::new(newcomer(who, variant.is_multiple_of(2))))
        }
        (10..=12, _) => Act::Resume,
        (13, _) => {
            let number = format!("CARD-{who}-{}", world.log.len());
            Act::RegisterCard {
                number: CardNumber::parse(&number).unwrap(),
                password: encrypted(password),
            }
        }
        (14, variant) => {
            let off = model.off.iter().find(|(whose, _)| whose == who);
            let any = [Method::Smartcard, Method::Otp][variant % 2];
            Act::AllowMethod(off.map_or(any, |(_, method)| *method))
        }
        (_, 0 | 1) => {
            let account = world.state.account(&id(who));
            let failed = account.and_then(|account| account.attempts.keys().last());
            Act::Unlock(failed.copied().unwrap_or(Method::Otp))
        }
        (_, 2) => Act::SetEmail(format!("{who}{}@example.com", world.log.len())),
        (_, 3 | 4) => Act::ResetPassword,
        (_, 5 | 6) => Act::ResetChannel,
        (_, 7 | 8) => Act::ResetBoth,
        (_, 9) => Act::Delete,
        (_, variant) => Act::Create(Box::new(newcomer(who, variant.is_multiple_of(2)))),
    };
    // Only operators may register cards.
    let brings_card = match &act {
        Act::RegisterCard { .. } => true,
        Act::Create(one) => one.card.is_some(),
        _ => false,
    };
    let [(maker, mine), (checker, other)] = match brings_card {
        true => ["ann", "ben"].map(|name| (operator(name), None)),
        false => admins.maker_and_checker(who),
    };
    let (request, _) = world.make(&maker, mine, who, act.clone());
    if !done(&world.approve_change(&checker, other, request)) {
        return;
    }
    match act {
        Act::Resume => coverage.note("resumed"),
        Act::SetLeavingDate(_) | Act::AddKey(_) | Act::ConfirmAccess(_) => {
            unreachable!("no step sets one")
        }
        Act::Unlock(_) => coverage.note("unlocked"),
        Act::SetEmail(_) => coverage.note("address set"),
        Act::GrantRole(_) => coverage.note("role granted"),
        Act::ResetChannel => coverage.note("channel reset"),
        Act::ResetPassword => {
            model.passwords.remove(&key(Method::Otp));
            coverage.note("password reset");
        }
        Act::ResetBoth => {
            model.passwords.remove(&key(Method::Otp));
            coverage.note("both reset");
        }
        Act::RegisterCard { .. } => {
            let key = key(Method::Smartcard);
            model.passwords.insert(key, password.to_owned());
            coverage.note("card registered");
        }
        Act::AllowMethod(method) => {
            model.off.remove(&key(method));
            coverage.note("method allowed");
        }
        Act::Delete => {
            model.forget(|gone| gone == who);
            coverage.note("deleted");
        }
        Act::Create(account) => {
            coverage.note("created");
            record_new_account(model, &account);
        }
    }
    // If the password and the channel were reset one after the other, both must be set up again.
    let account = world.state.account(&id(who));
    if account.is_some_and(|account| account.password(Method::Otp).is_none()) {
        model.passwords.remove(&key(Method::Otp));
    }
}

/// A new account with this id.
pub(super) fn newcomer(who: &str, has_card: bool) -> Imported {
    let card = format!("FIRST-{who}");
    Imported {
        id: id(who),
        participant: ParticipantId::parse(&who[..1]).unwrap(),
        class: match is_admin(who) {
            true => Class::DelegatedAdmin,
            false => Class::User,
        },
        title: who.to_owned(),
        email: Some(format!("{who}@example.com")),
        card: has_card.then(|| (CardNumber::parse(&card).unwrap(), encrypted(PASSWORDS[0]))),
        roles: Default::default(),
        leaves_on: None,
        transfer: None,
        key: None,
    }
}

fn record_new_account(model: &mut ReferenceModel, account: &Imported) {
    if account.card.is_some() {
        let key = (account.id.as_str().to_owned(), Method::Smartcard);
        model.passwords.insert(key, PASSWORDS[0].to_owned());
    }
}

fn change_firm(world: &mut World, model: &mut ReferenceModel, step: Step, coverage: &Coverage) {
    match step.how {
        0 | 3 => {
            world.approve_firm_change("ann", "A", ParticipantChange::Delete);
            if done_by_two(&world.approve_firm_change("ben", "A", ParticipantChange::Delete)) {
                coverage.note("firm deleted");
                model.forget(|who| who.starts_with('A'));
            }
        }
        6..=12 => coverage.note_if(done(&world.suspend_firm("ann", "A")), "firm suspended"),
        _ => {
            world.approve_firm_change("ann", "A", ParticipantChange::Resume);
            world.approve_firm_change("ben", "A", ParticipantChange::Resume);
        }
    }
}

/// Returns a correct second proof to go with the mailed code.
fn second(world: &mut World, who: &str) -> SecondProof {
    let account = world.state.account(&id(who)).cloned();
    let version = |method| {
        let password = account.as_ref().and_then(|one| one.password(method));
        let version = password.map_or(0, |password| password.version);
        Verdict::Right { version }
    };
    match account.as_ref() {
        Some(account) if account.set_up() == Some(SetUp::Channel) => {
            SecondProof::CurrentPassword(version(Method::Otp))
        }
        Some(account) if account.card.is_some() => {
            SecondProof::CardPassword(version(Method::Smartcard))
        }
        Some(_) | None => {
            world.issue_half(who);
            SecondProof::IssuedHalf { matched: true }
        }
    }
}

/// Begins a set-up with correct proofs. The channel's code is still to be confirmed.
pub(super) fn begin_set_up(
    world: &mut World,
    who: &str,
    setting: SetUpTarget,
) -> Option<ProcedureId> {
    let subject = world.subject(who);
    world.request_activation(who);
    let procedure = ProcedureId(world.next_id());
    let begun = Initiate::Begin {
        procedure,
        second: second(world, who),
        serial: world.serial(who),
        subject,
        address: None,
        code_matched: true,
        setting,
    };
    done(&world.submit(&front(), Command::Initiation(begun))).then_some(procedure)
}

/// Completes a set-up.
pub(super) fn confirm(
    world: &mut World,
    procedure: ProcedureId,
    proof: CodeProof,
    password: Option<&str>,
) -> Outcome {
    let confirm = Initiate::Confirm {
        procedure,
        proof,
        password: password.map(encrypted),
    };
    world.submit(&front(), Command::Initiation(confirm))
}

/// Sets up the password, the channel or both, as needed. Returns whether a password was set.
fn complete_set_up(
    world: &mut World,
    who: &str,
    password: &str,
    by_mail: bool,
    coverage: &Coverage,
) -> bool {
    let account = world.state.account(&id(who)).cloned();
    let lacks = account.as_ref().and_then(account::Account::set_up);
    let channel = account.as_ref().and_then(|one| one.otp.as_ref());
    let channel = channel.map(|otp| otp.channel.kind());
    let new = match by_mail {
        true => NewChannel::Email {
            code: encrypted("proof"),
        },
        false => NewChannel::Authenticator {
            seed: encrypted(&format!("seed {}", world.log.len())),
        },
    };
    let step = CodeProof::Step(Some(domain::auth::totp::step(world.now)));
    let mailed = CodeProof::Mailed { matched: true };
    let shown = if by_mail { mailed } else { step };
    let (setting, proof, password) = match lacks {
        Some(SetUp::Password) => {
            let code = (channel == Some(ChannelKind::Email)).then(|| encrypted("proof"));
            let setting = SetUpTarget::Password { code };
            (setting, world.code(who), Some(password))
        }
        Some(SetUp::Channel) => (SetUpTarget::Channel(new), shown, None),
        Some(SetUp::Both) | None => (SetUpTarget::Channel(new), shown, Some(password)),
    };
    let Some(procedure) = begin_set_up(world, who, setting) else {
        return false;
    };
    let set = done(&confirm(world, procedure, proof, password));
    if set {
        match lacks {
            Some(SetUp::Both) | None if by_mail => coverage.note("initiated by mail"),
            Some(SetUp::Both) | None => coverage.note("initiated"),
            Some(SetUp::Password | SetUp::Channel) => coverage.note("set up after a reset"),
        }
    }
    set && password.is_some()
}
