//! The policy: limits and settings that operators control. Durations are in milliseconds.

use serde::{Deserialize, Serialize};

use crate::auth::authenticator::passkey::PasskeySettings;
use crate::auth::institution::Institution;
use crate::auth::totp;
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::time::UnixMs;
use crate::topology::protection::Mode;

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// Upper limit for `token_life_ms` (S31).
pub const TOKEN_LIFE_MS_MAX: u64 = 24 * HOUR_MS;
/// Upper limit for `token_idle_ms` (S31).
pub const TOKEN_IDLE_MS_MAX: u64 = HOUR_MS;
/// Upper limit for `code_life_ms` and `login_life_ms` (S10).
pub const CODE_LIFE_MS_MAX: u64 = 10 * MINUTE_MS;
/// Upper limit for `step_up_life_ms` (accounts.md, "Administration").
pub const STEP_UP_LIFE_MS_MAX: u64 = 5 * MINUTE_MS;
/// Upper limit for `activations_an_hour` (accounts.md, "Initiation").
pub const ACTIVATIONS_AN_HOUR_MAX: u32 = 3;

/// Upper limit for `totp_early_ms` (S8).
pub const TOTP_EARLY_MS_MAX: u64 = 30 * SECOND_MS;

/// Upper limit for `password_history` (S17).
pub const PASSWORD_HISTORY_MAX: u32 = 4;

const SUPPORT_BYTES_MAX: usize = 256;

/// The cluster's limits and settings, which operators control.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// A token's maximum lifetime. The token ends earlier if the session closes.
    pub token_life_ms: u64,
    /// A token's idle timeout.
    pub token_idle_ms: u64,
    /// How long a started login waits for its second factor.
    pub login_life_ms: u64,
    /// How long an e-mailed code is valid.
    pub code_life_ms: u64,
    /// How long an activation code is valid.
    pub activation_life_ms: u64,
    /// How long a step-up is valid. It can be used only once.
    pub step_up_life_ms: u64,
    /// Maximum number of activation codes mailed to one account per hour.
    pub activations_an_hour: u32,
    /// The furthest that one log entry may move the line's clock forward. A larger jump needs an
    /// `AdvanceClock` command.
    pub clock_jump_ms: u64,
    /// The tolerated difference between the nodes' clocks.
    pub clock_skew_ms: u64,
    /// After an e-mail address is changed, no codes are sent to it for this long (accounts.md,
    /// "Initiation").
    pub email_hold_ms: u64,
    /// How long a maker's change request stays open for a checker to approve.
    pub change_request_life_ms: u64,
    /// How long a request's deduplication record is kept.
    pub request_life_ms: u64,
    /// The leader starts an automatic rollover this long before the next business day opens.
    pub rollover_lead_ms: u64,
    /// The number of operators who must approve a sensitive operation (S34).
    pub approvals: u32,
    /// How long a smartcard revocation list stays usable after its next update was due.
    #[serde(default = "revocation_grace_ms")]
    pub revocation_grace_ms: u64,
    /// Whether a smartcard is rejected if its certificate authority has no revocation list stored.
    #[serde(default)]
    pub revocation_list_required: bool,
    /// The main line's replication mode (replication.md, "Protection").
    #[serde(default)]
    pub protection: Mode,
    /// Replication degrades to asynchronous if the secondary acknowledges nothing for this long, on
    /// the leader's monotonic clock. A promotion relies on this value when it reports no data loss.
    #[serde(default = "degrade_after_ms")]
    pub degrade_after_ms: u64,
    /// The support contact shown to users (R11).
    pub support_contact: String,
    /// The support contact in Traditional Chinese (R12). If empty, `support_contact` is shown.
    #[serde(default)]
    pub support_contact_zh_hant: String,
    /// How early an authenticator code is accepted before its time step, for phones whose clocks
    /// are ahead (S8). Zero is not serialised, so that policies written before this field existed
    /// keep their digests.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub totp_early_ms: u64,
    /// The institution's name, languages and applications; `None` for the built-in defaults.
    /// Setting it needs rules version 3 (see `apply::rules`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub institution: Option<Box<Institution>>,
    /// `tidemark doctor` warns if no drill has passed for this long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill_interval_ms: Option<u64>,
    /// The recovery time objective: a drill with a longer outage fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill_rto_ms: Option<u64>,
    /// The recovery point objective: a drill that loses a longer span of writes fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drill_rpo_ms: Option<u64>,
    /// Whether people may create and use recovery codes.
    #[serde(default = "enabled", skip_serializing_if = "Clone::clone")]
    pub recovery_codes: bool,
    /// Whether people may reset their own forgotten password. It needs rules version 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub self_service_reset: bool,
    /// Whether imports may no longer carry credentials. It cannot be undone, and needs rules version 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub credential_import_closed: bool,
    /// Whether delegated administrators must log in and step up with a passkey or a card.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub phishing_resistant_administrators: bool,
    /// Whether waiving a branch's report of a theft, or its retirement of a key or a secret, takes
    /// two operators. It needs rules version 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub two_operator_waivers: bool,
    /// The fewest characters of a new password, where that is more than S15 requires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_min_length: Option<u32>,
    /// How many of a person's latest passwords, including the current one, cannot be chosen again.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub password_history: u32,
    /// The first wait after wrong passwords, if it is not the minute of S13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_first_wait_ms: Option<u64>,
    /// An account that is not used for this many days is suspended, after a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspend_unused_days: Option<u32>,
    /// Each account's access falls due for a review after this many days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_review_days: Option<u32>,
    /// `tidemark doctor` warns if no restore drill has passed for this long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_drill_interval_ms: Option<u64>,
    /// The settings for passkeys; `None` if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passkeys: Option<Box<PasskeySettings>>,
}

fn enabled() -> bool {
    true
}

pub(crate) fn is_zero<T: From<u8> + PartialEq>(value: &T) -> bool {
    *value == T::from(0)
}

/// The support contact shown to users, in both languages (R11, R12).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SupportText {
    /// The English text.
    pub english: String,
    /// The Traditional Chinese text.
    pub chinese: String,
}

impl SupportText {
    /// Returns the text that is shown until operators configure a contact.
    #[must_use]
    pub fn fallback() -> Self {
        Self {
            english: "your administrator, or the hotline of the clearing house".into(),
            chinese: "你的管理員，或結算所熱線".into(),
        }
    }
}

fn revocation_grace_ms() -> u64 {
    24 * HOUR_MS
}

fn degrade_after_ms() -> u64 {
    3 * SECOND_MS
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            token_life_ms: 12 * HOUR_MS,
            token_idle_ms: 15 * MINUTE_MS,
            login_life_ms: 5 * MINUTE_MS,
            code_life_ms: 10 * MINUTE_MS,
            activation_life_ms: 30 * MINUTE_MS,
            step_up_life_ms: 5 * MINUTE_MS,
            activations_an_hour: 3,
            clock_jump_ms: 10 * MINUTE_MS,
            clock_skew_ms: 2 * SECOND_MS,
            email_hold_ms: 24 * HOUR_MS,
            change_request_life_ms: 7 * 24 * HOUR_MS,
            request_life_ms: 10 * MINUTE_MS,
            rollover_lead_ms: HOUR_MS,
            approvals: 2,
            revocation_grace_ms: revocation_grace_ms(),
            revocation_list_required: false,
            protection: Mode::default(),
            degrade_after_ms: degrade_after_ms(),
            support_contact: SupportText::fallback().english,
            support_contact_zh_hant: String::new(),
            totp_early_ms: 0,
            institution: None,
            drill_interval_ms: None,
            drill_rto_ms: None,
            drill_rpo_ms: None,
            recovery_codes: true,
            self_service_reset: false,
            credential_import_closed: false,
            phishing_resistant_administrators: false,
            two_operator_waivers: false,
            password_min_length: None,
            password_history: 0,
            password_first_wait_ms: None,
            suspend_unused_days: None,
            access_review_days: None,
            restore_drill_interval_ms: None,
            passkeys: None,
        }
    }
}

impl Policy {
    /// The policy that a new cluster starts with.
    #[must_use]
    pub fn for_new_cluster() -> Self {
        Self {
            totp_early_ms: 5 * SECOND_MS,
            self_service_reset: true,
            ..Self::default()
        }
    }

    /// Returns the cluster's institution settings, or the built-in defaults if it has none.
    #[must_use]
    pub fn institution(&self) -> &Institution {
        self.institution.as_deref().unwrap_or(Institution::preset())
    }

    /// Returns each routine control's key, and its value if it is on.
    fn routine_controls(&self) -> [(&'static str, Option<u64>); 6] {
        let history = Some(self.password_history).filter(|count| *count > 0);
        [
            (
                "password_min_length",
                self.password_min_length.map(u64::from),
            ),
            ("password_history", history.map(u64::from)),
            ("password_first_wait_ms", self.password_first_wait_ms),
            (
                "suspend_unused_days",
                self.suspend_unused_days.map(u64::from),
            ),
            ("access_review_days", self.access_review_days.map(u64::from)),
            ("restore_drill_interval_ms", self.restore_drill_interval_ms),
        ]
    }

    /// The routine controls, and the other limits of which auditors need the history.
    fn audited_controls(&self) -> impl Iterator<Item = (&'static str, Option<u64>)> {
        self.routine_controls().into_iter().chain([
            ("token_idle_ms", Some(self.token_idle_ms)),
            ("token_life_ms", Some(self.token_life_ms)),
            ("drill_interval_ms", self.drill_interval_ms),
            ("drill_rto_ms", self.drill_rto_ms),
            ("drill_rpo_ms", self.drill_rpo_ms),
        ])
    }

    /// Describes those controls that differ in `new`. `None` if none does.
    pub(crate) fn describe_changed_controls(&self, new: &Self) -> Option<String> {
        let text = |value: Option<u64>| value.map_or_else(|| "off".to_owned(), |it| it.to_string());
        let pairs = self.audited_controls().zip(new.audited_controls());
        let changes: Vec<_> = pairs
            .filter(|(old, new)| old != new)
            .map(|((key, old), (_, new))| format!("{key} from {} to {}", text(old), text(new)))
            .collect();
        (!changes.is_empty()).then(|| changes.join(", "))
    }

    /// The number of operators that `two_operator_waivers` needs. With one of them on hold, the
    /// others must still be able to approve.
    #[must_use]
    pub fn operators_for_waivers(&self) -> usize {
        (self.approvals as usize).saturating_add(1)
    }

    /// Describes the problem, if `two_operator_waivers` is on and there are too few operators for it.
    #[must_use]
    pub fn waivers_problem(&self, operators: usize) -> Option<String> {
        let (need, approvals) = (self.operators_for_waivers(), self.approvals);
        (self.two_operator_waivers && operators < need).then(|| {
            format!(
                "two_operator_waivers needs {need} operators, so that a hold on one leaves \
                 {approvals}, but there are {operators}"
            )
        })
    }

    /// The latest TOTP time step that any node could have accepted at `now`, allowing for clock
    /// skew and early codes.
    #[must_use]
    pub fn latest_totp_step(&self, now: UnixMs) -> u64 {
        totp::step(now.plus(self.clock_skew_ms).plus(self.totp_early_ms))
    }

    /// Returns the policy's digest. An update uses it to identify the policy that it replaces.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::of("policy", &[&encoding::encode(self)])
    }

    /// Returns the support contact. A custom contact without a Chinese text is shown in English in
    /// both languages, because a hotline number needs no translation.
    #[must_use]
    pub fn support(&self) -> SupportText {
        let fallback = SupportText::fallback();
        let chinese = match self.support_contact_zh_hant.as_str() {
            "" if self.support_contact == fallback.english => fallback.chinese,
            "" => self.support_contact.clone(),
            custom => custom.to_owned(),
        };
        SupportText {
            english: self.support_contact.clone(),
            chinese,
        }
    }

    /// Describes each invalid setting. Empty if the policy is valid.
    #[must_use]
    pub fn problems(&self) -> Vec<&'static str> {
        let mut problems = Vec::new();
        let mut check = |holds: bool, problem| {
            if !holds {
                problems.push(problem);
            }
        };
        check(
            (1..=TOKEN_LIFE_MS_MAX).contains(&self.token_life_ms),
            "token_life_ms must be from 1 to 24 hours' worth",
        );
        check(
            (2 * MINUTE_MS..=TOKEN_IDLE_MS_MAX).contains(&self.token_idle_ms),
            "token_idle_ms must be from 2 minutes' to an hour's worth",
        );
        check(
            (1..=CODE_LIFE_MS_MAX).contains(&self.code_life_ms),
            "code_life_ms must be from 1 to 10 minutes' worth",
        );
        check(
            (1..=CODE_LIFE_MS_MAX).contains(&self.login_life_ms),
            "login_life_ms must be from 1 to 10 minutes' worth",
        );
        check(
            (1..=STEP_UP_LIFE_MS_MAX).contains(&self.step_up_life_ms),
            "step_up_life_ms must be from 1 to 5 minutes' worth",
        );
        check(
            (1..=ACTIVATIONS_AN_HOUR_MAX).contains(&self.activations_an_hour),
            "activations_an_hour must be from 1 to 3",
        );
        check(
            (1..=24 * HOUR_MS).contains(&self.activation_life_ms),
            "activation_life_ms must be from 1 to a day's worth",
        );
        check(
            (MINUTE_MS..=24 * HOUR_MS).contains(&self.clock_jump_ms),
            "clock_jump_ms must be from a minute's to a day's worth",
        );
        check(
            self.rollover_lead_ms <= 24 * HOUR_MS,
            "rollover_lead_ms must be at most a day's worth",
        );
        check(
            (SECOND_MS..=4 * SECOND_MS).contains(&self.degrade_after_ms),
            "degrade_after_ms must be from 1 to 4 seconds' worth",
        );
        check(
            self.clock_skew_ms <= MINUTE_MS,
            "clock_skew_ms must be at most a minute's worth",
        );
        check(
            self.totp_early_ms <= TOTP_EARLY_MS_MAX,
            "totp_early_ms must be at most 30000",
        );
        let is_interval = |ms: u64| (HOUR_MS..=731 * 24 * HOUR_MS).contains(&ms);
        check(
            self.drill_interval_ms.is_none_or(is_interval),
            "drill_interval_ms must be from an hour's to two years' worth",
        );
        check(
            self.restore_drill_interval_ms.is_none_or(is_interval),
            "restore_drill_interval_ms must be from an hour's to two years' worth",
        );
        check(
            (self.drill_rto_ms).is_none_or(|ms| (1..=24 * HOUR_MS).contains(&ms)),
            "drill_rto_ms must be from 1 to a day's worth",
        );
        check(
            self.drill_rpo_ms.is_none_or(|ms| ms <= 24 * HOUR_MS),
            "drill_rpo_ms must be at most a day's worth",
        );
        check(
            self.email_hold_ms <= 7 * 24 * HOUR_MS,
            "email_hold_ms must be at most 7 days' worth",
        );
        check(
            (MINUTE_MS..=30 * 24 * HOUR_MS).contains(&self.change_request_life_ms),
            "change_request_life_ms must be from a minute's to 30 days' worth",
        );
        check(
            (MINUTE_MS..=24 * HOUR_MS).contains(&self.request_life_ms),
            "request_life_ms must be from a minute's to a day's worth",
        );
        check(
            (2..=8).contains(&self.approvals),
            "approvals must be from 2 to 8: a sensitive act takes a second person",
        );
        check(
            self.revocation_grace_ms <= 30 * 24 * HOUR_MS,
            "revocation_grace_ms must be at most 30 days' worth",
        );
        check(
            (self.password_min_length).is_none_or(|length| (8..=64).contains(&length)),
            "password_min_length must be from 8 to 64",
        );
        check(
            self.password_history <= PASSWORD_HISTORY_MAX,
            "password_history must be from 0 to 4",
        );
        check(
            (self.password_first_wait_ms)
                .is_none_or(|ms| (MINUTE_MS..=30 * MINUTE_MS).contains(&ms)),
            "password_first_wait_ms must be from a minute's to 30 minutes' worth",
        );
        check(
            (self.suspend_unused_days).is_none_or(|days| (30..=731).contains(&days)),
            "suspend_unused_days must be from 30 to 731; leave it out to suspend nobody",
        );
        check(
            (self.access_review_days).is_none_or(|days| (30..=731).contains(&days)),
            "access_review_days must be from 30 to 731; leave it out to have no due dates",
        );
        check(
            (1..=SUPPORT_BYTES_MAX).contains(&self.support_contact.len()),
            "support_contact must have 1 to 256 bytes",
        );
        check(
            self.support_contact_zh_hant.len() <= SUPPORT_BYTES_MAX,
            "support_contact_zh_hant must have at most 256 bytes",
        );
        check(
            self.institution().problems().is_empty(),
            "the [institution] table is invalid",
        );
        let contacts = [&self.support_contact, &self.support_contact_zh_hant];
        check(
            contacts.iter().all(|text| !text.contains(char::is_control)),
            "support_contact and support_contact_zh_hant must be one line each",
        );
        check(
            !self.phishing_resistant_administrators || self.passkeys.is_some(),
            "phishing_resistant_administrators needs a [passkeys] table, or administrators without a card could never log in",
        );
        problems.extend(self.passkeys.iter().flat_map(|one| one.problems()));
        problems
    }
}
