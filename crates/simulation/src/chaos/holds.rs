//! Holds and releases each direction of a leader's connections, for long enough that the others
//! elect a successor. The old leader then receives responses from before the election.

use std::collections::BTreeMap;

use consensus::simulated::dice;

use crate::world::net::{self, Direction, Flow};
use crate::world::{World, all};

/// The flows stop within this time.
const STOP_MS_MAX: u64 = 600;
/// They resume in this range: after an election, and mostly before the connections time out.
const RESUME_MS: (u64, u64) = (2_500, 4_000);
/// The flows of one kind stop and resume at about the same time. They differ by at most this much.
const JITTER_MS_MAX: u64 = 150;

enum Change {
    Hold(Flow),
    Release(Flow),
    OnlyReadAt(Vec<u64>),
}

/// The scheduled changes, by time.
#[derive(Default)]
pub(super) struct HoldSchedule(BTreeMap<u64, Vec<Change>>);

impl HoldSchedule {
    /// Draws the times for every flow to and from `node`, and returns when the last one resumes.
    pub(super) fn surround(&mut self, node: u64, now: u64) -> u64 {
        // Only the loss of the leader's requests causes an election. They usually stop last, so that
        // as much as possible is in flight then.
        let cut = if dice::once_in(5) {
            now + dice::below(STOP_MS_MAX)
        } else {
            now + STOP_MS_MAX + JITTER_MS_MAX
        };
        for calls_out in [true, false] {
            for direction in [Direction::Requests, Direction::Responses] {
                let stop = if calls_out && direction == Direction::Requests {
                    cut
                } else {
                    now + dice::below(STOP_MS_MAX)
                };
                let resume = now + dice::between(RESUME_MS.0, RESUME_MS.1);
                for other in all().filter(|other| *other != node) {
                    let flow = if calls_out {
                        Flow::new(node, other, direction)
                    } else {
                        Flow::new(other, node, direction)
                    };
                    self.add(
                        stop + dice::below(JITTER_MS_MAX),
                        Change::Hold(flow.clone()),
                    );
                    self.add(resume + dice::below(JITTER_MS_MAX), Change::Release(flow));
                }
            }
        }
        let end = now + RESUME_MS.1 + JITTER_MS_MAX;
        // A leader that keeps appending behaves differently from one that only serves reads.
        if !dice::once_in(4) {
            self.add(cut, Change::OnlyReadAt(vec![node]));
            self.add(end, Change::OnlyReadAt(Vec::new()));
        }
        end
    }

    fn add(&mut self, at: u64, change: Change) {
        self.0.entry(at).or_default().push(change);
    }

    /// Makes the changes that are due by `now`.
    pub(super) fn advance(&mut self, world: &World, now: u64) {
        let due = self.0.extract_if(..=now, |_, _| true);
        for change in due.flat_map(|(_, changes)| changes) {
            match change {
                Change::Hold(flow) => {
                    world.shared.note(&format!("holding {flow:?}"));
                    net::hold(flow);
                }
                Change::Release(flow) => {
                    world.shared.note(&format!("releasing {flow:?}"));
                    net::release(&flow);
                }
                Change::OnlyReadAt(nodes) => world.shared.only_read_at(&nodes),
            }
        }
    }
}
