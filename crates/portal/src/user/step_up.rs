//! Proving the second factor again before a sensitive operation, and then running the operation.

use askama::Template;
use proto::admin::v1::{
    ApproveChangeRequestRequest, ChangeRequestState, DecideChangeRequestsRequest,
    GetChangeRequestRequest, IssueActivationCodeRequest,
};
use proto::auth::v1::verify_step_up_request::Factor;
use proto::auth::v1::{BeginStepUpRequest, StepUpAct, VerifyStepUpRequest};

use super::authenticators::{change, passkey};
use super::flow::{
    AuthenticatorChange, Flow, FlowStage, Operation, PendingChange, PendingStepUp,
    required_card_url,
};
use super::tries;
use crate::batch::codes::{self, IssuedCodes};
use crate::batch::suspension::SuspensionNote;
use crate::batch::{self, Shown};
use crate::i18n::{AuthenticatorTexts, ConsoleTexts, SsoTexts, UserTexts};
use crate::web::{Failure, Login, Notice, Reply, Tone, Visit, Width, format};

#[derive(Template)]
#[template(path = "user/step_up.html")]
struct StepUpPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    purpose: &'a str,
    suspensions: Vec<SuspensionNote>,
    /// Whether the code is mailed, whatever the person's channel.
    is_mailed: bool,
    accepts_code: bool,
    p: &'a AuthenticatorTexts,
    passkey: Option<String>,
    restart: &'a str,
}

/// Starts a step-up. `origin` is the page that shows the operation's result.
pub(crate) async fn begin(v: &Visit, login: &Login, operation: Operation, origin: String) -> Reply {
    let mut resources = Vec::new();
    let (act, resource) = match &operation {
        Operation::ApproveBatch(shown) => {
            resources = shown.names(v, login).await?;
            (StepUpAct::ApproveChangeRequests, "")
        }
        Operation::IssueCodes { user_ids } => {
            resources = codes::account_names(login, user_ids);
            (StepUpAct::IssueActivationCodes, "")
        }
        Operation::ConfirmEmail => (StepUpAct::ConfirmEmail, ""),
        Operation::Authenticators(_) => (StepUpAct::ManageAuthenticators, ""),
        Operation::ReplaceChannel => (StepUpAct::ReplaceChannel, ""),
        Operation::Approve { request, .. } => (StepUpAct::ApproveChangeRequest, request.as_str()),
        Operation::IssueCode { account } => (StepUpAct::IssueActivationCode, account.as_str()),
    };
    let request = BeginStepUpRequest {
        act: act.into(),
        resource: resource.to_owned(),
        resources,
        ..Default::default()
    };
    let begun = v.call_as(&login.token, request).await?;
    let card_url = (login.by_card && act != StepUpAct::ConfirmEmail)
        .then(|| required_card_url(v, begun.card_challenge));
    let card_url = card_url.transpose()?;
    // Only a mailed code proves an address.
    let challenge = begun
        .passkey_challenge
        .filter(|_| act != StepUpAct::ConfirmEmail);
    let refuses_code = challenge.is_some() && !begun.accepts_code;
    let passkey = passkey::request_options(v, challenge).await;
    if refuses_code && passkey.is_none() && card_url.is_none() {
        return Err(Failure::Invalid(
            AuthenticatorTexts::get(v.language()).passkeys_off,
        ));
    }
    let pending = PendingStepUp {
        step_up_id: begun.step_up_id,
        card_url,
        passkey,
        refuses_code,
        operation,
    };
    Flow::start(v, origin, FlowStage::StepUp(pending))
}

/// Reads why the accounts that the operation would resume are suspended.
async fn suspensions(
    v: &Visit,
    login: &Login,
    operation: &Operation,
) -> Result<Vec<SuspensionNote>, Failure> {
    let requests = match operation {
        Operation::Approve { request, .. } => {
            let name = request.clone();
            let found = v.call_as(&login.token, GetChangeRequestRequest { name });
            Vec::from_iter(found.await?.change_request)
        }
        Operation::ApproveBatch(shown) => batch::read(v, login, &shown.batch).await?,
        Operation::ConfirmEmail
        | Operation::Authenticators(_)
        | Operation::ReplaceChannel
        | Operation::IssueCode { .. }
        | Operation::IssueCodes { .. } => Vec::new(),
    };
    let notes = requests.iter();
    Ok(notes
        .flat_map(|it| SuspensionNote::list(v, &it.suspensions))
        .collect())
}

pub(super) async fn show(v: &Visit, flow: &Flow, pending: &PendingStepUp) -> Reply {
    let suspensions = suspensions(v, &v.login().await?, &pending.operation).await?;
    let t = UserTexts::get(v.language());
    let s = SsoTexts::get(v.language());
    let about = |text, account| format!("{text} {}", format::last_segment(account));
    let mut purpose = match &pending.operation {
        Operation::ConfirmEmail => s.email_code_sent.to_owned(),
        Operation::Authenticators(wanted) => change::purpose(v, wanted).to_owned(),
        Operation::ReplaceChannel => t.step_up_channel.to_owned(),
        Operation::Approve { account, .. } => about(t.step_up_approve, account),
        Operation::ApproveBatch(_) => ConsoleTexts::get(v.language()).step_up_batch.to_owned(),
        Operation::IssueCode { account } => about(t.step_up_issue, account),
        Operation::IssueCodes { user_ids } => {
            ConsoleTexts::get(v.language()).step_up_codes(&user_ids.join(v.language().comma()))
        }
    };
    if let Some(url) = &pending.card_url {
        for note in &suspensions {
            purpose = format!("{purpose} · {} {}", note.text, note.reason);
        }
        return flow.show_card(v, url, &purpose).await;
    }
    let page = StepUpPage {
        v,
        t,
        purpose: &purpose,
        suspensions,
        is_mailed: matches!(pending.operation, Operation::ConfirmEmail),
        accepts_code: !pending.refuses_code,
        p: AuthenticatorTexts::get(v.language()),
        passkey: pending.passkey.as_ref().map(ToString::to_string),
        restart: &flow.restart_url(),
    };
    v.page(t.step_up_title, Width::Narrow, &page).await
}

pub(super) async fn verify(
    v: &Visit,
    flow: &Flow,
    pending: &PendingStepUp,
    factor: Factor,
) -> Reply {
    let login = v.login().await?;
    let step_up_id = pending.step_up_id.clone();
    let by_code = matches!(factor, Factor::Code(_));
    let request = VerifyStepUpRequest {
        step_up_id: step_up_id.clone(),
        factor: Some(factor),
        ..Default::default()
    };
    let verified = match v.call_as(&login.token, request).await {
        Ok(verified) => verified,
        Err(failure) => return tries::end_if_last(v, flow, flow.step.clone(), failure),
    };
    let outcome = match &pending.operation {
        Operation::Authenticators(wanted) if verified.password_waived => {
            let reply = change::carry_out(v, flow, &login, wanted, Default::default()).await;
            return reply.or_else(|failure| Ok(flow.abort(v, &failure, None)));
        }
        Operation::Authenticators(wanted) => {
            let is_guarded = matches!(
                wanted,
                AuthenticatorChange::Add {
                    is_guarded: true,
                    ..
                }
            );
            let pending = PendingChange {
                change: wanted.clone(),
                needs_half: is_guarded && by_code,
            };
            return flow.advance(v, FlowStage::Authorise(pending));
        }
        Operation::ReplaceChannel => {
            return flow.advance(v, FlowStage::ChooseChannel { step_up_id });
        }
        Operation::ConfirmEmail => {
            let text = SsoTexts::get(v.language()).email_confirmed;
            Ok(Notice::new(Tone::Good, text))
        }
        Operation::Approve { request, .. } => approve(v, &login, request).await,
        Operation::ApproveBatch(shown) => approve_batch(v, &login, shown).await,
        Operation::IssueCode { account } => issue_code(v, &login, account).await,
        Operation::IssueCodes { user_ids } => {
            flow.finish(v);
            return Ok(match IssuedCodes::issue(v, &login, user_ids).await {
                Ok(()) => v.redirect(codes::ISSUED_PATH),
                // That page names a user who has changed since the check.
                Err(failure) => v.failed(&codes::check_url(user_ids), &failure, None),
            });
        }
    };
    flow.finish(v);
    Ok(match outcome {
        Ok(notice) => v.redirect_with(&flow.restart_url(), notice),
        Err(failure) => flow.abort(v, &failure, None),
    })
}

async fn approve(v: &Visit, login: &Login, name: &str) -> Result<Notice, Failure> {
    let request = ApproveChangeRequestRequest {
        name: name.to_owned(),
        ..Default::default()
    };
    v.call_as(&login.token, request).await?;
    Ok(Notice::new(
        Tone::Good,
        UserTexts::get(v.language()).approved,
    ))
}

async fn approve_batch(v: &Visit, login: &Login, shown: &Shown) -> Result<Notice, Failure> {
    let names = shown.names(v, login).await?;
    let count = names.len();
    let request = DecideChangeRequestsRequest {
        names,
        state: ChangeRequestState::Approved.into(),
        ..Default::default()
    };
    let decided = v.call_as(&login.token, request).await?;
    let count = count.saturating_sub(decided.left_out_accounts.len());
    let text = ConsoleTexts::get(v.language()).batch_approved(&count.to_string());
    Ok(Notice::new(Tone::Good, &text))
}

async fn issue_code(v: &Visit, login: &Login, account: &str) -> Result<Notice, Failure> {
    let request = IssueActivationCodeRequest {
        name: account.to_owned(),
        ..Default::default()
    };
    let issued = v.call_as(&login.token, request).await?;
    let expires = ConsoleTexts::get(v.language()).code_expires(&v.time(issued.expire_time));
    let text = format!("{} {}", UserTexts::get(v.language()).code_issued, expires);
    Ok(Notice {
        secret: issued.second_half,
        ..Notice::new(Tone::Good, &text)
    })
}
