//! Tracks whether a credential that is gone was reported as lost.
//!
//! A routine reset ends a password on one line only. If a theft comes to light afterwards, the report
//! changes nothing on that line. It must still be a removal, because another line has the password.

use serde::{Deserialize, Serialize};

use super::Account;
use crate::auth::factor::{Method, Reset};
use crate::state::State;

/// A credential that administrators can replace, as routine or as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Resettable {
    /// The 2FA password.
    Password,
    /// The authenticators.
    Channel,
    /// The e-mail address.
    Address,
}

impl Resettable {
    /// The credentials that a revocation of 2FA ends.
    pub(crate) const TWO_FACTOR: [Self; 2] = [Self::Password, Self::Channel];

    /// Whether an earlier one has ended, and no reset could end another.
    fn is_gone(self, account: &Account) -> bool {
        let otp = account.otp.as_ref();
        let was_initiated = otp.is_some()
            || account.transfer.is_some()
            || account.email.as_ref().is_some_and(|email| !email.unproved);
        match self {
            Self::Password => was_initiated && account.password(Method::Otp).is_none(),
            Self::Channel => {
                was_initiated && otp.is_none_or(|otp| otp.reset == Some(Reset::Channel))
            }
            Self::Address => account.email.is_some(),
        }
    }
}

/// Whether one of these credentials has ended without a declared removal.
pub(crate) fn is_unreported(state: &State, account: &Account, any: &[Resettable]) -> bool {
    let is_unreported = |one: &Resettable| one.is_gone(account) && !account.lost.contains(one);
    state.rules().declares_by_effect() && any.iter().any(is_unreported)
}

/// Records whether these credentials have just ended as lost, or as routine.
pub(crate) fn note(state: &State, account: &mut Account, ended: &[Resettable], is_lost: bool) {
    account.lost.retain(|one| !ended.contains(one));
    if is_lost && state.rules().declares_by_effect() {
        account.lost.extend(ended);
    }
}
