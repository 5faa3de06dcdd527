//! The facts that the checks share, read once so that all findings describe the same moment.

use domain::topology::centre::Centres;
use domain::{CentreName, NodeId, State, UnixMs};
use proto::operator::v1::NodeStatus;

use crate::edge::Edge;
use crate::edge::monitor::halt;
use crate::edge::monitor::service::{self, Service};
use crate::edge::monitor::signs_of_life::SignsOfLife;
use crate::edge::monitor::views::{NodeView, digest_mismatches};
use crate::edge::monitor::witness::WitnessView;

/// A time this close to now is shown without its date.
const NEAR_MS: u64 = 12 * 3_600_000;

/// The cluster, as this node sees it.
pub(in crate::rpc) struct Survey<'a> {
    pub(in crate::rpc) edge: &'a Edge,
    /// The main line's state.
    pub(in crate::rpc) state: &'a State,
    pub(in crate::rpc) views: &'a [NodeView],
    pub(in crate::rpc) now: UnixMs,
    pub(in crate::rpc) centres: Centres,
    /// The promoted centre, if a promotion has made this node's main line obsolete.
    pub(in crate::rpc) superseded: Option<CentreName>,
    pub(in crate::rpc) service: Service,
    pub(in crate::rpc) witness: Option<WitnessView<'a>>,
    /// The log entries at which the nodes' digests differ.
    pub(in crate::rpc) differing: Vec<String>,
    /// Whether the primary's leader reaches this node, although this node cannot call it.
    pub(super) hears_primary: bool,
    pub(super) signs: SignsOfLife,
    /// Whether findings may name accounts, because an operator reads them and that is recorded.
    pub(in crate::rpc) names_accounts: bool,
}

impl<'a> Survey<'a> {
    /// `responding` are the nodes that have responded to the status's caller.
    pub(in crate::rpc) fn new(
        edge: &'a Edge,
        state: &'a State,
        views: &'a mut [NodeView],
        responding: &[NodeStatus],
    ) -> Self {
        let signs = SignsOfLife::gather(edge, views, responding);
        signs.mark(edge, views, responding);
        let views = &*views;
        let superseded = (edge.router().superseded()).or_else(|| halt::replaced_by(edge));
        // A node with an obsolete main line cannot know which session is open.
        let service = match superseded {
            None => Service::assess(edge, views),
            Some(_) => Service::Closed(None),
        };
        Self {
            edge,
            state,
            views,
            now: edge.now(state),
            centres: edge.node().centres(),
            superseded,
            service,
            witness: WitnessView::new(edge, state, views),
            differing: digest_mismatches(edge, views),
            hears_primary: service::hears_unreachable_leader(edge, views),
            signs,
            names_accounts: false,
        }
    }

    pub(super) fn own_id(&self) -> NodeId {
        self.edge.node().id()
    }

    pub(super) fn is_here(&self, centre: &CentreName) -> bool {
        self.edge.router().is_here(centre)
    }

    pub(super) fn primary(&self) -> &CentreName {
        &self.centres.primary.name
    }

    pub(super) fn secondary(&self) -> Option<&CentreName> {
        self.centres.secondary.as_ref().map(|centre| &centre.name)
    }

    /// The number of operators who must approve an operation.
    pub(super) fn operators(&self) -> u32 {
        self.state.policy().approvals
    }

    pub(super) fn members(&self, centre: &CentreName) -> Vec<&'a NodeView> {
        let views = self.views.iter();
        views.filter(|node| node.centre == *centre).collect()
    }

    pub(super) fn unreachable(&self, centre: &CentreName) -> Vec<&'a NodeView> {
        let mut members = self.members(centre);
        members.retain(|node| !node.is_reachable());
        members
    }

    /// The names of the centre's unreachable nodes that do not resolve at this node, if any.
    pub(super) fn unresolved_names(&self, centre: &CentreName) -> Option<String> {
        let statuses = self.edge.node().monitor().statuses();
        let nodes = self.unreachable(centre).into_iter();
        let names = Vec::from_iter(nodes.filter_map(|node| statuses.unresolved_name(node.id)));
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Whether this node reaches a majority of the centre.
    pub(super) fn reaches(&self, centre: &CentreName) -> bool {
        self.unreachable(centre).len() * 2 < self.members(centre).len()
    }

    /// Whether a majority of the centre runs, although this node does not reach one.
    pub(super) fn is_cut_off(&self, centre: &CentreName) -> bool {
        !self.reaches(centre) && self.most_of(centre, NodeView::runs)
    }

    /// Whether a majority of the centre's nodes passes `test`.
    pub(super) fn most_of(&self, centre: &CentreName, test: impl Fn(&NodeView) -> bool) -> bool {
        let members = self.members(centre);
        members.iter().filter(|node| test(node)).count() > members.len() / 2
    }

    /// Whether a majority of the centre runs, and can use the witness.
    pub(super) fn has_witness(&self, centre: &CentreName) -> bool {
        self.most_of(centre, |node| {
            node.runs() && node.witness_problem.as_deref() == Some("")
        })
    }

    /// Whether most nodes of `from` report that they cannot call most nodes of `to`.
    pub(super) fn cannot_call(&self, from: &CentreName, to: &CentreName) -> bool {
        self.most_of(from, |node| {
            node.is_reachable() && self.most_of(to, |other| node.cannot_reach(other.id))
        })
    }

    /// Whether most nodes of the centre call this node.
    pub(super) fn is_called_by(&self, centre: &CentreName) -> bool {
        self.most_of(centre, |node| self.signs.calling.contains(&node.id.slot()))
    }

    /// This node's centre, or the primary if it is in none.
    pub(super) fn own_centre(&self) -> &CentreName {
        let secondary = self.secondary().filter(|centre| self.is_here(centre));
        secondary.unwrap_or(self.primary())
    }

    /// The node of `centre` that a command should call: this one, or else the first reachable one.
    pub(super) fn node_at(&self, centre: &CentreName) -> Option<&'a NodeView> {
        let members = self.members(centre).into_iter();
        let reachable = members.filter(|node| node.is_reachable());
        reachable.min_by_key(|node| node.id != self.own_id())
    }

    /// The last contact with any of the centre's unreachable nodes, if there was one.
    pub(super) fn last_contact(&self, centre: &CentreName) -> Option<UnixMs> {
        let unreachable = self.unreachable(centre).into_iter();
        let ago = unreachable.filter_map(|node| node.last_contact_ms).min()?;
        Some(self.now.minus(ago))
    }

    /// Whether this node reaches a leader of the main line, or hears from one.
    pub(super) fn has_leader(&self) -> bool {
        self.hears_primary || self.edge.router().has_leader(&self.edge.node().main())
    }

    /// Whether operators overrode the witness, and it or the secondary does not know yet.
    pub(super) fn is_overridden(&self) -> bool {
        self.state.witness().is_some_and(|one| one.is_overridden)
    }

    pub(in crate::rpc) fn would_grant(&self) -> bool {
        self.witness.as_ref().is_some_and(WitnessView::would_grant)
    }

    pub(in crate::rpc) fn degraded_since(&self) -> Option<UnixMs> {
        self.edge.node().monitor().degraded_since()
    }

    /// Formats a time as `03:12`, and adds the date unless the time is near.
    pub(super) fn short_time(&self, at: UnixMs) -> String {
        let full = self.state.calendar().zone.format(at);
        let is_near = self.now.since(at).max(at.since(self.now)) < NEAR_MS;
        let start = if is_near { 11 } else { 0 };
        full.get(start..16).unwrap_or(&full).to_owned()
    }
}
