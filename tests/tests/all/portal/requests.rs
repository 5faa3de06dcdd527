//! Tests uploads, the queue of requests, and the actions that a user's page offers.

use tests::cast::{CHAN, CHEUNG, HO, LAU, LEE, NG, SIT, WONG};

use super::Site;
use super::browser::{Browser, Page};

pub(super) async fn two_administrators() -> (Site, Browser, Browser) {
    let site = Box::pin(Site::pair()).await;
    site.cluster.sets_up_app(&CHEUNG).await;
    site.cluster.sets_up_app(&SIT).await;
    let (maker, checker) = (site.logged_in(&CHEUNG).await, site.logged_in(&SIT).await);
    (site, maker, checker)
}

async fn upload(browser: &Browser, file: &str) -> Page {
    upload_at(browser, "/dms/requests/upload", file).await
}

pub(super) async fn upload_at(browser: &Browser, url: &str, file: &str) -> Page {
    let form = browser.get(url).await;
    let token = form.between("name=\"form\" value=\"", "\"");
    let parts = [("form", token), ("reason", "migration"), ("file", file)].map(|(name, value)| {
        format!("--cut\r\ncontent-disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    });
    let body = format!("{}--cut--\r\n", parts.concat());
    let kind = "content-type: multipart/form-data; boundary=cut\r\n";
    let page = browser.send(&form.url, kind, Some(&body)).await;
    match page.status {
        303 => browser.get(page.header("location")).await,
        _ => page,
    }
}

pub(super) async fn submit(browser: &Browser, preview: &Page) -> Page {
    let rows = preview.between("name=\"rows\" value=\"", "\"");
    let rows = rows.replace("&#34;", "\"");
    let fields = [("reason", "migration"), ("rows", &rows)];
    browser.submit(preview, &fields).await
}

pub(super) async fn approve(site: &Site, checker: &Browser, page: &Page) -> Page {
    let shown = page.body.split("name=\"shown\" value=\"").nth(1);
    let shown = shown.map_or("", |rest| rest.split('"').next().unwrap());
    let fields = [("decision", "approve"), ("shown", shown)];
    let form = checker.submit(page, &fields).await;
    if !form.url.contains("/continue/") {
        return form;
    }
    let code = site.code(&SIT).await;
    let fields = [("step", "step-up"), ("code", &code)];
    checker.submit(&form, &fields).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_previewed_by_row_and_approved_only_as_it_was_shown() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    for (file, problem) in [
        ("name;phone\nA;1\n".to_owned(), "the headings id and email"),
        ("id,email\nA,\"a\n".to_owned(), "Row 2: a quote opens here"),
        ("id,email\nC00001U1,\n".to_owned(), "No row has an address"),
        (
            format!("id,email\n{}", "A,a@b.example\n".repeat(501)),
            "more than 500",
        ),
    ] {
        upload(&maker, &file).await.assert_error("file", problem);
    }
    let file = format!(
        "\u{feff}User ID;Name;E-mail address\r\n{};x;ho@new.example\r\n{};x;ng@new.example\r\n\
         {};x;<b>no address\r\n{};x;lau@new.example\r\n{wong};x;one@new.example\r\n\
         {wong};x;two@new.example\r\n{};x;\r\n",
        HO.id.to_lowercase(),
        NG.id,
        CHAN.id,
        LAU.id,
        LEE.id,
        wong = WONG.id,
    );
    let preview = upload(&maker, &file).await;
    preview.assert_has(
        "Ready to submit: 2. Left out because of a problem: 4. Unchanged or without an address: 1.",
    );
    for problem in [
        "Enter an address like",
        "no such user",
        "Listed twice",
        LEE.id,
        "nothing is filled in",
    ] {
        preview.assert_has(problem);
    }
    assert!(!preview.body.contains("<b>"), "{preview:#?}");
    let batch = submit(&maker, &preview).await;
    batch.assert_has("Withdraw all");
    assert!(!batch.body.contains("waiting-requests"), "{batch:#?}");
    upload(&maker, &file)
        .await
        .assert_has("Ready to submit: 0.");

    let queue = checker.get("/dms/requests").await;
    queue.assert_has("2 users");
    queue.assert_has("id=\"waiting-requests\">2<");
    let stale = checker.get(&batch.url).await;
    let user = maker.get(&format!("/dms/users/{}", NG.id)).await;
    assert!(!user.body.contains("/set-email"), "{user:#?}");
    let request = user.between("<li><a href=\"/dms/requests/", "\"");
    let request = maker.get(&format!("/dms/requests/{request}")).await;
    request.assert_has("ng@harbour.example");
    maker.submit(&request, &[("decision", "withdraw")]).await;
    let fresh = approve(&site, &checker, &stale).await;
    fresh.assert_has("have changed since you saw them");
    let approved = approve(&site, &checker, &fresh).await;
    approved.assert_has("approved and carried out: 1");
    for (person, is_changed) in [(&HO, true), (&NG, false)] {
        let user = maker.get(&format!("/dms/users/{}", person.id)).await;
        assert_eq!(user.body.contains("@new.example"), is_changed, "{user:#?}");
    }
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_maker_and_the_checker_are_warned_of_shared_addresses() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let file = format!(
        "id,email\n{},same@new.example\n{},Same@new.example\n{},ng@harbour.example\n\
         {},own@new.example\n",
        HO.id, CHAN.id, WONG.id, LEE.id
    );
    let preview = upload(&maker, &file).await;
    preview.assert_has("Ready to submit: 4.");
    preview.assert_has("another person has too: 3.");
    let batch = checker.get(&submit(&maker, &preview).await.url).await;
    let warnings = batch.body.matches("Another person has this address");
    assert_eq!(warnings.count(), 3, "{batch:#?}");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queue_is_in_time_order_and_refuses_a_duplicate() {
    let (site, maker, _) = Box::pin(two_administrators()).await;
    let people = [&NG, &CHAN, &HO, &WONG, &LEE];
    for person in people.iter().chain([&&NG]) {
        let form = maker.get(&format!("/dms/users/{}/delete", person.id)).await;
        let page = maker.submit(&form, &[("reason", "left")]).await;
        assert!(page.body.contains("is waiting") || page.body.contains("already waiting"));
    }
    let queue = maker.get("/dms/requests").await;
    let places = people.map(|person| queue.body.find(person.id).unwrap());
    assert!(places.is_sorted(), "{queue:#?}");
    assert_eq!(queue.body.matches("<tr>").count(), 1 + people.len());
    let user = maker.get(&format!("/dms/users/{}", NG.id)).await;
    user.assert_has("Waiting for approval");
    assert!(!user.body.contains("/delete"), "{user:#?}");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn those_who_chose_an_address_are_told_who_can_issue_its_code() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let form = maker.get("/dms/users/new").await;
    let user = [
        ("user_id", "C00001U9"),
        ("title", "Au Ka Man"),
        ("email", "au@harbour.example"),
        ("reason", "joined"),
    ];
    let request = maker.submit(&form, &user).await;
    approve(&site, &checker, &checker.get(&request.url).await).await;
    let user = maker.get("/dms/users/C00001U9").await;
    user.assert_has(&format!("{}, {} chose this user", CHEUNG.id, SIT.id));
    user.assert_has("until the user has set it up");
    for action in ["/issue-code", "/unlock", "/end-logins", "/reset-"] {
        assert!(!user.body.contains(action), "{action}: {user:#?}");
    }
    let form = maker.get("/dms/users/C00001U9/issue-code").await;
    maker
        .submit(&form, &[])
        .await
        .assert_has("You cannot issue");

    let card = format!("/dms/users/{}/revoke-card", LEE.id);
    let form = checker.get(&card).await;
    checker.submit(&form, &[("reason", "lost")]).await;
    let form = checker
        .get(&format!("/dms/users/{}/issue-code", LEE.id))
        .await;
    let form = checker.submit(&form, &[]).await;
    let code = site.code(&SIT).await;
    let fields = [("step", "step-up"), ("code", &code)];
    checker
        .submit(&form, &fields)
        .await
        .assert_has("It expires at 2023");
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_are_granted_from_a_file_or_a_selection_and_removed_at_once() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let chan = format!("/dms/users/{}", CHAN.id);
    for url in ["/dms/users", chan.as_str()] {
        let page = maker.get(url).await;
        assert!(!page.body.contains("Role"), "{page:#?}");
    }
    site.cluster.declares_roles(&[]).await;

    let file = format!(
        "user_id,role\n{chan},ccms/dealer\n{chan},ccms/clerk\n{lee},ccms/boss\n{lee},dealer\n\
         {},ccms/clerk\n{},\n",
        LAU.id,
        NG.id,
        chan = CHAN.id,
        lee = LEE.id,
    );
    let preview = upload_at(&maker, "/dms/requests/upload?for=roles", &file).await;
    preview.assert_has("Ready to submit: 2. Left out because of a problem: 3.");
    for problem in [
        "not available to this user",
        "Enter one role",
        "no such user",
    ] {
        preview.assert_has(problem);
    }
    let batch = checker.get(&submit(&maker, &preview).await.url).await;
    batch.assert_has("Roles for several users");
    batch.assert_has("Before: Active · Roles: None<br>After: Active · Roles: ccms/dealer");
    let first = batch.between("data-label=\"Request\"><a href=\"/dms/requests/", "\"");
    let request = checker.get(&format!("/dms/requests/{first}")).await;
    for text in [
        "Access, as the service reports it",
        "Roles: None",
        "Active · Roles: ccms/",
    ] {
        request.assert_has(text);
    }
    let approved = approve(&site, &checker, &batch).await;
    approved.assert_has("approved and carried out: 2");
    maker.get(&chan).await.assert_has("ccms/clerk, ccms/dealer");

    let list = maker.get("/dms/users").await;
    let form = [("grant", "ccms/clerk"), ("reason", "a new desk")];
    let nobody = maker.submit(&list, &form).await;
    nobody.assert_has("Select at least one user");
    let selected = [form[0], form[1], ("user-0", CHAN.id), ("user-2", LEE.id)];
    let preview = maker.submit(&list, &selected).await;
    preview.assert_has("Ready to submit: 1.");
    preview.assert_has("Already has this role");
    let holders = maker.get("/dms/users?role=ccms%2Fdealer").await;
    holders.assert_has("Showing 1 to 1 of 1");
    let all = [form[0], form[1], ("users", "all")];
    let preview = maker.submit(&holders, &all).await;
    preview.assert_has("problem: 0. Already held or without a role: 1.");

    let form = maker.get(&format!("{chan}/remove-role")).await;
    let fields = [("role", "ccms/dealer"), ("reason", "changed desk")];
    let user = maker.submit(&form, &fields).await;
    assert!(!user.body.contains("ccms/dealer"), "{user:#?}");
    let reviews = checker.get("/dms/reviews").await;
    reviews.assert_has("ccms/dealer: changed desk");
    let form = maker.get(&format!("{chan}/grant-role")).await;
    maker
        .submit(&form, &fields)
        .await
        .assert_has("+ ccms/dealer");
    site.end().await;
}
