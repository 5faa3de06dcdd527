//! The methods that a limited script may call. It is refused every method that is not listed here.
//!
//! No listed method reads accounts, the log or a trail of the caller's choice. The handlers of
//! `ExportEvidence` and `ExportArchive` select the records themselves.

use domain::Rejection;
use domain::access::script::ScriptOperation;
use domain::access::script_limit::ScriptLimit;
use proto::audit::v1 as audit;
use proto::operator::v1 as operator;
use proto::{Method, Rpc as _};

/// Every command connects with the first. The status page needs no others, and so no grant.
const WITHOUT_GRANT: &[&Method] = &[
    operator::GetStatusRequest::METHOD,
    operator::ListGrantsRequest::METHOD,
    operator::ListRegistrationsRequest::METHOD,
    operator::ListSessionsRequest::METHOD,
    audit::GetHistoryRequest::METHOD,
];

const BACKUP: &[&Method] = &[
    operator::TakeBackupRequest::METHOD,
    operator::VerifyBackupRequest::METHOD,
];

const ARCHIVE: &[&Method] = &[
    audit::GetRetentionRequest::METHOD,
    audit::ListAuditTrailsRequest::METHOD,
    audit::ExportArchiveRequest::METHOD,
    audit::PruneAuditRequest::METHOD,
];

/// Each write checks its own operation again when it is applied.
const DRILL: &[&Method] = &[
    // The operations, and their checks.
    operator::OpenSessionRequest::METHOD,
    operator::OpenUnplannedRequest::METHOD,
    operator::OpenShadowRequest::METHOD,
    operator::DeferResumeRequest::METHOD,
    operator::CloseSessionRequest::METHOD,
    operator::AbandonSessionRequest::METHOD,
    operator::PreviewRolloverRequest::METHOD,
    operator::RollOverRequest::METHOD,
    operator::CheckSwitchoverRequest::METHOD,
    operator::SwitchoverRequest::METHOD,
    // The canaries.
    operator::GetCanariesRequest::METHOD,
    operator::BeginCanaryInitiationRequest::METHOD,
    operator::ConfirmCanaryInitiationRequest::METHOD,
    operator::LogInCanaryRequest::METHOD,
    operator::ChangeCanaryPasswordRequest::METHOD,
    // The proofs and the evidence.
    operator::AttestDrillRequest::METHOD,
    operator::GetEvidenceRequest::METHOD,
    operator::ListHoldsRequest::METHOD,
    operator::ListDrillsRequest::METHOD,
    operator::RecordDrillRequest::METHOD,
    audit::ExportEvidenceRequest::METHOD,
    // `doctor`, which runs before each drill. It skips its checks that read people.
    operator::GetCalendarRequest::METHOD,
    operator::LintCalendarRequest::METHOD,
    operator::ListKeysRequest::METHOD,
    operator::TestKeyUnwrapRequest::METHOD,
    operator::GetRevocationListRequest::METHOD,
    audit::GetCheckpointRequest::METHOD,
    audit::GetRetentionRequest::METHOD,
    audit::ListAuditTrailsRequest::METHOD,
];

const DRILL_OPERATIONS: &[ScriptOperation] = &[
    ScriptOperation::Open,
    ScriptOperation::OpenUnplanned,
    ScriptOperation::Close,
    ScriptOperation::RollOver,
    ScriptOperation::SwitchOver,
    ScriptOperation::Canary,
    ScriptOperation::Shadow,
];

/// A grant for any of the operations opens the methods.
const BY_GRANT: [(&[ScriptOperation], &[&Method]); 3] = [
    (&[ScriptOperation::Backup], BACKUP),
    (&[ScriptOperation::Archive], ARCHIVE),
    (DRILL_OPERATIONS, DRILL),
];

/// Checks that the script may call this path, which need not be that of a known method.
///
/// # Errors
/// `NotGranted` if another grant would allow the call, and otherwise `ScriptMayNot`.
pub(super) fn check(limit: &ScriptLimit<'_>, path: &str) -> Result<(), Rejection> {
    let has_path = |methods: &[&Method]| methods.iter().any(|method| method.path == path);
    if has_path(WITHOUT_GRANT) {
        return Ok(());
    }
    let mut refusal = Rejection::ScriptMayNot;
    for (operations, methods) in BY_GRANT {
        if has_path(methods) {
            if limit.has_any(operations) {
                return Ok(());
            }
            refusal = Rejection::NotGranted;
        }
    }
    Err(refusal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limited_script_can_get_exactly_the_writes_that_operators_can_grant() {
        for method in proto::METHODS.iter().filter(|method| method.writes) {
            let is_listed = BY_GRANT.iter().any(|(_, all)| all.contains(method));
            assert_eq!(is_listed, method.scripts, "{}", method.path);
            assert!(!WITHOUT_GRANT.contains(method), "{}", method.path);
        }
    }
}
