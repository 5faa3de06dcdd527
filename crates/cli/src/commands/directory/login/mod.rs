//! `login`: logs a person in with a password and a one-time code, acting as a front end.

pub mod args;
mod option;
mod set_up;

use std::io::IsTerminal as _;
use std::time::Duration;

use client::{Endpoint, Pool, RequestIds, rpc};
use proto::ErrorReason;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, VerifyFactorRequest, VerifyFactorResponse};
use zeroize::Zeroizing;

use self::args::Channel;
pub use self::args::Login;
use crate::args::Connection;
use crate::commands::directory::account::shown;
use crate::commands::directory::warning;
use crate::commands::interrupt;
use crate::exit::Failure;
use crate::operator::mailbox::Mailbox;
use crate::operator::{self, Operator};
use crate::profile::Profile;
use crate::render::refusal::{self, RequestKind};
use crate::render::wire;
use crate::render::{self, Output};

/// The person's address, for rate limits. They are at this machine.
const CLIENT_ADDRESS: &str = "127.0.0.1";
/// How often, and how many times, `--outbox` looks for a mail.
const MAIL_INTERVAL: Duration = Duration::from_millis(50);
const MAIL_POLLS: u32 = 100;

/// Logs in, after setting up 2FA if the flags ask for that.
///
/// # Errors
/// If input is missing, or the cluster rejects it.
pub async fn run(flags: &Login, output: Output) -> Result<(), Failure> {
    let mut front_end = FrontEnd::connect(flags, output).await?;
    let option = Box::pin(option::choose(&front_end)).await?;
    let new_password = if flags.set_up {
        Box::pin(set_up::run(&mut front_end, option.portal())).await?
    } else {
        None
    };
    let password = match new_password {
        Some(password) => password,
        None => front_end.prompt("Password:").await?,
    };
    let response = front_end.log_in(option.option, &password).await?;
    let expires = wire::local(response.expire_time.as_ref());
    let token = flags.show_token.then_some(&response.access_token);
    let document = serde_json::json!({
        "account": response.account, "scopes": response.scopes, "expires": expires,
        "function_status": response.function_status, "notice": response.notice,
        "access_token": token,
    });
    output.data(&document, || {
        let mut lines = vec![
            format!("logged in as {}", response.account),
            format!("scopes   {}", response.scopes.join(", ")),
            format!("expires  {expires}"),
        ];
        lines.extend(token.map(|token| format!("token    {token}")));
        lines.extend([
            response.function_status.clone(),
            warning(&response.notice).to_owned(),
        ]);
        lines.retain(|line| !line.is_empty());
        lines.join("\n")
    })
}

/// The profile's front end, with one person at it.
struct FrontEnd<'a> {
    flags: &'a Login,
    output: Output,
    pool: Pool,
    ids: RequestIds,
    outbox: Option<Mailbox>,
    /// The person's e-mail address, if `--outbox` could look it up.
    email: Option<String>,
}

impl<'a> FrontEnd<'a> {
    async fn connect(flags: &'a Login, output: Output) -> Result<Self, Failure> {
        let profile = Profile::read(&flags.profile)?;
        let identity = profile.file().front_ends.values().next().ok_or_else(|| {
            Failure::usage("the profile has no front end to log in through")
                .next("use the profile.toml that `tidemark init` wrote")
        })?;
        let mut endpoints = Vec::new();
        for node in profile.nodes() {
            endpoints.push(Endpoint {
                node: node.id,
                centre: node.centre.to_string(),
                channel: operator::dial(&profile, identity, &node.front)?,
            });
        }
        let ids = RequestIds::default();
        let connection = Connection {
            profile: flags.profile.clone(),
            operator: None,
            node: None,
            timeout: client::ATTEMPT_TIMEOUT,
        };
        // Only a cluster on a simulated clock has software cards. Request ids must carry its time.
        if profile.file().cards.is_some() {
            ids.set_cluster_time(Operator::connect(&connection).await?.now().0);
        }
        let mut front_end = Self {
            flags,
            output,
            pool: Pool::new(endpoints),
            ids,
            outbox: None,
            email: None,
        };
        if flags.outbox {
            Box::pin(front_end.open_outbox(&profile, &connection)).await;
        }
        Ok(front_end)
    }

    /// Opens the outbox for this person's mail. A mail names only its address, which a front end
    /// cannot read, so the profile's operator looks it up.
    async fn open_outbox(&mut self, profile: &Profile, connection: &Connection) {
        match Operator::serving(connection).await {
            Ok(node) => match shown::find(&node, &self.flags.user).await {
                Ok(account) => self.email = Some(account.email),
                Err(error) => {
                    let why = error.what;
                    self.output.note(&format!("The outbox is not read: {why}"));
                    return;
                }
            },
            Err(error) => self.output.note(&format!(
                "No operator of this profile can look up the e-mail address ({}), so the newest \
                 mail to anyone is read. Log in one person at a time.",
                error.what
            )),
        }
        self.outbox = Some(Mailbox::open(profile));
    }

    async fn log_in(
        &mut self,
        option: String,
        password: &str,
    ) -> Result<VerifyFactorResponse, Failure> {
        let next = format!(
            "check the password, and use a code that has not been used before. A delegated \
             administrator needs --portal administrators, and a new account needs --set-up. To see \
             whether the account is locked: tidemark account show {}",
            self.flags.user
        );
        let message = BeginLoginRequest {
            request_id: self.ids.mint().to_string(),
            user_id: self.flags.user.clone(),
            option,
            password: password.to_owned(),
            client_address: CLIENT_ADDRESS.to_owned(),
        };
        let call = rpc!(AuthServiceClient::begin_login);
        let begun = self.pool.send(message, call).await;
        let begun = begun.map_err(|error| failure(&error, &next))?;
        let code = if self.flags.set_up && self.flags.channel == Channel::App {
            self.prompt("Next code:").await?
        } else {
            self.mailed_code("login-code", "Code:").await?
        };
        let message = VerifyFactorRequest {
            request_id: self.ids.mint().to_string(),
            login_id: begun.login_id,
            factor: Some(Factor::Code(code.trim().to_owned())),
            client_address: CLIENT_ADDRESS.to_owned(),
            user_agent: String::new(),
        };
        let call = rpc!(AuthServiceClient::verify_factor);
        let verified = self.pool.at_most_once().send(message, call).await;
        verified.map_err(|error| failure(&error, &next))
    }

    /// Reads a secret from the terminal without echo, or a line from stdin.
    async fn prompt(&self, question: &'static str) -> Result<Zeroizing<String>, Failure> {
        if std::io::stdin().is_terminal() {
            let typed = interrupt::ask_hidden(self.output, question).await;
            return typed.map(Zeroizing::new);
        }
        self.output.note(question);
        render::read_line().map(Zeroizing::new).ok_or_else(|| {
            Failure::usage(format!("stdin has no usable line for \"{question}\""))
                .next("run the command at a terminal, or pipe in one line for each prompt")
        })
    }

    /// Takes a code from this person's next mail of this kind with `--outbox`. Otherwise, or if
    /// no such mail arrives, prompts for it.
    async fn mailed_code(
        &mut self,
        kind: &str,
        question: &'static str,
    ) -> Result<Zeroizing<String>, Failure> {
        if let Some(outbox) = &mut self.outbox {
            for _ in 0..MAIL_POLLS {
                if let Some((to, code)) = outbox.take_code(self.email.as_deref(), kind) {
                    self.output
                        .note(&format!("Read the {kind} mail to {to} from the outbox."));
                    return Ok(Zeroizing::new(code));
                }
                tokio::time::sleep(MAIL_INTERVAL).await;
            }
            self.output
                .note(&format!("No {kind} mail arrived in the outbox."));
        }
        self.prompt(question).await
    }
}

/// Converts an error. The cluster never reveals which credential was wrong, so `if_rejected` lists
/// what to check.
fn failure(error: &client::Error, if_rejected: &str) -> Failure {
    let failure = refusal::failure(error.status(), RequestKind::Read);
    if error.is(ErrorReason::CredentialsRejected) || error.is(ErrorReason::ProcedureEnded) {
        failure.next(if_rejected)
    } else if error.is(ErrorReason::WrongPortal) {
        failure.next(
            "pass --portal administrators for a delegated administrator, or --portal users for \
             anyone else",
        )
    } else if error.is(ErrorReason::PhishingResistantRequired) {
        failure.next("log in at the portal with a passkey or a card; this command uses only codes")
    } else if let Some(next) = operator::tls::next_step(error.message()) {
        failure.next(next)
    } else if error.is(ErrorReason::LineChanged) {
        failure.next("the service changed sessions during this login; log in again")
    } else if error.is_transient() {
        failure.next("check the cluster with `tidemark status`, then try again")
    } else {
        failure
    }
}
