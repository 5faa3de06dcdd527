//! Connections to every node, as a front end, a back end and each operator of a profile.

use std::time::Duration;

use client::{Endpoint, Pool, Timeouts, rpc};
use domain::access::approval::Act;
use domain::{CentreName, OperatorId};
use proto::approval::v1::Approval;
use proto::operator::v1::GetStatusRequest;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;

use super::step::StepError;
use toolkit::exit::Failure;
use toolkit::operator;
use toolkit::operator::approval::{LinePosition, Signer};
use toolkit::profile::{Identity, Node, Profile};

/// A call has time to try a fourth node after three that hang. The short pause keeps a step's
/// measured time accurate.
const TIMEOUTS: Timeouts = Timeouts {
    call: Duration::from_secs(30),
    attempt: client::ATTEMPT_TIMEOUT,
    pause: Duration::from_millis(100),
};

/// The endpoints of every identity in a profile.
#[derive(Debug, Clone)]
pub struct Connections {
    front: Vec<Endpoint>,
    back: Vec<Endpoint>,
    operators: Vec<OperatorConnections>,
}

#[derive(Debug, Clone)]
struct OperatorConnections {
    id: OperatorId,
    endpoints: Vec<Endpoint>,
    signer: Signer,
}

impl Connections {
    /// Prepares a channel to every node for every identity. Nothing is sent yet.
    pub fn from_profile(profile: &Profile) -> Result<Self, Failure> {
        let endpoints = |identity: &Identity, address: fn(&Node) -> &str| {
            let endpoint = |node: &Node| {
                Ok(Endpoint {
                    node: node.id,
                    centre: node.centre.to_string(),
                    channel: operator::dial(profile, identity, address(node))?,
                })
            };
            profile
                .nodes()
                .iter()
                .map(endpoint)
                .collect::<Result<Vec<_>, Failure>>()
        };
        let missing = |role: &str| {
            Failure::pre_check(format!("the profile has no {role}"))
                .next("use the profile that `tidemark init` wrote: it has every identity")
        };
        let file = profile.file();
        let mut operators = Vec::new();
        for (id, identity) in &file.operators {
            operators.push(OperatorConnections {
                id: id.clone(),
                endpoints: endpoints(identity, |node| &node.operator)?,
                signer: Signer::read(profile, identity)?,
            });
        }
        if operators.is_empty() {
            return Err(missing("operator"));
        }
        let front = file.front_ends.values().next();
        let back = file.back_ends.values().next();
        Ok(Self {
            front: endpoints(front.ok_or_else(|| missing("front end"))?, |node| {
                &node.front
            })?,
            back: endpoints(back.ok_or_else(|| missing("back end"))?, |node| &node.back)?,
            operators,
        })
    }

    /// Returns the front-end endpoints of a centre.
    pub fn front(&self, centre: &CentreName) -> Vec<Endpoint> {
        at(&self.front, centre)
    }

    /// Returns the front-end endpoint of a node.
    pub(super) fn front_of_node(&self, node: u64) -> Pool {
        let mut endpoints = self.front.clone();
        endpoints.retain(|endpoint| endpoint.node == node);
        pool(&endpoints)
    }

    /// Returns the back-end endpoints of every node.
    pub fn back(&self) -> &[Endpoint] {
        &self.back
    }

    /// Returns the endpoints of this operator, or of the first one.
    pub fn operator(&self, id: Option<&OperatorId>) -> Result<&[Endpoint], Failure> {
        let mut operators = self.operators.iter();
        operators
            .find(|operator| id.is_none_or(|id| operator.id == *id))
            .map(|operator| operator.endpoints.as_slice())
            .ok_or_else(|| Failure::pre_check("the profile has no such operator"))
    }

    /// Returns the endpoints of an operator, counted from 1.
    pub fn operator_number(&self, number: usize) -> Result<&[Endpoint], Failure> {
        Ok(&self.numbered(number)?.endpoints)
    }

    /// Returns the signing key of an operator, counted from 1.
    pub fn pen(&self, number: usize) -> Result<&Signer, Failure> {
        Ok(&self.numbered(number)?.signer)
    }

    /// Signs an operation as this operator, at the main line's current position.
    pub async fn sign(&self, number: usize, act: &Act) -> Result<Approval, StepError> {
        let position = seen(self.operator_number(number)?).await?;
        Ok(self.pen(number)?.sign(act, &position)?)
    }

    fn numbered(&self, number: usize) -> Result<&OperatorConnections, Failure> {
        number
            .checked_sub(1)
            .and_then(|index| self.operators.get(index))
            .ok_or_else(|| {
                Failure::pre_check(format!("the profile has no operator number {number}"))
            })
    }
}

/// Returns the main line's position, as reported by the first node that responds.
///
/// # Errors
/// If no node responds, or the node has no main line yet.
pub async fn seen(endpoints: &[Endpoint]) -> Result<LinePosition, tonic::Status> {
    let nodes = pool(endpoints);
    let status = nodes
        .send(
            GetStatusRequest::default(),
            rpc!(ClusterServiceClient::get_status),
        )
        .await?;
    LinePosition::from_status(&status)
        .map_err(|failure| tonic::Status::failed_precondition(failure.what))
}

/// Returns the endpoints of one centre.
pub fn at(endpoints: &[Endpoint], centre: &CentreName) -> Vec<Endpoint> {
    let there = endpoints
        .iter()
        .filter(|endpoint| endpoint.centre == centre.as_str());
    there.cloned().collect()
}

/// Returns a pool that tries the endpoints in order. It does not follow the serving centre: a drill
/// checks which centre rejects a call.
pub fn pool(endpoints: &[Endpoint]) -> Pool {
    Pool::new(endpoints.to_vec())
        .with_timeouts(TIMEOUTS)
        .without_redirects()
}
