//! The top-level command line: its commands, and the dispatch to their modules.

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::commands::access::{
    application, audit, caller, canary, institution, log, policy, script,
};
use crate::commands::approval;
use crate::commands::cluster::{
    backup, bench, centre, clock, config, doctor, key, node, status, witness,
};
use crate::commands::directory::{account, login, method, participant, request, revocation, token};
use crate::commands::sessions::{calendar, drill, session};
use crate::commands::setup::{certificate, demo, dev, init, manual, protos, serve};
use crate::exit::Failure;
use crate::render::{Format, Output, document};

mod file_kind;
pub mod help;
pub mod input_files;
mod streams;
pub mod usage;

/// Identity service for two data centres: passkeys, passwords with codes, smartcards, OpenID Connect.
#[derive(Debug, Parser)]
#[command(name = "tidemark", version, propagate_version = true, help_template = help::template())]
#[command(mut_subcommands = streams::declare)]
pub struct Tidemark {
    /// The format of the data on stdout. Progress and errors go to stderr.
    #[arg(long, value_enum, default_value_t, global = true)]
    pub output: Format,
    #[command(subcommand)]
    pub command: Command,
    /// The files that the arguments name.
    #[arg(skip)]
    pub inputs: input_files::InputFiles,
}

impl Tidemark {
    /// Parses the arguments of this process, and assigns its stdin and stdout.
    ///
    /// # Errors
    /// Wrong usage, or the text of `--help` or `--version`.
    pub fn from_process() -> Result<Self, clap::Error> {
        let mut command = Self::command();
        let parsed = Self::parse_with(&mut command);
        match &parsed {
            Ok(flags) if flags.output == Format::Json && !flags.command.is_stream() => {
                document::hold();
            }
            Err(error) if error.use_stderr() => usage::assign_stdout(&command),
            Ok(_) | Err(_) => {}
        }
        parsed
    }

    fn parse_with(command: &mut clap::Command) -> Result<Self, clap::Error> {
        let matches = command.try_get_matches_from_mut(std::env::args_os())?;
        streams::assign(command, &matches)?;
        let inputs = input_files::InputFiles::collect(command, &matches);
        let flags = Self::from_arg_matches(&matches).map_err(|error| error.format(command))?;
        Ok(Self { inputs, ..flags })
    }
}

/// The top-level commands. `help::GROUPS` orders them in `--help`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a cluster: certificates, keys and configuration for each node.
    #[command(after_help = "Examples:\n  tidemark init --dir cluster --timetable \
         timetable.toml\n  tidemark init --dir trial --nodes 1 --always-open --operators \
         alice,bob,carol")]
    Init(Box<init::InitCommand>),
    /// Run one node.
    #[command(after_help = "Example:\n  tidemark serve --config cluster/nodes/1/node.toml")]
    Serve(serve::Serve),
    /// Run the web portal: login pages and the administrators' console.
    #[command(
        after_help = "Examples:\n  tidemark portal --config portal.toml --init cluster/profile.toml\n  tidemark portal --config portal.toml"
    )]
    Portal(crate::commands::setup::portal::Portal),
    /// Run a complete drill on a temporary six-node cluster.
    #[command(
        after_help = "Examples:\n  tidemark demo --report evidence\n  tidemark demo --disaster"
    )]
    Demo(demo::Demo),
    /// Run a throwaway service for developing and testing front ends.
    #[command(
        after_help = "Examples:\n  tidemark dev\n  tidemark dev --port 0 --output json\n  curl -X POST http://127.0.0.1:8401/drill/begin"
    )]
    Dev(dev::Dev),
    /// Log in as a person, or set up their two-factor authentication.
    #[command(
        after_help = "Examples:\n  tidemark login C00001U1\n  tidemark login C00001A1 --portal \
         administrators --set-up"
    )]
    Login(login::Login),
    /// Show whether people can log in, whether the data is protected, and what to do.
    #[command(after_help = "Example:\n  tidemark status --nodes")]
    Status(status::args::Status),
    /// Check the cluster for problems and suggest fixes.
    #[command(
        after_help = "Examples:\n  tidemark doctor\n  tidemark doctor --support-archive support.zip"
    )]
    Doctor(doctor::args::Doctor),
    /// List outages, takeovers, drills and other past events, and who ordered them.
    #[command(
        after_help = "Examples:\n  tidemark history\n  tidemark history --from 2023-06-01 --output csv"
    )]
    History(audit::history::History),
    /// Print the cluster's whole configuration, one sorted line per setting, for diff.
    #[command(after_help = "Example:\n  tidemark config > production.txt")]
    Config(crate::args::Connection),
    /// Rehearse a failover on a cluster in service, and verify the signed evidence.
    #[command(subcommand)]
    Drill(drill::args::Drill),
    /// Open, close, roll over or abandon an online session.
    #[command(subcommand)]
    Session(session::args::Session),
    /// Switch over, fail over, or reinstate a data centre.
    #[command(subcommand)]
    Centre(centre::args::Centre),
    /// List, add, remove or replace nodes.
    #[command(subcommand)]
    Node(node::args::Node),
    /// Run, add, replace, remove or override the witness.
    Witness(witness::args::Witness),
    /// Check, show or set the timetable and holidays.
    #[command(subcommand)]
    Calendar(calendar::args::Calendar),
    /// Repair the cluster's clock after the machines' clocks were wrong.
    #[command(subcommand)]
    Clock(clock::args::Clock),
    /// Create, change, import and list accounts, and track who has set up.
    #[command(subcommand)]
    Account(account::args::Account),
    /// Turn login methods on or off, and schedule the end of smartcards.
    #[command(subcommand)]
    Method(method::args::Method),
    /// Manage participant firms, and enrol them for sessions.
    #[command(subcommand)]
    Participant(participant::args::Participant),
    /// Show or load the revocation lists for smartcards.
    #[command(subcommand)]
    Revocation(revocation::args::Revocation),
    /// Approve or reject pending change requests.
    #[command(subcommand)]
    Request(request::args::Request),
    /// List, inspect, end or watch access tokens.
    #[command(subcommand)]
    Token(token::args::Token),
    /// Show or set the security policy.
    #[command(subcommand)]
    Policy(policy::args::Policy),
    /// Show or set the institution's name, languages and applications.
    #[command(subcommand)]
    Institution(institution::InstitutionCommand),
    /// List and rotate encryption and signing keys.
    #[command(subcommand)]
    Key(key::args::Key),
    /// Take, verify, compare or restore backups.
    #[command(subcommand)]
    Backup(backup::args::Backup),
    /// Measure throughput and latency, or password hashing speed.
    #[command(subcommand)]
    Bench(bench::args::Bench),
    /// Print a shell completion script.
    #[command(after_help = "Example:\n  tidemark completions bash")]
    Completions(Completions),
    /// Write a man page for every command.
    #[command(after_help = "Example:\n  tidemark manual --dir man/man1")]
    Manual(manual::Manual),
    /// Write the gRPC definitions, those of error details, and the service config for clients.
    #[command(after_help = "Example:\n  tidemark protos --dir proto")]
    Protos(protos::Protos),
    /// Verify, export, list or watch the audit trail.
    #[command(subcommand)]
    Audit(audit::args::Audit),
    /// List or sign the operations that wait for a second operator.
    #[command(subcommand)]
    Approval(approval::args::Approval),
    /// Register or retire operators, front ends, back ends and scripts.
    #[command(subcommand)]
    Caller(caller::args::Caller),
    /// Register applications: OpenID Connect clients, roles and access rules.
    #[command(subcommand)]
    Application(application::args::Application),
    /// Grant scripts permission to run session operations.
    #[command(subcommand)]
    Script(script::args::Script),
    /// Enable or disable the accounts with which drills test logins.
    #[command(subcommand)]
    Canary(canary::Canary),
    /// Issue and renew certificates, rotate CAs, or read a smartcard's card number.
    #[command(subcommand)]
    Certificate(certificate::args::Certificate),
    /// Export the Raft log, or list or replay an exported log.
    #[command(subcommand)]
    Log(log::args::Log),
}

/// Flags of `completions`.
#[derive(Debug, Clone, Args)]
pub struct Completions {
    /// The shell to generate the script for.
    pub shell: clap_complete::Shell,
}

impl Command {
    pub(crate) async fn run(self, output: Output) -> Result<(), Failure> {
        // Checked first, so that no change is made whose result cannot be printed.
        if output.csv() && !self.prints_list() {
            let what = "this command has no CSV output";
            return Err(Failure::usage(what).next("use --output table or json"));
        }
        match self {
            Self::Init(flags) => init::run(&flags, output),
            Self::Serve(flags) => Box::pin(serve::run(&flags, output)).await,
            Self::Portal(flags) => {
                Box::pin(crate::commands::setup::portal::run(&flags, output)).await
            }
            Self::Demo(flags) => Box::pin(demo::run(&flags, output)).await,
            Self::Dev(flags) => Box::pin(dev::run(&flags, output)).await,
            Self::Login(flags) => Box::pin(login::run(&flags, output)).await,
            Self::Status(flags) => status::run(&flags, output).await,
            Self::Doctor(flags) => Box::pin(doctor::run(&flags, output)).await,
            Self::History(flags) => Box::pin(audit::history::run(&flags, output)).await,
            Self::Config(flags) => Box::pin(config::run(&flags, output)).await,
            Self::Drill(flags) => Box::pin(drill::run(&flags, output)).await,
            Self::Session(flags) => Box::pin(session::run(&flags, output)).await,
            Self::Calendar(flags) => calendar::run(&flags, output).await,
            Self::Clock(flags) => clock::run(&flags, output).await,
            Self::Account(flags) => account::run(&flags, output).await,
            Self::Request(flags) => request::run(&flags, output).await,
            Self::Policy(flags) => policy::run(&flags, output).await,
            Self::Institution(flags) => institution::run(&flags, output).await,
            Self::Centre(flags) => centre::run(&flags, output).await,
            Self::Node(flags) => node::run(&flags, output).await,
            Self::Witness(flags) => Box::pin(witness::run(flags, output)).await,
            Self::Key(flags) => key::run(&flags, output).await,
            Self::Backup(flags) => backup::run(&flags, output).await,
            Self::Bench(flags) => Box::pin(bench::run(&flags, output)).await,
            Self::Completions(flags) => {
                output.completions(flags.shell, Tidemark::command());
                Ok(())
            }
            Self::Manual(flags) => manual::run(&flags, Tidemark::command(), output),
            Self::Protos(flags) => protos::run(&flags, output),
            Self::Audit(flags) => audit::run(&flags, output).await,
            Self::Approval(flags) => Box::pin(approval::run(&flags, output)).await,
            Self::Caller(flags) => Box::pin(caller::run(&flags, output)).await,
            Self::Application(flags) => Box::pin(application::run(&flags, output)).await,
            Self::Canary(flags) => Box::pin(canary::run(&flags, output)).await,
            Self::Script(flags) => Box::pin(script::run(&flags, output)).await,
            Self::Certificate(flags) => certificate::run(&flags, output).await,
            Self::Log(flags) => log::run(&flags, output).await,
            Self::Method(flags) => method::run(&flags, output).await,
            Self::Participant(flags) => participant::run(&flags, output).await,
            Self::Revocation(flags) => revocation::run(&flags, output).await,
            Self::Token(flags) => token::run(&flags, output).await,
        }
    }

    /// Whether the command prints a list, and so supports `--output csv`.
    fn prints_list(&self) -> bool {
        matches!(
            self,
            Self::Account(
                account::args::Account::Readiness(_)
                    | account::args::Account::Reviews(_)
                    | account::args::Account::Person(
                        account::person_args::AccountCommand::List(_)
                            | account::person_args::AccountCommand::Authenticators(_)
                    )
            ) | Self::Application(application::args::Application::List(_))
                | Self::Approval(approval::args::Approval::List(_))
                | Self::Audit(audit::args::Audit::List(_))
                | Self::Calendar(calendar::args::Calendar::Lint(_))
                | Self::Caller(caller::args::Caller::List(_))
                | Self::Doctor(_)
                | Self::Drill(drill::args::Drill::List(_))
                | Self::History(_)
                | Self::Key(key::args::Key::List(_))
                | Self::Log(log::args::Log::List(_))
                | Self::Node(node::args::Node::List(_))
                | Self::Participant(participant::args::Participant::List(_))
                | Self::Request(request::args::Request::List(_))
                | Self::Revocation(revocation::args::Revocation::Show(_))
                | Self::Script(script::args::Script::List(_))
                | Self::Session(session::args::Session::List(_))
                | Self::Token(token::args::Token::List(_))
        ) || matches!(self, Self::Account(account::args::Account::Remind(flags)) if flags.change.dry_run)
            || matches!(self, Self::Calendar(calendar::args::Calendar::Show(flags)) if !flags.timetable)
    }

    /// Whether stdout cannot wait for the command's end, or is not JSON. A demo that keeps running
    /// prints its document first.
    fn is_stream(&self) -> bool {
        self.is_watch()
            || matches!(self, Self::Completions(_) | Self::Dev(_))
            || matches!(self, Self::Demo(flags) if flags.keep || flags.serve)
    }

    /// Whether the command only prints, until it is stopped.
    pub(crate) fn is_watch(&self) -> bool {
        matches!(
            self,
            Self::Audit(audit::args::Audit::Watch(_)) | Self::Token(token::args::Token::Watch(_))
        ) || matches!(self, Self::Status(flags) if flags.watch)
    }
}

#[cfg(test)]
mod tests;
