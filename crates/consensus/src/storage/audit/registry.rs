//! Opens each audit trail once. Opening truncates a partly written record, so a second open could
//! damage a trail that is being written.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use domain::LineRef;

use super::{Error, Trail};
use crate::storage::{files, layout};

/// The trails of a node. Clones are the same ones. They stay open: there is one a session.
#[derive(Debug, Clone)]
pub struct Trails(Arc<OpenTrails>);

#[derive(Debug)]
struct OpenTrails {
    data: PathBuf,
    /// By folder. Each has its own lock, because opening a long trail must not delay the others.
    opened: Mutex<BTreeMap<PathBuf, Arc<Mutex<Option<Trail>>>>>,
}

impl Trails {
    /// Those in this data folder, none of them open yet.
    #[must_use]
    pub fn new(data: &Path) -> Self {
        Self(Arc::new(OpenTrails {
            data: data.to_owned(),
            opened: Mutex::default(),
        }))
    }

    /// The trail of a line, begun if it is not there. Blocks when it is opened: all of it is read.
    ///
    /// # Errors
    /// As `Trail::open`.
    pub fn of(&self, line: &LineRef) -> Result<Trail, Error> {
        self.at(layout::audit(&self.0.data, line), layout::line_name(line))
    }

    /// A trail that is no line's, in a folder of its own. Blocks when it is opened.
    ///
    /// # Errors
    /// As `Trail::open_in`.
    pub(crate) fn at(&self, folder: PathBuf, name: String) -> Result<Trail, Error> {
        let slot = self.slot(&folder);
        let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(trail) = &*slot {
            return Ok(trail.clone());
        }
        Ok(slot.insert(Trail::open_in(folder, name)?).clone())
    }

    /// The trail of this name under `root`; none if it has no folder. Blocks when it is opened.
    pub(crate) fn existing(&self, root: &Path, name: &str) -> Result<Option<Trail>, Error> {
        let folder = root.join(name);
        let exists = files::is_dir(&folder);
        exists.then(|| self.at(folder, name.to_owned())).transpose()
    }

    /// Renames the folder of a line that no longer runs, so that the line's trail can be copied
    /// afresh. Returns the new path. Blocks.
    pub(crate) fn set_aside(&self, line: &LineRef) -> Result<PathBuf, Error> {
        let head = self.of(line)?.head().hash;
        let folder = layout::audit(&self.0.data, line);
        let aside = folder.with_file_name(format!("diverged.{}.{head}", layout::line_name(line)));
        let slot = self.slot(&folder);
        let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
        *slot = None;
        layout::rename(&folder, &aside).map_err(|source| Error::file(&folder, source))?;
        Ok(aside)
    }

    fn slot(&self, folder: &Path) -> Arc<Mutex<Option<Trail>>> {
        let mut opened = self.0.opened.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(opened.entry(folder.to_owned()).or_default())
    }

    /// Whether a line has a trail here.
    #[must_use]
    pub fn has(&self, line: &LineRef) -> bool {
        files::is_dir(&layout::audit(&self.0.data, line))
    }
}
