//! Finds and sorts the audit files that a command was given, and passes them to a reader of
//! `evidence::export::joined`, here or at a node.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use evidence::export::joined::{PARTS_MAX, PartError, PartReader, TrailError, is_export};
use evidence::export::{Reader, Record};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::{mpsc, oneshot};

use crate::exit::{Failure, file_failure};
use crate::operator::Operator;
use crate::render::progress;
use crate::stream;

const CHUNK_BYTES: u64 = 256 << 10;
/// A file's first record is looked for in steps of this size.
const PEEK_BYTES: u64 = 4 << 10;
const WARNINGS_MAX: usize = 20;
const COMPRESSED: [&str; 4] = [".gz", ".bz2", ".xz", ".zst"];

/// The files that a command can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKinds {
    /// Of a folder, only the files with an archive's name.
    Archives,
    /// Archives and exports.
    Exports,
    /// Also the feed's files.
    ExportsAndFeeds,
}

/// The first record and the number of the copy, if this is an archive's name.
pub(crate) fn parse_archive_name(name: &str) -> Option<(u64, u64)> {
    let stem = name.strip_prefix("main-")?.strip_suffix(".audit")?;
    let (first, copy) = stem.split_once('.').unwrap_or((stem, "1"));
    Some((first.parse().ok()?, copy.parse().ok()?))
}

/// The usual failure for a part that cannot be used.
pub(crate) fn part_failure(error: PartError) -> Failure {
    let what = error.to_string();
    if error.cause.may_be_newer() {
        return Failure::newer(what);
    }
    if matches!(error.cause, TrailError::Unusable(_)) {
        return Failure::pre_check(what);
    }
    Failure::mismatch(what).next("replace that file with another copy, or leave it out")
}

/// Passes the rest of a file to `take` in chunks, of which the last is empty.
pub(crate) fn read_chunks(
    mut file: impl Read,
    path: &Path,
    mut take: impl FnMut(Vec<u8>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    loop {
        let chunk = read_up_to(&mut file, CHUNK_BYTES, path)?;
        let is_last = chunk.is_empty();
        take(chunk)?;
        if is_last {
            return Ok(());
        }
    }
}

fn read_up_to(file: impl Read, bytes: u64, path: &Path) -> Result<Vec<u8>, Failure> {
    let mut chunk = Vec::new();
    let read = file.take(bytes).read_to_end(&mut chunk);
    read.map_err(|error| file_failure("read", path, &error))?;
    Ok(chunk)
}

/// One file, of which only the beginning has been read.
pub(crate) struct TrailFile {
    path: PathBuf,
    is_export: bool,
    /// Whether it has the start of a JSON object, as a feed's file does.
    has_json: bool,
    /// The number of its first record, if that can be read.
    first: Option<u64>,
    /// Zero for a pipe.
    bytes: u64,
    /// A pipe cannot be opened again, so it stays open, with the bytes that were read.
    pipe: Option<(Vec<u8>, File)>,
}

impl TrailFile {
    fn open(path: &Path) -> Result<Self, Failure> {
        let mut file = stream::open_binary(path)?;
        let (mut reader, mut beginning) = (Reader::default(), Vec::new());
        // The reader limits a record's length. It names any damage when the whole file is read.
        let first = loop {
            let chunk = read_up_to(&mut file, PEEK_BYTES, path)?;
            beginning.extend_from_slice(&chunk);
            match reader.take(&chunk).map(|found| found.into_iter().next()) {
                Ok(Some(Record::Row(row))) => break Some(row.sequence),
                Ok(Some(Record::UnknownRow(link))) => break Some(link.before.sequence),
                Ok(None) if !chunk.is_empty() => {}
                Ok(Some(Record::Checkpoint(_)) | None) | Err(_) => break None,
            }
        };
        let is_pipe = stream::is_stdin(path) || stream::is_pipe_or_device(path);
        Ok(Self {
            path: path.to_owned(),
            is_export: is_export(&beginning),
            has_json: beginning.windows(2).any(|pair| pair == b"{\""),
            first,
            bytes: file.metadata().map_or(0, |found| found.len()),
            pipe: is_pipe.then_some((beginning, file)),
        })
    }

    /// The number of its first record; 0 if that is not known.
    pub(crate) fn first(&self) -> u64 {
        self.first.unwrap_or_default()
    }

    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn read(self, take: impl FnMut(Vec<u8>) -> Result<(), Failure>) -> Result<(), Failure> {
        let (beginning, file) = match self.pipe {
            Some(pipe) => pipe,
            None => (Vec::new(), stream::open_binary(&self.path)?),
        };
        read_chunks(beginning.as_slice().chain(file), &self.path, take)
    }

    /// Reads the whole file as the reader's next part.
    pub(crate) fn pass_to(
        self,
        reader: &mut impl PartReader,
        invalid: fn(PartError) -> Failure,
    ) -> Result<(), Failure> {
        let name = self.name();
        let progress = progress::bytes(&format!("reading {name}"));
        reader.begin_part(&name);
        self.read(|chunk| {
            progress.inc(chunk.len() as u64);
            reader.take(&chunk).map_err(invalid)
        })?;
        progress.finish_and_clear();
        reader.end_part().map_err(invalid)
    }
}

/// One message of an upload.
pub(crate) struct FileChunk {
    /// Set if a new file starts with this chunk.
    pub(crate) file: String,
    pub(crate) chunk: Vec<u8>,
    pub(crate) last: bool,
}

/// The local result of an upload.
pub(crate) struct UploadResult(oneshot::Receiver<Result<(), Failure>>);

impl UploadResult {
    /// Fails if a file could not be read. Call it once the node has responded.
    pub(crate) fn check(mut self) -> Result<(), Failure> {
        self.0.try_recv().unwrap_or(Ok(()))
    }
}

/// The files in the order of reading: archives and exports by their first record, then the feed's.
pub(crate) struct TrailFiles {
    pub(crate) files: Vec<TrailFile>,
    /// Names the entries of folders that were left out.
    pub(crate) warnings: Vec<String>,
}

impl TrailFiles {
    /// Takes files and folders, in any order.
    pub(crate) fn find(paths: &[PathBuf], kinds: FileKinds) -> Result<Self, Failure> {
        let mut found = Self {
            files: Vec::new(),
            warnings: Vec::new(),
        };
        for path in paths {
            if kinds == FileKinds::Archives || path.is_dir() {
                found.add_folder(path, kinds)?;
                continue;
            }
            let file = TrailFile::open(path)?;
            if kinds == FileKinds::Exports && !file.is_export && file.has_json {
                let what = format!(
                    "{} is JSON, like the feed's file, which this command cannot use",
                    path.display()
                );
                return Err(Failure::pre_check(what)
                    .next("pass archives, or a file from tidemark audit export"));
            }
            found.files.push(file);
        }
        if found.files.len() > PARTS_MAX {
            let what = format!("at most {PARTS_MAX} audit files can be joined");
            return Err(Failure::pre_check(what).next("pass only the archives that you need"));
        }
        // The longest comes first, so that a truncated copy only repeats it.
        found.files.sort_by_cached_key(|file| {
            let is_feed = !file.is_export && file.first.is_none();
            (is_feed, file.first, Reverse(file.bytes), file.path.clone())
        });
        found.files.dedup_by(|one, other| one.path == other.path);
        Ok(found)
    }

    /// Like `find`, for a command that needs at least one file.
    pub(crate) fn require(paths: &[PathBuf], kinds: FileKinds) -> Result<Self, Failure> {
        let found = Self::find(paths, kinds)?;
        match paths.first().filter(|_| found.files.is_empty()) {
            Some(folder) => Err(Failure::pre_check(format!(
                "{} has no archive or audit export",
                folder.display()
            ))
            .next("mount the archives' storage, or name the files")),
            None => Ok(found),
        }
    }

    fn add_folder(&mut self, folder: &Path, kinds: FileKinds) -> Result<(), Failure> {
        let failed = |error| file_failure("read", folder, &error);
        // Write-once storage keeps a damaged archive beside the numbered copy that replaced it.
        let mut last_copies: BTreeMap<u64, (u64, PathBuf)> = BTreeMap::new();
        for entry in fs::read_dir(folder).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let (name, path) = (entry.file_name(), entry.path());
            let name = name.to_string_lossy();
            if let Some((first, copy)) = parse_archive_name(&name) {
                let mut last = (copy, path);
                if let Some(mut other) = last_copies.remove(&first) {
                    if other.0 > last.0 {
                        std::mem::swap(&mut other, &mut last);
                    }
                    self.ignore(
                        &other.1,
                        "a later copy replaces it; name this file to read it",
                    );
                }
                last_copies.insert(first, last);
            } else if kinds != FileKinds::Archives && COMPRESSED.iter().any(|it| name.ends_with(it))
            {
                // Rotation compresses old files. If one is needed, the hash chain shows the hole.
                self.ignore(
                    &path,
                    "it is compressed; unpack it if its records are needed",
                );
            } else if kinds != FileKinds::Archives && !name.starts_with('.') {
                let is_feed = kinds == FileKinds::ExportsAndFeeds && name.contains(".jsonl");
                self.add_entry(&path, is_feed || name.ends_with(".audit"))?;
            }
        }
        for (first, (_, path)) in last_copies {
            let mut file = TrailFile::open(&path)?;
            file.first.get_or_insert(first);
            if file.bytes == 0 {
                self.ignore(&path, "it is empty");
            } else {
                self.files.push(file);
            }
        }
        Ok(())
    }

    /// A file that `is_named` like a trail is read whatever it starts with, so that damage is named.
    fn add_entry(&mut self, path: &Path, is_named: bool) -> Result<(), Failure> {
        if !path.is_file() {
            self.ignore(path, "it is not a file");
            return Ok(());
        }
        match TrailFile::open(path) {
            Ok(file) if file.bytes == 0 => self.ignore(path, "it is empty"),
            Ok(file) if file.is_export || is_named => self.files.push(file),
            Ok(_) => self.ignore(path, "it is not an audit export"),
            Err(failure) if is_named => return Err(failure),
            Err(_) => self.ignore(path, "it cannot be read"),
        }
        Ok(())
    }

    fn ignore(&mut self, path: &Path, why: &str) {
        if self.warnings.len() < WARNINGS_MAX {
            let warning = format!("ignored {}: {why}", path.display());
            self.warnings.push(warning);
        }
    }

    /// Returns a request that streams the files as they are read.
    pub(crate) fn upload<M: Send + 'static>(
        self,
        node: &Operator,
        reason: Option<&str>,
        message: impl Fn(FileChunk) -> M + Send + 'static,
    ) -> (tonic::Request<BoxStream<'static, M>>, UploadResult) {
        let (sender, mut receiver) = mpsc::channel(4);
        let (report, reported) = oneshot::channel();
        // Allow another second for each chunk.
        let chunks = self.files.iter().map(|file| file.bytes / CHUNK_BYTES + 1);
        let timeout = node.timeout() + Duration::from_secs(chunks.sum());
        let files = self.files;
        std::thread::spawn(move || {
            let send = |file: String, chunk: Vec<u8>, last: bool| {
                let sent = sender.blocking_send(message(FileChunk { file, chunk, last }));
                sent.map_err(|_| Failure::internal("the upload has ended"))
            };
            let read = files.into_iter().try_for_each(|file| {
                let mut name = file.name();
                file.read(|chunk| send(std::mem::take(&mut name), chunk, false))
            });
            let read = read.and_then(|()| send(String::new(), Vec::new(), true));
            // If the node ended the upload, its response has the reason.
            if !sender.is_closed() {
                drop(report.send(read));
            }
        });
        let chunks = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
        let mut request = node.request(chunks.boxed(), reason);
        request.set_timeout(timeout);
        (request, UploadResult(reported))
    }
}
