//! A private key on a token, as a rustls signing key. Every call to the module has a time limit.

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::time::Duration;

use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use zeroize::Zeroizing;

use super::error::Error;
use super::key_pair::{self, KeyPair};
use super::pin;
use super::token::Device;
use super::uri::Uri;

/// Long enough to touch a token, or to use its PIN pad.
const TIMEOUT: Duration = Duration::from_secs(20);

struct Shared {
    uri: Uri,
    /// Kept for keys that need it for each signature, and for a token that was reconnected.
    pin: Option<Zeroizing<String>>,
    pair: Mutex<KeyPair>,
    /// A rejected PIN or a hung module. The token is not called again after either.
    fatal: OnceLock<Error>,
}

impl Shared {
    fn sign(&self, scheme: SignatureScheme, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut pair = self.pair.lock().unwrap_or_else(PoisonError::into_inner);
        self.fatal.get().cloned().map_or(Ok(()), Err)?;
        let pin = self.pin.as_deref().map(String::as_str);
        let mut result = pair.sign(scheme, message, pin);
        if matches!(result, Err(Error::Call(_))) {
            // The session ends when the token is reconnected, or an HSM drops an idle client.
            result = Device::find(&self.uri)
                .and_then(|device| KeyPair::open(device, &self.uri, pin, false))
                .and_then(|reopened| {
                    *pair = reopened;
                    pair.sign(scheme, message, pin)
                });
        }
        // Recorded under the lock, so that no waiting signature repeats the attempt.
        result.inspect_err(|error| self.record_if_fatal(error))
    }

    fn record_if_fatal(&self, error: &Error) {
        if matches!(error, Error::PinRejected { .. } | Error::Timeout(_)) {
            self.fatal.get_or_init(|| error.clone());
        }
    }
}

/// A P-256, P-384 or RSA key on a token. Clones share one login.
#[derive(Clone)]
pub struct TokenKey {
    shared: Arc<Shared>,
    spki: Vec<u8>,
    /// In order of preference, and never empty. As a [`Signer`], the key uses the first.
    schemes: Vec<SignatureScheme>,
}

impl TokenKey {
    /// Logs in once, and proves with a signature that the key belongs to `spki`, a DER public key.
    /// Without `spki`, the public key is read from the token. Without a `pin-source`, `prompt` is
    /// called with a question, and returns the typed PIN.
    ///
    /// # Errors
    /// If the module, token, PIN or key is missing or wrong, or the module hangs.
    pub fn open(
        uri: &Uri,
        spki: Option<Vec<u8>>,
        prompt: impl FnOnce(&str) -> Option<Zeroizing<String>>,
    ) -> Result<Self, Error> {
        let (wanted, uri) = (uri.clone(), uri.clone());
        let (device, mut pin) = within(TIMEOUT, move || {
            let device = Device::find(&wanted)?;
            Ok((
                device,
                wanted.pin_path()?.as_deref().map(pin::read).transpose()?,
            ))
        })?;
        let (info, is_typed) = (&device.info, pin.is_none());
        if is_typed
            && info.login_required()
            && !info.protected_authentication_path()
            && !info.user_pin_locked()
        {
            let warning = if info.user_pin_final_try() {
                " (last attempt)"
            } else {
                ""
            };
            let typed = prompt(&format!("PIN of token \"{}\"{warning}: ", info.label()));
            let missing = match typed {
                Some(_) => "nothing was typed",
                None => "type it at a terminal, or add &pin-source=FILE to the URI",
            };
            let typed = typed.filter(|pin| !pin.is_empty());
            pin = Some(typed.ok_or_else(|| Error::NoPin(missing.to_owned()))?);
        }
        within(TIMEOUT, move || {
            let text = pin.as_deref().map(String::as_str);
            let pair = KeyPair::open(device, &uri, text, is_typed)?;
            let spki = spki.map_or_else(|| pair.public_key(), Ok)?;
            let schemes = pair.prove(&spki, text)?;
            let (pair, fatal) = (Mutex::new(pair), OnceLock::new());
            let shared = Arc::new(Shared {
                uri,
                pin,
                pair,
                fatal,
            });
            Ok(Self {
                shared,
                spki,
                schemes,
            })
        })
    }

    /// TLS 1.3 needs RSA-PSS, which older cards lack.
    #[must_use]
    pub fn supports_tls13(&self) -> bool {
        self.schemes != [SignatureScheme::RSA_PKCS1_SHA256]
    }
}

/// Runs `call` on its own thread, which is abandoned if it does not return in time.
fn within<T: Send + 'static>(
    limit: Duration,
    call: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let spawned = std::thread::Builder::new().spawn(move || drop(sender.send(call())));
    spawned.map_err(|error| Error::Call(error.to_string()))?;
    receiver
        .recv_timeout(limit)
        .map_err(|_| Error::Timeout(limit.as_secs()))?
}

impl SigningKey for TokenKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let mut key = self.clone();
        key.schemes = vec![
            *self
                .schemes
                .iter()
                .find(|scheme| offered.contains(scheme))?,
        ];
        Some(Box::new(key))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.spki.as_slice().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        if key_pair::is_rsa(self.scheme()) {
            SignatureAlgorithm::RSA
        } else {
            SignatureAlgorithm::ECDSA
        }
    }
}

impl Signer for TokenKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let (shared, scheme, message) = (Arc::clone(&self.shared), self.scheme(), message.to_vec());
        let result = match self.shared.fatal.get() {
            Some(error) => Err(error.clone()),
            None => within(TIMEOUT, move || shared.sign(scheme, &message)),
        };
        let result = result.inspect_err(|error| self.shared.record_if_fatal(error));
        result.map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.schemes
            .first()
            .copied()
            .unwrap_or(SignatureScheme::Unknown(0))
    }
}

/// Hides the PIN.
impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKey({})", self.shared.uri)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_hangs_gives_a_timeout() {
        let (_release, held) = mpsc::channel::<()>();
        let hung = within(Duration::from_millis(20), move || Ok(held.recv().is_ok()));
        assert_eq!(hung, Err(Error::Timeout(0)));
        assert_eq!(within(TIMEOUT, || Ok(7)), Ok(7));
    }
}
