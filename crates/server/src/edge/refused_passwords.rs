//! Compares a new password with the account's former ones that cannot be chosen again.

use credential::keys::associated::AssociatedData;
use credential::password::Verifier;
use domain::State;
use domain::auth::factor::{Ciphertext, Method};
use domain::auth::refused_passwords;
use domain::directory::account::Account;

use crate::admission::hashing::Lane;
use crate::convert::status::{Field, Refusal};
use crate::edge::{Edge, factor};

fn decrypt(
    edge: &Edge,
    account: &Account,
    hashes: Vec<(Method, &Ciphertext)>,
) -> Result<Vec<Verifier>, Refusal> {
    hashes
        .into_iter()
        .map(|(method, encrypted)| {
            let associated = AssociatedData::verifier(&account.id, method);
            let decrypted = edge.keyring().decrypt(encrypted, &associated)?;
            Verifier::from_bytes(&decrypted).map_err(Refusal::internal)
        })
        .collect()
}

/// Whether the new password for `method` is one of them. `reported` is the method whose current
/// password the same request reports as known.
///
/// Put the result into the command, and never into the response: only `apply` knows whether the
/// person's other proofs are right.
///
/// # Errors
/// `HASHING_QUEUE_FULL` if too many passwords are queued.
pub async fn is_refused(
    edge: &Edge,
    lane: &Lane,
    text: &str,
    (state, account): (&State, &Account),
    method: Method,
    reported: Option<Method>,
) -> Result<bool, Refusal> {
    let hashes = refused_passwords::hashes_with_history(state, account, method, reported);
    if hashes.is_empty() {
        return Ok(false);
    }
    let verifiers = decrypt(edge, account, hashes)?;
    let password = factor::parse_password(text, Field::Other("new_password"))?;
    Ok(edge
        .parts()
        .pool
        .matches_any(lane, password, verifiers)
        .await?)
}

/// Refuses a card's first password if this very hash was reported. The node never sees that password,
/// so it cannot recognise another hash of it.
///
/// # Errors
/// `MALFORMED_<FIELD>` for such a hash.
pub fn check_card_hash(
    edge: &Edge,
    (state, account): (&State, &Account),
    new: &Verifier,
) -> Result<(), Refusal> {
    let refused = decrypt(
        edge,
        account,
        refused_passwords::hashes(state, account, None),
    )?;
    if refused.iter().any(|one| one.as_bytes() == new.as_bytes()) {
        let should_be = "the hash of a new password; this one was reported as lost or stolen";
        return Err(Refusal::malformed(Field::Other("card.verifier"), should_be));
    }
    Ok(())
}
