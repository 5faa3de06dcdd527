//! `RepairClock` restores a node whose only clock was wrong.

use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::clock_service_client::ClockServiceClient;
use proto::operator::v1::{RepairClockRequest, SetTimetableRequest};
use tests::cluster::{Cluster, Shape, until};
use tonic_types::StatusExt;

/// Makes a write whose request id has the node's time. Returns the error reason if it is rejected.
async fn write(cluster: &Cluster) -> Result<(), String> {
    let request = SetTimetableRequest {
        request_id: cluster.id(),
        holidays: Some("2030-01-01".to_owned()),
        ..SetTimetableRequest::default()
    };
    let mut client = CalendarServiceClient::new(cluster.dial_operator(1, 1));
    let response = client.set_timetable(request).await;
    response
        .map(drop)
        .map_err(|status| status.get_details_error_info().unwrap().reason)
}

async fn repairs(cluster: &Cluster, dry_run: bool) -> Vec<String> {
    let mut client = ClockServiceClient::new(cluster.dial_operator(1, 1));
    let reason = "test".to_owned();
    let response = client.repair_clock(RepairClockRequest { reason, dry_run });
    let repairs = response.await.unwrap().into_inner().repairs;
    repairs.into_iter().map(|repair| repair.line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_work_again_after_a_clock_that_ran_eight_hours_ahead_is_repaired() {
    let cluster = Cluster::small(Shape::OneNode).await;
    cluster.machine_clock(1).set_offset_ms(8 * 3_600_000);
    until("a write at the wrong time", async || {
        write(&cluster).await.ok()
    })
    .await;
    cluster.machine_clock(1).set_offset_ms(0);
    let too_old = Err("REQUEST_TOO_OLD".to_owned());
    until("writes are rejected as too old", async || {
        (write(&cluster).await == too_old).then_some(())
    })
    .await;

    assert_eq!(repairs(&cluster, true).await, ["main"]);
    assert_eq!(write(&cluster).await, too_old, "a dry run changes nothing");
    assert_eq!(repairs(&cluster, false).await, ["main"]);
    assert!(repairs(&cluster, false).await.is_empty());
    assert_eq!(write(&cluster).await, Ok(()));
    cluster.end().await;
}
