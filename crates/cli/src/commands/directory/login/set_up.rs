//! `login --set-up`: sets a person's password and the channel of their one-time codes.

use client::rpc;
use proto::ErrorReason;
use proto::account::v1 as account;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{
    BeginInitiationRequest, BeginInitiationResponse, ConfirmInitiationRequest,
    RequestActivationRequest, SetUp, begin_initiation_request as request,
};
use zeroize::Zeroizing;

use super::args::{Channel, Proof};
use super::{CLIENT_ADDRESS, FrontEnd, failure};
use crate::commands::directory::warning;
use crate::exit::Failure;

/// How many passwords the person may propose.
const PASSWORD_ATTEMPTS: u32 = 3;

/// Sets up 2FA. Returns the new password, unless the account keeps its old one.
pub(super) async fn run(
    front: &mut FrontEnd<'_>,
    portal: account::Portal,
) -> Result<Option<Zeroizing<String>>, Failure> {
    let output = front.output;
    let next = format!(
        "check --proof, and start again. A delegated administrator needs --portal administrators. \
         Without a smartcard, first get a new spoken code: tidemark account issue-code {}",
        front.flags.user
    );
    let begun = begin(front, portal, &next).await?;
    if !warning(&begun.notice).is_empty() {
        output.note(&begun.notice);
    }
    let mailed = match &begun.authenticator {
        Some(app) => {
            output.note(&format!(
                "Add this key to an authenticator app. It is shown only \
                 once.\n  key  {}\n  URI  {}",
                app.secret_base32, app.otpauth_uri
            ));
            None
        }
        None if front.flags.channel == Channel::App => None,
        None => Some(front.mailed_code("channel-code", "Code:").await?),
    };
    let mut attempts = 1;
    let password = loop {
        let password = match begun.set_up() {
            SetUp::Channel => None,
            SetUp::Both | SetUp::Password | SetUp::Unspecified => Some(new_password(front).await?),
        };
        let code = match &mailed {
            Some(code) => code.clone(),
            None => front.prompt("Code:").await?,
        };
        let message = ConfirmInitiationRequest {
            request_id: front.ids.mint().to_string(),
            initiation_id: begun.initiation_id.clone(),
            code: code.trim().to_owned(),
            new_password: password.as_deref().cloned().unwrap_or_default(),
            client_address: CLIENT_ADDRESS.to_owned(),
            ..ConfirmInitiationRequest::default()
        };
        let call = rpc!(AuthServiceClient::confirm_initiation);
        match front.pool.at_most_once().send(message, call).await {
            Ok(_) => break password,
            Err(error) if is_weak_password(&error) && attempts < PASSWORD_ATTEMPTS => {
                output.note(&format!("Choose another password: {error}"));
                attempts += 1;
            }
            Err(error) => return Err(failure(&error, &next)),
        }
    };
    output.note("The set-up is complete. From now on, log in without --set-up.");
    if mailed.is_none() {
        output.note(
            "The code that confirmed set-up cannot be used to log in. Wait for the app's next \
             code.",
        );
    }
    Ok(password)
}

/// Has the activation code mailed, and presents it with the person's proof.
async fn begin(
    front: &mut FrontEnd<'_>,
    portal: account::Portal,
    next: &str,
) -> Result<BeginInitiationResponse, Failure> {
    let flags = front.flags;
    let message = RequestActivationRequest {
        request_id: front.ids.mint().to_string(),
        user_id: flags.user.clone(),
        portal: portal.into(),
        client_address: CLIENT_ADDRESS.to_owned(),
    };
    let call = rpc!(AuthServiceClient::request_activation);
    let response = front.pool.send(message, call).await;
    let response = response.map_err(|error| failure(&error, next))?;
    front.output.note(&response.message.unwrap_or_default().en);
    let code = front
        .mailed_code("activation-code", "Activation code from the e-mail:")
        .await?;
    let (question, proof): (_, fn(String) -> request::Proof) = match flags.proof {
        Proof::SecondHalf => (
            "Spoken code, from the administrator:",
            request::Proof::SecondHalf,
        ),
        Proof::CardPassword => ("Smartcard password:", request::Proof::CardPassword),
        Proof::Password => ("Current password:", request::Proof::CurrentPassword),
    };
    let proof = proof(front.prompt(question).await?.to_string());
    let message = BeginInitiationRequest {
        request_id: front.ids.mint().to_string(),
        user_id: flags.user.clone(),
        portal: portal.into(),
        activation_code: code.trim().to_owned(),
        proof: Some(proof),
        channel: match flags.channel {
            Channel::App => account::Channel::Authenticator.into(),
            Channel::Email => account::Channel::Email.into(),
        },
        client_address: CLIENT_ADDRESS.to_owned(),
        ..BeginInitiationRequest::default()
    };
    let call = rpc!(AuthServiceClient::begin_initiation);
    let begun = front.pool.at_most_once().send(message, call).await;
    begun.map_err(|error| failure(&error, next))
}

/// Prompts for a password. At a terminal it is typed twice, because it is not shown.
async fn new_password(front: &FrontEnd<'_>) -> Result<Zeroizing<String>, Failure> {
    for _ in 0..PASSWORD_ATTEMPTS {
        let password = front.prompt("New password:").await?;
        if !front.output.can_ask() || front.prompt("Repeat the password:").await? == password {
            return Ok(password);
        }
        front.output.note("The passwords do not match.");
    }
    Err(Failure::usage("no password was set").next("run the command again"))
}

fn is_weak_password(error: &client::Error) -> bool {
    error
        .known_reason()
        .is_some_and(ErrorReason::is_weak_password)
}
