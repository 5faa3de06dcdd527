//! `calendar`: checks, shows and sets the timetable and the holidays.

use std::path::Path;

use ::holidays::Holidays;
use domain::schedule::calendar::{Day, Problem, Timetable, Zone};
use input::file::InputFile;
use proto::operator::v1::{
    CentreMove, GetCalendarRequest, LintCalendarRequest, Session, SetTimetableRequest, Verdict,
};
use serde::Serialize;

use self::args::{Calendar, Lint, Move, Set, Show};
use crate::args::{Change, Connection, read_input};
use crate::commands::cluster::format::counted;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::{Output, Table, local_time, wire};

pub mod args;
mod changes;
pub(crate) mod holidays;

use changes::ChangeList;

/// Printed instead of an empty timetable.
const TEMPLATE: &str = include_str!("template.toml");

/// Checks, shows or sets the calendar.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Calendar, output: Output) -> Result<(), Failure> {
    match flags {
        Calendar::Lint(flags) => lint(flags, output).await,
        Calendar::Show(flags) => show(flags, output).await,
        Calendar::Set(flags) => set(flags, output).await,
        Calendar::Move(flags) => move_sessions(flags, output).await,
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    read_input(InputFile::Calendar, path)
}

#[derive(Serialize)]
struct LintFinding {
    verdict: &'static str,
    text: String,
}

async fn lint(flags: &Lint, output: Output) -> Result<(), Failure> {
    let timetable = flags.timetable.as_deref().map(read).transpose()?;
    let holidays_text = flags.holidays.as_deref().map(read).transpose()?;
    let (mut found, changes) = if flags.offline {
        let found = timetable.as_deref().map(check).unwrap_or_default();
        (found, ChangeList::default())
    } else {
        let connection = flags
            .connection
            .get("check a file offline: --offline --timetable FILE")?;
        lint_at_node(&connection, timetable.clone().unwrap_or_default()).await?
    };
    let zone = holidays_zone(timetable.as_deref());
    let holidays = holidays_text.and_then(|text| check_holidays(&text, &zone, &mut found));
    let names_zone = |row: &LintFinding| row.text.contains(zone.name());
    if flags.offline && timetable.is_none() && found.iter().any(names_zone) {
        output.note("times are read in the default zone; for another, add --timetable FILE");
    }
    let errors = found.iter().filter(|row| row.verdict == "ERROR").count();
    let names = holidays.as_ref().map(holidays::named).unwrap_or_default();
    let document =
        serde_json::json!({ "findings": found, "changes": changes, "holiday_names": names });
    let text = || {
        let mut lines: Vec<String> = found
            .iter()
            .map(|row| format!("{:<8} {}", row.verdict, row.text))
            .collect();
        if lines.is_empty() {
            lines.push("OK  no problems found".to_owned());
        }
        if flags.timetable.is_some() && !flags.offline && (errors == 0 || !changes.is_empty()) {
            lines.push(changes.text());
        }
        lines.extend(
            holidays
                .as_ref()
                .map(|it| holidays::table(it, holidays::today())),
        );
        lines.join("\n")
    };
    if output.csv() {
        output.rows(&findings_table(&found))?;
    } else {
        output.data(&document, text)?;
    }
    if errors == 0 {
        Ok(())
    } else {
        Err(
            Failure::pre_check(format!("the calendar has {}", counted(errors, "error")))
                .next("correct the file, then load it with tidemark calendar set"),
        )
    }
}

fn findings_table(found: &[LintFinding]) -> Table {
    let mut table = Table::new(&["VERDICT", "FINDING"]);
    for row in found {
        table.row([row.verdict, &row.text]);
    }
    table
}

/// Checks a timetable file offline.
fn check(timetable: &str) -> Vec<LintFinding> {
    let problems = Timetable::parse(timetable).err().unwrap_or_default();
    problems
        .iter()
        .map(|problem| LintFinding {
            verdict: "ERROR",
            text: problem.to_string(),
        })
        .collect()
}

/// Checks a holidays file offline, and adds its notes or problems to the findings.
fn check_holidays(text: &str, zone: &Zone, found: &mut Vec<LintFinding>) -> Option<Holidays> {
    let parsed = holidays::parse(text, zone);
    let (verdict, texts): (&'static str, Vec<String>) = match &parsed {
        Ok(holidays) => ("WARNING", holidays.notes.clone()),
        Err(problems) => ("ERROR", problems.iter().map(ToString::to_string).collect()),
    };
    found.extend(texts.iter().map(|text| LintFinding {
        verdict,
        text: format!("holidays: {}", text.trim_start_matches("warning: ")),
    }));
    parsed.ok()
}

/// The zone in which holidays are read: that of the new timetable, or else the cluster's.
fn holidays_zone(timetable: Option<&str>) -> Zone {
    let zone = timetable.and_then(|text| Timetable::parse(text).ok()?.zone);
    zone.unwrap_or_else(local_time::zone)
}

async fn lint_at_node(
    connection: &Connection,
    timetable_toml: String,
) -> Result<(Vec<LintFinding>, ChangeList), Failure> {
    let node = Operator::connect(connection).await?;
    let request = node.request(LintCalendarRequest { timetable_toml }, None);
    let answer = read_response(node.calendar().lint_calendar(request).await)?;
    let found = answer.findings.into_iter().map(|finding| LintFinding {
        verdict: verdict(finding.verdict()),
        text: finding.text,
    });
    Ok((found.collect(), ChangeList::new(&answer.changes, None)))
}

/// Prints the calendar's lint findings after the primary has changed.
pub(crate) async fn warn_after_role_change(node: &Operator, output: Output) {
    let request = node.request(LintCalendarRequest::default(), None);
    match read_response(node.calendar().lint_calendar(request).await) {
        Ok(answer) => {
            for finding in answer.findings {
                let verdict = verdict(finding.verdict());
                output.note(&format!("{verdict}  timetable: {}", finding.text));
            }
        }
        Err(_) => output.note("check that the upcoming sessions can open: tidemark calendar lint"),
    }
}

/// A verdict in words.
pub(crate) fn verdict(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Ok => "OK",
        Verdict::Warning => "WARNING",
        Verdict::Error | Verdict::Unspecified => "ERROR",
    }
}

#[derive(Serialize)]
struct CalendarRow {
    session: String,
    centre: String,
    role: &'static str,
    opens: String,
    closes: String,
    purpose: String,
    source: String,
    stage: &'static str,
}

fn rows(sessions: &[Session]) -> Vec<CalendarRow> {
    sessions
        .iter()
        .map(|session| CalendarRow {
            session: session.session.clone(),
            centre: session.centre.clone(),
            role: wire::centre_role(session.centre_role),
            opens: moment(session.open_time.as_ref()),
            closes: moment(session.close_time.as_ref()),
            purpose: session.purpose.clone(),
            source: session.source.clone(),
            stage: wire::stage(session.stage),
        })
        .collect()
}

/// A moment in local time and UTC (R14).
fn moment(at: Option<&prost_types::Timestamp>) -> String {
    let Some(at) = at else {
        return "-".to_owned();
    };
    if wire::unix_ms(Some(at)) >= domain::UnixMs::NEVER {
        return wire::local(Some(at));
    }
    let minutes = wire::unix_ms(Some(at)).0 / 60_000;
    format!(
        "{} ({:02}:{:02}Z)",
        wire::local(Some(at)),
        minutes / 60 % 24,
        minutes % 60
    )
}

fn table(rows: &[CalendarRow]) -> Table {
    let mut table = Table::new(&[
        "SESSION", "CENTRE", "ROLE", "OPENS", "CLOSES", "PURPOSE", "STAGE", "SOURCE",
    ]);
    for row in rows {
        table.row([
            row.session.as_str(),
            &row.centre,
            row.role,
            &row.opens,
            &row.closes,
            &row.purpose,
            row.stage,
            &row.source,
        ]);
    }
    table
}

async fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let request = node.request(GetCalendarRequest {}, None);
    let calendar = read_response(node.calendar().get_calendar(request).await)?;
    let sessions = rows(&calendar.sessions);
    if output.csv() {
        return output.rows(&table(&sessions));
    }
    let document = serde_json::json!({
        "zone": calendar.zone,
        "always_open": calendar.always_open,
        "business_day": calendar.business_day,
        "next_business_day": calendar.next_business_day,
        "holidays": calendar.holidays,
        "sessions": sessions,
        "timetable": calendar.timetable_toml,
    });
    output.data(&document, || {
        if flags.timetable {
            return timetable_or_template(&calendar.timetable_toml).to_owned();
        }
        if calendar.always_open {
            let (day, zone) = (&calendar.business_day, &calendar.zone);
            return format!(
                "always open; today is {day} ({zone})\n{}",
                table(&sessions).text()
            );
        }
        format!(
            "business day {}, next {} ({}; {} holidays loaded)\n{}",
            calendar.business_day,
            calendar.next_business_day,
            calendar.zone,
            calendar.holidays.len(),
            table(&sessions).text()
        )
    })
}

fn timetable_or_template(timetable: &str) -> &str {
    if timetable.trim().is_empty() {
        TEMPLATE
    } else {
        timetable
    }
}

fn with_path(path: Option<&Path>, problems: &[Problem]) -> Vec<String> {
    let path = path.unwrap_or(Path::new("-")).display();
    let problems = problems.iter();
    problems
        .map(|problem| format!("{path}: {problem}"))
        .collect()
}

async fn set(flags: &Set, output: Output) -> Result<(), Failure> {
    let timetable = flags.timetable.as_deref().map(read).transpose()?;
    let holidays = flags.holidays.as_deref().map(read).transpose()?;
    // Connecting finds the zone in which the holidays are read. A bad file is reported first.
    let node = Operator::connect(&flags.connection).await;
    let invalid = timetable
        .as_deref()
        .and_then(|text| Timetable::parse(text).err());
    let mut problems = with_path(flags.timetable.as_deref(), &invalid.unwrap_or_default());
    let zone = holidays_zone(timetable.as_deref());
    let holidays = holidays
        .map(|text| holidays::parse(&text, &zone))
        .transpose();
    let holidays = holidays.unwrap_or_else(|invalid| {
        problems.extend(with_path(flags.holidays.as_deref(), &invalid));
        None
    });
    if !problems.is_empty() {
        return Err(Failure::pre_check(format!(
            "invalid calendar; nothing was changed:\n  {}",
            problems.join("\n  ")
        ))
        .next("correct the files, then run the command again"));
    }
    if let (Some(path), Some(holidays)) = (&flags.holidays, &holidays) {
        holidays::print_notes(path, holidays, output);
    }
    let message = SetTimetableRequest {
        timetable_toml: timetable.unwrap_or_default(),
        holidays: holidays.as_ref().map(holidays::plain_list),
        reopen: flags.reopen,
        ..SetTimetableRequest::default()
    };
    submit(&node?, &flags.change, message, holidays.as_ref(), output).await
}

async fn move_sessions(flags: &Move, output: Output) -> Result<(), Failure> {
    let message = SetTimetableRequest {
        centre_move: Some(CentreMove {
            from: flags.from.clone(),
            to: flags.to.clone(),
        }),
        ..SetTimetableRequest::default()
    };
    let node = Operator::connect(&flags.connection).await?;
    submit(&node, &flags.change, message, None, output).await?;
    if !flags.change.dry_run {
        warn_after_role_change(&node, output).await;
    }
    Ok(())
}

/// Submits the change, and shows the resulting sessions.
async fn submit(
    node: &Operator,
    change: &Change,
    message: SetTimetableRequest,
    holidays: Option<&Holidays>,
    output: Output,
) -> Result<(), Failure> {
    let answer = node.submit(message, change).await?;
    local_time::set_zone(&answer.zone);
    let sessions = rows(&answer.sessions);
    let changes = ChangeList::new(&answer.changes, holidays);
    let document = serde_json::json!({
        "dry_run": change.dry_run, "sessions": sessions, "holidays": answer.holidays,
        "kept_windows": rows(&answer.kept_windows),
        "changes": changes, "holiday_names": holidays.map(holidays::named).unwrap_or_default(),
        "notes": holidays.map(|it| it.notes.clone()).unwrap_or_default(),
    });
    if change.dry_run {
        output.note("dry run: nothing was changed");
    }
    output.data(&document, || {
        let from: Option<Day> = answer
            .sessions
            .first()
            .and_then(|it| it.business_day.parse().ok());
        let names = holidays.filter(|it| !it.names.is_empty());
        let names = names.map(|it| format!("{}\n\n", holidays::table(it, from)));
        format!(
            "{} holidays\n{}{}\n\n{}",
            answer.holidays.len(),
            names.unwrap_or_default(),
            table(&sessions).text(),
            changes.text()
        )
    })?;
    for old in rows(&answer.kept_windows) {
        output.note(&format!(
            "warning: {centre} has not given up the old window of {id}, and could still open it. \
             Until it does, the primary serves nobody from {} to {}\n  next: restore contact with \
             {centre}; if it is lost, tidemark status prints the command that ends the pause",
            old.opens,
            old.closes,
            centre = old.centre,
            id = old.session,
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lint_reports_a_skipped_observance_and_only_the_holiday_is_sent() {
        let file = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20280214\nSUMMARY:Valentine's Day\n\
                    DESCRIPTION:Observance\nEND:VEVENT\nBEGIN:VEVENT\nDTSTART:20280414\n\
                    SUMMARY:Good Friday\nEND:VEVENT\nEND:VCALENDAR\n";
        let mut found = Vec::new();
        let parsed = check_holidays(file, &Zone::HongKong, &mut found).unwrap();
        assert_eq!(holidays::plain_list(&parsed), "2028-04-14");
        assert_eq!(found.len(), 1);
        assert!(found[0].text.contains("Valentine's Day"));
        assert!(check_holidays("2028-01-26 to", &Zone::HongKong, &mut found).is_none());
        assert_eq!(found[1].verdict, "ERROR");
    }

    #[test]
    fn an_empty_timetable_is_shown_as_a_valid_template() {
        let empty = domain::schedule::calendar::Calendar::default().timetable_file();
        let template = timetable_or_template(&empty);
        assert!(template.starts_with("# "), "{template}");
        let parsed = |text: &str| {
            Timetable::parse(text).map(|file| (file.weekly.len(), file.sessions.len()))
        };
        assert_eq!(parsed(template), Ok((1, 0)));
        // Disabled settings have no space after the `#`.
        let enabled = template.replace("\n# ", "\n## ").replace("\n#", "\n");
        assert_eq!(parsed(&enabled), Ok((1, 1)));
        assert_eq!(timetable_or_template("[[day]]"), "[[day]]");
    }
}
