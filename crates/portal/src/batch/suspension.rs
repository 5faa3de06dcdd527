//! Describes why an account is suspended, on the user's page and wherever a resume is approved.

use proto::account::v1::{Suspension, SuspensionCause};

use crate::i18n::ConsoleTexts;
use crate::web::{Tone, Visit, format};

/// One reason, as `console/suspensions.html` shows it.
pub(crate) struct SuspensionNote {
    /// The cause, the person and the time.
    pub(crate) text: String,
    pub(crate) reason_label: &'static str,
    /// The text that this person typed. It may be empty.
    pub(crate) reason: String,
    pub(crate) class: &'static str,
}

impl SuspensionNote {
    pub(crate) fn list(v: &Visit, suspensions: &[Suspension]) -> Vec<Self> {
        let t = ConsoleTexts::get(v.language());
        let note = |one: &Suspension| {
            let (time, who) = (v.time(one.create_time), format::actor(&one.actor));
            let text = match one.cause() {
                SuspensionCause::Theft => t.suspension_theft(&time, who),
                SuspensionCause::Decision | SuspensionCause::Unspecified => {
                    t.suspension_decision(&time, who)
                }
                SuspensionCause::LeavingDate => t.suspension_leaving_date(&time, who),
                SuspensionCause::Unused => t.suspension_unused(&time),
                SuspensionCause::Import => t.suspension_import(&time, who),
                SuspensionCause::Repeat => t.suspension_repeat(&time, who),
            };
            let is_theft = one.cause() == SuspensionCause::Theft;
            Self {
                text,
                reason_label: t.reason,
                reason: one.reason.clone(),
                class: if is_theft { Tone::Bad } else { Tone::Warning }.class(),
            }
        };
        suspensions.iter().map(note).collect()
    }
}
