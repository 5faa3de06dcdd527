//! Defines the parts of a gRPC error (code, reason, message, details), and builds them for each
//! `Refusal`.

use std::time::Duration;

use consensus::replication::line;
use consensus::storage::full;
use domain::primitives::id::NodeId;
use domain::{Rejection, UnixMs};
use proto::ErrorReason;
use tonic::Code;

use super::{Field, RETRY_SOON, Refusal, TransportRejection, authenticator, rejection, words};
use crate::admission::hashing;
use crate::config::MESSAGE_BYTES_MAX;
use crate::identity;

/// The maximum number of items that an error lists. A gRPC status is sent in response headers,
/// which clients limit to 16 KiB in total.
pub(super) const LIST_ITEMS_MAX: usize = 20;
/// Maximum length of one item's location, and of its description in a full list, in bytes.
const ITEM_BYTES_MAX: usize = 128;
/// Maximum length of the joined list in the error message, in bytes.
const LIST_BYTES_MAX: usize = 1_024;

/// Truncates a text that exceeds `bytes_max`, and appends an ellipsis.
fn shorten(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let end = text.floor_char_boundary(bytes_max);
        text.truncate(end);
        text.push('…');
    }
}

/// The error detail that accompanies the `ErrorInfo`.
pub(super) enum ErrorDetail {
    None,
    Retry(Duration),
    Precondition(String),
    Fields(Vec<(String, String)>),
    Repeat(String),
}

pub(super) struct ErrorSpec {
    pub(super) reason: ErrorReason,
    /// The reason's wire name. Private, so that only a member of the enum can set it.
    name: String,
    pub(super) message: String,
    pub(super) extra: ErrorDetail,
    pub(super) metadata: Vec<(&'static str, String)>,
    /// A Traditional Chinese text that overrides the built-in translation of the reason.
    pub(super) chinese: Option<String>,
}

impl ErrorSpec {
    pub(super) fn new(reason: ErrorReason, message: impl Into<String>) -> Self {
        Self {
            reason,
            name: reason.as_str().to_owned(),
            message: message.into(),
            extra: ErrorDetail::None,
            metadata: Vec::new(),
            chinese: None,
        }
    }

    pub(super) fn invalid(reason: ErrorReason, field: &str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            extra: ErrorDetail::Fields(vec![(field.to_owned(), message.clone())]),
            ..Self::new(reason, message)
        }
    }

    fn malformed(field: &str, should_be: &str) -> Self {
        let (reason, name) = ErrorReason::for_field(field);
        Self {
            name,
            ..Self::invalid(reason, field, format!("{field} must be {should_be}"))
        }
    }

    pub(super) fn reason_name(&self) -> &str {
        &self.name
    }

    /// An error that lists the first problems and counts the rest, so that it fits in the headers.
    pub(super) fn problems(reason: ErrorReason, mut problems: Vec<(String, String)>) -> Self {
        let more = problems.len().saturating_sub(LIST_ITEMS_MAX);
        problems.truncate(LIST_ITEMS_MAX);
        // The items of a short list share the room of a full one.
        let share = LIST_ITEMS_MAX * ITEM_BYTES_MAX / problems.len().max(1);
        for (at, what) in &mut problems {
            shorten(at, ITEM_BYTES_MAX);
            shorten(what, share.min(LIST_BYTES_MAX));
        }
        let mut message = problems
            .iter()
            .map(|(at, what)| {
                if at.is_empty() {
                    what.clone()
                } else {
                    format!("{at}: {what}")
                }
            })
            .collect::<Vec<_>>()
            .join("; ");
        shorten(&mut message, LIST_BYTES_MAX);
        if more > 0 {
            message.push_str(&format!("; and {more} more"));
        }
        Self {
            extra: ErrorDetail::Fields(problems),
            ..Self::new(reason, message)
        }
    }

    pub(super) fn precondition(reason: ErrorReason, message: impl Into<String>) -> Self {
        Self {
            extra: ErrorDetail::Precondition(String::new()),
            ..Self::new(reason, message)
        }
    }

    /// Whether the API tells a caller to send the same message again after this error.
    pub(super) fn invites_retry(&self) -> bool {
        self.reason.code() == Code::Unavailable
            || self.reason == ErrorReason::CentreNotServing
            || matches!(self.extra, ErrorDetail::Retry(_))
    }

    pub(super) fn retry(reason: ErrorReason, after: Duration, message: impl Into<String>) -> Self {
        Self {
            extra: ErrorDetail::Retry(after),
            ..Self::new(reason, message)
        }
    }

    pub(super) fn unknown_outcome(request_id: String) -> Self {
        Self {
            extra: ErrorDetail::Repeat(request_id),
            ..Self::new(
                ErrorReason::OutcomeUnknown,
                "the request may or may not have been executed; repeat it with the same request_id",
            )
        }
    }

    pub(super) fn about(mut self, subject: &str) -> Self {
        self.extra = ErrorDetail::Precondition(subject.to_owned());
        self
    }

    pub(super) fn in_chinese(mut self, text: Option<String>) -> Self {
        self.chinese = text;
        self
    }

    pub(super) fn with(mut self, key: &'static str, value: impl ToString) -> Self {
        self.metadata.push((key, value.to_string()));
        self
    }
}

pub(super) fn from_refusal(refusal: Refusal) -> ErrorSpec {
    match refusal {
        Refusal::Rejected { rejection, clock } => rejection::from_rejection(rejection, clock),
        Refusal::CredentialsRejected => ErrorSpec::new(
            ErrorReason::CredentialsRejected,
            "the user id, password or code is incorrect. Each code works only once: if you have \
             just used one, wait for the next",
        ),
        Refusal::TokenExpired => rejection::from_rejection(Rejection::TokenEnded, UnixMs(0)),
        Refusal::Caller(error) => from_identity_error(&error),
        Refusal::Line(error) => from_line_error(error),
        Refusal::OutcomeUnknown { request_id } => ErrorSpec::unknown_outcome(request_id),
        Refusal::Hashing(error) => from_hashing_error(error),
        Refusal::TransportRejection(why) => from_transport_rejection(why),
        Refusal::Malformed { field, should_be } => {
            let (Field::Required(name) | Field::Other(name)) = field;
            ErrorSpec::malformed(name, &should_be)
        }
        Refusal::Problems { reason, problems } => ErrorSpec::problems(reason, problems),
        Refusal::Password(refusal) => {
            use credential::password::rules::Refusal as Rule;
            let reason = match refusal {
                Rule::TooShort { .. } => ErrorReason::PasswordTooShort,
                Rule::Breached => ErrorReason::PasswordBreached,
                Rule::Common | Rule::UserId | Rule::ParticipantId | Rule::Email => {
                    ErrorReason::PasswordBlocked
                }
            };
            ErrorSpec::invalid(reason, "new_password", refusal.to_string())
                .in_chinese(Some(words::password_rule(refusal)))
        }
        Refusal::PasswordTooLong => ErrorSpec::invalid(
            ErrorReason::PasswordTooLong,
            "new_password",
            format!(
                "the password is too long: use at most {} characters",
                credential::secret::PASSWORD_LENGTH_MAX
            ),
        )
        .in_chinese(Some(format!(
            "密碼太長，請使用最多 {} 個字元",
            credential::secret::PASSWORD_LENGTH_MAX
        ))),
        Refusal::PasskeyOriginRefused { origin } => authenticator::origin_refused(&origin),
        Refusal::PasskeyInvalid { why } => authenticator::passkey_invalid(&why),
        Refusal::AlreadyOpen { session } => ErrorSpec::precondition(
            ErrorReason::AlreadyOpen,
            format!("session {session} was already opened; nothing was changed"),
        )
        .about("session")
        .with("session", session),
        Refusal::CentreChanging { session } => ErrorSpec::retry(
            ErrorReason::CentreChanging,
            RETRY_SOON,
            format!(
                "session {session} is starting at this centre; nothing was changed. Try again \
                 shortly"
            ),
        )
        .with("session", session),
        Refusal::Changeover { centre } => {
            let message = "logins are moving between the data centres, or the serving one does not \
                           respond; nothing was changed. Try again shortly";
            let spec = ErrorSpec::retry(ErrorReason::CentreChanging, RETRY_SOON, message);
            centre.iter().fold(spec, |spec, at| spec.with("centre", at))
        }
        Refusal::ShadowClosed { why } => ErrorSpec::precondition(
            ErrorReason::SessionClosed,
            format!("the drill site is closed: {why}; see `tidemark session list`"),
        )
        .about("session"),
        Refusal::ShadowElsewhere { centre } => ErrorSpec::precondition(
            ErrorReason::CentreNotServing,
            format!("shadow drills run at data centre {centre}"),
        )
        .about("centre")
        .with("centre", centre)
        .with("next", "send the request to a node of that centre"),
        Refusal::DrillLoginOnly => ErrorSpec::new(
            ErrorReason::DrillLoginOnly,
            "this is a drill site, where you can only log in and out; use the usual site for \
             everything else",
        ),
        Refusal::NoEvidence { why } => {
            ErrorSpec::precondition(ErrorReason::NoEvidence, why).about("session")
        }
        Refusal::AuditUnavailable { why } => ErrorSpec::precondition(ErrorReason::NoEvidence, why)
            .about("session")
            .with(
                "next",
                "try again, or use another node with --node; tidemark \
             doctor shows which nodes lack a trail",
            ),
        Refusal::CheckFailed { check, text } => ErrorSpec::precondition(
            ErrorReason::CheckFailed,
            format!("{text}; nothing was changed"),
        )
        .with("check", check),
        Refusal::NotPromoted { why } => ErrorSpec::precondition(
            ErrorReason::NotPromoted,
            format!("{why}; nothing was promoted"),
        ),
        Refusal::NotReinstated { why } => ErrorSpec::precondition(
            ErrorReason::NotReinstated,
            format!("{why}; nothing was changed"),
        ),
        Refusal::NotOpened { why } => {
            ErrorSpec::precondition(ErrorReason::NotOpened, format!("{why}; nothing was opened"))
                .about("session")
        }
        Refusal::PrimaryReachable { centre, nodes } => {
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            ErrorSpec::precondition(
                ErrorReason::PrimaryAnswers,
                format!(
                    "the primary is reachable (node {} of {centre}); nothing was opened. Open the \
                     session normally with `tidemark session open`",
                    nodes.join(", ")
                ),
            )
            .about("session")
            .with("centre", centre)
        }
        Refusal::NotFenced { centre, stopped } => ErrorSpec::precondition(
            ErrorReason::NotFenced,
            format!(
                "{centre} is not fenced: no majority of its nodes could be stopped \
                 ({stopped} confirmed \
                 a stop), and no fence hook stopped it. Nothing was promoted, and this centre's \
                 nodes stay frozen. Fence it and retry, or run `tidemark centre release`"
            ),
        )
        .with("centre", centre),
        Refusal::SwitchoverCancelled { to } => ErrorSpec::precondition(
            ErrorReason::SwitchoverGivenUp,
            format!(
                "the switchover was cancelled because {to} did not catch up in \
            time; the primary \
                 is unchanged. Check `tidemark status` and try again"
            ),
        )
        .with("to", to),
        Refusal::BranchRunning { session, nodes } => ErrorSpec::precondition(
            ErrorReason::BranchRuns,
            format!(
                "the branch of {session} is running on node {}; close the session, or wait for \
                 its end",
                listed_nodes(&nodes)
            ),
        )
        .about("session"),
        Refusal::NotRefused {
            session,
            nodes,
            until,
        } => ErrorSpec::precondition(
            ErrorReason::OutsideSession,
            format!(
                "{session} cannot be abandoned before {until} unless a majority of its nodes \
                 agree not to start its branch; agreed so far: node {}",
                listed_nodes(&nodes)
            ),
        )
        .about("session"),
        Refusal::Explained {
            refusal,
            message,
            next,
        } => {
            let mut spec = from_refusal(*refusal).with("next", next);
            if let Some(message) = message {
                spec.message = message;
            }
            spec
        }
        Refusal::EtagMismatch => ErrorSpec::new(
            ErrorReason::EtagMismatch,
            "the resource changed since it was read; read it again and retry",
        ),
        Refusal::AmbiguousName(name) => {
            let (owner, addressee) = (&name.owner, &name.addressee);
            let chinese =
                format!("這是 {owner} 的登入名稱，也是 {addressee} 的電郵地址。請使用用戶識別碼。");
            ErrorSpec::precondition(ErrorReason::AmbiguousName, name.to_string())
                .in_chinese(Some(chinese))
                .with("owner", owner)
                .with("addressee", addressee)
        }
        Refusal::NotFound { what } => {
            ErrorSpec::new(ErrorReason::NotFound, format!("there is no {what}"))
        }
        Refusal::NotAllowed { why } => ErrorSpec::new(ErrorReason::NotAllowed, why),
        Refusal::DataLoss { what, .. } | Refusal::Internal(what) if full::is_cause_of(&what) => {
            disk_full()
        }
        Refusal::DataLoss { reason, what } => ErrorSpec::new(reason, what),
        Refusal::Internal(_) => ErrorSpec::new(
            ErrorReason::Internal,
            "internal error; give the reference to an operator, who can find the cause in the \
             node's log",
        ),
    }
}

/// A caller acts as it does when a node shuts down, which this one does if it cannot write its log.
fn disk_full() -> ErrorSpec {
    let message = "this node's disk is full; nothing is damaged. Use another node";
    let next = "free space on the node's data disk; see docs/runbooks/alerts.md#disk-space";
    ErrorSpec::retry(ErrorReason::NodeStopping, RETRY_SOON, message).with("next", next)
}

fn listed_nodes(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "(none)".to_owned();
    }
    let texts: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

fn from_line_error(error: line::Error) -> ErrorSpec {
    match error {
        line::Error::NoLeader => ErrorSpec::retry(
            ErrorReason::NoLeader,
            RETRY_SOON,
            "the cluster has no leader at the moment; nothing was changed. Try again shortly",
        ),
        line::Error::SecondaryUnreachable => ErrorSpec::retry(
            ErrorReason::SecondaryUnreachable,
            RETRY_SOON,
            "the secondary centre is not acknowledging writes, and the replication mode requires \
             it; nothing was changed. Try again shortly",
        ),
        line::Error::OutcomeUnknown => ErrorSpec::unknown_outcome(String::new()),
        line::Error::WrongLine { detail } => ErrorSpec::new(ErrorReason::LineChanged, detail),
        line::Error::ClockOff => ErrorSpec::retry(
            ErrorReason::ClockOff,
            RETRY_SOON,
            "this node's clock differs from its peers'; use another node",
        ),
        line::Error::Stopped => ErrorSpec::retry(
            ErrorReason::CentreChanging,
            RETRY_SOON,
            "this node has stopped serving the line; try again, or use another node",
        ),
        line::Error::Storage(detail) if full::is_cause_of(&detail) => disk_full(),
        line::Error::Storage(detail) => ErrorSpec::new(ErrorReason::LogDamaged, detail),
        line::Error::TooLarge { .. } => ErrorSpec::invalid(
            ErrorReason::TooLarge,
            "",
            "the request is too large; split it into smaller ones",
        ),
    }
}

fn from_transport_rejection(why: TransportRejection) -> ErrorSpec {
    match why {
        TransportRejection::Malformed => ErrorSpec::new(
            ErrorReason::MalformedMessage,
            "the message is not a valid request for this RPC; nothing was changed. Compare the \
             client's protos with the service's (gRPC reflection describes them)",
        ),
        TransportRejection::TooLarge => ErrorSpec::new(
            ErrorReason::MessageTooLarge,
            format!(
                "the message exceeds {MESSAGE_BYTES_MAX} bytes; nothing was changed. Split it \
                 into smaller requests"
            ),
        )
        .with("bytes_max", MESSAGE_BYTES_MAX),
        TransportRejection::Compression => ErrorSpec::new(
            ErrorReason::UnsupportedCompression,
            "the call's grpc-encoding is not supported; use gzip or no compression",
        ),
        TransportRejection::UnknownRpc => ErrorSpec::new(
            ErrorReason::UnknownRpc,
            "this listener has no such RPC; check the port, because each listener offers \
             different services",
        ),
    }
}

fn from_hashing_error(error: hashing::Error) -> ErrorSpec {
    match error {
        hashing::Error::QueueFull => {
            ErrorSpec::retry(ErrorReason::HashingQueueFull, RETRY_SOON, error.to_string())
        }
        hashing::Error::Stopped => ErrorSpec::retry(
            ErrorReason::NodeStopping,
            RETRY_SOON,
            "this node is shutting down; use another node",
        ),
        hashing::Error::Failed(fault) => {
            tracing::error!(%fault, "password hashing failed");
            from_refusal(Refusal::Internal(fault.to_string()))
        }
    }
}

fn from_identity_error(error: &identity::Error) -> ErrorSpec {
    use identity::Error as E;
    match error {
        E::NoCertificate | E::Certificate(_) | E::OtherCluster => {
            ErrorSpec::new(ErrorReason::CallerUnknown, error.to_string())
        }
        E::WrongListener { .. }
        | E::NotRegistered { .. }
        | E::OtherKey { .. }
        | E::FormerNode(_) => ErrorSpec::new(ErrorReason::CallerNotRegistered, error.to_string()),
        E::NotFounded => rejection::from_rejection(Rejection::NotFounded, UnixMs(0)),
    }
}
