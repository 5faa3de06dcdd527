//! Rewords released values for people. JSON and CSV keep them, because programs match them.

use crate::render::Output;

/// The starts of released values, each with the glossary's words for it.
const WORDS: [(&str, &str); 15] = [
    ("CHANNEL", "AUTHENTICATOR"),
    ("NOT INITIATED", "NOT SET UP"),
    ("INITIATED", "SET UP"),
    ("2FA ONLY", "SET UP, NO CARD"),
    ("not initiated", "not set up"),
    ("initiated", "set up"),
    ("2FA only", "set up, no card"),
    ("awaits initiation", "awaits set-up"),
    ("channel reset", "authenticators reset"),
    ("reset the channel", "reset all authenticators"),
    (
        "reset password and channel",
        "reset password and all authenticators",
    ),
    ("unlock OTP", "unlock two-factor login"),
    ("allow OTP", "allow two-factor login"),
    ("revoke the OTP", "revoke the two-factor login"),
    ("revoked the OTP", "revoked the two-factor login"),
];

/// The words that a table uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum Wording {
    Released,
    ForPeople,
}

impl Wording {
    pub(super) fn for_output(output: Output) -> Self {
        if output.csv() {
            Self::Released
        } else {
            Self::ForPeople
        }
    }

    /// Rewords one of the CLI's own phrases. Never pass it a person's text.
    pub(in crate::commands) fn apply(self, released: &str) -> String {
        let mut words = WORDS.iter().filter(|_| self == Self::ForPeople);
        words
            .find_map(|(old, new)| Some(format!("{new}{}", released.strip_prefix(old)?)))
            .unwrap_or_else(|| released.to_owned())
    }
}
