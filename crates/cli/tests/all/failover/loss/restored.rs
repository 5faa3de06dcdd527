//! Removed access stays removed after a restore (I13).

use tests::cast::{CHAN, TAM, WONG};
use tests::cluster::{EAST, S2, WEST};

use super::harness::*;
use crate::cluster::{ALL, Cluster, tidemark, until, until_ok};
use crate::exit::{LOSS, MISMATCH, PRE_CHECK};

#[test]
fn restore_holds_later_removals_from_the_start_or_warns_until_it_gets_the_trail_i13() {
    let (mut old, mut grpc) = start();
    grpc.runtime.block_on(grpc.cluster.sets_up_app(&WONG));
    let early = export(&old, "early.audit");
    let backup = back_up(&old);
    change(&old, &format!("account suspend {}", CHAN.id));
    change(&old, &format!("account revoke-otp {}", WONG.resource()));
    // This one needs no item, because the restored cluster has new nodes.
    approve_twice(&old, "node remove 6 --confirm 6");
    let trail = export(&old, "old.audit");
    old.kill(&ALL);
    let (refused, code, text) = restore(&old, &backup, &format!("--by alice --audit {early}"));
    assert!(code == MISMATCH && !refused.path("").exists(), "{text}");

    for (flag, expected, time) in [
        (String::new(), "--audit FILE", "2023-06-10 18:20"),
        (
            format!("--audit {trail}"),
            "2 removals of access start on hold",
            "2023-06-10 18:40",
        ),
    ] {
        let new = restored(&old, &backup, &format!("--by alice {flag}"), expected);
        move_people(&mut grpc, &new);
        grpc.runtime.block_on(grpc.cluster.at(time));
        until("people log in", || card_works(&grpc, EAST, &TAM));
        let tried = || {
            [
                card_works(&grpc, EAST, &CHAN),
                app_works(&grpc, EAST, &WONG),
            ]
        };
        let warns = || {
            let text = printed(&new, "doctor").to_lowercase();
            text.lines()
                .any(|line| line.contains("removal-gap") && line.contains("warn"))
        };
        let (_, answer) = history(&new, "restore");
        if flag.is_empty() {
            assert_eq!(tried(), [true; 2]);
            assert_prints(&new, "status", "may work again");
            assert!(warns());
            for added in [2, 0] {
                assert_eq!(
                    run(&new, &format!("{answer} --audit {trail}"))["added"],
                    added
                );
            }
        }
        assert!(!warns());
        assert_eq!(tried(), [false; 2]);
        let listed = run(&new, &format!("{answer} --list"));
        let waive = format!(
            "{answer} --waive {}",
            listed["items"][0]["item"].as_str().unwrap()
        );
        change(&new, &waive);
        assert!(!card_works(&grpc, EAST, &CHAN));
        change(&new, &format!("{waive} --as bob"));
        run(&new, &format!("{answer} --repeat-all"));
        assert_eq!(tried(), [true, false]);
        approve_twice(&new, "audit retention --days 30");
        assert!(warns(), "the remaining gap stops archiving");
    }
}

#[test]
fn held_operators_answer_nothing_and_a_restore_with_others_is_the_way_out_i13() {
    let (mut old, _grpc) = start();
    let backup = back_up(&old);
    change(&old, "caller retire operator/bob");
    let trail = export(&old, "old.audit");
    old.kill(&ALL);
    let pair = "--by alice --operators alice,bob";
    let (_, code, text) = restore(&old, &backup, &format!("{pair} --audit {trail}"));
    assert!(code == PRE_CHECK && text.contains("--operators"), "{text}");

    let (_, _, text) = restore(&old, &backup, "--by alice --primary west --dry-run");
    assert!(
        text.contains("is in west, the primary\nnode 2 at 127.0.0.1:"),
        "{text}"
    );

    let stuck = restored(&old, &backup, pair, "--audit");
    let (_, answer) = history(&stuck, "restore");
    run(&stuck, &format!("{answer} --audit {trail}"));
    assert_prints(&stuck, "status", "holds leave 1 of the 2 operators");
    let waive = format!("{answer} --waive-all --reason test");
    run(&stuck, &waive);
    assert_prints(&stuck, &format!("{waive} --as bob"), "operator/bob is not");
    assert_eq!(history(&stuck, "restore").0["held"], 1);

    let backup = back_up(&stuck);
    assert_eq!(restore(&stuck, &backup, "--by alice").1, PRE_CHECK);
    let new = restored(
        &stuck,
        &backup,
        &format!("{pair},dave"),
        "operator/bob lost its access",
    );
    assert_prints(&new, &format!("{waive} --as bob"), "operator/bob is not");
    change(&new, &format!("{answer} --accept-gap"));
    assert_eq!(
        change(&new, &format!("{answer} --accept-gap --as dave"))["done"],
        true
    );
}

#[test]
fn open_branch_stays_a_gap_in_an_export_and_its_removals_come_from_the_feed_i13() {
    let (old, grpc) = start();
    let backup = back_up(&old);
    grpc.runtime.block_on(grpc.cluster.session_2());
    // These records give the removal another number on the branch than on the main line.
    for _ in 0..5 {
        assert!(card_works(&grpc, WEST, &TAM));
    }
    change(&old, &format!("account suspend {}", CHAN.id));
    grpc.runtime.block_on(grpc.cluster.at("2023-06-10 22:50"));
    change(&old, "caller retire operator/carol");
    let dry_run = |file: &str| {
        restore(
            &old,
            &backup,
            &format!("--by alice --dry-run --audit {file}"),
        )
        .2
    };
    let text = dry_run(&export(&old, "old.audit"));
    assert!(
        text.contains(&format!("may lack removals of {S2}")),
        "{text}"
    );
    // The main line has recorded the branch's removal too.
    assert!(
        text.contains("2 removals") && !text.contains("22:5"),
        "{text}"
    );

    // A feed may print a branch before the main line.
    let mut lines = feed(&old, &["AccountSuspended", "CallerRetired"]);
    lines.sort_by_key(|line| line.contains("\"line\":\"main\""));
    let text = dry_run(&save(&old, "sorted", lines.join("\n")));
    assert!(text.contains("2 removals"), "{text}");
}

#[test]
fn restore_replaces_a_retired_key_or_warns_until_it_is_rotated_i13() {
    let (mut old, mut grpc) = start();
    let backup = back_up(&old);
    rotate_first_key(&old, &ALL);
    run(&old, "key retire 1 --confirm 1");
    let trail = export(&old, "old.audit");
    old.kill(&ALL);
    let stage = |cluster: &Cluster, id: u64| {
        let listed = run(cluster, "key list");
        let mut keys = listed["keys"].as_array().unwrap().iter();
        keys.find(|key| key["id"] == id).unwrap()["stage"].clone()
    };
    let warning = "key 1 is in use again";

    let flags = format!("--by alice --audit {trail}");
    let new = restored(&old, &backup, &flags, "the new key 4 replaces it");
    move_people(&mut grpc, &new);
    grpc.runtime.block_on(grpc.cluster.at("2023-06-10 18:20"));
    until("people log in", || card_works(&grpc, EAST, &TAM));
    assert_eq!([stage(&new, 1), stage(&new, 4)], ["old", "in use"]);
    assert!(!printed(&new, "status").contains(warning));
    run(&new, "key reseal");
    run(
        &new,
        &format!("{} --repeat-all", history(&new, "restore").1),
    );
    assert_eq!(stage(&new, 1), "retired");
    drop(new);

    let new = restored(&old, &backup, "--by alice", "also has key 3");
    let (_, answer) = history(&new, "restore");
    run(&new, &format!("{answer} --audit {trail}"));
    wait_for(&new, "status", warning);
    rotate_first_key(&new, &[1, 2]);
    wait_for(&new, "status", "is not in use");
    assert!(!printed(&new, "status").contains(warning));
}

/// Replaces key 1 with a new encryption key, and waits until no value uses it.
fn rotate_first_key(cluster: &Cluster, nodes: &[u64]) {
    let file = |node: u64| cluster.path(&format!("nodes/{node}/keys.toml"));
    let add = format!("key add {} --purpose seal", file(1).display());
    let id = String::from_utf8(tidemark(&words(&add)).stdout).unwrap();
    for node in &nodes[1..] {
        let partial = file(*node).with_extension("new");
        std::fs::copy(file(1), &partial).unwrap();
        std::fs::rename(&partial, file(*node)).unwrap();
    }
    for step in ["announce", "use"] {
        until_ok(step, || {
            let (code, text) = cluster.operator(&["key", step, id.trim()]);
            [0, LOSS].contains(&code).then_some(()).ok_or(text)
        });
    }
    run(cluster, "key reseal");
}
