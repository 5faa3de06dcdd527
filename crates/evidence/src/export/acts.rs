//! Verifies the two-person rule in an exported audit trail (S34).
//!
//! Operator operations need two approvals, and anything that grants access needs a change request
//! with distinct maker and checker. A policy that requires more than two is not checked, because
//! the trail does not record it. A partial export is not failed for records that may precede it.
//!
//! A script creates canary accounts without a change request. Two operators approve that once, when
//! they enable canaries.

use std::collections::{BTreeMap, BTreeSet};

use domain::access::approval::{Approval, TTL_MS_MAX, is_recorded_as, requires_approvals};
use domain::access::canary;
use domain::audit::{Kind, Row, Verdict};
use domain::{Digest, LogId, ParticipantId, UnixMs};

use crate::detail::{authorises, standing_order};

/// Record kinds that must directly follow the approval of a change request, in the same log entry.
const NEEDS_CHANGE_REQUEST: [Kind; 9] = [
    Kind::AccessConfirmed,
    Kind::AccountCreated,
    Kind::AccountResumed,
    Kind::AccountUnlocked,
    Kind::AccountDeleted,
    Kind::EmailSet,
    Kind::CardRegistered,
    Kind::PasswordReset,
    Kind::ChannelReset,
];

/// The minimum number of operators who must approve an operation.
const OPERATORS_MIN: usize = 2;

/// An operation that operators have approved.
#[derive(Debug, Clone, Default)]
struct ApprovedOperation {
    name: String,
    /// Each approver, and the expiry of their approval.
    by: BTreeMap<String, UnixMs>,
}

/// The approvals, grants and change requests found in the trail so far.
#[derive(Debug, Clone, Default)]
pub(super) struct TwoPersonVerifier {
    approved_operations: BTreeMap<Digest, ApprovedOperation>,
    granted: BTreeSet<Digest>,
    /// Whether operators have ever enabled canaries.
    canaries_enabled: bool,
    /// The maker of each change request, by request id.
    makers: BTreeMap<String, String>,
    /// The time of the first row or of the last restore, if earlier records may be missing.
    begins_late: Option<UnixMs>,
    last: Option<(LogId, Kind)>,
}

impl TwoPersonVerifier {
    /// Checks a row against the two-person rule. `with` holds the row's attached approvals and
    /// their signers; the caller has already verified their signatures.
    ///
    /// # Errors
    /// A description of the violation.
    pub(super) fn verify_row(
        &mut self,
        row: &Row,
        with: &[(String, &Approval)],
    ) -> Result<(), &'static str> {
        let late = self.last.is_none() && row.sequence > 0;
        // A restored cluster's trail lacks the old cluster's requests and grants.
        if late || row.kind == Kind::Restored {
            self.begins_late = Some(row.at);
        }
        let last = self.last.replace((row.log, row.kind));
        if row.verdict != Verdict::Done {
            return Ok(());
        }
        self.verify_change_request(row, last)?;
        if requires_approvals(row) || row.approved.is_some() {
            self.approved(row, with)?;
        }
        if let Some(domain::audit::Facts::ApprovalWithdrawal { act }) = row.facts.as_deref()
            && let Some(operation) = self.approved_operations.get_mut(act)
        {
            operation.by.remove(&row.actor);
        }
        if let Some(signed) = &row.approval
            && is_recorded_as(row.kind, &signed.statement.act) == Some(true)
        {
            let approved_operations = self
                .approved_operations
                .entry(signed.statement.arguments)
                .or_default();
            approved_operations.name.clone_from(&signed.statement.act);
            let until = signed.statement.expires_at;
            approved_operations.by.insert(row.actor.clone(), until);
        }
        Ok(())
    }

    fn verify_change_request(
        &mut self,
        row: &Row,
        last: Option<(LogId, Kind)>,
    ) -> Result<(), &'static str> {
        let request = match row.read_facts() {
            Some(domain::audit::Facts::ChangeRequest { id, .. }) => Some(id),
            Some(_) | None => None,
        };
        match (row.kind, request) {
            (Kind::ChangeRequested, Some(id)) => {
                self.makers.insert(id, row.by.clone());
            }
            (Kind::ChangeApproved, id) => match id.and_then(|id| self.makers.get(&id)) {
                Some(maker) if *maker == row.by => {
                    return Err("the change request was approved by its own maker");
                }
                None if self.begins_late.is_none() => {
                    return Err("it approves a change request that was never made");
                }
                Some(_) | None => {}
            },
            (Kind::AccountCreated, _) if is_script_on_canary(row) => {
                let may_be_enabled = self.canaries_enabled || self.begins_late.is_some();
                if !may_be_enabled {
                    return Err("it creates a canary account, but canaries were never enabled");
                }
            }
            // An import records its roles one after the other.
            (Kind::RoleGranted, _) => {
                let sources = [
                    Kind::ChangeApproved,
                    Kind::AccountsImported,
                    Kind::RoleGranted,
                ];
                if last.is_some_and(|(log, kind)| log != row.log || !sources.contains(&kind)) {
                    return Err("it grants a role without an approved change request or import");
                }
            }
            (kind, _) if NEEDS_CHANGE_REQUEST.contains(&kind) => {
                let expected = Some((row.log, Kind::ChangeApproved));
                if last != expected && last.is_some() {
                    return Err("it grants access without an approved change request");
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn approved(&mut self, row: &Row, with: &[(String, &Approval)]) -> Result<(), &'static str> {
        let Some(approved) = &row.approved else {
            return Err("it needs operator approvals, but names none");
        };
        let mut by = BTreeSet::new();
        for (signer, approval) in with {
            let statement = &approval.statement;
            if statement.arguments != approved.act || !authorises(row, &statement.act) {
                return Err("an attached approval is for a different operation");
            }
            by.insert(signer.as_str());
        }
        // An automatic promotion carries its whole standing order, even in a partial export.
        if standing_order(row).is_some() && by.len() < OPERATORS_MIN {
            return Err("its standing order lacks the approvals of two operators");
        }
        if let Some(approved_operations) = self.approved_operations.get(&approved.act) {
            if !authorises(row, &approved_operations.name) {
                return Err("a different operation was approved");
            }
            let counts = approved_operations
                .by
                .iter()
                .filter(|(_, until)| row.at < **until);
            by.extend(counts.map(|(who, _)| who.as_str()));
        }
        let by_script = row.actor.starts_with("script/") && self.granted.contains(&approved.act);
        if by.len() < OPERATORS_MIN && !by_script && !self.approval_may_precede_export(row) {
            return Err("it lacks the approvals of two operators");
        }
        if row.kind == Kind::ScriptGranted {
            self.granted.insert(approved.act);
        }
        self.canaries_enabled |= row.kind == Kind::ParticipantResumed && is_canary_participant(row);
        Ok(())
    }

    /// Whether the row's approvals or grant could precede the start of this export.
    fn approval_may_precede_export(&self, row: &Row) -> bool {
        let by_script = row.actor.starts_with("script/");
        self.begins_late
            .is_some_and(|at| by_script || row.at.since(at) <= TTL_MS_MAX)
    }
}

fn is_canary_participant(row: &Row) -> bool {
    let participant = row.participant.as_ref();
    participant.is_some_and(ParticipantId::is_canary)
}

/// Whether a script acted on an account of the canary pool. No real account can have such an id.
fn is_script_on_canary(row: &Row) -> bool {
    row.actor.starts_with("script/")
        && is_canary_participant(row)
        && canary::account_ids().any(|id| row.account.as_ref() == Some(&id))
}
