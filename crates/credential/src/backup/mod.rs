//! The backup file format: a clear header, the state encrypted in pieces (AES-256-GCM), a checksum.
//!
//! ```text
//! "tidemark backup 1\n"
//! u32 length, header      the backup's description, and this file's random salt
//! 'c' u32 length, piece   encrypted; zero or more
//! 'e' u32 length, piece   encrypted; the last piece
//! 's' 32 bytes            BLAKE3 of everything before
//! ```
//!
//! Numbers are big-endian. Each file has its own key, derived from its salt and the cluster key
//! that the header names, so a counter is a safe nonce. Each piece's tag also covers the header,
//! the piece's position and whether it is the last. A piece therefore fails to decrypt if it was
//! changed, moved or taken from another file, or if one before it is missing. The checksum needs no
//! key and detects only accidental damage.

use std::io::{self, Read};

use domain::Digest;
use domain::primitives::digest::Hasher;
use domain::primitives::encoding;
use domain::topology::backup::Backup;
use ring::aead::{Aad, LessSafeKey, Nonce};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::entropy::Entropy;
use crate::keys::keyring::Keyring;
use crate::statement::Statement;

mod deployment;

pub use deployment::Deployment;

/// The first bytes of every backup. The number is the format's version.
pub const BEGINNING: &[u8] = b"tidemark backup 1\n";
/// The maximum plaintext size of one piece.
pub const PIECE_BYTES_MAX: usize = 128 * 1024;
/// The maximum size of the header.
pub const HEADER_BYTES_MAX: usize = 64 * 1024;

const PURPOSE: &str = "tidemark backup piece v1";
const TAG_BYTES: usize = 16;
const KIND_PIECE: u8 = b'c';
const KIND_LAST: u8 = b'e';
const KIND_CHECKSUM: u8 = b's';

/// An error from reading or writing a backup.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file does not start with `BEGINNING`.
    #[error("the file is not a tidemark backup")]
    NotABackup,
    /// The first line names a later format.
    #[error("the backup declares a format that is newer than this tidemark version")]
    NewerFormat,
    /// The file is truncated, altered or cannot be decrypted.
    #[error("the backup is damaged at piece {piece}: {why}")]
    Damaged {
        /// The number of the damaged piece; 0 is the header.
        piece: u64,
        /// A description of the damage.
        why: &'static str,
    },
    /// The key file lacks the backup's encryption key.
    #[error(
        "the backup is encrypted with key {key}, which is not in the key file; use a key file \
         that holds it"
    )]
    Key {
        /// The id of the missing key.
        key: u32,
    },
    /// An I/O error.
    #[error(transparent)]
    File(#[from] io::Error),
}

const TRUNCATED: &str = "the file is truncated";

impl Error {
    /// Whether the file ends too early, as one does that is still being written.
    #[must_use]
    pub fn is_truncated(&self) -> bool {
        matches!(self, Self::Damaged { why: TRUNCATED, .. })
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::File(source) => source,
            Error::NotABackup | Error::NewerFormat | Error::Damaged { .. } | Error::Key { .. } => {
                Self::new(io::ErrorKind::InvalidData, error)
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Header {
    backup: Backup,
    #[serde(with = "serde_bytes")]
    salt: [u8; 32],
    /// The settings of the node that took the backup. Version 0.1.0 neither writes nor reads them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deployment: Option<Deployment>,
}

/// The cipher for one backup file. It counts the pieces, to give each its own nonce and associated
/// data.
struct PieceCipher {
    key: LessSafeKey,
    /// The digest of everything before the first piece.
    header_digest: Digest,
    pieces: u64,
}

impl PieceCipher {
    fn derive(keyring: &Keyring, header: &Header, header_bytes: &[u8]) -> Result<Self, Error> {
        let id = header.backup.keys.first().copied().unwrap_or_default();
        let missing = Error::Key { key: id };
        let key = keyring.get(id).filter(|key| key.is_encryption_key());
        let key = key.and_then(|key| key.backup_file_key(&header.salt));
        Ok(Self {
            key: key.ok_or(missing)?,
            header_digest: Digest::of("tidemark backup header", &[header_bytes]),
            pieces: 0,
        })
    }

    /// Returns the nonce and associated data for the next piece.
    fn next(&mut self, last: bool) -> (Nonce, Vec<u8>) {
        let statement = Statement::new(PURPOSE)
            .bytes(&self.header_digest.0)
            .number(self.pieces)
            .number(u64::from(last))
            .finish();
        let mut nonce = [0; ring::aead::NONCE_LEN];
        if let Some((_, counter)) = nonce.split_last_chunk_mut::<8>() {
            counter.copy_from_slice(&self.pieces.to_be_bytes());
        }
        self.pieces += 1;
        (Nonce::assume_unique_for_key(nonce), statement)
    }
}

/// Encrypts and encodes a backup file, piece by piece.
pub struct BackupWriter {
    cipher: PieceCipher,
    sum: Hasher,
}

impl BackupWriter {
    /// Starts a backup that is encrypted with the first key in `backup.keys`. Returns the writer
    /// and the file's encoded header.
    ///
    /// # Errors
    /// `Key` if the keyring has no such encryption key.
    pub fn begin(
        keyring: &Keyring,
        backup: Backup,
        deployment: Option<Deployment>,
        entropy: &dyn Entropy,
    ) -> Result<(Self, Vec<u8>), Error> {
        let mut salt = [0; 32];
        entropy.fill(&mut salt);
        let header = Header {
            backup,
            salt,
            deployment,
        };
        let content = encoding::encode(&header);
        let mut bytes = BEGINNING.to_vec();
        bytes.extend_from_slice(&length(content.len()));
        bytes.extend_from_slice(&content);
        let cipher = PieceCipher::derive(keyring, &header, &bytes)?;
        let mut sum = Hasher::default();
        sum.add(&bytes);
        Ok((Self { cipher, sum }, bytes))
    }

    /// Encrypts `content` as the file's next piece.
    ///
    /// # Errors
    /// If `content` is longer than `PIECE_BYTES_MAX`.
    pub fn piece(&mut self, content: &[u8]) -> io::Result<Vec<u8>> {
        self.encrypt_piece(KIND_PIECE, content)
    }

    /// Returns the file's last piece and checksum.
    ///
    /// # Errors
    /// If encryption fails, which cannot happen for the empty last piece.
    pub fn end(mut self) -> io::Result<Vec<u8>> {
        let mut bytes = self.encrypt_piece(KIND_LAST, &[])?;
        bytes.push(KIND_CHECKSUM);
        self.sum.add(&[KIND_CHECKSUM]);
        bytes.extend_from_slice(&self.sum.digest().0);
        Ok(bytes)
    }

    fn encrypt_piece(&mut self, kind: u8, content: &[u8]) -> io::Result<Vec<u8>> {
        if content.len() > PIECE_BYTES_MAX {
            return Err(io::Error::other("a backup piece is too long"));
        }
        let (nonce, statement) = self.cipher.next(kind == KIND_LAST);
        let mut ciphertext = Vec::with_capacity(content.len() + TAG_BYTES);
        ciphertext.extend_from_slice(content);
        self.cipher
            .key
            .seal_in_place_append_tag(nonce, Aad::from(statement), &mut ciphertext)
            .map_err(|_| io::Error::other("cannot encrypt a backup piece"))?;
        let mut bytes = Vec::with_capacity(ciphertext.len() + 5);
        bytes.push(kind);
        bytes.extend_from_slice(&length(ciphertext.len()));
        bytes.extend_from_slice(&ciphertext);
        self.sum.add(&bytes);
        Ok(bytes)
    }
}

fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).unwrap_or(u32::MAX).to_be_bytes()
}

/// Reads a backup file's records without decrypting them, and verifies the checksum.
struct RecordReader<R> {
    from: R,
    sum: Hasher,
    header: Header,
    header_bytes: Vec<u8>,
    pieces: u64,
}

/// An encrypted piece of the file.
struct Piece {
    ciphertext: Vec<u8>,
    is_last: bool,
}

impl<R: Read> RecordReader<R> {
    fn open(mut from: R) -> Result<Self, Error> {
        let mut beginning = [0; BEGINNING.len()];
        let is_whole = fill(&mut from, &mut beginning)?;
        if domain::primitives::encoding::is_newer_format(&beginning, BEGINNING) {
            return Err(Error::NewerFormat);
        }
        if !is_whole || beginning != *BEGINNING {
            return Err(Error::NotABackup);
        }
        let damaged = |why| Error::Damaged { piece: 0, why };
        let mut length_bytes = [0; 4];
        if !fill(&mut from, &mut length_bytes)? {
            return Err(damaged(TRUNCATED));
        }
        let bytes = usize::try_from(u32::from_be_bytes(length_bytes)).unwrap_or(usize::MAX);
        if bytes > HEADER_BYTES_MAX {
            return Err(damaged("its header is too long"));
        }
        let mut content = vec![0; bytes];
        if !fill(&mut from, &mut content)? {
            return Err(damaged(TRUNCATED));
        }
        let header = encoding::decode(&content).map_err(|_| damaged("its header is invalid"))?;
        let header_bytes = [&beginning, length_bytes.as_slice(), &content].concat();
        let mut sum = Hasher::default();
        sum.add(&header_bytes);
        Ok(Self {
            from,
            sum,
            header,
            header_bytes,
            pieces: 0,
        })
    }

    fn damaged(&self, why: &'static str) -> Error {
        Error::Damaged {
            piece: self.pieces + 1,
            why,
        }
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), Error> {
        if fill(&mut self.from, buffer)? {
            Ok(())
        } else {
            Err(self.damaged(TRUNCATED))
        }
    }

    fn next_piece(&mut self) -> Result<Piece, Error> {
        let piece = self.next()?;
        piece.ok_or_else(|| self.damaged("the last piece is missing"))
    }

    /// Reads the remaining pieces and verifies the checksum.
    fn skip_rest(&mut self) -> Result<(), Error> {
        while !self.next_piece()?.is_last {}
        self.finish()
    }

    /// Verifies that only the checksum follows the last piece.
    fn finish(&mut self) -> Result<(), Error> {
        match self.next()? {
            Some(_) => Err(self.damaged("there is data after the last piece")),
            None => Ok(()),
        }
    }

    /// Reads a record. Returns `None` if it is the checksum, which is then verified.
    fn next(&mut self) -> Result<Option<Piece>, Error> {
        let mut kind = [0];
        self.fill(&mut kind)?;
        self.sum.add(&kind);
        let [kind] = kind;
        if kind == KIND_CHECKSUM {
            let Digest(expected) = self.sum.digest();
            let mut found = [0; 32];
            self.fill(&mut found)?;
            if found != expected {
                return Err(self.damaged("the checksum differs"));
            }
            if fill(&mut self.from, &mut [0])? {
                return Err(self.damaged("there is data after the checksum"));
            }
            return Ok(None);
        }
        if kind != KIND_PIECE && kind != KIND_LAST {
            return Err(self.damaged("its type is unknown"));
        }
        let mut length_bytes = [0; 4];
        self.fill(&mut length_bytes)?;
        let bytes = usize::try_from(u32::from_be_bytes(length_bytes)).unwrap_or(usize::MAX);
        if bytes > PIECE_BYTES_MAX + TAG_BYTES {
            return Err(self.damaged("it is too long"));
        }
        let mut ciphertext = vec![0; bytes];
        self.fill(&mut ciphertext)?;
        self.sum.add(&length_bytes);
        self.sum.add(&ciphertext);
        self.pieces += 1;
        Ok(Some(Piece {
            ciphertext,
            is_last: kind == KIND_LAST,
        }))
    }
}

/// Fills the buffer. Returns `false` if the file ends first.
fn fill(from: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match from.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the backup's description from the header, without verifying it.
///
/// # Errors
/// `NotABackup`, `Damaged`, or an I/O error.
pub fn read_header(from: impl Read) -> Result<Backup, Error> {
    Ok(RecordReader::open(from)?.header.backup)
}

/// Verifies a file's structure and checksum without a key. This detects only accidental damage: a
/// forger can recompute the checksum.
///
/// # Errors
/// `NotABackup`, `Damaged`, or an I/O error.
pub fn check(from: impl Read) -> Result<Backup, Error> {
    let mut records = RecordReader::open(from)?;
    records.skip_rest()?;
    Ok(records.header.backup)
}

/// Decrypts a backup file. Reports end of file only after the whole file is authenticated.
pub struct BackupReader<R> {
    records: RecordReader<R>,
    cipher: PieceCipher,
    piece: Zeroizing<Vec<u8>>,
    read: usize,
    progress: Progress,
}

/// How far a `BackupReader` has read the file's records.
#[derive(Clone, Copy)]
enum Progress {
    /// More pieces follow.
    Pieces,
    /// Only the checksum follows.
    Checksum,
    /// The whole file is authenticated.
    Ended,
    /// The file's structure or checksum is wrong.
    Damaged { piece: u64, why: &'static str },
}

impl<R: Read> BackupReader<R> {
    /// Reads the header and derives the file's key.
    ///
    /// # Errors
    /// `NotABackup`, `Damaged`, `Key`, or an I/O error.
    pub fn open(keyring: &Keyring, from: R) -> Result<Self, Error> {
        let mut records = RecordReader::open(from)?;
        let cipher = match PieceCipher::derive(keyring, &records.header, &records.header_bytes) {
            Ok(cipher) => cipher,
            // A damaged header can name a key that never existed.
            Err(missing) => return records.skip_rest().and(Err(missing)),
        };
        Ok(Self {
            records,
            cipher,
            piece: Zeroizing::default(),
            read: 0,
            progress: Progress::Pieces,
        })
    }

    /// Returns the backup's description. It can be trusted only after the first successful read,
    /// which authenticates the header.
    #[must_use]
    pub fn backup(&self) -> &Backup {
        &self.records.header.backup
    }

    /// Returns the recorded node settings. Like `backup`, they can be trusted only after the first
    /// successful read.
    #[must_use]
    pub fn deployment(&self) -> Option<&Deployment> {
        self.records.header.deployment.as_ref()
    }

    /// Reads the rest of the file without decrypting it, and verifies the checksum. After a failed
    /// read, this separates damage from a wrong key, without a second pass over the input.
    ///
    /// # Errors
    /// `Damaged`, or an I/O error.
    pub fn check_rest(mut self) -> Result<(), Error> {
        match self.progress {
            Progress::Pieces => self.records.skip_rest(),
            Progress::Checksum => self.records.finish(),
            Progress::Ended => Ok(()),
            Progress::Damaged { piece, why } => Err(Error::Damaged { piece, why }),
        }
    }

    fn note_damage(&mut self, error: &Error) {
        if let Error::Damaged { piece, why } = *error {
            self.progress = Progress::Damaged { piece, why };
        }
    }

    fn advance(&mut self) -> Result<(), Error> {
        let piece = self.records.next_piece();
        let piece = piece.inspect_err(|error| self.note_damage(error))?;
        if piece.is_last {
            self.progress = Progress::Checksum;
        }
        let (nonce, statement) = self.cipher.next(piece.is_last);
        self.piece = Zeroizing::new(piece.ciphertext);
        self.read = 0;
        let opened = self
            .cipher
            .key
            .open_in_place(nonce, Aad::from(statement), &mut self.piece)
            .map(|opened| opened.len());
        let Ok(length) = opened else {
            self.piece.clear();
            return Err(Error::Damaged {
                piece: self.records.pieces,
                why: "decryption failed: the key is wrong, or the piece was altered or moved",
            });
        };
        self.piece.truncate(length);
        if piece.is_last {
            let finished = self.records.finish();
            finished.inspect_err(|error| self.note_damage(error))?;
            self.progress = Progress::Ended;
        }
        Ok(())
    }
}

impl<R: Read> Read for BackupReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.read >= self.piece.len() {
            if matches!(self.progress, Progress::Ended) {
                return Ok(0);
            }
            self.advance()?;
        }
        let mut rest = self.piece.get(self.read..).unwrap_or_default();
        let count = rest.read(buffer)?;
        self.read += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests;
