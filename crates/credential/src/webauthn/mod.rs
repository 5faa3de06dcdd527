//! Verifies passkeys by sections 7.1 (registration) and 7.2 (authentication) of WebAuthn Level 3.
//!
//! The steps that need the cluster's state are left out. The caller compares the challenge and the
//! origin, and finds the credential. `domain` checks the signature counter, user verification,
//! duplicate credential ids and the hardware allow-list.

mod attestation;
#[cfg(test)]
mod attestation_tests;
mod authenticator_data;
mod cbor;
mod client_data;
mod cose;
mod error;
pub mod software;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod vector_tests;

use domain::UnixMs;
use domain::auth::authenticator::AuthenticatorId;
use domain::auth::authenticator::allow_list::{self, ATTESTERS_MAX};
use domain::auth::authenticator::passkey::{Assertion, Passkey, PasskeySettings};

pub use self::attestation::check_anchor;
use self::attestation::{AttestationObject, PackedStatement};
use self::authenticator_data::{AuthenticatorData, BACKUP_ELIGIBLE, USER_VERIFIED};
pub use self::client_data::{Ceremony, ClientData};
use self::cose::CoseKey;
pub use self::error::Error;

/// The COSE algorithms that a passkey may use, in order of preference: ES256, EdDSA and RS256.
pub const ALGORITHMS: [i32; 3] = [cose::ES256, cose::EDDSA, cose::RS256];

/// Verifies a new passkey. It counts as attested only with a `packed` attestation under one of the
/// anchors. Another format, self-attestation or an untrusted chain is no error.
///
/// # Errors
/// [`Error`] names the check that failed.
pub fn verify_creation(
    client: &ClientData,
    attestation_object: &[u8],
    settings: &PasskeySettings,
    user_handle: [u8; 16],
    now: UnixMs,
) -> Result<Passkey, Error> {
    let object = AttestationObject::parse(attestation_object)?;
    let message = client.signed_message(Ceremony::Create, &object.authenticator_data)?;
    let data = AuthenticatorData::parse(&object.authenticator_data, Ceremony::Create)?;
    data.check(&settings.rp_id)?;
    let credential = data.credential.ok_or(Error::MalformedAuthenticatorData)?;
    let key = CoseKey::parse_new(credential.public_key)?;
    let attested_by = match object.packed.as_ref().map(PackedStatement::parse) {
        Some(statement) => {
            let chain = statement?.verify(&message, &key, credential.model)?;
            let anchors = allow_list::anchors(settings);
            let trusted = anchors.filter(|(_, pem)| attestation::is_trusted(&chain, pem, now));
            trusted.map(|(id, _)| id).take(ATTESTERS_MAX).collect()
        }
        None => Vec::new(),
    };
    Ok(Passkey {
        credential_id: credential.id.to_vec(),
        public_key: credential.public_key.to_vec(),
        rp_id: settings.rp_id.clone(),
        user_handle: user_handle.to_vec(),
        counter: data.counter,
        verifies_user: data.has(USER_VERIFIED),
        is_syncable: data.has(BACKUP_ELIGIBLE),
        model: credential.model,
        is_attested: !attested_by.is_empty(),
        attested_by,
    })
}

/// Whether a passkey from another system has a usable key, and ids within WebAuthn's limits.
#[must_use]
pub fn is_importable(credential_id: &[u8], public_key: &[u8], user_handle: &[u8]) -> bool {
    (1..=1023).contains(&credential_id.len())
        && (1..=64).contains(&user_handle.len())
        && public_key.len() <= 2048
        && CoseKey::parse_new(public_key).is_ok()
}

/// An authenticator's response to a challenge.
#[derive(Debug, Clone, Copy)]
pub struct Response<'a> {
    /// The authenticator data.
    pub authenticator_data: &'a [u8],
    /// The signature over the authenticator data and the client data's hash.
    pub signature: &'a [u8],
    /// The passkey's user handle; empty if the authenticator returned none.
    pub user_handle: &'a [u8],
}

/// Verifies a stored passkey's signature, under the RP ID for which the passkey was created.
///
/// The backup flags are not compared with those at enrolment, because real devices change both.
///
/// # Errors
/// [`Error`] names the check that failed.
pub fn verify_assertion(
    client: &ClientData,
    response: &Response<'_>,
    stored: (AuthenticatorId, &Passkey),
) -> Result<Assertion, Error> {
    let (authenticator, passkey) = stored;
    // The signature comes first, so that no refusal is faster than `verify_decoy` (S23).
    let data = signed_data(client, response, &CoseKey::parse(&passkey.public_key)?)?;
    data.check(&passkey.rp_id)?;
    if !response.user_handle.is_empty() && response.user_handle != passkey.user_handle {
        return Err(Error::UserHandle);
    }
    Ok(Assertion {
        authenticator,
        counter: data.counter,
        user_verified: data.has(USER_VERIFIED),
    })
}

/// Does the work of an ES256 verification, so that an unknown credential takes as long to refuse as
/// a wrong signature (S23).
pub fn verify_decoy(client: &ClientData, response: &Response<'_>) {
    std::hint::black_box(signed_data(client, response, &CoseKey::decoy()).is_ok());
}

/// Returns the response's authenticator data, if the key signed it.
fn signed_data<'a>(
    client: &ClientData,
    response: &Response<'a>,
    key: &CoseKey,
) -> Result<AuthenticatorData<'a>, Error> {
    let data = AuthenticatorData::parse(response.authenticator_data, Ceremony::Get)?;
    let message = client.signed_message(Ceremony::Get, response.authenticator_data)?;
    match key.verifies(&message, response.signature) {
        true => Ok(data),
        false => Err(Error::Signature),
    }
}
