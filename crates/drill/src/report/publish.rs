//! Fetches an evidence bundle from the cluster, verifies it, and writes it with its reports.

use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use credential::keys::checkpoint::PublicKey;
use evidence::bundle::{self, BundleError};
use proto::audit::v1::{ExportEvidenceRequest, export_evidence_request as request};
use tempfile::NamedTempFile;

use evidence::run::RunRecord;
use evidence::{Anchors, Assessment, view};
use toolkit::args::Connection;
use toolkit::exit::{Failure, file_failure};
use toolkit::operator::queries::settled_logouts;
use toolkit::operator::{Operator, read_response, slot};
use toolkit::profile::Profile;
use toolkit::render::output_file::{persist, temporary};
use toolkit::render::refusal::{self, RequestKind};
use toolkit::render::wire;

/// The bundle's file name.
pub const BUNDLE_FILE: &str = "evidence.tmk";
/// How long a session's bundle waits for clients to confirm their back-channel logouts.
const LOGOUTS_WAIT: Duration = Duration::from_secs(15);

/// The event or period that a bundle documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A session at the secondary.
    Session(String),
    /// The main line from the start of the run to its end.
    Period,
    /// A promotion or switchover, after skipping this many later ones.
    RoleChange(u32),
    /// A restore drill, of which the cluster has only the runner's record.
    RestoreDrill,
}

/// Writes the bundle and its reports into a folder. Each file is replaced atomically.
///
/// # Errors
/// If no node can export the bundle, it does not verify, or a file cannot be written.
pub async fn publish(
    connection: &Connection,
    subject: &Subject,
    run: &RunRecord,
    folder: &Path,
) -> Result<Assessment, Failure> {
    let record = serde_json::to_vec(run)
        .map_err(|error| Failure::internal(format!("cannot write JSON: {error}")))?;
    let time = |at: domain::UnixMs| (at.0 > 0).then(|| wire::timestamp(at));
    let mut message = ExportEvidenceRequest {
        subject: match subject {
            Subject::Session(session) => Some(request::Subject::Session(session.clone())),
            Subject::Period => None,
            Subject::RoleChange(skip) => Some(request::Subject::RoleChange(*skip)),
            Subject::RestoreDrill => Some(request::Subject::RestoreDrill(true)),
        },
        since_time: time(run.started),
        until_time: time(run.finished),
        run_digest: bundle::run_digest(&record).to_string(),
        allow_gaps: false,
    };
    let first = Operator::connect(connection).await?;
    fs::create_dir_all(folder).map_err(|error| file_failure("create", folder, &error))?;
    if let Subject::Session(session) = subject {
        Box::pin(settled_logouts(&first, session, LOGOUTS_WAIT)).await;
    }
    let mut fetched = fetch(&first, &message, folder).await;
    if fetched.is_err() {
        for node in other_nodes(connection, &first).await {
            if let Ok(complete) = fetch(&node, &message, folder).await {
                fetched = Ok(complete);
                break;
            }
        }
    }
    let (mut file, keys) = match fetched {
        Ok(complete) => complete,
        // No node has every audit record. Accept gaps, which the report then lists.
        Err(_) => {
            message.allow_gaps = true;
            fetch(&first, &message, folder).await?
        }
    };
    let path = folder.join(BUNDLE_FILE);
    file.write_all(&record)
        .map_err(|error| file_failure("write", &path, &error))?;
    let assessment = assess(file.as_file(), &path, &keys, &Anchors::default())?;
    persist(file, &path)?;
    write_reports(&assessment, folder)?;
    Ok(assessment)
}

/// The reachable nodes besides this one.
async fn other_nodes(connection: &Connection, first: &Operator) -> Vec<Operator> {
    let status = first.status().await.unwrap_or_default();
    let reachable = status.nodes.iter().filter(|node| node.reachable);
    let reachable: Vec<u64> = reachable.map(|node| slot(node.node_id)).collect();
    let profile = Profile::read(&connection.profile);
    let nodes = profile.and_then(|profile| Operator::each(connection, &profile));
    let mut nodes = nodes.unwrap_or_default();
    nodes.retain(|node| node.node() != first.node() && reachable.contains(&slot(node.node())));
    nodes
}

/// Streams the node's part of the bundle into a temporary file. Also returns the cluster's public keys.
async fn fetch(
    node: &Operator,
    message: &ExportEvidenceRequest,
    folder: &Path,
) -> Result<(NamedTempFile, Vec<PublicKey>), Failure> {
    let failed = |error: std::io::Error| file_failure("write to", folder, &error);
    let mut file = temporary(folder).map_err(failed)?;
    let request = node.request(message.clone(), None);
    let mut parts = read_response(node.audit().export_evidence(request).await)?;
    let mut keys = Vec::new();
    loop {
        let part = tokio::time::timeout(node.timeout(), parts.message()).await;
        let part = part.map_err(|_| {
            Failure::pre_check(format!("node {} stopped sending the evidence", node.node()))
        })?;
        let Some(part) = part.map_err(|status| refusal::failure(&status, RequestKind::Read))?
        else {
            return Ok((file, keys));
        };
        keys.extend(
            part.public_keys
                .iter()
                .filter_map(|key| key.parse::<PublicKey>().ok()),
        );
        file.write_all(&part.chunk).map_err(failed)?;
    }
}

/// Verifies an open bundle. `path` names it in errors.
pub(super) fn assess(
    file: &File,
    path: &Path,
    keys: &[PublicKey],
    anchors: &Anchors,
) -> Result<Assessment, Failure> {
    Assessment::with_anchors(BufReader::new(file), keys, anchors).map_err(|error| {
        if let BundleError::Io(error) = &error {
            return file_failure("read", path, error);
        }
        if matches!(error, BundleError::NewerFormat | BundleError::NewerRecord) {
            return Failure::newer(format!("{}: {error}", path.display()));
        }
        let advice = match matches!(error, BundleError::NotABundle) {
            true => "to check a drill file's unsigned report.json, leave out --key",
            false => "compare the key with `tidemark key list`",
        };
        Failure::mismatch(format!("{} failed verification: {error}", path.display()))
            .next(format!("do not use it as evidence; {advice}"))
    })
}

/// Writes `report.html`, `report.json` and `junit.xml`.
pub(super) fn write_reports(assessment: &Assessment, folder: &Path) -> Result<(), Failure> {
    fs::create_dir_all(folder).map_err(|error| file_failure("create", folder, &error))?;
    let write = |name: &str, content: &dyn Fn(&mut dyn Write) -> std::io::Result<()>| {
        let path = folder.join(name);
        let written = temporary(folder).and_then(|file| {
            let mut buffered = BufWriter::new(file);
            content(&mut buffered)?;
            buffered.into_inner().map_err(|error| error.into_error())
        });
        persist(
            written.map_err(|error| file_failure("write", &path, &error))?,
            &path,
        )
    };
    let failed = |error| Failure::internal(format!("cannot render the report: {error}"));
    let html = view::html(assessment).map_err(failed)?;
    let junit = view::junit(assessment).map_err(failed)?;
    write("report.html", &|file| file.write_all(html.as_bytes()))?;
    write("junit.xml", &|file| file.write_all(junit.as_bytes()))?;
    write("report.json", &|file| {
        Ok(serde_json::to_writer_pretty(file, assessment)?)
    })
}
