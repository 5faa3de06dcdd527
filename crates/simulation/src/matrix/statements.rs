//! Compares each node's status, probe and metrics with what people experience.

use std::sync::Arc;
use std::time::Duration;

use proto::operator::v1::{GetStatusRequest, GetStatusResponse, LostPart, Verdict};
use server::edge::Edge;
use server::health::prediction::{self, DrillState, LossFacts, SecondaryState, WitnessState};
use server::health::probes;

use super::{Cell, Site, Situation};
use crate::operator;
use crate::people::slots;
use crate::world::Shared;

/// A node's latest statements.
#[derive(Default)]
pub(crate) struct Statement {
    is_serving: bool,
    is_report_wanted: bool,
    /// The status and the metrics.
    report: Option<(GetStatusResponse, String)>,
}

/// Reads a node's statements for as long as it runs.
pub(crate) async fn observe(id: u64, edge: Edge, shared: Arc<Shared>) {
    shared.statements().remove(&id);
    loop {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let is_report_wanted = {
            let mut all = shared.statements();
            let own = all.entry(id).or_default();
            own.is_serving = probes::open_session(&edge).is_ok();
            std::mem::take(&mut own.is_report_wanted)
        };
        let report =
            match is_report_wanted.then(|| operator::request(&edge, GetStatusRequest::default())) {
                Some(Ok(call)) => call.await.ok().zip(server::simulated::metrics(&edge).ok()),
                Some(Err(_)) | None => None,
            };
        shared.statements().entry(id).or_default().report = report;
    }
}

/// The running nodes whose `/serving` probe succeeds.
pub(super) fn serving(shared: &Shared) -> Vec<u64> {
    let all = shared.statements();
    shared
        .nodes()
        .into_keys()
        .filter(|id| all.get(id).is_some_and(|one| one.is_serving))
        .collect()
}

/// Checks that the status would have predicted `survivor`, the centre that the matrix requires to run
/// the main line without operators.
///
/// # Errors
/// The prediction, if it differs.
pub(super) fn check_prediction(cell: Cell, survivor: Option<Site>) -> Result<(), String> {
    let (secondary_state, witness) = if cell.situation == Situation::Degraded {
        (SecondaryState::Behind, WitnessState::GrantsDegrade)
    } else if cell.situation == Situation::JustPromoted {
        (SecondaryState::Missing, WitnessState::GrantsDegrade)
    } else {
        (SecondaryState::InSync, WitnessState::PromotesSecondary)
    };
    let is_stopped = cell.stops(Site::Primary);
    // A primary that may degrade survives its isolation.
    let part = match cell.site {
        Site::Witness => LostPart::Witness,
        Site::Primary | Site::Secondary if !cell.loses_a_centre() => return Ok(()),
        Site::Primary if is_stopped || secondary_state == SecondaryState::InSync => {
            LostPart::Primary
        }
        Site::Secondary if cell.stops(Site::Secondary) => LostPart::Secondary,
        Site::Primary | Site::Secondary => LostPart::Link,
    };
    let predictions = prediction::predict(&LossFacts {
        primary: "primary",
        secondary: "secondary",
        secondary_state,
        mode: cell.protection,
        witness,
        drill: DrillState::None,
        ends_lost_drills: true,
        reach: prediction::WitnessReach::Both,
        code_pause_seconds: 37,
        operators: 2,
    });
    let Some(found) = predictions.iter().find(|one| one.part() == part) else {
        return Ok(());
    };
    let predicted = [("primary", Site::Primary), ("secondary", Site::Secondary)]
        .into_iter()
        .find(|(name, _)| found.operator_count == 0 && *name == found.serving_centre);
    if predicted.map(|(_, site)| site) == survivor {
        return Ok(());
    }
    Err(format!(
        "{survivor:?} must survive, but the prediction is {found:?}"
    ))
}

/// The facts that follow from a cell and from the people's logins.
pub(super) struct Truth {
    /// The machines of the centre at which people log in.
    pub(super) serving: Vec<u64>,
    /// Whether a session is due, and nobody can log in.
    pub(super) is_down: bool,
    /// Whether the first primary acknowledges writes alone.
    pub(super) is_unprotected: bool,
    /// The nodes that must know all this. The others must only not claim to serve.
    pub(super) informed: Vec<u64>,
    /// The nodes that can call the first primary.
    pub(super) near_primary: Vec<u64>,
}

impl Truth {
    /// # Errors
    /// The first false or missing statement.
    pub(super) fn check(&self, shared: &Shared) -> Result<(), String> {
        let mut all = shared.statements();
        all.values_mut().for_each(|one| one.is_report_wanted = true);
        shared.nodes().into_keys().try_for_each(|id| {
            let statement = all.entry(id).or_default();
            let (status, metrics) = statement
                .report
                .as_ref()
                .ok_or(format!("node {id} has no status"))?;
            match self.false_part(id, statement.is_serving, status, metrics) {
                Some(part) => Err(format!(
                    "node {id} is wrong in {part}: {}; {:?}",
                    status.summary, status.reasons
                )),
                None => Ok(()),
            }
        })
    }

    fn false_part(
        &self,
        id: u64,
        probe: bool,
        status: &GetStatusResponse,
        metrics: &str,
    ) -> Option<&'static str> {
        let is_set = |name: &str| metrics.contains(&format!("\ntidemark_{name} 1\n"));
        let claimed = status.centres.iter().filter(|centre| centre.serving);
        let claimed: Vec<u64> = claimed.flat_map(|centre| slots(&centre.centre)).collect();
        // A replaced primary only names its successor, and an empty node has no timetable.
        let is_empty = status
            .reasons
            .iter()
            .any(|one| one.contains("not initialised yet"));
        let knows = self.informed.contains(&id) && status.promoted_centre.is_empty() && !is_empty;
        let promises_no_loss = status
            .promotion
            .as_ref()
            .is_some_and(|one| one.loses_nothing || one.loses_nothing_if_fenced);
        let parts = [
            ("its probe", probe != self.serving.contains(&id)),
            ("the metric serving", is_set("serving") != probe),
            (
                "the serving centre",
                claimed != self.serving && (knows || !claimed.is_empty()),
            ),
            (
                "service_down",
                knows && is_set("service_down") != self.is_down,
            ),
            (
                "protection_degraded",
                knows
                    && self.is_unprotected
                    && self.near_primary.contains(&id)
                    && !is_set("protection_degraded"),
            ),
            ("the outlook", self.is_unprotected && promises_no_loss),
            (
                "its verdict",
                (self.is_down || self.is_unprotected) && status.verdict() == Verdict::Ok,
            ),
        ];
        parts
            .into_iter()
            .find(|(_, is_false)| *is_false)
            .map(|(part, _)| part)
    }
}
