//! Generates the private keys that sign tokens, and encrypts them under their digest key.

use std::convert::Infallible;
use std::sync::{Arc, PoisonError};

use ring::aead::{Aad, NONCE_LEN, Nonce};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair,
};
use rsa::rand_core::{TryCryptoRng, TryRng};
use rsa::traits::{PrivateKeyParts as _, PublicKeyParts as _};
use zeroize::Zeroizing;

use domain::UnixMs;
use domain::sso::client::Algorithm;
use domain::sso::signing_key::SigningKey;

use super::Error;
use super::public_key::VerifyingKey;
use crate::entropy::{Entropy as _, SystemEntropy};
use crate::keys::key_pairs::KeyPairs;
use crate::keys::keyring::{Key, Keyring};
use crate::pki::x509::der::{self, DerElement};

const RSA_BITS: usize = 2_048;
/// It names no cluster, because a restored cluster keeps its signing keys.
const ASSOCIATED_DATA: &[u8] = b"tidemark signing keys v1";

impl KeyPairs {
    pub(super) fn id(&self, algorithm: Algorithm) -> &str {
        match algorithm {
            Algorithm::Rs256 => &self.rsa.1,
            Algorithm::Es256 => &self.ec.1,
        }
    }

    pub(super) fn sign(&self, algorithm: Algorithm, message: &[u8]) -> Option<Vec<u8>> {
        let (random, rsa) = (SystemRandom::new(), &self.rsa.0);
        match algorithm {
            Algorithm::Es256 => Some(self.ec.0.sign(&random, message).ok()?.as_ref().to_vec()),
            Algorithm::Rs256 => {
                let mut signature = vec![0; rsa.public().modulus_len()];
                let signed = rsa.sign(&RSA_PKCS1_SHA256, &random, message, &mut signature);
                signed.ok().map(|()| signature)
            }
        }
    }

    /// `encrypted` is a nonce, then the encryption of a PKCS #1 RSA key and a PKCS #8 P-256 key.
    fn decrypt(key: &Key, encrypted: &[u8]) -> Option<(Self, [VerifyingKey; 2])> {
        let (nonce, rest) = encrypted.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut bytes) = (
            Nonce::assume_unique_for_key(*nonce),
            Zeroizing::new(rest.to_vec()),
        );
        let opened = key
            .cipher
            .open_in_place(nonce, Aad::from(ASSOCIATED_DATA), &mut bytes);
        let mut plain: &[u8] = opened.ok()?;
        let rsa = RsaKeyPair::from_der(DerElement::take(&mut plain)?.raw).ok()?;
        let random = SystemRandom::new();
        let ec = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, plain, &random).ok()?;
        let rsa_public = VerifyingKey::from_pkcs1(rsa.public_key().as_ref())?;
        let ec_public = VerifyingKey::from_point(ec.public_key().as_ref())?;
        let pairs = Self {
            encrypted: encrypted.to_vec(),
            rsa: (rsa, rsa_public.thumbprint()),
            ec: (ec, ec_public.thumbprint()),
        };
        Some((pairs, [rsa_public, ec_public]))
    }
}

pub(super) fn open(keyring: &Keyring, stored: &SigningKey) -> Result<Arc<KeyPairs>, Error> {
    let key = keyring.get(stored.id).ok_or(Error::MissingKey(stored.id))?;
    let mut cached = key.key_pairs.lock().unwrap_or_else(PoisonError::into_inner);
    // A promotion can lose a digest key's pairs, which are then generated again.
    if let Some(pairs) = cached
        .as_ref()
        .filter(|one| one.encrypted == stored.encrypted)
    {
        return Ok(Arc::clone(pairs));
    }
    let decrypted = KeyPairs::decrypt(&key, &stored.encrypted);
    let (pairs, _) = decrypted.ok_or(Error::DamagedKey(stored.id))?;
    Ok(Arc::clone(cached.insert(Arc::new(pairs))))
}

/// Generates the key pairs of a digest key. It can take seconds, so call it on a blocking thread.
///
/// # Errors
/// If this node lacks that digest key.
pub fn generate(keyring: &Keyring, digest_key: u32) -> Result<SigningKey, Error> {
    let key = keyring
        .get(digest_key)
        .filter(|key| !key.is_encryption_key());
    let key = key.ok_or(Error::MissingKey(digest_key))?;
    let generated = || {
        let ec =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new());
        let mut bytes = Zeroizing::new([&new_rsa_key()?[..], ec.ok()?.as_ref()].concat());
        let mut nonce = [0; NONCE_LEN];
        SystemEntropy::new().fill(&mut nonce);
        let unique = Nonce::assume_unique_for_key(nonce);
        let tag =
            key.cipher
                .seal_in_place_separate_tag(unique, Aad::from(ASSOCIATED_DATA), &mut bytes);
        let encrypted = [&nonce[..], &bytes[..], tag.ok()?.as_ref()].concat();
        let (_, [rsa, ec]) = KeyPairs::decrypt(&key, &encrypted)?;
        Some(SigningKey {
            id: digest_key,
            rsa_public: rsa.to_spki(),
            ec_public: ec.to_spki(),
            encrypted,
            published_at: UnixMs(0),
        })
    };
    generated().ok_or(Error::DamagedKey(digest_key))
}

/// Returns a new `RSAPrivateKey` of PKCS #1.
fn new_rsa_key() -> Option<Zeroizing<Vec<u8>>> {
    let key = rsa::PrivateKey::new(&mut SystemRng, RSA_BITS).ok()?;
    let [p, q] = key.primes() else { return None };
    let numbers = [
        Box::from([0]),
        key.n_bytes(),
        key.e_bytes(),
        key.d().to_be_bytes(),
        p.to_be_bytes(),
        q.to_be_bytes(),
        key.dp()?.to_be_bytes(),
        key.dq()?.to_be_bytes(),
        key.crt_coefficient()?.to_be_bytes(),
    ];
    let mut content = Zeroizing::new(Vec::with_capacity(RSA_BITS));
    for number in numbers.map(Zeroizing::new) {
        content.extend_from_slice(&Zeroizing::new(der::encode_unsigned(&number)));
    }
    Some(Zeroizing::new(der::encode(der::SEQUENCE, &content)))
}

/// The operating system's randomness, for the `rsa` crate.
struct SystemRng;

impl TryRng for SystemRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        let mut bytes = [0; 4];
        self.try_fill_bytes(&mut bytes)
            .map(|()| u32::from_le_bytes(bytes))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        let mut bytes = [0; 8];
        self.try_fill_bytes(&mut bytes)
            .map(|()| u64::from_le_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        SystemEntropy::new().fill(bytes);
        Ok(())
    }
}

impl TryCryptoRng for SystemRng {}
