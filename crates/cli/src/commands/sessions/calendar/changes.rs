//! Shows which sessions a timetable change adds, moves and removes.

use domain::schedule::calendar::Day;
use holidays::Holidays;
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
    /// The name of the holiday that removes the session, or its date if it has no name.
    #[serde(skip_serializing_if = "Option::is_none")]
    holiday: Option<String>,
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
    pub(super) fn new(changes: &[SessionChange], holidays: Option<&Holidays>) -> Self {
        let holiday = |session: &Session| {
            let day: Day = session.business_day.parse().ok()?;
            let name = holidays?.names.get(&day)?;
            Some(if name.is_empty() {
                day.to_string()
            } else {
                name.clone()
            })
        };
        let row = |change: &SessionChange| ChangeRow {
            change: match (&change.before, &change.after) {
                (None, _) => "added",
                (Some(_), Some(_)) => "moved",
                (Some(_), None) => "removed",
            },
            session: change.session.clone(),
            before: change.before.as_ref().map(SessionSlot::new),
            after: change.after.as_ref().map(SessionSlot::new),
            holiday: (change.before.as_ref())
                .filter(|_| change.after.is_none())
                .and_then(holiday),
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
        let has_holidays = self.0.iter().any(|row| row.holiday.is_some());
        let last_heading = if has_holidays { "HOLIDAY" } else { "" };
        let mut table = Table::new(&["CHANGE", "SESSION", "BEFORE", "AFTER", last_heading]);
        let (mut counts, mut hidden) = (Vec::new(), 0);
        for kind in ["added", "moved", "removed"] {
            let rows = self.0.iter().filter(|row| row.change == kind);
            let count = rows.clone().count();
            counts.push(format!("{count} {kind}"));
            for (index, row) in rows.enumerate() {
                // Every closed day is shown, because a wrong one is known by its name.
                if index >= SHOWN_OF_A_KIND && row.holiday.is_none() {
                    hidden += 1;
                    continue;
                }
                let holiday = row.holiday.as_deref().unwrap_or_default();
                table.row([
                    kind,
                    &row.session,
                    &slot(&row.before),
                    &slot(&row.after),
                    holiday,
                ]);
            }
        }
        let more = match hidden {
            0 => String::new(),
            _ => format!("\nand {hidden} more in the next 400 days; --output json lists them all"),
        };
        format!("sessions: {}\n{}{more}", counts.join(", "), table.text())
    }
}

#[cfg(test)]
mod tests {
    use domain::schedule::calendar::Zone;

    use super::*;

    #[test]
    fn every_session_that_a_holiday_removes_is_shown_with_its_name() {
        let file = "2028-01-10 to 2028-01-28 Winter break";
        let holidays = Holidays::parse(file, &Zone::HongKong, 2028).unwrap();
        let removed = |day: u32| SessionChange {
            session: format!("day-2028-01-{day}"),
            before: Some(Session {
                business_day: format!("2028-01-{day}"),
                ..Session::default()
            }),
            after: None,
        };
        let changes: Vec<SessionChange> = (10..=29).map(removed).collect();
        let text = ChangeList::new(&changes, Some(&holidays)).text();
        assert_eq!(text.matches("Winter break").count(), 19, "{text}");
        assert!(text.contains("and 1 more"), "{text}");
    }
}
