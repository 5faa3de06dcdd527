//! `session show`: shows one session. It prefers a node of the session's centre, which is the first
//! to know of an unplanned opening or a close.

use proto::operator::v1::SessionEntry;
use serde_json::json;

use super::args::Show;
use super::{entry, wait};
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;
use crate::render::sessions::{approvers_text, logouts, logouts_text, session_row, stage_text};
use crate::render::unplanned;
use crate::render::wire;

pub(super) async fn run(flags: &Show, output: Output) -> Result<(), Failure> {
    let (latest, result) = match flags.wait_for {
        Some(awaited) => Box::pin(wait::until(flags, awaited)).await,
        None => (Some(Box::pin(read(flags)).await?), Ok(())),
    };
    if let Some(found) = latest {
        output.data(&document(&found), || text(&found))?;
    }
    result
}

pub(super) async fn read(flags: &Show) -> Result<SessionEntry, Failure> {
    let any = Operator::connect(&flags.connection).await?;
    let mut found = entry(&any, &flags.session).await?;
    let centre = found.session.as_ref().map(|session| &session.centre);
    if let (None, Some(centre)) = (flags.connection.node, centre)
        && let Ok(there) = Operator::connect_at(&flags.connection, centre).await
        && let Ok(known) = entry(&there, &flags.session).await
    {
        found = known;
    }
    Ok(found)
}

fn document(entry: &SessionEntry) -> serde_json::Value {
    let session = entry.session.clone().unwrap_or_default();
    let boundary = session.boundary.as_ref();
    let row = session_row(entry);
    json!({
        "session": session.session,
        "centre": session.centre,
        "role": wire::centre_role(session.centre_role),
        "opens": row.as_ref().map(|row| &row.opens),
        "closes": row.as_ref().map(|row| &row.closes),
        "stage": wire::stage(session.stage),
        "shadow": session.shadow,
        "ending": session.ending,
        "ending_reason": session.ending_reason,
        "serving": session.serving,
        "plan_digest": entry.plan_digest,
        "approvers": entry.approvers,
        "lapsed_approvers": entry.lapsed_approvers,
        "boundary": boundary.and_then(|boundary| boundary.log_id.as_ref()).map(wire::log_id),
        "unplanned": session.unplanned.as_ref().map(unplanned::document),
        "source": session.source,
        "logouts": logouts(&entry.logouts),
    })
}

fn text(entry: &SessionEntry) -> String {
    let session = entry.session.clone().unwrap_or_default();
    let by = approvers_text(entry);
    let mut text = format!(
        "{} at {} ({}), {}\nopens     {}\ncloses    {}\nplan      {}\napproved  by {by}",
        session.session,
        session.centre,
        wire::centre_role(session.centre_role),
        stage_text(&session),
        wire::local(session.open_time.as_ref()),
        wire::local(session.close_time.as_ref()),
        entry.plan_digest,
    );
    if !session.ending_reason.is_empty() {
        text.push_str(&format!("\nreason    {}", session.ending_reason));
    }
    if let Some(how) = &session.unplanned {
        text.push_str(&format!("\n{}", unplanned::text(how)));
    }
    text.push_str(&logouts_text(&logouts(&entry.logouts)));
    text
}
