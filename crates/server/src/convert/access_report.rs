//! Writes the rows of an access report, for a node and for the offline command.

use std::iter::repeat;

use domain::audit::access::{AccountAccess, Origin};
use domain::schedule::calendar::Zone;
use evidence::export::access_report::{COLUMNS, LOGIN_COLUMN, PERSON_COLUMNS, REVIEW_COLUMNS};
use spreadsheet::CsvCell::{self, Id, Plain, Quoted};
use spreadsheet::{LineEnd, write_csv_row};

/// The rows and columns of a report.
#[derive(Debug, Clone, Copy)]
pub struct ReportLayout {
    /// One row for each person, instead of one for each fact.
    pub by_person: bool,
    /// Adds the last login. Only a report of the present can have it, because the trail does not keep
    /// it with the access.
    pub has_last_login: bool,
}

impl ReportLayout {
    /// Returns the names of the columns, as the file's first row.
    #[must_use]
    pub fn first_row(self) -> String {
        let first = if self.by_person {
            PERSON_COLUMNS
        } else {
            COLUMNS
        };
        let last = if self.has_last_login {
            LOGIN_COLUMN
        } else {
            ""
        };
        format!("{first}{REVIEW_COLUMNS}{last}\r\n")
    }

    /// Returns the start of the file, with a row for each type and value.
    #[must_use]
    pub fn heading(self, rows: &[(&str, String)]) -> String {
        let mut text = self.first_row();
        let columns = text.split(',').count();
        for (kind, value) in rows {
            let cells = [Plain(kind), Quoted(value)]
                .into_iter()
                .chain(repeat(Plain("")));
            write_csv_row(&mut text, cells.take(columns), LineEnd::CrLf);
        }
        text
    }

    /// Appends the row or rows of one account.
    pub fn write(self, text: &mut String, access: &AccountAccess<'_>, zone: &Zone) {
        if self.by_person {
            write_person(text, access, zone, self);
        } else {
            write_facts(text, access, zone, self);
        }
    }

    /// Appends a row: these twelve cells, and the extra columns.
    fn write_row(
        self,
        text: &mut String,
        cells: [CsvCell<'_>; 12],
        access: &AccountAccess<'_>,
        zone: &Zone,
        is_reviewed: bool,
    ) {
        let review = access.review.as_ref().filter(|_| is_reviewed);
        let review = review.map(|one| {
            [
                zone.format(one.at),
                one.maker.to_string(),
                one.checker.to_string(),
            ]
        });
        let [at, maker, checker] = review
            .as_ref()
            .map_or([Plain(""); 3], |[at, maker, checker]| {
                [Plain(at), Id(maker), Id(checker)]
            });
        let is_account = matches!(cells, [Plain("account"), ..]);
        let login = access.account.last_login.filter(|_| is_account);
        let login = login.map(|at| zone.format(at)).unwrap_or_default();
        let extra: &[CsvCell<'_>] = if self.has_last_login {
            &[at, maker, checker, Plain(&login)]
        } else {
            &[at, maker, checker]
        };
        write_csv_row(text, cells.iter().chain(extra).copied(), LineEnd::CrLf);
    }
}

/// The last day with access, if the account had a leaving date.
fn leaving_date(access: &AccountAccess<'_>, zone: &Zone) -> Option<String> {
    let (ends_at, _) = access.leaves.as_ref()?;
    Some(zone.day_of(ends_at.minus(1))?.to_string())
}

/// Appends a row for each fact of one account, including its login names and its leaving date.
fn write_facts(text: &mut String, access: &AccountAccess<'_>, zone: &Zone, layout: ReportLayout) {
    let (account, status) = (access.account, access.status);
    let mut write =
        |kind: &str, value: &str, blocked: &str, origin: Option<&Origin>, is_reviewed| {
            let origin = origin.map(|origin| {
                let by = &origin.authority;
                [
                    zone.format(origin.at),
                    by.requested_by.clone(),
                    by.approved_by.join("; "),
                    by.event.to_string(),
                    origin.sequence.to_string(),
                ]
            });
            let [since, maker, checkers, event, record] = match &origin {
                Some([since, maker, checkers, event, record]) => [
                    Plain(since),
                    Id(maker),
                    Id(checkers),
                    Plain(event),
                    Plain(record),
                ],
                None => ["", "unknown", "unknown", "", ""].map(Plain),
            };
            let cells = [
                Plain(kind),
                Quoted(value),
                Id(account.id.as_str()),
                Quoted(&account.title),
                Id(account.participant.as_str()),
                Plain(status),
                Plain(blocked),
                since,
                maker,
                checkers,
                event,
                record,
            ];
            layout.write_row(text, cells, access, zone, is_reviewed);
        };
    for line in &access.lines {
        let blocked = line.blocked.unwrap_or_default();
        write(
            line.kind,
            &line.value,
            blocked,
            line.origin.as_deref(),
            line.is_reviewed,
        );
    }
    // An account gets its login names when it is created.
    let created = access.lines.first().and_then(|line| line.origin.as_deref());
    let names = [account.login_name(), account.second_login_name()];
    for login_name in names.into_iter().flatten() {
        write("login-name", login_name, "", created, false);
    }
    if let Some((day, (_, origin))) = leaving_date(access, zone).zip(access.leaves.as_ref()) {
        write("leaving-date", &day, "", origin.as_deref(), false);
    }
}

/// Appends an account's single row.
fn write_person(text: &mut String, access: &AccountAccess<'_>, zone: &Zone, layout: ReportLayout) {
    let account = access.account;
    let lines = |kind: &'static str| access.lines.iter().filter(move |line| line.kind == kind);
    // The row ends with the review, which would otherwise seem to cover a later role.
    let shows_review = access.review.is_some();
    let list = |kind| {
        let values = lines(kind).map(|line| {
            let is_new = shows_review && kind == "role" && !line.is_reviewed;
            let marks = line
                .blocked
                .into_iter()
                .chain(is_new.then_some("not-reviewed"));
            marks.fold(line.value.clone(), |text, mark| format!("{text} ({mark})"))
        });
        values.collect::<Vec<_>>().join("; ")
    };
    let since = lines("status").find_map(|line| line.origin.as_ref());
    let since = since.map(|one| zone.format(one.at)).unwrap_or_default();
    let [class, methods, roles] = ["account", "method", "role"].map(list);
    let leaves = leaving_date(access, zone).unwrap_or_default();
    let cells = [
        Plain("account"),
        Quoted(&class),
        Id(account.id.as_str()),
        Quoted(&account.title),
        Id(account.participant.as_str()),
        Plain(access.status),
        Plain(&since),
        Quoted(&methods),
        Quoted(&roles),
        Quoted(account.login_name().unwrap_or_default()),
        Quoted(account.second_login_name().unwrap_or_default()),
        Plain(&leaves),
    ];
    layout.write_row(text, cells, access, zone, true);
}
