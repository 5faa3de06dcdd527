//! The counters that outlive an account's deletion, so that a recovery never lowers one.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::auth::attempts::Attempts;
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::{Channel, Method};
use crate::directory::account::Account;

/// An account's counters at its deletion. They hold no name, address or secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastCounters {
    attempts: BTreeMap<Method, Attempts>,
    code_failures: u32,
    pub(super) last_step: u64,
    spent_steps: Option<RangeInclusive<u64>>,
    passkeys: Vec<(AuthenticatorId, u32)>,
}

impl LastCounters {
    pub(crate) fn from_account(account: &Account) -> Self {
        let (otp, mut attempts) = (account.otp.as_deref(), account.attempts.clone());
        attempts.values_mut().for_each(Attempts::forget_addresses);
        let passkeys = otp.into_iter().flat_map(|otp| otp.passkeys());
        Self {
            attempts,
            code_failures: otp.map_or(0, |otp| otp.failures),
            last_step: otp.and_then(|otp| otp.last_step()).unwrap_or(0),
            spent_steps: otp.and_then(|otp| otp.spent_steps.clone()),
            passkeys: passkeys
                .map(|(id, passkey)| (id, passkey.counter))
                .collect(),
        }
    }

    /// Replaces the counters that `account` has from the backup.
    pub(super) fn restore(self, account: &mut Account) {
        account.attempts = self.attempts;
        let Some(otp) = account.otp.as_deref_mut() else {
            return;
        };
        (otp.failures, otp.spent_steps) = (self.code_failures, self.spent_steps);
        let ids: Vec<_> = otp.authenticators().map(|(label, _)| label.id).collect();
        for (channel, id) in otp.channels_mut().zip(ids) {
            match channel {
                Channel::Authenticator { last_step, .. } => {
                    *last_step = self.last_step.max(*last_step)
                }
                Channel::Passkey(passkey) => {
                    let own = self.passkeys.iter().filter(|(known, _)| *known == id);
                    passkey.counter = own.map(|(_, count)| *count).fold(passkey.counter, u32::max);
                }
                Channel::Email => {}
            }
        }
    }
}
