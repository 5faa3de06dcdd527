//! An old primary comes back: what it alone has is kept apart, and its nodes join under fresh ids
//! (LINES.md, "Reinstate").

use std::collections::BTreeSet;

use consensus::Node;
use domain::audit::Verdict;
use domain::topology::centre::Command;
use domain::topology::centre::nodes::Change;
use domain::topology::cluster;
use domain::{NodeId, State};

use super::{Acted, both};
use crate::client::Mark;
use crate::world::Shared;

/// Most records of a tail: more than clients of one run ask for.
const RECORDS_MAX: usize = 100_000;

/// Brings the nodes of the centre back that has none, if there is one.
pub(super) async fn reinstate(node: &Node, shared: &Shared, state: &State) -> Acted {
    let Some(centres) = state.centres() else {
        return Ok(None);
    };
    let gone = centres.secondary.as_ref();
    let Some(centre) = gone.filter(|centre| centre.nodes.is_empty()) else {
        return Ok(None);
    };
    let mut places = BTreeSet::new();
    // Of two lives at one place the last is there.
    let lives = centres.retired.iter().rev();
    let lives = lives.filter(|(id, was)| was.centre == centre.name && places.insert(id.place()));
    let lives: Vec<_> = lives.collect();
    let asked = lives.iter().map(|(id, _)| **id).collect();
    let found = node.find_tail(asked).await;
    let tail = found.map_err(|error| error.to_string())?.tail;
    if tail.read.len() <= lives.len() / 2 {
        return Err("too few of the old primary's nodes can be read".to_owned());
    }
    let keepers: Vec<NodeId> = centres.primary.nodes.iter().map(|node| node.id).collect();
    let wanted = keepers.len() / 2 + 1;
    let kept = node.have_tail_kept(&tail, keepers).await;
    if kept.len() < wanted || !kept.contains(&node.id()) {
        return Err("too few nodes keep what would be dropped".to_owned());
    }
    let rows = node.kept_tail(&tail, tail.from, RECORDS_MAX).await;
    let rows = rows.map_err(|error| error.to_string())?;
    let done = rows.iter().filter(|row| row.verdict == Verdict::Done);
    let marks: BTreeSet<Mark> = done.filter_map(Mark::of).collect();
    let dropped = marks.len();
    shared.desk().promotions.dropped.insert(tail.epoch, marks);
    shared.note(&format!(
        "{} records of epoch {} are kept apart, {dropped} marks",
        tail.records(),
        tail.epoch
    ));
    let add = lives.iter().map(|(id, was)| cluster::Node {
        id: centres.next_at(**id),
        address: was.address.clone(),
    });
    let change = Change {
        centre: centre.name.clone(),
        add: add.collect(),
        remove: BTreeSet::new(),
        tail: Some(Box::new(tail)),
    };
    let reason = "chance".to_owned();
    let change = Box::new(change);
    let command = domain::Command::Centre(Command::ChangeNodes { change, reason });
    both(node, &command).await?;
    Ok(Some("brought an old primary back"))
}
