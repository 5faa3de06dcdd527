//! The key life cycle: an operator announces a key, every node proves that it has the key, and an
//! operator activates it and later retires it.
//!
//! The state holds no key material. The leader re-encrypts old values in bounded batches (see
//! `ciphertext`). A branch keeps the keys that it started with, and rejects key commands.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) mod ciphertext;
pub mod node;

pub(crate) use ciphertext::account_secrets;
pub(crate) use ciphertext::encrypted_values;
pub use ciphertext::{Reencrypted, SecretLocation, account_secrets_mut};

use crate::apply::descriptor::{Descriptor, Removes::Nothing, declare};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind};
use crate::auth::attempts::FORGOTTEN_AFTER_MS;
use crate::line::LineId;
use crate::primitives::digest::Digest;
use crate::primitives::id::NodeId;
use crate::primitives::table::{Record, Table};
use crate::primitives::time::UnixMs;
use crate::removal;
use crate::state::State;
use crate::topology::cluster::KeyProof;

/// Maximum number of keys in a cluster, including retired keys.
pub const KEYS_MAX: usize = 64;
/// Maximum number of values that one log entry re-encrypts.
pub const REENCRYPTED_MAX: usize = 500;
/// The delay between activating a `Purpose::Digest` key and using it. It gives every node time to
/// apply the activation, so that all nodes hash a retried request with the same key.
pub const DIGEST_LEAD_MS: u64 = 60_000;

/// The purpose of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Purpose {
    /// Encrypts password hashes, TOTP seeds and mailed codes (S22, S39).
    Seal,
    /// Computes keyed hashes, for example of user ids that match no account, and signs checkpoints
    /// of the audit trail.
    Digest,
}

impl Purpose {
    /// Returns the name used in key files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Seal => "seal",
            Self::Digest => "digest",
        }
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The Ed25519 public key that verifies signed checkpoints of the audit trail. It is kept after the
/// signing key is retired, so that old checkpoints can always be verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointKey(#[serde(with = "serde_bytes")] pub [u8; 32]);

/// The stage of a key's life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The key is not in use yet. Each node must first prove that its key file contains the key.
    Announced,
    /// Used for all new values.
    InUse,
    /// The key has been replaced. It is still needed to read older values, and the leader
    /// re-encrypts those that it encrypted.
    Old,
    /// No longer used. Nodes can start without the key.
    Retired,
}

/// A key's metadata. The key material is only in the nodes' key files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The key's id in the key files. Ids are never reused.
    pub id: u32,
    /// Whether the key encrypts or computes digests.
    pub purpose: Purpose,
    /// A MAC computed with the key. Each node recomputes it to check that its key file has the same
    /// key.
    pub code: Digest,
    /// The public key that verifies this key's signatures; `None` if this key does not sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public: Option<CheckpointKey>,
    /// The key's life-cycle stage.
    pub stage: Stage,
    /// When the key was announced.
    pub announced_at: UnixMs,
    /// When the key last came into use. For a digest key, this is `DIGEST_LEAD_MS` after
    /// activation.
    pub used_from: Option<UnixMs>,
    /// When the key stopped being used; `None` while it is in use or has not been used yet.
    pub used_until: Option<UnixMs>,
    /// The check value that each node submitted to show that it has this key. Empty for the keys
    /// given at bootstrap, because no node could start without them.
    pub proofs: BTreeMap<NodeId, Digest>,
}

impl Record for Key {
    type Key = u32;
    const TABLE: &'static str = "key";
    fn key(&self) -> u32 {
        self.id
    }
}

impl Key {
    /// Whether every node must hold this key.
    #[must_use]
    pub fn needed(&self) -> bool {
        match self.stage {
            Stage::InUse | Stage::Old => true,
            Stage::Announced | Stage::Retired => false,
        }
    }

    /// Returns the key's id, purpose, check value and public key, which a node compares with its
    /// key file.
    #[must_use]
    pub fn reference(&self) -> KeyProof {
        KeyProof {
            id: self.id,
            purpose: self.purpose,
            code: self.code,
            public: self.public,
        }
    }
}

/// Commands that manage keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// An operator announces a new key that is, or will be, in the key files.
    Announce {
        /// The key's metadata, from the key file of the node that received the request.
        key: KeyProof,
    },
    /// The calling node proves that it holds an announced key.
    Prove {
        /// The key's id.
        key: u32,
        /// A check value computed from the cluster, the key and the node. Only a node that has the
        /// key can compute it.
        code: Digest,
    },
    /// An operator activates an announced key, or reactivates an old one.
    Use {
        /// The key's id.
        key: u32,
        /// The check values that the nodes submitted to show that they have the key. A node that
        /// has the key verified them before it proposed this command.
        checked: BTreeMap<NodeId, Digest>,
    },
    /// The leader replaces values encrypted under older keys with re-encrypted copies.
    #[serde(rename = "Reseal")]
    Reencrypt {
        /// The id of the key that encrypted `values`.
        key: u32,
        /// At most `REENCRYPTED_MAX` values.
        values: Vec<Reencrypted>,
    },
    /// An operator retires a key that is no longer used.
    Retire {
        /// The key's id.
        key: u32,
    },
    /// The calling node registers its own signing key, or renews the key's endorsement.
    RegisterNode {
        /// The public key.
        public: CheckpointKey,
        /// The signature by the node's TLS key.
        endorsement: Option<node::Endorsement>,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Announce { .. } => declare("AnnounceKey", Kind::KeyAnnounced, Nothing).plain(),
            Self::Prove { .. } => declare("ProveKey", Kind::KeyProved, Nothing).plain(),
            Self::Use { .. } => declare("UseKey", Kind::KeyUsed, Nothing).plain(),
            Self::Reencrypt { values, .. } => declare("Reseal", Kind::ValuesResealed, Nothing)
                .encrypted(values.iter().map(|value| &value.ciphertext)),
            // `removal::key` reads the removal from the record, so that older trails show it too.
            Self::Retire { .. } => declare("RetireKey", Kind::KeyRetired, Nothing).plain(),
            Self::RegisterNode { .. } => {
                declare("RegisterNodeKey", Kind::NodeKeyRegistered, Nothing).plain()
            }
        }
    }
}

/// Builds the key table at bootstrap. For each purpose, the key with the lowest id is activated at
/// once.
pub(crate) fn initial_keys(proofs: &[KeyProof], at: UnixMs) -> Table<Key> {
    let mut used: Vec<Purpose> = Vec::new();
    let mut sorted: Vec<&KeyProof> = proofs.iter().collect();
    sorted.sort_by_key(|proof| proof.id);
    sorted
        .into_iter()
        .map(|proof| {
            let first = !used.contains(&proof.purpose);
            used.push(proof.purpose);
            let mut key = announced(proof, at);
            if first {
                key.stage = Stage::InUse;
                key.used_from = Some(UnixMs(0));
            }
            key
        })
        .collect()
}

/// Builds the record of a key that is not in use yet.
pub(crate) fn announced(proof: &KeyProof, at: UnixMs) -> Key {
    Key {
        id: proof.id,
        purpose: proof.purpose,
        code: proof.code,
        public: proof.public,
        stage: Stage::Announced,
        announced_at: at,
        used_from: None,
        used_until: None,
        proofs: BTreeMap::new(),
    }
}

/// Checks that the key can be retired now.
///
/// # Errors
/// If the key is unknown, already retired, or still needed by a stored value or a branch.
pub fn may_retire_key(state: &State, id: u32, now: UnixMs) -> Result<(), Rejection> {
    let key = find_key(state, id)?;
    match (key.stage, key.purpose) {
        (Stage::Retired, _) => Err(Rejection::AlreadySo),
        (Stage::InUse, _) => Err(Rejection::KeyInUse {
            key: id,
            values: state.values_encrypted_by(id),
            until: None,
        }),
        // The key has never been used.
        (Stage::Announced, _) => Ok(()),
        (Stage::Old, purpose) => {
            // A branch uses the keys that it started with, so keep them until it is discarded.
            if let Some(session) = &state.header.paused_for {
                return Err(Rejection::BranchOpen {
                    session: session.clone(),
                });
            }
            check_unused(state, now, key, purpose)
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let result = match command {
        Command::Announce { key } => announce(state, context, key),
        Command::Prove { key, code } => prove(state, context, *key, *code),
        Command::Use { key, checked } => use_key(state, context, *key, checked),
        Command::Reencrypt { key, values } => return reencrypt(state, context, *key, values),
        Command::Retire { key } => retire(state, context, *key),
        Command::RegisterNode {
            public,
            endorsement,
        } => node::register(state, context, *public, endorsement.as_ref()),
    };
    let mut event = Event::new(command.descriptor().kind).detail(detail(command));
    if let Command::Retire { key } = command {
        event = event.facts(Facts::KeyRetirement { id: *key });
    }
    match result {
        Ok(()) => Effect::done(Answer::Nothing, event),
        Err(rejection) => Effect::rejected(rejection, event),
    }
}

fn detail(command: &Command) -> String {
    match command {
        Command::Announce { key } => format!("key {}, to {}", key.id, key.purpose),
        Command::Prove { key, .. } | Command::Use { key, .. } | Command::Retire { key } => {
            format!("key {key}")
        }
        Command::Reencrypt { key, values } => format!("{} values with key {key}", values.len()),
        Command::RegisterNode {
            public,
            endorsement,
        } => match endorsement {
            Some(_) => format!("{}, with an endorsement", Digest(public.0)),
            None => format!("{}, without an endorsement", Digest(public.0)),
        },
    }
}

/// Checks that the sender is an operator and that this is the main line. Keys may change while a
/// branch is open, because the branch has its own copy of the key table and re-encrypts nothing.
fn require_operator_on_main(state: &State, context: &Context<'_>) -> Result<(), Rejection> {
    match context.actor {
        Actor::Operator(_) => require_main_line(state),
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Node(_) | Actor::Script(_) => {
            Err(Rejection::NotAllowed)
        }
    }
}

fn require_main_line(state: &State) -> Result<(), Rejection> {
    match state.header.line {
        LineId::Main => Ok(()),
        LineId::Branch { .. } => Err(Rejection::MainLineOnly),
    }
}

fn find_key(state: &State, id: u32) -> Result<&Key, Rejection> {
    state.keys.get(&id).ok_or(Rejection::NoSuchKey { key: id })
}

fn announce(state: &mut State, context: &Context<'_>, key: &KeyProof) -> Result<(), Rejection> {
    require_operator_on_main(state, context)?;
    if let Some(known) = state.keys.get(&key.id) {
        return Err(match known.stage {
            Stage::Announced if known.reference() == *key => Rejection::AlreadySo,
            Stage::Announced | Stage::InUse | Stage::Old | Stage::Retired => {
                Rejection::KeyIdUsed { key: key.id }
            }
        });
    }
    // A dropped history may have announced and retired it, and the key files may still have it.
    if removal::key::retired(state).contains(&key.id) {
        return Err(Rejection::KeyRetired { key: key.id });
    }
    if state.keys.len() >= KEYS_MAX {
        return Err(Rejection::TooMany);
    }
    state.keys.set(announced(key, context.now));
    Ok(())
}

fn prove(state: &mut State, context: &Context<'_>, id: u32, code: Digest) -> Result<(), Rejection> {
    require_main_line(state)?;
    let node = match context.actor {
        Actor::Node(node) if state.key_holders().contains(node) => *node,
        Actor::Node(_)
        | Actor::FrontEnd(_)
        | Actor::BackEnd(_)
        | Actor::Operator(_)
        | Actor::Script(_) => {
            return Err(Rejection::NotAllowed);
        }
    };
    let mut key = find_key(state, id)?.clone();
    if key.stage != Stage::Announced || key.proofs.get(&node) == Some(&code) {
        return Err(Rejection::AlreadySo);
    }
    key.proofs.insert(node, code);
    state.keys.set(key);
    Ok(())
}

fn use_key(
    state: &mut State,
    context: &Context<'_>,
    id: u32,
    checked: &BTreeMap<NodeId, Digest>,
) -> Result<(), Rejection> {
    require_operator_on_main(state, context)?;
    let key = find_key(state, id)?.clone();
    if removal::key::is_withdrawn(state, id) {
        return Err(Rejection::KeyRetired { key: id });
    }
    match key.stage {
        Stage::Announced => {
            let missing: Vec<NodeId> = state
                .key_holders()
                .into_iter()
                .filter(|node| !key.proofs.contains_key(node))
                .collect();
            if !missing.is_empty() {
                return Err(Rejection::KeyNotProved {
                    key: id,
                    nodes: missing,
                });
            }
            // A node submitted a different check value after the server had verified the stored
            // ones.
            if *checked != key.proofs {
                return Err(Rejection::ChangedSince);
            }
        }
        // Every node already has this key, because a node cannot start without the keys in stage
        // `Old`.
        Stage::Old => {}
        Stage::InUse => return Err(Rejection::AlreadySo),
        Stage::Retired => return Err(Rejection::KeyRetired { key: id }),
    }
    let from = match key.purpose {
        Purpose::Seal => context.now,
        Purpose::Digest => context.now.plus(DIGEST_LEAD_MS),
    };
    activate(state, key, from);
    Ok(())
}

/// Puts the key to use from this time on, in place of the former key of its purpose.
pub(crate) fn activate(state: &mut State, mut key: Key, from: UnixMs) {
    if let Some(former) = state.key_in_use(key.purpose).cloned() {
        state.keys.set(Key {
            stage: Stage::Old,
            used_until: Some(from),
            ..former
        });
    }
    key.stage = Stage::InUse;
    key.used_from = Some(from);
    key.used_until = None;
    state.keys.set(key);
}

fn reencrypt(state: &mut State, context: &Context<'_>, key: u32, values: &[Reencrypted]) -> Effect {
    let event = Event::new(Kind::ValuesResealed);
    let refused = |rejection| {
        let detail = format!("{} values with key {key}", values.len());
        Effect::rejected(rejection, Event::new(Kind::ValuesResealed).detail(detail))
    };
    if let Err(rejection) = require_main_line(state) {
        return refused(rejection);
    }
    if !matches!(context.actor, Actor::Node(_)) {
        return refused(Rejection::NotAllowed);
    }
    let in_use = state.key_in_use(Purpose::Seal).map(|key| key.id);
    // Reject values that were not encrypted under the active key, which may have changed after the
    // leader prepared them. They would need re-encrypting again.
    if in_use != Some(key) || values.iter().any(|value| value.ciphertext.key != key) {
        return refused(Rejection::ChangedSince);
    }
    if values.len() > REENCRYPTED_MAX {
        return refused(Rejection::TooMany);
    }
    let mut count: u32 = 0;
    for value in values {
        if ciphertext::replace(state, value) {
            count = count.saturating_add(1);
        }
    }
    let detail = format!("{count} of {} values with key {key}", values.len());
    Effect::done(Answer::Reencrypted { count }, event.detail(detail))
}

fn retire(state: &mut State, context: &Context<'_>, id: u32) -> Result<(), Rejection> {
    require_operator_on_main(state, context)?;
    may_retire_key(state, id, context.now)?;
    put_retired(state, id);
    Ok(())
}

/// Marks the key as retired, and destroys its signing keys.
pub(crate) fn put_retired(state: &mut State, id: u32) {
    state.keys.change(&id, |key| key.stage = Stage::Retired);
    crate::sso::signing_key::remove(state, id);
}

/// Checks that nothing in the state still depends on the old key.
fn check_unused(state: &State, now: UnixMs, key: &Key, purpose: Purpose) -> Result<(), Rejection> {
    let in_use = |values, until| {
        Err(Rejection::KeyInUse {
            key: key.id,
            values,
            until,
        })
    };
    match purpose {
        Purpose::Seal => match state.values_encrypted_by(key.id) {
            0 => Ok(()),
            values => in_use(values, None),
        },
        // Request deduplication records and the failure counters of non-existent user ids hold
        // hashes made with this key. Keep the key until they have expired.
        Purpose::Digest => match key.used_until.map(|at| at.plus(FORGOTTEN_AFTER_MS)) {
            Some(until) if now < until => in_use(0, Some(until)),
            Some(_) | None => Ok(()),
        },
    }
}

/// Returns the id of a retired key that encrypted a value in the command, if any. This happens if
/// the server encrypted the value before it learnt that the key was retired. Nodes need not keep a
/// retired key, so the value could become unreadable.
pub(crate) fn retired_key_in(state: &State, command: &Descriptor<'_>) -> Option<u32> {
    let retired: Vec<u32> = state
        .keys
        .iter()
        .filter(|key| key.stage == Stage::Retired)
        .map(|key| key.id)
        .collect();
    if retired.is_empty() {
        return None;
    }
    command
        .encrypted
        .iter()
        .map(|ciphertext| ciphertext.key)
        .find(|key| retired.contains(key))
}
