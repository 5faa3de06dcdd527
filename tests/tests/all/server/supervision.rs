//! A background task that dies stops the node.

use std::time::Duration;

use server::node::Fault;
use tests::cluster::{Cluster, Shape};

async fn assert_stops_for_the_planted_task(cluster: Cluster) {
    let failed = tokio::time::timeout(Duration::from_secs(30), cluster.node(1).failed());
    let fault = failed.await.unwrap();
    assert!(
        matches!(&fault, Fault::Task(failure) if failure.task == "planted"),
        "{fault}"
    );
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_in_a_background_task_of_the_node_stops_the_node() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let tasks = cluster.node(1).lines().tasks();
    tasks.spawn("planted", async { panic!("planted") });
    assert_stops_for_the_planted_task(cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_in_a_background_task_of_the_main_line_stops_the_node() {
    let cluster = Cluster::small(Shape::OneNode).await;
    let main = cluster.node(1).lines().main();
    main.tasks().spawn("planted", async { panic!("planted") });
    assert_stops_for_the_planted_task(cluster).await;
}
