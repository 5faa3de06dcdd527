//! Tests of the retry decisions, against scripted responses.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use tonic::Code;
use tonic_types::{ErrorDetails, StatusExt as _};

use super::*;

/// Nodes 1 to 3 in east and 4 to 6 in west. Their channels are never used.
fn pool() -> Pool {
    Pool::new((1..=6).map(|node| Endpoint {
        node,
        centre: if node <= 3 { "east" } else { "west" }.to_owned(),
        channel: Channel::from_static("http://127.0.0.1:0").connect_lazy(),
    }))
}

fn rejection(code: Code, reason: &str) -> Status {
    let metadata = HashMap::from([("centre".to_owned(), "west".to_owned())]);
    let details = ErrorDetails::with_error_info(reason, "tidemark", metadata);
    Status::with_error_details(code, "rejected", details)
}

fn moved_to_west() -> Status {
    rejection(Code::FailedPrecondition, "CENTRE_NOT_SERVING")
}

fn refused_connection() -> Status {
    Status::from_error(Box::new(tonic::ConnectError("refused".into())))
}

/// Fails with each status in turn and then succeeds. Also returns the number of attempts.
async fn run(pool: &Pool, failures: Vec<Status>) -> (Result<(), Error>, usize) {
    let attempts = AtomicUsize::new(0);
    let result = pool.call(|_| {
        let failure = failures
            .get(attempts.fetch_add(1, Ordering::Relaxed))
            .cloned();
        async move { failure.map_or(Ok(Response::new(())), Err) }
    });
    (result.await, attempts.load(Ordering::Relaxed))
}

fn first_node(pool: &Pool) -> u64 {
    pool.round()[0].node
}

#[tokio::test]
async fn spread_calls_start_at_each_node_of_the_preferred_centre_and_leave_the_order_alone() {
    let pool = pool();
    assert!(run(&pool, vec![moved_to_west()]).await.0.is_ok());
    let starts = [0, 1, 2, 3, 4].map(|position| first_node(&pool.starting_at(position)));
    assert_eq!(starts, [4, 5, 6, 4, 5]);
    let spread = pool.starting_at(2);
    assert!(run(&spread, vec![refused_connection()]).await.0.is_ok());
    assert_eq!(first_node(&spread), 4);
    assert!(run(&pool.starting_at(1), Vec::new()).await.0.is_ok());
    assert_eq!(first_node(&pool), 4);
}

#[tokio::test]
async fn dead_and_leaderless_nodes_are_skipped_by_later_calls_too() {
    let pool = pool();
    let failures = vec![
        refused_connection(),
        rejection(Code::Unavailable, "NO_LEADER"),
    ];
    assert!(run(&pool.at_most_once(), failures).await.0.is_ok());
    assert_eq!(first_node(&pool), 3);
}

#[tokio::test]
async fn redirect_is_followed_only_to_a_centre_in_the_pool() {
    let pool = pool();
    let moved = || vec![moved_to_west()];
    assert!(run(&pool, moved()).await.0.is_ok());
    assert_eq!(first_node(&pool), 4);
    for pool in [pool.in_centre("east"), pool.without_redirects()] {
        let (result, attempts) = run(&pool, moved()).await;
        assert_eq!(result.unwrap_err().reason(), Some("CENTRE_NOT_SERVING"));
        assert_eq!(attempts, 1);
    }
}

#[tokio::test]
async fn rejections_are_not_retried() {
    for (code, reason) in [
        (Code::Aborted, "LINE_CHANGED"),
        (Code::ResourceExhausted, "RATE_LIMITED"),
        (Code::FailedPrecondition, "CODES_PAUSED"),
        (Code::Unauthenticated, "CREDENTIALS_REJECTED"),
    ] {
        let (result, attempts) = run(&pool(), vec![rejection(code, reason)]).await;
        assert!(!result.unwrap_err().outcome_unknown());
        assert_eq!(attempts, 1, "{reason}");
    }
}

#[tokio::test]
async fn unknown_outcome_is_retried_unless_the_call_is_at_most_once() {
    for lost in [
        rejection(Code::DeadlineExceeded, "OUTCOME_UNKNOWN"),
        Status::unknown("connection reset"),
        Status::unavailable("keep-alive timed out"),
    ] {
        assert!(run(&pool(), vec![lost.clone()]).await.0.is_ok());
        let (result, attempts) = run(&pool().at_most_once(), vec![lost]).await;
        assert!(result.unwrap_err().outcome_unknown());
        assert_eq!(attempts, 1);
    }
}

#[tokio::test]
async fn outcome_stays_unknown_if_the_retry_is_rejected_with_line_changed() {
    for (reason, unknown) in [("LINE_CHANGED", true), ("ALREADY_DONE", false)] {
        let failures = vec![
            Status::cancelled("timeout"),
            rejection(Code::Aborted, reason),
        ];
        let error = run(&pool(), failures).await.0.unwrap_err();
        assert_eq!(
            (error.reason(), error.outcome_unknown()),
            (Some(reason), unknown)
        );
    }
}

#[tokio::test]
async fn call_to_hung_nodes_ends_at_its_deadline() {
    let pool = pool().with_timeouts(Timeouts {
        call: Duration::from_millis(50),
        ..Timeouts::default()
    });
    let began = Instant::now();
    let result: Result<(), _> = pool.call(|_| std::future::pending()).await;
    assert!(result.unwrap_err().outcome_unknown());
    assert!(began.elapsed() < ATTEMPT_TIMEOUT);
    assert_eq!(first_node(&pool), 4);
}

/// The first attempt hangs until its time limit. Later attempts are as in `run`.
async fn run_after_hang(pool: &Pool, failures: Vec<Status>) -> Result<(), Error> {
    let pool = pool.with_timeouts(Timeouts {
        attempt: Duration::from_millis(50),
        ..Timeouts::default()
    });
    let attempts = AtomicUsize::new(0);
    let result = pool.call(|_| {
        let number = attempts.fetch_add(1, Ordering::Relaxed).checked_sub(1);
        let failure = number.map(|number| failures.get(number).cloned());
        async move {
            match failure {
                None => std::future::pending().await,
                Some(failure) => failure.map_or(Ok(Response::new(())), Err),
            }
        }
    });
    result.await
}

#[tokio::test]
async fn other_centre_is_tried_after_one_hung_node() {
    let pool = pool();
    run_after_hang(&pool, Vec::new()).await.unwrap();
    let order: Vec<u64> = pool.round().iter().map(|at| at.node).collect();
    assert_eq!(order, [4, 5, 6, 2, 3, 1]);
}

#[tokio::test]
async fn redirect_does_not_lead_back_to_the_hung_node() {
    let pool = pool();
    run(&pool, vec![moved_to_west()]).await.0.unwrap();
    assert_eq!(first_node(&pool), 4);
    let lost = run_after_hang(&pool.at_most_once(), Vec::new()).await;
    assert!(lost.unwrap_err().outcome_unknown());
    assert_eq!(first_node(&pool), 1);
    run(&pool, vec![moved_to_west()]).await.0.unwrap();
    assert_eq!(first_node(&pool), 5);
}

#[tokio::test]
async fn pool_without_redirects_stays_in_the_centre_of_a_hung_node() {
    let pool = pool().without_redirects();
    run_after_hang(&pool, Vec::new()).await.unwrap();
    assert_eq!(first_node(&pool), 2);
}

#[tokio::test]
async fn late_failure_does_not_lead_away_from_the_serving_centre() {
    let pool = pool();
    let once = pool.at_most_once();
    let (late, (served, _)) = tokio::join!(
        run_after_hang(&once, Vec::new()),
        run(&pool, vec![moved_to_west()])
    );
    assert!(late.is_err() && served.is_ok());
    assert_eq!(first_node(&pool), 4);
}

#[tokio::test]
async fn every_attempt_carries_the_same_message_and_token() {
    let sent = Mutex::new(Vec::new());
    let pool = pool().with_token("t");
    let result = pool.send("id-1", |_, request| {
        let mut sent = sent.lock().unwrap();
        assert_eq!(request.metadata().get("authorization").unwrap(), "Bearer t");
        sent.push(request.into_inner());
        // The seventh attempt is in the second round.
        let response = (sent.len() == 7).then(|| Response::new(()));
        std::future::ready(response.ok_or_else(refused_connection))
    });
    result.await.unwrap();
    assert_eq!(*sent.lock().unwrap(), ["id-1"; 7]);
}

#[tokio::test]
async fn last_rejection_is_reported_when_time_is_up() {
    // The pause after the first round would pass the deadline.
    let pool = pool().in_centre("east").with_timeouts(Timeouts {
        call: Duration::from_secs(30),
        pause: Duration::from_secs(60),
        ..Timeouts::default()
    });
    let mut details = ErrorDetails::with_retry_info(Some(Duration::from_secs(60)));
    details.set_error_info("NO_LEADER", "tidemark", HashMap::new());
    let no_leader = Status::with_error_details(Code::Unavailable, "rejected", details);
    let failures = vec![no_leader, refused_connection(), refused_connection()];
    let error = run(&pool, failures).await.0.unwrap_err();
    assert!(error.reason() == Some("NO_LEADER") && !error.outcome_unknown());
}
