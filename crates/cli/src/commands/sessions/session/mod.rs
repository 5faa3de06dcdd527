//! `session`: approves, opens, closes, abandons and lists sessions. Irreversible operations ask for
//! the session id as confirmation.

use domain::schedule::session::Fencing;
use proto::ErrorReason;
use proto::operator::v1::{
    ApprovePlanRequest, CentreRole, CloseSessionRequest, DeferResumeRequest, OpenSessionRequest,
    PlanAct, PlanStage, SessionEntry,
};
use server::convert::approval::abandon_step;

use self::args::{Approve, ApprovedOperation, Close, List, Open, Session};
use crate::args::Connection;
use crate::commands::cluster::format::log_position;
use crate::commands::signing::progress;
use crate::commands::{already, confirmed, would};
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
pub(crate) use crate::operator::queries::{entries, entry};
use crate::render::refusal::malformed;
use crate::render::sessions::{approvers_text, session_row, stage_text};
use crate::render::wire;
use crate::render::{Output, Table};

mod abandon;
mod answers;
pub mod args;
pub(crate) mod held;
mod holds;
mod report;
mod rollover;
mod show;
pub(crate) mod trail;
mod unplanned;
mod wait;

/// How many upcoming sessions a list shows.
const NEXT_SHOWN: usize = 5;

/// Runs a session command.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Session, output: Output) -> Result<(), Failure> {
    match flags {
        Session::Approve(flags) => already(&flags.change, approve(flags, output).await, output),
        Session::Open(flags) => already(&flags.change, open(flags, output).await, output),
        Session::Close(flags) => already(&flags.change, close(flags, output).await, output),
        Session::Rollover(flags) => {
            already(&flags.change, rollover::run(flags, output).await, output)
        }
        Session::Abandon(flags) => {
            already(&flags.change, abandon::run(flags, output).await, output)
        }
        Session::AnswerHolds(flags) => {
            already(&flags.change, holds::run(flags, output).await, output)
        }
        Session::Report(flags) => report::run(flags, output).await,
        Session::List(flags) => list(flags, output).await,
        Session::Show(flags) => show::run(flags, output).await,
    }
}

fn reason_required(operation: &str) -> Failure {
    Failure::usage(format!("{operation} requires a reason for the evidence"))
        .next("add --reason TEXT")
}

/// Shows the session as it stands, on stderr.
pub(crate) fn show(entry: &SessionEntry, output: Output) {
    if let (Some(row), Some(session)) = (session_row(entry), &entry.session) {
        output.note(&format!(
            "{} at {} ({}), {} to {}, {}; opening approved by {}",
            row.session,
            row.centre,
            row.role,
            row.opens,
            row.closes,
            stage_text(session),
            approvers_text(entry),
        ));
    }
}

/// A connection to a node of the centre that holds the session.
pub(super) async fn holder(connection: &Connection, centre: &str) -> Result<Operator, Failure> {
    let profile = crate::profile::Profile::read(&connection.profile)?;
    let there = profile
        .nodes()
        .iter()
        .filter(|node| node.centre.as_str() == centre);
    let mut last = Failure::usage(format!(
        "the profile has no node in {centre}; add one, or use another --profile"
    ));
    for node in there {
        let mut only = connection.clone();
        only.node = connection.node.or(Some(node.id));
        match Operator::connect(&only).await {
            Ok(node) => return Ok(node),
            Err(failure) => last = failure,
        }
    }
    Err(last)
}

async fn approve(flags: &Approve, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let seen = node.seen().await?;
    let entry = match flags.act {
        ApprovedOperation::Open => entry(&node, &flags.session).await?,
        ApprovedOperation::Abandon | ApprovedOperation::Resume => {
            crate::operator::queries::entry_to_abandon(&node, &flags.session).await?
        }
    };
    show(&entry, output);
    let session = flags
        .session
        .parse()
        .map_err(|wrong: domain::primitives::id::Malformed| Failure::usage(wrong.to_string()))?;
    let (act, approved) = match flags.act {
        ApprovedOperation::Open => (PlanAct::Open, domain::schedule::session::Act::Open(session)),
        ApprovedOperation::Abandon => (
            PlanAct::Abandon,
            domain::schedule::session::Act::Abandon(session),
        ),
        ApprovedOperation::Resume => (
            PlanAct::Resume,
            domain::schedule::session::Act::Resume(session),
        ),
    };
    let plan = entry
        .plan_digest
        .parse()
        .map_err(|_| malformed("plan digest"))?;
    let signed = domain::access::approval::Act::Session(approved, plan);
    let message = ApprovePlanRequest {
        session: flags.session.clone(),
        act: act.into(),
        plan_digest: entry.plan_digest.clone(),
        ..Default::default()
    };
    let answer = node
        .approve(message, (&signed, &seen), &flags.change, output)
        .await?;
    if flags.primary_off {
        let message = DeferResumeRequest {
            session: flags.session.clone(),
            announce: true,
            ..Default::default()
        };
        node.submit(message, &flags.change).await?;
    }
    if flags.change.dry_run {
        return would(output, &format!("approve the plan of {}", flags.session));
    }
    let document = serde_json::json!({
        "session": flags.session,
        "plan_digest": entry.plan_digest,
        "approvals": answer.approval_count,
        "needed": answer.needed_count,
        "approval_id": signed.id(),
    });
    let count = (answer.approval_count, answer.needed_count);
    let mut text = progress(&signed, count, &[]);
    if count.0 >= count.1 {
        let (command, flag) = match flags.act {
            ApprovedOperation::Open => ("open", ""),
            ApprovedOperation::Abandon => ("abandon", " --reason TEXT"),
            ApprovedOperation::Resume => ("abandon", " --accept-split-brain --reason TEXT"),
        };
        let id = &flags.session;
        text.push_str(&format!("\nnext: tidemark session {command} {id}{flag}"));
    }
    output.data(&document, || text)
}

async fn open(flags: &Open, output: Output) -> Result<(), Failure> {
    if flags.unplanned {
        return unplanned::open(flags, output).await;
    }
    let node = Operator::connect(&flags.connection).await?;
    let entry = entry(&node, &flags.session).await?;
    show(&entry, output);
    if !flags.change.dry_run {
        let warning = "Opening records the boundary, logs out all users, and pauses the main line.";
        confirmed(&flags.confirm, &flags.session, warning, output)?;
    }
    let message = OpenSessionRequest {
        session: flags.session.clone(),
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await;
    let answer = answer.map_err(|failure| match failure.known_reason() {
        Some(ErrorReason::NoLeader) => failure.next(format!(
            "if the primary cannot be restored in time: tidemark session open {} --unplanned \
                 --reason TEXT",
            flags.session
        )),
        Some(_) | None => failure,
    })?;
    if flags.change.dry_run {
        let act = format!(
            "record the boundary for {}, and pause the main line",
            flags.session
        );
        return would(output, &act);
    }
    let boundary = answer.boundary.unwrap_or_default();
    let place = log_position(boundary.log_id);
    let epoch = boundary.line.as_ref().map_or(0, |line| line.epoch);
    let digests = boundary.digests.unwrap_or_default();
    let document = serde_json::json!({
        "session": flags.session,
        "boundary": {
            "log_id": place, "epoch": epoch,
            "account_digest": digests.account, "full_digest": digests.full,
        },
    });
    output.data(&document, || {
        format!(
            "{} is open\nboundary  {place}, epoch {epoch}\ndigest    {}",
            flags.session, digests.full
        )
    })
}

async fn close(flags: &Close, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let entry = entry(&node, &flags.session).await?;
    show(&entry, output);
    let session = entry.session.unwrap_or_default();
    if !flags.change.dry_run {
        let warning = "Closing logs out all users of the session.";
        confirmed(&flags.confirm, &flags.session, warning, output)?;
    }
    // Any node can close a shadow drill.
    let node = match session.shadow {
        true => node,
        false => holder(&flags.connection, &session.centre)
            .await
            .map_err(|failure| holder_unreachable(failure, &session))?,
    };
    let message = CloseSessionRequest {
        session: flags.session.clone(),
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    if flags.change.dry_run {
        let act = format!("close {}, and log out its users", flags.session);
        return would(output, &act);
    }
    let place = answer.closed_log_id.as_ref().map(wire::log_id);
    let document = serde_json::json!({ "session": flags.session, "closed_log_id": place });
    output.data(&document, || {
        format!(
            "{} is closed at entry {}",
            flags.session,
            place.unwrap_or_default()
        )
    })
}

/// Names the command that resumes the primary, if the unreachable centre is the secondary.
fn holder_unreachable(failure: Failure, session: &proto::operator::v1::Session) -> Failure {
    let is_finished = matches!(
        session.stage(),
        PlanStage::RolledOver | PlanStage::Abandoned
    );
    if failure.exit != Exit::PreCheck
        || is_finished
        || session.centre_role() != CentreRole::Secondary
    {
        return failure;
    }
    let (centre, fencing) = (&session.centre, Some(Fencing::SplitBrainAccepted));
    let step = abandon_step(&session.session, centre, fencing);
    failure.next(format!("if {centre} is lost, {step}"))
}

/// Keeps the sessions that were opened, and the next ones that will be. Of the shadow drills, which
/// may run daily, keeps only the latest.
fn shorten(entries: &mut Vec<SessionEntry>, now: domain::UnixMs) {
    let mut latest_first = entries
        .iter()
        .rev()
        .filter_map(|entry| entry.session.as_ref());
    let last_shadow = latest_first.find(|session| session.shadow);
    let last_shadow = last_shadow.map(|session| session.session.clone());
    let mut ahead = 0;
    entries.retain(|entry| {
        let Some(session) = &entry.session else {
            return false;
        };
        if session.shadow {
            return last_shadow.as_ref() == Some(&session.session);
        }
        if session.stage() != PlanStage::Unspecified {
            return true;
        }
        let coming = wire::unix_ms(session.close_time.as_ref()) > now;
        ahead += usize::from(coming);
        coming && ahead <= NEXT_SHOWN
    });
}

async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let mut entries = entries(&node).await?;
    if !flags.all {
        shorten(&mut entries, node.now());
    }
    let rows: Vec<_> = entries
        .iter()
        .filter_map(|entry| Some((session_row(entry)?, entry, entry.session.as_ref()?)))
        .collect();
    let document: Vec<serde_json::Value> = rows
        .iter()
        .map(|(row, entry, session)| {
            serde_json::json!({
                "session": row, "plan_digest": entry.plan_digest, "approvers": entry.approvers,
                "lapsed_approvers": entry.lapsed_approvers, "shadow": session.shadow,
                "ending": session.ending, "ending_reason": session.ending_reason,
            })
        })
        .collect();
    output.list(&document, || {
        let mut table = Table::new(&[
            "SESSION",
            "CENTRE",
            "ROLE",
            "OPENS",
            "CLOSES",
            "STAGE",
            "APPROVED BY",
            "SOURCE",
        ]);
        for (row, entry, session) in &rows {
            table.row([
                row.session.clone(),
                row.centre.clone(),
                row.role.clone(),
                row.opens.clone(),
                row.closes.clone(),
                stage_text(session),
                entry.approvers.join(", "),
                row.source.clone(),
            ]);
        }
        table
    })
}
