//! Naming accounts, and describing their state and the roles that they can hold.

use proto::account::v1::{AccountStatus, Stage};
use proto::admin::v1::ListRolesRequest;

use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Login, Tone, Visit};

/// A short coloured label.
pub(super) struct Tag {
    pub(super) text: &'static str,
    pub(super) class: &'static str,
}

impl Tag {
    pub(super) fn new(text: &'static str, tone: Tone) -> Self {
        let class = tone.class();
        Self { text, class }
    }

    pub(super) fn status(t: &ConsoleTexts, status: AccountStatus) -> Self {
        match status {
            AccountStatus::Active | AccountStatus::Unspecified => Self::new(t.active, Tone::Good),
            AccountStatus::Suspended => Self::new(t.suspended, Tone::Bad),
            AccountStatus::Locked => Self::new(t.locked, Tone::Warning),
            AccountStatus::Held => Self::new(t.held, Tone::Warning),
            AccountStatus::Deleted => Self::new(t.deleted, Tone::Neutral),
        }
    }
}

pub(super) fn stage(t: &ConsoleTexts, stage: Stage) -> &'static str {
    match stage {
        Stage::SmartcardOnly => t.stage_no_email,
        Stage::EmailRegistered => t.stage_ready,
        Stage::Initiated => t.stage_done,
        Stage::TwoFactorOnly => t.stage_only,
        Stage::Unspecified => crate::web::format::NONE,
    }
}

/// Returns the login for a page that makes changes. Staff are spared a form that would be refused.
pub(super) async fn administrator(v: &Visit) -> Result<Login, Failure> {
    let login = v.login().await?;
    if login.is_staff {
        return Err(Failure::Invalid(v.common().not_allowed));
    }
    Ok(login)
}

/// The resource name of a user of the administrator's own firm.
pub(super) fn account_name(login: &Login, user_id: &str) -> String {
    format!("{}/users/{user_id}", login.participant())
}

pub(super) fn machine_name(login: &Login, id: &str) -> String {
    format!("{}/machines/{id}", login.participant())
}

pub(super) fn is_machine(name: &str) -> bool {
    name.split('/').nth(2) == Some("machines")
}

/// The page of the user or machine with this resource name.
pub(super) fn account_url(name: &str) -> String {
    let url = user_url(crate::web::format::last_segment(name));
    if is_machine(name) {
        return url.replacen("users", "machines", 1);
    }
    url
}

/// The resource name of the account whose page, or one of its forms, is being visited.
pub(super) fn visited_name(v: &Visit, login: &Login, id: &str) -> String {
    if v.path_and_query().0.starts_with(super::machines::PATH) {
        return machine_name(login, id);
    }
    account_name(login, id)
}

pub(super) fn user_url(user_id: &str) -> String {
    let segment: String = url::form_urlencoded::byte_serialize(user_id.as_bytes()).collect();
    format!("/dms/users/{segment}")
}

/// The roles that the firm can grant, each with a name that includes its application's label.
pub(super) async fn firm_roles(v: &Visit, login: &Login) -> Result<Vec<(String, String)>, Failure> {
    let parent = login.participant();
    let listed = v.call_as(&login.token, ListRolesRequest { parent }).await?;
    let mut roles = Vec::new();
    for application in listed.applications {
        for role in application.roles {
            let name = format!("{role} ({})", application.label);
            roles.push((role, name));
        }
    }
    Ok(roles)
}
