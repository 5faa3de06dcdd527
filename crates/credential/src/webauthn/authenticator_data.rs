//! Parses and checks the authenticator data (WebAuthn §6.1).

use super::cbor::CborMap;
use super::{Ceremony, Error};
use crate::digest::sha256;

pub(super) const USER_PRESENT: u8 = 0x01;
pub(super) const USER_VERIFIED: u8 = 0x04;
pub(super) const BACKUP_ELIGIBLE: u8 = 0x08;
pub(super) const BACKED_UP: u8 = 0x10;
pub(super) const HAS_CREDENTIAL: u8 = 0x40;
pub(super) const HAS_EXTENSIONS: u8 = 0x80;

const BYTES_MAX: usize = 8 * 1024;
const CREDENTIAL_ID_BYTES: std::ops::RangeInclusive<usize> = 1..=1023;

/// The part that describes a new passkey.
#[derive(Clone, Copy)]
pub(super) struct NewCredential<'a> {
    /// The AAGUID.
    pub(super) model: [u8; 16],
    pub(super) id: &'a [u8],
    /// A COSE key.
    pub(super) public_key: &'a [u8],
}

/// The data that an authenticator signs, without its extensions.
pub(super) struct AuthenticatorData<'a> {
    rp_id_hash: [u8; 32],
    flags: u8,
    pub(super) counter: u32,
    pub(super) credential: Option<NewCredential<'a>>,
}

impl<'a> AuthenticatorData<'a> {
    pub(super) fn parse(bytes: &'a [u8], ceremony: Ceremony) -> Result<Self, Error> {
        let is_creation = ceremony == Ceremony::Create;
        let data = Self::split(bytes).filter(|data| data.credential.is_some() == is_creation);
        data.ok_or(Error::MalformedAuthenticatorData)
    }

    fn split(mut rest: &'a [u8]) -> Option<Self> {
        if rest.len() > BYTES_MAX {
            return None;
        }
        let rp_id_hash: [u8; 32] = take(&mut rest)?;
        let flags = u8::from_be_bytes(take(&mut rest)?);
        let counter = u32::from_be_bytes(take(&mut rest)?);
        let mut credential = None;
        if flags & HAS_CREDENTIAL != 0 {
            let model: [u8; 16] = take(&mut rest)?;
            let length = u16::from_be_bytes(take(&mut rest)?);
            let (id, from_key) = rest.split_at_checked(usize::from(length))?;
            // The key has no length field, so only decoding finds its end.
            rest = from_key;
            CborMap::take(&mut rest)?;
            credential = Some(NewCredential {
                model,
                id,
                public_key: from_key.get(..from_key.len() - rest.len())?,
            });
        }
        // Browsers add extensions such as `credProtect` on their own. None affects the result.
        if flags & HAS_EXTENSIONS != 0 {
            CborMap::take(&mut rest)?;
        }
        rest.is_empty().then_some(Self {
            rp_id_hash,
            flags,
            counter,
            credential,
        })
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Checks the RP ID, the flags and the length of a new credential id.
    pub(super) fn check(&self, rp_id: &str) -> Result<(), Error> {
        let id_bytes = self.credential.map(|credential| credential.id.len());
        if self.rp_id_hash != sha256(rp_id.as_bytes()).0 {
            Err(Error::RelyingParty)
        } else if !self.has(USER_PRESENT) {
            Err(Error::UserAbsent)
        } else if self.has(BACKED_UP) && !self.has(BACKUP_ELIGIBLE) {
            Err(Error::BackupFlags)
        } else if id_bytes.is_some_and(|bytes| !CREDENTIAL_ID_BYTES.contains(&bytes)) {
            Err(Error::CredentialId)
        } else {
            Ok(())
        }
    }
}

/// Takes `N` bytes off `input`.
fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = input.split_first_chunk::<N>()?;
    *input = rest;
    Some(*first)
}
