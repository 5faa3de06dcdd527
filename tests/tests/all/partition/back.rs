//! Promotes the secondary while the primary is cut off but running, then heals the link and
//! reinstates the old primary. Clients call both centres throughout, and their responses must
//! satisfy I11 and I12 (replication.md, "Promotion", "Reinstate").

use std::time::{Duration, Instant};

use client::Endpoint;
use domain::access::policy::Policy;
use domain::topology::protection::Mode;
use proto::operator::v1::{Fence, Loss, PromotionTerms};
use tests::cast::{CARD, CHAN, NG, Person};
use tests::cluster::{EAST, WEST, refused, until};
use tests::login::By;
use tests::record::{Answer, Kept};
use tests::{Cluster, Recorder};

use super::{healed, link, primary};
use crate::centres::assess;
use crate::moves::{
    at_work_in_each, both_reinstate, dropped, moved, nothing_is_lost_unlisted, promoted,
};

/// The time limit for the first login at a promoted centre.
const PROMOTION_MAX: Duration = Duration::from_secs(10);
/// The seconds for which the link flaps: longer than a promotion takes.
const FLAPS_S: &str = "15";

fn login_at(centre: &str) -> impl Fn(&Answer) -> bool {
    move |one| one.is_login() && one.is_of(centre)
}

/// Switches over to `centre`, unless it is already the primary.
pub(super) async fn to(cluster: &Cluster, centre: &str) {
    if primary(cluster).await != centre {
        moved(cluster, centre).await;
        healed(cluster, "the role has moved").await;
    }
    cluster.send_to(centre);
}

/// Waits until every node of east rejects logins.
async fn nobody_is_served_by_the_east(cluster: &Cluster) {
    for node in 1..=3 {
        until("the old primary serves nobody", async || {
            let doors = cluster.front_at(EAST);
            let door: Vec<Endpoint> = doors.into_iter().filter(|door| door.node == node).collect();
            let login = cluster.log_in_at(&door, &CHAN, CHAN.card_option(), CARD, By::Card);
            login.await.is_err().then_some(())
        })
        .await;
    }
}

/// Reinstates east, and switches back to it.
async fn come_back(cluster: &Cluster, clients: &Recorder, out: &std::path::Path) {
    let began = Instant::now();
    both_reinstate(cluster, out).await;
    healed(cluster, "the old primary is the secondary").await;
    println!(
        "  back after {} ms, from the first signature",
        began.elapsed().as_millis()
    );
    clients.acknowledged("they go on", 5, login_at(WEST)).await;
    to(cluster, EAST).await;
    clients
        .acknowledged("they log in at the east again", 5, login_at(EAST))
        .await;
}

/// Promotes west while the link is cut or flapping, then reinstates east. Every write that the old
/// primary acknowledged alone must be listed as dropped.
pub(super) async fn promoted_and_back(cluster: &Cluster, way: &str, person: &'static Person) {
    let clients = at_work_in_each(cluster, person).await;
    if way == "both" {
        cluster.suspend_serving(&NG).await.unwrap();
    }
    let flapping = match way {
        "flap" => Some(std::thread::spawn(|| link(&["flap", FLAPS_S]))),
        way => {
            link(&["cut", way]);
            None
        }
    };
    let began = Instant::now();
    let found = assess(cluster, 4).await.unwrap();
    let sealed = Instant::now();
    let terms = PromotionTerms {
        accepted_loss: Loss::Unknown.into(),
        accept_split_brain: true,
        reason: format!("the east is not heard: {way}"),
        ..found.terms.unwrap()
    };
    let done = promoted(cluster, &terms).await;
    let since = Instant::now();
    clients
        .acknowledged("people log in at the west", 1, login_at(WEST))
        .await;
    let took = began.elapsed();
    assert!(took <= PROMOTION_MAX, "{took:?}");
    println!(
        "promoted, {way}: first login after {} ms, fence {:?}",
        took.as_millis(),
        done.fence()
    );
    let alone = |one: &Answer| one.is_of(EAST) && one.kept() == Some(Kept::Alone);
    // If west can still reach east, east may get the promotion order and stop without confirming.
    let goes_on = flapping.is_none() && way != "east-west";
    if goes_on {
        // The operators accepted this with `accept_split_brain`.
        assert_eq!(done.fence(), Fence::None);
        for kind in [Answer::is_firm, Answer::is_login] {
            let kind = |one: &Answer| alone(one) && kind(one);
            clients
                .acknowledged("the old primary goes on", 5, kind)
                .await;
        }
    }
    if way == "both" {
        let there = cluster.log_in(&NG, NG.card_option(), CARD, By::Card);
        assert_eq!(refused(there.await), "CREDENTIALS_REJECTED", "I11");
    }

    if let Some(flapping) = flapping {
        flapping.join().unwrap();
    }
    link(&["heal"]);
    nobody_is_served_by_the_east(cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let (listed, out) = dropped(cluster, folder.path()).await;
    let record = clients.so_far();
    nothing_is_lost_unlisted(cluster, &record, &listed).await;
    // West stayed frozen, so no later write was replicated, even over a flapping link.
    let missing = record.unlisted(&listed, |one| alone(one) && one.began >= sealed);
    assert!(missing.is_empty(), "I12: {missing:?}");
    let late = record.acknowledged();
    let late = late.filter(|one| one.is_of(EAST) && one.began >= since);
    let (late, claims): (Vec<&Answer>, Vec<&Answer>) = late.partition(|one| alone(one));
    assert!(claims.is_empty(), "I11: nobody protected it: {claims:?}");
    println!(
        "  {} answers of the old primary after the promotion, {} records on the list",
        late.len(),
        listed.len()
    );
    assert!(!(goes_on && late.is_empty()), "{way}");
    let protected = |one: &Answer| one.kept() == Some(Kept::Protected);
    let doors = cluster.front_at(WEST);
    record.passwords_hold(cluster, &doors, protected).await;

    come_back(cluster, &clients, &out).await;
    let record = clients.end().await;
    nothing_is_lost_unlisted(cluster, &record, &listed).await;
}

/// In `strict` mode, only one main line serves at a time during a partition, and nothing is lost.
pub(super) async fn strictly_promoted_and_back(cluster: &Cluster, person: &'static Person) {
    let sync = cluster.policy().await;
    let strict = Policy {
        protection: Mode::Strict,
        ..sync.clone()
    };
    cluster.has_policy(&strict).await;
    healed(cluster, "it is strict").await;
    let clients = at_work_in_each(cluster, person).await;
    link(&["cut", "both"]);
    let found = assess(cluster, 4).await.unwrap();
    let sealed = Instant::now();
    let terms = PromotionTerms {
        accepted_loss: Loss::None.into(),
        accept_split_brain: true,
        reason: "the east is not heard".to_owned(),
        ..found.terms.unwrap()
    };
    let done = promoted(cluster, &terms).await;
    assert_eq!((done.fence(), done.loss()), (Fence::None, Loss::None));
    clients
        .acknowledged("people log in at the west", 20, login_at(WEST))
        .await;
    link(&["heal"]);
    nobody_is_served_by_the_east(cluster).await;
    let folder = tempfile::tempdir().unwrap();
    let (_, out) = dropped(cluster, folder.path()).await;
    let record = clients.so_far();
    assert_eq!(record.turns(EAST), 1, "I12");
    let late = record.acknowledged();
    let late: Vec<&Answer> = late
        .filter(|one| one.is_of(EAST) && one.began >= sealed)
        .collect();
    assert!(late.is_empty(), "I12: nobody protected it: {late:?}");
    nothing_is_lost_unlisted(cluster, &record, &[]).await;
    let doors = cluster.front_at(WEST);
    record.passwords_hold(cluster, &doors, |_| true).await;
    come_back(cluster, &clients, &out).await;
    clients.end().await;
    cluster.has_policy(&sync).await;
    healed(cluster, "it is as before").await;
}
