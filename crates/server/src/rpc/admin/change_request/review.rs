//! Reviews of operations that removed access. Such an operation needs no approval, so a second
//! person reviews it afterwards.

use domain::directory::account::Command;
use domain::directory::account::review::{Review, ReviewId};
use prost_types::Timestamp;
use proto::admin::v1 as admin;

use super::{actor_name, decide};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::paging;
use crate::rpc::scope::AdminScope;

const NAME: &str = "actReviews/";

fn read_name(text: &str) -> Result<ReviewId, Refusal> {
    text.strip_prefix(NAME)
        .and_then(|id| id.parse().ok())
        .ok_or_else(|| Refusal::malformed(Field::Other("name"), "actReviews/{number}"))
}

/// Whether the caller may see the review. A delegated administrator sees only reviews about the
/// users of their own firm.
fn is_visible(scope: &AdminScope, review: &Review) -> bool {
    match scope {
        AdminScope::All => true,
        AdminScope::UsersOf(firm) => review.concerns_user_of(firm),
    }
}

pub(super) async fn list(
    edge: &Edge,
    call: RpcCall<admin::ListActReviewsRequest>,
) -> Result<admin::ListActReviewsResponse, Refusal> {
    let body = &call.body;
    let size = paging::read_size(body.page_size)?;
    let after: Option<ReviewId> = paging::read_token(&body.page_token)?;
    let wanted = admin::ActReviewState::try_from(body.state)
        .map_err(|_| Refusal::malformed(Field::Other("state"), "an ACT_REVIEW_STATE"))?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let scope = AdminScope::of_caller(&call, &state, now)?;
    let participant = scope.participant(&body.parent, now)?;
    let matching = state
        .reviews(now)
        .filter(|review| after.is_none_or(|after| review.id > after) && is_visible(&scope, review))
        .filter(|review| participant.is_none() || review.participant == participant)
        .filter(|review| {
            wanted == admin::ActReviewState::Unspecified || wanted == progress(review)
        });
    let (page, next_page_token) = paging::take(matching, size, |review| review.id.to_string());
    let about = format!("{} {}", body.parent, wanted.as_str_name());
    edge.reads().record(&call, &state, &about, page.len())?;
    Ok(admin::ListActReviewsResponse {
        act_reviews: page.into_iter().map(to_message).collect(),
        next_page_token,
    })
}

fn progress(review: &Review) -> admin::ActReviewState {
    match review.reviewed {
        None => admin::ActReviewState::Waiting,
        Some(_) => admin::ActReviewState::Reviewed,
    }
}

pub(super) fn to_message(review: &Review) -> admin::ActReview {
    let firm = review.participant.as_ref();
    let account = match (firm, review.class, &review.account) {
        (Some(firm), Some(class), Some(account)) => convert::account_name(firm, class, account),
        (Some(_) | None, Some(_) | None, Some(_) | None) => String::new(),
    };
    let reviewed = review.reviewed.as_ref();
    let review_time: Option<Timestamp> = reviewed.map(|(_, at)| convert::time(*at));
    admin::ActReview {
        name: format!("{NAME}{}", review.id),
        kind: review.kind.to_string(),
        account,
        participant: firm.map(convert::participant_name).unwrap_or_default(),
        reason: review.reason.clone(),
        maker: actor_name(&review.by),
        create_time: Some(convert::time(review.at)),
        state: progress(review).into(),
        reviewer: reviewed.map(|(who, _)| actor_name(who)).unwrap_or_default(),
        review_time,
    }
}

pub(super) async fn review(
    edge: &Edge,
    call: RpcCall<admin::ReviewActRequest>,
) -> Result<admin::ReviewActResponse, Refusal> {
    let body = &call.body;
    let command = Command::Review {
        act: read_name(&body.name)?,
        token: call.admin_token()?,
    };
    let (key, _) = edge.begin_write(&call, &body.request_id, &body.client_address)?;
    let command = domain::Command::Account(command);
    let carry = decide(edge, &call, (key, body.validate_only), command).await?;
    Ok(admin::ReviewActResponse {
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
