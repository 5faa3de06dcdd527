//! Refuses a server that has the TLS key of a replaced node. Its certificate is still valid, and
//! names the same slot as its successor's.

use std::collections::BTreeSet;
use std::sync::Arc;

use domain::topology::cluster::KeyPin;
use domain::topology::witness::KeyReader;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

/// Adds a list of refused keys to the checks of another verifier.
#[derive(Debug, Clone)]
pub(super) struct KeyFilter {
    pub(super) inner: Arc<dyn ServerCertVerifier>,
    pub(super) refused: BTreeSet<KeyPin>,
    pub(super) read_key: KeyReader,
}

impl ServerCertVerifier for KeyFilter {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self
            .inner
            .verify_server_cert(leaf, intermediates, name, ocsp, now)?;
        match (self.read_key)(leaf).is_some_and(|key| self.refused.contains(&key)) {
            true => Err(CertificateError::Revoked.into()),
            false => Ok(verified),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
