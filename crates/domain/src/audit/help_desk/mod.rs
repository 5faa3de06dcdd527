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

/// The application id of the service's own roles.
pub const APPLICATION: &str = "tidemark";

/// One of the service's own roles. Its holder has an administrator's account, so that only operators
/// manage it, but does not administer. An account has at most one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StaffRole {
    /// `tidemark/help-desk`: looks up the logins of every firm.
    HelpDesk,
    /// `tidemark/auditor`: reads its own firm's lists, audit and reports.
    Auditor,
}

impl StaffRole {
    const ALL: [Self; 2] = [Self::HelpDesk, Self::Auditor];

    fn name(self) -> &'static str {
        match self {
            Self::HelpDesk => "help-desk",
            Self::Auditor => "auditor",
        }
    }

    /// Recognises `tidemark/NAME`, whether or not a cluster has that role yet.
    #[must_use]
    pub fn from_text(role: &str) -> Option<Self> {
        let name = role.strip_prefix(APPLICATION)?.strip_prefix('/')?;
        Self::ALL.into_iter().find(|one| one.name() == name)
    }

    fn from_role(state: &State, role: &Role) -> Option<Self> {
        let is_own = role.application.as_str() == APPLICATION;
        let mut all = Self::ALL.into_iter();
        all.find(|one| is_own && one.name() == role.name.as_str() && one.exists(state))
    }

    /// An application that already had the service's id keeps its own roles.
    fn exists(self, state: &State) -> bool {
        let is_known = match self {
            Self::HelpDesk => state.rules().has_help_desk(),
            Self::Auditor => state.rules().has_auditors(),
        };
        is_known
            && ApplicationId::parse(APPLICATION)
                .is_ok_and(|id| state.sso.application(&id).is_none())
    }
}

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

/// Whether this is a [`StaffRole`].
#[must_use]
pub fn is_role(state: &State, role: &Role) -> bool {
    StaffRole::from_role(state, role).is_some()
}

/// Returns the account's staff role, even if it is on hold.
pub(crate) fn role_of<'a>(state: &State, account: &'a Account) -> Option<(StaffRole, &'a Role)> {
    let mut roles = account.roles.iter();
    roles.find_map(|role| Some((StaffRole::from_role(state, role)?, role)))
}

/// Whether the token may administer its firm. The holder of a [`StaffRole`] may not.
#[must_use]
pub fn administers(state: &State, token: &Token) -> bool {
    let account = state.account(&token.account);
    token.class == Class::DelegatedAdmin
        && account.is_none_or(|one| right::may_administer(state, one))
}
