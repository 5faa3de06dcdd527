//! The witness itself.

use serde::{Deserialize, Serialize};

use crate::lease::Leases;
use crate::{Grant, Operation, Position, Record, Request, Tenure};

/// The witness refuses automatic claims until the primary's leader has been silent for this long.
/// It outlasts an election at the primary.
pub const LEADER_SILENCE_MS: u64 = 3_000;

/// The most reserved sessions that the witness remembers. A session is reserved only around its
/// window, and windows do not overlap, so the oldest has long ended.
const SESSIONS_MAX: usize = 256;

/// The witness's state.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Witness<C> {
    record: Record<C>,
    /// Set for good once a node has seen a higher sequence number. Otherwise the witness could catch
    /// up with another history, and be trusted again.
    went_back: bool,
    /// The latest entry that the primary has reported as committed and on the secondary's disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    protected: Option<Position>,
    /// The reserved sessions and their centres, oldest first.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    sessions: Vec<(u64, C)>,
    /// The tenure before the claim in force, if that claim began another. Its release returns to
    /// this one, because the switchover may still be cancelled.
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    before_claim: Option<Tenure<C>>,
    #[serde(default, skip_serializing_if = "Leases::has_nothing_to_store")]
    leases: Leases,
    /// The last request of the primary's leader. A restart counts as one.
    #[serde(skip)]
    leader_heard_ms: u64,
}

/// The reason why the witness refuses a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// A node has seen a later record than the witness has.
    #[error("the witness runs on an old copy of its data; replace it")]
    WentBack,
    /// The operation belongs to the other centre.
    #[error("only the primary may degrade, and only the secondary may promote")]
    WrongCentre,
    /// The request is for an earlier tenure, or for one that the primary has not begun here.
    #[error("the witness knows another primary, or none")]
    OtherTenure,
    /// The record has changed since the sender read it.
    #[error("the witness's record has changed; read it again")]
    Changed,
    /// This grant is in force.
    #[error("the witness has already given a grant")]
    Granted(Grant),
    /// The grant to give back is not in force.
    #[error("the witness has not given this grant")]
    NotGranted,
    /// An automatic claim, while the primary's leader is in contact.
    #[error("the witness still hears from the primary's leader")]
    LeaderAlive,
    /// The sender is no current node. The caller of [`Witness::handle`] checks this.
    #[error(
        "the witness does not know this node's certificate as a member's; if it knows no running \
         node's, replace it"
    )]
    NotMember,
    /// The sender's log ends before the protected position.
    #[error(
        "this centre lacks writes that it had acknowledged; it may run on an old copy of its data"
    )]
    Behind,
    /// The other centre has reserved the session.
    #[error("the witness has granted this session to the other centre")]
    Reserved,
    /// The primary has ended the branch's lease.
    #[error("the primary has ended this branch's lease")]
    LeaseEnded,
    /// The branch has renewed its lease lately.
    #[error("the witness still hears from the branch")]
    BranchAlive,
}

impl<C> Default for Witness<C> {
    /// A new witness grants no promotion until a primary has reported its secondary in sync.
    fn default() -> Self {
        Self {
            record: Record {
                sequence: 0,
                tenure: None,
                grant: None,
            },
            went_back: false,
            protected: None,
            sessions: Vec::new(),
            before_claim: None,
            leases: Leases::default(),
            leader_heard_ms: 0,
        }
    }
}

impl<C: Clone + Eq> Witness<C> {
    /// Returns the record to sign and send with the response, even with a refusal.
    ///
    /// # Errors
    /// `WentBack`: such a witness must sign nothing.
    pub fn record(&self) -> Result<&Record<C>, Refusal> {
        match self.went_back {
            true => Err(Refusal::WentBack),
            false => Ok(&self.record),
        }
    }

    /// Handles a request from a node of `centre`. `uptime_ms` is the monotonic time since the
    /// process started. Make the serialised state durable before responding, even after a refusal.
    /// For a dry run, call this on a clone.
    ///
    /// # Errors
    /// A refusal leaves the record unchanged.
    pub fn handle(
        &mut self,
        centre: &C,
        request: &Request<C>,
        uptime_ms: u64,
    ) -> Result<(), Refusal> {
        // A node can know a higher number only if this witness has lost a record, and perhaps a
        // grant with it. From then on `record` fails, and with it every request.
        self.went_back |= request.seen > self.record.sequence;
        let known = self.record()?.tenure.as_ref();
        let is_current = known == Some(&request.tenure);
        let is_later = known.is_none_or(|known| known.is_before(&request.tenure));
        let is_primary = *centre == request.tenure.primary;
        // Reads, reservations and leases leave the record alone, so they need no compare-and-set.
        let (is_for_primary, next) = match request.operation {
            Operation::Read => return Ok(()),
            Operation::Reserve(session) => return self.reserve(session, centre),
            Operation::Renew(_) if is_primary => return Err(Refusal::WrongCentre),
            Operation::Renew(branch) => {
                let is_renewed = self.leases.renew(branch, uptime_ms);
                return is_renewed.then_some(()).ok_or(Refusal::LeaseEnded);
            }
            Operation::EndLease(_) if !is_primary => return Err(Refusal::WrongCentre),
            Operation::EndLease(_) if !is_current => return Err(Refusal::OtherTenure),
            // The branch serves until the takeover drops it.
            Operation::EndLease(_) if self.record.grant == Some(Grant::Promote) => {
                return Err(Refusal::Granted(Grant::Promote));
            }
            Operation::EndLease(branch) => {
                let has_ended = self.leases.end(branch, uptime_ms);
                return has_ended.then_some(()).ok_or(Refusal::BranchAlive);
            }
            Operation::Heartbeat | Operation::Clear => (true, None),
            Operation::Degrade => (true, Some(Grant::Degrade)),
            Operation::Claim { .. } => (false, Some(Grant::Promote)),
            Operation::Release => (false, None),
        };
        if is_for_primary != is_primary {
            return Err(Refusal::WrongCentre);
        }
        // Even a request that is refused below shows a live leader, and so defers automatic claims.
        // The leader of an earlier tenure must not defer them.
        if is_for_primary && (is_current || is_later) {
            self.leader_heard_ms = uptime_ms;
        }
        // A switchover with no grant in force leaves every acknowledged write at both centres. So
        // its tenure may begin in sync, or be claimed before its primary has called.
        let switches = !is_current && self.record.is_in_sync(&request.tenure);
        let claims_early = switches && next == Some(Grant::Promote);
        // Any other tenure begins degraded: after a promotion, the new secondary has nothing.
        let begins = (is_later && request.operation == Operation::Degrade)
            || (switches && request.operation == Operation::Clear);
        if !is_current && !begins && !claims_early {
            return Err(Refusal::OtherTenure);
        }
        if request.operation == Operation::Heartbeat {
            return Ok(());
        }
        // Compare-and-set: a delayed or repeated request names an older number, and changes
        // nothing.
        if request.seen != self.record.sequence {
            return Err(Refusal::Changed);
        }
        // Within a tenure, each grant excludes the other (I12). A new tenure ends the old grant.
        if !begins {
            self.check_change(request.operation, uptime_ms)?;
        }
        let restored = self
            .before_claim
            .take()
            .filter(|_| request.operation == Operation::Release);
        self.before_claim = self.record.tenure.clone().filter(|_| claims_early);
        // Every change gets a new number, so that nodes can tell one grant from the next.
        self.record = Record {
            sequence: self.record.sequence.saturating_add(1),
            tenure: restored.or_else(|| Some(request.tenure.clone())),
            grant: next,
        };
        Ok(())
    }

    /// Like `handle`. In a heartbeat, `position` is the primary's last protected entry. In any other
    /// request, it is the end of the secondary's best log.
    ///
    /// # Errors
    /// `Behind`, or as `handle`.
    pub fn handle_at(
        &mut self,
        centre: &C,
        request: &Request<C>,
        position: Option<Position>,
        uptime_ms: u64,
    ) -> Result<(), Refusal> {
        let is_heartbeat = request.operation == Operation::Heartbeat;
        // A secondary whose log ends before a protected entry has lost acknowledged writes, so the
        // absence of a grant proves nothing for it. Only logs of one epoch can be compared.
        let is_behind = position
            .zip(self.protected)
            .is_some_and(|(own, protected)| own.epoch == protected.epoch && own < protected);
        if is_behind && !is_heartbeat {
            // `WentBack` has priority: such a witness cannot vouch for `protected` either.
            self.record()?;
            return Err(Refusal::Behind);
        }
        self.handle(centre, request, uptime_ms)?;
        if is_heartbeat {
            // Only an accepted heartbeat moves the position, and a delayed one cannot lower it.
            self.protected = self.protected.max(position);
        }
        Ok(())
    }

    fn reserve(&mut self, session: u64, centre: &C) -> Result<(), Refusal> {
        // The first centre keeps the session, so that a skip and an unplanned opening exclude each
        // other. That centre may repeat its request after a lost response.
        if let Some((_, holder)) = self.sessions.iter().find(|(known, _)| *known == session) {
            return (holder == centre).then_some(()).ok_or(Refusal::Reserved);
        }
        if self.sessions.len() == SESSIONS_MAX {
            self.sessions.remove(0);
        }
        self.sessions.push((session, centre.clone()));
        Ok(())
    }

    fn check_change(&self, operation: Operation, uptime_ms: u64) -> Result<(), Refusal> {
        let is_silent = uptime_ms.saturating_sub(self.leader_heard_ms) >= LEADER_SILENCE_MS;
        match (operation, self.record.grant) {
            (Operation::Claim { automatic: true }, None) if !is_silent => Err(Refusal::LeaderAlive),
            // A second degrade gets a new number, which defeats a `Clear` that is still on its way.
            (Operation::Degrade | Operation::Clear, Some(Grant::Degrade))
            | (Operation::Degrade | Operation::Claim { .. }, None)
            | (Operation::Release, Some(Grant::Promote)) => Ok(()),
            // Both grants at once would allow two primaries, or a promotion that loses writes
            // (I12).
            (Operation::Degrade | Operation::Claim { .. }, Some(grant)) => {
                Err(Refusal::Granted(grant))
            }
            (
                Operation::Clear
                | Operation::Release
                | Operation::Read
                | Operation::Heartbeat
                | Operation::Reserve(_)
                | Operation::Renew(_)
                | Operation::EndLease(_),
                _,
            ) => Err(Refusal::NotGranted),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Opening;

    const fn opening(index: u64) -> Opening {
        Opening { epoch: 1, index }
    }

    const MANUAL: Operation = Operation::Claim { automatic: false };
    const AUTOMATIC: Operation = Operation::Claim { automatic: true };
    const EAST: Tenure<&str> = Tenure {
        epoch: 1,
        generation: 0,
        primary: "east",
    };

    /// Sends a request from a node that has seen the current record.
    fn send(
        witness: &mut Witness<&'static str>,
        (centre, tenure): (&'static str, Tenure<&'static str>),
        operation: Operation,
        uptime_ms: u64,
    ) -> Result<(), Refusal> {
        let before = witness.record.clone();
        let request = Request {
            tenure,
            seen: before.sequence,
            operation,
        };
        let result = witness.handle(&centre, &request, uptime_ms);
        assert!(result.is_ok() || witness.record == before);
        result
    }

    fn in_sync() -> Witness<&'static str> {
        let mut witness = Witness::default();
        for operation in [Operation::Degrade, Operation::Clear] {
            assert_eq!(send(&mut witness, ("east", EAST), operation, 0), Ok(()));
        }
        witness
    }

    #[test]
    fn automatic_claim_waits_for_the_leaders_silence_and_a_manual_one_does_not() {
        let mut witness = in_sync();
        let beat = send(&mut witness, ("east", EAST), Operation::Heartbeat, 10_000);
        assert_eq!(beat, Ok(()));
        let claim = |operation, at| send(&mut witness.clone(), ("west", EAST), operation, at);
        assert_eq!(claim(AUTOMATIC, 12_999), Err(Refusal::LeaderAlive));
        assert_eq!(claim(AUTOMATIC, 13_000), Ok(()));
        assert_eq!(claim(MANUAL, 10_000), Ok(()));
    }

    #[test]
    fn each_centre_has_only_its_own_operations() {
        for (centre, operation) in [
            ("west", Operation::Heartbeat),
            ("west", Operation::Degrade),
            ("west", Operation::Clear),
            ("west", Operation::EndLease(opening(9))),
            ("east", Operation::Renew(opening(9))),
            ("east", MANUAL),
            ("east", Operation::Release),
        ] {
            let result = send(&mut in_sync(), (centre, EAST), operation, 0);
            assert_eq!(result, Err(Refusal::WrongCentre), "{operation:?}");
        }
    }

    #[test]
    fn after_a_promotion_the_old_primary_gets_no_grant_until_it_is_in_sync() {
        let mut witness = in_sync();
        let west = Tenure {
            epoch: 2,
            generation: 0,
            primary: "west",
        };
        let (other, degraded) = (Refusal::OtherTenure, Refusal::Granted(Grant::Degrade));
        for (centre, tenure, operation, expected) in [
            ("west", &EAST, MANUAL, Ok(())),
            (
                "east",
                &EAST,
                Operation::Degrade,
                Err(Refusal::Granted(Grant::Promote)),
            ),
            ("east", &west, MANUAL, Err(other)),
            ("west", &west, Operation::Degrade, Ok(())),
            ("east", &EAST, Operation::Degrade, Err(other)),
            ("east", &west, MANUAL, Err(degraded)),
            ("west", &west, Operation::Clear, Ok(())),
            ("east", &west, MANUAL, Ok(())),
        ] {
            let result = send(&mut witness, (centre, tenure.clone()), operation, 0);
            assert_eq!(result, expected, "{centre} {tenure:?} {operation:?}");
        }
    }

    #[test]
    fn claim_below_the_protected_position_is_refused_even_with_a_longer_log() {
        let at = |term, index| {
            Some(Position {
                epoch: 1,
                leader: (term, 1),
                index,
            })
        };
        let request = |operation| Request {
            tenure: EAST,
            seen: 2,
            operation,
        };
        let mut witness = in_sync();
        for position in [at(3, 40), at(3, 30), None] {
            assert_eq!(
                witness.handle_at(&"east", &request(Operation::Heartbeat), position, 0),
                Ok(())
            );
        }
        for position in [at(3, 39), at(2, 90)] {
            assert_eq!(
                witness.handle_at(&"west", &request(MANUAL), position, 0),
                Err(Refusal::Behind)
            );
        }
        assert_eq!(
            witness.handle_at(&"west", &request(MANUAL), at(3, 40), 0),
            Ok(())
        );
    }

    #[test]
    fn lease_ends_only_after_the_branchs_silence_and_then_for_good() {
        let mut witness = in_sync();
        let renew = |index| ("west", Operation::Renew(opening(index)));
        let end = |index| ("east", Operation::EndLease(opening(index)));
        for ((centre, operation), at, expected) in [
            (end(9), 3_999, Err(Refusal::BranchAlive)),
            (renew(9), 10_000, Ok(())),
            (end(9), 13_999, Err(Refusal::BranchAlive)),
            (end(9), 14_000, Ok(())),
            (renew(9), 14_001, Err(Refusal::LeaseEnded)),
            (renew(12), 20_000, Ok(())),
            // A late request for an earlier branch changes nothing.
            (end(5), 20_001, Ok(())),
            (renew(9), 20_002, Err(Refusal::LeaseEnded)),
            (renew(12), 20_003, Ok(())),
            (("west", MANUAL), 30_000, Ok(())),
            (end(12), 30_001, Err(Refusal::Granted(Grant::Promote))),
        ] {
            let result = send(&mut witness, (centre, EAST), operation, at);
            assert_eq!(result, expected, "{operation:?} at {at}");
        }
    }

    #[test]
    fn new_witness_grants_no_promotion() {
        let result = send(&mut Witness::default(), ("west", EAST), MANUAL, 0);
        assert_eq!(result, Err(Refusal::OtherTenure));
    }

    #[test]
    fn witness_that_went_back_also_refuses_nodes_that_do_not_know_it() {
        let mut witness = in_sync();
        let request = Request {
            tenure: EAST,
            seen: 3,
            operation: Operation::Read,
        };
        assert_eq!(witness.handle(&"east", &request, 0), Err(Refusal::WentBack));
        let claim = send(&mut witness, ("west", EAST), MANUAL, 0);
        assert_eq!(claim, Err(Refusal::WentBack));
        assert_eq!(witness.record(), Err(Refusal::WentBack));
    }
}
