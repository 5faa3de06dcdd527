//! Test harness that runs nodes and CLI commands as processes of the built binary, on loopback.
//!
//! Each node has its own folder. Tests observe a node only through its output and its files.

#![allow(unreachable_pub, reason = "each test file uses a part of this")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

pub use testkit::ports::free_ports;
use testkit::wait;
use tests::audit::AuditedFolder;

/// The built binary.
pub const TIDEMARK: &str = env!("CARGO_BIN_EXE_tidemark");
/// The nodes of the primary.
pub const PRIMARY: [u64; 3] = [1, 2, 3];
/// The nodes of the secondary.
pub const SECONDARY: [u64; 3] = [4, 5, 6];
/// All nodes.
pub const ALL: [u64; 6] = [1, 2, 3, 4, 5, 6];
/// The timeout for any single wait.
const DEADLINE: Duration = Duration::from_secs(60);

/// Resolves a path relative to the repository root.
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

/// Runs the binary and waits for it to exit.
pub fn tidemark(arguments: &[&str]) -> Output {
    run(Path::new(TIDEMARK), arguments)
}

/// Runs the given build of the binary and waits for it to exit.
pub fn run(binary: &Path, arguments: &[&str]) -> Output {
    Command::new(binary)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs")
}

/// Returns a command's exit code, and its stdout followed by its stderr.
pub fn code_and_text(output: &Output) -> (i32, String) {
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    (output.status.code().unwrap_or(-1), unwrapped(text))
}

/// Joins the lines that `status` and `doctor` wrapped, so that a test can look for a phrase. Their
/// items are indented less than a wrapped line, and their tables' second rows more.
fn unwrapped(text: String) -> String {
    if !text.starts_with("Can people log in?") && !text.contains("   (took ") {
        return text;
    }
    let mut joined = String::new();
    for line in text.lines() {
        let words = line.trim_start();
        if (5..=24).contains(&(line.len() - words.len())) {
            joined.pop();
            joined.extend([" ", words, "\n"]);
        } else {
            joined.extend([line, "\n"]);
        }
    }
    joined
}

/// Concatenates two argument lists.
pub fn with<'a>(args: &[&'a str], more: &[&'a str]) -> Vec<&'a str> {
    [args, more].concat()
}

/// Waits for a condition.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    until_ok(what, || if holds() { Ok(()) } else { Err(String::new()) });
}

/// Waits until `holds` returns `Ok`. On timeout, panics with its last error.
pub fn until_ok(what: &str, holds: impl FnMut() -> Result<(), String>) {
    wait::until_blocking(what, DEADLINE, holds);
}

/// An initialised cluster and its running processes. Dropping it kills the processes and verifies
/// their audit trails.
pub struct Cluster {
    pub folder: AuditedFolder,
    binary: PathBuf,
    running: BTreeMap<u64, Child>,
}

impl Cluster {
    /// Initialises a cluster on free ports, without starting any node.
    pub fn initialise() -> Self {
        Self::initialise_with(&repository("deploy/demo/timetable.toml"), &[])
    }

    /// Like `initialise`, with the given timetable and extra `init` flags.
    pub fn initialise_with(timetable: &Path, flags: &[&str]) -> Self {
        Self::initialise_with_binary(Path::new(TIDEMARK), timetable, flags)
    }

    /// Like `initialise_with`, using another build of the binary.
    pub fn initialise_with_binary(binary: &Path, timetable: &Path, flags: &[&str]) -> Self {
        let cluster = Self::empty(binary);
        let dir = cluster.parent().join("cluster");
        let (port, holidays) = (free_ports(), repository("deploy/demo/holidays.txt"));
        let init = [
            "init",
            "--dir",
            dir.to_str().unwrap(),
            "--port",
            &port.to_string(),
            "--timetable",
            timetable.to_str().unwrap(),
            "--holidays",
            holidays.to_str().unwrap(),
            "--simulated-clock",
            "2023-06-10T17:55",
        ];
        let output = run(binary, &[&init[..], flags].concat());
        assert!(output.status.success(), "{}", code_and_text(&output).1);
        cluster
    }

    /// A cluster whose folder does not exist yet: the caller initialises or restores it.
    pub fn empty(binary: &Path) -> Self {
        Self {
            folder: tempfile::tempdir().expect("a temporary folder").into(),
            binary: binary.to_owned(),
            running: BTreeMap::new(),
        }
    }

    /// The binary used to start nodes and commands.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// Uses another binary for later nodes and commands. Running nodes are not affected.
    pub fn use_binary(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Initialises a cluster and starts every node.
    pub fn start() -> Self {
        Self::start_nodes(&ALL, Self::initialise)
    }

    /// Creates a cluster with `initialise`, and starts these nodes.
    pub fn start_nodes(nodes: &[u64], initialise: impl Fn() -> Self) -> Self {
        // Retry, because another test may bind a free port first.
        for _ in 0..5 {
            let mut cluster = initialise();
            cluster.spawn(nodes);
            if cluster.ready() {
                return cluster;
            }
        }
        panic!("no cluster came up on any ports");
    }

    /// Waits until these nodes have registered their signing keys, so that no registration is logged
    /// in the middle of a test. Under older rules, or without a leader, there is nothing to wait for.
    fn wait_for_node_keys(&self, nodes: &[u64]) {
        let Some(first) = nodes.first() else { return };
        let (profile, node) = (self.profile(), first.to_string());
        let json = |command: &[&str]| -> serde_json::Value {
            let flags = ["--profile", &profile, "--node", &node, "--output", "json"];
            let arguments = [command, &flags[..], &["--timeout", "2s"][..]].concat();
            serde_json::from_slice(&run(&self.binary, &arguments).stdout).unwrap_or_default()
        };
        let is_missing = |key: &serde_json::Value| {
            let slot = key["node"].as_u64().unwrap() % domain::primitives::id::NODE_SLOTS;
            nodes.contains(&slot) && key["public_key"].is_null()
        };
        until("every node has registered its signing key", || {
            let listed = json(&["key", "list"]);
            let mut keys = listed["node_keys"].as_array().into_iter().flatten();
            !keys.any(is_missing)
        });
    }

    /// Resolves a path relative to the cluster's folder.
    pub fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join("cluster").join(path)
    }

    /// The temporary folder that holds the cluster's folder.
    pub fn parent(&self) -> &Path {
        self.folder.path()
    }

    /// The path of the operator profile.
    pub fn profile(&self) -> String {
        self.path("profile.toml").to_str().unwrap().to_owned()
    }

    /// Starts a process for each of these nodes.
    pub fn spawn(&mut self, nodes: &[u64]) {
        self.spawn_in(nodes, &[]);
    }

    /// Like `spawn`, with extra environment variables.
    pub fn spawn_in(&mut self, nodes: &[u64], environment: &[(&str, &Path)]) {
        for node in nodes {
            let log = File::options()
                .create(true)
                .append(true)
                .open(self.log_path(*node))
                .unwrap();
            let child = Command::new(&self.binary)
                .arg("serve")
                .arg("--config")
                .arg(self.path(&format!("nodes/{node}/node.toml")))
                .envs(environment.iter().copied())
                .stdin(Stdio::null())
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .expect("the binary runs");
            assert!(self.running.insert(*node, child).is_none(), "{node} runs");
        }
    }

    fn log_path(&self, node: u64) -> PathBuf {
        self.path(&format!("node-{node}.log"))
    }

    /// The node's stdout and stderr, across all its restarts.
    pub fn log(&self, node: u64) -> String {
        fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    /// Waits until `status` finds nothing wrong on any running node, except a session that the test
    /// has yet to open. Returns false if a node exited because its address is in use.
    pub fn ready(&mut self) -> bool {
        let nodes: Vec<u64> = self.running.keys().copied().collect();
        let is_ready = nodes.iter().copied().all(|node| {
            wait::until_blocking(&format!("node {node} is ready"), DEADLINE, || {
                let status = self.status(node, &[]);
                let unopened = "is due, but nobody has opened it\n";
                if status.status.success() || code_and_text(&status).1.contains(unopened) {
                    return Ok(true);
                }
                let child = self.running.get_mut(&node).unwrap();
                let Some(ended) = child.try_wait().unwrap() else {
                    return Err(code_and_text(&status).1);
                };
                let log = self.log(node);
                assert!(log.contains("in use"), "node {node} ended, {ended}: {log}");
                Ok(false)
            })
        });
        if is_ready {
            self.wait_for_node_keys(&nodes);
            self.wait_for_first_contacts(&nodes);
        }
        is_ready
    }

    /// A node that started before its peers polls them again a second later. A test may have cut that
    /// link, so this gives up after a while.
    fn wait_for_first_contacts(&self, nodes: &[u64]) {
        let deadline = Instant::now() + Duration::from_secs(3);
        let is_missing_a_peer = |node: &u64| {
            let (_, text) = code_and_text(&self.status(*node, &[]));
            text.contains("CENTRE_UNREACHABLE") && text.contains(" runs")
        };
        while nodes.iter().any(is_missing_a_peer) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Runs `tidemark status` against one node.
    pub fn status(&self, node: u64, more: &[&str]) -> Output {
        let (profile, node) = (self.profile(), node.to_string());
        let mut all = vec!["status", "--profile", &profile, "--node", &node];
        all.extend(["--timeout", "2s"]);
        all.extend(more);
        run(&self.binary, &all)
    }

    /// Runs a command with the operator profile. Returns its exit code and output.
    pub fn operator(&self, arguments: &[&str]) -> (i32, String) {
        let profile = self.profile();
        let mut all = arguments.to_vec();
        all.extend(["--profile", &profile]);
        code_and_text(&run(&self.binary, &all))
    }

    /// Runs an operator's command, and asserts its exit code and that it prints all `words`.
    pub fn expect(&self, args: &[&str], code: i32, words: &[&str]) -> String {
        let (ended, text) = self.operator(args);
        assert_eq!(ended, code, "{args:?}\n{text}");
        for word in words {
            assert!(text.contains(word), "{args:?}: no \"{word}\" in:\n{text}");
        }
        text
    }

    /// Runs a command that needs two approvals, as alice and then bob. Bob's run must print `done`.
    pub fn expect_two_approvals(&self, args: &[&str], code: i32, done: &str) {
        self.expect(args, code, &["1 of 2"]);
        self.expect(&with(args, &["--as", "bob"]), code, &[done]);
    }

    /// Waits until the main line of epoch 1 replicates synchronously to the secondary.
    pub fn wait_until_protected(&self) {
        until("the other centre is relied on", || {
            let (_, text) = self.operator(&["status", "--nodes"]);
            text.contains("main, epoch 1") && !text.contains("DEGRADED")
        });
    }

    /// Whether `node` reports this primary, all six nodes reachable, and no degraded replication.
    pub fn is_healthy(&self, primary: &str, node: &str) -> bool {
        let (_, text) = self.operator(&["status", "--nodes", "--node", node, "--timeout", "2s"]);
        let rows: Vec<Vec<&str>> = text
            .lines()
            .map(|row| row.split_whitespace().collect())
            .collect();
        let has = |start: &[&str]| rows.iter().any(|row| row.starts_with(start));
        let nodes = rows.iter().filter(|row| row.get(3) == Some(&"3/3"));
        has(&[primary, "primary"]) && nodes.count() == 2 && !text.contains("DEGRADED")
    }

    /// Imports the demo accounts, with both operators' approval.
    pub fn import(&self) {
        let file = |name: &str| repository(&format!("deploy/demo/{name}"));
        let (accounts, participants) = (file("accounts.csv"), file("participants.csv"));
        let (accounts, participants) = (accounts.to_str().unwrap(), participants.to_str().unwrap());
        let import = [
            "account",
            "import",
            accounts,
            "--participants",
            participants,
        ];
        self.import_with(&import);
    }

    /// Runs an import command as both operators. Returns the second run's output.
    pub fn import_with(&self, import: &[&str]) -> String {
        self.expect(import, 0, &["1 of 2 operators have approved"]);
        self.expect(
            &[import, &["--as", "bob"]].concat(),
            0,
            &["accounts imported"],
        )
    }

    /// The process id of a running node.
    pub fn process(&self, node: u64) -> u32 {
        self.running.get(&node).expect("it runs").id()
    }

    /// Sends SIGKILL, and waits for the processes to exit.
    pub fn kill(&mut self, nodes: &[u64]) {
        let mut ended = Vec::new();
        for node in nodes {
            let mut child = self.running.remove(node).expect("it runs");
            child.kill().unwrap();
            ended.push(child);
        }
        for mut child in ended {
            child.wait().unwrap();
        }
    }

    /// Sends SIGSTOP to simulate a silent machine failure: connections stay open but get no data.
    pub fn pause(&self, nodes: &[u64]) {
        for node in nodes {
            let process = self.process(*node).to_string();
            let sent = Command::new("kill").args(["-STOP", &process]).status();
            assert!(sent.unwrap().success(), "node {node}");
            // On a busy machine, other threads run on until one of them handles the signal.
            until("every thread of the node has stopped", || {
                let threads = std::fs::read_dir(format!("/proc/{process}/task")).unwrap();
                let stats = threads.flatten().map(|thread| thread.path().join("stat"));
                let mut stats = stats.filter_map(|path| std::fs::read_to_string(path).ok());
                stats.all(|stat| stat.contains(") T "))
            });
        }
    }

    /// Sends SIGTERM and waits for the node to exit. Returns its exit code and log.
    pub fn terminate(&mut self, node: u64) -> (i32, String) {
        let process = self.process(node).to_string();
        let sent = Command::new("kill").args(["-TERM", &process]).status();
        assert!(sent.unwrap().success(), "node {node}");
        self.wait_for_exit(node)
    }

    /// Sends SIGKILL, and restarts the nodes immediately.
    pub fn kill_and_start(&mut self, nodes: &[u64]) {
        self.kill(nodes);
        self.spawn(nodes);
    }

    /// Waits for a node to exit. Returns its exit code and log.
    pub fn wait_for_exit(&mut self, node: u64) -> (i32, String) {
        let mut code = None;
        until("the node ends by itself", || {
            let child = self.running.get_mut(&node).expect("it runs");
            code = child.try_wait().unwrap();
            code.is_some()
        });
        self.running.remove(&node);
        let code = code.and_then(|status| status.code()).unwrap_or(-1);
        (code, self.log(node))
    }

    /// Starts the annex drill.
    pub fn annex(&self) -> RunningCommand {
        self.play(&repository("deploy/drills/annex-1.toml"))
    }

    /// Starts a drill file.
    pub fn play(&self, drill: &Path) -> RunningCommand {
        let report = self.path("report");
        let (drill, report) = (drill.to_str().unwrap(), report.to_str().unwrap());
        self.begin(&["drill", "run", drill, "--report", report])
    }

    /// Runs drill steps that must all pass. Tolerates the drill's overall failure, because these
    /// steps alone cannot satisfy its proofs.
    pub fn run_steps(&self, steps: &[&str]) {
        let folder = tempfile::tempdir().unwrap();
        let text: String = steps
            .iter()
            .map(|step| format!("[[part.step]]\ntitle = \"A step\"\n{step}\n"))
            .collect();
        let (_, printed) = self.play(&drill(folder.path(), &text)).end();
        assert!(
            !printed.contains("FAIL  ") || printed.matches("FAIL  ").count() == 1,
            "{printed}"
        );
        assert_eq!(
            printed.matches("  A step").count(),
            steps.len(),
            "{printed}"
        );
        assert!(!printed.contains("ms  A step\n        "), "{printed}");
    }

    /// Starts an operator's command in the background, and captures its output.
    pub fn begin(&self, arguments: &[&str]) -> RunningCommand {
        let mut command = Command::new(&self.binary);
        command.args(arguments).args(["--profile", &self.profile()]);
        RunningCommand::start(command)
    }
}

/// Writes a drill file with the annex's people and data files, and the given steps.
fn drill(folder: &Path, steps: &str) -> PathBuf {
    let annex = fs::read_to_string(repository("deploy/drills/annex-1.toml")).unwrap();
    let demo = repository("deploy/demo");
    let head = annex
        .split("[[part]]")
        .next()
        .unwrap()
        .replace("../demo", demo.to_str().unwrap());
    let path = folder.join("drill.toml");
    let text = format!("{head}\n[[part]]\ntitle = \"Some steps\"\n{steps}");
    fs::write(&path, text).unwrap();
    path
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            let _gone_already = child.kill();
            let _status = child.wait();
        }
    }
}

/// A background command, such as a drill or a watch, whose output is read line by line.
pub struct RunningCommand {
    child: Child,
    lines: Receiver<String>,
    output_lines: Vec<String>,
}

impl RunningCommand {
    pub fn start(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program runs");
        let (sender, lines) = channel();
        let stdout = child.stdout.take().unwrap();
        let stderr = child.stderr.take().unwrap();
        let stderr_sender = sender.clone();
        std::thread::spawn(move || {
            BufReader::new(stdout)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        std::thread::spawn(move || {
            BufReader::new(stderr)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| stderr_sender.send(line))
        });
        Self {
            child,
            lines,
            output_lines: Vec::new(),
        }
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the command prints a line that contains `step`.
    pub fn until(&mut self, step: &str) {
        self.until_one(&[step]);
    }

    /// Waits until the command prints one of `words`, and returns that word.
    pub fn until_one<'a>(&mut self, words: &[&'a str]) -> &'a str {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    let matched = words.iter().find(|word| line.contains(**word));
                    self.output_lines.push(line);
                    if let Some(matched) = matched {
                        return matched;
                    }
                }
                Err(error) => panic!(
                    "none of {words:?}: {error}\n{}",
                    self.output_lines.join("\n")
                ),
            }
        }
    }

    /// Whether the command has printed `step` so far. Does not block.
    pub fn has_printed(&mut self, step: &str) -> bool {
        self.output_lines.extend(self.lines.try_iter());
        self.output_lines.iter().any(|line| line.contains(step))
    }

    /// Waits for the command to exit. Returns its exit code and all its output.
    pub fn end(mut self) -> (i32, String) {
        let deadline = Instant::now() + 2 * DEADLINE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => self.output_lines.push(line),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {
                    panic!(
                        "the command does not end:\n{}",
                        self.output_lines.join("\n")
                    )
                }
            }
        }
        let code = self.child.wait().unwrap().code().unwrap_or(-1);
        (code, self.output_lines.join("\n"))
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let _gone_already = self.child.kill();
        let _status = self.child.wait();
    }
}
