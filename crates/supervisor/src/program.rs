//! Starts a program below a supervisor, waits for it, and stops it.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::inspect::{inspect, search_path};
use crate::subreaper::{self, END_ALWAYS, END_ON_FAILURE, FLAG, KILL_LIMIT, NOT_STARTED};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A program that is ready to be started.
#[derive(Debug)]
pub struct Program {
    command: Command,
    path: PathBuf,
    is_supervised: bool,
    mode: &'static str,
}

/// A started program. Dropping it ends the program and its descendants.
#[derive(Debug)]
pub struct RunningProgram {
    /// `None` only while it is dropped.
    child: Option<Child>,
    path: PathBuf,
    is_supervised: bool,
    mode: &'static str,
    status: Option<ExitStatus>,
}

impl Program {
    /// A program whose descendants all end with it.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self::with_mode(path, END_ALWAYS)
    }

    /// A program whose descendants go on if it exits with 0, because its success may rest on them.
    #[must_use]
    pub fn leaving_descendants_on_success(path: &Path) -> Self {
        Self::with_mode(path, END_ON_FAILURE)
    }

    /// A command that needs no supervisor. Only its own process group ends with it, if it has one.
    #[must_use]
    pub fn unsupervised(command: Command) -> Self {
        Self {
            path: command.get_program().into(),
            command,
            is_supervised: false,
            mode: END_ALWAYS,
        }
    }

    fn with_mode(path: &Path, mode: &'static str) -> Self {
        // This link still works after an upgrade has replaced the binary.
        let binary = Path::new("/proc/self/exe");
        let is_supervised = subreaper::is_available() && binary.exists();
        let mut command = Command::new(if is_supervised { binary } else { path });
        if is_supervised {
            // Under another name, it survives somebody who kills every `tidemark`.
            command.arg0("supervisor");
            command.args([FLAG, &std::process::id().to_string(), mode]);
            command.arg(path);
        }
        Self {
            command,
            path: path.to_owned(),
            is_supervised,
            mode,
        }
    }

    /// The command, to which the caller adds arguments, an environment and streams. Unless the
    /// program needs the terminal, also call `process_group(0)`.
    pub fn command(&mut self) -> &mut Command {
        &mut self.command
    }

    /// Starts it, and closes this process's copies of its streams.
    ///
    /// # Errors
    /// If no process can be started. A supervisor's failure to start the program comes later, from
    /// [`RunningProgram::start_failure`].
    pub fn start(mut self) -> io::Result<RunningProgram> {
        let explained = |error| defect(&self.path).map_or(error, io::Error::other);
        Ok(RunningProgram {
            child: Some(self.command.spawn().map_err(explained)?),
            path: self.path,
            is_supervised: self.is_supervised,
            mode: self.mode,
            status: None,
        })
    }
}

/// The kernel reports "no such file" also for a missing interpreter, and for CRLF line ends.
fn defect(path: &Path) -> Option<String> {
    let is_bare = path.parent() == Some(Path::new(""));
    let found = is_bare.then(|| search_path(path.as_os_str())).flatten();
    let defect = inspect(found.as_deref().unwrap_or(path), Path::new(".")).err()?;
    Some(format!("it {}; {}", defect.what, defect.next))
}

impl RunningProgram {
    /// Takes its streams, if all three are pipes.
    pub fn take_pipes(&mut self) -> Option<(ChildStdin, ChildStdout, ChildStderr)> {
        let child = self.child.as_mut()?;
        Some((
            child.stdin.take()?,
            child.stdout.take()?,
            child.stderr.take()?,
        ))
    }

    /// Returns its status, once it and its descendants have ended.
    ///
    /// # Errors
    /// If the system call fails.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        if let (None, Some(child)) = (self.status, &mut self.child) {
            self.status = child.try_wait()?;
            let leaves = |status: ExitStatus| status.success() && self.mode == END_ON_FAILURE;
            if !self.is_supervised && self.status.is_some_and(|status| !leaves(status)) {
                let _empty = kill_process_group(Pid::from_child(child), Signal::KILL);
            }
        }
        Ok(self.status)
    }

    /// Waits until it and its descendants have ended. It is safe to cancel.
    ///
    /// # Errors
    /// If the system call fails.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills it and its descendants, and waits a few seconds at most until they have ended.
    pub async fn stop(&mut self) {
        self.kill();
        let _stuck = tokio::time::timeout(2 * KILL_LIMIT, self.wait()).await;
    }

    /// If it has ended because it could not be started, returns the cause and its remedy.
    #[must_use]
    pub fn start_failure(&self) -> Option<String> {
        let code = self.status?.code()?;
        (code == i32::from(NOT_STARTED)).then(|| defect(&self.path))?
    }

    fn kill(&mut self) {
        // After it has been reaped, its id may be another process's.
        let Some(child) = self.child.as_ref().filter(|_| self.status.is_none()) else {
            return;
        };
        let pid = Pid::from_child(child);
        if self.is_supervised {
            let _ended = kill_process(pid, Signal::TERM);
        } else {
            let _no_group = kill_process_group(pid, Signal::KILL);
            let _ended = kill_process(pid, Signal::KILL);
        }
    }
}

impl Drop for RunningProgram {
    fn drop(&mut self) {
        self.kill();
        if let Some(mut child) = self.child.take().filter(|_| self.status.is_none()) {
            let _reaper = std::thread::Builder::new().spawn(move || child.wait());
        }
    }
}
