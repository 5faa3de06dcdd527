//! `session abandon`: gives up a lost branch, or cancels a shadow drill.
//!
//! With `--approve`, the command gives the operator's own approval if nothing else is missing. So
//! two operators run the same command, and the second one abandons the session. Without the flag it
//! is refused, because released scripts take success to mean that the session has ended.

use domain::UnixMs;
use domain::access::approval::Act;
use domain::schedule::session;
use proto::ErrorReason;
use proto::operator::v1::{
    AbandonSessionRequest, AbandonSessionResponse, ApprovePlanRequest, CentreRole, PlanAct,
    Session, SessionEntry,
};
use serde_json::json;

use super::args::Abandon;
use super::{confirmed, would};
use crate::args::{Change, Connection};
use crate::commands::cluster::format::listed;
use crate::commands::signing::{approved_with, quoted};
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::operator::approval::LinePosition;
use crate::operator::queries::entry_to_abandon;
use crate::render::refusal::malformed;
use crate::render::sessions::stage_text;
use crate::render::{Output, wire};

pub(super) async fn run(flags: &Abandon, output: Output) -> Result<(), Failure> {
    let is_forced = flags.fence || flags.accept_split_brain;
    let node = match is_forced {
        true => Box::pin(connect_to_primary(&flags.connection)).await?,
        false => Operator::connect(&flags.connection).await?,
    };
    let seen = node.seen().await?;
    let entry = entry_to_abandon(&node, &flags.session).await?;
    let session = entry.session.clone().unwrap_or_default();
    output.note(&format!(
        "{} at {}, {} to {}, {}",
        flags.session,
        session.centre,
        wire::local(session.open_time.as_ref()),
        wire::local(session.close_time.as_ref()),
        stage_text(&session)
    ));
    let reason = flags.change.reason.clone();
    let message = AbandonSessionRequest {
        session: flags.session.clone(),
        reason: reason.unwrap_or_else(|| match session.shadow {
            true => "the drill is cancelled".to_owned(),
            false => format!("{} is lost", session.centre),
        }),
        fence: flags.fence,
        accept_split_brain: flags.accept_split_brain,
        ..Default::default()
    };
    let checked = if session.shadow {
        Ok(false)
    } else {
        Box::pin(lacks_approvals(&node, &message, &flags.change)).await
    };
    let needs_approval = check_flags(flags, &message.reason, checked, output.can_ask())?;
    if !flags.change.dry_run {
        let warning = warning(flags, &session);
        confirmed(&flags.confirm, &flags.session, &warning, output)?;
    }
    let approves = needs_approval && flags.approve;
    if approves && !Box::pin(approve(&node, flags, &entry, &seen, output)).await? {
        return Ok(());
    }
    let with_approval = complete_command(flags, &message.reason, true);
    let advise = |failure: Failure| match failure.known_reason() {
        Some(ErrorReason::NotApproved) => failure.next(with_approval),
        Some(_) | None => failure,
    };
    let answer = node.submit(message, &flags.change).await.map_err(advise)?;
    let (id, centre) = (&flags.session, &session.centre);
    if flags.change.dry_run {
        let act = match (session.shadow, flags.fence) {
            (true, _) => format!("cancel {id}"),
            (false, true) => format!("fence {centre}, and abandon {id}"),
            (false, false) => format!("abandon {id}"),
        };
        return would(output, &act);
    }
    let codes_resume = answer.codes_resume_time.as_ref();
    let document = json!({
        "session": id, "stage": "abandoned", "done": true, "refused_by": answer.refused_node_ids,
        "ending": answer.session.as_ref().map(|session| &session.ending),
        "codes_paused_until": codes_resume.map(|at| wire::local(Some(at))),
    });
    output.data(&document, || text(id, &answer, node.now()))?;
    if is_forced {
        output.note(&format!(
            "warning: access that the branch removed after its last contact with the primary works \
             again\n  next: remove what you know of with tidemark account suspend; the rest is put \
             on hold when {centre} returns"
        ));
    }
    Ok(())
}

/// Runs the request as a dry run. Returns whether approvals are missing, or any other refusal.
async fn lacks_approvals(
    node: &Operator,
    message: &AbandonSessionRequest,
    change: &Change,
) -> Result<bool, Failure> {
    let dry_run = Change {
        dry_run: true,
        request_id: None,
        ..change.clone()
    };
    let message = AbandonSessionRequest {
        check_approvals_last: true,
        ..message.clone()
    };
    match node.submit(message, &dry_run).await {
        Ok(_) => Ok(false),
        Err(failure) if failure.is(ErrorReason::NotApproved) => Ok(true),
        // Only the request itself can show that a retry has already succeeded.
        Err(_) if change.request_id.is_some() => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// The command with every flag that it needs, and who runs it.
fn complete_command(flags: &Abandon, reason: &str, needs_approval: bool) -> String {
    let (id, reason) = (&flags.session, quoted(&format!("--reason={reason}")));
    let flag = match (flags.fence, flags.accept_split_brain) {
        (true, _) => " --fence",
        (false, true) => " --accept-split-brain",
        (false, false) => "",
    };
    let rest = format!("{flag} {reason} --confirm {id}");
    if needs_approval {
        return format!("two operators each run: tidemark session abandon {id} --approve{rest}");
    }
    format!("tidemark session abandon {id}{rest}")
}

/// Returns the dry run's result, or one failure that also names every missing flag.
fn check_flags(
    flags: &Abandon,
    reason: &str,
    checked: Result<bool, Failure>,
    can_ask: bool,
) -> Result<bool, Failure> {
    let id = &flags.session;
    let mut missing = Vec::new();
    if flags.change.reason.is_none() {
        missing.push("--reason TEXT".to_owned());
    }
    if flags.confirm.confirm.is_none() && !can_ask && !flags.change.dry_run {
        missing.push(format!("--confirm {id}"));
    }
    if missing.is_empty() {
        return checked;
    }
    let mut what = format!("abandoning {id} needs {}", missing.join(" and "));
    let mut next = complete_command(flags, reason, !matches!(checked, Ok(false)));
    match checked {
        Ok(_) => {}
        Err(failure) if failure.exit == Exit::Already => {}
        Err(failure) => {
            what.push_str(&format!(". Also, {}", failure.what));
            next = failure.next.unwrap_or(next);
        }
    }
    Err(Failure::usage(format!("{what}; nothing was changed")).next(next))
}

/// Gives the operator's approval. Returns whether that makes enough; if not, prints the result.
async fn approve(
    node: &Operator,
    flags: &Abandon,
    entry: &SessionEntry,
    seen: &LinePosition,
    output: Output,
) -> Result<bool, Failure> {
    let id = flags.session.parse().map_err(|_| malformed("session"))?;
    let plan = entry.plan_digest.parse();
    let plan = plan.map_err(|_| malformed("plan digest"))?;
    let (sent, approved) = if flags.accept_split_brain {
        (PlanAct::Resume, session::Act::Resume(id))
    } else {
        (PlanAct::Abandon, session::Act::Abandon(id))
    };
    let act = Act::Session(approved, plan);
    let message = ApprovePlanRequest {
        session: flags.session.clone(),
        act: sent.into(),
        plan_digest: entry.plan_digest.clone(),
        ..Default::default()
    };
    // A request id that the operator gave is the abandonment's.
    let change = Change {
        request_id: None,
        ..flags.change.clone()
    };
    let response = node.approve(message, (&act, seen), &change, output).await?;
    let (what, count) = (
        format!("abandon {}", flags.session),
        (response.approval_count, response.needed_count),
    );
    if change.dry_run {
        would(output, &format!("approve: {what}"))?;
        return Ok(false);
    }
    if count.0 >= count.1 {
        return Ok(true);
    }
    let mut known = Vec::from_iter(flags.fence.then(|| "--fence".to_owned()));
    known.extend(change.reason.map(|reason| format!("--reason={reason}")));
    approved_with(output, &what, &act, count, &known)?;
    Ok(false)
}

/// Connects to a node of the primary, unless `--node` names one. The first node that responds may
/// belong to a secondary that is cut off, and the fence hook runs on the node that gets the call.
async fn connect_to_primary(connection: &Connection) -> Result<Operator, Failure> {
    let first = Operator::connect(connection).await?;
    let status = first.status().await?;
    let mut centres = status.centres.iter();
    match centres.find(|centre| centre.role() == CentreRole::Primary) {
        Some(primary) if connection.node.is_none() && primary.centre != status.node_centre => {
            Operator::connect_at(connection, &primary.centre).await
        }
        Some(_) | None => Ok(first),
    }
}

fn warning(flags: &Abandon, session: &Session) -> String {
    let centre = &session.centre;
    if session.shadow {
        "This cancels the shadow drill. Production is not affected.".to_owned()
    } else if flags.fence {
        format!("The fence hook will stop {centre}. Suspensions made there are unknown here.")
    } else if flags.accept_split_brain {
        format!("If {centre} is still running, both centres will serve logins.")
    } else {
        "Abandoning discards the branch permanently. Its evidence is lost too, unless it is \
         recovered later."
            .to_owned()
    }
}

fn text(id: &str, answer: &AbandonSessionResponse, now: UnixMs) -> String {
    let stage = answer.session.as_ref().map(stage_text);
    let mut text = format!("{id} is {}", stage.as_deref().unwrap_or("abandoned"));
    if !answer.refused_node_ids.is_empty() {
        let nodes = listed(&answer.refused_node_ids);
        text.push_str(&format!("; its branch will never start at node {nodes}"));
    }
    if let Some(until) = &answer.codes_resume_time {
        let seconds = wire::unix_ms(Some(until)).since(now).div_ceil(1_000);
        text.push_str(&format!(
            "\ncodes are paused for {seconds} s, until {}",
            wire::local(Some(until))
        ));
    }
    text
}
