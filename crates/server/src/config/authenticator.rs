//! The label under which an authenticator app lists a person's TOTP key.
//!
//! A key that is set up on a branch gets a different label, because some apps overwrite an entry
//! with the same label. The person would then lose the earlier key, which applies again after
//! rollover.

use credential::otp::totp::{self, Parameters};
use credential::secret::Seed;
use domain::{AccountId, LineId};
use serde::Deserialize;
use zeroize::Zeroizing;

/// The maximum length of the service's name (the issuer), in UTF-8 bytes. The set-up URI contains
/// it twice, and must fit in a QR code.
const ISSUER_BYTES_MAX: usize = 64;

/// The service's name in authenticator apps: `authenticator_issuer` in `node.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct AuthenticatorIssuer(String);

impl Default for AuthenticatorIssuer {
    fn default() -> Self {
        Self("tidemark".to_owned())
    }
}

impl TryFrom<String> for AuthenticatorIssuer {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let name = text.trim();
        let is_forbidden = |c| c == ':' || domain::primitives::text::is_misleading(c);
        if name.is_empty() || name.len() > ISSUER_BYTES_MAX || name.contains(is_forbidden) {
            return Err(format!(
                "authenticator_issuer must be one line of 1 to {ISSUER_BYTES_MAX} bytes without a colon"
            ));
        }
        Ok(Self(name.to_owned()))
    }
}

impl AuthenticatorIssuer {
    /// Returns the institution's `name` as the issuer if no other issuer is configured and the name
    /// is valid. Otherwise returns `self`.
    #[must_use]
    pub fn or_institution(&self, name: &str) -> Self {
        match Self::try_from(name.to_owned()) {
            Ok(institution) if *self == Self::default() => institution,
            Ok(_) | Err(_) => self.clone(),
        }
    }

    /// Builds the URI that adds a TOTP key to an authenticator app. Its label is `known_name`, or the
    /// user id if a label cannot hold that name. On a branch, the label marks the key as temporary.
    ///
    /// # Errors
    /// If the label is invalid. This cannot happen with a valid issuer, user id and session id.
    pub fn uri(
        &self,
        seed: &Seed,
        account: &AccountId,
        known_name: Option<&str>,
        line: &LineId,
    ) -> Result<Zeroizing<String>, totp::Error> {
        let labelled = |name: &str| {
            let label = match line {
                LineId::Main => name.to_owned(),
                LineId::Branch { session, .. } => format!("{name} (temporary {session})"),
            };
            totp::uri(seed, Parameters::default(), &self.0, &label)
        };
        known_name
            .and_then(|name| labelled(name).ok())
            .filter(|uri| uri.len() <= credential::otp::qr::CONTENT_BYTES_MAX)
            .map_or_else(|| labelled(account.as_str()), Ok)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use credential::SeededEntropy;
    use domain::primitives::id::NAME_BYTES_MAX;

    use super::*;

    #[test]
    fn longest_totp_issuer_and_account_name_still_fit_in_a_qr_code() {
        let issuer = AuthenticatorIssuer::try_from("é".repeat(ISSUER_BYTES_MAX / 2)).unwrap();
        let id = "X".repeat(NAME_BYTES_MAX);
        let branch = LineId::Branch {
            session: id.parse().unwrap(),
            genesis: domain::Digest([0; 32]),
        };
        let seed = Seed::random(&SeededEntropy::new(1));
        // These login names are too long for a label or a QR code, or have the label's separator.
        for name in [
            None,
            Some(&*"é".repeat(64)),
            Some(&*"x".repeat(128)),
            Some("a:b"),
        ] {
            let uri = issuer
                .uri(&seed, &id.parse().unwrap(), name, &branch)
                .unwrap();
            assert!(uri.contains(&format!(":{id}%20")), "{name:?}");
            assert!(credential::otp::qr::svg(&uri).is_ok());
        }
    }

    #[test]
    fn totp_issuer_name_that_is_blank_too_long_or_has_a_colon_or_newline_is_rejected() {
        for bad in [" ", "a:b", "a\nb", &"x".repeat(ISSUER_BYTES_MAX + 1)] {
            let error = AuthenticatorIssuer::try_from(bad.to_owned()).unwrap_err();
            assert!(error.contains("authenticator_issuer"), "{bad}");
        }
    }
}
