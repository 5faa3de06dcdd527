//! The firm's machines: their list, their creation, and new keys. `users` and `actions` serve a
//! machine's page and its other forms.

use askama::Template;
use proto::account::v1::{Account, AccountClass};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    AccountFilter, ChangeAct, CreateChangeRequestRequest, ListAccountsRequest, ListRolesRequest,
    NewAccount, NewMachineKey,
};
use proto::{ErrorReason, RequestField};

use super::accounts::{administrator, machine_name};
use super::actions::{Action, create_request};
use super::users::UserRow;
use crate::i18n::ConsoleTexts;
use crate::web::{Failure, FormCheck, Login, Reply, Visit, Width};

pub(super) const PATH: &str = "/dms/machines";
/// One page holds all the machines that a firm can have.
const PAGE_SIZE: i32 = 500;

#[derive(Template)]
#[template(path = "console/machines.html")]
struct MachinesPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    /// Each machine, with the last days of its keys.
    rows: Vec<(UserRow<'a>, String)>,
}

#[derive(Template)]
#[template(path = "console/create_machine.html")]
struct CreatePage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    on_branch: bool,
    /// Each role's field name and label.
    roles: Vec<(String, String)>,
}

/// Reads all of the firm's machines.
pub(super) async fn read(v: &Visit, login: &Login) -> Result<Vec<Account>, Failure> {
    let request = ListAccountsRequest {
        parent: login.participant(),
        page_size: PAGE_SIZE,
        filter: Some(AccountFilter {
            account_class: AccountClass::Machine.into(),
            ..Default::default()
        }),
        ..Default::default()
    };
    Ok(v.call_as(&login.token, request).await?.accounts)
}

pub(super) fn last_days(t: &ConsoleTexts, machine: &Account) -> String {
    let days = Vec::from_iter(machine.keys.iter().map(|key| key.last_day.as_str()));
    if days.is_empty() {
        t.no_key.to_owned()
    } else {
        days.join(", ")
    }
}

pub(super) async fn list(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let machines = read(&v, &login).await?;
    let rows = machines
        .iter()
        .map(|one| (UserRow::new(&v, t, one), last_days(t, one)));
    let page = MachinesPage {
        v: &v,
        t,
        rows: rows.collect(),
    };
    v.page(v.common().nav_machines, Width::Wide, &page).await
}

/// Returns the roles of the APIs that accept machines, each with its label.
async fn offered_roles(v: &Visit, login: &Login) -> Result<Vec<(String, String)>, Failure> {
    let parent = login.participant();
    let listed = v.call_as(&login.token, ListRolesRequest { parent }).await?;
    let apis = listed.applications.iter().filter(|one| one.machines);
    let roles = apis.flat_map(|api| {
        let roles = api.roles.iter();
        roles.map(|role| (role.clone(), format!("{role} ({})", api.label)))
    });
    Ok(roles.collect())
}

pub(super) async fn show_create(v: Visit) -> Reply {
    let (login, t) = (administrator(&v).await?, ConsoleTexts::get(v.language()));
    let roles = offered_roles(&v, &login).await?.into_iter();
    let page = CreatePage {
        v: &v,
        t,
        on_branch: login.on_branch,
        roles: roles
            .map(|(role, label)| (format!("role-{role}"), label))
            .collect(),
    };
    v.page(t.create_machine, Width::Narrow, &page).await
}

pub(super) async fn create(v: Visit) -> Reply {
    let login = v.login().await?;
    let roles = offered_roles(&v, &login)
        .await?
        .into_iter()
        .map(|(role, _)| role);
    let mut form = FormCheck::new(&v);
    let name = machine_name(&login, form.required("user_id").trim());
    let machine = NewAccount {
        title: form.required("title"),
        key: Some(read_key(&v, &mut form)),
        roles: roles
            .filter(|role| !v.field(&format!("role-{role}")).is_empty())
            .collect(),
        ..NewAccount::default()
    };
    let reason = form.required("reason");
    form.finish()?;
    let reply = request_with_key(&v, &login, name, Act::Create(machine), reason).await;
    reply.map_err(|failure| {
        failure.beside(
            ErrorReason::OtherParticipant,
            "user_id",
            v.common().id_taken,
        )
    })
}

pub(super) async fn add_key(v: &Visit, login: &Login, name: String, reason: String) -> Reply {
    let mut form = FormCheck::new(v);
    let key = read_key(v, &mut form);
    form.finish()?;
    request_with_key(v, login, name, Act::AddKey(key), reason).await
}

/// The nodes refuse every form of a private key. The commonest does not even travel to them.
fn read_key(v: &Visit, form: &mut FormCheck<'_>) -> NewMachineKey {
    let (t, text) = (ConsoleTexts::get(v.language()), v.field("public_key"));
    form.ensure(!text.trim().is_empty(), "public_key", t.enter_public_key);
    form.ensure(
        !text.contains("PRIVATE KEY"),
        "public_key",
        t.key_is_private,
    );
    NewMachineKey {
        public_key: text.to_owned(),
        last_day: v.field("last_day").to_owned(),
        ..NewMachineKey::default()
    }
}

async fn request_with_key(
    v: &Visit,
    login: &Login,
    account: String,
    act: Act,
    reason: String,
) -> Reply {
    let t = ConsoleTexts::get(v.language());
    if login.on_branch {
        return Err(Failure::Invalid(t.keys_on_branch));
    }
    let request = CreateChangeRequestRequest {
        account,
        act: Some(ChangeAct { act: Some(act) }),
        reason,
        ..Default::default()
    };
    create_request(v, login, request).await.map_err(|failure| {
        let Failure::Cluster(error) = &failure else {
            return failure;
        };
        // Only the node knows which of many rules the key breaks.
        let cause = error
            .violations()
            .next()
            .map_or(error.message(), |(_, cause)| cause);
        let cause = translate(t, cause).map_or_else(|| cause.to_owned(), str::to_owned);
        failure
            .beside(
                ErrorReason::Malformed(RequestField::PublicKey),
                "public_key",
                &cause,
            )
            .beside(ErrorReason::BadValues, "public_key", &cause)
            .beside(
                ErrorReason::Malformed(RequestField::LastDay),
                "last_day",
                v.common().bad_leaving_date,
            )
    })
}

/// Returns the catalogue's text for a node's refusal of a key. They share two error reasons.
fn translate(t: &ConsoleTexts, cause: &str) -> Option<&'static str> {
    let texts = [
        ("is a private key", t.key_is_private),
        ("BEGIN PUBLIC KEY", t.key_unreadable),
        ("has several", t.key_several),
        ("2048", t.key_unsupported),
        ("removed before", t.key_removed_before),
        ("already has this key", t.key_in_use),
        ("last day", t.key_last_day_refused),
        ("keys; remove", t.keys_at_limit),
        ("machines; delete", t.machines_at_limit),
    ];
    texts
        .into_iter()
        .find_map(|(words, text)| cause.contains(words).then_some(text))
}

/// Returns an action's explanation, if the one for people does not fit a machine.
pub(super) fn explanation(t: &ConsoleTexts, action: Action) -> Option<&'static str> {
    let texts = [
        (Action::ReportStolen, t.machine_stolen_text),
        (Action::Suspend, t.machine_suspend_text),
        (Action::Delete, t.machine_delete_text),
        (Action::RemoveRole, t.machine_remove_role_text),
        (Action::SetLeavingDate, t.machine_leaving_date_text),
    ];
    texts
        .into_iter()
        .find_map(|(one, text)| (one == action).then_some(text))
}

/// Describes a requested key for its checker.
pub(super) fn describe_key(t: &ConsoleTexts, key: &NewMachineKey) -> String {
    format!(
        "{} {} · {}: {}",
        key.key_type, key.key_id, t.key_last_day, key.last_day
    )
}
