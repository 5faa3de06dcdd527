//! Encodes fields unambiguously for signing: a purpose label, then length-prefixed fields.
//!
//! Each use has its own label, so a signature made for one use is never valid for another.

use domain::line::LineId;

/// A builder for the bytes to sign or authenticate.
pub(crate) struct Statement(Vec<u8>);

impl Statement {
    /// Starts with the purpose label (name and version), terminated by a zero byte.
    pub(crate) fn new(purpose: &str) -> Self {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend_from_slice(purpose.as_bytes());
        bytes.push(0);
        Self(bytes)
    }

    /// Adds a field of any length.
    pub(crate) fn bytes(mut self, field: &[u8]) -> Self {
        let length = u64::try_from(field.len()).unwrap_or(u64::MAX);
        self.0.extend_from_slice(&length.to_be_bytes());
        self.0.extend_from_slice(field);
        self
    }

    pub(crate) fn number(self, field: u64) -> Self {
        self.bytes(&field.to_be_bytes())
    }

    pub(crate) fn text(self, field: &str) -> Self {
        self.bytes(field.as_bytes())
    }

    /// Adds a line's identity: `main`, or `branch` followed by the session id and the genesis
    /// digest.
    pub(crate) fn line(self, line: &LineId) -> Self {
        match line {
            LineId::Main => self.text("main"),
            LineId::Branch { session, genesis } => {
                self.text("branch").text(session.as_str()).bytes(&genesis.0)
            }
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signed_statements_differ_if_their_purpose_or_field_boundaries_differ() {
        let one = Statement::new("t").text("ab").text("c").finish();
        let other = Statement::new("t").text("a").text("bc").finish();
        assert_ne!(one, other);
        assert_ne!(one, Statement::new("u").text("ab").text("c").finish());
    }
}
