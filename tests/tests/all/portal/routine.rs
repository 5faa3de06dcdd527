//! Tests forgotten passwords, joiners and leavers, and forms that outlive their login.

use portal::CookieKeys;
use tests::cast::{CHEUNG, LAU, NG, SIT, WONG};
use tests::cluster::until;

use super::Site;
use super::requests::{approve, submit, two_administrators, upload_at};

#[tokio::test(flavor = "multi_thread")]
async fn a_mailed_code_and_the_app_reset_a_password_and_the_firm_is_notified() {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&WONG).await;
    let (earlier, browser) = (site.logged_in(&WONG).await, site.browser());
    let mail = async |text: &str| {
        until("the mail", async || {
            site.cluster
                .mails()
                .into_iter()
                .find(|mail| mail.text.contains(text))
        })
        .await
    };
    let start = async |user_id| {
        browser
            .submit(&browser.get("/forgot").await, &[("user_id", user_id)])
            .await
    };
    let (unknown, form) = (start("NOBODY").await, start(WONG.id).await);
    let mailed = mail("Your activation code to reset").await.code.unwrap();
    let mailed = mailed.as_str();
    let code = site.code(&WONG).await;
    let fields = |mailed, code| {
        [
            ("step", "prove"),
            ("activation_code", mailed),
            ("code", code),
        ]
    };
    for (form, mailed, code) in [
        (&unknown, mailed, code.as_str()),
        (&form, "7K2MD-9XQ4B", &code),
        (&form, mailed, "1"),
    ] {
        browser
            .submit(form, &fields(mailed, code))
            .await
            .assert_error("activation_code", "was not accepted");
    }
    let form = browser.submit(&form, &fields(mailed, &code)).await;
    let choose = async |password| {
        browser
            .submit(
                &form,
                &[
                    ("step", "password"),
                    ("new_password", password),
                    ("repeat_password", password),
                ],
            )
            .await
    };
    choose("Password123!")
        .await
        .assert_error("new_password", "common");
    choose("a ferry in the fog")
        .await
        .assert_has("Your password has been reset");
    earlier
        .get("/account")
        .await
        .assert_has("Your login has ended");
    mail(&format!("account {} reset its own", WONG.id)).await;

    let form = site
        .begin_login(&browser, &WONG, "a ferry in the fog")
        .await;
    let body = form.form(&[("step", "login"), ("code", &site.code(&WONG).await)]);
    browser
        .send(
            &form.url,
            "user-agent: Mozilla/5.0 (Windows NT 10.0) Firefox/128.0\r\n",
            Some(&body),
        )
        .await;
    let logins = browser.get("/account/logins").await;
    logins.assert_has(">Firefox, Windows<");
    logins.assert_has(">127.0.0.1<");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploaded_joiners_and_leavers_are_suspended_after_their_date() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    Box::pin(site.cluster.declares_roles(&[])).await;
    let file = format!(
        "User ID,Name,E-mail,Roles,Leaving date\nN1,Au,au@b.example,ccms/clerk; ccms/dealer,11 Jun 2023\nN2,Bo,,,\n\
         N3,Cy,,,01/07/2023\nN4,Di,,,2023-06-09\nN5,Ed,,ccms/boss,\nN6,,a@b.example,,\nN7,Fa,,,\nn7,Gu,,,\n{},Ho,,,\n",
        LAU.id
    );
    let preview = upload_at(&maker, "/dms/requests/upload?for=joiners", &file).await;
    for text in [
        "Ready to submit: 2. Left out because of a problem: 7",
        "Day and month could be either way round",
        "in the past",
        "not available",
        "name is missing",
        "Listed twice",
        "in use",
    ] {
        preview.assert_has(text);
    }
    assert!(!preview.body.contains("file-warnings"), "{preview:#?}");
    let batch = checker.get(&submit(&maker, &preview).await.url).await;
    batch.assert_has("Roles: ccms/clerk, ccms/dealer · Leaving date: 2023-06-11");
    approve(&site, &checker, &batch)
        .await
        .assert_has("carried out: 2");

    let file = format!(
        "user_id,leaving_date\n{},2023-06-09\n{},2023-06-09\nN2,\n",
        NG.id, LAU.id
    );
    let preview = upload_at(&maker, "/dms/requests/upload?for=leavers", &file).await;
    preview.assert_has("no such user");
    let batch = checker.get(&submit(&maker, &preview).await.url).await;
    approve(&site, &checker, &batch)
        .await
        .assert_has("carried out: 1");
    maker
        .get(&format!("/dms/users/{}", NG.id))
        .await
        .assert_has(">Suspended<");
    maker.get("/dms/users/N1").await.assert_has(">Active<");

    site.cluster.serves_at("2023-06-12 08:00").await;
    let admin = site.logged_in(&CHEUNG).await;
    until("the suspension", async || {
        admin
            .get("/dms/audit?user=N1")
            .await
            .body
            .contains("suspended N1")
            .then_some(())
    })
    .await;
    admin.get("/dms/users/N2").await.assert_has(">Active<");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_sent_after_the_idle_timeout_does_nothing_and_returns_to_its_author_only() {
    let (site, maker, _) = Box::pin(two_administrators()).await;
    let url = format!("/dms/users/{}/suspend", NG.id);
    let form = maker.get(&url).await;
    site.cluster.at("2023-06-10 18:30").await;
    // The same form, as if it had also been open for over an hour.
    let (keys, token) = (
        CookieKeys::parse(&"ab".repeat(32)).unwrap(),
        form.between("name=\"form\" value=\"", "\""),
    );
    let mut aged: serde_json::Value = keys.decrypt("form", token).unwrap();
    aged["issued"] = 0.into();
    for token in [token, &keys.encrypt("form", &aged).unwrap()] {
        let browser = maker.snapshot();
        browser
            .post(&url, &format!("form={token}&reason=lost+laptop"))
            .await
            .assert_has("Nothing was done");
        for (person, is_kept) in [(&SIT, false), (&CHEUNG, true)] {
            let login = site.begin_login(&browser, person, tests::cast::OTP).await;
            site.finish_login(&browser, &login, person).await;
            let page = browser.get(&url).await;
            for text in ["value=\"lost laptop\"", "Nothing has been done yet"] {
                assert_eq!(page.body.contains(text), is_kept, "{page:#?}");
            }
        }
        assert!(!browser.get(&url).await.body.contains("lost laptop"));
        browser
            .get(&format!("/dms/users/{}", NG.id))
            .await
            .assert_has(">Active<");
    }
    site.end().await;
}
