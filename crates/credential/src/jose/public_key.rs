//! RSA, P-256 and Ed25519 public keys, as `SubjectPublicKeyInfo`, as JSON Web Keys and in clients' files.

use data_encoding::BASE64URL_NOPAD;
use decode::{pem, text};
use ring::signature::{self as algorithms, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use domain::sso::client::PublicKey;

use super::{Error, Scheme};
use crate::pki::certificate;
use crate::pki::x509::der::{self, BIT_STRING, DerElement, INTEGER, SEQUENCE};

/// The DER `AlgorithmIdentifier` of `rsaEncryption`.
const RSA: &[u8] = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
/// The DER `AlgorithmIdentifier` of `ecPublicKey` on `prime256v1`.
const P256: &[u8] =
    b"\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// The DER `AlgorithmIdentifier` of Ed25519.
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1_024;
const COORDINATE_BYTES: usize = 32;

/// A public key of a supported type and size. Numbers have no leading zeros.
pub(super) enum VerifyingKey {
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// An uncompressed point: the byte 4, then x and y.
    P256(Vec<u8>),
    /// Only machines can have one.
    Ed25519([u8; 32]),
}

impl VerifyingKey {
    pub(super) fn from_spki(spki: &[u8]) -> Option<Self> {
        let [algorithm, key] = DerElement::parse(spki)?.children()?.try_into().ok()?;
        let bytes = key.content.strip_prefix(&[0])?;
        match (algorithm.raw, key.tag) {
            (RSA, BIT_STRING) => Self::from_pkcs1(bytes),
            (P256, BIT_STRING) => Self::from_point(bytes),
            (ED25519, BIT_STRING) => bytes.try_into().ok().map(Self::Ed25519),
            _ => None,
        }
    }

    pub(super) fn from_pkcs1(der: &[u8]) -> Option<Self> {
        let [n, e] = DerElement::parse(der)?.children()?.try_into().ok()?;
        Self::from_numbers(n.content, e.content).filter(|_| (n.tag, e.tag) == (INTEGER, INTEGER))
    }

    fn from_numbers(n: &[u8], e: &[u8]) -> Option<Self> {
        let [n, e] = [n, e].map(|bytes| {
            let digits = bytes.iter().copied().skip_while(|byte| *byte == 0);
            digits.collect::<Vec<u8>>()
        });
        let is_usable = MODULUS_BYTES.contains(&n.len()) && (1..=4).contains(&e.len());
        is_usable.then_some(Self::Rsa { n, e })
    }

    pub(super) fn from_point(point: &[u8]) -> Option<Self> {
        let coordinates = point.strip_prefix(&[4])?;
        (coordinates.len() == 2 * COORDINATE_BYTES).then(|| Self::P256(point.to_vec()))
    }

    fn from_jwk(jwk: &Value) -> Option<Self> {
        let text = |name| jwk.get(name).and_then(Value::as_str);
        let bytes = |name| {
            let text = text(name)?.trim_end_matches('=');
            BASE64URL_NOPAD.decode(text.as_bytes()).ok()
        };
        match (text("kty")?, text("crv")) {
            ("RSA", _) => Self::from_numbers(&bytes("n")?, &bytes("e")?),
            ("OKP", Some("Ed25519")) => bytes("x")?.try_into().ok().map(Self::Ed25519),
            ("EC", Some("P-256")) => {
                Self::from_point(&[vec![4], bytes("x")?, bytes("y")?].concat())
            }
            _ => None,
        }
    }

    fn suits_clients(&self) -> bool {
        !matches!(self, Self::Ed25519(_))
    }

    pub(super) fn to_spki(&self) -> Vec<u8> {
        let (algorithm, key) = match self {
            Self::P256(point) => (P256, point.clone()),
            Self::Ed25519(point) => (ED25519, point.to_vec()),
            Self::Rsa { n, e } => {
                let numbers = [der::encode_unsigned(n), der::encode_unsigned(e)];
                (RSA, der::encode(SEQUENCE, &numbers.concat()))
            }
        };
        let key = der::encode(BIT_STRING, &[&[0], &key[..]].concat());
        der::encode(SEQUENCE, &[algorithm, &key].concat())
    }

    /// Returns the JSON Web Key's required members, sorted by name.
    pub(super) fn members(&self) -> Vec<(&'static str, String)> {
        let text = |bytes: &[u8]| BASE64URL_NOPAD.encode(bytes);
        match self {
            Self::Rsa { n, e } => vec![("e", text(e)), ("kty", "RSA".to_owned()), ("n", text(n))],
            Self::Ed25519(point) => vec![
                ("crv", "Ed25519".to_owned()),
                ("kty", "OKP".to_owned()),
                ("x", text(point)),
            ],
            Self::P256(point) => {
                let coordinates = point.get(1..).unwrap_or_default();
                let fixed = [("crv", "P-256".to_owned()), ("kty", "EC".to_owned())];
                let coordinates = coordinates.chunks(COORDINATE_BYTES).map(text);
                fixed
                    .into_iter()
                    .chain(["x", "y"].into_iter().zip(coordinates))
                    .collect()
            }
        }
    }

    /// Returns the RFC 7638 thumbprint, which serves as the key's `kid`.
    pub(super) fn thumbprint(&self) -> String {
        let members = self.members().into_iter();
        let members: Vec<_> = members
            .map(|(name, value)| format!("\"{name}\":\"{value}\""))
            .collect();
        BASE64URL_NOPAD.encode(&super::sha256(&format!("{{{}}}", members.join(","))).0)
    }

    pub(super) fn verifies(&self, scheme: Scheme, message: &[u8], signature: &[u8]) -> bool {
        let rsa = |n, e, parameters| {
            RsaPublicKeyComponents { n, e }.verify(parameters, message, signature)
        };
        let verified = match (self, scheme) {
            (Self::Rsa { n, e }, Scheme::Rs256) => {
                rsa(n, e, &algorithms::RSA_PKCS1_2048_8192_SHA256)
            }
            (Self::Rsa { n, e }, Scheme::Ps256) => rsa(n, e, &algorithms::RSA_PSS_2048_8192_SHA256),
            (Self::P256(point), Scheme::Es256) => {
                UnparsedPublicKey::new(&algorithms::ECDSA_P256_SHA256_FIXED, point)
                    .verify(message, signature)
            }
            (Self::Ed25519(point), Scheme::EdDsa) => {
                UnparsedPublicKey::new(&algorithms::ED25519, point).verify(message, signature)
            }
            (Self::Rsa { .. } | Self::P256(_) | Self::Ed25519(_), _) => {
                return false;
            }
        };
        verified.is_ok()
    }
}

/// Checks that a client's key has a supported type and size.
///
/// # Errors
/// `UnsupportedKey`.
pub fn check_public_key(key: &PublicKey) -> Result<(), Error> {
    VerifyingKey::from_spki(&key.0)
        .filter(VerifyingKey::suits_clients)
        .map(drop)
        .ok_or(Error::UnsupportedKey)
}

/// Reads a client's signing keys from PEM public keys, a PEM certificate, a JWK or a JWK Set.
///
/// # Errors
/// If the file holds a private key, an unsupported key, or none.
pub fn read_public_keys(file: &[u8]) -> Result<Vec<PublicKey>, Error> {
    let text = text::lossy(file);
    let keys = if text.trim_start().starts_with('{') {
        keys_in_json(&text)?
    } else {
        keys_in_pem(&text)?
    };
    if keys.is_empty() {
        return Err(Error::NoPublicKey);
    }
    let keys = keys.into_iter().map(|key| {
        Some(PublicKey(
            key.filter(VerifyingKey::suits_clients)?.to_spki(),
        ))
    });
    keys.collect::<Option<_>>().ok_or(Error::UnsupportedKey)
}

pub(super) fn keys_in_json(text: &str) -> Result<Vec<Option<VerifyingKey>>, Error> {
    let json: Value = serde_json::from_str(text).map_err(|_| Error::NoPublicKey)?;
    let set = json.get("keys").and_then(Value::as_array);
    let keys = set.map_or(std::slice::from_ref(&json), Vec::as_slice);
    if keys.iter().any(|key| key.get("d").is_some()) {
        return Err(Error::PrivateKey);
    }
    let signs =
        |key: &&Value| key.get("kty").is_some() && key.get("use").is_none_or(|it| it == "sig");
    Ok(keys
        .iter()
        .filter(signs)
        .map(VerifyingKey::from_jwk)
        .collect())
}

pub(super) fn keys_in_pem(text: &str) -> Result<Vec<Option<VerifyingKey>>, Error> {
    if pem::has_private_key(text) {
        return Err(Error::PrivateKey);
    }
    let (keys, chain) = pem::public_keys(text).map_err(|error| {
        if error.is_other_format() {
            Error::NoPublicKey
        } else {
            Error::Pem(error)
        }
    })?;
    let mut keys: Vec<_> = keys
        .iter()
        .map(|key| VerifyingKey::from_spki(key))
        .collect();
    // Only the first certificate is the client's. The rest of a chain belongs to its authorities.
    if let Some(der) = chain.first() {
        let parsed = certificate::parse(der).ok();
        keys.push(parsed.and_then(|one| VerifyingKey::from_spki(one.public_key().raw)));
    }
    Ok(keys)
}
