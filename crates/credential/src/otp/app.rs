//! An authenticator app's seed with its parameters, in the forms for import and for storage.
//!
//! New apps always use SHA-1 and six digits. Only an imported app can differ.

use totp_rs::Algorithm;
use zeroize::Zeroizing;

use domain::UnixMs;

use crate::otp::code::Code;
use crate::otp::totp::{self, Digits, Parameters};
use crate::secret::{SEED_BYTES_MAX, Seed};

const ALGORITHMS: [(&str, Algorithm); 3] = [
    ("sha1", Algorithm::SHA1),
    ("sha256", Algorithm::SHA256),
    ("sha512", Algorithm::SHA512),
];

/// The length of the parameters before a stored seed. With them, the value is longer than any bare
/// seed, so an older version refuses it and never computes wrong codes from it.
const HEADER_BYTES: usize = SEED_BYTES_MAX;

/// An error from parsing an app's secret. It never quotes the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AppError {
    /// The seed is too short, too long or not base32.
    #[error("must be 16 to 64 bytes in base32")]
    Seed,
    /// The algorithm or the number of digits is not supported.
    #[error("must be BASE32 or sha256:8:BASE32, with sha1, sha256 or sha512 and 6 or 8 digits")]
    Parameters,
}

/// Everything that determines an app's codes. The period is always 30 s.
pub struct App {
    seed: Seed,
    parameters: Parameters,
}

impl From<Seed> for App {
    fn from(seed: Seed) -> Self {
        let parameters = Parameters::default();
        Self { seed, parameters }
    }
}

impl App {
    /// Parses one secret of an import: `BASE32`, or `sha256:8:BASE32`.
    ///
    /// # Errors
    /// [`AppError`] if the seed or the parameters are not supported.
    pub fn parse(text: &str) -> Result<Self, AppError> {
        let (parameters, seed) = match text.rsplit_once(':') {
            Some((parameters, seed)) => (parse_parameters(parameters)?, seed),
            None => (Parameters::default(), text),
        };
        let seed = Seed::parse(seed).map_err(|_| AppError::Seed)?;
        Ok(Self { seed, parameters })
    }

    /// Parses the output of [`App::to_bytes`], after decryption.
    ///
    /// # Errors
    /// As [`App::parse`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, AppError> {
        let (parameters, seed) = match bytes.split_at_checked(HEADER_BYTES) {
            Some((header, seed)) if !seed.is_empty() => {
                let header = std::str::from_utf8(header).map_err(|_| AppError::Parameters)?;
                (parse_parameters(header)?, seed)
            }
            Some(_) | None => (Parameters::default(), bytes),
        };
        let seed = Seed::from_bytes(Zeroizing::new(seed.to_vec())).map_err(|_| AppError::Seed)?;
        Ok(Self { seed, parameters })
    }

    /// Returns the bytes to encrypt. They include any parameters, which therefore follow the seed
    /// through key rotation, backup and recovery. A standard app is stored as its bare seed.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(HEADER_BYTES + SEED_BYTES_MAX));
        if !self.is_standard() {
            let Parameters { algorithm, digits } = self.parameters;
            let header = format!("{}:{}", algorithm.as_str(), digits.count());
            bytes.extend(format!("{header:HEADER_BYTES$}").bytes());
        }
        bytes.extend(self.seed.as_bytes());
        bytes
    }

    /// Whether the app uses SHA-1 and six digits.
    #[must_use]
    pub fn is_standard(&self) -> bool {
        self.parameters == Parameters::default()
    }

    /// Returns the seed and its parameters, for an export to another system.
    #[must_use]
    pub fn parts(&self) -> (&Seed, Parameters) {
        (&self.seed, self.parameters)
    }

    /// Computes the code that the app shows at a time step.
    ///
    /// # Errors
    /// As [`totp::code`].
    pub fn code(&self, step: u64) -> Result<Code, totp::Error> {
        totp::code(&self.seed, self.parameters, step)
    }

    /// As [`totp::matched_step`]. It computes the codes of every algorithm, so that the time does not
    /// reveal an imported app, and with it an account (S23).
    ///
    /// # Errors
    /// As [`totp::matched_step`].
    pub fn matched_step(
        &self,
        given: &Code,
        now: UnixMs,
        lookback: u64,
    ) -> Result<Option<u64>, totp::Error> {
        // Codes of different lengths compare faster, so always compute one of the typed length.
        let digits = if given.text().len() == usize::from(Digits::Eight.count()) {
            Digits::Eight
        } else {
            Digits::Six
        };
        let mut matched = None;
        for (_, algorithm) in ALGORITHMS {
            let tried = Parameters { algorithm, digits };
            let step = totp::matched_step(&self.seed, tried, given, now, lookback)?;
            let step = std::hint::black_box(step);
            if tried == self.parameters {
                matched = step;
            }
        }
        Ok(matched)
    }
}

/// Parses `sha256:8`, in any case.
fn parse_parameters(text: &str) -> Result<Parameters, AppError> {
    let (name, digits) = match text.trim().split_once(':') {
        Some((name, "6")) => (name, Digits::Six),
        Some((name, "8")) => (name, Digits::Eight),
        Some(_) | None => return Err(AppError::Parameters),
    };
    let mut known = ALGORITHMS.into_iter();
    let found = known.find(|(known, _)| known.eq_ignore_ascii_case(name));
    let (_, algorithm) = found.ok_or(AppError::Parameters)?;
    Ok(Parameters { algorithm, digits })
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE32_NOPAD;

    use super::*;

    /// The seed of RFC 6238's test vectors, for a hash of this length.
    fn rfc_seed(length: usize) -> Vec<u8> {
        b"1234567890".iter().copied().cycle().take(length).collect()
    }

    fn app(prefix: &str, length: usize) -> App {
        let seed = BASE32_NOPAD.encode(&rfc_seed(length));
        App::parse(&format!("{prefix}{seed}")).unwrap()
    }

    fn step_at_59_s(app: &App, typed: &str) -> Option<u64> {
        let typed = Code::parse(typed).unwrap();
        app.matched_step(&typed, UnixMs(59_000), 1).unwrap()
    }

    #[test]
    fn stored_app_accepts_its_whole_code_and_no_part_of_it() {
        for (prefix, length, code) in [
            ("sha1:8:", 20, "94287082"),
            ("sha256:8:", 32, "46119246"),
            ("SHA512:8:", 64, "90693936"),
        ] {
            let eight = App::from_bytes(&app(prefix, length).to_bytes()).unwrap();
            assert_eq!(step_at_59_s(&eight, code), Some(1), "{prefix}");
            for part in [&code[..6], &code[1..], &code[2..], &format!("0{code}")] {
                assert_eq!(step_at_59_s(&eight, part), None, "{part}");
            }
            let six = app(&prefix.replace(":8", ":6"), length);
            let six = App::from_bytes(&six.to_bytes()).unwrap();
            assert_eq!(step_at_59_s(&six, &code[2..]), Some(1), "{prefix}");
            assert_eq!(step_at_59_s(&six, code), None, "{prefix}");
        }
    }

    #[test]
    fn code_of_another_algorithm_does_not_match() {
        assert_eq!(step_at_59_s(&app("sha256:8:", 20), "94287082"), None);
        assert_eq!(step_at_59_s(&app("", 32), "119246"), None);
    }

    #[test]
    fn older_version_reads_a_standard_app_and_refuses_any_other() {
        for length in [16, 64] {
            assert_eq!(*app("sha1:6:", length).to_bytes(), rfc_seed(length));
            assert!(App::from_bytes(&rfc_seed(length)).unwrap().is_standard());
            assert!(Seed::from_bytes(app("sha1:8:", length).to_bytes()).is_err());
        }
    }

    #[test]
    fn unsupported_parameters_are_refused() {
        for prefix in [":", "sha256:", "md5:6:", "sha1:7:", "sha1:6:60:"] {
            let parsed = App::parse(&format!("{prefix}{}", "A".repeat(32)));
            assert_eq!(parsed.err(), Some(AppError::Parameters), "{prefix}");
        }
        assert_eq!(App::parse("sha1:8:AAAA").err(), Some(AppError::Seed));
    }
}
