//! Generates, parses and compares e-mailed codes and the two halves of activation codes.
//!
//! `domain` enforces their lifetime, attempt limit and single use (S10, S24).

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::entropy::{Entropy, below};
use crate::secret::Malformed;
use typed_text::code_symbols;

/// The number of digits in an e-mailed code.
pub const CODE_DIGITS: usize = 8;
/// The minimum number of digits in a code (S10).
pub const CODE_DIGITS_MIN: usize = 6;
/// The maximum number of digits in a code.
pub const CODE_DIGITS_MAX: usize = 10;
/// The number of symbols in each half of an activation code. Ten base-32 symbols hold 50 bits.
pub const HALF_SYMBOLS: usize = 10;
/// The number of symbols in each hyphen-separated group.
pub const GROUP_SYMBOLS: usize = 5;

/// The maximum size of a typed code, in bytes. It allows for full-width characters, which take
/// three bytes each.
const WIRE_BYTES_MAX: usize = 256;

/// Crockford's base 32. It omits I, L, O and U, which are easily confused when read out.
pub(super) const CROCKFORD: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// A numeric one-time code, sent by e-mail or shown by an authenticator app.
pub struct Code(Zeroizing<String>);

impl Code {
    /// Generates a code of [`CODE_DIGITS`] uniformly random digits (S10).
    #[must_use]
    pub fn random(entropy: &dyn Entropy) -> Self {
        Self(random_symbols(b"0123456789", CODE_DIGITS, entropy))
    }

    /// Parses typed input. Ignores white space and hyphens, and accepts full-width digits.
    ///
    /// # Errors
    /// [`Malformed`] if it is not [`CODE_DIGITS_MIN`] to [`CODE_DIGITS_MAX`] digits.
    pub fn parse(wire: &str) -> Result<Self, Malformed> {
        let digits = normalise(wire)?;
        if digits.len() > CODE_DIGITS_MAX {
            return Err(Malformed::TooLong {
                max: CODE_DIGITS_MAX,
            });
        }
        if digits.len() < CODE_DIGITS_MIN {
            return Err(Malformed::TooShort {
                min: CODE_DIGITS_MIN,
            });
        }
        if !digits.bytes().all(|b| b.is_ascii_digit()) {
            return Err(Malformed::Alphabet);
        }
        Ok(Self(digits))
    }

    /// Whether both codes are equal. Takes constant time for codes of equal length.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        self.0.as_bytes().ct_eq(other.0.as_bytes()).into()
    }

    /// Returns the digits as text, to put in an e-mail.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Returns the digits as bytes, to be encrypted. Codes are not stored as hashes, because a hash
    /// of so few digits is easy to reverse.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// One half of an activation code, which a person needs for initiation. Both halves are required
/// (S24). One is mailed to the account's e-mail address. The other is shown once to the issuing
/// administrator, who passes it on by voice. Each half is generated and encrypted separately, and
/// has its own expiry time.
pub struct Half(Zeroizing<String>);

impl Half {
    /// Generates a random half.
    #[must_use]
    pub fn random(entropy: &dyn Entropy) -> Self {
        Self(random_symbols(CROCKFORD, HALF_SYMBOLS, entropy))
    }

    /// Parses typed input. Ignores case, spaces and hyphens, and reads O as 0, and I and L as 1.
    ///
    /// # Errors
    /// [`Malformed`] if it is not [`HALF_SYMBOLS`] symbols of Crockford's base 32.
    pub fn parse(wire: &str) -> Result<Self, Malformed> {
        parse_crockford(wire, HALF_SYMBOLS).map(Self)
    }

    /// Formats the half for display: `7K3QD-0M2XA`.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        in_groups(&self.0)
    }

    /// Parses the output of [`Half::as_bytes`], after decryption.
    ///
    /// # Errors
    /// As [`Half::parse`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        Self::parse(std::str::from_utf8(bytes).map_err(|_| Malformed::Alphabet)?)
    }

    /// Whether both halves are equal, compared in constant time.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        self.0.as_bytes().ct_eq(other.0.as_bytes()).into()
    }

    /// The symbols without hyphens, for encryption.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// Parses exactly `length` typed symbols of Crockford's base 32.
pub(super) fn parse_crockford(wire: &str, length: usize) -> Result<Zeroizing<String>, Malformed> {
    let symbols = normalise(wire)?;
    if symbols.chars().count() != length {
        return Err(Malformed::Alphabet);
    }
    let mut code = Zeroizing::new(String::with_capacity(length));
    for symbol in symbols.chars() {
        let plain = match symbol.to_ascii_uppercase() {
            'O' => '0',
            'I' | 'L' => '1',
            other => other,
        };
        if !CROCKFORD.iter().any(|known| char::from(*known) == plain) {
            return Err(Malformed::Alphabet);
        }
        code.push(plain);
    }
    Ok(code)
}

/// Puts a hyphen between groups of symbols.
pub(super) fn in_groups(symbols: &str) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(2 * symbols.len()));
    for (index, symbol) in symbols.chars().enumerate() {
        if index > 0 && index % GROUP_SYMBOLS == 0 {
            text.push('-');
        }
        text.push(symbol);
    }
    text
}

pub(super) fn random_symbols(
    alphabet: &[u8],
    length: usize,
    entropy: &dyn Entropy,
) -> Zeroizing<String> {
    let bound = u32::try_from(alphabet.len()).unwrap_or(0);
    let mut text = Zeroizing::new(String::with_capacity(length));
    while text.len() < length {
        let index = usize::try_from(below(bound, entropy)).unwrap_or(0);
        if let Some(symbol) = alphabet.get(index) {
            text.push(char::from(*symbol));
        }
    }
    text
}

fn normalise(wire: &str) -> Result<Zeroizing<String>, Malformed> {
    if wire.len() > WIRE_BYTES_MAX {
        return Err(Malformed::TooLong {
            max: WIRE_BYTES_MAX,
        });
    }
    let mut text = Zeroizing::new(String::with_capacity(wire.len()));
    text.extend(code_symbols(wire));
    if text.is_empty() {
        return Err(Malformed::Empty);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;

    #[test]
    fn s10_code_has_eight_uniformly_random_digits() {
        let entropy = SeededEntropy::new(3);
        let mut counts = [0_u32; 10];
        for _ in 0..2_000 {
            let code = Code::random(&entropy);
            assert_eq!(code.text().len(), CODE_DIGITS);
            for digit in code.text().bytes() {
                counts[usize::from(digit - b'0')] += 1;
            }
        }
        assert!(
            counts.iter().all(|n| (1_400..1_800).contains(n)),
            "{counts:?}"
        );
    }

    #[test]
    fn code_parsing_ignores_spaces_and_hyphens() {
        let code = Code::random(&SeededEntropy::new(3));
        let (one, two) = code.text().split_at(4);
        assert!(
            Code::parse(&format!(" {one} {two}"))
                .unwrap()
                .matches(&code)
        );
        assert!(Code::parse(&format!("{one}-{two}")).unwrap().matches(&code));
    }

    #[test]
    fn s10_code_must_have_six_to_ten_digits() {
        let refused = |wire: &str| Code::parse(wire).err().unwrap();
        assert_eq!(refused("12345"), Malformed::TooShort { min: 6 });
        assert_eq!(refused("12345678901"), Malformed::TooLong { max: 10 });
        assert_eq!(refused("12a456"), Malformed::Alphabet);
        assert_eq!(refused("+123456"), Malformed::Alphabet);
        assert_eq!(refused(" - "), Malformed::Empty);
        assert_eq!(refused(&" ".repeat(257)), Malformed::TooLong { max: 256 });
    }

    #[test]
    fn code_parsing_normalises_unicode_digits_and_separators() {
        for typed in [
            "123456\r\n",
            "\t123\u{a0}456",
            "１２３\u{3000}４５６",
            "123\u{202f}456",
            "\u{200e}123\u{2013}456\u{200b}",
            "١٢٣٤٥٦",
        ] {
            assert_eq!(Code::parse(typed).unwrap().text(), "123456", "{typed:?}");
        }
        let half = Half::parse("７ｋ３ＱＤ－Ｏｍ２ｘａ\n").unwrap();
        assert_eq!(*half.text(), "7K3QD-0M2XA");
    }

    #[test]
    fn codes_of_different_length_do_not_match() {
        let six = Code::parse("123456").unwrap();
        let eight = Code::parse("12345678").unwrap();
        assert!(!six.matches(&eight));
    }

    #[test]
    fn s24_emailed_and_spoken_parts_of_an_activation_code_are_generated_independently() {
        let entropy = SeededEntropy::new(3);
        let (mailed, spoken) = (Half::random(&entropy), Half::random(&entropy));
        assert!(!mailed.matches(&spoken));
        let back = Half::from_bytes(mailed.as_bytes()).unwrap();
        assert!(back.matches(&mailed));
        assert_eq!(mailed.text().len(), HALF_SYMBOLS + 1);
        assert_eq!(mailed.text().chars().nth(GROUP_SYMBOLS), Some('-'));
    }

    #[test]
    fn activation_code_parsing_tolerates_lower_case_and_lookalike_letters() {
        let half = Half::parse("0123456789").unwrap();
        assert!(Half::parse("oI23 4-56789").unwrap().matches(&half));
        assert!(Half::parse("Ol23456789").unwrap().matches(&half));
        let random_symbols = Half::random(&SeededEntropy::new(4));
        assert!(
            Half::parse(&random_symbols.text().to_lowercase())
                .unwrap()
                .matches(&random_symbols)
        );
        for wire in ["", "012345678", "01234567890", "U123456789", "é123456789"] {
            assert!(Half::parse(wire).is_err(), "{wire}");
        }
    }
}
