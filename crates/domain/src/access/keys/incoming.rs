//! Finds the encrypted values in a command, so that their keys can be checked.
//!
//! The matches have no wildcard arm, so a new sub-command does not compile until it is listed here.

use super::sealed::{imported_card_verifier, in_channel, in_setting, requested_card_verifier};
use crate::access::{registration, script};
use crate::apply::envelope::Command;
use crate::auth::change::Operation;
use crate::auth::factor::{NewChannel, Sealed};
use crate::auth::{change, initiation, login, migration, token};
use crate::directory::{account, change_request, notice, participant};
use crate::schedule::session;
use crate::topology::{centre, cluster, protection};

/// Returns every encrypted value that the command would add to the state.
pub(crate) fn encrypted_values_in(command: &Command) -> Vec<&Sealed> {
    match command {
        Command::Account(command) => in_account_command(command),
        Command::ChangeRequest(change_request::Command::Make { act, .. }) => {
            requested_card_verifier(act).into_iter().collect()
        }
        Command::Login(command) => match command {
            login::Command::Begin { code, .. } | login::Command::Resend { code, .. } => {
                code.iter().collect()
            }
            login::Command::Rehash { verifier, .. } => vec![verifier],
            login::Command::Verify { .. }
            | login::Command::Unheard { .. }
            | login::Command::Passkey(_) => Vec::new(),
        },
        Command::Initiation(command) => match command {
            initiation::Command::Request { code, .. } => code.iter().collect(),
            initiation::Command::Begin { setting, .. } => {
                let found = in_setting(setting).map(|(_, sealed)| sealed);
                found.into_iter().collect()
            }
            initiation::Command::Confirm { password, .. }
            | initiation::Command::ConfirmWith { password, .. } => password.iter().collect(),
            initiation::Command::Recover(request) => in_new_channel(&request.channel),
        },
        Command::Change(command) => match command {
            change::Command::Password { password, .. } => vec![password],
            change::Command::BeginStepUp { code, .. } => code.iter().collect(),
            change::Command::BeginReplacement { channel, .. }
            | change::Command::Authenticators {
                operation: Operation::BeginAddition { channel, .. },
                ..
            } => in_new_channel(channel),
            change::Command::VerifyStepUp { .. }
            | change::Command::ConfirmReplacement { .. }
            | change::Command::Authenticators {
                operation:
                    Operation::ConfirmAddition { .. }
                    | Operation::Rename { .. }
                    | Operation::Remove { .. }
                    | Operation::SetRecoveryCodes { .. },
                ..
            } => Vec::new(),
        },
        Command::Script(script::Command::ResetCanary { mailed, issued, .. }) => {
            vec![mailed, issued]
        }
        Command::Keys(super::Command::Reseal { values, .. }) => {
            values.iter().map(|value| &value.sealed).collect()
        }
        Command::ChangeRequest(
            change_request::Command::Approve { .. }
            | change_request::Command::Reject { .. }
            | change_request::Command::Withdraw { .. }
            | change_request::Command::MakeAddresses { .. }
            | change_request::Command::MakeGrants { .. }
            | change_request::Command::DecideMany { .. },
        )
        | Command::Witness(_)
        | Command::Removal(_)
        | Command::Protection(
            protection::Command::Degrade
            | protection::Command::Recover
            | protection::Command::Confirm(_),
        )
        | Command::Centre(
            centre::Command::SwitchStart { .. }
            | centre::Command::SwitchDone { .. }
            | centre::Command::ChangeNodes { .. }
            | centre::Command::NodesSettled { .. }
            | centre::Command::SwitchGivenUp { .. },
        )
        | Command::Promote(_)
        | Command::Sso(_)
        | Command::Keys(
            super::Command::Announce { .. }
            | super::Command::Prove { .. }
            | super::Command::Use { .. }
            | super::Command::Retire { .. }
            | super::Command::RegisterNode { .. },
        )
        | Command::Cluster(
            cluster::Command::Found(_)
            | cluster::Command::AdvanceClock { .. }
            | cluster::Command::BackUp { .. }
            | cluster::Command::RaiseRules { .. }
            | cluster::Command::RepairClock(_),
        )
        | Command::Session(
            session::Command::Approve { .. }
            | session::Command::Open { .. }
            | session::Command::ConfirmOpen { .. }
            | session::Command::BranchStart { .. }
            | session::Command::BeginUnplanned { .. }
            | session::Command::Adopt { .. }
            | session::Command::Start { .. }
            | session::Command::Close { .. }
            | session::Command::RollOver { .. }
            | session::Command::Abandon { .. }
            | session::Command::OpenShadow { .. }
            | session::Command::CancelShadow { .. }
            | session::Command::DeferResume { .. }
            | session::Command::Miss { .. }
            | session::Command::Resume { .. }
            | session::Command::AnswerHolds { .. },
        )
        | Command::SetCalendar(_)
        | Command::SetPolicy { .. }
        | Command::Migration(migration::Command::Say { .. } | migration::Command::Enrol { .. })
        | Command::SetRevocationList(_)
        | Command::Token(token::Command::End { .. } | token::Command::Touch { .. })
        | Command::Notice(
            notice::Command::Remind { .. }
            | notice::Command::TellForgotten(_)
            | notice::Command::Sent { .. },
        )
        | Command::Participant(
            participant::Command::Suspend { .. } | participant::Command::Say { .. },
        )
        | Command::Registration(
            registration::Command::Register { .. }
            | registration::Command::Retire { .. }
            | registration::Command::Delete { .. },
        )
        | Command::Script(
            script::Command::Grant { .. }
            | script::Command::Withdraw { .. }
            | script::Command::Run { .. }
            | script::Command::RecordDrill(_),
        ) => Vec::new(),
        Command::Signed(signed) => encrypted_values_in(&signed.command),
    }
}

fn in_new_channel(channel: &NewChannel) -> Vec<&Sealed> {
    let found = in_channel(channel).map(|(_, sealed)| sealed);
    found.into_iter().collect()
}

fn in_account_command(command: &account::Command) -> Vec<&Sealed> {
    match command {
        account::Command::Import { accounts, .. } => {
            accounts.iter().filter_map(imported_card_verifier).collect()
        }
        account::Command::IssueActivationCode { code, .. } => vec![code],
        account::Command::ApproveImport { .. }
        | account::Command::ImportRoles { .. }
        | account::Command::RemoveRole { .. }
        | account::Command::Suspend { .. }
        | account::Command::RevokeOtp { .. }
        | account::Command::RevokeAuthenticator { .. }
        | account::Command::ReportStolen { .. }
        | account::Command::RevokeCard { .. }
        | account::Command::DisableMethod { .. }
        | account::Command::SetTitle { .. }
        | account::Command::SetParticipant { .. }
        | account::Command::EndTokens { .. }
        | account::Command::Review { .. } => Vec::new(),
    }
}
