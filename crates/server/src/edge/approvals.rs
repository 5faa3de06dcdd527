//! Handles operations that need the approval of several operators (S34).
//!
//! A handler reads the request with `approval_request` and passes its command to `approve`, which
//! verifies the signature and proposes it. `domain` counts the approvals.

use credential::approval::{self, Error};
use domain::access::approval::{Act, Approval, Signed};
use domain::access::registration::CallerId;
use domain::access::update::{self, ClientRules};
use domain::apply::request::Key;
use domain::primitives::id::OperatorId;
use domain::{Answer, Command, Rejection, State};
use proto::ApprovedRpc;
use proto::approval::v1 as wire;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::{self, Edge, WriteMode};
use crate::identity::Caller;

/// Verifies the caller's approval and attaches it to the command. The approval must be signed with
/// the operator's registered key. It must name this operation, cluster and epoch, and a log index
/// that this node has applied.
///
/// # Errors
/// `APPROVAL_UNSIGNED`, `APPROVAL_EXPIRED`, `APPROVAL_TOO_LONG`, `APPROVAL_OTHER_KEY` or
/// `APPROVAL_DIFFERS`; `NOT_ALLOWED` if the caller is not an operator; `MALFORMED_RULES` for an
/// update without the client's rules version.
pub fn attach_approval(
    edge: &Edge,
    call: &CallHead,
    state: &State,
    approval: Option<&wire::Approval>,
    command: Command,
) -> Result<Command, Refusal> {
    let act = Act::from_command(state, &command)
        .ok_or_else(|| Refusal::Internal("this command does not take an approval".to_owned()))?;
    let command = mark_update(call, state, command)?;
    let (_, approval) = verify_approval(edge, call, state, approval, &act)?;
    Ok(Command::Signed(Box::new(Signed { approval, command })))
}

/// Makes an update keep the fields that its client does not know. Refuses it if the client does not
/// state which those are, because it could reset one unnoticed.
fn mark_update(call: &CallHead, state: &State, command: Command) -> Result<Command, Refusal> {
    match call.client_rules {
        Some(client) => Ok(client.mark(state, command)),
        None if update::replaces_record(&command) => {
            let (header, oldest) = (proto::header::RULES, ClientRules::OLDEST);
            let should_be = format!(
                "{oldest} or more, because this update replaces a whole record; nothing was changed. \
                 Send the header `{header}: {oldest}`, and every field of rules version {oldest} \
                 (release 0.6.0): one that you omit is reset. The CLI does so from that release on"
            );
            Err(Refusal::malformed(Field::Other("rules"), &should_be))
        }
        None => Ok(command),
    }
}

/// One operator's approval of an operation. Build it with `approval_request`.
#[derive(Debug, Clone, Copy)]
pub struct ApprovalRequest<'a> {
    /// The request's idempotency key, computed without the approval.
    pub key: Key,
    /// The operator's signed approval.
    pub approval: Option<&'a wire::Approval>,
    /// Commit or dry run. A dry run may omit the approval.
    pub write_mode: WriteMode,
}

impl ApprovalRequest<'_> {
    /// Whether this is a dry run without a signature, which checks everything but the approval.
    #[must_use]
    pub fn is_unsigned_dry_run(&self) -> bool {
        self.write_mode == WriteMode::ValidateOnly && self.approval.is_none()
    }
}

/// Reads a call's request id, approval and dry-run flag. The idempotency key leaves out the
/// approval, because a retry carries a new signature.
pub(crate) fn approval_request<'a, M: ApprovedRpc>(
    edge: &Edge,
    call: &'a RpcCall<M>,
) -> Result<ApprovalRequest<'a>, Refusal> {
    let mut unsigned = call.body.clone();
    unsigned.set_approval(None);
    let id = unsigned.request_id_mut().cloned().unwrap_or_default();
    Ok(ApprovalRequest {
        key: call.key_of(&id, unsigned.to_wire(), edge.keyring())?,
        approval: call.body.approval(),
        write_mode: WriteMode::from_flag(unsigned.dry_run_mut().is_some_and(|flag| *flag)),
    })
}

/// Submits the caller's approval of `command`. Returns the approvals given and the number needed.
///
/// # Errors
/// As `attach_approval`, or the line's rejection.
pub async fn approve(
    edge: &Edge,
    call: &CallHead,
    approval_request: ApprovalRequest<'_>,
    command: Command,
) -> Result<(u32, u32), Refusal> {
    let (line, state) = edge.router().read_latest(call).await?;
    let unsigned = approval_request.is_unsigned_dry_run();
    let command = match unsigned {
        true => mark_update(call, &state, command)?,
        false => attach_approval(edge, call, &state, approval_request.approval, command)?,
    };
    let request = (Some(approval_request.key), approval_request.write_mode);
    let applied = match edge
        .propose_or_validate(call, &line, request, command)
        .await
    {
        // The unsigned dry run passed every check except the signature.
        Err(refusal) if unsigned && refusal.is(&Rejection::ApprovalUnsigned) => {
            return Ok((0, state.policy().approvals));
        }
        applied => applied?,
    };
    let Answer::Approved { have, need } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok((have, need))
}

/// Verifies the caller's approval of the operation `act`, and returns it with the operator's id.
///
/// # Errors
/// As `attach_approval`.
pub fn verify_approval(
    edge: &Edge,
    call: &CallHead,
    state: &State,
    approval: Option<&wire::Approval>,
    act: &Act,
) -> Result<(OperatorId, Approval), Refusal> {
    let refused = |rejection| Refusal::rejected(rejection, edge.now(state));
    let Caller::Operator(operator) = &call.caller else {
        return Err(refused(Rejection::NotAllowed));
    };
    let submitted = approval.ok_or_else(|| refused(Rejection::ApprovalUnsigned))?;
    let cluster = state
        .cluster()
        .ok_or_else(|| refused(Rejection::NotFounded))?;
    let registration = state
        .registered(&CallerId::Operator(operator.clone()))
        .ok_or_else(|| refused(Rejection::CallerRetired))?;
    let expires_at = submitted
        .expire_time
        .as_ref()
        .and_then(convert::read_time)
        .ok_or_else(|| Refusal::malformed(Field::Other("approval.expire_time"), "a time"))?;
    // An approval names an index in the main line's log. Reject it if this node has not applied
    // that entry yet.
    let applied = edge.node().main().applied().borrow().unwrap_or_default();
    if submitted.index > applied.index {
        return Err(refused(Rejection::ApprovalDiffers));
    }
    let cluster_epoch = (cluster, state.header().epoch);
    let approval = Approval {
        statement: act.statement(cluster_epoch, submitted.index, expires_at),
        key: credential::pki::certificate::spki_fingerprint(&submitted.certificate)
            .map_err(|_| refused(Rejection::ApprovalOtherKey))?,
        certificate: submitted.certificate.clone(),
        signature: submitted.signature.clone(),
    };
    approval::verify(registration.key, &approval, edge.now(state)).map_err(|error| {
        refused(match error {
            Error::Expired => Rejection::ApprovalExpired,
            Error::TooLong => Rejection::ApprovalTooLong,
            Error::OtherKey | Error::Certificate(_) => Rejection::ApprovalOtherKey,
            Error::Signature | Error::Key | Error::Sign | Error::Token(_) => {
                Rejection::ApprovalDiffers
            }
        })
    })?;
    Ok((operator.clone(), approval))
}

/// Converts an approval to a message that a third party can verify.
#[must_use]
pub fn statement(approval: &Approval) -> wire::SignedStatement {
    let statement = &approval.statement;
    wire::SignedStatement {
        cluster: statement.cluster.to_string(),
        epoch: statement.epoch,
        act: statement.act.clone(),
        argument_digest: statement.arguments.to_string(),
        index: statement.index,
        expire_time: Some(convert::time(statement.expires_at)),
        key: approval.key.to_string(),
        certificate: approval.certificate.clone(),
        signature: approval.signature.clone(),
    }
}
