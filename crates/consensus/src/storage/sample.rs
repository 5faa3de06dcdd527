//! Entries and lines for this crate's tests.

use std::collections::{BTreeMap, BTreeSet};

use domain::access::policy::Policy;
use domain::directory::account;
use domain::directory::participant::Participant;
use domain::schedule::calendar::Calendar;
use domain::state::{RULES_VERSION, State};
use domain::topology::cluster::{self, Centre, Founding};
use domain::{
    Actor, CentreName, ClusterId, Command, Envelope, LineId, LineRef, LogId, NodeId, OperatorId,
    ParticipantId, UnixMs,
};
use openraft::EntryPayload;

use crate::storage::frame;
use crate::storage::raft::{Entry, Members, Peer, Proposed, log_id, raft_log_id};

pub(crate) const START: u64 = 1_686_391_200_000;

pub(crate) fn cluster() -> ClusterId {
    ClusterId([7; 16])
}

pub(crate) fn main_line() -> LineRef {
    LineRef {
        cluster: cluster(),
        line: LineId::Main,
        epoch: 1,
    }
}

pub(crate) fn at(index: u64) -> LogId {
    LogId {
        term: 1,
        node: 1,
        index,
    }
}

pub(crate) fn blank(index: u64) -> Entry {
    Entry {
        log_id: raft_log_id(at(index)),
        payload: EntryPayload::Blank,
    }
}

pub(crate) fn members(index: u64) -> Entry {
    let peer = Peer {
        address: "a:1".to_owned(),
        centre: "east".to_owned(),
    };
    let members = Members {
        configs: vec![BTreeSet::from([1])],
        nodes: BTreeMap::from([(1, peer)]),
    };
    Entry {
        log_id: raft_log_id(at(index)),
        payload: EntryPayload::Membership(members.try_into().unwrap()),
    }
}

pub(crate) fn normal(index: u64, envelope: Envelope) -> Entry {
    Entry {
        log_id: raft_log_id(at(index)),
        payload: EntryPayload::Normal(Proposed::from(envelope)),
    }
}

fn envelope(index: u64, actor: Actor, command: Command) -> Envelope {
    Envelope {
        at: UnixMs(START + index * 1000),
        actor,
        line: LineId::Main,
        request: None,
        command,
        address: None,
    }
}

/// The entry that bootstraps a cluster.
pub(crate) fn bootstrap(index: u64) -> Entry {
    let founding = Founding {
        cluster: cluster(),
        title: "sample".to_owned(),
        primary: Centre {
            name: CentreName::parse("east").unwrap(),
            nodes: vec![cluster::Node {
                id: domain::NodeId(1),
                address: "127.0.0.1:1".to_owned(),
            }],
        },
        secondary: None,
        operators: ["ann", "ben"]
            .map(|name| cluster::Operator {
                id: domain::OperatorId::parse(name).unwrap(),
                key: cluster::KeyPin([name.as_bytes()[0]; 32]),
            })
            .to_vec(),
        front_ends: Vec::new(),
        back_ends: Vec::new(),
        policy: Policy::default(),
        calendar: Calendar::default(),
        simulated_clock: false,
        clock_offset_ms: 0,
        keys: Vec::new(),
        restored: None,
        rules_version: Some(domain::state::RULES_VERSION),
        witness: None,
    };
    let command = Command::Cluster(cluster::Command::Found(Box::new(founding)));
    normal(index, envelope(index, Actor::Node(NodeId(1)), command))
}

/// An entry that adds a new participant, with a title of `title_bytes` bytes.
pub(crate) fn add_participant(index: u64, title_bytes: usize) -> Entry {
    let id = ParticipantId::parse(&format!("C{index}")).unwrap();
    let command = Command::Account(account::Command::SetParticipant {
        participant: Participant::new(id, "x".repeat(title_bytes)),
        new: true,
        seen: None,
    });
    let operator = Actor::Operator(OperatorId::parse("op1").unwrap());
    normal(index, envelope(index, operator, command))
}

/// An entry that switches to a newer version of the rules for applying entries than this binary
/// has.
pub(crate) fn raise_rules(index: u64) -> Entry {
    let to = RULES_VERSION + 1;
    let command = Command::Cluster(cluster::Command::RaiseRules { to });
    normal(index, envelope(index, Actor::Node(NodeId(1)), command))
}

/// A blank entry, the bootstrap entry, and a new participant for each further index below `end`.
pub(crate) fn history(end: u64) -> Vec<Entry> {
    (0..end)
        .map(|index| match index {
            0 => blank(0),
            1 => bootstrap(1),
            index => add_participant(index, 20),
        })
        .collect()
}

/// Applies main-line entries to an empty state, and returns the result.
pub(crate) fn state_after(entries: Vec<Entry>) -> State {
    let mut state = State::unfounded();
    for entry in entries {
        let at = log_id(&entry.log_id);
        if let EntryPayload::Normal(proposed) = entry.payload {
            domain::apply(&mut state, &LineId::Main, at, &proposed.0);
        }
    }
    state
}

/// A length-prefixed record with the next format version, which this binary cannot read.
pub(crate) fn newer_version_frame(context: &[u8], payload: &[u8]) -> Vec<u8> {
    let framed = frame::wrap_as_version(frame::VERSION + 1, context, payload);
    let length = u32::try_from(framed.len()).unwrap().to_le_bytes();
    [length.as_slice(), framed.as_slice()].concat()
}

/// Replaces the first byte of `name` in `encoded`, so that this binary does not know the name.
pub(crate) fn with_unknown(encoded: &[u8], name: &str) -> Vec<u8> {
    let mut parts = encoded.windows(name.len());
    let at = parts.position(|part| part == name.as_bytes()).unwrap();
    let mut other = encoded.to_vec();
    other[at] = b'?';
    other
}

/// Whether an error message advises restarting with the newer version, and reports no damage.
pub(crate) fn reports_newer_version(message: &str) -> bool {
    let mentions = |words: &str| message.contains(words);
    mentions("restart with that version") && !mentions("damaged") && !mentions("restore")
}
