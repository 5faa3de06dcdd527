//! Several authenticators, passkeys and recovery codes: the fixtures, which submit the same commands
//! as the server.

mod allow_list;
mod barrier;
mod forgotten;
pub(crate) mod from_backup;
mod help_desk;
mod imported;
mod leaving;
mod passkeys;
mod phishing;
mod recovery;
mod revocation;
mod self_service;
mod settings;
mod several;
mod theft;

use crate::sso::{open_branch, reloaded, restore};
use crate::world::*;
use domain::access::policy::Policy;
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::authenticator::passkey::{
    Assertion, Passkey, PasskeySettings, SecondHalf, UsedChallenge,
};
use domain::auth::authenticator::recovery::{CODES, Recovery, usable_codes};
use domain::auth::authenticator::{Additions, AuthenticatorId, FactorProof};
use domain::auth::change::{self, Act, Operation, StepUpProof};
use domain::auth::factor::{ChannelKind, CodeProof, Factor, Method, NewChannel, Otp, Verdict};
use domain::auth::initiation::{self, SecondProof, SetUpTarget};
use domain::auth::login::{self, PasskeyLogin, Proof};
use domain::auth::portal::LandingOption::{self, OtpOnline, OtpSecurity};
use domain::auth::token::TokenId;
use domain::auth::totp;
use domain::directory::account::{self, Class};
use domain::directory::change_request::Act as Change;
use domain::directory::notice::{self, Kind as Notice};
use domain::primitives::encoding;
use domain::{Actor, Answer, Command, Digest, Outcome, ProcedureId, Rejection, Row};

const RP_ID: &str = "example.com";
const PASSWORD: &str = "first";
const WRONG: ApplyResult = ApplyResult::FailedAttempt(Answer::CredentialsRejected);
const APP: ChannelKind = ChannelKind::Authenticator;
const MAILBOX: ChannelKind = ChannelKind::Email;
const PASSKEY: ChannelKind = ChannelKind::Passkey;

fn passkey_settings() -> PasskeySettings {
    PasskeySettings {
        rp_id: RP_ID.to_owned(),
        origins: vec!["https://login.example.com".to_owned()],
        ..PasskeySettings::default()
    }
}

fn change_policy(world: &mut World, change: impl FnOnce(&mut Policy)) {
    let mut policy = world.state.policy().clone();
    change(&mut policy);
    world.set_policy(policy);
}

fn set_passkeys(world: &mut World, settings: PasskeySettings) {
    change_policy(world, |policy| policy.passkeys = Some(Box::new(settings)));
}

/// Session 1 with passkeys enabled. `AU1`, `AU2` and `AD1` have an app and a card.
fn ready() -> World {
    let mut world = World::in_session_1();
    set_passkeys(&mut world, passkey_settings());
    for who in ["AU1", "AU2", "AD1"] {
        world.initiate(who, PASSWORD, false);
    }
    tick(&mut world);
    take_notices(&mut world);
    world
}

/// Advances a minute, so that the apps show an unused code.
fn tick(world: &mut World) {
    world.at(world.now.plus(MINUTE));
}

/// Every stored row except the header, whose audit chain grows with each entry.
fn stored(world: &World) -> Vec<Vec<u8>> {
    let rows = world.state.rows();
    let rows = rows.filter(|row| !matches!(row, Row::Header(_)));
    rows.map(|row| encoding::encode(&row)).collect()
}

#[track_caller]
fn assert_refused_for(world: &mut World, actor: &Actor, command: Command, why: Rejection) {
    let before = stored(world);
    let result = world.submit(actor, command).result;
    assert_eq!(result, ApplyResult::Rejected(why));
    assert!(stored(world) == before, "the refusal changed the state");
}

/// Asserts that the front end's command is rejected, and that it changes nothing.
#[track_caller]
fn assert_refused(world: &mut World, command: Command, why: Rejection) {
    assert_refused_for(world, &front(), command, why);
}

/// Asserts that the attempt fails, and changes neither credentials nor tokens.
#[track_caller]
fn assert_fails(world: &mut World, command: Command, expected: ApplyResult) {
    let credentials = |world: &World| -> Vec<_> {
        let all = world.state.accounts();
        let tokens = world.state.rows();
        let tokens = tokens.filter(|row| matches!(row, Row::Token(_))).count();
        all.map(|account| (account.otp.clone(), tokens)).collect()
    };
    let before = credentials(world);
    assert_eq!(world.submit(&front(), command).result, expected);
    assert_eq!(credentials(world), before);
}

/// The result of right credentials that are refused for this reason.
fn refused(why: Rejection) -> ApplyResult {
    ApplyResult::FailedAttempt(Answer::Refused(Box::new(why)))
}

fn is_done(result: &ApplyResult) -> bool {
    matches!(result, ApplyResult::Done(_))
}

fn otp(world: &World, who: &str) -> Otp {
    *world.state.account(&id(who)).unwrap().otp.clone().unwrap()
}

fn ids(world: &World, who: &str) -> Vec<AuthenticatorId> {
    let otp = otp(world, who);
    otp.authenticators().map(|(label, _)| label.id).collect()
}

fn kinds(world: &World, who: &str) -> Vec<ChannelKind> {
    let otp = otp(world, who);
    otp.authenticators().map(|(_, one)| one.kind()).collect()
}

fn passkey(world: &World, who: &str, key: AuthenticatorId) -> Passkey {
    let otp = otp(world, who);
    otp.authenticator(key).unwrap().1.passkey().unwrap().clone()
}

/// Marks the queued notices as sent, and returns them with their accounts.
fn take_notices(world: &mut World) -> Vec<(String, Notice)> {
    let queued: Vec<_> = world.state.outbox().iter().cloned().collect();
    if !queued.is_empty() {
        let (sent, given_up) = (queued.iter().map(|one| one.id).collect(), Vec::new());
        let command = Command::Notice(notice::Command::Sent { sent, given_up });
        world.done(&node(), command);
    }
    let summary = |one: notice::Notice| (one.account.to_string(), one.kind);
    queued.into_iter().map(summary).collect()
}

#[track_caller]
fn assert_notified(world: &mut World, who: &str, kind: Notice) {
    assert_eq!(take_notices(world), [(who.to_owned(), kind)]);
}

fn right(world: &World, who: &str) -> Verdict {
    world.verdict(who, Method::Otp, PASSWORD)
}

fn new_app(world: &mut World) -> NewChannel {
    let seed = encrypted(&format!("seed {}", ProcedureId(world.next_id())));
    NewChannel::Authenticator { seed }
}

fn new_mailbox() -> NewChannel {
    let code = encrypted("proof");
    NewChannel::Email { code }
}

/// A passkey that verifies the user. All have the same model.
fn new_passkey(world: &mut World) -> Passkey {
    Passkey {
        credential_id: world.next_id().to_vec(),
        public_key: b"a public key".to_vec(),
        rp_id: RP_ID.to_owned(),
        user_handle: world.next_id().to_vec(),
        counter: 0,
        verifies_user: true,
        is_syncable: false,
        model: [1; 16],
        is_attested: false,
        attested_by: Vec::new(),
    }
}

fn created(passkey: &Passkey) -> FactorProof {
    FactorProof::NewPasskey(Box::new(passkey.clone()))
}

/// The right proof of a new authenticator.
fn proof_of(world: &mut World, kind: ChannelKind) -> FactorProof {
    match kind {
        APP => FactorProof::Code(CodeProof::Step(Some(totp::step(world.now)))),
        MAILBOX => FactorProof::Code(CodeProof::Mailed { matched: true }),
        PASSKEY => created(&new_passkey(world)),
    }
}

fn new_channel(world: &mut World, kind: ChannelKind) -> NewChannel {
    match kind {
        APP => new_app(world),
        MAILBOX => new_mailbox(),
        PASSKEY => NewChannel::Passkey,
    }
}

/// The current code of this app.
fn app_code(world: &World, app: AuthenticatorId) -> CodeProof {
    let step = totp::step(world.now);
    CodeProof::AppStep { app, step }
}

/// A signature with user verification, whose counter is above all earlier ones.
fn signed(world: &World, authenticator: AuthenticatorId) -> Assertion {
    Assertion {
        authenticator,
        counter: u32::try_from(world.state.header().audit.sequence).unwrap(),
        user_verified: true,
    }
}

fn option_for(world: &World, who: &str) -> LandingOption {
    match world.state.account(&id(who)).unwrap().class {
        Class::User | Class::Machine => OtpOnline,
        Class::DelegatedAdmin => OtpSecurity,
    }
}

/// Logs in with the password and this second factor.
fn log_in(world: &mut World, who: &str, proof: Proof) -> Outcome {
    let (login, _) = world.open_login(who, option_for(world, who), PASSWORD, None);
    world.end_login(login, proof, 1)
}

fn accepts_app(world: &mut World, who: &str, app: AuthenticatorId) -> bool {
    issued(&log_in(world, who, Proof::Code(app_code(world, app))))
}

fn accepts_passkey(world: &mut World, who: &str, key: AuthenticatorId) -> bool {
    let assertion = signed(world, key);
    issued(&log_in(world, who, Proof::Passkey(Some(assertion))))
}

/// A login without a password, with a fresh challenge.
fn passwordless(world: &mut World, who: &str, assertion: Assertion) -> PasskeyLogin {
    PasskeyLogin {
        option: option_for(world, who),
        address: None,
        challenge: UsedChallenge {
            nonce: world.next_id(),
            ends_at: world.now.plus(5 * MINUTE),
        },
        generation: world.state.header().generation,
        proof: Some((id(who), assertion)),
        token: Digest::of("token", &[&world.next_id()]),
        browser: None,
    }
}

fn with_passkey(login: &PasskeyLogin) -> Command {
    Command::Login(login::Command::Passkey(Box::new(login.clone())))
}

/// Logs in with the passkey alone, and returns the token, if any.
fn log_in_alone(world: &mut World, who: &str, key: AuthenticatorId) -> Option<TokenId> {
    let assertion = signed(world, key);
    let login = passwordless(world, who, assertion);
    issued(&world.submit(&front(), with_passkey(&login))).then_some(login.token)
}

fn factor_of(world: &World, token: TokenId) -> Factor {
    let token = world.state.tokens().get(&token, world.now);
    token.unwrap().factor()
}

/// Starts a step-up, and returns the command that verifies it.
fn step_up_command(world: &mut World, token: TokenId, act: Act, proof: StepUpProof) -> Command {
    let procedure = ProcedureId(world.next_id());
    let is_mailed = matches!(proof, StepUpProof::Code(CodeProof::Mailed { .. }));
    let begin = change::Command::BeginStepUp {
        procedure,
        token,
        act,
        code: is_mailed.then(|| encrypted("step-up")),
        nonce: [2; 16],
    };
    world.done(&front(), Command::Change(begin));
    Command::Change(change::Command::VerifyStepUp {
        procedure,
        token,
        proof,
    })
}

fn step_up(world: &mut World, token: TokenId, proof: StepUpProof) {
    let verify = step_up_command(world, token, Act::ManageAuthenticators, proof);
    world.done(&front(), verify);
}

/// Logs in and steps up with the card.
fn by_card(world: &mut World, who: &str) -> TokenId {
    let token = world.card_token(who);
    let verified = world.step_up(token, Act::ManageAuthenticators);
    assert!(is_done(&verified.result), "{verified:?}");
    token
}

/// Logs in and steps up with codes from the first app.
fn by_code(world: &mut World, who: &str) -> TokenId {
    let app = ids(world, who)[0];
    tick(world);
    assert!(accepts_app(world, who, app));
    let token = *world.tokens.last().unwrap();
    tick(world);
    step_up(world, token, StepUpProof::Code(app_code(world, app)));
    token
}

fn manage(token: TokenId, operation: Operation) -> Command {
    Command::Change(change::Command::Authenticators { token, operation })
}

fn begin_addition(
    world: &mut World,
    (token, verdict): (TokenId, Option<Verdict>),
    kind: ChannelKind,
    second_half: Option<SecondHalf>,
) -> (ProcedureId, Command) {
    let procedure = ProcedureId(world.next_id());
    let operation = Operation::BeginAddition {
        procedure,
        verdict,
        channel: new_channel(world, kind),
        second_half,
    };
    (procedure, manage(token, operation))
}

fn confirm_addition(token: TokenId, procedure: ProcedureId, proof: FactorProof) -> Command {
    let name = "spare".to_owned();
    let operation = Operation::ConfirmAddition {
        procedure,
        proof,
        name,
    };
    manage(token, operation)
}

/// Starts an addition after a step-up with the card.
fn open_addition(world: &mut World, who: &str, kind: ChannelKind) -> (TokenId, ProcedureId) {
    let proofs = (by_card(world, who), Some(right(world, who)));
    let (procedure, begin) = begin_addition(world, proofs, kind, None);
    world.done(&front(), begin);
    (proofs.0, procedure)
}

fn add_proved(
    world: &mut World,
    who: &str,
    kind: ChannelKind,
    proof: FactorProof,
) -> AuthenticatorId {
    let (token, procedure) = open_addition(world, who, kind);
    world.done(&front(), confirm_addition(token, procedure, proof));
    tick(world);
    *ids(world, who).last().unwrap()
}

/// Adds an authenticator after a step-up with the card, then advances a minute.
fn add(world: &mut World, who: &str, kind: ChannelKind) -> AuthenticatorId {
    let proof = proof_of(world, kind);
    add_proved(world, who, kind, proof)
}

fn removal(token: TokenId, id: AuthenticatorId, verdict: Option<Verdict>) -> Command {
    manage(token, Operation::Remove { id, verdict })
}

/// Removes an authenticator after a step-up with the card.
fn remove(world: &mut World, who: &str, id: AuthenticatorId) {
    let token = by_card(world, who);
    world.done(&front(), removal(token, id, Some(right(world, who))));
}

/// A revocation by the token's administrator, or by an operator.
fn revocation(who: &str, authenticator: AuthenticatorId, token: Option<TokenId>) -> Command {
    Command::Account(account::Command::RevokeAuthenticator {
        account: id(who),
        token,
        authenticator,
        reason: "stolen".to_owned(),
    })
}

fn revoke(world: &mut World, who: &str, authenticator: AuthenticatorId) {
    world.done(&operator("ann"), revocation(who, authenticator, None));
}

fn revoke_card(world: &mut World, who: &str) {
    let command = account::Command::RevokeCard {
        account: id(who),
        token: None,
        reason: "returned".to_owned(),
    };
    world.done(&operator("ann"), Command::Account(command));
}

/// The hashes of a set of recovery codes.
fn hashes(set: u8) -> Vec<Digest> {
    let hash = |number: usize| Digest::of("code", &[&[set], &number.to_le_bytes()]);
    (0..CODES).map(hash).collect()
}

fn set_codes(token: TokenId, hashes: Vec<Digest>, verdict: Option<Verdict>) -> Command {
    manage(token, Operation::SetRecoveryCodes { hashes, verdict })
}

fn create_codes(world: &mut World, who: &str, set: u8) {
    let token = by_card(world, who);
    let command = set_codes(token, hashes(set), Some(right(world, who)));
    world.done(&front(), command);
}

fn codes_left(world: &World, who: &str) -> usize {
    let codes = usable_codes(&world.state, world.state.account(&id(who)).unwrap());
    codes.map_or(0, |codes| codes.hashes.len())
}

/// A recovery with the right password and this code.
fn recovery(world: &mut World, who: &str, code: Digest, kind: ChannelKind) -> Recovery {
    Recovery {
        procedure: ProcedureId(world.next_id()),
        subject: world.subject(who),
        address: None,
        verdict: right(world, who),
        code: Some(code),
        channel: new_channel(world, kind),
        second_half: None,
    }
}

fn recover(request: &Recovery) -> Command {
    Command::Initiation(initiation::Command::Recover(Box::new(request.clone())))
}

fn confirm_set_up(
    procedure: ProcedureId,
    proof: FactorProof,
    password: Option<&str>,
    additions: Additions,
) -> Command {
    Command::Initiation(initiation::Command::ConfirmWith {
        procedure,
        proof,
        password: password.map(encrypted),
        additions,
        is_refused: false,
    })
}

/// The command that completes the recovery, and keeps these authenticators.
fn completion(world: &mut World, request: &Recovery, kept: &[AuthenticatorId]) -> Command {
    let additions = Additions {
        kept: kept.to_vec(),
        ..Additions::default()
    };
    let proof = proof_of(world, request.channel.kind());
    confirm_set_up(request.procedure, proof, None, additions)
}

/// Replaces the authenticators that are not kept with a new app, using this recovery code.
fn replace_lost(world: &mut World, who: &str, code: Digest, kept: &[AuthenticatorId]) {
    let request = recovery(world, who, code, APP);
    world.done(&front(), recover(&request));
    let complete = completion(world, &request, kept);
    world.done(&front(), complete);
}

/// The command that starts a set-up with the right mailed code.
fn begin_set_up(
    world: &mut World,
    who: &str,
    second: SecondProof,
    setting: SetUpTarget,
) -> (ProcedureId, Command) {
    let procedure = ProcedureId(world.next_id());
    let begin = initiation::Command::Begin {
        procedure,
        subject: world.subject(who),
        address: None,
        serial: world.serial(who),
        code_matched: true,
        second,
        setting,
    };
    (procedure, Command::Initiation(begin))
}

fn card_password(world: &World, who: &str) -> SecondProof {
    SecondProof::CardPassword(world.verdict(who, Method::Smartcard, "friday"))
}

/// Sets up the channel that was reset, with the mailed code and the password.
fn set_up_again(world: &mut World, who: &str) {
    world.request_activation(who);
    let second = SecondProof::CurrentPassword(right(world, who));
    let setting = SetUpTarget::Channel(new_app(world));
    let (procedure, begin) = begin_set_up(world, who, second, setting);
    world.done(&front(), begin);
    let proof = proof_of(world, APP);
    let confirm = confirm_set_up(procedure, proof, None, Additions::default());
    world.done(&front(), confirm);
}

/// Closes session 2, rolls it over with every item waived, and starts session 3.
fn roll_over_and_serve(main: &mut World, branch: &mut World) {
    close_both(main, branch);
    let evidence = branch.evidence();
    let rolled = main.roll_over(evidence.clone(), waive(&evidence));
    assert!(is_done(&rolled.result), "{rolled:?}");
    main.start("S3", SATURDAY_2300);
}
