//! The bundle's timestamp record, and the SHA-256 hash that a timestamp covers.

use sha2::{Digest as _, Sha256};

/// The first byte of a record that holds a token.
const TOKEN: u8 = 0;
/// The first byte of a record that holds the reason why there is no token.
const FAILED: u8 = 1;

/// The result of the signing node's request to a timestamp authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TimestampRecord {
    /// The RFC 3161 token, in DER.
    Token(Vec<u8>),
    /// Why the node got no token.
    Failed(String),
}

impl TimestampRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Token(token) => [[TOKEN].as_slice(), token.as_slice()].concat(),
            Self::Failed(reason) => [[FAILED].as_slice(), reason.as_bytes()].concat(),
        }
    }

    pub(super) fn decode(content: &[u8]) -> Option<Self> {
        match content {
            [TOKEN, token @ ..] => Some(Self::Token(token.to_vec())),
            [FAILED, reason @ ..] => Some(Self::Failed(String::from_utf8_lossy(reason).into())),
            _ => None,
        }
    }
}

/// The length and hash of a bundle's first bytes. Timestamp authorities do not accept BLAKE3.
#[derive(Debug, Clone, Default)]
pub(crate) struct Imprint {
    context: Sha256,
    pub(crate) length: u64,
}

impl Imprint {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
        self.length += bytes.len() as u64;
    }

    pub(crate) fn sha256(&self) -> [u8; 32] {
        self.context.clone().finalize().into()
    }
}
