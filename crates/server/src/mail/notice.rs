//! Composes notices: the mails that tell people about events on their account.
//!
//! Each has the support contact and a reference (R11), and none has a link (S29).

use std::collections::BTreeMap;

use domain::access::policy::SupportText;
use domain::audit;
use domain::auth::factor::{ChannelKind, Method};
use domain::directory::notice::forgotten::Restriction;
use domain::directory::notice::{self, Kind};
use domain::primitives::id::SessionId;
use domain::schedule::calendar::Zone;
use domain::{AccountId, LineRef, State, UnixMs};
use texts::{Language, NoticeTexts};

use super::next_step::{self, Recipient};

/// A notice about an account, with the Message-ID under which it is mailed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    notice: notice::Notice,
    message_id: String,
    recipient: Recipient,
}

impl Notice {
    /// Prepares a notice from `line` for mailing.
    #[must_use]
    pub fn for_line(notice: &notice::Notice, line: &LineRef) -> Self {
        Self {
            message_id: message_id(notice, line),
            notice: notice.clone(),
            recipient: Recipient::default(),
        }
    }

    /// Fits the notice's advice to the account as it is now.
    #[must_use]
    pub(super) fn addressed(self, state: &State) -> Self {
        let account = state.account(&self.notice.account);
        let recipient = account.map(|account| Recipient::from_account(state, account));
        Self {
            recipient: recipient.unwrap_or_default(),
            ..self
        }
    }

    pub(super) fn message_id(&self) -> &str {
        &self.message_id
    }

    /// Whether it reports a removal that rollover repeats.
    pub(super) fn is_removal(&self) -> bool {
        let kind = if let Kind::Machine(_, about) = &self.notice.kind {
            about
        } else {
            &self.notice.kind
        };
        matches!(
            kind,
            Kind::AuthenticatorRemoved(_) | Kind::ReportedStolen | Kind::KeyRemoved(_)
        )
    }

    /// Whether it welcomes the owner of a new account.
    pub(super) fn is_welcome(&self) -> bool {
        matches!(self.notice.kind, Kind::Welcome | Kind::CredentialsImported)
    }

    pub(super) fn subject(&self, language: Language) -> &'static str {
        let t = NoticeTexts::get(language);
        match &self.notice.kind {
            Kind::SuspiciousAttempts | Kind::Locked => t.subject_failed_logins,
            Kind::PasswordConfirmed(_) => t.subject_looked_up,
            Kind::LossRepeated(_) => t.subject_set_up_again,
            Kind::NotCarriedForward {
                restriction: Some(Restriction::Held),
                ..
            } => t.subject_held,
            Kind::NotCarriedForward { .. } => t.subject_discarded,
            Kind::ReportedStolen => t.subject_stolen,
            Kind::Machine(_, about) if matches!(**about, Kind::KeyExpiring(..)) => {
                t.subject_key_expiring
            }
            Kind::Machine(..)
            | Kind::KeyAdded(..)
            | Kind::KeyRemoved(_)
            | Kind::KeyExpiring(..) => t.subject_machine,
            Kind::RequestsWaiting => t.subject_requests,
            Kind::AccessReviewDue(_, false) => t.subject_review_due,
            Kind::AccessReviewDue(_, true) => t.subject_review_overdue,
            Kind::Reminder => t.subject_reminder,
            Kind::Unused(_) => t.subject_unused,
            Kind::UnusedSummary(_) => t.subject_unused_summary,
            Kind::SuspendedAsUnused => t.subject_suspended_as_unused,
            Kind::Welcome => t.subject_welcome,
            Kind::CredentialsImported => t.subject_moved,
            Kind::NextStep(_) | Kind::LoginNextStep(_) => t.subject_next_step,
            Kind::AuthenticatorAdded(_) => t.subject_added,
            Kind::AuthenticatorRemoved(_) => t.subject_removed,
            Kind::RecoveryCodeUsed(_) | Kind::ColleagueRecovered(_) => t.subject_recovery,
            Kind::OwnPasswordReset | Kind::ColleagueResetPassword(_) => t.subject_own_reset,
            Kind::Initiated
            | Kind::PasswordChanged(_)
            | Kind::AuthenticatorRenamed(_)
            | Kind::RecoveryCodesCreated
            | Kind::ChannelReplaced
            | Kind::EmailChanged
            | Kind::PasswordReset
            | Kind::ChannelReset
            | Kind::OtpRevoked
            | Kind::Suspended
            | Kind::Resumed
            | Kind::Deleted
            | Kind::Recovered
            | Kind::CardRegistered
            | Kind::CardRevoked
            | Kind::Unlocked(_)
            | Kind::RoleGranted(_)
            | Kind::RoleRemoved(_)
            | Kind::MethodsChanged => t.subject_changed,
        }
    }

    pub(super) fn text(
        &self,
        language: Language,
        support: &str,
        institution: &str,
        zone: &Zone,
    ) -> String {
        let t = NoticeTexts::get(language);
        let mut lines = vec![describe(t, &self.notice.kind, zone)];
        lines.extend(self.recipient.advice(t, &self.notice.kind, institution));
        let event = lines.join("\n");
        let needs_no_warning = matches!(
            self.notice.kind,
            Kind::NotCarriedForward { .. } | Kind::RequestsWaiting
        ) || self.notice.kind.is_routine()
            || matches!(&self.notice.kind, Kind::Machine(_, about) if matches!(**about, Kind::KeyExpiring(..)));
        let contact = match needs_no_warning {
            true => t.questions(support),
            false => t.unexpected(support),
        };
        let notice::Notice {
            account, at, id, ..
        } = &self.notice;
        let time = super::time::readable(language, zone, *at);
        let name = self.recipient.login_names.first();
        let name = name.map_or(account.as_str(), String::as_str);
        t.body(name, &contact, &event, &id.to_string(), &time)
    }
}

/// Mail must contain no link (S29). If the support contact has one, this replaces the contact with
/// the default text.
pub(super) fn without_links(support: SupportText) -> SupportText {
    let linked = |text: &str| ["://", "www."].iter().any(|part| text.contains(part));
    let fallback = SupportText::fallback();
    SupportText {
        english: Some(support.english)
            .filter(|text| !linked(text))
            .unwrap_or(fallback.english),
        chinese: Some(support.chinese)
            .filter(|text| !linked(text))
            .unwrap_or(fallback.chinese),
    }
}

/// Derives the Message-ID from the cluster, line and notice, so that it stays the same if another
/// node resends the notice.
fn message_id(notice: &notice::Notice, line: &LineRef) -> String {
    format!("<notice.{}.{}@tidemark>", notice.id, super::line_tag(line))
}

fn describe(t: &NoticeTexts, kind: &Kind, zone: &Zone) -> String {
    let text = match kind {
        Kind::Initiated => t.initiated,
        Kind::Welcome => t.welcome,
        Kind::PasswordChanged(Method::Otp) => t.password_changed_otp,
        Kind::PasswordChanged(Method::Smartcard) => t.password_changed_smartcard,
        Kind::ChannelReplaced => t.channel_replaced,
        Kind::EmailChanged => t.email_changed,
        Kind::PasswordReset => t.password_reset,
        Kind::ChannelReset => t.channel_reset,
        Kind::OtpRevoked => t.otp_revoked,
        Kind::LossRepeated(history) => return t.loss_repeated(history.as_str()),
        Kind::ReportedStolen => t.reported_stolen,
        Kind::Recovered => t.recovered,
        Kind::CredentialsImported => t.credentials_imported,
        Kind::Suspended => t.suspended,
        Kind::Resumed => t.resumed,
        Kind::Deleted => t.deleted,
        Kind::CardRegistered => t.card_registered,
        Kind::CardRevoked => t.card_revoked,
        Kind::Unlocked(Method::Otp) => t.unlocked_otp,
        Kind::Unlocked(Method::Smartcard) => t.unlocked_smartcard,
        Kind::MethodsChanged => t.methods_changed,
        Kind::RoleGranted(role) => return t.role_granted(&role.to_string()),
        Kind::RoleRemoved(role) => return t.role_removed(&role.to_string()),
        Kind::AuthenticatorAdded(channel) => {
            return t.authenticator_added(describe_channel(t, *channel));
        }
        Kind::AuthenticatorRemoved(channel) => {
            return t.authenticator_removed(describe_channel(t, *channel));
        }
        Kind::AuthenticatorRenamed(channel) => {
            return t.authenticator_renamed(describe_channel(t, *channel));
        }
        Kind::RecoveryCodesCreated => t.recovery_codes_created,
        Kind::RecoveryCodeUsed(left) => return t.recovery_code_used(&left.to_string()),
        Kind::ColleagueRecovered(person) => return t.colleague_recovered(&person.to_string()),
        Kind::OwnPasswordReset => t.own_password_reset,
        Kind::ColleagueResetPassword(person) => return t.colleague_reset_password(person.as_str()),
        Kind::RequestsWaiting => t.requests_waiting,
        Kind::AccessReviewDue(day, false) => return t.review_due(&day.to_string()),
        Kind::AccessReviewDue(day, true) => return t.review_overdue(&day.to_string()),
        Kind::SuspiciousAttempts => t.suspicious_attempts,
        Kind::Locked => t.locked,
        Kind::PasswordConfirmed(reader) => return t.password_confirmed(&reader.to_string()),
        Kind::NotCarriedForward {
            session,
            changes,
            restriction,
        } => {
            return not_carried_forward(t, session, changes, *restriction, zone);
        }
        Kind::Reminder => t.reminder,
        Kind::Unused(last_day) => return t.unused(&last_day.to_string()),
        Kind::UnusedSummary(summary) => {
            let named = Vec::from_iter(summary.named.iter().map(AccountId::as_str));
            return t.unused_summary(
                &summary.count.to_string(),
                &summary.last_day.to_string(),
                &named.join(t.language.comma()),
            );
        }
        Kind::SuspendedAsUnused => t.suspended_as_unused,
        Kind::Machine(machine, about) => {
            return t.machine(&describe_for_machine(t, about, zone), machine.as_str());
        }
        Kind::KeyAdded(key, day) => return t.key_added(&day.to_string(), &key.to_string()),
        Kind::KeyRemoved(key) => return t.key_removed(&key.to_string()),
        Kind::KeyExpiring(key, day) => return t.key_expiring(&day.to_string(), &key.to_string()),
        Kind::NextStep(step) => return [t.not_mailed, next_step::text(t, *step)].join("\n"),
        Kind::LoginNextStep(step) => {
            return [t.not_mailed_for_login, next_step::text(t, *step)].join("\n");
        }
    };
    text.to_owned()
}

/// A person's texts address the account's owner, so a machine has its own.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the other kinds that a machine can have are about keys"
)]
fn describe_for_machine(t: &NoticeTexts, kind: &Kind, zone: &Zone) -> String {
    let text = match kind {
        Kind::Welcome => t.machine_created,
        Kind::Suspended => t.machine_suspended,
        Kind::SuspendedAsUnused => t.machine_suspended_as_unused,
        Kind::Resumed => t.machine_resumed,
        Kind::Deleted => t.machine_deleted,
        Kind::Recovered => t.machine_recovered,
        Kind::ReportedStolen => t.machine_stolen,
        Kind::RoleGranted(role) => return t.machine_role_granted(&role.to_string()),
        Kind::RoleRemoved(role) => return t.machine_role_removed(&role.to_string()),
        Kind::NotCarriedForward { session, .. } => return t.machine_discarded(session.as_str()),
        other => return describe(t, other, zone),
    };
    text.to_owned()
}

fn describe_channel(t: &NoticeTexts, kind: ChannelKind) -> &'static str {
    match kind {
        ChannelKind::Authenticator => t.channel_authenticator,
        ChannelKind::Email => t.channel_email,
        ChannelKind::Passkey => t.channel_passkey,
    }
}

/// Lists the changes that a rollover discarded, earliest first. Then tells the person what state
/// the account is in now.
fn not_carried_forward(
    t: &NoticeTexts,
    session: &SessionId,
    changes: &BTreeMap<audit::Kind, UnixMs>,
    restriction: Option<Restriction>,
    zone: &Zone,
) -> String {
    let password_changes = [audit::Kind::PasswordChanged, audit::Kind::PasswordReset];
    let has_old_password = password_changes
        .iter()
        .any(|kind| changes.contains_key(kind));
    // After a revocation that is discarded too, the earlier set-up is back.
    let was_set_up = changes.contains_key(&audit::Kind::Initiated)
        && !changes.contains_key(&audit::Kind::OtpRevoked);
    let mut changes: Vec<(UnixMs, audit::Kind)> =
        changes.iter().map(|(kind, at)| (*at, *kind)).collect();
    changes.sort_unstable();
    let mut lines = Vec::new();
    for (at, kind) in &changes {
        let time = zone.time_of(*at).to_string();
        lines.push(t.discarded(describe_change(t, *kind), session.as_str(), &time));
        if *kind == audit::Kind::AuthenticatorAdded {
            lines.push(t.discarded_addition.to_owned());
        } else if *kind == audit::Kind::ChannelReplaced && restriction.is_none() {
            lines.push(t.discarded_replacement.to_owned());
        } else if *kind == audit::Kind::AuthenticatorRemoved {
            lines.push(t.discarded_removal.to_owned());
        } else if *kind == audit::Kind::EmailSet && restriction.is_none() {
            lines.push(t.discarded_address.to_owned());
        }
    }
    let outcome = match restriction {
        Some(Restriction::Held) => t.now_held,
        Some(Restriction::Suspended) => t.now_suspended,
        Some(Restriction::ParticipantSuspended) => t.now_firm_suspended,
        Some(Restriction::Repeated) => t.now_repeated,
        None if was_set_up => t.now_set_up_again,
        None if has_old_password => t.now_old_password,
        None => t.now_unchanged,
    };
    lines.push(outcome.to_owned());
    lines.join("\n")
}

fn describe_change(t: &NoticeTexts, kind: audit::Kind) -> &'static str {
    use audit::Kind as Audited;
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "only the kinds in `notice::notifies_when_discarded` reach this function"
    )]
    match kind {
        Audited::Initiated => t.change_initiated,
        Audited::PasswordChanged => t.change_password_changed,
        Audited::ChannelReplaced => t.change_channel_replaced,
        Audited::AuthenticatorAdded => t.change_authenticator_added,
        Audited::AuthenticatorRenamed => t.change_authenticator_renamed,
        Audited::AuthenticatorRemoved => t.change_authenticator_removed,
        Audited::OtpRevoked => t.change_otp_revoked,
        Audited::PasswordReset => t.change_password_reset,
        Audited::ChannelReset => t.change_channel_reset,
        Audited::AccountSuspended => t.change_account_suspended,
        Audited::AccountReportedStolen => t.change_account_reported_stolen,
        Audited::AccountResumed => t.change_account_resumed,
        Audited::AccountUnlocked => t.change_account_unlocked,
        Audited::AccountRenamed => t.change_account_renamed,
        Audited::RoleGranted => t.change_role_granted,
        Audited::RoleRemoved => t.change_role_removed,
        Audited::AccountDeleted => t.change_account_deleted,
        Audited::EmailSet => t.change_email_set,
        Audited::CardRegistered => t.change_card_registered,
        Audited::CardRevoked => t.change_card_revoked,
        _ => t.change_other,
    }
}
