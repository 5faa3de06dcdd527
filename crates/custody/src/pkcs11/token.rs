//! Finds a token and its key, logs in, and wraps with AES-GCM.

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Function, Pkcs11};
use cryptoki::error::{Error::Pkcs11 as Returned, RvError};
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, TokenInfo};
use cryptoki::types::AuthPin;
use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

use super::error::{Error, describe};
use super::pin;
use super::uri::Uri;

const NONCE_BYTES: usize = 12;
const TAG_BITS: u64 = 128;
/// Part of the stored format. It is not empty, because some modules crash on empty associated data.
const ASSOCIATED_DATA: &[u8] = b"tidemark file key";
const LOCKED: &str = "the PIN is locked; have the token's security officer reset it";

/// The one token that a URI names, before login.
pub(super) struct Device {
    module: Pkcs11,
    slot: Slot,
    pub(super) info: TokenInfo,
}

impl Device {
    pub(super) fn find(uri: &Uri) -> Result<Self, Error> {
        let module = load(uri).map_err(|error| {
            // The loader's own text, such as a missing dependency, is in the innermost error.
            let causes = std::iter::successors(std::error::Error::source(&error), |e| e.source());
            let cause = causes.last().map(ToString::to_string);
            let cause = cause.unwrap_or_else(|| describe(&error));
            Error::Module(format!("{} ({cause})", uri.module().display()))
        })?;
        let (mut labels, mut found) = (Vec::new(), Vec::new());
        for slot in module.get_slots_with_token()? {
            // An unreadable card in another reader must not hide the wanted token.
            let info = module.get_token_info(slot).ok();
            let Some(info) = info.filter(TokenInfo::token_initialized) else {
                continue;
            };
            labels.push(format!(
                "\"{}\" (serial={})",
                info.label(),
                info.serial_number()
            ));
            let is = |name, value: &str| uri.get(name).is_none_or(|v| v == value.as_bytes());
            if is("token", info.label())
                && is("serial", info.serial_number())
                && is("model", info.model())
                && is("manufacturer", info.manufacturer_id())
            {
                found.push((slot, info));
            }
        }
        let wanted = uri.format("token serial model manufacturer", ";");
        let present = if labels.is_empty() {
            "none".to_owned()
        } else {
            labels.join(", ")
        };
        // A PIN is never tried on a token that may be the wrong one.
        let problem = match (found.pop(), found.is_empty()) {
            (Some((slot, info)), true) => return Ok(Self { module, slot, info }),
            (Some(_), false) => format!("several PKCS#11 tokens match \"{wanted}\"; add serial="),
            (None, _) => {
                format!("no PKCS#11 token matches \"{wanted}\"; connect it, or correct the URI")
            }
        };
        Err(Error::NotFound(format!(
            "{problem}. Tokens present: {present}"
        )))
    }

    pub(super) fn mechanisms(&self) -> Result<Vec<MechanismType>, Error> {
        Ok(self.module.get_mechanism_list(self.slot)?)
    }

    /// Opens a session with one login attempt. Only a person may use the last attempt.
    pub(super) fn open(&self, pin: Option<&str>, is_typed: bool) -> Result<Session, Error> {
        if self.info.user_pin_locked() {
            return Err(self.rejected(LOCKED));
        }
        if self.info.user_pin_final_try() && !is_typed {
            return Err(self.rejected(
                "one more wrong PIN would lock it, so none was tried; log in once with \
                 `pkcs11-tool --login` to reset the count",
            ));
        }
        let session = self.module.open_ro_session(self.slot)?;
        if pin.is_some() || self.info.login_required() {
            self.log_in(&session, UserType::User, pin)?;
        }
        Ok(session)
    }

    pub(super) fn log_in(
        &self,
        session: &Session,
        user: UserType,
        pin: Option<&str>,
    ) -> Result<(), Error> {
        match session.login(user, pin.map(AuthPin::from).as_ref()) {
            Ok(()) | Err(Returned(RvError::UserAlreadyLoggedIn, _)) => Ok(()),
            Err(Returned(
                RvError::PinIncorrect | RvError::PinInvalid | RvError::PinLenRange,
                _,
            )) => Err(self
                .rejected("wrong PIN (spaces count); correct it first, because repeated attempts lock the token")),
            Err(Returned(RvError::PinLocked, _)) => Err(self.rejected(LOCKED)),
            Err(Returned(RvError::PinExpired, _)) => {
                Err(self.rejected("the PIN has expired; change it"))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn rejected(&self, reason: &'static str) -> Error {
        let token = self.info.label().to_owned();
        Error::PinRejected { token, reason }
    }
}

fn load(uri: &Uri) -> cryptoki::error::Result<Pkcs11> {
    let module = Pkcs11::new(uri.module())?;
    // Never unloaded or finalised: it may run threads, and other keys may be using it.
    std::mem::forget(module.clone());
    match module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)) {
        Ok(()) | Err(Returned(RvError::CryptokiAlreadyInitialized, _)) => Ok(module),
        Err(error) => Err(error),
    }
}

/// Finds the one object that has the URI's label and id, and these attributes.
pub(super) fn find_key(
    session: &Session,
    uri: &Uri,
    kind: &str,
    mut template: Vec<Attribute>,
) -> Result<ObjectHandle, Error> {
    template.extend(
        uri.get("object")
            .map(|label| Attribute::Label(label.to_vec())),
    );
    template.extend(uri.get("id").map(|id| Attribute::Id(id.to_vec())));
    let count = match session.find_objects(&template)?.as_slice() {
        [key] => return Ok(*key),
        [] => "no",
        _ => "more than one",
    };
    Err(Error::NotFound(format!(
        "the PKCS#11 token has {count} {kind} with \"{}\"; list its keys with `pkcs11-tool \
         --module {} --login --list-objects`, and correct object= or id=",
        uri.format("object id", ";"),
        uri.module().display()
    )))
}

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

    /// Encrypts with AES-GCM. Returns the nonce, the ciphertext and the tag.
    ///
    /// # Errors
    /// If the token fails, or would reveal the key.
    pub fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>, Error> {
        let access = [AttributeType::Extractable, AttributeType::Sensitive];
        let access = self.session.get_attributes(self.key, &access)?;
        if access == [Attribute::Extractable(true), Attribute::Sensitive(false)] {
            return Err(Error::Unsuitable(
                "its value can be read from the token; generate a sensitive, non-extractable key",
            ));
        }
        let mut nonce = [0; NONCE_BYTES];
        let filled = SystemRandom::new().fill(&mut nonce);
        filled.map_err(|_| Error::Unsuitable("the system's random generator failed"))?;
        let encrypted = self.session.encrypt(&gcm(&mut nonce)?, self.key, plain)?;
        // The nonce is read after the call, because some HSMs replace it with their own.
        Ok([nonce.as_slice(), &encrypted].concat())
    }

    /// Reverses [`Token::encrypt`].
    ///
    /// # Errors
    /// [`Error::WrongKey`] if another key encrypted the value, or it was changed.
    pub fn decrypt(&self, wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        use RvError::{EncryptedDataInvalid, EncryptedDataLenRange, FunctionFailed, GeneralError};
        let (nonce, encrypted) = wrapped
            .split_first_chunk::<NONCE_BYTES>()
            .ok_or(Error::WrongKey)?;
        let mut nonce = *nonce;
        match self.session.decrypt(&gcm(&mut nonce)?, self.key, encrypted) {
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
            Err(error) => Err(error.into()),
        }
    }
}

fn gcm(nonce: &mut [u8]) -> Result<Mechanism<'_>, Error> {
    Ok(Mechanism::AesGcm(GcmParams::new(
        nonce,
        ASSOCIATED_DATA,
        TAG_BITS.into(),
    )?))
}
