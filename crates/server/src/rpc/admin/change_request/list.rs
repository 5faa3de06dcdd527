//! Reads change requests, as the caller may see and decide them.

use std::sync::Arc;

use domain::audit::help_desk;
use domain::directory::account::By;
use domain::directory::change_request::{Act, ChangeRequest, approval_refusal, preview};
use domain::primitives::id::ChangeRequestId;
use domain::{Rejection, State, UnixMs};
use proto::admin::v1 as admin;

use super::shared_address::{self, wanted_by};
use super::{access_review, read_name, to_message};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::{CallHead, RpcCall};
use crate::rpc::fields::AccountPath;
use crate::rpc::paging;
use crate::rpc::scope::AdminScope;

/// The caller, and the state that it reads.
struct Reader<'a> {
    state: &'a Arc<State>,
    now: UnixMs,
    scope: AdminScope,
    /// The caller, if it is a delegated administrator who may decide requests.
    checker: Option<By>,
}

impl<'a> Reader<'a> {
    fn new(edge: &Edge, call: &CallHead, state: &'a Arc<State>) -> Result<Self, Refusal> {
        let now = edge.now(state);
        let scope = AdminScope::of_caller(call, state, now)?;
        let checker = match scope {
            AdminScope::All => None,
            AdminScope::UsersOf(_) => {
                let token = call.live_token(state, now)?;
                help_desk::administers(state, token).then(|| By::Account(token.account.clone()))
            }
        };
        Ok(Self {
            state,
            now,
            scope,
            checker,
        })
    }

    /// A delegated administrator sees only requests about the users of their own firm.
    fn sees(&self, request: &ChangeRequest) -> bool {
        self.scope.covers(&request.participant, request.class)
    }

    fn find(&self, id: &ChangeRequestId) -> Result<&'a ChangeRequest, Refusal> {
        let found = self.state.change_requests().get(id, self.now);
        let missing = || Refusal::rejected(Rejection::NoSuchChangeRequest, self.now);
        found.filter(|it| self.sees(it)).ok_or_else(missing)
    }

    fn refusal(&self, request: &ChangeRequest) -> Option<Rejection> {
        approval_refusal(self.state, self.now, request, self.checker.as_ref()?)
    }

    fn message(&self, request: &ChangeRequest) -> admin::ChangeRequest {
        // Another firm may have taken the id of an account that is yet to be created.
        let subject = self.state.account(&request.account);
        let subject = subject.filter(|account| self.scope.contains(account));
        let refusal = self.refusal(request).filter(|_| request.open(self.now));
        let reason = |refusal| Refusal::rejected(refusal, self.now).reason();
        let resumed = subject.filter(|_| request.act == Act::Resume && request.open(self.now));
        let mut message = admin::ChangeRequest {
            suspensions: resumed
                .map(|account| convert::suspension::suspensions(self.state, account))
                .unwrap_or_default(),
            subject: subject.map(|account| convert::account(self.state, account)),
            approval_refusal: refusal.map(reason).unwrap_or_default(),
            ..to_message(request, self.now)
        };
        access_review::complete(&mut message, self.state, self.now, request);
        message
    }

    /// The account as the open request's approval would leave it.
    fn subject_after(&self, request: &ChangeRequest) -> Option<proto::account::v1::Account> {
        let after = request.open(self.now).then(|| {
            // A confirmation changes no access, and a page has hundreds of them.
            if request.is_confirmation() {
                return State::clone(self.state);
            }
            preview(self.state, self.now, request)
        })?;
        let subject = after.account(&request.account);
        subject
            .filter(|account| self.scope.contains(account))
            .map(|account| convert::account(&after, account))
    }

    /// Like `message`, with each request's effect. Marks the shared addresses for a delegated
    /// administrator.
    async fn messages(
        &self,
        edge: &Edge,
        requests: &[&ChangeRequest],
    ) -> Result<Vec<admin::ChangeRequest>, Refusal> {
        let mut messages: Vec<_> = requests
            .iter()
            .map(|it| admin::ChangeRequest {
                subject_after: self.subject_after(it),
                ..self.message(it)
            })
            .collect();
        if let AdminScope::UsersOf(firm) = &self.scope {
            let wanted = requests.iter().map(|it| wanted_by(it, self.now));
            let wanted: Vec<_> = wanted.collect();
            let all = wanted.iter().flatten().cloned().collect();
            let shared = shared_address::find(edge, self.state, (firm, self.now), all).await?;
            for (message, wanted) in messages.iter_mut().zip(wanted) {
                message.address_shared = wanted.is_some_and(|it| shared.contains(&it));
            }
        }
        Ok(messages)
    }

    /// The requests that a list selects, oldest first.
    fn select(
        &self,
        body: &admin::ListChangeRequestsRequest,
    ) -> Result<Vec<&'a ChangeRequest>, Refusal> {
        use admin::ChangeRequestState as Wanted;
        let wanted = Wanted::try_from(body.state)
            .map_err(|_| Refusal::malformed(Field::Other("state"), "a CHANGE_REQUEST_STATE"))?;
        let account = match body.account.as_str() {
            "" => None,
            name => Some(AccountPath::parse(name)?.resolve(self.state, &self.scope)?),
        };
        let batch = match body.batch.as_str() {
            "" => None,
            name => Some(self.find(&read_name(name)?)?.batch()),
        };
        let all = self.state.change_requests();
        let mut selected: Vec<&ChangeRequest> =
            match self.scope.participant(&body.parent, self.now)? {
                Some(firm) => all.of_participant(&firm, self.now).collect(),
                None => all.iter().collect(),
            };
        selected.retain(|it| {
            self.sees(it)
                && (account.as_ref())
                    .is_none_or(|name| name.as_ref().is_some_and(|name| it.account == name.id))
                && batch.is_none_or(|batch| it.batch() == batch)
                && (wanted == Wanted::Unspecified || super::state_of(it, self.now) == wanted)
        });
        selected.sort_by(|one, other| order(one).cmp(&order(other)));
        Ok(selected)
    }
}

/// The order of a list, which keeps each batch together.
fn order(request: &ChangeRequest) -> impl Ord + '_ {
    let maker = match &request.maker {
        By::Account(id) => id.as_str(),
        By::Operator(id) => id.as_str(),
        By::Policy => "",
    };
    let batch = (request.made_at, maker, request.is_confirmation());
    (batch, &request.account, request.id)
}

pub(super) async fn get(
    edge: &Edge,
    call: RpcCall<admin::GetChangeRequestRequest>,
) -> Result<admin::GetChangeRequestResponse, Refusal> {
    let id = read_name(&call.body.name)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let reader = Reader::new(edge, &call, &state)?;
    let found = reader.find(&id)?;
    let account = Some(found.account.clone());
    edge.reads()
        .record_for_account(&call, &state, &call.body.name, 1, account)?;
    Ok(admin::GetChangeRequestResponse {
        change_request: reader.messages(edge, &[found]).await?.pop(),
    })
}

pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<admin::ListChangeRequestsRequest>,
) -> Result<admin::ListChangeRequestsResponse, Refusal> {
    let body = &call.body;
    let size = paging::read_size(body.page_size)?;
    let after: Option<ChangeRequestId> = paging::read_token(&body.page_token)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let reader = Reader::new(edge, &call, &state)?;
    let selected = reader.select(body)?;
    let is_approvable =
        |it: &&ChangeRequest| reader.checker.is_some() && reader.refusal(it).is_none();
    // Hundreds of confirmations would hide the one reset for which somebody is waiting.
    let approvable = selected
        .chunk_by(|one, next| one.is_confirmation() && one.batch() == next.batch())
        .filter(|group| group.iter().any(is_approvable));
    let mut response = admin::ListChangeRequestsResponse {
        approvable_count: count(approvable.count()),
        ..admin::ListChangeRequestsResponse::default()
    };
    // A number names nobody, so reading it is not recorded.
    if body.count_only {
        return Ok(response);
    }
    // If the last page's request has been removed for its age, so have the oldest ones before it.
    let after = after.and_then(|id| reader.find(&id).ok());
    let groups = selected.chunk_by(|one, next| body.group_batches && one.batch() == next.batch());
    let groups = groups.filter_map(|group| Some((*group.first()?, *group.last()?, group.len())));
    let later = groups.filter(|(first, ..)| after.is_none_or(|it| order(it) < order(first)));
    let (page, next_page_token) = paging::take(later, size, |(_, last, _)| last.id.to_string());
    let about = format!("{} {}", body.parent, body.state().as_str_name());
    edge.reads().record(&call, &state, &about, page.len())?;
    response.change_requests = if body.group_batches {
        let message = |(first, _, size)| admin::ChangeRequest {
            batch_size: count(size),
            ..reader.message(first)
        };
        page.into_iter().map(message).collect()
    } else {
        let requests: Vec<_> = page.into_iter().map(|(request, ..)| request).collect();
        reader.messages(edge, &requests).await?
    };
    response.next_page_token = next_page_token;
    Ok(response)
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
