//! Verifies a smartcard at the edge, and turns the result into a command's proof.

use credential::pki::card::{self, Challenge};
use domain::apply::rules;
use domain::auth::card::CardRejection;
use domain::auth::factor::CardProof;
use domain::auth::revocation;
use domain::directory::account::Account;
use domain::{State, UnixMs};
use proto::auth::v1 as auth;

use crate::edge::Edge;

/// The edge's verdict on a card.
pub(crate) struct CardVerdict {
    result: Result<CardProof, CardRejection>,
    /// Whether the line's rules let the audit record a reason.
    audited: bool,
}

impl CardVerdict {
    /// Verifies path, signature and revocation. `challenge` is the one that is open, if any is.
    pub(crate) fn verify(
        edge: &Edge,
        state: &State,
        account: Option<&Account>,
        signed: &auth::CardProof,
        challenge: Option<&Challenge>,
        now: UnixMs,
    ) -> Self {
        let audited = state.has_rules(rules::V2);
        let challenge = challenge.ok_or(CardRejection::NoProof);
        let mut result = challenge.and_then(|open| prove(edge, state, signed, open, now));
        if let Err(reason) = &result {
            tracing::info!("card verification failed: {reason}");
        }
        if !audited {
            result = result.and_then(for_rules_v1);
            if let Some(account) = account {
                log_rejection(state, account, &result, now);
            }
        }
        Self { result, audited }
    }

    /// The proof for a command, given the constructors of its two card variants.
    pub(crate) fn into_proof<P>(
        self,
        card: fn(Option<CardProof>) -> P,
        rejected: fn(CardRejection) -> P,
    ) -> P {
        match self.result {
            Err(reason) if self.audited => rejected(reason),
            result => card(result.ok()),
        }
    }
}

fn prove(
    edge: &Edge,
    state: &State,
    signed: &auth::CardProof,
    challenge: &Challenge,
    now: UnixMs,
) -> Result<CardProof, CardRejection> {
    let proved = card::verify_as(
        edge.parts().card_identity,
        &edge.parts().anchors.get(),
        &signed.certificate_chain_der,
        challenge,
        &signed.signature,
        now,
    )
    .map_err(|error| error.reason())?;
    revocation::check_chain(state, &proved.chain)?;
    // Cards that the main line has revoked since the boundary are revoked on a branch too.
    revocation::check_chain(&edge.node().main().state(), &proved.chain)?;
    Ok(CardProof {
        number: proved.number,
        chain: proved.chain,
    })
}

/// Leaves out what a node of release 0.1.0 cannot decode.
fn for_rules_v1(mut proof: CardProof) -> Result<CardProof, CardRejection> {
    if proof.number.needs_rules_v2() {
        return Err(CardRejection::NotRegistered);
    }
    for certificate in &mut proof.chain {
        certificate.coverage = None;
    }
    Ok(proof)
}

/// Under rules 1 the audit has no reasons, so the node's log gets them.
fn log_rejection(
    state: &State,
    account: &Account,
    result: &Result<CardProof, CardRejection>,
    now: UnixMs,
) {
    let checked = match result {
        Ok(proof) => domain::auth::card::check(state, account, Some(proof), now),
        Err(reason) => Err(*reason),
    };
    if let Err(reason) = checked {
        tracing::warn!(account = %account.id, "card rejected: {reason}");
    }
}
