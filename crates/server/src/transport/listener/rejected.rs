//! Finds out which client certificate a TLS handshake rejected. rustls returns only the reason.

use std::cell::Cell;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

/// A client's certificate, and why it was rejected.
pub(super) type RejectedCertificate = (Vec<u8>, Error);

tokio::task_local! {
    static REJECTED: Cell<Option<RejectedCertificate>>;
}

/// Runs a handshake, and also returns the certificate that a `ReportingVerifier` rejected in it.
pub(super) async fn observe<T>(
    handshake: impl Future<Output = T>,
) -> (T, Option<RejectedCertificate>) {
    let observed = async { (handshake.await, REJECTED.with(Cell::take)) };
    REJECTED.scope(Cell::new(None), observed).await
}

/// Leaves every decision to the inner verifier, and passes a rejection on to `observe`.
#[derive(Debug)]
pub(super) struct ReportingVerifier(pub(super) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for ReportingVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0
            .verify_client_cert(leaf, intermediates, now)
            .inspect_err(|error| {
                let _unobserved =
                    REJECTED.try_with(|it| it.set(Some((leaf.to_vec(), error.clone()))));
            })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
