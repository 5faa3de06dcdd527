//! The frame around every record on disk: `[version][crc32c][payload]`.
//!
//! The checksum covers the version and the record's context (its key or kind) before the payload,
//! so that a record found in the wrong place is as damaged as one with a flipped bit. In files,
//! where no key gives the length, the frame has its length before it.
//!
//! All of this holds for the versions to come too: what a later program wrote is told from what is
//! damaged by its checksum, and nothing of a record is judged before that.

use std::io::{self, Read, Seek, Write};

use domain::primitives::encoding;
use serde::de::DeserializeOwned;

/// The first version of the frame.
const FIRST: u8 = 1;
/// The version that this program writes, and the only one so far.
pub const VERSION: u8 = FIRST;
/// Bytes of a frame before its payload.
pub const HEAD_BYTES: usize = 5;
/// The largest frame that a file may hold: a bound on what a damaged length makes us allocate.
pub const FRAME_BYTES_MAX: usize = 16 << 20;

/// A record that is as it was written, and that this program does not know. It knows all that
/// earlier ones wrote.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it was written by a newer tidemark version; restart with that version ({0})")]
pub struct Later(pub String);

/// Why a record cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// It is not what was written, or belongs somewhere else; how that shows.
    #[error("{0}")]
    Damaged(String),
    /// Nothing is wrong with it.
    #[error(transparent)]
    Later(#[from] Later),
}

fn checksum(version: u8, context: &[u8], payload: &[u8]) -> u32 {
    // 0 in the first version and something else in every other: a flipped bit there is found too.
    let start = u32::from(version ^ FIRST);
    crc32c::crc32c_append(crc32c::crc32c_append(start, context), payload)
}

/// Frames the payload.
#[must_use]
pub fn seal(context: &[u8], payload: &[u8]) -> Vec<u8> {
    seal_as(VERSION, context, payload)
}

/// Frames the payload as a program does that writes this version.
pub(crate) fn seal_as(version: u8, context: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut framed = Vec::with_capacity(HEAD_BYTES + payload.len());
    framed.push(version);
    framed.extend_from_slice(&checksum(version, context, payload).to_le_bytes());
    framed.extend_from_slice(payload);
    framed
}

/// Checks the frame and gives its payload.
///
/// # Errors
/// `Damaged`, saying how; `Later` when it is whole and of another version.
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
        return Err(Later(why).into());
    }
    Ok(())
}

/// Decodes the payload of a frame that was found whole.
///
/// # Errors
/// `Later`: what is whole and cannot be decoded holds something that came with a later program.
pub fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Unreadable> {
    encoding::decode(payload).map_err(|error| Later(error.to_string()).into())
}

fn too_long(length: usize) -> String {
    format!("record claims {length} bytes, but the limit is {FRAME_BYTES_MAX}")
}

/// Writes the framed payload with its length before it; gives the bytes written.
///
/// # Errors
/// The file's.
pub fn write(to: &mut impl Write, context: &[u8], payload: &[u8]) -> io::Result<u64> {
    let framed = seal(context, payload);
    let length = u32::try_from(framed.len())
        .ok()
        .filter(|_| framed.len() <= FRAME_BYTES_MAX)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, too_long(framed.len())))?;
    to.write_all(&length.to_le_bytes())?;
    to.write_all(&framed)?;
    Ok(u64::from(length) + 4)
}

/// What reading a frame from a file found.
#[derive(Debug)]
pub enum Next {
    /// A whole, undamaged payload.
    Payload(Vec<u8>),
    /// The end of the file, between two records.
    End,
    /// The file ends within the record: it was being written.
    Torn,
    /// The record is there and cannot be read.
    Unreadable(Unreadable),
}

/// Reads the next framed payload.
///
/// # Errors
/// The file's; an unreadable record is no error here, since callers know where they are.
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

/// The unverified frame that `write` put at this offset of a loaded file, if its length fits.
pub(crate) fn at(file: &[u8], offset: usize) -> Option<&[u8]> {
    let (length, rest) = file.get(offset..)?.split_first_chunk()?;
    rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

/// Passes over the next frame without looking at it; gives the bytes passed.
///
/// # Errors
/// The file's; `UnexpectedEof` when it ends before.
pub fn pass(from: &mut (impl Read + Seek)) -> io::Result<u64> {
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
#[allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use super::*;

    #[test]
    fn the_frame_has_golden_bytes() {
        assert_eq!(
            seal(b"kind", b"payload"),
            [
                1, 0xdc, 0x60, 0x22, 0x15, b'p', b'a', b'y', b'l', b'o', b'a', b'd'
            ]
        );
    }

    #[test]
    fn any_flipped_bit_is_found() {
        let framed = seal(b"kind", b"payload");
        assert_eq!(open(b"kind", &framed).unwrap(), b"payload");
        for bit in 0..framed.len() * 8 {
            let mut damaged = framed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let error = open(b"kind", &damaged).unwrap_err();
            assert!(matches!(error, Unreadable::Damaged(_)), "{bit}: {error}");
        }
    }

    #[test]
    fn a_later_version_is_told_from_a_flipped_bit() {
        let framed = seal_as(VERSION + 1, b"kind", b"payload");
        let error = open(b"kind", &framed).unwrap_err();
        assert!(matches!(error, Unreadable::Later(_)), "{error}");
        assert!(error.to_string().contains("restart with that version"));
        for bit in 0..framed.len() * 8 {
            let mut damaged = framed.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let error = open(b"kind", &damaged).unwrap_err();
            assert!(matches!(error, Unreadable::Damaged(_)), "{bit}: {error}");
        }
    }

    #[test]
    fn a_misplaced_record_is_damaged() {
        let framed = seal(b"here", b"payload");
        assert!(matches!(
            open(b"there", &framed),
            Err(Unreadable::Damaged(_))
        ));
    }

    #[test]
    fn a_file_ends_between_records_or_is_torn() {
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
