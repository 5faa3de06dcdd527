//! The maker-checker inbox: list, approve, reject and withdraw change requests.

use askama::Template;
use axum::extract::Path;
use proto::account::v1::{ChangeReason, Channel, Method};
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    ChangeRequest, ChangeRequestState, GetChangeRequestRequest, ListChangeRequestsRequest,
    RejectChangeRequestRequest, WithdrawChangeRequestRequest,
};

use super::accounts::Tag;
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

struct RequestView<'a> {
    id: &'a str,
    title: &'static str,
    user_id: &'a str,
    maker: &'a str,
    created: String,
    state: Tag,
    /// Everything that the checker approves, and the decision if there is one.
    facts: Vec<(&'static str, String)>,
}

impl<'a> RequestView<'a> {
    fn new(v: &Visit, t: &ConsoleTexts, request: &'a ChangeRequest) -> Self {
        let (title, mut facts) = describe(v, t, request);
        facts.push((t.reason, request.reason.clone()));
        match request.change_reason() {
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

/// Returns the change's title and its arguments.
fn describe(
    v: &Visit,
    t: &ConsoleTexts,
    request: &ChangeRequest,
) -> (&'static str, Vec<(&'static str, String)>) {
    let method = |number: i32| {
        let method = Method::try_from(number).unwrap_or_default();
        let name = format::method(v.common(), method, Channel::Unspecified);
        vec![(t.method, name.to_owned())]
    };
    match request.act.as_ref().and_then(|act| act.act.as_ref()) {
        Some(Act::Create(new)) => (
            t.create,
            vec![(t.name, new.title.clone()), (t.email, new.email.clone())],
        ),
        Some(Act::Resume(_)) => (t.resume, Vec::new()),
        Some(Act::Unlock(number)) => (t.unlock, method(*number)),
        Some(Act::SetEmail(email)) => (t.set_email, vec![(t.email, email.clone())]),
        Some(Act::RegisterCard(card)) => (t.register_card, vec![(t.card, card.number.clone())]),
        Some(Act::ResetPassword(_)) => (t.reset_password, Vec::new()),
        Some(Act::ResetChannel(_)) => (t.reset_channel, Vec::new()),
        Some(Act::ResetBoth(_)) => (t.reset_both, Vec::new()),
        Some(Act::Delete(_)) => (t.delete, Vec::new()),
        Some(Act::AllowMethod(number)) => (t.allow_method, method(*number)),
        None => (t.request, Vec::new()),
    }
}

pub(super) async fn list(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let state = match v.query("show") {
        "all" => ChangeRequestState::Unspecified,
        _ => ChangeRequestState::Open,
    };
    let request = ListChangeRequestsRequest {
        parent: login.participant(),
        state: state.into(),
        page_token: v.query("page").to_owned(),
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
    let ChangeRequest { name, account, .. } = found;
    let url = format!("/dms/requests/{}", format::last_segment(&name));
    match v.field("decision") {
        "approve" => {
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
