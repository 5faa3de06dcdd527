//! Writes the rows of an access report, for a node and for the offline command.

use domain::audit::access::{AccountAccess, Origin};
use domain::schedule::calendar::Zone;
use evidence::export::access_report::{
    COLUMNS, LOGIN_COLUMN, PERSON_COLUMNS, REVIEW_COLUMNS, padding,
};
use spreadsheet::{id_cell, text_cell};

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
        let end = padding(&text);
        text.extend(
            rows.iter()
                .map(|(kind, value)| format!("{kind},{}{end}", text_cell(value))),
        );
        text
    }

    /// Appends the row or rows of one account.
    pub fn write(self, text: &mut String, access: &AccountAccess<'_>, zone: &Zone) {
        if self.by_person {
            write_person(text, access, zone);
            text.push_str(&self.row_end(access, zone, "account", true));
        } else {
            write_facts(text, access, zone, self);
        }
    }

    /// Returns the cells after the twelfth, and the line break.
    fn row_end(
        self,
        access: &AccountAccess<'_>,
        zone: &Zone,
        kind: &str,
        is_reviewed: bool,
    ) -> String {
        let review = access.review.as_ref().filter(|_| is_reviewed);
        let mut text = review.map_or_else(
            || ",,,".to_owned(),
            |one| {
                let [maker, checker] =
                    [&one.maker, &one.checker].map(|by| id_cell(&by.to_string()));
                format!(",{},{maker},{checker}", zone.format(one.at))
            },
        );
        if self.has_last_login {
            let at = access.account.last_login.filter(|_| kind == "account");
            text.push(',');
            text.extend(at.map(|at| zone.format(at)));
        }
        text + "\r\n"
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
    let [id, firm] = [account.id.as_str(), account.participant.as_str()].map(id_cell);
    let name = text_cell(&account.title);
    let mut write =
        |kind: &str, value: &str, blocked: &str, origin: Option<&Origin>, is_reviewed| {
            let origin = origin.map(|origin| {
                let (since, by) = (zone.format(origin.at), &origin.authority);
                let [maker, checkers] =
                    [&by.requested_by, &by.approved_by.join("; ")].map(|who| id_cell(who));
                format!(
                    "{since},{maker},{checkers},{},{}",
                    by.event, origin.sequence
                )
            });
            let origin = origin.as_deref().unwrap_or(",unknown,unknown,,");
            let value = text_cell(value);
            let end = layout.row_end(access, zone, kind, is_reviewed);
            text.push_str(&format!(
                "{kind},{value},{id},{name},{firm},{status},{blocked},{origin}{end}"
            ));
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

/// Appends the first twelve cells of an account's single row.
fn write_person(text: &mut String, access: &AccountAccess<'_>, zone: &Zone) {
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
        text_cell(&values.collect::<Vec<_>>().join("; "))
    };
    let since = lines("status").find_map(|line| line.origin.as_ref());
    let cells = [
        "account".to_owned(),
        list("account"),
        id_cell(account.id.as_str()),
        text_cell(&account.title),
        id_cell(account.participant.as_str()),
        access.status.to_owned(),
        since.map(|one| zone.format(one.at)).unwrap_or_default(),
        list("method"),
        list("role"),
        text_cell(account.login_name().unwrap_or_default()),
        text_cell(account.second_login_name().unwrap_or_default()),
        leaving_date(access, zone).unwrap_or_default(),
    ];
    text.push_str(&cells.join(","));
}
