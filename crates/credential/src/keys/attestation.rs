//! Signs the results of a drill's checks, and exported bundles of evidence. It uses the same key as
//! the audit trail's checkpoints. A node also signs its results with its own key.

use data_encoding::HEXLOWER;
use domain::Digest;
use serde::{Deserialize, Serialize};

use crate::keys::checkpoint::PublicKey;
use crate::keys::keyring::Keyring;
use crate::keys::node_key::NodeSigner;
use crate::statement::Statement;

const PURPOSE: &str = "tidemark node attestation v1";
const BUNDLE_PURPOSE: &str = "tidemark evidence bundle v1";
const ACCESS_PURPOSE: &str = "tidemark access report v1";
const NODE_PURPOSE: &str = "tidemark node signature v1";
/// The start of the JSON member that holds a node's own signature.
const NODE_MEMBER: &str = r#","node_signature":""#;

/// A text that a node wrote and signed. All nodes share the key of `signature`, so it identifies
/// only the cluster. The node's own signature is the last member of the JSON object in `text`,
/// because released drill runners refuse an unknown field here.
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

    /// Like `sign`, but first adds the node's own signature to `text`, which must be a JSON object
    /// with at least one member.
    #[must_use]
    pub fn sign_as_node(keyring: &Keyring, node: &NodeSigner, mut text: String) -> Option<Self> {
        let signature = HEXLOWER.encode(&node.sign_labelled(&node_bytes(&text)));
        text.pop().filter(|last| *last == '}')?;
        Self::sign(keyring, format!("{text}{NODE_MEMBER}{signature}\"}}"))
    }

    /// Whether the text carries a node's own signature, valid or not.
    #[must_use]
    pub fn has_node_signature(&self) -> bool {
        self.split_node_signature().is_some()
    }

    /// Whether the node that holds `key` signed the text.
    #[must_use]
    pub fn signed_by_node(&self, key: &PublicKey) -> bool {
        self.split_node_signature().is_some_and(|(start, hex)| {
            let signed = node_bytes(&format!("{start}}}"));
            let signature = HEXLOWER.decode(hex.as_bytes());
            signature.is_ok_and(|signature| key.verifies(&signed, &signature))
        })
    }

    fn split_node_signature(&self) -> Option<(&str, &str)> {
        self.text.strip_suffix("\"}")?.rsplit_once(NODE_MEMBER)
    }
}

fn node_bytes(text: &str) -> Vec<u8> {
    Statement::new(NODE_PURPOSE).text(text).finish()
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

/// Signs the content hash of an access report. Returns `None` if the active key is not loaded.
#[must_use]
pub fn sign_access_report(keyring: &Keyring, content: &Digest) -> Option<Vec<u8>> {
    keyring.sign_labelled(&access_bytes(content))
}

/// Whether `key` signed an access report with this content hash.
#[must_use]
pub fn is_access_report_signature(key: &PublicKey, content: &Digest, signature: &[u8]) -> bool {
    key.verifies(&access_bytes(content), signature)
}

fn access_bytes(content: &Digest) -> Vec<u8> {
    Statement::new(ACCESS_PURPOSE).bytes(&content.0).finish()
}

fn bundle_bytes(content: &Digest) -> Vec<u8> {
    Statement::new(BUNDLE_PURPOSE).bytes(&content.0).finish()
}

fn signed_bytes(text: &str) -> Vec<u8> {
    Statement::new(PURPOSE).text(text).finish()
}
