//! Reads one-time codes from the mail that nodes write to their outbox folders.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use input::mail::Mail;

use crate::exit::Failure;
use crate::poll::Poller;
use crate::profile::Profile;

/// How long a mail may take to arrive.
const MAIL_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Larger files are ignored.
const MAIL_BYTES_MAX: u64 = 64 * 1024;

/// A reader of the nodes' outbox folders that returns each mail once.
pub struct Mailbox {
    folders: Vec<PathBuf>,
    seen: BTreeSet<PathBuf>,
}

impl Mailbox {
    /// Opens the profile's outbox folders, ignoring the mail that is already there.
    pub fn open(profile: &Profile) -> Self {
        let folders = profile.file().mailboxes.iter();
        let mut mailbox = Self {
            folders: folders.map(|folder| profile.path(folder)).collect(),
            seen: BTreeSet::new(),
        };
        let _old = mailbox.take_unread();
        mailbox
    }

    /// Waits for the next mail of this kind to this address, and returns its code.
    pub async fn code(&mut self, to: &str, kind: &str) -> Result<String, Failure> {
        let mut poller = Poller::new(MAIL_TIMEOUT, POLL_INTERVAL);
        while poller.tick().await {
            if let Some((_, code)) = self.take_code(Some(to), kind) {
                return Ok(code);
            }
        }
        Err(Failure::pre_check(format!(
            "no {kind} mail reached {to} within {} s",
            MAIL_TIMEOUT.as_secs()
        )))
    }

    /// Returns the recipient and code of the latest unread mail of this kind to this address, or
    /// to anyone if `to` is `None`. Marks all mail as read.
    pub fn take_code(&mut self, to: Option<&str>, kind: &str) -> Option<(String, String)> {
        let sent_to = match to {
            Some(to) => Some(input::email::wire_form(to)?.to_string()),
            None => None,
        };
        let mails = self.take_unread().into_iter().rev();
        mails
            .filter(|mail| mail.kind == kind && sent_to.as_ref().is_none_or(|to| *to == mail.to))
            .find_map(|mail| Some((mail.to.clone(), mail.code()?.to_owned())))
    }

    /// Returns the unread codes, keyed by recipient and kind.
    pub fn codes(&mut self) -> Vec<((String, String), String)> {
        let mails = self.take_unread().into_iter();
        mails
            .filter_map(|mail| {
                let code = mail.code()?.to_owned();
                Some(((mail.to, mail.kind), code))
            })
            .collect()
    }

    /// Marks all mail as read.
    pub fn forget(&mut self) {
        let _old = self.take_unread();
    }

    /// Returns the unread mail, oldest first, and marks it as read.
    fn take_unread(&mut self) -> Vec<Mail> {
        let mut paths: Vec<PathBuf> = self
            .folders
            .iter()
            .filter_map(|folder| fs::read_dir(folder).ok())
            .flatten()
            .filter_map(|entry| Some(entry.ok()?.path()))
            .filter(|path| path.extension().is_some_and(|ending| ending == "eml"))
            .filter(|path| !self.seen.contains(path))
            .collect();
        // File names are UUIDv7, so they sort by time across folders.
        paths.sort_by(|a, b| a.file_name().cmp(&b.file_name()));
        let small =
            |path: &PathBuf| fs::metadata(path).is_ok_and(|facts| facts.len() <= MAIL_BYTES_MAX);
        let mails = paths
            .iter()
            .filter(|path| small(path))
            .filter_map(|path| Mail::parse(&fs::read(path).ok()?))
            .collect();
        self.seen.extend(paths);
        mails
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_mail_to_another_person_is_not_taken() {
        let folder = tempfile::tempdir().unwrap();
        for (name, to) in [("1", "lee"), ("2", "wong")] {
            let text = format!(
                "To: {to}@harbour.example\r\nX-Tidemark-Kind: login-code\r\n\r\nCode: {name}\r\n"
            );
            fs::write(folder.path().join(format!("{name}.eml")), text).unwrap();
        }
        let code_for = |to: &str| {
            let mut mailbox = Mailbox {
                folders: vec![folder.path().to_owned()],
                seen: BTreeSet::new(),
            };
            let found = mailbox.take_code(Some(to), "login-code");
            found.map(|(_, code)| code)
        };
        assert_eq!(code_for("lee@harbour.example").as_deref(), Some("1"));
        assert_eq!(code_for("chan@harbour.example"), None);
    }
}
