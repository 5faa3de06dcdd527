//! Writes the counts of refused attempts to the audit trail once a minute.
//!
//! Counts go to the serving line. Outside a session no line accepts them, so they go to this node's
//! read log. A killed node loses at most one minute of counts.

use std::time::Duration;

use consensus::Proposal;
use domain::apply::outcome;
use domain::auth::login::Command;
use domain::{Actor, NodeId};
use tokio::time::MissedTickBehavior;

use crate::edge::Edge;

const RECORDED_EVERY: Duration = Duration::from_secs(60);

/// Records the counts of each minute until the node stops, which records the last ones itself.
pub(crate) async fn run(edge: Edge) {
    let mut stopping = edge.parts().stopping.clone();
    let mut every = tokio::time::interval(RECORDED_EVERY);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = every.tick() => {}
            _ = stopping.wait_for(|stop| *stop) => return,
        }
        note_outside_session(&edge);
        record(&edge).await;
    }
}

/// Notes in this node's own trail what was refused while no session was open: one record of all.
pub(crate) fn note_outside_session(edge: &Edge) {
    let counts = edge.router().outside_session.take();
    if counts.is_empty() {
        return;
    }
    if let Err(error) = edge.reads().record_refused(&counts) {
        tracing::error!(%error, "cannot record refused attempts in the read log; will retry");
        edge.router().outside_session.put_back(counts);
    }
}

/// Records what was counted on the line that serves.
pub(crate) async fn record(edge: &Edge) {
    let counts = edge.throttle().refused.take();
    if counts.is_empty() {
        return;
    }
    let proposal = Proposal {
        actor: Actor::Node(NodeId(edge.node().id().0)),
        request: None,
        command: domain::Command::Login(Command::Unheard {
            counts: counts.clone(),
        }),
    };
    match edge
        .router()
        .serving_line()
        .propose(proposal)
        .await
        .map(|told| told.result)
    {
        Ok(outcome::Result::Done(_)) => {}
        Ok(outcome::Result::FailedAttempt(_) | outcome::Result::Rejected(_)) | Err(_) => {
            // It is tried again with the next minute's.
            edge.throttle().refused.put_back(counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn at(last: u8) -> Option<IpAddr> {
        Some(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)))
    }

    #[test]
    fn an_address_is_recorded_singly_and_then_counted() {
        let unheard = Unheard::default();
        let singly = (0..SINGLY_MAX + 7).filter(|_| unheard.recorded_singly(at(1)));
        assert_eq!(singly.count(), SINGLY_MAX as usize);
        assert!(
            unheard.recorded_singly(at(2)),
            "another address has its own"
        );
        assert_eq!(unheard.take(), [(at(1), 7)]);
        assert!(unheard.take().is_empty());
    }

    #[test]
    fn the_most_frequent_addresses_are_named_and_the_others_counted_together() {
        let unheard = Unheard::default();
        for last in 0..100 {
            for _ in 0..=last {
                unheard.count(at(last));
            }
        }
        let told = unheard.take();
        assert_eq!(told.len(), UNHEARD_MAX);
        assert_eq!(told.first(), Some(&(at(99), 100)));
        let sum: u32 = told.iter().map(|(_, count)| count).sum();
        assert_eq!(sum, (1..=100).sum::<u32>());
        assert_eq!(told.last().map(|(address, _)| *address), Some(None));
    }

    #[test]
    fn there_is_room_for_so_many_addresses_and_no_more() {
        let unheard = Unheard::default();
        let addresses = (0..=u32::try_from(ADDRESSES_MAX).unwrap_or(u32::MAX)).map(Ipv4Addr::from);
        for address in addresses {
            unheard.count(Some(IpAddr::V4(address)));
        }
        let held = unheard.0.lock().unwrap_or_else(PoisonError::into_inner);
        assert!(held.len() <= ADDRESSES_MAX + 1);
        drop(held);
        let sum: u32 = unheard.take().iter().map(|(_, count)| count).sum();
        assert_eq!(usize::try_from(sum).unwrap_or(0), ADDRESSES_MAX + 1);
    }
}
