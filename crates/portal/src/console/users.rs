//! The page of one user or machine.

use askama::Template;
use axum::extract::Path;
use proto::account::v1::{Account, AccountStatus, MethodState, Reset};
use proto::admin::v1::ListAccountTokensRequest;

use super::accounts::{Tag, account_url, is_machine, stage};
use super::actions::{ACTIONS, Action, Situation};
use super::authenticators::{self, AuthenticatorRow};
use super::offers::{Note, Offers};
use super::requests::RequestView;
use crate::batch::suspension::SuspensionNote;
use crate::i18n::{CommonTexts, ConsoleTexts, ListTexts};
use crate::user::HoldNote;
use crate::web::{Reply, Tone, Visit, Width, format};

pub(super) struct UserRow<'a> {
    pub(super) account: &'a Account,
    pub(super) url: String,
    pub(super) login_names: Vec<&'a String>,
    pub(super) status: Tag,
    pub(super) stage: &'a str,
    pub(super) last_login: String,
}

impl<'a> UserRow<'a> {
    pub(super) fn new(v: &Visit, t: &ConsoleTexts, account: &'a Account) -> Self {
        let names = [&account.login_name, &account.second_login_name];
        Self {
            account,
            login_names: names.into_iter().filter(|it| !it.is_empty()).collect(),
            url: account_url(&account.name),
            status: match account.status() == AccountStatus::Active {
                true if wait_end(v, account).is_some() => Tag::new(t.must_wait, Tone::Warning),
                true if is_machine(&account.name) && account.keys.iter().all(|key| key.expired) => {
                    Tag::new(t.no_working_key, Tone::Warning)
                }
                true if !account.holds.is_empty() => Tag::new(t.partly_held, Tone::Warning),
                true | false => Tag::status(t, account.status()),
            },
            stage: stage(t, account.stage()),
            last_login: v.time(account.last_login_time),
        }
    }

    /// Marks an administrator's account that does not administer.
    pub(super) fn staff_note(&self, l: &ListTexts) -> Option<&'static str> {
        self.account
            .roles
            .iter()
            .find_map(|role| match role.as_str() {
                "tidemark/auditor" => Some(l.staff_auditor),
                "tidemark/help-desk" => Some(l.staff_hotline),
                _ => None,
            })
    }
}

/// When the account's wait after wrong passwords ends, if it has one now.
fn wait_end(v: &Visit, account: &Account) -> Option<String> {
    let now = v.config().cluster.request_ids().now_ms() / 1_000;
    let end = account
        .wait_end_time
        .filter(|end| end.seconds >= now.cast_signed())?;
    Some(format::time_as("%H:%M:%S", v.zone(), Some(end)))
}

#[derive(Template)]
#[template(path = "console/user.html")]
struct UserPage<'a> {
    v: &'a Visit,
    is_machine: bool,
    /// Each with the URL segment and title of its remedy.
    notes: Vec<(String, Option<(&'static str, &'static str)>)>,
    pending: Vec<RequestView<'a>>,
    needs_way_back: bool,
    holds: Vec<HoldNote>,
    t: &'a ConsoleTexts,
    user: UserRow<'a>,
    facts: Vec<(&'a str, String)>,
    authenticators: Vec<AuthenticatorRow<'a>>,
    c: &'a CommonTexts,
    /// Time, method, address and browser.
    logins: Vec<(String, &'a str, &'a str, &'a str)>,
    suspensions: Vec<SuspensionNote>,
    /// Each situation's heading and actions.
    menus: [(&'a str, Vec<MenuItem>); 4],
    /// The report of a theft, which stands apart.
    emergency: Vec<MenuItem>,
}

struct MenuItem {
    segment: &'static str,
    title: &'static str,
    /// Whether the action works at once, or needs an approval.
    hint: &'static str,
}

fn menu(t: &ConsoleTexts, situation: Situation, has: impl Fn(Action) -> bool) -> Vec<MenuItem> {
    let actions = ACTIONS.into_iter();
    let offered = actions.filter(|(_, action)| action.situation() == situation && has(*action));
    let item = |(segment, action): (&'static str, Action)| MenuItem {
        segment,
        title: action.texts(t).0,
        hint: if action.needs_approval() {
            t.with_approval
        } else {
            t.at_once
        },
    };
    offered.map(item).collect()
}

pub(super) async fn show(v: Visit, Path(id): Path<String>) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let offers = Offers::read(&v, &login, &id).await?;
    let account = &offers.account;
    let mut tokens = Vec::new();
    if account.status() != AccountStatus::Deleted {
        let name = account.name.clone();
        tokens = v
            .call_as(&login.token, ListAccountTokensRequest { name })
            .await?
            .tokens;
    }
    let logins = tokens.iter().map(|token| {
        let method = format::method(v.common(), token.method(), token.channel());
        (
            v.time(token.create_time),
            method,
            token.client_address.as_str(),
            format::or_none(&token.browser),
        )
    });
    let has = |action| {
        v.may_change() && offers.has(action) && (action != Action::EndLogins || !tokens.is_empty())
    };
    let is_machine = is_machine(&account.name);
    let headings = if is_machine {
        [
            t.machine_situation_login,
            t.machine_situation_details,
            t.machine_situation_key,
            t.machine_situation_leaving,
        ]
    } else {
        [
            t.situation_login,
            t.situation_details,
            t.situation_device,
            t.situation_leaving,
        ]
    };
    let [cannot_log_in, details, lost, leaving] = headings;
    let menus = [
        (cannot_log_in, Situation::CannotLogIn),
        (details, Situation::Details),
        (lost, Situation::LostDevice),
        (leaving, Situation::Leaving),
    ];
    let wait = wait_end(&v, account)
        .filter(|_| account.status() == AccountStatus::Active)
        .map(|end| Note {
            text: t.must_wait_until(&end),
            remedy: Some(Action::Unlock).filter(|unlock| offers.has(*unlock)),
        });
    let unused = (!account.log_in_by_date.is_empty()).then(|| Note {
        text: t.unused_warning(&account.log_in_by_date),
        remedy: None,
    });
    let notes = wait
        .into_iter()
        .chain(unused)
        .chain(offers.notes(t))
        .map(|note| {
            let wanted = note.remedy.filter(|_| v.may_change());
            let remedy = ACTIONS.iter().find(|(_, it)| Some(*it) == wanted);
            (note.text, remedy.map(|(url, it)| (*url, it.texts(t).0)))
        });
    let pending = offers.pending.iter();
    let mut facts = if is_machine {
        machine_facts(&v, t, account)
    } else {
        facts(&v, t, account)
    };
    if !account.roles.is_empty() {
        facts.push((t.roles, account.roles.join(", ")));
    } else if offers.has(Action::GrantRole) {
        facts.push((t.roles, t.none.to_owned()));
    }
    let page = UserPage {
        v: &v,
        is_machine,
        t,
        user: UserRow::new(&v, t, account),
        facts,
        holds: HoldNote::list(&v, &account.holds, &account.authenticators),
        needs_way_back: v.may_change() && offers.needs_way_back(),
        authenticators: authenticators::rows(&v, account),
        notes: notes.collect(),
        pending: pending.map(|it| RequestView::new(&v, t, it)).collect(),
        c: v.common(),
        logins: logins.collect(),
        suspensions: SuspensionNote::list(&v, offers.suspensions()),
        menus: menus.map(|(heading, situation)| (heading, menu(t, situation, has))),
        emergency: menu(t, Situation::Theft, has),
    };
    v.page(&account.user_id, Width::Wide, &page).await
}

/// The facts that the firm's developers need to configure the program.
fn machine_facts(v: &Visit, t: &ConsoleTexts, machine: &Account) -> Vec<(&'static str, String)> {
    let mut facts = vec![
        (t.client_id, machine.client_id.clone()),
        (
            t.token_endpoint,
            format!("{}/oauth2/token", v.config().origin()),
        ),
        (t.last_login, v.time(machine.last_login_time)),
    ];
    let leaves = Some(machine.leaving_date.clone()).filter(|day| !day.is_empty());
    facts.extend(leaves.map(|day| (t.leaving_date, day)));
    facts
}

fn facts(v: &Visit, t: &ConsoleTexts, account: &Account) -> Vec<(&'static str, String)> {
    let method = |method, channel| format::method(v.common(), method, channel).to_owned();
    let email = Some(account.email.as_str()).filter(|email| !email.is_empty());
    let card = if account.has_card {
        t.registered
    } else {
        t.none
    };
    let mut facts = vec![
        (t.email, email.unwrap_or(t.none).to_owned()),
        (t.stage, stage(t, account.stage()).to_owned()),
        (t.authenticators, authenticators::kinds(v, t, account)),
        (t.card, card.to_owned()),
        (t.last_login, v.time(account.last_login_time)),
    ];
    if let Some(codes) = &account.recovery_codes {
        facts.push((
            t.recovery_codes,
            authenticators::recovery_state(v, t, codes),
        ));
    }
    for (term, name) in [
        (t.login_name, &account.login_name),
        (t.second_login_name, &account.second_login_name),
    ] {
        facts.extend((!name.is_empty()).then(|| (term, name.clone())));
    }
    if account.credentials_import_time.is_some() {
        facts.push((
            t.credentials_imported,
            v.time(account.credentials_import_time),
        ));
    }
    if !account.leaving_date.is_empty() {
        facts.push((t.leaving_date, account.leaving_date.clone()));
    }
    if account.email_codes_from_time.is_some() {
        facts.push((t.codes_from, v.time(account.email_codes_from_time)));
    }
    match account.reset() {
        Reset::Password => facts.push((t.pending_reset, t.reset_password.to_owned())),
        Reset::Channel => facts.push((t.pending_reset, t.reset_channel.to_owned())),
        Reset::Unspecified => {}
    }
    for switch in &account.method_switches {
        if switch.state() == MethodState::Off {
            facts.push((t.switched_off, method(switch.method(), Default::default())));
        }
    }
    facts
}
