//! Converts API values to the forms that drill files and reports use.

use proto::line::v1::{CarryForward, LineReference};

use super::file::Carry;

/// Converts a response's `carry_forward` field; `None` if it is not set.
pub(crate) fn carry(value: i32) -> Option<Carry> {
    match CarryForward::try_from(value) {
        Ok(CarryForward::CarriedForward) => Some(Carry::Carried),
        Ok(CarryForward::DiscardedAtRollover) => Some(Carry::Discarded),
        Ok(CarryForward::Unspecified) | Err(_) => None,
    }
}

/// Returns the genesis digest from the name of this session's branch; `None` for any other line.
pub(crate) fn genesis<'l>(line: &'l LineReference, session: &str) -> Option<&'l str> {
    line.line
        .strip_prefix("branch/")?
        .strip_prefix(session)?
        .strip_prefix('/')
}

/// Drops case and punctuation, so that `PasswordChanged` equals `password_changed`.
pub(crate) fn plain(kind: &str) -> String {
    kind.chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|letter| letter.to_ascii_lowercase())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn genesis_digest_is_read_from_the_branch_name() {
        let line = |name: &str| LineReference {
            cluster: String::new(),
            line: name.to_owned(),
            epoch: 1,
        };
        assert_eq!(genesis(&line("branch/S2/9f3c"), "S2"), Some("9f3c"));
        assert_eq!(genesis(&line("branch/S22/9f3c"), "S2"), None);
        assert_eq!(genesis(&line("main"), "S2"), None);
    }

    #[test]
    fn kinds_are_compared_without_case_or_punctuation() {
        assert_eq!(plain("PASSWORD_CHANGED"), plain("PasswordChanged"));
    }
}
