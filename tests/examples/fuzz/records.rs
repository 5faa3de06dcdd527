//! Fuzzes stored files: the log and its export, a genesis, a snapshot, an audit segment, the
//! `standing` file and a backup. A mutated file must be rejected, or read the same as the original.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use consensus::cluster::failover::standing::{self, EpochStanding, Freeze};
use consensus::storage::audit::Trail;
use consensus::storage::store::Disk;
use consensus::storage::{export, genesis, image, layout};
use credential::backup::BackupReader;
use credential::keys::keyring::Keyring;
use domain::topology::promotion::FreezeId;
use domain::{LineRef, SessionId};
use tests::Cluster;
use tests::cluster::{S2, until};

use crate::Run;

/// Opening the log is slow, so it is fuzzed only once per this many inputs, on average.
const LOG_EVERY: usize = 40;

/// The result of reading a mutated file: `None` if it was rejected, or else whether it read the
/// same as the original.
type ReadResult = Option<bool>;

/// A file to mutate, with its original bytes and its reader.
struct StoredFile {
    what: &'static str,
    /// The path to which mutated versions are written.
    path: PathBuf,
    original: Vec<u8>,
    read: Box<dyn Fn(&Path) -> ReadResult>,
}

pub(crate) async fn fuzz_records(cluster: &mut Cluster, run: &mut Run) {
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&tests::cast::WONG).await;
    let backup = cluster.backup("as every night").await.unwrap();
    cluster.session_2().await;
    let log = cluster.export(1).await;
    let reference = {
        let line = cluster.node(1).lines().main();
        line.trigger_snapshot().await.unwrap();
        line.reference()
    };
    let data = cluster.folder().join("nodes/1/data");
    let snapshots = layout::snapshots(&data, &reference);
    let snapshot = until("a snapshot is written", async || {
        find_file(&snapshots, "snapshot")
    })
    .await;
    let session = SessionId::parse(S2).unwrap();
    let stored = layout::genesis(&cluster.folder().join("nodes/4/data"), &session);
    let genesis = until("the genesis file is written", async || {
        fs::read(&stored).ok()
    })
    .await;
    // Stop the node, so that its files do not change while they are read.
    cluster.stop(1).await;

    let folder = cluster.folder().join("altered");
    fs::create_dir(&folder).unwrap();
    let records = [
        exported_log(&folder, fs::read(log).unwrap()),
        genesis_file(&folder, genesis),
        snapshot_file(&folder, fs::read(snapshot).unwrap()),
        segment(&folder, &layout::audit(&data, &reference), &reference),
        standing_file(&folder),
        encrypted_backup(&folder, backup, &cluster.key_file(1)),
    ];
    for stored in &records {
        fs::write(&stored.path, &stored.original).unwrap();
        assert_eq!((stored.read)(&stored.path), Some(true), "{}", stored.what);
    }
    let store = Store::from_data_folder(&data, &folder, reference);
    while run.should_continue() {
        let stored = run.rng.choose(&records);
        fs::write(&stored.path, run.rng.mutate(&stored.original)).unwrap();
        let same = (stored.read)(&stored.path);
        assert_ne!(
            same,
            Some(false),
            "{} was accepted with different content",
            stored.what
        );
        run.count(same.is_some());
        if run.rng.below(LOG_EVERY) == 0 {
            let same = store.altered(run);
            assert_ne!(
                same,
                Some(false),
                "the log was accepted with different content"
            );
            run.count(same.is_some());
        }
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

fn find_file(folder: &Path, ending: &str) -> Option<PathBuf> {
    let mut found = files(folder).into_iter();
    found.find(|path| path.extension().is_some_and(|known| known == ending))
}

fn exported_log(folder: &Path, original: Vec<u8>) -> StoredFile {
    let path = folder.join("export.log");
    fs::write(&path, &original).unwrap();
    let digests = export::replay(&path, None).unwrap().state.digests();
    let read = move |path: &Path| {
        let replayed = export::replay(path, None).ok()?;
        Some(replayed.state.digests() == digests)
    };
    StoredFile {
        what: "an exported log",
        path,
        original,
        read: Box::new(read),
    }
}

fn genesis_file(folder: &Path, original: Vec<u8>) -> StoredFile {
    let path = folder.join("altered.genesis");
    fs::write(&path, &original).unwrap();
    let digests = genesis::read(&path).unwrap().state.digests();
    let read = move |path: &Path| Some(genesis::read(path).ok()?.state.digests() == digests);
    StoredFile {
        what: "a genesis",
        path,
        original,
        read: Box::new(read),
    }
}

fn snapshot_file(folder: &Path, original: Vec<u8>) -> StoredFile {
    let path = folder.join("altered.snapshot");
    fs::write(&path, &original).unwrap();
    let digests = image::read(&path).unwrap().state.digests();
    let read = move |path: &Path| Some(image::read(path).ok()?.state.digests() == digests);
    StoredFile {
        what: "a snapshot",
        path,
        original,
        read: Box::new(read),
    }
}

/// A prefix of the rows is acceptable, because a torn last row is dropped.
fn segment(folder: &Path, trail: &Path, reference: &LineRef) -> StoredFile {
    let name = layout::line_name(reference);
    let folder = folder.join("trail");
    fs::create_dir(&folder).unwrap();
    let file = files(trail)
        .into_iter()
        .find(|path| path.is_file())
        .unwrap();
    let path = folder.join(file.file_name().unwrap());
    let original = fs::read(file).unwrap();
    fs::write(&path, &original).unwrap();
    let rows = move |path: &Path| {
        let trail = Trail::open_in(path.parent().unwrap().to_owned(), name.clone()).ok()?;
        let end = trail.head().sequence;
        trail.rows(0..end, usize::MAX).ok()
    };
    let known = rows(&path).unwrap();
    let read = move |path: &Path| Some(known.starts_with(&rows(path)?));
    StoredFile {
        what: "a segment of the audit trail",
        path,
        original,
        read: Box::new(read),
    }
}

fn standing_file(folder: &Path) -> StoredFile {
    let folder = folder.join("promise");
    fs::create_dir(&folder).unwrap();
    let written = EpochStanding {
        freeze: Some(Freeze {
            epoch: 7,
            id: FreezeId([5; 16]),
        }),
        ..EpochStanding::default()
    };
    standing::write(&folder, &written).unwrap();
    let path = folder.join("standing");
    let original = fs::read(&path).unwrap();
    let read = move |path: &Path| {
        let found = standing::read(path.parent().unwrap()).ok()?;
        Some(found == written)
    };
    StoredFile {
        what: "the standing file",
        path,
        original,
        read: Box::new(read),
    }
}

fn encrypted_backup(folder: &Path, original: Vec<u8>, keys: &Path) -> StoredFile {
    let path = folder.join("altered.backup");
    let keys = fs::read_to_string(keys).unwrap();
    let keyring = Keyring::parse(&keys).ok().unwrap();
    let content = move |path: &Path| {
        let mut reader = BackupReader::open(&keyring, fs::File::open(path).unwrap()).ok()?;
        let mut content = Vec::new();
        reader.read_to_end(&mut content).ok()?;
        Some((reader.backup().clone(), content))
    };
    fs::write(&path, &original).unwrap();
    let known = content(&path).unwrap();
    let read = move |path: &Path| Some(content(path)? == known);
    StoredFile {
        what: "a backup",
        path,
        original,
        read: Box::new(read),
    }
}

/// The files of a node's log, and the main line's original entries.
struct Store {
    files: Vec<(PathBuf, Vec<u8>)>,
    copy: PathBuf,
    reference: LineRef,
    entries: String,
}

impl Store {
    fn from_data_folder(data: &Path, folder: &Path, reference: LineRef) -> Self {
        let top = files(&layout::wal(data));
        let segments = top.iter().flat_map(|line| files(line));
        let own = segments
            .chain(top.clone())
            .chain([layout::acknowledged(data)]);
        let files = own.filter(|path| path.is_file()).map(|path| {
            let bytes = fs::read(&path).unwrap();
            (path.strip_prefix(data).unwrap().to_owned(), bytes)
        });
        let mut store = Self {
            files: files.collect(),
            copy: folder.join("store"),
            reference,
            entries: String::new(),
        };
        store.write(None);
        store.entries = store.read().unwrap();
        store
    }

    /// Writes a copy of all files. `other` replaces the content of the file at that index.
    fn write(&self, other: Option<(usize, Vec<u8>)>) {
        if self.copy.exists() {
            fs::remove_dir_all(&self.copy).unwrap();
        }
        for (number, (path, original)) in self.files.iter().enumerate() {
            let path = self.copy.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let bytes = match &other {
                Some((changed, bytes)) if *changed == number => bytes,
                Some(_) | None => original,
            };
            fs::write(path, bytes).unwrap();
        }
    }

    fn read(&self) -> Option<String> {
        let disk = Disk::open(&self.copy).ok()?;
        let log = disk.log(&self.reference).ok()?;
        let (from, end) = log.range();
        let entries = log.entries(from, end.saturating_sub(1)).ok()?;
        Some(format!("{from} {end} {entries:?}"))
    }

    fn altered(&self, run: &Run) -> ReadResult {
        let number = run.rng.below(self.files.len());
        let bytes = run.rng.mutate(&self.files[number].1);
        self.write(Some((number, bytes)));
        Some(self.read()? == self.entries)
    }
}
