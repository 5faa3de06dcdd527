//! Reads the exports of Keycloak, Active Directory and Entra.

use credential::password::{Memory, Verdict, Verifier, verify};
use credential::secret::{Password, Seed};
use serde_json::{Value, json};

use super::tests::{fixture, read_as, read_bytes};
use super::*;

const SUB: &str = "3f2b8c1e-5a47-4d09-9c3e-7b61a0d2e845";
const SECRET: &str = "MFRGGZDFMZTWQ2LKNNWG23TPOBYXE43U";

pub(super) fn options(columns: &[&str]) -> AccountOptions {
    AccountOptions {
        participant: Some("F1".to_owned()),
        columns: columns
            .iter()
            .map(|text| parse_mapping(text).unwrap())
            .collect(),
        ..AccountOptions::default()
    }
}

pub(super) fn read_with(text: &str, options: &AccountOptions) -> Result<ImportFiles, Failure> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    ImportFiles::read_with(Source::new(file.path()), None, options)
}

/// Part of an export by Keycloak 26.7.3, after people enrolled in a browser.
fn realm() -> Value {
    serde_json::from_slice(&std::fs::read(fixture("keycloak-26.json")).unwrap()).unwrap()
}

fn read_realm(realm: &Value) -> ImportFiles {
    let options = AccountOptions {
        passkey_rp_id: Some("login.example.com".to_owned()),
        realm_roles: Some("intranet".to_owned()),
        ..options(&[])
    };
    let files = read_with(&format!("\u{feff}{realm}"), &options).unwrap();
    assert_eq!(files.problems, []);
    files
}

pub(super) fn assert_findings(files: &ImportFiles, expected: &[&str]) {
    let found: Vec<_> = files.findings.iter().map(ToString::to_string).collect();
    for start in expected {
        assert!(
            found.iter().any(|line| line.starts_with(start)),
            "{start}: {found:#?}"
        );
    }
}

fn assert_password(row: &AccountRow) {
    let (password, hash) = (
        Password::parse("tide pools at seven").unwrap(),
        Verifier::parse(&row.password_hash).unwrap(),
    );
    assert_eq!(
        verify(&password, &hash, &mut Memory::default()),
        Ok(Verdict::Right)
    );
}

pub(super) fn suspended(files: &ImportFiles) -> Vec<bool> {
    files
        .rows
        .accounts
        .iter()
        .map(|row| row.suspended)
        .collect()
}

#[test]
fn real_export_keeps_name_sub_status_credentials_and_inherited_roles() {
    let files = read_realm(&realm());
    assert_eq!(suspended(&files), [false, true, false, false]);
    let ann = &files.rows.accounts[0];
    assert_eq!(ann.login_name, "ann.lee@firm.example");
    assert_eq!(ann.sub, "91d80501-37b0-4d60-8a37-10689eb58765");
    assert_eq!(ann.roles, ["payments/dealer"]);
    assert_password(ann);
    assert_eq!(
        Seed::parse(&ann.totp_secret).unwrap().as_bytes(),
        b"obIoCgjqJ0zhP3TLimw7"
    );
    assert_eq!(ann.passkeys[0].user_handle, ann.sub.as_bytes());
    assert!(ann.passkeys[0].verifies_user && !files.rows.accounts[3].passkeys[0].verifies_user);
    assert_eq!(files.rows.accounts[1].user_id, "LOU");
    assert!(files.findings.iter().all(|one| one.about != ann.login_name));
    assert_findings(
        &files,
        &[
            "set up again: pat: has no authenticator",
            "suspended: lou",
            "left out: service-account-payments",
            "dropped: realm: the client payments",
            "dropped: realm: the role account/view-profile, held by 4",
        ],
    );
}

#[test]
fn older_hash_works_and_unusable_credentials_are_listed() {
    let mut realm = realm();
    let value =
        "a5Q77toOB011+O/DDb/zIBp7RT5AXCXjYAjvtaCogDS0aTebpMbhWr8CMDlrzNRyc27WAHL1dJGhwXyQwGiCrw==";
    let lou = &mut realm["users"][1]["credentials"];
    lou[0]["secretData"] = json!({"value": value, "salt": "+x6vK9nypwE2Ar4jXDBeeg=="})
        .to_string()
        .into();
    lou[0]["credentialData"] = r#"{"hashIterations":27500,"algorithm":"pbkdf2-sha256"}"#.into();
    lou[1]["credentialData"] =
        r#"{"subType":"totp","digits":6,"period":60,"algorithm":"HmacSHA1"}"#.into();
    realm["users"][2]["requiredActions"] = json!(["UPDATE_PASSWORD"]);
    let files = read_realm(&realm);
    assert_password(&files.rows.accounts[1]);
    assert_findings(
        &files,
        &[
            "costly hash: lou",
            "dropped: lou: an app: only codes",
            "set up again: lou: has no authenticator",
            "dropped: pat: the password",
            "set up again: pat: has no password or",
        ],
    );
}

#[test]
fn composite_roles_may_form_a_cycle() {
    let mut realm = realm();
    let role = |name, other| json!({"name": name, "composites": {"realm": [other]}});
    realm["roles"]["realm"] =
        json!([role("a", "b"), role("b", "a"), {"name": "default-roles-firm"}]);
    realm["users"][0]["realmRoles"] = json!(["a"]);
    assert_eq!(
        read_realm(&realm).rows.accounts[0].roles,
        ["intranet/a", "intranet/b", "payments/dealer"]
    );
}

#[test]
fn unusable_export_is_refused_with_its_cause_and_without_its_values() {
    for (text, cause) in [
        (
            r#"{"enabled":false,"users":[{}]}"#.to_owned(),
            "realm is disabled",
        ),
        (realm().to_string(), "does not name their host"),
        (
            r#"[{"username":"ann"}]"#.to_owned(),
            "not of Keycloak's realms",
        ),
        (r#"{"realm":"firm"}"#.to_owned(), "has no people"),
        (
            r#"{"users":[{"groups":["/a"]}]}"#.to_owned(),
            "lacks the group /a",
        ),
        (format!(r#"{{"users":"{SECRET}"}}"#), "not of the type"),
        (r#"{"users":["#.to_owned(), "cut off"),
        (
            format!(r#"{{"ignored":{}"#, "[".repeat(2_000_000)),
            "nested too deeply",
        ),
        (
            format!(r#"{{"users":[{}"#, "{},".repeat(4_000_000)),
            "too large",
        ),
    ] {
        let error = read_with(&text, &options(&[])).unwrap_err().to_string();
        assert!(error.contains(cause) && !error.contains(SECRET), "{error}");
    }
    let without = read_with(&realm().to_string(), &options(&["passkeys=", "roles="])).unwrap();
    assert!(
        without.rows.accounts[0].passkeys.is_empty() && without.rows.accounts[0].roles.is_empty()
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"{"users":["#).unwrap();
    file.as_file()
        .set_len(spreadsheet::FILE_BYTES_MAX + 1)
        .unwrap();
    assert!(
        read(file.path(), None)
            .unwrap_err()
            .to_string()
            .contains("too large")
    );
}

#[test]
fn disabled_account_is_suspended_and_an_unknown_status_is_an_error() {
    for (header, on, off) in [
        ("Enabled", "True", "FALSE"),
        ("status", "active", "suspended"),
        ("userAccountControl", "512", "66050"),
        ("userAccountControl", "512", "528"),
        ("LockedOut", "False", "True"),
        ("IsActive", "True", "False"),
        ("Block credential", "False", "True"),
    ] {
        let files = read_bytes(format!(
            "participant,id,class,name,{header}\nF,A,user,A,{on}\nF,B,user,B,{off}\nF,C,user,C,\n"
        ));
        assert_eq!(suspended(&files), [false, true], "{header}");
        assert_eq!(files.problems[0].line, 4);
    }
}

#[test]
fn directory_exports_need_only_the_firm() {
    let entra = format!(
        "userPrincipalName,displayName,mail,id,accountEnabled\nann@firm.example,Ann,a@firm.example,{SUB},False\n"
    );
    let directory = format!(
        "#TYPE ADUser\nName,DisplayName,SamAccountName,UserPrincipalName,EmailAddress,mail,ObjectGUID,AccountExpirationDate\nOther,Ann,alee,ann@firm.example,a@firm.example,b@firm.example,{SUB},1/2/2020\n"
    );
    for (text, id) in [(entra, "U"), (directory, "ALEE")] {
        assert!(
            read_as(&text, None)
                .unwrap_err()
                .next
                .unwrap()
                .contains("--participant ID")
        );
        let row = &read_with(&text, &options(&[])).unwrap().rows.accounts[0];
        assert_eq!(
            [&row.title, &row.login_name, &row.email, &row.sub],
            ["Ann", "ann@firm.example", "a@firm.example", SUB]
        );
        assert!(row.suspended && row.user_id.starts_with(id));
    }
}

#[test]
fn guid_in_upper_case_becomes_a_sub_in_lower_case() {
    let upper = SUB.to_uppercase();
    for header in ["objectGUID", "id"] {
        let text = format!(
            "userPrincipalName,name,{header}\nann@firm.example,Ann,{upper}\nbo@firm.example,Bo,{SUB}\n"
        );
        let files = read_with(&text, &options(&[])).unwrap();
        assert_eq!(files.rows.accounts[0].sub, SUB);
        assert_findings(&files, &["dropped: ann@firm.example: the upper case"]);
        assert!(files.problems[0].text.contains("is there twice"));
    }
}

#[test]
fn columns_are_mapped_and_names_collide_with_ids() {
    let text = format!(
        "id,name,Konto,status,Seed\nA,Ann,b,married,{SECRET}\nB,Bo,,single,\nC,Cy,,single,{SECRET}!\n"
    );
    let files = read_with(
        &text,
        &options(&["login_name=Konto", "status=", "totp_secret=seed"]),
    )
    .unwrap();
    assert_eq!(files.rows.accounts[0].totp_secret, SECRET);
    assert_findings(
        &files,
        &["set up again: b: has no password;", "no notice: b"],
    );
    assert!(files.warnings[0].contains("no status column"));
    let problems: Vec<_> = files.problems.iter().map(|one| one.text.as_str()).collect();
    assert_eq!(
        problems,
        [
            "id: B is there twice (B)",
            "totp_secret: must be 16 to 64 bytes in base32 (C)"
        ]
    );
    let misspelt = read_with(&text, &options(&["enabled=Aktiv"])).unwrap_err();
    assert!(
        misspelt
            .to_string()
            .contains("lacks required columns: enabled")
    );
}

#[test]
fn any_end_date_suspends_an_account_until_the_time_zone_is_known() {
    let text = "id,name,Enabled,accountExpires,AccountExpirationDate,deletedDateTime,employeeLeaveDateTime\n\
                A,A,True,0,,,\nB,B,True,,1/2/2020,,\nC,C,True,,,2026-01-01,\nD,D,True,,,,2026-01-01\n";
    assert_eq!(
        suspended(&read_with(text, &options(&[])).unwrap()),
        [false, true, true, true]
    );
}

#[test]
fn misplaced_secret_is_not_printed() {
    for column in ["roles", "class"] {
        let text = format!("id,name,{column},totp_secret\nA,Ann,{SECRET},\n");
        let problems = read_with(&text, &options(&[])).unwrap().problems;
        assert!(
            problems[0].text.starts_with(column) && !problems[0].text.contains(SECRET),
            "{problems:?}"
        );
    }
    let text = format!("id,name,email,totp_secret\n${SECRET},Ann,{SECRET},\n");
    let files = read_with(&text, &options(&[])).unwrap();
    assert_findings(&files, &["renamed: …", "dropped: …: the e-mail address"]);
    assert!(!format!("{:?}", files.findings).contains(SECRET));
}

#[test]
fn temporary_password_is_dropped_and_an_expiry_policy_is_listed() {
    let mut realm = realm();
    realm["passwordPolicy"] = "forceExpiredPasswordChange(30)".into();
    realm["users"][1]["credentials"][0]["temporary"] = true.into();
    assert_findings(
        &read_realm(&realm),
        &[
            "dropped: lou: the password",
            "dropped: realm: the expiry of passwords",
        ],
    );
}
