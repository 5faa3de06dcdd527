//! Writes the log to stderr from its own thread, so that logging never blocks or fails a task.
//!
//! If stderr stalls or fails, messages are dropped. Their number is logged once it works again.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tracing_subscriber::EnvFilter;

/// The filter unless `TIDEMARK_LOG` sets one. openraft warns about every brief loss of a peer.
/// cryptoki logs an error for each mechanism of a token that it does not know.
pub const DEFAULT_FILTER: &str = "warn,openraft=error,cryptoki=off";
/// A node also logs elections, session phases, rollovers and failovers.
pub const NODE_FILTER: &str = "warn,openraft=error,consensus=info,server::card_listener=info";
/// `dev` loses nodes on purpose, so their warnings are no news.
pub const DEV_FILTER: &str = "error,openraft=off,cryptoki=off,portal=warn,tidemark=warn";
const QUEUED_MESSAGES_MAX: usize = 4_096;
const MESSAGE_BYTES_MAX: usize = 16 * 1024;
/// How long an exiting process waits for stderr to take the queued messages.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<LogQueue> = OnceLock::new();
static IS_DAEMON: AtomicBool = AtomicBool::new(false);

/// Flushes the log when it is dropped.
#[derive(Debug)]
pub struct LogGuard(&'static LogQueue);

impl Drop for LogGuard {
    fn drop(&mut self) {
        self.0.flush_within(FLUSH_TIMEOUT);
    }
}

/// Sends `tracing` events and panic messages through the queue. Call it once, with one of the
/// filters above.
///
/// # Errors
/// If the writer thread cannot be started.
pub fn init(default: &str) -> io::Result<LogGuard> {
    let queue = LogQueue::start(io::stderr())?;
    let queue = QUEUE.get_or_init(|| queue);
    let filter = EnvFilter::try_from_env("TIDEMARK_LOG");
    tracing_subscriber::fmt()
        .with_ansi(io::stderr().is_terminal())
        // It would report them with `eprintln!`, which panics if stderr fails.
        .log_internal_errors(false)
        .with_env_filter(filter.unwrap_or_else(|_| EnvFilter::new(default)))
        .with_writer(move || queue)
        .init();
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        queue.push(format!("thread '{name}' {panic}\n").as_bytes());
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            queue.push(backtrace.to_string().as_bytes());
        }
    }));
    Ok(LogGuard(queue))
}

/// Sends all later stderr output through the queue too. A node must start, reload and exit even if
/// nobody reads its stderr.
pub fn enter_daemon_mode() {
    IS_DAEMON.store(true, Ordering::Relaxed);
}

/// Writes a message for the operator to stderr. A failure has nowhere to be reported.
pub fn write_stderr(text: &str) {
    match QUEUE.get().filter(|_| IS_DAEMON.load(Ordering::Relaxed)) {
        Some(queue) => queue.push(text.as_bytes()),
        None => drop(io::stderr().write_all(text.as_bytes())),
    }
}

#[derive(Debug, Default)]
struct Counters {
    /// Messages that are queued or being written.
    pending: AtomicU64,
    /// Messages that were lost since the last report.
    dropped: AtomicU64,
}

#[derive(Debug)]
struct LogQueue {
    messages: SyncSender<Vec<u8>>,
    counters: Arc<Counters>,
}

impl LogQueue {
    fn start(sink: impl Write + Send + 'static) -> io::Result<Self> {
        let (messages, queued) = sync_channel(QUEUED_MESSAGES_MAX);
        let counters = Arc::<Counters>::default();
        let shared = Arc::clone(&counters);
        std::thread::Builder::new()
            .name("tidemark-log".to_owned())
            .spawn(move || drain(queued, sink, &shared))?;
        Ok(Self { messages, counters })
    }

    fn push(&self, message: &[u8]) {
        let message = match message.split_at_checked(MESSAGE_BYTES_MAX) {
            Some((start, [_, ..])) => [start, b" [truncated]\n"].concat(),
            Some(_) | None => message.to_vec(),
        };
        self.counters.pending.fetch_add(1, Ordering::SeqCst);
        if self.messages.try_send(message).is_err() {
            self.counters.dropped.fetch_add(1, Ordering::SeqCst);
            self.counters.pending.fetch_sub(1, Ordering::SeqCst);
        }
    }

    fn flush_within(&self, timeout: Duration) {
        let started = Instant::now();
        while self.counters.pending.load(Ordering::SeqCst) > 0 && started.elapsed() < timeout {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Write for &LogQueue {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        self.push(message);
        Ok(message.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn drain(queued: Receiver<Vec<u8>>, mut sink: impl Write, counters: &Counters) {
    for message in queued {
        let mut dropped = counters.dropped.swap(0, Ordering::SeqCst);
        if dropped > 0 {
            let report =
                format!("WARN {dropped} log messages were dropped: stderr was unavailable\n");
            if sink.write_all(report.as_bytes()).is_ok() {
                dropped = 0;
            }
        }
        dropped += u64::from(sink.write_all(&message).is_err());
        counters.dropped.fetch_add(dropped, Ordering::SeqCst);
        counters.pending.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_reader_does_not_block_logging_and_dropped_messages_are_counted() {
        const MESSAGES: usize = 3 * QUEUED_MESSAGES_MAX;
        let (reader, writer) = io::pipe().unwrap();
        let queue = LogQueue::start(writer).unwrap();
        let message = format!("{}\n", "x".repeat(500));
        for _ in 0..MESSAGES {
            queue.push(message.as_bytes());
        }
        queue.flush_within(Duration::from_millis(10));
        drop(queue);
        let log = io::read_to_string(reader).unwrap();
        let reports = log.lines().filter_map(|line| line.strip_prefix("WARN "));
        let dropped: usize = reports
            .map(|report| report.split(' ').next().unwrap().parse::<usize>().unwrap())
            .sum();
        assert!(dropped > 0);
        assert_eq!(log.matches(&message).count() + dropped, MESSAGES);
    }

    #[test]
    fn a_closed_pipe_is_no_error_for_the_caller() {
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let queue = LogQueue::start(writer).unwrap();
        for _ in 0..3 {
            (&queue).write_all(b"message\n").unwrap();
        }
        queue.flush_within(Duration::from_secs(10));
        assert_eq!(queue.counters.dropped.load(Ordering::SeqCst), 3);
    }
}
