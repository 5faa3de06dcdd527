//! Removed access stays removed when a restore or a lost secondary meets an open branch (I13).

use proto::operator::v1::Answer;
use tests::cast::{CHAN, LEE, TAM};
use tests::cluster::{EAST, S2, WEST};

use super::harness::*;
use crate::cluster::{ALL, Cluster, SECONDARY, until};

const MONDAY: &str = "2023-06-12 09:00";

fn export_branch(cluster: &Cluster) -> String {
    let path = cluster.path("branch.audit").display().to_string();
    run(
        cluster,
        &format!("audit export {path} --line {S2} --node 4"),
    );
    path
}

#[test]
fn trail_supplied_during_a_session_at_the_secondary_blocks_logins_there_i13() {
    let (mut old, mut grpc) = start();
    let backup = back_up(&old);
    change(&old, &format!("account suspend {}", CHAN.id));
    let trail = export(&old, "old.audit");
    old.kill(&ALL);
    let new = restored(&old, &backup, "--by alice", "--audit");
    move_people(&mut grpc, &new);
    grpc.runtime.block_on(grpc.cluster.session_2());
    assert!(card_works(&grpc, WEST, &CHAN));

    let (_, answer) = history(&new, "restore");
    run(&new, &format!("{answer} --audit {trail}"));
    until("the hold arrives", || !card_works(&grpc, WEST, &CHAN));
    assert!(card_works(&grpc, WEST, &TAM));
    grpc.runtime.block_on(async {
        grpc.cluster.at("2023-06-10 23:00").await;
        grpc.cluster.closed().await;
        grpc.cluster.rolled_over(Answer::Waive).await;
        grpc.cluster.serves_at(MONDAY).await;
    });
    assert!(card_works(&grpc, EAST, &TAM) && !card_works(&grpc, EAST, &CHAN));
    new.expect(&words("audit verify"), 0, &[]);
}

#[test]
fn files_bring_back_the_removals_of_a_destroyed_branch_and_of_one_that_a_backup_lacks_i13() {
    let (mut old, mut grpc) = start();
    grpc.runtime.block_on(grpc.cluster.session_2());
    skip(&grpc, WEST, 1);
    change(&old, &format!("account suspend {}", CHAN.id));
    let branch = export_branch(&old);
    let backup = back_up(&old);
    let main = export(&old, "main.audit");
    change(&old, &format!("account revoke-card {}", LEE.resource()));
    let lines = feed(&old, &["CardRevoked", "BackupTaken"]);
    let fed = save(&old, "feed", lines.join("\n"));
    let holed = lines
        .iter()
        .filter(|line| !line.contains("AccountSuspended"));
    let holed = save(&old, "holed", holed.cloned().collect::<Vec<_>>().join("\n"));

    old.kill(&SECONDARY);
    skip(&grpc, EAST, 90);
    for who in ["alice", "bob"] {
        run(
            &old,
            &format!("session approve {S2} --act abandon --as {who}"),
        );
    }
    change(&old, &format!("session abandon {S2} --confirm {S2}"));
    assert_prints(&old, "status", &format!("answer-holds {S2} --audit"));
    let (before, answer) = history(&old, "branch");
    assert_prints(&old, &format!("{answer} --audit {main}"), "--line SESSION");
    assert_prints(
        &old,
        &format!("{answer} --audit {holed}"),
        "missing or altered",
    );
    // The main line recorded both removals at once, so here the files only shorten the gap.
    for file in [&branch, &fed] {
        assert_eq!(run(&old, &format!("{answer} --audit {file}"))["added"], 0);
    }
    let gap = &history(&old, "branch").0["gap"];
    assert!(
        gap["from"].as_str() > before["gap"]["from"].as_str(),
        "{gap}"
    );
    skip(&grpc, EAST, 34 * 60);
    // Request ids carry the time that the clients last read.
    grpc.runtime.block_on(grpc.cluster.now());
    until("east serves", || card_works(&grpc, EAST, &TAM));
    assert!(!card_works(&grpc, EAST, &CHAN) && !card_works(&grpc, EAST, &LEE));

    let flags = format!("--by alice --audit {main} --audit {branch}");
    let new = restored(&old, &backup, &flags, "1 removals");
    move_people(&mut grpc, &new);
    grpc.runtime.block_on(grpc.cluster.serves_at(MONDAY));
    assert!(card_works(&grpc, EAST, &LEE) && !card_works(&grpc, EAST, &CHAN));
    let (_, answer) = history(&new, "restore");
    // The feed may also have the main line's record of that removal, which is an item of its own.
    let added = run(&new, &format!("{answer} --audit {fed}"))["added"].as_u64();
    assert!(matches!(added, Some(1 | 2)), "{added:?}");
    assert!(!card_works(&grpc, EAST, &LEE));
}
