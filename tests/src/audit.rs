//! Verifies every audit trail that a test's nodes wrote, when the test's folder is dropped.
//!
//! The trails are read from the data folders, so that stopped and killed nodes count too. Their
//! rows go through `Chain`, the verifier of `tidemark audit verify`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use consensus::storage::audit::Trail;
use consensus::storage::{identity, layout};
use credential::SeededEntropy;
use credential::keys::checkpoint::{self, CheckpointBody, Claim};
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use domain::audit::Head;
use domain::{LineId, LineRef, UnixMs};
use evidence::export::{self, ExportVerifier};
use tempfile::TempDir;

const ROWS_AT_ONCE: usize = 4_096;

type Error = Box<dyn std::error::Error>;

/// A temporary folder for a cluster. Dropping it fails the test if a trail in it does not verify.
pub struct AuditedFolder {
    folder: TempDir,
    damaged_on_purpose: bool,
}

impl From<TempDir> for AuditedFolder {
    fn from(folder: TempDir) -> Self {
        Self {
            folder,
            damaged_on_purpose: false,
        }
    }
}

impl AuditedFolder {
    /// The folder's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// For a test that damages a trail on purpose. The test then fails if every trail verifies.
    pub fn expect_damaged_audit(&mut self) {
        self.damaged_on_purpose = true;
    }
}

impl Drop for AuditedFolder {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        match (verify_all(self.path()), self.damaged_on_purpose) {
            (Ok(()), false) | (Err(_), true) => {}
            (Err(error), false) => panic!("the audit does not verify: {error}"),
            (Ok(()), true) => panic!("the test expects a damaged audit, but every trail verifies"),
        }
    }
}

/// Consecutive rows of one stored trail.
#[derive(Clone)]
struct Span {
    folder: PathBuf,
    trail: Trail,
    /// The epoch, if the trail is a main line's.
    epoch: Option<u64>,
    start: Head,
    end: Head,
}

fn verify_all(folder: &Path) -> Result<(), Error> {
    let mut chains = Vec::new();
    for root in audit_roots(folder) {
        let spans = stored_spans(&root)?;
        for span in &spans {
            chains.push(with_earlier_epochs(span, &spans)?);
        }
    }
    // Most nodes hold the same rows, or the first part of them. Each chain is verified once.
    chains.sort_by_key(|chain| std::cmp::Reverse(chain[chain.len() - 1].end.sequence));
    let mut verified = BTreeSet::new();
    for chain in chains {
        let (start, last) = (chain[0].start.hash, &chain[chain.len() - 1]);
        if verified.insert((start, last.end.hash)) {
            let hashes = verify(&chain);
            let hashes = hashes.map_err(|error| format!("{}: {error}", last.folder.display()))?;
            verified.extend(hashes.into_iter().map(|hash| (start, hash)));
        }
    }
    Ok(())
}

fn subfolders(folder: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    folders.map(|entry| (entry.file_name().to_string_lossy().into(), entry.path()))
}

/// Every `audit/` below the folder, and every `audit.<id>/` of a replaced node.
fn audit_roots(folder: &Path) -> Vec<PathBuf> {
    let search = |(name, path): (String, PathBuf)| match name.split('.').next() {
        Some("audit") => vec![path],
        _ => audit_roots(&path),
    };
    subfolders(folder).flat_map(search).collect()
}

fn stored_spans(root: &Path) -> Result<Vec<Span>, Error> {
    let mut spans = Vec::new();
    for (name, folder) in subfolders(root) {
        let epoch = name.strip_prefix("main.e").and_then(|it| it.parse().ok());
        let trail = Trail::open_in(folder.clone(), checksummed_name(root, &name)?)?;
        spans.extend(trail.runs().into_iter().map(|(start, end)| Span {
            folder: folder.clone(),
            trail: trail.clone(),
            epoch,
            start,
            end,
        }));
    }
    spans.sort_by_key(|span| std::cmp::Reverse(span.epoch));
    Ok(spans)
}

/// The name that a trail's checksums cover: the folder's, except for read and diverged trails.
fn checksummed_name(root: &Path, folder: &str) -> Result<String, Error> {
    if folder == layout::READS {
        let node = match root.extension() {
            Some(former) => former.to_string_lossy().into_owned(),
            None => identity::owner(&root.join(".."))?
                .ok_or("the data folder has no identity")?
                .to_string(),
        };
        return Ok(format!("{folder}.{node}"));
    }
    let diverged = folder
        .strip_prefix("diverged.")
        .and_then(|rest| rest.rsplit_once('.'));
    Ok(diverged.map_or(folder, |(line, _head)| line).to_owned())
}

/// Prepends the spans of earlier epochs that lead to `span`. `all` has the latest epoch first.
fn with_earlier_epochs(span: &Span, all: &[Span]) -> Result<Vec<Span>, Error> {
    let mut chain = vec![span.clone()];
    for earlier in all {
        let end = chain[0].start;
        if earlier.epoch.is_some()
            && earlier.epoch < chain[0].epoch
            && earlier.trail.run_leading_to(&end)? == Some(earlier.start)
        {
            let earlier = earlier.clone();
            chain.insert(0, Span { end, ..earlier });
        }
    }
    Ok(chain)
}

/// Passes the rows to the verifier as an export would, and returns their hashes.
fn verify(spans: &[Span]) -> Result<Vec<domain::Digest>, Error> {
    let mut chain = ExportVerifier::default();
    chain.take(export::BEGINNING_WITH_EPOCHS)?;
    let mut hashes = Vec::new();
    for (at, span) in spans.iter().enumerate() {
        if at > 0 {
            chain.take(&end_of_epoch(&spans[at - 1], span)?)?;
        }
        for from in (span.start.sequence..span.end.sequence).step_by(ROWS_AT_ONCE) {
            for row in span.trail.rows(from..span.end.sequence, ROWS_AT_ONCE)? {
                chain.take(&export::row(&row))?;
                hashes.push(row.previous);
            }
        }
    }
    Ok(hashes)
}

/// The checkpoint that separates two epochs in an export. Any key will do: none is trusted here.
fn end_of_epoch(ended: &Span, next: &Span) -> Result<Vec<u8>, Error> {
    let rows = next.trail.rows(next.start.sequence..u64::MAX, 1)?;
    let promotion = rows
        .first()
        .and_then(|row| row.approved.as_ref()?.by.first());
    let promotion = promotion.ok_or("an epoch does not start with an approved promotion")?;
    let body = CheckpointBody {
        trail: checkpoint::Trail::Line(LineRef {
            cluster: promotion.statement.cluster,
            line: LineId::Main,
            epoch: ended.epoch.unwrap_or_default(),
        }),
        head: ended.end,
        at: UnixMs(0),
        claim: Claim::End,
    };
    let keys = Keyring::parse(&key_file::generate(UnixMs(0), &SeededEntropy::new(0)));
    let signed = keys.ok().and_then(|keys| keys.sign_checkpoint(body));
    Ok(export::checkpoint(
        &signed.ok_or("cannot sign a checkpoint")?,
    ))
}
