//! TLS for the card listener: the handshake proves possession of a card's key, and nothing else.
//!
//! The card's certificate chain is validated after the handshake, so that a rejected card gets an
//! error page instead of a TLS alert. TLS session resumption is off, because a resumed handshake
//! would succeed without the card.

use std::sync::Arc;

use credential::pki::card::Anchors;
use credential::pki::{certificate, key};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};

/// Builds the listener's TLS configuration from its certificate chain and key, in PEM.
pub(crate) fn server_config(
    chain: &str,
    key: &str,
    anchors: &Anchors,
) -> Result<ServerConfig, String> {
    let chain = certificate::from_pem(chain)
        .map_err(|error| format!("cannot use card_login.certificate: {error}"))?;
    let key = key::der_from_pem(key)
        .map_err(|error| format!("cannot use card_login.private_key: {error}"))?;
    let names = anchors.subject_names().into_iter();
    let verifier = PossessionVerifier {
        issuers: names.map(DistinguishedName::from).collect(),
        algorithms: tls_provider::ring().signature_verification_algorithms,
    };
    let mut config = tls_provider::server()
        .with_client_cert_verifier(Arc::new(verifier))
        .with_single_cert(chain, key)
        .map_err(|_| "card_login.private_key is not the key of card_login.certificate")?;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Accepts any certificate, or none, as long as the client signs the handshake with its key.
#[derive(Debug)]
struct PossessionVerifier {
    /// The names of the trusted card CAs and the configured intermediates. A browser offers a card
    /// only if it can build a chain to one of them from the certificates that it holds.
    issuers: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for PossessionVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    fn verify_client_cert(
        &self,
        _card: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        card: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, card, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        card: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, card, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
