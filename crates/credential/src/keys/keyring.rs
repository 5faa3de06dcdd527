//! The keys that a node has loaded, and which of them are active.
//!
//! The key file holds encryption keys, and digest keys for keyed hashes and signatures. A separate
//! subkey is derived for each use, so no subkey both encrypts and signs. The oldest key of each
//! kind is active until the cluster activates another (`Keyring::set_active_keys`).
//! `Keyring::reload` adds the file's new keys, and keeps removed keys that are still needed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use ring::{aead, hkdf, hmac};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use domain::access::keys::CheckpointKey;
use domain::primitives::id::{ClusterId, NodeId};
use domain::{Digest, UnixMs};

use crate::digest::digest_of;
use crate::keys::checkpoint::{Checkpoint, CheckpointBody, PublicKey, Signer};
use crate::keys::key_file;
use crate::keys::key_file::{Malformed, Purpose, Row};
use crate::keys::key_pairs::KeyPairCache;
use crate::statement::Statement;

const PROOF_PURPOSE: &str = "tidemark key proof v1";
const NODE_PROOF_PURPOSE: &str = "tidemark key proof of a node v1";
const DIGEST_PURPOSE: &str = "tidemark keyed digest v1";

/// A mismatch between the node's key file and the cluster's keys.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The cluster uses a key that the file does not hold.
    #[error(
        "the key file does not hold key {id}, which the cluster uses: add it and restart the node"
    )]
    Missing {
        /// The key's id.
        id: u32,
    },
    /// The file's key differs from the cluster's key with the same id.
    #[error(
        "key {id} in the key file is not the cluster's: check that the file belongs to this \
         cluster"
    )]
    Wrong {
        /// The key's id.
        id: u32,
    },
    /// A key in the file changed while the node was running.
    #[error("key {id} in the key file has changed: restore the previous file")]
    Changed {
        /// The key's id.
        id: u32,
    },
}

/// The subkeys derived from one key of the key file.
pub(crate) struct Key {
    purpose: Purpose,
    created: UnixMs,
    pub(crate) cipher: aead::LessSafeKey,
    digest: hmac::Key,
    proof: hmac::Key,
    signer: Signer,
    /// The HKDF key from which each backup file's own key is derived.
    backup: hkdf::Prk,
    pub(crate) key_pairs: KeyPairCache,
}

/// The keys that this node has loaded, and which of them are active.
pub struct Keyring {
    keys: RwLock<BTreeMap<u32, Arc<Key>>>,
    encryption_key: AtomicU32,
    digest_key: AtomicU32,
    /// Each digest key's activation time, oldest first. Empty until `set_active_keys` is called.
    schedule: RwLock<Vec<(UnixMs, u32)>>,
}

/// A copy shares the keys, but later changes to either keyring do not affect the other.
impl Clone for Keyring {
    fn clone(&self) -> Self {
        let schedule = self.schedule.read().unwrap_or_else(PoisonError::into_inner);
        Self {
            keys: RwLock::new(self.loaded().into_iter().collect()),
            encryption_key: AtomicU32::new(self.encryption_key_id()),
            digest_key: AtomicU32::new(self.digest_key_id()),
            schedule: RwLock::new(schedule.clone()),
        }
    }
}

/// A key's fingerprint: a MAC that identifies the key without revealing it. The cluster stores one
/// for each key, so that a starting node can check that it has the right key file.
pub use domain::topology::cluster::KeyProof as Proof;

/// A digest that only holders of the key file can compute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyedDigest {
    /// The id of the key that made the digest.
    pub key: u32,
    /// The digest.
    pub digest: Digest,
}

impl Keyring {
    /// Parses a plain key file.
    ///
    /// # Errors
    /// [`Malformed`] if the text is invalid or wrapped, or lacks an encryption key or a digest key.
    pub fn parse(text: &str) -> Result<Self, Malformed> {
        if crate::keys::wrapped::is_wrapped(text) {
            return Err(Malformed::Wrapped);
        }
        let mut keys = BTreeMap::new();
        for row in key_file::parse(text)? {
            keys.insert(row.id, Arc::new(Key::derive(&row)?));
        }
        let oldest = |purpose: Purpose| {
            keys.iter()
                .find(|(_, key)| key.purpose == purpose)
                .map(|(id, _)| AtomicU32::new(*id))
                .ok_or(Malformed::None {
                    purpose: purpose.name(),
                })
        };
        Ok(Self {
            encryption_key: oldest(Purpose::Seal)?,
            digest_key: oldest(Purpose::Digest)?,
            schedule: RwLock::default(),
            keys: RwLock::new(keys),
        })
    }

    /// Updates the loaded keys from a newly parsed key file. A key that has left the file is
    /// dropped, unless it is active or `needed`. If the file has changed a key, the loaded value is
    /// kept.
    ///
    /// # Errors
    /// The first [`Error::Missing`] or [`Error::Changed`]. All other keys are still updated.
    pub fn reload(&self, file: Self, needed: impl Fn(u32) -> bool) -> Result<(), Error> {
        let found = file
            .keys
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        let mut first_error = None;
        let used = [self.encryption_key_id(), self.digest_key_id()];
        keys.retain(|id, _| {
            let gone = !found.contains_key(id);
            let kept = needed(*id) || used.contains(id);
            if gone && kept {
                first_error.get_or_insert(Error::Missing { id: *id });
            }
            !gone || kept
        });
        for (id, key) in found {
            match keys.get(&id) {
                Some(loaded) if loaded.is_same_key(&key) => {}
                Some(_) => {
                    first_error.get_or_insert(Error::Changed { id });
                }
                None => {
                    keys.insert(id, key);
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Activates `encryption_key`, and the digest key that is due at `now`. `schedule` lists each
    /// digest key's activation time. If either gives no key, the active key of that kind stays.
    ///
    /// # Errors
    /// [`Error::Missing`] if this node lacks one of the keys. The other is still activated.
    pub fn set_active_keys(
        &self,
        encryption_key: Option<u32>,
        mut schedule: Vec<(UnixMs, u32)>,
        now: UnixMs,
    ) -> Result<(), Error> {
        schedule.sort_unstable();
        let used = [encryption_key, scheduled_key(&schedule, now)]
            .into_iter()
            .flatten();
        let done = used.map(|id| self.use_key(id)).collect::<Vec<_>>();
        *self
            .schedule
            .write()
            .unwrap_or_else(PoisonError::into_inner) = schedule;
        done.into_iter().collect()
    }

    /// Makes this the active encryption key or digest key. Call it only once every node is known to
    /// have the key.
    ///
    /// # Errors
    /// [`Error::Missing`] if this node lacks the key.
    pub fn use_key(&self, id: u32) -> Result<(), Error> {
        let key = self.get(id).ok_or(Error::Missing { id })?;
        match key.purpose {
            Purpose::Seal => self.encryption_key.store(id, Ordering::Release),
            Purpose::Digest => self.digest_key.store(id, Ordering::Release),
        }
        Ok(())
    }

    /// The id, purpose and creation time of each loaded key.
    pub fn keys(&self) -> impl Iterator<Item = (u32, Purpose, UnixMs)> + use<> {
        let loaded = self.loaded().into_iter();
        loaded.map(|(id, key)| (id, key.purpose, key.created))
    }

    fn loaded(&self) -> Vec<(u32, Arc<Key>)> {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        keys.iter()
            .map(|(id, key)| (*id, Arc::clone(key)))
            .collect()
    }

    /// The id of the key that encrypts new values.
    #[must_use]
    pub fn encryption_key_id(&self) -> u32 {
        self.encryption_key.load(Ordering::Acquire)
    }

    fn digest_key_id(&self) -> u32 {
        self.digest_key.load(Ordering::Acquire)
    }

    /// Returns the fingerprint (`Proof`) of each loaded key.
    #[must_use]
    pub fn proofs(&self, cluster: ClusterId) -> Vec<Proof> {
        let loaded = self.loaded().into_iter();
        loaded.map(|(id, key)| key.prove(cluster, id)).collect()
    }

    /// Returns the fingerprint (`Proof`) of one key, or `None` if the key is not loaded.
    #[must_use]
    pub fn proof(&self, cluster: ClusterId, id: u32) -> Option<Proof> {
        Some(self.get(id)?.prove(cluster, id))
    }

    /// Returns a MAC that proves that `node` holds the key, or `None` if the key is not loaded.
    /// Each node's MAC is different, so one node cannot copy another's.
    #[must_use]
    pub fn node_proof(&self, cluster: ClusterId, id: u32, node: NodeId) -> Option<Digest> {
        let key = self.get(id)?;
        let statement = node_statement(cluster, id, node, key.purpose);
        Some(digest_of(hmac::sign(&key.proof, &statement)))
    }

    /// Verifies the MAC from `node_proof`, which shows that `node` holds the key. Returns `None` if
    /// the local node lacks the key.
    #[must_use]
    pub fn verify_node_proof(
        &self,
        cluster: ClusterId,
        id: u32,
        node: NodeId,
        code: &Digest,
    ) -> Option<bool> {
        let key = self.get(id)?;
        let statement = node_statement(cluster, id, node, key.purpose);
        Some(hmac::verify(&key.proof, &statement, &code.0).is_ok())
    }

    /// Checks that the loaded keys match the cluster's key fingerprints (`proofs`). Extra keys are
    /// allowed, because a new key is added to the file before the cluster is told about it.
    ///
    /// # Errors
    /// [`Error::Missing`] or [`Error::Wrong`] for the first mismatch. The node must not start.
    pub fn check(&self, cluster: ClusterId, proofs: &[Proof]) -> Result<(), Error> {
        for proof in proofs {
            let id = proof.id;
            let key = self.get(id).ok_or(Error::Missing { id })?;
            let statement = proof_statement(cluster, id, &key);
            hmac::verify(&key.proof, &statement, &proof.code.0).map_err(|_| Error::Wrong { id })?;
        }
        Ok(())
    }

    /// Computes a keyed hash of a value that must not be stored in clear. One example is an unknown
    /// user id, which is often a password typed into the wrong field. `context` provides domain
    /// separation.
    #[must_use]
    pub fn digest(&self, context: &str, value: &[u8]) -> KeyedDigest {
        self.digest_by(self.digest_key_id(), context, value)
    }

    /// Like `digest`, but uses the key that was active at time `at`. A retried call then has the
    /// same digest on every node, even across a key rotation.
    #[must_use]
    pub fn digest_at(&self, at: UnixMs, context: &str, value: &[u8]) -> KeyedDigest {
        let schedule = self.schedule.read().unwrap_or_else(PoisonError::into_inner);
        let key = scheduled_key(&schedule, at).unwrap_or_else(|| self.digest_key_id());
        drop(schedule);
        self.digest_by(key, context, value)
    }

    /// Hashes the value with each scheduled digest key except the active one, newest first. The
    /// results match digests that were stored before a key rotation.
    #[must_use]
    pub fn former_digests(&self, context: &str, value: &[u8]) -> Vec<KeyedDigest> {
        let schedule = self.schedule.read().unwrap_or_else(PoisonError::into_inner);
        let keys: Vec<u32> = schedule.iter().rev().map(|(_, key)| *key).collect();
        drop(schedule);
        let in_use = self.digest_key_id();
        keys.into_iter()
            .filter(|key| *key != in_use)
            .map(|key| self.digest_by(key, context, value))
            .collect()
    }

    fn digest_by(&self, key: u32, context: &str, value: &[u8]) -> KeyedDigest {
        let digest = match self.get(key) {
            Some(found) => found.keyed_digest(context, value),
            // Unreachable: `parse`, `use_key` and `reload` keep the active key loaded.
            None => Digest::ZERO,
        };
        KeyedDigest { key, digest }
    }

    /// Signs an audit checkpoint. Returns `None` if the active key is not loaded, which `parse` and
    /// `use_key` prevent.
    #[must_use]
    pub fn sign_checkpoint(&self, body: CheckpointBody) -> Option<Checkpoint> {
        let id = self.digest_key_id();
        Some(self.get(id)?.signer.sign(id, body))
    }

    /// The public keys that verify checkpoints, one for each loaded digest key.
    pub fn checkpoint_keys(&self) -> impl Iterator<Item = (u32, PublicKey)> + use<> {
        let loaded = self.loaded().into_iter();
        let digest_keys = loaded.filter(|(_, key)| !key.is_encryption_key());
        digest_keys.map(|(id, key)| (id, key.signer.public()))
    }

    /// Signs `statement` with the key that signs audit checkpoints. It must begin with a label that
    /// names its purpose.
    pub(crate) fn sign_labelled(&self, statement: &[u8]) -> Option<Vec<u8>> {
        let key = self.get(self.digest_key_id())?;
        Some(key.signer.sign_labelled(statement))
    }

    pub(crate) fn get(&self, id: u32) -> Option<Arc<Key>> {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        keys.get(&id).map(Arc::clone)
    }
}

impl Key {
    fn derive(row: &Row) -> Result<Self, Malformed> {
        let malformed = || Malformed::Secret { id: row.id };
        let secret = row.secret()?;
        // The secret is already uniformly random. HKDF only separates the subkeys.
        let root =
            hkdf::Salt::new(hkdf::HKDF_SHA256, b"tidemark key file v1").extract(secret.as_ref());
        let cipher: aead::UnboundKey = root
            .expand(&[b"seal"], &aead::AES_256_GCM)
            .map_err(|_| malformed())?
            .into();
        let mac = |use_for: &'static [u8]| -> Result<hmac::Key, Malformed> {
            Ok(root
                .expand(&[use_for], hmac::HMAC_SHA256)
                .map_err(|_| malformed())?
                .into())
        };
        let mut seed = Zeroizing::new([0; 32]);
        root.expand(&[b"checkpoint"], hkdf::HKDF_SHA256)
            .and_then(|okm| okm.fill(seed.as_mut()))
            .map_err(|_| malformed())?;
        let signer = Signer::from_seed(&seed).ok_or_else(malformed)?;
        root.expand(&[b"backup"], hkdf::HKDF_SHA256)
            .and_then(|okm| okm.fill(seed.as_mut()))
            .map_err(|_| malformed())?;
        let backup = hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, seed.as_ref());
        Ok(Self {
            purpose: row.purpose,
            created: UnixMs(row.created_ms),
            cipher: aead::LessSafeKey::new(cipher),
            digest: mac(b"digest")?,
            proof: mac(b"proof")?,
            signer,
            backup,
            key_pairs: KeyPairCache::default(),
        })
    }

    /// Derives a backup file's key from its salt. Returns `None` if the derivation fails.
    pub(crate) fn backup_file_key(&self, salt: &[u8]) -> Option<aead::LessSafeKey> {
        let context = [b"file".as_slice(), salt];
        let key = self.backup.expand(&context, &aead::AES_256_GCM).ok()?;
        Some(aead::LessSafeKey::new(aead::UnboundKey::from(key)))
    }

    /// Whether both keys have the same secret and purpose. Compares public keys, not secrets.
    fn is_same_key(&self, other: &Self) -> bool {
        self.purpose == other.purpose && self.signer.public() == other.signer.public()
    }

    fn prove(&self, cluster: ClusterId, id: u32) -> Proof {
        let signs = !self.is_encryption_key();
        Proof {
            id,
            purpose: self.purpose,
            code: digest_of(hmac::sign(&self.proof, &proof_statement(cluster, id, self))),
            public: signs.then(|| CheckpointKey(self.signer.public().0)),
        }
    }

    pub(crate) fn is_encryption_key(&self) -> bool {
        self.purpose == Purpose::Seal
    }

    fn keyed_digest(&self, context: &str, value: &[u8]) -> Digest {
        let statement = Statement::new(DIGEST_PURPOSE).text(context).bytes(value);
        digest_of(hmac::sign(&self.digest, &statement.finish()))
    }
}

/// Returns the id of the digest key that is active at time `at`. `schedule` must be sorted by time.
fn scheduled_key(schedule: &[(UnixMs, u32)], at: UnixMs) -> Option<u32> {
    let latest = schedule.iter().rev().find(|(from, _)| *from <= at);
    latest.map(|(_, id)| *id)
}

fn node_statement(cluster: ClusterId, id: u32, node: NodeId, purpose: Purpose) -> Vec<u8> {
    Statement::new(NODE_PROOF_PURPOSE)
        .bytes(&cluster.0)
        .number(u64::from(id))
        .text(purpose.name())
        .number(node.0)
        .finish()
}

fn proof_statement(cluster: ClusterId, id: u32, key: &Key) -> Vec<u8> {
    Statement::new(PROOF_PURPOSE)
        .bytes(&cluster.0)
        .number(u64::from(id))
        .text(key.purpose.name())
        .finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;
    use crate::keys::key_file::{add, generate};

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn file(seed: u64) -> Zeroizing<String> {
        generate(UnixMs(1_686_391_200_000), &SeededEntropy::new(seed))
    }

    fn keyring(text: &str) -> Keyring {
        Keyring::parse(text).unwrap()
    }

    #[test]
    fn generated_key_file_parses() {
        let keyring = keyring(&file(1));
        let made = UnixMs(1_686_391_200_000);
        assert_eq!(
            keyring.keys().collect::<Vec<_>>(),
            [(1, Purpose::Seal, made), (2, Purpose::Digest, made)]
        );
        assert_eq!(keyring.encryption_key_id(), 1);
    }

    #[test]
    fn key_file_with_a_wrong_or_missing_key_fails_the_comparison_with_the_cluster_keys() {
        let (ours, theirs) = (keyring(&file(1)), keyring(&file(2)));
        let proofs = ours.proofs(CLUSTER);
        assert_eq!(ours.check(CLUSTER, &proofs), Ok(()));
        assert_eq!(theirs.check(CLUSTER, &proofs), Err(Error::Wrong { id: 1 }));
        assert_eq!(
            ours.check(ClusterId([8; 16]), &proofs),
            Err(Error::Wrong { id: 1 })
        );
        let rotated = keyring(&with_third(1, Purpose::Seal));
        assert_eq!(rotated.check(CLUSTER, &proofs), Ok(()));
        assert_eq!(
            ours.check(CLUSTER, &rotated.proofs(CLUSTER)),
            Err(Error::Missing { id: 3 })
        );
    }

    #[test]
    fn new_key_is_used_only_after_activation() {
        let keyring = keyring(&with_third(1, Purpose::Seal));
        assert_eq!(keyring.encryption_key_id(), 1);
        assert_eq!(keyring.use_key(3), Ok(()));
        assert_eq!(keyring.encryption_key_id(), 3);
        assert_eq!(keyring.use_key(4), Err(Error::Missing { id: 4 }));
        assert_eq!(keyring.encryption_key_id(), 3);
    }

    fn with_third(seed: u64, purpose: Purpose) -> Zeroizing<String> {
        let mut text = file(seed);
        add(&mut text, 3, UnixMs(0), purpose, &SeededEntropy::new(3));
        text
    }

    #[test]
    fn proof_of_key_possession_verifies_only_for_the_same_node_and_key() {
        let (ours, theirs) = (keyring(&file(1)), keyring(&file(2)));
        let (one, two) = (NodeId(1), NodeId(2));
        let code = ours.node_proof(CLUSTER, 1, one).unwrap();
        let verify =
            |keyring: &Keyring, key, node| keyring.verify_node_proof(CLUSTER, key, node, &code);
        assert_eq!(verify(&ours, 1, one), Some(true));
        assert_eq!(verify(&ours, 1, two), Some(false));
        assert_eq!(verify(&ours, 2, one), Some(false));
        assert_eq!(verify(&theirs, 1, one), Some(false));
        assert_eq!(verify(&ours, 3, one), None);
        // The key's fingerprint is public, so it must not count as evidence that a node holds the
        // key.
        let public_proof = ours.proof(CLUSTER, 1).unwrap().code;
        let copied = ours.verify_node_proof(CLUSTER, 1, one, &public_proof);
        assert_eq!(copied, Some(false));
        assert_eq!(ours.node_proof(CLUSTER, 3, one), None);
    }

    #[test]
    fn reloading_the_key_file_cannot_drop_or_change_a_key_that_is_still_needed() {
        let loaded = keyring(&file(1));
        let needed = |id| id <= 2;
        let read = |text: &str| loaded.reload(keyring(text), needed);
        assert_eq!(read(&with_third(1, Purpose::Seal)), Ok(()));
        assert_eq!(loaded.keys().count(), 3);
        // Key 3 has left the file and is not needed, so it is dropped.
        assert_eq!(read(&file(1)), Ok(()));
        assert_eq!(loaded.keys().count(), 2);
        let before = loaded.proofs(CLUSTER);
        assert_eq!(read(&file(2)), Err(Error::Changed { id: 1 }));
        assert_eq!(loaded.proofs(CLUSTER), before);
        let without_first = with_third(1, Purpose::Seal).replacen("id = 1\n", "id = 9\n", 1);
        assert_eq!(read(&without_first), Err(Error::Missing { id: 1 }));
        assert_eq!(loaded.proof(CLUSTER, 1), before.first().copied());
    }

    #[test]
    fn hmac_for_a_given_time_uses_the_key_that_was_active_at_that_time() {
        let loaded = keyring(&with_third(1, Purpose::Digest));
        let at = |ms| loaded.digest_at(UnixMs(ms), "request", b"body").key;
        assert_eq!(at(50), 2);
        let schedule = vec![(UnixMs(0), 2), (UnixMs(100), 3)];
        loaded
            .set_active_keys(Some(1), schedule.clone(), UnixMs(99))
            .unwrap();
        assert_eq!((at(99), at(100)), (2, 3));
        // Key 3 is scheduled, but is not active before its time.
        assert_eq!(loaded.digest("user id", b"x").key, 2);
        loaded
            .set_active_keys(Some(1), schedule, UnixMs(100))
            .unwrap();
        assert_eq!(loaded.digest("user id", b"x").key, 3);
        assert_eq!((at(99), at(100)), (2, 3));
        let former = loaded.former_digests("user id", b"x");
        assert_eq!(
            former.iter().map(|keyed| keyed.key).collect::<Vec<_>>(),
            [2]
        );
        let lacking = loaded.set_active_keys(Some(7), Vec::new(), UnixMs(0));
        assert_eq!(lacking, Err(Error::Missing { id: 7 }));
    }

    #[test]
    fn keyed_digest_depends_on_key_context_and_value() {
        let (ours, theirs) = (keyring(&file(1)), keyring(&file(2)));
        let digest = ours.digest("user id", b"hunter2");
        assert_eq!(digest, ours.digest("user id", b"hunter2"));
        assert_ne!(digest, ours.digest("address", b"hunter2"));
        assert_ne!(digest, ours.digest("user id", b"hunter3"));
        assert_ne!(digest, theirs.digest("user id", b"hunter2"));
    }
}
