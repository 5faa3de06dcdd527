//! Schedules the go-live (the date on which smartcard login ends), and switches login methods on or
//! off. Several operators must approve each change (R1, R2, S34).

use domain::UnixMs;
use domain::auth::factor::Method;
use domain::auth::migration::{Change, Command, Methods, Proposal, Subject, Switch, Topic};
use domain::schedule::calendar::Day;
use proto::account::v1 as account;
use proto::admin::v1 as admin;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::approvals::{self, ApprovalRequest, approval_request};
use crate::edge::request::{CallHead, RpcCall};
use crate::rpc::fields::read_optional_time;

/// The error text for callers who are not operators. They are refused before a command is proposed,
/// so the attempt leaves no audit record.
const OPERATORS_ONLY: &str = "only operators can manage the migration; use the operator listener";

async fn approve_change(
    edge: &Edge,
    call: &CallHead,
    approval_request: ApprovalRequest<'_>,
    change: Change,
    reason: &str,
) -> Result<(u32, u32), Refusal> {
    let reason = call.reason(reason)?;
    let command = domain::Command::Migration(Command::Say { change, reason });
    approvals::approve(edge, call, approval_request, command).await
}

fn read_day(text: &str) -> Result<Day, Refusal> {
    text.parse()
        .map_err(|_| Refusal::malformed(Field::Other("date"), "a date such as 2023-06-12"))
}

fn read_subject(name: &str) -> Result<Subject, Refusal> {
    if name == "service" {
        return Ok(Subject::Service);
    }
    match convert::read_parent(name) {
        Ok(Some(participant)) => Ok(Subject::Participant(participant)),
        Ok(None) | Err(_) => Err(Refusal::malformed(
            Field::Other("name"),
            "service or participants/{p}; an account's methods are switched off by DisableMethod, \
             and on by a change request",
        )),
    }
}

fn read_switch(request: &admin::SetLoginMethodsRequest) -> Result<Switch, Refusal> {
    let from = read_optional_time(request.effective_time.as_ref(), "effective_time")?;
    match (request.state(), from) {
        (account::MethodState::On, None) => Ok(Switch::On),
        (account::MethodState::On, Some(from)) => Ok(Switch::OnFrom(from)),
        (account::MethodState::Off, None) => Ok(Switch::Off),
        (account::MethodState::Off, Some(from)) => Ok(Switch::OffFrom(from)),
        (account::MethodState::Unspecified, _) => Err(Refusal::malformed(
            Field::Required("state"),
            "METHOD_STATE_ON or METHOD_STATE_OFF",
        )),
    }
}

pub(super) async fn set_methods(
    edge: &Edge,
    call: RpcCall<admin::SetLoginMethodsRequest>,
) -> Result<admin::SetLoginMethodsResponse, Refusal> {
    call.require_operator(OPERATORS_ONLY)?;
    let body = &call.body;
    let method = convert::required_method(body.method, "method")?;
    let of = read_subject(&body.name)?;
    let switch = read_switch(body)?;
    let change = Change::Switch { of, method, switch };
    let approval_request = approval_request(edge, &call)?;
    let (approval_count, needed_count) =
        approve_change(edge, &call, approval_request, change, &body.reason).await?;
    Ok(admin::SetLoginMethodsResponse {
        approval_count,
        needed_count,
    })
}

pub(super) async fn schedule(
    edge: &Edge,
    call: RpcCall<admin::ScheduleGoLiveRequest>,
) -> Result<admin::ScheduleGoLiveResponse, Refusal> {
    call.require_operator(OPERATORS_ONLY)?;
    let body = &call.body;
    let date = read_day(&body.date)?;
    let change = Change::Schedule { date };
    let approval_request = approval_request(edge, &call)?;
    let (approval_count, needed_count) =
        approve_change(edge, &call, approval_request, change, &body.reason).await?;
    Ok(admin::ScheduleGoLiveResponse {
        approval_count,
        needed_count,
    })
}

pub(super) async fn approve(
    edge: &Edge,
    call: RpcCall<admin::ApproveGoLiveRequest>,
) -> Result<admin::ApproveGoLiveResponse, Refusal> {
    call.require_operator(OPERATORS_ONLY)?;
    let body = &call.body;
    let change = Change::Approve {
        date: read_day(&body.date)?,
        reference: body.reference.clone(),
    };
    let approval_request = approval_request(edge, &call)?;
    let (approval_count, needed_count) =
        approve_change(edge, &call, approval_request, change, &body.reason).await?;
    Ok(admin::ApproveGoLiveResponse {
        approval_count,
        needed_count,
    })
}

pub(super) async fn postpone(
    edge: &Edge,
    call: RpcCall<admin::PostponeGoLiveRequest>,
) -> Result<admin::PostponeGoLiveResponse, Refusal> {
    call.require_operator(OPERATORS_ONLY)?;
    let body = &call.body;
    let date = read_day(&body.date)?;
    let change = Change::Postpone { date };
    let approval_request = approval_request(edge, &call)?;
    let (approval_count, needed_count) =
        approve_change(edge, &call, approval_request, change, &body.reason).await?;
    Ok(admin::PostponeGoLiveResponse {
        approval_count,
        needed_count,
    })
}

pub(super) async fn withdraw(
    edge: &Edge,
    call: RpcCall<admin::WithdrawGoLiveRequest>,
) -> Result<admin::WithdrawGoLiveResponse, Refusal> {
    call.require_operator(OPERATORS_ONLY)?;
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    let (approval_count, needed_count) = approve_change(
        edge,
        &call,
        approval_request,
        Change::Withdraw,
        &body.reason,
    )
    .await?;
    Ok(admin::WithdrawGoLiveResponse {
        approval_count,
        needed_count,
    })
}

pub(super) async fn get(
    edge: &Edge,
    call: RpcCall<admin::GetMigrationRequest>,
) -> Result<admin::GetMigrationResponse, Refusal> {
    call.require_operator(OPERATORS_ONLY)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let migration = state.migration();
    let live = migration
        .off(Method::Smartcard, now, &state.calendar().zone)
        .is_some();
    let go_live = migration.go_live.as_ref().map(|planned| admin::GoLive {
        date: planned.date.to_string(),
        approval: planned.approval.clone().unwrap_or_default(),
        live,
    });
    let service_methods = Methods {
        otp: migration.otp,
        ..Methods::default()
    };
    let proposals: Vec<_> = state.proposals(now).map(proposal).collect();
    edge.reads()
        .record(&call, &state, "proposals", proposals.len())?;
    Ok(admin::GetMigrationResponse {
        go_live,
        method_switches: convert::method_switches(&service_methods),
        proposals,
        needed_count: state.policy().approvals,
    })
}

fn proposal(pending: &Proposal) -> admin::MigrationProposal {
    admin::MigrationProposal {
        change: describe_change(&pending.change, &pending.topic),
        operators: pending.by.keys().map(ToString::to_string).collect(),
        expire_time: Some(convert::time(pending.ends_at)),
    }
}

/// Describes a proposed change, so that another operator can approve the same one.
fn describe_change(change: &Change, topic: &Topic) -> String {
    let what = match topic {
        Topic::GoLive => "go-live".to_owned(),
        Topic::Method(subject, method) => {
            let method = match method {
                Method::Smartcard => "smartcard",
                Method::Otp => "otp",
            };
            match subject {
                Subject::Service => format!("{method} of the service"),
                Subject::Participant(id) => format!("{method} of participant {id}"),
            }
        }
    };
    let effect = match change {
        Change::Schedule { date } => format!("on {date}"),
        Change::Approve { date, reference } => format!("on {date} approved: {reference}"),
        Change::Postpone { date } => format!("postponed to {date}"),
        Change::Withdraw => "withdrawn".to_owned(),
        Change::Switch { switch, .. } => describe_switch(*switch),
    };
    format!("{what} {effect}")
}

fn describe_switch(switch: Switch) -> String {
    let from = |word: &str, at: UnixMs| format!("{word} from {at}");
    match switch {
        Switch::On => "on".to_owned(),
        Switch::Off => "off".to_owned(),
        Switch::OffFrom(at) => from("off", at),
        Switch::OnFrom(at) => from("on", at),
    }
}
