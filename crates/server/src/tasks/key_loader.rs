//! Loads the key file at start and when it changes, and tests that a wrapped file still unwraps.
//!
//! This task makes every call to the key source, one at a time. Nothing that serves a login waits
//! for it, and a failure leaves the loaded keys in use.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use credential::keys::keyring::Keyring;
use custody::KeySource;
use domain::Digest;
use input::file::InputFile;
use proto::operator::v1::KeyWrapping;
use zeroize::Zeroizing;

use super::key_watcher::{POLL_INTERVAL, needed};
use crate::edge::Edge;

/// How often an unchanged wrapped file is unwrapped as a test.
const TEST_INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The inode and modification time of the PIN file. The node itself never reads the PIN.
type PinVersion = Option<(u64, i64, i64)>;

/// The key file, its key source, and the result of the last attempt to open it.
#[derive(Default)]
pub(crate) struct KeyLoader {
    path: PathBuf,
    source: Option<KeySource>,
    /// The node's centre. A wrap of that name is tried first.
    centre: Option<String>,
    /// The digest of the file at the last attempt, and when the next attempt is due.
    attempt: Option<(Digest, Option<Instant>)>,
    /// The keys of the last file that opened, so that retiring a key needs no key source.
    file_keys: Option<Keyring>,
    /// Why the file is unreadable or malformed.
    file_problem: Option<String>,
    wrapping: Option<KeyWrapping>,
    /// The PIN file that the token rejected, with the error. Another attempt could lock the token.
    rejected_pin: Option<(PinVersion, String)>,
}

impl KeyLoader {
    pub(crate) fn new(path: PathBuf, source: Option<KeySource>, centre: Option<String>) -> Self {
        Self {
            path,
            source,
            centre,
            ..Self::default()
        }
    }

    fn pin_version(&self) -> PinVersion {
        let file = std::fs::metadata(self.source.as_ref()?.pin_path()?).ok()?;
        Some((file.ino(), file.mtime(), file.mtime_nsec()))
    }

    /// Opens the key file's text, and records the result. Blocks while the key source works.
    pub(crate) fn open(&mut self, text: &str) -> Result<Keyring, custody::Error> {
        let (wraps, pin) = (custody::wraps(text), self.pin_version());
        self.rejected_pin.take_if(|(rejected, _)| *rejected != pin);
        let source = self.source.as_ref().filter(|_| self.rejected_pin.is_none());
        let last = self.wrapping.as_ref().map(|last| last.wrap.as_str());
        let own = self.centre.as_deref();
        let own = own.filter(|centre| wraps.iter().any(|wrap| wrap.name == *centre));
        let opened = custody::open(text, source, own.or(last));
        let mut wrapping = KeyWrapping {
            wrap: last.unwrap_or_default().to_owned(),
            problem: String::new(),
            uses_recovery_key: source.is_some_and(KeySource::is_recovery_key),
            has_recovery_wrap: wraps.iter().any(|wrap| wrap.is_recovery),
        };
        self.file_problem = None;
        match &opened {
            Ok(opened) => {
                self.file_keys = Some(opened.keyring.clone());
                let wrap = opened.wrap.clone();
                self.wrapping = wrap.map(|wrap| KeyWrapping { wrap, ..wrapping });
            }
            Err(error) if wraps.is_empty() => self.set_file_problem(error.to_string()),
            Err(error) => {
                if error.is_pin_rejected() {
                    let text = format!("{error}; no further attempt until the PIN file changes");
                    self.rejected_pin = Some((pin, text));
                }
                let rejected = self.rejected_pin.as_ref();
                wrapping.problem = rejected.map_or_else(|| error.to_string(), |it| it.1.clone());
                self.wrapping = Some(wrapping);
            }
        }
        let pause = match &opened {
            Ok(_) => self.wrapping.is_some().then_some(TEST_INTERVAL),
            Err(_) => Some(RETRY_PAUSE),
        };
        self.attempt = Some((digest(text), pause.map(|pause| Instant::now() + pause)));
        opened.map(|opened| opened.keyring)
    }

    fn set_file_problem(&mut self, problem: String) {
        if let Some(wrapping) = &mut self.wrapping {
            wrapping.problem.clone_from(&problem);
        }
        self.file_problem = Some(problem);
    }

    /// Opens the file if it has changed, or a test is due or requested. Returns whether it tried.
    fn refresh(&mut self, is_requested: bool) -> bool {
        let text = match InputFile::Keys.read_text(&self.path) {
            Ok(text) => Zeroizing::new(text),
            Err(error) => {
                self.attempt = None;
                self.set_file_problem(format!("cannot read the key file: {error}"));
                return true;
            }
        };
        let is_due = self.attempt.as_ref().is_none_or(|(last, due)| {
            is_requested || *last != digest(&text) || due.is_some_and(|due| due <= Instant::now())
        });
        if is_due {
            let _recorded = self.open(&text);
        }
        is_due
    }

    /// Publishes the result of the start at once. The future follows the file until the node stops.
    pub(crate) fn run(self, edge: Edge) -> impl Future<Output = ()> + Send {
        edge.keys().set_wrapping(self.wrapping.clone());
        async move {
            tokio::select! {
                () = self.follow(&edge) => {}
                () = edge.stopped() => {}
            }
        }
    }

    async fn follow(mut self, edge: &Edge) {
        let (mut applied_ids, mut mismatch) = (None, None);
        loop {
            // The bootstrap file does not list the centre of a node that joined later.
            self.centre = edge.node().centre().map(|centre| centre.name.to_string());
            let request = tokio::time::timeout(POLL_INTERVAL, edge.keys().test_requested());
            let is_requested = request.await.is_ok();
            // The thread gets no `Edge`, so a hung key source cannot keep the data folder open.
            let task = tokio::task::spawn_blocking(move || (self.refresh(is_requested), self));
            let (has_tried, loader) = match task.await {
                Ok(done) => done,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => return,
            };
            self = loader;
            let state = edge.node().main().state();
            let ids: Vec<u32> = needed(&state).iter().map(|proof| proof.id).collect();
            if let Some(file) = &self.file_keys
                && state.founding().is_some()
                && (has_tried || applied_ids.as_ref() != Some(&ids))
            {
                let reloaded = edge.keyring().reload(file.clone(), |id| ids.contains(&id));
                mismatch = reloaded.err().map(|error| error.to_string());
                applied_ids = Some(ids);
            }
            let problem = self.file_problem.as_ref().or(mismatch.as_ref());
            edge.keys().set_file_problem(problem.cloned());
            if has_tried {
                edge.keys().set_wrapping(self.wrapping.clone());
            }
        }
    }
}

fn digest(text: &str) -> Digest {
    Digest::of("key file", &[text.as_bytes()])
}
