//! Signs with a token's private key, and converts between PKCS#11's and X.509's encodings.

use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsPssParams};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use ring::{digest, signature};
use rustls::SignatureScheme::{
    self, ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, RSA_PKCS1_SHA256, RSA_PSS_SHA256,
};
use x509_cert::der::asn1::{AnyRef, BitStringRef, ObjectIdentifier, UintRef};
use x509_cert::der::{self, Decode as _, Encode as _};
use x509_cert::spki::{AlgorithmIdentifierRef, SubjectPublicKeyInfoRef};

use super::error::Error;
use super::token::{Device, find_key};
use super::uri::Uri;

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");
/// The DER that precedes a SHA-256 digest in a PKCS #1 v1.5 signature (RFC 8017, section 9.2).
const DIGEST_INFO: &[u8] =
    b"\x30\x31\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01\x05\x00\x04\x20";
const UNSUPPORTED: Error =
    Error::Unsuitable("use P-256, P-384, or RSA with 2048, 3072 or 4096 bits");

/// A private key in a session that is logged in.
pub(super) struct KeyPair {
    device: Device,
    mechanisms: Vec<MechanismType>,
    session: Session,
    key: ObjectHandle,
    /// The key's type, id and label, and whether each signature needs the PIN.
    attributes: Vec<Attribute>,
}

impl KeyPair {
    pub(super) fn open(
        device: Device,
        uri: &Uri,
        pin: Option<&str>,
        is_typed: bool,
    ) -> Result<Self, Error> {
        use AttributeType::{AlwaysAuthenticate, Id, KeyType, Label};
        let session = device.open(pin, is_typed)?;
        let class = vec![Attribute::Class(ObjectClass::PRIVATE_KEY)];
        let key = find_key(&session, uri, "private key", class)?;
        let attributes = session.get_attributes(key, &[KeyType, Id, Label, AlwaysAuthenticate])?;
        Ok(Self {
            mechanisms: device.mechanisms()?,
            device,
            session,
            key,
            attributes,
        })
    }

    /// Reads the public key with the same id, or else the same label, as a `SubjectPublicKeyInfo`.
    pub(super) fn public_key(&self) -> Result<Vec<u8>, Error> {
        use AttributeType::{EcParams, EcPoint, Modulus, PublicExponent};
        let mut template = vec![Attribute::Class(ObjectClass::PUBLIC_KEY)];
        let link = self.attributes.iter().find(|attribute| {
            matches!(attribute, Attribute::Id(name) | Attribute::Label(name) if !name.is_empty())
        });
        template.extend(link.cloned());
        let [public] = self.session.find_objects(&template)?[..] else {
            return Err(Error::Unsuitable(
                "the token needs exactly one public key with the private key's id",
            ));
        };
        let parts = if self.has_type(KeyType::RSA) {
            [Modulus, PublicExponent]
        } else {
            [EcParams, EcPoint]
        };
        let spki = match self.session.get_attributes(public, &parts)?.as_slice() {
            [Attribute::Modulus(n), Attribute::PublicExponent(e)] => {
                integers(n, e).and_then(|key| encode_spki(RSA, AnyRef::NULL, &key))
            }
            [Attribute::EcParams(curve), Attribute::EcPoint(point)] => {
                AnyRef::from_der(curve).and_then(|curve| encode_spki(EC, curve, bare_point(point)))
            }
            _ => return Err(UNSUPPORTED),
        };
        spki.map_err(|_| UNSUPPORTED)
    }

    fn has_type(&self, key_type: KeyType) -> bool {
        self.attributes.contains(&Attribute::KeyType(key_type))
    }

    /// Verifies a test signature against `spki`. Returns the key's schemes, the best first.
    pub(super) fn prove(
        &self,
        spki: &[u8],
        pin: Option<&str>,
    ) -> Result<Vec<SignatureScheme>, Error> {
        const MESSAGE: &[u8] = b"tidemark token test";
        let spki = SubjectPublicKeyInfoRef::from_der(spki).map_err(|_| UNSUPPORTED)?;
        let (scheme, algorithm): (_, &dyn signature::VerificationAlgorithm) =
            match (spki.algorithm.oid, spki.algorithm.parameters_oid()) {
                (EC, Ok(P256)) => (ECDSA_NISTP256_SHA256, &signature::ECDSA_P256_SHA256_ASN1),
                (EC, Ok(P384)) => (ECDSA_NISTP384_SHA384, &signature::ECDSA_P384_SHA384_ASN1),
                (RSA, _) => (RSA_PKCS1_SHA256, &signature::RSA_PKCS1_2048_8192_SHA256),
                _ => return Err(UNSUPPORTED),
            };
        let public = spki.subject_public_key.raw_bytes();
        if is_rsa(scheme) && public.len() < 2_048 / 8 {
            return Err(UNSUPPORTED);
        }
        if !self.has_type(if is_rsa(scheme) {
            KeyType::RSA
        } else {
            KeyType::EC
        }) {
            return Err(Error::OtherKey);
        }
        let signed = self.sign(scheme, MESSAGE, pin)?;
        let verified =
            signature::UnparsedPublicKey::new(algorithm, public).verify(MESSAGE, &signed);
        verified.map_err(|_| Error::OtherKey)?;
        let pss = [
            MechanismType::RSA_PKCS_PSS,
            MechanismType::SHA256_RSA_PKCS_PSS,
        ];
        let has_pss = is_rsa(scheme) && pss.iter().any(|pss| self.mechanisms.contains(pss));
        Ok(has_pss
            .then_some(RSA_PSS_SHA256)
            .into_iter()
            .chain([scheme])
            .collect())
    }

    pub(super) fn sign(
        &self,
        scheme: SignatureScheme,
        message: &[u8],
        pin: Option<&str>,
    ) -> Result<Vec<u8>, Error> {
        let pss = PkcsPssParams {
            hash_alg: MechanismType::SHA256,
            mgf: PkcsMgfType::MGF1_SHA256,
            s_len: 32.into(),
        };
        let (raw, combined, hash, prefix): (_, _, _, &[u8]) = if scheme == RSA_PSS_SHA256 {
            (
                Mechanism::RsaPkcsPss(pss),
                Mechanism::Sha256RsaPkcsPss(pss),
                &digest::SHA256,
                &[],
            )
        } else if scheme == RSA_PKCS1_SHA256 {
            (
                Mechanism::RsaPkcs,
                Mechanism::Sha256RsaPkcs,
                &digest::SHA256,
                DIGEST_INFO,
            )
        } else if scheme == ECDSA_NISTP384_SHA384 {
            (
                Mechanism::Ecdsa,
                Mechanism::EcdsaSha384,
                &digest::SHA384,
                &[],
            )
        } else {
            (
                Mechanism::Ecdsa,
                Mechanism::EcdsaSha256,
                &digest::SHA256,
                &[],
            )
        };
        // Raw mechanisms are the most widely offered. But cryptoki can log in during a signature
        // only with the multi-part calls, which the standard defines for combined mechanisms.
        let needs_pin = self
            .attributes
            .contains(&Attribute::AlwaysAuthenticate(true));
        let offers =
            |mechanism: &Mechanism<'_>| self.mechanisms.contains(&mechanism.mechanism_type());
        let hashed = [prefix, digest::digest(hash, message).as_ref()].concat();
        let is_raw = (!needs_pin && offers(&raw)) || !offers(&combined);
        let (mechanism, data) = if is_raw {
            (raw, hashed.as_slice())
        } else {
            (combined, message)
        };
        let signed = if needs_pin {
            self.session.sign_init(&mechanism, self.key)?;
            self.device
                .log_in(&self.session, UserType::ContextSpecific, pin)?;
            let updated = self.session.sign_update(data);
            if updated.is_err() && is_raw {
                return Err(Error::Unsuitable(
                    "it has CKA_ALWAYS_AUTHENTICATE, but the module cannot sign with it in \
                     several parts; generate a key without that attribute",
                ));
            }
            updated.and_then(|()| self.session.sign_final())?
        } else {
            self.session.sign(&mechanism, self.key, data)?
        };
        if is_rsa(scheme) {
            return Ok(signed);
        }
        let (r, s) = signed.split_at(signed.len() / 2);
        integers(r, s).map_err(|_| UNSUPPORTED)
    }
}

pub(super) fn is_rsa(scheme: SignatureScheme) -> bool {
    [RSA_PSS_SHA256, RSA_PKCS1_SHA256].contains(&scheme)
}

/// A DER sequence of two unsigned integers: an RSA public key, or an ECDSA signature.
fn integers(first: &[u8], second: &[u8]) -> der::Result<Vec<u8>> {
    [UintRef::new(first)?, UintRef::new(second)?].to_der()
}

/// The standard wraps a point in an OCTET STRING, and some modules do not. A bare point starts with
/// the same byte, so only the length distinguishes them.
fn bare_point(point: &[u8]) -> &[u8] {
    match point {
        [4, _, bare @ ..] if matches!(bare.len(), 65 | 97) => bare,
        _ => point,
    }
}

fn encode_spki(oid: ObjectIdentifier, parameters: AnyRef<'_>, key: &[u8]) -> der::Result<Vec<u8>> {
    let algorithm = AlgorithmIdentifierRef {
        oid,
        parameters: Some(parameters),
    };
    let subject_public_key = BitStringRef::from_bytes(key)?;
    SubjectPublicKeyInfoRef {
        algorithm,
        subject_public_key,
    }
    .to_der()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_halves_become_minimal_positive_integers() {
        let encoded = integers(&[0, 0, 0x7f], &[0x80, 0, 1]).unwrap();
        assert_eq!(encoded, [0x30, 9, 2, 1, 0x7f, 2, 4, 0, 0x80, 0, 1]);
    }

    #[test]
    fn a_point_is_read_with_or_without_its_octet_string() {
        for length in [65_u8, 97] {
            // This bare point also parses as an OCTET STRING.
            let mut bare = vec![4, length - 2];
            bare.resize(length.into(), 7);
            assert_eq!(bare_point(&bare), bare);
            assert_eq!(bare_point(&[&[4, length], bare.as_slice()].concat()), bare);
        }
    }
}
