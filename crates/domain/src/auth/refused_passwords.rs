//! Keeps the hashes of an account's former passwords that cannot be chosen again.
//!
//! They serve only to refuse a new password, never to log in. The server compares the new password
//! with them, and `apply` reveals the result only after every other proof. Otherwise anybody could
//! test guesses at a person's former passwords.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::factor::{Ciphertext, Method, Password};
use crate::directory::account::Account;
use crate::removal::lasting;
use crate::state::State;

/// Maximum number of hashes per account, for both methods together. The latest are kept.
pub const REFUSED_PASSWORDS_MAX: usize = 4;

/// A former password. It is refused for every login method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedPassword {
    /// The method that it belonged to, which its encryption is bound to.
    pub method: Method,
    /// The password's version, which identifies it across key rotations.
    pub version: u64,
    /// The encrypted hash.
    pub verifier: Ciphertext,
}

/// Returns the method's password, even if it was reset and awaits its replacement.
pub(crate) fn stored(account: &Account, method: Method) -> Option<&Password> {
    match method {
        Method::Smartcard => account.password(method),
        Method::Otp => account.otp.as_ref().map(|otp| &otp.password),
    }
}

/// Refuses this password from now on. Returns whether that is new.
pub(crate) fn keep(account: &mut Account, method: Method, password: Password) -> bool {
    let all = &mut account.refused_passwords;
    if all.iter().any(|one| one.version == password.version) {
        return false;
    }
    all.push(RefusedPassword {
        method,
        version: password.version,
        verifier: password.verifier,
    });
    all.drain(..all.len().saturating_sub(REFUSED_PASSWORDS_MAX));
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

/// Returns the hashes that a new password must not match. `reported` is the method whose current
/// password this very change reports as known.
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
    let kept = &account.refused_passwords;
    let current = methods.into_iter().filter_map(|method| {
        let own = stored(account, method)?;
        let is_kept = kept.iter().any(|one| one.version == own.version);
        (!is_kept).then_some((method, &own.verifier))
    });
    let former = kept.iter().map(|one| (one.method, &one.verifier));
    former.chain(current).collect()
}
