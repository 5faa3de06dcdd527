//! Measures a node's disk usage after many changes to a few accounts.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::large::{changes, told};
use crate::world::World;

fn inside(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// The disk usage of a file or a whole folder, in bytes.
fn taken(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(about) if about.is_dir() => inside(path).map(|path| taken(&path)).sum(),
        Ok(about) => about.blocks() * 512,
        // The file was deleted while the folder was being measured.
        Err(_) => 0,
    }
}

/// The disk usage of a data folder without its audit trails, in bytes.
fn taken_beside_audit(data: &Path) -> u64 {
    let others = inside(data).filter(|path| !path.ends_with("audit"));
    others.map(|path| taken(&path)).sum()
}

/// Runs one node in each centre, and prints the disk usage of the primary's node.
pub(crate) async fn measured(accounts: u32, wanted: u64) {
    println!("one node in each centre, {accounts} accounts, {wanted} changes by 64 writers");
    let world = World::with(1, accounts).await;
    let line = world.cluster.main(1);
    let index = move || line.applied().borrow().map_or(0, |at| at.index);
    let (first, data) = (index(), world.cluster.data(1).to_owned());
    let audit = data.join("audit");
    let audit_before = taken(&audit);
    let stop = Arc::new(AtomicBool::new(false));
    let ends = {
        let (index, data, stop) = (index.clone(), data.clone(), Arc::clone(&stop));
        tokio::spawn(async move {
            let mut most = 0;
            while index() < first + wanted {
                most = most.max(taken_beside_audit(&data));
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            stop.store(true, Ordering::Relaxed);
            most
        })
    };
    let began = Instant::now();
    let took = changes(&world, accounts, stop).await;
    let most = ends.await.unwrap();
    told("changes", &took, began.elapsed());
    let line = world.cluster.main(1);
    println!(
        "  the disk without the audit: {} KiB at most, {} KiB at the end, with {} entries kept; the last snapshot {} KiB",
        most >> 10,
        taken_beside_audit(&data) >> 10,
        index() - line.purged_index().unwrap_or(0),
        taken(&data.join("snapshots")) >> 10
    );
    println!(
        "  the audit: {} bytes a change",
        (taken(&audit) - audit_before) / (index() - first)
    );
}
