//! The forms that change one account, at once or through a change request.

use askama::Template;
use axum::extract::Path;
use proto::account::v1::{Account, Method};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    ChangeAct, CreateChangeRequestRequest, DisableMethodRequest, EndAccountTokensRequest,
    GetAccountRequest, NewAccount, Plain, RemoveMachineKeyRequest, RemoveRoleRequest,
    ReportAccountStolenRequest, RevokeAuthenticatorRequest, RevokeCardRequest,
    SuspendAccountRequest, UpdateAccountRequest,
};
use proto::{ErrorReason, RequestField};

use super::accounts::{
    account_name, account_url, administrator, firm_roles, is_machine, user_url, visited_name,
};
use super::authenticators::{self, AuthenticatorRow};
use super::machines;
use super::offers::Offers;
use crate::batch::suspension::SuspensionNote;
use crate::i18n::ConsoleTexts;
use crate::user::{Operation, begin_step_up, change_reason};
use crate::web::{Failure, Login, Notice, Reply, Tone, Visit, Width, format};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    ReportStolen,
    Rename,
    IssueCode,
    EndLogins,
    DisableMethod,
    RemoveRole,
    RevokeAuthenticator,
    RevokeCard,
    Suspend,
    GrantRole,
    Resume,
    Unlock,
    SetEmail,
    ResetPassword,
    ResetChannel,
    ResetBoth,
    AllowMethod,
    SetLeavingDate,
    Delete,
    AddKey,
    RemoveKey,
}

/// Every action with the last segment of its URL, in the order of the menus.
pub(super) const ACTIONS: [(&str, Action); 21] = [
    ("resume", Action::Resume),
    ("issue-code", Action::IssueCode),
    ("unlock", Action::Unlock),
    ("reset-password", Action::ResetPassword),
    ("reset-channel", Action::ResetChannel),
    ("reset-both", Action::ResetBoth),
    ("allow-method", Action::AllowMethod),
    ("add-key", Action::AddKey),
    ("rename", Action::Rename),
    ("set-email", Action::SetEmail),
    ("grant-role", Action::GrantRole),
    ("remove-role", Action::RemoveRole),
    ("revoke-authenticator", Action::RevokeAuthenticator),
    ("revoke-card", Action::RevokeCard),
    ("remove-key", Action::RemoveKey),
    ("end-logins", Action::EndLogins),
    ("disable-method", Action::DisableMethod),
    ("leaving-date", Action::SetLeavingDate),
    ("suspend", Action::Suspend),
    ("delete", Action::Delete),
    ("stolen", Action::ReportStolen),
];

/// The situation in which an administrator looks for an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Situation {
    CannotLogIn,
    Details,
    LostDevice,
    Leaving,
    Theft,
}

impl Action {
    fn from_segment(segment: &str) -> Result<Self, Failure> {
        let found = ACTIONS.iter().find(|(name, _)| *name == segment);
        found.map(|(_, action)| *action).ok_or(Failure::NotFound)
    }

    /// Returns the title and the explanation, which may be empty.
    pub(super) fn texts(self, t: &ConsoleTexts) -> (&'static str, &'static str) {
        match self {
            Self::ReportStolen => (t.stolen, t.stolen_text),
            Self::Rename => (t.rename, ""),
            Self::IssueCode => (t.issue_code, t.issue_code_text),
            Self::EndLogins => (t.end_logins, t.end_logins_text),
            Self::DisableMethod => (t.disable_method, t.disable_method_text),
            Self::RevokeAuthenticator => (t.revoke_authenticator, t.revoke_authenticator_text),
            Self::RevokeCard => (t.revoke_card, t.revoke_card_text),
            Self::Suspend => (t.suspend, t.suspend_text),
            Self::GrantRole => (t.grant_role, ""),
            Self::RemoveRole => (t.remove_role, t.remove_role_text),
            Self::Resume => (t.resume, ""),
            Self::Unlock => (t.unlock, t.unlock_text),
            Self::SetEmail => (t.set_email, t.set_email_text),
            Self::ResetPassword => (t.reset_password, t.reset_text),
            Self::ResetChannel => (t.reset_channel, t.reset_channel_text),
            Self::ResetBoth => (t.reset_both, t.reset_channel_text),
            Self::AllowMethod => (t.allow_method, ""),
            Self::SetLeavingDate => (t.set_leaving_date, t.set_leaving_date_text),
            Self::Delete => (t.delete, t.delete_text),
            Self::AddKey => (t.add_key, t.add_key_text),
            Self::RemoveKey => (t.remove_key, t.remove_key_text),
        }
    }

    /// Machines have keys, and none of a person's credentials.
    pub(super) fn applies_to(self, account: &Account) -> bool {
        let is_about_keys = matches!(self, Self::AddKey | Self::RemoveKey);
        let is_shared = matches!(
            self,
            Self::ReportStolen
                | Self::Rename
                | Self::GrantRole
                | Self::RemoveRole
                | Self::Suspend
                | Self::Resume
                | Self::SetLeavingDate
                | Self::Delete
        );
        is_shared || is_about_keys == is_machine(&account.name)
    }

    pub(super) fn situation(self) -> Situation {
        match self {
            Self::Resume
            | Self::IssueCode
            | Self::Unlock
            | Self::ResetPassword
            | Self::ResetChannel
            | Self::ResetBoth
            | Self::AllowMethod => Situation::CannotLogIn,
            Self::Rename | Self::SetEmail | Self::GrantRole | Self::RemoveRole | Self::AddKey => {
                Situation::Details
            }
            Self::RevokeAuthenticator
            | Self::RevokeCard
            | Self::EndLogins
            | Self::RemoveKey
            | Self::DisableMethod => Situation::LostDevice,
            Self::SetLeavingDate | Self::Suspend | Self::Delete => Situation::Leaving,
            Self::ReportStolen => Situation::Theft,
        }
    }

    pub(super) fn needs_approval(self) -> bool {
        !(self.takes_access() || matches!(self, Self::Rename | Self::IssueCode))
    }

    fn takes_access(self) -> bool {
        matches!(
            self,
            Self::EndLogins
                | Self::DisableMethod
                | Self::RemoveRole
                | Self::RevokeAuthenticator
                | Self::RevokeCard
                | Self::RemoveKey
                | Self::Suspend
                | Self::ReportStolen
        )
    }

    /// Whether an administrator might choose it against a thief, who would keep something.
    fn may_leave_thief(self) -> bool {
        let removes = self.takes_access() || self.asks_if_compromised() || self == Self::ResetBoth;
        removes && !matches!(self, Self::ReportStolen | Self::RemoveRole)
    }

    fn asks_for_reason(self) -> bool {
        self.needs_approval() || self.takes_access()
    }

    fn asks_if_compromised(self) -> bool {
        matches!(
            self,
            Self::SetEmail | Self::ResetPassword | Self::ResetChannel
        )
    }
}

#[derive(Template)]
#[template(path = "console/action.html")]
struct ActionPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    account: &'a Account,
    /// The account's page.
    url: String,
    action: Action,
    title: &'a str,
    explanation: &'a str,
    methods: Vec<Method>,
    roles: Vec<String>,
    authenticators: Vec<AuthenticatorRow<'a>>,
    warnings: Vec<&'a str>,
    suspensions: Vec<SuspensionNote>,
}

#[derive(Template)]
#[template(path = "console/create.html")]
struct CreatePage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    /// Each role's checkbox and label.
    roles: Vec<(String, String)>,
}

pub(super) async fn show(v: Visit, Path((id, action)): Path<(String, String)>) -> Reply {
    let (login, t) = (administrator(&v).await?, ConsoleTexts::get(v.language()));
    let action = Action::from_segment(&action)?;
    let (title, mut explanation) = action.texts(t);
    let offers = Offers::read(&v, &login, &id).await?;
    if action == Action::IssueCode && !offers.needs_code() && offers.needs_code_for_passkey() {
        explanation = t.issue_code_for_passkey;
    }
    if !action.applies_to(&offers.account) {
        return Err(Failure::NotFound);
    }
    let (mut choices, mut warnings) = (Vec::new(), Vec::new());
    if is_machine(&offers.account.name) {
        explanation = machines::explanation(t, action).unwrap_or(explanation);
        warnings.extend((action == Action::AddKey && login.on_branch).then_some(t.keys_on_branch));
        let working = offers.account.keys.iter().filter(|key| !key.expired);
        let is_last = action == Action::RemoveKey && working.count() == 1;
        warnings.extend(is_last.then_some(t.last_key));
    }
    if action == Action::RevokeAuthenticator {
        choices = authenticators::rows(&v, &offers.account);
        if choices.is_empty() {
            let failure = Failure::Invalid(t.authenticator_gone);
            return Ok(v.failed(&user_url(&id), &failure, None));
        }
        warnings.extend((choices.len() == 1).then_some(t.last_authenticator));
    }
    if matches!(action, Action::RevokeAuthenticator | Action::ReportStolen) {
        warnings.extend(login.on_branch.then_some(t.revoke_on_branch));
    }
    if action == Action::Resume && !offers.account.leaving_date.is_empty() {
        warnings.push(t.resume_clears_date);
    }
    let mut suspensions = Vec::new();
    if action == Action::Resume {
        suspensions = SuspensionNote::list(&v, offers.suspensions());
    }
    let page = ActionPage {
        suspensions,
        v: &v,
        t,
        account: &offers.account,
        url: account_url(&offers.account.name),
        methods: offers.methods(action),
        roles: offers.roles(action),
        authenticators: choices,
        warnings,
        action,
        title,
        explanation,
    };
    v.page(title, Width::Narrow, &page).await
}

pub(super) async fn submit(v: Visit, Path((id, action)): Path<(String, String)>) -> Reply {
    let (login, action) = (v.login().await?, Action::from_segment(&action)?);
    let (name, token) = (visited_name(&v, &login, &id), &login.token);
    let url = account_url(&name);
    let reason = action.asks_for_reason().then(|| v.required("reason"));
    let reason = reason.transpose()?.unwrap_or_default();
    let act = match action {
        Action::ReportStolen => return report_stolen(&v, &login, name, reason).await,
        Action::AddKey => return machines::add_key(&v, &login, name, reason).await,
        Action::RemoveKey => {
            let request = RemoveMachineKeyRequest {
                name: name.clone(),
                key_id: v.required("key_id")?,
                reason: reason.clone(),
                ..Default::default()
            };
            v.call_as(token, request).await.map(|_| None)?
        }
        Action::Resume => Some(Act::Resume(Plain {})),
        Action::Unlock => Some(Act::Unlock(chosen_method(&v)?)),
        Action::SetEmail => Some(Act::SetEmail(v.required("email")?.trim().to_owned())),
        Action::ResetPassword => Some(Act::ResetPassword(Plain {})),
        Action::ResetChannel => Some(Act::ResetChannel(Plain {})),
        Action::ResetBoth => Some(Act::ResetBoth(Plain {})),
        Action::AllowMethod => Some(Act::AllowMethod(chosen_method(&v)?)),
        Action::SetLeavingDate => Some(Act::SetLeavingDate(v.field("leaving_date").to_owned())),
        Action::Delete => Some(Act::Delete(Plain {})),
        Action::GrantRole => Some(Act::GrantRole(v.required("role")?)),
        Action::RemoveRole => {
            let request = RemoveRoleRequest {
                name: name.clone(),
                role: v.required("role")?,
                reason: reason.clone(),
                ..Default::default()
            };
            v.call_as(token, request).await.map(|_| None)?
        }
        Action::RevokeAuthenticator => return revoke_authenticator(&v, &login, &id, reason).await,
        Action::IssueCode => {
            // Checked here too, so that nobody steps up only to be refused.
            if !Offers::read(&v, &login, &id).await?.has(action) {
                let text = ConsoleTexts::get(v.language()).cannot_issue;
                return Ok(v.failed(&user_url(&id), &Failure::Invalid(text), None));
            }
            let operation = Operation::IssueCode { account: name };
            return begin_step_up(&v, &login, operation, user_url(&id)).await;
        }
        Action::Rename => {
            v.call_as(token, rename(&v, name.clone())?).await?;
            None
        }
        Action::EndLogins => {
            let request = EndAccountTokensRequest {
                name: name.clone(),
                reason: reason.clone(),
                ..Default::default()
            };
            v.call_as(token, request).await.map(|_| None)?
        }
        Action::DisableMethod => {
            let method = chosen_method(&v)?;
            let request = DisableMethodRequest {
                name: name.clone(),
                reason: reason.clone(),
                method,
                ..Default::default()
            };
            v.call_as(token, request).await.map(|_| None)?
        }
        Action::RevokeCard => {
            let request = RevokeCardRequest {
                name: name.clone(),
                reason: reason.clone(),
                ..Default::default()
            };
            v.call_as(token, request).await.map(|_| None)?
        }
        Action::Suspend => {
            let request = SuspendAccountRequest {
                name: name.clone(),
                reason: reason.clone(),
                ..Default::default()
            };
            v.call_as(token, request).await.map(|_| None)?
        }
    };
    if act.is_none() {
        return Ok(v.done(&url, ConsoleTexts::get(v.language()).done));
    }
    let compromised = action.asks_if_compromised().then(|| change_reason(&v));
    let request = CreateChangeRequestRequest {
        account: name,
        act: Some(ChangeAct { act }),
        reason,
        etag: v.field("etag").to_owned(),
        change_reason: compromised.transpose()?.unwrap_or_default().into(),
        ..Default::default()
    };
    create_request(&v, &login, request).await
}

/// Leads to the user's page, which then shows the owner's way back.
async fn report_stolen(v: &Visit, login: &Login, name: String, reason: String) -> Reply {
    let (t, url) = (ConsoleTexts::get(v.language()), account_url(&name));
    let done = if is_machine(&name) {
        t.machine_stolen_done
    } else {
        t.stolen_done
    };
    let request = ReportAccountStolenRequest {
        name,
        reason,
        ..Default::default()
    };
    v.call_as(&login.token, request).await?;
    Ok(v.done(&url, done))
}

async fn revoke_authenticator(v: &Visit, login: &Login, id: &str, reason: String) -> Reply {
    let (t, url) = (ConsoleTexts::get(v.language()), user_url(id));
    let request = RevokeAuthenticatorRequest {
        name: account_name(login, id),
        authenticator_id: v.required("channel")?,
        reason,
        ..Default::default()
    };
    match v.call_as(&login.token, request).await {
        Ok(_) if login.on_branch => {
            let text = format!("{} {}", t.done, t.revoke_on_branch);
            Ok(v.redirect_with(&url, Notice::new(Tone::Warning, &text)))
        }
        Ok(_) => Ok(v.done(&url, t.done)),
        Err(failure) if failure.is(ErrorReason::NoSuchAuthenticator) => {
            Ok(v.failed(&url, &Failure::Invalid(t.authenticator_gone), None))
        }
        Err(failure) => Err(failure),
    }
}

pub(super) async fn show_create(v: Visit) -> Reply {
    let roles = firm_roles(&v, &administrator(&v).await?).await?.into_iter();
    let roles = roles
        .map(|(role, label)| (format!("role-{role}"), label))
        .collect();
    let t = ConsoleTexts::get(v.language());
    v.page(t.create, Width::Narrow, &CreatePage { v: &v, t, roles })
        .await
}

pub(super) async fn create(v: Visit) -> Reply {
    let login = v.login().await?;
    let (texts, mut form) = (v.common(), crate::web::FormCheck::new(&v));
    // The cluster reports one error at a time, so the id is looked up on its own.
    let user_id = form.required("user_id");
    let name = account_name(&login, user_id.trim());
    let existing = v.call_as(&login.token, GetAccountRequest { name }).await;
    let is_malformed =
        matches!(&existing, Err(failure) if failure.is(ErrorReason::Malformed(RequestField::Name)));
    form.ensure(!is_malformed, "user_id", texts.bad_user_id);
    form.ensure(existing.is_err(), "user_id", texts.id_taken);
    let roles = firm_roles(&v, &login)
        .await?
        .into_iter()
        .map(|(role, _)| role);
    let account = NewAccount {
        title: form.required("title"),
        email: v.field("email").trim().to_owned(),
        roles: roles
            .filter(|role| !v.field(&format!("role-{role}")).is_empty())
            .collect(),
        leaving_date: v.field("leaving_date").to_owned(),
        ..NewAccount::default()
    };
    // This catches only slips. The cluster applies the full rules.
    let parts = account.email.split_once('@');
    let is_plausible = parts.is_some_and(|(name, domain)| !name.is_empty() && domain.contains('.'));
    form.ensure(
        account.email.is_empty() || is_plausible,
        "email",
        texts.bad_email,
    );
    let request = CreateChangeRequestRequest {
        account: account_name(&login, user_id.trim()),
        act: Some(ChangeAct {
            act: Some(Act::Create(account)),
        }),
        reason: form.required("reason"),
        ..Default::default()
    };
    form.finish()?;
    let reply = create_request(&v, &login, request).await;
    let is_over = ConsoleTexts::get(v.language()).leaving_date_over;
    reply.map_err(|failure| {
        failure
            .beside(ErrorReason::OtherParticipant, "user_id", texts.id_taken)
            .beside(ErrorReason::BadValues, "leaving_date", is_over)
    })
}

pub(super) async fn create_request(
    v: &Visit,
    login: &Login,
    request: CreateChangeRequestRequest,
) -> Reply {
    let name = match v.call_as(&login.token, request).await {
        Err(failure) if failure.is(ErrorReason::DuplicateRequest) => {
            return Err(Failure::Invalid(ConsoleTexts::get(v.language()).duplicate));
        }
        Err(failure) if failure.is(ErrorReason::RoleRefused) => {
            return Err(Failure::Invalid(
                ConsoleTexts::get(v.language()).role_refused,
            ));
        }
        made => made?.name,
    };
    let url = format!("/dms/requests/{}", format::last_segment(&name));
    Ok(v.done(&url, ConsoleTexts::get(v.language()).request_made))
}

fn rename(v: &Visit, name: String) -> Result<UpdateAccountRequest, Failure> {
    let account = Account {
        name,
        title: v.required("title")?,
        etag: v.field("etag").to_owned(),
        ..Default::default()
    };
    let paths = vec!["title".to_owned()];
    Ok(UpdateAccountRequest {
        account: Some(account),
        update_mask: Some(prost_types::FieldMask { paths }),
        ..Default::default()
    })
}

fn chosen_method(v: &Visit) -> Result<i32, Failure> {
    match v.field("method") {
        "otp" => Ok(Method::Otp.into()),
        "smartcard" => Ok(Method::Smartcard.into()),
        _ => Err(Failure::Invalid(v.common().incomplete)),
    }
}
