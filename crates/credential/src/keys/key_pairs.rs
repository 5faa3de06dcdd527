//! The decrypted keys that sign OpenID Connect tokens. `jose` generates and uses them.

use std::sync::{Arc, Mutex};

use ring::signature::{EcdsaKeyPair, RsaKeyPair};

/// The key pairs of one digest key, each with its `kid`.
pub(crate) struct KeyPairs {
    /// The stored form that they were decrypted from.
    pub(crate) encrypted: Vec<u8>,
    pub(crate) rsa: (RsaKeyPair, String),
    pub(crate) ec: (EcdsaKeyPair, String),
}

/// The key pairs that a digest key last decrypted. Parsing them costs as much as a signature.
pub(crate) type KeyPairCache = Mutex<Option<Arc<KeyPairs>>>;
