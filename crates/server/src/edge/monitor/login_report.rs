//! Writes login events that only this node observed to the audit trail, for the help desk.

use consensus::{Line, Proposal};
use domain::audit::help_desk::{LoginTag, Observation, Report};
use domain::auth::login;
use domain::{AccountId, Actor, Command, NodeId};

/// Reports on one login, or on one activation code.
pub(crate) struct LoginReporter {
    pub(crate) node: NodeId,
    pub(crate) line: Line,
    pub(crate) account: AccountId,
    pub(crate) login: Option<LoginTag>,
}

impl LoginReporter {
    /// Makes one attempt. Without the record, the help desk is shown that no result was reported.
    pub(crate) async fn report(self, observed: Observation) {
        let Self {
            node,
            line,
            account,
            login,
        } = self;
        let proposal = Proposal {
            actor: Actor::Node(node),
            request: None,
            command: Command::Login(login::Command::Report(Report {
                account,
                login,
                observed,
            })),
            address: None,
        };
        if let Err(error) = line.propose(proposal).await {
            tracing::debug!(%error, "a report on a login was not recorded");
        }
    }
}
