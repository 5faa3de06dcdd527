//! `ReadinessService`: each participant's progress towards two-factor login (R8, R10).

use std::collections::BTreeMap;

use domain::State;
use domain::directory::account::{Account, Stage};
use domain::directory::participant::allows_login;
use domain::primitives::id::ParticipantId;
use proto::admin::v1 as admin;
use proto::admin::v1::readiness_service_server::ReadinessService;

use super::{migration, participant, remind};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::paging;
use crate::rpc::scope::{AdminScope, accounts};
use crate::rpc::service;

service! {
    impl ReadinessService;
    fn get_readiness_report(admin::GetReadinessReportRequest)
        -> admin::GetReadinessReportResponse = report;
    fn list_unready_accounts(admin::ListUnreadyAccountsRequest)
        -> admin::ListUnreadyAccountsResponse = unready;
    fn send_reminders(admin::SendRemindersRequest) -> admin::SendRemindersResponse = remind::send;
    fn get_migration(admin::GetMigrationRequest) -> admin::GetMigrationResponse = migration::get;
    fn set_login_methods(admin::SetLoginMethodsRequest)
        -> admin::SetLoginMethodsResponse = migration::set_methods;
    fn schedule_go_live(admin::ScheduleGoLiveRequest)
        -> admin::ScheduleGoLiveResponse = migration::schedule;
    fn approve_go_live(admin::ApproveGoLiveRequest)
        -> admin::ApproveGoLiveResponse = migration::approve;
    fn postpone_go_live(admin::PostponeGoLiveRequest)
        -> admin::PostponeGoLiveResponse = migration::postpone;
    fn withdraw_go_live(admin::WithdrawGoLiveRequest)
        -> admin::WithdrawGoLiveResponse = migration::withdraw;
}

/// Returns the reason that blocks the account's initiation. `None` if nothing blocks it, or if it
/// is already complete.
fn unready_reason(state: &State, account: &Account) -> Option<admin::UnreadyReason> {
    match account.stage() {
        Stage::NoEmail => Some(admin::UnreadyReason::NoEmail),
        Stage::EmailRegistered if !account.active() || !allows_login(state, account) => {
            Some(admin::UnreadyReason::Shut)
        }
        Stage::EmailRegistered | Stage::Initiated | Stage::TwoFactorOnly => None,
    }
}

fn state_of(state: &State, firm: &ParticipantId) -> admin::ParticipantState {
    let firm = state.participant(firm);
    firm.map_or(admin::ParticipantState::Unspecified, participant::state)
}

async fn report(
    edge: &Edge,
    call: RpcCall<admin::GetReadinessReportRequest>,
) -> Result<admin::GetReadinessReportResponse, Refusal> {
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let participant = scope.participant(&call.body.parent, now)?;
    let mut firms: BTreeMap<ParticipantId, admin::ParticipantReadiness> = BTreeMap::new();
    for account in accounts(&state, &scope, participant.as_ref(), None) {
        let firm = firms.entry(account.participant.clone()).or_insert_with(|| {
            admin::ParticipantReadiness {
                participant: convert::participant_name(&account.participant),
                state: state_of(&state, &account.participant).into(),
                ..Default::default()
            }
        });
        firm.account_count += 1;
        let count = match account.stage() {
            Stage::NoEmail => &mut firm.without_email_count,
            Stage::EmailRegistered => &mut firm.ready_count,
            Stage::Initiated | Stage::TwoFactorOnly => &mut firm.initiated_count,
        };
        *count += 1;
        if account.stage() == Stage::TwoFactorOnly {
            firm.two_factor_only_count += 1;
        }
        if !account.active() {
            firm.suspended_count += 1;
        }
    }
    edge.reads()
        .record(&call, &state, &call.body.parent, firms.len())?;
    Ok(admin::GetReadinessReportResponse {
        participants: firms.into_values().collect(),
    })
}

async fn unready(
    edge: &Edge,
    call: RpcCall<admin::ListUnreadyAccountsRequest>,
) -> Result<admin::ListUnreadyAccountsResponse, Refusal> {
    let size = paging::read_size(call.body.page_size)?;
    let after: Option<domain::AccountId> = paging::read_token(&call.body.page_token)?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let participant = scope.participant(&call.body.parent, now)?;
    let found = accounts(&state, &scope, participant.as_ref(), after.as_ref())
        .filter_map(|account| Some((account, unready_reason(&state, account)?)));
    let (page, next_page_token) = paging::take(found, size, |(account, _)| account.id.to_string());
    edge.reads()
        .record(&call, &state, &call.body.parent, page.len())?;
    Ok(admin::ListUnreadyAccountsResponse {
        accounts: page
            .into_iter()
            .map(|(account, reason)| admin::UnreadyAccount {
                account: Some(convert::account(&state, account)),
                reason: reason.into(),
            })
            .collect(),
        next_page_token,
    })
}
