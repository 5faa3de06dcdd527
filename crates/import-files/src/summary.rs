//! Summarises the roles that an import grants.

use std::collections::BTreeMap;

use serde::Serialize;

use super::ImportFiles;

/// One role that the import grants.
#[derive(Debug, Clone, Serialize)]
pub struct RoleSummary<'a> {
    /// The role, as `application/role`.
    pub role: &'a str,
    /// The roles of the other system that become this one, and the ways in which people hold them.
    pub origin: &'a str,
    /// The names of all holders, in the order of the file.
    pub holders: Vec<&'a str>,
}

impl<'a> RoleSummary<'a> {
    /// Lists the roles of the valid rows, by name.
    #[must_use]
    pub fn all(files: &'a ImportFiles) -> Vec<Self> {
        let mut holders = BTreeMap::<&str, Vec<&str>>::new();
        for row in &files.rows.accounts {
            for role in &row.roles {
                holders.entry(role).or_default().push(files.name_of(row));
            }
        }
        let summary = |(role, holders): (&'a str, _)| Self {
            role,
            origin: files
                .role_origins
                .get(role)
                .map_or("the column roles", String::as_str),
            holders,
        };
        holders.into_iter().map(summary).collect()
    }
}

/// Joins the first names, and counts the others up to `total`.
pub fn first_names(names: impl IntoIterator<Item = impl AsRef<str>>, total: usize) -> String {
    let first = names.into_iter().take(NAMES_LISTED_MAX);
    let first: Vec<String> = first.map(|name| name.as_ref().to_owned()).collect();
    match total.saturating_sub(first.len()) {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Most names in one line of a report.
pub(super) const NAMES_LISTED_MAX: usize = 10;
