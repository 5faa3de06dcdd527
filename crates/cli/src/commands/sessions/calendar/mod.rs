//! `calendar`: checks, shows and sets the timetable and the holidays.

use std::path::{Path, PathBuf};

use domain::schedule::calendar::{Timetable, parse_holidays_in};
use proto::operator::v1::{
    CentreMove, GetCalendarRequest, LintCalendarRequest, Session, SetTimetableRequest, Verdict,
};
use serde::Serialize;
use server::config::input_file::InputFile;

use self::args::{Calendar, Lint, Move, Set, Show};
use crate::args::{Change, Connection, read_input};
use crate::commands::cluster::format::counted;
use crate::exit::Failure;
use crate::operator::{Operator, read_response, send};
use crate::render::{Output, Table, local_time, wire};

pub mod args;
mod changes;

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
    let (found, changes) = if flags.offline {
        (check(&timetable.unwrap_or_default()), ChangeList::default())
    } else {
        let connection = flags
            .connection
            .get("check a file offline: --offline --timetable FILE")?;
        lint_at_node(&connection, timetable.unwrap_or_default()).await?
    };
    let errors = found.iter().filter(|row| row.verdict == "ERROR").count();
    let document = serde_json::json!({ "findings": found, "changes": changes });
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
                .next("correct the timetable file, then run tidemark calendar set FILE"),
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
    Ok((found.collect(), ChangeList::new(&answer.changes)))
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

/// Every problem in the files that can be found offline.
fn problems(flags: &Set, timetable: Option<&str>, holidays: Option<&str>) -> Vec<String> {
    let with_path = |path: &Option<PathBuf>, problems: Vec<domain::schedule::calendar::Problem>| {
        let path = path.as_deref().unwrap_or_else(|| Path::new("-"));
        problems
            .iter()
            .map(|problem| format!("{}: {problem}", path.display()))
            .collect::<Vec<String>>()
    };
    let (zone, timetable) = match timetable.map(Timetable::parse).transpose() {
        Ok(timetable) => (timetable.and_then(|timetable| timetable.zone), None),
        Err(problems) => (None, Some(problems)),
    };
    let zone = zone.unwrap_or_else(local_time::zone);
    let holidays = holidays.and_then(|text| parse_holidays_in(text, &zone).err());
    [(&flags.timetable, timetable), (&flags.holidays, holidays)]
        .into_iter()
        .flat_map(|(path, problems)| with_path(path, problems.unwrap_or_default()))
        .collect()
}

async fn set(flags: &Set, output: Output) -> Result<(), Failure> {
    let timetable = flags.timetable.as_deref().map(read).transpose()?;
    let holidays = flags.holidays.as_deref().map(read).transpose()?;
    // Connecting finds the zone in which the holidays are read. A bad file is reported first.
    let node = Operator::connect(&flags.connection).await;
    let problems = problems(flags, timetable.as_deref(), holidays.as_deref());
    if !problems.is_empty() {
        return Err(Failure::pre_check(format!(
            "invalid calendar; nothing was changed:\n  {}",
            problems.join("\n  ")
        ))
        .next("correct the files, then run the command again"));
    }
    let message = SetTimetableRequest {
        timetable_toml: timetable.unwrap_or_default(),
        holidays,
        reopen: flags.reopen,
        ..SetTimetableRequest::default()
    };
    submit(&node?, &flags.change, message, output).await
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
    submit(&node, &flags.change, message, output).await?;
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
    output: Output,
) -> Result<(), Failure> {
    let message = SetTimetableRequest {
        dry_run: change.dry_run,
        ..message
    };
    let answer = send!(node.calendar().set_timetable(message), change)?;
    local_time::set_zone(&answer.zone);
    let sessions = rows(&answer.sessions);
    let changes = ChangeList::new(&answer.changes);
    let document = serde_json::json!({
        "dry_run": change.dry_run, "sessions": sessions, "holidays": answer.holidays,
        "changes": changes,
    });
    if change.dry_run {
        output.note("dry run: nothing was changed");
    }
    output.data(&document, || {
        let holidays = answer.holidays.len();
        format!(
            "{holidays} holidays\n{}\n\n{}",
            table(&sessions).text(),
            changes.text()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
