//! Tests that a shadow drill leaves production alone, gives way to real work, and is deleted.

use credential::keys::key_file::Purpose;
use domain::schedule::session::Ending;
use proto::auth::v1::verify_factor_request::Factor;
use tests::cast::{APP, CARD, CARD_S2, CCMS_CARD, CCMS_OTP, CHAN, LAU, NG, OTP, WONG};
use tests::cluster::{EAST, WEST, until, until_ok};
use tests::shadow::{DRILL_FRONT_END, DrillCallers};
use tests::{By, Cluster};

use super::{DRILL, assert_between_drills, by_card, prepared};
use crate::failover::centres::{switch, wait_until_protected};

#[tokio::test(flavor = "multi_thread")]
async fn production_is_served_throughout_a_shadow_drill_and_only_its_audit_trail_remains() {
    let (cluster, callers) = Box::pin(prepared()).await;
    let front = cluster.front();
    cluster.sets_up_app(&WONG).await;
    let before = cluster.with_card(&CHAN).await;
    let pending = cluster.begin(&front, &LAU, CCMS_CARD, CARD).await.unwrap();
    // Unlike `with_app`, this does not retry after a refusal.
    let by_app = async || {
        let login = cluster.log_in(&WONG, CCMS_OTP, OTP, By::App(APP));
        Box::pin(login).await.unwrap()
    };

    cluster.open_shadow(&callers, DRILL, true).await;
    assert!(cluster.is_valid(&before, before.scope()).await);
    let card = Factor::Card(cluster.sign(&LAU, pending.card_challenge.as_ref()));
    let completed = cluster.verify(&front, &pending.login_id, card).await;
    completed.unwrap();
    let during = by_app().await;
    let changed = cluster.change_password(&before, CARD, CARD_S2).await;
    changed.unwrap();
    let drill_front = cluster.at_secondary(&callers.front);
    by_card(&cluster, &drill_front, &NG).await.unwrap();
    assert!(!cluster.branch_files(DRILL).is_empty());

    cluster.close_shadow(&callers, DRILL).await;
    let after_close = by_app().await;
    cluster.roll_over_shadow(&callers, DRILL).await;
    by_app().await;
    for token in [&before, &during, &after_close] {
        assert!(cluster.is_valid(token, token.scope()).await);
    }
    let new = cluster.log_in(&CHAN, CCMS_CARD, CARD_S2, By::Card).await;
    new.unwrap();

    cluster.wait_until_branch_is_deleted(DRILL).await;
    assert_between_drills(&drill_front).await;
    for centre in [WEST, EAST] {
        // The primary copies the trail in the background.
        until_ok(
            "the centre has the drill's login in its audit trail",
            async || {
                let events = cluster
                    .try_audit(&cluster.operators_at(centre), DRILL)
                    .await;
                let events = events.map_err(|status| format!("{centre}: {status:?}"))?;
                let mut by_drill = events
                    .iter()
                    .filter(|it| it.actor.ends_with(DRILL_FRONT_END));
                let has_login = by_drill.any(|it| it.account.ends_with(NG.id));
                has_login
                    .then_some(())
                    .ok_or_else(|| format!("{centre}: {events:?}"))
            },
        )
        .await;
    }
    cluster.agreed_digests().await;
    cluster.end().await;
}

async fn assert_cancelled(cluster: &Cluster, callers: &DrillCallers, id: &str) {
    until("every node has cancelled the drill", async || {
        let has_cancelled = |node: u64| {
            let state = cluster.node(node).lines().main().state();
            let plan = state.plan(&id.parse().unwrap()).unwrap();
            plan.ending() == Some(Ending::Cancelled)
        };
        cluster.running().all(has_cancelled).then_some(())
    })
    .await;
    let front = cluster.at_secondary(&callers.front);
    assert_between_drills(&front).await;
    cluster.wait_until_branch_is_deleted(id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switchover_and_a_key_rotation_each_cancel_a_shadow_drill() {
    let (cluster, callers) = Box::pin(prepared()).await;
    wait_until_protected(&cluster).await;
    let token = cluster.with_card(&CHAN).await;

    cluster.open_shadow(&callers, DRILL, false).await;
    // The checks use the peers' status, which can be one second old.
    until_ok("the switchover is done", async || {
        let done = switch(&cluster, 1, WEST).await;
        done.map_err(|status| format!("{status:?}"))
    })
    .await;
    cluster.send_to(WEST);
    assert_cancelled(&cluster, &callers, DRILL).await;
    assert!(cluster.is_valid(&token, token.scope()).await);

    // The next drill runs in the east, which is now the secondary.
    cluster.open_shadow(&callers, "shadow-2", false).await;
    Box::pin(cluster.rotate(3, Purpose::Seal)).await;
    assert_cancelled(&cluster, &callers, "shadow-2").await;
    assert!(cluster.is_valid(&token, token.scope()).await);
    cluster.end().await;
}
