//! The steps that users and delegated administrators perform at a front end. This file has login
//! and logout.

mod change;
mod credentials;
mod initiation;

use std::collections::BTreeMap;

use client::{Pool, rpc};
use domain::CentreName;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor as WireFactor;
use proto::auth::v1::{
    BeginLoginRequest, BeginLoginResponse, LogoutRequest, ResendCodeRequest, VerifyFactorRequest,
};

use super::context::DrillContext;
use super::file::action::{DEFAULT_APP_KEY, Factor, Login, Logout};
use super::file::{Carry, Person};
use super::journal::{Journal, LoginKey};
use super::step::{StepError, StepOutput, StepResult};
use super::words;
use credentials::Credentials;
pub use credentials::read_challenge;
use toolkit::exit::Failure;

/// The client address that the front end reports for every person.
const ADDRESS: &str = "192.0.2.10";
/// The text that CCMS shows in a test session (R27).
const NOT_AVAILABLE: &str = "Function not available";

/// A token from a successful login.
#[derive(Clone)]
pub(super) struct HeldToken<'a> {
    pub(super) text: String,
    pub(super) person: &'a Person,
    pub(super) scopes: Vec<String>,
    /// The centre that issued it.
    pub(super) centre: CentreName,
    /// Whether a branch issued it.
    pub(super) of_branch: bool,
}

/// Tokens by their name in the drill file.
pub(super) type HeldTokens<'a> = BTreeMap<String, HeldToken<'a>>;

/// Performs steps as the drill's people, and keeps their credentials and tokens.
pub(super) struct People<'a> {
    context: &'a DrillContext,
    credentials: Credentials<'a>,
    tokens: HeldTokens<'a>,
    /// Each person's second half of an activation code, as passed on by an administrator.
    second_halves: BTreeMap<String, String>,
    /// The first response to `RequestActivation`. All later ones must equal it.
    activation_response: Option<String>,
}

impl<'a> People<'a> {
    pub(super) fn new(context: &'a DrillContext) -> Result<Self, Failure> {
        Ok(Self {
            context,
            credentials: Credentials::new(context)?,
            tokens: BTreeMap::new(),
            second_halves: BTreeMap::new(),
            activation_response: None,
        })
    }

    pub(super) fn tokens(&self) -> &HeldTokens<'a> {
        &self.tokens
    }

    pub(super) fn token(&self, name: &str) -> Result<HeldToken<'a>, Failure> {
        let missing =
            || Failure::pre_check(format!("token {name} is missing because its login failed"));
        self.tokens.get(name).cloned().ok_or_else(missing)
    }

    /// Returns a pool that presents the token to the centre that issued it.
    fn front_as(&self, token: &HeldToken<'_>) -> Pool {
        self.context.front(&token.centre).with_token(&token.text)
    }

    pub(super) async fn login(
        &mut self,
        args: &Login,
        expect_rejection: bool,
        journal: &mut Journal,
    ) -> StepResult {
        let person = self.context.drill.person(&args.person)?;
        self.credentials.discard_mail();
        let (begun, centre) = self.begin_login(args, person, journal).await?;
        let front = self.context.front(&centre);
        let factor = match args.factor {
            Factor::Card => {
                let challenge = begun.card_challenge.as_ref();
                let challenge = challenge
                    .ok_or_else(|| Failure::internal("the node sent no card challenge"))?;
                WireFactor::Card(self.credentials.sign(person, challenge)?)
            }
            Factor::App => {
                let key = args.key.as_deref().unwrap_or(DEFAULT_APP_KEY);
                WireFactor::Code(self.credentials.app_code(person, key).await?)
            }
            // No mail is sent after a wrong password, so do not wait for one.
            Factor::Email if expect_rejection => WireFactor::Code("000000".to_owned()),
            Factor::Email => {
                WireFactor::Code(self.login_code(&front, person, &begun, journal).await?)
            }
        };
        let message = VerifyFactorRequest {
            request_id: self.context.clock.request_id(),
            login_id: begun.login_id,
            factor: Some(factor),
            client_address: ADDRESS.to_owned(),
            user_agent: String::new(),
        };
        let response = front
            .send(message, rpc!(AuthServiceClient::verify_factor))
            .await?;
        let of_branch = words::carry(response.carry_forward) == Some(Carry::Discarded);
        self.record_login(person, args.factor, of_branch, journal);
        let scopes = response.scopes.join(", ");
        if let Some(name) = &args.token {
            let token = HeldToken {
                text: response.access_token,
                person,
                scopes: response.scopes,
                centre,
                of_branch,
            };
            self.tokens.insert(name.clone(), token);
        }
        let status = response.function_status.as_str();
        let expected = args
            .function_not_available
            .map(|shown| if shown { NOT_AVAILABLE } else { "" });
        if let Some(expected) = expected.filter(|expected| *expected != status) {
            let text = format!("expected the function status \"{expected}\", got \"{status}\"");
            return Err(Failure::pre_check(text).into());
        }
        let status = if status.is_empty() {
            "logged in"
        } else {
            status
        };
        Ok(StepOutput::change(
            format!("{status} ({scopes})"),
            response.carry_forward,
        ))
    }

    /// Begins a login. Unless the step names a centre, follows one redirect, as a client with a stale
    /// DNS entry would (R19).
    async fn begin_login(
        &self,
        args: &Login,
        person: &Person,
        journal: &mut Journal,
    ) -> Result<(BeginLoginResponse, CentreName), StepError> {
        let password = person.password(&args.password)?;
        let begin = async |centre: &CentreName| {
            let message = BeginLoginRequest {
                request_id: self.context.clock.request_id(),
                user_id: person.account.to_string(),
                option: args.option.clone(),
                password: password.clone(),
                client_address: ADDRESS.to_owned(),
            };
            self.context
                .front(centre)
                .send(message, rpc!(AuthServiceClient::begin_login))
                .await
        };
        let centre = args.centre.as_ref().unwrap_or(&journal.centre).clone();
        let error = match begin(&centre).await {
            Ok(begun) => return Ok((begun, centre)),
            Err(error) => error,
        };
        let serving = error
            .metadata("centre")
            .and_then(|name| CentreName::parse(name).ok());
        let serving = serving.filter(|serving| args.centre.is_none() && *serving != centre);
        journal.centre = serving.ok_or(error)?;
        Ok((begin(&journal.centre).await?, journal.centre.clone()))
    }

    /// Waits for the mailed login code. Requests it again if it was lost when a node failed.
    async fn login_code(
        &mut self,
        front: &Pool,
        person: &Person,
        begun: &BeginLoginResponse,
        journal: &mut Journal,
    ) -> Result<String, StepError> {
        if let Ok(code) = self.credentials.mailed_code(person, "login-code").await {
            return Ok(code);
        }
        let message = ResendCodeRequest {
            request_id: self.context.clock.request_id(),
            login_id: begun.login_id.clone(),
            client_address: ADDRESS.to_owned(),
        };
        front
            .send(message, rpc!(AuthServiceClient::resend_code))
            .await?;
        let account = &person.account;
        journal
            .anomalies
            .push(format!("a login code for {account} was lost and resent"));
        Ok(self.credentials.mailed_code(person, "login-code").await?)
    }

    fn record_login(
        &self,
        person: &Person,
        factor: Factor,
        of_branch: bool,
        journal: &mut Journal,
    ) {
        let drill = &self.context.drill;
        let by_card = factor == Factor::Card;
        if of_branch || !journal.rolled_over {
            let session = if of_branch {
                &drill.second_session
            } else {
                &drill.first_session
            };
            let key = LoginKey {
                session: session.to_string(),
                account: person.account.to_string(),
                method: if by_card { "smartcard" } else { "OTP" },
            };
            *journal.logins.entry(key).or_default() += 1;
        }
        if journal.rolled_over && !by_card {
            for carried in &mut journal.carried {
                carried.found_after |= carried.account == person.resource_name();
            }
        }
    }

    pub(super) async fn logout(&self, args: &Logout) -> StepResult {
        let front = self.front_as(&self.token(&args.token)?);
        let message = LogoutRequest {
            request_id: self.context.clock.request_id(),
            client_address: ADDRESS.to_owned(),
        };
        front.send(message, rpc!(AuthServiceClient::logout)).await?;
        Ok(StepOutput::new("logged out"))
    }
}
