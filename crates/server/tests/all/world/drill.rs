//! Helpers that drive session 2 as operators do, from opening to rollover.

use super::{S2, World, at, request_at, until};
use credential::pki::authority::IssuedCertificate;
use domain::UnixMs;
use domain::access::approval::Act;
use proto::operator::v1::clock_service_client::ClockServiceClient;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{
    AdvanceClockRequest, ApprovePlanRequest, ListSessionsRequest, MustRepeatAnswer,
    OpenSessionRequest, PlanAct, RollOverRequest, RollOverResponse,
};
use tonic::Status;
use tonic::transport::Channel;
use tonic_types::StatusExt;

pub const EAST: usize = 0;
pub const WEST: usize = 1;

/// Returns the machine-readable reason of an error status.
pub fn reason(status: &Status) -> String {
    status
        .get_details_error_info()
        .map(|info| info.reason)
        .unwrap_or_default()
}

pub async fn sessions(
    world: &World,
    node: usize,
    operator: &IssuedCertificate,
) -> SessionServiceClient<Channel> {
    SessionServiceClient::new(world.operator(node, operator).await)
}

pub async fn advance(world: &World, to: UnixMs) {
    let time = prost_types::Timestamp {
        seconds: i64::try_from(to.0 / 1_000).unwrap(),
        nanos: 0,
    };
    for node in [WEST, EAST] {
        if world.nodes[node].lines().time() >= to {
            continue;
        }
        let client = ClockServiceClient::new(world.operator(node, &world.kay).await);
        until("the clock is moved", async || {
            let request = AdvanceClockRequest {
                request_id: request_at(world.nodes[node].lines().time()),
                clock_time: Some(time),
            };
            match client.clone().advance_clock(request).await {
                Ok(_) => Some(()),
                // A session began or ended at this moment, so retry.
                Err(status) if reason(&status) == "LINE_CHANGED" => None,
                Err(status) => panic!("{status:?}"),
            }
        })
        .await;
        until("the clock is there at every node", async || {
            let there = |node: &server::Node| node.lines().time() >= to;
            world.nodes.iter().all(there).then_some(())
        })
        .await;
    }
}

/// Signs an operator's approval of an operation, valid for 20 minutes from the node's time.
pub fn sign(
    world: &World,
    operator: &IssuedCertificate,
    act: &Act,
) -> proto::approval::v1::Approval {
    let main = world.nodes[EAST].lines().main();
    let state = main.state();
    let expires_at = world.nodes[EAST].lines().time().plus(20 * 60_000);
    let scope = (state.cluster().unwrap(), state.header().epoch);
    // Use log index 1, which every bootstrapped node has, so that any node accepts the approval.
    let statement = act.statement(scope, 1, expires_at);
    let signed =
        credential::approval::sign(&operator.key_pem, &operator.certificate_pem, statement)
            .unwrap();
    proto::approval::v1::Approval {
        certificate: signed.certificate,
        signature: signed.signature,
        index: 1,
        expire_time: Some(prost_types::Timestamp {
            seconds: i64::try_from(expires_at.0 / 1_000).unwrap(),
            nanos: i32::try_from(expires_at.0 % 1_000 * 1_000_000).unwrap(),
        }),
    }
}

pub fn now(world: &World) -> String {
    request_at(world.nodes[EAST].lines().time())
}

pub async fn approve(world: &World, act: PlanAct) {
    for operator in [&world.kay, &world.lee] {
        let mut client = sessions(world, EAST, operator).await;
        let listed = client
            .list_sessions(ListSessionsRequest::default())
            .await
            .unwrap()
            .into_inner();
        let entry = listed
            .sessions
            .into_iter()
            .find(|entry| entry.session.as_ref().unwrap().session == S2)
            .unwrap();
        let approved = match act {
            PlanAct::Abandon => domain::schedule::session::Act::Abandon(S2.parse().unwrap()),
            PlanAct::Open | PlanAct::Unspecified => {
                domain::schedule::session::Act::Open(S2.parse().unwrap())
            }
        };
        let signed = Act::Session(approved, entry.plan_digest.parse().unwrap());
        let approval = ApprovePlanRequest {
            request_id: now(world),
            session: S2.to_owned(),
            act: act.into(),
            plan_digest: entry.plan_digest,
            approval: Some(sign(world, operator, &signed)),
            validate_only: false,
        };
        client.approve_plan(approval).await.unwrap();
    }
}

/// Advances the clock to 20:01, then approves and opens session 2.
pub async fn open(world: &World) {
    advance(world, at(20, 1)).await;
    approve(world, PlanAct::Open).await;
    sessions(world, EAST, &world.kay)
        .await
        .open_session(OpenSessionRequest {
            request_id: now(world),
            session: S2.to_owned(),
            validate_only: false,
        })
        .await
        .unwrap();
}

pub async fn wait_for_branch(world: &World) {
    until("the branch runs", async || {
        world.nodes[WEST].lines().branch().map(|_| ())
    })
    .await;
}

pub async fn roll_over(
    world: &World,
    answers: Vec<MustRepeatAnswer>,
) -> Result<RollOverResponse, Status> {
    sessions(world, EAST, &world.kay)
        .await
        .roll_over(RollOverRequest {
            request_id: now(world),
            session: S2.to_owned(),
            answers,
            ..RollOverRequest::default()
        })
        .await
        .map(tonic::Response::into_inner)
}
