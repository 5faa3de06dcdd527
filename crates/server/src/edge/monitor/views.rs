//! The latest known state of each node and its lines, from local data and peer reports.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::Line;
use consensus::cluster::failover::witness::secondary;
use consensus::cluster::monitor::facts::{self, HostFacts, VERSION};
use consensus::replication::line::Role;
use domain::primitives::id::{CentreName, NodeId};
use domain::schedule::session::{Plan, shadow};
use domain::topology::cluster::Centre;
use domain::topology::witness::Record;
use domain::{Digest, Digests, LineId, LineRef, LogId, State};
use proto::operator::v1 as operator;
use proto::peer::v1 as peer;
use tokio::time::Instant;

use super::progress::Lag;
use crate::convert;
use crate::edge::{self, Edge, STATUS_AGE_MAX};

/// `refresh` waits only for peers whose last response is at most this old.
const RESPONSIVE_WITHIN: Duration = Duration::from_millis(1_500);
/// The longest time that `refresh` waits for the peers, in addition to one network round trip.
const REFRESH_MAX: Duration = Duration::from_millis(300);
const REFRESH_POLL: Duration = Duration::from_millis(2);

/// The last known status of one line on one node.
pub(crate) struct LineView {
    pub(crate) reference: LineRef,
    pub(crate) applied: Option<LogId>,
    pub(crate) digests: Option<Digests>,
    pub(crate) leader: Option<NodeId>,
    pub(crate) role: operator::LineRole,
    pub(crate) running: bool,
    /// The index of the last entry in the node's log, committed or not.
    pub(crate) last_index: u64,
    pub(crate) voters: Vec<NodeId>,
    /// How far the line's clock is ahead of the node's, if that affects logins.
    pub(crate) clock_ahead_ms: Option<u64>,
    /// Whether the node refuses calls on this branch for lack of a lease.
    pub(crate) has_lost_lease: bool,
    /// Whether the line is the branch of a shadow drill. Such a drill runs beside production, so
    /// its faults do not affect the service.
    pub(crate) is_shadow: bool,
}

/// The last known status of one node.
pub(crate) struct NodeView {
    pub(crate) id: NodeId,
    /// The id that the machine at this node's address reports. It can differ from `id` when a node
    /// is replaced.
    pub(crate) runs_as: NodeId,
    /// Whether that machine reports that it is fenced.
    pub(crate) is_fenced: bool,
    /// Whether the node has frozen its main line to prepare a promotion.
    pub(crate) frozen: bool,
    pub(crate) clock_step_held_ms: Option<u64>,
    pub(crate) stalls: Vec<Lag>,
    pub(crate) centre: CentreName,
    pub(crate) address: String,
    pub(crate) last_contact_ms: Option<u64>,
    pub(crate) round_trip: Option<Duration>,
    pub(crate) ahead_ms: Option<i64>,
    pub(crate) clock_is_off: bool,
    /// The node's replication lag on the main line, as measured by the leader.
    pub(crate) canary_age_ms: Option<u64>,
    /// Empty if the node has never responded.
    pub(crate) version: String,
    /// Whether its binary cannot apply the main line's rules.
    pub(crate) is_too_old: bool,
    /// The reason that the node gave for refusing this node's calls.
    pub(crate) refusal: Option<String>,
    /// Why it cannot use the witness; empty if it can, and `None` if it knows of none.
    pub(crate) witness_problem: Option<String>,
    /// Whether it has lost the primary, and would support an automatic promotion.
    pub(crate) is_ready_to_promote: bool,
    /// The witness's record at the node's last call to it.
    pub(crate) witness_record: Option<Record>,
    /// Whether it is unreachable from this node, but known to run.
    pub(crate) is_cut_off: bool,
    pub(crate) contacts: peer::Contacts,
    pub(crate) facts: HostFacts,
    pub(crate) lines: Vec<LineView>,
}

impl NodeView {
    /// The status of a node that has not responded yet.
    pub(crate) fn without_report(id: NodeId, centre: &CentreName) -> Self {
        Self {
            id,
            runs_as: id,
            is_fenced: false,
            frozen: false,
            clock_step_held_ms: None,
            stalls: Vec::new(),
            centre: centre.clone(),
            address: String::new(),
            last_contact_ms: None,
            round_trip: None,
            ahead_ms: None,
            clock_is_off: false,
            canary_age_ms: None,
            version: String::new(),
            is_too_old: false,
            refusal: None,
            witness_problem: None,
            is_ready_to_promote: false,
            witness_record: None,
            is_cut_off: false,
            contacts: peer::Contacts::default(),
            facts: HostFacts::default(),
            lines: Vec::new(),
        }
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.last_contact_ms
            .is_some_and(|ms| u128::from(ms) <= STATUS_AGE_MAX.as_millis())
    }

    /// Whether it is reachable from this node, or known to run.
    pub(crate) fn runs(&self) -> bool {
        self.is_reachable() || self.is_cut_off
    }

    pub(crate) fn cannot_reach(&self, other: NodeId) -> bool {
        self.contacts.unreached_nodes.contains(&other.0)
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen
    }

    pub(crate) fn lacks_witness(&self) -> bool {
        (self.witness_problem.as_ref()).is_some_and(|problem| !problem.is_empty())
    }

    pub(crate) fn line(&self, reference: &LineRef) -> Option<&LineView> {
        self.lines.iter().find(|line| line.reference == *reference)
    }

    pub(crate) fn message(&self) -> operator::NodeStatus {
        let (fence_hook, fence_hook_problem) = self.facts.fence_hook.wire_fields();
        operator::NodeStatus {
            node_id: self.id.0,
            centre: self.centre.to_string(),
            peer_address: self.address.clone(),
            heard_ms: self.last_contact_ms,
            lines: self.lines.iter().map(LineView::message).collect(),
            reachable: self.is_reachable(),
            cut_off: self.is_cut_off,
            clock_ahead_ms: self.ahead_ms,
            version: self.version.clone(),
            disk_free_bytes: self.facts.disk.map(|room| room.free_bytes),
            disk_total_bytes: self.facts.disk.map(|room| room.total_bytes),
            disk_growth_bytes_per_day: self.facts.disk.and_then(|room| room.growth_bytes_per_day),
            certificates: self.facts.certificates.iter().map(certificate).collect(),
            key_problem: self.facts.key_problem.clone().unwrap_or_default(),
            key_wrapping: self.facts.key_wrapping.clone(),
            clock_off: self.clock_is_off,
            refusal: self.refusal.clone().unwrap_or_default(),
            fence_hook,
            fence_hook_problem,
            canary_age_ms: self.canary_age_ms,
            stalls: self.stalls.iter().map(Lag::message).collect(),
            frozen: self.is_frozen(),
            clock_step_held_ms: self.clock_step_held_ms,
            round_trip_us: self
                .round_trip
                .and_then(|took| u64::try_from(took.as_micros()).ok()),
            witness_problem: self.witness_problem.clone(),
        }
    }
}

impl LineView {
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |at| at.index)
    }

    pub(crate) fn message(&self) -> operator::LineStatus {
        operator::LineStatus {
            line: Some(convert::line_reference(&self.reference)),
            applied_log_id: self.applied.map(convert::log_id),
            digests: self.digests.as_ref().map(convert::digests),
            leader_node_id: self.leader.map_or(0, |node| node.0),
            role: self.role.into(),
            clock_ahead_ms: self.clock_ahead_ms,
            shadow: self.is_shadow,
        }
    }
}

fn certificate(one: &facts::CertificateExpiry) -> operator::NodeCertificate {
    operator::NodeCertificate {
        name: one.name.clone(),
        expire_time: Some(convert::time(one.not_after)),
        start_time: Some(convert::time(one.not_before)),
    }
}

/// Polls the peers now, so that a status shows the effect of the previous command. The regular
/// poll runs only once a second. Peers that have gone silent are not waited for.
pub(crate) async fn refresh(edge: &Edge) {
    let (node, began) = (edge.node(), Instant::now());
    // The host's facts are collected only every few seconds, but these change with a single call.
    node.monitor().set_facts(HostFacts {
        mail_delivery: Some(edge.parts().outbox.stats().status()),
        revocation_fetch_failures: edge.revocation_fetches().failing(),
        uncovered_card_issuers: edge::card::uncovered_issuers(edge),
        ..node.monitor().facts()
    });
    let responded_within = |peer: NodeId, limit: Duration| {
        let contact = node.monitor().statuses().latest(peer);
        contact.is_some_and(|(ago, _)| ago <= limit)
    };
    let others = node.peers().others().into_iter().map(|peer| peer.node);
    let mut awaited: Vec<NodeId> = others
        .filter(|peer| responded_within(*peer, RESPONSIVE_WITHIN))
        .collect();
    let limit = REFRESH_MAX + node.monitor().longest_round_trip();
    let refreshed = async {
        while !awaited.is_empty() && began.elapsed() < limit {
            tokio::time::sleep(REFRESH_POLL).await;
            awaited.retain(|peer| !responded_within(*peer, began.elapsed()));
        }
    };
    tokio::select! {
        biased;
        _ = node.monitor().poll_peers() => {}
        () = refreshed => {}
    }
}

/// Returns the stored record of the session for which the main line is paused. That session is open
/// at the secondary, or awaits its rollover.
pub(crate) fn current_branch_plan(state: &State) -> Option<&Plan> {
    state.plan(state.header().paused_for.as_ref()?)
}

/// All registered nodes, the primary's first.
pub(crate) fn nodes(edge: &Edge) -> Vec<NodeView> {
    let centres = edge.node().centres();
    let lags = edge.node().monitor().lags();
    let state = edge.node().main().state();
    centres
        .all()
        .flat_map(|centre| centre.nodes.iter().map(move |node| (centre, node)))
        .map(|(centre, node)| {
            let mut node_view = node_view(edge, centre, node);
            for line in &mut node_view.lines {
                line.is_shadow = is_shadow(&state, &line.reference);
            }
            let mut stalls = edge.progress().stalls(&node_view);
            stalls.retain(|lag| !is_shadow(&state, &lag.line));
            NodeView {
                canary_age_ms: lags.get(&node.id).map(ms),
                stalls,
                ..node_view
            }
        })
        .collect()
}

fn is_shadow(main: &State, line: &LineRef) -> bool {
    let LineId::Branch { session, .. } = &line.line else {
        return false;
    };
    // A peer can start the branch before this node knows the session. Then only the id's prefix
    // identifies a shadow drill.
    match main.plan(session) {
        Some(plan) => plan.shadow.is_some(),
        None => session.as_str().starts_with(shadow::ID_PREFIX),
    }
}

fn ms(duration: &Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn node_view(edge: &Edge, centre: &Centre, node: &domain::topology::cluster::Node) -> NodeView {
    let mut node_view = NodeView {
        address: node.address.clone(),
        refusal: edge.node().monitor().statuses().refusal(node.id),
        ..NodeView::without_report(node.id, &centre.name)
    };
    let own = edge.node();
    if node.id == own.id() {
        node_view.last_contact_ms = Some(0);
        node_view.ahead_ms = Some(0);
        node_view.clock_is_off = !own.clock_verdict().is_good();
        node_view.version = VERSION.to_owned();
        node_view.facts = own.monitor().facts();
        node_view.frozen = own.failover().standing().releasable().is_some();
        node_view.clock_step_held_ms = own.clock_step_held_ms();
        node_view.contacts = own.monitor().contacts();
        let contact = own.witness().contact();
        node_view.witness_record = contact.clone().and_then(Result::ok).map(|it| it.record);
        node_view.witness_problem = contact.map(|result| result.err().unwrap_or_default());
        node_view.is_ready_to_promote = secondary::is_ready_to_promote(own);
        node_view.lines = std::iter::once(&own.main())
            .chain(own.branch().as_ref())
            .map(|line| own_line(own, line))
            .collect();
    } else if let Some((ago, report)) = own.monitor().statuses().latest(node.id) {
        let ago_ms = ms(&ago);
        node_view.round_trip = own.monitor().statuses().round_trip(node.id);
        // The peer read its clock half a round trip before its response arrived.
        let in_transit = node_view.round_trip.unwrap_or_default() / 2;
        let then = own.base_time().minus(ms(&(ago + in_transit))).0;
        node_view.last_contact_ms = Some(ago_ms);
        node_view.ahead_ms =
            i64::try_from(i128::from(report.clock_base_ms) - i128::from(then)).ok();
        node_view.clock_is_off = match report.clock_verdict() {
            peer::ClockVerdict::Off => true,
            peer::ClockVerdict::Unspecified
            | peer::ClockVerdict::Unknown
            | peer::ClockVerdict::Good => false,
        };
        node_view.runs_as = NodeId(report.node);
        node_view.is_fenced = report.fenced;
        node_view.frozen = report.frozen();
        node_view.clock_step_held_ms = report.clock_step_held_ms;
        if let Some(contact) = report.witness {
            node_view.is_ready_to_promote = contact.ready_to_promote;
            node_view.witness_record = domain::primitives::encoding::decode(&contact.record).ok();
            node_view.witness_problem = Some(contact.problem);
        }
        node_view.version = report.version;
        node_view.is_too_old = report.rules < own.main().state().header().rules_version;
        let mut facts = report.facts.unwrap_or_default();
        node_view.contacts = facts.contacts.take().unwrap_or_default();
        node_view.facts = HostFacts::read(facts);
        node_view.lines = report.lines.into_iter().filter_map(peer_line).collect();
    }
    node_view
}

fn own_line(node: &consensus::Node, line: &Line) -> LineView {
    let applied: Option<LogId> = *line.applied().borrow();
    // A Raft engine that crashed still shows its last role.
    let role = match edge::fault(line) {
        Some(_) => Role::Stopped,
        None if node.is_disk_hung() => Role::Stopped,
        None => line.role(),
    };
    let (role, running) = match role {
        Role::Leader => (operator::LineRole::Leader, true),
        Role::Follower | Role::Candidate => (operator::LineRole::Follower, true),
        Role::Learner => (operator::LineRole::Learner, true),
        Role::Stopped => (operator::LineRole::Unspecified, false),
    };
    LineView {
        reference: line.reference(),
        applied,
        digests: applied.and_then(|at| line.digests_at(at)),
        leader: line.leader().filter(|_| running),
        role,
        running,
        last_index: line.last_log_index().unwrap_or(0),
        voters: line.group().membership().voters.into_iter().collect(),
        clock_ahead_ms: node.line_clock_ahead_ms(line),
        has_lost_lease: line.lease().is_lost(),
        is_shadow: false,
    }
}

fn peer_line(line: peer::LineStatus) -> Option<LineView> {
    let role = match line.role() {
        peer::LineRole::Leader => operator::LineRole::Leader,
        peer::LineRole::Follower | peer::LineRole::Candidate => operator::LineRole::Follower,
        peer::LineRole::Learner => operator::LineRole::Learner,
        peer::LineRole::Unspecified => operator::LineRole::Unspecified,
    };
    let digest = |bytes: &[u8]| consensus::replication::transport::wire::read_digest(bytes).ok();
    Some(LineView {
        reference: consensus::replication::transport::wire::read_line_ref(line.line).ok()?,
        applied: line
            .applied
            .map(consensus::replication::transport::wire::read_log_id),
        digests: line.digests.and_then(|digests| {
            Some(Digests {
                account: digest(&digests.account)?,
                full: digest(&digests.full)?,
            })
        }),
        leader: (line.leader != 0).then_some(NodeId(line.leader)),
        role,
        running: line.running,
        last_index: line.last_log_index,
        voters: line.voters.into_iter().map(NodeId).collect(),
        clock_ahead_ms: line.clock_ahead_ms,
        has_lost_lease: line.has_lost_lease,
        is_shadow: false,
    })
}

/// Describes each log entry at which the nodes' state digests differ, and names the nodes.
pub(crate) fn digest_mismatches(edge: &Edge, nodes: &[NodeView]) -> Vec<String> {
    let own = edge.node();
    digest_mismatches_with(own.id(), nodes, |line, at| {
        own.line(line).ok()?.digests_at(at).map(|here| here.full)
    })
}

/// As `digest_mismatches`. `here` returns this node's digest at an entry that a peer has applied.
pub(crate) fn digest_mismatches_with(
    own: NodeId,
    nodes: &[NodeView],
    here: impl Fn(&LineRef, LogId) -> Option<Digest>,
) -> Vec<String> {
    let mut at_entries: BTreeMap<_, BTreeMap<Digest, Vec<NodeId>>> = BTreeMap::new();
    for node in nodes {
        for line in &node.lines {
            let (Some(at), Some(digests)) = (line.applied, &line.digests) else {
                continue;
            };
            // Log indexes restart in each epoch, so the epoch is part of the key.
            let reference = convert::line_reference(&line.reference);
            let entry = at_entries
                .entry((reference.line, reference.epoch, at))
                .or_default();
            entry.entry(digests.full).or_default().push(node.id);
            // Nodes are rarely at the same entry, so add this node's digest at the peer's entry.
            if let Some(here) = here(&line.reference, at) {
                let holders = entry.entry(here).or_default();
                if !holders.contains(&own) {
                    holders.push(own);
                }
            }
        }
    }
    at_entries
        .into_iter()
        .filter(|(_, digests)| digests.len() > 1)
        .map(|((line, _, at), digests)| {
            let sides: Vec<String> = digests.values().map(|nodes| listed(nodes)).collect();
            format!(
                "{line} at entry {at}: node {}",
                sides.join(" against node ")
            )
        })
        .collect()
}

pub(crate) fn listed(nodes: &[NodeId]) -> String {
    let texts: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    texts.join(", ")
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
impl NodeView {
    /// A reachable node of `east` on a main line that node 1 leads and nodes 1 to 3 vote on.
    pub(crate) fn example(id: u64, applied: u64) -> Self {
        let main = LineView {
            reference: LineRef {
                cluster: domain::ClusterId([7; 16]),
                epoch: 1,
                line: LineId::Main,
            },
            applied: Some(LogId {
                index: applied,
                ..LogId::default()
            }),
            digests: None,
            leader: Some(NodeId(1)),
            role: match id {
                1 => operator::LineRole::Leader,
                _ => operator::LineRole::Follower,
            },
            running: true,
            last_index: applied,
            voters: (1..=3).map(NodeId).collect(),
            clock_ahead_ms: None,
            has_lost_lease: false,
            is_shadow: false,
        };
        Self {
            last_contact_ms: Some(0),
            frozen: false,
            lines: vec![main],
            ..Self::without_report(NodeId(id), &CentreName::parse("east").unwrap())
        }
    }
}
