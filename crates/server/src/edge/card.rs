//! Verifies a smartcard before a command is proposed. The command carries only the result.

use credential::pki::card::{self, Challenge};
use domain::auth::card::CardRejection;
use domain::auth::factor::CardProof;
use domain::auth::revocation;
use domain::{State, UnixMs};
use proto::auth::v1 as auth;

use crate::edge::browser_card::CardCipher;
use crate::edge::{Edge, factor};
use crate::identity::Caller;

/// The caller's evidence that the person holds a card.
#[derive(Clone, Copy)]
pub(crate) enum CardEvidence<'a> {
    /// A native client's signature over the challenge.
    Signature(&'a auth::CardProof),
    /// An encrypted statement by a node that a browser presented the card in a TLS handshake.
    Handshake(&'a str),
}

/// The result of verifying a card, before a command is proposed.
pub(crate) struct CardVerdict(Result<CardProof, CardRejection>);

impl CardVerdict {
    /// Verifies the card's chain, signature and revocation status, for the pending `challenge`.
    pub(crate) fn verify(
        edge: &Edge,
        state: &State,
        evidence: CardEvidence<'_>,
        challenge: Option<&Challenge>,
        now: UnixMs,
    ) -> Self {
        let challenge = challenge.ok_or(CardRejection::NoProof);
        let result = challenge.and_then(|open| prove(edge, state, evidence, open, now));
        if let Err(reason) = &result {
            tracing::info!("card verification failed: {reason}");
        }
        Self(result)
    }

    /// Wraps the result for a command.
    pub(crate) fn into_proof<P>(
        self,
        card: fn(Option<CardProof>) -> P,
        rejected: fn(CardRejection) -> P,
    ) -> P {
        match self.0 {
            Ok(proof) => card(Some(proof)),
            Err(reason) => rejected(reason),
        }
    }
}

/// Converts a challenge to a message, with the URL at which a browser can answer it.
pub(crate) fn offer(edge: &Edge, caller: &Caller, challenge: &Challenge) -> auth::CardChallenge {
    let mut message = factor::challenge(challenge);
    if let (Some(urls), Caller::FrontEnd(id, _)) = (&edge.parts().card_urls, caller) {
        let url = urls.browser_url(id, challenge, &cipher(edge));
        message.browser_url = url.unwrap_or_default();
    }
    message
}

pub(crate) fn cipher(edge: &Edge) -> CardCipher<'_> {
    CardCipher {
        keyring: edge.keyring(),
        entropy: edge.entropy(),
    }
}

/// Validates the chain that a browser presented in a TLS handshake, and checks revocation.
pub(crate) fn check_presented(
    edge: &Edge,
    state: &State,
    chain: &[impl AsRef<[u8]>],
    now: UnixMs,
) -> Result<CardProof, CardRejection> {
    let (identity, anchors) = (edge.parts().card_identity, edge.parts().anchors.get());
    let verified = card::verify_chain(identity, &anchors, chain, now);
    unless_revoked(edge, state, to_proof(edge, state, verified, now)?)
}

/// Returns the issuers of presented cards that no revocation list covers.
pub(crate) fn uncovered_issuers(edge: &Edge) -> Vec<String> {
    let (anchors, state) = (edge.parts().anchors.get(), edge.node().main().state());
    let uncovered = edge.uncovered_cards();
    let mut issuers = uncovered.issuers(&anchors, &state, edge.now(&state));
    // While the main line is unreachable, a list can be set on the branch only.
    let serving = edge.router().serving_line().state();
    let on_serving = uncovered.issuers(&anchors, &serving, edge.now(&serving));
    issuers.retain(|issuer| on_serving.contains(issuer));
    issuers
}

fn prove(
    edge: &Edge,
    state: &State,
    evidence: CardEvidence<'_>,
    challenge: &Challenge,
    now: UnixMs,
) -> Result<CardProof, CardRejection> {
    let proof = match evidence {
        CardEvidence::Signature(signed) => {
            let verified = card::verify_as(
                edge.parts().card_identity,
                &edge.parts().anchors.get(),
                &signed.certificate_chain_der,
                challenge,
                &signed.signature,
                now,
            );
            to_proof(edge, state, verified, now)
        }
        CardEvidence::Handshake(proof) => cipher(edge).verify_proof(proof, challenge, now),
    };
    unless_revoked(edge, state, proof?)
}

/// Converts the result of a card's verification, and records a card that no list covers. Checks
/// the lists that need the issuers' names, which the proof lacks.
fn to_proof(
    edge: &Edge,
    state: &State,
    result: Result<card::VerifiedCard, card::Error>,
    now: UnixMs,
) -> Result<CardProof, CardRejection> {
    let verified = result.map_err(|error| error.reason())?;
    let main = edge.node().main().state();
    edge.uncovered_cards().observe(&verified, &main, now);
    let card::VerifiedCard {
        number,
        chain,
        issuers,
        ..
    } = verified;
    let anchors = edge.parts().anchors.get();
    for line in [state, &*main] {
        revocation::check_legacy_lists(line, &chain, &issuers, anchors.issuers())?;
    }
    Ok(CardProof { number, chain })
}

fn unless_revoked(
    edge: &Edge,
    state: &State,
    proof: CardProof,
) -> Result<CardProof, CardRejection> {
    revocation::check_chain(state, &proof.chain)?;
    // A branch does not see revocations made after its boundary, so check the main line's too.
    revocation::check_chain(&edge.node().main().state(), &proof.chain)?;
    Ok(proof)
}
