//! `session report`: prints a session's finalised evidence.

use super::args::Report;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::operator::queries::fetch_evidence;
use crate::render::Output;
use crate::render::session_report::{document, require_complete, text, write_files};

pub(super) async fn run(flags: &Report, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let evidence = fetch_evidence(&node, &flags.session).await?;
    if let Some(folder) = &flags.dir {
        write_files(folder, &flags.session, &evidence)?;
    }
    let document = document(&flags.session, &evidence);
    output.data(&document, || text(&flags.session, &evidence))?;
    require_complete(&flags.session, &evidence)
}
