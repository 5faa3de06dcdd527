//! Keeps the hashes of an account's former passwords that cannot be chosen again: those that were
//! reported as known, and those in the policy's history (S17).
//!
//! They serve only to refuse a new password, never to log in. The server compares the new password
//! with them, and `apply` reveals the result only after every other proof. Otherwise anybody could
//! test guesses at a person's former passwords.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::factor::{Ciphertext, Method, Password};
use crate::directory::account::Account;
use crate::removal::lasting;
use crate::state::State;

/// Maximum number of reported passwords per account, for both methods together. The latest are kept.
pub const REFUSED_PASSWORDS_MAX: usize = 4;

const METHODS: [Method; 2] = [Method::Smartcard, Method::Otp];

/// A former password. A reported one is refused for every login method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedPassword {
    /// The method that it belonged to, which its encryption is bound to.
    pub method: Method,
    /// The password's version, which identifies it across key rotations.
    pub version: u64,
    /// The encrypted hash.
    pub verifier: Ciphertext,
    /// Whether only the history needs it. It is then refused for its own method alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_routine: bool,
}

/// Returns the method's password, even if it was reset and awaits its replacement.
pub(crate) fn stored(account: &Account, method: Method) -> Option<&Password> {
    match method {
        Method::Smartcard => account.password(method),
        Method::Otp => account.otp.as_ref().map(|otp| &otp.password),
    }
}

/// Refuses this password from now on, as reported. Returns whether that is new.
pub(crate) fn keep(account: &mut Account, method: Method, password: Password) -> bool {
    let all = &mut account.refused_passwords;
    all.retain(|one| !one.is_routine || one.version != password.version);
    if all.iter().any(|one| one.version == password.version) {
        return false;
    }
    all.push(RefusedPassword {
        method,
        version: password.version,
        verifier: password.verifier,
        is_routine: false,
    });
    // The history may still need an older one. If not, `update_history` erases it.
    let reported = all.iter_mut().rev().filter(|one| !one.is_routine);
    for older in reported.skip(REFUSED_PASSWORDS_MAX) {
        older.is_routine = true;
    }
    true
}

/// Refuses the passwords of these methods that `former` stored, and that no longer work in `account`.
/// Returns whether that changed the account.
pub(crate) fn keep_ended(
    former: &Account,
    account: &mut Account,
    methods: &BTreeSet<Method>,
) -> bool {
    let mut is_changed = false;
    for method in methods {
        let current = account.password(*method).map(|own| own.version);
        let ended = stored(former, *method).filter(|old| Some(old.version) != current);
        if let Some(ended) = ended.filter(|_| !account.deleted()) {
            is_changed |= keep(account, *method, ended.clone());
        }
    }
    is_changed
}

/// Returns the hashes of the reported passwords. `reported` is the method whose current password
/// this very change reports as known.
#[must_use]
pub fn hashes<'a>(
    state: &State,
    account: &'a Account,
    reported: Option<Method>,
) -> Vec<(Method, &'a Ciphertext)> {
    if !state.rules().keeps_lasting_removals() {
        return Vec::new();
    }
    // A hold changes no account, so the password that it covers is not in the list yet.
    let mut methods = lasting::reported_passwords(state, account);
    methods.extend(reported);
    let kept = Vec::from_iter(
        account
            .refused_passwords
            .iter()
            .filter(|one| !one.is_routine),
    );
    let current = methods.into_iter().filter_map(|method| {
        let own = stored(account, method)?;
        let is_kept = kept.iter().any(|one| one.version == own.version);
        (!is_kept).then_some((method, &own.verifier))
    });
    let former = kept.iter().map(|one| (one.method, &one.verifier));
    former.chain(current).collect()
}

/// Returns the hashes that a new password for this method must not match: the reported ones, and
/// the method's history.
///
/// The other method's history is left out. Its password has not been proved, so a refusal would
/// confirm a guess at it.
#[must_use]
pub fn hashes_with_history<'a>(
    state: &State,
    account: &'a Account,
    method: Method,
    reported: Option<Method>,
) -> Vec<(Method, &'a Ciphertext)> {
    let mut all = hashes(state, account, reported);
    for (_, verifier) in history(account, method, state.policy.password_history) {
        if !all.contains(&(method, verifier)) {
            all.push((method, verifier));
        }
    }
    all
}

/// Iterates over the versions and hashes of the method's latest `count` passwords, including the
/// stored one.
fn history(
    account: &Account,
    method: Method,
    count: u32,
) -> impl Iterator<Item = (u64, &Ciphertext)> {
    let former = account.refused_passwords.iter();
    let former = former.filter(|one| one.method == method);
    let mut all = BTreeMap::from_iter(former.map(|one| (one.version, &one.verifier)));
    all.extend(stored(account, method).map(|own| (own.version, &own.verifier)));
    all.into_iter().rev().take(count as usize)
}

/// Adds the passwords that `account` no longer stores to its history, and erases the routine ones
/// that are too old for it. Every write of an account calls this, so no way to end a password is
/// missed.
pub(crate) fn update_history(state: &State, account: &mut Account) {
    let count = state.policy.password_history;
    let is_kept = count > 0 && !account.deleted();
    if let Some(former) = is_kept.then(|| state.account(&account.id)).flatten() {
        for method in METHODS {
            let current = stored(account, method).map(|own| own.version);
            let all = &mut account.refused_passwords;
            if let Some(ended) = stored(former, method)
                && Some(ended.version) != current
                && all.iter().all(|one| one.version != ended.version)
            {
                all.push(RefusedPassword {
                    method,
                    version: ended.version,
                    verifier: ended.verifier.clone(),
                    is_routine: true,
                });
            }
        }
    }
    if account.refused_passwords.iter().any(|one| one.is_routine) {
        let recent = METHODS
            .into_iter()
            .flat_map(|method| history(account, method, count));
        let recent = Vec::from_iter(recent.map(|(version, _)| version));
        let all = &mut account.refused_passwords;
        all.retain(|one| !one.is_routine || recent.contains(&one.version));
    }
}
