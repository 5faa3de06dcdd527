//! Login helpers with explicit login ids, so that several logins can be pending.

use std::net::IpAddr;

use domain::auth::factor::{CardProof, Method};
use domain::auth::login::{self, Proof};
use domain::auth::portal::LandingOption;
use domain::{Command, Digest, LoginId, Outcome};

use super::{MINUTE, World, front, id, issued, sealed};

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
            code: Some(sealed("code")),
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
        });
        let outcome = self.submit(&front(), command);
        if issued(&outcome) {
            self.tokens.push(token);
        }
        outcome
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
