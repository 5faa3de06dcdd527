//! JSON Web Tokens for OpenID Connect: the nodes' signing keys, and the verification of tokens.
//!
//! ring makes and checks every signature. The `rsa` crate only generates keys, which ring cannot.

mod key_pairs;
pub mod machine_key;
pub mod opaque;
mod public_key;
#[cfg(test)]
mod tests;

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Map, Value, json};

use domain::Digest;
use domain::sso::client::Algorithm;
use domain::sso::signing_key::SigningKey;

pub use self::key_pairs::generate;
use self::public_key::VerifyingKey;
pub use self::public_key::{check_public_key, read_public_keys};
use crate::keys::keyring::Keyring;

/// Maximum length of a token that is parsed.
pub const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// An error from a signing key, a client's key or a token. It never quotes its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This node lacks the digest key that encrypts the signing keys.
    #[error("the key file does not hold key {0}, which is needed to sign ID tokens")]
    MissingKey(u32),
    /// The signing keys cannot be generated, decrypted or used.
    #[error("the signing keys of key {0} are damaged, or belong to another key file")]
    DamagedKey(u32),
    /// The text is not a signed JWT.
    #[error("the text is not a signed JWT")]
    Malformed,
    /// The token uses another algorithm, or a critical header.
    #[error("the JWT must be signed with RS256, PS256, ES256 or EdDSA, without critical headers")]
    Algorithm,
    /// The file holds no public key.
    #[error("expected a PEM public key or certificate, a JWK or a JWK Set")]
    NoPublicKey,
    /// The file is PEM, but cannot be read in full.
    #[error("expected a PEM public key or certificate, but {0}")]
    Pem(decode::pem::Error),
    /// The file holds a private key.
    #[error(
        "the file holds a private key, which only the client may have; export the public key, for \
         example with `openssl pkey -in FILE -pubout`"
    )]
    PrivateKey,
    /// The key's type or size is not supported.
    #[error("the key is damaged or unsupported; use P-256, or RSA with 2048 to 8192 bits")]
    UnsupportedKey,
}

fn public_key(key: &SigningKey, algorithm: Algorithm) -> Option<VerifyingKey> {
    VerifyingKey::from_spki(match algorithm {
        Algorithm::Rs256 => &key.rsa_public,
        Algorithm::Es256 => &key.ec_public,
    })
}

/// Signs the claims, and returns the token in compact form.
///
/// # Errors
/// If this node cannot decrypt the key.
pub fn sign(
    keyring: &Keyring,
    key: &SigningKey,
    algorithm: Algorithm,
    typ: &str,
    claims: &Value,
) -> Result<String, Error> {
    let pairs = key_pairs::open(keyring, key)?;
    let header = json!({ "alg": algorithm.name(), "kid": pairs.id(algorithm), "typ": typ });
    let [header, claims] =
        [&header, claims].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()));
    let signed = format!("{header}.{claims}");
    let signature = pairs.sign(algorithm, signed.as_bytes());
    let signature = signature.ok_or(Error::DamagedKey(key.id))?;
    Ok(format!("{signed}.{}", BASE64URL_NOPAD.encode(&signature)))
}

/// Returns the JSON Web Key Set. Some clients fail on a key type that they do not know, so pass
/// `with_ec` only if a client uses ES256.
pub fn key_set<'a>(keys: impl Iterator<Item = &'a SigningKey>, with_ec: bool) -> String {
    let algorithms = [Some(Algorithm::Rs256), with_ec.then_some(Algorithm::Es256)];
    let keys = keys.flat_map(|key| {
        algorithms.into_iter().flatten().filter_map(|algorithm| {
            let public = public_key(key, algorithm)?;
            let extra = [
                ("kid", public.thumbprint()),
                ("alg", algorithm.name().to_owned()),
                ("use", "sig".to_owned()),
            ];
            let members = public.members().into_iter().chain(extra);
            Some(members.collect::<Value>())
        })
    });
    json!({ "keys": keys.collect::<Vec<_>>() }).to_string()
}

/// Returns the SHA-256 of the text.
#[must_use]
pub fn sha256(text: &str) -> Digest {
    crate::digest::sha256(text.as_bytes())
}

/// Returns an ID token's `at_hash` claim: the first half of the access token's hash.
#[must_use]
pub fn at_hash(access_token: &str) -> String {
    BASE64URL_NOPAD.encode(sha256(access_token).0.split_at(16).0)
}

#[derive(Clone, Copy)]
enum Scheme {
    Rs256,
    Ps256,
    Es256,
    EdDsa,
}

/// A parsed token. Trust its claims only after `is_signed_by`.
pub struct Jwt {
    scheme: Scheme,
    typ: Option<String>,
    claims: Map<String, Value>,
    signed: String,
    signature: Vec<u8>,
}

impl Jwt {
    /// Parses a token in compact form, without verifying it.
    ///
    /// # Errors
    /// If it is malformed, unsigned, or uses an unsupported algorithm.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let bytes = |part: &str| BASE64URL_NOPAD.decode(part.as_bytes()).ok();
        let object = |part| serde_json::from_slice::<Map<String, Value>>(&bytes(part)?).ok();
        let parts = || {
            let (signed, signature) = text.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            Some((object(header)?, object(claims)?, signed, bytes(signature)?))
        };
        let parts = (text.len() <= TOKEN_BYTES_MAX).then(parts).flatten();
        let (header, claims, signed, signature) = parts.ok_or(Error::Malformed)?;
        let scheme = match header.get("alg").and_then(Value::as_str) {
            _ if header.contains_key("crit") => return Err(Error::Algorithm),
            Some("RS256") => Scheme::Rs256,
            Some("PS256") => Scheme::Ps256,
            Some("ES256") => Scheme::Es256,
            // RFC 9864 has renamed it, and libraries send either name.
            Some("EdDSA" | "Ed25519") => Scheme::EdDsa,
            _ => return Err(Error::Algorithm),
        };
        Ok(Self {
            scheme,
            typ: header.get("typ").and_then(Value::as_str).map(str::to_owned),
            claims,
            signed: signed.to_owned(),
            signature,
        })
    }

    /// Returns all claims.
    #[must_use]
    pub fn claims(&self) -> &Map<String, Value> {
        &self.claims
    }

    /// Returns a claim, if it is a string.
    #[must_use]
    pub fn text(&self, claim: &str) -> Option<&str> {
        self.claims.get(claim)?.as_str()
    }

    /// Returns the header's `typ`.
    #[must_use]
    pub fn typ(&self) -> Option<&str> {
        self.typ.as_deref()
    }

    /// Whether this key, a DER `SubjectPublicKeyInfo`, signed the token.
    #[must_use]
    pub fn is_signed_by(&self, spki_der: &[u8]) -> bool {
        VerifyingKey::from_spki(spki_der)
            .is_some_and(|key| key.verifies(self.scheme, self.signed.as_bytes(), &self.signature))
    }
}
