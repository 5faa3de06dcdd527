//! Runs scenarios against one build of the binary, to record facts or to check recorded ones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read as _, Seek as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use super::facts::{self, Facts};
use super::people::People;
use super::portal::PortalVisit;
use super::scenario::{Scenario, Step};
use super::stored::{LineDigests, NODES};
use super::upgrade_steps::{CheckedNames, UpgradeSteps};
use super::{copy_files, files_below, read, releases};
use crate::cluster::{Cluster, code_and_text, free_ports};
use crate::portal::http::Server;

/// The time limit for retrying a step marked `~`.
const RETRY_DEADLINE: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The maximum number of runs of a `@repeat-until-snapshot` command.
const FILL_ROUNDS_MAX: usize = 200;
/// The commands that create or rebuild a node's state, or decode its log or its audit records, and so
/// need the nodes' own version.
const NODE_COMMANDS: [&[&str]; 12] = [
    &["init"],
    &["serve"],
    &["log", "list"],
    &["log", "replay"],
    &["backup", "verify"],
    &["backup", "restore"],
    &["backup", "export"],
    &["audit", "export"],
    &["audit", "verify"],
    &["centre", "report"],
    &["drill", "start"],
    &["drill", "verify"],
];

/// A cluster folder, its processes and clients, and the variables that steps have set.
pub(super) struct Runner {
    pub(super) people: People,
    portal: Option<PortalVisit>,
    witnesses: Vec<Server>,
    pub(super) cluster: Cluster,
    pub(super) variables: BTreeMap<String, String>,
    /// The last release's binary, which runs the operators' commands in place of the nodes' binary.
    pub(super) client: Option<PathBuf>,
    /// The result of the last `@digests`.
    pub(super) digests: Vec<LineDigests>,
    /// The stdin of the next command.
    input: String,
    last_output: Option<Output>,
}

impl Runner {
    /// A runner in a new folder that holds a copy of `inputs`.
    pub(super) fn new(binary: &Path, inputs: &Path) -> Self {
        let cluster = Cluster::empty(binary);
        copy_files(inputs, &cluster.parent().join("inputs"));
        Self {
            people: People::new(),
            portal: None,
            witnesses: Vec::new(),
            cluster,
            variables: BTreeMap::new(),
            client: None,
            digests: Vec::new(),
            input: String::new(),
            last_output: None,
        }
    }

    /// Runs a scenario file and returns it with the facts that each step produced.
    ///
    /// Panics if a step ends with another exit code or lacks a fact that the file lists, unless a
    /// later release than the file's gives an upgrade step for that.
    pub(super) fn run(&mut self, path: &Path) -> Scenario {
        let release = releases().into_iter().find(|one| path.starts_with(one));
        let upgrade = release.map(|release| UpgradeSteps::since(&release));
        self.run_with(path, &upgrade.unwrap_or_default())
    }

    pub(super) fn run_with(&mut self, path: &Path, upgrade: &UpgradeSteps) -> Scenario {
        let mut scenario = Scenario::read(path);
        let mut names = CheckedNames {
            recorded: scenario.names(),
            gone: BTreeSet::new(),
        };
        for step in &mut scenario.steps {
            let began = Instant::now();
            let mut failures = BTreeSet::new();
            step.facts = loop {
                let (facts, gone) = self.attempt(step);
                let faults = gone.iter().filter(|(name, _)| !upgrade.covers(name));
                let faults: String = faults
                    .map(|(name, text)| format!("`{name}`\n") + text)
                    .collect();
                if faults.is_empty() {
                    // A command that fails loses its facts too, but they need no steps of their own.
                    if step
                        .outcome_name()
                        .is_some_and(|name| gone.contains_key(&name))
                    {
                        let lost = step.facts.iter().map(|fact| step.fact_name(fact));
                        names.gone.extend(lost.filter(|name| upgrade.covers(name)));
                    }
                    names.gone.extend(gone.into_keys());
                    break facts;
                }
                failures.insert(faults);
                // Show all failures: a retry may fail only because an earlier attempt took effect.
                assert!(
                    step.line.starts_with('~') && began.elapsed() < RETRY_DEADLINE,
                    "{}: `{}`: gone without an upgrade step:\n{}",
                    path.display(),
                    step.line,
                    Vec::from_iter(failures).join("\n")
                );
                std::thread::sleep(RETRY_PAUSE);
            };
            // Shown on failure. If a client panics, the failing step follows the last one printed.
            eprintln!("{:>6} ms  {}", began.elapsed().as_millis(), step.line);
        }
        // The last release's CLI still prints what this build has dropped.
        if self.client.is_none() {
            upgrade.assert_match(&names, path);
        }
        scenario
    }

    /// Returns the step's facts, and the name of each recorded result that is gone, with any details.
    fn attempt(&mut self, step: &Step) -> (Facts, BTreeMap<String, String>) {
        let words = step.words().into_iter().map(|word| self.expand(word));
        let words: Vec<String> = words.collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let outcome = match words[..] {
            [] => Ok(Facts::new()),
            [directive @ ("@prints" | "@omits"), ref parts @ ..] => {
                let (_, text) = code_and_text(self.last_output.as_ref().unwrap());
                let has_all = |line: &str| parts.iter().all(|part| line.contains(*part));
                let is_expected = text.lines().any(has_all) == (directive == "@prints");
                is_expected.then(Facts::new).ok_or(text)
            }
            [first, ..] if first.starts_with('@') => Ok(self.directive(&words)),
            [expected, ref arguments @ ..] => self.command(expected, arguments),
        };
        match outcome {
            Ok(found) => {
                let missing = facts::missing(&step.facts, &found).into_iter();
                let gone = missing.map(|fact| (step.fact_name(fact), String::new()));
                let gone = gone.collect();
                (found, gone)
            }
            Err(text) => {
                let gone = BTreeMap::from([(step.outcome_name().unwrap(), text)]);
                (Facts::new(), gone)
            }
        }
    }

    fn expand(&self, word: &str) -> String {
        match word.split_once('$') {
            Some(("", name)) => self.variables[name].clone(),
            Some((path, name)) => {
                let id = self.variables[name].rsplit('/').next().unwrap();
                format!("{path}{id}")
            }
            None => word.to_owned(),
        }
    }

    fn command(&mut self, expected: &str, arguments: &[&str]) -> Result<Facts, String> {
        let output = self.execute(arguments);
        let output = &*self.last_output.insert(output);
        let (code, text) = code_and_text(output);
        let expected_code = expected.trim_start_matches(['~', '=', '-']);
        if !expected_code.split('|').any(|one| one.parse() == Ok(code)) {
            return Err(format!("exit code {code}, not {expected_code}\n{text}"));
        }
        let found = if expected.contains('=') {
            facts::values(output)
        } else if expected.contains('-') {
            Facts::new()
        } else {
            facts::keys(output)
        };
        Ok(found)
    }

    /// Runs the binary in the folder that holds `cluster/` and `inputs/`.
    fn execute(&mut self, arguments: &[&str]) -> Output {
        let is_for_nodes = NODE_COMMANDS.iter().any(|one| arguments.starts_with(one))
            || arguments.contains(&"--archives");
        let client = self.client.as_deref().filter(|_| !is_for_nodes);
        let mut command = Command::new(client.unwrap_or(self.cluster.binary()));
        command.args(arguments);
        if !arguments.contains(&"--output") {
            command.args(["--output", "json"]);
        }
        let mut input = tempfile::tempfile().unwrap();
        let text = std::mem::take(&mut self.input);
        input.write_all(text.as_bytes()).unwrap();
        input.rewind().unwrap();
        command
            .current_dir(self.folder())
            .env("TIDEMARK_PROFILE", "cluster/profile.toml")
            .stdin(input)
            .output()
            .unwrap()
    }

    /// The working directory of commands.
    pub(super) fn folder(&self) -> &Path {
        self.cluster.parent()
    }

    fn directive(&mut self, words: &[&str]) -> Facts {
        let folder = self.folder().to_owned();
        match *words {
            ["@port"] => {
                let port = free_ports().to_string();
                self.variables.insert("PORT".to_owned(), port);
            }
            ["@start", ref nodes @ ..] => self.cluster.spawn(&numbers(nodes)),
            ["@kill", ref nodes @ ..] => self.cluster.kill(&numbers(nodes)),
            ["@address"] => {
                let address = testkit::ports::free_address().to_string();
                self.variables.insert("ADDRESS".to_owned(), address);
            }
            ["@witness", path] => {
                let serve = ["witness", "serve", "--config", "witness.toml"];
                let witness = Server::start_with(self.cluster.binary(), &folder.join(path), &serve);
                self.witnesses.push(witness);
            }
            ["@kill-witnesses"] => self.witnesses.clear(),
            ["@prepend", file, line] => {
                let path = folder.join(file);
                fs::write(&path, format!("{line}\n{}", read(&path))).unwrap();
            }
            ["@digests"] => self.digests = self.people.digests(&NODES),
            ["@digests", ref nodes @ ..] => self.digests = self.people.digests(&numbers(nodes)),
            ["@let", name, value] => drop(self.variables.insert(name.into(), value.into())),
            ["@folder", path] => fs::create_dir_all(folder.join(path)).unwrap(),
            ["@stdin", ref lines @ ..] => self.input = lines.join("\n") + "\n",
            ["@remove", ref paths @ ..] => {
                for path in paths.iter().map(|path| folder.join(path)) {
                    let removed = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
                    removed.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
                }
            }
            ["@portal", ref arguments @ ..] => {
                self.portal = Some(PortalVisit::start(
                    self.cluster.binary(),
                    &folder,
                    arguments,
                ));
            }
            ["@get" | "@post" | "@submit" | "@mailed", ..] => {
                let portal = self.portal.as_mut().expect("@portal comes first");
                return portal.run_directive(words, &self.people.runtime, &mut self.variables);
            }
            ["@pause", node] => self.cluster.pause(&[node.parse().unwrap()]),
            ["@set", name, pointer] => {
                let document = &facts::documents(self.last_output.as_ref().unwrap())[0];
                let value = document.pointer(pointer);
                let value = value.unwrap_or_else(|| panic!("no {pointer} in {document}"));
                let text = value.as_str().map_or_else(|| value.to_string(), Into::into);
                self.variables.insert(name.to_owned(), text);
            }
            ["@save", file] => {
                let stdout = &self.last_output.as_ref().unwrap().stdout;
                fs::write(folder.join(file), stdout).unwrap();
            }
            ["@copy", from, to] => {
                // Renamed into place, because a running node may be reading the target.
                let (temporary, to) = (folder.join("copy.tmp"), folder.join(to));
                fs::copy(folder.join(from), &temporary).unwrap();
                fs::create_dir_all(to.parent().unwrap()).unwrap();
                fs::rename(temporary, to).unwrap();
            }
            // The folders of restore drills are named by their time.
            ["@copy-last-bundle", from, to] => {
                let mut files = files_below(&folder.join(from));
                files.retain(|file| file.ends_with("evidence.tmk"));
                fs::copy(files.last().unwrap(), folder.join(to)).unwrap();
            }
            ["@metrics", node] => return facts::metrics(&self.scrape(node)),
            ["@repeat-until-snapshot", node, ref arguments @ ..] => self.fill(node, arguments),
            _ => self
                .people
                .run_directive(words, &folder, &mut self.variables),
        }
        Facts::new()
    }

    fn scrape(&self, node: &str) -> String {
        let config = read(&self.cluster.path(&format!("nodes/{node}/node.toml")));
        let config: toml::Table = config.parse().unwrap();
        let address = config["listen"]["metrics"].as_str().unwrap();
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(RETRY_DEADLINE)).unwrap();
        let request = b"GET /metrics HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n";
        stream.write_all(request).unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        page
    }

    /// Repeats a command until the node has written a snapshot.
    fn fill(&mut self, node: &str, arguments: &[&str]) {
        let snapshots = self.cluster.path(&format!("nodes/{node}/data/snapshots"));
        for _ in 0..FILL_ROUNDS_MAX {
            if snapshots.exists() && !files_below(&snapshots).is_empty() {
                return;
            }
            self.command("0", arguments).unwrap();
        }
        panic!("node {node} wrote no snapshot");
    }
}

fn numbers(nodes: &[&str]) -> Vec<u64> {
    nodes.iter().map(|node| node.parse().unwrap()).collect()
}
