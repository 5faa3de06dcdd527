//! The versions of the peer protocol and of the rules for applying entries. They let adjacent
//! releases run together during an upgrade.
//!
//! Every peer message lists its sender's protocols, and a receiver that supports none of them
//! rejects it. The rules version is replicated state. A binary stops at an entry that raises that
//! version above the highest it supports.

use std::ops::RangeInclusive;

use domain::state::RULES_VERSION;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

/// The header with the sender's protocol range, such as `1-2`. If absent, it means protocol 1.
const PROTOCOLS: &str = "tidemark-peer-protocols";

/// The versions that a binary supports, of the peer protocol and of the rules for applying entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versions {
    /// The supported peer protocols.
    pub protocols: RangeInclusive<u32>,
    /// The highest supported version of the rules for applying entries.
    pub rules: u32,
}

impl Default for Versions {
    /// The versions that this binary supports.
    fn default() -> Self {
        Self {
            protocols: 1..=1,
            rules: RULES_VERSION,
        }
    }
}

impl Versions {
    fn named(&self) -> String {
        format!("{}-{}", self.protocols.start(), self.protocols.end())
    }

    /// Fails unless the message's sender shares a protocol with this node.
    fn check(&self, message: &MetadataMap) -> Result<(), Status> {
        let theirs = match message.get(PROTOCOLS) {
            None => 1..=1,
            Some(named) => read(named).ok_or_else(|| {
                Status::invalid_argument(format!("{PROTOCOLS} must be a range, such as 1-2"))
            })?,
        };
        if theirs.start() <= self.protocols.end() && self.protocols.start() <= theirs.end() {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "this node speaks peer protocols {}, the caller {}-{}: upgrade the older of the two, \
             version by version",
            self.named(),
            theirs.start(),
            theirs.end()
        )))
    }
}

fn read(named: &MetadataValue<Ascii>) -> Option<RangeInclusive<u32>> {
    let (least, greatest) = named.to_str().ok()?.split_once('-')?;
    Some(least.parse().ok()?..=greatest.parse().ok()?)
}

/// A client interceptor that adds this node's protocol range to each request.
#[derive(Debug, Clone)]
pub struct ProtocolHeader(Option<MetadataValue<Ascii>>);

impl ProtocolHeader {
    pub(crate) fn new(versions: &Versions) -> Self {
        Self(versions.named().parse().ok())
    }
}

impl Interceptor for ProtocolHeader {
    fn call(&mut self, mut message: Request<()>) -> Result<Request<()>, Status> {
        if let Some(named) = &self.0 {
            message.metadata_mut().insert(PROTOCOLS, named.clone());
        }
        Ok(message)
    }
}

/// A server interceptor that rejects requests from peers with no protocol in common.
#[derive(Debug, Clone)]
pub struct ProtocolCheck(pub(crate) Versions);

impl Interceptor for ProtocolCheck {
    fn call(&mut self, message: Request<()>) -> Result<Request<()>, Status> {
        self.0.check(message.metadata())?;
        Ok(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn speaking(protocols: RangeInclusive<u32>) -> Versions {
        Versions {
            protocols,
            ..Versions::default()
        }
    }

    #[test]
    fn peer_request_is_accepted_only_if_both_nodes_support_a_common_protocol_version() {
        let (old, new, newer) = (speaking(1..=1), speaking(1..=2), speaking(2..=3));
        for (from, to, understood) in [
            (&old, &new, true),
            (&new, &old, true),
            (&new, &newer, true),
            (&old, &newer, false),
            (&newer, &old, false),
        ] {
            let sent = ProtocolHeader::new(from).call(Request::new(())).unwrap();
            let received = ProtocolCheck(to.clone()).call(sent);
            assert_eq!(received.is_ok(), understood, "{from:?} to {to:?}");
            if let Err(refused) = received {
                assert!(refused.message().contains("upgrade the older"), "{refused}");
            }
        }
        // A request without the header means protocol 1.
        assert!(old.check(&MetadataMap::new()).is_ok());
        assert!(newer.check(&MetadataMap::new()).is_err());
        let mut garbage = MetadataMap::new();
        garbage.insert(PROTOCOLS, "2".parse().unwrap());
        assert!(old.check(&garbage).is_err());
    }
}
