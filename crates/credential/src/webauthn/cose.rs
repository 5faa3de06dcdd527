//! Reads a passkey's public key from its COSE encoding (RFC 9053 and RFC 8230).

use data_encoding::HEXLOWER;
use ring::agreement::{ECDH_P256, EphemeralPrivateKey, UnparsedPublicKey, agree_ephemeral};
use ring::rand::SystemRandom;

use super::Error;
use super::cbor::CborMap;
use crate::pki::x509::der;
use crate::pki::x509::signature::{HashFunction, KeyType, PublicKey, Scheme};

pub(super) const ES256: i32 = -7;
pub(super) const EDDSA: i32 = -8;
pub(super) const RS256: i32 = -257;

// The labels of a key's parameters.
pub(super) const KEY_TYPE: i32 = 1;
pub(super) const ALGORITHM: i32 = 3;
pub(super) const CURVE: i32 = -1;
pub(super) const X: i32 = -2;
pub(super) const Y: i32 = -3;
pub(super) const MODULUS: i32 = -1;
pub(super) const EXPONENT: i32 = -2;

// Key types and curves.
pub(super) const OKP: i32 = 1;
pub(super) const EC2: i32 = 2;
pub(super) const RSA: i32 = 3;
pub(super) const P256: i32 = 1;
pub(super) const ED25519: i32 = 6;

/// The key is stored as it came, so its size is limited. An RSA key of 8192 bits fits.
const BYTES_MAX: usize = 1_280;
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
/// The generator of P-256, which serves as a valid public key.
const DECOY_POINT: &[u8] = b"04\
    6b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296\
    4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5";

/// Returns the scheme of a COSE algorithm. An attestation key may use more of them than a passkey.
pub(super) fn scheme(algorithm: i32) -> Option<Scheme> {
    Some(match algorithm {
        ES256 => Scheme::Ecdsa(HashFunction::Sha256),
        EDDSA => Scheme::Ed25519,
        RS256 => Scheme::Pkcs1(HashFunction::Sha256),
        -35 => Scheme::Ecdsa(HashFunction::Sha384),
        -36 => Scheme::Ecdsa(HashFunction::Sha512),
        -37 => Scheme::Pss(HashFunction::Sha256),
        _ => return None,
    })
}

/// A passkey's public key, with the only algorithm that it may use.
pub(super) struct CoseKey {
    pub(super) algorithm: i32,
    key_type: KeyType,
    /// The key, encoded as in a certificate.
    bytes: Vec<u8>,
}

impl CoseKey {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let map = CborMap::parse(bytes).filter(|_| bytes.len() <= BYTES_MAX);
        let map = map.ok_or(Error::Key)?;
        let algorithm = map.integer(ALGORITHM).ok_or(Error::Key)?;
        let (key_type, bytes) = match algorithm {
            ES256 => (KeyType::P256, p256_key(&map)),
            EDDSA => (KeyType::Ed25519, ed25519_key(&map)),
            RS256 => (KeyType::Rsa, rsa_key(&map)),
            other => return Err(Error::Algorithm(other)),
        };
        Ok(Self {
            algorithm,
            key_type,
            bytes: bytes.ok_or(Error::Key)?,
        })
    }

    /// As `parse`, and checks that a P-256 point is on the curve. Without attestation the new key
    /// signs nothing, so an unusable one would otherwise be noticed only at the next login.
    pub(super) fn parse_new(bytes: &[u8]) -> Result<Self, Error> {
        let key = Self::parse(bytes)?;
        if key.key_type == KeyType::P256 {
            // `ring` has no separate check of a point, but key agreement includes one.
            let point = UnparsedPublicKey::new(&ECDH_P256, &key.bytes);
            EphemeralPrivateKey::generate(&ECDH_P256, &SystemRandom::new())
                .and_then(|own| agree_ephemeral(own, &point, |_| ()))
                .map_err(|_| Error::Key)?;
        }
        Ok(key)
    }

    /// A valid ES256 key that belongs to no passkey. Never trust a signature that it verifies.
    pub(super) fn decoy() -> Self {
        Self {
            algorithm: ES256,
            key_type: KeyType::P256,
            bytes: HEXLOWER.decode(DECOY_POINT).unwrap_or_default(),
        }
    }

    pub(super) fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let key = PublicKey::new(self.key_type, self.bytes.clone());
        scheme(self.algorithm).is_some_and(|scheme| key.verify(scheme, message, signature).is_ok())
    }
}

fn p256_key(map: &CborMap) -> Option<Vec<u8>> {
    let (x, y) = (map.bytes(X)?, map.bytes(Y)?);
    let shape = (
        map.integer(KEY_TYPE)?,
        map.integer(CURVE)?,
        x.len(),
        y.len(),
    );
    (shape == (EC2, P256, 32, 32)).then(|| [[4_u8].as_slice(), x, y].concat())
}

fn ed25519_key(map: &CborMap) -> Option<Vec<u8>> {
    let x = map.bytes(X)?;
    let shape = (map.integer(KEY_TYPE)?, map.integer(CURVE)?, x.len());
    (shape == (OKP, ED25519, 32)).then(|| x.to_vec())
}

fn rsa_key(map: &CborMap) -> Option<Vec<u8>> {
    let (modulus, exponent) = (map.bytes(MODULUS)?, map.bytes(EXPONENT)?);
    let is_usable = map.integer(KEY_TYPE)? == RSA
        && RSA_BITS.contains(&odd_number_bits(modulus)?)
        && (2..=32).contains(&odd_number_bits(exponent)?);
    let numbers = [modulus, exponent].map(der::encode_unsigned);
    is_usable.then(|| der::encode(der::SEQUENCE, &numbers.concat()))
}

/// The exact size of a big-endian number in bits; `None` if the number is even.
fn odd_number_bits(number: &[u8]) -> Option<usize> {
    let mut digits = number.iter().skip_while(|byte| **byte == 0);
    let first = usize::try_from(digits.next()?.ilog2() + 1).ok()?;
    let is_odd = *number.last()? & 1 == 1;
    is_odd.then_some(first + 8 * digits.count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::webauthn::software::es256_key;

    /// `ring` would refuse an invalid point before it does the work of a verification.
    #[test]
    fn decoy_key_is_on_the_curve_s23() {
        assert!(CoseKey::parse_new(&es256_key(&CoseKey::decoy().bytes)).is_ok());
    }
}
