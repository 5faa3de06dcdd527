//! Explains an account's holds, to its owner and in the console.

use proto::account::v1::{AccountHold, Authenticator, HeldAccess};

use super::Row;
use crate::i18n::HoldTexts;
use crate::web::Visit;

/// One must-repeat item, in words.
pub(crate) struct HoldNote {
    /// The access that it blocks.
    pub(crate) heading: String,
    /// The cause, and who can answer.
    pub(crate) text: String,
}

impl HoldNote {
    pub(crate) fn list(
        v: &Visit,
        holds: &[AccountHold],
        authenticators: &[Authenticator],
    ) -> Vec<Self> {
        let h = HoldTexts::get(v.language());
        let mut holds: Vec<_> = holds.iter().collect();
        holds.sort_by_key(|hold| (hold.history.clone(), hold.item));
        let items =
            holds.chunk_by(|one, next| one.history == next.history && one.item == next.item);
        let notes = items.filter_map(|all| {
            let first = all.first()?;
            let what: Vec<_> = all
                .iter()
                .map(|hold| access(v, hold, authenticators))
                .collect();
            let dropped = h.dropped.replace("{time}", &v.time(first.change_time));
            let reference = h.reference.replace("{item}", &first.item.to_string());
            let sentences = [
                h.why(&first.change_kind),
                &dropped.replace("{cause}", h.cause(first.cause())),
                if first.lasting {
                    h.lasting
                } else {
                    h.operators_decide
                },
                &reference.replace("{history}", &first.history),
            ];
            Some(Self {
                heading: h
                    .held
                    .replace("{what}", &what.join(v.language().pick(", ", "、"))),
                text: sentences.join(v.language().pick(" ", "")),
            })
        });
        notes.collect()
    }
}

fn access(v: &Visit, hold: &AccountHold, authenticators: &[Authenticator]) -> String {
    let h = HoldTexts::get(v.language());
    let text = match hold.access() {
        HeldAccess::AllLogins => h.all_logins,
        HeldAccess::OtpLogins => h.otp_logins,
        HeldAccess::CardLogins => h.card_logins,
        HeldAccess::Authenticator => h.authenticator,
        HeldAccess::RecoveryCodes => h.recovery_codes,
        HeldAccess::MailedCodes => h.mailed_codes,
        HeldAccess::WaitingRequests => h.waiting_requests,
        HeldAccess::Role => h.role,
        HeldAccess::Unspecified => h.some_access,
    };
    let held = authenticators
        .iter()
        .find(|one| one.authenticator_id == hold.authenticator_id);
    let name = held.map(|one| Row::new(v, one).name);
    text.replace("{name}", name.as_ref().unwrap_or(&hold.role))
}
