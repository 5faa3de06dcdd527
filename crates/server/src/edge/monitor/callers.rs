//! Joins the nodes' contacts with front ends, back ends and scripts, to find the refused ones.

use std::collections::BTreeMap;

use consensus::cluster::monitor::contacts::CALLERS_MAX;
use domain::access::registration::CallerId;
use domain::{CentreName, State, UnixMs};
use proto::peer::v1::CallerRefusal;

use super::views::NodeView;

/// A caller that was let in this recently still works, on another machine or an older connection.
const WORKING_MS: u64 = 5_000;
/// A caller that works counts as partly refused for this long.
const PARTLY_MS: u64 = 15_000;
/// A caller with the wrong registration or key keeps its connection, and repeats its calls.
const UNREGISTERED_MS: u64 = 60_000;
/// A job may try only once an hour, and gRPC waits long between failed connections.
const SILENT_MS: u64 = 65 * 60_000;

/// A caller that the nodes have refused lately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RefusedCaller {
    pub(crate) id: CallerId,
    pub(crate) why: CallerRefusal,
    /// The last refusal.
    pub(crate) at: UnixMs,
    /// Whether none of its calls gets through.
    pub(crate) is_cut_off: bool,
}

/// The ages of a caller's latest contacts with any node.
#[derive(Debug, Default, Clone, Copy)]
struct Ages {
    accepted: Option<u64>,
    refused: Option<(u64, CallerRefusal)>,
}

impl Ages {
    /// Returns whether the caller is cut off, or `None` if its refusal no longer counts.
    fn is_cut_off(self, is_job: bool) -> Option<bool> {
        let (refused, why) = self.refused?;
        // A job without a grant is let in, and refused only then.
        let accepted = self.accepted.filter(|_| why != CallerRefusal::NotGranted);
        if accepted.is_some_and(|accepted| accepted <= refused.max(WORKING_MS)) {
            return (!is_job && refused <= PARTLY_MS).then_some(false);
        }
        let repeats = why == CallerRefusal::NotRegistered && !is_job;
        (refused <= if repeats { UNREGISTERED_MS } else { SILENT_MS }).then_some(true)
    }
}

/// Returns the refused callers. For front ends and back ends, only the nodes of `serving` count:
/// people use no other, and another may lack the latest registrations.
pub(crate) fn refused(
    state: &State,
    views: &[NodeView],
    serving: &CentreName,
    now: UnixMs,
) -> Vec<RefusedCaller> {
    let mut all: BTreeMap<CallerId, Ages> = BTreeMap::new();
    for node in views.iter().filter(|node| node.is_reachable()) {
        let age = |ms: u64| ms.saturating_add(node.last_contact_ms.unwrap_or(0));
        for fact in node.contacts.callers.iter().take(CALLERS_MAX) {
            let Ok(id) = fact.caller.parse::<CallerId>() else {
                continue;
            };
            if node.centre == *serving || matches!(id, CallerId::Script(_)) {
                let ages = all.entry(id).or_default();
                let refused = fact.refused_ms.map(|ms| (age(ms), fact.refusal()));
                ages.accepted = ages
                    .accepted
                    .into_iter()
                    .chain(fact.accepted_ms.map(age))
                    .min();
                ages.refused = ages.refused.into_iter().chain(refused).min();
            }
        }
    }
    let describe = |(id, ages): (CallerId, Ages)| {
        let is_cut_off = ages.is_cut_off(matches!(id, CallerId::Script(_)))?;
        let (ago, why) = ages.refused?;
        let at = now.minus(ago);
        (!is_repaired(state, &id, why, at)).then_some(RefusedCaller {
            id,
            why,
            at,
            is_cut_off,
        })
    };
    all.into_iter().filter_map(describe).collect()
}

/// Whether operators have registered the caller, or granted it something, since its refusal.
fn is_repaired(state: &State, id: &CallerId, why: CallerRefusal, at: UnixMs) -> bool {
    let mut grants = state.grants().filter(|grant| grant.granted_at >= at);
    state.registered(id).is_some_and(|known| known.since >= at)
        || (why == CallerRefusal::NotGranted
            && grants
                .any(|grant| matches!(id, CallerId::Script(own) if grant.terms.script == *own)))
}

#[cfg(test)]
mod tests {
    use CallerRefusal::{CertificateExpired, NotGranted, NotRegistered};

    use super::*;

    #[test]
    fn caller_is_cut_off_only_while_none_of_its_calls_gets_through() {
        for (accepted, refused, why, is_job, expected) in [
            (None, 0, CertificateExpired, false, Some(true)),
            (Some(9_000), 1_000, CertificateExpired, false, Some(true)),
            (
                Some(900_000),
                600_000,
                CertificateExpired,
                false,
                Some(true),
            ),
            (Some(2_000), 1_000, CertificateExpired, false, Some(false)),
            (Some(8_000), 9_000, CertificateExpired, false, Some(false)),
            (Some(1_000), 20_000, CertificateExpired, false, None),
            (None, 90_000, NotRegistered, false, None),
            (None, 3_600_000, NotRegistered, true, Some(true)),
            (Some(0), 1_000, NotRegistered, true, None),
            (Some(0), 1_000, NotGranted, true, Some(true)),
            (None, 7_200_000, NotGranted, true, None),
        ] {
            let ages = Ages {
                accepted,
                refused: Some((refused, why)),
            };
            assert_eq!(ages.is_cut_off(is_job), expected, "{ages:?}");
        }
    }
}
