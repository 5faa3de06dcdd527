//! Confirms an e-mail address with a code that was mailed there.
//!
//! Administrators can set any address, so applications get one only after its confirmation. Setting
//! up 2FA and logging in with a mailed code confirm it too.

use super::{Act, Kind, Procedure, StepUpProof, count_failure};
use crate::apply::Effect;
use crate::apply::outcome::{Answer, Rejection};
use crate::audit::{self, Event};
use crate::auth::factor::CodeProof;
use crate::directory::account::Account;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Records that the person has entered a code that was mailed to the account's current address.
pub(crate) fn mark_confirmed(state: &State, account: &mut Account) {
    if let Some(email) = &mut account.email {
        email.confirmed |= state.rules().confirms_addresses();
    }
}

/// Completes a step-up for `Act::ConfirmEmail`. It authorises nothing else, so it is removed.
pub(super) fn verify(
    state: &mut State,
    (mut account, event): (Account, Event),
    procedure: Procedure,
    proof: &StepUpProof,
) -> Effect {
    let since = account.email.as_ref().map(|email| email.since);
    let is_current = |set_at: &UnixMs| since == Some(*set_at);
    let Kind::StepUp { act, code, .. } = &procedure.kind else {
        return Effect::rejected(Rejection::ProcedureEnded, event);
    };
    if code.is_none() || !matches!(act, Act::ConfirmEmail(set_at) if is_current(set_at)) {
        return Effect::rejected(Rejection::ProcedureEnded, event);
    }
    if *proof != StepUpProof::Code(CodeProof::Mailed { matched: true }) {
        count_failure(state, procedure);
        return Effect::failed(Answer::CredentialsRejected, event);
    }
    state.short_lived.procedures.remove(&procedure.id);
    mark_confirmed(state, &mut account);
    state.put_account(account);
    let (kind, ends_at) = (audit::Kind::EmailConfirmed, procedure.ends_at);
    Effect::done(Answer::ProcedureOpened { ends_at }, Event { kind, ..event })
}
