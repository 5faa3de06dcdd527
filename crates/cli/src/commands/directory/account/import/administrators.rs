//! Finds the firms that an import leaves without an administrator.

use domain::audit::help_desk::StaffRole;
use std::collections::BTreeSet;

use proto::account::v1::{AccountClass, AccountStatus};
use proto::admin::v1::{AccountFilter, AccountRow, ListAccountsRequest};

use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::Output;

/// Most firms that are looked up. `status` covers all of them.
const FIRMS_MAX: usize = 20;

/// Hotline staff and auditors administer no firm.
fn is_staff(roles: &[String]) -> bool {
    roles
        .iter()
        .any(|role| StaffRole::from_text(role).is_some())
}

/// Returns the firms that get users, but no administrator who stays.
fn candidates(rows: &[AccountRow]) -> BTreeSet<&str> {
    let users = rows
        .iter()
        .filter(|row| row.account_class() == AccountClass::User);
    let mut firms: BTreeSet<&str> = users.map(|row| row.participant_id.as_str()).collect();
    for row in rows {
        let stays = !row.suspended && row.leaving_date.is_empty();
        if row.account_class() == AccountClass::DelegatedAdmin && stays && !is_staff(&row.roles) {
            firms.remove(row.participant_id.as_str());
        }
    }
    firms
}

async fn has_administrator(node: &Operator, firm: &str) -> Result<bool, Failure> {
    let message = ListAccountsRequest {
        parent: format!("participants/{firm}"),
        page_size: 500,
        filter: Some(AccountFilter {
            account_class: AccountClass::DelegatedAdmin.into(),
            ..AccountFilter::default()
        }),
        ..ListAccountsRequest::default()
    };
    let request = node.request(message, None);
    let found = read_response(node.account().list_accounts(request).await)?.accounts;
    Ok(found
        .iter()
        .any(|one| one.status() != AccountStatus::Suspended && !is_staff(&one.roles)))
}

/// Returns the firms of imported rows that have no administrator. The import is done, so a failed
/// read is only a note.
pub(super) async fn missing<'a>(
    node: &Operator,
    rows: &'a [AccountRow],
    output: Output,
) -> Vec<&'a str> {
    let mut missing = Vec::new();
    for (index, firm) in candidates(rows).into_iter().enumerate() {
        if index < FIRMS_MAX
            && let Ok(is_present) = has_administrator(node, firm).await
        {
            missing.extend((!is_present).then_some(firm));
            continue;
        }
        output.note("not every firm was checked for an administrator; run tidemark status");
        break;
    }
    missing
}

/// The lines that follow the import's result, if a firm has no administrator.
pub(super) fn advice(firms: &[&str]) -> Option<String> {
    let first = firms.first()?;
    Some(format!(
        "no administrator at {}: nobody there can reset a lost phone or add a joiner\n\
         next: create two for each firm, apart from their accounts as users:\n  \
         tidemark account create participants/{first}/delegatedAdmins/{first}A1 --title NAME \
         --email ADDRESS --reason \"first administrator\"\n  \
         tidemark request approve REQUEST --as OTHER_OPERATOR\n\
         those two chose the address, so a third operator must issue each spoken code:\n  \
         tidemark account issue-code {first}A1 --as THIRD_OPERATOR",
        firms.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_active_administrator_in_the_file_spares_a_firm_the_check() {
        let row = |firm: &str, class: AccountClass, suspended| AccountRow {
            participant_id: firm.to_owned(),
            account_class: class.into(),
            suspended,
            ..AccountRow::default()
        };
        let mut rows = ["A", "B", "C"]
            .map(|firm| row(firm, AccountClass::User, false))
            .to_vec();
        rows.push(row("A", AccountClass::DelegatedAdmin, false));
        rows.push(row("B", AccountClass::DelegatedAdmin, true));
        assert_eq!(Vec::from_iter(candidates(&rows)), ["B", "C"]);
        assert!(advice(&[]).is_none());
    }
}
