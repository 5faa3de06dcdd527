//! Tests 2FA set-up and the resets in the portal: the questions, their errors and the mails.

use proto::admin::v1::Plain;
use proto::admin::v1::change_act::Act;
use tests::Person;
use tests::cast::{APP, CARD, CHEUNG, LEE, OTP, OTP_S2, SIT, WONG, YIP};

use super::{Browser, Page, Site};

/// Requests an activation code at `url`, and returns the page that asks for it, and the code.
async fn request_code(
    site: &Site,
    browser: &Browser,
    url: &str,
    person: &Person,
) -> (Page, String) {
    site.portal.follow_clock(&site.cluster).await;
    let form = browser.get(url).await;
    let form = browser.submit(&form, &[("user_id", person.id)]).await;
    (form, site.cluster.mailed(person, "activation-code").await)
}

async fn enter_code(browser: &Browser, form: &Page, code: &str) -> Page {
    let fields = [("step", "activation"), ("activation_code", code)];
    browser.submit(form, &fields).await
}

async fn choose_channel(browser: &Browser, form: &Page, channel: &str) -> Page {
    let fields = [("step", "channel"), ("channel", channel)];
    browser.submit(form, &fields).await
}

async fn prove(browser: &Browser, form: &Page, field: &str, value: &str) -> Page {
    form.assert_has(&format!("name=\"{field}\""));
    browser
        .submit(form, &[("step", "proof"), (field, value)])
        .await
}

async fn choose_password(browser: &Browser, form: &Page, new: &str, repeated: &str) -> Page {
    let fields = [
        ("step", "password"),
        ("new_password", new),
        ("repeat_password", repeated),
    ];
    browser.submit(form, &fields).await
}

async fn finish(browser: &Browser, form: &Page, code: &str) -> Page {
    browser
        .submit(form, &[("step", "enrol"), ("code", code)])
        .await
}

/// Leaves the page of new recovery codes, and returns the codes and the next page.
async fn save_codes(browser: &Browser, page: &Page) -> (Vec<String>, Page) {
    assert_eq!(page.header("cache-control"), "no-store");
    let items = page.between("id=\"recovery-codes\">", "</ul>");
    let items = items.split("<code>").skip(1);
    let codes: Vec<String> = items
        .map(|item| item.split_once('<').unwrap().0.to_owned())
        .collect();
    assert_eq!(codes.len(), 10, "{page:#?}");
    (
        codes,
        browser
            .submit(page, &[("step", "codes"), ("saved", "yes")])
            .await,
    )
}

/// Returns the mail that holds this code.
pub(super) fn mail_with(site: &Site, code: &str) -> String {
    let mut mails = site.cluster.mails().into_iter();
    mails.find(|mail| mail.text.contains(code)).unwrap().text
}

async fn reset(site: &Site, person: &Person, act: Act) {
    let cluster = &site.cluster;
    let admins = [
        &cluster.with_card(&CHEUNG).await,
        &cluster.with_card(&SIT).await,
    ];
    let name = format!("participants/{}/users/{}", person.participant, person.id);
    cluster.apply_change(admins, &name, act).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_up_survives_an_error_on_every_page_and_ends_at_the_login_where_it_began() {
    let site = Box::pin(Site::pair()).await;
    let browser = site.browser();
    let login = browser.get("/login?option=ccms-otp-reports").await;
    let url = login.between("id=\"first-time\" href=\"", "\"");
    let (form, mailed) = request_code(&site, &browser, url, &WONG).await;
    assert!(mail_with(&site, &mailed).contains("your smartcard or your smartcard password"));

    let form = enter_code(&browser, &form, "AAAAA-AAAAA").await;
    form.assert_error("activation_code", "10 letters and digits");
    form.assert_has("value=\"AAAAA-AAAAA\"");
    let form = enter_code(&browser, &form, &mailed).await;
    let form = choose_channel(&browser, &form, "app").await;
    let form = prove(&browser, &form, "card_password", "a slip").await;
    form.assert_error("card_password", "not accepted");
    let form = prove(&browser, &form, "card_password", CARD).await;
    form.assert_has("id=\"deadline\">18:10<");

    let form = choose_password(&browser, &form, OTP, "a slip").await;
    form.assert_error("repeat_password", "not the same");
    let form = choose_password(&browser, &form, "short", "short").await;
    form.assert_error("new_password", "The password is too short: use at least");
    let form = choose_password(&browser, &form, OTP, OTP).await;
    let key = form.between("id=\"key\">", "<").replace(' ', "");
    site.cluster.authenticators().enrol_app(&WONG, APP, &key);
    let form = finish(&browser, &form, "12").await;
    form.assert_error("code", "not correct");
    assert!(!form.body.contains(OTP), "{form:#?}");

    let shown = finish(&browser, &form, &site.code(&WONG).await).await;

    let (codes, login) = save_codes(&browser, &shown).await;
    assert!(!browser.get(&shown.url).await.body.contains(&codes[0]));
    assert_eq!(login.url, "/login?option=ccms-otp-reports&user=C00001U2");
    login.assert_has("wait until your app shows the next one");
    login.assert_has("value=\"C00001U2\"");
    site.logged_in(&WONG).await;
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_reset_the_page_and_the_mail_ask_for_the_proof_that_the_account_needs() {
    let site = Box::pin(Site::pair()).await;
    let browser = site.browser();
    site.cluster.sets_up_app(&WONG).await;
    reset(&site, &WONG, Act::ResetChannel(Plain {})).await;
    let (form, mailed) = request_code(&site, &browser, "/setup", &WONG).await;
    let mail = mail_with(&site, &mailed);
    assert!(mail.contains("your current password"), "{mail}");
    assert!(
        !mail.contains("smartcard") && !mail.contains("聰明卡"),
        "{mail}"
    );
    let form = enter_code(&browser, &form, &mailed).await;
    let form = choose_channel(&browser, &form, "email").await;
    let form = prove(&browser, &form, "current_password", OTP).await;
    let code = site.cluster.mailed(&WONG, "channel-code").await;
    let shown = finish(&browser, &form, &code).await;
    let (_, login) = save_codes(&browser, &shown).await;
    login.assert_has("wait for a new e-mail");

    // A password reset keeps the channel, so no page offers a choice.
    site.cluster.sets_up_mail(&LEE).await;
    reset(&site, &LEE, Act::ResetPassword(Plain {})).await;
    let (form, mailed) = request_code(&site, &browser, "/setup", &LEE).await;
    let mail = mail_with(&site, &mailed);
    assert!(mail.contains("needs a code from your"), "{mail}");
    let form = enter_code(&browser, &form, &mailed).await;
    let form = prove(&browser, &form, "card_password", CARD).await;
    let code = site.cluster.mailed(&LEE, "channel-code").await;
    // The password that was reset as lost is refused only after the last proof.
    let form = choose_password(&browser, &form, OTP, OTP).await;
    let form = finish(&browser, &form, &code).await;
    form.assert_has("was reported as lost");
    let form = choose_password(&browser, &form, OTP_S2, OTP_S2).await;
    form.assert_has("the code from the newest e-mail");
    finish(&browser, &form, &code)
        .await
        .assert_has("Set-up is complete");

    let (form, mailed) = request_code(&site, &browser, "/setup", &YIP).await;
    assert!(mail_with(&site, &mailed).contains("You also need a spoken code"));
    let form = enter_code(&browser, &form, &mailed).await;
    let form = choose_channel(&browser, &form, "app").await;
    let form = prove(&browser, &form, "second_half", "AAAAA-AAAAA").await;
    form.assert_error("second_half", "read out to you");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_scripts_a_recovery_code_adds_an_app_once_and_keeps_the_ticked_mailbox() {
    let site = Box::pin(Site::pair()).await;
    let browser = site.browser();
    let (form, mailed) = request_code(&site, &browser, "/setup", &WONG).await;
    let form = enter_code(&browser, &form, &mailed).await;
    let form = choose_channel(&browser, &form, "email").await;
    let form = prove(&browser, &form, "card_password", CARD).await;
    let code = site.cluster.mailed(&WONG, "channel-code").await;
    let form = choose_password(&browser, &form, OTP, OTP).await;
    let (codes, _) = save_codes(&browser, &finish(&browser, &form, &code).await).await;

    let start = browser.get("/recover").await;
    let fields = [
        ("user_id", WONG.id),
        ("password", OTP),
        ("recovery_code", codes[0].as_str()),
        ("channel", "app"),
    ];
    let form = browser.submit(&start, &fields).await;
    let key = form.between("id=\"key\">", "<").replace(' ', "");
    site.cluster.authenticators().enrol_app(&WONG, APP, &key);
    let keep = format!("keep-{}", form.between("name=\"keep-", "\""));
    assert!(!form.body.contains(" checked"), "{form:#?}");
    let mistyped = [("step", "enrol"), ("code", "12"), (keep.as_str(), "yes")];
    let form = browser.submit(&form, &mistyped).await;
    form.assert_has("value=\"yes\" checked");
    let code = site.code(&WONG).await;
    let right = [("step", "enrol"), ("code", &code), (keep.as_str(), "yes")];
    let login = browser.submit(&form, &right).await;
    login.assert_has("Recovery codes left: 9");

    let again = browser.get("/recover").await;
    let refused = browser.submit(&again, &fields).await;
    refused.assert_error("recovery_code", "Each code works once");
    assert!(!refused.body.contains(&codes[0]), "{refused:#?}");
    let owner = site.logged_in(&WONG).await;
    let list = owner.get("/account/authenticators").await;
    assert_eq!(list.body.matches("scope=\"row\"").count(), 2);
    assert!(!list.body.contains("passkey.js"), "{list:#?}");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checking_a_code_reveals_no_account_and_five_wrong_tries_use_the_code_up() {
    let site = Box::pin(Site::pair()).await;
    let browser = site.browser();
    let (form, mailed) = request_code(&site, &browser, "/setup", &WONG).await;
    // The cluster counts the tries, whatever the browser's cookie says.
    for last in 'A'..='E' {
        enter_code(&browser.snapshot(), &form, &format!("AAAAA-AAAA{last}")).await;
    }
    let form = enter_code(&browser, &form, &mailed).await;
    form.assert_error("activation_code", "start again");

    let unknown = browser.get("/setup").await;
    let unknown = browser.submit(&unknown, &[("user_id", "NOBODY")]).await;
    let unknown = enter_code(&browser, &unknown, &mailed).await;
    let question = |page: &Page| {
        let reference = page.between("Reference: <code>", "<");
        page.between("name=\"step\"", "<a id=")
            .replace(reference, "")
    };
    assert_eq!(question(&unknown), question(&form));
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_activation_mail_promises_no_time_after_the_session_closes() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.at("2023-06-10 19:50").await;
    let (_, mailed) = request_code(&site, &site.browser(), "/setup", &WONG).await;
    let mail = mail_with(&site, &mailed);
    assert!(mail.contains("until 20:00 on 10 June 2023"), "{mail}");
    site.end().await;
}
