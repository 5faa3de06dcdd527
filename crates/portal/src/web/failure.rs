//! Why a request failed, and how that is explained to the person.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use proto::{ErrorReason, RequestField};
use tonic::Code;

use super::fields::FieldErrors;
use super::layout::{Notice, Tone};
use crate::cluster::is_closed;
use crate::i18n::{self, AuthenticatorTexts, CommonTexts, HoldTexts, Language};

/// The result of a page's handler.
pub type Reply = Result<Response, Failure>;

/// A handler's error. A form is shown again with a message; any other request gets an error page.
#[derive(Debug, Clone)]
pub enum Failure {
    /// The cluster rejected a call or could not be reached.
    Cluster(Box<client::Error>),
    /// The input is invalid. The text is in the visitor's language.
    Invalid(&'static str),
    /// Fields of the submitted form are invalid.
    Fields(FieldErrors),
    /// The page needs a login, and there is no active one.
    LoginRequired,
    /// There is no such page.
    NotFound,
    /// A fault of the portal. The text goes to the log.
    Internal(&'static str),
}

impl Failure {
    /// Creates the error of one form field.
    pub(crate) fn field(field: &str, text: &str) -> Self {
        let mut errors = FieldErrors::default();
        errors.add(field, text);
        Self::Fields(errors)
    }

    /// Turns the cluster's rejection with this reason into the error of a form field.
    pub(crate) fn beside(self, reason: ErrorReason, field: &str, text: &str) -> Self {
        let Self::Cluster(error) = &self else {
            return self;
        };
        if !error.is(reason) || error.outcome_unknown() {
            return self;
        }
        let mut errors = FieldErrors {
            errors: Vec::new(),
            reference: error.metadata("reference").unwrap_or_default().to_owned(),
        };
        errors.add(field, text);
        Self::Fields(errors)
    }

    /// Whether the cluster rejected the call with this reason.
    pub(crate) fn is(&self, reason: ErrorReason) -> bool {
        matches!(self, Self::Cluster(error) if error.is(reason))
    }

    /// Whether the call may have been executed, although its response is lost. A pause of codes is
    /// left out, because its own advice still holds.
    pub(crate) fn lost_response(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.is(ErrorReason::AlreadyDone)
            || (error.outcome_unknown() && error.codes_paused_for().is_none()))
    }

    /// Whether a multi-step flow cannot continue.
    pub(crate) fn ends_flow(&self) -> bool {
        matches!(self, Self::Cluster(error) if is_flow_over(error))
    }

    pub(super) fn status(&self) -> StatusCode {
        match self {
            Self::Cluster(error) if is_unavailable(error) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Cluster(error) if is_not_found(error) => StatusCode::NOT_FOUND,
            Self::Cluster(error) if is_fault(error) => StatusCode::BAD_GATEWAY,
            Self::Cluster(_) | Self::Invalid(_) | Self::Fields(_) => StatusCode::BAD_REQUEST,
            Self::LoginRequired => StatusCode::UNAUTHORIZED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Logs what an operator should know. Ordinary rejections are in the cluster's audit.
    pub(crate) fn log(&self) {
        match self {
            Self::Cluster(error) if is_unavailable(error) || is_fault(error) => tracing::warn!(
                reason = error.reason(),
                reference = error.metadata("reference"),
                %error,
                "a call to the cluster failed"
            ),
            Self::Internal(fault) => tracing::error!(fault, "a page failed"),
            Self::Cluster(_)
            | Self::Invalid(_)
            | Self::Fields(_)
            | Self::LoginRequired
            | Self::NotFound => {}
        }
    }

    /// Explains the failure. `submitted` is set if the request was meant to change something.
    pub(super) fn notice(&self, language: Language, submitted: bool) -> Notice {
        let texts = CommonTexts::get(language);
        if let Self::Cluster(error) = self
            && let Some(wait) = error.codes_paused_for()
        {
            let seconds = wait.as_secs().to_string();
            let text = texts.codes_paused(&seconds);
            return Notice::new(Tone::Warning, &text);
        }
        match self {
            Self::Cluster(error) => {
                let wait = error
                    .retry_delay()
                    .filter(|_| error.is(ErrorReason::RateLimited));
                let text = wait.map(|wait| rate_limited(texts, wait));
                let held = error
                    .metadata("change_kind")
                    .filter(|_| error.is(ErrorReason::AccessOnHold));
                let held = held.map(|kind| i18n::holds::refusal(HoldTexts::get(language), kind));
                let text = text.or(held.map(|sentences| language.sentences(&sentences)));
                let text = text.unwrap_or_else(|| explain(error, language, submitted));
                Notice {
                    reference: error.metadata("reference").unwrap_or_default().to_owned(),
                    ..Notice::new(Tone::Bad, &text)
                }
            }
            Self::Fields(form) => Notice {
                fields: form.errors.clone(),
                reference: form.reference.clone(),
                ..Notice::new(Tone::Bad, "")
            },
            Self::Invalid(text) => Notice::new(Tone::Bad, text),
            Self::LoginRequired => Notice::new(Tone::Neutral, texts.login_ended),
            Self::NotFound => Notice::new(Tone::Bad, texts.not_found),
            Self::Internal(_) => Notice::new(Tone::Bad, texts.internal),
        }
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        if error.is(ErrorReason::TokenExpired) {
            Self::LoginRequired
        } else {
            Self::Cluster(Box::new(error))
        }
    }
}

/// Leaves the failure in the response. The page middleware renders it in the visitor's language.
impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (self.status(), axum::Extension(self)).into_response()
    }
}

pub(super) fn is_unavailable(error: &client::Error) -> bool {
    error.is_transient()
        || error.is(ErrorReason::CentreNotServing)
        || error.is(ErrorReason::HashingQueueFull)
}

/// Whether the cause is a bug or the portal's configuration, not the person's input.
fn is_fault(error: &client::Error) -> bool {
    let is_misconfigured = matches!(
        error.known_reason(),
        Some(
            ErrorReason::CallerUnknown
                | ErrorReason::CallerNotRegistered
                | ErrorReason::PortalNotRegistered
                | ErrorReason::RequestBodyDiffers
                | ErrorReason::RequestFromTheFuture
                | ErrorReason::RequestTooOld
        )
    );
    error.code() == Code::Internal || error.reason().is_none() || is_misconfigured
}

/// The cluster reports an unknown account and another firm's account alike.
fn is_not_found(error: &client::Error) -> bool {
    error.code() == Code::NotFound || error.is(ErrorReason::OtherParticipant)
}

fn is_flow_over(error: &client::Error) -> bool {
    matches!(
        error.known_reason(),
        Some(
            ErrorReason::ProcedureEnded
                | ErrorReason::AlreadyDone
                | ErrorReason::LineChanged
                | ErrorReason::StepUpRequired
        )
    )
}

/// States the cluster's wait, rounded up so that a person who follows it is not refused again.
fn rate_limited(texts: &CommonTexts, wait: Duration) -> String {
    let seconds = wait.as_millis().div_ceil(1000).max(2);
    match seconds {
        ..120 => texts.wait_seconds(&seconds.to_string()),
        _ => texts.wait_minutes(&seconds.div_ceil(60).to_string()),
    }
}

/// Returns the portal's own wording if it has one, and otherwise the cluster's.
fn explain(error: &client::Error, language: Language, submitted: bool) -> String {
    let texts = CommonTexts::get(language);
    let p = AuthenticatorTexts::get(language);
    let text = match error.known_reason() {
        _ if error.outcome_unknown() && submitted => texts.outcome_unknown,
        _ if is_unavailable(error) => texts.unavailable,
        _ if is_closed(error) => texts.session_closed,
        _ if is_fault(error) => texts.internal,
        _ if is_flow_over(error) => texts.start_again,
        _ if is_not_found(error) => texts.not_found,
        Some(ErrorReason::CredentialsRejected) => texts.credentials_rejected,
        Some(ErrorReason::RateLimited) => texts.rate_limited,
        Some(ErrorReason::TooMany) => texts.too_many,
        Some(ErrorReason::WrongPortal) => texts.wrong_portal,
        Some(ErrorReason::ApplicationDenied) => texts.application_denied,
        Some(ErrorReason::Malformed(RequestField::UserId)) => texts.bad_user_id,
        Some(ErrorReason::MakerIsChecker) => texts.maker_is_checker,
        Some(ErrorReason::IssuerChoseEmail) => texts.issuer_chose_email,
        Some(ErrorReason::ChangeRequestDecided | ErrorReason::ChangeRequestExpired) => {
            texts.request_decided
        }
        Some(ErrorReason::ChangeRequestOutdated | ErrorReason::EtagMismatch) => {
            texts.account_changed
        }
        Some(ErrorReason::AccountExists | ErrorReason::IdUsedBefore) => texts.id_taken,
        Some(ErrorReason::AlreadySo) => texts.already_so,
        Some(ErrorReason::NoEmail) => texts.no_email,
        Some(ErrorReason::InitiationRequired) => texts.not_set_up,
        Some(ErrorReason::NotAllowed) => texts.not_allowed,
        Some(ErrorReason::PasskeysOff) => p.passkeys_off,
        Some(ErrorReason::PasskeyOnBranch) => p.passkey_on_branch,
        Some(ErrorReason::PasskeyNotAllowed) => p.not_allowed,
        Some(ErrorReason::PasskeyNeedsSecondHalf) => p.half_wrong,
        Some(ErrorReason::Malformed(RequestField::Passkey)) => p.failed,
        Some(ErrorReason::PhishingResistantRequired) => p.required_refusal,
        Some(ErrorReason::AuthenticatorExists) => p.exists,
        Some(ErrorReason::AuthenticatorLimit) => p.limit,
        Some(ErrorReason::LastAuthenticator) => p.last,
        Some(ErrorReason::PasswordResetRefused) => p.reset_refused,
        Some(ErrorReason::RecoveryCodesOff) => p.codes_off,
        Some(ErrorReason::RecoveryOnBranch) => p.codes_on_branch,
        Some(
            ErrorReason::Malformed(_)
            | ErrorReason::MalformedMessage
            | ErrorReason::MalformedRequestId,
        ) => texts.bad_value,
        _ => return i18n::cluster_refusal(language, error),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stated_wait_is_never_shorter_than_the_real_one() {
        let texts = CommonTexts::get(Language::english());
        for (wait_ms, stated) in [(29_001, "30 seconds"), (840_001, "15 minutes")] {
            let text = rate_limited(texts, Duration::from_millis(wait_ms));
            assert!(text.contains(stated), "{text}");
        }
    }
}
