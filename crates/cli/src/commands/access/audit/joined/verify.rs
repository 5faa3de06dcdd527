//! `audit verify`: checks a trail on its own, or as the end of a folder of archives.

use std::collections::BTreeMap;
use std::path::Path;

use credential::keys::checkpoint::PublicKey;
use evidence::export::joined::{
    LinearTrail, MAIN, PartError, PartReader as _, TrailError, TrailJoiner,
};
use evidence::export::{ExportSummary, ExportVerifier, Fault};

use super::live_start;
use crate::commands::trail_files::{FileKinds, TrailFiles};
use crate::exit::Failure;
use crate::operator::Operator;

/// An intact chain, with the fault if it has newer rows. Its head can be compared even then.
pub(crate) type IntactChain = (ExportSummary, Option<Fault>);

pub(crate) fn end_of_chain(ended: Result<ExportSummary, Fault>) -> Result<IntactChain, Fault> {
    ended.map(|whole| (whole, None)).or_else(|fault| {
        let Fault::NewerRow { chain, .. } = &fault else {
            return Err(fault);
        };
        Ok(((**chain).clone(), Some(fault)))
    })
}

/// A truncated file is damaged, even if it may also be newer.
pub(crate) fn failure(error: PartError) -> Failure {
    if matches!(&error.cause, TrailError::Export(fault) if fault.is_newer()) {
        return Failure::newer(error.to_string());
    }
    Failure::mismatch(error.to_string())
}

/// Unlike a reader, a verifier accepts no missing or truncated part.
fn check_whole(trail: &LinearTrail<()>) -> Result<(), PartError> {
    let extent = trail.extent();
    let hole = extent.holes.first().map(|hole| hole.error());
    let damage = extent.truncated.first().or(extent.skipped.first());
    damage.cloned().or(hole).map_or(Ok(()), Err)
}

/// Verifies one export, or one node's trail.
pub(crate) enum TrailVerifier {
    Alone(Box<ExportVerifier>),
    AfterArchives {
        trail: Box<LinearTrail<()>>,
        archives_end: u64,
    },
}

impl TrailVerifier {
    pub(crate) fn take(&mut self, chunk: &[u8]) -> Result<(), TrailError> {
        match self {
            Self::Alone(verifier) => Ok(verifier.take(chunk)?),
            Self::AfterArchives { trail, .. } => trail.take(chunk).map_err(|error| error.cause),
        }
    }

    pub(crate) fn end(self) -> Result<IntactChain, TrailError> {
        let (mut trail, archives_end) = match self {
            Self::Alone(verifier) => return Ok(end_of_chain(verifier.end())?),
            Self::AfterArchives {
                trail,
                archives_end,
            } => (trail, archives_end),
        };
        let ended = trail.end_part();
        check_whole(&trail).map_err(|error| error.cause)?;
        if let Err(error) = ended {
            let TrailError::Export(fault) = error.cause else {
                return Err(error.cause);
            };
            return Ok(end_of_chain(Err(fault))?);
        }
        // Otherwise the result would describe only the archives.
        let whole = trail.summary();
        let whole = whole.filter(|_| trail.extent().end > archives_end);
        let why = || TrailError::Unusable("it has no record after the archives".to_owned());
        Ok((whole.ok_or_else(why)?, None))
    }
}

/// Verifies a folder's archives, once for all the trails that continue them.
pub(crate) struct VerifiedArchives<'a> {
    folder: Option<&'a Path>,
    keys: &'a [PublicKey],
    /// By the first record of the trail that follows them.
    verified: BTreeMap<u64, LinearTrail<()>>,
}

impl<'a> VerifiedArchives<'a> {
    /// Without a folder, each trail is verified on its own.
    pub(crate) fn new(folder: Option<&'a Path>, keys: &'a [PublicKey]) -> Self {
        Self {
            folder,
            keys,
            verified: BTreeMap::new(),
        }
    }

    /// Returns a verifier that has read the archives before record `first`.
    pub(crate) fn verifier_at(&mut self, first: u64) -> Result<TrailVerifier, Failure> {
        let Some(folder) = self.folder else {
            let alone = ExportVerifier::trusting(self.keys);
            return Ok(TrailVerifier::Alone(Box::new(alone)));
        };
        let mut trail = match self.verified.get(&first) {
            Some(trail) => trail.clone(),
            None => self.read(folder, first)?,
        };
        self.verified.insert(first, trail.clone());
        trail.begin_part("the trail after the archives");
        Ok(TrailVerifier::AfterArchives {
            archives_end: trail.extent().end,
            trail: Box::new(trail),
        })
    }

    fn read(&self, folder: &Path, first: u64) -> Result<LinearTrail<()>, Failure> {
        let joiner = TrailJoiner::new(MAIN, self.keys).checking_rules();
        let mut trail = LinearTrail::new(joiner, ());
        let found = TrailFiles::find(&[folder.to_owned()], FileKinds::Archives)?;
        for file in found.files.into_iter().filter(|file| file.first() < first) {
            file.pass_to(&mut trail, failure)?;
            check_whole(&trail).map_err(failure)?;
        }
        Ok(trail)
    }

    /// Returns a verifier for the node's trail.
    pub(crate) async fn verifier_for(&mut self, node: &Operator) -> Result<TrailVerifier, Failure> {
        if self.folder.is_none() {
            return self.verifier_at(0);
        }
        self.verifier_at(live_start(node).await?)
    }
}
