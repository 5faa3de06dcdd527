//! Operations that several operators approve (S34).
//!
//! A handler reads the request with `approval_request!` and passes its command to `approve`, which
//! verifies the signature and proposes it. `domain` counts the approvals.

use credential::evidence::approval::{self, Error};
use domain::access::approval::{Act, Approval, Signed};
use domain::access::registration::Holder;
use domain::apply::request::Key;
use domain::primitives::id::OperatorId;
use domain::{Answer, Command, Rejection, State};
use proto::approval::v1 as wired;

use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge, WriteMode};
use crate::identity::Caller;

/// Verifies the caller's approval and attaches it to the command. The signature must be by the
/// operator's registered key, and cover this operation, cluster and epoch and an applied log index.
///
/// # Errors
/// `APPROVAL_UNSIGNED`, `APPROVAL_EXPIRED`, `APPROVAL_TOO_LONG`, `APPROVAL_OTHER_KEY` or
/// `APPROVAL_DIFFERS`; `NOT_ALLOWED` if the caller is not an operator.
pub fn signed<B>(
    edge: &Edge,
    ask: &RpcCall<B>,
    state: &State,
    approval: Option<&wired::Approval>,
    command: Command,
) -> Result<Command, Refusal> {
    let act = Act::of(state, &command)
        .ok_or_else(|| Refusal::Internal("this command does not take an approval".to_owned()))?;
    let (_, approval) = given(edge, ask, state, approval, &act)?;
    Ok(Command::Signed(Box::new(Signed { approval, command })))
}

/// One operator's approval of an operation. Build it with `approval_request!`.
#[derive(Debug, Clone, Copy)]
pub struct ApprovalRequest<'a> {
    /// The request's idempotency key, computed without the approval.
    pub key: Key,
    /// The operator's signed approval.
    pub approval: Option<&'a wired::Approval>,
    /// Commit or dry run. A dry run may omit the approval.
    pub validity: WriteMode,
}

impl ApprovalRequest<'_> {
    /// Whether this is a dry run without a signature, which checks everything but the approval.
    #[must_use]
    pub fn is_unsigned_dry_run(&self) -> bool {
        self.validity == WriteMode::ValidateOnly && self.approval.is_none()
    }
}

/// Reads the `request_id`, `approval` and `validate_only` fields of a call's message. A third
/// argument replaces `validate_only`. The request key leaves out the approval, because a retry is
/// signed again.
macro_rules! approval_request {
    ($edge:expr, $ask:expr) => {
        $crate::edge::approvals::approval_request!($edge, $ask, $ask.body.validate_only)
    };
    ($edge:expr, $ask:expr, $validate_only:expr) => {{
        let mut unsigned = $ask.body.clone();
        unsigned.approval = None;
        $ask.key_of(&unsigned.request_id, &unsigned, $edge.keyring())
            .map(|key| $crate::edge::approvals::ApprovalRequest {
                key,
                approval: $ask.body.approval.as_ref(),
                validity: $crate::edge::WriteMode::from_flag($validate_only),
            })
    }};
}
pub(crate) use approval_request;

/// Submits the caller's approval of `command`. Returns the approvals given and the number needed.
///
/// # Errors
/// As `attach_approval`, or the line's rejection.
pub async fn approve<B>(
    edge: &Edge,
    ask: &RpcCall<B>,
    call: ApprovalRequest<'_>,
    command: Command,
) -> Result<(u32, u32), Refusal> {
    let (line, state) = edge.router().read_latest(ask).await?;
    let unsigned = call.is_unsigned_dry_run();
    let command = match unsigned {
        true => command,
        false => signed(edge, ask, &state, call.approval, command)?,
    };
    let request = (Some(call.key), call.validity);
    let settled = match edge.propose_or_validate(ask, &line, request, command).await {
        // The unsigned dry run passed every check except the signature.
        Err(Refusal::Rejected {
            rejection: Rejection::ApprovalUnsigned,
            ..
        }) if unsigned => return Ok((0, state.policy().approvals)),
        settled => settled?,
    };
    let Answer::Approved { have, need } = settled.answer else {
        return Err(edge::unexpected(&settled.answer));
    };
    Ok((have, need))
}

/// Verifies the caller's approval of `act`, and returns it with the operator's id.
///
/// # Errors
/// As `attach_approval`.
pub fn given<B>(
    edge: &Edge,
    ask: &RpcCall<B>,
    state: &State,
    approval: Option<&wired::Approval>,
    act: &Act,
) -> Result<(OperatorId, Approval), Refusal> {
    let refused = |rejection| Refusal::Rejected {
        rejection,
        clock: edge.now(state),
    };
    let Caller::Operator(operator) = &ask.caller else {
        return Err(refused(Rejection::NotAllowed));
    };
    let said = approval.ok_or_else(|| refused(Rejection::ApprovalUnsigned))?;
    let cluster = state
        .cluster()
        .ok_or_else(|| refused(Rejection::NotFounded))?;
    let known = state
        .registered(&Holder::Operator(operator.clone()))
        .ok_or_else(|| refused(Rejection::CallerRetired))?;
    let expires_at = said
        .expire_time
        .as_ref()
        .and_then(convert::read_time)
        .ok_or_else(|| Refusal::malformed(Field::Other("approval.expire_time"), "a time"))?;
    // Reject a log index that has not been applied yet. Operators always sign a main-line index.
    let applied = edge.node().main().applied().borrow().unwrap_or_default();
    if said.index > applied.index {
        return Err(refused(Rejection::ApprovalDiffers));
    }
    let place = (cluster, state.header().epoch);
    let approval = Approval {
        statement: act.statement(place, said.index, expires_at),
        key: credential::pki::certificate::spki_fingerprint(&said.certificate)
            .map_err(|_| refused(Rejection::ApprovalOtherKey))?,
        certificate: said.certificate.clone(),
        signature: said.signature.clone(),
    };
    approval::verify(known.key, &approval, edge.now(state)).map_err(|error| {
        refused(match error {
            Error::Expired => Rejection::ApprovalExpired,
            Error::TooLong => Rejection::ApprovalTooLong,
            Error::OtherKey | Error::Certificate(_) => Rejection::ApprovalOtherKey,
            Error::Signature | Error::Key | Error::Sign => Rejection::ApprovalDiffers,
        })
    })?;
    let rules = approval::rules_needed(&approval.certificate)
        .map_err(|_| refused(Rejection::ApprovalDiffers))?;
    state.require_rules(rules).map_err(refused)?;
    Ok((operator.clone(), approval))
}

/// Converts an approval to a message that a third party can verify.
#[must_use]
pub fn statement(of: &Approval) -> wired::SignedStatement {
    let statement = &of.statement;
    wired::SignedStatement {
        cluster: statement.cluster.to_string(),
        epoch: statement.epoch,
        act: statement.act.clone(),
        argument_digest: statement.arguments.to_string(),
        index: statement.index,
        expire_time: Some(convert::time(statement.expires_at)),
        key: of.key.to_string(),
        certificate: of.certificate.clone(),
        signature: of.signature.clone(),
    }
}
