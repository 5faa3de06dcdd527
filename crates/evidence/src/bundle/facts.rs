//! The part of an evidence bundle that a node takes from the replicated state.
//!
//! These field names are part of the bundle format.

use std::collections::{BTreeMap, BTreeSet};

use domain::access::keys::node::NodeKey;
use domain::access::script::Grant;
use domain::drill::repeats::RepeatFindings;
use domain::schedule::session::Plan;
use domain::sso::logout::LogoutTally;
use domain::topology::promotion::Terms;
use domain::{CentreName, ClusterId, Digest, NodeId, ParticipantId, SessionId, UnixMs};
use serde::{Deserialize, Serialize};

use crate::periods::Periods;

/// Facts that the signing node read itself. The caller chooses only the subject and `run_digest`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterFacts {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's title.
    pub title: String,
    /// The cluster's IANA time zone.
    pub zone: String,
    /// Whether the cluster runs on a simulated clock.
    pub simulated_clock: bool,
    /// The node that signed.
    pub node: NodeId,
    /// When it signed.
    pub at: UnixMs,
    /// The operator or script that requested the bundle.
    pub caller: String,
    /// The hash of the caller's run record. The node has not seen that record.
    pub run_digest: Digest,
    /// The primary centre at the time of signing.
    pub primary: CentreName,
    /// The secondary centre at the time of signing.
    pub secondary: Option<CentreName>,
    /// The event or period that the bundle documents.
    pub subject: BundleSubject,
    /// The policy's limit for a drill's outage.
    pub drill_rto_ms: Option<u64>,
    /// The policy's limit for a drill's data loss.
    pub drill_rpo_ms: Option<u64>,
    /// The grants under which a script ran the drill.
    pub grants: Vec<Grant>,
    /// The participants that could take part, with their names.
    pub participants: BTreeMap<ParticipantId, String>,
    /// The audit records that belong in the bundle but that the node lacks.
    pub gaps: Vec<String>,
    /// The institution's name; empty if the policy has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub institution: String,
    /// The front ends that are registered for drills, as audit records name them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub drill_callers: BTreeSet<String>,
    /// Absent for a restore drill, and in bundles of release 0.2.0, which keep the results that they had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceFacts>,
    /// The back-channel logouts of the branch's logins at the time of signing, by client.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logouts: Vec<LogoutTally>,
    /// The nodes' registered signing keys. Without any, only the cluster key signs statements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub node_keys: Vec<NodeKey>,
    /// The must-repeat items of the session or the promotion, checked against the state from which
    /// the other facts come. Absent in bundles up to release 0.3.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<RepeatFindings>,
}

impl ClusterFacts {
    /// The session's plan, if the bundle documents a session.
    pub(crate) fn plan(&self) -> Option<&Plan> {
        match &self.subject {
            BundleSubject::Session(plan) => Some(plan),
            BundleSubject::Period
            | BundleSubject::RoleChange { .. }
            | BundleSubject::RestoreDrill => None,
        }
    }
}

/// The facts, apart from the audit records, from which the effect on people is computed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceFacts {
    /// The earliest time at which the event can have kept people from logging in.
    pub since: UnixMs,
    /// The time up to which the bundle has the main line's records.
    pub until: UnixMs,
    /// The times from `since` on in which a session was due.
    pub due: Periods,
    /// The calls of front ends that the signing node refused because a due session was not open.
    pub refused_calls: u64,
    /// The latest scheduled drills that never ran, with their opening times.
    pub missed_drills: Vec<(SessionId, UnixMs)>,
    /// The times in which the main line stayed out of a withdrawn window, although its session was open.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused: Vec<(UnixMs, UnixMs)>,
}

/// The event or period that a bundle documents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleSubject {
    /// A session at the secondary.
    Session(Box<Plan>),
    /// A period on the main line: a switchover drill.
    Period,
    /// One promotion or switchover.
    RoleChange {
        /// The sequence number of the audit record that completed it.
        sequence: u64,
        /// The signed terms. The state keeps only those of the latest promotion.
        terms: Option<Box<Terms>>,
        /// Whether the old primary's last records have been read.
        loss_listed: bool,
    },
    /// A restore drill. The cluster took no part in it, and only signs the runner's record.
    RestoreDrill,
}
