//! `ScriptService`: manages grants. A grant is a permission, approved by operators, for a script to
//! run operations such as opening a session.

use std::collections::BTreeSet;

use domain::access::approval::Act;
use domain::access::script::{Command, Grant, STANDING, ScriptOperation, Terms};
use domain::primitives::id::{ParticipantId, ScriptId, SessionId};
use domain::removal::AccessTarget;
use domain::{Digest, State, UnixMs};
use proto::operator::v1 as operator;

use super::registration::names;
use crate::convert::status::{Field, Refusal};
use crate::convert::{self, account_hold};
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::paging;
use crate::rpc::service;

service! {
    unary: [list, approve, withdraw],
}

fn read_terms(terms: Option<&operator::GrantTerms>) -> Result<Terms, Refusal> {
    let terms = terms.ok_or_else(|| Refusal::malformed(Field::Required("terms"), "set"))?;
    let malformed = |field, should_be: &str| Refusal::malformed(Field::Other(field), should_be);
    let deeds = terms
        .acts
        .iter()
        .map(|act| match operator::ScriptAct::try_from(*act) {
            Ok(operator::ScriptAct::Open) => Ok(ScriptOperation::Open),
            Ok(operator::ScriptAct::Close) => Ok(ScriptOperation::Close),
            Ok(operator::ScriptAct::RollOver) => Ok(ScriptOperation::RollOver),
            Ok(operator::ScriptAct::OpenUnplanned) => Ok(ScriptOperation::OpenUnplanned),
            Ok(operator::ScriptAct::SwitchOver) => Ok(ScriptOperation::SwitchOver),
            Ok(operator::ScriptAct::Canary) => Ok(ScriptOperation::Canary),
            Ok(operator::ScriptAct::Shadow) => Ok(ScriptOperation::Shadow),
            Ok(operator::ScriptAct::Backup) => Ok(ScriptOperation::Backup),
            Ok(operator::ScriptAct::Archive) => Ok(ScriptOperation::Archive),
            Ok(operator::ScriptAct::Unspecified) | Err(_) => {
                let should_be = "SCRIPT_ACT_OPEN, _CLOSE, _ROLL_OVER, _OPEN_UNPLANNED, \
                                 _SWITCH_OVER, _CANARY, _SHADOW, _BACKUP or _ARCHIVE";
                Err(malformed("acts", should_be))
            }
        });
    let time = |at: Option<&prost_types::Timestamp>, field| {
        at.and_then(convert::read_time)
            .ok_or_else(|| malformed(field, "a time"))
    };
    let participants = terms.participants.iter().map(|id| {
        ParticipantId::parse(id).map_err(|error| malformed("participants", &error.to_string()))
    });
    let is_standing = terms.session.is_empty() && terms.plan_digest.is_empty();
    Ok(Terms {
        script: ScriptId::parse(&terms.script)
            .map_err(|error| malformed("script", &error.to_string()))?,
        session: SessionId::parse(if is_standing {
            STANDING
        } else {
            &terms.session
        })
        .map_err(|error| malformed("session", &error.to_string()))?,
        plan: match is_standing {
            true => Digest::ZERO,
            false => convert::read_digest(&terms.plan_digest, "plan_digest")?,
        },
        deeds: deeds.collect::<Result<BTreeSet<ScriptOperation>, Refusal>>()?,
        from: time(terms.start_time.as_ref(), "start_time")?,
        until: time(terms.end_time.as_ref(), "end_time")?,
        runs: terms.run_count,
        participants: participants.collect::<Result<BTreeSet<ParticipantId>, Refusal>>()?,
    })
}

async fn approve(
    edge: &Edge,
    call: RpcCall<operator::ApproveGrantRequest>,
) -> Result<operator::ApproveGrantResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    let terms = read_terms(body.terms.as_ref())?;
    let id = terms.id();
    let reason = call.reason(&body.reason)?;
    let command = domain::Command::Script(Command::Grant { terms, reason });
    let (approval_count, needed_count) =
        approvals::approve(edge, &call, approval_request, command).await?;
    Ok(operator::ApproveGrantResponse {
        grant: id.to_string(),
        approval_count,
        needed_count,
    })
}

async fn withdraw(
    edge: &Edge,
    call: RpcCall<operator::WithdrawGrantRequest>,
) -> Result<operator::WithdrawGrantResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let grant = convert::read_digest(&body.grant, "grant")?;
    let reason = call.reason(&body.reason)?;
    let line = edge.router().line(&call)?;
    let command = domain::Command::Script(Command::Withdraw { grant, reason });
    let request = (Some(key), WriteMode::from_flag(body.validate_only));
    edge.propose_or_validate(&call, &line, request, command)
        .await?;
    Ok(operator::WithdrawGrantResponse {
        carry_forward: convert::carry(line.reference().line.carry()).into(),
    })
}

fn terms(terms: &Terms) -> operator::GrantTerms {
    let acts = terms.deeds.iter().map(|deed| match deed {
        ScriptOperation::Open => operator::ScriptAct::Open,
        ScriptOperation::Close => operator::ScriptAct::Close,
        ScriptOperation::RollOver => operator::ScriptAct::RollOver,
        ScriptOperation::OpenUnplanned => operator::ScriptAct::OpenUnplanned,
        ScriptOperation::SwitchOver => operator::ScriptAct::SwitchOver,
        ScriptOperation::Canary => operator::ScriptAct::Canary,
        ScriptOperation::Shadow => operator::ScriptAct::Shadow,
        ScriptOperation::Backup => operator::ScriptAct::Backup,
        ScriptOperation::Archive => operator::ScriptAct::Archive,
    });
    let of_session = (!terms.is_standing()).then_some(terms);
    operator::GrantTerms {
        script: terms.script.to_string(),
        session: convert::text_or_empty(of_session.map(|terms| &terms.session)),
        plan_digest: convert::text_or_empty(of_session.map(|terms| terms.plan)),
        acts: acts.map(Into::into).collect(),
        start_time: Some(convert::time(terms.from)),
        end_time: Some(convert::time(terms.until)),
        run_count: terms.runs,
        participants: terms.participants.iter().map(ToString::to_string).collect(),
    }
}

pub(super) fn state_of(grant: &Grant, now: UnixMs) -> operator::GrantState {
    use operator::GrantState as State;
    if grant.withdrawn.is_some() {
        State::Withdrawn
    } else if grant.used >= grant.terms.runs
        && !grant.terms.deeds.contains(&ScriptOperation::Canary)
    {
        State::Used
    } else if now < grant.terms.from {
        State::Coming
    } else if now < grant.terms.until {
        State::Open
    } else {
        State::Over
    }
}

fn to_message(grant: &Grant, state: &State, now: UnixMs) -> operator::Grant {
    let withdrawn_by = grant.withdrawn.as_ref().map(|(by, _)| by.to_string());
    operator::Grant {
        grant: grant.terms.id().to_string(),
        terms: Some(terms(&grant.terms)),
        state: state_of(grant, now).into(),
        approvers: names(&grant.approvals),
        used_count: grant.used,
        holds: account_hold::descriptions(state, &AccessTarget::Grant(grant.terms.id())),
        withdrawn_by: withdrawn_by.unwrap_or_default(),
        plan_differs: !domain::access::script::is_planned_as(state, &grant.terms),
    }
}

async fn list(
    edge: &Edge,
    call: RpcCall<operator::ListGrantsRequest>,
) -> Result<operator::ListGrantsResponse, Refusal> {
    let body = &call.body;
    let size = paging::read_size(body.page_size)?;
    let after: usize = paging::read_token(&body.page_token)?.unwrap_or(0);
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let waiting = state.pending(now).filter_map(|pending| match &pending.act {
        Act::Grant(requested) => Some(operator::Grant {
            grant: requested.id().to_string(),
            terms: Some(terms(requested)),
            state: operator::GrantState::Waiting.into(),
            approvers: names(&pending.by),
            plan_differs: !domain::access::script::is_planned_as(&state, requested),
            ..operator::Grant::default()
        }),
        Act::Session(..)
        | Act::Application(..)
        | Act::Client(_)
        | Act::Migration(_)
        | Act::ChangeRequest(..)
        | Act::Participant(_)
        | Act::Policy(..)
        | Act::Import(_)
        | Act::Register(_)
        | Act::DeleteCaller(_)
        | Act::Promotion(_)
        | Act::Witness(_)
        | Act::Waiver(_)
        | Act::Recovery(_)
        | Act::Retention(_)
        | Act::Nodes(_) => None,
    });
    let wanted = |grant: &operator::Grant| {
        let script = grant.terms.as_ref().map(|terms| terms.script.as_str());
        body.script.is_empty() || script == Some(body.script.as_str())
    };
    let matching = waiting
        .chain(state.grants().map(|grant| to_message(grant, &state, now)))
        .filter(wanted)
        .skip(after);
    let (page, next_page_token) =
        paging::take(matching, size, |_| after.saturating_add(size).to_string());
    let filter = format!("script={}", body.script);
    edge.reads().record(&call, &state, &filter, page.len())?;
    Ok(operator::ListGrantsResponse {
        grants: page,
        needed_count: state.policy().approvals,
        next_page_token,
    })
}
