//! `session open --unplanned`: opens a session at the secondary while the primary is unreachable.

use proto::operator::v1::{BoundaryFinding, OpenUnplannedRequest, UnplannedOpening};

use super::args::Open;
use super::{confirmed, entry, holder, show, would};
use crate::commands::cluster::format::log_position;
use crate::exit::Failure;
use crate::operator::{Operator, acted};
use crate::render::Output;
use crate::render::wire;

pub(super) async fn open(flags: &Open, output: Output) -> Result<(), Failure> {
    let Some(reason) = flags.change.reason.clone() else {
        return Err(super::reason_required("--unplanned"));
    };
    let any = Operator::connect(&flags.connection).await?;
    let entry = entry(&any, &flags.session).await?;
    show(&entry, output);
    let centre = entry
        .session
        .map(|session| session.centre)
        .unwrap_or_default();
    if !flags.change.dry_run {
        let warning = "Writes that the primary acknowledged but did not replicate will be missing from \
                 this session.";
        confirmed(&flags.confirm, &centre, warning, output)?;
    }
    let node = holder(&flags.connection, &centre).await?;
    let message = OpenUnplannedRequest {
        session: flags.session.clone(),
        reason,
        validate_only: flags.change.dry_run,
    };
    let request = node.request(message, None);
    let answer = acted(node.session().open_unplanned(request).await)?;
    if flags.change.dry_run {
        let act =
            format!("start the branch at {centre} from the most up-to-date node's last entry");
        return would(output, &act);
    }
    let session = answer.session.unwrap_or_default();
    let boundary = session.boundary.clone().unwrap_or_default();
    let place = log_position(boundary.log_id);
    let digest = boundary.digests.unwrap_or_default().full;
    let unplanned = session.unplanned.unwrap_or_default();
    let document = serde_json::json!({
        "session": flags.session,
        "centre": session.centre,
        "boundary": { "log_id": place, "full_digest": digest },
        "unplanned": document(&unplanned),
    });
    output.data(&document, || {
        format!(
            "{} is open at {} without the primary\nboundary  {place}\ndigest    {digest}\n{}",
            flags.session,
            session.centre,
            text(&unplanned),
        )
    })
}

/// How it was opened, for scripts.
pub(super) fn document(of: &UnplannedOpening) -> serde_json::Value {
    serde_json::json!({
        "by": of.actor,
        "reason": of.reason,
        "at": wire::local(of.order_time.as_ref()),
        "known_committed": of.committed_log_id.as_ref().map(wire::log_id),
        "used_beyond": of.used_count,
        "given_up_since": of.degraded_time.as_ref().map(|time| wire::local(Some(time))),
        "boundary": finding(of.finding()),
    })
}

/// How it was opened, for people.
pub(super) fn text(of: &UnplannedOpening) -> String {
    let mut text = format!(
        "Opened without the primary by {} at {}: {}\n\
             last entry known to be committed: {}; later changes used: {}\n\
             {}",
        of.actor,
        wire::local(of.order_time.as_ref()),
        of.reason,
        log_position(of.committed_log_id),
        of.used_count,
        finding(of.finding()),
    );
    if of.degraded_time.is_some() {
        text.push_str(&format!(
            "\n\
                 replication was degraded: writes acknowledged since {} are missing from this \
                 session",
            wire::local(of.degraded_time.as_ref())
        ));
    }
    text
}

/// Scripts match on these values.
fn finding(of: BoundaryFinding) -> &'static str {
    match of {
        BoundaryFinding::Unspecified => "the main line does not know of it yet",
        BoundaryFinding::OnMainLine => "boundary on the main line",
        BoundaryFinding::NotOnMainLine => "boundary not on the main line",
    }
}

/// Whether the session used entries that are not on the main line: done, with loss.
pub(super) fn is_lossy(of: Option<&UnplannedOpening>) -> bool {
    of.is_some_and(|of| match of.finding() {
        BoundaryFinding::NotOnMainLine => true,
        BoundaryFinding::OnMainLine | BoundaryFinding::Unspecified => false,
    })
}
