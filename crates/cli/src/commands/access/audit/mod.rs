//! `audit`: verifies, exports, lists and watches the audit trail. The hash chain is verified
//! locally, so a node is never trusted to check itself.

use std::io::Read as _;
use std::path::Path;

use domain::Digest;
use evidence::counted;
use evidence::export::joined::{PartError, TrailError};
use evidence::export::{ExportSummary, ExportVerifier, Fault, Reader, Record, WitnessSummary};
use proto::audit::v1::ExportAuditRequest;
use serde::Serialize;

use self::coverage::Coverage;
use self::joined::verify::{VerifiedArchives, end_of_chain};
use crate::commands::access::audit::args::{Audit, Export, Verify};
use crate::commands::trail_files::read_chunks;
use crate::exit::{Failure, file_failure};
use crate::operator::{Operator, read_response};
use crate::profile::Profile;
use crate::render::output_file::OutputFile;
use crate::render::refusal::read_failure;
use crate::render::{Output, Table, local_time, progress};

mod all_nodes;
mod archive;
pub mod args;
mod coverage;
mod feed;
pub mod history;
mod joined;
pub(crate) mod list;
mod position;
mod report;
mod retention;
mod store;
mod watch;

const ESCALATE: &str =
    "do not change the data folders; run `tidemark doctor` and report a possible incident";
/// Bytes of a file that are read at once.
const PART_BYTES: usize = 256 * 1024;

/// Runs an `audit` command.
///
/// # Errors
/// The failure, with its exit code; 7 if a chain is broken, and 3 if it is newer than this binary.
pub async fn run(flags: &Audit, output: Output) -> Result<(), Failure> {
    match flags {
        Audit::Verify(flags) => verify(flags, output).await,
        Audit::Export(flags) => export(flags, output).await,
        Audit::Access(flags) => report::run(flags, output).await,
        Audit::List(flags) => list::run(flags, output).await,
        Audit::Retention(flags) => {
            crate::commands::already(&flags.change, retention::run(flags, output).await, output)
        }
        Audit::Archive(flags) => archive::run(flags, output).await,
        Audit::Watch(flags) => match &flags.position_file {
            Some(path) => Box::pin(feed::run(flags, path, output)).await,
            None => watch::run(flags, output).await,
        },
    }
}

#[derive(Serialize)]
struct Verified {
    node: u64,
    rows: u64,
    head: String,
    fault: Option<String>,
    /// Whether the only fault is that the trail needs a newer verifier.
    newer: bool,
    first: u64,
    epochs: Vec<u64>,
    witness: WitnessSummary,
    #[serde(flatten)]
    coverage: Coverage,
}

impl Verified {
    fn chain(&self) -> String {
        let verdict = match self.coverage.is_partial() {
            true => "PARTIAL",
            false => "whole",
        };
        self.fault.clone().unwrap_or_else(|| verdict.to_owned())
    }

    /// Whether both trails end at the same sequence number with different hashes. A fenced node's
    /// last records may have been dropped, so it is not compared.
    fn contradicts(&self, other: &Self) -> bool {
        self.first + self.rows == other.first + other.rows
            && self.head != other.head
            && !self.coverage.is_fenced()
            && !other.coverage.is_fenced()
    }
}

/// `, epochs 1 to 3` for a trail that spans promotions.
fn epochs(whole: &ExportSummary) -> String {
    match whole.epochs.as_slice() {
        [first, .., last] => format!(", epochs {first} to {last}"),
        [] | [_] => String::new(),
    }
}

/// Further lines for a trail that has records of a witness.
fn witness_text(witness: &WitnessSummary) -> String {
    if *witness == WitnessSummary::default() {
        return String::new();
    }
    let assumed = witness.assumed_key.as_ref().map(|key| {
        format!("\nthe trail starts after witness {key} was appointed; check that key separately")
    });
    format!(
        "\nwitness: {} and {} verified{}",
        counted(witness.grants, "grant"),
        counted(witness.automatic_promotions, "automatic promotion"),
        assumed.unwrap_or_default()
    )
}

/// Checks the trail's last hash against `--head`.
fn check_head(found: Option<&Digest>, wanted: Option<&Digest>) -> Result<(), Failure> {
    match (found, wanted) {
        (_, None) => Ok(()),
        (Some(found), Some(wanted)) if found == wanted => Ok(()),
        (found, Some(wanted)) => Err(Failure::mismatch(format!(
            "the trail ends with {}, not with {wanted}",
            found.map_or_else(|| "no row".to_owned(), ToString::to_string)
        ))
        .next("the trail is truncated or has grown; run: tidemark audit verify --all-nodes")),
    }
}

/// The hash of the last row.
fn head(summary: &ExportSummary) -> String {
    summary
        .head
        .map(|head| head.hash.to_string())
        .unwrap_or_default()
}

/// Verifies an exported trail offline.
fn verify_file(path: &Path, flags: &Verify, output: Output) -> Result<(), Failure> {
    if flags.keys.is_empty() && flags.head.is_none() {
        return Err(
            Failure::usage("cannot verify the file without a trusted key or head hash")
                .next("pass --key HEX (from `tidemark key list`) or --head HASH"),
        );
    }
    local_time::use_utc();
    let wrong = |fault: Fault| archive::file_fault(path, &fault);
    let mut file = crate::stream::open_binary(path)?;
    let beginning = archive::read_part(&mut file, path)?;
    if evidence::export::access_report::is_report(&beginning) {
        return report::verify(beginning.as_slice().chain(file), path, flags, output);
    }
    let first = match Reader::default().take(&beginning).map_err(wrong)?.first() {
        Some(Record::Row(row)) => row.sequence,
        Some(Record::UnknownRow(link)) => link.before.sequence,
        Some(Record::Checkpoint(_)) | None => 0,
    };
    let mut chain =
        VerifiedArchives::new(flags.archives.as_deref(), &flags.keys).verifier_at(first)?;
    let broken = |cause: TrailError| {
        let part = path.display().to_string();
        joined::verify::failure(PartError { part, cause })
    };
    let progress = progress::bytes("verifying");
    read_chunks(beginning.as_slice().chain(file), path, |chunk| {
        progress.inc(chunk.len() as u64);
        chain.take(&chunk).map_err(broken)
    })?;
    progress.finish_and_clear();
    let (whole, newer) = chain.end().map_err(broken)?;
    check_head(
        whole.head.map(|head| head.hash).as_ref(),
        flags.head.as_ref(),
    )?;
    newer.map_or(Ok(()), |fault| Err(wrong(fault)))?;
    let trail = whole.trail.as_ref().map_or("-", |trail| trail.name());
    let coverage = Coverage::from_chain(&whole);
    let mut document = serde_json::json!({
        "file": path, "line": trail, "rows": whole.rows, "first": whole.first,
        "head": head(&whole), "checkpoints": whole.checkpoints, "approvals": whole.approvals,
        "ended_at": whole.ended_at.map(local_time::format), "epochs": whole.epochs,
        "witness": whole.witness,
    });
    coverage.add_to(&mut document);
    output.data(&document, || {
        let signed = match whole.checkpoints {
            Some(count) => format!("{count} signatures good"),
            None => "signatures not checked".to_owned(),
        };
        let approved = format!("{} operators' approvals good", whole.approvals);
        let ended = whole.ended_at.map(local_time::format).unwrap_or_default();
        format!(
            "{trail}: {} rows from {}{}, whole and in order, head {}\n{signed}; {approved}; \
             exported {ended}{}{}",
            whole.rows,
            whole.first,
            epochs(&whole),
            head(&whole),
            witness_text(&whole.witness),
            coverage
                .notes()
                .map(|note| format!("\n{note}"))
                .collect::<String>()
        )
    })
}

async fn verify(flags: &Verify, output: Output) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return verify_file(path, flags, output);
    }
    let connection = flags
        .connection
        .get("check an exported trail: tidemark audit verify FILE")?;
    let (nodes, mut unread) = if flags.all_nodes {
        let profile = Profile::read(&connection.profile)?;
        let listed = Operator::each(&connection, &profile)?;
        Box::pin(all_nodes::select(listed, &flags.line, output)).await
    } else {
        (vec![Operator::connect(&connection).await?], Vec::new())
    };
    let mut found = Vec::new();
    let mut archives = VerifiedArchives::new(flags.archives.as_deref(), &flags.keys);
    for node in &nodes {
        match Box::pin(verify_node(node, &flags.line, &mut archives)).await {
            Ok(mut verified) => {
                if flags.archives.is_some() {
                    verified.coverage.add_archives();
                }
                found.push(verified);
            }
            Err(failure) => unread.push((node.node(), failure)),
        }
    }
    if found.is_empty() {
        return first_failure(unread);
    }
    let unverified = unread.iter();
    let unverified: Vec<_> = unverified
        .map(|(node, failure)| serde_json::json!({ "node": node, "error": failure.what }))
        .collect();
    output.data(
        &serde_json::json!({ "line": flags.line, "nodes": found, "unverified": unverified }),
        || {
            let mut table = Table::new(&["NODE", "ROWS", "HEAD", "CHAIN"]);
            for row in &found {
                table.row([
                    row.node.to_string(),
                    row.rows.to_string(),
                    row.head.clone(),
                    row.chain(),
                ]);
            }
            for (node, failure) in &unread {
                let why = format!("NOT VERIFIED: {}", failure.what);
                table.row([&node.to_string(), "-", "-", &why]);
            }
            let longest = found.iter().max_by_key(|row| row.rows);
            let witness = longest.map(|row| witness_text(&row.witness));
            format!("{}{}", table.text(), witness.unwrap_or_default())
        },
    )?;
    let broken = found
        .iter()
        .filter(|row| row.fault.is_some() && !row.newer)
        .count();
    // Trails are read one after another, so a later one may be longer. Trails of equal length must
    // be identical.
    let differ = found
        .iter()
        .any(|row| found.iter().any(|other| row.contradicts(other)));
    if broken > 0 {
        return Err(
            Failure::mismatch(format!("the trail is broken at {broken} nodes")).next(ESCALATE),
        );
    }
    if differ {
        return Err(Failure::mismatch(
            "the nodes' trails have the same length but different content",
        )
        .next(ESCALATE));
    }
    for row in &found {
        let head: Option<Digest> = row.head.parse().ok();
        check_head(head.as_ref(), flags.head.as_ref())?;
    }
    first_failure(unread)?;
    if let Some(fault) = found.iter().find_map(|row| row.fault.clone()) {
        return Err(Failure::newer(fault));
    }
    let mut coverage = Coverage::default();
    for row in found {
        coverage.merge(row.coverage);
    }
    coverage.report(output)
}

/// Fails with the first node whose trail could not be read, if there is one.
fn first_failure(unread: Vec<(u64, Failure)>) -> Result<(), Failure> {
    match unread.into_iter().next() {
        Some((node, failure)) => Err(Failure {
            what: format!("node {node}: {}", failure.what),
            ..failure
        }),
        None => Ok(()),
    }
}

async fn verify_node(
    node: &Operator,
    line: &str,
    archives: &mut VerifiedArchives<'_>,
) -> Result<Verified, Failure> {
    let mut chain = archives.verifier_for(node).await?;
    let progress = progress::bytes(&format!("verifying node {}", node.node()));
    let taken = read(node, line, |part| {
        progress.inc(part.len() as u64);
        chain.take(part)
    })
    .await?;
    let ended = taken.and_then(|coverage| Ok((coverage, chain.end()?)));
    Ok(match ended {
        // The folder is incomplete, not the node's trail.
        Err(cause @ TrailError::Missing { .. }) => {
            return Err(Failure::mismatch(cause.to_string()));
        }
        Err(cause @ TrailError::Export(Fault::NewerFormat)) => {
            return Err(Failure::newer(cause.to_string()));
        }
        Ok((coverage, (whole, newer))) => Verified {
            node: node.node(),
            rows: whole.rows,
            head: head(&whole),
            newer: newer.is_some(),
            fault: newer.map(|fault| fault.to_string()),
            first: whole.first,
            coverage,
            epochs: whole.epochs,
            witness: whole.witness,
        },
        Err(fault) => Verified {
            node: node.node(),
            rows: 0,
            head: String::new(),
            fault: Some(fault.to_string()),
            newer: false,
            first: 0,
            epochs: Vec::new(),
            witness: WitnessSummary::default(),
            coverage: Coverage::default(),
        },
    })
}

/// Passes each chunk of the trail to `take`, until that fails. Returns the trail's gaps.
async fn read<E>(
    node: &Operator,
    line: &str,
    mut take: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<Result<Coverage, E>, Failure> {
    let message = ExportAuditRequest {
        line: line.to_owned(),
    };
    let mut coverage = Coverage::default();
    let mut parts = read_response(node.audit().export_audit(node.request(message, None)).await)?;
    while let Some(part) = parts.message().await.map_err(read_failure)? {
        coverage::require_all_epochs(part.coverage.as_ref())?;
        if let Err(refused) = take(&part.chunk) {
            return Ok(Err(refused));
        }
        coverage.merge(part.coverage.unwrap_or_default().into());
    }
    Ok(Ok(coverage))
}

async fn export(flags: &Export, output: Output) -> Result<(), Failure> {
    use std::io::Write as _;
    crate::stream::refuse_terminal(&flags.file)?;
    let node = Operator::connect(&flags.connection).await?;
    let mut chain = ExportVerifier::default();
    let failed = |error: std::io::Error| file_failure("write", &flags.file, &error);
    let mut file = OutputFile::create(&flags.file)?;
    let wrong = |fault: Fault| archive::file_fault(&flags.file, &fault);
    let progress = progress::bytes("exporting");
    let coverage = read(&node, &flags.line, |part| {
        progress.inc(part.len() as u64);
        file.write_all(part).map_err(failed)?;
        chain.take(part).map_err(wrong)
    })
    .await??;
    progress.finish_and_clear();
    let (whole, newer) = end_of_chain(chain.end()).map_err(wrong)?;
    file.finish(&flags.file)?;
    if let Some(fault) = newer {
        let saved = format!("{} is saved, but {fault}", flags.file.display());
        return Err(Failure::newer(saved));
    }
    let (rows, head) = (whole.rows, head(&whole));
    let mut document = serde_json::json!({
        "line": flags.line, "file": flags.file, "rows": rows, "head": head,
        "first": whole.first, "epochs": whole.epochs,
    });
    coverage.add_to(&mut document);
    let epochs = epochs(&whole);
    output.data(&document, || {
        format!(
            "{rows} rows{epochs}, head {head} ({})",
            bytesize::ByteSize(progress.position())
        )
    })?;
    coverage.report(output)
}
