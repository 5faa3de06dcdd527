//! Divides the process's file descriptors between the listeners and everything else.
//!
//! Each listener has its own cap, so a flood at one port leaves room for storage, peers and
//! operators.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::identity::Listener;

/// The soft limit on open files that a node requests.
const LIMIT_WANTED: u64 = 65_536;
/// Below this limit, a node warns at start.
const LIMIT_RECOMMENDED: u64 = 4_096;
/// The minimum number of descriptors reserved for storage, mail and outgoing connections.
const RESERVE_MIN: u64 = 128;
/// The descriptors that are not reserved are split into this many equal shares: 14 for the gRPC
/// listeners, and one each for the health and metrics listeners. The card listener, if there is
/// one, gets one share in addition.
const SHARES: u64 = 16;
const SHARE_MIN: u64 = 4;
const SHARE_MAX: u64 = 1_024;

/// Each listener's maximum number of connections, derived from the limit on open files.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DescriptorBudget {
    share: usize,
}

impl DescriptorBudget {
    /// Raises the soft limit on open files as far as the hard limit allows. Never lowers it.
    pub(crate) fn raise_limit() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        let wanted = maximum.map_or(LIMIT_WANTED, |hard| hard.min(LIMIT_WANTED));
        if soft_limit() < wanted {
            let current = Some(wanted);
            if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, maximum }) {
                tracing::warn!(%error, "cannot raise the limit on open files");
            }
        }
        let limit = soft_limit();
        if limit < LIMIT_RECOMMENDED {
            tracing::warn!(
                "the limit on open files is {limit}, so the front listener takes only {} \
                 connections; raise the hard limit (LimitNOFILE={LIMIT_WANTED} under systemd)",
                Self::for_limit(limit).connections(Listener::Front)
            );
        }
    }

    /// The budget under the process's current limit.
    pub(crate) fn current() -> Self {
        Self::for_limit(soft_limit())
    }

    fn for_limit(limit: u64) -> Self {
        let available = limit.saturating_sub(RESERVE_MIN.max(limit / 4));
        let share = (available / SHARES).clamp(SHARE_MIN, SHARE_MAX);
        Self {
            share: usize::try_from(share).unwrap_or(usize::MAX),
        }
    }

    /// Returns the maximum number of connections to a gRPC listener.
    pub(crate) fn connections(self, listener: Listener) -> usize {
        let shares = match listener {
            Listener::Front => 7,
            Listener::Back => 3,
            Listener::Operator | Listener::Peer => 2,
        };
        self.share * shares
    }

    /// Returns the maximum number of connections to each of the health, metrics and card listeners.
    pub(crate) fn http_connections(self) -> usize {
        self.share
    }
}

fn soft_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_of_all_listeners_together_leave_spare_file_descriptors() {
        use Listener::{Back, Front, Operator, Peer};
        for limit in [256, 1_024, 4_096, 65_536, u64::MAX] {
            let budget = DescriptorBudget::for_limit(limit);
            let caps = [Front, Back, Operator, Peer].map(|one| budget.connections(one));
            let total = caps.iter().sum::<usize>() + 2 * budget.http_connections();
            let free = limit - total as u64;
            assert!(free >= RESERVE_MIN.max(limit / 4), "{limit}: {total}");
        }
    }
}
