//! `RegistrationService`: registers, retires and deletes callers and their keys.

use domain::access::approval;
use domain::access::approval::Act;
use domain::access::registration::{Command, Holder, Registering, Registration, deletion_of};
use domain::auth::portal::Portal;
use domain::primitives::id::{BackEndId, FrontEndId, OperatorId, ScriptId};
use domain::topology::cluster::KeyPin;
use domain::{Answer, Rejection, State};
use proto::operator::v1 as operator;
use proto::operator::v1::registration_service_server::RegistrationService;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, ApprovalRequest, approval_request};
use crate::edge::read_log::ReadRecord;
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge, WriteMode};
use crate::rpc::paging;
use crate::rpc::service;

service! {
    impl RegistrationService;
    fn list_registrations(operator::ListRegistrationsRequest)
        -> operator::ListRegistrationsResponse = list;
    fn get_registration(operator::GetRegistrationRequest)
        -> operator::GetRegistrationResponse = get;
    fn register_operator(operator::RegisterOperatorRequest)
        -> operator::RegisterOperatorResponse = register_operator;
    fn register_front_end(operator::RegisterFrontEndRequest)
        -> operator::RegisterFrontEndResponse = register_front_end;
    fn register_back_end(operator::RegisterBackEndRequest)
        -> operator::RegisterBackEndResponse = register_back_end;
    fn register_script(operator::RegisterScriptRequest)
        -> operator::RegisterScriptResponse = register_script;
    fn retire_caller(operator::RetireCallerRequest) -> operator::RetireCallerResponse = retire;
    fn delete_caller(operator::DeleteCallerRequest) -> operator::DeleteCallerResponse = delete;
}

/// Approves a registration. Returns the approvals given and the number needed.
async fn register<B>(
    edge: &Edge,
    ask: &RpcCall<B>,
    call: ApprovalRequest<'_>,
    [key, reason]: [&str; 2],
    (holder, portals): (Holder, Vec<Portal>),
) -> Result<(u32, u32), Refusal> {
    let registering = Registering {
        holder,
        key: KeyPin(convert::read_digest(key, "key")?.0),
        portals,
    };
    let reason = ask.reason(reason)?;
    let command = domain::Command::Registration(Command::Register {
        registering,
        reason,
    });
    approvals::approve(edge, ask, call, command).await
}

fn read_id<T: std::str::FromStr>(text: &str, field: &'static str) -> Result<T, Refusal>
where
    T::Err: std::fmt::Display,
{
    text.parse()
        .map_err(|wrong: T::Err| Refusal::malformed(Field::Other(field), &wrong.to_string()))
}

async fn register_operator(
    edge: &Edge,
    ask: RpcCall<operator::RegisterOperatorRequest>,
) -> Result<operator::RegisterOperatorResponse, Refusal> {
    let id: OperatorId = read_id(&ask.body.operator, "operator")?;
    let who = (Holder::Operator(id), Vec::new());
    let call = approval_request!(edge, ask)?;
    let fields = [&*ask.body.key, &ask.body.reason];
    let (approval_count, needed_count) = register(edge, &ask, call, fields, who).await?;
    Ok(operator::RegisterOperatorResponse {
        approval_count,
        needed_count,
    })
}

async fn register_front_end(
    edge: &Edge,
    ask: RpcCall<operator::RegisterFrontEndRequest>,
) -> Result<operator::RegisterFrontEndResponse, Refusal> {
    let id: FrontEndId = read_id(&ask.body.front_end, "front_end")?;
    let portals = ask.body.portals.iter();
    let mut portals: Vec<Portal> = portals
        .map(|portal| convert::required_portal(*portal))
        .collect::<Result<_, Refusal>>()?;
    portals.sort_unstable();
    portals.dedup();
    let who = (Holder::FrontEnd(id), portals);
    let call = approval_request!(edge, ask)?;
    let fields = [&*ask.body.key, &ask.body.reason];
    let (approval_count, needed_count) = register(edge, &ask, call, fields, who).await?;
    Ok(operator::RegisterFrontEndResponse {
        approval_count,
        needed_count,
    })
}

async fn register_back_end(
    edge: &Edge,
    ask: RpcCall<operator::RegisterBackEndRequest>,
) -> Result<operator::RegisterBackEndResponse, Refusal> {
    let id: BackEndId = read_id(&ask.body.back_end, "back_end")?;
    let who = (Holder::BackEnd(id), Vec::new());
    let call = approval_request!(edge, ask)?;
    let fields = [&*ask.body.key, &ask.body.reason];
    let (approval_count, needed_count) = register(edge, &ask, call, fields, who).await?;
    Ok(operator::RegisterBackEndResponse {
        approval_count,
        needed_count,
    })
}

async fn register_script(
    edge: &Edge,
    ask: RpcCall<operator::RegisterScriptRequest>,
) -> Result<operator::RegisterScriptResponse, Refusal> {
    let id: ScriptId = read_id(&ask.body.script, "script")?;
    let who = (Holder::Script(id), Vec::new());
    let call = approval_request!(edge, ask)?;
    let fields = [&*ask.body.key, &ask.body.reason];
    let (approval_count, needed_count) = register(edge, &ask, call, fields, who).await?;
    Ok(operator::RegisterScriptResponse {
        approval_count,
        needed_count,
    })
}

/// Parses a caller's name in the form `{role}/{id}`.
fn read_holder(text: &str) -> Result<Holder, Refusal> {
    text.parse().map_err(|_| {
        let should_be = "operator/{id}, front-end/{id}, back-end/{id} or script/{id}";
        Refusal::malformed(Field::Other("caller"), should_be)
    })
}

async fn retire(
    edge: &Edge,
    ask: RpcCall<operator::RetireCallerRequest>,
) -> Result<operator::RetireCallerResponse, Refusal> {
    let body = &ask.body;
    let key = ask.key(&body.request_id, edge.keyring())?;
    let holder = read_holder(&body.caller)?;
    let reason = ask.reason(&body.reason)?;
    let line = edge.router().line(&ask)?;
    let command = domain::Command::Registration(Command::Retire { holder, reason });
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    let settled = edge
        .propose_or_validate(&ask, &line, request, command)
        .await?;
    let Answer::TokensEnded { count } = settled.answer else {
        return Err(edge::unexpected(&settled.answer));
    };
    Ok(operator::RetireCallerResponse {
        ended_token_count: count,
    })
}

/// Approves the deletion of a retired caller, whose id can then never be reused.
async fn delete(
    edge: &Edge,
    ask: RpcCall<operator::DeleteCallerRequest>,
) -> Result<operator::DeleteCallerResponse, Refusal> {
    let body = &ask.body;
    let call = approval_request!(edge, ask)?;
    let command = domain::Command::Registration(Command::Delete {
        holder: read_holder(&body.caller)?,
        reason: ask.reason(&body.reason)?,
    });
    let (approval_count, needed_count) = approvals::approve(edge, &ask, call, command).await?;
    Ok(operator::DeleteCallerResponse {
        approval_count,
        needed_count,
    })
}

async fn get(
    edge: &Edge,
    ask: RpcCall<operator::GetRegistrationRequest>,
) -> Result<operator::GetRegistrationResponse, Refusal> {
    let holder = read_holder(&ask.body.caller)?;
    let (_, state) = edge.router().read_latest(&ask).await?;
    let now = edge.now(&state);
    let known = state.registrations().find(|known| known.holder == holder);
    let known = known.ok_or(Refusal::Rejected {
        rejection: Rejection::NoSuchCaller,
        clock: now,
    })?;
    let mut registration = shown(known);
    if known.deleted.is_none() {
        let about = deletion_of(&holder);
        let waiting = state.pending(now).find(|waiting| waiting.about == about);
        registration.delete_approvers = waiting.map(|of| names(&of.by)).unwrap_or_default();
    }
    edge.reads()
        .record(&ask, &state, ReadRecord::new(holder.to_string(), 1))?;
    Ok(operator::GetRegistrationResponse {
        registration: Some(registration),
        needed_count: state.policy().approvals,
    })
}

fn names(by: &approval::By) -> Vec<String> {
    by.keys().map(ToString::to_string).collect()
}

fn portals(of: &[Portal]) -> Vec<i32> {
    let portals = of.iter();
    portals
        .map(|portal| convert::portal(*portal).into())
        .collect()
}

fn shown(of: &Registration) -> operator::Registration {
    let retired = of.retired.as_ref();
    let deleted = of.deleted.as_ref();
    operator::Registration {
        caller: of.holder.to_string(),
        key: of.key.to_string(),
        portals: portals(&of.portals),
        register_time: Some(convert::time(of.since)),
        approvers: names(&of.approvals),
        retire_time: retired.map(|retired| convert::time(retired.at)),
        retired_by: retired
            .map(|retired| retired.by.to_string())
            .unwrap_or_default(),
        retire_reason: retired
            .map(|retired| retired.reason.clone())
            .unwrap_or_default(),
        delete_time: deleted.map(|deleted| convert::time(deleted.at)),
        delete_approvers: deleted
            .map(|deleted| names(&deleted.approvals))
            .unwrap_or_default(),
        delete_reason: deleted
            .map(|deleted| deleted.reason.clone())
            .unwrap_or_default(),
    }
}

fn waiting(edge: &Edge, state: &State, wanted: &RegistrationFilter) -> Vec<operator::Registration> {
    let pending = state.pending(edge.now(state));
    pending
        .filter_map(|pending| match &pending.act {
            Act::Register(asked) if wanted.is(&asked.holder) => Some(operator::Registration {
                caller: asked.holder.to_string(),
                key: asked.key.to_string(),
                portals: portals(&asked.portals),
                approvers: names(&pending.by),
                ..operator::Registration::default()
            }),
            Act::Register(_)
            | Act::Session(..)
            | Act::Migration(_)
            | Act::ChangeRequest(..)
            | Act::Participant(_)
            | Act::Policy(..)
            | Act::Import(_)
            | Act::DeleteCaller(_)
            | Act::Grant(_)
            | Act::Promotion(_)
            | Act::Nodes(_) => None,
        })
        .take(paging::PAGE_MAX)
        .collect()
}

/// The role prefix in a caller's name.
fn role(of: &Holder) -> &'static str {
    match of {
        Holder::Operator(_) => "operator",
        Holder::FrontEnd(_) => "front-end",
        Holder::BackEnd(_) => "back-end",
        Holder::Script(_) => "script",
    }
}

struct RegistrationFilter {
    role: Option<&'static str>,
    omit_retired: bool,
}

impl RegistrationFilter {
    fn read(asked: &operator::ListRegistrationsRequest) -> Result<Self, Refusal> {
        let roles = ["operator", "front-end", "back-end", "script"];
        let role = roles.into_iter().find(|role| *role == asked.role);
        if role.is_none() && !asked.role.is_empty() {
            let should_be = roles.join(", ");
            return Err(Refusal::malformed(Field::Other("role"), &should_be));
        }
        Ok(Self {
            role,
            omit_retired: asked.omit_retired,
        })
    }

    fn is(&self, holder: &Holder) -> bool {
        self.role.is_none_or(|wanted| wanted == role(holder))
    }

    fn fits(&self, known: &Registration) -> bool {
        self.is(&known.holder) && !(self.omit_retired && known.retired.is_some())
    }

    /// Describes the filter for the read log.
    fn said(&self) -> String {
        let role = self.role.unwrap_or("all");
        match self.omit_retired {
            true => format!("{role}, without retired ones"),
            false => role.to_owned(),
        }
    }
}

async fn list(
    edge: &Edge,
    ask: RpcCall<operator::ListRegistrationsRequest>,
) -> Result<operator::ListRegistrationsResponse, Refusal> {
    let size = paging::read_size(ask.body.page_size)?;
    let after: Option<Holder> = paging::read_token(&ask.body.page_token)?;
    let wanted = RegistrationFilter::read(&ask.body)?;
    let state = edge.router().view_main(&ask).await.state;
    let matching = state
        .registrations()
        .filter(|known| after.as_ref().is_none_or(|after| known.holder > *after))
        .filter(|known| wanted.fits(known));
    let (page, next_page_token) = paging::take(matching, size, |known| known.holder.to_string());
    edge.reads()
        .record(&ask, &state, ReadRecord::new(wanted.said(), page.len()))?;
    Ok(operator::ListRegistrationsResponse {
        registrations: page.iter().map(|known| shown(known)).collect(),
        waiting: waiting(edge, &state, &wanted),
        needed_count: state.policy().approvals,
        next_page_token,
    })
}
