//! Runs a hook or the PKCS#11 child process, with limits on its time and output.

use std::io::{self, Read, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{OFlags, fcntl_setfl};
use supervisor::{Program, RunningProgram};
use zeroize::Zeroizing;

/// The time limit of one call.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(10);
/// The limit of stdout, and of stderr.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The length of a key in base64, without padding. It is longer in hexadecimal.
const ENCODED_KEY_CHARS: usize = 43;

/// Writes `input` as one line, and returns stdout. An error continues a sentence that starts with
/// the program's name.
pub fn run(
    mut program: Program,
    input: &str,
    limit: Duration,
) -> Result<Zeroizing<String>, String> {
    let command = program.command();
    command.stdin(Stdio::piped()).process_group(0);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let started = program.start();
    let mut child = started.map_err(|error| format!("cannot be started: {error}"))?;
    // Allocate once: a reallocation would leave a key in freed memory.
    let buffer = || Zeroizing::new(Vec::<u8>::with_capacity(2 * OUTPUT_BYTES_MAX));
    let (mut stdout, mut stderr) = (buffer(), buffer());
    let ended = exchange(&mut child, input, limit, &mut stdout, &mut stderr);
    let status = ended.map_err(|error| format!("was stopped: {error}"))?;
    if let Some(cause) = child.start_failure() {
        return Err(format!("cannot be started: {cause}"));
    }
    if !status.success() {
        return Err(format!("failed ({status}){}", last_line(&stderr)));
    }
    Ok(Zeroizing::new(String::from_utf8_lossy(&stdout).into()))
}

/// Waits for the process, not for the end of its pipes, which a descendant may hold open.
fn exchange(
    child: &mut RunningProgram,
    input: &str,
    limit: Duration,
    stdout: &mut Vec<u8>,
    stderr: &mut Vec<u8>,
) -> io::Result<ExitStatus> {
    let deadline = Instant::now() + limit;
    let Some((mut stdin, mut out, mut err)) = child.take_pipes() else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    fcntl_setfl(&stdin, OFlags::NONBLOCK)?;
    fcntl_setfl(&out, OFlags::NONBLOCK)?;
    fcntl_setfl(&err, OFlags::NONBLOCK)?;
    // The line fits a pipe's buffer. If the program has already ended, its status shows why.
    let _ended = writeln!(stdin, "{input}");
    drop(stdin);
    loop {
        let status = child.try_wait()?;
        drain(&mut out, stdout)?;
        drain(&mut err, stderr)?;
        if let Some(status) = status {
            return Ok(status);
        }
        if Instant::now() >= deadline {
            let seconds = limit.as_secs();
            return Err(io::Error::other(format!("no response in {seconds} s")));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn drain(pipe: impl Read, bytes: &mut Vec<u8>) -> io::Result<()> {
    let read = pipe.take(OUTPUT_BYTES_MAX as u64).read_to_end(bytes);
    match read {
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        _ if bytes.len() > OUTPUT_BYTES_MAX => Err(io::Error::other("more than 64 KiB of output")),
        _ => Ok(()),
    }
}

/// The start of stderr's last line, without any word that could contain an encoded key.
fn last_line(stderr: &[u8]) -> String {
    let text = Zeroizing::new(String::from_utf8_lossy(stderr).into_owned());
    let Some(line) = text.trim().lines().next_back() else {
        return String::new();
    };
    let words = line.split_whitespace().map(|word| {
        let mut runs = word.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c));
        let may_be_key = runs.any(|run| run.len() >= ENCODED_KEY_CHARS);
        if may_be_key { "[hidden]" } else { word }
    });
    let line = format!(": {}", words.collect::<Vec<_>>().join(" "));
    line.chars().filter(|c| !c.is_control()).take(300).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWe+A=";

    fn shell(script: &str, limit: Duration) -> Result<String, String> {
        let mut program = Program::new("sh".as_ref());
        program.command().args(["-c", script]);
        let output = run(program, KEY, limit);
        output.map(|text| text.as_str().to_owned())
    }

    fn wait_until_ended(pid: &str) {
        let deadline = Instant::now() + TIME_LIMIT;
        let stat = format!("/proc/{}/stat", pid.trim());
        while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")) {
            assert!(Instant::now() < deadline, "process {pid} still runs");
            thread::sleep(POLL_INTERVAL);
        }
    }

    #[test]
    fn hook_gets_one_line_and_the_end_of_its_input() {
        assert_eq!(shell("cat", TIME_LIMIT), Ok(format!("{KEY}\n")));
    }

    #[test]
    fn hung_hook_is_killed_with_its_descendants() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let script = format!("sleep 600 & echo $! > {}; wait", file.path().display());
        let error = shell(&script, Duration::from_secs(2)).unwrap_err();
        assert_eq!(error, "was stopped: no response in 2 s");
        wait_until_ended(&std::fs::read_to_string(file.path()).unwrap());
    }

    #[test]
    fn descendant_that_holds_the_pipe_does_not_delay_the_result() {
        wait_until_ended(&shell("sleep 600 & echo $!", TIME_LIMIT).unwrap());
    }

    #[test]
    fn endless_output_stops_the_hook() {
        for script in ["yes", "yes >&2"] {
            let error = shell(script, TIME_LIMIT).unwrap_err();
            assert_eq!(error, "was stopped: more than 64 KiB of output");
        }
    }

    #[test]
    fn failure_shows_the_last_line_of_stderr_without_the_key() {
        let script = "read k; echo first >&2; echo \"denied: key=$k\" >&2; echo $k; exit 3";
        let error = shell(script, TIME_LIMIT).unwrap_err();
        assert_eq!(error, "failed (exit status: 3): denied: [hidden]");
    }
}
