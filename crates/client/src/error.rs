//! The typed error of a call.

use std::time::Duration;

use proto::ErrorReason;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

/// A failed call: a node's rejection, or a transport failure.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", status.message())]
pub struct Error {
    status: Status,
    details: Box<ErrorDetails>,
    outcome_unknown: bool,
}

impl Error {
    /// Returns the gRPC status code.
    #[must_use]
    pub fn code(&self) -> Code {
        self.status.code()
    }

    /// Returns the stable reason, such as `SESSION_CLOSED`, as it was received. A transport failure
    /// has none. Show or store this, and match on [`Self::known_reason`].
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        let reason = self.details.error_info()?.reason.as_str();
        (!reason.is_empty()).then_some(reason)
    }

    /// Returns the reason, unless there is none or only a newer version knows it.
    #[must_use]
    pub fn known_reason(&self) -> Option<ErrorReason> {
        self.reason().and_then(ErrorReason::parse)
    }

    /// Whether the error has this reason.
    #[must_use]
    pub fn is(&self, reason: ErrorReason) -> bool {
        self.known_reason() == Some(reason)
    }

    /// Returns a metadata value. Every rejection has `reference`, `support` and `support_zh_hant`;
    /// show the reference and the support contact to the user.
    #[must_use]
    pub fn metadata(&self, key: &str) -> Option<&str> {
        self.details
            .error_info()?
            .metadata
            .get(key)
            .map(String::as_str)
    }

    /// Returns the English message. Its wording may change between versions.
    #[must_use]
    pub fn message(&self) -> &str {
        self.status.message()
    }

    /// Returns the message in Traditional Chinese, if the node sent one.
    #[must_use]
    pub fn localised_message(&self) -> Option<&str> {
        Some(&self.details.localized_message()?.message)
    }

    /// Returns how long the node wants the caller to wait before a retry.
    #[must_use]
    pub fn retry_delay(&self) -> Option<Duration> {
        self.details.retry_info()?.retry_delay
    }

    /// For `CODES_PAUSED`, returns how long the person must wait before entering a code. The code
    /// was not checked, nothing was counted, and the login or step-up is still open.
    #[must_use]
    pub fn codes_paused_for(&self) -> Option<Duration> {
        self.retry_delay()
            .filter(|_| self.is(ErrorReason::CodesPaused))
    }

    /// Returns each invalid field or failed precondition, with its description.
    pub fn violations(&self) -> impl Iterator<Item = (&str, &str)> {
        let fields = self.details.bad_request().into_iter();
        let fields = fields.flat_map(|list| &list.field_violations);
        let states = self.details.precondition_failure().into_iter();
        let states = states.flat_map(|list| &list.violations);
        fields
            .map(|item| (item.field.as_str(), item.description.as_str()))
            .chain(states.map(|item| (item.subject.as_str(), item.description.as_str())))
    }

    /// Whether the change may have been applied despite this error. Do not report it as failed,
    /// and do not repeat it under a new request id without reading the current state first.
    ///
    /// A pool also sets this when an earlier attempt was lost and a later one was rejected. For
    /// example, `LINE_CHANGED` proves only that the retry was not applied.
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        self.outcome_unknown
    }

    /// Whether sending the same message again, here or to another node, may succeed.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.code() == Code::Unavailable || response_lost(&self.status, self.reason())
    }

    /// Returns the status as it was received.
    #[must_use]
    pub fn status(&self) -> &Status {
        &self.status
    }

    /// Records that an earlier attempt may have been applied. `ALREADY_DONE` confirms that it was.
    pub(crate) fn after_unknown_outcome(mut self) -> Self {
        self.outcome_unknown = !self.is(ErrorReason::AlreadyDone);
        self
    }
}

/// Whether the request may have reached a node that never reported its result.
fn response_lost(status: &Status, reason: Option<&str>) -> bool {
    if let Some(reason) = reason {
        return ErrorReason::parse(reason) == Some(ErrorReason::OutcomeUnknown);
    }
    let mut causes = std::iter::successors(std::error::Error::source(status), |e| e.source());
    let never_sent = causes.any(|cause| cause.is::<tonic::ConnectError>());
    // tonic reports a timeout or a broken connection under any of these codes.
    let broken = [
        Code::Unavailable,
        Code::DeadlineExceeded,
        Code::Cancelled,
        Code::Unknown,
    ];
    // tonic reports a stopping node's GOAWAY as INTERNAL, with a source error. An INTERNAL that a
    // node sent has no source.
    let is_local = std::error::Error::source(status).is_some();
    (broken.contains(&status.code()) || (is_local && status.code() == Code::Internal))
        && !never_sent
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let mut error = Self {
            details: Box::new(status.get_error_details()),
            status,
            outcome_unknown: false,
        };
        // A node's INTERNAL is not worth a retry, but the fault may have come after the commit.
        error.outcome_unknown =
            response_lost(&error.status, error.reason()) || error.code() == Code::Internal;
        error
    }
}

impl From<&Status> for Error {
    fn from(status: &Status) -> Self {
        status.clone().into()
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        error.status
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Arc;

    use super::*;

    #[test]
    fn reason_of_a_newer_node_keeps_its_name_and_is_not_a_lost_response() {
        let details = ErrorDetails::with_error_info("NEW_REASON", "tidemark", HashMap::new());
        let error = Error::from(Status::with_error_details(Code::Unknown, "no", details));
        assert_eq!(error.reason(), Some("NEW_REASON"));
        assert_eq!(error.known_reason(), None);
        assert!(!error.outcome_unknown());
    }

    #[test]
    fn http2_error_is_retried_and_a_nodes_internal_error_is_not() {
        let mut status = Status::internal("h2 protocol error: http2 error");
        let from_node = Error::from(status.clone());
        assert!(!from_node.is_transient() && from_node.outcome_unknown());
        status.set_source(Arc::new(std::io::Error::other("GOAWAY")));
        let from_transport = Error::from(status);
        assert!(from_transport.is_transient() && from_transport.outcome_unknown());
    }
}
