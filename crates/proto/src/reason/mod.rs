//! The error reasons that nodes send and clients match on.

use std::fmt;

mod catalogue;
mod field;

pub use catalogue::ErrorReason;
pub use field::RequestField;

const MALFORMED_PREFIX: &str = "MALFORMED_";

impl ErrorReason {
    /// Reads a wire name. A newer node may send one that this binary does not know, so keep the
    /// name itself for anything that is shown or stored.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let fields = RequestField::NAMED.iter().copied().map(Self::Malformed);
        let mut known = Self::ALL.iter().copied().chain(fields);
        known.find(|reason| reason.as_str() == name).or_else(|| {
            name.starts_with(MALFORMED_PREFIX)
                .then_some(Self::Malformed(RequestField::Other))
        })
    }

    /// Returns the reason for a malformed field, such as `filter.by`, and its wire name.
    #[must_use]
    pub fn for_field(field: &str) -> (Self, String) {
        let field = field.replace('.', "_").to_ascii_uppercase();
        let name = format!("{MALFORMED_PREFIX}{field}");
        let reason = Self::parse(&name).unwrap_or(Self::Malformed(RequestField::Other));
        (reason, name)
    }

    /// Whether a new password broke a rule, so that the person can choose another.
    #[must_use]
    pub fn is_weak_password(self) -> bool {
        matches!(
            self,
            Self::PasswordBlocked
                | Self::PasswordBreached
                | Self::PasswordTooLong
                | Self::PasswordTooShort
        )
    }
}

impl fmt::Display for ErrorReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_parsed_from_its_own_name() {
        let fields = RequestField::NAMED.iter().copied();
        let named = ErrorReason::ALL.iter().copied();
        for reason in named.chain(fields.map(ErrorReason::Malformed)) {
            assert_eq!(ErrorReason::parse(reason.as_str()), Some(reason));
        }
    }

    #[test]
    fn reason_of_a_newer_node_is_unknown() {
        for name in ["", "NEW_REASON", "ALREADY_NEW", "no_leader"] {
            assert_eq!(ErrorReason::parse(name), None, "{name}");
        }
    }

    #[test]
    fn every_field_keeps_its_own_wire_name() {
        let by = ErrorReason::Malformed(RequestField::FilterBy);
        let other = ErrorReason::Malformed(RequestField::Other);
        let request_id = ErrorReason::MalformedRequestId;
        for (field, reason, name) in [
            ("filter.by", by, "MALFORMED_FILTER_BY"),
            ("page_size", other, "MALFORMED_PAGE_SIZE"),
            ("request_id", request_id, "MALFORMED_REQUEST_ID"),
        ] {
            assert_eq!(ErrorReason::for_field(field), (reason, name.to_owned()));
        }
    }
}
