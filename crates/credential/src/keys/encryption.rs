//! Encrypts stored secrets with AES-256-GCM. Each is tied to its row of the state, and fails to
//! decrypt in any other (S22, S39).
//!
//! Nonces are random and could eventually repeat, so rotate a key well before it has encrypted 2^32
//! values. See [`Keyring::reencrypt`].

use ring::aead::{Aad, NONCE_LEN, Nonce};
use zeroize::Zeroizing;

use domain::auth::factor::Ciphertext;

use crate::entropy::Entropy;
use crate::keys::associated::AssociatedData;
use crate::keys::keyring::Keyring;

/// The longest plaintext. Password hashes, seeds and codes are far shorter.
pub const PLAINTEXT_BYTES_MAX: usize = 4 * 1024;
const TAG_BYTES: usize = 16;

/// Why encryption or decryption failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The plaintext is too long.
    #[error("cannot encrypt more than {PLAINTEXT_BYTES_MAX} bytes")]
    TooLong,
    /// The key is not in the key file, or is not an encryption key.
    #[error("cannot decrypt a stored value: key {key} is not in the key file")]
    Key {
        /// The key's id.
        key: u32,
    },
    /// The value was changed, belongs to another row, or was encrypted with another key.
    #[error("cannot decrypt a stored value with key {key}: it was altered or moved to another row")]
    Damaged {
        /// The key's id.
        key: u32,
    },
}

impl Keyring {
    /// Encrypts a value with the active key. It can be decrypted only with the same `associated`
    /// data.
    ///
    /// # Errors
    /// [`Error::TooLong`].
    pub fn encrypt(
        &self,
        plaintext: &[u8],
        associated: &AssociatedData,
        entropy: &dyn Entropy,
    ) -> Result<Ciphertext, Error> {
        if plaintext.len() > PLAINTEXT_BYTES_MAX {
            return Err(Error::TooLong);
        }
        let id = self.encryption_key_id();
        let key = self.get(id).ok_or(Error::Key { key: id })?;
        let mut nonce = [0; NONCE_LEN];
        entropy.fill(&mut nonce);
        // Reserve room for the tag: a reallocation would leave plaintext in freed memory.
        let mut bytes = Vec::with_capacity(plaintext.len().saturating_add(TAG_BYTES));
        bytes.extend_from_slice(plaintext);
        key.cipher
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(associated.as_bytes()),
                &mut bytes,
            )
            .map_err(|_| Error::TooLong)?;
        Ok(Ciphertext {
            key: id,
            nonce,
            bytes,
        })
    }

    /// Decrypts a stored value. `associated` must identify the row for which it was encrypted.
    ///
    /// # Errors
    /// [`Error`] if the key is not loaded, or the value was altered or belongs to another row.
    pub fn decrypt(
        &self,
        ciphertext: &Ciphertext,
        associated: &AssociatedData,
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let id = ciphertext.key;
        let key = self
            .get(id)
            .filter(|key| key.is_encryption_key())
            .ok_or(Error::Key { key: id })?;
        let mut bytes = Zeroizing::new(ciphertext.bytes.clone());
        let length = key
            .cipher
            .open_in_place(
                Nonce::assume_unique_for_key(ciphertext.nonce),
                Aad::from(associated.as_bytes()),
                &mut bytes,
            )
            .map_err(|_| Error::Damaged { key: id })?
            .len();
        bytes.truncate(length);
        Ok(bytes)
    }

    /// Re-encrypts a value with the active key. Returns `None` if it already uses that key.
    ///
    /// # Errors
    /// [`Error`] if it cannot be decrypted.
    pub fn reencrypt(
        &self,
        ciphertext: &Ciphertext,
        associated: &AssociatedData,
        entropy: &dyn Entropy,
    ) -> Result<Option<Ciphertext>, Error> {
        if ciphertext.key == self.encryption_key_id() {
            return Ok(None);
        }
        let plaintext = self.decrypt(ciphertext, associated)?;
        self.encrypt(&plaintext, associated, entropy).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;
    use crate::keys::key_file::{Purpose, add, generate};
    use domain::UnixMs;
    use domain::auth::factor::Method;
    use domain::primitives::id::AccountId;

    fn keyring(seed: u64) -> Keyring {
        let text = generate(UnixMs(0), &SeededEntropy::new(seed));
        Keyring::parse(&text).unwrap()
    }

    fn account(id: &str) -> AccountId {
        AccountId::parse(id).unwrap()
    }

    fn row() -> AssociatedData {
        AssociatedData::verifier(&account("C001USER1"), Method::Otp)
    }

    #[test]
    fn s22_encrypted_secret_decrypts_only_for_the_account_and_field_it_was_encrypted_for() {
        let keyring = keyring(1);
        let ciphertext = keyring
            .encrypt(b"secret", &row(), &SeededEntropy::new(2))
            .unwrap();
        assert_eq!(*keyring.decrypt(&ciphertext, &row()).unwrap(), b"secret");
        for other in [
            AssociatedData::verifier(&account("C001USER2"), Method::Otp),
            AssociatedData::verifier(&account("C001USER1"), Method::Smartcard),
            AssociatedData::seed(&account("C001USER1")),
        ] {
            assert_eq!(
                keyring.decrypt(&ciphertext, &other),
                Err(Error::Damaged { key: 1 })
            );
        }
    }

    #[test]
    fn s22_any_change_to_an_encrypted_value_is_detected() {
        let keyring = keyring(1);
        let ciphertext = keyring
            .encrypt(b"secret", &row(), &SeededEntropy::new(2))
            .unwrap();
        assert!(!ciphertext.bytes.windows(6).any(|w| w == b"secret"));
        for index in 0..ciphertext.bytes.len() {
            let mut changed = ciphertext.clone();
            changed.bytes[index] ^= 1;
            assert_eq!(
                keyring.decrypt(&changed, &row()),
                Err(Error::Damaged { key: 1 })
            );
        }
        let mut changed = ciphertext.clone();
        changed.nonce[0] ^= 1;
        assert_eq!(
            keyring.decrypt(&changed, &row()),
            Err(Error::Damaged { key: 1 })
        );
        changed = ciphertext.clone();
        changed.bytes.clear();
        assert_eq!(
            keyring.decrypt(&changed, &row()),
            Err(Error::Damaged { key: 1 })
        );
        changed = ciphertext;
        changed.key = 2;
        assert_eq!(
            keyring.decrypt(&changed, &row()),
            Err(Error::Key { key: 2 })
        );
    }

    #[test]
    fn value_does_not_decrypt_with_another_key_file() {
        let ciphertext = keyring(1)
            .encrypt(b"secret", &row(), &SeededEntropy::new(2))
            .unwrap();
        assert_eq!(
            keyring(9).decrypt(&ciphertext, &row()),
            Err(Error::Damaged { key: 1 })
        );
    }

    #[test]
    fn encrypting_a_value_twice_gives_different_ciphertexts() {
        let (keyring, entropy) = (keyring(1), SeededEntropy::new(2));
        let one = keyring.encrypt(b"secret", &row(), &entropy).unwrap();
        let two = keyring.encrypt(b"secret", &row(), &entropy).unwrap();
        assert_ne!(one.bytes, two.bytes);
        let long = vec![0; PLAINTEXT_BYTES_MAX + 1];
        assert_eq!(
            keyring.encrypt(&long, &row(), &entropy),
            Err(Error::TooLong)
        );
    }

    #[test]
    fn s39_re_encryption_moves_a_value_to_the_new_key_after_a_key_rotation() {
        let entropy = SeededEntropy::new(2);
        let mut text = generate(UnixMs(0), &entropy);
        add(&mut text, 3, UnixMs(0), Purpose::Seal, &entropy);
        let keyring = Keyring::parse(&text).unwrap();
        let old = keyring.encrypt(b"secret", &row(), &entropy).unwrap();
        assert_eq!(keyring.reencrypt(&old, &row(), &entropy), Ok(None));
        keyring.use_key(3).unwrap();
        let new = keyring.reencrypt(&old, &row(), &entropy).unwrap().unwrap();
        assert_eq!((old.key, new.key), (1, 3));
        assert_eq!(*keyring.decrypt(&old, &row()).unwrap(), b"secret");
        assert_eq!(*keyring.decrypt(&new, &row()).unwrap(), b"secret");
    }
}
