//! Encryption of cookies and form tokens.

use std::fmt;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::rand::{SystemRandom, generate};
use ring::{digest, hmac};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

const KEY_LEN: usize = 32;
const SALT_LEN: usize = 16;
const KEYS_MAX: usize = 4;

/// The keys that encrypt cookies. The first encrypts and all decrypt, which allows rotation.
#[derive(Clone)]
pub struct CookieKeys(Vec<hmac::Key>);

impl CookieKeys {
    /// Returns the contents of a new key file.
    ///
    /// # Errors
    /// If the system's random source fails.
    pub fn generate_file() -> Result<Zeroizing<String>, String> {
        let key = random::<KEY_LEN>().map_err(|_| "the system's random source failed")?;
        Ok(Zeroizing::new(HEXLOWER.encode(&key) + "\n"))
    }

    /// Parses a key file: one key per line, as 64 hexadecimal digits.
    ///
    /// # Errors
    /// A description that does not quote the file.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let key = HEXLOWER_PERMISSIVE.decode(line.as_bytes());
            let key = Zeroizing::new(key.unwrap_or_default());
            if key.len() != KEY_LEN {
                return Err(format!("line {number} is not 64 hexadecimal digits"));
            }
            keys.push(hmac::Key::new(hmac::HMAC_SHA256, &key));
        }
        if keys.is_empty() || keys.len() > KEYS_MAX {
            return Err(format!("the file must hold 1 to {KEYS_MAX} keys"));
        }
        Ok(Self(keys))
    }

    /// Encrypts a value. It can be decrypted only for the same `purpose`.
    #[must_use]
    pub fn encrypt(&self, purpose: &str, value: &impl Serialize) -> Option<String> {
        let salt = random::<SALT_LEN>().ok()?;
        let mut data = serde_json::to_vec(value).ok()?;
        let (key, nonce) = message_key(self.0.first()?, &salt)?;
        key.seal_in_place_append_tag(nonce, Aad::from(purpose), &mut data)
            .ok()?;
        Some(BASE64URL_NOPAD.encode(&[salt.as_slice(), &data].concat()))
    }

    /// Decrypts a value that `encrypt` returned for this `purpose`.
    #[must_use]
    pub fn decrypt<T: DeserializeOwned>(&self, purpose: &str, text: &str) -> Option<T> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).ok()?;
        let (salt, encrypted) = bytes.split_at_checked(SALT_LEN)?;
        self.0.iter().find_map(|master| {
            let (key, nonce) = message_key(master, salt)?;
            let mut data = Zeroizing::new(encrypted.to_vec());
            let plain = key.open_in_place(nonce, Aad::from(purpose), &mut data);
            serde_json::from_slice(plain.ok()?).ok()
        })
    }
}

impl fmt::Debug for CookieKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CookieKeys").finish_non_exhaustive()
    }
}

/// Derives a key for one message. Random 96-bit nonces under one key would limit its lifetime to
/// about four billion pages; a key that is used once can take a fixed nonce.
fn message_key(master: &hmac::Key, salt: &[u8]) -> Option<(LessSafeKey, Nonce)> {
    let key = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(master, salt).as_ref()).ok()?;
    let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
    Some((LessSafeKey::new(key), nonce))
}

fn random<const N: usize>() -> Result<[u8; N], Unspecified> {
    Ok(generate::<[u8; N]>(&SystemRandom::new())?.expose())
}

/// Returns 128 random bits in hexadecimal.
pub(crate) fn random_id() -> Option<String> {
    Some(HEXLOWER.encode(&random::<16>().ok()?))
}

/// Returns a 128-bit digest of the parts in hexadecimal.
pub(crate) fn fingerprint(parts: &[&[u8]]) -> String {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in parts {
        context.update(&part.len().to_be_bytes());
        context.update(part);
    }
    let mut text = HEXLOWER.encode(context.finish().as_ref());
    text.truncate(32);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_decrypts_only_unchanged_and_for_its_purpose() {
        let keys = CookieKeys::parse(&CookieKeys::generate_file().unwrap()).unwrap();
        let text = keys.encrypt("ccms", &"token").unwrap();
        assert_eq!(keys.decrypt::<String>("ccms", &text).unwrap(), "token");
        assert_ne!(text, keys.encrypt("ccms", &"token").unwrap());
        assert_eq!(keys.decrypt::<String>("dms", &text), None);
        for end in 0..text.len() {
            assert_eq!(keys.decrypt::<String>("ccms", &text[..end]), None);
        }
    }

    #[test]
    fn rotation_keeps_old_cookies_until_the_old_key_is_removed() {
        let (old, new) = ("ab".repeat(32), "CD".repeat(32));
        let text = CookieKeys::parse(&old).unwrap().encrypt("a", &7).unwrap();
        let both = CookieKeys::parse(&format!("# new\n{new}\r\n\n{old}")).unwrap();
        let new = CookieKeys::parse(&new).unwrap();
        assert_eq!(both.decrypt("a", &text), Some(7));
        assert_eq!(new.decrypt::<u8>("a", &text), None);
        assert_eq!(new.decrypt("a", &both.encrypt("a", &8).unwrap()), Some(8));
    }

    #[test]
    fn a_bad_key_file_is_rejected_without_quoting_it() {
        let error = CookieKeys::parse("\nsecret").unwrap_err();
        assert_eq!(error, "line 2 is not 64 hexadecimal digits");
        assert!(CookieKeys::parse("").is_err());
    }
}
