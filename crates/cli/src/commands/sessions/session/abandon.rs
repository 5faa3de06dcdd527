//! `session abandon`: gives up a lost branch, or cancels a shadow drill.

use domain::UnixMs;
use proto::operator::v1::{AbandonSessionRequest, AbandonSessionResponse, CentreRole, Session};
use serde_json::json;

use super::args::Abandon;
use super::{confirmed, entry, show, would};
use crate::args::Connection;
use crate::commands::cluster::format::listed;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::sessions::stage_text;
use crate::render::{Output, wire};

pub(super) async fn run(flags: &Abandon, output: Output) -> Result<(), Failure> {
    let Some(reason) = flags.change.reason.clone() else {
        return Err(super::reason_required("abandoning a session"));
    };
    let is_forced = flags.fence || flags.accept_split_brain;
    let node = match is_forced {
        true => Box::pin(connect_to_primary(&flags.connection)).await?,
        false => Operator::connect(&flags.connection).await?,
    };
    let entry = entry(&node, &flags.session).await?;
    show(&entry, output);
    let session = entry.session.unwrap_or_default();
    if !flags.change.dry_run {
        let warning = warning(flags, &session);
        confirmed(&flags.confirm, &flags.session, &warning, output)?;
    }
    let message = AbandonSessionRequest {
        session: flags.session.clone(),
        reason,
        fence: flags.fence,
        accept_split_brain: flags.accept_split_brain,
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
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
        "session": id, "stage": "abandoned", "refused_by": answer.refused_node_ids,
        "ending": answer.session.as_ref().map(|session| &session.ending),
        "codes_paused_until": codes_resume.map(|at| wire::local(Some(at))),
    });
    output.data(&document, || text(id, &answer, node.now()))?;
    if is_forced {
        output.note(&format!(
            "warning: suspensions made on the branch are unknown here, so those accounts can log \
             in again\n  next: repeat the ones you know of with tidemark account suspend; the \
             others are put on hold when {centre} returns"
        ));
    }
    Ok(())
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
            "\none-time passwords are paused for {seconds} s, until {}",
            wire::local(Some(until))
        ));
    }
    text
}
