//! The operators' steps: imports, the timetable, emergencies and session control.

use std::time::Instant;

use client::rpc;
use domain::OperatorId;
use proto::ErrorReason;
use proto::admin::v1::account_service_client::AccountServiceClient;
use proto::admin::v1::change_request_service_client::ChangeRequestServiceClient;
use proto::admin::v1::import_service_client::ImportServiceClient;
use proto::admin::v1::readiness_service_client::ReadinessServiceClient;
use proto::admin::v1::{
    ApproveChangeRequestRequest, ApproveImportRequest, ChangeAct, CreateChangeRequestRequest,
    GetChangeRequestRequest, ImportAccountsRequest, ImportAccountsResponse,
    ListUnreadyAccountsRequest, Plain, ReportAccountStolenRequest, SuspendAccountRequest,
    change_act,
};
use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::emergency_service_client::EmergencyServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    Answer, ApprovePlanRequest, CloseSessionRequest, MustRepeatAnswer, OpenSessionRequest, PlanAct,
    PreviewRolloverRequest, RollOverRequest, SetTimetableRequest, SuspendOnMainLineRequest,
};

use super::clock::Clock;
use super::connections::{Connections, pool};
use super::context::DrillContext;
use super::file::action::{
    AccountArgs, Approve, EmergencySuspend, Import, Rollover, SessionArgs, SetTimetable,
    TargetLine, Unready,
};
use super::journal::Journal;
use super::records::{self, PAGE_SIZE};
use super::step::{StepError, StepOutput, StepResult};
use evidence::counted;
use import_files::Rows;
use toolkit::exit::Failure;
use toolkit::render::wire;

/// Performs steps as the profile's operators.
pub(super) struct Operators<'a> {
    context: &'a DrillContext,
}

impl<'a> Operators<'a> {
    pub(super) fn new(context: &'a DrillContext) -> Self {
        Self { context }
    }

    pub(super) async fn import(&self, args: &Import) -> StepResult {
        let DrillContext {
            drill,
            setting,
            connections,
            clock,
            ..
        } = self.context;
        let rows = import_files::read(
            &setting.folder.join(&drill.data.accounts),
            Some(&setting.folder.join(&drill.data.participants)),
        )?;
        let response = import_rows(connections, clock, args.operator.as_ref(), rows).await?;
        Ok(StepOutput::new(format!(
            "{}, {}",
            counted(response.participant_count, "participant"),
            counted(response.account_count, "account")
        )))
    }

    pub(super) async fn set_timetable(&self, args: &SetTimetable) -> StepResult {
        let text = &self.context.timetable_toml;
        let message = SetTimetableRequest {
            request_id: self.context.clock.request_id(),
            timetable_toml: match &args.replace {
                Some((from, to)) => text.replace(from.as_str(), to),
                None => text.clone(),
            },
            ..SetTimetableRequest::default()
        };
        let nodes = self.context.operator()?;
        let response = nodes
            .send(message, rpc!(CalendarServiceClient::set_timetable))
            .await?;
        Ok(StepOutput::new(counted(response.sessions.len(), "session")))
    }

    pub(super) async fn find_unready(&self, args: &Unready) -> StepResult {
        let person = self.context.drill.person(&args.person)?;
        let message = ListUnreadyAccountsRequest {
            parent: format!("participants/{}", person.participant),
            page_size: PAGE_SIZE,
            page_token: String::new(),
        };
        let (nodes, id) = (self.context.operator()?, &person.account);
        let response = nodes
            .send(message, rpc!(ReadinessServiceClient::list_unready_accounts))
            .await?;
        let mut accounts = response
            .accounts
            .iter()
            .filter_map(|row| row.account.as_ref());
        if accounts.any(|account| account.user_id == id.as_str()) {
            Ok(StepOutput::new(format!("{id} is listed as not ready")))
        } else {
            Err(Failure::pre_check(format!("{id} is not in the readiness report")).into())
        }
    }

    pub(super) async fn suspend(
        &self,
        args: &EmergencySuspend,
        journal: &mut Journal,
    ) -> StepResult {
        let person = self.context.drill.person(&args.person)?;
        let nodes = pool(self.context.connections.operator(args.operator.as_ref())?);
        let request_id = self.context.clock.request_id();
        let (name, reason) = (person.resource_name(), args.reason.clone());
        let (notice, carry) = match args.on {
            TargetLine::Main => {
                let message = SuspendOnMainLineRequest {
                    request_id,
                    name,
                    reason,
                    ..Default::default()
                };
                let response = nodes
                    .send(message, rpc!(EmergencyServiceClient::suspend_on_main_line))
                    .await?;
                (response.notice, response.carry_forward)
            }
            TargetLine::Serving => {
                let message = SuspendAccountRequest {
                    request_id,
                    name,
                    reason,
                    ..Default::default()
                };
                let nodes = nodes.in_centre(journal.centre.as_str());
                let response = nodes
                    .send(message, rpc!(AccountServiceClient::suspend_account))
                    .await?;
                (response.notice, response.carry_forward)
            }
        };
        Ok(journal.record_change("AccountSuspended", person, notice, carry))
    }

    pub(super) async fn report_stolen(
        &self,
        args: &AccountArgs,
        journal: &mut Journal,
    ) -> StepResult {
        let person = self.context.drill.person(&args.person)?;
        let name = person.resource_name();
        let message = ReportAccountStolenRequest {
            request_id: self.context.clock.request_id(),
            name: name.clone(),
            reason: args.reason.clone(),
            ..Default::default()
        };
        let nodes = self.context.operator()?.in_centre(journal.centre.as_str());
        let response = nodes
            .send(message, rpc!(AccountServiceClient::report_account_stolen))
            .await?;
        // The thief has this set-up, so I3 must not expect it to work after the rollover.
        journal.carried.retain(|carried| carried.account != name);
        let (notice, carry) = (response.notice, response.carry_forward);
        Ok(journal.record_change("AccountReportedStolen", person, notice, carry))
    }

    pub(super) async fn resume(&self, args: &AccountArgs) -> StepResult {
        let DrillContext {
            drill,
            connections,
            clock,
            ..
        } = self.context;
        let message = CreateChangeRequestRequest {
            request_id: clock.request_id(),
            account: drill.person(&args.person)?.resource_name(),
            act: Some(ChangeAct {
                act: Some(change_act::Act::Resume(Plain {})),
            }),
            reason: args.reason.clone(),
            ..Default::default()
        };
        let maker = pool(connections.operator_number(1)?);
        let made = maker
            .send(
                message,
                rpc!(ChangeRequestServiceClient::create_change_request),
            )
            .await?;
        let checker = pool(connections.operator_number(2)?);
        let message = GetChangeRequestRequest {
            name: made.name.clone(),
        };
        let shown = checker
            .send(
                message,
                rpc!(ChangeRequestServiceClient::get_change_request),
            )
            .await?;
        let content = shown.change_request.unwrap_or_default().content_digest;
        let (Ok(id), Ok(content)) = (wire::last(&made.name).parse(), content.parse()) else {
            return Err(Failure::mismatch("the node sent an invalid change request").into());
        };
        let act = domain::access::approval::Act::ChangeRequest(id, content, None);
        let message = ApproveChangeRequestRequest {
            approval: Some(connections.sign(2, &act).await?),
            request_id: clock.request_id(),
            name: made.name,
            ..Default::default()
        };
        let response = checker
            .send(
                message,
                rpc!(ChangeRequestServiceClient::approve_change_request),
            )
            .await?;
        Ok(StepOutput::change(response.notice, response.carry_forward))
    }

    pub(super) async fn approve(&self, args: &Approve) -> StepResult {
        let connections = &self.context.connections;
        let nodes = pool(connections.operator_number(args.operator)?);
        let plan = records::find_session(records::sessions(&nodes).await?, args.session.as_str());
        let plan = plan.ok_or_else(|| {
            Failure::pre_check(format!("the cluster has no session {}", args.session))
        })?;
        let digest = plan
            .plan_digest
            .parse()
            .map_err(|_| Failure::mismatch("the node sent an invalid plan digest"))?;
        let opening = domain::schedule::session::Act::Open(args.session.clone());
        let act = domain::access::approval::Act::Session(opening, digest);
        let message = ApprovePlanRequest {
            approval: Some(connections.sign(args.operator, &act).await?),
            request_id: self.context.clock.request_id(),
            session: args.session.to_string(),
            act: PlanAct::Open.into(),
            plan_digest: plan.plan_digest,
            validate_only: false,
        };
        let response = nodes
            .send(message, rpc!(SessionServiceClient::approve_plan))
            .await?;
        Ok(StepOutput::new(domain::access::approval::tally(
            response.approval_count,
            response.needed_count,
        )))
    }

    pub(super) async fn open(&self, args: &SessionArgs, journal: &mut Journal) -> StepResult {
        let began = Instant::now();
        let message = OpenSessionRequest {
            request_id: self.context.clock.request_id(),
            session: args.session.to_string(),
            validate_only: false,
        };
        let nodes = self.context.operator()?;
        let response = nodes
            .send(message, rpc!(SessionServiceClient::open_session))
            .await?;
        journal.record_time("opening", began);
        let boundary = response
            .boundary
            .ok_or_else(|| Failure::pre_check("the session has no boundary"))?;
        let row = records::boundary(&boundary);
        journal.boundary = Some(boundary);
        journal.centre = self.context.centre_of(&args.session)?;
        Ok(StepOutput::new(format!(
            "boundary at entry {}, epoch {}, digest {}",
            row.log_id, row.epoch, row.digest
        )))
    }

    pub(super) async fn close(&self, args: &SessionArgs, journal: &mut Journal) -> StepResult {
        let began = Instant::now();
        let centre = self.context.centre_of(&args.session)?;
        let nodes = self.context.operator()?.in_centre(centre.as_str());
        let message = CloseSessionRequest {
            request_id: self.context.clock.request_id(),
            session: args.session.to_string(),
            validate_only: false,
        };
        let text = match nodes
            .send(message, rpc!(SessionServiceClient::close_session))
            .await
        {
            Ok(response) => {
                let entry = response.closed_log_id.as_ref().map(wire::log_id);
                format!("closed at entry {}", entry.unwrap_or_default())
            }
            Err(error) if error.is(ErrorReason::AlreadySo) => {
                "already closed by the timetable".to_owned()
            }
            Err(error) => return Err(error.into()),
        };
        journal.record_time("closing", began);
        Ok(StepOutput::new(text))
    }

    pub(super) async fn roll_over(&self, args: &Rollover, journal: &mut Journal) -> StepResult {
        let answers = self.must_repeat_answers(args).await?;
        let began = Instant::now();
        let message = RollOverRequest {
            request_id: self.context.clock.request_id(),
            session: args.session.to_string(),
            answers,
            ..RollOverRequest::default()
        };
        let nodes = self.context.operator()?;
        let response = nodes
            .send(message, rpc!(SessionServiceClient::roll_over))
            .await?;
        match (response.already_done, args.already_done) {
            (true, false) => {
                return Err(Failure::mismatch("the session was already rolled over").into());
            }
            (false, true) => return Err(Failure::mismatch("the rollover ran a second time").into()),
            (false, false) => journal.record_time("rollover", began),
            (true, true) => {}
        }
        journal.rolled_over = true;
        journal.centre = self.context.centre_of(&self.context.drill.first_session)?;
        Ok(StepOutput::new(format!(
            "business day {}",
            response.business_day
        )))
    }

    /// Repeats or waives the must-repeat items of the people that the step names.
    async fn must_repeat_answers(
        &self,
        args: &Rollover,
    ) -> Result<Vec<MustRepeatAnswer>, StepError> {
        if args.repeat.is_empty() && args.waive.is_empty() {
            return Ok(Vec::new());
        }
        let message = PreviewRolloverRequest {
            session: args.session.to_string(),
            ..PreviewRolloverRequest::default()
        };
        let nodes = self.context.operator()?;
        let preview = nodes
            .send(message, rpc!(SessionServiceClient::preview_rollover))
            .await?;
        let mut answers = Vec::new();
        for item in preview.must_repeat {
            let account = item.change.map(|change| change.account).unwrap_or_default();
            let owns_item = |id: &String| {
                let person = self.context.drill.person(id);
                person.is_ok_and(|person| person.account.as_str() == wire::last(&account))
            };
            let (answer, reason) = if args.repeat.iter().any(owns_item) {
                (Answer::Repeat, "")
            } else if args.waive.iter().any(owns_item) {
                (Answer::Waive, "waived by the drill file")
            } else {
                continue;
            };
            answers.push(MustRepeatAnswer {
                item: item.item,
                answer: answer.into(),
                reason: reason.to_owned(),
            });
        }
        Ok(answers)
    }
}

/// Collects the required approvals for rows that fit one log entry, then imports them as this
/// operator or the first one.
pub async fn import_rows(
    connections: &Connections,
    clock: &Clock,
    operator: Option<&OperatorId>,
    rows: Rows,
) -> Result<ImportAccountsResponse, StepError> {
    let parts = [(rows.participants.as_slice(), rows.accounts.as_slice())];
    let terms = import_terms::terms(rows.participants.len(), parts);
    // Ends with an error when the profile runs out of operators.
    for number in 1.. {
        let message = ApproveImportRequest {
            approval: Some(connections.sign(number, &terms.act()).await?),
            request_id: clock.request_id(),
            participant_count: terms.participants,
            account_count: terms.accounts,
            part_digests: terms.parts.iter().map(|part| part.0.to_vec()).collect(),
        };
        let nodes = pool(connections.operator_number(number)?);
        let response = nodes
            .send(message, rpc!(ImportServiceClient::approve_import))
            .await?;
        if response.approval_count >= response.needed_count {
            break;
        }
    }
    let message = ImportAccountsRequest {
        request_id: clock.request_id(),
        import_digest: terms.id().to_string(),
        participants: rows.participants,
        accounts: rows.accounts,
        ..ImportAccountsRequest::default()
    };
    let nodes = pool(connections.operator(operator)?);
    Ok(nodes
        .send(message, rpc!(ImportServiceClient::import_accounts))
        .await?)
}
