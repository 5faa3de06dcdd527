//! The table of behaviours by rules version.
//!
//! Code asks for a behaviour by its name, as in `state.rules().holds_removals()`, and never compares
//! version numbers. A released row must not move, because old entries replay under it.

use super::{V1, V2, V3, V4, V5, V6, V7, V8, V9};
use crate::apply::outcome::Rejection;
use crate::state::RULES_VERSION;

/// The behaviours of one rules version. Each version has all those of the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules(u32);

impl Rules {
    /// The behaviours of this version.
    #[must_use]
    pub fn from_version(version: u32) -> Self {
        Self(version)
    }

    /// Checks that these rules have a behaviour, such as `Rules::moves_nodes`.
    ///
    /// # Errors
    /// `UpgradeIncomplete`, with the first version that has it.
    pub fn require(self, behaviour: fn(Self) -> bool) -> Result<(), Rejection> {
        if behaviour(self) {
            return Ok(());
        }
        let first = (V1..RULES_VERSION).find(|version| behaviour(Self(*version)));
        let needed = first.unwrap_or(RULES_VERSION);
        Err(Rejection::UpgradeIncomplete { needed })
    }
}

/// Defines a method of `Rules` for each name, which is true from its version on.
macro_rules! behaviours {
    ($($version:ident { $($(#[$doc:meta])+ $name:ident,)+ })+) => {
        impl Rules {
            $($(
                $(#[$doc])+
                #[must_use]
                pub fn $name(self) -> bool {
                    self.0 >= $version
                }
            )+)+
        }
    };
}

behaviours! {
    V2 {
        /// Audit records give the reason for a card's rejection.
        records_card_rejections,
        /// Revocation lists can be large or partitioned.
        takes_large_revocation_lists,
        /// A new timetable also changes the sessions that are open.
        reschedules_open_sessions,
        /// A rollover takes its day from the business session that follows.
        rolls_over_into_next_business_session,
    }
    V3 {
        /// Approvals can be signed by RSA and P-384 keys.
        takes_large_signatures,
        /// A node can store a revocation list that it has fetched.
        lets_nodes_set_revocation_lists,
        /// A node's address can change.
        moves_nodes,
    }
    V4 {
        /// At the limit, a caller's oldest request record is evicted, and no new request is refused.
        evicts_request_records,
    }
    V5 {
        /// Audit records have typed facts and the client's address.
        records_facts,
        /// Tokens that expire with their session are kept until its close has counted them.
        counts_disrupted_tokens,
        /// A canary's token on a branch outlives the session.
        extends_canary_tokens,
        /// An account can have several authenticators, each with a name.
        has_several_authenticators,
        /// An account can have recovery codes.
        has_recovery_codes,
        /// Entering a mailed code confirms the e-mail address.
        confirms_addresses,
        /// Mail for step-ups has its own hourly limit.
        limits_step_up_mail_apart,
        /// A login that is refused after its factors does not set the time of the last login.
        dates_only_admitted_logins,
        /// When logins move between lines, only TOTP codes that may have been used are refused.
        carries_used_codes,
        /// The TOTP floor pauses code checks, counts no failure, and does not apply to a new seed.
        pauses_codes_under_floor,
        /// A new account gets a welcome notice.
        welcomes_new_accounts,
        /// A change request is refused if the same one is waiting.
        refuses_duplicate_change_requests,
        /// Checkers get a notice of waiting change requests.
        notifies_checkers,
        /// The record of a rejected change request has the checker's reason.
        records_checkers_reasons,
        /// A notice of discarded changes omits those that were kept, and names a restriction.
        names_restrictions_after_rollover,
        /// The primary serves again as soon as a session at the secondary is over.
        resumes_business_early,
        /// The primary can resume although a session at the secondary was never opened.
        resumes_after_unopened_sessions,
        /// A hold that arrives late ends the affected tokens.
        ends_tokens_on_late_evidence,
        /// Accounts have subject ids, which survive a restore.
        has_subject_ids,
        /// A promotion without loss ends no token.
        keeps_tokens_in_lossless_promotions,
        /// A cluster can have a witness.
        has_witnesses,
    }
    V6 {
        /// Records name what each command removes, and it stays removed when a line is dropped (I13).
        holds_removals,
        /// The factors of an account on hold are checked, so that its owner can be given the reason.
        authenticates_held_accounts,
        /// No limit on approvals, change requests or step-ups stops a removal of access.
        exempts_removals_from_limits,
        /// Only waiting change requests count towards a participant's limit.
        limits_only_waiting_requests,
        /// A branch can retire a caller or a client, and withdraw a grant.
        retires_on_branches,
        /// A grant can be approved together with its script's registration.
        grants_pending_scripts,
        /// Audit records give the cause and the reference of a refused login.
        records_attempts,
        /// The help-desk role exists, and can look logins up.
        has_help_desk,
        /// Audit records name the access that each entry adds and ends.
        records_access,
        /// The audit trail can have a retention period.
        has_retention,
        /// The state records the last backup, and a script can take one.
        tracks_backups,
        /// Accounts can be recovered from a backup, so a deleted one keeps its counters and holds.
        recovers_accounts,
        /// A compromised password voids the recovery codes, and the authenticators need confirming.
        confirms_authenticators_after_theft,
        /// Turning a login method off ends its logins.
        ends_logins_of_disabled_methods,
        /// A revocation list also applies to another root of the same name.
        revokes_by_issuer_name,
        /// Deleting an account erases its personal data in change requests.
        erases_change_requests,
        /// A missed drill stays on record, with its due time, when the timetable changes.
        keeps_missed_drills,
        /// With an automatic witness, sessions follow the centres' roles.
        moves_sessions_with_automatic_witness,
        /// An application can be an API, without a login of its own.
        has_api_applications,
        /// The reuse of any earlier refresh token is detected.
        detects_any_refresh_reuse,
        /// A loopback redirect URI matches on any port.
        allows_any_loopback_port,
        /// A client's shorter idle timeout also applies to its existing logins.
        shortens_idle_logins,
        /// A reinstated node can skip ids that a dropped history may have used.
        skips_ids_in_reinstatements,
        /// While degraded, a node change need not wait for the previous one.
        overlaps_node_changes_while_degraded,
        /// After a promotion, `strict` stays degraded until the secondary has caught up.
        keeps_strict_degraded,
    }
    V7 {
        /// A runner can record a shadow drill or a switchover that was refused before it began.
        records_refused_drills,
        /// A refusal that invites a retry leaves no request record, so the retry is executed.
        forgets_retryable_refusals,
        /// An update can keep the fields that its client does not know, and did not sign.
        keeps_unknown_fields,
        /// Each matter has its own legal hold.
        has_legal_matters,
        /// A registration can limit a script to what its grants need.
        limits_scripts,
        /// An administrator can request an unlock without a failure, so a refusal reveals no verdict.
        hides_failed_passwords,
        /// A restore keeps every restriction of the backup's callers.
        restores_restrictions,
        /// Retiring a key is a removal, so it stays retired after a restore.
        holds_retired_keys,
        /// The policy can require two operators for a waiver, and a waiver by one is reviewed.
        reviews_waivers,
        /// One person can turn a login method off sooner, but never later.
        judges_switches_by_effect,
        /// A removal names the person and the firm, and is declared whatever its command's label.
        declares_by_effect,
        /// An open branch holds the main line's removals, and has a gap until it has read them.
        follows_main_line_removals,
        /// The state has the times of the backup job's latest runs, which show when it has stopped.
        times_backup_jobs,
        /// If a timetable reuses a closed session's id, that session's record stays, under another id.
        keeps_reopened_sessions,
        /// A restored cluster can start with a witness, and awaits the old one's witness and jobs.
        restores_shape,
        /// A standing order can let the primary skip an unapproved drill, and lease a drill's branch.
        protects_drills,
        /// A native client's logins can need the person's confirmation, and a new one's do.
        confirms_native_logins,
        /// Each refusal in a set-up or a recovery records its own cause.
        diagnoses_set_ups,
        /// A person who waits for a code that cannot be sent gets a notice of what to do instead.
        mails_next_steps,
        /// A suspended account keeps the reason for its suspension.
        keeps_suspension_reasons,
    }
    V8 {
        /// Audit records and drill results have in typed fields all that programs read from them.
        records_all_facts,
        /// The primary stays out of a withdrawn session's window until the secondary has given it up.
        keeps_withdrawn_windows,
        /// A person's repeated changes on an open branch share one item on the main line.
        merges_early_items,
        /// A removal stays a fact about its person, so that no import, recovery or new password undoes it.
        keeps_lasting_removals,
        /// The state keeps the changes in a supplied audit trail, for the help desk.
        keeps_lost_changes,
        /// The auditor's role exists, and ends the right to administer.
        has_auditors,
        /// A registration keeps the caller's restrictions, unless its signed terms lift them.
        keeps_caller_restrictions,
        /// A caller's retirement ends the approvals of its registration that were given before.
        retirement_ends_approvals,
        /// A rollover refuses the request ids that its branch executed ahead of their date.
        carries_early_requests,
        /// The audit trail has a record of each outage that the nodes know of.
        records_outages,
        /// Accounts store their creation and last resume, and the policy can suspend unused ones.
        suspends_unused_accounts,
        /// Two people can confirm an account's roles and status, and firms are reminded to.
        reviews_access,
        /// The record of a new policy names the changes of the controls that auditors ask for.
        names_changed_controls,
        /// A firm can have machines. Their assertions have a floor, which rises where history is dropped.
        has_machines,
        /// Restore drills have a record and a canary, and their grant may last a year.
        has_restore_drills,
    }
    V9 {
        /// The credentials that a rollover before version 6 failed to remove are on hold.
        holds_skipped_repeats,
        /// A native client confirms its logins, unless operators have turned that off under these rules.
        confirms_older_native_clients,
        /// Audit records name their rules version, and have reasons and callers in fields of their own.
        records_reasons,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_behaviour_names_the_first_version_that_has_it() {
        let require = |version, behaviour| Rules::from_version(version).require(behaviour);
        let refused = |needed| Err(Rejection::UpgradeIncomplete { needed });
        assert_eq!(require(V1, Rules::moves_nodes), refused(V3));
        assert_eq!(require(V3, Rules::moves_nodes), Ok(()));
        assert_eq!(require(V6, Rules::forgets_retryable_refusals), refused(V7));
    }
}
