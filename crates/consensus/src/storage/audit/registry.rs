//! Opens each audit trail once. Opening truncates a partly written record, so a second open could
//! damage a trail that is being written.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use domain::LineRef;
use tokio::sync::Notify;

use super::index::Index;
use super::summary::Verification;
use super::{Error, Trail};
use crate::runtime::locks::lock;
use crate::storage::{files, layout};

/// A node's audit trails, shared between clones. Trails stay open: each session adds only one.
#[derive(Debug, Clone)]
pub struct Trails(Arc<OpenTrails>);

#[derive(Debug)]
struct OpenTrails {
    data: PathBuf,
    /// One entry per folder, each with its own lock: opening a long trail must not delay the
    /// others.
    opened: Mutex<BTreeMap<PathBuf, Arc<Mutex<Option<Trail>>>>>,
    /// The trails that have finished opening, by folder.
    ready: Mutex<BTreeMap<PathBuf, Trail>>,
    index: Arc<Index>,
    /// Wakes the background task when a trail has segments to verify or index.
    wake: Arc<Notify>,
}

impl Trails {
    /// Creates the registry for a data folder, without opening any trail.
    #[must_use]
    pub fn new(data: &Path) -> Self {
        Self(Arc::new(OpenTrails {
            data: data.to_owned(),
            opened: Mutex::default(),
            ready: Mutex::default(),
            index: Arc::new(Index::new(data)),
            wake: Arc::default(),
        }))
    }

    /// Returns a line's trail, and creates it if necessary. The first call blocks while it reads
    /// the newest segment and any older one whose summary is not cached.
    ///
    /// # Errors
    /// As `Trail::open`, including damage that the background verification found.
    pub fn for_line(&self, line: &LineRef) -> Result<Trail, Error> {
        self.in_folder(layout::audit(&self.0.data, line), layout::line_name(line))
    }

    /// Returns the trail in `folder`, which need not belong to a line. The first call blocks.
    ///
    /// # Errors
    /// As `Trail::open_in`.
    pub(crate) fn in_folder(&self, folder: PathBuf, name: String) -> Result<Trail, Error> {
        let slot = self.slot(&folder);
        let mut slot = lock(&slot);
        if let Some(trail) = &*slot {
            return trail.damage().map_or_else(|| Ok(trail.clone()), Err);
        }
        // Do not index trails that were kept from a former node id. They are read only to be
        // copied, and they have the same names as the current trails.
        let is_own = folder.parent() == Some(&layout::audit_root(&self.0.data));
        let (index, wake) = (is_own.then(|| self.index()), self.wake());
        let trail = Trail::open_with(folder.clone(), name, Verification::Deferred, index, wake)?;
        lock(&self.0.ready).insert(folder, trail.clone());
        wake.notify_one();
        Ok(slot.insert(trail).clone())
    }

    /// The open trails without known damage.
    pub(super) fn intact(&self) -> Vec<Trail> {
        let ready = lock(&self.0.ready);
        let intact = ready.values().filter(|trail| trail.damage().is_none());
        intact.cloned().collect()
    }

    pub(super) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.0.index)
    }

    pub(super) fn wake(&self) -> &Arc<Notify> {
        &self.0.wake
    }

    /// Returns the trail `name` under `root`, or `None` if it has no folder. The first call blocks.
    pub(crate) fn existing(&self, root: &Path, name: &str) -> Result<Option<Trail>, Error> {
        let folder = root.join(name);
        let exists = files::is_dir(&folder);
        exists
            .then(|| self.in_folder(folder, name.to_owned()))
            .transpose()
    }

    /// Renames the trail folder of a stopped line, so that the trail can be copied again from a
    /// peer. Returns the new path. Blocks.
    pub(crate) fn set_aside(&self, line: &LineRef) -> Result<PathBuf, Error> {
        let head = self.for_line(line)?.head().hash;
        let folder = layout::audit(&self.0.data, line);
        let aside = folder.with_file_name(format!("diverged.{}.{head}", layout::line_name(line)));
        let slot = self.slot(&folder);
        let mut slot = lock(&slot);
        *slot = None;
        lock(&self.0.ready).remove(&folder);
        layout::rename(&folder, &aside).map_err(|source| Error::file(&folder, source))?;
        Ok(aside)
    }

    fn slot(&self, folder: &Path) -> Arc<Mutex<Option<Trail>>> {
        let mut opened = lock(&self.0.opened);
        Arc::clone(opened.entry(folder.to_owned()).or_default())
    }

    /// Whether this node has a trail for the line.
    #[must_use]
    pub fn has(&self, line: &LineRef) -> bool {
        files::is_dir(&layout::audit(&self.0.data, line))
    }
}
