//! Decides which actions can succeed for a user, and explains what blocks the others.
//!
//! This only spares administrators a refusal. The cluster decides what is allowed.

use proto::account::v1::{Account, AccountStatus, Channel, Method, MethodState, Reset};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    ChangeRequest, ChangeRequestState, GetAccountRequest, GetAccountResponse,
    ListChangeRequestsRequest,
};

use super::accounts::account_name;
use super::actions::Action;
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
        let name = account_name(login, id);
        let mut details = v.call_as(&login.token, GetAccountRequest { name }).await?;
        let account = details.account.take().ok_or(Failure::NotFound)?;
        let request = ListChangeRequestsRequest {
            parent: login.participant(),
            account: account.name.clone(),
            state: ChangeRequestState::Open.into(),
            ..Default::default()
        };
        let mut pending = v.call_as(&login.token, request).await?.change_requests;
        // A node of an earlier release ignores the filter.
        pending.retain(|request| request.account == account.name);
        let own = format!("account/{}", login.user_id());
        Ok(Self {
            chose_email: details.email_chosen_by.contains(&own),
            account,
            pending,
            details,
        })
    }

    /// The login methods to which the action could apply.
    pub(super) fn methods(&self, action: Action) -> Vec<Method> {
        let is_off = |method: Method| {
            let mut switches = self.account.method_switches.iter();
            switches.any(|it| it.method() == method && it.state() == MethodState::Off)
        };
        let applies = |method: &Method| {
            let has_failures = self.details.unlockable_methods().any(|it| it == *method);
            (action == Action::Unlock && has_failures)
                || (action == Action::AllowMethod && is_off(*method))
                || (action == Action::DisableMethod && !is_off(*method))
        };
        METHODS.into_iter().filter(applies).collect()
    }

    fn is_set_up(&self) -> bool {
        self.account.channel() != Channel::Unspecified || self.account.reset() != Reset::Unspecified
    }

    /// Whether the user has no card with which to prove who they are in a set-up.
    fn needs_code(&self) -> bool {
        !self.account.has_card && (!self.is_set_up() || self.account.reset() == Reset::Password)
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
        let outdated = ["CHANGE_REQUEST_OUTDATED", "MAKER_NOT_ACTIVE"];
        let pending = self.pending.iter();
        let waiting = pending.filter(move |it| !outdated.contains(&it.approval_refusal.as_str()));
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
            Action::Suspend | Action::EndLogins => !suspended,
            Action::Resume => suspended,
            Action::RevokeCard => account.has_card,
            Action::IssueCode => {
                self.needs_code() && has_email && !self.chose_email && !self.details.email_on_hold
            }
            Action::ResetPassword => may_reset && has_email && account.reset() != Reset::Password,
            Action::ResetChannel => may_reset && has_email && account.reset() != Reset::Channel,
            Action::ResetBoth => may_reset,
            Action::Unlock | Action::AllowMethod | Action::DisableMethod => {
                !self.methods(action).is_empty()
            }
            Action::GrantRole | Action::RemoveRole => !self.roles(action).is_empty(),
            Action::Rename | Action::SetEmail | Action::Delete => true,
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
        for method in details.locked_methods() {
            let text = match method {
                Method::Smartcard => t.locked_card_password,
                Method::Otp | Method::Unspecified => t.locked_password,
            };
            note(text, Some(Action::Unlock));
        }
        if details.channel_locked && self.account.reset() != Reset::Channel {
            note(t.locked_channel, Some(Action::ResetChannel));
        }
        if self.account.reset() != Reset::Unspecified {
            note(t.reset_waits, None);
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
            let text = t.chose_email.replace("UNTIL", until);
            note(&text.replace("PEOPLE", &people.join(", ")), None);
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::i18n::Language;

    #[test]
    fn each_lock_is_explained_with_the_remedy_that_clears_it() {
        let offers = |details| Offers {
            account: Account {
                email: "a@b.example".to_owned(),
                channel: Channel::Email.into(),
                ..Account::default()
            },
            pending: Vec::new(),
            details,
            chose_email: false,
        };
        let remedies = |offers: &Offers| -> Vec<_> {
            let notes = offers.notes(ConsoleTexts::get(Language::English));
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
            let notes = offers.notes(ConsoleTexts::get(Language::English));
            assert_eq!(notes.len(), usize::from(email_on_hold));
        }
    }
}
