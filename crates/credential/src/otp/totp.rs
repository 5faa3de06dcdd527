//! Time-based one-time passwords (RFC 6238) over HOTP (RFC 4226).
//!
//! [`matched_step`] finds a code's time step by the server's clock (S8). `domain` prevents replay
//! by accepting only steps above both the account's last used step and the cluster-wide minimum
//! step, the TOTP floor (S5, S6).

use totp_rs::{Algorithm, Builder, Totp};
use zeroize::Zeroizing;

use domain::UnixMs;
use domain::auth::totp::STEP_MS;

use crate::entropy::Entropy;
use crate::otp::code::Code;
use crate::secret::Seed;

/// The number of past time steps that are accepted (S8). Future steps never are.
pub const LOOKBACK_STEPS: u64 = 1;
/// The maximum length of an issuer or account name in a provisioning URI.
pub const LABEL_CHARACTERS_MAX: usize = 128;

/// The length of a code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Digits {
    /// Six, which every app supports.
    #[default]
    Six,
    /// Seven.
    Seven,
    /// Eight, as in the test vectors of RFC 6238.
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
    /// Its collisions do not matter here (RFC 4226, B.2).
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

/// Computes the code that an authenticator app shows at a time step. For simulations and tests; the
/// service only compares codes.
///
/// # Errors
/// [`Error::Seed`] if the library rejects the seed.
pub fn code(seed: &Seed, parameters: Parameters, step: u64) -> Result<Code, Error> {
    code_at(&hotp(seed, parameters)?, step)
}

/// Returns the time step that produced `given`: the current step or one of the `lookback` before
/// it, never a future one (S8). Always compares every candidate, in constant time.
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

/// Computes a code from a throwaway seed. A login without an OTP channel is compared with this
/// code, so that it takes as long as any other (S23).
///
/// # Errors
/// [`Error::Seed`] if the library rejects the seed.
pub fn decoy(entropy: &dyn Entropy, now: UnixMs) -> Result<Code, Error> {
    let seed = Seed::random(entropy);
    code(&seed, Parameters::default(), domain::auth::totp::step(now))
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

/// Builds an HOTP generator: with a one-second step, the library's time is RFC 4226's counter.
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

    /// The RFC's seeds: the same digits, repeated to the length of the hash.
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
    fn s2_totp_gives_the_vectors_of_rfc_6238_at_59() {
        rfc_6238(59, ["94287082", "46119246", "90693936"]);
    }

    #[test]
    fn s3_totp_gives_the_vectors_of_rfc_6238_at_1111111109_and_1111111111() {
        rfc_6238(1_111_111_109, ["07081804", "68084774", "25091201"]);
        rfc_6238(1_111_111_111, ["14050471", "67062674", "99943326"]);
    }

    #[test]
    fn s4_totp_gives_the_vectors_of_rfc_6238_at_later_times() {
        rfc_6238(1_234_567_890, ["89005924", "91819424", "93441116"]);
        rfc_6238(2_000_000_000, ["69279037", "90698825", "38618901"]);
        rfc_6238(20_000_000_000, ["65353130", "77737706", "47863826"]);
    }

    #[test]
    fn s8_only_the_current_and_previous_time_steps_match() {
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
    fn s8_code_expires_by_the_server_clock() {
        let seed = Seed::random(&SeededEntropy::new(5));
        let given = code(&seed, SIX, 100).unwrap();
        let at = |ms: u64| matched_step(&seed, SIX, &given, UnixMs(ms), LOOKBACK_STEPS).unwrap();
        assert_eq!(at(100 * STEP_MS - 1), None);
        assert_eq!(at(100 * STEP_MS), Some(100));
        assert_eq!(at(102 * STEP_MS - 1), Some(100));
        assert_eq!(at(102 * STEP_MS), None);
    }

    #[test]
    fn a_code_of_another_length_never_matches() {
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
    fn s23_successive_decoy_codes_differ() {
        let entropy = SeededEntropy::new(5);
        let now = UnixMs(100 * STEP_MS);
        let (one, two) = (decoy(&entropy, now).unwrap(), decoy(&entropy, now).unwrap());
        assert_eq!(one.text().len(), 6);
        assert!(!one.matches(&two));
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
    fn a_label_that_would_break_the_uri_is_refused() {
        let seed = rfc_seed(SHA1_BYTES);
        for bad in ["", "a:b", &"x".repeat(LABEL_CHARACTERS_MAX + 1)] {
            assert!(uri(&seed, SIX, bad, "C001USER1").is_err(), "{bad}");
            assert!(uri(&seed, SIX, "Clearing House", bad).is_err(), "{bad}");
        }
    }
}
