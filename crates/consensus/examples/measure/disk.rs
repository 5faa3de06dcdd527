//! Measures a node's disk usage after many changes to a few accounts.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::large::{print_latencies, run_writers};
use crate::world::World;

fn children(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// The disk usage of a file or a whole folder, in bytes.
fn disk_usage(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => children(path).map(|path| disk_usage(&path)).sum(),
        Ok(metadata) => metadata.blocks() * 512,
        // The file was deleted while the folder was being measured.
        Err(_) => 0,
    }
}

/// The disk usage of a data folder without its audit trails, in bytes.
fn disk_usage_without_audit(data: &Path) -> u64 {
    let others = children(data).filter(|path| !path.ends_with("audit"));
    others.map(|path| disk_usage(&path)).sum()
}

/// Runs one node in each centre, and prints the disk usage of the primary's node.
pub(crate) async fn measure(accounts: u32, change_count: u64) {
    println!("one node in each centre, {accounts} accounts, {change_count} changes by 64 writers");
    let world = World::with(1, accounts).await;
    let line = world.cluster.main(1);
    let index = move || line.applied().borrow().map_or(0, |at| at.index);
    let (first, data) = (index(), world.cluster.data(1).to_owned());
    let audit = data.join("audit");
    let audit_before = disk_usage(&audit);
    let stop = Arc::new(AtomicBool::new(false));
    let sampler = {
        let (index, data, stop) = (index.clone(), data.clone(), Arc::clone(&stop));
        tokio::spawn(async move {
            let mut peak = 0;
            while index() < first + change_count {
                peak = peak.max(disk_usage_without_audit(&data));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            stop.store(true, Ordering::Relaxed);
            peak
        })
    };
    let began = Instant::now();
    let took = run_writers(&world, accounts, stop).await;
    let peak = sampler.await.unwrap();
    print_latencies("changes", &took, began.elapsed());
    let line = world.cluster.main(1);
    println!(
        "  the disk without the audit: {} KiB at most, {} KiB at the end, with {} entries kept; the last snapshot {} KiB",
        peak >> 10,
        disk_usage_without_audit(&data) >> 10,
        index() - line.purged_index().unwrap_or(0),
        disk_usage(&data.join("snapshots")) >> 10
    );
    println!(
        "  the audit: {} bytes a change",
        (disk_usage(&audit) - audit_before) / (index() - first)
    );
}
