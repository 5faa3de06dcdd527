//! Remembers who has called this node lately, and which callers it has refused.
//!
//! Nothing here is replicated or stored. It only informs the status.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use domain::NodeId;
use domain::access::registration::CallerId;
use proto::peer::v1::{CallerFact, CallerRefusal};
use tokio::time::Instant;

use crate::runtime::locks::lock;

/// The most callers that are remembered. A further one replaces the one that called longest ago.
pub const CALLERS_MAX: usize = 128;
/// A contact of this age shows that a node runs. Peers call every second, and the witness is called
/// twice as often. Even passed on once, it ends before a stopped node counts as unreachable.
pub const SIGN_OF_LIFE_MAX: Duration = Duration::from_secs(2);

/// The time of each node's last call, by slot.
#[derive(Debug, Default)]
pub struct NodeCalls(Mutex<BTreeMap<NodeId, Instant>>);

impl NodeCalls {
    /// Records a call from the authenticated node.
    pub fn record(&self, node: NodeId) {
        lock(&self.0).insert(node.slot(), Instant::now());
    }

    /// The slots of the nodes that have just called.
    #[must_use]
    pub fn recent(&self) -> Vec<NodeId> {
        let calls = lock(&self.0);
        let recent = calls
            .iter()
            .filter(|(_, at)| at.elapsed() <= SIGN_OF_LIFE_MAX);
        recent.map(|(slot, _)| *slot).collect()
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct Contact {
    accepted: Option<Instant>,
    refused: Option<(Instant, CallerRefusal)>,
}

impl Contact {
    fn latest(&self) -> Option<Instant> {
        self.accepted.max(self.refused.map(|(at, _)| at))
    }
}

/// The last accepted and the last refused call of each front end, back end and script.
#[derive(Debug, Default)]
pub struct CallerContacts(Mutex<BTreeMap<CallerId, Contact>>);

impl CallerContacts {
    /// Records that the caller was let in.
    pub fn accept(&self, caller: CallerId) {
        self.update(caller, |contact| contact.accepted = Some(Instant::now()));
    }

    /// Records that the caller was refused.
    pub fn refuse(&self, caller: CallerId, why: CallerRefusal) {
        self.update(caller, |contact| {
            contact.refused = Some((Instant::now(), why))
        });
    }

    fn update(&self, caller: CallerId, change: impl FnOnce(&mut Contact)) {
        // An operator reads the refusal on the screen.
        if matches!(caller, CallerId::Operator(_)) {
            return;
        }
        let mut all = lock(&self.0);
        if all.len() >= CALLERS_MAX && !all.contains_key(&caller) {
            let oldest = all.iter().min_by_key(|(_, contact)| contact.latest());
            if let Some(oldest) = oldest.map(|(id, _)| id.clone()) {
                all.remove(&oldest);
            }
        }
        change(all.entry(caller).or_default());
    }

    /// The contacts, with their ages.
    #[must_use]
    pub fn report(&self) -> Vec<CallerFact> {
        let age = |at: Instant| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let fact = |(caller, contact): (&CallerId, &Contact)| CallerFact {
            caller: caller.to_string(),
            accepted_ms: contact.accepted.map(age),
            refused_ms: contact.refused.map(|(at, _)| age(at)),
            refusal: contact.refused.map_or(0, |(_, why)| why.into()),
        };
        lock(&self.0).iter().map(fact).collect()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_table_forgets_the_caller_that_called_longest_ago() {
        let contacts = CallerContacts::default();
        for number in 0..=CALLERS_MAX {
            contacts.accept("front-end/busy".parse().unwrap());
            let idle = format!("back-end/b{number}").parse().unwrap();
            contacts.refuse(idle, CallerRefusal::NotRegistered);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let names = Vec::from_iter(contacts.report().into_iter().map(|fact| fact.caller));
        assert_eq!(names.len(), CALLERS_MAX);
        assert!(names.contains(&"front-end/busy".to_owned()));
        assert!(!names.contains(&"back-end/b0".to_owned()));
    }
}
