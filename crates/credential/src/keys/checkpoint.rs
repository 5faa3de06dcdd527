//! Audit checkpoints: signatures over an audit trail's length and latest hash. With them, an
//! auditor can verify offline that the trail is this cluster's and has not been shortened.
//!
//! The signing key is derived from the key file, so all nodes of a cluster share it.

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use domain::audit::Head;
use domain::line::{LineId, LineRef};
use domain::primitives::id::ClusterId;
use domain::{NodeId, UnixMs};

use crate::statement::Statement;

const PURPOSE: &str = "tidemark audit checkpoint v1";
/// The length of an Ed25519 public key (RFC 8032 §5.1.5).
const PUBLIC_KEY_BYTES: usize = 32;

/// Identifies an audit trail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trail {
    /// A line's audit trail of operations and login attempts. It is identical on every node.
    Line(LineRef),
    /// One node's audit trail of the read requests that it has served.
    Reads {
        /// The cluster.
        cluster: ClusterId,
        /// The node.
        node: NodeId,
    },
}

impl Trail {
    /// The trail's short name: `main`, a branch's session id, or `reads`.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Line(line) => match &line.line {
                LineId::Main => "main",
                LineId::Branch { session, .. } => session.as_str(),
            },
            Self::Reads { .. } => "reads",
        }
    }

    /// The cluster.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        match self {
            Self::Line(line) => line.cluster,
            Self::Reads { cluster, .. } => *cluster,
        }
    }

    fn append_to(&self, statement: Statement) -> Statement {
        match self {
            Self::Reads { cluster, node } => {
                statement.text("reads").bytes(&cluster.0).number(node.0)
            }
            Self::Line(line) => statement
                .text("line")
                .bytes(&line.cluster.0)
                .number(line.epoch)
                .line(&line.line),
        }
    }
}

/// The kind of a checkpoint: intermediate, or the end of an export. The kind is signed, so nobody
/// can cut an export off at an intermediate checkpoint and present it as complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Claim {
    /// An intermediate checkpoint: the trail had reached the signed record, and more may follow.
    End,
    /// An export's final checkpoint: the export holds exactly the records from `first` to the
    /// signed one.
    Export {
        /// The sequence number of the export's first row.
        first: u64,
    },
}

/// The signed content of a checkpoint: an audit trail's length and latest hash at a given time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointBody {
    /// The audit trail.
    pub trail: Trail,
    /// The number of records, and the hash of the last one.
    pub head: Head,
    /// The time of signing, by the signing node's clock.
    pub at: UnixMs,
    /// Whether this is an intermediate checkpoint or the end of an export.
    pub claim: Claim,
}

impl CheckpointBody {
    fn to_bytes(&self, key: u32) -> Vec<u8> {
        let statement = Statement::new(PURPOSE).number(u64::from(key));
        let statement = self.trail.append_to(statement);
        let statement = match self.claim {
            Claim::End => statement.text("end"),
            Claim::Export { first } => statement.text("export").number(first),
        };
        statement
            .number(self.head.sequence)
            .bytes(&self.head.hash.0)
            .number(self.at.0)
            .finish()
    }
}

/// A checkpoint with its signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The signed content.
    pub seen: CheckpointBody,
    /// The id of the key-file entry from which the signing key is derived.
    pub key: u32,
    /// The Ed25519 signature.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

impl Checkpoint {
    /// Whether `key` signed this checkpoint.
    #[must_use]
    pub fn signed_by(&self, key: &PublicKey) -> bool {
        key.verifies(&self.seen.to_bytes(self.key), &self.signature)
    }
}

/// The public key that verifies checkpoints. Displayed in hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey(#[serde(with = "serde_bytes")] pub [u8; PUBLIC_KEY_BYTES]);

impl PublicKey {
    /// Whether this key signed `statement`, which must start with a purpose label.
    pub(crate) fn verifies(&self, statement: &[u8], signature: &[u8]) -> bool {
        let key = UnparsedPublicKey::new(&ED25519, self.0);
        key.verify(statement, signature).is_ok()
    }
}

/// An error from parsing a public key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a checkpoint key is {PUBLIC_KEY_BYTES} bytes in hexadecimal")]
pub struct Malformed;

impl FromStr for PublicKey {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes());
        let bytes = bytes.ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or(Malformed)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER_PERMISSIVE.encode(&self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The private key that signs checkpoints.
pub(crate) struct Signer(Ed25519KeyPair);

impl Signer {
    /// Derives the key from 32 uniformly random bytes. Returns `None` if `ring` rejects them.
    pub(crate) fn from_seed(seed: &[u8; 32]) -> Option<Self> {
        Ed25519KeyPair::from_seed_unchecked(seed).ok().map(Self)
    }

    pub(crate) fn public(&self) -> PublicKey {
        // `digest_of` only copies 32 bytes, which is also the length of an Ed25519 public key.
        PublicKey(crate::digest::digest_of(self.0.public_key()).0)
    }

    pub(crate) fn sign_labelled(&self, statement: &[u8]) -> Vec<u8> {
        self.0.sign(statement).as_ref().to_vec()
    }

    pub(crate) fn sign(&self, key: u32, seen: CheckpointBody) -> Checkpoint {
        Checkpoint {
            signature: self.sign_labelled(&seen.to_bytes(key)),
            key,
            seen,
        }
    }
}

#[cfg(test)]
mod tests {
    use domain::Digest;
    use domain::primitives::id::{ClusterId, SessionId};

    use super::*;
    use crate::entropy::SeededEntropy;
    use crate::keys::key_file;
    use crate::keys::keyring::Keyring;

    fn keyring(seed: u64) -> Keyring {
        let file = key_file::generate(UnixMs(1_686_391_200_000), &SeededEntropy::new(seed));
        Keyring::parse(&file).unwrap()
    }

    fn line() -> LineRef {
        LineRef {
            cluster: ClusterId([7; 16]),
            line: LineId::Branch {
                session: SessionId::parse("S2-2023-06-10").unwrap(),
                genesis: Digest([1; 32]),
            },
            epoch: 1,
        }
    }

    fn body() -> CheckpointBody {
        CheckpointBody {
            trail: Trail::Line(line()),
            head: Head {
                sequence: 57,
                hash: Digest([2; 32]),
            },
            at: UnixMs(1_686_391_200_000),
            claim: Claim::End,
        }
    }

    #[test]
    fn audit_checkpoint_verifies_only_with_the_public_key_of_its_signer() {
        let (ours, theirs) = (keyring(1), keyring(2));
        let checkpoint = ours.sign_checkpoint(body()).unwrap();
        let (_, public) = ours.checkpoint_keys().next().unwrap();
        assert!(checkpoint.signed_by(&public));
        let (_, other) = theirs.checkpoint_keys().next().unwrap();
        assert!(!checkpoint.signed_by(&other));
        assert_eq!(public.to_string().parse(), Ok(public));
    }

    #[test]
    fn every_field_of_a_checkpoint_is_signed() {
        let ours = keyring(1);
        let checkpoint = ours.sign_checkpoint(body()).unwrap();
        let (_, public) = ours.checkpoint_keys().next().unwrap();
        type Change = fn(&mut CheckpointBody);
        let changes: [Change; 9] = [
            |body| {
                body.trail = Trail::Line(LineRef {
                    cluster: ClusterId([8; 16]),
                    ..line()
                })
            },
            |body| {
                body.trail = Trail::Line(LineRef {
                    line: LineId::Main,
                    ..line()
                })
            },
            |body| body.trail = Trail::Line(LineRef { epoch: 2, ..line() }),
            |body| {
                body.trail = Trail::Reads {
                    cluster: ClusterId([7; 16]),
                    node: NodeId(1),
                };
            },
            |body| body.head.sequence = 56,
            |body| body.head.hash = Digest([3; 32]),
            |body| body.at = UnixMs(1),
            |body| body.claim = Claim::Export { first: 0 },
            |body| body.claim = Claim::Export { first: 1 },
        ];
        for change in changes {
            let mut changed = checkpoint.clone();
            change(&mut changed.seen);
            assert!(!changed.signed_by(&public), "{changed:?}");
        }
    }
}
