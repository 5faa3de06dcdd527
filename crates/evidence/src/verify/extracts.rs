//! Summarises a bundle's audit records in one pass. It keeps only the rows that a report lists.

use std::collections::{BTreeMap, BTreeSet};

use crate::bundle::{BundleSubject, ClusterFacts, Extract};
use domain::audit::outage::Outage;
use domain::audit::{Head, Kind, Row, Verdict};
use domain::auth::factor::{ChannelKind, Method};
use domain::directory::account::Class;
use domain::{AccountId, ParticipantId, UnixMs};

use crate::detail::{is_shadow_step, standing_order};

/// The events that a timeline shows.
const MILESTONES: [(Kind, &str); 19] = [
    (Kind::SessionOpened, "Boundary fixed; main line paused"),
    (Kind::SessionAdopted, "Main line adopted the session"),
    (Kind::BranchStarted, "Branch started"),
    (Kind::SessionConfirmed, "Branch confirmed"),
    (Kind::SessionStarted, "Session started"),
    (Kind::SessionClosed, "Session closed"),
    (Kind::RolledOver, "Rollover; branch discarded"),
    (Kind::SessionAbandoned, "Session abandoned"),
    (Kind::SessionMissed, "Session missed: nobody opened it"),
    (Kind::ShadowCancelled, "Shadow drill cancelled"),
    (Kind::SwitchStarted, "Switchover started"),
    (Kind::SwitchDone, "Switchover completed"),
    (Kind::SwitchGivenUp, "Switchover cancelled"),
    (Kind::Promoted, "Promotion"),
    (Kind::ProtectionDegraded, "Replication became asynchronous"),
    (Kind::ProtectionRecovered, "Replication synchronous again"),
    (
        Kind::LossFound,
        "Acknowledged writes found at the old primary",
    ),
    (Kind::NodesChanged, "Nodes changed"),
    (Kind::WitnessChanged, "Witness changed"),
];

/// The settings and decisions whose loss counts, in addition to `Row::is_change`.
const SERVICE_CHANGES: [Kind; 29] = [
    Kind::CalendarSet,
    Kind::PolicySet,
    Kind::ClockRepaired,
    Kind::WitnessChanged,
    Kind::ReinstatementPaused,
    Kind::PrimaryOffAnnounced,
    Kind::NodesChanged,
    Kind::HoldsAnswered,
    Kind::RemovalsWaived,
    Kind::ActReviewed,
    Kind::DrillRecorded,
    Kind::GoLiveSet,
    Kind::RevocationListSet,
    Kind::KeyAnnounced,
    Kind::KeyUsed,
    Kind::KeyRetired,
    Kind::CallerRegistered,
    Kind::CallerRetired,
    Kind::CallerDeleted,
    Kind::ScriptGranted,
    Kind::ScriptGrantWithdrawn,
    Kind::ApplicationRegistered,
    Kind::ClientRetired,
    Kind::SecretOverlapEnded,
    Kind::ClientAdmitted,
    Kind::SigningKeyAdded,
    Kind::RetentionSet,
    Kind::LegalHoldPlaced,
    Kind::LegalHoldLifted,
];

/// The rejections of a login that mean that the service was not available.
const UNAVAILABLE: [&str; 4] = [
    "CentreNotServing",
    "CentreSwitching",
    "CodesPaused",
    "SessionClosed",
];

/// The timeline's name for an event, if it is a milestone.
pub(crate) fn milestone(row: &Row) -> Option<&'static str> {
    if row.kind == Kind::SessionOpened && is_shadow_step(row) {
        return Some("Boundary of a shadow drill fixed");
    }
    if row.kind == Kind::Promoted && standing_order(row).is_some() {
        return Some("Automatic promotion");
    }
    let found = MILESTONES.iter().find(|(listed, _)| *listed == row.kind);
    found.map(|(_, name)| *name)
}

/// A hash chain, as far as it has been read.
#[derive(Debug, Default)]
pub(crate) struct ChainCheck {
    /// The head that the first row follows.
    pub(crate) start: Option<Head>,
    pub(crate) head: Option<Head>,
    pub(crate) count: u64,
    /// The first row that does not follow the one before it.
    pub(crate) broken_at: Option<u64>,
}

impl ChainCheck {
    fn follow(&mut self, row: &Row) {
        if self.head.is_some_and(|head| !row.follows(&head)) {
            self.broken_at.get_or_insert(row.sequence);
        }
        self.start.get_or_insert(Head {
            sequence: row.sequence,
            hash: row.previous,
        });
        self.head = Some(row.head());
        self.count += 1;
    }
}

/// A number of logins, such as one account's with one method.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LoginCount {
    pub(crate) tried: u32,
    pub(crate) passed: u32,
    /// Those of the passed logins that used a passkey.
    by_passkey: u32,
    pub(crate) completed: bool,
}

impl LoginCount {
    fn add(&mut self, row: &Row) {
        let passed = u32::from(row.verdict == Verdict::Done);
        self.tried = self.tried.saturating_add(1);
        self.passed = self.passed.saturating_add(passed);
        if matches!(row.authenticator(), Some((_, ChannelKind::Passkey))) {
            self.by_passkey = self.by_passkey.saturating_add(passed);
        }
    }

    /// Splits off the logins with a passkey. A failure's record may not name one, so it counts
    /// for the passkey only if nothing else passed.
    pub(crate) fn split_passkeys(self) -> [Option<Self>; 2] {
        let part = |tried, passed| {
            Some(Self {
                tried,
                passed,
                ..self
            })
        };
        match self.by_passkey {
            0 => [Some(self), None],
            count if count == self.passed => [None, Some(self)],
            count => [
                part(self.tried - count, self.passed - count),
                part(count, count),
            ],
        }
    }
}

/// The audit data that the claims and the report need.
#[derive(Debug, Default)]
pub(crate) struct AuditSummary {
    pub(crate) main: ChainCheck,
    pub(crate) branch: ChainCheck,
    pub(crate) dropped: ChainCheck,
    /// The last main-line row that the branch or the new primary started from.
    pub(crate) fork: Option<Row>,
    /// The main-line row after that.
    pub(crate) after_fork: Option<Row>,
    /// Milestones, each with its extract.
    pub(crate) milestones: Vec<(Extract, Row)>,
    /// 2FA set-ups on the main line before the boundary.
    pub(crate) carried: Vec<Row>,
    /// Changes on the branch.
    pub(crate) discarded: Vec<Row>,
    /// Changes on the main line between the boundary and the rollover.
    pub(crate) changed_during_branch: Vec<Row>,
    pub(crate) logins_during_branch: u64,
    /// Changes among the dropped rows.
    pub(crate) lost: Vec<Row>,
    /// Whether the old primary degraded replication in the dropped rows.
    pub(crate) dropped_degrade: bool,
    /// The sequence numbers of the main line's clock repairs.
    pub(crate) clock_repairs: Vec<u64>,
    pub(crate) logins: BTreeMap<(ParticipantId, AccountId, Class, Method), LoginCount>,
    /// All logins on the branch, or between a drill's two switchovers, including the canaries'.
    pub(crate) secondary_logins: LoginCount,
    /// Whether a session was serving on the main line before its first row.
    pub(crate) served_at_first: bool,
    /// The rows that ended tokens or paused the service, each with its extract.
    pub(crate) disruptions: Vec<(Extract, Row)>,
    /// The outages that the nodes recorded.
    pub(crate) outages: Vec<Outage>,
    /// The times of people's logins that a line refused because it was not available.
    pub(crate) refusals: Vec<UnixMs>,
    drill_callers: BTreeSet<String>,
    is_switched: bool,
    /// The sequence number at which the branch or the new primary's rows start.
    fork_at: Option<u64>,
    is_session: bool,
    has_branch: bool,
}

impl AuditSummary {
    pub(crate) fn new(facts: &ClusterFacts) -> Self {
        let subject = &facts.subject;
        let fork_at = match subject {
            BundleSubject::Session(plan) => {
                let final_record = plan.final_record.as_ref();
                let evidence = final_record.and_then(|record| record.evidence.as_ref());
                evidence.map(|evidence| evidence.audit_from)
            }
            BundleSubject::Period | BundleSubject::RestoreDrill => None,
            BundleSubject::RoleChange { sequence, .. } => Some(*sequence),
        };
        Self {
            fork_at,
            drill_callers: facts.drill_callers.clone(),
            is_session: matches!(subject, BundleSubject::Session(_)),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, extract: Extract, row: Row) {
        let is_done = row.verdict == Verdict::Done;
        if is_done && extract != Extract::Dropped && milestone(&row).is_some() {
            self.milestones.push((extract, row.clone()));
        }
        if is_done
            && row.kind == Kind::ClockRepaired
            && matches!(extract, Extract::Main | Extract::Selected)
        {
            self.clock_repairs.push(row.sequence);
        }
        if matches!(extract, Extract::Main | Extract::Branch) {
            self.note_effect(extract, &row);
        }
        match extract {
            Extract::Selected if row.kind == Kind::Initiated => self.carried.push(row),
            Extract::Selected => {}
            Extract::Main => self.add_main(row),
            Extract::Branch => {
                self.branch.follow(&row);
                self.count_login(&row);
                self.discarded.extend(Some(row).filter(Row::is_change));
            }
            Extract::Dropped => {
                self.dropped.follow(&row);
                self.dropped_degrade |= is_done && row.kind == Kind::ProtectionDegraded;
                if row.is_change() || (is_done && SERVICE_CHANGES.contains(&row.kind)) {
                    self.lost.push(row);
                }
            }
        }
    }

    fn note_effect(&mut self, extract: Extract, row: &Row) {
        if row.disruption().is_some() {
            self.disruptions.push((extract, row.clone()));
        }
        self.outages.extend(row.outage().cloned());
        let is_login = matches!(row.kind, Kind::LoginBegun | Kind::LoginVerified);
        if let Verdict::Rejected(code) = &row.verdict
            && is_login
            && UNAVAILABLE.contains(&code.as_str())
            && !row.actor.starts_with("script/")
        {
            self.refusals.push(row.at);
        }
        let switches = row.kind == Kind::SwitchDone && row.verdict == Verdict::Done;
        self.is_switched ^= switches && !self.is_session;
        if row.kind == Kind::LoginVerified && (extract == Extract::Branch || self.is_switched) {
            self.secondary_logins.add(row);
        }
    }

    fn add_main(&mut self, row: Row) {
        if self.main.count == 0 {
            self.served_at_first = row.session.is_some() && row.kind != Kind::SessionStarted;
        }
        self.main.follow(&row);
        if self.fork_at == Some(row.sequence.saturating_add(1)) {
            self.fork = Some(row.clone());
        } else if self.fork_at == Some(row.sequence) {
            self.after_fork = Some(row.clone());
            self.has_branch = self.is_session;
        }
        let is_before = self.fork_at.is_some_and(|fork| row.sequence < fork);
        // The main line checks a shadow drill's logins first. Those that pass reach the branch.
        let is_for_shadow = self.drill_callers.contains(&row.actor);
        let counts = match is_for_shadow {
            true => self.has_branch && row.verdict != Verdict::Done,
            false => !self.is_session && !is_before,
        };
        if counts {
            self.count_login(&row);
        }
        // Listing an item restates a change of the branch, and changes no account here.
        if row.verdict != Verdict::Done || is_for_shadow || row.kind == Kind::RemovalListed {
            return;
        }
        if [Kind::RolledOver, Kind::SessionAbandoned].contains(&row.kind) {
            self.has_branch = false;
        } else if self.has_branch && row.kind == Kind::LoginVerified {
            self.logins_during_branch += 1;
        } else if self.has_branch && row.is_change() {
            self.changed_during_branch.push(row);
        } else if self.is_session && is_before && row.kind == Kind::Initiated {
            self.carried.push(row);
        }
    }

    fn count_login(&mut self, row: &Row) {
        if !matches!(row.kind, Kind::LoginVerified | Kind::ConnectivityCompleted) {
            return;
        }
        let (Some(participant), Some(account), Some(class), Some(method)) =
            (&row.participant, &row.account, row.class, row.method)
        else {
            return;
        };
        if participant.is_canary() {
            return;
        }
        let key = (participant.clone(), account.clone(), class, method);
        let count = self.logins.entry(key).or_default();
        if row.kind == Kind::ConnectivityCompleted {
            count.completed = true;
        } else {
            count.add(row);
        }
    }

    /// The main line's milestones of one kind, in order.
    pub(crate) fn on_main(&self, kind: Kind) -> impl DoubleEndedIterator<Item = &Row> {
        let all = self.milestones.iter();
        all.filter(move |(extract, row)| *extract != Extract::Branch && row.kind == kind)
            .map(|(_, row)| row)
    }
}
