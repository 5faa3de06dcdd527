//! Writes the rows of an access report, for a node and for the offline command.

use domain::audit::access::{AccountAccess, Origin};
use domain::schedule::calendar::Zone;
use evidence::export::access_report::{HEADER, PADDING, PERSON_HEADER};
use spreadsheet::{id_cell, text_cell};

/// Returns the start of the file, with a row for each type and value.
#[must_use]
pub fn heading(rows: &[(&str, String)]) -> String {
    heading_below(HEADER, rows)
}

/// Like `heading`, for the view with one row for each person.
pub(crate) fn person_heading(rows: &[(&str, String)]) -> String {
    heading_below(PERSON_HEADER, rows)
}

fn heading_below(header: &str, rows: &[(&str, String)]) -> String {
    let mut text = header.to_owned();
    text.extend(
        rows.iter()
            .map(|(kind, value)| format!("{kind},{}{PADDING}", text_cell(value))),
    );
    text
}

/// The last day with access, if the account had a leaving date.
fn leaving_date(access: &AccountAccess<'_>, zone: &Zone) -> Option<String> {
    let (ends_at, _) = access.leaves.as_ref()?;
    Some(zone.day_of(ends_at.minus(1))?.to_string())
}

/// Appends the rows of one account. Login names and the leaving date are rows too, because older
/// releases verify only files with these columns.
pub fn write_account(text: &mut String, access: &AccountAccess<'_>, zone: &Zone) {
    let (account, status) = (access.account, access.status);
    let [id, firm] = [account.id.as_str(), account.participant.as_str()].map(id_cell);
    let name = text_cell(&account.title);
    let mut write = |kind: &str, value: &str, blocked: &str, origin: Option<&Origin>| {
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
        text.push_str(&format!(
            "{kind},{value},{id},{name},{firm},{status},{blocked},{origin}\r\n"
        ));
    };
    for line in &access.lines {
        let blocked = line.blocked.unwrap_or_default();
        write(line.kind, &line.value, blocked, line.origin.as_deref());
    }
    // An account gets its login names when it is created.
    let created = access.lines.first().and_then(|line| line.origin.as_deref());
    let names = [account.login_name(), account.second_login_name()];
    for login_name in names.into_iter().flatten() {
        write("login-name", login_name, "", created);
    }
    if let Some((day, (_, origin))) = leaving_date(access, zone).zip(access.leaves.as_ref()) {
        write("leaving-date", &day, "", origin.as_deref());
    }
}

/// Appends one account as a single row.
pub(crate) fn write_person(text: &mut String, access: &AccountAccess<'_>, zone: &Zone) {
    let account = access.account;
    let lines = |kind: &'static str| access.lines.iter().filter(move |line| line.kind == kind);
    let list = |kind| {
        let values = lines(kind).map(|line| match line.blocked {
            Some(why) => format!("{} ({why})", line.value),
            None => line.value.clone(),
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
    text.push_str("\r\n");
}
