//! A PEM file of trusted CA certificates (trust anchors). Replacing a CA adds certificates to it,
//! and later removes some.

use std::time::Duration;

use data_encoding::BASE64;
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use domain::UnixMs;

use crate::pki::certificate::{self, Error};

const PEM_LINE_BYTES: usize = 48;

/// CA certificates, in the order of their file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bundle(Vec<CertificateDer<'static>>);

impl Bundle {
    /// Reads a PEM text.
    ///
    /// # Errors
    /// If it holds no certificate, or a damaged one.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        certificate::from_pem(pem).map(Self)
    }

    /// The certificates as PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        let mut pem = String::new();
        for der in &self.0 {
            pem.push_str("-----BEGIN CERTIFICATE-----\n");
            for line in der.chunks(PEM_LINE_BYTES) {
                BASE64.encode_append(line, &mut pem);
                pem.push('\n');
            }
            pem.push_str("-----END CERTIFICATE-----\n");
        }
        pem
    }

    /// Whether the bundle has no certificates.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the certificates that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let kept = self.0.iter().filter(|der| !other.0.contains(der));
        Self(kept.cloned().collect())
    }

    /// Returns this bundle's certificates, followed by those that only `other` has.
    #[must_use]
    pub fn followed_by(&self, other: &Self) -> Self {
        Self([self.0.clone(), other.without(self).0].concat())
    }

    /// Whether every certificate is a CA certificate.
    #[must_use]
    pub fn has_only_cas(&self) -> bool {
        let mut parsed = self.0.iter().map(|der| certificate::parse(der));
        parsed.all(|parsed| parsed.is_ok_and(|parsed| parsed.is_ca()))
    }

    /// The latest expiry time among the certificates.
    #[must_use]
    pub fn not_after(&self) -> Option<UnixMs> {
        let dates = self.0.iter().map(|der| certificate::not_after(der).ok());
        dates.max().flatten()
    }

    /// Whether a TLS listener that trusts these CAs would accept `chain` from a client at `now`.
    #[must_use]
    pub fn accepts(&self, chain: &[CertificateDer<'_>], now: UnixMs) -> bool {
        let anchors = self.0.iter().map(anchor_from_trusted_cert);
        let anchors: Vec<_> = anchors.filter_map(Result::ok).collect();
        let Some((leaf, intermediates)) = chain.split_first() else {
            return false;
        };
        let Ok(leaf) = EndEntityCert::try_from(leaf) else {
            return false;
        };
        let verified = leaf.verify_for_usage(
            webpki::ALL_VERIFICATION_ALGS,
            &anchors,
            intermediates,
            UnixTime::since_unix_epoch(Duration::from_millis(now.0)),
            KeyUsage::client_auth(),
            None,
            None,
        );
        verified.is_ok()
    }
}
