//! The identity under which a smartcard is registered, in one canonical spelling.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use crate::primitives::id::{self, NAME_BYTES_MAX};
use crate::primitives::text::is_misleading;

/// Maximum length of a certificate's serial number (RFC 5280 §4.1.2.2 allows 20 bytes).
pub const SERIAL_BYTES_MAX: usize = 32;

const UPN_BYTES_MAX: usize = 256;
/// The number of hexadecimal digits that identify the issuer in the issuer-and-serial form.
const ISSUER_DIGITS: usize = 32;
const UUID_PREFIX: &str = "URN:UUID:";

/// Text that is not a card number.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a card number must be 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.', starting with a \
     letter or digit; or a UPN (name@domain), a UUID, or ISSUER:SERIAL as `tidemark certificate \
     card-identity` prints it"
)]
pub struct MalformedCardNumber;

/// A card's identity: a subject serial number, a user principal name (UPN), a UUID, or issuer and
/// serial number. The case of ASCII letters is ignored.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct CardNumber(Arc<str>);

impl CardNumber {
    /// Parses any of the four forms. A UUID may start with `urn:uuid:`.
    ///
    /// # Errors
    /// [`MalformedCardNumber`].
    pub fn parse(text: &str) -> Result<Self, MalformedCardNumber> {
        let text = text.to_ascii_uppercase();
        let canonical = if id::well_formed(&text) || is_upn(&text) {
            Some(text)
        } else if let Some(uuid) = text.strip_prefix(UUID_PREFIX) {
            is_uuid(uuid).then(|| uuid.to_owned())
        } else {
            issuer_and_serial(&text)
        };
        canonical
            .map(|text| Self(text.into()))
            .ok_or(MalformedCardNumber)
    }

    /// The canonical text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether the text is a user principal name (`name@domain`). It must not start with `+` or `-`,
/// which a spreadsheet would read as a formula.
fn is_upn(text: &str) -> bool {
    let part = |part: &str, punctuation: &str| {
        let allowed = |letter: char| match letter.is_ascii() {
            true => letter.is_ascii_alphanumeric() || punctuation.contains(letter),
            false => !letter.is_whitespace() && !is_misleading(letter),
        };
        !part.is_empty() && part.chars().all(allowed)
    };
    text.len() <= UPN_BYTES_MAX
        && !text.starts_with(['+', '-'])
        && text
            .split_once('@')
            .is_some_and(|(name, domain)| part(name, "-_.'+!#$%&^~") && part(domain, "-_."))
}

fn is_hexadecimal(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && text.split('-').all(is_hexadecimal)
}

/// Normalises `ISSUER:SERIAL`. The result has the serial number in whole bytes, without leading
/// zero bytes or separators.
fn issuer_and_serial(text: &str) -> Option<String> {
    let (issuer, serial) = text.split_once(':')?;
    let serial = serial.replace(':', "");
    let digits = serial.trim_start_matches('0');
    let width = digits.len().next_multiple_of(2).max(2);
    let valid = issuer.len() == ISSUER_DIGITS
        && is_hexadecimal(issuer)
        && is_hexadecimal(&serial)
        && width <= 2 * SERIAL_BYTES_MAX;
    valid.then(|| format!("{issuer}:{digits:0>width$}"))
}

impl fmt::Display for CardNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for CardNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for CardNumber {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(from)?).map_err(serde::de::Error::custom)
    }
}

impl std::str::FromStr for CardNumber {
    type Err = MalformedCardNumber;

    fn from_str(text: &str) -> Result<Self, MalformedCardNumber> {
        Self::parse(text)
    }
}
