//! The leader skips a session that cannot run, and ends one whose centre is lost (I14).

use domain::schedule::session::{Command, unattended};
use proto::peer::v1::ClockVerdict;

use super::main_line::{leading_at, rollover_due};
use super::step::step;
use crate::cluster::{Error, Node};

pub(super) async fn round(node: &Node) -> Result<(), Error> {
    let main = node.main();
    let state = main.state();
    let Some(now) = leading_at(node, &main, &state) else {
        return Ok(());
    };
    let has_wrong_clocks = state.header().paused_for.is_some() && {
        let reports = state
            .secondary_nodes()
            .filter_map(|id| node.monitor().recent_report(id));
        let wrong = reports.filter(|one| one.clock_verdict() == ClockVerdict::Off);
        wrong.count() > state.secondary_nodes().count() / 2
    };
    if let Some(plan) = unattended::lost_branch(&state, now, has_wrong_clocks) {
        // A later loss may be a restart, so the ordinary rollover keeps its chance until it is due.
        let was_lost_in_window = state
            .header()
            .protection
            .degraded_since
            .is_some_and(|since| since <= plan.session.closes);
        if was_lost_in_window || rollover_due(plan, &state) <= Some(now) {
            let session = plan.session.id.clone();
            return step(
                node,
                &main,
                Command::AbandonLost {
                    session,
                    has_wrong_clocks,
                },
            )
            .await;
        }
    }
    let mut result = Ok(());
    for (session, cause) in unattended::to_skip(&state, now) {
        if node.unplanned().is_ordered(&session) {
            continue;
        }
        let grant = match cause.needs_grant() {
            true => node.witness().reserve(&state, &session).await.map(Some),
            false => Ok(None),
        };
        result = result.and(match grant {
            Ok(granted_by) => {
                step(
                    node,
                    &main,
                    Command::Skip {
                        session,
                        granted_by,
                    },
                )
                .await
            }
            Err(why) => Err(Error::StepRejected(format!("cannot skip {session}: {why}"))),
        });
    }
    result
}
