//! Explains refused logins to a help desk (docs/login/help-desk.md).

mod cause;
mod command;
pub(crate) mod diagnose;
pub mod discards;
mod firm_view;
pub mod history;
pub mod later_causes;
pub mod obstacles;
mod reference;
pub mod refine;
pub mod remedy;
pub mod right;
pub(crate) mod set_up;

use serde::{Deserialize, Serialize};

pub use cause::{Advice, Cause, Helper};
pub use command::{LOOK_UPS_PER_HOUR_MAX, LookUp, Observation, Reader, Report};
pub use firm_view::firm_view;
pub use reference::Reference;
pub use set_up::is_set_up_step;

use crate::auth::token::Token;
use crate::directory::account::{Account, Class};
use crate::primitives::digest::Digest;
use crate::primitives::id::ApplicationId;
use crate::sso::role::Role;
use crate::state::State;

/// The application id of the service's own role, `tidemark/help-desk`.
pub const APPLICATION: &str = "tidemark";
const ROLE_NAME: &str = "help-desk";

/// The facts of one step of a login, or of another refusal of a person's request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The reference that the person was shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reference: Option<Reference>,
    /// For a repeated request, the reference of the record that has the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_of: Option<Reference>,
    /// The same in all records of one login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<LoginTag>,
    /// Why the step failed, or why the login will.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// The fate of a mailed code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mail: Option<Cause>,
    /// The application whose rules refused the person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application: Option<ApplicationId>,
}

/// Tells one account's logins apart. Unlike a login's id, it cannot continue the login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginTag(u32);

impl LoginTag {
    /// Derives the tag from the nonce of the login's challenge.
    #[must_use]
    pub fn from_nonce(nonce: &[u8; 16]) -> Self {
        let [a, b, c, d, ..] = Digest::of("login tag", &[nonce]).0;
        Self(u32::from_le_bytes([a, b, c, d]))
    }
}

/// Whether this is the help-desk role. An application that already had its id keeps its own roles.
#[must_use]
pub fn is_role(state: &State, role: &Role) -> bool {
    role.application.as_str() == APPLICATION
        && role.name.as_str() == ROLE_NAME
        && state.rules().has_help_desk()
        && state.sso.application(&role.application).is_none()
}

/// Returns the account's help-desk role, even if it is on hold.
pub(crate) fn role_of<'a>(state: &State, account: &'a Account) -> Option<&'a Role> {
    account.roles.iter().find(|role| is_role(state, role))
}

/// Whether the token may administer its firm. Help-desk staff have administrators' accounts, so
/// that only operators manage them, but they may only look up logins.
#[must_use]
pub fn administers(state: &State, token: &Token) -> bool {
    let account = state.account(&token.account);
    token.class == Class::DelegatedAdmin
        && account.is_none_or(|one| right::may_administer(state, one))
}
