//! A witness's Ed25519 key file, and the self-signed certificate that it makes from the key.

use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ED25519};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use zeroize::Zeroizing;

use domain::topology::witness::WitnessKey;

use crate::entropy::Entropy;
use crate::pki::key;

/// The DER bytes before the seed of an Ed25519 key in PKCS #8 version 1, as OpenSSL writes it.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// An error from reading or using a witness's key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text holds no private key.
    #[error(transparent)]
    Pem(#[from] key::Error),
    /// The key is damaged, or of another type.
    #[error("it is not an Ed25519 key; use the key file that tidemark wrote for this witness")]
    NotEd25519,
    /// Signing failed.
    #[error("cannot create the witness's certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// A witness's private key. It signs both the records and the TLS handshakes, whose messages have
/// different prefixes.
pub struct WitnessIdentity {
    seed: Zeroizing<[u8; 32]>,
    pair: KeyPair,
    key: WitnessKey,
}

impl WitnessIdentity {
    /// Generates a key.
    ///
    /// # Errors
    /// If `ring` rejects the seed.
    pub fn generate(entropy: &dyn Entropy) -> Result<Self, Error> {
        let mut seed = Zeroizing::new([0_u8; 32]);
        entropy.fill(seed.as_mut_slice());
        Self::from_seed(seed)
    }

    /// Reads the text of a key file.
    ///
    /// # Errors
    /// If it holds no Ed25519 key.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        let der = Zeroizing::new(key::der_from_pem(pem)?);
        let seed = der.secret_der().strip_prefix(PKCS8_PREFIX);
        let seed = seed.and_then(|seed| <[u8; 32]>::try_from(seed).ok());
        Self::from_seed(Zeroizing::new(seed.ok_or(Error::NotEd25519)?))
    }

    fn from_seed(seed: Zeroizing<[u8; 32]>) -> Result<Self, Error> {
        let bytes = Zeroizing::new([PKCS8_PREFIX, seed.as_slice()].concat());
        let der = PrivatePkcs8KeyDer::from(bytes.as_slice());
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519)?;
        let key = <[u8; 32]>::try_from(pair.public_key_raw()).map_err(|_| Error::NotEd25519)?;
        let key = WitnessKey(key);
        Ok(Self { seed, pair, key })
    }

    /// Returns the text of the key file. It is secret.
    #[must_use]
    pub fn to_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.pair.serialize_pem())
    }

    /// Returns the public key.
    #[must_use]
    pub fn key(&self) -> WitnessKey {
        self.key
    }

    /// Returns the Ed25519 seed. It is secret.
    #[must_use]
    pub fn seed(&self) -> &[u8; 32] {
        &self.seed
    }

    /// Returns a self-signed certificate, valid from 1975 to 4096, and its key. `name` is its DNS
    /// name and its whole subject, so a client can build the trust anchor from the public key.
    ///
    /// # Errors
    /// If the name is not ASCII, or signing fails.
    pub fn certificate(
        &self,
        name: &str,
    ) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), Error> {
        let mut params = CertificateParams::new(vec![name.to_owned()])?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&self.pair)?;
        let key = PrivatePkcs8KeyDer::from(self.pair.serialize_der());
        Ok((certificate.der().clone(), PrivateKeyDer::Pkcs8(key)))
    }
}
