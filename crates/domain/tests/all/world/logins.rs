//! Login helpers with explicit login ids, so that several logins can be pending.

use std::net::IpAddr;

use domain::auth::change::{self, Act, Reason};
use domain::auth::factor::{CardProof, CodeProof, Method, NewChannel, Verdict};
use domain::auth::login::{self, Proof, Subject};
use domain::auth::portal::LandingOption;
use domain::auth::token::TokenId;
use domain::{AccountId, Actor, Command, Digest, LoginId, Outcome, ProcedureId};

use super::{MINUTE, World, encrypted, front, id, issued};

impl World {
    /// Begins a login with this password. The second factor is still to be verified.
    pub fn open_login(
        &mut self,
        who: &str,
        option: LandingOption,
        password: &str,
        address: Option<IpAddr>,
    ) -> (LoginId, Outcome) {
        let login = LoginId(self.next_id());
        let command = Command::Login(login::Command::Begin {
            login,
            subject: self.subject(who),
            option,
            address,
            verdict: self.verdict(who, option.method(), password),
            code: Some(encrypted("code")),
            nonce: [1; 16],
        });
        (login, self.submit(&front(), command))
    }

    /// Completes a login. `codes` is the number of codes sent when the server checked `proof`.
    pub fn end_login(&mut self, login: LoginId, proof: Proof, codes: u8) -> Outcome {
        let token = Digest::of("token", &[&self.next_id()]);
        let command = Command::Login(login::Command::Verify {
            login,
            proof,
            codes,
            token,
            browser: None,
        });
        let outcome = self.submit(&front(), command);
        if issued(&outcome) {
            self.tokens.push(token);
        }
        outcome
    }

    /// Logs a user or a canary in at this front end, with the right password and this TOTP step.
    pub fn login_via(&mut self, front_end: &Actor, who: &str, step: u64) -> Outcome {
        let account = AccountId::from_stored(who).unwrap();
        let stored = self.state.account(&account).unwrap();
        let version = stored.password(Method::Otp).unwrap().version;
        let login = LoginId(self.next_id());
        let begin = login::Command::Begin {
            login,
            subject: Subject::Known(account),
            option: LandingOption::OtpOnline,
            address: None,
            verdict: Verdict::Right { version },
            code: None,
            nonce: [1; 16],
        };
        let begun = self.submit(front_end, Command::Login(begin));
        if matches!(begun.result, domain::apply::outcome::Result::Rejected(_)) {
            return begun;
        }
        let token = Digest::of("token", &[&self.next_id()]);
        let verify = login::Command::Verify {
            login,
            proof: Proof::Code(CodeProof::Step(Some(step))),
            codes: 1,
            token,
            browser: None,
        };
        let outcome = self.submit(front_end, Command::Login(verify));
        if issued(&outcome) {
            self.tokens.push(token);
        }
        outcome
    }

    /// Whether a login with this TOTP step gets a token.
    pub fn accepts_step(&mut self, who: &str, step: u64) -> bool {
        issued(&self.login_via(&front(), who, step))
    }

    /// The number of wrong codes that count towards the account's lock.
    pub fn code_failures(&self, who: &str) -> u32 {
        let account = self.state.account(&id(who)).unwrap();
        account.otp.as_ref().unwrap().failures
    }

    pub fn is_live(&self, token: TokenId) -> bool {
        self.state.tokens().get(&token, self.now).is_some()
    }

    /// Replaces the authenticator after a step-up with the card, and confirms it with this step.
    /// The OTP password must be `first`.
    pub fn replace_app_by_card(&mut self, token: TokenId, step: u64) {
        self.step_up(token, Act::ReplaceChannel);
        let held = self.state.tokens().get(&token, self.now).cloned().unwrap();
        let procedure = ProcedureId(self.next_id());
        let begin = change::Command::BeginReplacement {
            procedure,
            token,
            step_up: held.procedure.unwrap(),
            verdict: self.verdict(held.account.as_str(), Method::Otp, "first"),
            channel: NewChannel::Authenticator {
                seed: encrypted(&format!("seed {procedure}")),
            },
            reason: Reason::Routine,
        };
        self.done(&front(), Command::Change(begin));
        let confirm = change::Command::ConfirmReplacement {
            procedure,
            token,
            proof: CodeProof::Step(Some(step)),
        };
        self.done(&front(), Command::Change(confirm));
    }

    /// Returns a currently valid proof of the account's second factor for `method`.
    pub fn factor(&self, who: &str, method: Method) -> Proof {
        let card = || {
            let account = self.state.account(&id(who))?;
            Some(CardProof::bare(account.card.as_ref()?.number.clone()))
        };
        match method {
            Method::Smartcard => Proof::Card(card()),
            Method::Otp => Proof::Code(self.code(who)),
        }
    }

    /// Logs in with a correct second factor. First advances a minute, so that no code is reused.
    pub fn login_later(
        &mut self,
        who: &str,
        option: LandingOption,
        password: &str,
        address: Option<IpAddr>,
    ) -> Outcome {
        self.at(self.now.plus(MINUTE));
        let (login, begun) = self.open_login(who, option, password, address);
        if matches!(begun.result, domain::apply::outcome::Result::Rejected(_)) {
            return begun;
        }
        let proof = self.factor(who, option.method());
        self.end_login(login, proof, 1)
    }
}
