//! Types for secrets: zeroed on drop, and without `Serialize`, `Clone` or `Debug`.
//!
//! Code that logs or replicates a password does not compile:
//!
//! ```compile_fail,E0277
//! fn loggable<T: std::fmt::Debug>() {}
//! loggable::<credential::secret::Password>();
//! ```
//! ```compile_fail,E0277
//! fn storable<T: serde::Serialize>() {}
//! storable::<credential::secret::Password>();
//! ```
//! ```compile_fail,E0277
//! fn copyable<T: Clone>() {}
//! copyable::<credential::secret::Seed>();
//! ```

use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use ring::digest;
use subtle::ConstantTimeEq;
use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

use domain::Digest;

use crate::entropy::Entropy;

/// The maximum length of a password, in code points. S15 requires at least 64.
pub const PASSWORD_LENGTH_MAX: usize = 256;
/// The maximum size of a password before normalisation, in bytes. A code point takes up to four
/// bytes, and the second factor of four allows for normalisation merging several code points into
/// one.
pub const PASSWORD_WIRE_BYTES_MAX: usize = 4 * 4 * PASSWORD_LENGTH_MAX;
/// The length of a token. S30 requires at least 16 bytes.
pub const TOKEN_BYTES: usize = 32;
/// The length of a new TOTP seed: 160 bits (S7).
pub const SEED_BYTES: usize = 20;
/// The minimum length of an imported seed: 128 bits (S7).
pub const SEED_BYTES_MIN: usize = 16;
/// The maximum length of a seed: one block of SHA-1 or SHA-256, or the output of SHA-512.
pub const SEED_BYTES_MAX: usize = 64;

const TOKEN_DOMAIN: &[u8] = b"tidemark token v1\0";

/// An error from parsing a secret. Never includes the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The input is empty.
    #[error("is empty")]
    Empty,
    /// The input has too many code points or bytes.
    #[error("is longer than {max} characters")]
    TooLong {
        /// The maximum length.
        max: usize,
    },
    /// The input is too short to be safe.
    #[error("is shorter than {min} bytes")]
    TooShort {
        /// The minimum length.
        min: usize,
    },
    /// The input contains invalid characters.
    #[error("contains invalid characters")]
    Alphabet,
}

/// A password in its normalised form (NFKC), never truncated (S16).
pub struct Password {
    normal: Zeroizing<String>,
    /// The password as typed, if it differs from the normalised form. An imported hash may have
    /// been made from it.
    typed: Option<Zeroizing<String>>,
}

impl Password {
    /// Reads a new password from the wire.
    ///
    /// # Errors
    /// [`Malformed`] if it is empty or has more than [`PASSWORD_LENGTH_MAX`] code points.
    /// `rules::check` enforces the minimum length.
    pub fn parse(wire: &str) -> Result<Self, Malformed> {
        let too_long = Malformed::TooLong {
            max: PASSWORD_LENGTH_MAX,
        };
        if wire.len() > PASSWORD_WIRE_BYTES_MAX || wire.nfkc().count() > PASSWORD_LENGTH_MAX {
            return Err(too_long);
        }
        Self::parse_existing(wire)
    }

    /// Reads a password for verification. The length limit is looser than for a new password,
    /// because this one may have been set in another system.
    ///
    /// # Errors
    /// [`Malformed`] if it is empty or has more than [`PASSWORD_WIRE_BYTES_MAX`] bytes.
    pub fn parse_existing(wire: &str) -> Result<Self, Malformed> {
        if wire.is_empty() {
            return Err(Malformed::Empty);
        }
        if wire.len() > PASSWORD_WIRE_BYTES_MAX {
            return Err(Malformed::TooLong {
                max: PASSWORD_WIRE_BYTES_MAX,
            });
        }
        // Allocate the exact size: a reallocation would leave copies of the secret in freed memory.
        let bytes = wire.nfkc().map(char::len_utf8).sum();
        let mut normal = Zeroizing::new(String::with_capacity(bytes));
        normal.extend(wire.nfkc());
        let typed = (*normal != wire).then(|| Zeroizing::new(wire.to_owned()));
        Ok(Self { normal, typed })
    }

    /// Returns each form of the password that a stored hash might match: first normalised, then as
    /// typed.
    pub(crate) fn forms(&self) -> impl Iterator<Item = &[u8]> {
        let forms = std::iter::once(&self.normal).chain(&self.typed);
        forms.map(|form| form.as_bytes())
    }

    /// The number of code points, after normalising (S16).
    #[must_use]
    pub fn length(&self) -> usize {
        self.normal.chars().count()
    }

    /// Whether both passwords are equal. Takes constant time for passwords of equal length.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        self.normal.as_bytes().ct_eq(other.normal.as_bytes()).into()
    }

    /// Generates an unguessable password from 256 random bits.
    pub(crate) fn random(entropy: &dyn Entropy) -> Self {
        Self {
            normal: Token::random(entropy).text(),
            typed: None,
        }
    }

    pub(crate) fn text(&self) -> &str {
        &self.normal
    }
}

/// A login token: 256 random bits. The service stores only its hash (S30).
pub struct Token(Zeroizing<[u8; TOKEN_BYTES]>);

impl Token {
    /// Generates a random token.
    #[must_use]
    pub fn random(entropy: &dyn Entropy) -> Self {
        let mut bytes = Zeroizing::new([0; TOKEN_BYTES]);
        entropy.fill(bytes.as_mut());
        Self(bytes)
    }

    /// Parses the output of [`Token::text`].
    ///
    /// # Errors
    /// [`Malformed`] if it is not 43 characters of base64url.
    pub fn parse(wire: &str) -> Result<Self, Malformed> {
        // Check the length first: `decode_mut` needs a buffer of exactly `decode_len` bytes.
        if BASE64URL_NOPAD.decode_len(wire.len()) != Ok(TOKEN_BYTES) {
            return Err(Malformed::Alphabet);
        }
        let mut bytes = Zeroizing::new([0; TOKEN_BYTES]);
        BASE64URL_NOPAD
            .decode_mut(wire.as_bytes(), bytes.as_mut())
            .map_err(|_| Malformed::Alphabet)?;
        Ok(Self(bytes))
    }

    /// The token as sent to the front end: 43 characters of base64url.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        Zeroizing::new(BASE64URL_NOPAD.encode(self.0.as_ref()))
    }

    /// Returns the hash under which the token is stored (S30): a domain-separated SHA-256. A fast,
    /// unsalted hash is enough, because 256 random bits cannot be guessed.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(TOKEN_DOMAIN);
        context.update(self.0.as_ref());
        crate::digest::digest_of(context.finish())
    }
}

/// A TOTP seed: the key that an authenticator app and the service share.
pub struct Seed(Zeroizing<Vec<u8>>);

impl Seed {
    /// A new seed of 160 bits (S7).
    #[must_use]
    pub fn random(entropy: &dyn Entropy) -> Self {
        let mut bytes = Zeroizing::new(vec![0; SEED_BYTES]);
        entropy.fill(&mut bytes);
        Self(bytes)
    }

    /// Wraps the raw bytes of a decrypted or imported seed.
    ///
    /// # Errors
    /// [`Malformed`] if it has fewer than [`SEED_BYTES_MIN`] or more than [`SEED_BYTES_MAX`].
    pub fn from_bytes(bytes: Zeroizing<Vec<u8>>) -> Result<Self, Malformed> {
        if bytes.len() < SEED_BYTES_MIN {
            return Err(Malformed::TooShort {
                min: SEED_BYTES_MIN,
            });
        }
        if bytes.len() > SEED_BYTES_MAX {
            return Err(Malformed::TooLong {
                max: SEED_BYTES_MAX,
            });
        }
        Ok(Self(bytes))
    }

    /// Reads base32 as authenticator apps show it: any case, spaces ignored.
    ///
    /// # Errors
    /// [`Malformed`] if it is not base32 of a seed's length.
    pub fn parse(wire: &str) -> Result<Self, Malformed> {
        if wire.len() > 4 * SEED_BYTES_MAX {
            return Err(Malformed::TooLong {
                max: 4 * SEED_BYTES_MAX,
            });
        }
        let mut text = Zeroizing::new(String::with_capacity(wire.len()));
        text.extend(
            wire.chars()
                .filter(|c| !matches!(c, ' ' | '-' | '='))
                .map(|c| c.to_ascii_uppercase()),
        );
        let bytes = BASE32_NOPAD
            .decode(text.as_bytes())
            .map_err(|_| Malformed::Alphabet)?;
        Self::from_bytes(Zeroizing::new(bytes))
    }

    /// The seed in unpadded base32, for manual entry if the QR code cannot be scanned.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        Zeroizing::new(BASE32_NOPAD.encode(&self.0))
    }

    /// The raw bytes, for encryption (S39).
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;

    fn password(wire: &str) -> Password {
        Password::parse(wire).unwrap()
    }

    fn refusal<T>(result: Result<T, Malformed>) -> Malformed {
        result.err().expect("should have been refused")
    }

    #[test]
    fn s16_passwords_that_normalise_to_the_same_text_match() {
        let composed = password("caf\u{e9} fin\u{e9}");
        let decomposed = password("cafe\u{301} \u{fb01}ne\u{301}");
        assert!(composed.matches(&decomposed));
        assert!(!composed.matches(&password("cafe fine")));
    }

    #[test]
    fn s16_password_length_counts_normalised_code_points() {
        assert_eq!(password("密碼密碼密碼密碼").length(), 8);
        assert_eq!(password("🌊🌊🌊").length(), 3);
        assert_eq!(password("e\u{301}").length(), 1);
    }

    #[test]
    fn s16_all_printable_ascii_characters_are_accepted() {
        let all: String = (' '..='~').collect();
        assert_eq!(password(&all).length(), 95);
        assert_eq!(password(&all).text(), all);
    }

    #[test]
    fn s15_s16_overlong_password_is_rejected_and_never_truncated() {
        let longest = "x".repeat(PASSWORD_LENGTH_MAX);
        assert_eq!(password(&longest).text(), longest);
        let too_long = Malformed::TooLong {
            max: PASSWORD_LENGTH_MAX,
        };
        assert_eq!(refusal(Password::parse(&(longest.clone() + "y"))), too_long);
        assert_eq!(refusal(Password::parse(&longest.repeat(1000))), too_long);
        // Normalisation expands U+FDFA to eighteen code points, so fifteen of them exceed the
        // limit.
        assert_eq!(refusal(Password::parse(&"\u{fdfa}".repeat(15))), too_long);
        assert_eq!(refusal(Password::parse("")), Malformed::Empty);
    }

    #[test]
    fn s30_token_is_256_random_bits_and_round_trips() {
        let entropy = SeededEntropy::new(1);
        let (one, two) = (Token::random(&entropy), Token::random(&entropy));
        assert_eq!(one.text().len(), 43);
        assert_ne!(*one.text(), *two.text());
        assert_ne!(one.digest(), two.digest());
        let back = Token::parse(&one.text()).unwrap();
        assert_eq!(back.digest(), one.digest());
    }

    #[test]
    fn s30_stored_token_digest_differs_from_the_token() {
        let token = Token::random(&SeededEntropy::new(1));
        assert_ne!(&token.digest().0, &*token.0);
    }

    #[test]
    fn a_malformed_token_is_refused() {
        for wire in [
            "",
            "short",
            &"A".repeat(42),
            &"A".repeat(44),
            &"!".repeat(43),
        ] {
            assert_eq!(refusal(Token::parse(wire)), Malformed::Alphabet);
        }
        // 43 characters encode 258 bits. The two spare bits must be zero.
        assert_eq!(refusal(Token::parse(&"/".repeat(43))), Malformed::Alphabet);
        assert_eq!(refusal(Token::parse(&"_".repeat(43))), Malformed::Alphabet);
    }

    #[test]
    fn s7_totp_seed_is_generated_with_160_bits_and_rejected_below_128_bits() {
        let seed = Seed::random(&SeededEntropy::new(1));
        assert_eq!(seed.as_bytes().len() * 8, 160);
        let back = Seed::parse(&seed.text().to_lowercase()).unwrap();
        assert_eq!(back.as_bytes(), seed.as_bytes());
        assert_eq!(
            refusal(Seed::from_bytes(Zeroizing::new(vec![1; 15]))),
            Malformed::TooShort { min: 16 }
        );
        assert_eq!(
            refusal(Seed::from_bytes(Zeroizing::new(vec![1; 65]))),
            Malformed::TooLong { max: 64 }
        );
        assert_eq!(refusal(Seed::parse("01890189")), Malformed::Alphabet);
    }
}
