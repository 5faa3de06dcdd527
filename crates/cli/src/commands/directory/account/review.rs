//! `account reviews` and `account review`: a second person's review of removals of access.

use proto::admin::v1::{ActReview, ActReviewState, ListActReviewsRequest, ReviewActRequest};

use crate::commands::directory::account::args::{Review, Reviews};
use crate::commands::directory::parent;
use crate::commands::directory::warning;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::{Output, Table, subject_cell, wire};

/// Items per page.
const PAGE: i32 = 500;

fn state(review: &ActReview) -> &'static str {
    match review.state() {
        ActReviewState::Waiting => "waiting",
        ActReviewState::Reviewed => "reviewed",
        ActReviewState::Unspecified => "-",
    }
}

fn document(review: &ActReview) -> serde_json::Value {
    serde_json::json!({
        "act": review.name, "kind": review.kind, "account": review.account, "participant": review.participant,
        "state": state(review), "reason": review.reason, "maker": review.maker,
        "made": wire::local(review.create_time.as_ref()),
        "reviewer": review.reviewer, "reviewed": wire::local(review.review_time.as_ref()),
    })
}

fn table(acts: &[ActReview]) -> Table {
    let mut table = Table::new(&["ACT", "WHAT", "WHOSE", "STATE", "DONE BY", "AT", "REASON"]);
    for act in acts {
        table.row([
            wire::last(&act.name).to_owned(),
            act.kind.clone(),
            // If access was removed from a caller, the reason names it.
            subject_cell(&act.account, &act.participant).to_owned(),
            state(act).to_owned(),
            act.maker.clone(),
            wire::local(act.create_time.as_ref()),
            act.reason.clone(),
        ]);
    }
    table
}

async fn acts(
    node: &Operator,
    participant: Option<&str>,
    wanted: ActReviewState,
) -> Result<Vec<ActReview>, Failure> {
    let mut acts = Vec::new();
    let mut page_token = String::new();
    loop {
        let message = ListActReviewsRequest {
            parent: parent(participant),
            state: wanted.into(),
            page_size: PAGE,
            page_token,
        };
        let request = node.request(message, None);
        let answer = read_response(node.change_request().list_act_reviews(request).await)?;
        acts.extend(answer.act_reviews);
        if answer.next_page_token.is_empty() {
            return Ok(acts);
        }
        page_token = answer.next_page_token;
    }
}

/// Lists the items that await review, or with `--all` the reviewed ones too.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn list(flags: &Reviews, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let wanted = if flags.all {
        ActReviewState::Unspecified
    } else {
        ActReviewState::Waiting
    };
    let acts = acts(&node, flags.participant.as_deref(), wanted).await?;
    let documents: Vec<_> = acts.iter().map(document).collect();
    output.list(&serde_json::json!({ "acts": documents }), || table(&acts))
}

/// Records the operator's review of an item.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Review, output: Output) -> Result<(), Failure> {
    let Some(act) = flags.act else {
        return super::access_review::submit(flags, output).await;
    };
    let node = Operator::serving(&flags.connection).await?;
    let name = format!("actReviews/{act}");
    // Show the item on stderr first.
    let seen = acts(&node, None, ActReviewState::Unspecified).await?;
    if let Some(act) = seen.iter().find(|act| act.name == name) {
        output.note(&table(std::slice::from_ref(act)).text());
    }
    let message = ReviewActRequest {
        name: name.clone(),
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    if flags.change.dry_run {
        output.note("dry run: nothing was reviewed");
        let document = serde_json::json!({ "dry_run": true, "act": name, "state": "reviewed" });
        return output.data(&document, || format!("{name} would be reviewed"));
    }
    let document = serde_json::json!({ "act": name, "state": "reviewed", "notice": answer.notice });
    output.data(&document, || {
        format!("{name} is reviewed\n{}", warning(&answer.notice))
    })
}
