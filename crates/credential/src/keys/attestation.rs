//! Texts that a node signs with the audit checkpoint key, such as its findings in a drill.

use std::sync::atomic::Ordering;

use data_encoding::HEXLOWER;
use ring::signature::{ED25519, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use crate::keys::checkpoint::{PublicKey, Signer};
use crate::keys::keyring::Keyring;
use crate::statement::Statement;

const PURPOSE: &str = "tidemark node attestation v1";

/// A text that a node of the cluster wrote and signed. All nodes share the key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attestation {
    /// The id of the key in the key file.
    pub key: u32,
    /// The signed text.
    pub text: String,
    /// The Ed25519 signature, in hexadecimal.
    pub signature: String,
}

impl Keyring {
    /// Signs a text with the key in use; none if that key is not held.
    #[must_use]
    pub fn attest(&self, text: String) -> Option<Attestation> {
        let id = self.digesting.load(Ordering::Acquire);
        Some(Attestation::sign(&self.get(id)?.signer, id, text))
    }
}

impl Attestation {
    fn sign(signer: &Signer, key: u32, text: String) -> Self {
        let signature = signer.0.sign(&signed_bytes(key, &text));
        Self {
            key,
            text,
            signature: HEXLOWER.encode(signature.as_ref()),
        }
    }

    /// Whether this key signed it.
    #[must_use]
    pub fn signed_by(&self, key: &PublicKey) -> bool {
        let message = signed_bytes(self.key, &self.text);
        let key = UnparsedPublicKey::new(&ED25519, key.0);
        let signature = HEXLOWER.decode(self.signature.as_bytes());
        signature.is_ok_and(|signature| key.verify(&message, &signature).is_ok())
    }
}

fn signed_bytes(key: u32, text: &str) -> Vec<u8> {
    let statement = Statement::new(PURPOSE).number(u64::from(key));
    statement.text(text).finish()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn another_key_key_id_or_text_does_not_verify() {
        let signer = |seed| Signer::from_seed(&[seed; 32]).unwrap();
        let public = signer(1).public();
        let signed = Attestation::sign(&signer(1), 2, "equal".to_owned());
        assert!(signed.signed_by(&public));
        assert!(!signed.signed_by(&signer(2).public()));
        let (mut other_text, mut other_id) = (signed.clone(), signed);
        other_text.text.push(' ');
        other_id.key += 1;
        assert!(!other_text.signed_by(&public));
        assert!(!other_id.signed_by(&public));
    }
}
