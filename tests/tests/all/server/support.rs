//! Steps that the server's tests share. They use any account and card, not those of `tests::cast`.

use credential::password::phc::Params;
use credential::pki::authority::{IssuedCertificate, Validity};
use credential::pki::card::Challenge;
use credential::pki::software_card::SoftwareCard;
use domain::auth::portal::Portal;
use domain::{NodeId, UnixMs};
use drill::scenario::Clock;
use proto::admin::v1::{AccountRow, ImportAccountsResponse, ParticipantRow};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, CardProof, VerifyFactorRequest, VerifyFactorResponse};
use proto::operator::v1::PlanAct;
use proto::operator::v1::session_service_client::SessionServiceClient;
use tests::Cluster;
use tests::cast::CCMS_CARD;
use tests::cluster::{local, until, until_ok};
use tonic::Status;

/// The node of the primary centre.
pub(super) const EAST: u64 = 1;
/// The node of the secondary centre.
pub(super) const WEST: u64 = 2;

/// A validity period that covers both the real time and the simulated Saturday.
pub(super) const VALID: Validity = Validity {
    not_before: UnixMs(1_600_000_000_000),
    not_after: UnixMs(4_000_000_000_000),
};

/// Returns the machine-readable reason of an error status, or an empty string.
pub(super) fn reason(status: &Status) -> String {
    tests::calls::reason_of(status).unwrap_or_default()
}

/// Returns this Hong Kong time on the simulated Saturday.
pub(super) fn at(hour: u64, minute: u64) -> UnixMs {
    local(&format!("2023-06-10 {hour:02}:{minute:02}"))
}

/// Advances the simulated clock through the west's node, which also advances a running branch.
pub(super) async fn advance(cluster: &Cluster, to: UnixMs) {
    let clock = Clock::new([WEST, EAST].map(|node| cluster.operator_at(node)).concat());
    // A request is rejected if a session begins or ends at that moment.
    until_ok("the clock is advanced", async || {
        clock.until(to).await.map_err(|failure| failure.what)
    })
    .await;
    until("every node shows the new time", async || {
        let arrived = |node| cluster.node(node).lines().time() >= to;
        cluster.running().all(arrived).then_some(())
    })
    .await;
}

/// Connects operator 1 to a node's session service.
pub(super) fn sessions(cluster: &Cluster, node: u64) -> SessionServiceClient {
    SessionServiceClient::new(cluster.dial_operator(1, node))
}

/// Approves opening or abandoning session 2, as operators 1 and 2.
pub(super) async fn approve(cluster: &Cluster, act: PlanAct) {
    for operator in [1, 2] {
        cluster.approve_act(operator, act).await.unwrap();
    }
}

/// Advances the clock to 20:01, then approves and opens session 2. Does not wait for the branch.
pub(super) async fn open(cluster: &Cluster) {
    advance(cluster, at(20, 1)).await;
    cluster.approved().await;
    cluster.open().await.unwrap();
}

pub(super) async fn wait_for_branch(cluster: &Cluster) {
    until("the branch runs", async || {
        cluster.node(WEST).lines().branch().map(|_| ())
    })
    .await;
}

/// Issues a server certificate for `localhost` from the CA in a node's `anchors/peer.pem`.
pub(super) fn server_certificate(cluster: &Cluster) -> IssuedCertificate {
    let (id, authority) = (cluster.profile().cluster(), cluster.authority("peer"));
    let issued = authority.issue_node(id, NodeId(99), &["localhost"], &[], VALID);
    issued.unwrap()
}

/// Issues a card with this number from the cluster's card CA.
pub(super) fn issue_card(cluster: &Cluster, number: &str) -> SoftwareCard {
    let number = number.parse().unwrap();
    SoftwareCard::issue(&cluster.card_authority(), &number, "KAY01", VALID).unwrap()
}

/// Hashes a card password at the standard cost.
pub(super) fn verifier(password: &str) -> String {
    tests::import::verifier(password, Params::STANDARD)
}

/// Imports participant C1 and these accounts, with two operators' approvals.
pub(super) async fn import_accounts(
    cluster: &Cluster,
    accounts: Vec<AccountRow>,
) -> Result<ImportAccountsResponse, Status> {
    let participants = vec![ParticipantRow {
        line: 1,
        participant_id: "C1".to_owned(),
        title: "a firm".to_owned(),
    }];
    let terms = tests::import::terms(&participants, &accounts);
    for operator in [1, 2] {
        cluster.approve_import(operator, &terms).await?;
    }
    cluster
        .import_without_approving(1, participants, accounts)
        .await
}

/// Waits for an open session, and logs in with this card.
pub(super) async fn log_in_with(
    cluster: &Cluster,
    user: &str,
    password: &str,
    card: &SoftwareCard,
) -> Result<VerifyFactorResponse, Status> {
    let mut client = AuthServiceClient::new(cluster.dial_front("web-1", EAST));
    let begun = until("the session opens", async || {
        let message = BeginLoginRequest {
            request_id: cluster.id(),
            user_id: user.to_owned(),
            option: CCMS_CARD.to_owned(),
            password: password.to_owned(),
            client_address: "192.0.2.1".to_owned(),
        };
        client.begin_login(message).await.ok()
    })
    .await
    .into_inner();
    let challenge = begun.card_challenge.unwrap();
    let signed = Challenge {
        line: cluster.node(EAST).lines().main().reference(),
        portal: Portal::Ccms,
        option: challenge.option,
        user_id: challenge.user_id,
        nonce: challenge.nonce.try_into().unwrap(),
        expires_at: UnixMs(challenge.expire_unix_ms),
    };
    let proof = CardProof {
        certificate_chain_der: card.chain().iter().map(|der| der.to_vec()).collect(),
        signature: card.sign(&signed).unwrap(),
    };
    let message = VerifyFactorRequest {
        request_id: cluster.id(),
        login_id: begun.login_id,
        factor: Some(Factor::Card(proof)),
        client_address: "192.0.2.1".to_owned(),
        user_agent: String::new(),
    };
    Ok(client.verify_factor(message).await?.into_inner())
}
