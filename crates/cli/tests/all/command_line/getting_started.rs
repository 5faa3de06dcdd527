//! Runs the commands of `docs/start/getting-started.md` in a shell, on the real clock.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use credential::otp::totp;
use credential::secret::Seed;

use crate::cluster::{TIDEMARK, free_ports, repository, until};

const PASSWORD: &str = " tide pools at seven 42 ";
const TIME_LIMIT: Duration = Duration::from_secs(180);

/// The page's code blocks in this language.
fn blocks(language: &str) -> Vec<String> {
    let page = std::fs::read_to_string(repository("docs/start/getting-started.md")).unwrap();
    let start = format!("{language}\n");
    let fenced = page.split("```").skip(1).step_by(2);
    let blocks = fenced.filter_map(|block| block.strip_prefix(&start));
    blocks.map(str::to_owned).collect()
}

fn now_seconds() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_second()).unwrap()
}

/// A shell in its own process group. Dropping it also kills the nodes that it started.
struct Shell(Child);

impl Drop for Shell {
    fn drop(&mut self) {
        let kill = format!("kill -KILL -- -{} 2> /dev/null", self.0.id());
        let _already_gone = Command::new("bash").args(["-c", &kill]).status();
        let _exit = self.0.wait();
    }
}

/// A simulated person who responds to prompts and has an authenticator app.
#[derive(Default)]
struct Person {
    second_half: String,
    seed: Option<Seed>,
    used_step: u64,
}

impl Person {
    /// Reads a line of output, and returns what to type if it is a prompt.
    fn respond(&mut self, line: &str) -> Option<String> {
        if let Some((_, half)) = line.split_once("by voice: ") {
            half.clone_into(&mut self.second_half);
        } else if let Some(key) = line.strip_prefix("  key  ") {
            self.seed = Seed::parse(key).ok().or(self.seed.take());
        }
        match line {
            "Spoken code, from the administrator:" => Some(self.second_half.clone()),
            "New password:" | "Password:" => Some(PASSWORD.to_owned()),
            "Code:" | "Next code:" => {
                until("the next code", || now_seconds() / 30 > self.used_step);
                self.used_step = now_seconds() / 30;
                let (seed, parameters) = (self.seed.as_ref()?, totp::Parameters::default());
                let code = totp::code(seed, parameters, self.used_step).unwrap();
                Some(code.text().to_owned())
            }
            _ => None,
        }
    }
}

/// Runs the script, which must succeed, and returns its stdout and stderr.
fn run(script: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let init = format!("tidemark init --port {}", free_ports());
    let script = script.replace("tidemark init", &init);
    let binaries = Path::new(TIDEMARK).parent().unwrap().display();
    let child = Command::new("bash")
        .args(["-ec", &format!("exec 2>&1\n{script}\necho finished")])
        .env("PATH", format!("{binaries}:/usr/bin:/bin"))
        .current_dir(folder.path())
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let mut shell = Shell(child.unwrap());
    let stdout = BufReader::new(shell.0.stdout.take().unwrap());
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        let mut lines = stdout.lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.send(line))
    });
    let deadline = Instant::now() + TIME_LIMIT;
    let (mut person, mut transcript) = (Person::default(), String::new());
    while !transcript.ends_with("\nfinished\n") {
        match lines.recv_timeout(Duration::from_secs(1)) {
            Ok(line) => {
                transcript.push_str(&format!("{line}\n"));
                if let Some(typed) = person.respond(&line) {
                    writeln!(shell.0.stdin.as_ref().unwrap(), "{typed}").unwrap();
                }
            }
            Err(RecvTimeoutError::Timeout) if shell.0.try_wait().unwrap().is_none() => {}
            Err(_) => panic!("a command failed:\n{transcript}"),
        }
        assert!(Instant::now() < deadline, "timed out:\n{transcript}");
    }
    assert!(!transcript.contains(PASSWORD.trim()), "{transcript}");
    transcript
}

fn assert_in_order(transcript: &str, expected: &[&str]) {
    expected.iter().fold(transcript, |rest, text| {
        let found = rest.split_once(text);
        found
            .unwrap_or_else(|| panic!("no \"{text}\" in order in:\n{transcript}"))
            .1
    });
}

#[test]
fn getting_started_commands_complete_a_login_and_a_drill() {
    let expected = [
        "cannot be used to log in",
        "logged in as participants/C00001/delegatedAdmins/ADA",
        "PASS  Shadow drill",
        "script/drill",
    ];
    assert_in_order(&run(&blocks("sh").concat()), &expected);
}

#[test]
fn two_operator_cluster_gets_guidance_to_onboard_a_person_without_a_card() {
    let steps = blocks("sh");
    let script = [
        &steps[0].replace(" --operators alice,bob,carol", ""),
        &steps[1].replace("--as carol", "--as bob || echo exit $?"),
        &blocks("bash").concat(),
        "tidemark login ADA --portal dms --set-up --outbox --channel email\n",
        "tidemark login ADA --portal dms --outbox --output json\n",
        "printf 'not her password\\n000000\\n' | tidemark login ADA --portal dms 2> error ||\n",
        "echo exit $?; grep -A1 tidemark: error\n",
    ];
    let expected = [
        "ISSUER_CHOSE_EMAIL",
        "tidemark certificate issue operator/NAME",
        "exit 4",
        "wrote profile      trial/operators/carol.profile.toml",
        "logged in as",
        "\"access_token\": null",
        "exit 4",
        "CREDENTIALS_REJECTED",
        "next: check the password",
    ];
    assert_in_order(&run(&script.concat()), &expected);
}
