//! Uploads other systems' exports as joiners.

use super::browser::Page;
use super::requests::{approve, submit, two_administrators, upload_at};

const URL: &str = "/dms/requests/upload?for=joiners";

macro_rules! fixture {
    ($name:literal) => {
        include_str!(concat!(
            "../../../../crates/import-files/tests/fixtures/",
            $name
        ))
    };
}

/// The rows that the preview would submit: the id, the name, the address, the roles and the date.
fn ready(preview: &Page) -> Vec<[String; 5]> {
    let rows = preview.between("name=\"rows\" value=\"", "\"");
    serde_json::from_str(&rows.replace("&#34;", "\"").replace("&#39;", "'")).unwrap()
}

fn ready_ids(preview: &Page) -> Vec<String> {
    ready(preview).into_iter().map(|[id, ..]| id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn exports_create_only_the_active_people_and_list_the_others() {
    let (site, maker, checker) = Box::pin(two_administrators()).await;
    let preview = upload_at(&maker, URL, fixture!("okta-password-health.csv")).await;
    let active = ["C00001.ADA", "C00001.BEN", "C00001.CAT", "C00001.DAN"];
    assert_eq!(ready_ids(&preview), active);
    for text in [
        "not active: 4",
        "Hoi Pang",
        "DEPROVISIONED",
        "log in with the user ID",
    ] {
        preview.assert_has(text);
    }
    for file in [fixture!("auth0.csv"), fixture!("auth0.ndjson")] {
        let preview = upload_at(&maker, URL, file).await;
        assert_eq!(ready_ids(&preview), ["C00001.ADA", "C00001.BKWOK"]);
        assert_eq!(ready(&preview)[1][1..3], ["Ben Kwok", "ben@firm.example"]);
        preview.assert_has("not active: 1");
        preview.assert_has("hooft@firm.example");
    }
    let entra = "userPrincipalName,displayName,mail,id,accountEnabled\n\
                 zoë.o'neil@corp.example,Zoë,zoe@firm.example,3f2b8c1e-5a47-4d09-9c3e-7b61a0d2e845,True\n\
                 bo@corp.example,Bo,,4f2b8c1e-5a47-4d09-9c3e-7b61a0d2e845,False\n";
    assert_eq!(
        ready_ids(&upload_at(&maker, URL, entra).await),
        ["C00001.ZOE.ONEIL"]
    );

    let preview = upload_at(&maker, URL, fixture!("google-workspace.csv")).await;
    let batch = checker.get(&submit(&maker, &preview).await.url).await;
    approve(&site, &checker, &batch)
        .await
        .assert_has("carried out: 1");
    maker
        .get("/dms/users/C00001.ADA")
        .await
        .assert_has("Ada Chan");
    let users = maker.get("/dms/users").await;
    assert!(!users.body.contains("Ben Kwok") && !users.body.contains("Cat Yip"));
    // The second time, nobody is left to submit.
    let preview = upload_at(&maker, URL, fixture!("google-workspace.csv")).await;
    preview.assert_has("in use");
    assert!(ready(&preview).is_empty());
    site.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_unknown_and_missing_statuses_are_never_submitted_silently() {
    let (site, maker, _) = Box::pin(two_administrators()).await;
    let directory = "SamAccountName,Name,objectClass,Enabled,LockedOut,AccountExpirationDate\n\
                     stays,S,user,True,False,2099-07-01\ngone,G,user,True,False,2001-07-01\n\
                     old,O,user,True,False,1/2/2001\nlocked,L,user,True,True,\npc,P,computer,True,False,\n\
                     unclear,U,user,True,False,1/2/2099\nhidden,H,user,,False,\n";
    let preview = upload_at(&maker, URL, directory).await;
    assert_eq!(ready(&preview), [["stays", "S", "", "", "2099-06-30"]]);
    for text in [
        "not active: 4",
        "problem: 2",
        "either way round",
        "not understood",
    ] {
        preview.assert_has(text);
    }
    assert!(!preview.body.contains("file-warnings"), "{preview:#?}");

    for header in ["Status", "Contract status"] {
        let file = format!("user_id,name,{header}\nN1,A,Garden leave\nN2,B,Active\n");
        let preview = upload_at(&maker, URL, &file).await;
        assert_eq!(ready_ids(&preview), ["N2"]);
        preview.assert_has("Garden leave");
    }
    for (file, warning) in [
        (
            "user_id,email,name\nauth0|1,a@firm.example,A\n",
            "has no status column",
        ),
        (
            "SamAccountName,Name,Enabled\nann,A,True\n",
            "lacks accountExpires",
        ),
        (
            "user_id,name,login_name\nN1,A,ann.lee\n",
            "not with a login name",
        ),
        (
            "user_id,name,Enabled,Contract status\nN1,A,True,Fixed\n",
            "hold no known status",
        ),
    ] {
        upload_at(&maker, URL, file).await.assert_has(warning);
    }

    // Leavers do not count towards a batch's 500 rows.
    let rows: Vec<_> = (0..600)
        .map(|at| format!("L{at},Leaver,Suspended\n"))
        .collect();
    let preview = upload_at(
        &maker,
        URL,
        &format!("user_id,name,status\n{}", rows.concat()),
    )
    .await;
    assert!(ready(&preview).is_empty());
    preview.assert_has("not active: 600");
    preview.assert_has("102–601");
    site.end().await;
}
