//! Verifies the signatures of cards, passkeys, certificates and revocation lists.
//!
//! The `ring` crate verifies most schemes. The `rsa` crate verifies RSA-PSS with any salt length.
//! `p256`, `p384` and `p521` verify the ECDSA schemes that `ring` lacks.

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::signature::{self as algorithms, UnparsedPublicKey, VerificationAlgorithm};
use rsa::traits::SignatureScheme;
use rsa::{BoxedUint, Pss};
use sha2::digest::FixedOutputReset;
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_parser::prelude::{AlgorithmIdentifier, FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;

use super::der::{self, BIT_STRING, DerElement, SEQUENCE};

const RSA_BITS: std::ops::RangeInclusive<u32> = 2048..=8192;
const RSASSA_PSS: &str = "1.2.840.113549.1.1.10";
const ED25519: &str = "1.3.101.112";

/// Why a signature was not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignatureError {
    Unsupported,
    Invalid,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HashFunction {
    Sha256,
    Sha384,
    Sha512,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scheme {
    Pkcs1(HashFunction),
    /// RSA PKCS #1 v1.5 with SHA-1. It is accepted on revocation lists, but not on certificates.
    Pkcs1Sha1,
    Pss(HashFunction),
    /// ECDSA with a DER-encoded signature.
    Ecdsa(HashFunction),
    Ed25519,
}

impl Scheme {
    pub(crate) fn from_der(algorithm: &[u8]) -> Option<Self> {
        use HashFunction::{Sha256, Sha384, Sha512};
        let (_, algorithm) = AlgorithmIdentifier::from_der(algorithm).ok()?;
        Some(match algorithm.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" => Self::Pkcs1Sha1,
            "1.2.840.113549.1.1.11" => Self::Pkcs1(Sha256),
            "1.2.840.113549.1.1.12" => Self::Pkcs1(Sha384),
            "1.2.840.113549.1.1.13" => Self::Pkcs1(Sha512),
            "1.2.840.10045.4.3.2" => Self::Ecdsa(Sha256),
            "1.2.840.10045.4.3.3" => Self::Ecdsa(Sha384),
            "1.2.840.10045.4.3.4" => Self::Ecdsa(Sha512),
            ED25519 => Self::Ed25519,
            RSASSA_PSS => {
                let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
                match parameters.hash_algorithm_oid().to_id_string().as_str() {
                    "2.16.840.1.101.3.4.2.1" => Self::Pss(Sha256),
                    "2.16.840.1.101.3.4.2.2" => Self::Pss(Sha384),
                    "2.16.840.1.101.3.4.2.3" => Self::Pss(Sha512),
                    _ => return None,
                }
            }
            _ => return None,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyType {
    Rsa,
    /// An RSA key that its certificate restricts to PSS.
    RsaPss,
    P256,
    P384,
    P521,
    Ed25519,
    Unsupported,
}

/// The public key of a certificate or a passkey.
#[derive(Debug, Clone)]
pub(crate) struct PublicKey {
    key_type: KeyType,
    bytes: Vec<u8>,
}

impl PublicKey {
    /// Wraps a key that is encoded as in a certificate's `subjectPublicKey`.
    pub(crate) fn new(key_type: KeyType, bytes: Vec<u8>) -> Self {
        Self { key_type, bytes }
    }

    pub(crate) fn from_spki(spki: &SubjectPublicKeyInfo<'_>) -> Self {
        let bytes = spki.subject_public_key.data.to_vec();
        let parameters = spki.algorithm.parameters.as_ref();
        let curve = parameters.and_then(|any| Some(any.as_oid().ok()?.to_id_string()));
        let rsa_size_fits =
            || rsa_numbers(&bytes).is_some_and(|(modulus, _)| RSA_BITS.contains(&bits(modulus)));
        let algorithm = spki.algorithm.algorithm.to_id_string();
        let key_type = match (algorithm.as_str(), curve.as_deref()) {
            ("1.2.840.113549.1.1.1", _) if rsa_size_fits() => KeyType::Rsa,
            (RSASSA_PSS, _) if rsa_size_fits() => KeyType::RsaPss,
            ("1.2.840.10045.2.1", Some("1.2.840.10045.3.1.7")) => KeyType::P256,
            ("1.2.840.10045.2.1", Some("1.3.132.0.34")) => KeyType::P384,
            ("1.2.840.10045.2.1", Some("1.3.132.0.35")) => KeyType::P521,
            (ED25519, _) => KeyType::Ed25519,
            _ => KeyType::Unsupported,
        };
        // `ring` cannot read a compressed elliptic-curve point. An uncompressed one starts with the
        // byte 4.
        let compressed =
            matches!(key_type, KeyType::P256 | KeyType::P384) && bytes.first() != Some(&4);
        Self {
            key_type: if compressed {
                KeyType::Unsupported
            } else {
                key_type
            },
            bytes,
        }
    }

    pub(crate) fn is_supported(&self) -> bool {
        self.key_type != KeyType::Unsupported
    }

    /// Verifies a card's signature. The card does not say which algorithm it used, so every scheme
    /// that fits the key is tried. An ECDSA signature may be DER, or the raw `r` and `s` that PKCS
    /// #11 returns.
    pub(crate) fn verify_any(
        &self,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureError> {
        use HashFunction::{Sha256, Sha384, Sha512};
        let (schemes, scalar_bytes): (&[Scheme], _) = match self.key_type {
            KeyType::Rsa | KeyType::RsaPss => (
                &[
                    Scheme::Pkcs1(Sha256),
                    Scheme::Pss(Sha256),
                    Scheme::Pkcs1(Sha384),
                    Scheme::Pkcs1(Sha512),
                    Scheme::Pss(Sha384),
                    Scheme::Pss(Sha512),
                ],
                None,
            ),
            KeyType::P256 => (&[Scheme::Ecdsa(Sha256), Scheme::Ecdsa(Sha384)], Some(32)),
            KeyType::P384 => (&[Scheme::Ecdsa(Sha384), Scheme::Ecdsa(Sha256)], Some(48)),
            KeyType::P521 => (&[Sha512, Sha384, Sha256].map(Scheme::Ecdsa), Some(66)),
            KeyType::Ed25519 => (&[Scheme::Ed25519], None),
            KeyType::Unsupported => return Err(SignatureError::Unsupported),
        };
        let converted = scalar_bytes.and_then(|bytes| raw_ecdsa_to_der(signature, bytes));
        let mut encodings = converted.as_deref().into_iter().chain([signature]);
        let valid = encodings.any(|signature| {
            let mut schemes = schemes.iter();
            schemes.any(|scheme| self.verify(*scheme, message, signature).is_ok())
        });
        valid.then_some(()).ok_or(SignatureError::Invalid)
    }

    pub(crate) fn verify(
        &self,
        scheme: Scheme,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureError> {
        use HashFunction::{Sha256, Sha384, Sha512};
        let by_ring = |algorithm: &'static dyn VerificationAlgorithm| {
            let key = UnparsedPublicKey::new(algorithm, &self.bytes);
            key.verify(message, signature).ok()
        };
        let verified = match (self.key_type, scheme) {
            (KeyType::Rsa, Scheme::Pkcs1(hash)) => by_ring(match hash {
                Sha256 => &algorithms::RSA_PKCS1_2048_8192_SHA256,
                Sha384 => &algorithms::RSA_PKCS1_2048_8192_SHA384,
                Sha512 => &algorithms::RSA_PKCS1_2048_8192_SHA512,
            }),
            (KeyType::Rsa, Scheme::Pkcs1Sha1) => {
                by_ring(&algorithms::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY)
            }
            (KeyType::Rsa | KeyType::RsaPss, Scheme::Pss(hash)) => {
                verify_pss(&self.bytes, hash, message, signature)
            }
            (KeyType::P256, Scheme::Ecdsa(Sha256)) => by_ring(&algorithms::ECDSA_P256_SHA256_ASN1),
            (KeyType::P256, Scheme::Ecdsa(Sha384)) => by_ring(&algorithms::ECDSA_P256_SHA384_ASN1),
            (KeyType::P384, Scheme::Ecdsa(Sha256)) => by_ring(&algorithms::ECDSA_P384_SHA256_ASN1),
            (KeyType::P384, Scheme::Ecdsa(Sha384)) => by_ring(&algorithms::ECDSA_P384_SHA384_ASN1),
            (KeyType::P256, Scheme::Ecdsa(Sha512)) => {
                verify_p256(&self.bytes, Sha512.digest(message).as_ref(), signature)
            }
            (KeyType::P384, Scheme::Ecdsa(Sha512)) => {
                verify_p384(&self.bytes, Sha512.digest(message).as_ref(), signature)
            }
            (KeyType::P521, Scheme::Ecdsa(hash)) => {
                verify_p521(&self.bytes, hash.digest(message).as_ref(), signature)
            }
            (KeyType::Ed25519, Scheme::Ed25519) => by_ring(&algorithms::ED25519),
            (KeyType::Unsupported, _) => return Err(SignatureError::Unsupported),
            _ => None,
        };
        verified.ok_or(SignatureError::Invalid)
    }
}

impl HashFunction {
    pub(crate) fn digest(self, message: &[u8]) -> ring::digest::Digest {
        let algorithm = match self {
            Self::Sha256 => &ring::digest::SHA256,
            Self::Sha384 => &ring::digest::SHA384,
            Self::Sha512 => &ring::digest::SHA512,
        };
        ring::digest::digest(algorithm, message)
    }
}

/// Returns an RSA key's modulus and exponent, without leading zeros.
fn rsa_numbers(key: &[u8]) -> Option<(&[u8], &[u8])> {
    fn trimmed(number: &[u8]) -> Option<&[u8]> {
        number.get(number.iter().position(|byte| *byte != 0)?..)
    }
    let (_, key) = RSAPublicKey::from_der(key).ok()?;
    Some((trimmed(key.modulus)?, trimmed(key.exponent)?))
}

/// The size of a number in bits, rounded up to whole bytes.
fn bits(number: &[u8]) -> u32 {
    u32::try_from(number.len() * 8).unwrap_or(u32::MAX)
}

fn verify_pss(key: &[u8], hash: HashFunction, message: &[u8], signature: &[u8]) -> Option<()> {
    fn any_salt<D: Digest + FixedOutputReset>() -> Pss<D> {
        let mut scheme = Pss::new();
        scheme.salt_len = None;
        scheme
    }
    let (modulus, exponent) = rsa_numbers(key)?;
    let number = BoxedUint::from_be_slice_vartime;
    let key = rsa::PublicKey::new(number(modulus), number(exponent)).ok()?;
    let hashed = hash.digest(message);
    let verified = match hash {
        HashFunction::Sha256 => any_salt::<Sha256>().verify(&key, hashed.as_ref(), signature),
        HashFunction::Sha384 => any_salt::<Sha384>().verify(&key, hashed.as_ref(), signature),
        HashFunction::Sha512 => any_salt::<Sha512>().verify(&key, hashed.as_ref(), signature),
    };
    verified.ok()
}

fn verify_p256(key: &[u8], hashed: &[u8], signature: &[u8]) -> Option<()> {
    let signature = p256::ecdsa::Signature::from_der(signature).ok()?;
    let key = p256::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
    key.verify_prehash(hashed, &signature).ok()
}

fn verify_p384(key: &[u8], hashed: &[u8], signature: &[u8]) -> Option<()> {
    let signature = p384::ecdsa::Signature::from_der(signature).ok()?;
    let key = p384::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
    key.verify_prehash(hashed, &signature).ok()
}

fn verify_p521(key: &[u8], hashed: &[u8], signature: &[u8]) -> Option<()> {
    let signature = p521::ecdsa::Signature::from_der(signature).ok()?;
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
    key.verify_prehash(hashed, &signature).ok()
}

fn raw_ecdsa_to_der(signature: &[u8], scalar_bytes: usize) -> Option<Vec<u8>> {
    let (r, s) = signature.split_at_checked(scalar_bytes)?;
    (s.len() == scalar_bytes)
        .then(|| der::encode(SEQUENCE, &[r, s].map(der::encode_unsigned).concat()))
}

/// The signed part of a certificate or revocation list, with its signature.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SignedData<'a> {
    pub(crate) body: DerElement<'a>,
    scheme: Option<Scheme>,
    /// The content of the signature's bit string.
    signature: &'a [u8],
}

impl<'a> SignedData<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let mut fields = DerElement::parse(der)
            .filter(|all| all.tag == SEQUENCE)?
            .content;
        let body = DerElement::take_tagged(&mut fields, SEQUENCE)?;
        let algorithm = DerElement::take_tagged(&mut fields, SEQUENCE)?;
        let signature = DerElement::take_tagged(&mut fields, BIT_STRING)?;
        // The signed body names the algorithm again, in its first SEQUENCE. The unsigned outer copy
        // must match it.
        let mut inner = body.content;
        let mut first_fields = std::iter::from_fn(|| DerElement::take(&mut inner)).take(3);
        let repeated = first_fields.find(|field| field.tag == SEQUENCE)?;
        (fields.is_empty() && repeated.raw == algorithm.raw).then(|| Self {
            body,
            scheme: Scheme::from_der(algorithm.raw),
            signature: signature.content,
        })
    }

    /// Verifies a certificate's signature. Rejects SHA-1, because a certificate's requester chooses
    /// part of its content and could exploit a collision.
    pub(crate) fn verify_certificate(&self, key: &PublicKey) -> Result<(), SignatureError> {
        match self.scheme {
            Some(Scheme::Pkcs1Sha1) => Err(SignatureError::Unsupported),
            Some(_) | None => self.verify_list(key),
        }
    }

    /// Verifies a revocation list's signature.
    pub(crate) fn verify_list(&self, key: &PublicKey) -> Result<(), SignatureError> {
        let scheme = self.scheme.ok_or(SignatureError::Unsupported)?;
        let [0, signature @ ..] = self.signature else {
            return Err(SignatureError::Invalid);
        };
        key.verify(scheme, self.body.raw, signature)
    }
}
