//! Records the responses and mail that the simulated people received. People choose their
//! credentials from this record, and the checks look for violations in it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use consensus::cluster::node::FIRST_EPOCH;
use domain::schedule::session::shadow;
use domain::{LineId, UnixMs};
use proto::line::v1::LineReference;

use super::ALL;
use super::openid::IssuedCode;
use crate::operator::StoredBackup;

/// The number of past credentials that a person remembers and may try.
const REMEMBERED_MAX: usize = 6;
/// After a restore, events that the backup cannot contain get this as the name of their line.
const LOST_LINE: &str = "lost with its cluster";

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

    fn session(&self) -> Option<&str> {
        self.line.split('/').nth(1)
    }

    pub(crate) fn is_branch_of(&self, session: &str) -> bool {
        self.session() == Some(session)
    }

    pub(super) fn is_shadow(&self) -> bool {
        self.session()
            .is_some_and(|id| id.starts_with(shadow::ID_PREFIX))
    }

    /// Whether removing access on this line must also remove it on `other`. That holds for the same
    /// line, and for the branch of a drill that runs while this main line keeps serving.
    pub(super) fn governs(&self, other: &Self) -> bool {
        self == other || (self.is_main() && other.is_shadow() && self.epoch == other.epoch)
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
    /// The person set these credentials. If `is_known` is false, the change may not have taken
    /// effect.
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
    /// The time at which the success was recorded. The response arrived no later than this.
    pub(crate) at: UnixMs,
}

/// The result of checking a main-line token after a promotion. An inactive result is recorded only
/// if nothing but a promotion can have ended the token.
#[derive(Debug)]
pub(crate) struct InheritedToken {
    pub(crate) issued_in: u64,
    pub(crate) checked_in: u64,
    pub(crate) is_active: bool,
}

/// Everything that the simulated people have observed.
#[derive(Default)]
pub(crate) struct PeopleRecord {
    /// Each person's events, in order.
    pub(crate) events: BTreeMap<&'static str, Vec<Event>>,
    pub(crate) accepted: Vec<AcceptedValue>,
    /// The results of introspecting tokens after a promotion, until the invariant checks examine
    /// them.
    pub(crate) inherited_tokens: Vec<InheritedToken>,
    /// The start and end of each call that was refused with `CODES_PAUSED`.
    pub(crate) pauses: Vec<Range<UnixMs>>,
    /// The time of the last login, by node.
    pub(crate) served_at: BTreeMap<u64, u64>,
    /// The suspended accounts, each with the line of the suspension.
    pub(crate) suspended: BTreeSet<(&'static str, ServingLine)>,
    /// The people who have not yet learnt of a restore.
    pub(super) unaware_of_restore: BTreeSet<&'static str>,
    /// The codes that the OpenID Connect client received, oldest first.
    pub(super) client_codes: Vec<IssuedCode>,
    /// The code in the last mail, by address and kind.
    mail: BTreeMap<(String, String), String>,
    passwords: u64,
}

impl PeopleRecord {
    /// Updates the record after a restore. Credentials acknowledged before the backup was requested
    /// are still set, if `survived` is true for their epoch. Those set after the backup was taken
    /// are lost. Those set in between may or may not be in the backup.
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
                        on.line = LOST_LINE.to_owned();
                    }
                    on.epoch = FIRST_EPOCH;
                    true
                }
            });
        }
        // Keep the first use of each single-use value: the restored cluster must not accept it
        // again.
        let mut used = BTreeSet::new();
        self.accepted.retain(|one| used.insert(one.what.clone()));
        for one in &mut self.accepted {
            one.on.line = LOST_LINE.to_owned();
        }
        self.inherited_tokens.clear();
        self.pauses.clear();
        self.suspended.clear();
        self.unaware_of_restore = ALL.iter().map(|who| who.id).collect();
    }

    /// Receives a mail from a node, and stores its code.
    pub(crate) fn receive_mail(&mut self, mail: &str) {
        if let Some(mail) = input::mail::Mail::parse(mail.as_bytes())
            && let Some(code) = mail.code().map(str::to_owned)
        {
            self.mail.insert((mail.to, mail.kind), code);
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

    /// Returns the person's credentials that may work on the main line or on `branch`, latest
    /// first. The list ends with the latest acknowledged ones. It continues past those from before
    /// `epoch`, because a promotion may have lost them.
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

    /// Whether these are the last credentials that the person set, and the line `on` acknowledged
    /// them.
    pub(super) fn are_current(&self, who: &str, on: &ServingLine, secrets: &Secrets) -> bool {
        self.set(who).next_back() == Some((on, secrets, true))
    }

    /// Returns the lines that have acknowledged the person's suspension.
    pub(super) fn suspensions_of(&self, who: &str) -> Vec<ServingLine> {
        let own = self.suspended.iter().filter(|(id, _)| *id == who);
        own.map(|(_, on)| on.clone()).collect()
    }

    /// Whether the person has logged in to a shadow drill, which runs while the main line keeps
    /// serving.
    pub(super) fn has_joined_a_drill(&self, who: &str) -> bool {
        let mut events = self.events.get(who).into_iter().flatten();
        events.any(|event| matches!(event, Event::LoggedIn { on, .. } if on.is_shadow()))
    }

    /// Returns the secrets that the person last set on a branch.
    pub(super) fn last_on_branch(&self, who: &str) -> Option<Secrets> {
        let mut set = self.set(who).rev();
        let last = set.find(|(on, _, _)| !on.is_main());
        last.map(|(_, secrets, _)| secrets.clone())
    }
}
