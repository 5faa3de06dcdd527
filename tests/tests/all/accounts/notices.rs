//! Checks that change notices are mailed at least once, by the line that made the change, despite
//! leader and mail server failures (S28).

use std::collections::BTreeSet;

use domain::access::policy::Policy;
use proto::operator::v1::Answer;
use tests::cast::{CARD, CARD_S2, CHAN, CHEUNG, LAU, NG, OTP, OTP_S2, TAM, WONG};
use tests::cluster::{settled, until};
use tests::{By, Cluster, Person};
use tidemark::render::refusal::fact;

const CARD_CHANGED: &str = "Your smartcard password was changed.";
const CHANGED: &str = "The password of your account was changed.";
const SUSPENDED: &str = "Your account was suspended.";

/// Waits until the main line's outbox is empty on every running node.
async fn wait_until_all_mailed(cluster: &Cluster) {
    until("every outbox is empty", async || {
        let mut running = cluster.running();
        running
            .all(|node| cluster.waiting_at(node) == 0)
            .then_some(())
    })
    .await;
}

async fn wait_until_branch_dropped(cluster: &Cluster) {
    until("the branch is dropped", async || {
        let mut running = cluster.running();
        let none = |node: u64| cluster.node(node).lines().branch().is_none();
        running.all(none).then_some(())
    })
    .await;
}

async fn change_card_password(cluster: &Cluster, person: &'static Person) {
    let token = cluster.with_card(person).await;
    let changed = cluster.change_password(&token, CARD, CARD_S2).await;
    changed.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn user_is_emailed_about_a_branch_change_and_again_when_rollover_discards_it_s28() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    change_card_password(&cluster, &TAM).await;
    let real = cluster.notice(&TAM, CARD_CHANGED).await;
    assert!(!real.drill, "{}", real.text);
    cluster.sets_up_app(&WONG).await;

    cluster.session_2().await;
    change_card_password(&cluster, &CHAN).await;
    let drill = cluster.notice(&CHAN, CARD_CHANGED).await;
    assert!(drill.drill && drill.text.contains("DRILL: changes made"));
    let token = cluster.with_app(&WONG).await;
    let changed = cluster.change_password(&token, OTP, OTP_S2).await;
    changed.unwrap();
    assert!(cluster.notice(&WONG, CHANGED).await.drill);
    // A main-line change during the session is not marked as a drill.
    cluster.suspend_main(&NG).await.unwrap();
    let emergency = cluster.notice(&NG, SUSPENDED).await;
    assert!(!emergency.drill, "{}", emergency.text);
    // The branch does not resend the main line's earlier notices.
    assert_eq!(cluster.notices(&TAM, CARD_CHANGED).len(), 1);

    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    for person in [&CHAN, &WONG] {
        let discarded = cluster.notice(person, "was discarded").await;
        assert!(!discarded.drill, "{}", discarded.text);
        assert!(
            discarded.text.contains("A change at 22:"),
            "{}",
            discarded.text
        );
        assert!(discarded.text.contains("Use your earlier password"));
        assert!(
            discarded.text.contains("Reference: "),
            "R11: {}",
            discarded.text
        );
        assert!(
            discarded.text.contains("hotline"),
            "R11: {}",
            discarded.text
        );
        assert!(!discarded.text.contains("://"), "S29: {}", discarded.text);
    }
    // A user with no change on the branch gets no such notice.
    assert!(cluster.notices(&TAM, "was discarded").is_empty());
    wait_until_branch_dropped(&cluster).await;
    wait_until_all_mailed(&cluster).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notification_email_is_still_sent_if_the_leader_stops_between_commit_and_sending() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let leader = cluster.main_leader().await;
    cluster.mail_is_down_at(leader);
    change_card_password(&cluster, &CHAN).await;
    // The notice is committed, but not mailed.
    assert_eq!(cluster.waiting_at(leader), 1);
    let id = {
        let state = cluster.node(leader).lines().main().state();
        let waiting = state.outbox().iter().next().unwrap();
        waiting.id.to_string()
    };
    assert!(cluster.notices(&CHAN, CARD_CHANGED).is_empty());
    cluster.stop(leader).await;
    let mail = cluster.notice(&CHAN, CARD_CHANGED).await;
    assert_ne!(mail.node, leader);
    assert!(mail.id.contains(&format!("notice.{id}.")), "{}", mail.id);
    cluster.mail_is_up_at(leader);
    cluster.restart(leader).await;
    wait_until_all_mailed(&cluster).await;
    // The notice may be sent more than once, but always with the same message id.
    let ids: BTreeSet<String> = cluster
        .notices(&CHAN, CARD_CHANGED)
        .into_iter()
        .map(|mail| mail.id)
        .collect();
    assert_eq!(ids.len(), 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hour_long_mail_outage_delays_notification_emails_but_loses_none() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    for node in 1..=6 {
        cluster.mail_is_down_at(node);
    }
    let people = [&CHAN, &TAM, &LAU, &CHEUNG];
    for person in people {
        change_card_password(&cluster, person).await;
    }
    cluster.suspend_main(&NG).await.unwrap();
    let leader = cluster.main_leader().await;
    assert_eq!(cluster.waiting_at(leader), 5);
    cluster.at("2023-06-10 19:00").await;
    // Status warns about the backlog, and logins are not delayed.
    until("status reports the mail backlog", async || {
        let reasons = cluster.warnings().await;
        let is_backlog = |text: &String| text.contains(": 5 notices are waiting to be mailed");
        reasons.iter().any(is_backlog).then_some(())
    })
    .await;
    let token = cluster.with_card(&WONG).await;
    cluster.log_out(&token).await.unwrap();
    assert_eq!(cluster.waiting_at(leader), 5);
    for node in 1..=6 {
        cluster.mail_is_up_at(node);
    }
    for person in people {
        let mail = cluster.notice(person, CARD_CHANGED).await;
        assert!(
            mail.text.contains("18:0"),
            "the notice must give the time of the change: {}",
            mail.text
        );
    }
    cluster.notice(&NG, SUSPENDED).await;
    wait_until_all_mailed(&cluster).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branch_is_deleted_only_after_its_notification_emails_are_sent() {
    let mut cluster = Box::pin(Cluster::start()).await;
    cluster.session_2().await;
    for node in 4..=6 {
        cluster.mail_is_down_at(node);
    }
    change_card_password(&cluster, &CHAN).await;
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    settled(|| cluster.preview()).await.unwrap();
    cluster.rolled_over(Answer::Waive).await;
    // East mails the main line's notice, while the branch's notice is still pending.
    let discarded = cluster.notice(&CHAN, "was discarded").await;
    assert!(!discarded.drill);
    assert!(cluster.notices(&CHAN, CARD_CHANGED).is_empty());
    for node in 4..=6 {
        let branch = cluster.node(node).lines().branch();
        assert!(branch.is_some(), "node {node} dropped the branch");
    }
    // The notice survives a stop of the branch's leader.
    let leader = cluster.branch_leader().await;
    cluster.stop(leader).await;
    for node in 4..=6 {
        cluster.mail_is_up_at(node);
    }
    cluster.restart(leader).await;
    let drill = cluster.notice(&CHAN, CARD_CHANGED).await;
    assert!(drill.drill, "{}", drill.text);
    wait_until_branch_dropped(&cluster).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_outage_across_a_rollover_loses_no_notification_of_the_branch_or_the_main_line() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.session_2().await;
    for node in 1..=6 {
        cluster.mail_is_down_at(node);
    }
    change_card_password(&cluster, &CHAN).await;
    cluster.suspend_main(&NG).await.unwrap();
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    cluster.at("2023-06-11 00:01").await;
    until(
        "every secondary node keeps the branch and its notice",
        async || {
            let waits = |node: u64| {
                let branch = cluster.node(node).lines().branch();
                branch.is_some_and(|branch| branch.state().outbox().len() == 1)
            };
            (4..=6).all(waits).then_some(())
        },
    )
    .await;
    for person in [&CHAN, &NG] {
        assert!(cluster.notices(person, "").is_empty());
    }
    for node in 1..=6 {
        cluster.mail_is_up_at(node);
    }
    assert!(cluster.notice(&CHAN, CARD_CHANGED).await.drill);
    let forgotten = cluster.notice(&CHAN, "was discarded").await;
    assert!(!forgotten.drill, "{}", forgotten.text);
    assert!(!cluster.notice(&NG, SUSPENDED).await.drill);
    wait_until_branch_dropped(&cluster).await;
    wait_until_all_mailed(&cluster).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn support_contact_appears_in_both_languages_in_pages_errors_and_mail_r11_r12() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let default_contact = cluster.support().await;
    assert_eq!(default_contact.zh_hant, "你的管理員，或結算所熱線");
    let policy = Policy {
        support_contact: "the hotline 2211 6688".to_owned(),
        support_contact_zh_hant: "熱線 2211 6688".to_owned(),
        ..cluster.policy().await
    };
    cluster.apply_policy(&policy).await;
    // The contact appears in landing pages, errors and mail.
    let landing = cluster.support().await;
    assert_eq!(landing.en, policy.support_contact);
    assert_eq!(landing.zh_hant, policy.support_contact_zh_hant);
    let refusal = cluster
        .log_in(&NG, NG.card_option(), OTP, By::Card)
        .await
        .err()
        .unwrap();
    let expected = [
        ("support", &policy.support_contact),
        ("support_zh_hant", &policy.support_contact_zh_hant),
    ];
    for (name, text) in expected {
        assert_eq!(fact(&refusal, name).as_ref(), Some(text), "{refusal:?}");
    }
    cluster.suspend_main(&NG).await.unwrap();
    let mail = cluster.notice(&NG, SUSPENDED).await.text;
    let (english, chinese) = mail.split_once("\n帳戶 ").unwrap();
    assert!(
        english.contains("contact the hotline 2211 6688 immediately"),
        "{mail}"
    );
    assert!(chinese.contains("請立即聯絡：熱線 2211 6688。"), "{mail}");

    // Without a Chinese contact, the English text is used.
    let policy = Policy {
        support_contact_zh_hant: String::new(),
        ..policy
    };
    cluster.apply_policy(&policy).await;
    assert_eq!(cluster.support().await.zh_hant, policy.support_contact);
    cluster.end().await;
}
