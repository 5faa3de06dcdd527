//! Opens session 2 while the primary is running but cut off. The main line continues, and learns of
//! the session when the link heals (R41; replication.md, "Opening, unplanned").

use client::request;
use proto::operator::v1::session_service_client::SessionServiceClient;
use proto::operator::v1::{Answer, BoundaryFinding, OpenUnplannedRequest, PlanStage, Session};
use tests::calls::call;
use tests::cast::{CHAN, TAM, WONG};
use tests::cluster::{EAST, S2, WEST, refused, settled, until};
use tests::login::By;
use tests::record::{ClientOperation, Durability};
use tests::{Cluster, Recorder};

use super::{link, wait_until_healthy};

async fn listed(cluster: &Cluster) -> Session {
    let listed = cluster.sessions().await.into_iter();
    let mut sessions = listed.filter_map(|entry| entry.session);
    sessions.find(|session| session.session == S2).unwrap()
}

async fn open_unplanned_session(cluster: &Cluster) -> Session {
    let endpoints = cluster.operators_at(WEST);
    until("the session opens without the primary", async || {
        let response = call(&endpoints, |channel| async move {
            let message = OpenUnplannedRequest {
                validate_only: false,
                session: S2.to_owned(),
                reason: "the primary is cut off".to_owned(),
            };
            SessionServiceClient::new(channel)
                .open_unplanned(request(message))
                .await
        });
        match response.await {
            Ok(response) => response.session,
            Err(status) => {
                let reason = refused::<()>(Err(status));
                let early = ["PRIMARY_ANSWERS", "NOT_OPENED"].contains(&reason.as_str());
                assert!(early, "{reason}");
                None
            }
        }
    })
    .await
}

/// People log in on the branch while operators change the main line at the cut-off primary. The
/// main line's changes must stay, the branch's must be discarded, and Monday must open normally.
pub(super) async fn while_the_primary_is_cut_off(cluster: &Cluster) {
    cluster.at("2023-06-10 20:01").await;
    cluster.at("2023-06-10 21:50").await;
    for operator in [1, 2] {
        settled(|| cluster.approve(operator)).await.unwrap();
    }
    wait_until_healthy(cluster, "both centres have the approvals").await;
    cluster.at("2023-06-10 22:00").await;
    link(&["cut", "both"]);
    open_unplanned_session(cluster).await;
    cluster.send_to(WEST);

    let mut clients = Recorder::start(cluster).await;
    clients.logs_in(&CHAN, cluster.front_at(WEST));
    clients.changes_password(&WONG, cluster.front_at(WEST));
    clients.logs_in(&TAM, cluster.front_at(EAST));
    clients.creates_firms('D', cluster.operators_at(EAST));
    clients
        .acknowledged("passwords are changed on the branch", 3, |one| {
            one.is_password()
        })
        .await;
    clients
        .acknowledged("the primary acknowledges unreplicated writes", 3, |one| {
            one.is_firm() && one.durability() == Some(Durability::PrimaryOnly)
        })
        .await;
    let record = clients.end().await;
    let served = record.acknowledged().filter(|one| !one.is_firm());
    let east = served.filter(|one| one.is_at(EAST)).count();
    assert_eq!(east, 0, "the primary must serve no user between sessions");

    link(&["heal"]);
    let adopted = until("the main line has adopted the session", async || {
        let unplanned = listed(cluster).await.unplanned?;
        (unplanned.finding() != BoundaryFinding::Unspecified).then_some(unplanned)
    })
    .await;
    assert_eq!(adopted.finding(), BoundaryFinding::OnMainLine);
    cluster.at("2023-06-10 23:01").await;
    until("the session closes on schedule", async || {
        let stage = listed(cluster).await.stage();
        (stage == PlanStage::Closed).then_some(())
    })
    .await;
    let evidence = cluster.rolled_over(Answer::Waive).await.evidence.unwrap();
    assert!(evidence.lost.is_empty());
    let acknowledged = record.acknowledged();
    let changed = acknowledged.filter(|one| one.is_password()).count();
    let forgotten = evidence.forgotten.iter();
    let forgotten = forgotten.filter(|change| change.kind == "PasswordChanged");
    assert!(forgotten.count() >= changed, "I5");
    let firms = cluster.firms_at(cluster.operators(1)).await;
    let lost = record.lost_firms(&firms, |_| true);
    assert!(lost.is_empty(), "I11: {lost:?}");

    cluster.at("2023-06-12 08:00").await;
    cluster.with_card(&WONG).await;
    let new = record.0.iter().rev().find_map(|one| match &one.operation {
        ClientOperation::Password(_, password) => Some(password.clone()),
        ClientOperation::Login(_) | ClientOperation::Firm(_) => None,
    });
    let new = new.unwrap();
    let new = cluster.log_in(&WONG, WONG.card_option(), &new, By::Card);
    assert_eq!(refused(new.await), "CREDENTIALS_REJECTED", "R53");
}
