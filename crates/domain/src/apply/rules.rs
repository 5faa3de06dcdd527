//! Rules versions. Each line stores a version number that selects how `apply` behaves, and each
//! command needs a minimum version.
//!
//! During an upgrade, nodes of two releases replicate one log, and old entries must replay to the
//! same digests. So `apply` follows the version in the state. If an older node could not decode a
//! command, or would apply it differently, the command is refused until the version is raised.

use crate::access::script::{self, ScriptOperation};
use crate::access::{keys, registration};
use crate::apply::envelope::Command;
use crate::auth::authenticator::allow_list;
use crate::auth::change::{self, StepUpProof};
use crate::auth::factor::{CardProof, CodeProof, NewChannel};
use crate::auth::initiation::{self, SecondProof, SetUpTarget};
use crate::auth::login::{self, Proof};
use crate::auth::portal::LandingOption;
use crate::auth::{migration, token};
use crate::directory::account::{self, Imported};
use crate::directory::change_request::{self, Act};
use crate::directory::{notice, participant};
use crate::drill::DrillKind;
use crate::schedule::session;
use crate::topology::{centre, cluster, protection};

/// The rules of release 0.1.0.
pub const V1: u32 = 1;
/// Adds timetable changes for open sessions, weekend rules, early TOTP codes and the clock repair.
pub const V2: u32 = 2;
/// Adds canary accounts, drill records, and the settings that adapt a cluster to an institution.
pub const V3: u32 = 3;
/// At the limit on deduplication records, evicts a caller's oldest instead of refusing its new
/// requests.
pub const V4: u32 = 4;
/// Adds structured data in audit records, drills that leave the primary serving, and script grants
/// that name no session. The primary can resume before a secondary session ends. When logins move
/// between lines, only TOTP codes that may have been used are refused. Adds applications, roles,
/// OpenID Connect, several authenticators, passkeys, recovery codes, the witness and nodes' own
/// signing keys.
pub const V5: u32 = 5;
/// Records exactly what each command removes, and keeps it removed across a rollover, a promotion
/// and a restore (I13).
pub const V6: u32 = 6;

impl Command {
    /// The lowest rules version that a line needs before it accepts this command.
    ///
    /// The match has no wildcard arm, so a new sub-command does not compile until it has a version.
    #[must_use]
    pub fn rules_needed(&self) -> u32 {
        match self {
            Self::Signed(signed) => signed.command.rules_needed(),
            Self::Removal(_) => V6,
            Self::Session(
                session::Command::RollOver { replies, .. }
                | session::Command::AnswerHolds { replies, .. },
            ) if replies.values().any(|reply| *reply == session::Reply::Held) => V6,
            Self::Account(account::Command::ReportStolen { .. })
            | Self::Change(change::Command::Password { kept: Some(_), .. }) => V6,
            Self::Initiation(initiation::Command::ConfirmWith { additions, .. })
                if additions.is_confirmed =>
            {
                V6
            }
            Self::Sso(_)
            | Self::Witness(_)
            | Self::Keys(keys::Command::RegisterNode { .. })
            | Self::Protection(protection::Command::Confirm(_))
            | Self::Login(login::Command::Begin {
                option: LandingOption::SingleSignOn { .. },
                ..
            }) => V5,
            Self::Account(account::Command::RevokeAuthenticator { .. })
            | Self::Login(
                login::Command::Passkey(_)
                | login::Command::Verify {
                    proof: Proof::Code(CodeProof::AppStep { .. }),
                    ..
                },
            )
            | Self::Initiation(
                initiation::Command::ConfirmWith { .. }
                | initiation::Command::Recover(_)
                | initiation::Command::Confirm {
                    proof: CodeProof::AppStep { .. },
                    ..
                }
                | initiation::Command::Begin {
                    setting: SetUpTarget::Channel(NewChannel::Passkey) | SetUpTarget::Recovery(_),
                    ..
                },
            )
            | Self::Change(
                change::Command::Authenticators { .. }
                | change::Command::BeginStepUp {
                    act: change::Act::ManageAuthenticators,
                    ..
                }
                | change::Command::BeginReplacement {
                    channel: NewChannel::Passkey,
                    ..
                }
                | change::Command::ConfirmReplacement {
                    proof: CodeProof::AppStep { .. },
                    ..
                }
                | change::Command::VerifyStepUp {
                    proof: StepUpProof::Code(CodeProof::AppStep { .. }),
                    ..
                },
            ) => V5,
            Self::SetPolicy { policy, .. } if allow_list::is_enforced(policy) => V6,
            Self::SetPolicy { policy, .. } if policy.has_authenticator_settings() => V5,
            Self::SetCalendar(calendar) if calendar.roles_undecided => V5,
            Self::SetCalendar(calendar) if calendar.needs_rules_v3() => V3,
            Self::SetCalendar(calendar) => needed_if(calendar.needs_rules_v2(), V2),
            Self::SetPolicy { policy, seen: _ } => {
                let needs_v3 = policy.institution.is_some() || policy.has_drill_settings();
                needed_if(needs_v3, V3).max(needed_if(policy.totp_early_ms > 0, V2))
            }
            Self::SetRevocationList(list) if list.needs_rules_v5() => V5,
            Self::SetRevocationList(list) => needed_if(list.needs_rules_v2(), V2),
            Self::Cluster(cluster::Command::RepairClock(_)) => V2,
            Self::Centre(centre::Command::ChangeNodes { change, .. }) => {
                needed_if(change.moved.is_some(), V3)
            }
            // Enabling or disabling canaries needs version 3. A canary's logins and credential
            // changes need no check here, because they are refused until canaries are enabled.
            Self::Participant(participant::Command::Suspend { participant, .. }) => {
                needed_if(participant.is_canary(), V3)
            }
            Self::Participant(participant::Command::Say { act, .. }) => {
                needed_if(act.participant.is_canary(), V3)
            }
            Self::Script(script::Command::Grant { terms, .. }) if terms.needs_rules_v5() => V5,
            Self::Script(script::Command::RecordDrill(result))
                if result.kind == DrillKind::Shadow =>
            {
                V5
            }
            Self::Notice(notice::Command::Remind { token: Some(_), .. }) => V5,
            Self::Registration(registration::Command::Register { registering, .. }) => {
                needed_if(registering.drill, V5)
            }
            Self::Session(
                session::Command::Approve {
                    act: session::Act::Resume(_),
                    ..
                }
                | session::Command::OpenShadow { .. }
                | session::Command::CancelShadow { .. }
                | session::Command::DeferResume { .. }
                | session::Command::Miss { .. }
                | session::Command::Resume { .. },
            ) => V5,
            Self::Script(script::Command::Grant { terms, .. }) => {
                needed_if(terms.deeds.contains(&ScriptOperation::Canary), V3)
            }
            Self::Script(script::Command::ResetCanary { .. } | script::Command::RecordDrill(_)) => {
                V3
            }
            // Some smartcard data needs version 2, because release 0.1.0 would ignore it or fail to
            // decode it.
            Self::Account(account::Command::Import { accounts, .. }) => {
                accounts.iter().map(for_new_account).max().unwrap_or(V1)
            }
            Self::Account(
                account::Command::ImportRoles { .. } | account::Command::RemoveRole { .. },
            ) => V5,
            Self::ChangeRequest(change_request::Command::Make { act, .. }) => for_change(act),
            Self::ChangeRequest(
                change_request::Command::MakeAddresses { .. }
                | change_request::Command::MakeGrants { .. }
                | change_request::Command::DecideMany { .. },
            )
            | Self::Change(change::Command::BeginStepUp {
                act: change::Act::ApproveChanges(_) | change::Act::ConfirmEmail(_),
                ..
            }) => V5,
            Self::Login(login::Command::Verify { proof, .. }) => match proof {
                Proof::Card(card) => for_card(card.as_ref()),
                Proof::RejectedCard(_) => V2,
                Proof::Passkey(_) => V5,
                Proof::Code(_) | Proof::None => V1,
            },
            Self::Initiation(initiation::Command::Begin { second, .. }) => match second {
                SecondProof::CardSignature(card) => for_card(card.as_ref()),
                SecondProof::RejectedCard(_) => V2,
                SecondProof::PasswordAndHalf { .. } => V5,
                SecondProof::CardPassword(_)
                | SecondProof::IssuedHalf { .. }
                | SecondProof::CurrentPassword(_) => V1,
            },
            Self::Change(change::Command::VerifyStepUp { proof, .. }) => match proof {
                StepUpProof::Card(card) => for_card(card.as_ref()),
                StepUpProof::RejectedCard(_) => V2,
                StepUpProof::Passkey(_) => V5,
                StepUpProof::Code(_) => V1,
            },
            // These commands date from version 1. Do not add a new one here: older nodes could not
            // decode it.
            Self::Cluster(
                cluster::Command::Found(_)
                | cluster::Command::AdvanceClock { .. }
                | cluster::Command::BackUp { .. }
                | cluster::Command::RaiseRules { .. },
            )
            | Self::Session(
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
                | session::Command::AnswerHolds { .. },
            )
            | Self::Account(
                account::Command::ApproveImport { .. }
                | account::Command::Suspend { .. }
                | account::Command::RevokeOtp { .. }
                | account::Command::RevokeCard { .. }
                | account::Command::DisableMethod { .. }
                | account::Command::SetTitle { .. }
                | account::Command::SetParticipant { .. }
                | account::Command::IssueActivationCode { .. }
                | account::Command::EndTokens { .. }
                | account::Command::Review { .. },
            )
            | Self::ChangeRequest(
                change_request::Command::Approve { .. }
                | change_request::Command::Reject { .. }
                | change_request::Command::Withdraw { .. },
            )
            | Self::Migration(migration::Command::Say { .. } | migration::Command::Enrol { .. })
            | Self::Login(
                login::Command::Begin { .. }
                | login::Command::Resend { .. }
                | login::Command::Unheard { .. }
                | login::Command::Rehash { .. },
            )
            | Self::Token(token::Command::End { .. } | token::Command::Touch { .. })
            | Self::Initiation(
                initiation::Command::Request { .. } | initiation::Command::Confirm { .. },
            )
            | Self::Change(
                change::Command::Password { .. }
                | change::Command::BeginStepUp { .. }
                | change::Command::BeginReplacement { .. }
                | change::Command::ConfirmReplacement { .. },
            )
            | Self::Notice(
                notice::Command::Remind { .. }
                | notice::Command::TellForgotten(_)
                | notice::Command::Sent { .. },
            )
            | Self::Registration(
                registration::Command::Retire { .. } | registration::Command::Delete { .. },
            )
            | Self::Script(script::Command::Withdraw { .. } | script::Command::Run { .. })
            | Self::Keys(
                keys::Command::Announce { .. }
                | keys::Command::Prove { .. }
                | keys::Command::Use { .. }
                | keys::Command::Reseal { .. }
                | keys::Command::Retire { .. },
            )
            | Self::Protection(protection::Command::Degrade | protection::Command::Recover)
            | Self::Centre(
                centre::Command::SwitchStart { .. }
                | centre::Command::SwitchDone { .. }
                | centre::Command::NodesSettled { .. }
                | centre::Command::SwitchGivenUp { .. },
            )
            | Self::Promote(_) => V1,
        }
    }
}

fn needed_if(is_needed: bool, version: u32) -> u32 {
    if is_needed { version } else { V1 }
}

fn for_card(card: Option<&CardProof>) -> u32 {
    let needs_v2 = card.is_some_and(|card| {
        card.number.needs_rules_v2() || card.chain.iter().any(|one| one.coverage.is_some())
    });
    let needs_v5 = card.is_some_and(|card| card.chain.iter().any(|one| one.authority.is_some()));
    needed_if(needs_v2, V2).max(needed_if(needs_v5, V5))
}

fn for_new_account(account: &Imported) -> u32 {
    let card = account.card.as_ref();
    needed_if(card.is_some_and(|(number, _)| number.needs_rules_v2()), V2)
        .max(needed_if(!account.roles.is_empty(), V5))
}

fn for_change(act: &Act) -> u32 {
    match act {
        Act::Create(account) => for_new_account(account),
        Act::GrantRole(_) => V5,
        Act::RegisterCard { number, .. } => needed_if(number.needs_rules_v2(), V2),
        Act::Resume
        | Act::Unlock(_)
        | Act::SetEmail(_)
        | Act::ResetPassword
        | Act::ResetChannel
        | Act::ResetBoth
        | Act::Delete
        | Act::AllowMethod(_) => V1,
    }
}
