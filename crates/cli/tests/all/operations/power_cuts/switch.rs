//! Cuts the power of disks when a node reaches a chosen file operation.
//!
//! inotify reports the operations, and a waiting process shuts ext4 down without a log flush.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

use crate::cluster::repository;

/// The time limit for the phase's first operation.
const PHASE_START_TIMEOUT: Duration = Duration::from_secs(120);
/// A phase with fewer operations than expected is cut after this time.
const PHASE_MAX: Duration = Duration::from_secs(3);
/// The number of operations between the cuts of consecutive rounds, so that a few rounds cover a
/// long phase. No `CutTarget::count` is a multiple of it.
const STRIDE: u64 = 11;
const POLL: Duration = Duration::from_micros(50);

/// Selects the file operations at which to cut, such as `remove wal/main.e1/000000000001.wal`.
#[derive(Clone, Copy)]
pub(super) struct CutTarget {
    /// Counting starts at the first operation with this prefix.
    pub(super) after: Option<&'static str>,
    /// Only operations that contain one of these strings are counted.
    pub(super) operations: &'static [&'static str],
    /// Each round cuts at one of the first `count` counted operations.
    pub(super) count: u64,
}

/// Reports the file operations under a folder.
struct Watcher {
    inotify: OwnedFd,
    root: PathBuf,
    folders: BTreeMap<i32, PathBuf>,
}

impl Watcher {
    fn new(root: &Path) -> Self {
        let mut watcher = Self {
            inotify: inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).unwrap(),
            root: root.to_owned(),
            folders: BTreeMap::new(),
        };
        watcher.add(PathBuf::new());
        watcher
    }

    fn add(&mut self, folder: PathBuf) {
        let flags =
            WatchFlags::CREATE | WatchFlags::MODIFY | WatchFlags::MOVED_TO | WatchFlags::DELETE;
        let path = self.root.join(&folder);
        // This fails if the path is a file or was already removed.
        if let Ok(watch) = inotify::add_watch(&self.inotify, &path, flags | WatchFlags::ONLYDIR) {
            for entry in std::fs::read_dir(path).into_iter().flatten().flatten() {
                self.add(folder.join(entry.file_name()));
            }
            self.folders.insert(watch, folder);
        }
    }

    /// The operations since the last call.
    fn take(&mut self) -> Vec<String> {
        let (mut operations, mut added) = (Vec::new(), Vec::new());
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&self.inotify, &mut buffer);
        while let Ok(event) = reader.next() {
            let Some(name) = event.file_name() else {
                continue;
            };
            let path = self.folders[&event.wd()].join(name.to_str().unwrap());
            let verb = match event.events() - ReadFlags::ISDIR {
                ReadFlags::CREATE => "create",
                ReadFlags::MODIFY => "write",
                ReadFlags::MOVED_TO => "rename",
                _ => "remove",
            };
            operations.push(format!("{verb} {}", path.display()));
            if event.events().contains(ReadFlags::ISDIR) {
                added.push(path);
            }
        }
        added.into_iter().for_each(|folder| self.add(folder));
        operations
    }
}

/// Arms a power cut. The thread returns a description of the cut once all `disks` are off.
pub(super) fn arm(
    watched: &Path,
    disks: &[PathBuf],
    target: CutTarget,
    round: u64,
) -> JoinHandle<String> {
    let mut switch = Command::new(repository("scripts/power"));
    let switch = switch.arg("armed").args(disks).stdin(Stdio::piped());
    let mut switch = switch.stdout(Stdio::piped()).spawn().unwrap();
    let stdout = switch.stdout.as_mut().unwrap();
    stdout.read_exact(&mut [0]).unwrap();
    let mut watcher = Watcher::new(watched);
    let mut awaited_prefix = target.after;
    let mut counted = move || {
        let mut operations = watcher.take();
        operations.retain(|operation| {
            awaited_prefix = awaited_prefix.filter(|start| !operation.starts_with(start));
            awaited_prefix.is_none()
                && target
                    .operations
                    .iter()
                    .any(|part| operation.contains(part))
        });
        operations
    };
    std::thread::spawn(move || {
        let (mut seen, mut deadline) = (Vec::new(), Instant::now() + PHASE_START_TIMEOUT);
        while seen.len() as u64 <= round * STRIDE % target.count && Instant::now() < deadline {
            std::thread::sleep(POLL);
            seen.extend(counted());
            if !seen.is_empty() {
                deadline = deadline.min(Instant::now() + PHASE_MAX);
            }
        }
        std::thread::sleep(Duration::from_micros(round / target.count % 4 * 200));
        switch.stdin.take().unwrap().write_all(b"\n").unwrap();
        assert!(switch.wait().unwrap().success());
        assert!(!seen.is_empty(), "none of {:?} occurred", target.operations);
        seen.extend(counted());
        format!("after operation {}: {}", seen.len(), seen.last().unwrap())
    })
}
