//! Why a request failed, and how that is explained to the person.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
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
    pub(crate) fn beside(self, reason: &str, field: &str, text: &str) -> Self {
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
    pub(crate) fn is(&self, reason: &str) -> bool {
        matches!(self, Self::Cluster(error) if error.is(reason))
    }

    /// Whether the call needs a later release than some node runs.
    pub(crate) fn needs_upgrade(&self) -> bool {
        self.is("UPGRADE_INCOMPLETE")
            || matches!(self, Self::Cluster(error) if error.code() == tonic::Code::Unimplemented)
    }

    /// Whether the call may have been executed, although its response is lost. A pause of codes is
    /// left out, because its own advice still holds.
    pub(crate) fn lost_response(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.is("ALREADY_DONE")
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
                let wait = error.retry_delay().filter(|_| error.is("RATE_LIMITED"));
                let text = wait.map(|wait| rate_limited(texts, wait));
                let held = error
                    .metadata("change_kind")
                    .filter(|_| error.is("ACCESS_ON_HOLD"));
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
        if error.is("TOKEN_EXPIRED") {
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

fn is_unavailable(error: &client::Error) -> bool {
    error.is_transient() || error.is("CENTRE_NOT_SERVING") || error.is("HASHING_QUEUE_FULL")
}

/// Whether the cause is a bug or the portal's configuration, not the person's input.
fn is_fault(error: &client::Error) -> bool {
    let misconfigured = |reason: &str| {
        let prefixes = ["CALLER_", "CERTIFICATE_", "PORTAL_", "REQUEST_"];
        prefixes.iter().any(|prefix| reason.starts_with(prefix))
    };
    error.code() == Code::Internal || error.reason().is_none_or(misconfigured)
}

/// The cluster reports an unknown account and another firm's account alike.
fn is_not_found(error: &client::Error) -> bool {
    error.code() == Code::NotFound || error.is("OTHER_PARTICIPANT")
}

fn is_flow_over(error: &client::Error) -> bool {
    matches!(
        error.reason(),
        Some("PROCEDURE_ENDED" | "ALREADY_DONE" | "LINE_CHANGED" | "STEP_UP_REQUIRED")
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
    let text = match error.reason().unwrap_or_default() {
        _ if error.outcome_unknown() && submitted => texts.outcome_unknown,
        _ if is_unavailable(error) => texts.unavailable,
        _ if is_closed(error) => texts.session_closed,
        _ if is_fault(error) => texts.internal,
        _ if is_flow_over(error) => texts.start_again,
        _ if is_not_found(error) => texts.not_found,
        "CREDENTIALS_REJECTED" => texts.credentials_rejected,
        "RATE_LIMITED" => texts.rate_limited,
        "TOO_MANY" => texts.too_many,
        "WRONG_PORTAL" => texts.wrong_portal,
        "APPLICATION_DENIED" => texts.application_denied,
        "MALFORMED_USER_ID" => texts.bad_user_id,
        "MAKER_IS_CHECKER" => texts.maker_is_checker,
        "ISSUER_CHOSE_EMAIL" => texts.issuer_chose_email,
        "CHANGE_REQUEST_DECIDED" | "CHANGE_REQUEST_EXPIRED" => texts.request_decided,
        "CHANGE_REQUEST_OUTDATED" | "ETAG_MISMATCH" => texts.account_changed,
        "ACCOUNT_EXISTS" | "ID_USED_BEFORE" => texts.id_taken,
        "ALREADY_SO" => texts.already_so,
        "NO_EMAIL" => texts.no_email,
        "INITIATION_REQUIRED" => texts.not_set_up,
        "NOT_ALLOWED" => texts.not_allowed,
        "PASSKEYS_OFF" => p.passkeys_off,
        "PASSKEY_ON_BRANCH" => p.passkey_on_branch,
        "PASSKEY_NOT_ALLOWED" => p.not_allowed,
        "PASSKEY_NEEDS_SECOND_HALF" => p.half_wrong,
        "MALFORMED_PASSKEY" => p.failed,
        "PHISHING_RESISTANT_REQUIRED" => p.required_refusal,
        "AUTHENTICATOR_EXISTS" => p.exists,
        "AUTHENTICATOR_LIMIT" => p.limit,
        "LAST_AUTHENTICATOR" => p.last,
        "PASSWORD_RESET_REFUSED" => p.reset_refused,
        "RECOVERY_CODES_OFF" => p.codes_off,
        "RECOVERY_ON_BRANCH" => p.codes_on_branch,
        reason if reason.starts_with("MALFORMED_") => texts.bad_value,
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
