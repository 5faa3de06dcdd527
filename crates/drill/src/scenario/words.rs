//! What the API's messages mean, in the words of drills and reports.

use proto::line::v1::{CarryForward, LineReference};

use super::file::Carry;

/// What becomes of a change; none if the answer does not say.
pub(crate) fn carry(value: i32) -> Option<Carry> {
    match CarryForward::try_from(value) {
        Ok(CarryForward::CarriedForward) => Some(Carry::Carried),
        Ok(CarryForward::DiscardedAtRollover) => Some(Carry::Discarded),
        Ok(CarryForward::Unspecified) | Err(_) => None,
    }
}

/// The digest of the genesis in a branch's name; none for the main line.
pub(crate) fn genesis<'l>(line: &'l LineReference, session: &str) -> Option<&'l str> {
    line.line
        .strip_prefix("branch/")?
        .strip_prefix(session)?
        .strip_prefix('/')
}

/// A stable name without its spelling: `PasswordChanged` and `password_changed` are one.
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
    fn a_branch_s_name_holds_its_genesis() {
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
    fn kinds_are_compared_without_their_spelling() {
        assert_eq!(plain("PASSWORD_CHANGED"), plain("PasswordChanged"));
    }
}
