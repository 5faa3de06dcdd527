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

impl Line {
    /// The time since this node requested its last renewal; `Duration::MAX` if it has had none. `None`
    /// unless the line is a leased branch.
    #[must_use]
    pub fn lease_age(&self) -> Option<Duration> {
        of_branch(&self.state(), &self.inner.reference.line)?;
        let requested = *self.inner.lease.borrow();
        Some(requested.map_or(Duration::MAX, |at| lease::now(self).since(at)))
    }

    /// Whether this node may respond from the line's current state, as far as a lease goes.
    #[must_use]
    pub fn holds_lease(&self) -> bool {
        self.inner.reference.line == LineId::Main || self.lease_covers(self.state().header().ended)
    }

    /// A closed branch serves nobody, and needs no lease for its evidence and its last notices. That
    /// excuses only a call that found it closed.
    pub(super) fn lease_covers(&self, was_closed: bool) -> bool {
        was_closed
            || self.inner.reference.line == LineId::Main
            || self.lease_age().is_none_or(|age| age <= LEASE)
            || planted::is(Fault::BranchWithoutLease)
    }

    /// Whether the lease is missing, and not merely about to be granted for the first time.
    #[must_use]
    pub fn has_lost_lease(&self) -> bool {
        !self.holds_lease() && self.inner.contact.uptime() > LEASE
    }

    /// Renews the lease, if `request` succeeds. The lease counts from before the request.
    pub(crate) async fn renew_lease<E>(
        &self,
        request: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let requested = lease::now(self);
        request.await?;
        self.inner.lease.send_if_modified(|last| {
            let is_later = last.is_none_or(|last: Stamp| last.monotonic <= requested.monotonic);
            if is_later {
                *last = Some(requested);
            }
            is_later
        });
        Ok(())
    }

    /// Waits until `lease_covers`; false if the deadline came first.
    pub(super) async fn await_lease(&self, was_closed: bool, deadline: Instant) -> bool {
        if self.lease_covers(was_closed) {
            return true;
        }
        let mut renewals = self.inner.lease.subscribe();
        while !self.lease_covers(was_closed) {
            let renewed = tokio::time::timeout_at(deadline, renewals.changed()).await;
            if !matches!(renewed, Ok(Ok(()))) {
                return false;
            }
        }
        true
    }
}
