//! Builds real states with `domain::apply`, for the models that run the shipped rules.

#![allow(clippy::expect_used, reason = "the fixtures are constants")]

use std::collections::BTreeSet;

use domain::access::approval::{Act, Approval, ApprovalMap, TTL_MS_MAX};
use domain::access::policy::Policy;
use domain::apply::outcome;
use domain::audit::Row;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::topology::cluster::{self, Founding, KeyPin, Node, Operator};
use domain::{
    Actor, CentreName, ClusterId, Command, Envelope, LineId, LogId, NodeId, OperatorId, State,
    UnixMs,
};

use crate::state::Centre;

/// The time of every entry.
pub(crate) const NOW: UnixMs = UnixMs(1_686_390_900_000);

pub(crate) fn name(centre: Centre) -> CentreName {
    let name = match centre {
        Centre::East => "east",
        Centre::West => "west",
    };
    CentreName::parse(name).expect("the name is valid")
}

pub(crate) fn node(id: NodeId) -> Node {
    let address = format!("host:{}", id.slot());
    Node { id, address }
}

fn operators() -> [Operator; 2] {
    [("ann", 1), ("ben", 2)].map(|(id, key)| Operator {
        id: OperatorId::parse(id).expect("the id is valid"),
        key: KeyPin([key; 32]),
    })
}

/// Both operators' approvals. The state machine does not verify their signatures.
pub(crate) fn approvals(state: &State, act: &Act) -> ApprovalMap {
    let header = state.header();
    let place = (
        state.cluster().expect("the cluster is bootstrapped"),
        header.epoch,
    );
    let approvals = operators().map(|operator| {
        let approval = Approval {
            statement: act.statement(
                place,
                header.applied.index,
                header.clock.max(NOW).plus(TTL_MS_MAX / 2),
            ),
            key: operator.key,
            certificate: b"certificate".to_vec(),
            signature: b"signature".to_vec(),
        };
        (operator.id, approval)
    });
    approvals.into()
}

/// Applies a command, and returns its audit records unless it is rejected.
pub(crate) fn submit(state: &mut State, actor: Actor, command: Command) -> Option<Vec<Row>> {
    submit_at(state, NOW, actor, command)
}

/// Like `submit`, at this time.
pub(crate) fn submit_at(
    state: &mut State,
    now: UnixMs,
    actor: Actor,
    command: Command,
) -> Option<Vec<Row>> {
    let at = LogId {
        term: 1,
        node: 1,
        index: state.header().applied.index + 1,
    };
    let envelope = Envelope {
        at: now,
        actor,
        line: LineId::Main,
        request: None,
        command,
        address: None,
    };
    let applied = domain::apply(state, &LineId::Main, at, &envelope);
    matches!(applied.outcome.result, outcome::Result::Done(_)).then_some(applied.audit)
}

/// Parses a timetable without holidays.
pub(crate) fn calendar(timetable: &str) -> Calendar {
    let timetable = Timetable::parse(timetable).expect("the timetable is valid");
    Calendar::new(timetable, BTreeSet::new())
}

/// The bootstrap record of a cluster with this many nodes in each centre. West's ids start at 11.
pub(crate) fn founding(nodes: [u64; 2], timetable: &str) -> Founding {
    let centre = |centre, first: u64, count: u64| cluster::Centre {
        name: name(centre),
        nodes: (first..first + count).map(NodeId).map(node).collect(),
    };
    Founding {
        cluster: ClusterId([9; 16]),
        title: "model".to_owned(),
        primary: centre(Centre::East, 1, nodes[0]),
        secondary: Some(centre(Centre::West, 11, nodes[1])),
        operators: operators().into(),
        front_ends: Vec::new(),
        back_ends: Vec::new(),
        policy: Policy::default(),
        calendar: calendar(timetable),
        simulated_clock: false,
        clock_offset_ms: 0,
        keys: Vec::new(),
        restored: None,
        rules_version: Some(domain::state::RULES_VERSION),
        witness: None,
    }
}
