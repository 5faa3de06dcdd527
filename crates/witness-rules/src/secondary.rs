//! The secondary's client of the witness: each node's promises about a claim.

use serde::{Deserialize, Serialize};

use crate::{Error, Grant, Operation, Record, Request, Tenure};

/// One node's memory of the witness. Make it durable before reporting a change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Voter<C> {
    record: Option<Record<C>>,
    /// The last claim about which the node has made a promise.
    promise: Option<(Record<C>, Promise)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Promise {
    /// The node is frozen, so that its log can be read for a promotion order.
    Frozen,
    /// It has accepted an order.
    Accepted,
    /// It will accept no order.
    Spent,
}

impl<C> Default for Voter<C> {
    fn default() -> Self {
        Self {
            record: None,
            promise: None,
        }
    }
}

impl<C: Clone + Eq> Voter<C> {
    /// Returns the highest sequence number that the node has seen.
    #[must_use]
    pub fn seen(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.sequence)
    }

    /// Whether the node must acknowledge nothing to this tenure's primary.
    #[must_use]
    pub fn is_frozen(&self, tenure: &Tenure<C>) -> bool {
        self.promise.as_ref().is_some_and(|(claim, promise)| {
            *promise != Promise::Spent && claim.grants(Grant::Promote, tenure)
        })
    }

    /// Remembers a record. A later one proves that a claim has been released, unless its tenure
    /// is later too.
    ///
    /// # Errors
    /// `Outdated`.
    pub fn observe(&mut self, record: &Record<C>) -> Result<(), Error> {
        record.check_follows(self.record.as_ref())?;
        // Keep the promise if the record is the claim itself, or is of a later tenure. The
        // promotion may then have happened, and the node must not follow the old primary again.
        self.promise.take_if(|(claim, _)| {
            let both = claim.tenure.as_ref().zip(record.tenure.as_ref());
            both.is_some_and(|(own, new)| !own.is_before(new)) && claim != record
        });
        self.record = Some(record.clone());
        Ok(())
    }

    /// Returns the request for a claim, unless the last record shows that it would be refused.
    #[must_use]
    pub fn claim_request(&self, tenure: &Tenure<C>, automatic: bool) -> Option<Request<C>> {
        let record = self.record.as_ref()?;
        record.is_in_sync(tenure).then(|| Request {
            tenure: tenure.clone(),
            seen: record.sequence,
            operation: Operation::Claim { automatic },
        })
    }

    /// Freezes the node under a claim.
    ///
    /// # Errors
    /// If the claim is outdated, for another tenure, or spent.
    pub fn freeze(&mut self, tenure: &Tenure<C>, claim: &Record<C>) -> Result<(), Error> {
        self.change(tenure, claim, |promise| match promise {
            None => Ok(Promise::Frozen),
            Some(Promise::Spent) => Err(Error::Spent),
            Some(kept @ (Promise::Frozen | Promise::Accepted)) => Ok(kept),
        })
    }

    /// Accepts a promotion order that uses the claim.
    ///
    /// # Errors
    /// Unless the node has been frozen under that claim ever since its log was read.
    pub fn accept(&mut self, tenure: &Tenure<C>, claim: &Record<C>) -> Result<(), Error> {
        self.change(tenure, claim, |promise| match promise {
            None => Err(Error::NotGranted),
            Some(Promise::Spent) => Err(Error::Spent),
            Some(Promise::Frozen | Promise::Accepted) => Ok(Promise::Accepted),
        })
    }

    /// Promises to accept no order that uses the claim. The node follows the primary again.
    ///
    /// # Errors
    /// `InUse` if it has accepted one.
    pub fn spend(&mut self, tenure: &Tenure<C>, claim: &Record<C>) -> Result<(), Error> {
        self.change(tenure, claim, |promise| match promise {
            Some(Promise::Accepted) => Err(Error::InUse),
            None | Some(Promise::Frozen | Promise::Spent) => Ok(Promise::Spent),
        })
    }

    fn change(
        &mut self,
        tenure: &Tenure<C>,
        claim: &Record<C>,
        next: impl FnOnce(Option<Promise>) -> Result<Promise, Error>,
    ) -> Result<(), Error> {
        if !claim.grants(Grant::Promote, tenure) {
            return Err(Error::NotGranted);
        }
        // A promise binds one claim. One about an earlier claim neither helps nor hinders this one.
        let own = self.promise.as_ref().filter(|(known, _)| known == claim);
        let promise = next(own.map(|(_, promise)| *promise))?;
        // Both checks precede the new promise, so an outdated claim cannot replace a later one's.
        self.observe(claim)?;
        self.promise = Some((claim.clone(), promise));
        Ok(())
    }
}

/// Returns the request that gives a claim back, once no order can use it. An order names a majority
/// of the secondary's `registered` nodes, and starts a line once a majority of those has accepted
/// it. So two nodes of three must have `spent` the claim, and four of five.
#[must_use]
pub fn release_request<C: Clone>(
    claim: &Record<C>,
    spent: usize,
    registered: usize,
) -> Option<Request<C>> {
    let majority = |nodes: usize| nodes / 2 + 1;
    // The smallest order names a bare majority of the centre, and starts with a majority of those.
    // The nodes that may still accept must be fewer than that.
    let unspent = registered.saturating_sub(spent);
    let is_unusable = spent >= majority(registered) && unspent < majority(majority(registered));
    let tenure = claim.tenure.clone().filter(|_| is_unusable)?;
    Some(Request {
        tenure,
        seen: claim.sequence,
        operation: Operation::Release,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_is_released_only_when_too_few_nodes_remain_to_start_any_order() {
        let claim = Record {
            sequence: 3,
            tenure: Some(Tenure {
                epoch: 1,
                generation: 0,
                primary: "east",
            }),
            grant: Some(Grant::Promote),
        };
        let needed = |all| (0..=all).find(|spent| release_request(&claim, *spent, all).is_some());
        assert_eq!([1, 2, 3, 4, 5, 7].map(needed), [1, 2, 2, 3, 4, 5].map(Some));
    }
}
