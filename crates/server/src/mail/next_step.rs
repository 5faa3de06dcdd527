//! Composes the part of a notice that tells its recipient what to do next.
//!
//! The advice for a new account is read from the state when the notice is mailed, so it is true
//! even if the account has changed while the notice waited.

use domain::State;
use domain::audit::{self, help_desk::remedy};
use domain::auth::initiation::RequiredProof;
use domain::auth::login;
use domain::directory::account::{Account, Class, SetUp};
use domain::directory::notice::Kind;
use domain::directory::notice::next_step::NextStep;
use texts::NoticeTexts;

/// The facts about an account that decide its owner's next step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Recipient {
    /// The login names and then the user id. Empty if the account has no login name.
    pub(super) login_names: Vec<String>,
    pub(super) is_administrator: bool,
    /// Whether the account or its firm is suspended, or the account is on hold or has left.
    pub(super) is_blocked: bool,
    /// Whether the account has a recovery code that works.
    pub(super) can_recover: bool,
    /// The missing credentials, and the proof that their set-up needs beside the activation code.
    pub(super) set_up: Option<(SetUp, RequiredProof)>,
}

impl Recipient {
    pub(super) fn from_account(state: &State, account: &Account) -> Self {
        let names = [account.login_name(), account.second_login_name()];
        let id = names
            .iter()
            .any(Option::is_some)
            .then(|| account.id.as_str());
        let firm = state.firm(&account.participant);
        Self {
            login_names: names
                .into_iter()
                .chain([id])
                .flatten()
                .map(str::to_owned)
                .collect(),
            is_administrator: account.class == Class::DelegatedAdmin,
            is_blocked: !login::may_log_in(state, account) || !firm.is_some_and(|one| one.active()),
            can_recover: remedy::can_recover(state, account),
            set_up: account
                .set_up()
                .map(|missing| (missing, RequiredProof::for_account(account))),
        }
    }

    /// The lines that follow a notice's event. `institution` may be empty.
    pub(super) fn advice(&self, t: &NoticeTexts, kind: &Kind, institution: &str) -> Vec<String> {
        let is_new = matches!(kind, Kind::Welcome | Kind::CredentialsImported);
        let mut lines = Vec::new();
        if is_new && !self.login_names.is_empty() {
            lines.push(t.login_names(&self.login_names.join(t.language.comma())));
        }
        if is_new && self.is_blocked {
            lines.push(t.step_suspended.to_owned());
            return lines;
        }
        if is_new {
            lines.extend(self.first_steps(t).into_iter().map(str::to_owned));
        }
        if let (Kind::OtpRevoked | Kind::LossRepeated(_), Some((_, proof))) = (kind, self.set_up) {
            lines.push(other_proof(t, proof).to_owned());
        }
        if may_lack_authenticator(kind) {
            lines.push(
                if self.can_recover {
                    t.step_lost_recover
                } else {
                    t.step_lost_reset
                }
                .to_owned(),
            );
        }
        let is_warning = matches!(kind, Kind::Unused(_));
        if is_warning && self.set_up.is_some() {
            lines.push(t.unused_not_set_up.to_owned());
        }
        if is_new || is_warning || matches!(kind, Kind::Reminder) {
            lines.push(if institution.is_empty() {
                t.page_unnamed.to_owned()
            } else {
                t.page(institution)
            });
        }
        let names_page = is_new || is_warning || matches!(kind, Kind::Reminder | Kind::NextStep(_));
        if names_page && self.is_administrator {
            lines.push(t.page_for_administrators.to_owned());
        }
        lines
    }

    fn first_steps(&self, t: &NoticeTexts) -> Vec<&'static str> {
        let Some((missing, proof)) = self.set_up else {
            return vec![t.step_as_before];
        };
        let first = match missing {
            SetUp::Both => t.step_set_up,
            SetUp::Password => t.step_moved_without_password,
            SetUp::Channel => t.step_moved_without_authenticator,
        };
        vec![first, other_proof(t, proof)]
    }
}

fn other_proof(t: &NoticeTexts, proof: RequiredProof) -> &'static str {
    match proof {
        RequiredProof::Card => t.step_needs_card,
        RequiredProof::IssuedHalf => t.step_needs_spoken_code,
        RequiredProof::CurrentPassword => t.step_needs_password,
    }
}

/// Whether the notice's recipient may have no authenticator that works.
fn may_lack_authenticator(kind: &Kind) -> bool {
    if let Kind::NotCarriedForward {
        changes,
        restriction: None,
        ..
    } = kind
    {
        return changes.contains_key(&audit::Kind::ChannelReplaced);
    }
    matches!(
        kind,
        Kind::NextStep(step) | Kind::LoginNextStep(step)
            if [NextStep::LogIn, NextStep::UseDevice, NextStep::Recover].contains(step)
    )
}

/// The advice that replaces a code.
pub(super) fn text(t: &NoticeTexts, step: NextStep) -> &'static str {
    match step {
        NextStep::SetUp => t.step_not_set_up,
        NextStep::SetPassword => t.step_set_password,
        NextStep::SetUpAuthenticator => t.step_set_up_authenticator,
        NextStep::LogIn => t.step_log_in,
        NextStep::UseDevice => t.step_use_device,
        NextStep::Recover => t.step_recover,
        NextStep::AskForReset => t.step_ask_for_reset,
        NextStep::WaitForLimit => t.step_wait_for_limit,
        NextStep::WaitForAddress => t.step_wait_for_address,
        NextStep::UseOtherPage => t.step_use_other_page,
        NextStep::AskForAccess => t.step_ask_for_access,
    }
}

#[cfg(test)]
mod tests {
    use texts::Language;

    use super::*;

    fn advice(recipient: &Recipient, kind: &Kind) -> String {
        let t = NoticeTexts::get(Language::english());
        recipient.advice(t, kind, "Thames Clearing").join("\n")
    }

    #[test]
    fn only_a_person_who_can_log_in_is_advised_to_log_in_as_before() {
        let moved = Recipient {
            login_names: vec!["ann".to_owned(), "ann@firm.example".to_owned()],
            ..Recipient::default()
        };
        let password_only = Recipient {
            set_up: Some((SetUp::Channel, RequiredProof::CurrentPassword)),
            ..moved.clone()
        };
        let suspended = Recipient {
            is_blocked: true,
            ..moved.clone()
        };
        for (recipient, step) in [
            (moved, "Log in as before"),
            (password_only, "Set up two-factor authentication"),
            (suspended, "ask your administrator"),
        ] {
            let text = advice(&recipient, &Kind::CredentialsImported);
            assert!(
                text.contains(step) && text.contains("ann, ann@firm.example"),
                "{text}"
            );
            assert_eq!(
                text.contains("Log in as before"),
                step == "Log in as before"
            );
        }
    }

    #[test]
    fn recovery_code_is_advised_only_to_a_person_who_has_one() {
        for can_recover in [false, true] {
            let person = Recipient {
                can_recover,
                ..Recipient::default()
            };
            let text = advice(&person, &Kind::NextStep(NextStep::UseDevice));
            assert_eq!(text.contains("recovery code"), can_recover, "{text}");
            assert!(text.contains("reset your authenticators"), "{text}");
        }
    }

    #[test]
    fn repeated_loss_names_the_spoken_code() {
        let person = Recipient {
            set_up: Some((SetUp::Both, RequiredProof::IssuedHalf)),
            ..Recipient::default()
        };
        let text = advice(&person, &Kind::LossRepeated("S2".parse().unwrap()));
        assert!(text.contains("spoken code"), "{text}");
    }

    #[test]
    fn welcome_names_the_page_and_the_spoken_code() {
        let joiner = Recipient {
            is_administrator: true,
            set_up: Some((SetUp::Both, RequiredProof::IssuedHalf)),
            ..Recipient::default()
        };
        let text = advice(&joiner, &Kind::Welcome);
        for part in [
            "page of Thames Clearing",
            "spoken code",
            "delegated administrators",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
