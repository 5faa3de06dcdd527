//! `script`: manages grants to scripts. A grant needs two operators; withdrawing it needs one.

pub mod args;

use std::collections::BTreeSet;

use domain::access::approval::Act;
use domain::access::script::{ScriptOperation, Terms};
use proto::operator::v1::{
    ApproveGrantRequest, Grant, GrantState, GrantTerms, ScriptAct, WithdrawGrantRequest,
};

use crate::args::Change;
use crate::commands::access::script::args::{List, Named, Script};
use crate::commands::directory::method::moment;
use crate::commands::sessions::session::entry;
use crate::commands::{already, approved, would};
use crate::exit::Failure;
pub(crate) use crate::operator::queries::grants as all;
use crate::operator::{Operator, send};
use crate::render::{Output, Table, local_time, wire};

/// Lists, grants, approves or withdraws.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Script, output: Output) -> Result<(), Failure> {
    match flags {
        Script::List(flags) => list(flags, output).await,
        Script::Grant(flags) => already(&flags.change, grant(flags, output).await, output),
        Script::Approve(flags) => already(&flags.change, approve(flags, output).await, output),
        Script::Withdraw(flags) => already(&flags.change, withdraw(flags, output).await, output),
    }
}

fn state(grant: &Grant) -> &'static str {
    match grant.state() {
        GrantState::Waiting => "waits for another operator",
        GrantState::Coming | GrantState::Open if grant.plan_differs => "of another plan",
        GrantState::Coming => "its window has not begun",
        GrantState::Open => "open",
        GrantState::Used => "used up",
        GrantState::Over => "over",
        GrantState::Withdrawn => "withdrawn",
        GrantState::Unspecified => "-",
    }
}

/// An operation's name, as `--act` spells it.
pub(crate) fn word(act: ScriptAct) -> &'static str {
    match act {
        ScriptAct::Open => "open",
        ScriptAct::Close => "close",
        ScriptAct::RollOver => "rollover",
        ScriptAct::OpenUnplanned => "open-unplanned",
        ScriptAct::SwitchOver => "switchover",
        ScriptAct::Canary => "canary",
        ScriptAct::Unspecified => "-",
    }
}

fn acts(terms: &GrantTerms) -> String {
    terms.acts().map(word).collect::<Vec<_>>().join(",")
}

async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let grants = all(&node, flags.script.as_deref()).await?;
    let rows: Vec<(&Grant, GrantTerms)> = grants
        .iter()
        .map(|grant| (grant, grant.terms.clone().unwrap_or_default()))
        .collect();
    let document: Vec<serde_json::Value> = rows
        .iter()
        .map(|(grant, terms)| {
            serde_json::json!({
                "grant": grant.grant, "script": terms.script, "session": terms.session,
                "plan_digest": terms.plan_digest, "acts": acts(terms),
                "from": wire::local(terms.start_time.as_ref()),
                "until": wire::local(terms.end_time.as_ref()),
                "runs": terms.run_count, "used": grant.used_count, "state": state(grant),
                "approved_by": grant.approvers, "withdrawn_by": grant.withdrawn_by,
            })
        })
        .collect();
    output.list(&document, || {
        let mut table = Table::new(&[
            "GRANT",
            "SCRIPT",
            "SESSION",
            "ACTS",
            "FROM",
            "UNTIL",
            "RUNS",
            "STATE",
            "APPROVED BY",
        ]);
        for (grant, terms) in &rows {
            table.row([
                grant.grant.chars().take(12).collect::<String>(),
                terms.script.clone(),
                terms.session.clone(),
                acts(terms),
                wire::local(terms.start_time.as_ref()),
                wire::local(terms.end_time.as_ref()),
                format!("{} of {}", grant.used_count, terms.run_count),
                state(grant).to_owned(),
                grant.approvers.join(", "),
            ]);
        }
        table
    })
}

/// Converts the terms to the form that operators sign.
fn signed(terms: &GrantTerms) -> Result<Terms, Failure> {
    let wrong = |what: &str| Failure::usage(format!("{what} is not well-formed"));
    let deeds = terms.acts().map(|act| match act {
        ScriptAct::Open => Ok(ScriptOperation::Open),
        ScriptAct::Close => Ok(ScriptOperation::Close),
        ScriptAct::RollOver => Ok(ScriptOperation::RollOver),
        ScriptAct::OpenUnplanned => Ok(ScriptOperation::OpenUnplanned),
        ScriptAct::SwitchOver => Ok(ScriptOperation::SwitchOver),
        ScriptAct::Canary => Ok(ScriptOperation::Canary),
        ScriptAct::Unspecified => Err(wrong("the act")),
    });
    Ok(Terms {
        script: terms.script.parse().map_err(|_| wrong("the script's id"))?,
        session: terms
            .session
            .parse()
            .map_err(|_| wrong("the session's id"))?,
        plan: terms
            .plan_digest
            .parse()
            .map_err(|_| wrong("the plan's digest"))?,
        deeds: deeds.collect::<Result<BTreeSet<ScriptOperation>, Failure>>()?,
        from: wire::unix_ms(terms.start_time.as_ref()),
        until: wire::unix_ms(terms.end_time.as_ref()),
        runs: terms.run_count,
    })
}

/// Signs the grant and submits the approval.
async fn submit_approval(
    node: &Operator,
    terms: GrantTerms,
    change: &Change,
    output: Output,
) -> Result<(), Failure> {
    let seen = node.seen().await?;
    let act = Act::Grant(Box::new(signed(&terms)?));
    let reason = change.required_reason()?;
    let message = ApproveGrantRequest {
        terms: Some(terms),
        reason,
        approval: node.sign_unless_dry(change, &act, &seen, output)?,
        validate_only: change.dry_run,
        ..Default::default()
    };
    let answer = send!(node.script().approve_grant(message), change)?;
    let what = format!("grant {}", answer.grant);
    if change.dry_run {
        return would(output, &format!("approve: {what}"));
    }
    approved(output, &what, answer.approval_count, answer.needed_count)
}

async fn grant(flags: &args::Grant, output: Output) -> Result<(), Failure> {
    let (from, until) = (moment(&flags.from)?, moment(&flags.until)?);
    let node = Operator::connect(&flags.connection).await?;
    let (start_time, end_time) = (Some(from.resolve()), Some(until.resolve()));
    let entry = entry(&node, &flags.session).await?;
    crate::commands::sessions::session::show(&entry, output);
    let acts: BTreeSet<i32> = flags
        .acts
        .iter()
        .map(|act| match act {
            args::Act::Open => ScriptAct::Open.into(),
            args::Act::Close => ScriptAct::Close.into(),
            args::Act::Rollover => ScriptAct::RollOver.into(),
            args::Act::OpenUnplanned => ScriptAct::OpenUnplanned.into(),
            args::Act::Switchover => ScriptAct::SwitchOver.into(),
            args::Act::Canary => ScriptAct::Canary.into(),
        })
        .collect();
    let counted = acts
        .iter()
        .filter(|act| **act != i32::from(ScriptAct::Canary));
    let each = u32::try_from(counted.count().max(1)).unwrap_or(u32::MAX);
    let terms = GrantTerms {
        script: flags.script.clone(),
        session: flags.session.clone(),
        plan_digest: entry.plan_digest,
        acts: acts.into_iter().collect(),
        start_time,
        end_time,
        run_count: flags.runs.unwrap_or(each),
    };
    submit_approval(&node, terms, &flags.change, output).await
}

/// Finds the only grant whose id starts with `name`.
async fn find_grant(node: &Operator, name: &str) -> Result<Grant, Failure> {
    let mut all = all(node, None).await?;
    all.retain(|grant| grant.grant.starts_with(name));
    match (all.pop(), all.is_empty()) {
        (Some(grant), true) => Ok(grant),
        (Some(_), false) => Err(Failure::usage(format!(
            "{name} matches more than one grant; give more of the id from `tidemark script list`"
        ))),
        (None, _) => Err(Failure::pre_check(format!("there is no grant {name}"))
            .next("list the grants: tidemark script list")),
    }
}

async fn approve(flags: &Named, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let grant = find_grant(&node, &flags.grant).await?;
    let terms = grant.terms.unwrap_or_default();
    crate::commands::sessions::session::show(&entry(&node, &terms.session).await?, output);
    submit_approval(&node, terms, &flags.change, output).await
}

async fn withdraw(flags: &Named, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let grant = find_grant(&node, &flags.grant).await?;
    let terms = grant.terms.unwrap_or_default();
    output.note(&format!(
        "{} may {} {} until {}",
        terms.script,
        acts(&terms),
        terms.session,
        local_time::format(wire::unix_ms(terms.end_time.as_ref())),
    ));
    let message = WithdrawGrantRequest {
        grant: grant.grant.clone(),
        reason: flags.change.required_reason()?,
        validate_only: flags.change.dry_run,
        ..Default::default()
    };
    send!(node.script().withdraw_grant(message), &flags.change)?;
    if flags.change.dry_run {
        return would(output, &format!("withdraw grant {}", grant.grant));
    }
    let document = serde_json::json!({ "grant": grant.grant, "withdrawn": true });
    output.data(&document, || format!("grant {} is withdrawn", grant.grant))
}
