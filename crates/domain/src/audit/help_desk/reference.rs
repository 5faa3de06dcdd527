//! The twelve digits that identify a refusal over the phone.
//!
//! Seven digits are the refusal's second, so the audit index finds the record without a scan. Five
//! derive from the request. A sequence number would reveal whether a code had been mailed (S23).

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Cause;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{self, Answer, Rejection};
use crate::apply::request::Key;
use crate::primitives::digest::Digest;
use crate::primitives::time::UnixMs;

/// The seconds repeat after about 115 days.
const SECONDS: u64 = 10_000_000;
/// The age up to which a reference is found. The rest of the cycle allows for a repaired clock.
const AGE_S_MAX: u64 = 100 * 86_400;
const SUFFIXES: u64 = 100_000;
/// Lower suffixes index `UNRECORDED`, so new causes go at its end.
const RESERVED: u64 = 100;
const UNRECORDED: [Cause; 11] = [
    Cause::TooManyAttempts,
    Cause::SessionClosed,
    Cause::Unavailable,
    Cause::Expired,
    Cause::WeakPassword,
    Cause::InvalidInput,
    Cause::RecoveryNotOffered,
    Cause::ResetNotOffered,
    Cause::PasskeyNotInSession,
    Cause::MethodOff,
    Cause::Other,
];

/// A refusal's reference, written `1234-5678-9012`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Reference(u64);

impl Reference {
    fn with_suffix(at: UnixMs, suffix: u64) -> Self {
        Self(at.0 / 1_000 % SECONDS * SUFFIXES + suffix)
    }

    /// Creates a reference from bytes that the caller cannot predict.
    #[must_use]
    pub fn new(at: UnixMs, seed: &[u8]) -> Self {
        let [a, b, c, d, ..] = Digest::of("reference", &[seed]).0;
        let number = u64::from(u32::from_le_bytes([a, b, c, d]));
        Self::with_suffix(at, RESERVED + number % (SUFFIXES - RESERVED))
    }

    /// Returns the reference of a refused request of a person.
    #[must_use]
    pub fn for_refusal(
        (actor, key): (&Actor, Option<Key>),
        result: &outcome::Result,
        at: UnixMs,
    ) -> Option<Self> {
        let is_refusal = match result {
            outcome::Result::Done(_) => false,
            // A wrong password gets the same response as a right one.
            outcome::Result::FailedAttempt(answer) => {
                matches!(answer, Answer::CredentialsRejected | Answer::Refused(_))
            }
            // Most waits are refused without a record, and all must look alike.
            outcome::Result::Rejected(why) => !matches!(why, Rejection::RateLimited { .. }),
        };
        let key = key.filter(|_| is_refusal && matches!(actor, Actor::FrontEnd(_)))?;
        Some(Self::new(at, &key.body.0))
    }

    /// Creates a reference that holds its own cause, if refusals with this cause write no record.
    #[must_use]
    pub fn unrecorded(at: UnixMs, cause: Cause) -> Option<Self> {
        let (suffix, _) = (0..).zip(UNRECORDED).find(|(_, one)| *one == cause)?;
        Some(Self::with_suffix(at, suffix))
    }

    /// The cause that `unrecorded` stored.
    #[must_use]
    pub fn unrecorded_cause(self) -> Option<Cause> {
        UNRECORDED
            .get(usize::try_from(self.0 % SUFFIXES).ok()?)
            .copied()
    }

    /// The second of the refusal, if that was at most 100 days before `now`.
    #[must_use]
    pub fn second(self, now: UnixMs) -> Range<UnixMs> {
        let earliest = (now.0 / 1_000).saturating_sub(AGE_S_MAX);
        let second = earliest + (self.0 / SUFFIXES + SECONDS - earliest % SECONDS) % SECONDS;
        let start = UnixMs(second.saturating_mul(1_000));
        start..start.plus(1_000)
    }

    /// Parses twelve digits, with any spaces and dashes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_separator =
            |c: char| c.is_whitespace() || matches!(c, '-' | '\u{2010}'..='\u{2015}');
        let digits = text.replace(is_separator, "");
        let is_valid = digits.len() == 12 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse().ok().filter(|_| is_valid).map(Self)
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c] = [100_000_000, 10_000, 1].map(|unit| self.0 / unit % 10_000);
        write!(f, "{a:04}-{b:04}-{c:04}")
    }
}

impl From<Reference> for String {
    fn from(reference: Reference) -> Self {
        reference.to_string()
    }
}

impl TryFrom<String> for Reference {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("a reference has twelve digits")
    }
}
