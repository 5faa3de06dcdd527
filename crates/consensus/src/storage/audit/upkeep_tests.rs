//! Tests of opening a trail from its segment summaries, of background verification, and of the
//! index.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use domain::audit::{Head, Row};
use domain::{AccountId, LineRef, ParticipantId, UnixMs};

use super::upkeep::{self, PassReport, Upkeep};
use super::{Error, MainHistory, Selector, Trail, Trails, segment};
use crate::storage::{layout, sample};

/// The index splits a segment of this size into blocks of three rows, and a shorter last block.
const SEGMENT_ROWS: usize = 302;
const CLOSED: usize = 3;
const TAIL_ROWS: usize = 10;

fn account(number: u64) -> Option<AccountId> {
    AccountId::parse(&format!("U{number}")).ok()
}

fn participant(number: u64) -> Option<ParticipantId> {
    ParticipantId::parse(&format!("C{number}")).ok()
}

/// Builds audit rows whose accounts repeat every `period` rows, and whose time goes back at row
/// 500.
fn chain(period: u64) -> Vec<Row> {
    let template = super::tests::rows(1).remove(0);
    let mut head = Head::default();
    let row = |sequence: u64| {
        let row = Row {
            sequence,
            previous: head.hash,
            at: UnixMs(sequence % 500),
            account: account(sequence % period).filter(|_| sequence % 11 != 10),
            participant: participant(sequence / 40 % 5),
            ..template.clone()
        };
        head = row.head();
        row
    };
    (0..)
        .take(CLOSED * SEGMENT_ROWS + TAIL_ROWS)
        .map(row)
        .collect()
}

fn by_account(number: u64) -> Selector {
    let account = account(number);
    Selector {
        account,
        ..Selector::default()
    }
}

fn between(from: u64, until: u64) -> Selector {
    Selector {
        from: Some(UnixMs(from)),
        until: Some(UnixMs(until)),
        ..Selector::default()
    }
}

fn selectors() -> Vec<Selector> {
    let of_participant = |selector| Selector {
        participant: participant(2),
        ..selector
    };
    let mut all = [0, 1, 2, 96, 1_000].map(by_account).to_vec();
    all.extend([between(0, 1), between(301, 303), between(499, 900)]);
    all.extend([Selector::default(), by_account(3), between(90, 100)].map(of_participant));
    all
}

fn matching(rows: &[Row], selector: &Selector) -> Vec<u64> {
    let matches = |row: &&Row| {
        (selector.account.is_none() || selector.account == row.account)
            && (selector.participant.is_none() || selector.participant == row.participant)
            && selector.from.is_none_or(|from| row.at >= from)
            && selector.until.is_none_or(|until| row.at < until)
    };
    rows.iter()
        .filter(matches)
        .map(|row| row.sequence)
        .collect()
}

fn write(trail: &Trail, rows: &[Row]) {
    for segment in rows.chunks(SEGMENT_ROWS) {
        trail.close_segment();
        trail.append(segment).unwrap();
    }
}

struct Fixture {
    trails: Trails,
    rows: Vec<Row>,
    data: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let data = tempfile::tempdir().unwrap();
        let (trails, rows) = (Trails::new(data.path()), chain(97));
        write(&trails.for_line(&sample::main_line()).unwrap(), &rows);
        Self { trails, rows, data }
    }

    /// A stopped node with a complete index.
    async fn indexed() -> Self {
        let mut fixture = Self::new();
        assert_eq!(fixture.pass().await.indexed, CLOSED);
        fixture.stop();
        fixture
    }

    /// Closes all files. The next use reopens them, as after a restart.
    fn stop(&mut self) {
        self.trails = Trails::new(self.data.path());
        // sled's own threads release its lock a moment later.
        if let Ok(file) = fs::File::open(self.index().join("db")) {
            let deadline = std::time::Instant::now() + Duration::from_secs(30);
            while file.try_lock().is_err() {
                assert!(std::time::Instant::now() < deadline, "the index stays open");
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }

    fn open(&self) -> Result<Trail, Error> {
        self.trails.for_line(&sample::main_line())
    }

    async fn pass(&self) -> PassReport {
        self.open().unwrap();
        Upkeep::new(self.trails.clone()).pass().await
    }

    fn folder(&self) -> PathBuf {
        layout::audit(self.data.path(), &sample::main_line())
    }

    fn index(&self) -> PathBuf {
        layout::audit_index(self.data.path())
    }

    fn segment(&self, number: usize) -> PathBuf {
        let first = number * SEGMENT_ROWS;
        self.folder().join(format!("{first:020}.audit"))
    }

    /// Every row that a search returns, matching or not, read in small pages.
    fn candidates(&self, selector: &Selector) -> Vec<Row> {
        let start = if selector.newest_first { u64::MAX } else { 0 };
        let (trail, mut rows, mut next) = (self.open().unwrap(), Vec::new(), Some(start));
        while let Some(from) = next {
            let page = trail
                .search(selector.remaining(from), selector, 50)
                .unwrap();
            assert!(page.rows.len() <= 50);
            rows.extend(page.rows);
            next = page.next;
        }
        rows
    }

    fn assert_exact(&self) {
        for selector in selectors() {
            let found = matching(&self.candidates(&selector), &selector);
            assert_eq!(found, matching(&self.rows, &selector), "{selector:?}");
            let backwards = Selector {
                newest_first: true,
                ..selector
            };
            let mut reversed = matching(&self.candidates(&backwards), &backwards);
            reversed.reverse();
            assert_eq!(reversed, found, "{backwards:?}");
        }
    }

    /// Asserts that searches find the right rows before and after a background pass, and that they
    /// use the index afterwards.
    async fn assert_recovers(&self) -> PassReport {
        self.assert_exact();
        let report = self.pass().await;
        assert!(report.complete);
        self.assert_exact();
        assert_eq!(self.candidates(&by_account(1_000)).len(), TAIL_ROWS);
        report
    }
}

fn flip_middle_bit(path: &PathBuf) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn indexed_audit_search_reads_little_more_than_the_matching_rows() {
    let fixture = Fixture::new();
    assert_eq!(fixture.candidates(&by_account(1)), fixture.rows);
    fixture.assert_recovers().await;
    for selector in selectors() {
        let matches = matching(&fixture.rows, &selector).len();
        let read = fixture.candidates(&selector).len();
        // Allow for one extra block: the one in which the clock goes back matches every time range.
        assert!(
            read <= 3 * (matches + 1) + TAIL_ROWS,
            "{selector:?}: {read}"
        );
    }
}

#[tokio::test]
async fn restart_reuses_the_audit_search_index_and_indexes_only_new_segment_files() {
    let mut fixture = Fixture::indexed().await;
    let report = fixture.assert_recovers().await;
    assert_eq!((report.verified, report.indexed), (CLOSED, 0));
    // Cut off the end of the trail but not its index entries, and then append different rows.
    fixture.stop();
    fs::remove_file(fixture.segment(3)).unwrap();
    fs::remove_file(fixture.segment(2)).unwrap();
    let mut rows = std::mem::take(&mut fixture.rows);
    fixture.rows = rows[..2 * SEGMENT_ROWS].to_vec();
    assert_eq!(fixture.pass().await.indexed, 0);
    fixture.assert_exact();
    for at in 2 * SEGMENT_ROWS..rows.len() {
        rows[at].account = account(at as u64 % 7);
        rows[at].previous = rows[at - 1].hash();
    }
    write(&fixture.open().unwrap(), &rows[2 * SEGMENT_ROWS..]);
    fixture.rows = rows;
    assert_eq!(fixture.assert_recovers().await.indexed, 1);
}

#[tokio::test]
async fn search_index_of_a_replaced_audit_trail_is_not_reused_for_the_new_trail() {
    let mut fixture = Fixture::new();
    fixture.pass().await;
    fixture.trails.set_aside(&sample::main_line()).unwrap();
    fixture.rows = chain(89);
    write(&fixture.open().unwrap(), &fixture.rows);
    assert_eq!(fixture.assert_recovers().await.indexed, CLOSED);
}

#[tokio::test]
async fn missing_audit_search_index_is_rebuilt() {
    let fixture = Fixture::indexed().await;
    fs::remove_dir_all(fixture.index()).unwrap();
    assert_eq!(fixture.assert_recovers().await.indexed, CLOSED);
}

#[tokio::test]
async fn damaged_audit_search_index_is_rebuilt() {
    let damages: [fn(&mut Vec<u8>); 3] = [
        |bytes| bytes.fill(0xa5),
        |bytes| bytes.truncate(3_000),
        |bytes| bytes[3_000] ^= 1,
    ];
    for damage in damages {
        // sled writes a snapshot when it is reopened, and then no longer replays its whole log.
        for reopened in [false, true] {
            let mut fixture = Fixture::indexed().await;
            if reopened {
                fixture.pass().await;
                fixture.stop();
            }
            let path = fixture.index().join("db");
            let mut bytes = fs::read(&path).unwrap();
            damage(&mut bytes);
            fs::write(path, bytes).unwrap();
            let report = fixture.assert_recovers().await;
            // The flipped bit may be in a page that the snapshot has superseded.
            assert!(report.indexed > 0 || reopened);
        }
    }
}

#[tokio::test]
async fn audit_search_index_is_rebuilt_if_opening_its_database_panics() {
    let mut fixture = Fixture::indexed().await;
    // A sled snapshot with a valid CRC-32, whose last number is cut short.
    let payload = [0, 0, 0, 0, 0, 0, 0, 0, 249];
    let crc = !payload.iter().fold(u32::MAX, |crc, byte| {
        let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
        (0..8).fold(crc ^ u32::from(*byte), shift)
    });
    let snapshot = [&payload[..], &[0; 8], &crc.to_le_bytes()].concat();
    let index = fixture.index();
    fs::write(index.join("snap.7FFFFFFFFFFFFFFF"), snapshot).unwrap();
    assert!(std::panic::catch_unwind(|| sled::open(&index).map(drop)).is_err());
    fixture.stop();
    assert_eq!(fixture.assert_recovers().await.indexed, CLOSED);
}

#[tokio::test]
async fn missing_or_truncated_entry_in_the_audit_search_index_is_rebuilt_after_a_restart() {
    for lose in [true, false] {
        let mut fixture = Fixture::indexed().await;
        let db = sled::open(fixture.index()).unwrap();
        let (key, value) = db.first().unwrap().unwrap();
        match lose {
            true => db.remove(key).unwrap(),
            false => db.insert(key, &value[..value.len() - 4]).unwrap(),
        };
        drop((value, db));
        fixture.stop();
        assert_eq!(fixture.assert_recovers().await.indexed, 1);
    }
}

#[tokio::test]
async fn audit_search_stays_correct_if_its_index_is_wiped_while_the_node_runs() {
    let fixture = Fixture::new();
    fixture.pass().await;
    fixture.trails.index().discard().unwrap();
    fixture.trails.index().open().unwrap();
    assert_eq!(fixture.assert_recovers().await.indexed, CLOSED);
}

#[tokio::test]
async fn audit_search_finds_rows_across_epochs_and_in_backfilled_ranges() {
    let data = tempfile::tempdir().unwrap();
    let (trails, rows) = (Trails::new(data.path()), chain(97));
    let second = LineRef {
        epoch: 2,
        ..sample::main_line()
    };
    // The first epoch has rows beyond the point of promotion, which lies inside a closed segment.
    write(&trails.for_line(&sample::main_line()).unwrap(), &rows);
    let (trail, boundary) = (trails.for_line(&second).unwrap(), rows[399].head());
    trail.begin_at(boundary).unwrap();
    trail.skip_to(rows[799].head());
    trail.append(&rows[800..]).unwrap();
    trail.fill(&rows[600..800]).unwrap();
    trail.fill(&rows[400..600]).unwrap();
    assert_eq!(Upkeep::new(trails.clone()).pass().await.indexed, CLOSED + 2);
    let history = MainHistory::trace(&trails, Head::default(), second, boundary).unwrap();
    for (selector, limit) in selectors().into_iter().zip([1, 7, 999].into_iter().cycle()) {
        let (mut found, mut next) = (Vec::new(), Some(0));
        while let Some(from) = next {
            let page = history.search(from, &selector, limit).unwrap();
            found.extend(matching(&page.rows, &selector));
            next = page.next;
        }
        assert_eq!(found, matching(&rows, &selector), "{selector:?}");
    }
}

#[tokio::test]
async fn corrupt_old_audit_file_is_found_by_the_background_scan_and_blocks_the_next_start() {
    let mut fixture = Fixture::indexed().await;
    flip_middle_bit(&fixture.segment(1));
    let trail = fixture.open().unwrap();
    assert_eq!(trail.head(), fixture.rows.last().unwrap().head());
    assert!(trail.damage().is_none());
    assert!(!fixture.pass().await.complete);
    let Some(Error::Damaged { file, .. }) = trail.damage() else {
        panic!("{:?}", trail.damage());
    };
    assert_eq!(file, fixture.segment(1));
    assert!(matches!(fixture.open(), Err(Error::Damaged { .. })));
    drop(trail);
    fixture.stop();
    assert!(matches!(fixture.open(), Err(Error::Damaged { .. })));
}

#[tokio::test]
async fn forged_audit_file_with_valid_checksums_is_reported_as_damaged_and_not_indexed() {
    let mut fixture = Fixture::new();
    fixture.stop();
    let original = fs::read(fixture.segment(0)).unwrap();
    let mut forged = fixture.rows[..SEGMENT_ROWS].to_vec();
    for at in 1..SEGMENT_ROWS {
        if forged[at].account == account(1) {
            forged[at].account = account(2);
        }
        forged[at].previous = forged[at - 1].hash();
    }
    let forged = segment::encode("main.e1", &forged).unwrap();
    fs::write(fixture.segment(0), forged).unwrap();
    let trail = fixture.open().unwrap();
    assert_eq!(fixture.pass().await.indexed, 0);
    assert!(matches!(trail.damage(), Some(Error::Damaged { .. })));
    drop(trail);
    fixture.stop();
    fs::write(fixture.segment(0), original).unwrap();
    fixture.assert_recovers().await;
}

#[test]
fn truncated_old_audit_file_prevents_the_trail_from_opening() {
    let mut fixture = Fixture::new();
    fixture.stop();
    let bytes = fs::read(fixture.segment(1)).unwrap();
    fs::write(fixture.segment(1), &bytes[..bytes.len() - 1]).unwrap();
    assert!(matches!(fixture.open(), Err(Error::Damaged { .. })));
}

#[test]
fn missing_or_damaged_summary_file_of_the_audit_segments_is_regenerated() {
    let damages: [fn(&PathBuf); 2] = [|path| fs::remove_file(path).unwrap(), flip_middle_bit];
    for damage in damages {
        let mut fixture = Fixture::new();
        let (runs, backups) = fixture.open().map(|it| (it.runs(), it.backups())).unwrap();
        damage(&fixture.folder().join("summaries"));
        for complete in [false, true] {
            fixture.stop();
            let trail = fixture.open().unwrap();
            assert_eq!((trail.runs(), trail.backups()), (runs.clone(), backups));
            assert_eq!(trail.0.unverified.list().len() == CLOSED, complete);
        }
    }
}

#[tokio::test]
async fn audit_search_index_is_not_created_until_the_first_segment_file_is_closed() {
    let data = tempfile::tempdir().unwrap();
    let (trails, rows) = (Trails::new(data.path()), chain(97));
    let trail = trails.for_line(&sample::main_line()).unwrap();
    trail.append(&rows[..100]).unwrap();
    assert!(Upkeep::new(trails.clone()).pass().await.complete);
    assert!(!layout::audit_index(data.path()).exists());
    let task = tokio::spawn(upkeep::run(trails));
    // Let the task start before there is anything to index.
    tokio::task::yield_now().await;
    write(&trail, &rows[100..101]);
    let indexed = async {
        let search = || trail.search(0..100, &by_account(1_000), 100).unwrap();
        while !search().rows.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let indexed = tokio::time::timeout(Duration::from_secs(60), indexed).await;
    task.abort();
    indexed.unwrap();
}

#[tokio::test]
async fn search_for_changes_of_access_reads_only_their_blocks() {
    let (mut rows, mut head) = (chain(97), Head::default());
    for (at, firm) in [(30, participant(1)), (400, participant(2)), (700, None)] {
        (rows[at].kind, rows[at].participant) = (domain::audit::Kind::AccessBaseline, firm);
    }
    for row in &mut rows {
        (row.previous, row.verdict) = (head.hash, domain::audit::Verdict::Done);
        row.access = None;
        head = row.head();
    }
    let data = tempfile::tempdir().unwrap();
    let trails = Trails::new(data.path());
    let trail = trails.for_line(&sample::main_line()).unwrap();
    write(&trail, &rows);
    Upkeep::new(trails).pass().await;
    for (participant, expected) in [(None, &[700, 400, 30][..]), (participant(1), &[700, 30])] {
        let selector = Selector {
            participant,
            access_only: true,
            newest_first: true,
            ..Selector::default()
        };
        let mut found = trail.search(0..u64::MAX, &selector, 1_000).unwrap().rows;
        assert_eq!(found.len(), TAIL_ROWS + 3 * expected.len());
        found.retain(domain::audit::access::is_relevant);
        assert!(found.iter().map(|row| &row.sequence).eq(expected));
    }
}

#[tokio::test]
async fn search_for_cluster_events_reads_only_their_blocks() {
    use domain::audit::{Kind, Verdict};
    let (mut rows, mut head) = (chain(97), Head::default());
    for row in &mut rows {
        (row.kind, row.verdict) = match row.sequence {
            30 => (Kind::Promoted, Verdict::Done),
            400 => (Kind::Promoted, Verdict::Failed),
            700 => (Kind::ProtectionRecovered, Verdict::Done),
            _ => (Kind::LoginVerified, Verdict::Done),
        };
        row.previous = head.hash;
        head = row.head();
    }
    let data = tempfile::tempdir().unwrap();
    let trails = Trails::new(data.path());
    let trail = trails.for_line(&sample::main_line()).unwrap();
    write(&trail, &rows);
    Upkeep::new(trails).pass().await;
    let selector = Selector {
        cluster_events_only: true,
        newest_first: true,
        ..Selector::default()
    };
    let mut found = trail.search(0..u64::MAX, &selector, 1_000).unwrap().rows;
    assert_eq!(found.len(), TAIL_ROWS + 3 * 2);
    found.retain(super::is_cluster_event);
    assert!(found.iter().map(|row| row.sequence).eq([700, 30]));
}
