//! Signs the results of a drill's checks, and exported bundles of evidence. It uses the same key as
//! the audit trail's checkpoints.

use data_encoding::HEXLOWER;
use domain::Digest;
use serde::{Deserialize, Serialize};

use crate::keys::checkpoint::PublicKey;
use crate::keys::keyring::Keyring;
use crate::statement::Statement;

const PURPOSE: &str = "tidemark node attestation v1";
const BUNDLE_PURPOSE: &str = "tidemark evidence bundle v1";

/// A text that a node wrote and signed. All nodes share the signing key, so the signature
/// identifies only the cluster.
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

/// Signs the content hash of an evidence bundle. Returns `None` if the active key is not loaded.
#[must_use]
pub fn sign_bundle(keyring: &Keyring, content: &Digest) -> Option<Vec<u8>> {
    keyring.sign_labelled(&bundle_bytes(content))
}

/// Whether `key` signed an evidence bundle with this content hash.
#[must_use]
pub fn is_bundle_signature(key: &PublicKey, content: &Digest, signature: &[u8]) -> bool {
    key.verifies(&bundle_bytes(content), signature)
}

fn bundle_bytes(content: &Digest) -> Vec<u8> {
    Statement::new(BUNDLE_PURPOSE).bytes(&content.0).finish()
}

fn signed_bytes(text: &str) -> Vec<u8> {
    Statement::new(PURPOSE).text(text).finish()
}
