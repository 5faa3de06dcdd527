//! Lists the people whom an import brings without access that had been removed from them.

use proto::admin::v1::{AccountRow, WithheldAccess};
use serde::Serialize;

/// Most people in the text. JSON has them all.
const LINES_MAX: usize = 500;

/// One person, and the access that the import leaves out.
#[derive(Serialize)]
struct Person {
    line: u32,
    user_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    login_name: String,
    access: Vec<String>,
}

/// Those people, in the order of the file.
#[derive(Default, Serialize)]
pub(super) struct WithheldList(Vec<Person>);

impl WithheldList {
    /// Adds a node's response for these rows.
    pub(super) fn add(&mut self, found: Vec<WithheldAccess>, rows: &[AccountRow]) {
        self.0.extend(found.into_iter().map(|one| {
            let row = rows.iter().find(|row| row.line == one.line);
            Person {
                line: one.line,
                user_id: one.user_id,
                login_name: row.map(|row| row.login_name.clone()).unwrap_or_default(),
                access: one.access,
            }
        }));
        self.0.sort_by_key(|person| person.line);
    }

    /// Returns the warning and one line for each person, or nothing if there is nobody.
    pub(super) fn lines(&self) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let mut lines = vec![format!(
            "WARNING: access that was removed earlier is withheld from {} accounts; \
             people without credentials must set up again",
            self.0.len()
        )];
        lines.extend(self.0.iter().take(LINES_MAX).map(|person| {
            let name = Some(&person.login_name).filter(|name| !name.is_empty());
            let name = name.unwrap_or(&person.user_id);
            format!("withheld: {name}: {}", person.access.join(", "))
        }));
        let more = self.0.len().saturating_sub(LINES_MAX);
        lines.extend(super::report::unlisted("withheld", more));
        lines
    }
}
