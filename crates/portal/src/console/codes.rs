//! The pages that issue spoken codes for several users: the check before the step-up, and the codes.

use askama::Template;
use proto::admin::v1::GetAccountRequest;

use super::accounts::{Tag, account_name};
use super::actions::Action;
use super::offers::Offers;
use super::user_list;
use crate::batch::codes::{self, CODES_MAX, IssuedCodes};
use crate::i18n::ConsoleTexts;
use crate::user::{Operation, begin_step_up};
use crate::web::{Failure, Login, Reply, Tone, Visit, Width};

#[derive(Template)]
#[template(path = "console/codes.html")]
struct CheckPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    /// The refused users come first.
    rows: &'a [CheckedUser],
    /// The ids of the users who can get a code.
    ready: Vec<&'a str>,
}

#[derive(Template)]
#[template(path = "console/issued_codes.html")]
struct IssuedPage<'a> {
    t: &'a ConsoleTexts,
    expires: &'a str,
    /// Each user's id, name and code.
    rows: Vec<(&'a str, String, &'a str)>,
}

struct CheckedUser {
    id: String,
    name: String,
    is_ready: bool,
    result: Tag,
}

/// Removes repeated ids, and checks that one step-up can cover the rest.
fn selection(t: &ConsoleTexts, mut ids: Vec<String>) -> Result<Vec<String>, Failure> {
    ids.sort();
    ids.dedup();
    match ids.len() {
        0 => Err(Failure::Invalid(t.select_somebody)),
        1..=CODES_MAX => Ok(ids),
        _ => Err(Failure::Invalid(t.codes_select_fewer)),
    }
}

/// Only ASCII is folded, because `straße` in upper case is somebody else's id.
fn split_ids(text: &str) -> Vec<String> {
    text.split_whitespace()
        .map(str::to_ascii_uppercase)
        .collect()
}

async fn check(v: &Visit, login: &Login, ids: &[String]) -> Result<Vec<CheckedUser>, Failure> {
    let t = ConsoleTexts::get(v.language());
    let checks = codes::call(v, login, ids, true).await?.codes;
    let mut rows = Vec::new();
    for (id, check) in ids.iter().zip(checks) {
        let offers = match Offers::read_details(v, login, id).await {
            Ok(offers) => Some(offers),
            Err(_) if !check.refusal.is_empty() => None,
            Err(failure) => return Err(failure),
        };
        let obstacle = match &offers {
            None => Some(t.row_no_user),
            Some(offers) if check.refusal.is_empty() && offers.has(Action::IssueCode) => None,
            Some(offers) => Some(offers.code_obstacle(t)),
        };
        rows.push(CheckedUser {
            id: id.clone(),
            name: offers.map(|it| it.account.title).unwrap_or_default(),
            is_ready: obstacle.is_none(),
            result: obstacle.map_or_else(
                || Tag::new(t.row_valid, Tone::Good),
                |text| Tag::new(text, Tone::Bad),
            ),
        });
    }
    rows.sort_by_key(|row| row.is_ready);
    Ok(rows)
}

/// Names each user who would be refused, and offers one step-up for the others.
pub(super) async fn show(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let ids = selection(t, split_ids(v.query("users")))?;
    let rows = check(&v, &login, &ids).await?;
    let ready = rows.iter().filter(|row| row.is_ready);
    let page = CheckPage {
        v: &v,
        t,
        rows: &rows,
        ready: ready.map(|row| row.id.as_str()).collect(),
    };
    v.page(t.codes_title, Width::Wide, &page).await
}

/// Takes the selection of the user list, or begins the step-up for the checked users.
pub(super) async fn submit(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    if v.field("checked").is_empty() {
        let ids = selection(t, user_list::selected(&v))?;
        return Ok(v.redirect(&codes::check_url(&ids)));
    }
    let user_ids = selection(t, split_ids(v.field("checked")))?;
    // Checked again, so that nobody steps up only to be refused.
    let rows = check(&v, &login, &user_ids).await?;
    if rows.iter().any(|row| !row.is_ready) {
        return Err(Failure::Invalid(t.codes_changed));
    }
    let operation = Operation::IssueCodes { user_ids };
    begin_step_up(&v, &login, operation, user_list::PATH.to_owned()).await
}

pub(super) async fn show_issued(v: Visit) -> Reply {
    let (login, t) = (v.login().await?, ConsoleTexts::get(v.language()));
    let Some(issued) = IssuedCodes::take(&v, &login) else {
        return Ok(v.failed(user_list::PATH, &Failure::Invalid(t.codes_gone), None));
    };
    let (mut rows, mut is_reachable) = (Vec::new(), true);
    for (id, code) in &issued.codes {
        // The codes cannot be shown again, so a failed call costs only the names.
        let mut title = String::new();
        if is_reachable {
            let name = account_name(&login, id);
            let found = v.call_as(&login.token, GetAccountRequest { name }).await;
            is_reachable = found.is_ok();
            title.extend(found.ok().and_then(|it| it.account).map(|it| it.title));
        }
        rows.push((id.as_str(), title, code.as_str()));
    }
    let expires = &issued.expires;
    let page = IssuedPage { t, expires, rows };
    v.page(t.codes_issued, Width::Wide, &page).await
}

#[cfg(test)]
mod tests {
    #[test]
    fn name_is_not_folded_into_another_persons_id() {
        assert_eq!(super::split_ids("u1 straße"), ["U1", "STRAßE"]);
    }
}
