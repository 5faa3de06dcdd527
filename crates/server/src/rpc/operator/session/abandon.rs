//! Ends a session without a rollover.
//!
//! If a branch's nodes are lost, its session can be abandoned after its scheduled end. It can be
//! abandoned earlier if a majority of the branch's voters has durably promised never to start the
//! branch. Otherwise operators must fence the secondary or accept split brain. A shadow drill,
//! which does not pause the primary, is simply cancelled.

use std::sync::Arc;

use consensus::Line;
use domain::apply::request::Key;
use domain::auth::used_steps;
use domain::primitives::id::{NodeId, SessionId};
use domain::schedule::calendar::Session;
use domain::schedule::session::{Act, Command, Ending, Fencing, Phase, resume, withdrawn};
use domain::{LineId, LineRef, Rejection, State};
use proto::operator::v1 as operator;

use super::{advice, is_shadow, read_session, session_message, session_to_abandon};
use crate::convert::approval::abandon_command;
use crate::convert::status::{Field, Refusal};
use crate::convert::{self, plan};
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::operator::centre::fence;

pub(super) async fn abandon(
    edge: &Edge,
    call: RpcCall<operator::AbandonSessionRequest>,
) -> Result<operator::AbandonSessionResponse, Refusal> {
    let body = &call.body;
    let request = Abandonment {
        edge,
        call: &call,
        key: call.key(&body.request_id, edge.keyring())?,
        id: read_session(&body.session)?,
        reason: call.reason(&body.reason)?,
        write_mode: WriteMode::from_flag(body.validate_only),
        line: edge.router().line(&call)?,
    };
    let id = &request.id;
    let is_shadow = is_shadow(&request.line.state(), id);
    let window = withdrawn::to_abandon(&request.line.state(), id).map(|one| one.session.clone());
    let mut refused = Vec::new();
    let fencing = read_fencing(body, is_shadow)?;
    match fencing {
        Some(fencing) => Box::pin(request.force(fencing))
            .await
            .map_err(|refusal| advice::for_approvals(edge, &fencing.act(id.clone()), refusal))?,
        None if is_shadow => {
            let (session, reason) = (id.clone(), request.reason.clone());
            Box::pin(request.submit(Command::CancelShadow { session, reason })).await?;
        }
        None => match Box::pin(request.with_refusals()).await {
            Ok(nodes) => refused = nodes,
            Err(refusal) => {
                let refusal = advice::for_ending(edge, id, refusal).await;
                let act = Act::Abandon(id.clone());
                return Err(advice::for_approvals(edge, &act, refusal));
            }
        },
    }
    let state = request.line.state();
    let codes_resume = used_steps::paused_until(&state, edge.now(&state));
    let window = window.zip(fencing).map(|(old, fencing)| operator::Session {
        stage: operator::PlanStage::Abandoned.into(),
        ending: plan::ending(Ending::Forced(fencing)).to_owned(),
        ..plan::withdrawn(&old, &request.line, edge.now(&state))
    });
    Ok(operator::AbandonSessionResponse {
        session: window.or_else(|| session_message(edge, id)),
        refused_node_ids: refused.into_iter().map(|node| node.0).collect(),
        codes_resume_time: codes_resume.map(convert::time),
    })
}

fn read_fencing(
    body: &operator::AbandonSessionRequest,
    is_shadow: bool,
) -> Result<Option<Fencing>, Refusal> {
    let malformed = |field, should_be| Err(Refusal::malformed(Field::Other(field), should_be));
    let for_shadow = "unset for a shadow drill, which does not pause the primary";
    match fence::read_fencing(body.fence, body.accept_split_brain)? {
        Some(Fencing::Hook) if is_shadow => malformed("fence", for_shadow),
        Some(Fencing::SplitBrainAccepted) if is_shadow => {
            malformed("accept_split_brain", for_shadow)
        }
        fencing => Ok(fencing),
    }
}

/// A parsed `AbandonSession` call.
struct Abandonment<'a> {
    edge: &'a Edge,
    call: &'a RpcCall<operator::AbandonSessionRequest>,
    key: Key,
    id: SessionId,
    reason: String,
    write_mode: WriteMode,
    line: Line,
}

impl Abandonment<'_> {
    async fn submit(&self, command: Command) -> Result<(), Refusal> {
        let (edge, request) = (self.edge, (Some(self.key), self.write_mode));
        let command = domain::Command::Session(command);
        edge.propose_or_validate(self.call, &self.line, request, command)
            .await
            .map(drop)
    }

    /// Validates the command before a step that cannot be undone. A dry run takes no such step, and
    /// ends by validating the command again, so it may leave the approvals until then.
    fn validate(&self, state: &Arc<State>, command: Command) -> Result<(), Refusal> {
        let (line_and_state, key) = ((&self.line, state.clone()), Some(self.key));
        let command = domain::Command::Session(command);
        let Err(refusal) = self.edge.validate(self.call, line_and_state, key, command) else {
            return Ok(());
        };
        let is_postponed = self.call.body.check_approvals_last
            && self.write_mode == WriteMode::ValidateOnly
            && matches!(refusal.rejection(), Some(Rejection::NotApproved { .. }));
        if is_postponed { Ok(()) } else { Err(refusal) }
    }

    /// Abandons the session. Before its scheduled end, first asks the branch's voters to promise
    /// that they will never start the branch. Returns the nodes that promised.
    async fn with_refusals(&self) -> Result<Vec<NodeId>, Refusal> {
        let (edge, id) = (self.edge, &self.id);
        let command = |refused: Vec<NodeId>| Command::Abandon {
            session: id.clone(),
            refused,
            reason: self.reason.clone(),
        };
        let state = self.line.read_state().await?;
        let session = state.plan(id).map(|plan| &plan.session);
        let mut refused = Vec::new();
        if let Some(session) = session.filter(|session| !advice::is_over(edge, &state, session)) {
            // A node's refusal to start the branch is permanent, so validate the command first.
            let voters: Vec<NodeId> = state.nodes_of(&session.centre).collect();
            self.validate(&state, command(voters.clone()))?;
            let responding = advice::responding(edge, &state, session).await;
            let running = running_branch(edge, id, &responding);
            if voters.len().saturating_sub(running.len()) <= voters.len() / 2 {
                return Err(branch_running(edge, id, running));
            }
            refused = match self.write_mode {
                WriteMode::Commit => edge.node().evidence().collect_refusals(id).await,
                // A dry run asks no node. It assumes that every reachable voter would refuse to
                // start the branch.
                WriteMode::ValidateOnly => responding,
            };
        } else if let Some(plan) = state.plan(id)
            && state.policy().two_operator_waivers
            && !plan.branch_is_over()
        {
            // Abandoning a branch drops its retirements, as a waiver would. So a branch that can be
            // read has to be rolled over.
            self.check_branch_is_lost(&state, &plan.session).await?;
        }
        self.submit(command(refused.clone()))
            .await
            .map_err(|refusal| still_open(refusal, id, &refused))?;
        Ok(match self.write_mode {
            WriteMode::Commit => refused,
            WriteMode::ValidateOnly => Vec::new(),
        })
    }

    /// Resumes the primary although the secondary's nodes have not promised to stop serving the
    /// session.
    async fn force(&self, fencing: Fencing) -> Result<(), Refusal> {
        let id = &self.id;
        let command = Command::Resume {
            session: id.clone(),
            fencing,
            reason: self.reason.clone(),
        };
        let state = self.line.read_state().await?;
        // Fencing powers a centre off, so validate the command and its approvals first.
        self.validate(&state, command.clone())?;
        // A retry of a successful request also passes validation, but must not fence the centre
        // again.
        let now = self.edge.now(&state);
        let is_waiting = match state.plan(id) {
            Some(plan) => !plan.branch_is_over(),
            None => resume::unopened(&state, now).is_some_and(|due| due.id == *id),
        };
        let is_retry = !is_waiting && withdrawn::to_abandon(&state, id).is_none();
        if let Some(session) = session_to_abandon(&state, id).filter(|_| !is_retry) {
            self.check_branch_is_lost(&state, &session).await?;
            match fencing {
                Fencing::Hook => self.fence(&session).await?,
                Fencing::SplitBrainAccepted => {}
            }
        }
        self.submit(command).await
    }

    /// Refuses if a majority of the session's centre responds, and runs its branch.
    async fn check_branch_is_lost(&self, state: &State, session: &Session) -> Result<(), Refusal> {
        let (edge, id) = (self.edge, &self.id);
        let responding = advice::responding(edge, state, session).await;
        let running = running_branch(edge, id, &responding);
        if running.len() > state.nodes_of(&session.centre).count() / 2 {
            return Err(branch_running(edge, id, running));
        }
        Ok(())
    }

    async fn fence(&self, session: &Session) -> Result<(), Refusal> {
        let fencing = Some(Fencing::SplitBrainAccepted);
        let command = abandon_command(self.id.as_str(), session.centre.as_str(), fencing);
        let instead = format!("two operators each run: {command}");
        fence::fence_secondary(self.edge, &session.centre, self.write_mode, &instead).await
    }
}

/// Returns the members of `nodes` that report running the session's branch.
fn running_branch(edge: &Edge, session: &SessionId, nodes: &[NodeId]) -> Vec<NodeId> {
    let runs_at = |node: NodeId| {
        let runs_here = || edge.node().branch().map(|branch| branch.reference());
        let known: Vec<LineRef> = if node == edge.node().id() {
            runs_here().into_iter().collect()
        } else {
            let contact = edge.node().monitor().statuses().latest(node);
            contact
                .into_iter()
                .flat_map(|(_, status)| status.lines)
                .filter_map(|line| {
                    consensus::replication::transport::wire::read_line_ref(line.line).ok()
                })
                .collect()
        };
        known
            .iter()
            .any(|line| matches!(&line.line, LineId::Branch { session: id, .. } if id == session))
    };
    nodes.iter().copied().filter(|id| runs_at(*id)).collect()
}

/// Builds the refusal to abandon a branch that is still running. Operators should close it and roll
/// over instead.
fn branch_running(edge: &Edge, id: &SessionId, nodes: Vec<NodeId>) -> Refusal {
    let state = edge.node().main().state();
    let refusal = Refusal::BranchRunning {
        session: id.clone(),
        nodes,
    };
    let roll_over = format!("tidemark session rollover {id}");
    match state.plan(id).map(|plan| plan.phase) {
        Some(Phase::Closed) => {
            let message = format!("the branch of {id} has closed, and its nodes are reachable");
            refusal.explained(Some(message), roll_over)
        }
        Some(_) | None => {
            let next = format!("tidemark session close {id}, and then {roll_over}");
            refusal.explained(None, next)
        }
    }
}

/// If too few nodes refused to start the branch, converts the error to one that lists them.
fn still_open(refusal: Refusal, session: &SessionId, refused: &[NodeId]) -> Refusal {
    match refusal.rejection() {
        Some(Rejection::OutsideSession { closes, .. }) => Refusal::NotRefused {
            session: session.clone(),
            nodes: refused.to_vec(),
            until: *closes,
        },
        Some(_) | None => refusal,
    }
}
