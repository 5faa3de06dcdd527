//! The keys that sign ID tokens and logout tokens.
//!
//! Each digest key has one RSA and one P-256 key pair, which it encrypts. They follow its life
//! cycle: they are published when it is announced, sign once it is in use, and go when it is
//! retired.

use serde::{Deserialize, Serialize};

use crate::access::keys::{Key, Purpose, Stage};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind};
use crate::line::LineId;
use crate::primitives::table::Record;
use crate::primitives::time::UnixMs;
use crate::removal;
use crate::state::State;

/// How long a key is published before it signs. Clients cache key sets for up to an hour.
pub const PUBLICATION_LEAD_MS: u64 = 3_600_000;
const BYTES_MAX: usize = 8 * 1_024;

/// The key pairs that belong to one digest key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// The digest key's id.
    pub id: u32,
    /// The RSA public key, as a DER `SubjectPublicKeyInfo`.
    #[serde(with = "serde_bytes")]
    pub rsa_public: Vec<u8>,
    /// The P-256 public key, as a DER `SubjectPublicKeyInfo`.
    #[serde(with = "serde_bytes")]
    pub ec_public: Vec<u8>,
    /// Both private keys, encrypted under the digest key.
    #[serde(with = "serde_bytes")]
    pub encrypted: Vec<u8>,
    /// When the key entered the key set. `apply` sets it.
    pub published_at: UnixMs,
}

impl Record for SigningKey {
    type Key = u32;
    const TABLE: &'static str = "signing key";
    fn key(&self) -> u32 {
        self.id
    }
}

/// Iterates over the keys of the key set. One whose retirement was dropped leaves the set as soon
/// as its digest key is replaced.
pub fn published(state: &State) -> impl Iterator<Item = &SigningKey> {
    let all = state.sso.keys.iter();
    all.filter(|key| !removal::key::is_withdrawn(state, key.id))
}

/// Returns the key that signs at `now`: the latest in use that has been published for long enough.
/// The first key signs at once, because no client can have cached an earlier one.
#[must_use]
pub fn current(state: &State, now: UnixMs) -> Option<&SigningKey> {
    let used = || published(state).filter_map(|key| Some((state.key(key.id)?.used_from?, key)));
    let first = used()
        .map(|(_, key)| key)
        .min_by_key(|key| key.published_at);
    let ready =
        used().filter(|(from, key)| (*from).max(key.published_at.plus(PUBLICATION_LEAD_MS)) <= now);
    let latest = ready.max_by_key(|(from, _)| *from).map(|(_, key)| key);
    latest.or(first)
}

/// Iterates over the digest keys that still need their key pairs, the one in use first.
pub fn missing(state: &State) -> impl Iterator<Item = u32> {
    let announced = state.keys().filter(|key| key.stage == Stage::Announced);
    let keys = state.key_in_use(Purpose::Digest).into_iter();
    let needed = |key: &&Key| key.purpose == Purpose::Digest;
    keys.chain(announced.filter(needed))
        .map(|key| key.id)
        .filter(|id| state.sso.keys.get(id).is_none())
}

pub(super) fn add(
    state: &mut State,
    context: &Context<'_>,
    key: &SigningKey,
) -> Result<Effect, Rejection> {
    let size = key.rsa_public.len() + key.ec_public.len() + key.encrypted.len();
    if !matches!(context.actor, Actor::Node(_) | Actor::Operator(_)) || size > BYTES_MAX {
        return Err(Rejection::NotAllowed);
    }
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    if !missing(state).any(|id| id == key.id) {
        return Err(Rejection::AlreadySo);
    }
    state.sso.keys.set(SigningKey {
        published_at: context.now,
        ..key.clone()
    });
    let event = Event::new(Kind::SigningKeyAdded).detail(format!("for key {}", key.id));
    Ok(Effect::done(Answer::Nothing, event))
}

/// Removes the key pairs of a retired digest key.
pub(crate) fn remove(state: &mut State, id: u32) {
    state.sso.keys.remove(&id);
}
