//! `method`: manages login methods and go-live. A change applies once enough operators have
//! submitted it.

pub mod args;

use domain::access::approval::Act;
use domain::auth::migration::{self, Subject};
use domain::schedule::calendar::Day;
use futures::TryFutureExt as _;
use proto::account::v1 as account;
use proto::admin::v1::{
    ApproveGoLiveRequest, DisableMethodRequest, GetMigrationRequest, PostponeGoLiveRequest,
    ScheduleGoLiveRequest, SetLoginMethodsRequest, WithdrawGoLiveRequest,
};

use super::account::person::allow_method;
use super::account::shown::find;
use crate::args::{Change, Connection};
use crate::commands::both_lines;
use crate::commands::directory::method::args::{
    Approve, GoLive, Method, OnDay, Set, State, Which, Withdraw,
};
use crate::commands::directory::warning;
use crate::commands::signing::progress;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::local_time::LocalTime;
use crate::render::wire;
use crate::render::{Output, Table};

/// Shows or changes methods and go-live.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Method, output: Output) -> Result<(), Failure> {
    let (change, done) = match flags {
        Method::Show(flags) => return show(flags, output).await,
        Method::Set(flags) => (&flags.change, set(flags, output).await),
        Method::GoLive(GoLive::Schedule(flags)) => (&flags.change, schedule(flags, output).await),
        Method::GoLive(GoLive::Approve(flags)) => (&flags.change, approve(flags, output).await),
        Method::GoLive(GoLive::Postpone(flags)) => (&flags.change, postpone(flags, output).await),
        Method::GoLive(GoLive::Withdraw(flags)) => (&flags.change, withdraw(flags, output).await),
    };
    crate::commands::already(change, done, output)
}

/// A switch in words: `otp off from 2023-06-12 00:00:00+08:00`.
pub(crate) fn switch(setting: &account::MethodSwitch) -> String {
    let method = match setting.method() {
        account::Method::Smartcard => "smartcard",
        account::Method::Otp => "otp",
        account::Method::Unspecified => "-",
    };
    let state = match setting.state() {
        account::MethodState::On => "on",
        account::MethodState::Off => "off",
        account::MethodState::Unspecified => "-",
    };
    match &setting.effective_time {
        Some(at) => format!("{method} {state} from {}", wire::local(Some(at))),
        None => format!("{method} {state}"),
    }
}

async fn show(connection: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let request = node.request(GetMigrationRequest {}, None);
    let answer = read_response(node.readiness().get_migration(request).await)?;
    let switches: Vec<String> = answer.method_switches.iter().map(switch).collect();
    let waiting: Vec<(String, String, String)> = answer
        .proposals
        .iter()
        .map(|proposal| {
            (
                proposal.change.clone(),
                proposal.operators.join(", "),
                wire::local(proposal.expire_time.as_ref()),
            )
        })
        .collect();
    let go_live = answer.go_live.as_ref();
    let document = serde_json::json!({
        "go_live": go_live.map(|planned| serde_json::json!({
            "date": planned.date, "approval": planned.approval, "live": planned.live,
        })),
        "service": switches,
        "waiting": waiting.iter().map(|(change, by, until)| serde_json::json!({
            "change": change, "said_by": by, "until": until,
        })).collect::<Vec<_>>(),
        "operators_needed": answer.needed_count,
    });
    output.data(&document, || {
        let mut lines = vec![match go_live {
            None => "go-live       not planned: smartcards are on".to_owned(),
            Some(planned) if planned.live => {
                format!(
                    "go-live       since {} ({}): smartcards are refused",
                    planned.date, planned.approval
                )
            }
            Some(planned) if planned.approval.is_empty() => format!(
                "go-live       planned for {}, not approved: nothing will be switched",
                planned.date
            ),
            Some(planned) => format!(
                "go-live       planned for {}, approved: {}",
                planned.date, planned.approval
            ),
        }];
        lines.extend(switches.iter().map(|text| format!("service       {text}")));
        if !waiting.is_empty() {
            let mut table = Table::new(&["WAITS FOR ANOTHER OPERATOR", "SAID BY", "UNTIL"]);
            for (change, by, until) in &waiting {
                table.row([change.as_str(), by, until]);
            }
            lines.push(table.text());
        }
        lines.join("\n")
    })
}

/// Reports the approval count and the next step, or the result of a dry run.
fn report_approval(
    output: Output,
    change: &Change,
    what: &str,
    act: &Act,
    (have, need): (u32, u32),
) -> Result<(), Failure> {
    if change.dry_run {
        output.note("dry run: nothing was changed");
        let document = serde_json::json!({ "dry_run": true, "change": what, "needed": need });
        return output.data(&document, || format!("would approve: {what}"));
    }
    let document = serde_json::json!({
        "operators": have, "needed": need, "done": have >= need, "approval_id": act.id(),
    });
    output.data(&document, || progress(act, (have, need), &[]))
}

/// Parses a date locally, so that a typing error fails before any call.
fn day(text: &str) -> Result<Day, Failure> {
    text.parse()
        .map_err(|wrong: domain::schedule::calendar::DateTimeError| {
            Failure::usage(wrong.to_string())
        })
}

/// A local time, `2023-06-12 00:00`.
pub(crate) fn moment(text: &str) -> Result<LocalTime, Failure> {
    text.parse().map_err(|wrong: String| Failure::usage(wrong))
}

/// Signs the change at the main line's current position, and sends it.
async fn submit<M: proto::ApprovedRpc>(
    node: &Operator,
    message: M,
    act: &Act,
    flags: &Change,
    output: Output,
) -> Result<M::Response, Failure> {
    let seen = node.seen().await?;
    node.approve(message, (act, &seen), flags, output).await
}

/// Converts the flags to the change that operators sign.
fn switched(
    flags: &Set,
    from: Option<&prost_types::Timestamp>,
) -> Result<migration::Change, Failure> {
    let wrong = |wrong: domain::primitives::id::Malformed| Failure::usage(wrong.to_string());
    let of = match &flags.whose.participant {
        Some(participant) => Subject::Participant(participant.parse().map_err(wrong)?),
        None => Subject::Service,
    };
    let method = match flags.method {
        Which::Smartcard => domain::auth::factor::Method::Smartcard,
        Which::Otp => domain::auth::factor::Method::Otp,
    };
    let from = from.map(|at| wire::unix_ms(Some(at)));
    let switch = match (flags.state, from) {
        (State::On, None) => migration::Switch::On,
        (State::On, Some(from)) => migration::Switch::OnFrom(from),
        (State::Off, None) => migration::Switch::Off,
        (State::Off, Some(from)) => migration::Switch::OffFrom(from),
    };
    Ok(migration::Change::Switch { of, method, switch })
}

async fn set(flags: &Set, output: Output) -> Result<(), Failure> {
    let whose = &flags.whose;
    if flags.lines.both_lines && (whose.account.is_none() || flags.state == State::On) {
        return Err(Failure::usage(
            "--both-lines only turns a method off for one --account",
        ));
    }
    let method = match flags.method {
        Which::Smartcard => account::Method::Smartcard,
        Which::Otp => account::Method::Otp,
    };
    if let Some(account) = &whose.account {
        return set_for_account(flags, account, method, output).await;
    }
    let name = match &whose.participant {
        Some(participant) => format!("participants/{participant}"),
        None => "service".to_owned(),
    };
    let state = match flags.state {
        State::On => account::MethodState::On,
        State::Off => account::MethodState::Off,
    };
    let from = flags.from.as_deref().map(moment).transpose()?;
    let node = Operator::connect(&flags.connection).await?;
    let effective_time = from.map(LocalTime::resolve);
    let what = switch(&account::MethodSwitch {
        method: method.into(),
        state: state.into(),
        effective_time,
    });
    let what = format!("{name}: {what}");
    let change = switched(flags, effective_time.as_ref())?;
    let message = SetLoginMethodsRequest {
        name,
        method: method.into(),
        state: state.into(),
        effective_time,
        reason: flags.change.reason.clone().unwrap_or_default(),
        ..Default::default()
    };
    let act = Act::Migration(change);
    let answer = submit(&node, message, &act, &flags.change, output).await?;
    let count = (answer.approval_count, answer.needed_count);
    report_approval(output, &flags.change, &what, &act, count)
}

/// Sets one account's method. Off is immediate; on needs a change request (S34).
async fn set_for_account(
    flags: &Set,
    account: &str,
    method: account::Method,
    output: Output,
) -> Result<(), Failure> {
    let effective_time = flags.from.as_deref().map(moment).transpose()?;
    match (flags.state, effective_time) {
        (State::On, None) => {
            let seen = (account, flags.etag.as_deref());
            allow_method(&flags.connection, &flags.change, seen, method, output).await
        }
        (State::On, Some(_)) => Err(Failure::usage(
            "--from cannot be used here: an account's method is turned on when the request is \
             approved",
        )),
        (State::Off, effective_time) => {
            let disable = |node: Operator| async move {
                let account = match account.contains('/') {
                    true => account.to_owned(),
                    false => find(&node, account).await?.name,
                };
                let message = DisableMethodRequest {
                    name: account.clone(),
                    method: method.into(),
                    effective_time: effective_time.map(LocalTime::resolve),
                    reason: flags.change.reason.clone().unwrap_or_default(),
                    ..Default::default()
                };
                node.submit(message, &flags.change)
                    .await
                    .map(|answer| (account, answer))
            };
            if flags.lines.both_lines {
                let remove = |node| disable(node).map_ok(drop);
                let act = format!("switch the method off for {account}");
                return both_lines::run((&flags.connection, &flags.change), &act, output, remove)
                    .await;
            }
            let node = Operator::serving(&flags.connection).await?;
            let (account, answer) = disable(node).await?;
            let dry = flags.change.dry_run;
            let document = serde_json::json!({
                "dry_run": dry, "account": account, "notice": answer.notice,
            });
            output.data(&document, || match dry {
                true => format!("would switch it off for {account}"),
                false => format!("switched off for {account}\n{}", warning(&answer.notice)),
            })
        }
    }
}

async fn schedule(flags: &OnDay, output: Output) -> Result<(), Failure> {
    let date = day(&flags.day)?;
    let what = format!("go-live on {date}");
    let node = Operator::connect(&flags.connection).await?;
    let change = migration::Change::Schedule { date };
    let message = ScheduleGoLiveRequest {
        date: date.to_string(),
        reason: flags.change.reason.clone().unwrap_or_default(),
        ..Default::default()
    };
    let act = Act::Migration(change);
    let answer = submit(&node, message, &act, &flags.change, output).await?;
    let count = (answer.approval_count, answer.needed_count);
    report_approval(output, &flags.change, &what, &act, count)
}

async fn approve(flags: &Approve, output: Output) -> Result<(), Failure> {
    let date = day(&flags.day)?;
    let what = format!("go-live on {date} approved: {}", flags.reference);
    let node = Operator::connect(&flags.connection).await?;
    let change = migration::Change::Approve {
        date,
        reference: flags.reference.clone(),
    };
    let message = ApproveGoLiveRequest {
        date: date.to_string(),
        reference: flags.reference.clone(),
        reason: flags.change.reason.clone().unwrap_or_default(),
        ..Default::default()
    };
    let act = Act::Migration(change);
    let answer = submit(&node, message, &act, &flags.change, output).await?;
    let count = (answer.approval_count, answer.needed_count);
    report_approval(output, &flags.change, &what, &act, count)
}

async fn postpone(flags: &OnDay, output: Output) -> Result<(), Failure> {
    let date = day(&flags.day)?;
    let what = format!("go-live postponed to {date}");
    let node = Operator::connect(&flags.connection).await?;
    let change = migration::Change::Postpone { date };
    let message = PostponeGoLiveRequest {
        date: date.to_string(),
        reason: flags.change.reason.clone().unwrap_or_default(),
        ..Default::default()
    };
    let act = Act::Migration(change);
    let answer = submit(&node, message, &act, &flags.change, output).await?;
    let count = (answer.approval_count, answer.needed_count);
    report_approval(output, &flags.change, &what, &act, count)
}

async fn withdraw(flags: &Withdraw, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let change = migration::Change::Withdraw;
    let message = WithdrawGoLiveRequest {
        reason: flags.change.reason.clone().unwrap_or_default(),
        ..Default::default()
    };
    let act = Act::Migration(change);
    let answer = submit(&node, message, &act, &flags.change, output).await?;
    let count = (answer.approval_count, answer.needed_count);
    report_approval(output, &flags.change, "go-live withdrawn", &act, count)
}
