//! Writes to stdout and remembers the first failure.
//!
//! A failed write does not interrupt a command, which may be halfway through a change. It is
//! reported when the command ends. Commands that never end by themselves wait for `closed`.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::sync::Notify;

use crate::exit::Failure;
use crate::logging;

static FIRST_ERROR: OnceLock<io::Error> = OnceLock::new();
static FAILED: Notify = Notify::const_new();
static RESERVED: AtomicBool = AtomicBool::new(false);

/// Reserves stdout for the content of a file. The command's report then goes to stderr.
pub fn reserve() {
    RESERVED.store(true, Ordering::Relaxed);
}

/// Writes the text, unless an earlier write failed: output with a hole would look complete.
pub(super) fn write(text: &str) {
    if RESERVED.load(Ordering::Relaxed) {
        logging::write_stderr(text);
    } else if FIRST_ERROR.get().is_none() {
        record(open().and_then(|mut file| file.write_all(text.as_bytes())));
    }
}

/// `io::Stdout` hides `EBADF`, so writes go to a duplicate of its descriptor.
pub(super) fn open() -> io::Result<File> {
    io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

/// Fsyncs stdout if it is a file. Returns whether all output so far has been written.
pub fn sync() -> bool {
    record(open().and_then(|file| match file.metadata()?.is_file() {
        true => file.sync_data(),
        false => Ok(()),
    }));
    FIRST_ERROR.get().is_none()
}

/// Records the result of a write to stdout.
pub fn record(result: io::Result<()>) {
    if let Err(error) = result {
        FIRST_ERROR.get_or_init(|| error);
        FAILED.notify_one();
    }
}

/// The failure to report, if output was lost. A reader that closed its pipe, as `head` does, has
/// all that it wants.
#[must_use]
pub fn failure() -> Option<Failure> {
    let error = FIRST_ERROR.get()?;
    (error.kind() != io::ErrorKind::BrokenPipe).then(|| {
        Failure::internal(format!("cannot write to stdout: {error}")).next(
            "the output is incomplete; if the command changes something, check its effect \
             before you repeat it",
        )
    })
}

/// Resolves once a write has failed, or the reader of the pipe has gone.
pub async fn closed() {
    tokio::select! {
        () = FAILED.notified() => {}
        Ok(()) = reader_gone() => {}
    }
}

/// Fails at once for a regular file, which cannot be polled.
async fn reader_gone() -> io::Result<()> {
    // The checked constructor would make stdout non-blocking.
    let stdout = pipe::Sender::from_file_unchecked(open()?)?;
    stdout.ready(Interest::ERROR).await.map(drop)
}
