//! Time-based one-time passwords (RFC 6238) over HOTP (RFC 4226).
//!
//! [`matched_step`] finds the 30-second time step of a code, by the server's clock (S8). `domain`
//! prevents replay: the step must be later than the account's last used step, and later than a
//! minimum that applies to all accounts (S5, S6).

use totp_rs::{Algorithm, Builder, Totp};
use zeroize::Zeroizing;

use domain::UnixMs;
use domain::auth::totp::STEP_MS;

use crate::otp::code::Code;
use crate::secret::Seed;

/// The number of past time steps that are accepted (S8). Future steps never are.
pub const LOOKBACK_STEPS: u64 = 1;
/// The maximum length of an issuer or account name in a provisioning URI.
pub const LABEL_CHARACTERS_MAX: usize = 128;

/// The length of a code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Digits {
    /// Six digits, which every authenticator app supports.
    #[default]
    Six,
    /// Seven digits.
    Seven,
    /// Eight digits, as in the test vectors of RFC 6238.
    Eight,
}

impl Digits {
    /// The number of digits.
    #[must_use]
    pub fn count(self) -> u8 {
        match self {
            Self::Six => 6,
            Self::Seven => 7,
            Self::Eight => 8,
        }
    }
}

/// The TOTP parameters shared with the authenticator app. The time step is always 30 s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Parameters {
    /// The HMAC algorithm. Only SHA-1, the default, is reliably supported by authenticator apps.
    /// The collision attacks on SHA-1 do not affect HMAC (RFC 4226, B.2).
    pub algorithm: Algorithm,
    /// The length of a code.
    pub digits: Digits,
}

/// An error from computing a code or building a provisioning URI.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The TOTP library rejected the seed. This does not happen for a valid [`Seed`].
    #[error("the TOTP seed is invalid")]
    Seed,
    /// An issuer or account name is not valid in a provisioning URI.
    #[error("the {what} must have 1 to {LABEL_CHARACTERS_MAX} characters and no colon")]
    Label {
        /// The invalid field: the issuer or the account name.
        what: &'static str,
    },
}

/// Computes the code that an authenticator app shows at a time step. Drills, simulations and tests
/// use it to act as the app.
///
/// # Errors
/// [`Error::Seed`] if the library rejects the seed.
pub fn code(seed: &Seed, parameters: Parameters, step: u64) -> Result<Code, Error> {
    code_at(&hotp(seed, parameters)?, step)
}

/// Returns the time step whose code equals `given`. It tries the current step and the `lookback`
/// steps before it, never a future one (S8). It always compares all of them, in constant time.
///
/// # Errors
/// [`Error::Seed`] if the library rejects the seed.
pub fn matched_step(
    seed: &Seed,
    parameters: Parameters,
    given: &Code,
    now: UnixMs,
    lookback: u64,
) -> Result<Option<u64>, Error> {
    let hotp = hotp(seed, parameters)?;
    let current = domain::auth::totp::step(now);
    let oldest = current.saturating_sub(lookback);
    let mut matched = None;
    for step in oldest..=current {
        if code_at(&hotp, step)?.matches(given) {
            matched = Some(step);
        }
    }
    Ok(matched)
}

/// Builds the provisioning URI for an authenticator app. The URI contains the seed: show it once,
/// over the person's own connection, and never store it.
///
/// # Errors
/// [`Error::Label`] if a name is empty, too long, or contains a colon (the separator).
pub fn uri(
    seed: &Seed,
    parameters: Parameters,
    issuer: &str,
    account: &str,
) -> Result<Zeroizing<String>, Error> {
    let issuer = label("issuer", issuer)?;
    let account = label("account name", account)?;
    Ok(Zeroizing::new(format!(
        "otpauth://totp/{issuer}:{account}?secret={}&issuer={issuer}&algorithm={}&digits={}&period={}",
        *seed.text(),
        parameters.algorithm.as_str(),
        parameters.digits.count(),
        STEP_MS / 1_000,
    )))
}

fn label(what: &'static str, name: &str) -> Result<String, Error> {
    let length = name.chars().count();
    if length == 0 || length > LABEL_CHARACTERS_MAX || name.contains(':') {
        return Err(Error::Label { what });
    }
    let mut escaped = String::new();
    for byte in name.bytes() {
        // RFC 3986's unreserved characters need no escaping.
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    Ok(escaped)
}

/// Builds an HOTP generator from the TOTP library. With a one-second step, the time that the
/// library takes is simply RFC 4226's counter.
fn hotp(seed: &Seed, parameters: Parameters) -> Result<Totp, Error> {
    Builder::new()
        .with_algorithm(parameters.algorithm)
        .with_digits(parameters.digits.count())
        .with_step_duration(1)
        .with_secret(seed.as_bytes().to_vec())
        .build()
        .map_err(|_| Error::Seed)
}

fn code_at(hotp: &Totp, counter: u64) -> Result<Code, Error> {
    let text = Zeroizing::new(hotp.generate(counter).to_string());
    Code::parse(&text).map_err(|_| Error::Seed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;

    const SHA1_BYTES: usize = 20;
    const SIX: Parameters = Parameters {
        algorithm: Algorithm::SHA1,
        digits: Digits::Six,
    };

    /// Builds a test seed of RFC 6238: the digits `1234567890`, repeated to the length of the hash.
    fn rfc_seed(length: usize) -> Seed {
        let bytes: Vec<u8> = b"1234567890".iter().copied().cycle().take(length).collect();
        Seed::from_bytes(Zeroizing::new(bytes)).unwrap()
    }

    fn rfc_6238(at_s: u64, expected: [&str; 3]) {
        let algorithms = [
            (Algorithm::SHA1, SHA1_BYTES),
            (Algorithm::SHA256, 32),
            (Algorithm::SHA512, 64),
        ];
        for ((algorithm, hash_bytes), expected) in algorithms.into_iter().zip(expected) {
            let parameters = Parameters {
                algorithm,
                digits: Digits::Eight,
            };
            let actual = code(&rfc_seed(hash_bytes), parameters, at_s / 30).unwrap();
            assert_eq!(actual.text(), expected, "{algorithm:?} at {at_s}");
        }
    }

    #[test]
    fn s1_hotp_matches_the_rfc_4226_test_vectors() {
        let expected = [
            "755224", "287082", "359152", "969429", "338314", "254676", "287922", "162583",
            "399871", "520489",
        ];
        for (counter, expected) in (0..).zip(expected) {
            let code_at = code(&rfc_seed(SHA1_BYTES), SIX, counter).unwrap();
            assert_eq!(code_at.text(), expected, "counter {counter}");
        }
    }

    #[test]
    fn s2_totp_matches_the_rfc_6238_test_vectors_for_unix_time_59() {
        rfc_6238(59, ["94287082", "46119246", "90693936"]);
    }

    #[test]
    fn s3_totp_matches_the_rfc_6238_test_vectors_for_unix_times_in_2005() {
        rfc_6238(1_111_111_109, ["07081804", "68084774", "25091201"]);
        rfc_6238(1_111_111_111, ["14050471", "67062674", "99943326"]);
    }

    #[test]
    fn s4_totp_matches_the_rfc_6238_test_vectors_for_unix_times_from_2009_on() {
        rfc_6238(1_234_567_890, ["89005924", "91819424", "93441116"]);
        rfc_6238(2_000_000_000, ["69279037", "90698825", "38618901"]);
        rfc_6238(20_000_000_000, ["65353130", "77737706", "47863826"]);
    }

    #[test]
    fn s8_totp_code_matches_only_in_its_own_time_step_and_the_following_one() {
        let seed = Seed::random(&SeededEntropy::new(5));
        let now = UnixMs(1_686_391_200_000);
        let current = domain::auth::totp::step(now);
        let matched = |step: u64| {
            let given = code(&seed, SIX, step).unwrap();
            matched_step(&seed, SIX, &given, now, LOOKBACK_STEPS).unwrap()
        };
        assert_eq!(matched(current), Some(current));
        assert_eq!(matched(current - 1), Some(current - 1));
        assert_eq!(matched(current - 2), None);
        assert_eq!(matched(current + 1), None);
    }

    #[test]
    fn s8_totp_code_expires_one_time_step_after_its_own_by_the_server_clock() {
        let seed = Seed::random(&SeededEntropy::new(5));
        let given = code(&seed, SIX, 100).unwrap();
        let at = |ms: u64| matched_step(&seed, SIX, &given, UnixMs(ms), LOOKBACK_STEPS).unwrap();
        assert_eq!(at(100 * STEP_MS - 1), None);
        assert_eq!(at(100 * STEP_MS), Some(100));
        assert_eq!(at(102 * STEP_MS - 1), Some(100));
        assert_eq!(at(102 * STEP_MS), None);
    }

    #[test]
    fn eight_digit_totp_code_never_matches_when_six_digits_are_configured() {
        let seed = Seed::random(&SeededEntropy::new(5));
        let eight = Parameters {
            digits: Digits::Eight,
            ..SIX
        };
        let given = code(&seed, eight, 100).unwrap();
        let now = UnixMs(100 * STEP_MS);
        assert_eq!(matched_step(&seed, SIX, &given, now, 1), Ok(None));
        assert_eq!(matched_step(&seed, eight, &given, now, 1), Ok(Some(100)));
        assert_eq!(matched_step(&seed, eight, &given, UnixMs(0), 1), Ok(None));
    }

    #[test]
    fn provisioning_uri_contains_seed_issuer_and_account() {
        let uri = uri(
            &rfc_seed(SHA1_BYTES),
            SIX,
            "Clearing House (east)",
            "C001USER1",
        )
        .unwrap();
        assert_eq!(
            *uri,
            "otpauth://totp/Clearing%20House%20%28east%29:C001USER1\
             ?secret=GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ&issuer=Clearing%20House%20%28east%29\
             &algorithm=SHA1&digits=6&period=30"
        );
    }

    #[test]
    fn provisioning_uri_rejects_an_issuer_or_account_that_is_empty_too_long_or_has_a_colon() {
        let seed = rfc_seed(SHA1_BYTES);
        for bad in ["", "a:b", &"x".repeat(LABEL_CHARACTERS_MAX + 1)] {
            assert!(uri(&seed, SIX, bad, "C001USER1").is_err(), "{bad}");
            assert!(uri(&seed, SIX, "Clearing House", bad).is_err(), "{bad}");
        }
    }
}
