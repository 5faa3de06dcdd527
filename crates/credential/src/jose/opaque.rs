//! The random secrets of OpenID Connect: codes, access tokens, refresh tokens and client secrets.
//!
//! Each has 256 random bits, so a fast hash protects the stored copy.

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use zeroize::Zeroizing;

use domain::Digest;
use domain::sso::authorization::AuthorizationId;

use crate::digest::copy_prefix;
use crate::entropy::Entropy;

const SECRET_BYTES: usize = 32;
const TOKEN_BYTES: usize = 16 + SECRET_BYTES;

/// A code, access token or refresh token: its authorization's id, then a secret.
pub struct OpaqueToken(Zeroizing<[u8; TOKEN_BYTES]>);

impl OpaqueToken {
    /// Generates a token for the authorization.
    #[must_use]
    pub fn generate(id: AuthorizationId, entropy: &dyn Entropy) -> Self {
        let mut bytes = Zeroizing::new([0; TOKEN_BYTES]);
        entropy.fill(bytes.as_mut());
        copy_prefix(bytes.as_mut(), &id.0);
        Self(bytes)
    }

    /// Parses the text that `reveal` returned.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut bytes = Zeroizing::new([0; TOKEN_BYTES]);
        (text.len() == BASE64URL_NOPAD.encode_len(TOKEN_BYTES)).then_some(())?;
        BASE64URL_NOPAD
            .decode_mut(text.as_bytes(), bytes.as_mut())
            .ok()?;
        Some(Self(bytes))
    }

    /// Returns the authorization that the token names.
    #[must_use]
    pub fn id(&self) -> AuthorizationId {
        AuthorizationId(self.0.first_chunk().copied().unwrap_or_default())
    }

    /// Returns the hash that the state stores.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::of("tidemark client token", &[self.0.as_ref()])
    }

    /// Returns the text to send to the client.
    #[must_use]
    pub fn reveal(&self) -> String {
        BASE64URL_NOPAD.encode(self.0.as_ref())
    }
}

/// Generates a client secret. It has only letters and digits, so no configuration file or Basic
/// header needs to escape it.
#[must_use]
pub fn new_client_secret(entropy: &dyn Entropy) -> String {
    let mut bytes = Zeroizing::new([0; SECRET_BYTES]);
    entropy.fill(bytes.as_mut());
    HEXLOWER.encode(bytes.as_ref())
}

/// Returns the hash of a client secret that the state stores.
#[must_use]
pub fn client_secret_digest(secret: &str) -> Digest {
    Digest::of("tidemark client secret", &[secret.as_bytes()])
}
