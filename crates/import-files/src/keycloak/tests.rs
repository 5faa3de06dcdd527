//! Reads realms whose roles, files and names invite a wrong guess.

use serde_json::{Value, json};

use crate::export_tests::{assert_findings, options, read_with, suspended};
use crate::spreadsheet::Source;
use crate::{AccountOptions, ImportFiles, RoleSummary};
use toolkit::exit::Failure;

fn realm(users: Value) -> Value {
    let names =
        |names: &[&str]| -> Vec<_> { names.iter().map(|name| json!({"name": name})).collect() };
    let mut realm = json!({
        "realm": "firm",
        "loginWithEmailAllowed": true,
        "defaultGroups": ["/a"],
        "roles": {
            "realm": [
                {"name": "admin"},
                {"name": "Viewer"},
                {"name": "twice"},
                {"name": "twice", "composites": {"client": {"books": ["admin"]}}},
                {"name": "default-roles-firm", "composites": {"client": {"books": ["viewer"]}}},
            ],
            "client": {"books": names(&["admin", "approver", "viewer", "orders:read"])},
        },
        "groups": [
            {"path": "/a/b", "clientRoles": {"books": ["approver"]}, "subGroups": [{"path": "/a/b/c"}]},
            {"path": "/a", "subGroups": [{"path": "/a/b", "clientRoles": {"books": ["viewer"]}}]},
            {"path": "/a~/b", "clientRoles": {"books": ["admin"]}},
        ],
    });
    realm["users"] = users;
    realm
}

fn mapped(mappings: &[&str]) -> AccountOptions {
    AccountOptions {
        realm_roles: Some("books".to_owned()),
        role_mappings: mappings.iter().map(|text| text.parse().unwrap()).collect(),
        ..options(&[])
    }
}

fn read(realm: &Value) -> ImportFiles {
    let files = read_with(&realm.to_string(), &options(&[])).unwrap();
    assert_eq!(files.problems, []);
    files
}

fn roles_of(mut user: Value, mappings: &[&str]) -> Result<Vec<String>, String> {
    user["username"] = "ann".into();
    let files = read_with(&realm(json!([user])).to_string(), &mapped(mappings));
    let mut files = files.map_err(|failure| failure.what)?;
    Ok(files.rows.accounts.remove(0).roles)
}

#[test]
fn ambiguous_role_is_refused_until_the_printed_flag_resolves_it() {
    for (user, cause, flag) in [
        (
            json!({"realmRoles": ["admin"]}),
            "pass for the role books/admin",
            "realm:admin=",
        ),
        (
            json!({"realmRoles": ["Viewer"]}),
            "pass for the role books/viewer",
            "realm:Viewer=",
        ),
        (
            json!({"groups": ["/a/b"]}),
            "/a/b is the path of 2 groups",
            "group:/a/b=",
        ),
        (json!({"groups": ["/z"]}), "lacks the group /z", "group:/z="),
        (
            json!({"realmRoles": ["twice"]}),
            "has 2 definitions",
            "realm:twice=",
        ),
        (
            json!({"clientRoles": {"books": ["x"]}}),
            "lacks the role books/x",
            "client:books/x=",
        ),
    ] {
        let refusal = roles_of(user.clone(), &[]).unwrap_err();
        for part in [cause, "held by ann", &format!("--map-role '{flag}")] {
            assert!(refusal.contains(part), "{refusal}");
        }
        assert_eq!(roles_of(user, &[flag]), Ok(Vec::new()));
    }
}

#[test]
fn roles_follow_the_tree_and_only_assigned_defaults() {
    for (user, expected) in [
        (json!({}), &[][..]),
        (json!({"groups": ["/a/b/c"]}), &["books/approver"]),
        (json!({"groups": ["/a~/b"]}), &["books/admin"]),
        (
            json!({"realmRoles": ["default-roles-firm"]}),
            &["books/viewer"],
        ),
    ] {
        assert_eq!(roles_of(user, &[]).unwrap(), expected);
    }
}

#[test]
fn mapping_renames_a_role_and_merges_only_if_it_names_both() {
    let user = || json!({"realmRoles": ["admin"], "clientRoles": {"books": ["orders:read"]}});
    let renamed = ["realm:admin=books/boss", "orders:read=books/orders.read"];
    assert_eq!(
        roles_of(user(), &renamed).unwrap(),
        ["books/boss", "books/orders.read"]
    );
    let merged = ["realm:admin=books/admin", "books/admin=books/admin"];
    assert_eq!(roles_of(user(), &merged).unwrap(), ["books/admin"]);
    for (mappings, cause) in [
        (
            &["realm:admin=books/admin"][..],
            "pass for the role books/admin",
        ),
        (
            &["realm:admin=", "orders:read=books/viewer"],
            "pass for the role books/viewer",
        ),
        (&["books/admin="], "pass for the role books/admin"),
        (&["books/admin=books/x"], "pass for the role books/admin"),
        (&["admin="], "write one of client:books/admin, realm:admin"),
        (&["typo="], "matches no role"),
        (&["Viewer=", "realm:Viewer=books/x"], "another flag maps"),
        (&["group:/a=books/x"], "can only be dropped"),
    ] {
        let refusal = roles_of(user(), mappings).unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[test]
fn role_is_listed_with_its_origin_and_holders() {
    let files = read(&realm(json!([
        {"username": "ann", "groups": ["/a/b/c"]},
        {"username": "_bo", "clientRoles": {"books": ["approver", "orders:read"]}},
    ])));
    let roles = RoleSummary::all(&files);
    assert_eq!(roles[0].holders, ["ann", "_bo"]);
    assert_eq!(
        roles[0].origin,
        "the role books/approver, directly, through the group /a/b"
    );
    assert_findings(
        &files,
        &["dropped: realm: the role books/orders:read, held by 1 (_bo)"],
    );
}

fn read_folder(files: &[(&str, &Value)], given: &str) -> Result<ImportFiles, Failure> {
    let folder = tempfile::tempdir().unwrap();
    for (name, value) in files {
        std::fs::write(folder.path().join(name), value.to_string()).unwrap();
    }
    ImportFiles::read_with(Source::new(&folder.path().join(given)), None, &options(&[]))
}

#[test]
fn folder_is_read_whole_and_a_users_file_only_with_its_realm() {
    let part = |name| json!({"realm": "firm", "users": [{"username": name, "realmRoles": ["default-roles-firm"]}]});
    let (own, ann, bo) = (realm(json!([])), part("ann"), part("bo"));
    let federated = json!({"realm": "firm", "federatedUsers": [{"id": "f:1:x"}]});
    let master = json!({"realm": "master", "users": [{"username": "root"}]});
    let own = ("firm-realm.json", &own);
    let (first, second) = (("firm-users-0.json", &ann), ("firm-users-1.json", &bo));
    let other = ("master-realm.json", &master);
    let whole = [
        own,
        first,
        second,
        ("firm-federated-users-0.json", &federated),
    ];
    for (files, given, expected) in [
        (&whole[..], "", &["ann", "bo"][..]),
        (
            &[own, first, second, other],
            "firm-realm.json",
            &["ann", "bo"],
        ),
        (&whole, "firm-users-1.json", &["bo"]),
    ] {
        let files = read_folder(files, given).unwrap();
        assert_eq!(RoleSummary::all(&files)[0].holders, expected);
    }
    assert_findings(
        &read_folder(&whole, "").unwrap(),
        &["dropped: realm: the people of a federated directory: 1"],
    );
    for (files, given, cause) in [
        (&[first][..], "firm-users-0.json", "needs firm-realm.json"),
        (
            &[("copy.json", &ann)],
            "copy.json",
            "lacks the realm role default-roles-firm",
        ),
        (&[first], "", "has no file NAME-realm.json"),
        (&[own, second], "", "firm-users-0.json is missing"),
        (&[own, first, other], "", "several realms"),
        (
            &[own, ("firm-users-0.json", &master)],
            "",
            "belong to the realm \"master\"",
        ),
        (&whole, "firm-federated-users-0.json", "federated directory"),
    ] {
        let refusal = read_folder(files, given).unwrap_err().what;
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[test]
fn users_file_from_an_earlier_export_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, users: &[&str]| {
        let users: Vec<_> = users.iter().map(|name| json!({"username": name})).collect();
        let path = folder.path().join(format!("firm-{name}.json"));
        std::fs::write(&path, json!({"realm": "firm", "users": users}).to_string()).unwrap();
        path
    };
    let read =
        |path: &std::path::Path| ImportFiles::read_with(Source::new(path), None, &options(&[]));
    write("realm", &[]);
    write("users-0", &["ann", "bo"]);
    let second = write("users-1", &["cy"]);
    assert_eq!(read(folder.path()).unwrap().rows.accounts.len(), 3);

    write("users-2", &["di"]);
    let refusal = read(folder.path()).unwrap_err().what;
    assert!(refusal.contains("users-2.json: it follows"), "{refusal}");

    let file = std::fs::File::options().write(true).open(&second).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    for path in [folder.path(), &second] {
        let refusal = read(path).unwrap_err().what;
        assert!(refusal.contains("users-1.json: it is older"), "{refusal}");
    }
}

#[test]
fn odd_names_get_ids_that_do_not_depend_on_the_order() {
    let long = "x".repeat(200);
    let names = [
        "straße",
        "strasse",
        "+85291234567",
        "_svc",
        "ann lee",
        &long,
    ];
    let ids = |names: &mut dyn Iterator<Item = &str>| {
        let users = names.map(|name| json!({"username": name, "email": "root@localhost"}));
        let files = read(&json!({"users": users.collect::<Vec<_>>()}));
        assert_findings(
            &files,
            &[
                "renamed: straße",
                "renamed: _svc",
                "dropped: _svc: the e-mail",
            ],
        );
        let rows = files.rows.accounts.iter();
        assert!(
            rows.clone()
                .all(|row| row.email.is_empty() && row.title.len() <= 128)
        );
        rows.map(|row| row.user_id.clone()).collect::<Vec<_>>()
    };
    let (forward, mut backward) = (
        ids(&mut names.into_iter()),
        ids(&mut names.into_iter().rev()),
    );
    backward.reverse();
    assert_eq!(forward, backward);
    assert_eq!(
        (forward.len(), forward[1].as_str()),
        (names.len(), "STRASSE")
    );
}

#[test]
fn name_of_an_excluded_user_leads_to_nobody_else() {
    let text = json!({"users": [{"username": "straße"}, {"username": "strasse"}]}).to_string();
    let options = AccountOptions {
        excluded: vec!["strasse".to_owned()],
        ..options(&[])
    };
    let files = read_with(&text, &options).unwrap();
    assert_eq!(files.rows.accounts[0].login_name, "");
}

#[test]
fn excluded_user_causes_no_error_and_an_unknown_name_does() {
    let text =
        realm(json!([{"username": "ann"}, {"username": "bo", "groups": ["/a/b"]}])).to_string();
    let without = |name: &str| AccountOptions {
        excluded: vec!["Bo".to_owned(), name.to_owned()],
        ..options(&[])
    };
    let files = read_with(&text, &without("bo")).unwrap();
    assert_eq!(files.rows.accounts.len(), 1);
    assert_findings(&files, &["left out: bo"]);
    let refusal = read_with(&text, &without("cy")).unwrap_err().what;
    assert!(
        refusal.ends_with("--exclude matches no row: cy"),
        "{refusal}"
    );
}

#[test]
fn address_is_a_second_name_only_if_the_realm_allowed_it_and_it_is_unique() {
    let user = |name, address| json!({"username": name, "email": address});
    let mut realm = realm(json!([
        user("ann", "ann@firm.example"),
        user("bo", "desk@firm.example"),
        user("cy", "DESK@firm.example"),
        user("di", "ed@firm.example"),
        user("ed@firm.example", "ed@firm.example"),
    ]));
    let second_names = |files: &ImportFiles| -> String {
        let rows = files.rows.accounts.iter();
        rows.map(|row| row.second_login_name.as_str()).collect()
    };
    let files = read(&realm);
    assert_eq!(second_names(&files), "ann@firm.example");
    assert_findings(
        &files,
        &["dropped: bo: the address as", "dropped: di: the address as"],
    );
    for (key, value) in [
        ("duplicateEmailsAllowed", true),
        ("loginWithEmailAllowed", false),
    ] {
        let mut changed = realm.clone();
        changed[key] = value.into();
        let files = read(&changed);
        assert_eq!(second_names(&files), "");
        assert_findings(
            &files,
            &["dropped: realm: the addresses as second login names"],
        );
    }
    realm["users"][0]["email"] = "ann@localhost".into();
    assert_eq!(second_names(&read(&realm)), "");
}

#[test]
fn credentials_of_old_releases_are_read() {
    let app = |algorithm, digits, period| {
        json!({"type": "totp", "hashedSaltedValue": "abcdefghijklmnopqrst",
               "algorithm": algorithm, "digits": digits, "period": period})
    };
    let password = json!({
        "type": "password", "algorithm": "pbkdf2", "hashIterations": 1_300_000,
        "salt": "AAAAAAAAAAAAAAAAAAAAAA==", "hashedSaltedValue": format!("{}==", "A".repeat(86)),
    });
    let credentials = [
        password,
        app("HmacSHA1", 6, 30),
        app("HmacSHA256", 8, 30),
        app("HmacSHA1", 6, 60),
    ];
    let files = read(&json!({"users": [{"username": "ann", "credentials": credentials}]}));
    let (row, secret) = (&files.rows.accounts[0], "MFRGGZDFMZTWQ2LKNNWG23TPOBYXE43U");
    assert_eq!(row.totp_secret, format!("{secret};sha256:8:{secret}"));
    let first_block = format!("$i=1300000${}${}", "A".repeat(22), "A".repeat(27));
    assert!(row.password_hash.ends_with(&first_block));
    assert_findings(
        &files,
        &[
            "dropped: ann: an app: only codes that change",
            "costly hash: ann",
        ],
    );
}

#[test]
fn ignored_keys_are_named_and_a_disabled_organization_suspends_its_managed_members() {
    let member = |name, kind| json!({"username": name, "membershipType": kind});
    let files = read(&json!({
        "organizations": [{"enabled": false, "members": [member("ann", "MANAGED"), member("bo", "UNMANAGED")]}],
        "identityProviders": [],
        "laterFeature": {"a": 1},
        "sslRequired": "external",
        "users": [
            {"username": "ann", "enabled": true, "clientConsents": [{}], "attributes": {"desk": ["a"]}},
            {"username": "bo", "enabled": true, "laterField": "x", "attributes": {"desk": ["b"]}},
        ],
    }));
    assert_eq!(suspended(&files), [true, false]);
    assert_findings(
        &files,
        &[
            "dropped: realm: the organizations",
            "dropped: realm: the key laterFeature",
            "dropped: realm: the settings sslRequired",
            "dropped: realm: the consents (clientConsents), of ann",
            "dropped: realm: the key laterField, of bo",
            "dropped: realm: the attribute desk, of ann, bo",
        ],
    );
    assert!(
        files
            .findings
            .iter()
            .all(|one| !one.text.contains("identityProviders"))
    );
}

#[test]
fn dropped_group_names_its_roles_and_the_way_to_grant_them() {
    let loss = "may lose books/approver, books/viewer, which tidemark account import-roles";
    let text = realm(json!([{"username": "ann", "groups": ["/a/b"]}])).to_string();
    let refusal = read_with(&text, &mapped(&[])).unwrap_err().what;
    assert!(refusal.contains(loss), "{refusal}");
    let files = read_with(&text, &mapped(&["group:/a/b="])).unwrap();
    assert!(files.findings.iter().any(|one| one.text.contains(loss)));
}

#[test]
fn file_of_all_realms_gives_the_only_firm_or_asks_for_one() {
    let named = |realm: &str, user: &str| json!({"realm": realm, "users": [{"username": user}]});
    let read_list = |realms: Value, wanted: Option<&str>| {
        let options = AccountOptions {
            realm: wanted.map(str::to_owned),
            ..options(&[])
        };
        read_with(&realms.to_string(), &options)
    };
    let (master, firm, other) = (
        named("master", "root"),
        named("firm", "ann"),
        named("other", "bo"),
    );
    for (realms, wanted, expected) in [
        (json!([master]), None, "root"),
        (json!([master, {"realm": "empty"}, firm]), None, "ann"),
        (json!([firm, named("f1", "cy")]), None, "cy"),
        (json!([master, firm, other]), Some("other"), "bo"),
    ] {
        let files = read_list(realms, wanted).unwrap();
        let names: Vec<_> = files
            .rows
            .accounts
            .iter()
            .map(|row| &row.login_name)
            .collect();
        assert_eq!(names, [expected]);
        let warns = files
            .warnings
            .iter()
            .any(|text| text.contains("only the realm"));
        assert_eq!(warns, expected != "root");
    }
    for (realms, wanted) in [
        (json!([master, firm, other]), None),
        (json!([master, {"realm": "firm"}]), None),
        (json!([master, firm]), Some("frim")),
        (firm.clone(), Some("other")),
    ] {
        let refusal = read_list(realms, wanted).unwrap_err();
        assert!(refusal.what.contains("firm"), "{refusal}");
        assert_eq!(refusal.next.unwrap(), "choose one with --realm NAME");
    }
}

#[test]
fn user_who_is_exported_twice_is_imported_once_unless_the_copies_differ() {
    let ann = |enabled: bool, groups: [&str; 2]| {
        json!({"id": "f:ldap:ann", "username": "ann", "enabled": enabled,
               "email": "ann@firm.example", "groups": groups})
    };
    let (first, copy) = (ann(true, ["/a", "/a/b/c"]), ann(true, ["/a/b/c", "/a"]));
    let files = read(&realm(json!([first, copy])));
    assert_eq!(files.rows.accounts[0].second_login_name, "ann@firm.example");
    assert_eq!(RoleSummary::all(&files)[0].holders, ["ann"]);
    assert_findings(&files, &["left out: ann: is a copy"]);
    let text = realm(json!([first, ann(false, ["/a", "/a/b/c"])])).to_string();
    let problems = read_with(&text, &options(&[])).unwrap().problems;
    assert!(problems[0].text.contains("twice"), "{problems:?}");
}

#[test]
fn file_names_do_not_hide_a_whole_realm() {
    let mut whole = realm(json!([{"username": "ann"}]));
    whole["clients"] = json!([{"clientId": "books"}]);
    let resource_fork = ("._firm-realm.json", &Value::Null);
    for (files, given) in [
        (&[("all-users-1.json", &whole)][..], "all-users-1.json"),
        (&[("firm-realm.json", &whole), resource_fork], ""),
    ] {
        assert_eq!(read_folder(files, given).unwrap().rows.accounts.len(), 1);
    }
}

#[test]
fn realm_of_only_federated_people_names_their_directory() {
    let text = json!({"realm": "firm", "federatedUsers": [{"id": "f:1:x"}]}).to_string();
    let refusal = read_with(&text, &options(&[])).unwrap_err().what;
    assert!(refusal.contains("only people of a federated"), "{refusal}");
}
