//! Operator helpers that run session 2, and read digests and audit records.

use std::collections::BTreeMap;
use std::path::PathBuf;

use client::{Endpoint, request, rpc};
use domain::access::approval::Act;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::audit::v1::{
    AuditEvent, Completion, GetCompletionMatrixRequest, ListAuditEventsRequest,
};
use proto::line::v1::{Boundary, Digests, LogId};
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    Answer, ApprovePlanRequest, CloseSessionRequest, CloseSessionResponse, Evidence,
    ExportLogRequest, GetDigestsRequest, GetEvidenceRequest, ListSessionsRequest, MustRepeatAnswer,
    OpenSessionRequest, PlanAct, PlanStage, PreviewRolloverRequest, PreviewRolloverResponse,
    RollOverRequest, RollOverResponse, SessionEntry,
};
use tonic::Status;

use crate::calls::{call, reason_of, send};
use crate::cluster::{Cluster, EAST, S2, WEST, settled, until};

impl Cluster {
    /// Lists the calendar's sessions around today.
    pub async fn sessions(&self) -> Vec<SessionEntry> {
        let response = call(self.operators(1), |channel| async move {
            SessionServiceClient::new(channel)
                .list_sessions(request(ListSessionsRequest {
                    page_size: 500,
                    page_token: String::new(),
                }))
                .await
        })
        .await;
        response.unwrap().sessions
    }

    /// Approves opening session 2, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn approve(&self, operator: usize) -> Result<u32, Status> {
        self.approve_act(operator, PlanAct::Open).await
    }

    /// Approves opening or abandoning session 2, as one operator.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn approve_act(&self, operator: usize, plan_act: PlanAct) -> Result<u32, Status> {
        let listed = self.sessions().await;
        let plan = listed
            .into_iter()
            .find(|entry| entry.session.as_ref().unwrap().session == S2)
            .unwrap();
        let session = S2.parse().unwrap();
        let named = match plan_act {
            PlanAct::Abandon => domain::schedule::session::Act::Abandon(session),
            PlanAct::Resume => domain::schedule::session::Act::Resume(session),
            PlanAct::Open | PlanAct::Unspecified => domain::schedule::session::Act::Open(session),
        };
        let act = Act::Session(named, plan.plan_digest.parse().unwrap());
        let message = ApprovePlanRequest {
            approval: Some(self.signed(operator, &act).await),
            request_id: self.id(),
            session: S2.to_owned(),
            act: plan_act.into(),
            plan_digest: plan.plan_digest,
            validate_only: false,
        };
        let response = send(
            self.operators(operator),
            &message,
            rpc!(SessionServiceClient::approve_plan),
        )
        .await?;
        Ok(response.approval_count)
    }

    /// Approves opening session 2, as operators 1 and 2.
    ///
    /// # Panics
    /// If a request is rejected.
    pub async fn approved(&self) {
        self.approve(1).await.unwrap();
        self.approve(2).await.unwrap();
    }

    /// Opens session 2.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn open(&self) -> Result<Boundary, Status> {
        let message = OpenSessionRequest {
            request_id: self.id(),
            session: S2.to_owned(),
            validate_only: false,
        };
        let response = send(
            self.operators(1),
            &message,
            rpc!(SessionServiceClient::open_session),
        )
        .await?;
        Ok(response.boundary.unwrap())
    }

    /// Opens session 2, retrying while session 1 closes, and directs user calls to the secondary.
    ///
    /// # Panics
    /// If the request is rejected.
    pub async fn opened(&self) -> Boundary {
        let boundary = settled(|| self.open()).await.unwrap();
        // Wait until the main line has confirmed the branch, before the test advances the clock.
        until("the branch is confirmed", async || {
            let listed = self.sessions().await;
            let mut sessions = listed.iter().filter_map(|entry| entry.session.as_ref());
            let open = sessions.any(|one| one.session == S2 && one.stage() == PlanStage::Open);
            open.then_some(())
        })
        .await;
        self.send_to(WEST);
        boundary
    }

    /// Closes session 1, opens session 2, and waits until the secondary serves at 22:00.
    pub async fn session_2(&self) -> Boundary {
        self.shut_at("2023-06-10 20:01").await;
        self.approved().await;
        let boundary = self.opened().await;
        self.serves_at("2023-06-10 22:00").await;
        boundary
    }

    /// Closes session 2.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn close(&self) -> Result<CloseSessionResponse, Status> {
        let message = CloseSessionRequest {
            request_id: self.id(),
            session: S2.to_owned(),
            validate_only: false,
        };
        send(
            &self.operators_at(WEST),
            &message,
            rpc!(SessionServiceClient::close_session),
        )
        .await
    }

    /// Closes session 2, unless the timetable has closed it already.
    ///
    /// # Panics
    /// If the request is rejected for another reason.
    pub async fn closed(&self) {
        match self.close().await {
            Ok(_) => {}
            Err(status) => {
                let reason = reason_of(&status).unwrap_or_default();
                let is_closed = reason.starts_with("ALREADY_") || reason == "SESSION_CLOSED";
                assert!(is_closed, "{status:?}");
            }
        }
    }

    /// Previews the rollover of session 2.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn preview(&self) -> Result<PreviewRolloverResponse, Status> {
        let message = PreviewRolloverRequest {
            session: S2.to_owned(),
            ..PreviewRolloverRequest::default()
        };
        send(
            self.operators(1),
            &message,
            rpc!(SessionServiceClient::preview_rollover),
        )
        .await
    }

    /// Rolls session 2 over.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn roll_over(
        &self,
        answers: Vec<MustRepeatAnswer>,
    ) -> Result<RollOverResponse, Status> {
        let message = RollOverRequest {
            request_id: self.id(),
            session: S2.to_owned(),
            answers,
            accept_gap: String::new(),
            validate_only: false,
        };
        send(
            self.operators(1),
            &message,
            rpc!(SessionServiceClient::roll_over),
        )
        .await
    }

    /// Rolls session 2 over with one answer for all items, and directs user calls to the primary.
    ///
    /// # Panics
    /// If the request is rejected.
    pub async fn rolled_over(&self, reply: Answer) -> RollOverResponse {
        let preview = settled(|| self.preview()).await.unwrap();
        let answers: Vec<MustRepeatAnswer> = preview
            .must_repeat
            .into_iter()
            .map(|item| MustRepeatAnswer {
                item: item.item,
                answer: reply.into(),
                reason: "told by the test".to_owned(),
            })
            .collect();
        let done = settled(|| self.roll_over(answers.clone())).await.unwrap();
        self.send_to(EAST);
        done
    }

    /// Waits until the branch of session 2 has closed, and returns its evidence.
    pub async fn evidence(&self) -> Evidence {
        let response = settled(|| {
            call(self.operators(1), |channel| async move {
                SessionServiceClient::new(channel)
                    .get_evidence(request(GetEvidenceRequest {
                        session: S2.to_owned(),
                        ..GetEvidenceRequest::default()
                    }))
                    .await
            })
        })
        .await;
        response.unwrap().evidence.unwrap()
    }

    /// The main line's digests at one node, at `log_id` or else at the last entry.
    pub async fn digests(&self, endpoint: &Endpoint, log_id: Option<LogId>) -> (LogId, Digests) {
        let message = GetDigestsRequest {
            line: "main".to_owned(),
            log_id,
            wait: true,
        };
        let response = send(
            std::slice::from_ref(endpoint),
            &message,
            rpc!(ClusterServiceClient::get_digests),
        )
        .await
        .unwrap();
        (response.log_id.unwrap(), response.digests.unwrap())
    }

    /// Compares the main line's digests on all running nodes at the same entry, and returns them.
    ///
    /// # Panics
    /// If two nodes differ.
    pub async fn agreed_digests(&self) -> Digests {
        let running: Vec<u64> = self.running().collect();
        let endpoints = self.operators(1).iter();
        let endpoints: Vec<&Endpoint> = endpoints
            .filter(|endpoint| running.contains(&endpoint.node))
            .collect();
        let (last, agreed) = self.digests(endpoints[0], None).await;
        for endpoint in endpoints {
            let (_, found) = self.digests(endpoint, Some(last)).await;
            assert_eq!(found, agreed, "node {} at {last:?}", endpoint.node);
        }
        agreed
    }

    /// Exports a node's main-line log to a file, and returns the path (I4).
    pub async fn export(&self, node: u64) -> PathBuf {
        let endpoints = self.operators(1).iter();
        let endpoints: Vec<Endpoint> = endpoints
            .filter(|endpoint| endpoint.node == node)
            .cloned()
            .collect();
        let mut chunks = call(&endpoints, |channel| async move {
            ClusterServiceClient::new(channel)
                .export_log(request(ExportLogRequest {
                    line: "main".to_owned(),
                }))
                .await
        })
        .await
        .unwrap();
        let mut bytes = Vec::new();
        while let Some(part) = chunks.message().await.unwrap() {
            bytes.extend(part.chunk);
        }
        let path = self.folder().join(format!("export-{node}.log"));
        std::fs::write(&path, bytes).unwrap();
        path
    }

    /// The completion matrix of all sessions.
    pub async fn matrix(&self) -> Vec<Completion> {
        let response = call(self.operators(1), |channel| async move {
            AuditServiceClient::new(channel)
                .get_completion_matrix(request(GetCompletionMatrixRequest {
                    sessions: Vec::new(),
                }))
                .await
        })
        .await;
        response.unwrap().completions
    }

    /// The audit trail of a line: `main`, or a branch's name.
    pub async fn audit(&self, endpoints: &[Endpoint], line: &str) -> Vec<AuditEvent> {
        self.try_audit(endpoints, line).await.unwrap()
    }

    /// Like [`Self::audit`], for a trail that the node may not have yet.
    pub async fn try_audit(
        &self,
        endpoints: &[Endpoint],
        line: &str,
    ) -> Result<Vec<AuditEvent>, tonic::Status> {
        let mut events = Vec::new();
        let mut page_token = String::new();
        loop {
            let message = ListAuditEventsRequest {
                line: line.to_owned(),
                page_size: 500,
                page_token,
                ..ListAuditEventsRequest::default()
            };
            let response = send(
                endpoints,
                &message,
                rpc!(AuditServiceClient::list_audit_events),
            )
            .await?;
            events.extend(response.events);
            if response.next_page_token.is_empty() {
                return Ok(events);
            }
            page_token = response.next_page_token;
        }
    }

    /// Counts the events in the main line's audit trail, by kind.
    pub async fn audited_kinds(&self) -> BTreeMap<String, usize> {
        let mut kinds = BTreeMap::new();
        for event in self.audit(self.operators(1), "main").await {
            *kinds.entry(event.kind).or_default() += 1;
        }
        kinds
    }
}
