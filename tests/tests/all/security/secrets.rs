//! Uses every kind of secret, then checks that none appears in any node file, export or log (R52).
//! The search covers plain text, hexadecimal, base32, base64 and lists of numbers. Positive
//! controls show that it finds planted values.

use std::io::Write as _;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use client::{request, rpc};
use credential::keys::key_file::Purpose;
use data_encoding::BASE32_NOPAD;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{NewCard, Plain};
use proto::audit::v1::ExportAuditRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::auth::v1::ResendCodeRequest;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_factor_request::Factor;
use proto::operator::v1::Answer;
use tests::administration::Admin;
use tests::calls::{call, send};
use tests::cast::{
    ALL, APP, CARD, CARD_S2, CHAN, CHEUNG, LEE, MAK, NG, OTP, OTP_S2, SIT, WONG, YIP,
};
use tests::cluster::{S2, cheap, settled};
use tests::import::verifier;
use tests::search::{Search, Secrets, files, forms, private};
use tests::{By, Cluster, Person, Token};
use tidemark::args::Connection;
use tidemark::commands;
use tidemark::commands::sessions::session::args;
use tidemark::render::{Format, Output};

/// The card password in a change request.
const CARD_REQUESTED: &str = "nineteen paper lanterns";
/// The password set after a reset.
const AFTER_RESET: &str = "tram bells before noon";
/// The password set on the branch.
const ON_BRANCH: &str = "slack water at the pier";
/// A person who types a password into the user id field.
const MISTYPED: Person = Person {
    id: "red junks come home",
    ..CHAN
};

/// Captures all log output of this process.
#[derive(Clone, Default)]
pub(crate) struct CapturedLog(pub(crate) Arc<Mutex<Vec<u8>>>);

impl std::io::Write for CapturedLog {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Returns the log, which is captured from the first call on.
pub(crate) fn capture_log() -> CapturedLog {
    static LOG: OnceLock<CapturedLog> = OnceLock::new();
    LOG.get_or_init(install_subscriber).clone()
}

fn install_subscriber() -> CapturedLog {
    let log = CapturedLog::default();
    let writer = log.clone();
    let filter = "trace,h2=warn,hyper=warn,hyper_util=warn,tower=warn,rustls=warn,sled=warn";
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(move || writer.clone())
        .init();
    log
}

/// Removes the microseconds from the log's timestamps, because some match a code by chance.
fn without_microseconds(log: &[u8]) -> Vec<u8> {
    let mut kept: Vec<u8> = Vec::with_capacity(log.len());
    let mut in_fraction = false;
    for &byte in log {
        in_fraction = match byte {
            b'.' => matches!(kept.as_slice(), [.., b':', b'0'..=b'5', b'0'..=b'9']),
            _ => in_fraction && byte.is_ascii_digit(),
        };
        if !in_fraction {
            kept.push(byte);
        }
    }
    kept
}

async fn write_exports(cluster: &Cluster) {
    for line in ["main", "reads"] {
        let message = ExportAuditRequest {
            line: line.to_owned(),
        };
        let mut parts = send(
            cluster.operators(1),
            &message,
            rpc!(AuditServiceClient::export_audit),
        )
        .await
        .unwrap();
        let mut file = std::fs::File::create(cluster.folder().join(format!("nodes/{line}.audit")));
        while let Some(part) = parts.message().await.unwrap() {
            file.as_mut().unwrap().write_all(&part.chunk).unwrap();
        }
    }
    let log = cluster.export(1).await;
    std::fs::rename(log, cluster.folder().join("nodes/main.log")).unwrap();
}

/// Performs a step-up with a mailed code.
async fn step_up_by_mail(cluster: &Cluster, token: &Token) {
    cluster.ignore_old_mail().await;
    let step_up = cluster.begin_step_up(token).await.unwrap();
    let code = cluster.mailed(token.person, "channel-code").await;
    cluster
        .verify_step_up(token, &step_up, &code)
        .await
        .unwrap();
}

/// Sets a new password after a reset. The activation code must have been requested.
async fn set_password_after_reset(cluster: &Cluster, person: &Person, password: &str) {
    let code = cluster.mailed(person, "activation-code").await;
    let by = Proof::CardPassword(CARD.to_owned());
    let channel = proto::account::v1::Channel::Email;
    let begun = cluster.begin_initiation(person, &code, by, channel).await;
    let begun = begun.unwrap();
    let code = cluster.mailed(person, "channel-code").await;
    cluster
        .confirm_initiation(&begun.initiation_id, &code, password)
        .await
        .unwrap();
}

/// Uses secrets on the branch: a resent code, a step-up, an app replacement, an initiation for each
/// channel, and changes of both passwords.
async fn use_secrets_on_branch(cluster: &Cluster, secrets: &mut Secrets) {
    let by = || By::App(APP);
    let app = settled(|| cluster.log_in(&WONG, WONG.otp_option(), OTP_S2, by())).await;
    let app = app.unwrap();
    cluster
        .replace_app(&app, OTP_S2, "of the branch")
        .await
        .unwrap();
    cluster
        .change_password(&app, OTP_S2, ON_BRANCH)
        .await
        .unwrap();
    let card = cluster.with_card(&CHAN).await;
    cluster.change_password(&card, CARD, CARD_S2).await.unwrap();

    cluster.ignore_old_mail().await;
    let front = cluster.front();
    let begun = cluster.begin(&front, &LEE, LEE.otp_option(), AFTER_RESET);
    let login_id = begun.await.unwrap().login_id;
    cluster.mailed(&LEE, "login-code").await;
    cluster.ignore_old_mail().await;
    let again = ResendCodeRequest {
        request_id: cluster.id(),
        login_id: login_id.clone(),
        client_address: tests::token::ADDRESS.to_owned(),
    };
    call(&front, |channel| {
        let again = again.clone();
        async move {
            AuthServiceClient::new(channel)
                .resend_code(request(again))
                .await
        }
    })
    .await
    .unwrap();
    let code = Factor::Code(cluster.mailed(&LEE, "login-code").await);
    let by_mail = cluster.verify(&front, &login_id, code).await.unwrap();
    secrets.add("a branch's token", &by_mail.access_token);

    // Initiate with the second half of an activation code, and with a card password.
    let admin = cluster.with_card(&MAK).await;
    let half = cluster.issue_half(&admin, &YIP).await.unwrap().second_half;
    secrets.add("the second half of a branch's activation code", &half);
    let channel = proto::account::v1::Channel::Authenticator;
    let set = cluster
        .initiate(&YIP, Proof::SecondHalf(half), channel, ON_BRANCH)
        .await;
    set.unwrap();
    cluster.sets_up_mail(&NG).await;
    for token in [&app, &card, &admin] {
        secrets.add("a branch's token", &token.text);
    }
}

/// Adds every mailed code, app code, app seed and card key to `secrets`.
fn add_codes_and_keys(cluster: &Cluster, secrets: &mut Secrets) {
    let mut mailed = 0;
    for mail in cluster.mails() {
        if let Some(code) = &mail.code {
            secrets.add("a mailed code", code.trim());
            secrets.add(
                "a mailed code without hyphens",
                code.trim().replace('-', ""),
            );
            mailed += 1;
        }
    }
    let authenticators = cluster.authenticators();
    for card in authenticators.cards() {
        secrets.add("a card's private key", private(card.pem()));
    }
    for seed in authenticators.seeds() {
        let seed = BASE32_NOPAD.decode(seed.as_bytes()).unwrap();
        secrets.add("an app's key", seed);
    }
    for code in authenticators.codes() {
        secrets.add("an app's code", code);
    }
    let (keys, shown) = (authenticators.seeds().len(), authenticators.codes().len());
    assert!(
        mailed >= 12 && keys >= 3 && shown >= 6,
        "{mailed} {keys} {shown}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn r52_no_plaintext_secret_appears_in_any_file_or_log_after_a_full_drill() {
    let log = capture_log();
    let mut secrets = Secrets::default();
    let cluster = Box::pin(Cluster::start()).await;
    cluster.serves_at("2023-06-10 18:00").await;
    for (what, password) in [
        ("a card's password", CARD),
        ("another password of a card", CARD_S2),
        ("a password", OTP),
        ("another password", OTP_S2),
        ("a card's password in a change request", CARD_REQUESTED),
        ("a password that was set after a reset", AFTER_RESET),
        ("a password of the branch", ON_BRANCH),
        ("a password typed as a user id", MISTYPED.id),
        (
            "a password typed as a user id, in capitals",
            &MISTYPED.id.to_uppercase(),
        ),
        ("a verifier", "$argon2id$"),
    ] {
        secrets.add(what, password);
    }

    // For an unknown user id, only a keyed digest may be stored.
    for _ in 0..2 {
        for option in [CHAN.card_option(), CHAN.otp_option()] {
            let front = cluster.front();
            cluster
                .begin(&front, &MISTYPED, option, CARD)
                .await
                .unwrap();
        }
        cluster.request_activation(&MISTYPED).await.unwrap();
    }

    // Initiations by app and by e-mail, with each of their codes.
    cluster.request_activation(&WONG).await.unwrap();
    let code = cluster.mailed(&WONG, "activation-code").await;
    let by = Proof::CardPassword(CARD.to_owned());
    let app = proto::account::v1::Channel::Authenticator;
    let begun = cluster.begin_initiation(&WONG, &code, by, app).await;
    let begun = begun.unwrap();
    let code = cluster
        .channel_code(&WONG, APP, begun.authenticator.as_ref())
        .await;
    cluster
        .confirm_initiation(&begun.initiation_id, &code, OTP)
        .await
        .unwrap();
    cluster.sets_up_mail(&LEE).await;
    let admin = cluster.with_card(&CHEUNG).await;
    let checker = cluster.with_card(&SIT).await;
    let other = cluster.with_card(&MAK).await;
    let half = cluster.issue_half(&other, &YIP).await.unwrap();
    secrets.add("the second half of an activation code", &half.second_half);

    // Logins of each kind, and their tokens.
    let by_app = cluster.with_app(&WONG).await;
    let card = cluster.with_card(&CHAN).await;
    let mail = || By::Mail;
    let by_mail = cluster.log_in(&LEE, LEE.otp_option(), OTP, mail()).await;
    let by_mail = by_mail.unwrap();
    step_up_by_mail(&cluster, &by_mail).await;
    for token in [&admin, &checker, &other, &by_app, &card, &by_mail] {
        secrets.add("a token", &token.text);
    }

    // A reset, and a change request with a card password. The initial import covered hashes.
    let [maker, check] = [&admin, &checker];
    let reset = Act::ResetPassword(Plain {});
    cluster
        .apply_change([maker, check], &LEE.resource(), reset)
        .await;
    cluster.request_activation(&LEE).await.unwrap();
    set_password_after_reset(&cluster, &LEE, AFTER_RESET).await;
    let card = Act::RegisterCard(NewCard {
        number: "K77".to_owned(),
        verifier: verifier(CARD_REQUESTED, cheap()),
    });
    let whom = CHEUNG.resource();
    let requested = cluster.make(Admin::Operator(1), &whom, card);
    requested.await.unwrap();
    cluster.change_password(&by_app, OTP, OTP_S2).await.unwrap();

    for code in Box::pin(crate::authentication::passkeys::recovery::use_codes(
        &cluster,
    ))
    .await
    {
        secrets.add("a recovery code without hyphens", code.replace('-', ""));
        secrets.add("a recovery code", code);
    }

    // Rotate both kinds of key, and re-encrypt all secrets.
    let before = std::fs::read_to_string(cluster.key_file(1)).unwrap();
    cluster.rotate(3, Purpose::Seal).await;
    cluster.rotate(4, Purpose::Digest).await;
    cluster.wait_for_re_encryption().await;
    let after = std::fs::read_to_string(cluster.key_file(1)).unwrap();
    secrets.add_keys(&before);
    secrets.add_keys(&after);

    // Make changes on a branch, then discard it.
    cluster.session_2().await;
    use_secrets_on_branch(&cluster, &mut secrets).await;
    cluster.at("2023-06-10 23:00").await;
    cluster.closed().await;
    cluster.rolled_over(Answer::Waive).await;
    let evidence = format!("{:?}", cluster.evidence().await);
    std::fs::write(cluster.folder().join("nodes/evidence"), evidence).unwrap();
    let report = args::Report {
        session: S2.to_owned(),
        dir: Some(cluster.folder().join("nodes/report")),
        connection: Connection {
            profile: cluster.folder().join("profile.toml"),
            operator: None,
            node: None,
            timeout: Duration::from_secs(20),
        },
    };
    let output = Output::new(Format::Json);
    commands::sessions::session::run(&args::Session::Report(report), output)
        .await
        .unwrap();
    for node in 1..=6 {
        cluster
            .node(node)
            .lines()
            .main()
            .trigger_snapshot()
            .await
            .unwrap();
    }
    write_exports(&cluster).await;
    let backup = cluster.backup("as every night").await.unwrap();
    std::fs::write(cluster.folder().join("nodes/backup"), backup).unwrap();
    add_codes_and_keys(&cluster, &mut secrets);
    let folder = cluster.folder().join("nodes");

    let search = Search::new(&secrets);
    let paths = files(&folder);
    assert!(paths.len() > 6 * 5, "{paths:?}");
    let mut bytes_searched = 0;
    // Positive control: these values are in every store, so the search must find them.
    let mut known = Secrets::default();
    known.add("a user id", CHAN.id);
    known.add("a person's firm", YIP.participant);
    let control = Search::new(&known);
    let mut controls = 0;
    for path in &paths {
        // A snapshot may have been replaced since the files were listed.
        let Ok(bytes) = std::fs::read(path) else {
            assert!(!path.exists(), "{} cannot be read", path.display());
            continue;
        };
        bytes_searched += bytes.len();
        let found = search.find(&bytes);
        assert!(found.is_empty(), "{} holds {found:?}", path.display());
        controls += control.find(&bytes).len();
    }
    assert!(controls > 6, "the search missed the control values");
    assert!(bytes_searched > 100_000);

    let bytes = log.0.lock().unwrap().clone();
    assert!(bytes.len() > 10_000, "nothing was logged");
    let found = search.find(&without_microseconds(&bytes));
    assert!(found.is_empty(), "the log holds {found:?}");

    // Positive control: the search finds each secret in each encoding.
    for (what, value) in &secrets.0 {
        for (form, bytes) in forms(value) {
            let path = folder.join("1/planted");
            std::fs::write(
                &path,
                [b"some \xff bytes ", &bytes[..], b" and others"].concat(),
            )
            .unwrap();
            let planted = files(&folder).into_iter().find(|found| *found == path);
            let found = search.find(&std::fs::read(planted.unwrap()).unwrap());
            assert!(!found.is_empty(), "{what}, {form}, is not found");
            std::fs::remove_file(&path).unwrap();
        }
    }
    assert!(
        ALL.len() > 10 && secrets.0.len() > 60,
        "{}",
        secrets.0.len()
    );
    cluster.end().await;
}
