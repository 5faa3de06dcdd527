//! Collects the machine status that this node reports to its peers: disk space, certificate expiry,
//! and problems with its key file or its fencing program (`fence_hook`).

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use consensus::cluster::monitor::facts::{CertificateExpiry, DiskSpace, FenceHook, HostFacts};
use rustix::fs::{Access, AtFlags, CWD};

use crate::config::reloadable::Reloadable;
use crate::edge::Edge;
use crate::transport::caller_certificates::CallerCertificates;

/// How often a node checks its disk, key file and fence hook.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const HOUR_SECONDS: u64 = 3_600;
/// The disk's growth is averaged over a week, so that nights and weekends count.
const SAMPLES_MAX: usize = 7 * 24;
/// Over a shorter time, one snapshot would pass for a trend.
const MEASURED_SECONDS_MIN: u64 = 6 * HOUR_SECONDS;

/// Hourly samples of the node's uptime in seconds, and of the used bytes on its disk.
#[derive(Default)]
struct DiskHistory(VecDeque<(u64, u64)>);

impl DiskHistory {
    /// Adds a measurement, and returns the growth in bytes per day. The first hour is left out,
    /// because a new node copies its data then.
    fn record(&mut self, uptime: u64, used: u64) -> Option<u64> {
        if uptime >= self.0.back().map_or(0, |(at, _)| *at) + HOUR_SECONDS {
            self.0.push_back((uptime, used));
        }
        if self.0.len() > SAMPLES_MAX {
            self.0.pop_front();
        }
        let (since, before) = *self.0.front()?;
        let (seconds, grown) = (uptime.saturating_sub(since), used.saturating_sub(before));
        (seconds >= MEASURED_SECONDS_MIN).then(|| grown.saturating_mul(24 * HOUR_SECONDS) / seconds)
    }
}

/// Periodically updates the machine status that this node reports to its peers, until the node
/// stops.
pub(crate) async fn run(
    edge: Edge,
    expiries: Reloadable<Vec<CertificateExpiry>>,
    caller_certificates: CallerCertificates,
) {
    let mut reloads = expiries.subscribe();
    let mut unwraps = edge.keys().subscribe();
    let (started, mut history) = (Instant::now(), DiskHistory::default());
    loop {
        let data = edge.node().data().to_owned();
        let hook = edge.parts().fence_hook.clone();
        // Use a blocking thread, so that a hung disk does not stall other tasks.
        let checked =
            tokio::task::spawn_blocking(move || (disk_space(data), fence_hook(hook.as_deref())));
        let (mut disk_space, fence_hook) = checked.await.unwrap_or_default();
        if let Some(disk) = &mut disk_space {
            let used = disk.total_bytes.saturating_sub(disk.free_bytes);
            disk.growth_bytes_per_day = history.record(started.elapsed().as_secs(), used);
        }
        let mut certificates = expiries.get().to_vec();
        certificates.extend(caller_certificates.all(&edge.node().main().state()));
        edge.node().monitor().set_facts(HostFacts {
            disk: disk_space,
            certificates,
            mail_delivery: Some(edge.parts().outbox.stats().status()),
            revocation_fetch_failures: edge.revocation_fetches().failing(),
            uncovered_card_issuers: crate::edge::card::uncovered_issuers(&edge),
            key_problem: edge.keys().problem(),
            key_proofs: edge
                .keyring()
                .proofs(edge.node().cluster())
                .iter()
                .map(|proof| proof.code)
                .collect(),
            key_wrapping: edge.keys().wrapping(),
            fence_hook,
        });
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = reloads.changed() => {}
            _ = unwraps.changed() => {}
            () = edge.stopped() => return,
        }
    }
}

fn disk_space(data: PathBuf) -> Option<DiskSpace> {
    let found = rustix::fs::statvfs(&data)
        .inspect_err(|error| tracing::warn!(%error, "cannot read the free space of the data disk"))
        .ok()?;
    Some(DiskSpace {
        free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        growth_bytes_per_day: None,
    })
}

/// Checks that the configured fencing program and its interpreter can be started, so that a promotion could
/// run it. Does not run it.
pub(crate) fn fence_hook(path: Option<&Path>) -> FenceHook {
    let Some(path) = path else {
        return FenceHook::None;
    };
    let problem = match std::fs::metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => "does not exist".to_owned(),
        Err(error) => format!("cannot be inspected: {error}"),
        Ok(found) if !found.is_file() => "is not a file".to_owned(),
        Ok(_) => match rustix::fs::accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS) {
            Ok(()) => match supervisor::inspect(path, Path::new(".")) {
                Ok(()) => return FenceHook::Ok,
                Err(defect) => defect.what,
            },
            Err(_) => "is not executable by the node's user".to_owned(),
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
    fn disk_growth_ignores_the_first_hour_and_follows_the_last_week() {
        let mut history = DiskHistory::default();
        let mut at = |hour, used| history.record(hour * HOUR_SECONDS, used);
        assert_eq!(at(0, 0), None);
        for hour in 1..200 {
            assert_eq!(at(hour, 9_000 + 10 * hour), (hour >= 7).then_some(240));
        }
        assert_eq!(at(200, 200), Some(0), "space was freed");
        let later: Vec<_> = (201..400).map(|hour| at(hour, hour)).collect();
        assert_eq!(later.last(), Some(&Some(24)));
    }

    #[test]
    fn missing_or_non_executable_fence_hook_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("hook");
        let problem = |path: &Path| match fence_hook(Some(path)) {
            FenceHook::Problem(problem) => problem,
            FenceHook::None | FenceHook::Ok => String::new(),
        };
        assert_eq!(fence_hook(None), FenceHook::None);
        assert!(problem(&path).ends_with("hook does not exist"));
        assert!(problem(folder.path()).ends_with("is not a file"));
        fs::write(&path, "#!/bin/sh\n").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        assert!(problem(&path).ends_with("is not executable by the node's user"));
        fs::set_permissions(&path, Permissions::from_mode(0o700)).unwrap();
        assert_eq!(fence_hook(Some(&path)), FenceHook::Ok);
        fs::write(&path, "#!/bin/sh\r\n").unwrap();
        assert!(problem(&path).ends_with("has Windows line ends (CRLF)"));
    }
}
