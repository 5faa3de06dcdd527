//! The descriptive part of an evidence report: the plan, the approvals, the lists and the matrix.

use std::collections::BTreeMap;

use crate::bundle::{BundleSubject, ClusterFacts};
use domain::access::approval::Approval;
use domain::audit::{Kind, Row, sentence};
use domain::auth::factor::Method;
use domain::directory::account::Class;
use domain::primitives::text::is_misleading;
use domain::removal::{AccessTarget, Reply};
use domain::schedule::session::{Ending, Phase, Plan};
use domain::{Digest, UnixMs};
use jiff::tz::TimeZone;
use serde::Serialize;

use super::claims::signer;
use super::extracts::AuditSummary;
use super::repeats;
use crate::counted;
use crate::detail::new_primary;
use crate::rows::{Answered, Cell, Change, ClientLogouts, describe_removal};
use crate::run::RunRecord;

/// The most characters of an outsider's text that a report shows.
const LINE_CHARS_MAX: usize = 400;

/// Shortens an outsider's text, and escapes the characters with which it could pose as another line.
pub(super) fn one_line(text: &str) -> String {
    let escape = |letter: char| match is_misleading(letter) {
        true => letter.escape_default().to_string(),
        false => letter.to_string(),
    };
    text.chars().take(LINE_CHARS_MAX).map(escape).collect()
}

/// Formats times in the zone of the cluster that signed, wherever the bundle is verified.
#[derive(Debug)]
pub(crate) struct LocalTime(TimeZone);

impl LocalTime {
    pub(crate) fn new(zone: &str) -> Self {
        Self(TimeZone::get(zone).unwrap_or(TimeZone::UTC))
    }

    pub(crate) fn format(&self, at: UnixMs, pattern: &str) -> String {
        let ms = i64::try_from(at.0).unwrap_or(i64::MAX);
        match jiff::Timestamp::from_millisecond(ms) {
            Ok(time) => time
                .to_zoned_datetime(self.0.clone())
                .strftime(pattern)
                .to_string(),
            Err(_) => format!("{} ms", at.0),
        }
    }

    pub(crate) fn full(&self, at: UnixMs) -> String {
        self.format(at, "%Y-%m-%d %H:%M:%S%:z")
    }

    fn changes(&self, rows: &[Row]) -> Vec<Change> {
        let change = |row: &Row| Change {
            kind: row.kind.to_string(),
            account: AccessTarget::of(row)
                .map(|of| of.to_string())
                .unwrap_or_default(),
            at: self.full(row.at),
            by: row.by.clone(),
        };
        rows.iter().map(change).collect()
    }
}

/// An operator's signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ApprovalRow {
    /// The operator, or why the signature is not accepted.
    pub operator: String,
    /// The operation that was signed.
    pub operation: String,
    /// The SHA-256 fingerprint of the operator's public key.
    pub key: String,
}

/// One participant's row of the completion matrix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ParticipantRow {
    /// Its id.
    pub participant: String,
    /// Its name.
    pub name: String,
    /// Accounts that logged in and that tried: users by OTP, passkey and smartcard, then administrators.
    #[serde(skip)]
    pub(crate) accounts: [(u32, u32); 6],
    /// Its best result.
    pub result: Participation,
}

/// How far a participant got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Participation {
    /// Nobody tried to log in.
    #[default]
    NoAttempt,
    /// Every login failed.
    Failed,
    /// Somebody logged in, in a session that is not a connectivity test.
    LoggedIn,
    /// Somebody completed the connectivity test.
    Completed,
}

/// The content of a report, apart from its claims.
#[derive(Debug, Default, Serialize)]
pub struct Contents {
    /// The plan or the order, as labelled values for people.
    pub plan: Vec<(String, String)>,
    /// The operators' signatures.
    pub approvals: Vec<ApprovalRow>,
    /// The 2FA set-ups from the last session at the primary to the boundary.
    pub carried: Vec<Change>,
    /// The changes that the rollover discarded.
    pub discarded: Vec<Change>,
    /// The must-repeat items and the operators' decisions.
    pub must_repeat: Vec<Answered>,
    /// The changes on the main line between the boundary and the rollover.
    pub main_line_changes: Vec<Change>,
    /// The changes that the main line lacks.
    pub lost: Vec<Change>,
    /// The completion matrix by participant.
    pub participants: Vec<ParticipantRow>,
    /// The completion matrix by account and method.
    pub matrix: Vec<Cell>,
    /// The back-channel logouts of the branch's logins, by client.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logouts: Vec<ClientLogouts>,
    /// Anything unusual.
    pub notes: Vec<String>,
}

impl Contents {
    pub(crate) fn new(
        facts: &ClusterFacts,
        audit: &AuditSummary,
        run: &RunRecord,
        time: &LocalTime,
    ) -> Self {
        let mut contents = Self {
            carried: time.changes(&audit.carried),
            discarded: time.changes(&audit.discarded),
            main_line_changes: time.changes(&audit.changed_during_branch),
            lost: time.changes(&audit.lost),
            logouts: Vec::from_iter(facts.logouts.iter().map(ClientLogouts::from_tally)),
            ..Self::default()
        };
        let unconfirmed = ClientLogouts::warning(&contents.logouts);
        contents.notes.extend(unconfirmed);
        contents.notes.extend(repeats::notes(facts, time));
        if facts.simulated_clock {
            let note = "This is a test cluster with a simulated clock.";
            contents.notes.push(note.to_owned());
        }
        let mut session = "";
        match &facts.subject {
            BundleSubject::Session(plan) => {
                session = plan.session.id.as_str();
                contents.add_plan(plan, time);
                contents.mark_failed_repeats(facts);
                contents.add_approvals(facts, plan.approved_by.values());
            }
            BundleSubject::Period | BundleSubject::RestoreDrill => {
                let approvals = facts
                    .grants
                    .iter()
                    .flat_map(|grant| grant.approvals.values());
                contents.add_approvals(facts, approvals);
            }
            BundleSubject::RoleChange { terms, .. } => {
                if let Some(row) = &audit.after_fork {
                    contents.add_role_change(row, audit, time);
                    let approvals = row.approved.iter().flat_map(|approved| &approved.by);
                    contents.add_approvals(facts, approvals);
                }
                if terms
                    .as_ref()
                    .is_some_and(|terms| terms.accepts_split_brain)
                {
                    let note = "The operators accepted that the old primary might not be fenced.";
                    contents.notes.push(note.to_owned());
                }
            }
        }
        for terms in facts.grants.iter().map(|grant| &grant.terms) {
            let acts: Vec<&str> = terms.deeds.iter().map(|deed| deed.name()).collect();
            let (from, until) = (time.full(terms.from), time.full(terms.until));
            let grant = format!(
                "script/{} may {}, from {from} until {until}",
                terms.script,
                acts.join(", ")
            );
            contents.describe("Grant", grant);
        }
        contents.add_matrix(facts, audit, session);
        let notes = run.notes.iter().map(|note| format!("Runner: {note}"));
        contents.notes.extend(notes);
        contents
    }

    pub(super) fn describe(&mut self, label: &str, value: impl ToString) {
        self.plan.push((label.to_owned(), value.to_string()));
    }

    fn add_approvals<'a>(
        &mut self,
        facts: &ClusterFacts,
        approvals: impl Iterator<Item = &'a Approval>,
    ) {
        self.approvals.extend(approvals.map(|signed| ApprovalRow {
            operator: signer(facts.cluster, signed).unwrap_or_else(|problem| problem),
            operation: signed.statement.act.clone(),
            key: Digest(signed.key.0).to_string(),
        }));
    }

    fn add_plan(&mut self, plan: &Plan, time: &LocalTime) {
        let session = &plan.session;
        self.describe("Session", format!("{} at {}", session.id, session.centre));
        for (label, text) in [("Title", &session.title), ("Announced in", &session.source)] {
            if let Some(text) = text {
                self.describe(label, text);
            }
        }
        let (opens, closes) = (time.full(session.opens), time.full(session.closes));
        match &plan.shadow {
            Some(shadow) => {
                self.describe("Opened", format!("{opens}, until {closes} at the latest"));
                let enrolled = counted(shadow.participants.len(), "participant");
                self.describe("Admitted", format!("canaries and {enrolled}"));
            }
            None => self.describe("Scheduled", format!("{opens} to {closes}")),
        }
        self.describe("Plan digest", Plan::digest_of(session));
        if let Some(boundary) = plan.boundary {
            self.describe(
                "Boundary",
                format!("entry {}, epoch {}", boundary.at, boundary.epoch),
            );
            if let Some(digest) = boundary.digest {
                self.describe("State at the boundary", digest);
            }
        }
        if let Some(unplanned) = &plan.unplanned {
            let order = &unplanned.order;
            self.describe(
                "Opened without the primary",
                format!("by {}: {}", order.by, order.reason),
            );
            self.lost.extend(unplanned.lost().map(|used| {
                Change {
                    kind: used.kind.to_string(),
                    account: used
                        .account
                        .as_ref()
                        .map(ToString::to_string)
                        .unwrap_or_default(),
                    at: time.full(used.time),
                    by: used.by.clone(),
                }
            }));
        }
        let Some(final_record) = &plan.final_record else {
            return;
        };
        let label = match plan.phase {
            Phase::Abandoned => "The session ended without a rollover",
            Phase::Opening | Phase::Open | Phase::Closed | Phase::RolledOver => {
                "An operator accepted missing evidence"
            }
        };
        let reasons = final_record.gap_accepted.iter();
        self.notes
            .extend(reasons.map(|why| format!("{label}: {why}")));
        if matches!(final_record.ending, Some(Ending::Forced(_) | Ending::Lost))
            && final_record.evidence.is_none()
        {
            let note = "Suspensions that were made on the branch are unknown.";
            self.notes.push(note.to_owned());
        }
        for item in final_record
            .evidence
            .iter()
            .flat_map(|evidence| &evidence.must_repeat)
        {
            let (answer, reason) = match final_record.replies.get(&item.sequence) {
                Some(Reply::Repeated) => ("repeated", ""),
                Some(Reply::Waived { reason }) => ("waived", reason.as_str()),
                None | Some(Reply::Held) => ("unanswered", ""),
            };
            self.must_repeat.push(Answered {
                item: item.sequence.to_string(),
                change: Change {
                    kind: match item.stands_for {
                        Some(_) => "SeveralOfParticipant".to_owned(),
                        None => format!("{:?}", item.kind),
                    },
                    account: item.of.to_string(),
                    at: time.full(item.at),
                    by: item.by.clone(),
                },
                answer: answer.to_owned(),
                reason: reason.to_owned(),
                detail: match item.authenticator {
                    Some(removed) => describe_removal(removed),
                    None if item.removals.is_empty() => String::new(),
                    None => one_line(&item.describe()),
                },
            });
        }
    }

    fn mark_failed_repeats(&mut self, facts: &ClusterFacts) {
        for (item, left) in facts.repeats.iter().flat_map(|found| &found.left) {
            let item = item.to_string();
            if let Some(row) = self.must_repeat.iter_mut().find(|row| row.item == item) {
                row.reason = format!("without effect: {}", one_line(left));
            }
        }
    }

    fn add_role_change(&mut self, change: &Row, audit: &AuditSummary, time: &LocalTime) {
        self.describe("New primary", new_primary(change));
        self.describe("Completed", time.full(change.at));
        let mut starts = audit.on_main(Kind::SwitchStarted);
        let start = starts.rfind(|start| start.sequence < change.sequence);
        if let Some(start) = start.filter(|_| change.kind == Kind::SwitchDone) {
            let order = sentence::quote(start);
            self.describe("Ordered", format!("by {}, {order}", start.actor));
        } else {
            self.describe("Order", sentence::quote(change));
        }
    }

    fn add_matrix(&mut self, facts: &ClusterFacts, audit: &AuditSummary, session: &str) {
        let mut rows = BTreeMap::new();
        for id in facts.participants.keys().filter(|id| !id.is_canary()) {
            rows.insert(id, ParticipantRow::default());
        }
        // A shadow drill refuses the firms that it does not admit, so they did not fail the test.
        let shadow = facts.plan().and_then(|plan| plan.shadow.as_ref());
        let cells = audit.logins.iter().flat_map(|(key, count)| {
            let parts = count.split_passkeys().into_iter().zip([false, true]);
            parts.filter_map(move |(count, is_passkey)| Some((key, count?, is_passkey)))
        });
        for ((participant, account, class, method), count, is_passkey) in cells {
            let is_admitted = shadow.is_none_or(|shadow| shadow.participants.contains(participant));
            if !is_admitted && count.passed == 0 {
                continue;
            }
            let row: &mut ParticipantRow = rows.entry(participant).or_default();
            let [
                user_otp,
                user_passkey,
                user_card,
                admin_otp,
                admin_passkey,
                admin_card,
            ] = &mut row.accounts;
            let (accounts, class, method) = match (class, method) {
                // A machine's token is no login with a method.
                (Class::Machine, _) => continue,
                (Class::User, _) if is_passkey => (user_passkey, "user", "passkey"),
                (Class::DelegatedAdmin, _) if is_passkey => (admin_passkey, "DA", "passkey"),
                (Class::User, Method::Otp) => (user_otp, "user", "OTP"),
                (Class::User, Method::Smartcard) => (user_card, "user", "smartcard"),
                (Class::DelegatedAdmin, Method::Otp) => (admin_otp, "DA", "OTP"),
                (Class::DelegatedAdmin, Method::Smartcard) => (admin_card, "DA", "smartcard"),
            };
            *accounts = (accounts.0 + u32::from(count.passed > 0), accounts.1 + 1);
            row.result = row.result.max(match (count.completed, count.passed) {
                (true, _) => Participation::Completed,
                (false, 0) => Participation::Failed,
                (false, _) => Participation::LoggedIn,
            });
            self.matrix.push(Cell {
                session: session.to_owned(),
                participant: participant.to_string(),
                class: class.to_owned(),
                account: account.to_string(),
                method: method.to_owned(),
                tried: count.tried,
                passed: count.passed,
                completed: count.completed,
            });
        }
        self.participants
            .extend(rows.into_iter().map(|(id, row)| ParticipantRow {
                participant: id.to_string(),
                name: facts.participants.get(id).cloned().unwrap_or_default(),
                ..row
            }));
    }
}
