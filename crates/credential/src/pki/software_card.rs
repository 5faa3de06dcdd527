//! A software smartcard for the demo, drills and tests. Its key is in a file, so it is not secure.

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls_pki_types::CertificateDer;
use zeroize::Zeroizing;

use domain::primitives::id::CardNumber;

use crate::pki::authority::{Authority, Validity};
use crate::pki::card::Challenge;
use crate::pki::{authority, certificate, key};

/// An error from creating, loading or using a software card.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The certificate could not be issued.
    #[error(transparent)]
    Authority(#[from] authority::Error),
    /// The certificate cannot be read.
    #[error(transparent)]
    Certificate(#[from] certificate::Error),
    /// The private key cannot be read.
    #[error(transparent)]
    Pem(#[from] key::Error),
    /// The private key is of another type.
    #[error("the card's key is not a P-256 key in PKCS #8 PEM format")]
    Key,
    /// Signing failed.
    #[error("the card could not sign the challenge")]
    Sign,
}

/// A key and its certificate.
pub struct SoftwareCard {
    key: EcdsaKeyPair,
    chain: Vec<CertificateDer<'static>>,
    pem: Zeroizing<String>,
}

impl SoftwareCard {
    /// Issues a new card with this number and holder name.
    ///
    /// # Errors
    /// [`Error`].
    pub fn issue(
        authority: &Authority,
        number: &CardNumber,
        name: &str,
        validity: Validity,
    ) -> Result<Self, Error> {
        let issued = authority.issue_card(number, name, validity)?;
        let chain = format!("{}{}", issued.certificate_pem, authority.chain_pem());
        let mut pem = Zeroizing::new(String::with_capacity(chain.len() + issued.key_pem.len()));
        pem.push_str(&chain);
        pem.push_str(&issued.key_pem);
        Self::from_pem(&pem)
    }

    /// Parses the output of [`SoftwareCard::pem`]: the card's certificate, any intermediates, and
    /// the key.
    ///
    /// # Errors
    /// [`Error`] if a certificate or the key cannot be read.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        let key = Zeroizing::new(key::der_from_pem(pem)?);
        Ok(Self {
            key: EcdsaKeyPair::from_pkcs8(
                &ECDSA_P256_SHA256_ASN1_SIGNING,
                key.secret_der(),
                &SystemRandom::new(),
            )
            .map_err(|_| Error::Key)?,
            chain: certificate::from_pem(pem)?,
            pem: Zeroizing::new(pem.to_owned()),
        })
    }

    /// The certificates and private key as PEM. It is secret.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The certificates to send with a signature, the card's own first.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// Signs a challenge (ECDSA P-256, SHA-256, ASN.1).
    ///
    /// # Errors
    /// [`Error::Sign`].
    pub fn sign(&self, challenge: &Challenge) -> Result<Vec<u8>, Error> {
        let signature = self
            .key
            .sign(&SystemRandom::new(), &challenge.to_bytes())
            .map_err(|_| Error::Sign)?;
        Ok(signature.as_ref().to_vec())
    }
}

#[cfg(test)]
#[path = "card_tests.rs"]
mod tests;
