//! The errors of key sources and wrapped key files.

use credential::keys::key_file::Malformed;

/// A failure to wrap or unwrap a key file. It never contains a key or a PIN.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The key file is invalid.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The key file is wrapped, and no source was given. Holds the names of its wraps.
    #[error("the key file is wrapped (wraps: {0}), and no key source is set")]
    NeedsSource(String),
    /// The token rejected the PIN. Another attempt with it could lock the token.
    #[error("{0}")]
    PinRejected(String),
    /// The source works, but its key did not make the wrap.
    #[error("wrong key: the source's key did not make this wrap, or the wrap was altered")]
    WrongKey,
    /// The source is invalid, is unavailable or has failed.
    #[error("{0}")]
    Source(String),
}

impl Error {
    /// Whether the token rejected the PIN. Do not retry until the PIN has changed.
    #[must_use]
    pub fn is_pin_rejected(&self) -> bool {
        matches!(self, Self::PinRejected(_))
    }

    /// Whether the file is wrapped, and no source was given.
    #[must_use]
    pub fn needs_source(&self) -> bool {
        matches!(self, Self::NeedsSource(_))
    }
}
