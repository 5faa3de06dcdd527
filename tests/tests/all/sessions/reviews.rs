//! The reviews that `writes` makes on a branch.

use proto::admin::v1::ActReviewState;
use proto::line::v1::CarryForward;
use tests::administration::Admin;
use tests::cast::{CHAN, CHEUNG, LEE, SIT};
use tests::cluster::refused;
use tests::{Cluster, Token};

/// Reviews a removal, and returns the tokens that this needed.
pub(super) async fn review_removal(cluster: &Cluster) -> [Token; 3] {
    let maker = cluster.with_card(&CHEUNG).await;
    let checker = cluster.with_card(&SIT).await;
    let ended = cluster.with_card(&CHAN).await;
    cluster.end_tokens_of(&maker, &CHAN).await.unwrap();
    let by = Admin::Token(&checker);
    let waiting = ActReviewState::Waiting;
    let reviews = cluster.acts_to_review(by, "C00001", waiting).await.unwrap();
    let operation = reviews.last().unwrap();
    assert_eq!(operation.account, CHAN.resource());
    let reviewed = cluster.review(by, &operation.name, false).await.unwrap();
    assert_eq!(reviewed.carry_forward(), CarryForward::DiscardedAtRollover);
    [maker, checker, ended]
}

pub(super) async fn access_review_is_refused(cluster: &Cluster) {
    let maker = cluster.with_card(&CHEUNG).await;
    let made = cluster.submit_access_review(&maker, &LEE).await;
    assert_eq!(refused(made), "MAIN_LINE_ONLY");
}
