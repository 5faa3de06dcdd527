//! Helpers that prepare, open and end shadow drills.

use std::path::PathBuf;

use client::{Endpoint, request, rpc};
use domain::Digest;
use domain::access::approval::Act;
use domain::access::canary;
use domain::access::script::{STANDING, ScriptOperation, Terms};
use proto::account::v1::AccountClass;
use proto::auth::v1::ListLandingOptionsRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::header::{LINE, SHADOW};
use proto::operator::v1::canary_service_client::CanaryServiceClient;
use proto::operator::v1::script_service_client::ScriptServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    ApproveGrantRequest, BeginCanaryInitiationRequest, CloseSessionRequest,
    ConfirmCanaryInitiationRequest, EnableCanariesRequest, GrantTerms, OpenShadowRequest,
    RollOverRequest, RollOverResponse, ScriptAct,
};
use tidemark::args::{Change, Connection};
use tidemark::commands::access::caller;
use tidemark::commands::setup::certificate;
use tidemark::profile::{self, Identity};
use tidemark::render::{Format, Output};
use tonic::Request;
use tonic::metadata::MetadataValue;

use crate::calls::{call, send};
use crate::cast::{APP, OTP, Person};
use crate::cluster::{Cluster, WAIT_TIMEOUT, settled, until, until_ok};

/// The first canary account. It exists once `Cluster::set_up_shadow_canary` has created it.
pub const CANARY: Person = Person {
    id: "_CANARY-00",
    participant: "_CANARY",
    class: AccountClass::User,
    email: None,
    card: None,
};
/// The id of the front end that is registered for drills.
pub const DRILL_FRONT_END: &str = "drill-web";
const DRILL_BACK_END: &str = "drill-app";
const SCRIPT: &str = "daily";
const REASON: &str = "shadow drills";
const HOUR_MS: u64 = 3_600_000;

/// The callers of a shadow drill, each with its endpoints at every node.
#[derive(Debug)]
pub struct DrillCallers {
    /// The script that has the standing grant.
    pub script: Vec<Endpoint>,
    /// The front end that is registered for drills.
    pub front: Vec<Endpoint>,
    /// The back end that is registered for drills.
    pub back: Vec<Endpoint>,
}

/// Builds a request with the header that sends a script's canary call to the shadow branch.
#[must_use]
pub fn shadow_request<M>(message: M) -> Request<M> {
    let mut request = request(message);
    let shadow = MetadataValue::from_static(SHADOW);
    request.metadata_mut().insert(LINE, shadow);
    request
}

impl Cluster {
    /// Registers the drill's callers, enables canaries, and grants shadow drills for a day.
    pub async fn prepare_shadow(&self, participants: &[&str]) -> DrillCallers {
        let script = self.add_caller("script", SCRIPT, |node| &node.operator);
        let script = Box::pin(script).await;
        let front = self.add_caller("front-end", DRILL_FRONT_END, |node| &node.front);
        let front = Box::pin(front).await;
        let back = self.add_caller("back-end", DRILL_BACK_END, |node| &node.back);
        let back = Box::pin(back).await;
        let enabling = Act::Participant(canary::enabling());
        for operator in [1, 2] {
            let message = EnableCanariesRequest {
                approval: Some(self.signed(operator, &enabling).await),
                request_id: self.id(),
                reason: REASON.to_owned(),
                validate_only: false,
            };
            let enable = rpc!(CanaryServiceClient::enable_canaries);
            let enabled = send(self.operators(operator), &message, enable).await;
            enabled.unwrap();
        }
        Box::pin(self.grant_shadow(participants)).await;
        DrillCallers {
            script,
            front,
            back,
        }
    }

    /// Issues a certificate and registers it. A front end or back end is registered for drills.
    async fn add_caller(
        &self,
        role: &str,
        id: &str,
        listener: fn(&profile::Node) -> &str,
    ) -> Vec<Endpoint> {
        let output = Output::new(Format::Json);
        let issue = certificate::args::Certificate::Issue(certificate::args::Issue {
            out: None,
            request: None,
            caller: format!("{role}/{id}"),
            dir: self.folder().to_path_buf(),
            days: 30,
            dry_run: false,
        });
        certificate::run(&issue, output).await.unwrap();
        let identity = Identity {
            cert: PathBuf::from(format!("{role}s/{id}.pem")),
            key: PathBuf::from(format!("{role}s/{id}.key")),
        };
        for operator in ["alice", "bob"] {
            let register = caller::args::Caller::Register(caller::args::Register {
                certificate: self.folder().join(&identity.cert),
                portal: Vec::new(),
                drill: role != "script",
                limited: false,
                lift: Vec::new(),
                connection: Connection {
                    profile: self.profile_path(),
                    operator: Some(operator.to_owned()),
                    node: None,
                    timeout: WAIT_TIMEOUT,
                },
                change: Change {
                    dry_run: false,
                    request_id: None,
                    reason: Some(REASON.to_owned()),
                    ok_if_done: false,
                },
            });
            Box::pin(caller::run(&register, output)).await.unwrap();
        }
        let endpoints = self.profile().nodes().iter().map(|node| Endpoint {
            node: node.id,
            centre: node.centre.to_string(),
            channel: self.dial(&identity, node.id, listener),
        });
        endpoints.collect()
    }

    /// Approves the standing grant as two operators, and waits until every running node has it.
    async fn grant_shadow(&self, participants: &[&str]) {
        let now = self.now().await;
        let terms = Terms {
            script: SCRIPT.parse().unwrap(),
            session: STANDING.parse().unwrap(),
            plan: Digest::ZERO,
            deeds: [ScriptOperation::Shadow, ScriptOperation::Canary].into(),
            from: now.minus(HOUR_MS),
            until: now.plus(24 * HOUR_MS),
            runs: 1,
            participants: participants.iter().map(|id| id.parse().unwrap()).collect(),
        };
        let act = Act::Grant(Box::new(terms.clone()));
        for operator in [1, 2] {
            let message = ApproveGrantRequest {
                approval: Some(self.signed(operator, &act).await),
                request_id: self.id(),
                terms: Some(GrantTerms {
                    script: SCRIPT.to_owned(),
                    acts: vec![ScriptAct::Shadow.into(), ScriptAct::Canary.into()],
                    start_time: Some(server::convert::time(terms.from)),
                    end_time: Some(server::convert::time(terms.until)),
                    run_count: terms.runs,
                    participants: participants.iter().map(|id| (*id).to_owned()).collect(),
                    ..GrantTerms::default()
                }),
                reason: REASON.to_owned(),
                validate_only: false,
            };
            let approve = rpc!(ScriptServiceClient::approve_grant);
            let approved = send(self.operators(operator), &message, approve).await;
            approved.unwrap();
        }
        until("every node has the grant", async || {
            let has_grant = |node: u64| {
                let state = self.node(node).lines().main().state();
                state.grants().any(|grant| grant.terms == terms)
            };
            self.running().all(has_grant).then_some(())
        })
        .await;
    }

    /// The endpoints that are at running nodes of the current secondary centre.
    #[must_use]
    pub fn at_secondary(&self, endpoints: &[Endpoint]) -> Vec<Endpoint> {
        let running: Vec<u64> = self.running().collect();
        let state = self.node(running[0]).lines().main().state();
        let secondary = state.centres().unwrap().secondary.as_ref().unwrap();
        let mut endpoints = drill::scenario::at(endpoints, &secondary.name);
        endpoints.retain(|endpoint| running.contains(&endpoint.node));
        endpoints
    }

    /// Opens a shadow drill of one hour, and waits until every node of the secondary serves it.
    pub async fn open_shadow(&self, callers: &DrillCallers, id: &str, with_participants: bool) {
        let message = OpenShadowRequest {
            request_id: self.id(),
            session: id.to_owned(),
            duration_ms: HOUR_MS,
            with_participants,
            validate_only: false,
        };
        let open = rpc!(SessionServiceClient::open_shadow);
        send(&callers.script, &message, open).await.unwrap();
        for endpoint in self.at_secondary(&callers.front) {
            until_ok("the shadow branch serves", async || {
                let mut client = AuthServiceClient::new(endpoint.channel.clone());
                let message = request(ListLandingOptionsRequest::default());
                let landing = client.list_landing_options(message).await;
                let landing = landing.map_err(|status| format!("{status:?}"))?;
                let session = landing.into_inner().session;
                session.ok_or_else(|| "no drill is running".to_owned())
            })
            .await;
        }
    }

    /// Creates `CANARY` on the shadow branch, with the password `OTP` and an authenticator app.
    pub async fn set_up_shadow_canary(&self, callers: &DrillCallers) {
        let script = self.at_secondary(&callers.script);
        let message = BeginCanaryInitiationRequest {
            request_id: self.id(),
            user_id: CANARY.id.to_owned(),
        };
        let begun = call(&script, |channel| {
            let request = shadow_request(message.clone());
            async move {
                let mut client = CanaryServiceClient::new(channel);
                client.begin_canary_initiation(request).await
            }
        });
        let begun = begun.await.unwrap();
        self.authenticators()
            .enrol_app(&CANARY, APP, &begun.secret_base32);
        let message = ConfirmCanaryInitiationRequest {
            code: self.app_code(&CANARY, APP).await,
            request_id: self.id(),
            initiation_id: begun.initiation_id,
            new_password: OTP.to_owned(),
        };
        let confirmed = call(&script, |channel| {
            let request = shadow_request(message.clone());
            async move {
                let mut client = CanaryServiceClient::new(channel);
                client.confirm_canary_initiation(request).await
            }
        });
        confirmed.await.unwrap();
    }

    /// Closes a shadow drill, as its script.
    pub async fn close_shadow(&self, callers: &DrillCallers, id: &str) {
        let message = CloseSessionRequest {
            request_id: self.id(),
            session: id.to_owned(),
            validate_only: false,
        };
        let script = self.at_secondary(&callers.script);
        let close = rpc!(SessionServiceClient::close_session);
        send(&script, &message, close).await.unwrap();
    }

    /// Rolls a closed shadow drill over, as its script.
    pub async fn roll_over_shadow(&self, callers: &DrillCallers, id: &str) -> RollOverResponse {
        let roll_over = || async move {
            let message = RollOverRequest {
                request_id: self.id(),
                session: id.to_owned(),
                ..RollOverRequest::default()
            };
            let roll_over = rpc!(SessionServiceClient::roll_over);
            send(&callers.script, &message, roll_over).await
        };
        settled(roll_over).await.unwrap()
    }

    /// The files and folders of a session's branch on all running nodes, apart from audit trails.
    #[must_use]
    pub fn branch_files(&self, session: &str) -> Vec<PathBuf> {
        let data = self.running().map(|node| self.node_file(node, "data"));
        let (mut folders, mut found) = (data.collect::<Vec<_>>(), Vec::new());
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                if name.contains(session) {
                    found.push(entry.path());
                } else if !name.starts_with("audit") {
                    folders.push(entry.path());
                }
            }
        }
        found
    }

    /// Waits until `branch_files` finds nothing.
    pub async fn wait_until_branch_is_deleted(&self, session: &str) {
        until_ok("the branch's files are deleted", async || {
            let left = self.branch_files(session);
            left.is_empty().then_some(()).ok_or(format!("{left:?}"))
        })
        .await;
    }
}
