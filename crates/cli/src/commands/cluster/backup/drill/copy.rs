//! The temporary cluster of a restore drill: one node in each centre, on loopback.
//!
//! The nodes run in the runner's process, so that none outlives a kill. Their configuration is the
//! default one: it has no mail relay, fence hook, witness or source of revocation lists.

use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use domain::State;
use futures::future::select_all;
use server::node::{Environment, Node};
use tokio::task::JoinSet;

use super::super::args::Restore;
use crate::args::Connection;
use crate::bootstrap::Plan;
use crate::commands::setup::{serve, stop};
use crate::exit::{Exit, Failure, file_failure};
use crate::poll::{Poller, timed_out};
use crate::render::local_time;

/// One more than any policy's `approvals`, which `two_operator_waivers` needs. The backup's policy
/// does not decide this, because a held change may have raised it.
const OPERATORS: usize = 9;
/// Four listeners for each of two nodes.
const PORTS: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The limit for loading the state, whose time grows with the accounts.
const LOAD_LIMIT: Duration = Duration::from_secs(3_600);
const GRANT_MS: u64 = 24 * 3_600_000;
const REASON: &str = "restore drill";

#[derive(Parser)]
struct RestoreCommand {
    #[command(flatten)]
    flags: Restore,
}

/// The copy's folder and its callers.
pub(super) struct DrillCopy {
    folder: PathBuf,
    /// The id of its front end, back end and script, and the start of its operators' ids. It is
    /// random, so that no hold or deletion in the backup can apply to it.
    caller: String,
    /// They keep the nodes' ports free while the copy is written.
    ports: Vec<TcpListener>,
}

impl DrillCopy {
    pub(super) fn reserve(folder: PathBuf) -> Result<Self, Failure> {
        let ports = (0..PORTS).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let ports = ports.collect::<Result<_, _>>();
        Ok(Self {
            folder,
            caller: format!("drill-{:.8}", uuid::Uuid::new_v4().to_string()),
            ports: ports
                .map_err(|error| file_failure("listen on", Path::new("127.0.0.1"), &error))?,
        })
    }

    pub(super) fn release_ports(mut self) -> Self {
        self.ports.clear();
        self
    }

    pub(super) fn caller(&self) -> &str {
        &self.caller
    }

    pub(super) fn profile(&self) -> PathBuf {
        self.folder.join("profile.toml")
    }

    fn configs(&self) -> impl Iterator<Item = PathBuf> {
        let folders = ["nodes/1", "nodes/2"].map(|node| self.folder.join(node));
        let folders = folders.into_iter().filter(|folder| folder.is_dir());
        folders.map(|folder| folder.join("node.toml"))
    }

    fn operator(&self, number: usize) -> String {
        format!("{}-{number}", self.caller)
    }

    /// The flags with which an operator would restore this copy.
    pub(super) fn restore_flags(
        &self,
        file: &Path,
        keys: &Path,
        audit: &[PathBuf],
    ) -> Result<Restore, Failure> {
        let operators = Vec::from_iter((0..OPERATORS).map(|number| self.operator(number)));
        let line = format!(
            "restore FILE --keys FILE --init DIR --reason drill --nodes 1 --no-health --no-metrics \
             --by {} --operators {}",
            self.operator(0),
            operators.join(",")
        );
        let parsed = RestoreCommand::try_parse_from(line.split(' '));
        let parsed = parsed.map_err(|error| Failure::internal(error.to_string()))?;
        Ok(Restore {
            file: file.to_owned(),
            keys: keys.to_owned(),
            audit: audit.to_vec(),
            init: self.folder.clone(),
            ..parsed.flags
        })
    }

    /// Moves the nodes to the reserved ports, and adds a front end and a back end for the check.
    pub(super) fn adjust(&self, plan: &mut Plan) {
        let listeners = plan.nodes.iter_mut().flat_map(|node| &mut node.listen);
        for (listener, address) in
            listeners.zip(self.ports.iter().flat_map(TcpListener::local_addr))
        {
            *listener = address.into();
        }
        plan.front_ends.extend(self.caller.parse().ok());
        plan.back_ends.extend(self.caller.parse().ok());
    }

    /// Registers a script that may use canaries, and returns its connection.
    pub(super) async fn admit_script(
        &self,
        nodes: &CopyNodes,
        limit: Duration,
    ) -> Result<Connection, Failure> {
        let (name, state) = (self.caller.as_str(), nodes.state()?);
        let issue =
            ["certificate", "issue", &format!("script/{name}"), "--dir"].map(OsString::from);
        call(&[&issue[..], &[self.folder.clone().into()]].concat(), limit).await?;
        let certificate = self.folder.join(format!("scripts/{name}.pem"));
        let register = ["caller".into(), "register".into(), certificate.into()];
        self.approve(&state, &register, limit).await?;
        let until = local_time::format(state.header().clock.plus(GRANT_MS));
        let grant = [
            "script", "grant", name, "--act", "canary", "--until", &until,
        ];
        self.approve(&state, &grant.map(OsString::from), limit)
            .await?;
        if !domain::access::canary::is_enabled(&state) {
            self.approve(&state, &["canary".into(), "enable".into()], limit)
                .await?;
        }
        Ok(Connection {
            profile: self.folder.join(format!("scripts/{name}.profile.toml")),
            operator: None,
            node: None,
            timeout: limit,
        })
    }

    /// Lets people log in at the copy, also outside the hours of the backup's timetable.
    pub(super) async fn open_for_people(
        &self,
        nodes: &CopyNodes,
        limit: Duration,
    ) -> Result<(), Failure> {
        let is_open = |state: &State| {
            let open = state.open_session(state.header().clock);
            open.is_ok_and(|plan| {
                plan.session.purpose == domain::schedule::calendar::Purpose::Business
            })
        };
        let state = nodes.state()?;
        if is_open(&state) {
            return Ok(());
        }
        let (path, zone) = (
            self.folder.join("always-open.toml"),
            state.calendar().zone.name(),
        );
        let written = fs::write(&path, format!("zone = \"{zone}\"\nalways_open = true\n"));
        written.map_err(|error| file_failure("write", &path, &error))?;
        let set = [
            "calendar".into(),
            "set".into(),
            path.into(),
            "--reopen".into(),
        ];
        self.approve(&state, &set, limit).await?;
        nodes
            .until("the copy to open a session", limit, is_open)
            .await
    }

    /// Runs a command as each of as many operators as the policy requires.
    async fn approve(
        &self,
        state: &State,
        command: &[OsString],
        limit: Duration,
    ) -> Result<(), Failure> {
        for number in (0..OPERATORS).take(state.policy().approvals as usize) {
            let flags = [
                "--as",
                &self.operator(number),
                "--reason",
                REASON,
                "--profile",
            ];
            let flags = flags.map(OsString::from);
            call(&[command, &flags, &[self.profile().into()]].concat(), limit).await?;
        }
        Ok(())
    }
}

/// Runs this binary. In a process of its own, a command cannot mix its output or its state with the
/// runner's.
async fn call(arguments: &[OsString], limit: Duration) -> Result<(), Failure> {
    let binary = std::env::current_exe().map_err(|error| {
        Failure::internal(format!("cannot locate the tidemark binary: {error}"))
    })?;
    let name =
        Vec::from_iter(arguments.iter().take(2).map(|word| word.to_string_lossy())).join(" ");
    let mut command = tokio::process::Command::new(&binary);
    command.args(arguments).stdin(Stdio::null());
    // These variables are meant for production, such as its profile.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"TIDEMARK_") {
            command.env_remove(name);
        }
    }
    let ended = tokio::time::timeout(limit, command.kill_on_drop(true).output()).await;
    let ended =
        ended.map_err(|_| Failure::pre_check(format!("tidemark {name} did not end in time")))?;
    let ended = ended.map_err(|error| file_failure("run", &binary, &error))?;
    let is_done = |exit: Exit| ended.status.code() == Some(exit.code().into());
    if [Exit::Done, Exit::Loss, Exit::Already]
        .into_iter()
        .any(is_done)
    {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&ended.stderr);
    let cause = stderr.lines().find(|line| line.starts_with("error"));
    let cause = cause.map_or_else(|| ended.status.to_string(), str::to_owned);
    Err(Failure::pre_check(format!(
        "the copy refused tidemark {name}: {cause}"
    )))
}

/// The copy's nodes. [`Self::stop`] also ends those that are still starting.
#[derive(Default)]
pub(super) struct CopyNodes {
    starting: JoinSet<Result<Node, Failure>>,
    running: Vec<Node>,
    data_folders: Vec<PathBuf>,
}

impl CopyNodes {
    /// Starts the nodes, and waits until each has applied the restore.
    pub(super) async fn start(&mut self, copy: &DrillCopy, limit: Duration) -> Result<(), Failure> {
        for path in copy.configs() {
            let config = serve::read(&path)?;
            self.data_folders.push(config.data.clone());
            // Nobody must be able to start a leftover copy with `serve`, which would not isolate it.
            fs::remove_file(&path).map_err(|error| file_failure("delete", &path, &error))?;
            let environment = Environment {
                is_drill_copy: true,
                ..Environment::default()
            };
            let started = Box::pin(Node::start_in(config, environment));
            self.starting.spawn(async {
                let started = tokio::time::timeout(LOAD_LIMIT, started).await;
                let late = |_| Failure::pre_check("a node did not start within an hour");
                started.map_err(late)?.map_err(serve::not_started)
            });
        }
        while let Some(started) = self.starting.join_next().await {
            let started = started.map_err(|error| Failure::internal(error.to_string()))?;
            self.running.push(started?);
        }
        self.running.sort_by_key(|node| node.lines().id());
        let is_restored = |state: &State| state.founding().is_some();
        tokio::select! {
            fault = self.failed() => Err(fault),
            result = self.until("the copy to apply the restore", limit, is_restored) => result,
        }
    }

    async fn until(
        &self,
        what: &str,
        limit: Duration,
        holds: impl Fn(&State) -> bool,
    ) -> Result<(), Failure> {
        let mut poller = Poller::new(limit, POLL_INTERVAL);
        while poller.tick().await {
            if self.states().iter().all(|state| holds(state)) {
                return Ok(());
            }
        }
        Err(Failure::pre_check(timed_out(what, None).what).next("allow more time with --settle"))
    }

    /// Each node's main line.
    pub(super) fn states(&self) -> Vec<Arc<State>> {
        Vec::from_iter(self.running.iter().map(|node| node.lines().main().state()))
    }

    pub(super) fn state(&self) -> Result<Arc<State>, Failure> {
        let first = self.states().into_iter().next();
        first.ok_or_else(|| Failure::internal("the copy has no node"))
    }

    /// Returns once a node has stopped by itself, as it does on a full disk.
    pub(super) async fn failed(&self) -> Failure {
        if self.running.is_empty() {
            return Failure::internal("the copy has no node");
        }
        let (fault, ..) = select_all(self.running.iter().map(|node| Box::pin(node.failed()))).await;
        Failure::pre_check(format!("a node of the copy stopped: {fault}"))
    }

    /// Returns once no store is open, so that nothing writes to the folder after it is erased.
    pub(super) async fn stop(mut self) {
        // A new node waits for its peer, which may have failed.
        self.starting.abort_all();
        while let Some(started) = self.starting.join_next().await {
            self.running.extend(started.ok().and_then(Result::ok));
        }
        stop::cluster(self.running).await;
        stop::wait_until_closed(&self.data_folders).await;
    }
}
