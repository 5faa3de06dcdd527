//! Exports the timetable as a file that an operator can edit and load again.

use toml::{Table, Value};

use super::timetable::keeps_weekly_by_default;
use super::{Calendar, Day, Initiation, Purpose, Session, WeeklyRule, Zone, link};

impl Calendar {
    /// Returns this calendar's weekly rules, sessions and links as a timetable file, without
    /// holidays.
    #[must_use]
    pub fn timetable_file(&self) -> String {
        let weekly = self.weekly.iter().map(weekly);
        let mut days = self.days_named.clone();
        days.extend(self.timetable.iter().map(|session| session.day));
        let days = days.into_iter().map(|day| self.day(day));
        let mut file = Table::new();
        if self.zone != Zone::HongKong {
            set(&mut file, "zone", self.zone.name());
        }
        if let Some(weekend) = &self.weekend {
            let names = weekend.iter().map(|day| Value::from(day.name()));
            set(&mut file, "weekend", names.collect::<Vec<_>>());
        }
        if self.always_open {
            set(&mut file, "always_open", true);
        }
        for (name, tables) in [
            ("weekly", weekly.collect::<Vec<_>>()),
            ("day", days.collect()),
            ("link", self.links.iter().map(link::to_toml).collect()),
        ] {
            if !tables.is_empty() {
                file.insert(name.to_owned(), Value::Array(tables));
            }
        }
        file.to_string()
    }

    fn day(&self, day: Day) -> Value {
        let mut table = Table::new();
        set(&mut table, "heading", day.heading());
        let sessions = self.timetable.iter().filter(|session| session.day == day);
        let keeps_weekly = !self.days_named.contains(&day);
        if keeps_weekly != keeps_weekly_by_default(&self.weekly, day, sessions.clone()) {
            set(&mut table, "business", keeps_weekly);
        }
        let sessions: Vec<Value> = sessions.map(|one| session(one, &self.zone)).collect();
        if !sessions.is_empty() {
            set(&mut table, "session", sessions);
        }
        Value::Table(table)
    }
}

fn set(table: &mut Table, name: &str, value: impl Into<Value>) {
    table.insert(name.to_owned(), value.into());
}

fn weekly(rule: &WeeklyRule) -> Value {
    let mut table = Table::new();
    set(&mut table, "id", rule.id.as_str());
    if let Some(label) = &rule.label {
        set(&mut table, "label", label.as_str());
    }
    let weekdays = rule.weekdays.iter().map(|day| Value::from(day.name()));
    set(&mut table, "weekdays", weekdays.collect::<Vec<_>>());
    set(&mut table, "opens", rule.opens.to_string());
    set(&mut table, "closes", rule.closes.to_string());
    if rule.overnight {
        set(&mut table, "overnight", true);
    }
    if let Some(centre) = &rule.centre {
        set(&mut table, "centre", centre.as_str());
    }
    Value::Table(table)
}

fn session(session: &Session, zone: &Zone) -> Value {
    let mut table = Table::new();
    set(&mut table, "id", session.id.as_str());
    if let Some(title) = &session.title {
        set(&mut table, "title", title.as_str());
    }
    match session.role {
        Some(role) => set(&mut table, "role", role.keyword()),
        None => set(&mut table, "centre", session.centre.as_str()),
    }
    set(&mut table, "opens", zone.time_of(session.opens));
    set(&mut table, "closes", zone.time_of(session.closes));
    if session.is_overnight(zone) {
        set(&mut table, "overnight", true);
    }
    set(&mut table, "purpose", session.purpose.keyword());
    if let Some(source) = &session.source {
        set(&mut table, "source", source.as_str());
    }
    let open = session.business_functions_open;
    if open != (session.purpose == Purpose::Business) {
        set(&mut table, "business_functions_open", open);
    }
    if session.enrolled_only {
        set(&mut table, "enrolled_only", true);
    }
    if let Some(day) = session.enrol_by {
        set(&mut table, "enrol_by", day.to_string());
    }
    if let Some(text) = &session.not_enrolled_text {
        set(&mut table, "not_enrolled_text", text.as_str());
    }
    if let Some(text) = &session.not_enrolled_text_zh_hant {
        set(&mut table, "not_enrolled_text_zh_hant", text.as_str());
    }
    if session.initiation == Initiation::Deny {
        set(&mut table, "initiation", "deny");
    }
    Value::Table(table)
}
