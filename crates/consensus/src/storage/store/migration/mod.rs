//! Moves the log of releases 0.1.0 and 0.2.0 from sled into the write-ahead log, at the first start.
//!
//! Opening a sled database writes to it, and is not crash-safe, so only a copy is opened. The steps:
//!
//! 1. Copy `store/` to `migration/sled/`, convert that to `migration/wal/`, and verify the result.
//! 2. Rewrite `identity`, so that earlier releases refuse the folder.
//! 3. Move `store/` into `migration/`. This is the commit point.
//! 4. Move `migration/wal/` to `wal/`, and delete `migration/`.
//!
//! If a power cut comes before step 3, the next start begins again. After step 3, it finishes step 4.

mod journal;
mod rows;
#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use self::rows::OldStore;
use super::acknowledged::AcknowledgedFile;
use super::error::{Error, at};
use super::line::LineStore;
use super::wal::{Change, Item, LineWal, RECORD_BYTES, RecoveredWal, Wal};
use crate::storage::{identity, layout};

/// Migrates the data folder if necessary. The caller holds the folder's lock. Blocks.
pub(super) fn run(data: &Path) -> Result<(), Error> {
    let (old, new) = (layout::old_store(data), layout::wal(data));
    let work = layout::migration(data);
    let (retired, converted) = (layout::old_store(&work), layout::wal(&work));
    if old.exists() {
        if new.exists() {
            return Err(Error::TwoLogs { old, new });
        }
        tracing::info!(folder = %old.display(), "migrating the log of an earlier release");
        at(&work, layout::remove_folder(&work))?;
        if let Err(error) = prepare(data, &work) {
            // Clean up: the disk may be full, and the old release can still use the folder.
            drop(layout::remove_folder(&work));
            return Err(error);
        }
        identity::upgrade(data)?;
        move_folder(&old, &retired)?;
    }
    if retired.exists() && converted.exists() {
        // Fsync again, because the fsync of an earlier attempt may have failed.
        at(&work, layout::sync_folder(&work))?;
        move_folder(&converted, &new)?;
        tracing::info!("migrated the log; earlier releases cannot open this data folder any more");
    }
    at(&work, layout::remove_folder(&work))
}

fn move_folder(from: &Path, to: &Path) -> Result<(), Error> {
    at(from, layout::rename(from, to))?;
    at(from, from.parent().map_or(Ok(()), layout::sync_folder))
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    layout::create_folder(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        match from.is_dir() {
            true => copy_folder(&from, &to)?,
            false => drop(fs::copy(&from, &to)?),
        }
    }
    Ok(())
}

/// Copies, converts and verifies the old store (step 1). Changes nothing outside `work`.
fn prepare(data: &Path, work: &Path) -> Result<(), Error> {
    let (old, copy) = (layout::old_store(data), work.join("sled"));
    let converted = layout::wal(work);
    let acknowledged = AcknowledgedFile::read(data)?;
    at(&copy, copy_folder(&old, &copy))?;
    let conversion = || convert(&old, &copy, &converted, acknowledged);
    catch_unwind(AssertUnwindSafe(conversion)).unwrap_or_else(|_| {
        Err(Error::OldStore {
            folder: old.clone(),
            why: "sled panicked while reading it".to_owned(),
        })
    })?;
    for line in RecoveredWal::read(&converted, acknowledged)?.lines() {
        // A missing or unreadable entry comes from the old store, so the error names that file.
        let mut verified = LineStore::open(Arc::clone(line));
        if let Err(Error::Damaged { file, .. } | Error::NewerVersion { file, .. }) = &mut verified {
            *file = old.join(rows::DATABASE);
        }
        verified?;
    }
    Ok(())
}

fn convert(old: &Path, copy: &Path, converted: &Path, acknowledged: u64) -> Result<(), Error> {
    let store = OldStore::open(old, copy)?;
    let (batches, mut journaled) = journal::read(old, store.batches()?)?;
    if batches < acknowledged {
        return Err(Error::Lost {
            file: old.to_owned(),
            acknowledged,
            there: batches,
        });
    }
    // A node whose count of write batches falls is taken for an older copy, and stops. So every
    // converted record carries the old store's count.
    let mut wal = Wal::create(converted, batches)?;
    for line in store.lines()? {
        let log = Arc::new(LineWal::new(converted, &line.reference));
        wal.add_line(Arc::clone(&log))?;
        let mut write = |items: Vec<Item>| {
            let record = wal.write(&log.name, batches, items)?;
            wal.sync(record)
        };
        let mut items: Vec<Item> = line.metadata.changes().map(Item::Change).collect();
        let mut bytes = 0;
        let mut push = |item: Item| {
            bytes += item.bytes();
            items.push(item);
            if bytes >= RECORD_BYTES {
                bytes = 0;
                write(std::mem::take(&mut items))?;
            }
            Ok(())
        };
        store.for_each_entry(&line, |entry| push(Item::Entry(entry)))?;
        for appends in journaled.extract_if(.., |appends| appends.line == log.name) {
            for (index, bytes) in appends.entries {
                push(Item::Entry((index, bytes.into_vec())))?;
            }
            if let Some(committed) = appends.committed {
                push(Item::Change(Change::Committed(committed)))?;
            }
        }
        write(items)?;
    }
    match journaled.first() {
        None => Ok(()),
        Some(appends) => Err(Error::OldStore {
            folder: old.to_owned(),
            why: format!("it lacks {}, which its journal continues", appends.line),
        }),
    }
}
