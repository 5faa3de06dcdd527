//! The supervisor's own process. It starts one program, adopts its orphans, and ends them.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{self, Pid, Signal, WaitOptions, WaitStatus};
use tokio::signal::unix::{SignalKind, signal};

/// The supervisor's first argument. Its parent's id, a mode, the program and its arguments follow.
pub(crate) const FLAG: &str = "--supervise";
/// The mode in which no descendant is left.
pub(crate) const END_ALWAYS: &str = "always";
/// The mode in which a program that exits with 0 may leave descendants.
pub(crate) const END_ON_FAILURE: &str = "on-failure";
/// The exit code if the program cannot be started, as in a shell.
pub(crate) const NOT_STARTED: u8 = 127;
/// A process that is stuck in a driver does not end when it is killed.
pub(crate) const KILL_LIMIT: Duration = Duration::from_secs(2);
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(25);

static IS_AVAILABLE: AtomicBool = AtomicBool::new(false);

/// Whether this binary can act as a supervisor. A test harness cannot.
pub(crate) fn is_available() -> bool {
    IS_AVAILABLE.load(Ordering::Relaxed)
}

/// Supervises one program if this process was started for that. A binary that runs programs must
/// call this first in `main`, and exit with the returned code.
#[must_use]
pub fn run_if_supervisor() -> Option<ExitCode> {
    IS_AVAILABLE.store(true, Ordering::Relaxed);
    let mut arguments = std::env::args_os().skip(1);
    arguments.next().filter(|first| first == FLAG)?;
    let parent = Pid::from_raw(
        arguments
            .next()?
            .to_str()?
            .parse::<u32>()
            .ok()?
            .try_into()
            .ok()?,
    )?;
    let (mode, program) = (arguments.next()?, arguments.next()?);
    let mut command = Command::new(&program);
    command.args(arguments);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let ended = runtime.and_then(|runtime| runtime.block_on(supervise(command, parent, mode)));
    Some(match ended {
        Ok(Some(status)) => exit_like(status),
        Ok(None) => ExitCode::FAILURE,
        Err(error) => {
            let _closed = writeln!(io::stderr(), "cannot start {}: {error}", program.display());
            ExitCode::from(NOT_STARTED)
        }
    })
}

/// Returns the program's status, or `None` if it was stopped.
async fn supervise(
    mut command: Command,
    parent: Pid,
    mode: OsString,
) -> io::Result<Option<WaitStatus>> {
    let own = process::getpid();
    process::set_child_subreaper(Some(own))?;
    let mut stop = signal(SignalKind::terminate())?;
    let mut child_ended = signal(SignalKind::child())?;
    let has_own_group = process::test_kill_process_group(own).is_ok();
    if has_own_group {
        // A script's `kill 0` must not reach the supervisor.
        command.process_group(0);
    }
    let program = command.spawn().map(|child| Pid::from_child(&child))?;
    // A terminal's signals are for the parent to act on. Catching them only now keeps the program's
    // inherited dispositions, such as that of `nohup`.
    let from_terminal = [
        SignalKind::hangup(),
        SignalKind::interrupt(),
        SignalKind::quit(),
    ];
    let _ignored = from_terminal.map(signal);
    let status = loop {
        let mut ended = std::iter::from_fn(|| process::wait(WaitOptions::NOHANG).ok()?);
        if let Some((_, status)) = ended.find(|(pid, _)| *pid == program) {
            break Some(status);
        }
        if process::getppid() != Some(parent) {
            break None;
        }
        tokio::select! {
            _ = stop.recv() => break None,
            _ = child_ended.recv() => {}
            () = tokio::time::sleep(PARENT_POLL_INTERVAL) => {}
        }
    };
    if mode == END_ALWAYS || status.and_then(WaitStatus::exit_status) != Some(0) {
        // The whole group at once, so that a script cannot react to its child's death.
        if has_own_group {
            let _empty = process::kill_process_group(program, Signal::KILL);
        }
        end_descendants();
    }
    Ok(status)
}

/// Kills the children until none is left. Each one's own children are adopted as it dies.
///
/// Only this process reaps them, so an id cannot pass to another process before it is killed.
fn end_descendants() {
    let deadline = Instant::now() + KILL_LIMIT;
    loop {
        match process::wait(WaitOptions::NOHANG) {
            Ok(Some(_)) if Instant::now() < deadline => continue,
            Ok(_) => {}
            Err(_no_children) => return,
        }
        let left = children();
        let killed = left
            .iter()
            .map(|pid| process::kill_process(*pid, Signal::KILL));
        let killed = killed.filter(Result::is_ok).count();
        if Instant::now() >= deadline || (killed == 0 && !left.is_empty()) {
            let ids: Vec<_> = left
                .iter()
                .map(|pid| pid.as_raw_nonzero().to_string())
                .collect();
            let ids = ids.join(", ");
            let _closed = writeln!(io::stderr(), "warning: cannot end these processes: {ids}");
            return;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn children() -> Vec<Pid> {
    let parse = |id: &str| Pid::from_raw(id.parse::<u32>().ok()?.try_into().ok()?);
    // Unlike the scan below, this also lists the processes that `hidepid` hides.
    if let Ok(listed) = fs::read_to_string("/proc/thread-self/children") {
        return listed.split_whitespace().filter_map(parse).collect();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let child = |entry: fs::DirEntry| {
        let pid = parse(entry.file_name().to_str()?)?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The name in parentheses may hold anything. The state and the parent follow it.
        let parent = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?;
        (parse(parent)? == process::getpid()).then_some(pid)
    };
    entries.filter_map(child).collect()
}

/// Ends this process as the program ended, so that the parent can report that.
fn exit_like(status: WaitStatus) -> ExitCode {
    let code = status.exit_status().unwrap_or_else(|| {
        let number = status.terminating_signal().unwrap_or_default();
        // This process catches several signals. A new program starts with the default actions.
        let raise = format!("ulimit -c 0; kill -{number} $$; exit {}", 128 + number);
        let _no_shell = Command::new("/bin/sh").args(["-c", &raise]).exec();
        128 + number
    });
    u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from)
}
