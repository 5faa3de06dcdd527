//! Reads the newest mail from the nodes' outbox folders.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde::Serialize;

const SHOWN_MAX: usize = 8;
const MAIL_BYTES_MAX: u64 = 64 * 1024;

/// One mail, as the demo page and the controls of `dev` show it.
#[derive(Serialize)]
pub(crate) struct Mail {
    #[serde(skip)]
    pub(crate) path: PathBuf,
    pub(crate) to: String,
    pub(crate) subject: String,
    pub(crate) kind: String,
    /// Empty for a notice.
    pub(crate) code: String,
    pub(crate) body: String,
}

/// Returns the latest mail, newest first.
pub(super) fn newest(folders: &[PathBuf]) -> Vec<Mail> {
    newest_first(folders).take(SHOWN_MAX).collect()
}

/// Lists the folders now, and reads each mail when it is needed.
pub(crate) fn newest_first(folders: &[PathBuf]) -> impl Iterator<Item = Mail> {
    let entries = folders
        .iter()
        .filter_map(|folder| fs::read_dir(folder).ok());
    let mut paths: Vec<PathBuf> = entries
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "eml"))
        .collect();
    // File names are UUIDv7, so they sort by time across folders.
    paths.sort_by(|a, b| b.file_name().cmp(&a.file_name()));
    paths.into_iter().filter_map(|path| read(&path))
}

fn read(path: &Path) -> Option<Mail> {
    let mut text = String::new();
    File::open(path)
        .ok()?
        .take(MAIL_BYTES_MAX)
        .read_to_string(&mut text)
        .ok()?;
    let (headers, body) = text.split_once("\r\n\r\n")?;
    let field = |text: &str, name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().trim().to_owned()
    };
    Some(Mail {
        path: path.to_owned(),
        to: field(headers, "To:"),
        subject: decoded(&field(&headers.replace("\r\n ", " "), "Subject:")),
        kind: field(headers, "X-Tidemark-Kind:"),
        code: field(body, "Code:"),
        body: body.trim().replace("\r\n", "\n"),
    })
}

/// Decodes the words of RFC 2047 that nodes write. The space between two of them does not count.
fn decoded(header: &str) -> String {
    let (mut text, mut was_encoded) = (String::new(), false);
    for word in header.split(' ') {
        let encoded = word.strip_prefix("=?utf-8?b?");
        let encoded = encoded.and_then(|rest| rest.strip_suffix("?="));
        let bytes = encoded.and_then(|word| data_encoding::BASE64.decode(word.as_bytes()).ok());
        if !(text.is_empty() || (was_encoded && bytes.is_some())) {
            text.push(' ');
        }
        was_encoded = bytes.is_some();
        text.push_str(
            &bytes
                .as_deref()
                .map_or(word.into(), String::from_utf8_lossy),
        );
    }
    text
}
