//! Rehashes a correct password whose stored hash is weaker than the current parameters (S21).
//!
//! Rehashing runs in the background, so that a login's duration does not reveal that the password
//! was correct (S23). If it fails, the next login tries again.

use consensus::{Line, Proposal};
use credential::keys::associated::AssociatedData;
use credential::password::Verifier;
use domain::Actor;
use domain::apply::outcome;
use domain::auth::factor::{Method, Verdict};
use domain::auth::login::Command;
use domain::primitives::id::AccountId;
use tokio::sync::oneshot;

use crate::edge::Edge;
use crate::edge::factor;

/// The account, login method and result of a password verification.
pub(super) struct VerifiedPassword {
    pub(super) account: AccountId,
    pub(super) method: Method,
    pub(super) verdict: Verdict,
}

/// Spawns a task that waits for the new password hash and proposes it. The task does nothing if no
/// hash arrives.
pub(super) fn spawn(
    edge: &Edge,
    line: &Line,
    actor: Actor,
    verified: VerifiedPassword,
    rehashed: oneshot::Receiver<Verifier>,
) {
    let (edge, line) = (edge.clone(), line.clone());
    tokio::spawn(async move {
        let Ok(verifier) = rehashed.await else { return };
        if let Err(why) = propose(&edge, &line, actor, verified, &verifier).await {
            tracing::info!(
                why,
                "cannot store a rehashed password; the next login will retry"
            );
        }
    });
}

async fn propose(
    edge: &Edge,
    line: &Line,
    actor: Actor,
    verified: VerifiedPassword,
    verifier: &Verifier,
) -> Result<(), String> {
    let VerifiedPassword {
        account,
        method,
        verdict,
    } = verified;
    let associated = AssociatedData::verifier(&account, method);
    let encrypted = factor::encrypt(edge, verifier.as_bytes(), &associated);
    let command = Command::Rehash {
        account,
        method,
        verdict,
        verifier: encrypted.map_err(|error| error.to_string())?,
    };
    let proposal = Proposal {
        actor,
        request: None,
        command: domain::Command::Login(command),
        address: None,
    };
    let outcome = line.propose(proposal).await;
    match outcome.map_err(|error| error.to_string())?.result {
        outcome::Result::Done(_) | outcome::Result::FailedAttempt(_) => Ok(()),
        outcome::Result::Rejected(rejection) => Err(rejection.code()),
    }
}
