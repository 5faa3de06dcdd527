//! `RegistrationService`: registers, retires and deletes callers and their keys.

use std::collections::BTreeSet;

use domain::access::approval;
use domain::access::approval::Act;
use domain::access::registration::{
    CallerId, Command, Registration, RegistrationTerms, Restriction, check_operators_remain,
    deletion_of,
};
use domain::auth::portal::Portal;
use domain::primitives::id::{BackEndId, FrontEndId, OperatorId, ScriptId};
use domain::removal::AccessTarget;
use domain::topology::cluster::KeyPin;
use domain::{Answer, Rejection, State};
use proto::operator::v1 as operator;

use crate::convert::status::{Field, Refusal};
use crate::convert::{self, account_hold};
use crate::edge::approvals::{self, ApprovalRequest, approval_request};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{self, Edge, WriteMode};
use crate::rpc::paging;
use crate::rpc::service;

service! {
    unary: [
        list,
        get,
        register_operator,
        register_front_end,
        register_back_end,
        register_script,
        retire,
        delete,
    ],
}

/// Returns the terms of a caller without portals or restrictions.
fn read_terms(holder: CallerId, key: &str) -> Result<RegistrationTerms, Refusal> {
    Ok(RegistrationTerms {
        holder,
        key: KeyPin(convert::read_digest(key, "key")?.0),
        portals: Vec::new(),
        drill: false,
        limited: false,
        lifts: BTreeSet::new(),
    })
}

fn read_lifts(lifts: &[i32]) -> Result<BTreeSet<Restriction>, Refusal> {
    use operator::CallerRestriction as Wire;
    let read = |number: &i32| match Wire::try_from(*number) {
        Ok(Wire::Drill) => Ok(Restriction::Drill),
        Ok(Wire::Limited) => Ok(Restriction::Limited),
        Ok(Wire::Portals) => Ok(Restriction::Portals),
        Ok(Wire::Unspecified) | Err(_) => Err(Refusal::malformed(
            Field::Other("lifts"),
            "a list of CALLER_RESTRICTION values",
        )),
    };
    lifts.iter().map(read).collect()
}

/// Approves a registration. Returns the approvals given and the number needed.
async fn register(
    edge: &Edge,
    call: &CallHead,
    approval_request: ApprovalRequest<'_>,
    registering: RegistrationTerms,
    reason: &str,
) -> Result<(u32, u32), Refusal> {
    let reason = call.reason(reason)?;
    let command = domain::Command::Registration(Command::Register {
        registering,
        reason,
    });
    approvals::approve(edge, call, approval_request, command).await
}

fn read_id<T: std::str::FromStr>(text: &str, field: &'static str) -> Result<T, Refusal>
where
    T::Err: std::fmt::Display,
{
    text.parse()
        .map_err(|error: T::Err| Refusal::malformed(Field::Other(field), &error.to_string()))
}

async fn register_operator(
    edge: &Edge,
    call: RpcCall<operator::RegisterOperatorRequest>,
) -> Result<operator::RegisterOperatorResponse, Refusal> {
    let id: OperatorId = read_id(&call.body.operator, "operator")?;
    let approval_request = approval_request(edge, &call)?;
    let terms = read_terms(CallerId::Operator(id), &call.body.key)?;
    let (approval_count, needed_count) =
        register(edge, &call, approval_request, terms, &call.body.reason).await?;
    Ok(operator::RegisterOperatorResponse {
        approval_count,
        needed_count,
    })
}

async fn register_front_end(
    edge: &Edge,
    call: RpcCall<operator::RegisterFrontEndRequest>,
) -> Result<operator::RegisterFrontEndResponse, Refusal> {
    let id: FrontEndId = read_id(&call.body.front_end, "front_end")?;
    let portals = call.body.portals.iter();
    let mut portals: Vec<Portal> = portals
        .map(|portal| convert::required_portal(*portal))
        .collect::<Result<_, Refusal>>()?;
    portals.sort_unstable();
    portals.dedup();
    let approval_request = approval_request(edge, &call)?;
    let terms = RegistrationTerms {
        portals,
        drill: call.body.drill,
        lifts: read_lifts(&call.body.lifts)?,
        ..read_terms(CallerId::FrontEnd(id), &call.body.key)?
    };
    let (approval_count, needed_count) =
        register(edge, &call, approval_request, terms, &call.body.reason).await?;
    Ok(operator::RegisterFrontEndResponse {
        approval_count,
        needed_count,
    })
}

async fn register_back_end(
    edge: &Edge,
    call: RpcCall<operator::RegisterBackEndRequest>,
) -> Result<operator::RegisterBackEndResponse, Refusal> {
    let id: BackEndId = read_id(&call.body.back_end, "back_end")?;
    let approval_request = approval_request(edge, &call)?;
    let terms = RegistrationTerms {
        drill: call.body.drill,
        lifts: read_lifts(&call.body.lifts)?,
        ..read_terms(CallerId::BackEnd(id), &call.body.key)?
    };
    let (approval_count, needed_count) =
        register(edge, &call, approval_request, terms, &call.body.reason).await?;
    Ok(operator::RegisterBackEndResponse {
        approval_count,
        needed_count,
    })
}

async fn register_script(
    edge: &Edge,
    call: RpcCall<operator::RegisterScriptRequest>,
) -> Result<operator::RegisterScriptResponse, Refusal> {
    let id: ScriptId = read_id(&call.body.script, "script")?;
    let approval_request = approval_request(edge, &call)?;
    let terms = RegistrationTerms {
        limited: call.body.limited,
        lifts: read_lifts(&call.body.lifts)?,
        ..read_terms(CallerId::Script(id), &call.body.key)?
    };
    let (approval_count, needed_count) =
        register(edge, &call, approval_request, terms, &call.body.reason).await?;
    Ok(operator::RegisterScriptResponse {
        approval_count,
        needed_count,
    })
}

/// Parses a caller's name in the form `{role}/{id}`.
fn read_holder(text: &str) -> Result<CallerId, Refusal> {
    text.parse().map_err(|_| {
        let should_be = "operator/{id}, front-end/{id}, back-end/{id} or script/{id}";
        Refusal::malformed(Field::Other("caller"), should_be)
    })
}

async fn retire(
    edge: &Edge,
    call: RpcCall<operator::RetireCallerRequest>,
) -> Result<operator::RetireCallerResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let holder = read_holder(&body.caller)?;
    let reason = call.reason(&body.reason)?;
    let line = edge.router().line(&call)?;
    if let Some(branch) = edge.router().pausing_branch() {
        let main = edge.node().main().state();
        check_operators_remain(&main, &branch.state(), &holder)
            .map_err(|rejection| Refusal::rejected(rejection, edge.now(&main)))?;
    }
    let command = domain::Command::Registration(Command::Retire { holder, reason });
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    let applied = edge
        .propose_or_validate(&call, &line, request, command)
        .await?;
    let Answer::TokensEnded { count } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok(operator::RetireCallerResponse {
        ended_token_count: count,
        carry_forward: convert::carry(line.reference().line.carry()).into(),
    })
}

/// Approves the deletion of a retired caller. A deleted caller's id can never be used again.
async fn delete(
    edge: &Edge,
    call: RpcCall<operator::DeleteCallerRequest>,
) -> Result<operator::DeleteCallerResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    let command = domain::Command::Registration(Command::Delete {
        holder: read_holder(&body.caller)?,
        reason: call.reason(&body.reason)?,
    });
    let (approval_count, needed_count) =
        approvals::approve(edge, &call, approval_request, command).await?;
    Ok(operator::DeleteCallerResponse {
        approval_count,
        needed_count,
    })
}

async fn get(
    edge: &Edge,
    call: RpcCall<operator::GetRegistrationRequest>,
) -> Result<operator::GetRegistrationResponse, Refusal> {
    let holder = read_holder(&call.body.caller)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let stored = state.registrations().find(|stored| stored.holder == holder);
    let stored = stored.ok_or(Refusal::rejected(Rejection::NoSuchCaller, now))?;
    let mut registration = to_message(&state, stored);
    if stored.deleted.is_none() {
        let about = deletion_of(&holder);
        let waiting = state.pending(now).find(|waiting| waiting.about == about);
        registration.delete_approvers = waiting
            .map(|pending| names(&pending.by))
            .unwrap_or_default();
    }
    edge.reads().record(&call, &state, &holder.to_string(), 1)?;
    Ok(operator::GetRegistrationResponse {
        registration: Some(registration),
        needed_count: state.policy().approvals,
    })
}

/// The names of the operators who approved.
pub(super) fn names(by: &approval::ApprovalMap) -> Vec<String> {
    by.keys().map(ToString::to_string).collect()
}

fn portals(portals: &[Portal]) -> Vec<i32> {
    portals
        .iter()
        .map(|portal| convert::portal(*portal).into())
        .collect()
}

fn to_message(state: &State, registration: &Registration) -> operator::Registration {
    let retired = registration.retired.as_ref();
    let deleted = registration.deleted.as_ref();
    operator::Registration {
        caller: registration.holder.to_string(),
        key: registration.key.to_string(),
        portals: portals(&registration.portals),
        drill: registration.drill,
        limited: registration.limited,
        holds: account_hold::descriptions(
            state,
            &AccessTarget::Caller(registration.holder.clone()),
        ),
        register_time: Some(convert::time(registration.since)),
        approvers: names(&registration.approvals),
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
            Act::Register(requested) if wanted.matches_role(&requested.holder) => {
                Some(operator::Registration {
                    caller: requested.holder.to_string(),
                    key: requested.key.to_string(),
                    portals: portals(&requested.portals),
                    drill: requested.drill,
                    limited: requested.limited,
                    approvers: names(&pending.by),
                    ..operator::Registration::default()
                })
            }
            Act::Register(_)
            | Act::Application(..)
            | Act::Client(_)
            | Act::Session(..)
            | Act::Migration(_)
            | Act::ChangeRequest(..)
            | Act::Participant(_)
            | Act::Policy(..)
            | Act::Import(_)
            | Act::DeleteCaller(_)
            | Act::Grant(_)
            | Act::Promotion(_)
            | Act::Witness(_)
            | Act::Waiver(_)
            | Act::Recovery(_)
            | Act::Retention(_)
            | Act::Nodes(_) => None,
        })
        .take(paging::PAGE_MAX)
        .collect()
}

/// The role prefix in a caller's name.
fn role(holder: &CallerId) -> &'static str {
    match holder {
        CallerId::Operator(_) => "operator",
        CallerId::FrontEnd(_) => "front-end",
        CallerId::BackEnd(_) => "back-end",
        CallerId::Script(_) => "script",
    }
}

struct RegistrationFilter {
    role: Option<&'static str>,
    omit_retired: bool,
}

impl RegistrationFilter {
    fn read(requested: &operator::ListRegistrationsRequest) -> Result<Self, Refusal> {
        let roles = ["operator", "front-end", "back-end", "script"];
        let role = roles.into_iter().find(|role| *role == requested.role);
        if role.is_none() && !requested.role.is_empty() {
            let should_be = roles.join(", ");
            return Err(Refusal::malformed(Field::Other("role"), &should_be));
        }
        Ok(Self {
            role,
            omit_retired: requested.omit_retired,
        })
    }

    fn matches_role(&self, holder: &CallerId) -> bool {
        self.role.is_none_or(|wanted| wanted == role(holder))
    }

    fn matches(&self, stored: &Registration) -> bool {
        self.matches_role(&stored.holder) && !(self.omit_retired && stored.retired.is_some())
    }

    /// Describes the filter for the read log.
    fn description(&self) -> String {
        let role = self.role.unwrap_or("all");
        match self.omit_retired {
            true => format!("{role}, without retired ones"),
            false => role.to_owned(),
        }
    }
}

async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListRegistrationsRequest>,
) -> Result<operator::ListRegistrationsResponse, Refusal> {
    let size = paging::read_size(call.body.page_size)?;
    let after: Option<CallerId> = paging::read_token(&call.body.page_token)?;
    let wanted = RegistrationFilter::read(&call.body)?;
    let state = edge.router().view_main(&call).await.state;
    let matching = state
        .registrations()
        .filter(|stored| after.as_ref().is_none_or(|after| stored.holder > *after))
        .filter(|stored| wanted.matches(stored));
    let (page, next_page_token) = paging::take(matching, size, |stored| stored.holder.to_string());
    edge.reads()
        .record(&call, &state, &wanted.description(), page.len())?;
    Ok(operator::ListRegistrationsResponse {
        registrations: page
            .iter()
            .map(|stored| to_message(&state, stored))
            .collect(),
        waiting: waiting(edge, &state, &wanted),
        needed_count: state.policy().approvals,
        next_page_token,
    })
}
