//! Keeps benchmarks away from clusters that may be in production.
//!
//! A benchmark signs as both operators and leaves accounts with a published password behind.

use proto::admin::v1::ListParticipantsRequest;
use proto::admin::v1::participant_service_client::ParticipantServiceClient;

use crate::drill::{Door, call, request};
use crate::exit::Failure;
use crate::refusal::{self, Asked};

const PAGE_SIZE: i32 = 500;

/// Refuses a cluster that has participants other than those of earlier benchmarks.
pub(super) async fn require_no_real_participants(operators: &[Door]) -> Result<(), Failure> {
    let listed = call(operators, |channel| async move {
        let message = ListParticipantsRequest {
            page_size: PAGE_SIZE,
            ..ListParticipantsRequest::default()
        };
        let mut client = ParticipantServiceClient::new(channel);
        client.list_participants(request(message)).await
    });
    let page = listed
        .await
        .map_err(|status| refusal::failure(&status, Asked::Read))?;
    let mut names = page.participants.iter().map(|firm| firm.name.as_str());
    if names.all(is_benchmark_participant) && page.next_page_token.is_empty() {
        return Ok(());
    }
    Err(Failure::pre_check(
        "this cluster runs on the real clock and has participants, and a benchmark adds accounts \
         with a published password; nothing was changed",
    )
    .next("use a new cluster from tidemark init"))
}

fn is_benchmark_participant(name: &str) -> bool {
    name.strip_prefix("participants/B")
        .is_some_and(|number| number.len() == 8 && number.bytes().all(|byte| byte.is_ascii_digit()))
}
