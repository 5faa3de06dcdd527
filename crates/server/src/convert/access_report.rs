//! Writes the rows of an access report, for a node and for the offline command.

use domain::audit::access::AccountAccess;
use domain::schedule::calendar::Zone;
use evidence::export::access_report::{HEADER, PADDING};
use spreadsheet::{id_cell, text_cell};

/// Returns the start of the file, with a row for each type and value.
#[must_use]
pub fn heading(rows: &[(&str, String)]) -> String {
    let mut text = HEADER.to_owned();
    text.extend(
        rows.iter()
            .map(|(kind, value)| format!("{kind},{}{PADDING}", text_cell(value))),
    );
    text
}

/// Appends the rows of one account.
pub fn write_account(text: &mut String, access: &AccountAccess<'_>, zone: &Zone) {
    let (account, status) = (access.account, access.status);
    let [id, firm] = [account.id.as_str(), account.participant.as_str()].map(id_cell);
    let name = text_cell(&account.title);
    for line in &access.lines {
        let origin = line.origin.as_ref().map(|origin| {
            let (since, by) = (zone.format(origin.at), &origin.authority);
            let [maker, checkers] =
                [&by.requested_by, &by.approved_by.join("; ")].map(|who| id_cell(who));
            format!(
                "{since},{maker},{checkers},{},{}",
                by.event, origin.sequence
            )
        });
        let origin = origin.as_deref().unwrap_or(",unknown,unknown,,");
        let (kind, value, blocked) = (
            line.kind,
            text_cell(&line.value),
            line.blocked.unwrap_or_default(),
        );
        text.push_str(&format!(
            "{kind},{value},{id},{name},{firm},{status},{blocked},{origin}\r\n"
        ));
    }
}
