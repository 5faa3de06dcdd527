//! The thief: the credentials that it has seen, and every way to use them.

use domain::access::script::{self, ScriptOperation};
use domain::auth::authenticator::passkey::{Assertion, UsedChallenge};
use domain::auth::authenticator::recovery::{self, Recovery};
use domain::auth::authenticator::{Additions, AuthenticatorId, FactorProof};
use domain::auth::change::{self, Act, StepUpProof};
use domain::auth::factor::{CodeProof, NewChannel, Verdict};
use domain::auth::initiation::{self, SecondProof, SetUpTarget};
use domain::auth::login::{self, PasskeyLogin, Proof};
use domain::auth::portal::LandingOption::{OtpOnline, SmartcardOnlineAndReports};
use domain::auth::{factor, token, totp};
use domain::directory::account::SetUp;
use domain::sso::application::Application;
use domain::{Ciphertext, ProcedureId};

use super::*;
use crate::operators::approval::{script_actor, script_holder};

/// The serial number of a certificate that is never revoked.
const GOOD_SERIAL: u8 = 200;

#[derive(Debug, Clone, Default)]
pub(super) struct Loot {
    pub(super) seen: Vec<Access>,
    /// Each token, with the access that its login used.
    pub(super) tokens: Vec<(TokenId, Vec<Access>)>,
    /// The certificates from 1 to this number are revoked.
    pub(super) revoked: u8,
    /// Each authenticator that took the place of others, with all of those.
    pub(super) chains: Vec<(AuthenticatorId, Vec<Access>)>,
    /// Whether the first password's hash was ever gone before that password was reported.
    pub(super) has_outlived_hash: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Factor {
    Card(String, u8),
    Authenticator(ChannelKind, AuthenticatorId),
}

/// A `String` is a password.
#[derive(Debug, Clone)]
pub(super) enum Attempt {
    Login(String, Factor),
    Passwordless(AuthenticatorId),
    /// Within any login that works.
    StepUp(Factor),
    Recovery(String, Digest),
    /// The proof beside the mailed code, and the authenticator that a new password needs.
    SetUp(SetUpProof, Option<Factor>),
    Token(TokenId),
    Right(Access),
}

#[derive(Debug, Clone)]
pub(super) enum SetUpProof {
    Password(Method, String),
    Card(String, u8),
}

pub(super) fn wiki(state: &State) -> &Application {
    state.sso().application(&"wiki".parse().unwrap()).unwrap()
}

/// The credentials that the line stores, whether they work or not.
pub(super) fn stored(world: &World) -> Vec<Access> {
    let (account, mut all) = (victim(world), Vec::new());
    let text = |verifier: &Ciphertext| String::from_utf8(verifier.bytes.clone()).unwrap();
    if let Some(card) = &account.card {
        all.push(Access::Card(card.number.to_string()));
        all.push(Access::Password(
            Method::Smartcard,
            text(&card.password.verifier),
        ));
    }
    if let Some(otp) = &account.otp {
        all.push(Access::Password(Method::Otp, text(&otp.password.verifier)));
        all.extend(
            otp.authenticators()
                .map(|(label, one)| Access::Authenticator(one.kind(), label.id)),
        );
        let codes = otp.inventory.recovery.iter();
        all.extend(codes.map(|codes| Access::Code(*codes.hashes.first().unwrap())));
    }
    all.extend(address(world));
    all.extend(wiki(&world.state).secret.map(Access::Secret));
    let callers = world.state.registrations();
    let script = callers.filter(|one| one.holder == script_holder() && one.retired.is_none());
    all.extend(script.map(|one| Access::CallerKey(one.key.0[0])));
    all
}

fn address(world: &World) -> Option<Access> {
    Some(Access::Address(
        victim(world).email.as_ref()?.address.clone(),
    ))
}

pub(super) fn fresh_secret(world: &mut World) -> Ciphertext {
    encrypted(&ProcedureId(world.next_id()).to_string())
}

pub(super) fn new_app(world: &mut World) -> (NewChannel, CodeProof) {
    let seed = fresh_secret(world);
    (
        NewChannel::Authenticator { seed },
        CodeProof::Step(Some(totp::step(world.now))),
    )
}

fn assertion(authenticator: AuthenticatorId) -> Assertion {
    Assertion {
        authenticator,
        counter: 0,
        user_verified: true,
    }
}

impl Loot {
    pub(super) fn copy_from(&mut self, world: &World) {
        for access in stored(world) {
            if !self.seen.contains(&access) {
                self.seen.push(access);
            }
        }
    }

    /// The server compares passwords before `apply`, so only the one that matches gets further.
    pub(super) fn password(&self, world: &World, method: Method) -> Option<(String, Verdict)> {
        self.seen.iter().find_map(|one| match one {
            Access::Password(_, text) => {
                let verdict = world.verdict(VICTIM, method, text);
                (verdict != Verdict::Wrong).then(|| (text.clone(), verdict))
            }
            _ => None,
        })
    }

    /// Likewise, the server verifies a code or a signature with the stored seed or key.
    fn factors(&self, world: &World) -> Vec<Factor> {
        let (stored, mut all) = (stored(world), Vec::new());
        for access in &self.seen {
            match access {
                Access::Card(number) => {
                    let serials = [GOOD_SERIAL].into_iter().chain(1..=self.revoked);
                    all.extend(serials.map(|serial| Factor::Card(number.clone(), serial)));
                }
                Access::Authenticator(kind, id) if stored.contains(access) => {
                    all.push(Factor::Authenticator(*kind, *id));
                }
                _ => {}
            }
        }
        all
    }

    pub(super) fn attempts(&self, world: &World) -> Vec<Attempt> {
        let (factors, mut all) = (self.factors(world), Vec::new());
        let password = |method| self.password(world, method).map(|(text, _)| text);
        for factor in &factors {
            all.extend(password(factor.method()).map(|text| Attempt::Login(text, factor.clone())));
            all.push(Attempt::StepUp(factor.clone()));
            if let Factor::Authenticator(ChannelKind::Passkey, id) = factor {
                all.push(Attempt::Passwordless(*id));
            }
        }
        for access in &self.seen {
            match access {
                Access::Code(code) => {
                    all.extend(password(Method::Otp).map(|text| Attempt::Recovery(text, *code)))
                }
                Access::Secret(_) | Access::CallerKey(_) => {
                    all.push(Attempt::Right(access.clone()))
                }
                _ => {}
            }
        }
        all.extend(self.set_ups(world, &factors));
        all.extend(self.tokens.iter().map(|(token, _)| Attempt::Token(*token)));
        all.extend(ROLES.map(Access::Role).map(Attempt::Right));
        all.extend([Access::Grant, Access::RecoveryCodes, Access::WithoutRole].map(Attempt::Right));
        all.push(Attempt::Right(Access::Administers));
        all
    }

    fn set_ups(&self, world: &World, factors: &[Factor]) -> Vec<Attempt> {
        let password = |method| {
            Some(SetUpProof::Password(
                method,
                self.password(world, method)?.0,
            ))
        };
        let cards = factors.iter().filter_map(|one| match one {
            Factor::Card(number, serial) => Some(SetUpProof::Card(number.clone(), *serial)),
            Factor::Authenticator(..) => None,
        });
        let by_card = cards.chain(password(Method::Smartcard));
        let own = factors.iter().filter(|one| one.method() == Method::Otp);
        let alone = |proof| Attempt::SetUp(proof, None);
        match victim(world).set_up() {
            None => Vec::new(),
            Some(SetUp::Both) => by_card.map(alone).collect(),
            Some(SetUp::Channel) => Vec::from_iter(password(Method::Otp).map(alone)),
            Some(SetUp::Password) => by_card
                .flat_map(|proof| {
                    own.clone()
                        .map(move |one| Attempt::SetUp(proof.clone(), Some(one.clone())))
                })
                .collect(),
        }
    }

    /// Logs in with the first factor of this method that works.
    pub(super) fn log_in(
        &self,
        world: &mut World,
        method: Method,
    ) -> Option<(TokenId, Vec<Access>)> {
        let (password, _) = self.password(world, method)?;
        let factors = self.factors(world).into_iter();
        factors
            .filter(|one| one.method() == method)
            .find_map(|factor| {
                let token = or_undo(world, |world| factor.log_in(world, &password))?;
                let mut uses = Attempt::Login(password.clone(), factor).uses(world);
                // A new address or revocation list ends no login.
                uses.retain(|one| !matches!(one, Access::Address(_) | Access::Serial(_)));
                Some((token, uses))
            })
    }

    fn any_login(&self, world: &mut World) -> Option<TokenId> {
        let mut methods = [Method::Smartcard, Method::Otp].into_iter();
        methods.find_map(|method| Some(self.log_in(world, method)?.0))
    }

    /// Logs in and steps up with any factors that work.
    pub(super) fn step_up(&self, world: &mut World, act: &Act) -> Option<(TokenId, ProcedureId)> {
        let token = self.any_login(world)?;
        let mut factors = self.factors(world).into_iter();
        let step_up =
            factors.find_map(|one| or_undo(world, |world| one.step_up(world, token, act.clone())));
        Some((token, step_up?))
    }

    pub(super) fn take_tokens(&mut self, world: &mut World) {
        for method in [Method::Smartcard, Method::Otp] {
            self.tokens.extend(self.log_in(world, method));
        }
    }
}

impl Factor {
    fn method(&self) -> Method {
        match self {
            Self::Card(..) => Method::Smartcard,
            Self::Authenticator(..) => Method::Otp,
        }
    }

    fn is_mailbox(&self) -> bool {
        matches!(self, Self::Authenticator(ChannelKind::Email, _))
    }

    fn uses(&self, world: &World) -> Vec<Access> {
        let mut uses = match self {
            Self::Card(number, serial) => {
                vec![Access::Card(number.clone()), Access::Serial(*serial)]
            }
            Self::Authenticator(kind, id) => vec![Access::Authenticator(*kind, *id)],
        };
        uses.extend(address(world).filter(|_| self.is_mailbox()));
        uses
    }

    fn proof(&self, world: &World) -> Proof {
        let step = totp::step(world.now);
        match *self {
            Self::Card(ref number, serial) => Proof::Card(Some(card_proof(number, &[(1, serial)]))),
            Self::Authenticator(ChannelKind::Authenticator, app) => {
                Proof::Code(CodeProof::AppStep { app, step })
            }
            Self::Authenticator(ChannelKind::Email, _) => {
                Proof::Code(CodeProof::Mailed { matched: true })
            }
            Self::Authenticator(ChannelKind::Passkey, id) => Proof::Passkey(Some(assertion(id))),
        }
    }

    fn log_in(&self, world: &mut World, password: &str) -> Option<TokenId> {
        let option = match self.method() {
            Method::Smartcard => SmartcardOnlineAndReports,
            Method::Otp => OtpOnline,
        };
        let (login, _) = world.open_login(VICTIM, option, password, None);
        // A spare mailbox gets a code only on request.
        if self.is_mailbox() && world.state.login(&login, world.now)?.code.is_none() {
            let code = Some(encrypted("code"));
            world.submit(
                &front(),
                Command::Login(login::Command::Resend { login, code }),
            );
        }
        let codes = world.state.login(&login, world.now)?.codes;
        done(&world.end_login(login, self.proof(world), codes))?;
        world.tokens.pop()
    }

    fn step_up(&self, world: &mut World, token: TokenId, act: Act) -> Option<ProcedureId> {
        let procedure = ProcedureId(world.next_id());
        let code = self.is_mailbox().then(|| encrypted("code"));
        let begin = change::Command::BeginStepUp {
            procedure,
            token,
            act,
            code,
            nonce: [2; 16],
        };
        send(world, &front(), Command::Change(begin))?;
        let proof = match self.proof(world) {
            Proof::Card(card) => StepUpProof::Card(card),
            Proof::Code(code) => StepUpProof::Code(code),
            Proof::Passkey(assertion) => StepUpProof::Passkey(assertion),
            other => panic!("{other:?}"),
        };
        let verify = change::Command::VerifyStepUp {
            procedure,
            token,
            proof,
        };
        send(world, &front(), Command::Change(verify)).map(|()| procedure)
    }
}

impl Attempt {
    /// The attempt must fail if any of these is removed.
    pub(super) fn uses(&self, world: &World) -> Vec<Access> {
        let (mut uses, method) = match self {
            Self::StepUp(factor) => return factor.uses(world),
            Self::Token(token) => return vec![Access::Token(*token)],
            Self::Right(access) => return vec![access.clone()],
            Self::Login(password, factor) => {
                let mut uses = factor.uses(world);
                uses.push(Access::Password(factor.method(), password.clone()));
                (uses, Some(factor.method()))
            }
            Self::Passwordless(id) => (
                vec![Access::Authenticator(ChannelKind::Passkey, *id)],
                Some(Method::Otp),
            ),
            Self::Recovery(password, code) => {
                let password = Access::Password(Method::Otp, password.clone());
                (
                    vec![Access::Code(*code), password, Access::RecoveryCodes],
                    Some(Method::Otp),
                )
            }
            Self::SetUp(proof, factor) => {
                let mut uses = match proof.clone() {
                    SetUpProof::Password(method, text) => vec![Access::Password(method, text)],
                    SetUpProof::Card(number, serial) => Factor::Card(number, serial).uses(world),
                };
                uses.extend(
                    factor
                        .iter()
                        .flat_map(|one| one.uses(world))
                        .chain(address(world)),
                );
                (uses, None)
            }
        };
        uses.extend([Access::Existence, Access::Account, Access::Firm]);
        uses.extend(method.map(Access::Method));
        uses.extend(method.map(Access::FirmMethod));
        uses
    }

    /// Whether this is a login or a role that the account has, so that only a hold could block it.
    pub(super) fn is_owners(&self, world: &World) -> bool {
        let account = victim(world);
        match self {
            // A new address gets no codes for a day.
            Self::Login(_, factor) => !factor.is_mailbox(),
            Self::Passwordless(_) => account.set_up().is_none(),
            Self::Right(Access::Role(role)) => account.roles.contains(&role.parse().unwrap()),
            _ => false,
        }
    }

    /// Returns `Some` if the thief gets in.
    pub(super) fn make(&self, world: &mut World, loot: &Loot) -> Option<()> {
        match self {
            Self::Login(password, factor) => factor.log_in(world, password).map(drop),
            Self::Passwordless(key) => {
                let login = PasskeyLogin {
                    option: OtpOnline,
                    address: None,
                    challenge: UsedChallenge {
                        nonce: world.next_id(),
                        ends_at: world.now.plus(5 * MINUTE),
                    },
                    generation: world.state.header().generation,
                    proof: Some((id(VICTIM), assertion(*key))),
                    token: Digest::of("token", &[&world.next_id()]),
                    browser: None,
                };
                send(
                    world,
                    &front(),
                    Command::Login(login::Command::Passkey(Box::new(login))),
                )
            }
            Self::StepUp(factor) => {
                let token = loot.any_login(world)?;
                factor.step_up(world, token, Act::ReplaceChannel).map(drop)
            }
            Self::Recovery(password, code) => {
                let (procedure, (channel, proof)) = (ProcedureId(world.next_id()), new_app(world));
                let begin = initiation::Command::Recover(Box::new(Recovery {
                    procedure,
                    subject: world.subject(VICTIM),
                    address: None,
                    verdict: world.verdict(VICTIM, Method::Otp, password),
                    code: Some(*code),
                    channel,
                    second_half: None,
                }));
                send(world, &front(), Command::Initiation(begin))?;
                confirm(world, procedure, FactorProof::Code(proof), None)
            }
            Self::SetUp(proof, factor) => set_up(world, proof, factor.as_ref(), None),
            Self::Token(token) => send(
                world,
                &front(),
                Command::Token(token::Command::Touch { token: *token }),
            ),
            Self::Right(access) => has_right(world, access).then_some(()),
        }
    }
}

/// Without `chosen`, the new password is one that nobody has had.
pub(super) fn set_up(
    world: &mut World,
    proof: &SetUpProof,
    factor: Option<&Factor>,
    chosen: Option<&str>,
) -> Option<()> {
    world.request_activation(VICTIM);
    let second = match proof {
        SetUpProof::Password(method @ Method::Otp, text) => {
            SecondProof::CurrentPassword(world.verdict(VICTIM, *method, text))
        }
        SetUpProof::Password(method, text) => {
            SecondProof::CardPassword(world.verdict(VICTIM, *method, text))
        }
        SetUpProof::Card(number, serial) => {
            SecondProof::CardSignature(Some(card_proof(number, &[(1, *serial)])))
        }
    };
    let code = factor
        .is_some_and(Factor::is_mailbox)
        .then(|| encrypted("code"));
    let (setting, proof) = match factor.map(|one| one.proof(world)) {
        Some(Proof::Code(proof)) => (SetUpTarget::Password { code }, FactorProof::Code(proof)),
        Some(Proof::Passkey(proof)) => {
            (SetUpTarget::Password { code }, FactorProof::Passkey(proof))
        }
        _ => {
            let (channel, proof) = new_app(world);
            (SetUpTarget::Channel(channel), FactorProof::Code(proof))
        }
    };
    let procedure = ProcedureId(world.next_id());
    let begin = initiation::Command::Begin {
        procedure,
        subject: world.subject(VICTIM),
        address: None,
        serial: world.state.activation(&id(VICTIM), world.now)?.serial,
        code_matched: true,
        second,
        setting,
    };
    send(world, &front(), Command::Initiation(begin))?;
    let password = (victim(world).set_up() != Some(SetUp::Channel))
        .then(|| chosen.map_or_else(|| fresh_secret(world), encrypted));
    confirm(world, procedure, proof, password)
}

fn confirm(
    world: &mut World,
    procedure: ProcedureId,
    proof: FactorProof,
    password: Option<Ciphertext>,
) -> Option<()> {
    let additions = Additions::default();
    let text = password
        .as_ref()
        .map(|one| String::from_utf8_lossy(&one.bytes));
    let is_refused = text.is_some_and(|text| returns::is_refused(world, &text, None));
    let command = initiation::Command::ConfirmWith {
        procedure,
        proof,
        password,
        additions,
        is_refused,
    };
    send(world, &front(), Command::Initiation(command))
}

/// Apart from a grant, the server checks these by reading the state, with the same calls.
fn has_right(world: &mut World, access: &Access) -> bool {
    let (state, account) = (&world.state, victim(world));
    let wiki = wiki(state);
    match access {
        Access::Role(role) => {
            let mut roles = domain::sso::access::roles(state, account, &wiki.settings.id);
            !state.is_deleted(account) && roles.any(|name| role.ends_with(name.as_str()))
        }
        Access::Secret(secret) => wiki.client().is_some() && wiki.secret == Some(*secret),
        Access::CallerKey(key) => state
            .registered(&script_holder())
            .is_some_and(|one| one.key.0[0] == *key),
        Access::RecoveryCodes => recovery::check_available(state).is_ok(),
        Access::WithoutRole => {
            let stranger = state.account(&id("BU1")).unwrap();
            wiki.settings
                .admit(state, stranger, factor::Factor::PasskeyAlone)
                .is_ok()
        }
        Access::Administers => {
            let admin = state.account(&id(super::names::STAFF)).unwrap();
            domain::audit::help_desk::right::may_administer(state, admin)
        }
        Access::Grant => {
            let run = script::Command::Run {
                session: session("S2"),
                deed: ScriptOperation::Open,
            };
            send(world, &script_actor(), Command::Script(run)).is_some()
        }
        other => panic!("{other:?} is not tried alone"),
    }
}
