//! The maker-checker inbox: list, approve, reject and withdraw change requests.

use askama::Template;
use axum::extract::Path;
use proto::ErrorReason;
use proto::account::v1::{Account, ChangeReason, Channel, Method, MethodState};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    ChangeRequest, ChangeRequestState, GetChangeRequestRequest, ListChangeRequestsRequest,
    NewAccount, RejectChangeRequestRequest, WithdrawChangeRequestRequest,
};

use super::accounts::{Tag, account_url, is_machine};
use super::machines::describe_key;
use crate::batch::suspension::SuspensionNote;
use crate::i18n::ConsoleTexts;
use crate::user::{Operation, begin_step_up};
use crate::web::{Failure, Login, Reply, Tone, Visit, Width, format};

#[derive(Template)]
#[template(path = "console/requests.html")]
struct RequestsPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    rows: Vec<RequestView<'a>>,
    next: Option<String>,
}

#[derive(Template)]
#[template(path = "console/request.html")]
struct RequestPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    request: RequestView<'a>,
    open: bool,
    own: bool,
}

pub(super) struct RequestView<'a> {
    pub(super) id: &'a str,
    pub(super) title: &'static str,
    pub(super) user_id: &'a str,
    pub(super) person: &'a str,
    /// Absent if the user is yet to be created.
    user_url: Option<String>,
    is_machine: bool,
    brings_key: bool,
    /// The value that would be replaced. It is known only while the request is open.
    pub(super) old: String,
    pub(super) new: String,
    /// For an open request, the account's restrictions and roles now and after an approval.
    pub(super) access: Option<(String, String)>,
    pub(super) maker: &'a str,
    pub(super) created: String,
    pub(super) state: Tag,
    /// Why the open request cannot be approved.
    pub(super) obstacle: Option<&'static str>,
    pub(super) address_shared: bool,
    /// For an open resume, why the account is suspended.
    pub(super) suspensions: Vec<SuspensionNote>,
    pub(super) rejection_reason: &'a str,
    batch_size: u32,
    pub(super) grants_role: bool,
    pub(super) sets_leaving_date: bool,
    pub(super) batch_title: &'static str,
    /// The rest of what the checker approves, and the decision if there is one.
    facts: Vec<(&'static str, String)>,
}

impl<'a> RequestView<'a> {
    pub(super) fn new(v: &Visit, t: &ConsoleTexts, request: &'a ChangeRequest) -> Self {
        let act = request.act.as_ref().and_then(|act| act.act.as_ref());
        let (subject, nobody) = (request.subject.as_ref(), Account::default());
        let (mut title, old, new) = describe(v, t, act, subject.unwrap_or(&nobody));
        let is_machine = is_machine(&request.account);
        if is_machine && title == t.create {
            title = t.create_machine;
        }
        let is_open = request.state() == ChangeRequestState::Open;
        let mut facts = Vec::new();
        if let (Some(Act::Resume(_)), Some(account), true) = (act, subject, is_open)
            && !account.leaving_date.is_empty()
        {
            facts.push((
                t.leaving_date,
                format!("{} · {}", account.leaving_date, t.resume_clears_date),
            ));
        }
        facts.push((t.reason, request.reason.clone()));
        match request.change_reason() {
            // A first address replaces nothing.
            _ if matches!(act, Some(Act::SetEmail(_))) && old == t.none => {}
            ChangeReason::LostOrCompromised => facts.push((t.why, t.why_lost.to_owned())),
            ChangeReason::Routine => facts.push((t.why, t.why_routine.to_owned())),
            ChangeReason::Unspecified => {}
        }
        if request.decider.is_empty() {
            facts.push((t.expires, v.time(request.expire_time)));
        } else {
            let (who, when) = (format::actor(&request.decider), v.time(request.decide_time));
            facts.push((t.decided_by, format!("{who}, {when}")));
        }
        if !request.rejection_reason.is_empty() {
            facts.push((t.rejection_reason, request.rejection_reason.clone()));
        }
        Self {
            id: format::last_segment(&request.name),
            title,
            user_id: format::last_segment(&request.account),
            person: match act {
                Some(Act::Create(new)) => &new.title,
                _ => subject.map_or("", |account| &account.title),
            },
            user_url: subject.map(|account| account_url(&account.name)),
            is_machine,
            brings_key: brings_key(request),
            old: if is_open {
                old
            } else {
                format::NONE.to_owned()
            },
            new,
            access: request.subject_after.as_ref().map(|after| {
                let before = subject.map(|account| describe_access(v, t, account));
                (
                    before.unwrap_or_else(|| t.none.to_owned()),
                    describe_access(v, t, after),
                )
            }),
            obstacle: obstacle(t, request),
            address_shared: request.address_shared,
            suspensions: SuspensionNote::list(v, &request.suspensions),
            rejection_reason: &request.rejection_reason,
            batch_size: request.batch_size,
            grants_role: matches!(act, Some(Act::GrantRole(_))),
            sets_leaving_date: matches!(act, Some(Act::SetLeavingDate(_))),
            batch_title: match act {
                Some(Act::GrantRole(_)) => t.role_batch,
                Some(Act::ConfirmAccess(_)) => v.common().nav_access_review,
                Some(Act::Create(_)) => t.joiner_batch,
                Some(Act::SetLeavingDate(_)) => t.leaver_batch,
                _ => t.batch,
            },
            maker: format::actor(&request.maker),
            created: v.time(request.create_time),
            state: match request.state() {
                ChangeRequestState::Open | ChangeRequestState::Unspecified => {
                    Tag::new(t.waiting, Tone::Warning)
                }
                ChangeRequestState::Approved => Tag::new(t.approved, Tone::Good),
                ChangeRequestState::Rejected => Tag::new(t.rejected, Tone::Bad),
                ChangeRequestState::Withdrawn => Tag::new(t.withdrawn, Tone::Neutral),
                ChangeRequestState::Expired => Tag::new(t.expired, Tone::Neutral),
            },
            facts,
        }
    }
}

/// Returns the change's title, and its old and new value.
fn describe(
    v: &Visit,
    t: &ConsoleTexts,
    act: Option<&Act>,
    account: &Account,
) -> (&'static str, String, String) {
    let method = |number: i32, state: &str| {
        let method = Method::try_from(number).unwrap_or_default();
        let name = format::method(v.common(), method, Channel::Unspecified);
        format!("{name}: {state}")
    };
    let or_none = |text: &str| if text.is_empty() { t.none } else { text }.to_owned();
    let texts = |title, old: &str, new: &str| (title, old.to_owned(), new.to_owned());
    let status = Tag::status(t, account.status()).text;
    let kinds = super::authenticators::kinds(v, t, account);
    match act {
        Some(Act::Create(new)) => (t.create, t.none.to_owned(), describe_joiner(t, new)),
        Some(Act::SetLeavingDate(day)) => (
            t.set_leaving_date,
            or_none(&account.leaving_date),
            or_none(day),
        ),
        Some(Act::Resume(_)) => texts(t.resume, status, t.active),
        Some(Act::Unlock(it)) => (t.unlock, method(*it, t.has_failures), method(*it, t.active)),
        Some(Act::SetEmail(email)) => (t.set_email, or_none(&account.email), email.clone()),
        Some(Act::RegisterCard(card)) => {
            let old = if account.has_card {
                t.registered
            } else {
                t.none
            };
            texts(t.register_card, old, &card.number)
        }
        Some(Act::ResetPassword(_)) => texts(t.reset_password, t.in_use, t.user_sets_new),
        Some(Act::ResetChannel(_)) => texts(t.reset_channel, &kinds, t.all_removed),
        Some(Act::ResetBoth(_)) => texts(t.reset_both, &kinds, t.all_removed),
        Some(Act::Delete(_)) => texts(t.delete, status, t.deleted),
        Some(Act::AllowMethod(it)) => (
            t.allow_method,
            method(*it, t.switched_off),
            method(*it, t.active),
        ),
        Some(Act::GrantRole(role)) => {
            let held = or_none(&account.roles.join(", "));
            (t.grant_role, held, format!("+ {role}"))
        }
        Some(Act::AddKey(key)) => {
            let held = Vec::from_iter(account.keys.iter().map(|key| key.key_id.as_str()));
            (
                t.add_key,
                or_none(&held.join(", ")),
                format!("+ {}", describe_key(t, key)),
            )
        }
        Some(Act::ConfirmAccess(access)) => {
            let roles = or_none(&access.roles.join(", "));
            texts(v.common().nav_access_review, &roles, &roles)
        }
        None => texts(t.request, "", ""),
    }
}

/// The account's status, roles and other restrictions, on one line.
fn describe_access(v: &Visit, t: &ConsoleTexts, account: &Account) -> String {
    let roles = account.roles.join(", ");
    let mut parts = vec![
        Tag::status(t, account.status()).text.to_owned(),
        format!(
            "{}: {}",
            t.roles,
            if roles.is_empty() { t.none } else { &roles }
        ),
    ];
    if !account.leaving_date.is_empty() {
        parts.push(format!("{}: {}", t.leaving_date, account.leaving_date));
    }
    for switch in &account.method_switches {
        let name = format::method(v.common(), switch.method(), Channel::Unspecified);
        let state = match switch.state() {
            MethodState::Off => t.switched_off,
            MethodState::On | MethodState::Unspecified => t.active,
        };
        parts.push(match switch.effective_time {
            Some(from) => format!("{name}: {}", t.state_from(state, &v.time(Some(from)))),
            None => format!("{name}: {state}"),
        });
    }
    parts.join(" · ")
}

/// Everything that a new user would get, so that the checker of a batch sees it in one row.
pub(super) fn describe_joiner(t: &ConsoleTexts, new: &NewAccount) -> String {
    let mut text = match &new.key {
        Some(key) => describe_key(t, key),
        None if new.email.is_empty() => t.stage_no_email.to_owned(),
        None => new.email.clone(),
    };
    for (term, value) in [
        (t.roles, &new.roles.join(", ")),
        (t.leaving_date, &new.leaving_date),
    ] {
        if !value.is_empty() {
            text.push_str(&format!(" · {term}: {value}"));
        }
    }
    text
}

fn brings_key(request: &ChangeRequest) -> bool {
    let act = request.act.as_ref().and_then(|act| act.act.as_ref());
    matches!(
        act,
        Some(Act::AddKey(_) | Act::Create(NewAccount { key: Some(_), .. }))
    )
}

fn obstacle(t: &ConsoleTexts, request: &ChangeRequest) -> Option<&'static str> {
    match ErrorReason::parse(&request.approval_refusal) {
        None if request.approval_refusal.is_empty() => None,
        Some(ErrorReason::MakerIsChecker) => None,
        Some(ErrorReason::MakerNotActive) => Some(t.obstacle_maker),
        Some(ErrorReason::EmailJustChanged) => Some(t.obstacle_email),
        Some(ErrorReason::RoleRefused) => Some(t.role_refused),
        Some(ErrorReason::BadValues) if brings_key(request) => Some(t.obstacle_key),
        _ => Some(t.obstacle_outdated),
    }
}

/// The state that the page's filter selects.
pub(super) fn shown_state(v: &Visit) -> ChangeRequestState {
    match v.query("show") {
        "all" => ChangeRequestState::Unspecified,
        _ => ChangeRequestState::Open,
    }
}

pub(super) async fn list(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let request = ListChangeRequestsRequest {
        parent: login.participant(),
        state: shown_state(&v).into(),
        page_token: v.query("page").to_owned(),
        group_batches: true,
        ..Default::default()
    };
    let found = v.call_as(&login.token, request).await?;
    let next = [("show", v.query("show")), ("page", &found.next_page_token)];
    let rows = found.change_requests.iter();
    let page = RequestsPage {
        v: &v,
        t,
        rows: rows
            .map(|request| RequestView::new(&v, t, request))
            .collect(),
        next: (!found.next_page_token.is_empty()).then(|| format::url("/dms/requests", &next)),
    };
    v.page(v.common().nav_requests, Width::Wide, &page).await
}

pub(super) async fn show(v: Visit, Path(id): Path<String>) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let request = get_request(&v, &login, &id).await?;
    // Only the review's page shows the removals that an approval also reviews.
    if crate::batch::confirmation(&request).is_some() {
        return Ok(v.redirect(&super::access_review::batch_url(&request.name)));
    }
    let page = RequestPage {
        v: &v,
        t,
        request: RequestView::new(&v, t, &request),
        open: request.state() == ChangeRequestState::Open,
        own: format::actor(&request.maker) == login.user_id(),
    };
    v.page(page.request.title, Width::Narrow, &page).await
}

pub(super) async fn decide(v: Visit, Path(id): Path<String>) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let found = get_request(&v, &login, &id).await?;
    // Checked here too, so that nobody spends a code on a request that is already decided.
    if found.state() != ChangeRequestState::Open {
        return Err(Failure::Invalid(v.common().request_decided));
    }
    let obstacle = obstacle(t, &found);
    let ChangeRequest { name, account, .. } = found;
    let url = format!("/dms/requests/{}", format::last_segment(&name));
    match v.field("decision") {
        "approve" => {
            obstacle.map_or(Ok(()), |why| Err(Failure::Invalid(why)))?;
            let operation = Operation::Approve {
                request: name,
                account,
            };
            begin_step_up(&v, &login, operation, url).await
        }
        "reject" => {
            let reason = v.required("reason")?;
            let request = RejectChangeRequestRequest {
                name,
                reason,
                ..Default::default()
            };
            v.call_as(&login.token, request).await?;
            Ok(v.done(&url, t.request_rejected))
        }
        "withdraw" => {
            let request = WithdrawChangeRequestRequest {
                name,
                ..Default::default()
            };
            v.call_as(&login.token, request).await?;
            Ok(v.done(&url, t.request_withdrawn))
        }
        _ => Err(Failure::Invalid(v.common().incomplete)),
    }
}

async fn get_request(v: &Visit, login: &Login, id: &str) -> Result<ChangeRequest, Failure> {
    let name = format!("changeRequests/{id}");
    let response = v
        .call_as(&login.token, GetChangeRequestRequest { name })
        .await?;
    response.change_request.ok_or(Failure::NotFound)
}
