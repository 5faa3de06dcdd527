//! The opaque id by which applications know a person: the `sub` claim.
//!
//! A user id will not do, because one that was created on a branch, or after a backup, can later
//! belong to somebody else. A new account therefore stores an id that depends on where and when it
//! was created. An account from an earlier release has the same user id on every line, so its id is
//! derived from that and from the first cluster's id.

use std::fmt;
use std::sync::{Arc, OnceLock};

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::directory::account::Account;
use crate::directory::account::unused::Usage;
use crate::primitives::digest::Digest;
use crate::primitives::encoding::encode;
use crate::primitives::id::ClusterId;
use crate::state::State;

/// A person's permanent, opaque id. It is written like a UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubjectId(#[serde(with = "serde_bytes")] pub [u8; 16]);

impl fmt::Display for SubjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&ClusterId(self.0), f)
    }
}

impl SubjectId {
    /// Parses a UUID in lower case. Applications compare the text, so no other form is accepted.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let id = Self(text.parse::<ClusterId>().ok()?.0);
        (id.to_string() == text).then_some(id)
    }

    /// Returns the account's id.
    #[must_use]
    pub fn from_account(state: &State, account: &Account) -> Self {
        let derived = || Self::derive(&(first_cluster(state), &account.id));
        account.subject.unwrap_or_else(derived)
    }

    fn derive(input: &impl Serialize) -> Self {
        let digest = Digest::of("tidemark subject", &[&encode(input)]);
        Self(digest.0.first_chunk().copied().unwrap_or_default())
    }
}

/// The subject ids of all accounts, including deleted ones. Only imports need it, so it is built on
/// first use, and shared by the states that have the same accounts.
#[derive(Debug, Clone, Default)]
pub(crate) struct SubjectIndex(Arc<OnceLock<OrdSet<SubjectId>>>);

impl SubjectIndex {
    pub(crate) fn add(&mut self, account: &Account) {
        let own = Arc::make_mut(&mut self.0);
        match (own.get_mut(), account.subject) {
            (Some(all), Some(subject)) => all.extend([subject]),
            (None, _) | (_, None) => *own = OnceLock::new(),
        }
    }
}

/// Whether an account has or had this id.
pub(crate) fn is_taken(state: &State, subject: SubjectId) -> bool {
    let build = || {
        state
            .accounts()
            .map(|one| SubjectId::from_account(state, one))
            .collect()
    };
    state.subjects.0.get_or_init(build).contains(&subject)
}

/// Stores a new account. From rules version 5 on, it gets a subject id unless it has brought one.
pub(crate) fn put_new_account(state: &mut State, mut account: Account) {
    let origin = (state.reference(), state.header.clock, &account.id);
    let subject = state
        .rules()
        .has_subject_ids()
        .then(|| SubjectId::derive(&origin));
    account.subject = account.subject.or(subject);
    account.usage = Usage::created_now(state);
    account.review = crate::directory::access_review::ReviewMark::for_new_account(state);
    state.put_account(account);
}

/// Records the first cluster's id in the header, which survives any number of restores.
pub(crate) fn pin_first_cluster(state: &mut State) {
    if state.rules().has_subject_ids() {
        state.header.first_cluster = first_cluster(state);
    }
}

fn first_cluster(state: &State) -> Option<ClusterId> {
    let founding = state.founding()?;
    let restored = founding.restored.as_ref();
    let own = restored.map_or(founding.cluster, |restored| restored.backup.cluster);
    state.header.first_cluster.or(Some(own))
}
