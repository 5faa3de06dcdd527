//! Parses the client data: the JSON in which the browser reports the origin and the challenge.

use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;

use domain::Digest;

use super::Error;
use crate::digest::sha256;

const BYTES_MAX: usize = 4 * 1024;
const ORIGIN_BYTES_MAX: usize = 512;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The operation that the browser performed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ceremony {
    /// It created a passkey.
    Create,
    /// It signed with an existing passkey.
    Get,
}

impl Ceremony {
    /// The value of the client data's `type`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Create => "webauthn.create",
            Self::Get => "webauthn.get",
        }
    }
}

/// The members that are checked. Browsers add others.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Members {
    #[serde(rename = "type")]
    ceremony: String,
    challenge: String,
    origin: String,
    cross_origin: Option<bool>,
    top_origin: Option<String>,
}

/// Parsed client data. The caller must compare its challenge and its origin.
#[derive(Debug, Clone)]
pub struct ClientData {
    /// The challenge, decoded.
    pub challenge: Vec<u8>,
    /// The page's origin. It is short and printable, so an error may quote it.
    pub origin: String,
    ceremony: Ceremony,
    hash: Digest,
}

impl ClientData {
    /// Parses `clientDataJSON`.
    ///
    /// # Errors
    /// If it is malformed, is for the other ceremony, or comes from a cross-origin frame.
    pub fn parse(json: &[u8], ceremony: Ceremony) -> Result<Self, Error> {
        let malformed = Error::MalformedClientData;
        let text = json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json);
        // Serde would also read the members from an array.
        if json.len() > BYTES_MAX || !text.trim_ascii_start().starts_with(b"{") {
            return Err(malformed);
        }
        let members: Members = serde_json::from_slice(text).map_err(|_| malformed)?;
        let origin = members.origin;
        if origin.len() > ORIGIN_BYTES_MAX || !origin.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(malformed);
        }
        if members.ceremony != ceremony.name() {
            return Err(Error::Ceremony);
        }
        if members.cross_origin == Some(true) || members.top_origin.is_some() {
            return Err(Error::CrossOrigin);
        }
        let challenge = BASE64URL_NOPAD.decode(members.challenge.as_bytes());
        Ok(Self {
            challenge: challenge.map_err(|_| malformed)?,
            origin,
            ceremony,
            hash: sha256(json),
        })
    }

    /// Returns the bytes that an authenticator signs in this ceremony.
    pub(super) fn signed_message(
        &self,
        ceremony: Ceremony,
        authenticator_data: &[u8],
    ) -> Result<Vec<u8>, Error> {
        match self.ceremony == ceremony {
            true => Ok([authenticator_data, self.hash.0.as_slice()].concat()),
            false => Err(Error::Ceremony),
        }
    }
}
