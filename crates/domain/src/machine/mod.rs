//! Machine accounts: a firm's programs, which log in with a signed assertion (docs/login/machines.md).
//!
//! A machine is an `Account` of class `Machine`. It has public keys, and never a password, an address
//! or a card, so no login page accepts it. Everything else that applies to accounts applies to it.

pub mod expiry;
pub mod grant;
mod index;
pub mod key;
pub(crate) mod notice;
pub mod token;

pub(crate) use index::MachineIndex;

use crate::apply::outcome::Rejection;
use crate::directory::account::{Account, Class, Imported};
use crate::directory::change_request::Act;
use crate::line::LineId;
use crate::sso::subject::SubjectId;
use crate::state::State;

/// Maximum number of machines of one participant. Deleted ones do not count.
pub const MACHINES_PER_FIRM_MAX: usize = 100;

/// Returns the machine whose `client_id` this is, unless it is deleted.
#[must_use]
pub fn find<'a>(state: &'a State, client_id: &str) -> Option<&'a Account> {
    let id = state.machines.by_subject(SubjectId::parse(client_id)?)?;
    state.account(id).filter(|one| !state.is_deleted(one))
}

fn refusal(problem: impl Into<String>) -> Rejection {
    Rejection::BadValues(vec![problem.into()])
}

/// Refuses a change that only people have, for a machine, and the reverse.
pub(crate) fn check_fits(act: &Act, class: Class) -> Result<(), Rejection> {
    let (is_for_people, is_for_machines) = match act {
        Act::Create(new) => (new.email.is_some() || new.card.is_some(), new.key.is_some()),
        Act::AddKey(_) => (false, true),
        Act::Unlock(_)
        | Act::SetEmail(_)
        | Act::RegisterCard { .. }
        | Act::ResetPassword
        | Act::ResetChannel
        | Act::ResetBoth
        | Act::AllowMethod(_) => (true, false),
        Act::Resume
        | Act::Delete
        | Act::GrantRole(_)
        | Act::SetLeavingDate(_)
        | Act::ConfirmAccess(_) => (false, false),
    };
    if is_for_people {
        check_is_person(class)?;
    }
    if is_for_machines && class != Class::Machine {
        // Two administrators could otherwise log in as the person, without a second factor.
        return Err(refusal("only a machine can have a key, never a person"));
    }
    Ok(())
}

/// Refuses an operation on the credentials that only people have.
pub(crate) fn check_is_person(class: Class) -> Result<(), Rejection> {
    if class == Class::Machine {
        return Err(refusal(
            "a machine has only keys: no password, e-mail address, second factor or card",
        ));
    }
    Ok(())
}

/// Checks the rules for a new account that apply only to machines.
pub(crate) fn validate_new(state: &State, new: &Imported) -> Result<(), Rejection> {
    if new.class != Class::Machine {
        return Ok(());
    }
    check_main_line(state)?;
    if state.machines.count(&new.participant) >= MACHINES_PER_FIRM_MAX {
        return Err(refusal(format!(
            "a participant has at most {MACHINES_PER_FIRM_MAX} machines; delete one first"
        )));
    }
    let mut keys = new.key.iter();
    keys.try_for_each(|key| key.validate(state, &new.participant))
}

/// A firm that moved its program to a branch's key would be locked out after the rollover.
fn check_main_line(state: &State) -> Result<(), Rejection> {
    match &state.header.line {
        LineId::Main => Ok(()),
        LineId::Branch { session, .. } => Err(refusal(format!(
            "machines and keys cannot be added in session {session}, because its changes are \
             discarded; add them once the primary serves again"
        ))),
    }
}
