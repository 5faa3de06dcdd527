//! Maps every refusal and failure to a gRPC status (AIP-193).
//!
//! Each status has an `ErrorInfo` with a stable reason, the support contact and a reference id
//! (R11). Errors for end users also have a Traditional Chinese text (R12). None quotes a secret.
//! The reasons and their gRPC codes are those of [`ErrorReason`].

use std::collections::HashMap;
use std::time::Duration;

use consensus::replication::line;
use domain::access::policy::SupportText;
use domain::audit::help_desk::{Cause, Reference};
use domain::directory::account::login_name::AmbiguousName;
use domain::primitives::id::{CentreName, NodeId, SessionId};
use domain::schedule::calendar::Zone;
use domain::{Rejection, UnixMs};
use proto::ErrorReason;
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt};
use uuid::Uuid;

use spec::ErrorDetail;

use crate::admission::hashing;
use crate::identity;

mod authenticator;
mod caller;
mod centre;
mod keys;
mod migration;
mod rejection;
mod spec;
mod words;

/// The domain of every `ErrorInfo`.
pub const DOMAIN: &str = "tidemark";

/// The default retry delay for transient errors.
const RETRY_SOON: Duration = Duration::from_millis(500);
const RETRY_LATER: Duration = Duration::from_secs(60);

/// A request field, named as on the wire, for `MALFORMED_<FIELD>` errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// A required enum or message field.
    Required(&'static str),
    /// Any other field.
    Other(&'static str),
}

/// The reason why a request was rejected before it reached its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransportRejection {
    /// The message is compressed with an unsupported algorithm.
    Compression,
    /// The message cannot be decoded as the RPC's request type.
    Malformed,
    /// The message exceeds the listener's size limit.
    TooLarge,
    /// The listener has no RPC of this name.
    UnknownRpc,
}

/// The reason why a call failed. `from_refusal` converts it to a gRPC status.
#[derive(Debug)]
pub enum Refusal {
    /// The state machine rejected the command.
    Rejected {
        /// The state machine's reason.
        rejection: Rejection,
        /// The line's time when it rejected the command. Retry delays are measured from this time.
        clock: UnixMs,
    },
    /// A password, code or card was wrong, or the account or factor does not exist. All cases get
    /// the same error, so that it reveals nothing about the account.
    CredentialsRejected,
    /// The call's token is missing, unknown or expired.
    TokenExpired,
    /// The caller could not be identified, or may not use this listener.
    Caller(identity::Error),
    /// The line could not serve the call, for example because it has no leader.
    Line(line::Error),
    /// The command may or may not have been committed. The client must retry with the same id.
    OutcomeUnknown {
        /// The call's request id; empty if it had none.
        request_id: String,
    },
    /// Password hashing failed or was refused.
    Hashing(hashing::Error),
    /// The request was rejected before it reached its handler.
    TransportRejection(TransportRejection),
    /// A request field is malformed.
    Malformed {
        /// The malformed field.
        field: Field,
        /// The expected form. Completes the sentence "`field` must be ...".
        should_be: String,
    },
    /// A file or a list of rows has one or more errors.
    Problems {
        /// The stable `ErrorInfo` reason.
        reason: ErrorReason,
        /// The location and description of each error.
        problems: Vec<(String, String)>,
    },
    /// The new password breaks a password rule, which the error names (S18).
    Password(credential::password::rules::Refusal),
    /// The new password exceeds the maximum length.
    PasswordTooLong,
    /// A passkey was used on a page whose origin the policy does not allow.
    PasskeyOriginRefused {
        /// The origin in the client data. It is untrusted text.
        origin: String,
    },
    /// A new passkey failed verification.
    PasskeyInvalid {
        /// The cause.
        why: String,
    },
    /// The session was opened already.
    AlreadyOpen {
        /// The session's id.
        session: SessionId,
    },
    /// This centre should serve the session, but the session's branch is still starting or
    /// restarting.
    CentreChanging {
        /// The session's id.
        session: SessionId,
    },
    /// Logins are moving between the centres, or the centre that should serve them is silent.
    Changeover {
        /// The centre that should serve, as far as this node knows.
        centre: Option<CentreName>,
    },
    /// The call is for a shadow drill (one that runs beside production), but no such drill is
    /// serving now.
    ShadowClosed {
        /// The cause.
        why: &'static str,
    },
    /// The call is for a shadow drill (one that runs beside production). Only the secondary serves
    /// those, and this node is not there.
    ShadowElsewhere {
        /// The secondary centre.
        centre: CentreName,
    },
    /// A front end or back end that is registered for drills may only log people in and out and
    /// check tokens, but it called another method.
    DrillLoginOnly,
    /// The evidence about a branch, which rollover records, has not reached this node or enough
    /// nodes yet.
    NoEvidence {
        /// A description of the missing evidence.
        why: String,
    },
    /// This node cannot read the audit records that were requested.
    AuditUnavailable {
        /// The cause.
        why: String,
    },
    /// A pre-flight check failed.
    CheckFailed {
        /// The check's name.
        check: String,
        /// The problem that the check found.
        text: String,
    },
    /// The promotion cannot be done as requested.
    NotPromoted {
        /// The cause.
        why: String,
    },
    /// The old primary cannot be reinstated as requested.
    NotReinstated {
        /// The cause.
        why: String,
    },
    /// The secondary was asked to open a session without the primary, and cannot do so.
    NotOpened {
        /// The cause.
        why: String,
    },
    /// The secondary was asked to open a session without the primary, but the primary is reachable.
    PrimaryReachable {
        /// The primary centre.
        centre: CentreName,
        /// The primary's reachable nodes.
        nodes: Vec<NodeId>,
    },
    /// Nothing was promoted, because the old primary is not fenced and may still be running.
    NotFenced {
        /// The old primary centre.
        centre: CentreName,
        /// The number of the old primary's nodes that have confirmed that they stopped.
        stopped: u32,
    },
    /// The switchover was cancelled because the target centre did not catch up in time.
    SwitchoverCancelled {
        /// The centre that did not become the primary.
        to: CentreName,
    },
    /// The session cannot be abandoned before its end, because its branch is running.
    BranchRunning {
        /// The session's id.
        session: SessionId,
        /// The nodes that run the branch.
        nodes: Vec<NodeId>,
    },
    /// The session cannot be abandoned before its end, because too few of the secondary's nodes
    /// have promised never to start its branch.
    NotRefused {
        /// The session's id.
        session: SessionId,
        /// The nodes that have promised never to start the branch.
        nodes: Vec<NodeId>,
        /// From this time, the session can be abandoned without the nodes' promises.
        until: UnixMs,
    },
    /// Wraps another refusal, and adds advice for the current situation. The gRPC code and the
    /// reason stay the same.
    Explained {
        /// The original refusal.
        refusal: Box<Refusal>,
        /// A message that replaces the original refusal's, if set.
        message: Option<String>,
        /// The caller's next step.
        next: String,
    },
    /// An operator or administrator gave a name that could mean two people.
    AmbiguousName(AmbiguousName),
    /// The resource has changed since the caller read it.
    EtagMismatch,
    /// The resource does not exist. Returned only to callers who are allowed to know that.
    NotFound {
        /// A description of the missing resource.
        what: String,
    },
    /// The caller may not do this.
    NotAllowed {
        /// The error message: the forbidden operation, and who may perform it.
        why: String,
    },
    /// The node's store is damaged, or digests differ.
    DataLoss {
        /// The stable `ErrorInfo` reason.
        reason: ErrorReason,
        /// A description of the damage.
        what: String,
    },
    /// An internal error. The text is logged, and is not sent to the caller.
    Internal(String),
}

impl Refusal {
    /// Builds the refusal for a malformed field.
    #[must_use]
    pub fn malformed(field: Field, should_be: &str) -> Self {
        Self::Malformed {
            field,
            should_be: should_be.to_owned(),
        }
    }

    /// Builds the refusal for a command that the state machine rejected. `clock` is the line's time
    /// at that moment.
    #[must_use]
    pub fn rejected(rejection: Rejection, clock: UnixMs) -> Self {
        Self::Rejected { rejection, clock }
    }

    /// Adds advice on what the caller should do next. Also replaces the message, if one is given.
    pub(crate) fn explained(self, message: Option<String>, next: impl Into<String>) -> Self {
        Self::Explained {
            refusal: Box::new(self),
            message,
            next: next.into(),
        }
    }

    /// The stable reason that the caller would get in the status.
    pub(crate) fn reason(self) -> String {
        spec::from_refusal(self).reason_name().to_owned()
    }

    /// The message that the caller would get in the status.
    pub(crate) fn message(self) -> String {
        spec::from_refusal(self).message
    }

    /// Builds an internal error from its cause.
    pub(crate) fn internal(cause: impl ToString) -> Self {
        Self::Internal(cause.to_string())
    }

    /// Whether the state machine rejected the command for this reason.
    pub(crate) fn is(&self, rejection: &Rejection) -> bool {
        self.rejection() == Some(rejection)
    }

    /// Returns the state machine's rejection, if this is a `Rejected` refusal.
    #[must_use]
    pub fn rejection(&self) -> Option<&Rejection> {
        if let Self::Rejected { rejection, .. } = self {
            Some(rejection)
        } else {
            None
        }
    }
}

impl From<line::Error> for Refusal {
    fn from(error: line::Error) -> Self {
        Self::Line(error)
    }
}

impl From<AmbiguousName> for Refusal {
    fn from(name: AmbiguousName) -> Self {
        Self::AmbiguousName(name)
    }
}

impl From<hashing::Error> for Refusal {
    fn from(error: hashing::Error) -> Self {
        Self::Hashing(error)
    }
}

impl From<credential::keys::encryption::Error> for Refusal {
    fn from(error: credential::keys::encryption::Error) -> Self {
        Self::Internal(error.to_string())
    }
}

/// Converts a refusal to a gRPC status that names the `support` contact.
#[must_use]
pub fn from_refusal(refusal: Refusal, support: &SupportText) -> Status {
    from_refusal_at(refusal, support, (UnixMs(0), &Zone::default()), None)
}

/// Creates the reference of a refusal that has no audit record. Unless it holds a cause that the
/// response reveals anyway, it looks like a recorded one (S23).
fn unrecorded_reference(reason: ErrorReason, now: UnixMs) -> Reference {
    #[cfg(not(feature = "simulation"))]
    let seed = Uuid::new_v4();
    // A random id would make two simulation runs with the same seed differ.
    #[cfg(feature = "simulation")]
    let seed = Uuid::nil();
    revealed_cause(reason)
        .and_then(|cause| Reference::unrecorded(now, cause))
        .unwrap_or_else(|| Reference::new(now, seed.as_bytes()))
}

/// The help desk's cause for a reason, if the reason reveals one.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "most reasons have the cause of their gRPC code"
)]
fn revealed_cause(reason: ErrorReason) -> Option<Cause> {
    Some(match reason {
        ErrorReason::RateLimited => Cause::TooManyAttempts,
        ErrorReason::SessionClosed => Cause::SessionClosed,
        ErrorReason::CentreNotServing | ErrorReason::HashingQueueFull => Cause::Unavailable,
        ErrorReason::ProcedureEnded => Cause::Expired,
        ErrorReason::MethodOff => Cause::MethodOff,
        ErrorReason::RecoveryCodesOff | ErrorReason::RecoveryOnBranch => Cause::RecoveryNotOffered,
        ErrorReason::PasswordResetRefused => Cause::ResetNotOffered,
        ErrorReason::PasskeyOnBranch => Cause::PasskeyNotInSession,
        _ if reason.is_weak_password() => Cause::WeakPassword,
        _ if reason.code() == tonic::Code::Unavailable => Cause::Unavailable,
        _ if reason.code() == tonic::Code::InvalidArgument => Cause::InvalidInput,
        _ if reason.code() == tonic::Code::FailedPrecondition => Cause::Other,
        _ => return None,
    })
}

/// As [`from_refusal`], but shows the times in the message in the time zone `zone`. `recorded` is
/// the reference in the refusal's audit record.
#[must_use]
pub fn from_refusal_at(
    refusal: Refusal,
    support: &SupportText,
    (now, zone): (UnixMs, &Zone),
    recorded: Option<Reference>,
) -> Status {
    let fault = if let Refusal::Internal(fault) = &refusal {
        Some(fault.clone())
    } else {
        None
    };
    let mut spec = spec::from_refusal(refusal);
    let reference = recorded.unwrap_or_else(|| unrecorded_reference(spec.reason, now));
    match fault {
        Some(fault) if consensus::storage::full::is_cause_of(&fault) => {
            tracing::error!(%reference, fault, "the disk is full, so a request was refused");
        }
        Some(fault) => tracing::error!(%reference, fault, "internal error in a request"),
        None => {}
    }
    spec.message = zone.localise(&spec.message);
    let name = spec.reason_name().to_owned();
    let mut details = ErrorDetails::new();
    let mut metadata = HashMap::from([
        ("reference".to_owned(), reference.to_string()),
        ("support".to_owned(), support.english.clone()),
        ("support_zh_hant".to_owned(), support.chinese.clone()),
    ]);
    for (key, value) in spec.metadata {
        metadata.insert(key.to_owned(), value);
    }
    details.set_error_info(name.clone(), DOMAIN, metadata);
    let built_in = || words::chinese(spec.reason).map(str::to_owned);
    if let Some(text) = spec.chinese.clone().or_else(built_in) {
        details.set_localized_message("zh-Hant", text);
    }
    match spec.extra {
        ErrorDetail::None => {}
        ErrorDetail::Retry(after) => {
            details.set_retry_info(Some(after));
        }
        ErrorDetail::Precondition(subject) => {
            details.add_precondition_failure_violation(name, subject, spec.message.clone());
        }
        ErrorDetail::Fields(fields) => {
            for (field, what) in fields {
                details.add_bad_request_violation(field, what);
            }
        }
        ErrorDetail::Repeat(request_id) => {
            details.set_request_info(request_id, "");
        }
    }
    Status::with_error_details(spec.reason.code(), spec.message, details)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail loudly")]
mod tests;
