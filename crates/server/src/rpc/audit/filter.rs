//! Filters audit events by the request and by what the caller may read.

use std::borrow::Cow;
use std::collections::BTreeSet;

use consensus::storage::audit::Selector;
use domain::audit::help_desk::firm_view;
use domain::audit::{Kind, Row, Verdict};
use domain::primitives::id::{AccountId, ParticipantId, SessionId};
use domain::{State, UnixMs};
use proto::audit::v1 as wire;
use typed_text::identifier;

use super::{Source, not_allowed};
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::CallHead;
use crate::rpc::fields::{read_optional_time, read_user};
use crate::rpc::scope::AdminScope;

const KINDS_MAX: usize = 64;

/// The request's filter, restricted to the events that the caller may read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Filter {
    account: Option<AccountId>,
    participant: Option<ParticipantId>,
    kinds: BTreeSet<Kind>,
    from: Option<UnixMs>,
    until: Option<UnixMs>,
    session: Option<SessionId>,
    by: Option<AccountId>,
    unsuccessful: bool,
    /// Whether the request has an unknown login name. Like an unknown id, it matches no event.
    has_unknown_name: bool,
    /// For a delegated administrator, the only participant whose events may be read.
    own: Option<ParticipantId>,
}

impl Filter {
    /// Builds the filter from the request and the caller's scope. Operators may read all events,
    /// delegated administrators only those of their own participant.
    pub(super) fn read(
        edge: &Edge,
        call: &CallHead,
        state: &State,
        source: &Source,
        requested: Option<&wire::AuditFilter>,
    ) -> Result<Self, Refusal> {
        let own = match AdminScope::of_caller(call, state, edge.now(state))? {
            AdminScope::All => None,
            AdminScope::UsersOf(_) if *source == Source::Reads => {
                return Err(not_allowed(edge, state));
            }
            AdminScope::UsersOf(participant) => Some(participant),
        };
        let none = wire::AuditFilter::default();
        let requested = requested.unwrap_or(&none);
        if requested.kinds.len() > KINDS_MAX {
            let should_be = format!("at most {KINDS_MAX}");
            return Err(Refusal::malformed(Field::Other("filter.kinds"), &should_be));
        }
        let participant = requested.participant.strip_prefix("participants/");
        let participant = participant.unwrap_or(&requested.participant);
        let mut has_unknown_name = false;
        let mut read_account = |text: &str, field: &'static str| match read_user(text) {
            Some(user) => {
                let id = user.resolve(state, own.as_ref())?;
                has_unknown_name |= id.is_none();
                Ok(id)
            }
            // The text is empty, a canary's id, or malformed.
            None => optional(text, field, |id| AccountId::from_stored(&identifier(id))),
        };
        Ok(Self {
            account: read_account(&requested.account, "filter.account")?,
            participant: optional(participant, "filter.participant", |id| {
                ParticipantId::from_stored(&identifier(id))
            })?,
            kinds: requested
                .kinds
                .iter()
                .map(|kind| read_kind(kind))
                .collect::<Result<_, _>>()?,
            from: read_optional_time(requested.from_time.as_ref(), "filter.from_time")?,
            until: read_optional_time(requested.until_time.as_ref(), "filter.until_time")?,
            session: optional(&requested.session, "filter.session", SessionId::parse)?,
            by: read_account(&requested.by, "filter.by")?,
            unsuccessful: requested.unsuccessful,
            has_unknown_name,
            own,
        })
    }

    /// Returns the row as the caller may read it, if that matches. A search must not stop at the
    /// first row past the time range: a clock repair makes times step back, so later rows may match
    /// again.
    pub(super) fn select<'a>(&self, row: &'a Row) -> Option<Cow<'a, Row>> {
        let view = match &self.own {
            None => Cow::Borrowed(row),
            Some(own) if row.participant.as_ref() == Some(own) => Cow::Owned(firm_view(row)?),
            Some(_) => return None,
        };
        self.matches(&view).then_some(view)
    }

    fn matches(&self, row: &Row) -> bool {
        fn accepts<T: PartialEq>(wanted: Option<&T>, found: Option<&T>) -> bool {
            wanted.is_none() || wanted == found
        }
        !self.has_unknown_name
            && accepts(self.account.as_ref(), row.account.as_ref())
            && accepts(self.participant.as_ref(), row.participant.as_ref())
            && (self.session.as_ref()).is_none_or(|id| evidence::concerns_session(row, id))
            && self.by.as_ref().is_none_or(|by| by.as_str() == row.by)
            && !(self.unsuccessful && row.verdict == Verdict::Done)
            && (self.kinds.is_empty() || self.kinds.contains(&row.kind))
            && self.from.is_none_or(|from| row.at >= from)
            && self.until.is_none_or(|until| row.at < until)
    }

    /// Returns the part of the filter that the audit trail's index can check. It never excludes a
    /// matching row.
    pub(super) fn selector(&self) -> Selector {
        Selector {
            account: self.account.clone(),
            participant: self.own.clone().or_else(|| self.participant.clone()),
            from: self.from,
            // An empty period lets the index skip every row.
            until: self.has_unknown_name.then_some(UnixMs(0)).or(self.until),
            ..Selector::default()
        }
    }

    pub(super) fn account(&self) -> Option<AccountId> {
        self.account.clone()
    }
}

impl std::fmt::Display for Filter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut terms = Vec::new();
        terms.extend(self.account.as_ref().map(|id| format!("account={id}")));
        let firm = self.own.as_ref().or(self.participant.as_ref());
        terms.extend(firm.map(|id| format!("participant={id}")));
        let kinds: Vec<_> = self.kinds.iter().map(Kind::to_string).collect();
        terms.extend((!kinds.is_empty()).then(|| format!("kinds={}", kinds.join(","))));
        terms.extend(self.from.map(|at| format!("from={}", at.0)));
        terms.extend(self.until.map(|at| format!("until={}", at.0)));
        terms.extend(self.session.as_ref().map(|id| format!("session={id}")));
        terms.extend(self.by.as_ref().map(|id| format!("by={id}")));
        terms.extend(self.unsuccessful.then(|| "unsuccessful".to_owned()));
        terms.extend(self.has_unknown_name.then(|| "unknown-name".to_owned()));
        f.write_str(&terms.join(" "))
    }
}

fn optional<T, E: std::fmt::Display>(
    text: &str,
    field: &'static str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, Refusal> {
    match text {
        "" => Ok(None),
        text => parse(text)
            .map(Some)
            .map_err(|error| Refusal::malformed(Field::Other(field), &format!("valid: {error}"))),
    }
}

fn read_kind(name: &str) -> Result<Kind, Refusal> {
    serde_json::from_value(serde_json::Value::String(name.to_owned())).map_err(|_| {
        let name: String = name.chars().take(64).collect();
        let should_be = format!(
            "event kinds such as PasswordChanged (docs/operate/audit-events.md), not {name:?}"
        );
        Refusal::malformed(Field::Other("filter.kinds"), &should_be)
    })
}
