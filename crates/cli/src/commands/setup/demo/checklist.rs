//! The annex's steps, and the audit record that completes each of them.

use client::{Pool, rpc};
use domain::UnixMs;
use domain::audit::{Kind, Verdict};
use domain::auth::factor::Method;
use domain::directory::account::Class;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{AuditFilter, ListAuditEventsRequest};
use serde::Deserialize;

use super::cluster::{PRIMARY, SECONDARY};
use super::stages::{Progress, Stage};
use crate::exit::Failure;
use drill::scenario::StepError;

const KINDS: [Kind; 6] = [
    Kind::Initiated,
    Kind::LoginVerified,
    Kind::ConnectivityCompleted,
    Kind::PasswordChanged,
    Kind::LoggedOut,
    Kind::RolledOver,
];
const PAGE_SIZE: i32 = 1_000;
/// Far more records than a person can cause by hand.
const PAGES_MAX: usize = 10;

/// One step for a user or an administrator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    CardLogin,
    SetUp,
    FirstLogin,
    CarriedLogin,
    ChangePassword,
    LogOut,
    NextDayLogin,
}

impl Task {
    /// A stage's steps. The card's comes last, because it is optional here.
    pub(super) fn in_stage(stage: Stage) -> &'static [Self] {
        match stage {
            Stage::Primary => &[Self::SetUp, Self::FirstLogin, Self::LogOut, Self::CardLogin],
            Stage::Secondary => &[
                Self::CarriedLogin,
                Self::ChangePassword,
                Self::LogOut,
                Self::CardLogin,
            ],
            Stage::NextDay => &[Self::NextDayLogin],
        }
    }

    /// A card login needs a certificate in the browser, which not everybody will import.
    pub(super) fn is_optional(self) -> bool {
        self == Self::CardLogin
    }

    fn is_completed_by(self, record: &AuditRecord) -> bool {
        let (kind, method) = match self {
            Self::CardLogin => (Kind::ConnectivityCompleted, Some(Method::Smartcard)),
            Self::SetUp => (Kind::Initiated, None),
            Self::FirstLogin | Self::CarriedLogin => {
                (Kind::ConnectivityCompleted, Some(Method::Otp))
            }
            Self::ChangePassword => (Kind::PasswordChanged, None),
            Self::LogOut => (Kind::LoggedOut, Some(Method::Otp)),
            Self::NextDayLogin => (Kind::LoginVerified, Some(Method::Otp)),
        };
        record.is(kind) && (method.is_none() || record.method == method)
    }
}

/// The fields of an audit record that the checklist needs.
#[derive(Debug, Deserialize)]
pub(super) struct AuditRecord {
    kind: Kind,
    verdict: Verdict,
    class: Option<Class>,
    method: Option<Method>,
    pub(super) account: Option<String>,
    pub(super) at: UnixMs,
}

impl AuditRecord {
    fn is(&self, kind: Kind) -> bool {
        self.kind == kind && self.verdict == Verdict::Done
    }
}

/// The audit records of each stage, for the latest session at the secondary.
pub(super) struct Checklist {
    primary: Vec<AuditRecord>,
    secondary: Vec<AuditRecord>,
    next_day: Vec<AuditRecord>,
}

impl Checklist {
    pub(super) async fn read(nodes: &Pool, progress: &Progress) -> Result<Self, Failure> {
        let main = records(nodes.in_centre(PRIMARY), None).await?;
        let branch = match progress.latest_branch() {
            Some(session) => records(nodes.in_centre(SECONDARY), Some(session)).await?,
            None => Vec::new(),
        };
        Ok(Self::new(progress.stage(), main, branch))
    }

    fn new(stage: Stage, mut main: Vec<AuditRecord>, branch: Vec<AuditRecord>) -> Self {
        let rollover = main.iter().rposition(|record| record.is(Kind::RolledOver));
        // During a later session at the secondary, the last rollover is an earlier round's.
        let rollover = rollover.filter(|_| stage == Stage::NextDay);
        Self {
            next_day: main.split_off(rollover.unwrap_or(main.len())),
            primary: main,
            secondary: branch,
        }
    }

    /// Returns the first record in which a person of this class completed the step.
    pub(super) fn completion(
        &self,
        stage: Stage,
        class: Class,
        task: Task,
    ) -> Option<&AuditRecord> {
        let records = match stage {
            Stage::Primary => &self.primary,
            Stage::Secondary => &self.secondary,
            Stage::NextDay => &self.next_day,
        };
        // These steps show that a set-up is carried forward, so a later set-up does not count.
        let needs_carried = matches!(task, Task::CarriedLogin | Task::NextDayLogin);
        let is_carried = |login: &AuditRecord| {
            let mut earlier = records.iter().take_while(|it| !std::ptr::eq(*it, login));
            self.has_set_up_at_primary(login)
                && !earlier.any(|it| it.is(Kind::Initiated) && it.account == login.account)
        };
        records.iter().find(|record| {
            record.class == Some(class)
                && task.is_completed_by(record)
                && (!needs_carried || is_carried(record))
        })
    }

    fn has_set_up_at_primary(&self, login: &AuditRecord) -> bool {
        let mut records = self.primary.iter();
        records.any(|record| record.is(Kind::Initiated) && record.account == login.account)
    }
}

/// Reads the trail of a session's branch, or of the main line.
async fn records(nodes: Pool, session: Option<&str>) -> Result<Vec<AuditRecord>, Failure> {
    let mut message = ListAuditEventsRequest {
        line: session.unwrap_or("main").to_owned(),
        page_size: PAGE_SIZE,
        filter: Some(AuditFilter {
            kinds: Vec::from(KINDS.map(|kind| kind.to_string())),
            ..AuditFilter::default()
        }),
        ..ListAuditEventsRequest::default()
    };
    let mut records = Vec::new();
    for _ in 0..PAGES_MAX {
        let call = nodes.send(message.clone(), rpc!(AuditServiceClient::list_audit_events));
        let page = Box::pin(call).await.map_err(StepError::from)?;
        for event in page.events {
            records.push(serde_json::from_str(&event.detail_json).map_err(|error| {
                Failure::internal(format!(
                    "audit record {} is unreadable: {error}",
                    event.sequence
                ))
            })?);
        }
        if page.next_page_token.is_empty() {
            break;
        }
        message.page_token = page.next_page_token;
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(kind: Kind, account: &str) -> AuditRecord {
        AuditRecord {
            kind,
            verdict: Verdict::Done,
            class: Some(Class::User),
            method: Some(Method::Otp),
            account: Some(account.to_owned()),
            at: UnixMs(0),
        }
    }

    fn done_by(list: &Checklist, stage: Stage, task: Task) -> Option<&str> {
        list.completion(stage, Class::User, task)?
            .account
            .as_deref()
    }

    #[test]
    fn failures_and_other_classes_and_methods_complete_no_step() {
        let login = |account| record(Kind::ConnectivityCompleted, account);
        let main = vec![
            AuditRecord {
                verdict: Verdict::Failed,
                ..record(Kind::Initiated, "failed")
            },
            AuditRecord {
                class: Some(Class::DelegatedAdmin),
                ..login("administrator")
            },
            AuditRecord {
                method: Some(Method::Smartcard),
                ..login("holder")
            },
        ];
        let list = Checklist::new(Stage::Primary, main, Vec::new());
        assert_eq!(done_by(&list, Stage::Primary, Task::SetUp), None);
        assert_eq!(done_by(&list, Stage::Primary, Task::FirstLogin), None);
        assert_eq!(
            done_by(&list, Stage::Primary, Task::CardLogin),
            Some("holder")
        );
        assert_eq!(done_by(&list, Stage::Secondary, Task::CardLogin), None);
    }

    #[test]
    fn later_logins_count_only_with_a_set_up_from_before_the_boundary() {
        let main = || {
            vec![
                record(Kind::Initiated, "early"),
                record(Kind::LoginVerified, "early"),
                record(Kind::RolledOver, ""),
                record(Kind::Initiated, "late"),
                record(Kind::LoginVerified, "late"),
                // The rollover revoked this set-up, so the login uses a new one.
                record(Kind::Initiated, "early"),
                record(Kind::LoginVerified, "early"),
            ]
        };
        let branch = || {
            let logins = ["late", "early"].map(|id| record(Kind::ConnectivityCompleted, id));
            Vec::from(logins)
        };
        let list = Checklist::new(Stage::NextDay, main(), branch());
        assert_eq!(
            done_by(&list, Stage::Secondary, Task::CarriedLogin),
            Some("early")
        );
        assert_eq!(done_by(&list, Stage::NextDay, Task::NextDayLogin), None);

        let second_round = Checklist::new(Stage::Secondary, main(), branch());
        let carried = done_by(&second_round, Stage::Secondary, Task::CarriedLogin);
        assert_eq!(carried, Some("late"));
    }
}
