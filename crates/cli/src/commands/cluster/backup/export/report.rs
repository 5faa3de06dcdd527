//! Collects and prints the result of an export: the realms, and whatever will not work in Keycloak.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;

use domain::ParticipantId;
use domain::topology::backup::Backup;
use import_files::first_names;
use serde::Serialize;
use serde_json::json;

use crate::commands::cluster::backup::document;
use crate::commands::cluster::backup::removals::LaterRemovals;
use crate::exit::Failure;
use crate::render::{Output, Table};

/// The kinds of difference, in the order in which they are printed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// It is in the realm, but disabled.
    Disabled,
    /// The person is enabled, but has no password there.
    SetUpAgain,
    /// Keycloak does not enforce this restriction.
    NotEnforced,
    /// It is in no realm.
    LeftOut,
}

impl Kind {
    fn words(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::SetUpAgain => "set up again",
            Self::NotEnforced => "not enforced",
            Self::LeftOut => "left out",
        }
    }
}

/// One realm's file and its people. The last three counts add up to `people`.
#[derive(Serialize)]
pub(super) struct RealmCount {
    realm: String,
    pub(super) file: String,
    pub(super) people: usize,
    pub(super) can_log_in: usize,
    pub(super) set_up_again: usize,
    pub(super) disabled: usize,
}

impl RealmCount {
    pub(super) fn new(firm: &ParticipantId) -> Self {
        Self {
            realm: firm.to_string(),
            // Once it is decrypted, this is the name that Keycloak looks for.
            file: format!("{firm}-realm.json.age"),
            people: 0,
            can_log_in: 0,
            set_up_again: 0,
            disabled: 0,
        }
    }
}

/// The result of an export. It has ids, and never a secret.
#[derive(Default)]
pub(super) struct Report {
    pub(super) realms: Vec<RealmCount>,
    /// The ids of the accounts, firms or applications to which each difference applies.
    differences: BTreeMap<(Kind, String), Vec<String>>,
}

impl Report {
    pub(super) fn add(&mut self, kind: Kind, text: impl Display, id: &impl Display) {
        let ids = self.differences.entry((kind, text.to_string()));
        let (ids, id) = (ids.or_default(), id.to_string());
        if ids.last() != Some(&id) {
            ids.push(id);
        }
    }

    /// Adds a difference that applies to everybody.
    pub(super) fn add_general(&mut self, kind: Kind, text: &str) {
        self.differences.entry((kind, text.to_owned())).or_default();
    }

    pub(super) fn print(
        &self,
        backup: &Backup,
        later: &LaterRemovals,
        folder: &Path,
        output: Output,
    ) -> Result<(), Failure> {
        let as_of = (later.state.calendar().zone).format(later.state.header().clock);
        let differences = self.differences.iter();
        let differences = differences
            .map(|((kind, text), ids)| json!({ "kind": kind, "text": text, "ids": ids }));
        let document = json!({
            "exported_from": document(backup),
            "folder": folder.to_string_lossy(),
            "as_of": as_of,
            "later_removals": later.count,
            "warnings": later.warnings,
            "realms": self.realms,
            "differences": differences.collect::<Vec<_>>(),
        });
        output.data(&document, || {
            let people: usize = self.realms.iter().map(|realm| realm.people).sum();
            format!(
                "exported to {}, as of {as_of}: people {people}, realms {}\n\
                 removals of access since the backup, which are applied: {}\n\n{}\n\n{}\n\
                 --output json lists every id",
                folder.display(),
                self.realms.len(),
                later.count,
                self.table().text(),
                self.lines().join("\n"),
            )
        })
    }

    fn table(&self) -> Table {
        let mut table = Table::new(&["FILE", "PEOPLE", "CAN LOG IN", "SET UP AGAIN", "DISABLED"]);
        for one in &self.realms {
            let counts = [one.people, one.can_log_in, one.set_up_again, one.disabled];
            let counts = counts.map(|count| count.to_string());
            table.row(std::iter::once(one.file.clone()).chain(counts));
        }
        table
    }

    fn lines(&self) -> Vec<String> {
        let line = |((kind, text), ids): (&(Kind, String), &Vec<String>)| {
            let start = format!("{}: {text}", kind.words());
            if ids.is_empty() {
                return start;
            }
            format!("{start}: {}", first_names(ids, ids.len()))
        };
        self.differences.iter().map(line).collect()
    }
}
