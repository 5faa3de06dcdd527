//! Counts events across all histories, to show that the test covers each kind of event.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// The number of times that each event occurred.
#[derive(Debug, Default)]
pub(super) struct Coverage(RefCell<BTreeMap<&'static str, u64>>);

/// Events that must each occur more than once per twenty histories.
const EXPECTED: &[&str] = &[
    "initiated",
    "initiated by mail",
    "set up after a reset",
    "password changed",
    "channel replaced",
    "logged in",
    "login begun",
    "set-up begun",
    "OTP revoked",
    "card revoked",
    "card registered",
    "suspended",
    "DA suspended",
    "resumed",
    "unlocked",
    "address set",
    "password reset",
    "channel reset",
    "both reset",
    "method disabled",
    "method allowed",
    "half issued",
    "created",
    "imported",
    "deleted",
    "firm suspended",
    "firm deleted",
    "token ended",
    "ended token refused",
    "inactive firm's member refused",
    "other firm's operation refused",
    "outsider's review refused",
    "outsider's decision on a request refused",
    "maker's approval refused",
    "set-up with one proof refused",
    "begun with both proofs",
    "ended login refused",
    "current password accepted",
    "old password refused",
    "former card refused",
    "other line's login or set-up refused",
    "Saturday's token refused",
    "branch's code refused",
    "unused code accepted",
];

impl Coverage {
    pub(super) fn note(&self, event: &'static str) {
        *self.0.borrow_mut().entry(event).or_default() += 1;
    }

    pub(super) fn note_if(&self, occurred: bool, event: &'static str) {
        if occurred {
            self.note(event);
        }
    }

    /// Returns the expected events that occurred too rarely.
    pub(super) fn too_rare(&self, cases: u64) -> Vec<&'static str> {
        let counts = self.0.borrow();
        let is_rare = |event: &&&str| counts.get(**event).copied().unwrap_or(0) <= cases / 20;
        EXPECTED.iter().filter(is_rare).copied().collect()
    }
}
