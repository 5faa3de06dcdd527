//! The move from smartcards to 2FA: go-live (the date on which smartcard logins end), login method
//! settings, and participants' enrolment for test sessions (R1, R2, R5, R6).
//!
//! No timer applies the settings: each login compares them with the current time. They never modify
//! an account's credentials, so cards work again if go-live is postponed (R3).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

mod decide;

pub(crate) use decide::apply;

use crate::access::approval;
use crate::apply::descriptor::{
    Descriptor,
    Removes::{self, Nothing},
    declare,
};
use crate::apply::outcome::Rejection;
use crate::audit::Kind;
use crate::auth::factor::Method;
use crate::directory::account::Account;
use crate::primitives::id::{ParticipantId, SessionId};
use crate::primitives::table::{Expires, Record};
use crate::primitives::time::UnixMs;
use crate::schedule::calendar::{Day, Session, Zone};
use crate::state::State;

/// Maximum number of changes that are waiting for more approvals.
pub const PROPOSALS_MAX: usize = 10_000;
/// Maximum number of sessions for which a participant is enrolled.
pub const ENROLMENTS_MAX: usize = 200;
/// Maximum length of the regulator's approval reference.
pub const REFERENCE_BYTES_MAX: usize = 256;

/// Whether a login method is enabled, possibly with a time at which that changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Switch {
    /// Enabled.
    #[default]
    On,
    /// Disabled immediately. Stored as `OffFrom`, with the time at which it was applied.
    Off,
    /// Disabled from this time.
    OffFrom(UnixMs),
    /// Disabled until this time, then enabled.
    OnFrom(UnixMs),
}

impl Switch {
    /// Returns `MethodOff` if the method is disabled at `now`.
    #[must_use]
    pub fn off(self, method: Method, now: UnixMs) -> Option<Rejection> {
        let off = |from, until| {
            Some(Rejection::MethodOff {
                method,
                from,
                until,
            })
        };
        match self {
            Self::Off => off(None, None),
            Self::OffFrom(from) if from <= now => off(Some(from), None),
            Self::OnFrom(until) if now < until => off(None, Some(until)),
            Self::On | Self::OffFrom(_) | Self::OnFrom(_) => None,
        }
    }

    /// Returns the form in which the setting is stored.
    pub(crate) fn to_stored(self, now: UnixMs) -> Self {
        match self {
            Self::Off => Self::OffFrom(now),
            Self::On | Self::OffFrom(_) | Self::OnFrom(_) => self,
        }
    }

    /// Whether applying `requested` at `now` would change nothing.
    pub(crate) fn already_equals(self, requested: Self, now: UnixMs) -> bool {
        match (requested, self) {
            (Self::Off, Self::OffFrom(from)) => from <= now,
            (Self::On, Self::OnFrom(from)) => from <= now,
            (requested, kept) => requested == kept,
        }
    }
}

/// The settings of both login methods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Methods {
    /// Smartcard and the card's password.
    pub smartcard: Switch,
    /// Password and one-time password.
    pub otp: Switch,
}

impl Methods {
    /// Returns the method's setting.
    #[must_use]
    pub fn get(&self, method: Method) -> Switch {
        match method {
            Method::Smartcard => self.smartcard,
            Method::Otp => self.otp,
        }
    }

    pub(crate) fn set(&mut self, method: Method, switch: Switch) {
        match method {
            Method::Smartcard => self.smartcard = switch,
            Method::Otp => self.otp = switch,
        }
    }

    /// Whether both methods have the default setting, `On`.
    #[must_use]
    pub fn untouched(&self) -> bool {
        *self == Self::default()
    }
}

/// The date on which smartcard logins end. Cards are rejected from 00:00 that day, but only if the
/// regulator has approved the date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoLive {
    /// The day, in the cluster's time zone.
    pub date: Day,
    /// The regulator's approval reference; `None` until this date is approved.
    pub approval: Option<String>,
}

/// The service-wide migration settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The date on which smartcard logins end, if one is planned.
    pub go_live: Option<GoLive>,
    /// Whether OTP logins are enabled. Upgrading tidemark does not change this setting (R55).
    pub otp: Switch,
}

impl Migration {
    /// Returns `MethodOff` if the method is disabled for the whole service at `now`.
    #[must_use]
    pub fn off(&self, method: Method, now: UnixMs, zone: &Zone) -> Option<Rejection> {
        match method {
            Method::Otp => self.otp.off(method, now),
            Method::Smartcard => {
                let go_live = self.go_live.as_ref()?;
                go_live.approval.as_ref()?;
                Switch::OffFrom(zone.start_of(go_live.date)?).off(method, now)
            }
        }
    }

    /// Returns the planned date for ending smartcard logins, if it has begun without the
    /// regulator's approval. Smartcards then stay enabled.
    #[must_use]
    pub fn unapproved(&self, now: UnixMs, zone: &Zone) -> Option<Day> {
        let go_live = self.go_live.as_ref()?;
        let begun = zone
            .start_of(go_live.date)
            .is_some_and(|start| start <= now);
        (begun && go_live.approval.is_none()).then_some(go_live.date)
    }
}

/// A participant's login method settings and session enrolments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParticipantTerms {
    /// The participant's id.
    pub participant: ParticipantId,
    /// The participant's login method settings.
    pub methods: Methods,
    /// The sessions for which the participant is enrolled.
    pub enrolled: BTreeSet<SessionId>,
}

impl Record for ParticipantTerms {
    type Key = ParticipantId;
    const TABLE: &'static str = "terms";
    fn key(&self) -> ParticipantId {
        self.participant.clone()
    }
}

impl ParticipantTerms {
    /// Returns the defaults: both methods enabled, and no enrolments.
    #[must_use]
    pub fn new(participant: ParticipantId) -> Self {
        Self {
            participant,
            methods: Methods::default(),
            enrolled: BTreeSet::new(),
        }
    }
}

/// The accounts for which two operators can switch a login method. A single account is handled
/// elsewhere: one person disables the method (`account::Command::DisableMethod`), and a change
/// request enables it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// The whole service.
    Service,
    /// All accounts of one participant.
    Participant(ParticipantId),
}

/// A change to a login method, or to go-live (the date on which smartcard logins end). It needs two
/// operators' approval (S34).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets the date on which smartcard logins end, if none is planned yet.
    Schedule {
        /// The date on which smartcard logins end.
        date: Day,
    },
    /// Records the regulator's approval of the date.
    Approve {
        /// The approved date.
        date: Day,
        /// The regulator's reference.
        reference: String,
    },
    /// Moves the end of smartcard logins to another date, which needs a new approval from the
    /// regulator.
    Postpone {
        /// The new date.
        date: Day,
    },
    /// Cancels the end of smartcard logins, even after its date. Smartcards then work again.
    Withdraw,
    /// Enables or disables a login method.
    Switch {
        /// The accounts that are affected.
        of: Subject,
        /// The login method.
        method: Method,
        /// The new setting.
        switch: Switch,
    },
}

impl Change {
    /// Returns the setting that the change applies to.
    #[must_use]
    pub fn topic(&self) -> Topic {
        match self {
            Self::Schedule { .. }
            | Self::Approve { .. }
            | Self::Postpone { .. }
            | Self::Withdraw => Topic::GoLive,
            Self::Switch { of, method, .. } => Topic::Method(of.clone(), *method),
        }
    }

    fn kind(&self) -> Kind {
        match self {
            Self::Schedule { .. }
            | Self::Approve { .. }
            | Self::Postpone { .. }
            | Self::Withdraw => Kind::GoLiveSet,
            Self::Switch { .. } => Kind::MethodsSet,
        }
    }
}

/// The setting that a change applies to. Only one change per setting can wait for approvals at a
/// time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    /// The date on which smartcard logins end.
    GoLive,
    /// One login method, for the service or for a participant.
    Method(Subject, Method),
}

/// A change that is waiting for more approvals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The setting that the change applies to.
    pub topic: Topic,
    /// The proposed change.
    pub change: Change,
    /// The signed approvals so far.
    pub by: approval::ApprovalMap,
    /// When the proposal expires.
    pub ends_at: UnixMs,
}

impl Record for Proposal {
    type Key = Topic;
    const TABLE: &'static str = "migration proposal";
    fn key(&self) -> Topic {
        self.topic.clone()
    }
}

impl Expires for Proposal {
    fn expires(&self) -> UnixMs {
        self.ends_at
    }
}

/// The requested enrolment status of a participant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Enrolment {
    /// Enrol the participant. Allowed until the session's enrolment deadline.
    Enrolled,
    /// Withdraw the enrolment.
    Withdrawn,
}

/// Commands for the move from smartcards to 2FA. Only operators may send them, and only on the main
/// line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Approves a change. It is applied once enough operators have approved the same change.
    Say {
        /// The change to approve.
        change: Change,
        /// The reason, for the audit trail.
        reason: String,
    },
    /// Enrols a participant for a session, or withdraws it.
    Enrol {
        /// The participant's id.
        participant: ParticipantId,
        /// The session's id.
        session: SessionId,
        /// Whether to enrol or withdraw.
        wanted: Enrolment,
    },
}

impl Command {
    pub(crate) fn descriptor(&self) -> Descriptor<'_> {
        match self {
            Self::Say { change, .. } => declare(
                "SayMigration",
                Kind::MigrationProposed,
                Removes::Methods(change),
            )
            .plain(),
            Self::Enrol { .. } => declare("Enrol", Kind::EnrolmentSet, Nothing).plain(),
        }
    }
}

/// Checks that the login method is enabled for the service. This is public information, so it is
/// checked before any credentials (accounts.md).
///
/// # Errors
/// `MethodOff`.
pub fn admit(state: &State, method: Method, now: UnixMs) -> Result<(), Rejection> {
    match state.migration().off(method, now, &state.calendar.zone) {
        Some(off) => Err(off),
        None => Ok(()),
    }
}

/// Whether the session is open to all, or the account's participant is enrolled for it.
pub(crate) fn is_admitted(state: &State, account: &Account, session: &Session) -> bool {
    let terms = state.terms(&account.participant);
    !session.enrolled_only
        || terms.is_some_and(|terms| terms.enrolled.contains(&session.id))
        || crate::schedule::session::shadow::is_enrolled(state, &session.id, account)
}

/// Returns why the account cannot use this method in this session, if it cannot. Reveal the result
/// only after authentication.
pub(crate) fn refusal(
    state: &State,
    account: &Account,
    method: Method,
    session: &Session,
    now: UnixMs,
) -> Option<Rejection> {
    let terms = state.terms(&account.participant);
    let of_firm = || terms.and_then(|terms| terms.methods.get(method).off(method, now));
    let off = account.methods.get(method).off(method, now);
    off.or_else(of_firm).or_else(|| {
        (!is_admitted(state, account, session)).then(|| Rejection::NotEnrolled {
            text: session.not_enrolled_text.clone(),
            text_zh_hant: session.not_enrolled_text_zh_hant.clone(),
        })
    })
}
