//! Identifies a caller by its client certificate, its listener and its registration.
//!
//! TLS has already verified the chain. Here the role in the URI SAN must match the listener, and
//! the key must be the registered one.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use credential::pki::certificate::{self, Holder};
use domain::access::keys::node::replaced_tls_keys;
use domain::access::registration::{CallerId, Registration};
use domain::auth::portal::Portal;
use domain::primitives::id::{BackEndId, FrontEndId, NodeId, OperatorId, ScriptId};
use domain::topology::cluster::Founding;
use domain::{Actor, State};

/// One of a node's four gRPC listeners. Each has its own trusted CAs and accepts one kind of
/// caller. Scripts share the operators' listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Listener {
    /// Accepts front ends, the web servers that log people in.
    Front,
    /// Accepts back ends, the programs that check tokens.
    Back,
    /// Accepts operators and drill scripts, which administer the cluster.
    Operator,
    /// Accepts the cluster's other nodes, for Raft and other peer RPCs.
    Peer,
}

impl Listener {
    /// The role that this listener accepts, as written in certificates.
    #[must_use]
    pub fn role(self) -> &'static str {
        match self {
            Self::Front => "front-end",
            Self::Back => "back-end",
            Self::Operator => "operator",
            Self::Peer => "node",
        }
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Front => "front",
            Self::Back => "back",
            Self::Operator => "operator",
            Self::Peer => "peer",
        })
    }
}

/// An authenticated and registered caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// A registered front end, with the applications to which it may log people in.
    FrontEnd(FrontEndId, Vec<Portal>),
    /// A registered back end.
    BackEnd(BackEndId),
    /// A registered operator.
    Operator(OperatorId),
    /// A node of the cluster.
    Node(NodeId),
    /// A registered script.
    Script(ScriptId),
}

impl Caller {
    /// Returns the caller as the `Actor` that log entries record.
    #[must_use]
    pub fn actor(&self) -> Actor {
        match self {
            Self::FrontEnd(id, _) => Actor::FrontEnd(id.clone()),
            Self::BackEnd(id) => Actor::BackEnd(id.clone()),
            Self::Operator(id) => Actor::Operator(id.clone()),
            Self::Node(id) => Actor::Node(*id),
            Self::Script(id) => Actor::Script(id.clone()),
        }
    }
}

/// The reason why a caller is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The TLS connection has no client certificate.
    #[error("the caller presented no client certificate")]
    NoCertificate,
    /// The certificate has no valid caller identity.
    #[error(transparent)]
    Certificate(#[from] certificate::Error),
    /// The certificate belongs to another cluster.
    #[error(
        "the caller's certificate belongs to another cluster; check the profile and the address"
    )]
    OtherCluster,
    /// The caller's role does not match the listener.
    #[error("{holder} cannot use the {listener} listener; connect to the port for its role")]
    WrongListener {
        /// The identity in the certificate.
        holder: String,
        /// The listener that received the call.
        listener: Listener,
    },
    /// The caller is not registered.
    #[error(
        "{holder} is not registered, or is retired or on hold; operators can check with tidemark caller list"
    )]
    NotRegistered {
        /// The identity in the certificate.
        holder: String,
    },
    /// The caller is registered with a different key.
    #[error(
        "{holder} is registered with another key; use the registered key, or register this one"
    )]
    OtherKey {
        /// The identity in the certificate.
        holder: String,
    },
    /// The certificate belongs to a node that was removed or replaced.
    #[error("node {0} was removed, or replaced by a node with another key; see tidemark node list")]
    FormerNode(NodeId),
    /// The cluster is not initialised yet, so there are no registrations.
    #[error("the cluster is still initialising; retry shortly")]
    NotFounded,
}

/// Maximum number of cached certificates. The cache is cleared when it is full.
const CERTIFICATES_MAX: usize = 256;

/// A cache of parsed client certificates, which saves parsing one for every call. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct CertificateCache(Arc<RwLock<BTreeMap<Vec<u8>, Arc<certificate::Peer>>>>);

impl CertificateCache {
    fn read(&self, der: &[u8]) -> Result<Arc<certificate::Peer>, certificate::Error> {
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(peer) = known.get(der) {
            return Ok(Arc::clone(peer));
        }
        drop(known);
        let peer = Arc::new(certificate::peer(der)?);
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= CERTIFICATES_MAX {
            known.clear();
        }
        known.insert(der.to_vec(), Arc::clone(&peer));
        Ok(peer)
    }
}

/// Identifies the caller by the first certificate of the chain that TLS accepted.
///
/// # Errors
/// [`Error`], naming the failed check; `NotFounded` before the cluster is initialised.
pub fn identify(
    certificates: &CertificateCache,
    chain: Option<&[impl AsRef<[u8]>]>,
    listener: Listener,
    founding: Option<&Founding>,
    state: &State,
) -> Result<Caller, Error> {
    let first = chain.and_then(|chain| chain.first());
    let peer = certificates.read(first.ok_or(Error::NoCertificate)?.as_ref())?;
    let founding = founding.ok_or(Error::NotFounded)?;
    if peer.identity.cluster != founding.cluster {
        return Err(Error::OtherCluster);
    }
    let name = || peer.identity.holder.to_string();
    let unknown = || Error::NotRegistered { holder: name() };
    // `registered` returns nothing for a caller that operators have retired, so it is refused like
    // an unknown one.
    let registration = |caller: CallerId| -> Result<&Registration, Error> {
        let registration = state.registered(&caller).ok_or_else(unknown)?;
        if registration.key != peer.key {
            return Err(Error::OtherKey { holder: name() });
        }
        Ok(registration)
    };
    match (listener, &peer.identity.holder) {
        (Listener::Front, Holder::FrontEnd(id)) => registration(CallerId::FrontEnd(id.clone()))
            .map(|found| Caller::FrontEnd(id.clone(), found.portals.clone())),
        (Listener::Back, Holder::BackEnd(id)) => {
            registration(CallerId::BackEnd(id.clone())).map(|_| Caller::BackEnd(id.clone()))
        }
        (Listener::Operator, Holder::Operator(id)) => {
            registration(CallerId::Operator(id.clone())).map(|_| Caller::Operator(id.clone()))
        }
        (Listener::Operator, Holder::Script(id)) => {
            registration(CallerId::Script(id.clone())).map(|_| Caller::Script(id.clone()))
        }
        (Listener::Peer, Holder::Node(id)) => {
            // Unlike other callers, a node has no registered key to compare. Its CA signs only node
            // certificates, and a node can renew its key without a log entry.
            if !is_known_slot(*id, founding, state) {
                return Err(unknown());
            }
            Ok(Caller::Node(*id))
        }
        (
            Listener::Front | Listener::Back | Listener::Operator | Listener::Peer,
            Holder::FrontEnd(_)
            | Holder::BackEnd(_)
            | Holder::Operator(_)
            | Holder::Node(_)
            | Holder::Script(_),
        ) => Err(Error::WrongListener {
            holder: name(),
            listener,
        }),
    }
}

/// Whether a branch has retired the caller, at this node or at a peer.
pub(crate) fn is_retired_on_branch(
    node: &consensus::Node,
    main: &State,
    holder: &CallerId,
) -> bool {
    match node.branch() {
        Some(branch) => {
            domain::access::registration::is_retired_on_branch(main, &branch.state(), holder)
        }
        None => node.monitor().is_retired_at_peer(main, holder),
    }
}

/// Whether the state has no node in this slot, or the certificate has the key of a node whose
/// successor has joined with another key.
pub(crate) fn is_former_node(
    certificates: &CertificateCache,
    leaf: &[u8],
    slot: NodeId,
    state: &State,
) -> bool {
    let read = |der: &[u8]| Some(certificates.read(der).ok()?.key);
    let mut replaced = replaced_tls_keys(state, &read).into_iter();
    state
        .centres()
        .is_none_or(|all| all.node_in_slot(slot).is_none())
        || replaced.any(|old| Some(old) == read(leaf))
}

/// Whether a current or former node has this node number (slot). A joining node that has no state
/// yet accepts any number, because it does not know which nodes were added after bootstrap. So
/// does a promoted line: a node whose addition it dropped must learn of the promotion. The gate
/// treats such a caller like a removed node.
fn is_known_slot(slot: NodeId, founding: &Founding, state: &State) -> bool {
    let Some(centres) = state.centres() else {
        return true;
    };
    let mut retired = centres.retired.keys();
    founding.centre_of(slot).is_some()
        || state.promotion_order().is_some()
        || centres.node_in_slot(slot).is_some()
        || retired.any(|id| id.slot() == slot)
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use credential::pki::authority::{Authority, Validity};
    use credential::pki::certificate::Identity;
    use domain::UnixMs;
    use domain::access::policy;
    use domain::primitives::id::{CentreName, ClusterId};
    use domain::schedule::calendar;
    use domain::topology::cluster::{Centre, FrontEnd, KeyPin, Node, Operator};

    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn issue(cluster: ClusterId, holder: Holder) -> credential::pki::authority::IssuedCertificate {
        let validity = Validity {
            not_before: UnixMs(1_600_000_000_000),
            not_after: UnixMs(1_900_000_000_000),
        };
        let authority = Authority::create("test", validity).unwrap();
        let identity = Identity { cluster, holder };
        authority.issue_client(&identity, validity).unwrap()
    }

    fn front_end() -> Holder {
        Holder::FrontEnd(FrontEndId::parse("www").unwrap())
    }

    fn operator() -> Holder {
        Holder::Operator(OperatorId::parse("kay").unwrap())
    }

    fn founding(front: &credential::pki::authority::IssuedCertificate) -> Founding {
        Founding {
            cluster: CLUSTER,
            title: "test".to_owned(),
            primary: Centre {
                name: CentreName::parse("east").unwrap(),
                nodes: vec![Node {
                    id: NodeId(1),
                    address: "127.0.0.1:1".to_owned(),
                }],
            },
            secondary: None,
            operators: ["kay", "lee"]
                .map(|id| Operator {
                    id: OperatorId::parse(id).unwrap(),
                    key: KeyPin([id.as_bytes()[0]; 32]),
                })
                .to_vec(),
            front_ends: vec![FrontEnd {
                id: FrontEndId::parse("www").unwrap(),
                key: front.key,
                portals: vec![Portal::Ccms],
            }],
            back_ends: Vec::new(),
            policy: policy::Policy::default(),
            calendar: calendar::Calendar::default(),
            simulated_clock: false,
            clock_offset_ms: 0,
            keys: Vec::new(),
            restored: None,
            rules_version: Some(domain::state::RULES_VERSION),
            witness: None,
        }
    }

    fn identify_caller(
        presented: &credential::pki::authority::IssuedCertificate,
        listener: Listener,
        founding: Option<&Founding>,
    ) -> Result<Caller, Error> {
        let mut state = State::unfounded();
        if let Some(founding) = founding {
            let envelope = domain::Envelope {
                at: UnixMs(1_700_000_000_000),
                actor: Actor::Node(NodeId(1)),
                line: domain::LineId::Main,
                request: None,
                command: domain::Command::Cluster(domain::topology::cluster::Command::Found(
                    Box::new(founding.clone()),
                )),
                address: None,
            };
            let at = domain::LogId::default();
            domain::apply(&mut state, &domain::LineId::Main, at, &envelope);
        }
        identify(
            &CertificateCache::default(),
            Some(std::slice::from_ref(&presented.certificate)),
            listener,
            founding,
            &state,
        )
    }

    #[test]
    fn certificate_of_a_registered_front_end_resolves_to_its_id_and_allowed_applications() {
        let front = issue(CLUSTER, front_end());
        let caller = identify_caller(&front, Listener::Front, Some(&founding(&front))).unwrap();
        let id = FrontEndId::parse("www").unwrap();
        assert_eq!(caller, Caller::FrontEnd(id, vec![Portal::Ccms]));
    }

    #[test]
    fn front_end_certificate_is_rejected_on_the_back_end_operator_and_peer_ports() {
        let front = issue(CLUSTER, front_end());
        for listener in [Listener::Back, Listener::Operator, Listener::Peer] {
            let refused = identify_caller(&front, listener, Some(&founding(&front)));
            assert!(matches!(refused, Err(Error::WrongListener { .. })));
        }
    }

    #[test]
    fn client_certificate_is_rejected_if_its_key_or_cluster_is_wrong_or_it_is_unregistered() {
        let front = issue(CLUSTER, front_end());
        let founding = founding(&front);
        let other_key = identify_caller(
            &issue(CLUSTER, front_end()),
            Listener::Front,
            Some(&founding),
        );
        assert!(matches!(other_key, Err(Error::OtherKey { .. })));
        let wrong_key = identify_caller(
            &issue(CLUSTER, operator()),
            Listener::Operator,
            Some(&founding),
        );
        assert!(matches!(wrong_key, Err(Error::OtherKey { .. })));
        let elsewhere = issue(ClusterId([8; 16]), front_end());
        let other = identify_caller(&elsewhere, Listener::Front, Some(&founding));
        assert_eq!(other, Err(Error::OtherCluster));
        let unregistered = issue(CLUSTER, Holder::BackEnd(BackEndId::parse("x").unwrap()));
        let unknown = identify_caller(&unregistered, Listener::Back, Some(&founding));
        assert!(matches!(unknown, Err(Error::NotRegistered { .. })));
        let early = identify_caller(&front, Listener::Front, None);
        assert_eq!(early, Err(Error::NotFounded));
    }
}
