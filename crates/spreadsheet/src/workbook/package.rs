//! Checks a workbook's ZIP archive, and reads the XML of its parts.

use std::borrow::Cow;
use std::io::{BufReader, Cursor, Read as _};

use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use zip::{ZipArchive, ZipWriter};

use crate::{MIB, ReadError, SAVE_AGAIN};

/// Lower limits for the parts that calamine holds in memory. Sheets are streamed.
const PART_BYTES_MAX: [(&str, u64); 2] =
    [("sharedstrings.xml", 384 * MIB), ("styles.xml", 16 * MIB)];
/// Highest compression ratio of a part above 1 MiB. Sheets stay below 50; ZIP bombs reach 1,000.
const RATIO_MAX: u64 = 200;
const PARTS_MAX: usize = 10_000;
/// Offsets in a local file header (APPNOTE 4.3.7).
const CRC_OFFSET: usize = 14;
const NAME_LENGTH_OFFSET: usize = 26;
const NAME_OFFSET: usize = 30;

pub(super) type Archive<'a> = ZipArchive<Cursor<&'a [u8]>>;

/// The libraries' messages name XML and ZIP internals, which do not help the user.
pub(super) fn unreadable<E>(_: E) -> ReadError {
    ReadError::new(
        "this is not an .xlsx workbook, or it is damaged",
        SAVE_AGAIN,
    )
}

pub(super) fn open(bytes: &[u8]) -> Result<Archive<'_>, ReadError> {
    ZipArchive::new(Cursor::new(bytes)).map_err(unreadable)
}

/// Checks the archive's sizes and checksums, and returns it in a form that calamine accepts.
///
/// calamine refuses a part whose local header differs from the directory, even in a timestamp or
/// a flag. Many writers produce such files, so their parts are copied under new headers.
pub(super) fn checked(bytes: &[u8], unpacked_bytes_max: u64) -> Result<Cow<'_, [u8]>, ReadError> {
    let mut archive = open(bytes)?;
    check_unpacked_size(&mut archive, unpacked_bytes_max)?;
    if archive.validate_header_consistency().is_ok() {
        return Ok(Cow::Borrowed(bytes));
    }
    if archive.has_duplicate_names() {
        return Err(unreadable(()));
    }
    let mut copy = ZipWriter::new(Cursor::new(Vec::new()));
    let mut left = bytes.len() as u64;
    for index in 0..archive.len() {
        let part = archive.by_index_raw(index).map_err(unreadable)?;
        // Parts that overlap could make the copy much larger than the file.
        let rest = left.checked_sub(part.compressed_size());
        left = rest.ok_or_else(|| unreadable(()))?;
        // A writer that streams leaves the local checksum at zero.
        let is_same_part = local_header(bytes, part.header_start()).is_some_and(|(name, crc)| {
            is_same_path(name, part.name_raw()) && (crc == 0 || crc == part.crc32())
        });
        if !is_same_part {
            return Err(unreadable(()));
        }
        copy.raw_copy_file(part).map_err(unreadable)?;
    }
    Ok(Cow::Owned(copy.finish().map_err(unreadable)?.into_inner()))
}

/// The name and the checksum in the local header at `start`.
fn local_header(bytes: &[u8], start: u64) -> Option<(&[u8], u32)> {
    let header = bytes.get(usize::try_from(start).ok()?..)?;
    let crc = u32::from_le_bytes(*header.get(CRC_OFFSET..)?.first_chunk()?);
    let length = u16::from_le_bytes(*header.get(NAME_LENGTH_OFFSET..)?.first_chunk()?);
    let name = header.get(NAME_OFFSET..NAME_OFFSET + usize::from(length))?;
    Some((name, crc))
}

/// Compares as calamine does: without case, and with either separator.
fn is_same_path(one: &[u8], other: &[u8]) -> bool {
    let plain = |byte: &u8| match *byte {
        b'\\' => b'/',
        byte => byte.to_ascii_lowercase(),
    };
    one.iter().map(plain).eq(other.iter().map(plain))
}

/// Checks the declared sizes first, then unpacks each part once, because they can be false.
fn check_unpacked_size(archive: &mut Archive<'_>, bytes_max: u64) -> Result<(), ReadError> {
    let too_large = |limit: String| {
        ReadError::new(
            format!("the workbook is too large when unpacked: the limit is {limit}"),
            "check where the file came from; if it is right, save the sheet as CSV UTF-8",
        )
    };
    if archive.len() > PARTS_MAX {
        return Err(too_large(format!("{PARTS_MAX} parts")));
    }
    let mut total = 0_u64;
    for index in 0..archive.len() {
        let part = archive.by_index_raw(index).map_err(unreadable)?;
        let name = part.name_raw().to_ascii_lowercase();
        total = total.saturating_add(part.size());
        if total > bytes_max {
            return Err(too_large(format!("{} MiB", bytes_max / MIB)));
        }
        if part.size() > MIB && part.size() / RATIO_MAX > part.compressed_size() {
            return Err(too_large(format!("{RATIO_MAX} times its packed size")));
        }
        for (suffix, limit) in PART_BYTES_MAX {
            if name.ends_with(suffix.as_bytes()) && part.size() > limit {
                return Err(too_large(format!("{} MiB for {suffix}", limit / MIB)));
            }
        }
    }
    let mut chunk = Vec::new();
    for index in 0..archive.len() {
        let mut part = archive.by_index(index).map_err(unreadable)?;
        let is_xml = part.name_raw().to_ascii_lowercase().ends_with(b".xml");
        let mut left = part.size();
        loop {
            chunk.clear();
            let read = (&mut part).take(MIB).read_to_end(&mut chunk);
            let read = read.map_err(unreadable)? as u64;
            left = left.checked_sub(read).ok_or_else(|| unreadable(()))?;
            if read < MIB {
                break;
            }
            // The XML parser holds the text between two tags in memory.
            if is_xml && !chunk.contains(&b'<') {
                return Err(too_large("1 MiB for one value".to_owned()));
            }
        }
    }
    Ok(())
}

/// Passes each XML event of a part to `visit`. An empty element arrives as a start and an end.
pub(super) fn visit_xml(
    archive: &mut Archive<'_>,
    path: &str,
    mut visit: impl FnMut(&Event<'_>) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let names = archive.file_names_raw().enumerate();
    let matching = names.filter(|(_, name)| is_same_path(name, path.as_bytes()));
    let index = matching.map(|(index, _)| index).max();
    let part = archive.by_index(index.ok_or_else(|| unreadable(()))?);
    let mut reader = Reader::from_reader(BufReader::new(part.map_err(unreadable)?));
    reader.config_mut().expand_empty_elements = true;
    reader.config_mut().check_end_names = false;
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        let event = reader.read_event_into(&mut buffer).map_err(unreadable)?;
        if matches!(event, Event::Eof) {
            return Ok(());
        }
        visit(&event)?;
    }
}

/// The value of the attribute with this name, in any namespace.
pub(super) fn attribute<'a>(tag: &'a BytesStart<'_>, name: &str) -> Option<Cow<'a, str>> {
    let mut attributes = tag.attributes();
    attributes.with_checks(false);
    let mut attributes = attributes.map_while(Result::ok);
    let found = attributes.find(|found| found.key.local_name().into_inner() == name)?;
    found.normalized_value(XmlVersion::Implicit1_0).ok()
}

/// The path of the first part that `source` refers to with a relationship that `is_wanted`.
/// The source of the package's own relationships is the empty path.
pub(super) fn related_part(
    archive: &mut Archive<'_>,
    source: &str,
    is_wanted: impl Fn(&BytesStart<'_>) -> bool,
) -> Result<String, ReadError> {
    let (folder, name) = source.split_at(source.rfind('/').map_or(0, |slash| slash + 1));
    let mut target: Option<String> = None;
    visit_xml(archive, &format!("{folder}_rels/{name}.rels"), |event| {
        if let Event::Start(tag) = event
            && target.is_none()
            && is_wanted(tag)
        {
            target = attribute(tag, "Target").map(Cow::into_owned);
        }
        Ok(())
    })?;
    let target = target.ok_or_else(|| unreadable(()))?;
    Ok(match target.strip_prefix('/') {
        Some(absolute) => absolute.to_owned(),
        None => format!("{folder}{target}"),
    })
}
