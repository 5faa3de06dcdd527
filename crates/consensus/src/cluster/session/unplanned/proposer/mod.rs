//! The proposer's I/O: sends the requests of a `paxos_rules::Proposer` to the centre's nodes.

use std::time::Duration;

use domain::primitives::encoding;
use domain::schedule::session::unplanned::{Order, UNCOMMITTED_LISTED_MAX};
use domain::topology::cluster::Centre;
use domain::{LogId, NodeId, SessionId};
use futures::future::join_all;
use paxos_rules::{Failure, Proposer, Reply, Request, Step};
use proto::peer::v1 as peer;

use super::{Ballot, OpenRequest, Promise, refused};
use crate::cluster::session::unplanned::UnplannedOpen;
use crate::cluster::{Error, await_response, decode_response};
use crate::replication::transport::peers::Client;

/// The timeout for a node to replay the main line's unapplied entries, or to record the Paxos
/// decision.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a node to make a genesis durable.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(60);

/// An order to open a session without the primary, wrapped as the value that Paxos agrees on.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Proposed(Order);

impl paxos_rules::Value for Proposed {
    type Position = LogId;

    fn boundary(&self) -> LogId {
        self.0.boundary
    }

    fn committed(&self) -> LogId {
        self.0.committed
    }

    fn set_committed(&mut self, committed: LogId) {
        let order = &mut self.0;
        order.committed = committed;
        // `used` lists the entries that may be uncommitted. Remove those that any node knows to be
        // committed.
        if usize::try_from(order.used_count).is_ok_and(|count| count <= UNCOMMITTED_LISTED_MAX) {
            order.used.retain(|used| committed < used.at);
            order.used_count = order.used.len() as u64;
        }
    }
}

impl UnplannedOpen {
    /// Opens the session at this node's centre without the primary. The genesis comes from the node
    /// with the newest log. Succeeds once a majority of the centre durably stores the genesis and
    /// the order to open. A retry continues with an earlier order if a majority may have accepted
    /// it.
    ///
    /// # Errors
    /// `Branch` when too few nodes take part, with each node's reason.
    #[crate::boxed]
    pub async fn open_unplanned(&self, open: &OpenRequest) -> Result<Order, Error> {
        let centres = self.local.centres();
        let centre = centres
            .of_node(self.local.id())
            .ok_or_else(|| refused(format!("node {} belongs to no centre", self.local.id())))?;
        let ballot = self.next_ballot(&open.session);
        let nodes = centre.nodes.iter().map(|node| node.id.0).collect();
        let (mut proposer, mut step) = Proposer::start(nodes);
        let failure = loop {
            match step {
                Step::Finish(Ok(Proposed(order))) => return Ok(order),
                Step::Finish(Err(failure)) => break failure,
                Step::Send(nodes, request) => {
                    let send = |node: &u64| self.send(NodeId(*node), open, ballot, &request);
                    let replies = join_all(nodes.iter().map(send)).await;
                    step = proposer.on_replies(nodes.into_iter().zip(replies).collect());
                }
            }
        };
        Err(explain(failure, centre, &open.session))
    }

    async fn send(
        &self,
        node: NodeId,
        open: &OpenRequest,
        ballot: Ballot,
        request: &Request<Proposed>,
    ) -> Reply<Proposed, LogId, Error> {
        let reply = match request {
            Request::Prepare => {
                let promise = self.send_prepare(node, open, ballot).await;
                promise.map(|promise| Reply::Promise(promise.map(Proposed)))
            }
            Request::Accept { value, source } => {
                let accepted = self.send_accept(node, &value.0, ballot, NodeId(*source));
                accepted.await.map(|()| Reply::Done)
            }
            Request::Decide(Proposed(order)) => {
                let decided = self.send_decide(node, order).await;
                if let Err(error) = &decided {
                    tracing::info!(session = %order.session.id, %error, "cannot notify a node of the decision; it will learn it from its peers");
                }
                decided.map(|()| Reply::Done)
            }
        };
        reply.unwrap_or_else(Reply::Failed)
    }

    fn next_ballot(&self, session: &SessionId) -> Ballot {
        let promised = self.orders.acceptor(session).promised();
        // The round is at least the current time. The nodes' clocks are close, so a retry at
        // another node also gets a higher ballot.
        let round = promised.round.saturating_add(1);
        Ballot {
            round: round.max(self.local.base_time().0),
            node: self.local.id().0,
        }
    }

    async fn send_prepare(
        &self,
        node: NodeId,
        open: &OpenRequest,
        ballot: Ballot,
    ) -> Result<Promise, Error> {
        if node == self.local.id() {
            return self.promise_unplanned(open, ballot).await;
        }
        let request = peer::PromiseUnplannedRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            wanted: encoding::encode(open).into(),
            ballot: encoding::encode(&ballot).into(),
        };
        let mut client = self.client_of(node)?;
        let response = client.promise_unplanned(request);
        let response = await_response(node, RESPONSE_TIMEOUT, response, Error::PeerRequest).await?;
        decode_response(node, &response.promise, Error::PeerRequest)
    }

    async fn send_accept(
        &self,
        node: NodeId,
        order: &Order,
        ballot: Ballot,
        source: NodeId,
    ) -> Result<(), Error> {
        if node == self.local.id() {
            return self.accept_unplanned(order.clone(), ballot, source).await;
        }
        let request = peer::AcceptUnplannedRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            order: encoding::encode(order).into(),
            ballot: encoding::encode(&ballot).into(),
            source: source.0,
        };
        let mut client = self.client_of(node)?;
        let response = client.accept_unplanned(request);
        await_response(node, ACCEPT_TIMEOUT, response, Error::PeerRequest).await?;
        Ok(())
    }

    async fn send_decide(&self, node: NodeId, order: &Order) -> Result<(), Error> {
        if node == self.local.id() {
            return self.decide_unplanned(order.clone()).await;
        }
        let request = peer::DecideUnplannedRequest {
            cluster: self.local.cluster().0.to_vec().into(),
            order: encoding::encode(order).into(),
        };
        let mut client = self.client_of(node)?;
        let response = client.decide_unplanned(request);
        await_response(node, RESPONSE_TIMEOUT, response, Error::PeerRequest).await?;
        Ok(())
    }

    fn client_of(&self, node: NodeId) -> Result<Client, Error> {
        let client = self.local.peers().file_client(node);
        client.ok_or_else(|| refused(format!("the address of node {node} is unknown")))
    }
}

fn explain(failure: Failure<Error>, centre: &Centre, session: &SessionId) -> Error {
    let (size, name) = (centre.nodes.len(), &centre.name);
    let list = |errors: Vec<Error>| {
        let texts: Vec<String> = errors.iter().map(ToString::to_string).collect();
        texts.join("; ")
    };
    match failure {
        Failure::TooFewPromises { count, errors } => refused(format!(
            "{count} of the {size} nodes of {name} take part in opening {session}, and a majority \
             is needed: {}",
            list(errors)
        )),
        Failure::NoValue(reason) => refused(reason),
        Failure::SourceFailed(mut errors) => errors
            .pop()
            .unwrap_or_else(|| refused("the node with the genesis did not reply; repeat it")),
        Failure::TooFewAccepts { count, errors } => refused(format!(
            "the genesis is durable at {count} of the {size} nodes of {name}, and a majority is \
             needed; repeat it: {}",
            list(errors)
        )),
        Failure::NotLearnt => refused("no node could record that the session is open; repeat it"),
    }
}

#[cfg(test)]
mod tests;
