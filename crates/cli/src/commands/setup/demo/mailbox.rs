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
    let (file, mut bytes) = (File::open(path).ok()?, Vec::new());
    file.take(MAIL_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let mail = input::mail::Mail::parse(&bytes)?;
    Some(Mail {
        path: path.to_owned(),
        code: mail.code().unwrap_or_default().to_owned(),
        body: mail.body.trim().to_owned(),
        to: mail.to,
        subject: mail.subject,
        kind: mail.kind,
    })
}
