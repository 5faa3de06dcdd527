//! Runs the institution's program once, with limits on its time, its output and its environment.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use evidence::Verdict;
use sha2::{Digest as _, Sha256};
use supervisor::{Defect, Program, RunningProgram};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use toolkit::exit::{Failure, file_failure};

/// The evidence keeps this much of the end of the output.
const OUTPUT_BYTES_MAX: usize = 8 * 1024;
const PROGRAM_BYTES_MAX: u64 = 1 << 30;
const CHUNK_BYTES: usize = 64 * 1024;
/// How long to read on after the program has ended. Only another user's process, which cannot be
/// killed, keeps the pipe open for longer.
const DRAIN_LIMIT: Duration = Duration::from_millis(200);
/// The exit code for a skipped test, as in Automake and Meson.
const SKIPPED: i32 = 77;
/// The only variables of the runner's environment that the program gets.
const INHERITED: [&str; 4] = ["PATH", "HOME", "LANG", "TZ"];

/// The file that `--check` names.
#[derive(Debug, Clone)]
pub(super) struct CheckProgram {
    path: PathBuf,
}

/// The result of one run.
#[derive(Debug)]
pub(super) struct ProgramResult {
    pub(super) result: Verdict,
    pub(super) detail: String,
    pub(super) took: Duration,
    pub(super) sha256: String,
    pub(super) output: String,
}

/// A run's state that must outlive a time-out.
#[derive(Default)]
struct Capture {
    sha256: String,
    program: Option<RunningProgram>,
    output: OutputTail,
}

/// The end of a program's stdout and stderr.
#[derive(Default)]
struct OutputTail {
    pipe: Option<pipe::Receiver>,
    tail: Vec<u8>,
    dropped: usize,
}

impl CheckProgram {
    /// Refuses a file that cannot start, because each stage would fail. `PATH` is not searched.
    pub(super) fn find(path: &Path) -> Result<Self, Failure> {
        let unreadable = |error: io::Error| {
            file_failure("read", path, &error).next("give --check a file that this user can read")
        };
        let refused = |Defect { what, next }| {
            let what = format!("the check {} {what}; nothing was changed", path.display());
            Failure::pre_check(what).next(next)
        };
        let program = Self {
            path: std::path::absolute(path).map_err(unreadable)?,
        };
        supervisor::inspect(&program.path, program.folder()).map_err(refused)?;
        // The evidence has its digest.
        let found = File::open(path).and_then(|file| file.metadata());
        if found.map_err(unreadable)?.len() > PROGRAM_BYTES_MAX {
            return Err(refused(Defect {
                what: "is larger than 1 GiB".to_owned(),
                next: "start it from a script",
            }));
        }
        supervisor::shell_syntax(&program.path).map_err(refused)?;
        Ok(program)
    }

    fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("/"))
    }

    pub(super) fn name(&self) -> String {
        let name = self.path.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    /// Runs it until it exits, `limit` passes, or `stop` delivers a reason. Its descendants have
    /// ended when this returns. They also end if this future is dropped, or the runner is killed.
    pub(super) async fn run(
        self,
        variables: Vec<(&'static str, OsString)>,
        limit: Duration,
        stop: oneshot::Receiver<&'static str>,
    ) -> ProgramResult {
        let (began, mut capture) = (Instant::now(), Capture::default());
        let ending = tokio::select! {
            biased;
            status = Box::pin(self.execute(variables, &mut capture)) => {
                status.map_err(|error| format!("cannot be run: {error}"))
            }
            () = tokio::time::sleep(limit) => Err("stopped at its time limit".to_owned()),
            why = stop => {
                Err(format!("stopped, because {}", why.unwrap_or("the runner ended")))
            }
        };
        let took = began.elapsed();
        if let Some(program) = &mut capture.program {
            program.stop().await;
        }
        let _still_open = tokio::time::timeout(DRAIN_LIMIT, capture.output.read_to_end()).await;
        let (result, detail) = match ending {
            Ok(status) if status.code() == Some(SKIPPED) => {
                (Verdict::NotTested, format!("skipped itself ({status})"))
            }
            Ok(status) => (Verdict::of(status.success()), status.to_string()),
            Err(problem) => (Verdict::Fail, problem),
        };
        ProgramResult {
            result,
            detail,
            took,
            output: capture.output.text(),
            sha256: capture.sha256,
        }
    }

    async fn execute(
        &self,
        variables: Vec<(&'static str, OsString)>,
        capture: &mut Capture,
    ) -> io::Result<ExitStatus> {
        // The file may be replaced between two stages, so each run has its own digest.
        let path = self.path.clone();
        let digest = tokio::task::spawn_blocking(move || sha256(&path)).await;
        capture.sha256 = digest.map_err(io::Error::other)??;
        let (reader, writer) = io::pipe()?;
        capture.output.pipe = Some(pipe::Receiver::from_owned_fd(OwnedFd::from(reader))?);
        let program = capture.program.insert(self.start(variables, writer)?);
        let status = tokio::select! {
            biased;
            status = program.wait() => Some(status),
            () = capture.output.read_to_end() => None,
        };
        let status = match status {
            Some(status) => status,
            None => program.wait().await,
        };
        let failure = program.start_failure();
        failure.map_or(status, |cause| Err(io::Error::other(cause)))
    }

    fn start(
        &self,
        variables: Vec<(&'static str, OsString)>,
        output: io::PipeWriter,
    ) -> io::Result<RunningProgram> {
        let inherited = INHERITED.into_iter();
        let inherited = inherited.filter_map(|name| Some((name, std::env::var_os(name)?)));
        let mut program = Program::new(&self.path);
        let command = program.command();
        command.env_clear().envs(inherited).envs(variables);
        command.current_dir(self.folder());
        command.stdin(Stdio::null()).stdout(output.try_clone()?);
        command.stderr(output).process_group(0);
        program.start()
    }
}

fn sha256(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?.take(PROGRAM_BYTES_MAX);
    let (mut hash, mut chunk) = (Sha256::new(), vec![0_u8; CHUNK_BYTES]);
    loop {
        let count = file.read(&mut chunk)?;
        if count == 0 {
            return Ok(HEXLOWER.encode(&hash.finalize()));
        }
        hash.update(chunk.get(..count).unwrap_or_default());
    }
}

impl OutputTail {
    /// Reads until every writer has closed the pipe. It loses nothing if it is cancelled.
    async fn read_to_end(&mut self) {
        let Some(pipe) = &mut self.pipe else { return };
        let mut chunk = vec![0_u8; CHUNK_BYTES];
        while let Ok(count @ 1..) = pipe.read(&mut chunk).await {
            let read = chunk.get(..count).unwrap_or_default();
            self.tail.extend_from_slice(read);
            let excess = self.tail.len().saturating_sub(OUTPUT_BYTES_MAX);
            self.tail.drain(..excess);
            self.dropped = self.dropped.saturating_add(excess);
            // Endless output must not starve the time limit, which shares this task.
            tokio::task::yield_now().await;
        }
    }

    fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.tail);
        match self.dropped {
            0 => text.into_owned(),
            bytes => format!("[the first {bytes} bytes are left out]\n{text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(20);

    /// A child process writes the file. Another test's fork could otherwise inherit this process's
    /// handle, and make the file "busy".
    fn script(folder: &Path, body: &str) -> CheckProgram {
        let mut shell = std::process::Command::new("sh");
        shell.args([
            "-c",
            "printf '#!/bin/sh\\n%s\\n' \"$0\" >t; chmod +x t",
            body,
        ]);
        assert!(shell.current_dir(folder).status().unwrap().success());
        CheckProgram::find(&folder.join("t")).unwrap()
    }

    async fn run(body: &str, limit: Duration) -> ProgramResult {
        let (folder, (_stop, stopped)) = (tempfile::tempdir().unwrap(), oneshot::channel());
        let variables = vec![("TIDEMARK_DRILL_STAGE", OsString::from("before"))];
        let program = script(folder.path(), body);
        program.run(variables, limit, stopped).await
    }

    async fn until(what: &str, holds: impl Fn() -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !holds() {
            assert!(Instant::now() < deadline, "timed out until {what}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn until_ended(pid: &str) {
        let stat = format!("/proc/{}/stat", pid.trim().parse::<u32>().unwrap());
        let is_running = || fs::read_to_string(&stat).is_ok_and(|it| !it.contains(") Z "));
        until("the descendant ends", || !is_running()).await;
    }

    #[tokio::test]
    async fn exit_code_decides_the_result_and_both_streams_are_kept() {
        for (code, result) in [
            (0, Verdict::Pass),
            (3, Verdict::Fail),
            (SKIPPED, Verdict::NotTested),
        ] {
            let ended = run(&format!("echo a; echo b >&2; exit {code}"), PATIENCE).await;
            assert_eq!((ended.result, ended.output.as_str()), (result, "a\nb\n"));
            assert_eq!(ended.sha256.len(), 64);
        }
    }

    #[tokio::test]
    async fn program_gets_its_own_variables_and_not_the_runners() {
        let output = run("env", PATIENCE).await.output;
        assert!(output.contains("TIDEMARK_DRILL_STAGE=before"), "{output}");
        let of_shell = ["PWD", "OLDPWD", "SHLVL", "_", "TIDEMARK_DRILL_STAGE"];
        for (name, _) in output.lines().filter_map(|line| line.split_once('=')) {
            let is_allowed = INHERITED.contains(&name) || of_shell.contains(&name);
            assert!(is_allowed, "{name}");
        }
    }

    #[tokio::test]
    async fn endless_output_is_bounded_and_stopped_at_the_time_limit() {
        let ended = run("yes", Duration::from_secs(2)).await;
        assert_eq!(ended.detail, "stopped at its time limit");
        assert_eq!(ended.result, Verdict::Fail);
        assert!(ended.output.starts_with("[the first "));
        assert!(ended.output.len() < OUTPUT_BYTES_MAX + 100);
    }

    #[tokio::test]
    async fn descendant_neither_delays_the_result_nor_outlives_it() {
        let ended = run("sleep 600 & echo $!", PATIENCE).await;
        assert_eq!(ended.result, Verdict::Pass);
        until_ended(&ended.output).await;
    }

    #[tokio::test]
    async fn stopped_program_fails_and_its_descendants_end() {
        let (folder, (stop, stopped)) = (tempfile::tempdir().unwrap(), oneshot::channel());
        let program = script(folder.path(), "sleep 600 & echo $!; : >started; wait");
        let task = tokio::spawn(program.run(Vec::new(), PATIENCE, stopped));
        until("it starts", || folder.path().join("started").exists()).await;
        stop.send("the session closed").unwrap();
        let ended = task.await.unwrap();
        assert_eq!(ended.detail, "stopped, because the session closed");
        assert_eq!(ended.result, Verdict::Fail);
        until_ended(&ended.output).await;
    }

    #[test]
    fn only_an_executable_file_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let (text, missing) = (folder.path().join("text"), folder.path().join("missing"));
        fs::write(&text, "").unwrap();
        for path in [folder.path(), text.as_path(), missing.as_path()] {
            assert!(CheckProgram::find(path).is_err(), "{}", path.display());
        }
    }
}
