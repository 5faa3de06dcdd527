//! The errors of a PKCS#11 token. None contains a PIN.

use cryptoki::error::Error::Pkcs11;

/// An error from naming, opening or using a key on a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The URI is malformed.
    #[error("invalid PKCS#11 URI: {0}")]
    Uri(String),
    /// The module cannot be loaded or initialised.
    #[error("cannot load the PKCS#11 module {0}; check module-path and the module's configuration")]
    Module(String),
    /// No token or key matches the URI, or several do.
    #[error("{0}")]
    NotFound(String),
    /// There is no usable PIN, so no login was tried.
    #[error("no PIN for the PKCS#11 token: {0}")]
    NoPin(String),
    /// The PIN is wrong, expired or locked, or a wrong one would lock the token. Do not retry.
    #[error("cannot log in to the PKCS#11 token \"{token}\": {reason}")]
    PinRejected {
        /// The token's label.
        token: String,
        /// The cause and the next step.
        reason: &'static str,
    },
    /// Decryption failed.
    #[error("wrong key: the PKCS#11 key did not wrap this value, or the value is damaged")]
    WrongKey,
    /// The private key does not belong to the given public key.
    #[error("the private key on the PKCS#11 token does not match its public key or certificate")]
    OtherKey,
    /// The key or token cannot do the job.
    #[error("cannot use the PKCS#11 key: {0}")]
    Unsuitable(&'static str),
    /// The module did not return in time.
    #[error("the PKCS#11 module did not respond within {0} s; check the token and its connection")]
    Timeout(u64),
    /// Any other failure of a call.
    #[error("the PKCS#11 token failed ({0}); check that it is still connected")]
    Call(String),
}

impl Error {
    /// Whether another attempt with the same PIN could lock the token.
    #[must_use]
    pub fn is_pin_rejected(&self) -> bool {
        matches!(self, Self::PinRejected { .. })
    }

    /// Whether the token works, but its key did not wrap the value.
    #[must_use]
    pub fn is_wrong_key(&self) -> bool {
        *self == Self::WrongKey
    }
}

/// The library's own text is a paragraph of the standard. Vendors' manuals list these names.
pub(super) fn describe(error: &cryptoki::error::Error) -> String {
    if let Pkcs11(code, function) = error {
        return format!("C_{function:?} returned {code:?}");
    }
    error.to_string()
}

impl From<cryptoki::error::Error> for Error {
    fn from(error: cryptoki::error::Error) -> Self {
        Self::Call(describe(&error))
    }
}
