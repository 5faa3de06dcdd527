//! The policy's list of permitted passkey hardware, and its effect on enrolled passkeys.

use super::passkey::{Passkey, PasskeySettings, is_too_weak, parse_model};
use crate::access::policy::Policy;
use crate::auth::factor::Factor;
use crate::directory::account::Account;
use crate::primitives::digest::Digest;
use crate::state::State;

/// Maximum number of anchors that a passkey records.
pub const ATTESTERS_MAX: usize = 8;

/// Iterates over the certificates of the attestation anchors, each as its id and its PEM text. The
/// id does not depend on the layout, or on which certificates share an entry.
pub fn anchors(settings: &PasskeySettings) -> impl Iterator<Item = (Digest, &str)> {
    let entries = settings.attestation_anchors.iter();
    let blocks = entries.flat_map(|pem| pem.split_inclusive("-----END CERTIFICATE-----"));
    blocks.filter_map(|block| {
        let (_, body) = block.rsplit_once("-----BEGIN CERTIFICATE-----")?;
        let body: Vec<u8> = body.bytes().filter(u8::is_ascii_graphic).collect();
        Some((Digest::of("tidemark attestation anchor", &[&body]), block))
    })
}

/// The permitted hardware.
#[derive(Debug)]
pub struct AllowList {
    anchors: Vec<Digest>,
    models: Vec<[u8; 16]>,
}

impl AllowList {
    /// Returns the policy's list, or `None` if all hardware is permitted.
    #[must_use]
    pub fn from_policy(policy: &Policy) -> Option<Self> {
        let settings = policy.passkeys.as_deref()?;
        let models = settings.models.iter();
        (!settings.attestation_anchors.is_empty()).then(|| Self {
            anchors: anchors(settings).map(|(id, _)| id).collect(),
            models: models.filter_map(|model| parse_model(model)).collect(),
        })
    }

    fn enforced(policy: &Policy) -> Option<Self> {
        is_enforced(policy).then(|| Self::from_policy(policy))?
    }

    /// Whether the passkey proved at enrolment that its hardware is on the list. One that was
    /// attested below rules version 6 names no anchor, so only its model is compared.
    #[must_use]
    pub fn admits(&self, passkey: &Passkey) -> bool {
        let attesters = &passkey.attested_by;
        passkey.is_attested
            && (attesters.is_empty() || attesters.iter().any(|id| self.anchors.contains(id)))
            && (self.models.is_empty() || self.models.contains(&passkey.model))
    }

    /// Whether the account has no usable authenticator once the list is enforced under `policy`.
    /// A card does not count, because its login method may be switched off.
    #[must_use]
    pub fn locks_out(&self, policy: &Policy, account: &Account) -> bool {
        let mut all = account.otp.iter().flat_map(|otp| otp.authenticators());
        !all.any(|(_, channel)| match channel.passkey() {
            Some(passkey) => self.admits(passkey),
            None => !is_too_weak(policy, account.class, Factor::Code),
        })
    }
}

/// Whether the list also applies to enrolled passkeys. Such a policy needs rules version 6.
#[must_use]
pub fn is_enforced(policy: &Policy) -> bool {
    let settings = policy.passkeys.as_deref();
    settings.is_some_and(|settings| settings.enforce_allow_list)
}

/// Whether the policy refuses this enrolled passkey.
#[must_use]
pub fn refuses(policy: &Policy, passkey: &Passkey) -> bool {
    AllowList::enforced(policy).is_some_and(|list| !list.admits(passkey))
}

/// Ends the passkey logins of each account with a passkey that `next` starts to refuse. A token does
/// not record which passkey proved it.
pub(crate) fn end_refused_logins(state: &mut State, next: &Policy) {
    let Some(list) = AllowList::enforced(next) else {
        return;
    };
    let before = AllowList::enforced(&state.policy);
    let is_newly_refused = |passkey: &Passkey| {
        !list.admits(passkey) && before.as_ref().is_none_or(|list| list.admits(passkey))
    };
    let accounts = &state.accounts;
    state.short_lived.tokens.end_where(|token| {
        let otp = accounts
            .get(&token.account)
            .and_then(|one| one.otp.as_deref());
        matches!(token.factor(), Factor::Passkey | Factor::PasskeyAlone)
            && otp.is_some_and(|otp| otp.passkeys().any(|(_, one)| is_newly_refused(one)))
    });
}
