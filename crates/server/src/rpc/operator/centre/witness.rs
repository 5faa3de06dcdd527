//! The handler that adds, replaces, removes or overrides the witness.
//!
//! A forced change is for a primary that has lost both the witness and the secondary. No read is
//! confirmed then, so it is checked against this node's own state, and again when it is applied.

use consensus::Line;
use consensus::replication::line;
use consensus::replication::transport::wire;
use domain::schedule::session::Fencing;
use domain::topology::protection::{Mode, quorum};
use domain::topology::witness::{self, Change, Grant, Record, Settings, Tenure};
use domain::{Answer, CentreName, LineId, NodeId, Rejection, State};
use proto::operator::v1 as operator;
use proto::operator::v1::WitnessAction;
use proto::peer::v1 as peer;
use tokio::time::{Duration, sleep};

use super::fence;
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::approvals::{self, ApprovalRequest, approval_request};
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge, WriteMode};
use crate::transport::gate::ReadConsistency;

/// A secondary that follows the leader receives an entry within this time.
const FOLLOW_MAX: Duration = Duration::from_millis(500);

pub(super) async fn change(
    edge: &Edge,
    call: RpcCall<operator::ChangeWitnessRequest>,
) -> Result<operator::ChangeWitnessResponse, Refusal> {
    if call.body.action() == WitnessAction::PauseReinstatement {
        return Box::pin(pause_reinstatement(edge, &call)).await;
    }
    let request = WitnessChange {
        edge,
        call: &call,
        approval: approval_request(edge, &call)?,
        change: read_change(&call.body)?,
        reason: call.reason(&call.body.reason)?,
        line: edge.router().line(&call)?,
    };
    let (approval_count, needed_count) = match request.change.fencing() {
        None => Box::pin(request.approve()).await?,
        Some(fencing) => {
            let counts = Box::pin(request.force(fencing)).await;
            // Nothing waited for the secondary. A degraded line's responses are flagged anyway.
            if !is_degraded(&request.line.state()) {
                let _already_set = call.read_consistency.set(ReadConsistency::Local);
            }
            counts?
        }
    };
    Ok(operator::ChangeWitnessResponse {
        approval_count,
        needed_count,
    })
}

async fn pause_reinstatement(
    edge: &Edge,
    call: &RpcCall<operator::ChangeWitnessRequest>,
) -> Result<operator::ChangeWitnessResponse, Refusal> {
    let key = call.key(&call.body.request_id, edge.keyring())?;
    let command = witness::Command::PauseReinstatement(call.reason(&call.body.reason)?);
    let request = (Some(key), WriteMode::from_flag(call.body.validate_only));
    let line = edge.router().line(call)?;
    edge.propose_or_validate(
        call,
        &line,
        request,
        domain::Command::Witness(Box::new(command)),
    )
    .await?;
    Ok(operator::ChangeWitnessResponse::default())
}

fn read_change(body: &operator::ChangeWitnessRequest) -> Result<Change, Refusal> {
    let fencing = fence::read_fencing(body.fence, body.accept_split_brain)?;
    let (field, should_be) = match (body.action(), &body.settings, fencing) {
        (WitnessAction::Set, Some(settings), None) => {
            return convert::witness::read_settings(settings).map(Change::Set);
        }
        (WitnessAction::Remove, None, _) => return Ok(Change::Remove(fencing)),
        (WitnessAction::Override, None, Some(fencing)) => return Ok(Change::Override(fencing)),
        (WitnessAction::Unspecified | WitnessAction::PauseReinstatement, ..) => {
            (Field::Required("action"), "set")
        }
        (WitnessAction::Set, None, _) => (Field::Required("settings"), "set"),
        (WitnessAction::Set, Some(_), Some(_)) => (
            Field::Other("action"),
            "a removal or an override if fence or accept_split_brain is set",
        ),
        (WitnessAction::Remove | WitnessAction::Override, Some(_), _) => (
            Field::Other("settings"),
            "unset for a removal or an override",
        ),
        (WitnessAction::Override, None, None) => (
            Field::Other("fence"),
            "set for an override, unless accept_split_brain is",
        ),
    };
    Err(Refusal::malformed(field, should_be))
}

/// A parsed `ChangeWitness` call.
struct WitnessChange<'a> {
    edge: &'a Edge,
    call: &'a RpcCall<operator::ChangeWitnessRequest>,
    approval: ApprovalRequest<'a>,
    change: Change,
    reason: String,
    line: Line,
}

impl WitnessChange<'_> {
    fn command(&self, is_fenced: bool) -> domain::Command {
        domain::Command::Witness(Box::new(witness::Command::Change {
            change: self.change.clone(),
            reason: self.reason.clone(),
            is_fenced,
        }))
    }

    fn signed(&self, is_fenced: bool) -> Result<domain::Command, Refusal> {
        let (state, approval) = (self.line.state(), self.approval.approval);
        let command = self.command(is_fenced);
        approvals::attach_approval(self.edge, self.call, &state, approval, command)
    }

    /// Applies the command to a copy of this node's state, and returns the approval counts.
    fn validate(&self, command: domain::Command) -> Result<(u32, u32), Refusal> {
        let (edge, key) = (self.edge, Some(self.approval.key));
        let applied = edge.validate(self.call, (&self.line, self.line.state()), key, command)?;
        counts(&applied.answer)
    }

    /// Validates everything but the signature, and returns whether the request has been executed
    /// before. Only a retry succeeds without a signature, because it gets the recorded result.
    fn is_retry(&self) -> Result<bool, Refusal> {
        match self.validate(self.command(true)) {
            Ok(_) => Ok(true),
            Err(refusal) if refusal.is(&Rejection::ApprovalUnsigned) => Ok(false),
            Err(refusal) => Err(refusal),
        }
    }

    /// Submits an approval that waits for the secondary like any other write.
    async fn approve(&self) -> Result<(u32, u32), Refusal> {
        let read = self.edge.router().read_latest(self.call).await;
        let (_, state) = read.map_err(|refusal| self.explain_stopped(refusal))?;
        let current = state.witness().map(|current| current.settings());
        if let (Change::Set(new), Some(old)) = (&self.change, current)
            && new == old
            && let Some(Err(why)) = self.edge.node().witness().contact()
            && why == witness::Refusal::WentBack.to_string()
        {
            let next = "create a witness with a new key: tidemark witness init";
            return Err(check_failed(why, next));
        }
        if !self.is_retry()?
            && let Change::Set(new) = &self.change
        {
            self.check_witness(current, new).await?;
        }
        approvals::approve(self.edge, self.call, self.approval, self.command(false)).await
    }

    /// Checks that a new witness can be used. The current one may be down.
    async fn check_witness(&self, old: Option<&Settings>, new: &Settings) -> Result<(), Refusal> {
        if old.is_some_and(|old| (old.key, &old.address) == (new.key, &new.address)) {
            return Ok(());
        }
        let Err(why) = self.edge.node().witness().probe(new).await else {
            return Ok(());
        };
        let (node, address) = (self.edge.node().id(), &new.address);
        Err(check_failed(
            format!("node {node} cannot use the witness at {address}: {why}"),
            "start it with tidemark witness serve, and check --address and --key",
        ))
    }

    /// Explains a failed read, if only a forced change can end the outage.
    fn explain_stopped(&self, refusal: Refusal) -> Refusal {
        let state = self.line.state();
        let is_stopped = matches!(
            refusal,
            Refusal::Line(line::Error::SecondaryUnreachable | line::Error::NoLeader)
        ) && self.edge.router().has_leader(&self.line)
            && state.policy().protection != Mode::Strict
            && (state.witness().is_some() || state.header().protection.witnessed_until > 0);
        if !is_stopped {
            return refusal;
        }
        check_failed(
            "the primary has stopped: the secondary is not responding, and the witness has not let \
             the primary degrade",
            "bring either of them back, or first run tidemark witness override with --fence or \
             --accept-split-brain",
        )
    }

    /// Submits an approval without waiting for the secondary. The deciding one fences it first.
    async fn force(&self, fencing: Fencing) -> Result<(u32, u32), Refusal> {
        let edge = self.edge;
        let secondary = self.secondary()?;
        if self.line.state().policy().protection == Mode::Strict {
            return Err(check_failed(
                "under strict, the primary never continues without the secondary",
                &format!("bring back a majority of the nodes of {secondary}"),
            ));
        }
        let instead = "two operators run the command with --accept-split-brain in place of --fence";
        if !self.is_retry()? {
            self.check_needed(&secondary).await?;
            if fencing == Fencing::Hook {
                fence::fence_secondary(edge, &secondary, WriteMode::ValidateOnly, instead).await?;
            }
        }
        if self.approval.write_mode == WriteMode::ValidateOnly {
            edge.reads().record_dry_run(self.call, &self.line.state())?;
            return match self.approval.approval {
                Some(_) => self.validate(self.signed(true)?),
                None => Ok((0, self.line.state().policy().approvals)),
            };
        }
        // Fencing powers a centre off, so validate the approval first. Of the valid approvals, only
        // a new, deciding one is rejected without the fence.
        self.validate(self.signed(true)?)?;
        let is_fenced = fencing == Fencing::Hook && self.validate(self.signed(false)?).is_err();
        let command = self.signed(is_fenced)?;
        if is_fenced {
            fence::fence_secondary(edge, &secondary, WriteMode::Commit, instead).await?;
        }
        let key = Some(self.approval.key);
        let applied = edge.propose(self.call, &self.line, key, command).await?;
        counts(&applied.answer)
    }

    /// Returns the secondary's name. Fails unless this node is at the primary.
    fn secondary(&self) -> Result<CentreName, Refusal> {
        let (node, state) = (self.edge.node(), self.line.state());
        let rejected = |rejection| Refusal::rejected(rejection, self.edge.now(&state));
        let centres = state.centres();
        let centres = centres.ok_or_else(|| rejected(Rejection::NotFounded))?;
        let promoted = self.edge.router().superseded();
        let serving = promoted.unwrap_or_else(|| centres.primary.name.clone());
        if !node.is_at(&serving) {
            let id = node.id();
            let message =
                format!("node {id} is not at the primary, {serving}; nothing was changed");
            let refusal = rejected(Rejection::CentreNotServing { serving });
            return Err(refusal.explained(Some(message), "choose one of its nodes with --node"));
        }
        let secondary = centres.secondary.as_ref().map(|centre| centre.name.clone());
        secondary.ok_or_else(|| check_failed("the cluster has one centre", "tidemark status"))
    }

    /// Refuses a forced change that the primary does not need, or that cannot make it resume.
    async fn check_needed(&self, secondary: &CentreName) -> Result<(), Refusal> {
        let (node, state) = (self.edge.node(), self.line.state());
        let not_needed = |why: String| {
            check_failed(
                format!("the primary needs no override: {why}"),
                "check tidemark status. To remove the witness, leave out --fence and \
                 --accept-split-brain",
            )
        };
        // The witness cannot help until the secondary knows that its predecessor was dismissed.
        let is_dismissing = state.header().protection.witnessed_until > 0;
        if is_degraded(&state) && !is_dismissing {
            return Err(not_needed("replication is already degraded".to_owned()));
        }
        sleep(FOLLOW_MAX).await;
        let responded = node.monitor().poll_peers().await;
        let leader = self.line.leader();
        let Some(leader) = leader.filter(|_| self.edge.router().has_leader(&self.line)) else {
            return Err(Refusal::Line(line::Error::NoLeader));
        };
        let reports: Vec<peer::LineStatus> = state
            .secondary_nodes()
            .filter(|id| responded.contains(id))
            .filter_map(|id| main_line(node.monitor().statuses().latest(id)?.1))
            .collect();
        let record = match state.witness() {
            Some(current) => node.witness().probe(current.settings()).await.ok(),
            None => None,
        };
        let sides = OtherSides {
            record: record.map(|signed| signed.record),
            reports,
        };
        let tenure = witness::tenure(&state).ok_or(line::Error::NoLeader)?;
        let following = sides.following(leader, state.header().applied.index);
        if sides.show_successor(&tenure) {
            Err(check_failed(
                format!("{secondary} has taken over as the primary"),
                "check tidemark status at one of its nodes, and see docs/runbooks/witness.md",
            ))
        } else if following >= quorum(state.secondary_nodes().count()) {
            Err(not_needed(format!("{secondary} is following it")))
        } else if !is_dismissing && sides.would_grant_degrade(&tenure) {
            Err(not_needed(format!(
                "node {} reaches the witness, which lets the leader, node {leader}, degrade",
                node.id()
            )))
        } else {
            Ok(())
        }
    }
}

/// The responses of the witness and the secondary to a node of the primary.
struct OtherSides {
    /// The witness's record, if it is usable.
    record: Option<Record>,
    /// The main line at each node of the secondary that responded.
    reports: Vec<peer::LineStatus>,
}

impl OtherSides {
    /// Whether either side knows of a later primary. Fencing would then stop the serving centre.
    fn show_successor(&self, own: &Tenure) -> bool {
        let mut lines = self.reports.iter().filter_map(|main| main.line.as_ref());
        let known = self.record.as_ref().and_then(|one| one.tenure.as_ref());
        lines.any(|line| line.epoch > own.epoch)
            || known.is_some_and(|known| {
                (known.epoch, known.generation) > (own.epoch, own.generation)
                    && known.primary != own.primary
            })
    }

    /// Counts the nodes that follow `leader`, and have the log up to `index`.
    fn following(&self, leader: NodeId, index: u64) -> usize {
        let reports = self.reports.iter();
        reports
            .filter(|main| main.running && main.leader == leader.0 && main.last_log_index >= index)
            .count()
    }

    fn would_grant_degrade(&self, own: &Tenure) -> bool {
        let record = self.record.as_ref();
        record.is_some_and(|record| !record.grants(Grant::Promote, own))
    }
}

fn main_line(status: peer::GetNodeStatusResponse) -> Option<peer::LineStatus> {
    status.lines.into_iter().find(|one| {
        wire::read_line_ref(one.line.clone()).is_ok_and(|named| named.line == LineId::Main)
    })
}

fn is_degraded(state: &State) -> bool {
    state.header().protection.degraded_since.is_some()
}

fn counts(answer: &Answer) -> Result<(u32, u32), Refusal> {
    let Answer::Approved { have, need } = answer else {
        return Err(edge::unexpected(answer));
    };
    Ok((*have, *need))
}

fn check_failed(text: impl Into<String>, next: &str) -> Refusal {
    let (check, text) = ("witness".to_owned(), text.into());
    Refusal::CheckFailed { check, text }.explained(None, next)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    fn tenure(epoch: u64, primary: &str) -> Tenure {
        Tenure {
            epoch,
            generation: 0,
            primary: CentreName::parse(primary).unwrap(),
        }
    }

    fn report(epoch: u64, leader: u64, last_log_index: u64) -> peer::LineStatus {
        peer::LineStatus {
            line: Some(peer::LineRef {
                epoch,
                ..peer::LineRef::default()
            }),
            running: true,
            leader,
            last_log_index,
            ..peer::LineStatus::default()
        }
    }

    #[test]
    fn only_a_removal_or_an_override_is_forced_and_an_override_always_is() {
        use WitnessAction::{Override, Remove, Set, Unspecified};
        let read = |action: WitnessAction, has_settings: bool, fence, accept_split_brain| {
            let body = operator::ChangeWitnessRequest {
                action: action.into(),
                settings: has_settings.then(operator::WitnessSettings::default),
                fence,
                accept_split_brain,
                ..operator::ChangeWitnessRequest::default()
            };
            read_change(&body).map_err(Refusal::reason)
        };
        assert_eq!(read(Remove, false, false, false), Ok(Change::Remove(None)));
        assert_eq!(
            read(Remove, false, true, false),
            Ok(Change::Remove(Some(Fencing::Hook)))
        );
        assert_eq!(
            read(Override, false, false, true),
            Ok(Change::Override(Fencing::SplitBrainAccepted))
        );
        for (result, field) in [
            (read(Override, false, false, false), "FENCE"),
            (read(Override, false, true, true), "FENCE"),
            (read(Set, true, true, false), "ACTION"),
            (read(Unspecified, false, false, false), "ACTION"),
            (read(Set, false, false, false), "SETTINGS"),
            (read(Remove, true, false, false), "SETTINGS"),
        ] {
            assert_eq!(result, Err(format!("MALFORMED_{field}")));
        }
    }

    #[test]
    fn a_frozen_stalled_or_leaderless_node_does_not_follow() {
        let frozen = peer::LineStatus {
            running: false,
            ..report(1, 2, 40)
        };
        let sides = OtherSides {
            record: None,
            reports: vec![report(1, 2, 40), report(1, 2, 39), report(1, 0, 40), frozen],
        };
        assert_eq!(sides.following(NodeId(2), 40), 1);
        assert!(!sides.would_grant_degrade(&tenure(1, "east")));
    }

    #[test]
    fn a_claim_can_be_overridden_but_a_completed_promotion_cannot() {
        let east = tenure(1, "east");
        let verdicts = |tenure: Option<Tenure>, grant, reports| {
            let record = Some(Record {
                sequence: 9,
                tenure,
                grant,
            });
            let sides = OtherSides { record, reports };
            (
                sides.show_successor(&east),
                sides.would_grant_degrade(&east),
            )
        };
        let (own, claim) = (|| Some(east.clone()), Some(Grant::Promote));
        assert_eq!(verdicts(None, None, vec![]), (false, true));
        assert_eq!(verdicts(own(), None, vec![]), (false, true));
        assert_eq!(verdicts(own(), claim, vec![]), (false, false));
        assert!(verdicts(own(), claim, vec![report(2, 4, 3)]).0);
        assert!(verdicts(Some(tenure(2, "west")), Some(Grant::Degrade), vec![]).0);
    }
}
