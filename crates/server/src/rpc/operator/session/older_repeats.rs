//! Repeats a branch's items during an upgrade, while the main line runs rules before version 6.

use domain::State;
use domain::auth::factor::Method;
use domain::directory::{account, participant};
use domain::removal::{self, AccessTarget, MustRepeat, Removal, legacy};
use domain::schedule::session::{self, Evidence};

/// Returns the command that repeats the item, unless its access is already gone.
pub(super) fn command(
    state: &State,
    evidence: &Evidence,
    item: &MustRepeat,
) -> Option<domain::Command> {
    let since = state.plan(&evidence.session)?.opened_at;
    // The older check alone would skip the reset of a suspended account.
    let is_done =
        || removal::is_gone(state, item) && session::is_repeated(state, (evidence, since), item);
    if state.rules().holds_removals() || is_done() {
        return None;
    }
    let (reason, token) = (
        format!("repeated after the branch: {}", item.describe()),
        None,
    );
    if let AccessTarget::Participant(participant) = item.of.clone() {
        return Some(domain::Command::Participant(
            participant::Command::Suspend {
                participant,
                reason,
            },
        ));
    }
    let AccessTarget::Account(account) = item.of.clone() else {
        return None;
    };
    Some(domain::Command::Account(
        match legacy::removals(item).pop() {
            Some(Removal::Method(method, _)) => account::Command::DisableMethod {
                account,
                token,
                method,
                from: None,
                reason,
            },
            Some(Removal::Role(role)) => account::Command::RemoveRole {
                account,
                token,
                role,
                reason,
            },
            Some(Removal::Authenticator(authenticator, _)) => {
                account::Command::RevokeAuthenticator {
                    account,
                    token,
                    authenticator,
                    reason,
                }
            }
            Some(Removal::Card(_)) => account::Command::RevokeCard {
                account,
                token,
                reason,
            },
            Some(
                Removal::TwoFactor(_)
                | Removal::Password(Method::Otp, _)
                | Removal::AuthenticatorsExcept(_),
            ) => account::Command::RevokeOtp { account, reason },
            // One operator cannot delete an account, or replace its address or its card's password.
            Some(_) | None => account::Command::Suspend {
                account,
                token,
                reason,
            },
        },
    ))
}
