//! The `tidemark` command: it founds clusters, runs nodes, and is what operators work with.
//! Nothing here decides anything about accounts or sessions; that is the nodes'. Data goes to
//! stdout, talk to stderr, and the exit codes are an interface.

#![allow(
    missing_docs,
    reason = "clap prints the doc comment of a flattened field as help"
)]

pub mod approval;
pub mod args;
pub mod bench;
pub mod bootstrap;
pub mod commands;
pub mod drill;
pub mod exit;
pub mod import;
mod interrupt;
pub mod logging;
pub mod operator;
pub mod profile;
pub mod render;

use args::{Tidemark, Verb};
use exit::{Exit, Failure};
use render::{Output, stdout};

/// Does what the flags say, and says how it ended.
#[consensus::boxed(?Send)]
pub async fn run(flags: Tidemark) -> Exit {
    let output = Output::new(flags.output);
    let is_watch = flags.verb.is_watch();
    let result = tokio::select! {
        result = act(flags.verb, output) => result,
        () = stdout::closed(), if is_watch => Ok(()),
    };
    let exit = report(result, output);
    let Some(failure) = stdout::failure() else {
        return exit;
    };
    output.failure(&failure);
    // The command's own failure is the more important one.
    if exit == Exit::Done {
        failure.exit
    } else {
        exit
    }
}

fn report(result: Result<(), Failure>, output: Output) -> Exit {
    match result {
        Ok(()) if operator::was_degraded() => {
            output.talk(
                "committed, not protected: the secondary centre does not confirm, and the change \
                 is lost if the primary is lost now\n  next: tidemark status",
            );
            Exit::Loss
        }
        Ok(()) => {
            if operator::was_unconfirmed() {
                output.talk(operator::SHOWN_AS_THERE);
            }
            Exit::Done
        }
        Err(failure) => {
            output.failure(&failure);
            failure.exit
        }
    }
}

async fn act(verb: Verb, output: Output) -> Result<(), Failure> {
    // Said before anything is asked for: a change is not made for an answer that cannot be shown.
    if output.csv() && !verb.prints_list() {
        let what = "this command has no CSV";
        return Err(Failure::usage(what).next("use --output table or json"));
    }
    match verb {
        Verb::Init(flags) => commands::setup::init::run(&flags, output),
        Verb::Serve(flags) => Box::pin(commands::setup::serve::run(&flags, output)).await,
        Verb::Demo(flags) => Box::pin(commands::setup::demo::run(&flags, output)).await,
        Verb::Status(flags) => commands::cluster::status::run(&flags, output).await,
        Verb::Doctor(flags) => Box::pin(commands::cluster::doctor::run(&flags, output)).await,
        Verb::Drill(flags) => Box::pin(commands::sessions::drill::run(&flags, output)).await,
        Verb::Session(flags) => Box::pin(commands::sessions::session::run(&flags, output)).await,
        Verb::Calendar(flags) => commands::sessions::calendar::run(&flags, output).await,
        Verb::Clock(flags) => commands::cluster::clock::run(&flags, output).await,
        Verb::Account(flags) => commands::directory::account::run(&flags, output).await,
        Verb::Request(flags) => commands::directory::request::run(&flags, output).await,
        Verb::Policy(flags) => commands::access::policy::run(&flags, output).await,
        Verb::Centre(flags) => commands::cluster::centre::run(&flags, output).await,
        Verb::Node(flags) => commands::cluster::node::run(&flags, output).await,
        Verb::Key(flags) => commands::cluster::key::run(&flags, output).await,
        Verb::Backup(flags) => commands::cluster::backup::run(&flags, output).await,
        Verb::Bench(flags) => Box::pin(commands::cluster::bench::run(&flags, output)).await,
        Verb::Completions(flags) => {
            output.completions(flags.shell);
            Ok(())
        }
        Verb::Audit(flags) => commands::access::audit::run(&flags, output).await,
        Verb::Caller(flags) => Box::pin(commands::access::caller::run(&flags, output)).await,
        Verb::Script(flags) => Box::pin(commands::access::script::run(&flags, output)).await,
        Verb::Certificate(flags) => commands::setup::certificate::run(&flags, output),
        Verb::Log(flags) => commands::access::log::run(&flags, output).await,
        Verb::Method(flags) => commands::directory::method::run(&flags, output).await,
        Verb::Participant(flags) => commands::directory::participant::run(&flags, output).await,
        Verb::Revocation(flags) => commands::directory::revocation::run(&flags, output).await,
        Verb::Token(flags) => commands::directory::token::run(&flags, output).await,
    }
}
