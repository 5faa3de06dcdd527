//! Tests full-width user ids and codes from input methods, and the labels of authenticator keys.

use proto::account::v1::Channel;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_factor_request::Factor;
use tests::cast::{APP, CARD, LEE, OTP, WONG};
use tests::{Cluster, Person};

/// Converts text to full-width characters, padded with the invisible characters that pasting adds.
fn full_width(text: &str) -> String {
    let wide = text
        .chars()
        .map(|c| char::from_u32(u32::from(c) + 0xfee0).unwrap());
    format!("\u{a0}\u{200b}{}\r\n", wide.collect::<String>())
}

fn with_full_width_id(person: &Person) -> Person {
    let id = full_width(&person.id.to_lowercase()).leak();
    Person { id, ..*person }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_width_user_ids_and_codes_are_accepted_at_every_step() {
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    let endpoints = cluster.front();
    for (person, channel) in [(&WONG, Channel::Authenticator), (&LEE, Channel::Email)] {
        let typed = with_full_width_id(person);
        let begun = cluster.begin(&endpoints, &typed, person.card_option(), CARD);
        let begun = begun.await.unwrap();
        let card = Factor::Card(cluster.sign(person, begun.card_challenge.as_ref()));
        cluster
            .verify(&endpoints, &begun.login_id, card)
            .await
            .unwrap();

        let activation = cluster.request_activation(&typed).await.unwrap();
        let code = full_width(&cluster.mailed(person, "activation-code").await);
        let proof = Proof::Card(cluster.sign(person, activation.card_challenge.as_ref()));
        let begun = cluster.begin_initiation(&typed, &code, proof, channel);
        let begun = begun.await.unwrap();
        let code = cluster.channel_code(person, APP, begun.authenticator.as_ref());
        let code = full_width(&code.await);
        let confirmed = cluster.confirm_initiation(&begun.initiation_id, &code, OTP);
        confirmed.await.unwrap();

        let begun = cluster.begin(&endpoints, &typed, person.otp_option(), OTP);
        let begun = begun.await.unwrap();
        let code = match channel {
            Channel::Email => cluster.mailed(person, "login-code").await,
            Channel::Authenticator | Channel::Unspecified => cluster.app_code(person, APP).await,
            Channel::Passkey => unreachable!("a passkey has no code to type"),
        };
        let code = Factor::Code(full_width(&code));
        cluster
            .verify(&endpoints, &begun.login_id, code)
            .await
            .unwrap();
    }
    cluster.end().await;
}

/// The label of the key that an initiation offers.
async fn initiation_label(cluster: &Cluster, person: &Person) -> String {
    cluster.request_activation(person).await.unwrap();
    let code = cluster.mailed(person, "activation-code").await;
    let proof = Proof::CardPassword(CARD.to_owned());
    let begun = cluster.begin_initiation(person, &code, proof, Channel::Authenticator);
    label(&begun.await.unwrap().authenticator.unwrap().otpauth_uri)
}

fn label(uri: &str) -> String {
    let path = uri.strip_prefix("otpauth://totp/").unwrap();
    path.split_once('?').unwrap().0.to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn totp_key_enrolled_on_a_branch_is_labelled_as_temporary_in_the_authenticator_app() {
    let mut cluster = Box::pin(Cluster::start()).await;
    for node in 4..=6 {
        let config = cluster.folder().join(format!("nodes/{node}/node.toml"));
        let text = std::fs::read_to_string(&config).unwrap();
        std::fs::write(&config, format!("authenticator_issuer = \"A & B\"\n{text}")).unwrap();
        cluster.stop(node).await;
        cluster.restart(node).await;
    }
    cluster.serves_at("2023-06-10 18:00").await;
    cluster.sets_up_app(&WONG).await;
    let on_main = initiation_label(&cluster, &LEE).await;
    assert_eq!(on_main, format!("tidemark:{}", LEE.id));

    cluster.session_2().await;
    let on_branch = |id| format!("A%20%26%20B:{id}%20%28temporary%20S2-2023-06-10%29");
    assert_eq!(initiation_label(&cluster, &LEE).await, on_branch(LEE.id));
    let token = cluster.with_app(&WONG).await;
    let step_up = cluster.begin_step_up(&token).await.unwrap();
    let code = cluster.app_code(&WONG, APP).await;
    cluster
        .verify_step_up(&token, &step_up, &code)
        .await
        .unwrap();
    let begun = cluster.begin_replace(&token, &step_up, OTP).await.unwrap();
    assert_eq!(
        label(&begun.authenticator.unwrap().otpauth_uri),
        on_branch(WONG.id)
    );
    cluster.end().await;
}
