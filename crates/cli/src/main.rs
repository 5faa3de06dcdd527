//! The binary: flags, runtime, logging, exit code.

use std::io::{self, Write as _};
use std::process::ExitCode;

use tidemark::exit::{Exit, Failure};
use tidemark::logging;
use tidemark::parser::{self, Command, Tidemark};
use tidemark::render::{Format, Output, document, stdout};

/// A change makes hundreds of allocations on several threads. With the system allocator, they take
/// a fifth of its time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(code) = supervisor::run_if_supervisor() {
        return code;
    }
    if let Some(code) = custody::run_if_child() {
        return code;
    }
    let exit = match Tidemark::from_process() {
        Ok(flags) => run(flags)
            .unwrap_or_else(|error| report(&Failure::internal(format!("cannot start: {error}")))),
        Err(usage) if usage.use_stderr() => {
            let _stderr_failed = usage.print();
            document::finish(Some(&parser::usage::failure(&usage)));
            Exit::Usage
        }
        // `--help` and `--version`.
        Err(help) => {
            stdout::record(help.print().and_then(|()| io::stdout().flush()));
            stdout::failure().as_ref().map_or(Exit::Done, report)
        }
    };
    exit.into()
}

fn run(flags: Tidemark) -> io::Result<Exit> {
    let is_node = matches!(flags.command, Command::Serve(_));
    if is_node {
        server::admission::hashing::restrict_huge_pages();
    }
    let is_witness = matches!(&flags.command, Command::Witness(flags) if flags.is_serve());
    let has_temporary_nodes = matches!(flags.command, Command::Dev(_))
        || matches!(&flags.command, Command::Drill(flags) if flags.is_restore());
    let _log = logging::init(if is_node || is_witness {
        logging::NODE_FILTER
    } else if has_temporary_nodes {
        logging::DEV_FILTER
    } else {
        logging::DEFAULT_FILTER
    })?;
    domain::apply::planted::plant_named(|| std::env::var("TIDEMARK_PLANTED_FAULT").ok());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let exit = runtime.block_on(tidemark::run(flags));
    // An interrupted prompt still blocks a thread on stdin.
    runtime.shutdown_background();
    Ok(exit)
}

fn report(failure: &Failure) -> Exit {
    Output::new(Format::Table).failure(failure);
    document::finish(Some(failure));
    failure.exit
}
