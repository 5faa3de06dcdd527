//! Finds a person's id, login name, address and name under the headers of other systems.
//!
//! A layout that uses this module names those columns `id`, `login_name`, `email`, `name`,
//! `display_name`, `first_name` and `last_name`.

use spreadsheet::{Layout, Mapping, Record};

/// The headers of Active Directory and Entra. One export can have several for one column.
const DIRECTORY_HEADERS: [(&str, &[&str]); 7] = [
    ("id", &["sAMAccountName"]),
    ("name", &["displayName"]),
    ("email", &["mail"]),
    ("login_name", &["userPrincipalName"]),
    ("sub", &["objectGUID", "objectId"]),
    ("lockout_time", &["AccountLockoutTime"]),
    ("distinguished_name", &["DN"]),
];

/// The headers of Okta, Auth0 and Google Workspace, in order of preference.
const PROVIDER_HEADERS: [(&str, &[&str]); 5] = [
    (
        "name",
        &["Full name", "User fullname", "name.fullName", "User"],
    ),
    (
        "login_name",
        &[
            "Login",
            "Okta username",
            "user.login",
            "profile.login",
            "Username",
        ],
    ),
    (
        "email",
        // Okta's report on passwords has no address but the login.
        &[
            "Email Address [Required]",
            "Primary email",
            "user.email",
            "profile.email",
            "Login",
        ],
    ),
    (
        "first_name",
        &[
            "First Name [Required]",
            "given_name",
            "name.givenName",
            "user.firstName",
            "profile.firstName",
        ],
    ),
    (
        "last_name",
        &[
            "Last Name [Required]",
            "family_name",
            "Surname",
            "name.familyName",
            "user.lastName",
            "profile.lastName",
        ],
    ),
];

/// The columns with which a table needs no `name`.
pub const NAME_STAND_INS: [(&str, &str); 2] = [("name", "first_name"), ("name", "last_name")];

fn fallbacks(
    headers: &'static [(&'static str, &'static [&'static str])],
) -> impl Iterator<Item = Mapping> {
    headers.iter().flat_map(|&(column, headers)| {
        headers.iter().map(move |header| Mapping {
            column,
            header: (*header).to_owned(),
            is_fallback: true,
            shares_with: partner(column),
        })
    })
}

/// The mappings for the exports of Active Directory and Entra.
pub fn directory_fallbacks() -> impl Iterator<Item = Mapping> {
    fallbacks(&DIRECTORY_HEADERS)
}

/// The mappings for the exports of Okta, Auth0 and Google Workspace.
pub fn provider_fallbacks() -> impl Iterator<Item = Mapping> {
    fallbacks(&PROVIDER_HEADERS)
}

/// One header can hold both the login name and the address, or both kinds of name.
#[must_use]
pub fn partner(column: &str) -> Option<&'static str> {
    match column {
        "login_name" => Some("email"),
        "email" => Some("login_name"),
        "name" => Some("display_name"),
        _ => None,
    }
}

/// Removes the apostrophes that keep a spreadsheet from running a text. Auth0 puts one before every
/// text, and our own files have one before each part that looks like a formula.
///
/// A name such as `'t Hooft` has one of its own, so the row's ids and address must all show the
/// guard. If they disagree, the address may be another mailbox, and the row gets a problem.
pub fn remove_apostrophes<const N: usize>(record: &mut Record<N>, layout: &Layout<N>) {
    let is_guarded = |name: &str| {
        let mut cells = layout.columns.iter().zip(&record.values);
        let (_, value) = cells.find(|(column, _)| column.name == name)?;
        Some(value.as_deref()?.chars().next()? == '\'')
    };
    let (email, marks) = (
        is_guarded("email"),
        ["id", "login_name", "email"].map(is_guarded),
    );
    if marks.contains(&Some(false)) {
        if email == Some(true) {
            let text = "email: starts with an apostrophe, unlike the row's id or login name; \
                        remove it, or import the file as it was exported";
            record.problem.get_or_insert_with(|| text.to_owned());
        }
        for value in record.values.iter_mut().flatten() {
            *value = spreadsheet::without_guards(value);
        }
    } else if marks.contains(&Some(true)) {
        let watched = record.watched.iter_mut().map(|cell| &mut cell.value);
        for value in record.values.iter_mut().flatten().chain(watched) {
            if let Some(text) = value.strip_prefix('\'') {
                *value = typed_text::trim(text).to_owned();
            }
        }
    }
}

/// Whether the id is like Auth0's `auth0|5f7c8ec7`, which nobody types.
#[must_use]
pub fn is_provider_id(id: &str) -> bool {
    id.contains('|')
}

/// Empties an address that was read from the login's header, unless the login is an address.
pub fn clear_login_as_address(email: &mut String, login_name: &str) {
    if email == login_name && !email.contains('@') {
        email.clear();
    }
}

/// Returns the person's name. The display name wins, because `Name` is often a staff number.
#[must_use]
pub fn whole_name([display, name, first, last]: [Option<String>; 4], email: &str) -> String {
    let given = display.filter(|text| !text.is_empty()).or(name);
    let given = given.unwrap_or_default();
    let joined = [first, last].map(Option::unwrap_or_default).join(" ");
    // Auth0 fills a missing name with the address.
    if (given.is_empty() || given == email) && !joined.trim().is_empty() {
        return joined.trim().to_owned();
    }
    given
}
