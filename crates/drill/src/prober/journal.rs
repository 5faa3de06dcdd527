//! The prober's append-only file of JSON lines, and the measurements that follow from it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use domain::UnixMs;
use serde::{Deserialize, Serialize};

use evidence::run::{ProbeWrite, Sample, gaps};
use toolkit::exit::{Failure, file_failure};
use toolkit::render::local_time;

const FILE_NAME: &str = "probes.jsonl";
/// Enough for about a day at one probe a second. The prober stops when the file has this size.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The maximum number of gaps that the notes list.
const GAPS_LISTED_MAX: usize = 20;

/// One line of the file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Entry {
    Sample(Sample),
    /// The main line acknowledged a login that used `step`.
    Write {
        at: UnixMs,
        user_id: String,
        step: u64,
        place: String,
    },
    /// Each account's latest TOTP step, read at `place` (a line, epoch and centre) after all earlier
    /// writes in the file.
    Observation {
        place: String,
        steps: BTreeMap<String, u64>,
    },
}

/// The file, open for appending.
pub(super) struct Journal {
    file: File,
    path: PathBuf,
    bytes: u64,
}

impl Journal {
    pub(super) fn open(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join(FILE_NAME);
        let open = || -> io::Result<(File, u64)> {
            let mut file = File::options().create(true).append(true).open(&path)?;
            let bytes = file.metadata()?.len();
            if bytes > 0 {
                // Ends a line that an earlier run may have left incomplete.
                file.write_all(b"\n")?;
            }
            Ok((file, bytes))
        };
        let (file, bytes) = open().map_err(|error| file_failure("write", &path, &error))?;
        Ok(Self { file, path, bytes })
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= FILE_BYTES_MAX
    }

    /// Appends without a buffer, so that a killed process loses nothing. After a power cut, the
    /// missing samples are a gap.
    pub(super) fn append(&mut self, entry: &Entry) -> Result<(), Failure> {
        let mut write = || -> io::Result<u64> {
            let mut line = serde_json::to_vec(entry)?;
            line.push(b'\n');
            self.file.write_all(&line)?;
            Ok(line.len() as u64)
        };
        let written = write().map_err(|error| file_failure("write", &self.path, &error))?;
        self.bytes += written;
        Ok(())
    }
}

/// The prober's measurements from all runs of one drill.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Measurements {
    /// The probes, in time order. There are none for the time in which no prober ran.
    pub samples: Vec<Sample>,
    /// The writes that were checked after a takeover.
    pub writes: Vec<ProbeWrite>,
    /// The reasons why the measurements are incomplete.
    pub notes: Vec<String>,
    /// The writes that no takeover has followed.
    unchecked: Vec<LoginWrite>,
}

/// A login that the main line acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LoginWrite {
    at: UnixMs,
    user_id: String,
    step: u64,
    place: String,
}

impl LoginWrite {
    fn check(self, steps: &BTreeMap<String, u64>) -> ProbeWrite {
        let kept = steps.get(&self.user_id);
        ProbeWrite {
            at: self.at,
            survived: kept.is_some_and(|kept| *kept >= self.step),
        }
    }
}

impl Measurements {
    /// Reads the prober's file in a drill's folder. Without the file, there are no measurements.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(dir: &Path) -> Result<Self, Failure> {
        let path = dir.join(FILE_NAME);
        let mut bytes = Vec::new();
        let file = File::open(&path);
        // The last probe may have passed the limit.
        match file.and_then(|file| file.take(2 * FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(file_failure("read", &path, &error))
            }
            Ok(_) | Err(_) => Ok(Self::parse(&bytes)),
        }
    }

    /// Checks the writes from before a shadow drill's opening against its branch's TOTP steps.
    pub(crate) fn check_on_branch(&mut self, opening: UnixMs, steps: &BTreeMap<String, u64>) {
        let copied = self.unchecked.extract_if(.., |write| write.at < opening);
        self.writes.extend(copied.map(|write| write.check(steps)));
    }

    fn parse(bytes: &[u8]) -> Self {
        let mut found = Self::default();
        let mut damaged = 0_u64;
        let lines = bytes.split(|byte| *byte == b'\n');
        for line in lines.filter(|line| !line.is_empty()) {
            match serde_json::from_slice(line) {
                Ok(Entry::Sample(sample)) => found.samples.push(sample),
                Ok(Entry::Write {
                    at,
                    user_id,
                    step,
                    place,
                }) => found.unchecked.push(LoginWrite {
                    at,
                    user_id,
                    step,
                    place,
                }),
                Ok(Entry::Observation { place, steps }) => {
                    let taken_over = found.unchecked.extract_if(.., |write| write.place != place);
                    found
                        .writes
                        .extend(taken_over.map(|write| write.check(&steps)));
                }
                Err(_) => damaged += 1,
            }
        }
        found.samples.sort_by_key(|sample| sample.at);
        found.writes.sort_by_key(|write| write.at);
        found.notes = gap_notes(&found.samples);
        if damaged > 0 {
            let note = format!("damaged lines skipped in the prober's file: {damaged}");
            found.notes.push(note);
        }
        if bytes.len() as u64 >= FILE_BYTES_MAX {
            let note = "the prober stopped because its file was full; later time is unmeasured";
            found.notes.push(note.to_owned());
        }
        found
    }
}

/// Reports the times without probes, which are neither available nor an outage.
fn gap_notes(samples: &[Sample]) -> Vec<String> {
    let note = |(from, ms): (UnixMs, u64)| {
        let from = local_time::format(from);
        format!("unmeasured: no prober ran for {} s from {from}", ms / 1_000)
    };
    let mut notes: Vec<String> = gaps(samples).into_iter().map(note).collect();
    if notes.len() > GAPS_LISTED_MAX {
        let more = notes.split_off(GAPS_LISTED_MAX).len();
        notes.push(format!("unmeasured: {more} more gaps"));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use evidence::run::Probe;

    fn write(at: u64, user_id: &str, step: u64, place: &str) -> Entry {
        Entry::Write {
            at: UnixMs(at),
            user_id: user_id.to_owned(),
            step,
            place: place.to_owned(),
        }
    }

    fn observation(place: &str, steps: &[(&str, u64)]) -> Entry {
        let steps = steps.iter().map(|(id, step)| ((*id).to_owned(), *step));
        Entry::Observation {
            place: place.to_owned(),
            steps: steps.collect(),
        }
    }

    fn sample(at: u64) -> Entry {
        Entry::Sample(Sample {
            at: UnixMs(at),
            probe: Probe::Login,
            latency_us: 900,
            centre: "east".to_owned(),
            error: None,
        })
    }

    fn append(dir: &Path, entries: &[Entry]) {
        let mut journal = Journal::open(dir).unwrap();
        for entry in entries {
            journal.append(entry).unwrap();
        }
    }

    #[test]
    fn writes_are_checked_once_at_the_first_takeover() {
        let dir = tempfile::tempdir().unwrap();
        let before_the_kill = [
            write(1, "A", 7, "east"),
            write(2, "A", 8, "east"),
            write(3, "B", 8, "east"),
        ];
        append(dir.path(), &before_the_kill);
        let after_the_restart = [
            observation("east", &[("A", 8), ("B", 8)]),
            observation("west", &[("A", 7)]),
            write(4, "A", 9, "west"),
            observation("east", &[("A", 9), ("B", 8)]),
            write(5, "B", 9, "east"),
        ];
        append(dir.path(), &after_the_restart);
        let writes = Measurements::read(dir.path()).unwrap().writes;
        let writes: Vec<_> = writes.iter().map(|it| (it.at.0, it.survived)).collect();
        assert_eq!(writes, [(1, true), (2, false), (3, false), (4, true)]);
    }

    #[test]
    fn a_shadow_branch_must_have_only_the_writes_from_before_its_opening() {
        let dir = tempfile::tempdir().unwrap();
        let writes = [
            write(1, "A", 7, "east"),
            write(2, "B", 7, "east"),
            write(9, "A", 8, "east"),
        ];
        append(dir.path(), &writes);
        let mut measured = Measurements::read(dir.path()).unwrap();
        measured.check_on_branch(UnixMs(5), &BTreeMap::from([("A".to_owned(), 7)]));
        let writes = measured.writes.iter();
        let writes: Vec<_> = writes.map(|it| (it.at.0, it.survived)).collect();
        assert_eq!(writes, [(1, true), (2, false)]);
    }

    #[test]
    fn torn_line_is_reported_and_does_not_damage_the_next_run() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Measurements::read(dir.path()), Ok(Measurements::default()));
        append(dir.path(), &[sample(1)]);
        let mut journal = Journal::open(dir.path()).unwrap();
        journal.file.write_all(br#"{"sample":{"at":2,"#).unwrap();
        append(dir.path(), &[sample(3)]);
        let found = Measurements::read(dir.path()).unwrap();
        let times: Vec<_> = found.samples.iter().map(|sample| sample.at.0).collect();
        assert_eq!(times, [1, 3]);
        assert_eq!(
            found.notes,
            ["damaged lines skipped in the prober's file: 1"]
        );
    }

    #[test]
    fn time_without_a_prober_is_unmeasured() {
        let dir = tempfile::tempdir().unwrap();
        append(dir.path(), &[sample(1_000), sample(2_000)]);
        append(dir.path(), &[sample(42_000), sample(43_000)]);
        let from = local_time::format(UnixMs(2_000));
        let expected = format!("unmeasured: no prober ran for 40 s from {from}");
        assert_eq!(Measurements::read(dir.path()).unwrap().notes, [expected]);
    }

    #[test]
    fn full_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::open(dir.path()).unwrap();
        assert!(!journal.is_full());
        journal.file.set_len(FILE_BYTES_MAX).unwrap();
        assert!(Journal::open(dir.path()).unwrap().is_full());
        let notes = Measurements::read(dir.path()).unwrap().notes;
        assert!(notes.iter().any(|note| note.contains("full")), "{notes:?}");
    }
}
