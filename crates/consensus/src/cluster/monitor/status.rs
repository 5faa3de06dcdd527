//! Builds the status report that a node sends to its peers.

use std::sync::atomic::Ordering;

use domain::LogId;
use domain::primitives::encoding;
use proto::peer::v1 as peer;

use crate::cluster::Node;
use crate::cluster::failover::witness::secondary;
use crate::cluster::membership::{join, rollback};
use crate::cluster::monitor::facts::VERSION;
use crate::replication::line::Role;
use crate::replication::{Line, wire};
use crate::runtime::clock::ClockVerdict;

/// Builds the node's current status report.
pub(crate) fn build(node: &Node) -> peer::GetNodeStatusResponse {
    let verdict = match node.clock_verdict() {
        ClockVerdict::Unknown => peer::ClockVerdict::Unknown,
        ClockVerdict::Good { .. } => peer::ClockVerdict::Good,
        ClockVerdict::Off { .. } => peer::ClockVerdict::Off,
    };
    peer::GetNodeStatusResponse {
        node: node.id().0,
        clock_base_ms: node.base_time().0,
        clock_now_ms: node.time().0,
        clock_verdict: verdict.into(),
        lines: node
            .running_lines()
            .map(|line| line_status(node, &line))
            .collect(),
        geneses: node
            .branches()
            .verified()
            .into_iter()
            .map(|(session, genesis)| peer::GenesisStatus {
                session: session.as_str().to_owned(),
                digest: genesis.digest.0.to_vec().into(),
                boundary: Some(wire::log_id(genesis.boundary)),
            })
            .collect(),
        version: VERSION.to_owned(),
        copied: node
            .evidence()
            .copied()
            .latest()
            .into_iter()
            .map(|evidence| peer::CopiedTrail {
                session: evidence.session.as_str().to_owned(),
                sequence: evidence.audit.sequence,
                hash: evidence.audit.hash.0.to_vec().into(),
            })
            .collect(),
        mailed: node
            .branch_mail()
            .mailed()
            .iter()
            .map(ToString::to_string)
            .collect(),
        facts: Some(peer::NodeFacts {
            contacts: Some(node.monitor().contacts()),
            ..node.monitor().facts().message()
        }),
        served: (node.monitor().served().into_iter())
            .map(|(from, until)| peer::ServedPeriod {
                from_ms: from.0,
                until_ms: until.0,
            })
            .collect(),
        registered: registered(node),
        rules: node.versions().rules,
        unplanned: node
            .order_store()
            .orders()
            .iter()
            .map(|order| encoding::encode(order).into())
            .collect(),
        canaries: node.monitor().lag_report(),
        fenced: node.failover().is_fenced(),
        last_members: node
            .failover()
            .fenced_centres()
            .iter()
            .flat_map(join::peer_messages)
            .collect(),
        open_session: open_session(node).unwrap_or_default().into(),
        degraded_since_ms: node
            .main()
            .state()
            .header()
            .protection
            .degraded_since
            .map(|at| at.0),
        frozen: Some(node.failover().standing().releasable().is_some()),
        clock_step_held_ms: node.clock_step_held_ms(),
        retirements: super::retirements::report(node),
        store_batches: node.disk.batches(),
        peer_progress: node.rollback().peer_progress(node.peers()),
        witness: node
            .witness()
            .contact()
            .map(|contact| peer::WitnessContact {
                record: contact
                    .as_ref()
                    .map(|signed| encoding::encode(&signed.record).into())
                    .unwrap_or_default(),
                problem: contact.err().unwrap_or_default(),
                ready_to_promote: secondary::is_ready_to_promote(node),
                claimed_sequence: Some(node.witness().claimed.load(Ordering::SeqCst)),
            }),
    }
}

fn registered(node: &Node) -> Vec<u64> {
    let state = node.main().state();
    let centres = state
        .centres()
        .into_iter()
        .flat_map(|centres| centres.all());
    let nodes = centres.flat_map(|centre| &centre.nodes);
    nodes.map(|node| node.id.0).collect()
}

fn line_status(node: &Node, line: &Line) -> peer::LineStatus {
    let applied: Option<LogId> = *line.applied().borrow();
    let digests = applied.and_then(|log_id| line.digests_at(log_id));
    let head = line.state().header().audit;
    let members = line.group().membership();
    let role = match line.role() {
        Role::Learner => peer::LineRole::Learner,
        Role::Follower => peer::LineRole::Follower,
        Role::Candidate => peer::LineRole::Candidate,
        Role::Leader => peer::LineRole::Leader,
        Role::Stopped => peer::LineRole::Unspecified,
    };
    peer::LineStatus {
        line: Some(line.wire_ref()),
        applied: applied.map(wire::log_id),
        term: line.term(),
        leader: line.leader().map_or(0, |node| node.0),
        role: role.into(),
        digests: digests.map(|digests| peer::Digests {
            account: digests.account.0.to_vec().into(),
            full: digests.full.0.to_vec().into(),
        }),
        audit_head: Some(wire::audit_head(head)),
        voters: members.voters.iter().map(|node| node.0).collect(),
        learners: members.learners.iter().map(|node| node.0).collect(),
        last_log_index: line.last_log_index().unwrap_or(0),
        running: line.running().is_ok(),
        clock_ahead_ms: node.line_clock_ahead_ms(line),
        acknowledged: rollback::acknowledged(line),
        lease_age_ms: line
            .lease()
            .age()
            .map(|age| match line.state().header().ended {
                true => 0,
                false => age.as_millis().try_into().unwrap_or(u64::MAX),
            }),
        has_lost_lease: line.lease().is_lost(),
        is_below_floor: domain::apply::rules::is_below_floor(&line.state()),
    }
}

/// A secondary that gets no entries can learn of the primary's session only in this way.
fn open_session(node: &Node) -> Option<Vec<u8>> {
    let state = node.main().state();
    state.header().protection.degraded_since?;
    let plan = state.open_session(node.time()).ok()?;
    Some(domain::primitives::encoding::encode(&plan.session))
}
