//! Reads the exports of Okta, Auth0 and Google Workspace, and lets no status get lost.

use people_table::STATUS_COLUMNS;

use super::export_tests::{assert_findings, options, read_with, suspended};
use super::tests::{assert_contains, fixture, read_as};
use super::*;

fn read_export(name: &str, columns: &[&str]) -> ImportFiles {
    let path = fixture(name);
    let files = ImportFiles::read_with(Source::new(&path), None, &options(columns)).unwrap();
    assert_eq!(files.problems, [], "{name}");
    files
}

fn read_text(text: &str) -> ImportFiles {
    read_with(text, &options(&[])).unwrap()
}

/// Each person's name, login name and address.
fn people(files: &ImportFiles) -> Vec<[&str; 3]> {
    let rows = files.rows.accounts.iter();
    rows.map(|row| [&row.title, &row.login_name, &row.email].map(String::as_str))
        .collect()
}

#[test]
fn okta_report_is_read_with_all_eight_statuses() {
    let files = read_export("okta-password-health.csv", &[]);
    let expected = [false, false, false, false, true, true, true, true];
    assert_eq!(suspended(&files), expected);
    assert_eq!(
        people(&files)[0],
        ["Ada Chan", "ada@firm.example", "ada@firm.example"]
    );
    assert!(files.warnings.is_empty(), "{:?}", files.warnings);
    // The flags that release 0.5.0 needed, and advised.
    let flags = ["name=User", "login_name=Login", "email=Login", "status="];
    let mapped = read_export("okta-password-health.csv", &flags);
    assert_eq!(mapped.rows.accounts, files.rows.accounts);
    assert_contains(
        &mapped.warnings.join("\n"),
        &["\"Status\" is read as a status"],
    );
}

#[test]
fn okta_login_is_the_address_only_if_it_is_one_and_no_other_is_given() {
    let files = read_text("User,Login,Status\nAda Chan,achan,Password reset\n");
    assert_eq!(people(&files), [["Ada Chan", "achan", ""]]);
    for header in [
        "User fullname,Okta username,Primary email,Okta user status",
        "user.fullName,user.login,user.email,user.status",
        "User,Login,Email,Status",
    ] {
        let files = read_text(&format!(
            "{header}\nAda,a@corp.example,a@firm.example,Deactivated\n"
        ));
        assert_eq!(
            people(&files),
            [["Ada", "a@corp.example", "a@firm.example"]]
        );
        assert_eq!(suspended(&files), [true]);
    }
}

#[test]
fn auth0_csv_and_json_lines_give_the_same_people() {
    for name in ["auth0.csv", "auth0.ndjson", "auth0.ndjson.gz"] {
        let files = read_export(name, &[]);
        assert_eq!(
            people(&files),
            [
                ["Ada \"A\" Chan, Jr", "ada@firm.example", "ada@firm.example"],
                ["Ben Kwok", "bkwok", "ben@firm.example"],
                ["'t Hooft", "hooft@firm.example", "hooft@firm.example"],
            ]
        );
        assert_eq!(suspended(&files), [false, false, true], "{name}");
        let ben = &files.rows.accounts[1];
        assert!(ben.email_verified && ben.second_login_name == ben.email);
        assert!(files.warnings.is_empty(), "{:?}", files.warnings);
        assert_findings(&files, &["dropped: bkwok: the sub"]);
    }
}

#[test]
fn caller_that_wants_no_passkeys_reads_both_kinds_of_json() {
    let options = AccountOptions {
        drops_passkeys: true,
        ..options(&[])
    };
    for (name, count) in [("auth0.ndjson", 3), ("keycloak-26.json", 4)] {
        let files = ImportFiles::read_with(Source::new(&fixture(name)), None, &options).unwrap();
        let rows = files.rows.accounts.iter();
        assert_eq!(rows.filter(|row| row.passkeys.is_empty()).count(), count);
    }
}

#[test]
fn auth0_export_without_blocked_warns() {
    let files = read_text(r#"{"Id":"auth0|1","Email":"a@firm.example","Given Name":"Ada"}"#);
    assert_eq!(
        people(&files),
        [["Ada", "a@firm.example", "a@firm.example"]]
    );
    assert_contains(
        &files.warnings[0],
        &["arrives ACTIVE", "Auth0's is blocked"],
    );
}

#[test]
fn address_in_two_connections_is_refused_until_one_id_is_excluded() {
    let text = "user_id,email,name,blocked\nauth0|1,a@firm.example,A,\nwaad|2,a@firm.example,A,\n";
    assert_contains(
        &read_text(text).problems[0].text,
        &["twice", "id is waad|2"],
    );
    let options = AccountOptions {
        excluded: vec!["waad|2".to_owned()],
        ..options(&[])
    };
    let files = read_with(text, &options).unwrap();
    assert_eq!((files.rows.accounts.len(), files.problems), (1, vec![]));
}

#[test]
fn apostrophe_stays_in_a_name_and_is_never_guessed_in_an_address() {
    let files = read_text("id,name,email\nA,'t Hooft,a@firm.example\nB,'Bo,'b@firm.example\n");
    assert_eq!(people(&files), [["'t Hooft", "", "a@firm.example"]]);
    assert_contains(
        &files.problems[0].text,
        &["email: starts with an apostrophe"],
    );
}

#[test]
fn name_in_our_own_csv_is_read_without_its_guards() {
    for name in ["Ann;=1+1;Lee", "@ann", "'=Ann"] {
        let mut file = "id,name,email\n".to_owned();
        let cells = ["A", name, "a@firm.example"].map(::spreadsheet::CsvCell::Quoted);
        ::spreadsheet::write_csv_row(&mut file, cells, ::spreadsheet::LineEnd::CrLf);
        assert_eq!(people(&read_text(&file)), [[name, "", "a@firm.example"]]);
    }
}

#[test]
fn damaged_json_lines_and_gzip_are_refused_with_the_cause() {
    let first = r#"{"email":"a@firm.example","name":"A"}"#;
    let keys: Vec<_> = (0..1_001).map(|at| format!("{{\"k{at}\":1}}\n")).collect();
    for (text, cause) in [
        (
            format!("{first}\n\n{{\"name\":\"SECRET"),
            ":3: this line is not one whole JSON object",
        ),
        (
            format!("{first}\n[{first}]"),
            ":2: this line is not one whole JSON object",
        ),
        (
            r#"{"a":1,"email":"SECRET"}"#.to_owned(),
            "lacks required columns: name",
        ),
        (keys.concat(), "1000 different keys"),
        (format!("[{first}]"), "not of Keycloak's realms"),
        (format!("{{\"users\":[{first}]}}"), "no user has a username"),
    ] {
        let error = read_with(&text, &options(&[])).unwrap_err().to_string();
        assert!(
            error.contains(cause) && !error.contains("SECRET"),
            "{error}"
        );
    }
    let packed = std::fs::read(fixture("auth0.ndjson.gz")).unwrap();
    let error = read_as(&packed[..packed.len() - 20], None).unwrap_err();
    assert_contains(&error.what, &["damaged or cut off"]);
}

#[test]
fn google_file_gives_whole_names_and_only_active_people_are_active() {
    let files = read_export("google-workspace.csv", &[]);
    assert_eq!(suspended(&files), [false, true, true]);
    assert!(files.notes.iter().all(|note| !note.contains("class, name")));
    assert_eq!(
        people(&files)[2],
        ["Cat Yip", "cat@firm.example", "cat@firm.example"]
    );
    assert!(files.warnings.is_empty(), "{:?}", files.warnings);
}

/// Headers, each with a value for somebody who stays, and one for a leaver.
const STATUSES: [(&str, &str, &str); 26] = [
    ("Status", "ACTIVE", "DEPROVISIONED"),
    ("Status [READ ONLY]", "Active", "Archived"),
    ("New Status [UPLOAD ONLY]", "", "Suspended"),
    ("Okta user status", "Active", "Locked out"),
    ("Sign-in status", "Allowed", "Blocked"),
    ("Employment status", "Active", "Terminated"),
    ("app_metadata.status", "", "inactive"),
    ("Account state", "active", "suspended"),
    ("State", "", "Deactivated"),
    ("", "", "Suspended"),
    ("狀態", "在職", "離職"),
    ("accountEnabled", "True", "False"),
    ("Employee active", "yes", "no"),
    ("blocked", "", "true"),
    ("Suspended", "False", "True"),
    ("IS_SUSPENDED", "No", "Yes"),
    ("archived", "False", "True"),
    ("Deactivated", "", "1"),
    ("Block credential", "False", "True"),
    ("app_metadata.blocked", "", "true"),
    ("suspended_at", "", "2026-01-02T03:04:05Z"),
    ("deleted_at", "", "2026-01-02T03:04:05Z"),
    ("isDeleted", "", "TRUE"),
    ("userAccountControl", "512", "514"),
    ("UserState", "Accepted", "PendingAcceptance"),
    ("DN", "CN=A", "\"CN=B,CN=Deleted Objects,DC=firm\""),
];

/// Every `--column` that switches a status off, reads it from elsewhere, or takes its header.
fn mappings(header: &str) -> Vec<Vec<String>> {
    let mut all = vec![Vec::new(), vec![format!("last_name={header}")]];
    for column in &STATUS_COLUMNS {
        all.push(vec![format!("{}=", column.name)]);
    }
    all.push(all.iter().skip(2).flatten().cloned().collect());
    all.extend(["status=Yes", "enabled=Yes", "disabled=No"].map(|one| vec![one.to_owned()]));
    all
}

#[test]
fn no_header_and_no_flag_lets_a_leaver_arrive_active() {
    for (header, on, off) in STATUSES {
        let text = format!("id,name,{header},Yes,No\nA,A,{on},yes,no\nB,B,{off},yes,no\n");
        for columns in mappings(header) {
            let columns: Vec<_> = columns.iter().map(String::as_str).collect();
            let files = read_with(&text, &options(&columns)).unwrap();
            let found = (suspended(&files), files.problems);
            assert_eq!(found, (vec![false, true], vec![]), "{header} {columns:?}");
        }
    }
}

#[test]
fn two_status_columns_both_count_and_neither_must_be_removed() {
    for (one, on, off) in STATUSES {
        for (other, other_on, other_off) in STATUSES {
            let text = format!(
                "id,name,{one},{other},x\nA,A,{on},{other_on},\nB,B,{off},{other_on},\nC,C,{on},{other_off},\n"
            );
            assert_eq!(
                suspended(&read_text(&text)),
                [false, true, true],
                "{one}, {other}"
            );
        }
    }
}

#[test]
fn unknown_status_is_named_under_every_flag_and_no_advice_drops_it() {
    // In the others, any value is a time or a place.
    let is_free_text = |header: &str| header.ends_with("_at") || header == "DN";
    for (header, on, off) in STATUSES.into_iter().filter(|(one, ..)| !is_free_text(one)) {
        let text = format!(
            "id,name,{header},Yes,No\nA,A,Garden leave,yes,no\nB,B,{on},yes,no\nC,C,{off},yes,no\n"
        );
        for columns in mappings(header) {
            let columns: Vec<_> = columns.iter().map(String::as_str).collect();
            let files = read_with(&text, &options(&columns)).unwrap();
            let refusal = refused(&files.problems);
            assert_eq!(files.problems.len(), 1, "{header} {columns:?}");
            assert_contains(&refusal.what, &[":2: ", "\"Garden leave\"", "(A)"]);
            let advice = format!("{refusal} {:?}", refusal.next);
            for word in ["--column", "remove", "ignore"] {
                assert!(!advice.contains(word), "{advice}");
            }
        }
    }
}

#[test]
fn columns_about_something_else_suspend_nobody() {
    let files = read_text(
        "id,name,Enabled,State,MFA status,DirSyncEnabled,Marital status,Last active,Status change date\n\
         A,A,True,Ohio,Disabled,False,single,2026-01-02,2026-01-02\n",
    );
    assert_eq!(suspended(&files), [false]);
    assert_eq!((files.problems, files.warnings), (vec![], vec![]));
}

#[test]
fn only_status_column_is_an_error_if_none_of_its_values_is_known() {
    let text = "id,name,Days inactive,Employment status\nA,A,1,Employed\nB,B,45,Retired\n";
    let files = read_text(text);
    let problems = format!("{:?}", files.problems);
    assert_eq!(files.problems.len(), 2, "{problems}");
    assert_contains(&problems, &["Employed", "Retired", "is not a known status"]);
}

#[test]
fn other_words_for_a_leaver_are_read() {
    for (header, value) in [
        ("Deactivation date", "2001-03-01"),
        ("Deletion time", "2001-03-01"),
        ("Leave date", "2001-03-01"),
        ("Contract end date", "2001-03-01"),
        ("HR.Termination date", "2001-03-01"),
        ("Leaver", "Yes"),
        ("Deprovisioned", "true"),
    ] {
        let text = format!("id,name,Status,{header}\nA,A,ACTIVE,{value}\nB,B,ACTIVE,\n");
        assert_eq!(suspended(&read_text(&text)), [true, false], "{header}");
    }
}

#[test]
fn excluding_the_blocked_one_of_two_rows_does_not_admit_the_person() {
    let text = "user_id,email,name,blocked\ngoogle|1,lev@firm.example,L,\n\
                auth0|1,lev@firm.example,L,true\nauth0|2,ann@firm.example,A,\n";
    let mut options = options(&[]);
    options.excluded = vec!["auth0|1".to_owned()];
    let files = read_with(text, &options).unwrap();
    assert_eq!(suspended(&files), [true, false]);
    assert_contains(
        &files.warnings.join("\n"),
        &["lev@firm.example arrives suspended"],
    );
}

#[test]
fn column_that_may_hide_leavers_gets_a_warning() {
    let text =
        "id,name,Enabled,Contract status,LockedOut,End date\nA,A,True,Fixed,True,2001-02-03\n";
    let files = read_with(text, &options(&["locked_out=", "leaving_date="])).unwrap();
    assert_eq!(suspended(&files), [false]);
    let expected = [
        "\"Contract status\" holds no known status",
        "\"LockedOut\" is ignored as requested",
        "\"End date\" is ignored as requested",
    ];
    assert_contains(&files.warnings.join("\n"), &expected);
}
