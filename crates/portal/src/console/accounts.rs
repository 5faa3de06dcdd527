//! Naming accounts and describing their state.

use proto::account::v1::{AccountStatus, Stage};

use crate::i18n::ConsoleTexts;
use crate::web::{Login, Tone};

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

/// The resource name of a user of the administrator's own firm.
pub(super) fn account_name(login: &Login, user_id: &str) -> String {
    format!("{}/users/{user_id}", login.participant())
}

pub(super) fn user_url(user_id: &str) -> String {
    let segment: String = url::form_urlencoded::byte_serialize(user_id.as_bytes()).collect();
    format!("/dms/users/{segment}")
}
