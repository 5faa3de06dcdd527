//! Decides which actions can succeed for a user, and explains what blocks the others.
//!
//! This only spares administrators a refusal. The cluster decides what is allowed.

use proto::ErrorReason;
use proto::account::v1::{
    Account, AccountClass, AccountStatus, Channel, HeldAccess, Method, MethodState, Reset, Stage,
    Suspension, SuspensionCause,
};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    ChangeRequest, ChangeRequestState, GetAccountRequest, GetAccountResponse,
    ListChangeRequestsRequest,
};

use super::accounts::visited_name;
use super::actions::Action;
use super::authenticators::has_passkey;
use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Login, Visit, format};

const METHODS: [Method; 2] = [Method::Otp, Method::Smartcard];

/// A user, as one administrator can act on it.
pub(super) struct Offers {
    pub(super) account: Account,
    /// The open requests about the user.
    pub(super) pending: Vec<ChangeRequest>,
    details: GetAccountResponse,
    /// Whether the administrator chose the address, and so may not help to set up its account.
    chose_email: bool,
}

/// Something that an administrator should know about a user.
pub(super) struct Note {
    pub(super) text: String,
    /// The action that resolves it, if it is offered.
    pub(super) remedy: Option<Action>,
}

impl Offers {
    pub(super) async fn read(v: &Visit, login: &Login, id: &str) -> Result<Self, Failure> {
        let offers = Self::read_details(v, login, id).await?;
        let request = ListChangeRequestsRequest {
            parent: login.participant(),
            account: offers.account.name.clone(),
            state: ChangeRequestState::Open.into(),
            ..Default::default()
        };
        let pending = v.call_as(&login.token, request).await?.change_requests;
        Ok(Self { pending, ..offers })
    }

    /// Like `read`, without the open requests.
    pub(super) async fn read_details(v: &Visit, login: &Login, id: &str) -> Result<Self, Failure> {
        let name = visited_name(v, login, id);
        let mut details = v.call_as(&login.token, GetAccountRequest { name }).await?;
        let account = details.account.take().ok_or(Failure::NotFound)?;
        let own = format!("account/{}", login.user_id());
        Ok(Self {
            chose_email: details.email_chosen_by.contains(&own),
            account,
            pending: Vec::new(),
            details,
        })
    }

    pub(super) fn suspensions(&self) -> &[Suspension] {
        &self.details.suspensions
    }

    /// Explains why the user gets no spoken code from this administrator.
    pub(super) fn code_obstacle(&self, t: &ConsoleTexts) -> &'static str {
        if self.account.status() == AccountStatus::Deleted {
            t.deleted
        } else if self.account.status() == AccountStatus::Suspended {
            t.codes_suspended
        } else if self.is_held(HeldAccess::MailedCodes) {
            t.held
        } else if !self.needs_code() && !self.needs_code_for_passkey() {
            t.codes_not_needed
        } else if self.account.email.is_empty() {
            t.stage_no_email
        } else if self.chose_email {
            t.codes_chose_email
        } else if self.details.email_on_hold {
            t.codes_email_on_hold
        } else {
            t.cannot_issue
        }
    }

    /// The login methods to which the action could apply.
    pub(super) fn methods(&self, action: Action) -> Vec<Method> {
        let is_off = |method: Method| {
            let mut switches = self.account.method_switches.iter();
            switches.any(|it| it.method() == method && it.state() == MethodState::Off)
        };
        let applies = |method: &Method| {
            let has_failures = self.details.unlockable_methods().any(|it| it == *method);
            let is_held = self.is_held(match method {
                Method::Smartcard => HeldAccess::CardLogins,
                Method::Otp | Method::Unspecified => HeldAccess::OtpLogins,
            });
            (action == Action::Unlock && has_failures && !is_held)
                || (action == Action::AllowMethod && is_off(*method) && !is_held)
                || (action == Action::DisableMethod && !is_off(*method))
        };
        METHODS.into_iter().filter(applies).collect()
    }

    /// Whether a hold blocks this access, or every login. No grant by an administrator lifts it.
    fn is_held(&self, access: HeldAccess) -> bool {
        let mut holds = self.account.holds.iter();
        self.account.status() == AccountStatus::Held
            || holds.any(|hold| [access, HeldAccess::AllLogins].contains(&hold.access()))
    }

    fn is_set_up(&self) -> bool {
        matches!(
            self.account.stage(),
            Stage::Initiated | Stage::TwoFactorOnly
        ) || self.account.channel() != Channel::Unspecified
            || self.account.reset() != Reset::Unspecified
    }

    /// Whether the last authenticator was revoked, and no reset has followed.
    fn is_revoked(&self) -> bool {
        self.is_set_up()
            && self.account.authenticators.is_empty()
            && self.account.reset() != Reset::Channel
    }

    /// Whether a code is not enough for the user to add a passkey.
    pub(super) fn needs_code_for_passkey(&self) -> bool {
        self.details.phishing_resistant_required && self.is_set_up()
    }

    /// Whether the user has no card with which to prove who they are in a set-up.
    pub(super) fn needs_code(&self) -> bool {
        !self.account.has_card && (!self.is_set_up() || self.account.reset() == Reset::Password)
    }

    /// Whether the account was reported stolen. If the cause of a suspension is unknown, the loss of
    /// all credentials is the only sign.
    pub(super) fn needs_way_back(&self) -> bool {
        let has = |cause| self.suspensions().iter().any(|one| one.cause() == cause);
        let is_unknown = self.suspensions().is_empty() || has(SuspensionCause::Unspecified);
        let is_bare = !self.account.has_card && !self.is_set_up();
        self.account.status() == AccountStatus::Suspended
            && self.account.account_class() != AccountClass::Machine
            && (has(SuspensionCause::Theft) || (is_unknown && is_bare))
    }

    /// The roles to which the action could apply.
    pub(super) fn roles(&self, action: Action) -> Vec<String> {
        if action == Action::RemoveRole {
            return self.account.roles.clone();
        }
        let is_requested = |role: &String| {
            let mut acts = self.waiting();
            acts.any(|act| matches!(act, Act::GrantRole(requested) if requested == role))
        };
        let roles = self.details.grantable_roles.iter();
        let offered = roles.filter(|role| action == Action::GrantRole && !is_requested(role));
        offered.cloned().collect()
    }

    /// The requested changes that could still be approved.
    fn waiting(&self) -> impl Iterator<Item = &Act> {
        let outdated = [
            ErrorReason::ChangeRequestOutdated,
            ErrorReason::MakerNotActive,
        ];
        let pending = self.pending.iter();
        let waiting = pending.filter(move |it| {
            !ErrorReason::parse(&it.approval_refusal)
                .is_some_and(|reason| outdated.contains(&reason))
        });
        waiting.filter_map(|it| it.act.as_ref()?.act.as_ref())
    }

    fn is_requested(&self, action: Action) -> bool {
        self.waiting().any(|act| {
            matches!(
                (action, act),
                (Action::Resume, Act::Resume(_))
                    | (Action::SetEmail, Act::SetEmail(_))
                    | (Action::ResetPassword, Act::ResetPassword(_))
                    | (Action::ResetChannel, Act::ResetChannel(_))
                    | (Action::ResetBoth, Act::ResetBoth(_))
                    | (Action::SetLeavingDate, Act::SetLeavingDate(_))
                    | (Action::Delete, Act::Delete(_))
            )
        })
    }

    pub(super) fn has(&self, action: Action) -> bool {
        let account = &self.account;
        let suspended = account.status() == AccountStatus::Suspended;
        let may_reset = self.is_set_up() && !self.chose_email;
        let has_email = !account.email.is_empty();
        match action {
            _ if account.status() == AccountStatus::Deleted || self.is_requested(action) => false,
            _ if !action.applies_to(account) => false,
            Action::RemoveKey => !account.keys.is_empty(),
            Action::Suspend | Action::EndLogins => !suspended,
            Action::Resume => suspended && !self.is_held(HeldAccess::AllLogins),
            Action::IssueCode if suspended || self.is_held(HeldAccess::MailedCodes) => false,
            Action::RevokeCard => account.has_card,
            Action::RevokeAuthenticator => !account.authenticators.is_empty(),
            Action::IssueCode => {
                let is_needed = self.needs_code() || self.needs_code_for_passkey();
                is_needed && has_email && !self.chose_email && !self.details.email_on_hold
            }
            // The user would need an authenticator to complete it.
            Action::ResetPassword if self.is_revoked() => false,
            Action::ResetPassword => may_reset && has_email && account.reset() != Reset::Password,
            Action::ResetChannel => may_reset && has_email && account.reset() != Reset::Channel,
            Action::ResetBoth => may_reset,
            Action::Unlock | Action::AllowMethod | Action::DisableMethod => {
                !self.methods(action).is_empty()
            }
            Action::GrantRole | Action::RemoveRole => !self.roles(action).is_empty(),
            Action::ReportStolen
            | Action::AddKey
            | Action::Rename
            | Action::SetEmail
            | Action::SetLeavingDate
            | Action::Delete => true,
        }
    }

    pub(super) fn notes(&self, t: &ConsoleTexts) -> Vec<Note> {
        let (details, mut notes) = (&self.details, Vec::new());
        if self.account.status() == AccountStatus::Deleted {
            return notes;
        }
        let mut note = |text: &str, remedy: Option<Action>| {
            notes.push(Note {
                text: text.to_owned(),
                remedy: remedy.filter(|action| self.has(*action)),
            });
        };
        if self.account.account_class() == AccountClass::Machine {
            if self.account.keys.is_empty() {
                note(t.machine_needs_key, Some(Action::AddKey));
            } else if self.account.keys.iter().all(|key| key.expired) {
                note(t.machine_keys_expired, Some(Action::AddKey));
            }
            return notes;
        }
        for method in details.locked_methods() {
            let text = match method {
                Method::Smartcard => t.locked_card_password,
                Method::Otp | Method::Unspecified => t.locked_password,
            };
            note(text, Some(Action::Unlock));
        }
        let (account, is_reset) = (&self.account, self.account.reset() != Reset::Unspecified);
        if self.is_revoked() {
            let codes = account.recovery_codes.as_ref();
            let text = match codes.is_some_and(|codes| codes.unused_count > 0) && !is_reset {
                true => t.revoked_recoverable,
                false => t.revoked_needs_reset,
            };
            note(text, Some(Action::ResetChannel));
        } else if details.channel_locked && account.reset() != Reset::Channel {
            let text = match has_passkey(account) {
                true => t.locked_codes_only,
                false => t.locked_channel,
            };
            note(text, Some(Action::ResetChannel));
        }
        if is_reset && !self.is_revoked() {
            note(t.reset_waits, None);
        }
        if self.needs_code_for_passkey() && !has_passkey(account) && !account.has_card {
            note(t.needs_passkey, Some(Action::IssueCode));
        }
        if details.email_on_hold {
            note(t.email_on_hold, None);
        }
        if self.account.email.is_empty() {
            note(t.needs_email, Some(Action::SetEmail));
        } else if self.chose_email && (self.needs_code() || self.is_set_up()) {
            let people = details.email_chosen_by.iter();
            let people: Vec<&str> = people.map(|name| format::actor(name)).collect();
            let until = match details.email_unproved {
                true => t.until_set_up,
                false => t.until_hold_ends,
            };
            note(&t.chose_email(&people.join(", "), until), None);
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use proto::account::v1::{Authenticator, RecoveryCodes};

    use super::*;
    use crate::i18n::Language;

    #[test]
    fn each_lock_is_explained_with_the_remedy_that_clears_it() {
        let offers = |details| Offers {
            account: Account {
                email: "a@b.example".to_owned(),
                channel: Channel::Email.into(),
                authenticators: vec![Authenticator {
                    channel: Channel::Email.into(),
                    ..Authenticator::default()
                }],
                ..Account::default()
            },
            pending: Vec::new(),
            details,
            chose_email: false,
        };
        let remedies = |offers: &Offers| -> Vec<_> {
            let notes = offers.notes(ConsoleTexts::get(Language::english()));
            notes.iter().map(|note| note.remedy).collect()
        };
        let by_codes = offers(GetAccountResponse {
            channel_locked: true,
            ..GetAccountResponse::default()
        });
        assert_eq!(remedies(&by_codes), [Some(Action::ResetChannel)]);
        assert!(!by_codes.has(Action::Unlock));
        let by_passwords = offers(GetAccountResponse {
            locked_methods: vec![Method::Smartcard.into()],
            unlockable_methods: vec![Method::Smartcard.into()],
            ..GetAccountResponse::default()
        });
        assert_eq!(remedies(&by_passwords), [Some(Action::Unlock)]);
        assert_eq!(by_passwords.methods(Action::Unlock), [Method::Smartcard]);
    }

    /// A user who is set up, has no card, and has one unused recovery code.
    fn user_with(channels: &[Channel], details: GetAccountResponse) -> Offers {
        let authenticators = channels.iter().map(|channel| Authenticator {
            channel: (*channel).into(),
            ..Authenticator::default()
        });
        Offers {
            account: Account {
                email: "a@b.example".to_owned(),
                stage: Stage::TwoFactorOnly.into(),
                authenticators: authenticators.collect(),
                recovery_codes: Some(RecoveryCodes {
                    unused_count: 1,
                    ..RecoveryCodes::default()
                }),
                ..Account::default()
            },
            pending: Vec::new(),
            details,
            chose_email: false,
        }
    }

    fn texts(offers: &Offers) -> Vec<String> {
        let notes = offers.notes(ConsoleTexts::get(Language::english()));
        notes.into_iter().map(|note| note.text).collect()
    }

    #[test]
    fn revoked_last_authenticator_is_not_blamed_on_wrong_codes() {
        let t = ConsoleTexts::get(Language::english());
        let locked = GetAccountResponse {
            channel_locked: true,
            ..GetAccountResponse::default()
        };
        let with_passkey = user_with(&[Channel::Email, Channel::Passkey], locked.clone());
        assert_eq!(texts(&with_passkey), [t.locked_codes_only]);
        assert!(with_passkey.has(Action::RevokeAuthenticator));

        let mut revoked = user_with(&[], locked);
        assert_eq!(texts(&revoked), [t.revoked_recoverable]);
        assert!(revoked.has(Action::ResetChannel));
        assert!(!revoked.has(Action::RevokeAuthenticator));
        assert!(!revoked.has(Action::ResetPassword));
        assert!(!revoked.has(Action::IssueCode));
        revoked.account.recovery_codes = Some(RecoveryCodes::default());
        assert_eq!(texts(&revoked), [t.revoked_needs_reset]);
    }

    #[test]
    fn set_up_user_is_offered_a_code_only_where_a_passkey_is_required() {
        for is_required in [false, true] {
            let details = GetAccountResponse {
                phishing_resistant_required: is_required,
                ..GetAccountResponse::default()
            };
            let offers = user_with(&[Channel::Authenticator], details.clone());
            assert_eq!(offers.has(Action::IssueCode), is_required);
            assert_eq!(texts(&offers).len(), usize::from(is_required));
            assert!(texts(&user_with(&[Channel::Passkey], details)).is_empty());
        }
    }

    #[test]
    fn no_code_is_offered_while_the_address_receives_none() {
        for email_on_hold in [false, true] {
            let offers = Offers {
                account: Account {
                    email: "a@b.example".to_owned(),
                    ..Account::default()
                },
                pending: Vec::new(),
                details: GetAccountResponse {
                    email_on_hold,
                    ..GetAccountResponse::default()
                },
                chose_email: false,
            };
            assert_eq!(offers.has(Action::IssueCode), !email_on_hold);
            let notes = offers.notes(ConsoleTexts::get(Language::english()));
            assert_eq!(notes.len(), usize::from(email_on_hold));
            let t = ConsoleTexts::get(Language::english());
            let is_named = offers.code_obstacle(t) == t.codes_email_on_hold;
            assert_eq!(is_named, email_on_hold);
        }
    }

    #[test]
    fn suspended_user_gets_no_code_and_only_a_theft_shows_the_way_back() {
        let t = ConsoleTexts::get(Language::english());
        for (cause, needs_way_back) in [
            (SuspensionCause::Theft, true),
            (SuspensionCause::Unspecified, true),
            (SuspensionCause::Import, false),
            (SuspensionCause::Decision, false),
        ] {
            let mut offers = user_with(&[], GetAccountResponse::default());
            offers.account.set_stage(Stage::EmailRegistered);
            assert!(offers.has(Action::IssueCode));
            offers.account.set_status(AccountStatus::Suspended);
            offers.details.suspensions.push(Suspension {
                cause: cause.into(),
                ..Suspension::default()
            });
            assert_eq!(offers.needs_way_back(), needs_way_back, "{cause:?}");
            assert!(!offers.has(Action::IssueCode));
            assert_eq!(offers.code_obstacle(t), t.codes_suspended);
        }
    }
}
