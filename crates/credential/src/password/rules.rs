//! The rules for new passwords (S15, S18). There are no composition or expiry rules (S17).

use std::sync::LazyLock;

use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

use crate::secret::Password;

/// The minimum length in code points, if a second factor is also required (S15).
pub const LENGTH_MIN: usize = 8;
/// The minimum length in code points, if the password is the only factor (S15).
pub const LENGTH_MIN_ALONE: usize = 15;
/// A password must not contain a user id, participant id or e-mail address of at least this length.
/// A shorter one could occur by chance, so it is rejected only if it is the whole password.
pub const NAME_LENGTH_MIN: usize = 4;

/// Up to this many digits and symbols around a common password leave it common.
const AFFIX_LENGTH_MAX: usize = 6;
/// A shorter word could occur by chance in a random password.
const STEM_LENGTH_MIN: usize = 4;

/// Common passwords, in lower case and sorted by bytes. See `common-passwords.LICENSE`.
static COMMON: LazyLock<Vec<&'static str>> =
    LazyLock::new(|| include_str!("common-passwords.txt").lines().collect());

/// Whether a login needs a second factor as well as the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strength {
    /// A card or a one-time password is also required.
    WithSecondFactor,
    /// The password is the only factor.
    Alone,
}

impl Strength {
    /// The minimum length in code points. A `configured` one can only raise it.
    #[must_use]
    pub fn length_min(self, configured: Option<u32>) -> usize {
        let floor = match self {
            Self::WithSecondFactor => LENGTH_MIN,
            Self::Alone => LENGTH_MIN_ALONE,
        };
        configured.map_or(floor, |length| floor.max(length as usize))
    }
}

/// Personal details that are easy to guess, so a password must not contain them (S18).
#[derive(Debug, Clone, Copy)]
pub struct Person<'a> {
    /// The user id.
    pub user_id: &'a str,
    /// The participant id.
    pub participant_id: &'a str,
    /// The registered e-mail address, if any.
    pub email: Option<&'a str>,
}

/// The reason for rejecting a new password. It is shown to the person (S18).
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The password has too few characters.
    #[error("the password is too short: use at least {min} characters")]
    TooShort {
        /// The minimum length.
        min: usize,
    },
    /// The password is on the list of common passwords.
    #[error("the password is too common: choose another")]
    Common,
    /// The password is on the configured list of breached passwords.
    #[error("the password has appeared in a data breach: choose another")]
    Breached,
    /// The password contains the user id.
    #[error("the password contains the user id: choose another")]
    UserId,
    /// The password contains the participant id.
    #[error("the password contains the participant id: choose another")]
    ParticipantId,
    /// The password contains the e-mail address or its local part.
    #[error("the password contains the e-mail address: choose another")]
    Email,
}

/// Checks a new password against the rules. `min` comes from [`Strength::length_min`].
///
/// # Errors
/// The [`Refusal`] to show to the person.
pub fn check(password: &Password, min: usize, person: &Person<'_>) -> Result<(), Refusal> {
    if password.length() < min {
        return Err(Refusal::TooShort { min });
    }
    // Ignore case, so that `Password1` counts as the common password `password1`.
    let folded = folded(password.text());
    if is_predictable(&folded) {
        return Err(Refusal::Common);
    }
    if contains(&folded, person.user_id) {
        return Err(Refusal::UserId);
    }
    if contains(&folded, person.participant_id) {
        return Err(Refusal::ParticipantId);
    }
    if let Some(email) = person.email {
        let name = email.split('@').next().unwrap_or(email);
        if contains(&folded, email) || contains(&folded, name) {
            return Err(Refusal::Email);
        }
    }
    Ok(())
}

/// Whether it is a common password, even if it is repeated, has look-alikes in place of letters, or
/// has a few digits and symbols around it. Guessing tools try these variants first.
fn is_predictable(folded: &str) -> bool {
    let is_affix = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphabetic();
    let leading = folded.bytes().take_while(is_affix).count();
    let trailing = folded.bytes().rev().take_while(is_affix).count();
    let cuts = (0..=leading.min(AFFIX_LENGTH_MAX)).flat_map(|start| {
        (0..=trailing.min(AFFIX_LENGTH_MAX - start)).map(move |end| (start, end))
    });
    cuts.filter_map(|(start, end)| folded.get(start..folded.len() - end))
        .any(|stem| {
            // Most short numbers are on the list, and any long number contains one.
            let has_letter = !stem.bytes().all(|byte| is_affix(&byte));
            let unit = repeated_unit(stem);
            stem.len()
                >= if has_letter {
                    STEM_LENGTH_MIN
                } else {
                    LENGTH_MIN
                }
                && (is_common(stem)
                    || is_common(unit)
                    || (has_letter && is_common(&without_look_alikes(unit))))
        })
}

/// Returns the shortest text of which `text` is a whole number of copies.
fn repeated_unit(text: &str) -> &str {
    let mut units = (1..=text.len() / 2).filter_map(|length| text.get(..length));
    units
        .find(|unit| {
            text.as_bytes()
                .chunks(unit.len())
                .all(|part| part == unit.as_bytes())
        })
        .unwrap_or(text)
}

fn without_look_alikes(text: &str) -> Zeroizing<String> {
    let mut plain = Zeroizing::new(String::with_capacity(text.len()));
    plain.extend(text.chars().map(|point| match point {
        '@' | '4' => 'a',
        '3' => 'e',
        '1' | '!' => 'i',
        '0' => 'o',
        '$' | '5' => 's',
        other => other,
    }));
    plain
}

fn is_common(folded: &str) -> bool {
    COMMON.binary_search(&folded).is_ok()
}

fn contains(folded_password: &str, name: &str) -> bool {
    let name = folded(name);
    if name.chars().count() < NAME_LENGTH_MIN {
        return *folded_password == **name;
    }
    folded_password.contains(&**name)
}

/// Normalises the text (NFKC) and converts it to lower case. Allocates only once, so that no copy
/// of the password is left in freed memory.
fn folded(text: &str) -> Zeroizing<String> {
    let points = || text.nfkc().flat_map(char::to_lowercase);
    let bytes = points().map(char::len_utf8).sum();
    let mut folded = Zeroizing::new(String::with_capacity(bytes));
    folded.extend(points());
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERSON: Person<'_> = Person {
        user_id: "C001USER1",
        participant_id: "B01",
        email: Some("wong.tai@example.com"),
    };

    fn checked(wire: &str) -> Result<(), Refusal> {
        let password = Password::parse(wire).unwrap();
        check(
            &password,
            Strength::WithSecondFactor.length_min(None),
            &PERSON,
        )
    }

    #[test]
    fn s15_minimum_length_is_8_with_a_second_factor_and_15_without() {
        let alone = |wire: &str| {
            let password = Password::parse(wire).unwrap();
            check(&password, Strength::Alone.length_min(Some(12)), &PERSON)
        };
        assert_eq!(checked("gxv8rtk"), Err(Refusal::TooShort { min: 8 }));
        assert_eq!(checked("gxv8rtkq"), Ok(()));
        assert_eq!(alone("gxv8rtkqgxv8rt"), Err(Refusal::TooShort { min: 15 }));
        assert_eq!(alone("gxv8rtkqgxv8rtk"), Ok(()));
    }

    #[test]
    fn s16_length_is_counted_in_code_points() {
        assert_eq!(checked("潮汐線密碼安全"), Err(Refusal::TooShort { min: 8 }));
        assert_eq!(checked("潮汐線密碼很安全"), Ok(()));
    }

    #[test]
    fn s17_password_needs_no_mix_of_character_classes() {
        assert_eq!(checked("quiet harbour lamp"), Ok(()));
        assert_eq!(checked("4917360528"), Ok(()));
    }

    #[test]
    fn s18_built_in_blocklist_has_at_least_3000_common_passwords() {
        assert!(COMMON.len() >= 3_000, "{}", COMMON.len());
        assert!(COMMON.is_sorted(), "the search needs the list sorted");
        assert!(COMMON.iter().all(|line| *line == folded(line).as_str()));
        for common in ["123456", "password", "qwerty", "letmein", "iloveyou"] {
            assert!(is_common(common), "{common}");
        }
    }

    #[test]
    fn s18_common_password_is_rejected_in_any_letter_case_and_in_full_width_characters() {
        for wire in [
            "password1",
            "PassWord1",
            "ｐａｓｓｗｏｒｄ",
            "12345678",
            "1q2w3e4r",
        ] {
            assert_eq!(checked(wire), Err(Refusal::Common), "{wire}");
        }
    }

    #[test]
    fn s18_common_password_is_rejected_if_it_is_repeated_or_decorated() {
        for wire in [
            "Password123!",
            "passwordpassword",
            "P@ssw0rd2027",
            "!!Welcome1",
            "Summer2026!",
            "qwertyqwerty1!",
            "12345678!",
        ] {
            assert_eq!(checked(wire), Err(Refusal::Common), "{wire}");
        }
        for wire in [
            "summer rain on the ferry",
            "dragon 83#19-4477",
            "潮汐password線",
            "73918264",
        ] {
            assert_eq!(checked(wire), Ok(()), "{wire}");
        }
    }

    #[test]
    fn s18_password_containing_an_id_or_address_is_rejected_with_the_reason() {
        assert_eq!(checked("c001user1"), Err(Refusal::UserId));
        assert_eq!(checked("xxC001User1xx"), Err(Refusal::UserId));
        assert_eq!(checked("my-wong.tai-2023"), Err(Refusal::Email));
        assert_eq!(checked("Wong.Tai@Example.com"), Err(Refusal::Email));
        let long = Person {
            participant_id: "C00019",
            ..PERSON
        };
        let password = Password::parse("hello-c00019").unwrap();
        let refused = check(
            &password,
            Strength::WithSecondFactor.length_min(None),
            &long,
        );
        assert_eq!(refused, Err(Refusal::ParticipantId));
        assert!(
            Refusal::ParticipantId
                .to_string()
                .contains("participant id")
        );
    }

    #[test]
    fn password_may_contain_an_id_shorter_than_four_characters() {
        assert_eq!(checked("gxb01rtkq"), Ok(()));
    }
}
