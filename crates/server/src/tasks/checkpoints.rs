//! Periodically signs the length and latest hash of each audit trail. These signatures, called
//! checkpoints, go in a file beside the trail.
//!
//! The signatures reveal records that were later changed or removed.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use consensus::Line;
use consensus::storage::layout;
use credential::keys::checkpoint::{Checkpoint, CheckpointBody, Claim, Trail};
use domain::LineRef;
use domain::audit::retention::{self, Retention};
use domain::audit::{Head, Row};
use evidence::export::{self, Reader, Record};

use crate::edge::Edge;

/// A checkpoint is due immediately after this many new records.
pub const ROWS_MAX: u64 = 1_000;
/// A checkpoint is due after this time if there is any new record.
pub const INTERVAL: Duration = Duration::from_secs(60);
/// How often the task checks whether a checkpoint is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The size of one read from a checkpoint file.
const READ_BYTES: u64 = 64 << 10;

/// Whether a checkpoint is due, given the last signed sequence number and the time since then.
fn due(signed: Option<u64>, sequence: u64, since: Duration) -> bool {
    match signed {
        None => sequence > 0,
        Some(signed) if sequence <= signed => false,
        Some(signed) => sequence.saturating_sub(signed) >= ROWS_MAX || since >= INTERVAL,
    }
}

/// Whether the audit trail still matches its last checkpoint. `row` is normally the last signed
/// record. A line that continues another line's trail can be signed before it has a record of its
/// own; `row` is then its first record, and must chain from the signed hash.
fn matches_signed_head(signed: &Head, row: Option<&Row>) -> bool {
    row.is_some_and(|row| row.head() == *signed || row.follows(signed))
}

/// Reads the checkpoints of the trail in `folder`, oldest first. Skips a half-written last one.
///
/// # Errors
/// If the file cannot be read, or is not a checkpoint file.
pub async fn read(folder: PathBuf) -> io::Result<Vec<Checkpoint>> {
    let read = tokio::task::spawn_blocking(move || load(&folder));
    Ok(read.await.map_err(io::Error::other)??.0)
}

/// Returns the checkpoints, and the file's length up to the end of the last complete one.
fn load(folder: &Path) -> io::Result<(Vec<Checkpoint>, u64)> {
    let mut checkpoints = Vec::new();
    let length = visit(folder, |checkpoint| checkpoints.push(checkpoint))?;
    Ok((checkpoints, length))
}

/// Calls `each` with every complete checkpoint, and returns the file's length up to the last one.
/// The file grows with the trail, so it is read in chunks.
fn visit(folder: &Path, mut each: impl FnMut(Checkpoint)) -> io::Result<u64> {
    let file = match File::open(layout::checkpoints(folder)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(error),
    };
    let mut reader = Reader::default();
    let damaged = |why: String| {
        let path = layout::checkpoints(folder);
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{}: {why}", path.display()),
        )
    };
    let mut part = Vec::new();
    while (&file).take(READ_BYTES).read_to_end(&mut part)? > 0 {
        let records = reader.take(&part);
        for record in records.map_err(|fault| damaged(fault.to_string()))? {
            let Record::Checkpoint(checkpoint) = record else {
                let why = "it holds a record that is not a checkpoint";
                return Err(damaged(why.to_owned()));
            };
            each(*checkpoint);
        }
        part.clear();
    }
    Ok(reader.bytes())
}

/// Writes a checkpoint at offset `length` and fsyncs it. Returns the new length.
fn add(folder: &Path, length: u64, checkpoint: &Checkpoint) -> io::Result<u64> {
    let path = layout::checkpoints(folder);
    let mut file = OpenOptions::new().create(true).append(true).open(&path)?;
    // Drop any partial checkpoint that a power cut left behind.
    file.set_len(length)?;
    let mut bytes = match length {
        0 => export::BEGINNING.to_vec(),
        _ => Vec::new(),
    };
    bytes.extend_from_slice(&export::checkpoint(checkpoint));
    file.write_all(&bytes)?;
    file.sync_all()?;
    if length == 0 {
        layout::sync_folder(folder)?;
    }
    Ok(length + u64::try_from(bytes.len()).unwrap_or(u64::MAX))
}

/// Removes the checkpoints before `floor`, whose records are archived.
fn trim(folder: &Path, floor: u64) -> io::Result<()> {
    let (path, mut is_due) = (layout::checkpoints(folder), false);
    visit(folder, |checkpoint| {
        is_due |= checkpoint.seen.head.sequence < floor
    })?;
    if !is_due {
        return Ok(());
    }
    let unfinished = path.with_extension("unfinished");
    let mut file = io::BufWriter::new(File::create(&unfinished)?);
    let mut written = file.write_all(export::BEGINNING);
    visit(folder, |checkpoint| {
        if written.is_ok() && checkpoint.seen.head.sequence >= floor {
            written = file.write_all(&export::checkpoint(&checkpoint));
        }
    })?;
    written?;
    file.into_inner()?.sync_all()?;
    layout::rename(&unfinished, &path)
}

/// Trims each epoch's checkpoints, under this node's present and former ids.
async fn trim_archived(edge: &Edge, archived: BTreeMap<u64, Head>) -> io::Result<()> {
    let (data, main) = (
        edge.node().data().to_owned(),
        edge.node().main().reference(),
    );
    let trimmed = tokio::task::spawn_blocking(move || {
        let former = layout::former_node_ids(&data)?.into_iter();
        let former = former.map(|id| layout::former_audit(&data, id));
        for root in std::iter::once(layout::audit_root(&data)).chain(former) {
            for (&epoch, end) in &archived {
                let name = layout::line_name(&LineRef {
                    epoch,
                    ..main.clone()
                });
                trim(&root.join(name), end.sequence)?;
            }
        }
        Ok(())
    });
    trimmed.await.map_err(io::Error::other)?
}

/// The cached state of a trail's checkpoint file.
struct CheckpointFile {
    length: u64,
    signed: Option<Head>,
    at: Instant,
}

impl CheckpointFile {
    fn open(folder: &Path) -> io::Result<Self> {
        let mut signed = None;
        let length = visit(folder, |checkpoint| signed = Some(checkpoint.seen.head))?;
        if length > 0 {
            layout::resync_tail(&layout::checkpoints(folder), READ_BYTES)?;
        }
        Ok(Self {
            length,
            signed,
            at: Instant::now(),
        })
    }
}

/// Signs checkpoints as they become due, until the node stops.
pub(crate) async fn run(edge: Edge) {
    let (mut files, mut trimmed) = (BTreeMap::new(), None);
    loop {
        let (node, state) = (edge.node(), edge.node().main().state());
        let current = Retention::from_state(&state);
        if current.floor() != trimmed && current.hold.is_none() {
            trimmed = current.floor();
            // Trimming changes the files' lengths.
            files.clear();
            if let Err(error) = trim_archived(&edge, current.archived.clone()).await {
                tracing::warn!(%error, "cannot remove the checkpoints of archived audit records");
            }
        }
        for line in std::iter::once(node.main()).chain(node.branch()) {
            if let Err(error) = checkpoint_line(&edge, &mut files, &line).await {
                tracing::warn!(line = %line.reference().line, %error, "cannot sign an audit checkpoint; will retry");
            }
        }
        if let Err(error) = checkpoint_reads(&edge, &mut files).await {
            tracing::warn!(%error, "cannot sign a checkpoint of the read log; will retry");
        }
        let stopped = edge.stopped();
        if tokio::time::timeout(POLL_INTERVAL, stopped).await.is_ok() {
            return;
        }
    }
}

type CheckpointFiles = BTreeMap<PathBuf, CheckpointFile>;

async fn open_file(files: &mut CheckpointFiles, folder: &Path) -> io::Result<()> {
    if !files.contains_key(folder) {
        let path = folder.to_owned();
        let open_file = tokio::task::spawn_blocking(move || CheckpointFile::open(&path))
            .await
            .map_err(io::Error::other)??;
        files.insert(folder.to_owned(), open_file);
    }
    Ok(())
}

async fn checkpoint_line(edge: &Edge, files: &mut CheckpointFiles, line: &Line) -> io::Result<()> {
    let reference = line.reference();
    let folder = layout::audit(edge.node().data(), &reference);
    if !folder.is_dir() {
        return Ok(());
    }
    let sequence = line.state().header().audit.sequence;
    if !is_due(files, &folder, sequence).await? {
        return Ok(());
    }
    let head = edge.node().audit().durable_audit(&reference).await;
    let head = head.map_err(io::Error::other)?;
    if let Some(signed) = files.get(&folder).and_then(|open_file| open_file.signed)
        && signed.sequence >= retention::floor_sequence(&line.state())
    {
        let at = signed.sequence.saturating_sub(1);
        let rows = edge.node().audit().audit_rows(&reference, at, 1).await;
        let rows = rows.map_err(io::Error::other)?;
        if !matches_signed_head(&signed, rows.first()) {
            return Err(io::Error::other(
                "the audit trail does not match its last signed checkpoint; preserve the data folder for investigation",
            ));
        }
    }
    sign(edge, files, &folder, Trail::Line(reference), head).await
}

async fn checkpoint_reads(edge: &Edge, files: &mut CheckpointFiles) -> io::Result<()> {
    let reads = edge.reads().clone();
    let folder = layout::reads(edge.node().data());
    let syncing = reads.clone();
    tokio::task::spawn_blocking(move || syncing.sync())
        .await
        .map_err(io::Error::other)??;
    let head = reads.head();
    if !is_due(files, &folder, head.sequence).await? {
        return Ok(());
    }
    sign(edge, files, &folder, reads.trail(), head).await
}

async fn is_due(files: &mut CheckpointFiles, folder: &Path, sequence: u64) -> io::Result<bool> {
    open_file(files, folder).await?;
    Ok(files.get(folder).is_some_and(|open_file| {
        let signed = open_file.signed.map(|head| head.sequence);
        due(signed, sequence, open_file.at.elapsed())
    }))
}

async fn sign(
    edge: &Edge,
    files: &mut CheckpointFiles,
    folder: &Path,
    trail: Trail,
    head: Head,
) -> io::Result<()> {
    let Some(open_file) = files.get_mut(folder) else {
        return Ok(());
    };
    let body = CheckpointBody {
        trail,
        head,
        at: edge.now(&edge.node().main().state()),
        claim: Claim::End,
    };
    let signed = edge.keyring().sign_checkpoint(body);
    let signed = signed.ok_or_else(|| {
        io::Error::other("the key file has no key for signing checkpoints; run tidemark key list")
    })?;
    let (path, length) = (folder.to_owned(), open_file.length);
    let added = tokio::task::spawn_blocking(move || add(&path, length, &signed));
    open_file.length = added.await.map_err(io::Error::other)??;
    open_file.signed = Some(head);
    open_file.at = Instant::now();
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use credential::SeededEntropy;
    use credential::keys::key_file;
    use credential::keys::keyring::Keyring;
    use domain::audit::{Kind, Verdict};
    use domain::{ClusterId, Digest, LogId, NodeId, UnixMs};

    use super::*;

    #[test]
    fn audit_checkpoint_is_due_after_enough_new_records_or_enough_time() {
        let (short, long) = (Duration::ZERO, INTERVAL);
        assert!(!due(None, 0, long));
        assert!(due(None, 1, short));
        assert!(!due(Some(5), 5, long));
        assert!(!due(Some(5), 6, short));
        assert!(due(Some(5), 6, long));
        assert!(!due(Some(5), 4 + ROWS_MAX, short));
        assert!(due(Some(5), 5 + ROWS_MAX, short));
    }

    #[test]
    fn signed_audit_checkpoint_matches_only_the_unaltered_row_that_ends_or_follows_it() {
        let end = Head {
            sequence: 7,
            hash: Digest([1; 32]),
        };
        let row = Row {
            sequence: end.sequence,
            previous: end.hash,
            log: LogId::default(),
            at: UnixMs(0),
            session: None,
            kind: Kind::SwitchDone,
            verdict: Verdict::Done,
            actor: String::new(),
            by: String::new(),
            account: None,
            participant: None,
            class: None,
            portal: None,
            method: None,
            repeat: None,
            removed: None,
            attempt: None,
            rules: None,
            reason: None,
            ordered_by: Vec::new(),
            detail: None,
            access: None,
            approval: None,
            approved: None,
            facts: None,
            address: None,
        };
        assert!(matches_signed_head(&end, Some(&row)), "first row of a line");
        assert!(matches_signed_head(&row.head(), Some(&row)));
        assert!(!matches_signed_head(&end, None));
        let altered = Row {
            actor: "operator/mallory".to_owned(),
            ..row.clone()
        };
        assert!(!matches_signed_head(&row.head(), Some(&altered)));
        let elsewhere = Row {
            previous: Digest([2; 32]),
            ..row
        };
        assert!(!matches_signed_head(&end, Some(&elsewhere)));
    }

    #[test]
    fn partly_written_audit_checkpoint_is_ignored_and_then_overwritten() {
        let file = key_file::generate(UnixMs(0), &SeededEntropy::new(1));
        let keyring = Keyring::parse(&file).ok().unwrap();
        let signed = |sequence| {
            let body = CheckpointBody {
                trail: Trail::Reads {
                    cluster: ClusterId([7; 16]),
                    node: NodeId(1),
                },
                head: Head {
                    sequence,
                    hash: Digest([1; 32]),
                },
                at: UnixMs(sequence),
                claim: Claim::End,
            };
            keyring.sign_checkpoint(body).unwrap()
        };
        let folder = tempfile::tempdir().unwrap();
        let first = add(folder.path(), 0, &signed(1)).unwrap();
        let second = add(folder.path(), first, &signed(2)).unwrap();
        let path = layout::checkpoints(folder.path());
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        file.set_len(second - 3).unwrap();
        let (found, length) = load(folder.path()).unwrap();
        assert_eq!((found, length), (vec![signed(1)], first));
        add(folder.path(), length, &signed(3)).unwrap();
        assert_eq!(load(folder.path()).unwrap().0, [signed(1), signed(3)]);
        trim(folder.path(), 3).unwrap();
        assert_eq!(load(folder.path()).unwrap().0, [signed(3)]);
        std::fs::write(&path, b"something else").unwrap();
        assert!(load(folder.path()).is_err());
    }
}
