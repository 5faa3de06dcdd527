//! `script`: manages grants to scripts. A grant needs two operators; withdrawing it needs one.

pub mod args;
mod set_up;

use std::collections::BTreeSet;

use domain::access::approval::Act;
use domain::access::script::{STANDING, ScriptOperation, Terms};
use domain::{Digest, ParticipantId, ScriptId, SessionId};
use proto::operator::v1::{
    ApproveGrantRequest, Grant, GrantState, GrantTerms, ScriptAct, WithdrawGrantRequest,
};

use crate::args::Change;
use crate::commands::access::script::args::{Approve, List, Script, Withdraw};
use crate::commands::directory::method::moment;
use crate::commands::sessions::session::entry;
use crate::commands::{already, approved, both_lines, would};
use crate::exit::Failure;
use crate::operator::Operator;
pub(crate) use crate::operator::queries::grants as all;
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
        Script::Withdraw(flags) => already(&flags.of.change, withdraw(flags, output).await, output),
    }
}

fn state(grant: &Grant) -> &'static str {
    match grant.state() {
        GrantState::Coming | GrantState::Open if !grant.holds.is_empty() => "on hold",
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
        ScriptAct::Shadow => "shadow",
        ScriptAct::Backup => "backup",
        ScriptAct::Archive => "archive",
        ScriptAct::Unspecified => "-",
    }
}

fn acts(terms: &GrantTerms) -> String {
    terms.acts().map(word).collect::<Vec<_>>().join(",")
}

/// The session of the grant, or the scope of a standing one.
fn scope(terms: &GrantTerms) -> String {
    match (terms.session.as_str(), terms.participants.len()) {
        ("", 0) => "(standing)".to_owned(),
        ("", 1) => "(standing, 1 participant)".to_owned(),
        ("", count) => format!("(standing, {count} participants)"),
        (session, _) => session.to_owned(),
    }
}

fn runs(grant: &Grant, terms: &GrantTerms) -> String {
    let jobs = [ScriptAct::Shadow, ScriptAct::Backup, ScriptAct::Archive];
    if terms.acts().any(|act| jobs.contains(&act)) || terms.acts().eq([ScriptAct::Canary]) {
        return "unlimited".to_owned();
    }
    format!("{} of {}", grant.used_count, terms.run_count)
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
                "participants": terms.participants, "holds": grant.holds,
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
                scope(terms),
                acts(terms),
                wire::local(terms.start_time.as_ref()),
                wire::local(terms.end_time.as_ref()),
                runs(grant, terms),
                super::state_or_holds(state(grant).to_owned(), &grant.holds),
                grant.approvers.join(", "),
            ]);
        }
        table
    })
}

/// Converts the terms to the form that operators sign.
fn signed(terms: &GrantTerms) -> Result<Terms, Failure> {
    let wrong = |what: &str, cause: &dyn std::fmt::Display| {
        Failure::usage(format!("{what} is not well-formed: {cause}"))
    };
    let deeds = terms.acts().map(|act| match act {
        ScriptAct::Open => Ok(ScriptOperation::Open),
        ScriptAct::Close => Ok(ScriptOperation::Close),
        ScriptAct::RollOver => Ok(ScriptOperation::RollOver),
        ScriptAct::OpenUnplanned => Ok(ScriptOperation::OpenUnplanned),
        ScriptAct::SwitchOver => Ok(ScriptOperation::SwitchOver),
        ScriptAct::Canary => Ok(ScriptOperation::Canary),
        ScriptAct::Shadow => Ok(ScriptOperation::Shadow),
        ScriptAct::Backup => Ok(ScriptOperation::Backup),
        ScriptAct::Archive => Ok(ScriptOperation::Archive),
        ScriptAct::Unspecified => Err(wrong("the act", &"this version does not know it")),
    });
    let (session, plan) = match terms.session.as_str() {
        "" => (STANDING, Ok(Digest::ZERO)),
        session => (session, terms.plan_digest.parse::<Digest>()),
    };
    let participants = terms.participants.iter().map(|id| {
        ParticipantId::parse(id)
            .map_err(|error| wrong(&format!("the participant's id \"{id}\""), &error))
    });
    Ok(Terms {
        script: ScriptId::parse(&terms.script).map_err(|error| wrong("the script's id", &error))?,
        session: SessionId::parse(session).map_err(|error| wrong("the session's id", &error))?,
        plan: plan.map_err(|error| wrong("the plan's digest", &error))?,
        participants: participants.collect::<Result<BTreeSet<ParticipantId>, Failure>>()?,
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
        ..Default::default()
    };
    let answer = node.approve(message, (&act, &seen), change, output).await?;
    let what = format!("grant {}", answer.grant);
    if change.dry_run {
        return would(output, &format!("approve: {what}"));
    }
    let count = (answer.approval_count, answer.needed_count);
    approved(output, &what, &act, count)
}

fn granted_acts(flags: &args::Grant) -> BTreeSet<ScriptAct> {
    if flags.shadow {
        return BTreeSet::from([ScriptAct::Shadow, ScriptAct::Canary]);
    }
    let acts = flags.acts.iter().map(|act| match act {
        args::Act::Open => ScriptAct::Open,
        args::Act::Close => ScriptAct::Close,
        args::Act::Rollover => ScriptAct::RollOver,
        args::Act::OpenUnplanned => ScriptAct::OpenUnplanned,
        args::Act::Switchover => ScriptAct::SwitchOver,
        args::Act::Canary => ScriptAct::Canary,
        args::Act::Shadow => ScriptAct::Shadow,
        args::Act::Backup => ScriptAct::Backup,
        args::Act::Archive => ScriptAct::Archive,
    });
    acts.collect()
}

fn default_runs(flags: &args::Grant, acts: &BTreeSet<ScriptAct>) -> u32 {
    // A failover-and-return is two switchovers.
    if flags.session.is_none() && acts.contains(&ScriptAct::SwitchOver) {
        return 2;
    }
    let counted = acts.iter().filter(|act| **act != ScriptAct::Canary);
    u32::try_from(counted.count().max(1)).unwrap_or(u32::MAX)
}

/// The start of a grant without `--from`. All operators must sign the same terms, so this is the
/// start of an unused grant that differs in nothing else. For the first operator, it is now.
async fn default_start(
    node: &Operator,
    terms: &GrantTerms,
) -> Result<prost_types::Timestamp, Failure> {
    let wanted = signed(terms)?;
    let grants = all(node, Some(&terms.script)).await?;
    let now = node.seen().await?.now;
    let same = grants
        .iter()
        .filter(|grant| matches!(grant.state(), GrantState::Waiting | GrantState::Open))
        .filter(|grant| grant.used_count == 0)
        .filter_map(|grant| signed(grant.terms.as_ref()?).ok())
        .find(|other| {
            let from = wanted.from;
            other.from <= now
                && Terms {
                    from,
                    ..other.clone()
                } == wanted
        });
    Ok(wire::timestamp(same.map_or(now, |other| other.from)))
}

async fn grant(flags: &args::Grant, output: Output) -> Result<(), Failure> {
    let from = flags.from.as_deref().map(moment).transpose()?;
    let until = moment(&flags.until)?;
    let node = Operator::connect(&flags.connection).await?;
    let acts = granted_acts(flags);
    let mut terms = GrantTerms {
        script: flags.script.clone(),
        run_count: flags.runs.unwrap_or(default_runs(flags, &acts)),
        acts: acts.into_iter().map(i32::from).collect(),
        end_time: Some(until.resolve()),
        participants: flags.participants.clone(),
        ..GrantTerms::default()
    };
    if let Some(session) = &flags.session {
        let entry = entry(&node, session).await?;
        crate::commands::sessions::session::show(&entry, output);
        terms.session.clone_from(session);
        terms.plan_digest = entry.plan_digest;
    }
    let start = match from {
        Some(from) => from.resolve(),
        None => Box::pin(default_start(&node, &terms)).await?,
    };
    terms.start_time = Some(start);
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

async fn approve(flags: &Approve, output: Output) -> Result<(), Failure> {
    if let Some(path) = &flags.set_up {
        return Box::pin(set_up::approve(path, flags, output)).await;
    }
    let node = Operator::connect(&flags.connection).await?;
    let grant = find_grant(&node, flags.grant.as_deref().unwrap_or_default()).await?;
    let terms = grant.terms.unwrap_or_default();
    if !terms.session.is_empty() {
        crate::commands::sessions::session::show(&entry(&node, &terms.session).await?, output);
    }
    submit_approval(&node, terms, &flags.change, output).await
}

async fn withdraw(Withdraw { of: flags, lines }: &Withdraw, output: Output) -> Result<(), Failure> {
    let message = |grant: &str| {
        flags
            .change
            .required_reason()
            .map(|reason| WithdrawGrantRequest {
                grant: grant.to_owned(),
                reason,
                validate_only: flags.change.dry_run,
                ..Default::default()
            })
    };
    if lines.both_lines {
        let remove = |node: Operator| async move {
            let message = message(&find_grant(&node, &flags.grant).await?.grant)?;
            node.submit(message, &flags.change).await.map(drop)
        };
        let act = format!("withdraw grant {}", flags.grant);
        return both_lines::run((&flags.connection, &flags.change), &act, output, remove).await;
    }
    let node = Operator::serving(&flags.connection).await?;
    let grant = find_grant(&node, &flags.grant).await?;
    let terms = grant.terms.unwrap_or_default();
    output.note(&format!(
        "{} may {} {} until {}",
        terms.script,
        acts(&terms),
        scope(&terms),
        local_time::format(wire::unix_ms(terms.end_time.as_ref())),
    ));
    let message = message(&grant.grant)?;
    let answer = node.submit(message, &flags.change).await?;
    let line = both_lines::note_line(answer.carry_forward(), output);
    if flags.change.dry_run {
        return would(output, &format!("withdraw grant {}", grant.grant));
    }
    let document = serde_json::json!({ "grant": grant.grant, "withdrawn": true, "line": line });
    output.data(&document, || format!("grant {} is withdrawn", grant.grant))
}
