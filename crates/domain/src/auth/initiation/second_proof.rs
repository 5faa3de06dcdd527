//! Checks the proof that a set-up needs beside the mailed activation code (S24, S26).

use std::net::IpAddr;

use super::{Activation, ActivationProofs, RequiredProof, SecondProof};
use crate::auth::card;
use crate::auth::factor::{Method, Verdict};
use crate::directory::account::Account;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::state::State;

/// Whether the credential presented with the mailed code is valid. Counts a wrong password as a
/// failure.
pub(super) fn second_right(
    state: &State,
    account: &mut Account,
    activation: &Activation,
    proofs: &ActivationProofs<'_>,
    now: UnixMs,
) -> bool {
    let password = proofs.second.password_method().map(Credential::Password);
    if password.is_some_and(|used| hold::refusal(state, account, used).is_some()) {
        return false;
    }
    let required = RequiredProof::for_account(account);
    let channel_alone = required == RequiredProof::CurrentPassword;
    match proofs.second {
        SecondProof::CurrentPassword(verdict) if channel_alone => {
            password_right(state, account, Method::Otp, *verdict, proofs.address, now)
        }
        SecondProof::PasswordAndHalf { verdict, matched } if channel_alone => {
            password_right(state, account, Method::Otp, *verdict, proofs.address, now)
                && *matched
                && activation.issued(now).is_some()
        }
        // If only the channel was reset, accept nothing but the existing password for OTP logins.
        SecondProof::CardPassword(_)
        | SecondProof::CardSignature(_)
        | SecondProof::IssuedHalf { .. }
            if channel_alone =>
        {
            false
        }
        SecondProof::CurrentPassword(_)
        | SecondProof::PasswordAndHalf { .. }
        | SecondProof::RejectedCard(_)
        | SecondProof::Swapped => false,
        SecondProof::CardPassword(verdict) => password_right(
            state,
            account,
            Method::Smartcard,
            *verdict,
            proofs.address,
            now,
        ),
        SecondProof::CardSignature(proof) => {
            card::check(state, account, proof.as_ref(), now).is_ok()
        }
        SecondProof::IssuedHalf { matched } => {
            *matched && activation.issued(now).is_some() && required == RequiredProof::IssuedHalf
        }
    }
}

/// Whether the method's password is right. Counts a wrong one as a failure.
fn password_right(
    state: &State,
    account: &mut Account,
    method: Method,
    verdict: Verdict,
    address: Option<IpAddr>,
    now: UnixMs,
) -> bool {
    let Some(password) = account.password(method) else {
        return false;
    };
    let right = verdict.matches(password);
    if account.locked(method) {
        return false;
    }
    if !right {
        account
            .attempts_mut(method)
            .fail(&state.policy, address, now);
    }
    right
}
