//! The evidence bundle's file format and signature verification.
//!
//! A file is [`BEGINNING`], the node's records, one signature over both, and the caller's run
//! record. The first record holds the run record's hash, so the signature covers every byte. The
//! signature has its own purpose label, so it cannot be reused for another kind of statement.

mod facts;
mod timestamp;

use std::io::{self, Read, Seek};

use domain::Digest;
use domain::audit::Row;
use domain::primitives::digest::Hasher;
use domain::primitives::encoding;

pub use facts::{BundleSubject, ClusterFacts, ServiceFacts};
pub(crate) use timestamp::Imprint;
pub use timestamp::TimestampRecord;

use credential::keys::attestation::{is_bundle_signature, sign_bundle};
use credential::keys::checkpoint::PublicKey;
use credential::keys::keyring::Keyring;

/// The first bytes of every bundle. The number is the format's version.
pub const BEGINNING: &[u8] = b"tidemark evidence 1\n";
/// The maximum size of one record, and of the run record.
pub const RECORD_BYTES_MAX: u64 = 256 * 1024 * 1024;

const FACTS: u8 = b'f';
const TIMESTAMP: u8 = b't';
const SIGNATURE: u8 = b's';

/// The audit extract that a row belongs to. The value is its record type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Extract {
    /// Single main-line rows: earlier 2FA set-ups, and later reinstatements.
    Selected = b'x',
    /// A contiguous range of main-line rows.
    Main = b'm',
    /// The whole branch.
    Branch = b'b',
    /// The old primary's rows that a promotion dropped.
    Dropped = b'd',
}

impl Extract {
    fn from_type(letter: u8) -> Option<Self> {
        let all = [Self::Selected, Self::Main, Self::Branch, Self::Dropped];
        all.into_iter().find(|extract| *extract as u8 == letter)
    }
}

/// An error from reading or verifying a bundle.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// The file cannot be read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The file does not start with [`BEGINNING`].
    #[error("it is not an evidence bundle")]
    NotABundle,
    /// The first line names a later format.
    #[error("it declares a format that is newer than this tidemark version")]
    NewerFormat,
    /// The signature is valid, but covers something that this version does not know.
    #[error("its signature is good, but it has a record that is newer than this tidemark version")]
    NewerRecord,
    /// The file ends before its signature, or a record's length is wrong.
    #[error("it is truncated or damaged: the signature is missing")]
    Truncated,
    /// The signature is not valid for these bytes and keys.
    #[error("the signature is invalid: the file was altered, or signed with another key")]
    Signature,
    /// The run record differs from the one whose hash was signed.
    #[error("the run record was altered after it was signed")]
    RunRecord,
    /// A record stands between the timestamp and the signature.
    #[error("a record was added after the timestamp")]
    AfterTimestamp,
    /// The caller submitted a run record that no version could read.
    #[error("the signed run record is not JSON")]
    Unreadable,
}

/// The hash of a run record.
#[must_use]
pub fn run_digest(run: &[u8]) -> Digest {
    let mut hasher = Hasher::default();
    hasher.add(run);
    hasher.digest()
}

/// A record's type and length.
fn header(letter: u8, content: &[u8]) -> [u8; 5] {
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    let [a, b, c, d] = length.to_be_bytes();
    [letter, a, b, c, d]
}

/// Encodes the node's part of a bundle. The caller appends its run record to the result.
#[derive(Debug, Default)]
pub struct BundleWriter {
    hasher: Hasher,
    imprint: Imprint,
    pending: Vec<u8>,
}

impl BundleWriter {
    /// Starts a bundle.
    #[must_use]
    pub fn new(facts: &ClusterFacts) -> Self {
        let mut writer = Self::default();
        writer.append(BEGINNING);
        writer.record(FACTS, &encoding::encode(facts));
        writer
    }

    fn append(&mut self, bytes: &[u8]) {
        self.hasher.add(bytes);
        self.imprint.add(bytes);
        self.pending.extend_from_slice(bytes);
    }

    pub(crate) fn record(&mut self, letter: u8, content: &[u8]) {
        self.append(&header(letter, content));
        self.append(content);
    }

    /// Adds an audit record.
    pub fn row(&mut self, extract: Extract, row: &Row) {
        self.record(extract as u8, &encoding::encode(row));
    }

    /// The SHA-256 hash of all bytes so far, for a request to a timestamp authority.
    #[must_use]
    pub fn sha256(&self) -> [u8; 32] {
        self.imprint.sha256()
    }

    /// Adds the token for [`Self::sha256`], or the reason why there is none. Only the signature may
    /// follow it.
    pub fn timestamp(&mut self, result: Result<Vec<u8>, String>) {
        let record = result.map_or_else(TimestampRecord::Failed, TimestampRecord::Token);
        self.record(TIMESTAMP, &record.encode());
    }

    /// Returns the bytes that were encoded since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.pending)
    }

    /// Signs the bundle and returns its remaining bytes, or `None` without a signing key.
    #[must_use]
    pub fn sign(mut self, keyring: &Keyring) -> Option<Vec<u8>> {
        let signature = sign_bundle(keyring, &self.hasher.digest())?;
        self.record(SIGNATURE, &signature);
        Some(self.pending)
    }
}

/// A bundle whose signature is valid.
#[derive(Debug)]
pub struct Bundle<R> {
    source: R,
    content: Digest,
    /// The node's facts.
    pub facts: ClusterFacts,
    /// The caller's run record. The signature proves who submitted it, not that it is true.
    pub run: Vec<u8>,
    /// The key that signed.
    pub key: PublicKey,
    /// The BLAKE3 hash of the whole file.
    pub digest: Digest,
    /// Absent unless the node has a timestamp authority.
    pub timestamp: Option<TimestampRecord>,
    /// The bytes before the timestamp record.
    pub(crate) imprint: Imprint,
}

impl<R: Read + Seek> Bundle<R> {
    /// Checks every byte against the signature. Nothing is decoded before that.
    ///
    /// # Errors
    /// If the file cannot be read, or is not exactly what one of the keys signed.
    pub fn open(mut source: R, keys: &[PublicKey]) -> Result<Self, BundleError> {
        let (mut facts, mut timestamp, mut is_covered) = (None, None::<Vec<u8>>, true);
        let mut imprint = Imprint::default();
        imprint.add(BEGINNING);
        let mut end = scan(&mut source, |letter, content| {
            // A timestamp would not cover a record that follows it.
            is_covered &= timestamp.is_none();
            if letter == TIMESTAMP {
                timestamp = Some(content.to_vec());
                return Ok(());
            }
            imprint.add(&header(letter, content));
            imprint.add(content);
            if letter == FACTS {
                facts = Some(content.to_vec());
            }
            Ok(())
        })?;
        let key = keys
            .iter()
            .find(|key| is_bundle_signature(key, &end.content, &end.signature));
        let key = *key.ok_or(BundleError::Signature)?;
        let facts = facts.and_then(|bytes| encoding::decode_all_fields::<ClusterFacts>(&bytes));
        let facts = facts.ok_or(BundleError::NewerRecord)?;
        if !is_covered {
            return Err(BundleError::AfterTimestamp);
        }
        let decode =
            |bytes: Vec<u8>| TimestampRecord::decode(&bytes).ok_or(BundleError::NewerRecord);
        let timestamp = timestamp.map(decode).transpose()?;
        let mut run = Vec::new();
        let mut rest = source.by_ref().take(RECORD_BYTES_MAX + 1);
        rest.read_to_end(&mut run)?;
        if run.len() as u64 > RECORD_BYTES_MAX || run_digest(&run) != facts.run_digest {
            return Err(BundleError::RunRecord);
        }
        end.file.add(&run);
        Ok(Self {
            source,
            content: end.content,
            facts,
            run,
            key,
            digest: end.file.digest(),
            timestamp,
            imprint,
        })
    }

    /// Passes each audit record to `visit`, without holding them all in memory.
    ///
    /// # Errors
    /// If a record cannot be read, or the file has changed since it was opened.
    pub fn read_rows(&mut self, mut visit: impl FnMut(Extract, Row)) -> Result<(), BundleError> {
        let mut is_known = true;
        let end = scan(&mut self.source, |letter, content| {
            if letter != FACTS && letter != TIMESTAMP {
                match Extract::from_type(letter).zip(encoding::decode_all_fields(content)) {
                    Some((extract, row)) => visit(extract, row),
                    None => is_known = false,
                }
            }
            Ok(())
        })?;
        if end.content != self.content {
            return Err(BundleError::Signature);
        }
        is_known.then_some(()).ok_or(BundleError::NewerRecord)
    }
}

/// The signature and hashes that `scan` returns.
struct ScanEnd {
    /// The hash of everything before the signature record.
    content: Digest,
    signature: Vec<u8>,
    /// The hash so far, including the signature record.
    file: Hasher,
}

/// Reads the records up to and including the signature.
fn scan(
    source: &mut (impl Read + Seek),
    mut visit: impl FnMut(u8, &[u8]) -> Result<(), BundleError>,
) -> Result<ScanEnd, BundleError> {
    source.rewind()?;
    let (mut file, mut bytes) = (Hasher::default(), Vec::new());
    // The buffer grows with the bytes that exist, not with a length that the file claims.
    let mut read = |length: u64, into: &mut Vec<u8>| {
        into.clear();
        let found = source.by_ref().take(length).read_to_end(into)?;
        Ok::<bool, BundleError>(found as u64 == length)
    };
    read(BEGINNING.len() as u64, &mut bytes)?;
    if encoding::is_newer_format(&bytes, BEGINNING) {
        return Err(BundleError::NewerFormat);
    }
    if bytes != BEGINNING {
        return Err(BundleError::NotABundle);
    }
    file.add(&bytes);
    loop {
        read(5, &mut bytes)?;
        let [letter, a, b, c, d] = *bytes.as_slice() else {
            return Err(BundleError::Truncated);
        };
        let length = u64::from(u32::from_be_bytes([a, b, c, d]));
        if length > RECORD_BYTES_MAX || !read(length, &mut bytes)? {
            return Err(BundleError::Truncated);
        }
        let content = (letter == SIGNATURE).then(|| file.digest());
        file.add(&[letter, a, b, c, d]);
        file.add(&bytes);
        if let Some(content) = content {
            return Ok(ScanEnd {
                content,
                signature: bytes,
                file,
            });
        }
        visit(letter, &bytes)?;
    }
}
