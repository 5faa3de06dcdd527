//! The responses and mail that people received. Both the people and the checks rely only on this.

use std::collections::{BTreeMap, BTreeSet};

use consensus::cluster::node::FIRST_EPOCH;
use domain::LineId;
use proto::line::v1::LineReference;

use super::ALL;
use crate::operator::StoredBackup;

/// The number of past secrets that a person remembers.
const REMEMBERED_MAX: usize = 6;

/// The line that served a request, as named in the response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServingLine {
    line: String,
    pub(crate) epoch: u64,
}

impl From<&LineReference> for ServingLine {
    fn from(reference: &LineReference) -> Self {
        Self {
            line: reference.line.clone(),
            epoch: reference.epoch,
        }
    }
}

impl ServingLine {
    pub(crate) fn is_main(&self) -> bool {
        self.line == LineId::Main.to_string()
    }

    fn is_branch_of(&self, session: &str) -> bool {
        self.line.split('/').nth(1) == Some(session)
    }
}

/// A person's login credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Secrets {
    pub(crate) password: String,
    /// The authenticator app's key, or `None` if codes are mailed.
    pub(crate) app: Option<String>,
}

/// An outcome that a person observed.
#[derive(Debug)]
pub(crate) enum Event {
    /// The secrets were set or, if `is_known` is false, may have been.
    Set {
        on: ServingLine,
        secrets: Secrets,
        is_known: bool,
        at_ms: u64,
    },
    /// A login with these secrets returned a token.
    LoggedIn {
        on: ServingLine,
        secrets: Secrets,
        at_ms: u64,
    },
}

/// A single-use value, and the request that used it successfully.
#[derive(Debug)]
pub(crate) struct AcceptedValue {
    pub(crate) what: String,
    pub(crate) request: String,
    pub(crate) on: ServingLine,
}

/// Everything that the simulated people have observed.
#[derive(Default)]
pub(crate) struct PeopleRecord {
    /// Each person's events, in order.
    pub(crate) events: BTreeMap<&'static str, Vec<Event>>,
    pub(crate) accepted: Vec<AcceptedValue>,
    /// The time of the last login, by node.
    pub(crate) served_at: BTreeMap<u64, u64>,
    /// The suspended accounts, each with the line of the suspension.
    pub(crate) suspended: BTreeSet<(&'static str, ServingLine)>,
    /// The people who have not yet learnt of a restore.
    pub(super) unaware_of_restore: BTreeSet<&'static str>,
    /// The code in the last mail, by address and kind.
    mail: BTreeMap<(String, String), String>,
    passwords: u64,
}

impl PeopleRecord {
    /// Updates the record after a restore. Secrets acknowledged before the backup was requested are
    /// still set, if `survived` is true for their epoch. Secrets set after it was taken are lost.
    /// Those in between are uncertain.
    pub(crate) fn restored(&mut self, stored: &StoredBackup, survived: impl Fn(u64) -> bool) {
        for events in self.events.values_mut() {
            let mut is_later = false;
            events.retain_mut(|event| match event {
                Event::LoggedIn { at_ms, .. } => {
                    is_later = *at_ms > stored.taken_ms;
                    false
                }
                Event::Set {
                    on,
                    is_known,
                    at_ms,
                    ..
                } => {
                    *is_known &= *at_ms < stored.requested_ms && survived(on.epoch);
                    if is_later || !on.is_main() || on.epoch > stored.backup.epoch {
                        on.line = "lost with its cluster".to_owned();
                    }
                    on.epoch = FIRST_EPOCH;
                    true
                }
            });
        }
        self.accepted.clear();
        self.suspended.clear();
        self.unaware_of_restore = ALL.iter().map(|who| who.id).collect();
    }

    /// Receives a mail from a node, and stores its code.
    pub(crate) fn receive_mail(&mut self, mail: &str) {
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

    /// Removes and returns the code of the last mail of this kind.
    pub(super) fn read(&mut self, to: &str, kind: &str) -> Option<String> {
        self.mail.remove(&(to.to_owned(), kind.to_owned()))
    }

    /// Discards all mail to an address.
    pub(super) fn forget(&mut self, to: &str) {
        self.mail.retain(|(address, _), _| address != to);
    }

    pub(super) fn new_password(&mut self) -> String {
        self.passwords += 1;
        format!("spring tide {:05}", self.passwords)
    }

    pub(super) fn note(&mut self, who: &'static str, event: Event) {
        self.events.entry(who).or_default().push(event);
    }

    fn set(&self, who: &str) -> impl DoubleEndedIterator<Item = (&ServingLine, &Secrets, bool)> {
        let events = self.events.get(who).into_iter().flatten();
        events.filter_map(|event| match event {
            Event::Set {
                on,
                secrets,
                is_known,
                ..
            } => Some((on, secrets, *is_known)),
            Event::LoggedIn { .. } => None,
        })
    }

    /// Returns the secrets that may work on the main line or on `branch`, latest first. The list
    /// ends at the first that is known to be set, unless a promotion up to `epoch` may have lost
    /// it.
    pub(super) fn latest(&self, who: &str, branch: Option<&str>, epoch: u64) -> Vec<Secrets> {
        let mut latest = Vec::new();
        for (on, secrets, is_known) in self.set(who).rev() {
            if on.is_main() || branch.is_some_and(|session| on.is_branch_of(session)) {
                latest.push(secrets.clone());
                if latest.len() == REMEMBERED_MAX || (is_known && on.epoch >= epoch) {
                    break;
                }
            }
        }
        latest
    }

    /// Returns the secrets that the person last set on a branch.
    pub(super) fn last_on_branch(&self, who: &str) -> Option<Secrets> {
        let mut set = self.set(who).rev();
        let last = set.find(|(on, _, _)| !on.is_main());
        last.map(|(_, secrets, _)| secrets.clone())
    }
}
