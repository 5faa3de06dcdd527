//! A PEM file of trusted CA certificates (trust anchors). Replacing a CA adds certificates to it,
//! and later removes some. A certificate chain is read and written in the same way.

use std::time::Duration;

use data_encoding::BASE64;
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::x509::X509Version;

use domain::UnixMs;

use crate::pki::certificate::{self, Error};

const PEM_LINE_BYTES: usize = 48;
/// The most certificates that are added to a chain.
const ADDED_INTERMEDIATES_MAX: usize = 6;

/// CA certificates, in the order of their file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bundle(Vec<CertificateDer<'static>>);

/// The top of a certificate chain, with the distinguished name of a CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChainEnd {
    /// The chain ends with this self-signed certificate.
    Root(String),
    /// The chain lacks the certificate of this issuer.
    MissingIssuer(String),
}

/// The names that link a certificate into a chain. Signatures are left to the verifier.
struct Link {
    subject: Vec<u8>,
    issuer: Vec<u8>,
    issuer_text: String,
    is_ca: bool,
}

impl Link {
    fn parse(der: &[u8]) -> Option<Self> {
        let parsed = certificate::parse(der).ok()?;
        Some(Self {
            subject: parsed.subject().as_raw().to_vec(),
            issuer: parsed.issuer().as_raw().to_vec(),
            issuer_text: parsed.issuer().to_string(),
            // Version 1 has no extension that marks a CA.
            is_ca: parsed.is_ca() || parsed.version() == X509Version::V1,
        })
    }

    fn is_root(&self) -> bool {
        self.subject == self.issuer
    }
}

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

    /// The certificates, in the order of their file.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }

    /// Returns this chain, followed by the intermediate CAs that it lacks and `anchors` has.
    #[must_use]
    pub fn completed_from(&self, anchors: &Self) -> Self {
        let mut chain = self.clone();
        for _ in 0..ADDED_INTERMEDIATES_MAX {
            let links = chain.links();
            let is_missing = |der: &CertificateDer<'_>| {
                Link::parse(der).is_some_and(|ca| {
                    ca.is_ca && !ca.is_root() && links.iter().any(|one| one.issuer == ca.subject)
                })
            };
            let mut others = anchors.without(&chain).0.into_iter();
            match others.find(is_missing) {
                Some(intermediate) => chain.0.push(intermediate),
                None => break,
            }
        }
        chain
    }

    /// Follows this chain from its first certificate, and returns where it ends.
    #[must_use]
    pub fn chain_end(&self) -> Option<ChainEnd> {
        let links = self.links();
        let mut last = links.first()?;
        // The number of steps is bounded, because two CAs can certify each other.
        for _ in &links {
            if last.is_root() {
                return Some(ChainEnd::Root(last.issuer_text.clone()));
            }
            match links.iter().find(|one| one.subject == last.issuer) {
                Some(issuer) => last = issuer,
                None => break,
            }
        }
        Some(ChainEnd::MissingIssuer(last.issuer_text.clone()))
    }

    /// Returns the name of the issuer that this chain lacks, if `anchors` has a root but not that
    /// issuer. Only an intermediate among the anchors can then accept the chain.
    #[must_use]
    pub fn gap_below_a_root_in(&self, anchors: &Self) -> Option<String> {
        let mut all = self.clone();
        all.0.extend(anchors.0.iter().cloned());
        match all.chain_end()? {
            ChainEnd::MissingIssuer(name) if anchors.links().iter().any(Link::is_root) => {
                Some(name)
            }
            ChainEnd::MissingIssuer(_) | ChainEnd::Root(_) => None,
        }
    }

    /// Whether these are all end-entity certificates that a CA issued. As trust anchors they accept
    /// nobody, not even their own holders.
    #[must_use]
    pub fn has_only_leaves(&self) -> bool {
        let mut links = self.0.iter().map(|der| Link::parse(der));
        links.all(|link| link.is_some_and(|link| !link.is_ca && !link.is_root()))
    }

    fn links(&self) -> Vec<Link> {
        self.0.iter().filter_map(|der| Link::parse(der)).collect()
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
        self.accepts_for(KeyUsage::client_auth(), chain, now)
    }

    /// Like [`Self::accepts`], for a server's chain. Its names are not checked.
    #[must_use]
    pub fn accepts_server(&self, chain: &[CertificateDer<'_>], now: UnixMs) -> bool {
        self.accepts_for(KeyUsage::server_auth(), chain, now)
    }

    fn accepts_for(&self, usage: KeyUsage, chain: &[CertificateDer<'_>], now: UnixMs) -> bool {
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
            usage,
            None,
            None,
        );
        verified.is_ok()
    }
}
