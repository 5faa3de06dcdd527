//! The operators' actions while all clocks run ahead: they write an entry with the wrong time, and
//! later repair the main line's clock.

use consensus::Node;
use domain::Command;
use domain::schedule::clock_repair::ClockRepair;
use domain::topology::cluster;

use super::{ActionResult, propose_as};
use crate::world::Shared;

/// The phase of the test in which all clocks run hours ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClockIncident {
    /// The clocks are wrong, and nothing has been written yet.
    Unnoticed,
    /// An entry was committed while the clocks were wrong.
    Written,
    /// The clocks are correct again.
    Corrected,
}

pub(super) async fn turn(node: &Node, shared: &Shared, incident: ClockIncident) -> ActionResult {
    let main = node.main();
    let now = node.time();
    match incident {
        ClockIncident::Unnoticed => {
            let calendar = Box::new(main.state().calendar().clone());
            propose_as(node, "op1", Command::SetCalendar(calendar)).await?;
            shared.operators().clock_incident = Some(ClockIncident::Written);
            Ok(Some("wrote while all clocks were ahead"))
        }
        ClockIncident::Corrected
            if main.clock_is_ok() && main.state().clock_ahead_ms(now).is_some() =>
        {
            let repair = cluster::Command::RepairClock(ClockRepair {
                to: now,
                wrong_from: now,
                reason: "all clocks were ahead".to_owned(),
            });
            propose_as(node, "op1", Command::Cluster(repair)).await?;
            Ok(Some("repaired the clock"))
        }
        ClockIncident::Written | ClockIncident::Corrected => Ok(None),
    }
}
