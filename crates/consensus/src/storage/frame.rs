//! The frame around every record on disk: `[version][crc32c][payload]`.
//!
//! The checksum covers the version, the payload, and a context that the caller supplies, such as
//! the record's key or kind. A record in the wrong position therefore counts as damaged. In a file,
//! a length precedes each frame.
//!
//! Future versions must keep this layout. The checksum is verified first, because it distinguishes
//! a newer version's record from a damaged record.

use std::io::{self, Read, Seek, Write};

use domain::primitives::encoding;
use serde::de::DeserializeOwned;

/// The first version of the frame.
const FIRST: u8 = 1;
/// The frame version that this binary writes.
pub const VERSION: u8 = FIRST;
/// Bytes of a frame before its payload.
pub const HEAD_BYTES: usize = 5;
/// The largest frame in a file. It limits the allocation that a corrupt length can cause.
pub const FRAME_BYTES_MAX: usize = 16 << 20;

/// The error for an intact record that this binary cannot decode. Every version reads all older
/// formats, so a newer version must have written the record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it was written by a newer tidemark version; restart with that version ({0})")]
pub struct NewerVersion(pub String);

/// Why a record cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// The record is corrupt or in the wrong position. Holds a description of the defect.
    #[error("{0}")]
    Damaged(String),
    /// The record is intact, but a newer version wrote it.
    #[error(transparent)]
    NewerVersion(#[from] NewerVersion),
}

fn checksum(version: u8, context: &[u8], payload: &[u8]) -> u32 {
    // Seeding the checksum with the version makes it cover the version byte. The first version's
    // seed is 0.
    let start = u32::from(version ^ FIRST);
    crc32c::crc32c_append(crc32c::crc32c_append(start, context), payload)
}

/// Wraps the payload in a checksummed frame.
#[must_use]
pub fn wrap(context: &[u8], payload: &[u8]) -> Vec<u8> {
    wrap_as_version(VERSION, context, payload)
}

/// Wraps the payload in a frame of the given version.
pub(crate) fn wrap_as_version(version: u8, context: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut framed = Vec::with_capacity(HEAD_BYTES + payload.len());
    framed.push(version);
    framed.extend_from_slice(&checksum(version, context, payload).to_le_bytes());
    framed.extend_from_slice(payload);
    framed
}

/// Verifies the frame and returns its payload.
///
/// # Errors
/// `Damaged` with a description, or `NewerVersion` for an intact frame of another version.
pub fn open<'a>(context: &[u8], framed: &'a [u8]) -> Result<&'a [u8], Unreadable> {
    let (head, payload) = framed
        .split_first_chunk()
        .ok_or_else(|| cut_short(framed.len()))?;
    check(context, *head, payload)?;
    Ok(payload)
}

fn cut_short(bytes: usize) -> Unreadable {
    Unreadable::Damaged(format!("record of {bytes} bytes is cut short"))
}

fn check(context: &[u8], head: [u8; HEAD_BYTES], payload: &[u8]) -> Result<(), Unreadable> {
    let [version, crc @ ..] = head;
    let expected = u32::from_le_bytes(crc);
    let found = checksum(version, context, payload);
    if expected != found {
        let why = format!("checksum is {found:08x}, the record says {expected:08x}");
        return Err(Unreadable::Damaged(why));
    }
    if version != VERSION {
        let why = format!("frame version {version}, but this binary reads {VERSION}");
        return Err(NewerVersion(why).into());
    }
    Ok(())
}

/// Decodes the payload of a verified frame.
///
/// # Errors
/// `NewerVersion`: if an intact payload cannot be decoded, a newer version wrote it.
pub fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Unreadable> {
    encoding::decode(payload).map_err(|error| NewerVersion(error.to_string()).into())
}

fn too_long(length: usize) -> String {
    format!("record claims {length} bytes, but the limit is {FRAME_BYTES_MAX}")
}

/// Writes a length prefix and the framed payload. Returns the number of bytes written.
///
/// # Errors
/// If the write fails, or the frame exceeds `FRAME_BYTES_MAX`.
pub fn write(to: &mut impl Write, context: &[u8], payload: &[u8]) -> io::Result<u64> {
    let framed = HEAD_BYTES + payload.len();
    let length = u32::try_from(framed)
        .ok()
        .filter(|_| framed <= FRAME_BYTES_MAX)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, too_long(framed)))?;
    let [a, b, c, d] = length.to_le_bytes();
    let [e, f, g, h] = checksum(VERSION, context, payload).to_le_bytes();
    to.write_all(&[a, b, c, d, VERSION, e, f, g, h])?;
    to.write_all(payload)?;
    Ok(u64::from(length) + 4)
}

/// The result of reading one frame from a file.
#[derive(Debug)]
pub enum Next {
    /// A whole, undamaged payload.
    Payload(Vec<u8>),
    /// The end of the file, between two records.
    End,
    /// The file ends inside the record, because the write did not finish.
    Torn,
    /// The record is present, but damaged or from a newer version.
    Unreadable(Unreadable),
}

impl Next {
    /// Returns the payload of a record that must be present.
    pub(crate) fn into_payload(self) -> Result<Vec<u8>, Unreadable> {
        match self {
            Self::Payload(payload) => Ok(payload),
            Self::End | Self::Torn => Err(Unreadable::Damaged("the file is cut short".to_owned())),
            Self::Unreadable(why) => Err(why),
        }
    }
}

/// Whether the bytes start with an intact frame of this context.
pub(crate) fn begins(mut bytes: &[u8], context: &[u8]) -> bool {
    matches!(read(&mut bytes, context), Ok(Next::Payload(_)))
}

/// Reads the next framed payload.
///
/// # Errors
/// I/O errors only. An unreadable record is a `Next` value, so the caller can add its position.
pub fn read(from: &mut impl Read, context: &[u8]) -> io::Result<Next> {
    let mut length = [0_u8; 4];
    match fill(from, &mut length)? {
        0 => return Ok(Next::End),
        4 => {}
        _ => return Ok(Next::Torn),
    }
    let length = usize::try_from(u32::from_le_bytes(length)).unwrap_or(usize::MAX);
    if length > FRAME_BYTES_MAX {
        return Ok(Next::Unreadable(Unreadable::Damaged(too_long(length))));
    }
    let Some(payload_bytes) = length.checked_sub(HEAD_BYTES) else {
        return Ok(Next::Unreadable(cut_short(length)));
    };
    let mut head = [0_u8; HEAD_BYTES];
    let mut payload = Vec::with_capacity(payload_bytes);
    if fill(from, &mut head)? < HEAD_BYTES
        || from.take(payload_bytes as u64).read_to_end(&mut payload)? < payload_bytes
    {
        return Ok(Next::Torn);
    }
    Ok(match check(context, head, &payload) {
        Ok(()) => Next::Payload(payload),
        Err(why) => Next::Unreadable(why),
    })
}

/// Returns the frame at this offset of a loaded file, without verifying it. `None` if its length
/// prefix points past the end of the file.
pub(crate) fn at(file: &[u8], offset: usize) -> Option<&[u8]> {
    let (length, rest) = file.get(offset..)?.split_first_chunk()?;
    rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

/// Skips the next frame without verifying it. Returns the number of bytes skipped.
///
/// # Errors
/// I/O errors; `UnexpectedEof` if the file ends before the length prefix does.
pub fn skip(from: &mut (impl Read + Seek)) -> io::Result<u64> {
    let mut length = [0_u8; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    from.seek_relative(length.into())?;
    Ok(u64::from(length) + 4)
}

/// Reads until the buffer is full or the file ends.
fn fill(from: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match from.read(rest) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_encoding_matches_golden_bytes() {
        assert_eq!(
            wrap(b"kind", b"payload"),
            [
                1, 0xdc, 0x60, 0x22, 0x15, b'p', b'a', b'y', b'l', b'o', b'a', b'd'
            ]
        );
    }

    #[test]
    fn any_flipped_bit_in_a_checksummed_frame_is_detected() {
        let framed = wrap(b"kind", b"payload");
        assert_eq!(open(b"kind", &framed).unwrap(), b"payload");
        for bit in 0..framed.len() * 8 {
            let mut damaged = framed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let error = open(b"kind", &damaged).unwrap_err();
            assert!(matches!(error, Unreadable::Damaged(_)), "{bit}: {error}");
        }
    }

    #[test]
    fn newer_frame_version_is_distinguished_from_a_flipped_bit() {
        let framed = wrap_as_version(VERSION + 1, b"kind", b"payload");
        let error = open(b"kind", &framed).unwrap_err();
        assert!(matches!(error, Unreadable::NewerVersion(_)), "{error}");
        assert!(error.to_string().contains("restart with that version"));
        for bit in 0..framed.len() * 8 {
            let mut damaged = framed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let error = open(b"kind", &damaged).unwrap_err();
            assert!(matches!(error, Unreadable::Damaged(_)), "{bit}: {error}");
        }
    }

    #[test]
    fn record_read_from_a_different_location_than_it_was_written_for_fails_its_checksum() {
        let framed = wrap(b"here", b"payload");
        assert!(matches!(
            open(b"there", &framed),
            Err(Unreadable::Damaged(_))
        ));
    }

    #[test]
    fn read_distinguishes_end_of_file_from_torn_record() {
        let mut file = Vec::new();
        write(&mut file, b"k", b"one").unwrap();
        let whole = file.len();
        write(&mut file, b"k", b"two").unwrap();
        for cut in whole + 1..file.len() {
            let mut from = &file[..cut];
            assert!(matches!(read(&mut from, b"k").unwrap(), Next::Payload(p) if p == b"one"));
            assert!(matches!(read(&mut from, b"k").unwrap(), Next::Torn));
        }
        let mut from = &file[..whole];
        let _one = read(&mut from, b"k").unwrap();
        assert!(matches!(read(&mut from, b"k").unwrap(), Next::End));
    }
}
