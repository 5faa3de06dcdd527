//! `RepairClock` restores a node whose only clock was wrong.

use proto::operator::v1::calendar_service_client::CalendarServiceClient;
use proto::operator::v1::clock_service_client::ClockServiceClient;
use proto::operator::v1::{RepairClockRequest, SetTimetableRequest};
use tonic_types::StatusExt;

use crate::world::{Shape, World, request_at, until, world};

/// Makes a write whose request id has the node's time. Returns the error reason if it is rejected.
async fn write(world: &World) -> Result<(), String> {
    let request = SetTimetableRequest {
        request_id: request_at(world.nodes[0].lines().time()),
        holidays: Some("2030-01-01".to_owned()),
        ..SetTimetableRequest::default()
    };
    let mut client = CalendarServiceClient::new(world.operator(0, &world.kay).await);
    let response = client.set_timetable(request).await;
    response
        .map(drop)
        .map_err(|status| status.get_details_error_info().unwrap().reason)
}

async fn repairs(world: &World, dry_run: bool) -> Vec<String> {
    let mut client = ClockServiceClient::new(world.operator(0, &world.kay).await);
    let reason = "test".to_owned();
    let response = client.repair_clock(RepairClockRequest { reason, dry_run });
    let repairs = response.await.unwrap().into_inner().repairs;
    repairs.into_iter().map(|repair| repair.line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_work_again_after_a_clock_that_ran_eight_hours_ahead_is_repaired() {
    let world = world(Shape::OneNode).await;
    world.clocks[0].set_offset_ms(8 * 3_600_000);
    until("a write at the wrong time", async || {
        write(&world).await.ok()
    })
    .await;
    world.clocks[0].set_offset_ms(0);
    let too_old = Err("REQUEST_TOO_OLD".to_owned());
    until("the fault shows", async || {
        (write(&world).await == too_old).then_some(())
    })
    .await;

    assert_eq!(repairs(&world, true).await, ["main"]);
    assert_eq!(write(&world).await, too_old, "a dry run changes nothing");
    assert_eq!(repairs(&world, false).await, ["main"]);
    assert!(repairs(&world, false).await.is_empty());
    assert_eq!(write(&world).await, Ok(()));
    world.stop().await;
}
