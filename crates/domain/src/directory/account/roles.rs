//! Validates the grant of a role, and removes a role.

use super::{Account, By, Class, Imported};
use crate::apply::Effect;
use crate::apply::outcome::{Answer, Rejection};
use crate::audit::help_desk;
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::directory::change_request;
use crate::primitives::time::UnixMs;
use crate::sso::client_login;
use crate::sso::role::{HELD_MAX, Role};
use crate::state::State;

/// Maximum number of declared roles that an error lists.
const LISTED_MAX: usize = 16;

/// Describes why the account cannot hold the role in addition to its others, if it cannot.
#[must_use]
pub fn grant_problem(state: &State, account: &Account, role: &Role) -> Option<String> {
    let id = &role.application;
    let cause = match state.sso.application(id).map(|known| &known.settings) {
        None if help_desk::is_role(state, role) => match account.class {
            Class::DelegatedAdmin => {
                let mut held = account.roles.iter();
                let other = held.find(|one| *one != role && help_desk::is_role(state, one))?;
                format!("it has {other}; use a second account")
            }
            Class::User | Class::Machine => "it is only for administrators' accounts".to_owned(),
        },
        None => format!("the application {id} is not registered"),
        Some(settings) if account.class == Class::Machine && !settings.accepts_machines() => {
            format!("{id} does not accept machines")
        }
        Some(settings) if !settings.is_for(account.class) => {
            format!("{id} is for another class of account")
        }
        // Checked before the roles, so that a firm cannot list those of an application that it lacks.
        Some(settings) if !settings.is_open_to(account) => {
            format!("{id} is not open to participant {}", account.participant)
        }
        Some(settings) if settings.roles.is_empty() => format!("{id} declares no roles"),
        Some(settings) if !settings.roles.contains(&role.name) => {
            let listed = settings.roles.iter().take(LISTED_MAX);
            let listed: Vec<_> = listed.map(|name| name.as_str()).collect();
            let more = match settings.roles.len().saturating_sub(LISTED_MAX) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            format!("{id} declares only {}{more}", listed.join(", "))
        }
        Some(_) if account.roles.len() + usize::from(!account.roles.contains(role)) > HELD_MAX => {
            format!("an account holds at most {HELD_MAX} roles")
        }
        Some(_) => return None,
    };
    Some(format!("{} cannot have {role}: {cause}", account.id))
}

/// Describes the first role that the new account cannot hold, if any.
#[must_use]
pub fn new_account_problem(state: &State, new: &Imported) -> Option<String> {
    if new.roles.is_empty() {
        return None;
    }
    let account = new.clone().into_account(UnixMs(0), Vec::new());
    let mut roles = new.roles.iter();
    roles.find_map(|role| grant_problem(state, &account, role))
}

/// Builds the audit event of a grant or a removal.
pub(crate) fn event(kind: Kind, account: &Account, role: &Role, reason: &str) -> Event {
    Event::for_account(kind, account)
        .facts(Facts::Role(role.clone()))
        .detail(format!("{role}: {reason}"))
        .reason(reason)
}

/// Removes the role at once, even on a paused main line. The person stays logged in to other
/// applications, and requests for other changes stay valid.
pub(super) fn remove(
    state: &mut State,
    now: UnixMs,
    (mut account, by): (Account, &By),
    role: &Role,
    reason: &str,
) -> Effect {
    let event = event(Kind::RoleRemoved, &account, role, reason).by(by);
    if !account.roles.remove(role) {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    // Without this role, the holder would administer their participant.
    if help_desk::is_role(state, role) {
        let id = &account.id;
        let problem = format!("{role} cannot be removed; suspend or delete {id} instead");
        return Effect::rejected(Rejection::RoleRefused(problem), event);
    }
    change_request::outdate_grants(state, now, &account, role);
    client_login::end_for_account(state, &account.id, &role.application);
    state.put_account(account);
    let carry = state.header.line.carry();
    Effect::done(
        Answer::Changed { carry },
        event.repeat(RepeatReason::RoleRemoval),
    )
}
