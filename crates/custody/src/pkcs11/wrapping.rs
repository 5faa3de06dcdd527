//! Wraps a file key under a token's AES key, in the first form that the token accepts.
//!
//! | Form | Stored bytes |
//! |---|---|
//! | AES-GCM, 12-byte IV | IV, ciphertext, tag. Its length identifies it. |
//! | AES-GCM, 16-byte IV | 1, IV, ciphertext, tag |
//! | AES-CBC | 2, IV, ciphertext, and their HMAC under the file key |

use cryptoki::context::Function;
use cryptoki::error::{Error::Pkcs11 as Returned, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

use super::error::Error;
use super::pin;
use super::token::{Device, find_key};
use super::uri::Uri;

const KEY_BYTES: usize = 32;
const SHORT_IV_BYTES: usize = 12;
const LONG_IV_BYTES: usize = 16;
const TAG_BITS: u64 = 128;
/// An encrypted file key with its tag.
const GCM_BYTES: usize = KEY_BYTES + 16;
const FORM_GCM_LONG_IV: u8 = 1;
const FORM_CBC: u8 = 2;
/// Part of the stored format. It is not empty, because some modules crash on empty associated data.
const ASSOCIATED_DATA: &[u8] = b"tidemark file key";

/// An AES key on a token. Calls have no time limit, so make them in a process that can be killed.
#[derive(Debug)]
pub struct Token {
    session: Session,
    key: ObjectHandle,
}

impl Token {
    /// Loads the module, logs in once with `pin-source`, and finds the key.
    ///
    /// # Errors
    /// If the module, token, PIN or key is missing, or the PIN is rejected.
    pub fn open(uri: &Uri) -> Result<Self, Error> {
        let device = Device::find(uri)?;
        let pin = uri.pin_path()?.as_deref().map(pin::read).transpose()?;
        if pin.is_none() && device.info.login_required() {
            return Err(Error::NoPin("add &pin-source=FILE to the URI".to_owned()));
        }
        let session = device.open(pin.as_deref().map(String::as_str), false)?;
        let aes = vec![
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::AES),
        ];
        let key = find_key(&session, uri, "AES key", aes)?;
        Ok(Self { session, key })
    }

    /// Encrypts a file key of 32 bytes.
    ///
    /// # Errors
    /// If the token fails, accepts no form, or would reveal its key.
    pub fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>, Error> {
        let access = [AttributeType::Extractable, AttributeType::Sensitive];
        let access = self.session.get_attributes(self.key, &access)?;
        if access == [Attribute::Extractable(true), Attribute::Sensitive(false)] {
            return Err(Error::Unsuitable(
                "its value can be read from the token; generate a sensitive, non-extractable key",
            ));
        }
        let mut first_failure = None;
        // A token that insists on its own IV either fills a zeroed buffer, or takes none.
        let zero = [0; SHORT_IV_BYTES];
        for (iv, length) in [
            (random()?, SHORT_IV_BYTES),
            (zero, SHORT_IV_BYTES),
            (zero, 0),
        ] {
            match self.encrypt_gcm(iv, length, plain) {
                Ok(Some(wrapped)) => match self.decrypt(&wrapped) {
                    Ok(opened) if *opened == plain => return Ok(wrapped),
                    // The token used an IV that it did not report.
                    Ok(_) | Err(Error::WrongKey) => {}
                    Err(error) => return Err(error),
                },
                Ok(None) => {}
                Err(error) => first_failure = first_failure.or(Some(error)),
            }
        }
        match first_failure {
            Some(Returned(RvError::MechanismInvalid, _)) => self.encrypt_cbc(plain),
            None | Some(Returned(RvError::MechanismParamInvalid, _)) => Err(Error::Unsuitable(
                "the token neither uses our AES-GCM IV nor returns its own; wrap with a hook instead",
            )),
            Some(error) => Err(error.into()),
        }
    }

    /// Passes the first `length` bytes of `buffer` as the IV. Returns `None` if the output has no
    /// safe IV: a token that does not fill a zeroed buffer would use the same IV for every wrap.
    fn encrypt_gcm(
        &self,
        mut buffer: [u8; SHORT_IV_BYTES],
        length: usize,
        plain: &[u8],
    ) -> cryptoki::error::Result<Option<Vec<u8>>> {
        let (iv, _) = buffer.split_at_mut(length);
        let output = self.session.encrypt(&gcm(iv)?, self.key, plain)?;
        let (form, iv, encrypted): (&[u8], &[u8], _) = match output.split_at_checked(GCM_BYTES) {
            Some((encrypted, [])) => (&[], iv, encrypted),
            Some((encrypted, own)) if own.len() == LONG_IV_BYTES => {
                (&[FORM_GCM_LONG_IV], own, encrypted)
            }
            _ => return Ok(None),
        };
        let is_set = iv.iter().any(|byte| *byte != 0);
        Ok(is_set.then(|| [form, iv, encrypted].concat()))
    }

    /// A file key is two whole blocks, so there is no padding. The HMAC detects a wrong key or a
    /// changed value, which CBC does not.
    fn encrypt_cbc(&self, plain: &[u8]) -> Result<Vec<u8>, Error> {
        let iv = random()?;
        let encrypted = match self
            .session
            .encrypt(&Mechanism::AesCbc(iv), self.key, plain)
        {
            Err(Returned(RvError::MechanismInvalid, _)) => {
                return Err(Error::Unsuitable(
                    "it allows neither CKM_AES_GCM nor CKM_AES_CBC",
                ));
            }
            result => result?,
        };
        let key = hmac::Key::new(hmac::HMAC_SHA256, plain);
        let tag = hmac::sign(&key, &[ASSOCIATED_DATA, &iv, &encrypted].concat());
        Ok([&[FORM_CBC][..], &iv, &encrypted, tag.as_ref()].concat())
    }

    /// Reverses [`Token::encrypt`].
    ///
    /// # Errors
    /// [`Error::WrongKey`] if another key encrypted the value, or it was changed.
    pub fn decrypt(&self, wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        if wrapped.len() == SHORT_IV_BYTES + GCM_BYTES {
            let (iv, encrypted) = wrapped.split_at(SHORT_IV_BYTES);
            return self.decrypt_with(&gcm(&mut iv.to_vec())?, encrypted);
        }
        let (form, rest) = wrapped.split_first().ok_or(Error::WrongKey)?;
        let (iv, rest) = rest
            .split_first_chunk::<LONG_IV_BYTES>()
            .ok_or(Error::WrongKey)?;
        match (*form, rest.split_at_checked(KEY_BYTES)) {
            (FORM_GCM_LONG_IV, Some(_)) => self.decrypt_with(&gcm(&mut iv.to_vec())?, rest),
            (FORM_CBC, Some((encrypted, tag))) => {
                let plain = self.decrypt_with(&Mechanism::AesCbc(*iv), encrypted)?;
                let key = hmac::Key::new(hmac::HMAC_SHA256, &plain);
                let verified = hmac::verify(&key, &[ASSOCIATED_DATA, iv, encrypted].concat(), tag);
                verified.map(|()| plain).map_err(|_| Error::WrongKey)
            }
            _ => Err(Error::WrongKey),
        }
    }

    fn decrypt_with(
        &self,
        mechanism: &Mechanism<'_>,
        encrypted: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        use RvError::{EncryptedDataInvalid, EncryptedDataLenRange, FunctionFailed, GeneralError};
        match self.session.decrypt(mechanism, self.key, encrypted) {
            Ok(plain) => Ok(Zeroizing::new(plain)),
            // Modules disagree on the code for a wrong tag.
            Err(Returned(
                EncryptedDataInvalid
                | EncryptedDataLenRange
                | FunctionFailed
                | GeneralError
                | RvError::SignatureInvalid,
                Function::Decrypt,
            )) => Err(Error::WrongKey),
            // The other centre's token may use a form that this one lacks.
            Err(Returned(
                RvError::MechanismInvalid | RvError::MechanismParamInvalid | RvError::ArgumentsBad,
                Function::DecryptInit,
            )) => Err(Error::WrongKey),
            Err(error) => Err(error.into()),
        }
    }
}

fn gcm(iv: &mut [u8]) -> cryptoki::error::Result<Mechanism<'_>> {
    GcmParams::new(iv, ASSOCIATED_DATA, TAG_BITS.into()).map(Mechanism::AesGcm)
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Error::Unsuitable("the system's random generator failed"))?;
    Ok(bytes)
}
