//! `witness`: adds, replaces, removes or overrides the witness, or changes its mode.
//!
//! The commands read only a node's status, which is available while the primary has stopped.

use domain::access::approval::Act;
use domain::schedule::session::Fencing;
use domain::topology::witness::{Change, Settings, WitnessKey, WitnessMode};
use proto::operator::v1::{CentreRole, ChangeWitnessRequest, GetStatusResponse, WitnessAction};

use self::args::{Witness, WitnessCommand};
use super::node::change::report_approvals;
use crate::args::Connection;
use crate::commands::{already, setup};
use crate::exit::Failure;
use crate::operator::Operator;
use crate::operator::approval::LinePosition;
use crate::render::Output;
use crate::render::refusal::malformed;

pub mod args;

/// The operator's request, before it is completed with the current settings.
#[derive(Debug)]
enum Intent {
    Add(Settings),
    Replace(WitnessKey, String, Option<WitnessMode>),
    Mode(WitnessMode),
    Complete(Change),
}

/// Runs or changes the witness.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: Witness, output: Output) -> Result<(), Failure> {
    let (intent, connection, change) = match flags.command {
        WitnessCommand::Process(command) => {
            return Box::pin(setup::witness::run(command, output)).await;
        }
        WitnessCommand::Add(flags) => {
            let intent = Intent::Add(Settings {
                key: flags.key,
                address: flags.address.to_string(),
                mode: flags.mode.into(),
                unattended: false,
                protects_drills: false,
            });
            (intent, flags.connection, flags.change)
        }
        WitnessCommand::Replace(flags) => {
            let mode = flags.mode.map(WitnessMode::from);
            let intent = Intent::Replace(flags.key, flags.address.to_string(), mode);
            (intent, flags.connection, flags.change)
        }
        WitnessCommand::Mode(flags) => {
            let intent = Intent::Mode(flags.mode.into());
            (intent, flags.connection, flags.change)
        }
        WitnessCommand::Remove(flags) => {
            let intent = Intent::Complete(Change::Remove(flags.fencing()));
            (intent, flags.connection, flags.change)
        }
        WitnessCommand::Override(flags) => {
            let fencing = flags.fencing().ok_or_else(|| {
                Failure::usage("an override needs the secondary to be off; nothing was changed")
                    .next("add --fence, or stop it yourself and add --accept-split-brain")
            })?;
            let intent = Intent::Complete(Change::Override(fencing));
            (intent, flags.connection, flags.change)
        }
    };
    let submitted = Box::pin(submit(intent, &connection, &change, output)).await;
    already(&change, submitted, output)
}

impl Intent {
    fn into_change(self, current: Option<Settings>) -> Result<Change, Failure> {
        match (self, current) {
            (Self::Complete(change), _) => Ok(change),
            (Self::Add(new), Some(old))
                if (new.key, &new.address, new.mode) != (old.key, &old.address, old.mode) =>
            {
                Err(Failure::pre_check(format!(
                    "the cluster already has a witness, at {} in {} mode; nothing was changed",
                    old.address,
                    old.mode.name()
                ))
                .next("use tidemark witness replace, or tidemark witness mode"))
            }
            (Self::Add(new), _) => Ok(Change::Set(new)),
            (Self::Replace(key, address, mode), Some(old)) => {
                let mode = mode.unwrap_or(old.mode);
                Ok(Change::Set(Settings {
                    key,
                    address,
                    mode,
                    ..old
                }))
            }
            (Self::Mode(mode), Some(old)) => Ok(Change::Set(Settings { mode, ..old })),
            (Self::Replace(..) | Self::Mode(_), None) => Err(Failure::pre_check(
                "the cluster has no witness; nothing was changed",
            )
            .next("add one: tidemark witness add")),
        }
    }
}

/// Connects to a node of the primary if one responds, and reads its status. The secondary may have
/// old settings, and refuses a forced change.
async fn connect(connection: &Connection) -> Result<(Operator, GetStatusResponse), Failure> {
    let first = Operator::connect(connection).await?;
    let status = first.status().await?;
    let mut centres = status.centres.iter();
    if let Some(primary) = centres.find(|centre| centre.role() == CentreRole::Primary)
        && primary.centre != status.node_centre
        && connection.node.is_none()
        && let Ok(node) = Operator::connect_at(connection, &primary.centre).await
    {
        let status = node.status().await?;
        return Ok((node, status));
    }
    Ok((first, status))
}

async fn submit(
    intent: Intent,
    connection: &Connection,
    flags: &crate::args::Change,
    output: Output,
) -> Result<(), Failure> {
    let reason = flags.required_reason()?;
    let (node, status) = connect(connection).await?;
    let seen = LinePosition::from_status(&status)?;
    let current = status.witness.and_then(|witness| witness.settings);
    let current = current
        .as_ref()
        .map(server::convert::witness::read_settings);
    let current = current.transpose().map_err(|_| malformed("witness"))?;
    let mut change = intent.into_change(current)?;
    if let Change::Set(settings) = &mut change {
        *settings = settings.clone().with_all_powers();
    }
    let (action, settings) = match &change {
        Change::Set(settings) => (WitnessAction::Set, Some(settings)),
        Change::Remove(_) => (WitnessAction::Remove, None),
        Change::Override(_) => (WitnessAction::Override, None),
    };
    let act = Act::Witness(change.clone());
    let message = ChangeWitnessRequest {
        action: action.into(),
        settings: settings.map(server::convert::witness::settings),
        fence: change.fencing() == Some(Fencing::Hook),
        accept_split_brain: change.fencing() == Some(Fencing::SplitBrainAccepted),
        reason,
        ..Default::default()
    };
    let answer = node.approve(message, (&act, &seen), flags, output).await?;
    let count = (answer.approval_count, answer.needed_count);
    let done = report_approvals(&act, count, flags, output)?;
    if done && change.fencing().is_some() {
        output.note(match action == WitnessAction::Remove {
            true => {
                "the primary has resumed. Shut the old witness down for good before you start \
                 the secondary"
            }
            false => {
                "the primary has resumed. Keep the secondary off until it or the witness can \
                 reach the primary"
            }
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::Exit;

    fn settings(key: u8, mode: WitnessMode) -> Settings {
        Settings {
            key: WitnessKey([key; 32]),
            address: format!("witness-{key}:7450"),
            mode,
            unattended: false,
            protects_drills: false,
        }
    }

    #[test]
    fn settings_that_a_command_does_not_name_are_kept() {
        let old = || Some(settings(1, WitnessMode::Observe));
        let new = settings(2, WitnessMode::Observe);
        let replace = Intent::Replace(new.key, new.address.clone(), None);
        assert_eq!(replace.into_change(old()), Ok(Change::Set(new)));
        assert_eq!(
            Intent::Mode(WitnessMode::Automatic).into_change(old()),
            Ok(Change::Set(settings(1, WitnessMode::Automatic)))
        );
    }

    #[test]
    fn add_never_replaces_a_witness_and_mode_never_adds_one() {
        let old = settings(1, WitnessMode::Manual);
        let exit = |intent: Intent, current| intent.into_change(current).err().map(|it| it.exit);
        let other = Intent::Add(settings(2, WitnessMode::Manual));
        assert_eq!(exit(other, Some(old.clone())), Some(Exit::PreCheck));
        assert_eq!(exit(Intent::Mode(old.mode), None), Some(Exit::PreCheck));
        // The node decides whether this is a retry, or changes nothing.
        assert_eq!(exit(Intent::Add(old.clone()), Some(old)), None);
    }
}
