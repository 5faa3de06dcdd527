//! This node's lease on a leased branch. `cluster::session::reconcile::lease` renews it.
//!
//! The lease is checked after a write has committed, or a read has taken its state. If it still
//! holds then, the primary had not resumed when the call took effect.

use std::time::Duration;

use domain::LineId;
use domain::apply::planted::{self, Fault};
use domain::schedule::session::lease::of_branch;
use domain::topology::witness::BRANCH_LEASE_MS;
use tokio::time::Instant;

use super::{Line, lease};
use crate::runtime::clock::Stamp;

const LEASE: Duration = Duration::from_millis(BRANCH_LEASE_MS);

/// This node's lease on a line. Any line but a leased branch always holds it.
#[derive(Clone, Copy)]
pub struct BranchLease<'a>(pub(super) &'a Line);

impl BranchLease<'_> {
    /// The time since this node requested its last renewal; `Duration::MAX` if it has had none. `None`
    /// unless the line is a leased branch.
    #[must_use]
    pub fn age(self) -> Option<Duration> {
        of_branch(&self.0.state(), &self.0.inner.reference.line)?;
        let requested = *self.0.inner.lease.borrow();
        Some(requested.map_or(Duration::MAX, |at| lease::now(self.0).since(at)))
    }

    /// Whether this node may respond from the line's current state, as far as a lease goes.
    #[must_use]
    pub fn is_held(self) -> bool {
        self.0.inner.reference.line == LineId::Main || self.covers(self.0.state().header().ended)
    }

    /// A closed branch serves nobody, and needs no lease for its evidence and its last notices. That
    /// excuses only a call that found it closed.
    pub(super) fn covers(self, was_closed: bool) -> bool {
        was_closed
            || self.0.inner.reference.line == LineId::Main
            || self.age().is_none_or(|age| age <= LEASE)
            || planted::is(Fault::BranchWithoutLease)
    }

    /// Whether the lease is missing, and not merely about to be granted for the first time.
    #[must_use]
    pub fn is_lost(self) -> bool {
        !self.is_held() && self.0.inner.contact.uptime() > LEASE
    }

    /// Renews the lease, if `request` succeeds. The lease counts from before the request.
    pub(crate) async fn renew<E>(
        self,
        request: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        // Read the clocks first. The grantor decides later than this, so a slow response shortens
        // the lease, and cannot carry it past the primary's wait.
        let requested = lease::now(self.0);
        request.await?;
        self.0.inner.lease.send_if_modified(|last| {
            // The two grantors are called concurrently. A late response must not shorten the lease.
            let is_later = last.is_none_or(|last: Stamp| last.monotonic <= requested.monotonic);
            if is_later {
                *last = Some(requested);
            }
            is_later
        });
        Ok(())
    }

    /// Waits until `covers`; false if the deadline came first.
    pub(super) async fn wait(self, was_closed: bool, deadline: Instant) -> bool {
        if self.covers(was_closed) {
            return true;
        }
        // Subscribe before checking again, so that no renewal is missed in between.
        let mut renewals = self.0.inner.lease.subscribe();
        while !self.covers(was_closed) {
            let renewed = tokio::time::timeout_at(deadline, renewals.changed()).await;
            if !matches!(renewed, Ok(Ok(()))) {
                return false;
            }
        }
        true
    }
}
