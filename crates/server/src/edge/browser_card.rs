//! The encrypted messages of a smartcard login in a browser: tickets and proofs.
//!
//! The browser presents its card in a TLS handshake with a node's card listener. A ticket tells the
//! listener which challenge the browser is answering. The listener returns a proof, which names the
//! card. Both are encrypted with the cluster's key, so any node can read them and no front end can
//! forge them. A challenge names its line and can succeed only once, so a proof works only once,
//! and only on that line.

use std::collections::BTreeMap;

use credential::Entropy;
use credential::keys::associated::AssociatedData;
use credential::keys::keyring::Keyring;
use credential::pki::card::Challenge;
use data_encoding::BASE64URL_NOPAD;
use domain::audit::help_desk::LoginTag;
use domain::auth::card::CardRejection;
use domain::auth::factor::CardProof;
use domain::directory::account::login_name;
use domain::primitives::encoding::{decode, encode};
use domain::{AccountId, Digest, FrontEndId, UnixMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const PROOF_TTL_MS: u64 = 60_000;
/// Longer than any user id or login name.
const USER_ID_CHARS: usize = login_name::BYTES_MAX + 1;
/// Maximum length, in bytes, of an encrypted ticket or card proof. Longer text is not decoded.
const TEXT_BYTES_MAX: usize = 8 * 1024;

/// The URLs of a smartcard login: the listener at which a browser presents its card, and the page
/// of each front end to which the browser then returns.
#[derive(Debug, Clone)]
pub struct CardUrls {
    pub(crate) listener: String,
    pub(crate) return_urls: BTreeMap<FrontEndId, String>,
}

impl CardUrls {
    /// The URL at which a browser answers `challenge`; none if the front end has no return URL.
    pub(crate) fn browser_url(
        &self,
        front_end: &FrontEndId,
        challenge: &Challenge,
        cipher: &CardCipher<'_>,
    ) -> Option<String> {
        self.return_urls.get(front_end)?;
        let ticket = CardTicket {
            challenge: fingerprint(challenge),
            front_end: front_end.clone(),
            expires_at: challenge.expires_at,
            user_id: format!("{:USER_ID_CHARS$.USER_ID_CHARS$}", challenge.user_id),
            nonce: BASE64URL_NOPAD.encode(&challenge.nonce),
        };
        let ticket = cipher.write(&ticket, &AssociatedData::card_ticket())?;
        Some(format!("{}/card?ticket={ticket}", self.listener))
    }
}

/// Tells the card listener which login challenge a browser is answering. The ticket has the same
/// size whether or not the account exists, so it does not reveal that (S23).
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CardTicket {
    challenge: Digest,
    pub(crate) front_end: FrontEndId,
    pub(crate) expires_at: UnixMs,
    /// The typed user id, padded with spaces.
    user_id: String,
    nonce: String,
}

impl CardTicket {
    /// The claimed account, which may not exist, and its login.
    pub(crate) fn login(&self, state: &domain::State) -> Option<(AccountId, LoginTag)> {
        let nonce = BASE64URL_NOPAD.decode(self.nonce.as_bytes()).ok()?;
        let tag = LoginTag::from_nonce(&nonce.try_into().ok()?);
        let typed = self.user_id.trim_end();
        let known = login_name::find_person(state, typed).map(|account| account.id.clone());
        Some((known.or_else(|| AccountId::parse(typed).ok())?, tag))
    }
}

#[derive(Serialize, Deserialize)]
struct HandshakeProof {
    challenge: Digest,
    card: CardProof,
    expires_at: UnixMs,
}

/// Encrypts each `CardTicket` and `HandshakeProof` into URL-safe text, and decrypts it again.
pub(crate) struct CardCipher<'a> {
    pub(crate) keyring: &'a Keyring,
    pub(crate) entropy: &'a dyn Entropy,
}

impl CardCipher<'_> {
    pub(crate) fn read_ticket(&self, text: &str) -> Option<CardTicket> {
        self.read(text, &AssociatedData::card_ticket())
    }

    /// Returns an encrypted statement that `card` answered the ticket's challenge. `None` if the
    /// card's certificate chain is too big.
    pub(crate) fn issue_proof(
        &self,
        ticket: &CardTicket,
        card: CardProof,
        now: UnixMs,
    ) -> Option<String> {
        let proof = HandshakeProof {
            challenge: ticket.challenge,
            card,
            expires_at: now.plus(PROOF_TTL_MS).min(ticket.expires_at),
        };
        self.write(&proof, &AssociatedData::card_proof())
    }

    /// Decrypts a result of `issue_proof` and returns its card. Fails if it was issued for another
    /// challenge, or has expired.
    pub(crate) fn verify_proof(
        &self,
        text: &str,
        challenge: &Challenge,
        now: UnixMs,
    ) -> Result<CardProof, CardRejection> {
        let proof = self.read::<HandshakeProof>(text, &AssociatedData::card_proof());
        let proof = proof.filter(|proof| proof.challenge == fingerprint(challenge));
        let proof = proof.ok_or(CardRejection::NoProof)?;
        if now >= proof.expires_at {
            return Err(CardRejection::ChallengeExpired);
        }
        Ok(proof.card)
    }

    fn write(&self, value: &impl Serialize, purpose: &AssociatedData) -> Option<String> {
        let encrypted = self.keyring.encrypt(&encode(value), purpose, self.entropy);
        Some(BASE64URL_NOPAD.encode(&encode(&encrypted.ok()?)))
    }

    fn read<T: DeserializeOwned>(&self, text: &str, purpose: &AssociatedData) -> Option<T> {
        let text = Some(text).filter(|text| text.len() <= TEXT_BYTES_MAX)?;
        let encrypted = decode(&BASE64URL_NOPAD.decode(text.as_bytes()).ok()?).ok()?;
        decode(&self.keyring.decrypt(&encrypted, purpose).ok()?).ok()
    }
}

fn fingerprint(challenge: &Challenge) -> Digest {
    Digest::of("tidemark browser card challenge", &[&challenge.to_bytes()])
}
