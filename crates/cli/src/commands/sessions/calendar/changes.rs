//! Shows which sessions a timetable change adds, moves and removes.

use proto::operator::v1::{Session, SessionChange};
use serde::Serialize;

use crate::render::Table;
use crate::render::wire;

/// A changed weekly rule touches hundreds of sessions. The JSON output has them all.
const SHOWN_OF_A_KIND: usize = 10;

#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub(super) struct ChangeList(Vec<ChangeRow>);

#[derive(Debug, Serialize)]
struct ChangeRow {
    change: &'static str,
    session: String,
    before: Option<SessionSlot>,
    after: Option<SessionSlot>,
}

#[derive(Debug, Serialize)]
struct SessionSlot {
    centre: String,
    opens: String,
    closes: String,
}

impl SessionSlot {
    fn new(session: &Session) -> Self {
        Self {
            centre: session.centre.clone(),
            opens: wire::local(session.open_time.as_ref()),
            closes: wire::local(session.close_time.as_ref()),
        }
    }

    fn text(&self) -> String {
        // Both are of the form `2023-06-10 18:00:00+08:00`, unless the session has no end.
        let opens = self.opens.get(..16).unwrap_or(&self.opens);
        let closes = self.closes.get(..16).unwrap_or(&self.closes);
        match opens.get(..11).and_then(|day| closes.strip_prefix(day)) {
            Some(time) => format!("{opens}-{time} at {}", self.centre),
            None => format!("{opens} to {closes} at {}", self.centre),
        }
    }
}

impl ChangeList {
    pub(super) fn new(changes: &[SessionChange]) -> Self {
        let row = |change: &SessionChange| ChangeRow {
            change: match (&change.before, &change.after) {
                (None, _) => "added",
                (Some(_), Some(_)) => "moved",
                (Some(_), None) => "removed",
            },
            session: change.session.clone(),
            before: change.before.as_ref().map(SessionSlot::new),
            after: change.after.as_ref().map(SessionSlot::new),
        };
        Self(changes.iter().map(row).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn text(&self) -> String {
        if self.is_empty() {
            return "no session is added, moved or removed".to_owned();
        }
        let slot =
            |slot: &Option<SessionSlot>| slot.as_ref().map_or("-".to_owned(), SessionSlot::text);
        let mut table = Table::new(&["CHANGE", "SESSION", "BEFORE", "AFTER"]);
        let (mut counts, mut hidden) = (Vec::new(), 0);
        for kind in ["added", "moved", "removed"] {
            let rows = self.0.iter().filter(|row| row.change == kind);
            let count = rows.clone().count();
            counts.push(format!("{count} {kind}"));
            hidden += count.saturating_sub(SHOWN_OF_A_KIND);
            for row in rows.take(SHOWN_OF_A_KIND) {
                table.row([kind, &row.session, &slot(&row.before), &slot(&row.after)]);
            }
        }
        let more = match hidden {
            0 => String::new(),
            _ => format!("\nand {hidden} more in the next 400 days; --output json lists them all"),
        };
        format!("sessions: {}\n{}{more}", counts.join(", "), table.text())
    }
}
