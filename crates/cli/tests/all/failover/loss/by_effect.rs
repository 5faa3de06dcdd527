//! Access stays removed whatever the removal's label, and whichever line has it (I13).

use proto::operator::v1::Answer;
use tests::cast::{CARD, CHAN, CHEUNG, LEE, MAK, SIT, TAM};
use tests::cluster::{EAST, S2, WEST};
use tests::login::By;

use super::harness::*;
use crate::cluster::{ALL, Cluster, PRIMARY, SECONDARY, until, until_ok};
use crate::exit::{ALREADY, LOSS};

const GAP: &str = "access that the main line removed";

fn request_and_approve(cluster: &Cluster, command: &str) {
    let made = change(cluster, command);
    let request = made["request"].as_str().unwrap();
    run(cluster, &format!("request approve {request} --as bob"));
}

#[test]
fn session_from_a_stale_copy_has_a_gap_until_it_holds_the_main_lines_removals_i13() {
    let (mut cluster, grpc) = start();
    grpc.runtime.block_on(async {
        grpc.cluster.shut_at("2023-06-10 20:01").await;
        grpc.cluster.at("2023-06-10 22:00").await;
    });
    for who in ["alice", "bob"] {
        run(
            &cluster,
            &format!("session approve {S2} --primary-off --as {who}"),
        );
    }
    cluster.wait_until_protected();
    cluster.kill(&SECONDARY);
    change(&cluster, &format!("account stolen {} --node 1", CHAN.id));
    cluster.kill(&PRIMARY);
    cluster.spawn(&SECONDARY);
    let open = format!("session open {S2} --unplanned --reason test --confirm west --node 4");
    until_ok("the session opens", || {
        let (code, text) = cluster.operator(&words(&open));
        [0, ALREADY].contains(&code).then_some(()).ok_or(text)
    });
    until("the thief logs in", || card_works(&grpc, WEST, &CHAN));
    assert_prints(&cluster, "status --nodes --node 4", GAP);

    cluster.spawn(&PRIMARY);
    until("the gap closes", || {
        !printed(&cluster, "status --nodes --node 4").contains(GAP)
    });
    assert!(!card_works(&grpc, WEST, &CHAN) && card_works(&grpc, WEST, &TAM));

    // A removal that is sent only to the main line follows too.
    assert!(card_works(&grpc, WEST, &LEE));
    change(
        &cluster,
        &format!("account suspend {} --main-line", LEE.resource()),
    );
    until("the hold arrives", || !card_works(&grpc, WEST, &LEE));

    grpc.runtime.block_on(async {
        grpc.cluster.at("2023-06-10 23:00").await;
        grpc.cluster.closed().await;
        grpc.cluster.rolled_over(Answer::Repeat).await;
    });
    let listed = run(&cluster, "session answer-holds --list");
    assert_eq!(listed["histories"].as_array().unwrap().len(), 0, "{listed}");
    let file = cluster.path("access.csv").display().to_string();
    let report = ["audit", "access", &file, "--at", "2023-06-10 22:05"];
    cluster.expect(&report, LOSS, &[S2, "may have worked"]);
    cluster.expect(&words("audit verify"), 0, &[]);
}

#[test]
fn restore_holds_a_loss_reported_after_a_routine_reset_and_the_right_that_staff_gave_up_i13() {
    let (mut old, mut grpc) = start();
    grpc.runtime.block_on(grpc.cluster.sets_up_app(&CHEUNG));
    let backup = back_up(&old);
    let reset = format!("account reset-password {}", CHEUNG.resource());
    request_and_approve(&old, &reset);
    request_and_approve(&old, &format!("{reset} --lost"));
    old.expect(
        &words(&format!("{reset} --lost --reason again")),
        ALREADY,
        &[],
    );
    request_and_approve(
        &old,
        &format!("account grant-role {} tidemark/help-desk", MAK.id),
    );
    run(&old, "audit retention --hold --reason lawsuit");
    let trail = export(&old, "old.audit");
    old.kill(&ALL);

    let flags = format!("--by alice --audit {trail}");
    let (_, _, text) = restore(&old, &backup, &format!("{flags} --dry-run"));
    assert!(text.contains("a legal hold for \"lawsuit\""), "{text}");
    let new = restored(&old, &backup, &flags, "2 removals");
    move_people(&mut grpc, &new);
    grpc.runtime.block_on(grpc.cluster.at("2023-06-10 18:20"));
    until("people log in", || card_works(&grpc, EAST, &TAM));
    // The back end's view, and whether the console lets them administer.
    let staff = |person| {
        grpc.runtime.block_on(async {
            let people = &grpc.cluster;
            let option = tests::cast::Person::card_option(person);
            let front = people.front_at(EAST);
            let token = people
                .log_in_at(&front, person, option, CARD, By::Card)
                .await
                .unwrap();
            let checked = people.introspect(&token, "openid").await;
            assert!(checked.active);
            let user = if person.id == MAK.id {
                &tests::cast::NG
            } else {
                &LEE
            };
            (
                checked.staff,
                people.end_tokens_of(&token, user).await.is_ok(),
            )
        })
    };
    let (_, answer) = history(&new, "restore");
    for _ in ["held", "repeated"] {
        assert!(!app_works(&grpc, EAST, &CHEUNG));
        assert_eq!([staff(&MAK), staff(&SIT)], [(true, false), (false, true)]);
        printed(&new, &format!("{answer} --repeat-all"));
    }
    assert_eq!(history(&new, "restore").0["held"], 0);
}
