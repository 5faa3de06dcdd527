//! Finds a token and its key, and logs in.

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error::Pkcs11 as Returned, RvError};
use cryptoki::mechanism::MechanismType;
use cryptoki::object::{Attribute, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, TokenInfo};
use cryptoki::types::AuthPin;

use super::error::{Error, describe};
use super::uri::Uri;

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
        // CloudHSM refuses a read-only session, and a write-protected token refuses any other.
        let session = self.module.open_ro_session(self.slot);
        let session = session.or_else(|_| self.module.open_rw_session(self.slot))?;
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
