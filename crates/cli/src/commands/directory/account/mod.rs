//! `account`: dispatches the account commands.

pub(crate) use self::import::roles::holds_roles;
use crate::commands::already;
use crate::commands::directory::account::args::Account;
use crate::exit::Failure;
use crate::render::Output;

mod access_review;
pub mod args;
mod authenticators;
mod explain;
mod flow;
mod import;
mod machine_keys;
pub(super) mod person;
pub mod person_args;
mod readiness;
mod remind;
mod removal;
mod review;
pub(super) mod shown;
mod stolen;

/// Runs an `account` command.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Account, output: Output) -> Result<(), Failure> {
    match flags {
        Account::Import(flags) => already(&flags.change, import::run(flags, output).await, output),
        Account::ImportRoles(flags) => {
            let result = Box::pin(import::roles::run(flags, output)).await;
            already(&flags.change, result, output)
        }
        Account::Readiness(flags) => readiness::run(flags, output).await,
        Account::Explain(flags) => explain::run(flags, output).await,
        Account::Remind(flags) => remind::run(flags, output).await,
        Account::Reviews(flags) if flags.access => access_review::list(flags, output).await,
        Account::Reviews(flags) => review::list(flags, output).await,
        Account::Review(flags) => already(&flags.change, review::run(flags, output).await, output),
        Account::Person(act) => Box::pin(person::run(act, output)).await,
    }
}
