//! `session open --unplanned`: opens a session at the secondary while the primary is unreachable.

use proto::operator::v1::OpenUnplannedRequest;

use super::args::Open;
use super::{confirmed, entry, holder, show, would};
use crate::commands::cluster::format::log_position;
use crate::exit::Failure;
use crate::operator::{Operator, write_response};
use crate::render::Output;
use crate::render::unplanned::{document, text};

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
    let answer = write_response(node.session().open_unplanned(request).await)?;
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
