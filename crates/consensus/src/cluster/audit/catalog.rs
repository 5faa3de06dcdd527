//! Lists the audit trails that a node should store and the ones that it does store.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use domain::audit::retention::Retention;
use domain::audit::{Head, Row};
use domain::schedule::session::Plan;
use domain::{LineRef, SessionId};

use crate::cluster::audit::audit_error;
use crate::cluster::{AuditTrails, Error, blocking};
use crate::storage::audit::{Candidates, MainHistory, Selector, Trail, Trails};
use crate::storage::{files, layout};

/// A closed branch's audit trail, as described by the evidence that the main line has recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalisedTrail {
    /// The branch that wrote the trail.
    pub line: LineRef,
    /// The sequence number of its first row.
    pub first: u64,
    /// The end of its hash chain: the next sequence number and the last row's hash.
    pub head: Head,
    /// Whether operators rolled the session over before both centres had the rows.
    pub gap_accepted: bool,
}

impl FinalisedTrail {
    /// The sequence numbers of its rows.
    #[must_use]
    pub fn rows(&self) -> Range<u64> {
        self.first..self.head.sequence
    }
}

/// The audit rows stored in one folder: those of a branch, or those that a promotion dropped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredTrail {
    /// The name of the folder.
    pub name: String,
    /// The sequence numbers that are stored, in order.
    pub ranges: Vec<Range<u64>>,
    /// The end of the stored hash chain: the next sequence number and the last row's hash.
    pub head: Option<Head>,
    /// Why the folder cannot be read, if it cannot.
    pub damage: Option<String>,
}

impl StoredTrail {
    fn inspect(trails: &Trails, root: &Path, name: String) -> Self {
        let (runs, damage) = match trails.existing(root, &name) {
            Ok(trail) => (trail.as_ref().map(Trail::runs).unwrap_or_default(), None),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        let ranges = runs.iter().map(|(start, end)| start.sequence..end.sequence);
        Self {
            name,
            ranges: ranges.collect(),
            head: runs.last().map(|(_, end)| *end),
            damage,
        }
    }

    /// How many rows are stored.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.ranges.iter().map(|rows| rows.end - rows.start).sum()
    }

    /// The parts of `wanted` that are not stored.
    #[must_use]
    pub fn missing(&self, wanted: Range<u64>) -> Vec<Range<u64>> {
        let mut missing = Vec::new();
        let mut next = wanted.start;
        for stored in &self.ranges {
            missing.push(next..stored.start.min(wanted.end));
            next = next.max(stored.end);
        }
        missing.push(next..wanted.end);
        missing.retain(|rows| !rows.is_empty());
        missing
    }
}

/// Read access to all audit trails of a node.
#[derive(Clone, Copy)]
pub struct TrailCatalog<'n> {
    audit: &'n AuditTrails,
}

impl<'n> TrailCatalog<'n> {
    /// Creates a catalog of the node's trails.
    #[must_use]
    pub fn new(audit: &'n AuditTrails) -> Self {
        Self { audit }
    }

    fn trails(self) -> Trails {
        self.audit.local.trails.clone()
    }

    /// The point at which the cluster's audit chain starts. A restored cluster continues its
    /// backup's.
    fn origin(self) -> Head {
        let restored = self.audit.local.founding().restored.as_ref();
        restored.map_or_else(Head::default, |restored| restored.backup.audit)
    }

    /// The main line's audit history across all epochs, as far as this node stores it.
    ///
    /// # Errors
    /// `Branch` when the current epoch's trail is damaged.
    #[crate::boxed]
    pub async fn main_history(&self) -> Result<MainHistory, Error> {
        let (trails, main) = (self.trails(), self.audit.local.main());
        let floor = Retention::from_state(&main.state()).floor();
        let origin = floor.unwrap_or_else(|| self.origin());
        let (current, start) = (main.reference(), main.initial_audit_head());
        blocking(move || MainHistory::trace(&trails, origin, current, start).map_err(audit_error))
            .await
    }

    /// Reads at most `rows_max` rows of `history`, starting at `from`. Skips missing rows.
    ///
    /// # Errors
    /// `Branch` when a trail is damaged.
    #[crate::boxed]
    pub async fn main_rows(
        &self,
        history: &MainHistory,
        from: u64,
        rows_max: usize,
    ) -> Result<Vec<Row>, Error> {
        let history = history.clone();
        blocking(move || history.rows(from, rows_max).map_err(audit_error)).await
    }

    /// Searches the main line's history from a sequence number on; see [`Trail::search`].
    ///
    /// # Errors
    /// `Branch` when a trail is damaged.
    #[crate::boxed]
    pub async fn search_main(
        &self,
        from: u64,
        selector: Selector,
        limit: usize,
    ) -> Result<Candidates, Error> {
        let history = self.main_history().await?;
        blocking(move || history.search(from, &selector, limit).map_err(audit_error)).await
    }

    /// The audit trails of the branches whose evidence is on the main line. Sessions from before a
    /// restore are left out: a backup holds their evidence, but not their trails.
    #[must_use]
    pub fn finalised(self) -> Vec<FinalisedTrail> {
        let origin = self.origin().sequence;
        let finalised_trail = |plan: &Plan| {
            let final_record = plan.final_record.as_ref()?;
            let evidence = final_record.evidence.as_ref()?;
            (evidence.audit_from > origin).then(|| FinalisedTrail {
                line: self
                    .audit
                    .branches
                    .branch_reference(&evidence.session, evidence.genesis),
                first: evidence.audit_from,
                head: evidence.audit,
                gap_accepted: final_record.gap_accepted.is_some(),
            })
        };
        let state = self.audit.local.main().state();
        state.plans().filter_map(finalised_trail).collect()
    }

    /// Reports which rows the named folder stores. It belongs to a branch, or holds the records
    /// that a promotion dropped.
    ///
    /// # Errors
    /// When the node is shutting down.
    #[crate::boxed]
    pub async fn stored(&self, name: &str) -> Result<StoredTrail, Error> {
        let (trails, root, name) = (self.trails(), self.root_for(name)?, name.to_owned());
        blocking(move || Ok(StoredTrail::inspect(&trails, &root, name))).await
    }

    /// The longest stored trail of the records that were dropped when `epoch` ended.
    ///
    /// # Errors
    /// If the trails cannot be listed.
    #[crate::boxed]
    pub async fn longest_dropped(&self, epoch: u64) -> Result<Option<StoredTrail>, Error> {
        let prefix = format!("dropped.e{epoch}.");
        let all = self.finished().await?.into_iter();
        let own = all.filter(|trail| trail.name.starts_with(&prefix));
        Ok(own.max_by_key(StoredTrail::count))
    }

    /// Reads at most `rows_max` rows of the named trail, starting at `from`.
    ///
    /// # Errors
    /// `Branch` when this node has no such trail, or it is damaged.
    #[crate::boxed]
    pub async fn stored_rows(
        &self,
        name: &str,
        from: u64,
        rows_max: usize,
    ) -> Result<Vec<Row>, Error> {
        let root = self.root_for(name)?;
        self.rows_under(root, name.to_owned(), from, rows_max).await
    }

    /// Searches the named trail, starting at `from`; see [`Trail::search`].
    ///
    /// # Errors
    /// As `stored_rows`.
    #[crate::boxed]
    pub async fn search_stored(
        &self,
        name: &str,
        from: u64,
        selector: Selector,
        limit: usize,
    ) -> Result<Candidates, Error> {
        let trail = self.trail_under(self.root_for(name)?, name.to_owned());
        let trail = trail.await?;
        let search = move || trail.search(selector.remaining(from), &selector, limit);
        blocking(move || search().map_err(audit_error)).await
    }

    pub(super) async fn rows_under(
        self,
        root: PathBuf,
        name: String,
        from: u64,
        rows_max: usize,
    ) -> Result<Vec<Row>, Error> {
        let trail = self.trail_under(root, name).await?;
        blocking(move || trail.rows(from..u64::MAX, rows_max).map_err(audit_error)).await
    }

    async fn trail_under(self, root: PathBuf, name: String) -> Result<Trail, Error> {
        let trails = self.trails();
        blocking(move || {
            let trail = trails.existing(&root, &name).map_err(audit_error)?;
            trail.ok_or_else(|| no_such_trail(&name))
        })
        .await
    }

    /// Returns the audit root folder. Validates `name`, which is untrusted and becomes a path.
    fn root_for(self, name: &str) -> Result<PathBuf, Error> {
        match is_copied(name) {
            true => Ok(layout::audit_root(self.audit.local.data())),
            false => Err(no_such_trail(name)),
        }
    }

    /// The stored trails that no longer grow: ended branches, and records dropped by a promotion.
    ///
    /// # Errors
    /// When the audit folder cannot be listed.
    #[crate::boxed]
    pub async fn finished(&self) -> Result<Vec<StoredTrail>, Error> {
        self.finished_under(layout::audit_root(self.audit.local.data()))
            .await
    }

    pub(super) async fn finished_under(self, root: PathBuf) -> Result<Vec<StoredTrail>, Error> {
        let listed = root.clone();
        let mut names = blocking(move || Ok(folder_names(&listed)?)).await?;
        names.retain(|name| self.is_finished(name));
        let trails = self.trails();
        let inspect = move |name| StoredTrail::inspect(&trails, &root, name);
        blocking(move || Ok(names.into_iter().map(inspect).collect())).await
    }

    /// Whether the named trail can no longer grow: its branch has ended, or it holds records that a
    /// promotion dropped.
    pub(super) fn is_finished(self, name: &str) -> bool {
        let Some(session) = layout::branch_session(name) else {
            return layout::is_dropped(name);
        };
        let branch = self.audit.local.branch();
        let running = branch.filter(|branch| !branch.state().header().ended);
        if running.is_some_and(|branch| layout::line_name(&branch.reference()) == name) {
            return false;
        }
        let state = self.audit.local.main().state();
        let plan = state.plan(&session).filter(|plan| plan.boundary.is_some());
        plan.map_or_else(
            || self.audit.orders.order(&session).is_none(),
            Plan::branch_is_over,
        )
    }

    /// Finds a branch's audit folder by session id. This is needed for old sessions, which the main
    /// line's state no longer lists.
    ///
    /// # Errors
    /// When the audit folder cannot be listed.
    #[crate::boxed]
    pub async fn branch_folder(&self, session: &SessionId) -> Result<Option<String>, Error> {
        let root = layout::audit_root(self.audit.local.data());
        let names = blocking(move || Ok(folder_names(&root)?)).await?;
        let is_of_session = |name: &String| layout::branch_session(name).as_ref() == Some(session);
        Ok(names.into_iter().rfind(is_of_session))
    }
}

fn no_such_trail(name: &str) -> Error {
    Error::RecordsMissing(format!("this node has no audit trail {name:?}"))
}

fn is_copied(name: &str) -> bool {
    layout::is_dropped(name) || layout::branch_session(name).is_some()
}

/// The sorted names of the folders under `root` that hold a branch's audit records, or records that
/// a promotion dropped.
pub(super) fn folder_names(root: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in files::read_dir(root)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    names.retain(|name| is_copied(name));
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_audit_rows_are_computed_as_the_gaps_around_the_stored_ranges() {
        let stored = StoredTrail {
            ranges: vec![3..5, 7..9],
            ..StoredTrail::default()
        };
        assert_eq!(stored.missing(1..12), [1..3, 5..7, 9..12]);
        assert_eq!(stored.missing(3..5), []);
        assert_eq!(stored.count(), 4);
    }

    #[test]
    fn only_well_formed_names_of_branch_or_lost_write_audit_trails_can_be_requested() {
        assert!(is_copied("branch.S2.a-b.0123456789abcdef.e2"));
        assert!(is_copied("dropped.e1.0123456789abcdef"));
        for name in [
            "reads",
            "main.e1",
            "branch.S2/x.0123456789abcdef.e1",
            "branch.S2.0123456789abcde/.e1",
            "dropped.e1/x",
        ] {
            assert!(!is_copied(name), "{name}");
        }
    }
}
