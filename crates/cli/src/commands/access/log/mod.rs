//! `log`: exports, lists and replays a Raft log. A replay lets a third party recompute the state's
//! digests from the log alone (I4).

use std::io::Write as _;
use std::path::Path;

use consensus::storage::export::{self, Start};
use consensus::storage::image;
use domain::state::RULES_VERSION;
use proto::operator::v1::ExportLogRequest;

use crate::commands::access::log::args::{Export, Log, Replay};
use crate::exit::{Failure, file_failure};
use crate::operator::{Operator, read_response};
use crate::render::Output;
use crate::render::output_file::OutputFile;
use crate::render::refusal::read_failure;
use crate::stream;

pub mod args;
mod list;

/// Exports, lists or replays.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Log, output: Output) -> Result<(), Failure> {
    match flags {
        Log::Export(flags) => write(flags, output).await,
        Log::List(flags) => list::run(flags, output),
        Log::Replay(flags) => replay(flags, output),
    }
}

async fn write(flags: &Export, output: Output) -> Result<(), Failure> {
    stream::refuse_terminal(&flags.file)?;
    let node = Operator::connect(&flags.connection).await?;
    let message = ExportLogRequest {
        line: flags.line.clone(),
    };
    let mut chunks = read_response(node.cluster().export_log(node.request(message, None)).await)?;
    let failed = |error: std::io::Error| file_failure("write", &flags.file, &error);
    let mut to = OutputFile::create(&flags.file)?;
    let mut bytes = 0_u64;
    while let Some(part) = chunks.message().await.map_err(read_failure)? {
        bytes += u64::try_from(part.chunk.len()).unwrap_or(0);
        to.write_all(&part.chunk).map_err(failed)?;
    }
    to.finish(&flags.file)?;
    let document = serde_json::json!({
        "node": node.node(), "line": flags.line, "file": flags.file, "bytes": bytes,
    });
    output.data(&document, || {
        format!(
            "exported {} of {} from node {}",
            bytesize::ByteSize(bytes),
            flags.line,
            node.node()
        )
    })
}

/// Refuses to wait for a log that is typed at the terminal.
fn check_input(path: &Path) -> Result<(), Failure> {
    if stream::is_stdin(path) {
        stream::open_binary(path)?;
    }
    Ok(())
}

fn unreadable(error: image::Error) -> Failure {
    if let image::Error::NewerVersion { file, .. } = &error {
        let what = "has a record that is newer than this tidemark version";
        return Failure::newer(format!("{} {what}", file.display()));
    }
    Failure::mismatch(error.to_string())
}

fn replay(flags: &Replay, output: Output) -> Result<(), Failure> {
    check_input(&flags.file)?;
    flags.restored_from.as_deref().map_or(Ok(()), check_input)?;
    let replayed =
        export::replay(&flags.file, flags.restored_from.as_deref()).map_err(unreadable)?;
    // A bootstrap record with later rules is rejected, which leaves the state without a cluster.
    let state = &replayed.state;
    if state.header().rules_version > RULES_VERSION || state.cluster().is_none() {
        let what = "uses rules that are newer than this tidemark version";
        return Err(Failure::newer(format!("{} {what}", flags.file.display())));
    }
    let digests = state.digests();
    let from = match replayed.start {
        Start::FirstEntry => "first entry".to_owned(),
        Start::Restored => "backup that the cluster began with".to_owned(),
        Start::Snapshot(last) => format!("snapshot at {last}"),
    };
    let (last, entries) = (replayed.last, replayed.entries);
    let (account, full) = (digests.account.to_string(), digests.full.to_string());
    let document = serde_json::json!({
        "term": last.term, "node": last.node, "index": last.index, "entries": entries,
        "from": from, "account": account, "full": full,
    });
    output.data(&document, || {
        let index = last.index;
        format!(
            "{entries} entries from the {from}, to entry {index}\n\
             account  {account}\nfull     {full}"
        )
    })
}
