//! A background task that dies stops the node.

use std::time::Duration;

use server::node::Fault;

use crate::world::{Shape, World, world};

async fn assert_stops_for_the_planted_task(world: World) {
    let failed = tokio::time::timeout(Duration::from_secs(30), world.nodes[0].failed());
    let fault = failed.await.unwrap();
    assert!(
        matches!(&fault, Fault::Task(failure) if failure.task == "planted"),
        "{fault}"
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_in_a_node_task_fails_the_node() {
    let world = world(Shape::OneNode).await;
    let tasks = world.nodes[0].lines().tasks();
    tasks.spawn("planted", async { panic!("planted") });
    assert_stops_for_the_planted_task(world).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_in_a_line_task_fails_the_node() {
    let world = world(Shape::OneNode).await;
    let main = world.nodes[0].lines().main();
    main.tasks().spawn("planted", async { panic!("planted") });
    assert_stops_for_the_planted_task(world).await;
}
