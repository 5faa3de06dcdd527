//! Verifies and signs JSON Web Tokens with ring alone, independently of the product's code.

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _,
    RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::{Value, json};

/// The DER of a P-256 `SubjectPublicKeyInfo`, up to the point.
const P256_PREFIX: &[u8] = b"3059301306072a8648ce3d020106082a8648ce3d030107034200";

fn decode(text: &str) -> Vec<u8> {
    BASE64URL_NOPAD.decode(text.as_bytes()).unwrap()
}

fn encode(value: &Value) -> String {
    BASE64URL_NOPAD.encode(value.to_string().as_bytes())
}

fn part(token: &str, index: usize) -> Value {
    serde_json::from_slice(&decode(token.split('.').nth(index).unwrap())).unwrap()
}

pub(super) fn header(token: &str) -> Value {
    part(token, 0)
}

pub(super) fn unverified_claims(token: &str) -> Value {
    part(token, 1)
}

/// Returns the first `bytes` bytes of the text's SHA-256, in base64url.
pub(super) fn hash(text: &str, bytes: usize) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    BASE64URL_NOPAD.encode(&digest.as_ref()[..bytes])
}

/// Whether the token is signed by the key that its header names.
pub(super) fn is_signed(token: &str, key_set: &Value) -> bool {
    let header = header(token);
    assert!(header["kid"].is_string(), "{header}");
    let mut keys = key_set["keys"].as_array().unwrap().iter();
    let key = keys.find(|key| key["kid"] == header["kid"]).unwrap();
    assert_eq!(key["alg"], header["alg"]);
    let number = |name: &str| decode(key[name].as_str().unwrap());
    let (message, signature) = token.rsplit_once('.').unwrap();
    let (message, signature) = (message.as_bytes(), decode(signature));
    let verified = if header["alg"] == "RS256" {
        let (n, e) = (number("n"), number("e"));
        let public = RsaPublicKeyComponents { n, e };
        public.verify(&RSA_PKCS1_2048_8192_SHA256, message, &signature)
    } else {
        assert_eq!(header["alg"], "ES256");
        let point = [vec![4], number("x"), number("y")].concat();
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, &signature)
    };
    verified.is_ok()
}

/// Returns a token with the algorithm `none`.
pub(super) fn unsigned(claims: &Value) -> String {
    format!("{}.{}.", encode(&json!({ "alg": "none" })), encode(claims))
}

/// A client's own P-256 key.
pub(super) struct ClientKey(EcdsaKeyPair);

impl ClientKey {
    pub(super) fn generate() -> Self {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Self(EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap())
    }

    pub(super) fn public_der(&self) -> Vec<u8> {
        let mut der = HEXLOWER.decode(P256_PREFIX).unwrap();
        der.extend_from_slice(self.0.public_key().as_ref());
        der
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        let message = format!("{}.{}", encode(&json!({ "alg": "ES256" })), encode(claims));
        let signature = self.0.sign(&SystemRandom::new(), message.as_bytes());
        let signature = BASE64URL_NOPAD.encode(signature.unwrap().as_ref());
        format!("{message}.{signature}")
    }
}
