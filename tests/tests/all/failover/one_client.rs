//! Checks that one client configuration works at both centres. The host name, certificate name and
//! ports are the same; only the IP address differs.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use client::request;
use proto::auth::v1::ListLandingOptionsRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use tests::cast::{CARD, CCMS_CARD, CHAN};
use tests::cluster::{EAST, S1, S2, WEST, settled, until};
use tests::front_end::{Client, as_endpoints};
use tests::{By, Cluster};
use tidemark::render::refusal;
use tonic::Status;
use tonic::transport::Channel;

async fn landing(channel: Channel) -> Result<String, Status> {
    let response = AuthServiceClient::new(channel)
        .list_landing_options(request(ListLandingOptionsRequest::default()))
        .await?
        .into_inner();
    Ok(response.session.unwrap().session)
}

/// The front-end listeners of each centre, by node.
fn fronts(cluster: &Cluster) -> BTreeMap<String, Vec<SocketAddr>> {
    let mut fronts: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
    for node in cluster.profile().nodes() {
        let address = node.front.parse().unwrap();
        let known = fronts.entry(node.centre.to_string()).or_default();
        known.push(address);
    }
    fronts
}

fn ports(fronts: &[SocketAddr]) -> Vec<u16> {
    fronts.iter().map(SocketAddr::port).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn client_logs_in_at_either_centre_without_changing_its_configuration_r4() {
    let cluster = Box::pin(Cluster::start()).await;
    let fronts = fronts(&cluster);
    let (east, west) = (&fronts[EAST], &fronts[WEST]);
    assert_eq!(ports(east), ports(west), "the same ports at both centres");
    let (primary, secondary) = (east.first().unwrap(), west.first().unwrap());
    assert_ne!(primary.ip(), secondary.ip());
    let client = Client::configured(&cluster, "www.ccass.com", primary.port());

    cluster.serves_at("2023-06-10 18:00").await;
    // Each node's certificate is valid for the service name, and not for another (R19).
    for address in east.iter().chain(west) {
        let named = Client::configured(&cluster, "www.ccass.com", address.port());
        let session = landing(named.dial(address.ip())).await.unwrap();
        assert_eq!(session, S1, "{address}");
        let other = Client::configured(&cluster, "www.ccass.example", address.port());
        assert!(landing(other.dial(address.ip())).await.is_err());
    }
    let name_is_primary = as_endpoints(client.dial(primary.ip()), EAST);
    let log_in = async |endpoints| {
        let logged_in = cluster.log_in_at(endpoints, &CHAN, CCMS_CARD, CARD, By::Card);
        logged_in.await
    };
    settled(|| log_in(&name_is_primary)).await.unwrap();

    cluster.session_2().await;
    // While the name resolves to the primary, the error names the serving centre (R19).
    let refused = until(
        "the primary's node knows that west is serving",
        async || {
            let status = log_in(&name_is_primary).await.unwrap_err();
            let reason = refusal::reason(&status);
            (reason.as_deref() == Some("CENTRE_NOT_SERVING")).then_some(status)
        },
    )
    .await;
    assert_eq!(refusal::fact(&refused, "centre").as_deref(), Some(WEST));

    let name_is_secondary = as_endpoints(client.dial(secondary.ip()), WEST);
    let session = landing(client.dial(secondary.ip())).await.unwrap();
    assert_eq!(session, S2);
    let token = settled(|| log_in(&name_is_secondary)).await.unwrap();
    assert_eq!(token.response.function_status, "Function not available");
    cluster.end().await;
}
