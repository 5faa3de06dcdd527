//! The history of client calls, and checks on it: no acknowledged write is lost (I11), and only one
//! main line serves at a time (I12).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, Instant};

use client::{Endpoint, rpc};
use domain::CentreName;
use proto::admin::v1::ListParticipantsRequest;
use proto::admin::v1::participant_service_client::ParticipantServiceClient;
use tonic::Status;
use tonic_types::StatusExt as _;

use crate::calls::{reason_of, send};
use crate::cast::{self, CARD};
use crate::cluster::{Cluster, settled};
use crate::login::By;

/// Returns the retry delay, if the status is a rate limit.
fn rate_limited(status: &Status) -> Option<Duration> {
    let is_limited = reason_of(status).as_deref() == Some("RATE_LIMITED");
    let retry_info = status.get_details_retry_info().filter(|_| is_limited);
    retry_info.and_then(|retry_info| retry_info.retry_delay)
}

/// An operation that a client requested.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientOperation {
    /// A login of this user.
    Login(&'static str),
    /// A change of this user's password to the given one.
    Password(&'static str, String),
    /// The creation of this firm.
    Firm(String),
}

impl ClientOperation {
    /// The kind and the subject of the operation's audit record.
    #[must_use]
    pub fn row(&self) -> (&'static str, &str) {
        match self {
            Self::Login(person) => ("LoginVerified", person),
            Self::Password(person, _) => ("PasswordChanged", person),
            Self::Firm(firm) => ("ParticipantSet", firm),
        }
    }
}

/// The durability that a successful response reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// No degradation flag: the secondary has the write too.
    Protected,
    /// The secondary may not have the write.
    PrimaryOnly,
}

/// The outcome of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// The operation succeeded.
    Acknowledged(Durability),
    /// The attempt was rejected and had no effect.
    Refused(String),
    /// The operation may or may not have taken effect.
    Unknown(String),
}

/// One attempt by a client.
#[derive(Debug, Clone)]
pub struct ClientAttempt {
    /// The requested operation.
    pub operation: ClientOperation,
    /// The node that was called.
    pub node: u64,
    /// The node's centre.
    pub centre: CentreName,
    /// The time at which the request was sent.
    pub began: Instant,
    /// The time at which the response arrived.
    pub ended: Instant,
    /// The attempt's outcome.
    pub outcome: AttemptOutcome,
}

impl fmt::Display for ClientAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ago, took) = (self.began.elapsed(), self.ended - self.began);
        let (node, operation, outcome) = (self.node, &self.operation, &self.outcome);
        write!(
            f,
            "{ago:?} ago, node {node}: {operation:?} {outcome:?} in {took:?}"
        )
    }
}

impl ClientAttempt {
    /// The reported durability, if the operation was acknowledged.
    #[must_use]
    pub fn durability(&self) -> Option<Durability> {
        match self.outcome {
            AttemptOutcome::Acknowledged(durability) => Some(durability),
            AttemptOutcome::Refused(_) | AttemptOutcome::Unknown(_) => None,
        }
    }

    /// Whether the call went to a node of this centre.
    #[must_use]
    pub fn is_at(&self, centre: &str) -> bool {
        self.centre.as_str() == centre
    }

    /// Whether the operation is a login.
    #[must_use]
    pub fn is_login(&self) -> bool {
        matches!(self.operation, ClientOperation::Login(_))
    }

    /// Whether the operation is a password change.
    #[must_use]
    pub fn is_password(&self) -> bool {
        matches!(self.operation, ClientOperation::Password(..))
    }

    /// Whether the operation creates a firm.
    #[must_use]
    pub fn is_firm(&self) -> bool {
        matches!(self.operation, ClientOperation::Firm(_))
    }
}

/// All attempts of all clients, in the order in which they ended.
#[derive(Debug, Clone)]
pub struct ClientHistory(pub Vec<ClientAttempt>);

impl ClientHistory {
    /// The acknowledged attempts.
    pub fn acknowledged(&self) -> impl Iterator<Item = &ClientAttempt> {
        self.0.iter().filter(|one| one.durability().is_some())
    }

    /// The minimum number of changes of the serving centre that explains the history, starting at
    /// `first`. Each operation took effect between its request and its response. Operator calls are
    /// ignored, because nodes forward them.
    #[must_use]
    pub fn centre_changes(&self, first: &str) -> usize {
        let of_people = self.acknowledged().filter(|one| !one.is_firm());
        let mut left: Vec<&ClientAttempt> = of_people.collect();
        let (mut is_first, mut centre_changes) = (true, 0);
        loop {
            // The current centre may have served until the other centre's earliest response.
            let others = left.iter().filter(|one| one.is_at(first) != is_first);
            let Some(end) = others.map(|one| one.ended).min() else {
                return centre_changes;
            };
            left.retain(|one| one.is_at(first) != is_first || one.began > end);
            is_first = !is_first;
            centre_changes += 1;
        }
    }

    /// The longest gap between two successful logins that overlaps the given period.
    #[must_use]
    pub fn longest_gap(&self, from: Instant, until: Instant) -> Duration {
        let logins = self.acknowledged().filter(|one| one.is_login());
        let ends: Vec<Instant> = logins.map(|one| one.ended).collect();
        let pairs = ends.iter().zip(ends.iter().skip(1));
        let pairs = pairs.filter(|(before, after)| **after >= from && **before <= until);
        let gaps = pairs.map(|(before, after)| after.duration_since(*before));
        gaps.max().unwrap_or_default()
    }

    /// The acknowledged firm creations that match `which`, but whose firm does not exist.
    #[must_use]
    pub fn lost_firms<'a>(
        &'a self,
        existing: &BTreeSet<String>,
        which: impl Fn(&ClientAttempt) -> bool,
    ) -> Vec<&'a ClientAttempt> {
        self.acknowledged()
            .filter(|one| match &one.operation {
                ClientOperation::Firm(firm) => !existing.contains(firm) && which(one),
                ClientOperation::Login(_) | ClientOperation::Password(..) => false,
            })
            .collect()
    }

    /// Counts acknowledged attempts that match `which` but are not listed, by kind and subject.
    #[must_use]
    pub fn unlisted(
        &self,
        listed: &[AuditSummary],
        which: impl Fn(&ClientAttempt) -> bool,
    ) -> BTreeMap<(String, String), usize> {
        let mut answered: BTreeMap<(String, String), usize> = BTreeMap::new();
        for one in self.acknowledged().filter(|one| which(one)) {
            let (kind, about) = one.operation.row();
            let count = answered.entry((kind.to_owned(), about.to_owned()));
            *count.or_default() += 1;
        }
        for row in listed {
            if let Some(count) = answered.get_mut(&(row.kind.clone(), row.about.clone())) {
                *count = count.saturating_sub(1);
            }
        }
        answered.retain(|_, count| *count > 0);
        answered
    }

    /// Asserts that no acknowledged password change is lost (I11). Each user must be able to log in
    /// with the last acknowledged password that matches `counts`, or with one attempted later.
    ///
    /// # Panics
    /// If a user cannot log in with any of them.
    pub async fn assert_passwords_survive(
        &self,
        cluster: &Cluster,
        endpoints: &[Endpoint],
        counts: impl Fn(&ClientAttempt) -> bool,
    ) {
        let mut candidates: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for one in &self.0 {
            let ClientOperation::Password(person, password) = &one.operation else {
                continue;
            };
            let may_hold = candidates.entry(*person).or_insert_with(|| vec![CARD]);
            if one.durability().is_some() && counts(one) {
                may_hold.clear();
            }
            if may_hold.last() != Some(&password.as_str()) {
                may_hold.push(password);
            }
        }
        for (id, may_hold) in candidates {
            let person = cast::ALL.into_iter().find(|one| one.id == id).unwrap();
            let mut errors = Vec::new();
            for password in &may_hold {
                let option = person.card_option();
                let log_in =
                    || settled(|| cluster.log_in_at(endpoints, person, option, password, By::Card));
                let mut login = log_in().await;
                // If the user is rate limited, wait and retry.
                if let Some(pause) = login.as_ref().err().and_then(rate_limited) {
                    tokio::time::sleep(pause).await;
                    login = log_in().await;
                }
                match login {
                    Ok(_) => break,
                    Err(status) => errors.push(status),
                }
            }
            assert!(
                errors.len() < may_hold.len(),
                "I11: {id} has none of {may_hold:?}: {errors:?}"
            );
        }
    }
}

/// A summary of an audit record, such as one of a write that only an old primary had.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AuditSummary {
    /// The record's kind.
    pub kind: String,
    /// The account or firm that the record concerns.
    pub about: String,
}

/// Returns the successful operations in a file that `tidemark centre reinstate --out` wrote.
///
/// # Panics
/// If the file is malformed, or its record count is wrong.
#[must_use]
pub fn listed(text: &str) -> Vec<AuditSummary> {
    let document: serde_json::Value = serde_json::from_str(text).unwrap();
    let records = document["records"].as_array().unwrap();
    assert_eq!(document["record_count"], records.len());
    let done = records.iter().filter(|record| record["verdict"] == "Done");
    let text = |record: &serde_json::Value, name| record[name].as_str().unwrap().to_owned();
    done.map(|record| AuditSummary {
        kind: text(record, "kind"),
        about: match text(record, "account") {
            account if account.is_empty() => text(record, "participant"),
            account => account,
        },
    })
    .collect()
}

impl Cluster {
    /// The kind and subject of each record in the main line's audit trail.
    pub async fn trail(&self) -> Vec<AuditSummary> {
        let events = self.audit(self.operators(1), "main").await.into_iter();
        let rows = events.map(|event| AuditSummary {
            kind: event.kind,
            about: match event.account {
                account if account.is_empty() => event.participant,
                account => account,
            },
        });
        rows.collect()
    }

    /// Lists the ids of all firms, from these endpoints.
    ///
    /// # Panics
    /// If a call fails.
    pub async fn firms_at(&self, endpoints: &[Endpoint]) -> BTreeSet<String> {
        let (mut firms, mut page_token) = (BTreeSet::new(), String::new());
        loop {
            let message = ListParticipantsRequest {
                state: 0,
                page_size: 500,
                page_token,
            };
            let page = send(
                endpoints,
                &message,
                rpc!(ParticipantServiceClient::list_participants),
            );
            let page = page.await.unwrap();
            let names = page.participants.iter().map(|one| one.name.as_str());
            let ids = names.map(|name| name.trim_start_matches("participants/").to_owned());
            firms.extend(ids);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return firms;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn centre_changes(attempts: &[(&str, u64, u64)]) -> usize {
        let zero = Instant::now();
        let at = |ms: &u64| zero + Duration::from_millis(*ms);
        let attempts = attempts.iter().map(|(centre, began, ended)| ClientAttempt {
            operation: ClientOperation::Login("C00001U1"),
            node: 1,
            centre: CentreName::parse(centre).unwrap(),
            began: at(began),
            ended: at(ended),
            outcome: AttemptOutcome::Acknowledged(Durability::Protected),
        });
        ClientHistory(attempts.collect()).centre_changes("east")
    }

    #[test]
    fn interleaved_responses_from_both_centres_count_as_extra_centre_changes_i12() {
        assert_eq!(centre_changes(&[]), 0);
        assert_eq!(centre_changes(&[("east", 0, 1), ("east", 2, 3)]), 0);
        // East's operation may have taken effect before west's.
        assert_eq!(centre_changes(&[("east", 0, 9), ("west", 5, 10)]), 1);
        assert_eq!(centre_changes(&[("west", 0, 1), ("east", 2, 3)]), 2);
        // East's second request was sent after west had responded.
        assert_eq!(
            centre_changes(&[("east", 0, 1), ("west", 2, 3), ("east", 4, 5)]),
            2
        );
        let together = [
            ("east", 0, 1),
            ("west", 2, 3),
            ("east", 4, 5),
            ("west", 6, 7),
            ("east", 8, 9),
        ];
        assert_eq!(centre_changes(&together), 4);
    }

    #[test]
    fn acknowledged_write_that_is_missing_and_unlisted_is_detected_i11() {
        let now = Instant::now();
        let entered = |firm: &str, outcome| ClientAttempt {
            operation: ClientOperation::Firm(firm.to_owned()),
            node: 1,
            centre: CentreName::parse("east").unwrap(),
            began: now,
            ended: now,
            outcome,
        };
        let done = AttemptOutcome::Acknowledged(Durability::PrimaryOnly);
        let record = ClientHistory(vec![
            entered("S00001", done.clone()),
            entered("S00002", AttemptOutcome::Unknown("nobody knows".to_owned())),
            entered("S00003", done.clone()),
            entered("S00003", done),
        ]);
        let existing = BTreeSet::from(["S00001".to_owned()]);
        let lost = record.lost_firms(&existing, |_| true);
        let lost: Vec<&ClientOperation> = lost.into_iter().map(|one| &one.operation).collect();
        let third = ClientOperation::Firm("S00003".to_owned());
        assert_eq!(lost, [&third, &third]);
        let row = |about: &str| AuditSummary {
            kind: "ParticipantSet".to_owned(),
            about: about.to_owned(),
        };
        let listed = [row("S00001"), row("S00003")];
        let missing = record.unlisted(&listed, |_| true);
        let once = ("ParticipantSet".to_owned(), "S00003".to_owned());
        assert_eq!(missing, BTreeMap::from([(once, 1)]));
    }
}
