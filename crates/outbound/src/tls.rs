//! TLS trust for servers outside the cluster, such as mail relays and revocation list servers.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::TlsConnector;

/// Reads the authorities of a PEM text, as the two arguments of [`tls_connector`].
///
/// # Errors
/// The cause, if there is none or one of them is unusable.
pub fn read_anchors(pem: &str) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), String> {
    let certificates = decode::pem::certificates(pem)
        .map_err(|error| format!("expected PEM certificates, but {error}"))?;
    let mut roots = RootCertStore::empty();
    for (der, number) in certificates.iter().zip(1_usize..) {
        roots
            .add(der.clone())
            .map_err(|_| format!("certificate {number} is damaged, or not X.509"))?;
    }
    Ok((roots, certificates))
}

/// Builds a TLS client that trusts servers that chain to `roots`, or present one of `pinned`.
///
/// # Errors
/// If `roots` is empty.
pub fn tls_connector(
    roots: RootCertStore,
    pinned: Vec<CertificateDer<'static>>,
) -> Result<TlsConnector, rustls::Error> {
    let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), tls_provider::ring());
    let chains = chains.build();
    let chains = chains.map_err(|error| rustls::Error::General(error.to_string()))?;
    let config = tls_provider::client()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnchorVerifier { chains, pinned }))
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Also accepts a server whose own certificate is a configured anchor. `openssl req -x509` marks
/// its certificates as authorities and adds no subjectAltName, and the web's rules refuse both.
#[derive(Debug)]
struct AnchorVerifier {
    chains: Arc<WebPkiServerVerifier>,
    pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for AnchorVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let presented: &[u8] = end_entity;
        if self.pinned.iter().any(|anchor| **anchor == *presented) {
            return verify_pinned(end_entity, name, now).map(|()| ServerCertVerified::assertion());
        }
        let chains = &self.chains;
        let result = chains.verify_server_cert(end_entity, intermediates, name, ocsp_response, now);
        // For a self-signed certificate, the cause to report is that it is not an anchor.
        if let Err(rustls::Error::InvalidCertificate(CertificateError::Other(_))) = &result
            && let Ok((_, parsed)) = x509_parser::parse_x509_certificate(presented)
            && parsed.subject().as_raw() == parsed.issuer().as_raw()
        {
            return Err(CertificateError::UnknownIssuer.into());
        }
        result
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Checks a pinned certificate's dates and name. The common name counts only if the certificate has
/// no subjectAltName (RFC 6125 §6.4.4).
fn verify_pinned(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    let (_, parsed) = parsed.map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    if !matches!(parsed.subject_alternative_name(), Ok(None)) {
        return verify_server_name(&ParsedCertificate::try_from(certificate)?, name);
    }
    let host = name.to_str();
    for common_name in parsed.subject().iter_common_name() {
        if common_name
            .as_str()
            .is_ok_and(|it| it.eq_ignore_ascii_case(&host))
        {
            return Ok(());
        }
    }
    Err(CertificateError::NotValidForName.into())
}
