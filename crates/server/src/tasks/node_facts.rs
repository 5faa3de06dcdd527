//! What this node says of itself beside its lines: how much room its disk has, when the
//! certificates that it uses expire, whether its key file is in order, whether its fence hook can be
//! run.
//!
//! The node's certificates are those in use: a newer file counts from the next start or reload.
//! Beside them are those that callers showed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use consensus::facts::{Certificate, Facts, FenceHook, Room};
use rustix::fs::{Access, AtFlags, CWD};

use crate::config::reloadable::Reloadable;
use crate::edge::Edge;
use crate::transport::caller_certificates::Shown;

/// How often a node looks at its disk, its key file and its fence hook.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Notes them until the node stops.
pub(crate) async fn keep(edge: Edge, expiries: Reloadable<Vec<Certificate>>, shown: Shown) {
    let mut reloads = expiries.subscribe();
    let mut stopping = edge.parts().stopping.clone();
    loop {
        let data = edge.node().data().to_owned();
        let hook = edge.parts().fence_hook.clone();
        // A disk that hangs must not hold up anything else.
        let looked = tokio::task::spawn_blocking(move || (room(data), fence_hook(hook.as_deref())));
        let (room, fence_hook) = looked.await.unwrap_or_default();
        let mut certificates = expiries.get().to_vec();
        certificates.extend(shown.all(&edge.node().main().state()));
        edge.node().note_facts(Facts {
            room,
            certificates,
            key_problem: edge.keys().problem(),
            fence_hook,
        });
        tokio::select! {
            () = tokio::time::sleep(LOOK_EVERY) => {}
            _ = reloads.changed() => {}
            // The sender is gone only when the node is.
            _ = stopping.wait_for(|stop| *stop) => return,
        }
    }
}

fn room(data: PathBuf) -> Option<Room> {
    let found = rustix::fs::statvfs(&data)
        .inspect_err(|error| tracing::warn!(%error, "the room on the disk is unknown"))
        .ok()?;
    Some(Room {
        free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
    })
}

/// What would keep a promotion from running the hook. What it does once it runs is not tried.
fn fence_hook(path: Option<&Path>) -> FenceHook {
    let Some(path) = path else {
        return FenceHook::None;
    };
    let problem = match std::fs::metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => "is not there".to_owned(),
        Err(error) => format!("cannot be looked at: {error}"),
        Ok(found) if !found.is_file() => "is no file".to_owned(),
        Ok(_) => match rustix::fs::accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS) {
            Ok(()) => return FenceHook::Ok,
            Err(_) => "is not executable for the node".to_owned(),
        },
    };
    FenceHook::Problem(format!("the fence hook {} {problem}", path.display()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_fence_hook_that_cannot_be_run_is_found_before_it_is_needed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("hook");
        let problem = |path: &Path| match fence_hook(Some(path)) {
            FenceHook::Problem(problem) => problem,
            FenceHook::None | FenceHook::Ok => String::new(),
        };
        assert_eq!(fence_hook(None), FenceHook::None);
        assert!(problem(&path).ends_with("hook is not there"));
        assert!(problem(folder.path()).ends_with("is no file"));
        fs::write(&path, "#!/bin/sh\n").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        assert!(problem(&path).ends_with("is not executable for the node"));
        fs::set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
        assert_eq!(fence_hook(Some(&path)), FenceHook::Ok);
    }
}
