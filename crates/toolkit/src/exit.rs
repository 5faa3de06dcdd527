//! Exit codes, and the error type of every command.

use std::fmt;
use std::process::ExitCode;

use evidence::Severity;
use proto::ErrorReason;
use serde_json::{Map, Value};

/// The next step when replicas disagree.
pub const ESCALATE: &str = "change nothing, preserve the data directories, and escalate; \
                                   tidemark status --nodes shows each node's digest";

/// The exit codes. Their numbers are part of the interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Exit {
    /// Done and verified.
    Done = 0,
    /// An internal error in this binary or a node.
    Internal = 1,
    /// Wrong usage, or a confirmation is missing.
    Usage = 2,
    /// A precondition failed; nothing was changed.
    PreCheck = 3,
    /// Refused by policy, session or approval; nothing was changed.
    Refused = 4,
    /// The outcome is unknown: retry with the same request id.
    Unknown = 5,
    /// Done, with loss or degraded.
    Loss = 6,
    /// Digests or records that must be equal differ: escalate.
    Mismatch = 7,
    /// The state is already as requested; nothing was changed.
    Already = 8,
    /// A token rejected its PIN; nothing was changed. A retry could lock the token.
    PinRejected = 9,
}

impl Exit {
    /// The number that the process ends with.
    #[must_use]
    pub fn code(self) -> u8 {
        self as u8
    }

    /// The reason that scripts get for a failure without a more specific one.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Self::Done => "DONE",
            Self::Internal => ErrorReason::Internal.as_str(),
            Self::Usage => "USAGE",
            Self::PreCheck => "PRECONDITION_FAILED",
            Self::Refused => "REFUSED",
            Self::Unknown => ErrorReason::OutcomeUnknown.as_str(),
            Self::Loss => "LOSS",
            Self::Mismatch => "MISMATCH",
            Self::Already => ErrorReason::AlreadySo.as_str(),
            Self::PinRejected => "PIN_REJECTED",
        }
    }
}

impl From<Severity> for Exit {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Loss => Self::Loss,
            Severity::Incomplete => Self::Internal,
            Severity::Mismatch => Self::Mismatch,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The reason of a command to which no node responded.
pub const UNREACHABLE: &str = "UNREACHABLE";

/// A command's error: what failed, and what to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// How the process ends.
    pub exit: Exit,
    /// The description of the problem.
    pub what: String,
    /// The next step, if one is known.
    pub next: Option<String>,
    /// The stable reason for scripts: a node's, or one that the command found itself.
    pub reason: Option<String>,
    /// Data for scripts, such as the items that wait. Boxed to keep every `Result` small.
    pub details: Option<Box<Map<String, Value>>>,
}

impl Failure {
    /// A failure without a next step.
    #[must_use]
    pub fn new(exit: Exit, what: impl Into<String>) -> Self {
        Self {
            exit,
            what: what.into(),
            next: None,
            reason: None,
            details: None,
        }
    }

    /// Wrong usage.
    #[must_use]
    pub fn usage(what: impl Into<String>) -> Self {
        Self::new(Exit::Usage, what)
    }

    /// A precondition failed, and nothing was changed.
    #[must_use]
    pub fn pre_check(what: impl Into<String>) -> Self {
        Self::new(Exit::PreCheck, what)
    }

    /// A file or a trail is newer than this binary, which can neither pass nor fail it.
    #[must_use]
    pub fn newer(what: impl Into<String>) -> Self {
        Self::pre_check(what)
            .next("it is not verified; use the tidemark version that wrote it, or a later one")
    }

    /// An internal error.
    #[must_use]
    pub fn internal(what: impl Into<String>) -> Self {
        Self::new(Exit::Internal, what)
    }

    /// Two things differ that must be equal.
    #[must_use]
    pub fn mismatch(what: impl Into<String>) -> Self {
        Self::new(Exit::Mismatch, what)
    }

    /// Sets the next step.
    #[must_use]
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }

    /// Sets the stable reason. List a new one in `docs/operate/process.md`.
    #[must_use]
    pub fn with_reason(mut self, reason: &str) -> Self {
        self.reason = Some(reason.to_owned());
        self
    }

    /// Returns the reason, if it is one of the API that this binary knows.
    #[must_use]
    pub fn known_reason(&self) -> Option<ErrorReason> {
        self.reason.as_deref().and_then(ErrorReason::parse)
    }

    /// Whether the failure has this reason.
    #[must_use]
    pub fn is(&self, reason: ErrorReason) -> bool {
        self.known_reason() == Some(reason)
    }

    /// Adds a key to the details.
    #[must_use]
    pub fn with_detail(mut self, key: &str, value: Value) -> Self {
        let details = self.details.get_or_insert_default();
        details.insert(key.to_owned(), value);
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        if let Some(next) = &self.next {
            write!(f, "\n  next: {next}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

/// Names the file that could not be read or written.
pub fn file_failure(act: &str, path: &std::path::Path, error: &std::io::Error) -> Failure {
    Failure::pre_check(format!("cannot {act} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_exit_has_its_number() {
        let codes: Vec<u8> = [
            Exit::Done,
            Exit::Internal,
            Exit::Usage,
            Exit::PreCheck,
            Exit::Refused,
            Exit::Unknown,
            Exit::Loss,
            Exit::Mismatch,
            Exit::Already,
            Exit::PinRejected,
        ]
        .into_iter()
        .map(Exit::code)
        .collect();
        assert_eq!(codes, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    }
}
