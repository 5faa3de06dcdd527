//! Texts that a node signs with the audit checkpoint key, such as its findings in a drill.

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::keys::checkpoint::PublicKey;
use crate::keys::keyring::Keyring;
use crate::statement::Statement;

const PURPOSE: &str = "tidemark node attestation v1";

/// A text that a node of the cluster wrote and signed. All nodes share the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attestation {
    /// The signed text.
    pub text: String,
    /// The Ed25519 signature, in hexadecimal.
    pub signature: String,
}

impl Attestation {
    /// Signs a text with the active key. Returns `None` if that key is not loaded.
    #[must_use]
    pub fn sign(keyring: &Keyring, text: String) -> Option<Self> {
        let signature = HEXLOWER.encode(&keyring.sign_labelled(&signed_bytes(&text))?);
        Some(Self { text, signature })
    }

    /// Whether `key` signed this attestation.
    #[must_use]
    pub fn signed_by(&self, key: &PublicKey) -> bool {
        let signature = HEXLOWER.decode(self.signature.as_bytes());
        signature.is_ok_and(|signature| key.verifies(&signed_bytes(&self.text), &signature))
    }
}

fn signed_bytes(text: &str) -> Vec<u8> {
    Statement::new(PURPOSE).text(text).finish()
}
