//! The events that the controls cause: drills, switchovers, lost centres and moves of the clock.
//!
//! Each uses the calls that operators would make, and returns once the service serves again.

use client::rpc;
use domain::access::approval::Act;
use domain::topology::witness::reinstatement;
use domain::{State, UnixMs};
use proto::operator::v1::centre_service_client::CentreServiceClient;
use proto::operator::v1::node_service_client::NodeServiceClient;
use proto::operator::v1::{
    AssessReinstatementRequest, ChangeNodesRequest, CheckSwitchoverRequest, Session,
    SwitchoverRequest, Verdict,
};

use super::cluster::DevCluster;
use super::controls::ControlError;
use super::ports::Loss;
use crate::commands::cluster::node::change;
use crate::commands::setup::demo::cluster::{PRIMARY, SECONDARY};
use crate::commands::setup::demo::operators::{Operators, check_ready, retry, settled};
use crate::exit::Failure;
use drill::scenario::{Clock, StepError};

const MINUTE_MS: u64 = 60_000;
/// The longest session that a timetable can have.
const DRILL_MINUTES: u64 = 24 * 60;
const REASON: &str = "tidemark dev";

/// The cluster and its operators, for the length of one event.
pub(super) struct Events<'a> {
    cluster: &'a mut DevCluster,
    operators: &'a mut Operators,
    /// The centre that was the secondary when the event began.
    secondary: &'static str,
}

impl<'a> Events<'a> {
    pub(super) fn new(cluster: &'a mut DevCluster, operators: &'a mut Operators) -> Self {
        let (primary, secondary) = if is_primary(&cluster.main_state(), SECONDARY) {
            (SECONDARY, PRIMARY)
        } else {
            (PRIMARY, SECONDARY)
        };
        primary.clone_into(&mut operators.primary);
        Self {
            cluster,
            operators,
            secondary,
        }
    }

    pub(super) async fn advance(self, to: UnixMs) -> Result<(), Failure> {
        // Only the serving centre can move the clock of a drill's branch.
        let centre = self.cluster.due_centre().map(|name| name.to_string());
        let nodes = self.operators.nodes.in_centre(&centre.unwrap_or_default());
        Clock::new(nodes.endpoints().to_vec()).until(to).await?;
        let has_moved =
            async |cluster: &DevCluster| cluster.running().all(|(_, node)| node.time() >= to);
        let awaited = "every node has the new time";
        self.cluster.wait_until(awaited, has_moved).await?;
        self.operators.clock.now().await?;
        self.cluster.wait_until_serving().await
    }

    pub(super) async fn begin_drill(mut self) -> Result<(), ControlError> {
        self.require_both_centres("a drill")?;
        if self.drill().is_some() {
            return Err(ControlError::conflict("a drill has begun already"));
        }
        self.wait_until_protected().await?;
        let (state, now) = (self.cluster.main_state(), self.cluster.time());
        let id = format!("drill-{}", state.header().generation);
        let timetable = drill_timetable(&state, &id, self.secondary, now);
        let timetable = timetable.ok_or_else(|| Failure::internal("no drill fits in today"))?;
        self.operators.set_timetable(timetable).await?;
        self.operators.open_branch(&id).await?;
        self.operators
            .wait_until_serving(&id, self.secondary)
            .await?;
        Ok(self.cluster.wait_until_serving().await?)
    }

    pub(super) async fn end_drill(self) -> Result<(), ControlError> {
        let id = self.drill();
        let id = id.ok_or_else(|| ControlError::conflict("no drill is running"))?;
        let session = Session {
            session: id.clone(),
            centre: self.secondary.to_owned(),
            ..Session::default()
        };
        self.operators.close(&session).await?;
        self.operators.wait_until_closed(&id).await?;
        // The leader may roll over by itself first.
        if let Err(failure) = self.operators.roll_over(&id).await
            && self.drill().is_some()
        {
            return Err(failure.into());
        }
        Ok(self.cluster.wait_until_serving().await?)
    }

    pub(super) async fn switch_over(mut self) -> Result<(), ControlError> {
        self.require_both_centres("a switchover")?;
        if self.drill().is_some() {
            let text = "a drill is running; POST /drill/end first";
            return Err(ControlError::conflict(text));
        }
        self.wait_until_protected().await?;
        let (nodes, to) = (self.operators.at_primary(1)?, self.secondary);
        // The checks use the nodes' reports, which lag behind the previous event.
        let check = async || {
            let centre = to.to_owned();
            let check = rpc!(CentreServiceClient::check_switchover);
            let found = nodes.send(CheckSwitchoverRequest { centre }, check).await?;
            let mut checks = found.checks.into_iter();
            match checks.find(|check| check.verdict() == Verdict::Error) {
                Some(failed) => Err(StepError::from(Failure::internal(failed.text))),
                None => Ok(()),
            }
        };
        retry("the switchover's checks", check).await?;
        let switch = async || {
            let message = SwitchoverRequest {
                request_id: self.operators.clock.request_id(),
                centre: to.to_owned(),
                reason: REASON.to_owned(),
            };
            settled(|| nodes.send(message.clone(), rpc!(CentreServiceClient::switchover))).await
        };
        // A busy machine can miss the time for catching up, which cancels the switchover.
        if switch().await.is_err() && !is_primary(&self.cluster.main_state(), to) {
            switch().await?;
        }
        let has_moved = async |cluster: &DevCluster| is_primary(&cluster.main_state(), to);
        self.cluster.wait_until("the role moves", has_moved).await?;
        Ok(self.cluster.wait_until_serving().await?)
    }

    pub(super) async fn lose(mut self, centre: &str, loss: Loss) -> Result<(), ControlError> {
        if self.is_lost(centre) {
            return Err(ControlError::conflict(format!("{centre} is lost already")));
        }
        self.require_both_centres("a takeover")?;
        // The witness lets only a secondary that has everything take over.
        self.wait_until_protected().await?;
        self.cluster
            .lose(|slot| slot.centre.as_str() == centre, loss)
            .await;
        // Until the survivor has degraded, its writes wait for the lost centre.
        let is_alone = async |cluster: &DevCluster| {
            let state = cluster.main_state();
            !is_primary(&state, centre)
                && state.header().paused_for.is_none()
                && (is_degraded(&state) || reinstatement::awaited(&state).is_some())
        };
        let awaited = "the other centre continues alone";
        self.cluster.wait_until(awaited, is_alone).await?;
        Ok(self.cluster.wait_until_serving().await?)
    }

    pub(super) async fn bring_back(mut self, centre: &str) -> Result<(), ControlError> {
        if !self.is_lost(centre) {
            return Err(ControlError::conflict(format!("{centre} is not lost")));
        }
        self.cluster
            .start(|slot| slot.centre.as_str() == centre)
            .await?;
        if reinstatement::awaited(&self.cluster.main_state()).is_some() {
            Box::pin(self.reinstate(centre)).await?;
        }
        self.wait_until_protected().await?;
        Ok(self.cluster.wait_until_serving().await?)
    }

    pub(super) async fn restart_leader(self) -> Result<(), ControlError> {
        let (leader, _) = self.cluster.wait_for_leader().await?;
        self.cluster.kill(|slot| slot.id == leader).await;
        // The old leader could otherwise win again.
        self.cluster.wait_for_leader().await?;
        self.cluster.start(|slot| slot.id == leader).await?;
        Ok(self.cluster.wait_until_serving().await?)
    }

    /// The leader would do this by itself, but only after a minute, and once a day.
    async fn reinstate(&mut self, centre: &str) -> Result<(), Failure> {
        let are_fenced = async |cluster: &DevCluster| {
            let mut nodes = cluster.running();
            nodes.all(|(slot, node)| slot.centre.as_str() != centre || node.failover().is_fenced())
        };
        let awaited = "the old primary learns of the takeover";
        self.cluster.wait_until(awaited, are_fenced).await?;
        let operators = &*self.operators;
        let assess = async || {
            let message = AssessReinstatementRequest {
                centre: centre.to_owned(),
                dead_node_ids: Vec::new(),
            };
            let assess = rpc!(NodeServiceClient::assess_reinstatement);
            let found = operators.at_primary(1)?.send(message, assess).await?;
            match found.problems.into_values().next() {
                Some(problem) => Err(StepError::from(Failure::internal(problem))),
                None => Ok(found.change.unwrap_or_default()),
            }
        };
        let wanted = retry("the old primary's records", assess).await?;
        let act = Act::Nodes(Box::new(change::read(&wanted)?));
        for number in 1..=2 {
            let approve = async || {
                let message = ChangeNodesRequest {
                    request_id: operators.clock.request_id(),
                    change: Some(wanted.clone()),
                    reason: REASON.to_owned(),
                    dry_run: false,
                    approval: Some(operators.sign(number, &act).await?),
                };
                let change = rpc!(NodeServiceClient::change_nodes);
                Ok::<_, StepError>(operators.at_primary(number)?.send(message, change).await?)
            };
            retry("the reinstatement", approve).await?;
        }
        Ok(())
    }

    /// Waits until the secondary has every write, and would take over.
    async fn wait_until_protected(&mut self) -> Result<(), Failure> {
        let is_in_sync = async |cluster: &DevCluster| {
            let epoch = cluster.main_state().header().epoch;
            cluster.running().all(|(_, node)| {
                let state = node.main().state();
                state.header().epoch == epoch
                    && !is_degraded(&state)
                    && reinstatement::awaited(&state).is_none()
            })
        };
        let awaited = "the secondary has caught up";
        self.cluster.wait_until(awaited, is_in_sync).await?;
        for node in self.operators.nodes.in_centre(self.secondary).endpoints() {
            retry("the secondary and the witness", || check_ready(node)).await?;
        }
        Ok(())
    }

    /// The id of the running drill.
    fn drill(&self) -> Option<String> {
        let state = self.cluster.main_state();
        state.header().paused_for.as_ref().map(ToString::to_string)
    }

    fn is_lost(&self, centre: &str) -> bool {
        let lost = self.cluster.lost();
        lost.iter().any(|name| name.as_str() == centre)
    }

    fn require_both_centres(&self, event: &str) -> Result<(), ControlError> {
        match self.cluster.lost().first() {
            Some(lost) => Err(ControlError::conflict(format!(
                "{event} needs both centres, and {lost} is lost; POST /centres/{lost}/return first"
            ))),
            None => Ok(()),
        }
    }
}

fn is_primary(state: &State, centre: &str) -> bool {
    let primary = state.primary();
    primary.is_some_and(|primary| primary.name.as_str() == centre)
}

fn is_degraded(state: &State) -> bool {
    state.header().protection.degraded_since.is_some()
}

/// An always-open timetable with one drill, which has just begun and lasts about a day.
fn drill_timetable(state: &State, id: &str, centre: &str, now: UnixMs) -> Option<String> {
    let opens = now.minus(now.0 % MINUTE_MS);
    // The business session after a drill is named after the drill's end, so no end may recur.
    let mut ends = (1..=DRILL_MINUTES).map(|minutes| opens.plus(minutes * MINUTE_MS));
    let closes = ends.rfind(|end| state.plans().all(|plan| plan.session.closes != *end))?;
    let zone = &state.calendar().zone;
    let ((date, opens), (last_date, closes)) = (zone.local(opens)?, zone.local(closes)?);
    Some(format!(
        r#"always_open = true

[[day]]
date = {date}
title = "Drill"

[[day.session]]
id = "{id}"
centre = "{centre}"
opens = "{opens}"
closes = "{closes}"
overnight = {overnight}
purpose = "drill"
source = "{REASON}"
"#,
        overnight = last_date != date,
    ))
}
