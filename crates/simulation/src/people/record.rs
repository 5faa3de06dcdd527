//! What people were told, and their mail. They go by it, and so do the checks, which ask nobody else.

use std::collections::{BTreeMap, BTreeSet};

use consensus::cluster::node::FIRST_EPOCH;
use domain::LineId;
use proto::line::v1::LineReference;

use super::ALL;
use crate::operator::Kept;

/// How much of what they once set people remember.
const REMEMBERED_MAX: usize = 6;

/// The line that something was said of, as nodes name it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct On {
    line: String,
    pub(crate) epoch: u64,
}

impl From<&LineReference> for On {
    fn from(told: &LineReference) -> Self {
        Self {
            line: told.line.clone(),
            epoch: told.epoch,
        }
    }
}

impl On {
    pub(crate) fn is_main(&self) -> bool {
        self.line == LineId::Main.to_string()
    }

    /// Whether it is the branch of this session.
    fn is_of(&self, session: &str) -> bool {
        self.line.split('/').nth(1) == Some(session)
    }
}

/// What somebody logs in with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Secrets {
    pub(crate) password: String,
    /// The key of the app; none where codes are mailed.
    pub(crate) app: Option<String>,
}

/// What somebody was told.
#[derive(Debug)]
pub(crate) enum Event {
    /// That these are set; or nothing of a change to them, which may have come about.
    Set {
        on: On,
        secrets: Secrets,
        is_known: bool,
        at_ms: u64,
    },
    /// A token, for these.
    LoggedIn {
        on: On,
        secrets: Secrets,
        at_ms: u64,
    },
}

/// Something that counts once, and the request by which it did.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) what: String,
    pub(crate) request: String,
    pub(crate) on: On,
}

/// All that people know.
#[derive(Default)]
pub(crate) struct Record {
    /// What each was told, in order.
    pub(crate) told: BTreeMap<&'static str, Vec<Event>>,
    pub(crate) accepted: Vec<Accepted>,
    /// When somebody last logged in at a node.
    pub(crate) served_at: BTreeMap<u64, u64>,
    /// Whose accounts were suspended, and on which line.
    pub(crate) suspended: BTreeSet<(&'static str, On)>,
    /// Who has yet to hear that the cluster is another one.
    pub(super) untold_of_restore: BTreeSet<&'static str>,
    /// The code of the last mail to an address, by its kind.
    mail: BTreeMap<(String, String), String>,
    passwords: u64,
}

impl Record {
    /// What people know once a backup was restored: what was acknowledged before it was asked for is
    /// there, if it `stayed` from its epoch to the backup's; what they set after it was taken is as
    /// forgotten as a branch; of what came in between nobody knows.
    pub(crate) fn restored(&mut self, kept: &Kept, stayed: impl Fn(u64) -> bool) {
        for told in self.told.values_mut() {
            let mut is_later = false;
            told.retain_mut(|event| match event {
                Event::LoggedIn { at_ms, .. } => {
                    is_later = *at_ms > kept.taken_ms;
                    false
                }
                Event::Set {
                    on,
                    is_known,
                    at_ms,
                    ..
                } => {
                    *is_known &= *at_ms < kept.asked_ms && stayed(on.epoch);
                    if is_later || !on.is_main() || on.epoch > kept.backup.epoch {
                        on.line = "lost with its cluster".to_owned();
                    }
                    on.epoch = FIRST_EPOCH;
                    true
                }
            });
        }
        self.accepted.clear();
        self.suspended.clear();
        self.untold_of_restore = ALL.iter().map(|who| who.id).collect();
    }

    /// Takes a mail that a node sends.
    pub(crate) fn take(&mut self, mail: &str) {
        let after = |name: &str| {
            let mut lines = mail.lines();
            let found = lines.find_map(|line| line.strip_prefix(name));
            found.map(|rest| rest.trim().to_owned())
        };
        if let (Some(to), Some(kind), Some(code)) =
            (after("To:"), after("X-Tidemark-Kind:"), after("Code:"))
        {
            self.mail.insert((to, kind), code);
        }
    }

    /// Reads the last mail of this kind, once.
    pub(super) fn read(&mut self, to: &str, kind: &str) -> Option<String> {
        self.mail.remove(&(to.to_owned(), kind.to_owned()))
    }

    /// Throws away what came to an address.
    pub(super) fn forget(&mut self, to: &str) {
        self.mail.retain(|(of, _), _| of != to);
    }

    /// A password that nobody had before.
    pub(super) fn new_password(&mut self) -> String {
        self.passwords += 1;
        format!("spring tide {:05}", self.passwords)
    }

    pub(super) fn note(&mut self, who: &'static str, event: Event) {
        self.told.entry(who).or_default().push(event);
    }

    fn set(&self, who: &str) -> impl DoubleEndedIterator<Item = (&On, &Secrets, bool)> {
        let told = self.told.get(who).into_iter().flatten();
        told.filter_map(|event| match event {
            Event::Set {
                on,
                secrets,
                is_known,
                ..
            } => Some((on, secrets, *is_known)),
            Event::LoggedIn { .. } => None,
        })
    }

    /// What somebody can log in with, the latest first: on main lines, and on a session's branch if one
    /// is asked for. It ends with what is known to be set, unless a promotion to this epoch has come
    /// since: that may have lost it.
    pub(super) fn latest(&self, who: &str, branch: Option<&str>, epoch: u64) -> Vec<Secrets> {
        let mut latest = Vec::new();
        for (on, secrets, is_known) in self.set(who).rev() {
            if on.is_main() || branch.is_some_and(|session| on.is_of(session)) {
                latest.push(secrets.clone());
                if latest.len() == REMEMBERED_MAX || (is_known && on.epoch >= epoch) {
                    break;
                }
            }
        }
        latest
    }

    /// What somebody last set on a branch.
    pub(super) fn last_on_branch(&self, who: &str) -> Option<Secrets> {
        let mut set = self.set(who).rev();
        let last = set.find(|(on, _, _)| !on.is_main());
        last.map(|(_, secrets, _)| secrets.clone())
    }
}
