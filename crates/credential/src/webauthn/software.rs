//! A software ES256 passkey for tests and benchmarks. It also plays the browser's part.

use std::sync::Arc;

use ciborium::Value;
use data_encoding::BASE64URL_NOPAD;
use ring::rand::{SecureRandom, SystemRandom};
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair};

use super::authenticator_data::{HAS_CREDENTIAL, USER_PRESENT, USER_VERIFIED};
use super::{Ceremony, Error, cbor, cose};
use crate::digest::sha256;

const CREDENTIAL_ID_BYTES: usize = 32;

/// A passkey whose key is in memory. A clone shares the key, but has its own counter.
#[derive(Debug, Clone)]
pub struct SoftwarePasskey {
    /// The credential id.
    pub credential_id: Vec<u8>,
    /// The user handle.
    pub user_handle: Vec<u8>,
    /// The RP ID.
    pub rp_id: String,
    /// The last signature counter.
    pub counter: u32,
    /// Whether it reports that it verified the user.
    pub verifies_user: bool,
    key: Arc<EcdsaKeyPair>,
}

/// The result of creating a passkey.
#[derive(Debug, Clone)]
pub struct Created {
    /// The client data.
    pub client_data_json: Vec<u8>,
    /// The attestation object, in the format `none`.
    pub attestation_object: Vec<u8>,
}

/// The result of signing a challenge.
#[derive(Debug, Clone)]
pub struct Signed {
    /// The client data.
    pub client_data_json: Vec<u8>,
    /// The authenticator data.
    pub authenticator_data: Vec<u8>,
    /// The signature.
    pub signature: Vec<u8>,
}

impl SoftwarePasskey {
    /// Generates a passkey that verifies the user.
    ///
    /// # Errors
    /// [`Error::Software`].
    pub fn new(rp_id: &str, user_handle: &[u8]) -> Result<Self, Error> {
        let (algorithm, random) = (&ECDSA_P256_SHA256_ASN1_SIGNING, SystemRandom::new());
        let pkcs8 =
            EcdsaKeyPair::generate_pkcs8(algorithm, &random).map_err(|_| Error::Software)?;
        Self::from_pkcs8(rp_id, user_handle, pkcs8.as_ref())
    }

    /// Like [`Self::new`], with a given P-256 key.
    ///
    /// # Errors
    /// [`Error::Software`].
    pub fn from_pkcs8(rp_id: &str, user_handle: &[u8], pkcs8: &[u8]) -> Result<Self, Error> {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8, &random);
        let mut credential_id = vec![0; CREDENTIAL_ID_BYTES];
        random
            .fill(&mut credential_id)
            .map_err(|_| Error::Software)?;
        Ok(Self {
            credential_id,
            user_handle: user_handle.to_vec(),
            rp_id: rp_id.to_owned(),
            counter: 0,
            verifies_user: true,
            key: Arc::new(key.map_err(|_| Error::Software)?),
        })
    }

    /// Returns the response that enrols this passkey.
    #[must_use]
    pub fn create(&self, origin: &str, challenge: &[u8]) -> Created {
        let length = u16::try_from(self.credential_id.len()).unwrap_or(u16::MAX);
        let mut data = self.authenticator_data(HAS_CREDENTIAL);
        // The AAGUID of an unknown model.
        data.extend_from_slice(&[0; 16]);
        data.extend_from_slice(&length.to_be_bytes());
        data.extend_from_slice(&self.credential_id);
        data.extend(es256_key(self.key.public_key().as_ref()));
        Created {
            client_data_json: client_data_json(Ceremony::Create, origin, challenge),
            attestation_object: attestation_object("none", Value::Map(Vec::new()), data),
        }
    }

    /// Increments the counter, and signs the challenge.
    ///
    /// # Errors
    /// [`Error::Software`].
    pub fn sign(&mut self, origin: &str, challenge: &[u8]) -> Result<Signed, Error> {
        self.counter = self.counter.saturating_add(1);
        let client_data_json = client_data_json(Ceremony::Get, origin, challenge);
        let authenticator_data = self.authenticator_data(0);
        let hash = sha256(&client_data_json);
        let message = [authenticator_data.as_slice(), hash.0.as_slice()].concat();
        let signature = self.key.sign(&SystemRandom::new(), &message);
        Ok(Signed {
            client_data_json,
            authenticator_data,
            signature: signature.map_err(|_| Error::Software)?.as_ref().to_vec(),
        })
    }

    fn authenticator_data(&self, flags: u8) -> Vec<u8> {
        let verified = if self.verifies_user { USER_VERIFIED } else { 0 };
        let mut data = sha256(self.rp_id.as_bytes()).0.to_vec();
        data.push(flags | USER_PRESENT | verified);
        data.extend_from_slice(&self.counter.to_be_bytes());
        data
    }
}

pub(super) fn client_data_json(ceremony: Ceremony, origin: &str, challenge: &[u8]) -> Vec<u8> {
    let json = serde_json::json!({
        "type": ceremony.name(),
        "challenge": BASE64URL_NOPAD.encode(challenge),
        "origin": origin,
        "crossOrigin": false,
    });
    json.to_string().into_bytes()
}

pub(super) fn attestation_object(format: &str, statement: Value, data: Vec<u8>) -> Vec<u8> {
    cbor::encode(&cbor::map([
        ("fmt", Value::from(format)),
        ("attStmt", statement),
        ("authData", Value::Bytes(data)),
    ]))
}

/// Encodes an uncompressed P-256 point as a COSE key.
pub(super) fn es256_key(point: &[u8]) -> Vec<u8> {
    cbor::encode(&cbor::map([
        (cose::KEY_TYPE, Value::from(cose::EC2)),
        (cose::ALGORITHM, Value::from(cose::ES256)),
        (cose::CURVE, Value::from(cose::P256)),
        (cose::X, Value::from(point.get(1..33).unwrap_or_default())),
        (cose::Y, Value::from(point.get(33..).unwrap_or_default())),
    ]))
}
