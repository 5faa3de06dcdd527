//! Reads the statuses, expiries, names and encoded values of Microsoft's exports.

use super::export_tests::{assert_findings, options, read_with, suspended};
use super::*;

/// 2027-01-03 12:00 UTC.
const NOW: UnixMs = UnixMs(1_798_977_600_000);

fn read_at(text: &str, zone: &str, now: UnixMs) -> ImportFiles {
    let mut files = read_with(text, &options(&[])).unwrap();
    files.set_leaving_dates(Path::new("a.csv"), &Zone::named(zone).unwrap(), now);
    files
}

fn table(headers: &str, values: &str) -> String {
    format!("id,name,Enabled,{headers}\nann,Ann,True,{values}\n")
}

#[test]
fn deleted_locked_and_invited_people_are_suspended() {
    for (header, on, off) in [
        ("isDeleted", "", "TRUE"),
        ("Deleted", "False", "True"),
        ("isRecycled", "", "TRUE"),
        ("Soft deletion time stamp", "", "2026-05-23 19:59:03Z"),
        ("SoftDeletionTimestamp", "", "1/2/2026 3:04:05 PM"),
        ("DeletionTimestamp", "", "1/2/2026"),
        ("deletedDateTime", "", "2026-01-02T00:00:00Z"),
        ("DN", "CN=A", "\"CN=B,CN=Deleted Objects,DC=firm\""),
        ("BlockCredential", "False", "True"),
        ("Sign-in status", "Allowed", "Blocked"),
        ("msDS-User-Account-Control-Computed", "0", "16"),
        ("lockoutTime", "0", "134000000000000000"),
        ("AccountLockoutTime", "", "1/2/2027 3:04:05 PM"),
        ("UserState", "Accepted", "PendingAcceptance"),
    ] {
        let text = format!("id,name,Enabled,{header}\nA,A,True,{on}\nB,B,True,{off}\n");
        let files = read_with(&text, &options(&[])).unwrap();
        assert_eq!(suspended(&files), [false, true], "{header}");
        assert!(files.notes.iter().all(|note| !note.contains("warning")));
    }
    let unlocked = table("lockoutTime,LockedOut", "134000000000000000,False");
    assert_eq!(suspended(&read_at(&unlocked, "UTC", NOW)), [false]);
}

#[test]
fn expiry_becomes_the_last_whole_day_in_the_clusters_zone() {
    const HK: &str = "Asia/Hong_Kong";
    const NY: &str = "America/New_York";
    // 2027-06-30 16:00 UTC, which is midnight in Hong Kong.
    const FILETIME: &str = "134588448000000000";
    for (header, value, zone, day) in [
        ("accountExpires", "0", HK, ""),
        ("accountExpires", "9223372036854775807", HK, ""),
        ("accountExpires", FILETIME, HK, "2027-06-30"),
        ("accountExpires", FILETIME, NY, "2027-06-29"),
        ("accountExpires", "20270630160000.0Z", HK, "2027-06-30"),
        (
            "AccountExpirationDate",
            "6/30/2027 12:00:00 AM",
            NY,
            "2027-06-29",
        ),
        (
            "AccountExpirationDate",
            "30.06.2027 00:00:00",
            HK,
            "2027-06-29",
        ),
        (
            "AccountExpirationDate",
            "2027/7/1 上午 12:00:00",
            HK,
            "2027-06-30",
        ),
        ("AccountExpirationDate", "12/31/9999", HK, ""),
        (
            "employeeLeaveDateTime",
            "2027-06-30T23:59:59Z",
            HK,
            "2027-06-30",
        ),
        (
            "employeeLeaveDateTime",
            "2027-06-30 23:59:59Z",
            NY,
            "2027-06-29",
        ),
        (
            "employeeLeaveDateTime",
            "6/30/2027 1:00:00 AM",
            NY,
            "2027-06-28",
        ),
        ("leaving_date", "2027-06-30", NY, "2027-06-30"),
        ("leaving_date", "30 Jun 2027", NY, "2027-06-30"),
        (
            "AccountExpirationDate",
            "1 July 2027 12:00:00 AM",
            NY,
            "2027-06-30",
        ),
        (
            "accountExpires,AccountExpirationDate",
            "134588448000000000,7/1/2027 12:00:00 AM",
            HK,
            "2027-06-30",
        ),
    ] {
        let files = read_at(&table(header, value), zone, NOW);
        assert_eq!(files.problems, [], "{value}");
        let row = &files.rows.accounts[0];
        assert_eq!(
            (row.leaving_date.as_str(), row.suspended),
            (day, false),
            "{value}"
        );
    }
}

#[test]
fn rows_are_the_same_before_and_after_the_expiry() {
    let text = table("leaving_date", "2027-01-03");
    let [before, after] = [NOW, UnixMs(NOW.0 + 86_400_000)].map(|now| read_at(&text, "UTC", now));
    assert_eq!(before.rows.accounts, after.rows.accounts);
    assert_findings(
        &before,
        &["leaves: ann: the last day with access is 2027-01-03"],
    );
    assert_findings(&after, &["suspended: ann: has expired"]);
}

#[test]
fn expired_person_without_a_certain_day_is_suspended() {
    for value in ["1/2/2020", "1/1/1601 8:00:00 AM"] {
        let files = read_at(&table("AccountExpirationDate", value), "UTC", NOW);
        assert_eq!((suspended(&files), files.problems), (vec![true], vec![]));
    }
    let disabled = "id,name,Enabled,leaving_date\nA,A,False,2027-06-30\n";
    assert_eq!(suspended(&read_at(disabled, "UTC", NOW)), [true]);
}

#[test]
fn unknown_value_or_date_order_is_an_error_that_names_the_person() {
    for (header, value) in [
        ("AccountExpirationDate", "7/1/2027"),
        ("AccountExpirationDate", "1/2/2027"),
        ("AccountExpirationDate", "30/6/27"),
        ("AccountExpirationDate", "30/6/2570"),
        ("AccountExpirationDate", "soon"),
        ("accountExpires", "1.34588E+17"),
        ("accountExpires", "20270630"),
        ("isDeleted", "perhaps"),
        ("objectClass", ""),
        ("UserState", "Gone"),
    ] {
        let files = read_at(&table(header, value), "UTC", NOW);
        assert!(files.problems[0].text.ends_with("(ann)"), "{value}");
        assert!(!suspended(&files).contains(&false), "{value}");
    }
}

#[test]
fn csvde_values_are_decoded_and_other_objects_are_left_out() {
    let text = "DN,objectClass,name,objectGUID,userAccountControl,sAMAccountName\n\
                CN=Z,user,X'5a6fc3ab',X'1e8c2b3f475a094d9c3e7b61a0d2e845',512,zoe\n\
                CN=G,group,Staff,,,staff\n\
                CN=P,top;person;user;computer,PC,,4096,PC$\n\
                CN=T,user,Trust,,2080,OTHER$\n\
                CN=B,user,X'ff',,512,bad\n";
    let files = read_with(text, &options(&[])).unwrap();
    let [row] = files.rows.accounts.as_slice() else {
        panic!("{:?}", files.findings);
    };
    assert_eq!(row.title, "Zoë");
    assert_eq!(row.sub, "3f2b8c1e-5a47-4d09-9c3e-7b61a0d2e845");
    assert_findings(
        &files,
        &["left out: staff", "left out: PC$", "left out: OTHER$"],
    );
    assert_eq!(
        files.problems[0].text,
        "name: the hexadecimal value cannot be decoded (bad)"
    );
}

#[test]
fn one_header_is_both_login_name_and_address() {
    for (header, columns) in [
        ("mail", &["login_name=mail"][..]),
        ("email", &["login_name=email"]),
        ("userPrincipalName", &["email=userPrincipalName"]),
        ("Konto", &["email=Konto", "login_name=Konto"]),
    ] {
        let text = format!("name,{header}\nAnn,ann@firm.example\n");
        let row = &read_with(&text, &options(columns)).unwrap().rows.accounts[0];
        assert_eq!([&row.login_name, &row.email], ["ann@firm.example"; 2]);
    }
}

#[test]
fn id_that_does_not_fit_is_derived_and_a_row_can_be_excluded() {
    let text = "SamAccountName,UserPrincipalName,Name,Enabled\n\
                b.o'neil,b.o'neil@firm.example,Bo,True\nc.o'neil,,Cy,True\ndi,,Di,perhaps\n";
    let options = AccountOptions {
        excluded: vec!["DI".to_owned()],
        ..options(&[])
    };
    let files = read_with(text, &options).unwrap();
    assert_eq!(files.problems, []);
    for (row, name) in files
        .rows
        .accounts
        .iter()
        .zip(["b.o'neil@firm.example", "c.o'neil"])
    {
        assert_eq!(row.login_name, name);
        assert_eq!(row.user_id, derived_id(name).to_uppercase());
    }
    assert_findings(
        &files,
        &["renamed: b.o'neil@", "renamed: c.o'neil", "left out: di"],
    );
}

#[test]
fn app_keeps_its_parameters_and_a_role_file_takes_login_names() {
    let secret = "MFRGGZDFMZTWQ2LKNNWG23TPOBYXE43U";
    let text = table("totp_secret", &format!("SHA256:8:{secret};sha1:6:{secret}"));
    let files = read_with(&text, &options(&[])).unwrap();
    let expected = format!("sha256:8:{secret};{secret}");
    assert_eq!(files.rows.accounts[0].totp_secret, expected);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "user_id,role\nann@firm.example,books/viewer\n").unwrap();
    let roles = RoleFile::read(Source::new(file.path())).unwrap();
    assert_eq!(roles.grants[0].1.as_str(), "ann@firm.example");
}

#[test]
fn directory_export_without_an_expiry_warns_and_the_advised_one_does_not() {
    let warnings = |text: &str| read_with(text, &options(&[])).unwrap().warnings;
    let plain = warnings("Name,SamAccountName,Enabled\nAnn,ann,True\n");
    assert!(plain[0].contains("no expiry or lock column"), "{plain:?}");
    let (_, advised) = plain[0].split_once("Select-Object ").unwrap();
    let (header, _) = advised.split_once(' ').unwrap();
    assert!(warnings(&format!("{header}\nann,,Ann,,,,True,False,0\n")).is_empty());
    assert!(warnings("id,name,accountEnabled\nann,Ann,True\n").is_empty());
}

#[test]
fn display_name_wins_and_a_column_that_loses_is_not_called_unknown() {
    let text = "Name,DisplayName,SamAccountName,EmailAddress,mail\ne1,Priya Nair,e1,,\ne2,,e2,,\n";
    let files = read_with(text, &options(&[])).unwrap();
    let titles: Vec<_> = files.rows.accounts.iter().map(|row| &row.title).collect();
    assert_eq!(titles, ["Priya Nair", "e2"]);
    let notes = files.notes.join("\n");
    assert!(notes.contains(r#"email is read from "EmailAddress", not from "mail""#));
    assert!(notes.contains(r#"name is read from "DisplayName", not from "Name""#));
    assert!(!notes.contains("unknown"), "{notes}");
    let mapped = read_with(text, &options(&["name=Name", "email="])).unwrap();
    assert!(mapped.notes.iter().all(|note| !note.contains("unknown")));
    assert_eq!(mapped.rows.accounts[0].title, "e1");
}

#[test]
fn unique_address_stands_in_for_a_name_that_does_not_fit() {
    let text = "SamAccountName,Name,mail\nmary jones,M,mary@firm.example\n\
                jo king,J,desk@firm.example\nann,A,desk@firm.example\nbo,B,bo@firm.example\n";
    let files = read_with(text, &options(&[])).unwrap();
    let rows = files.rows.accounts.iter();
    let names: Vec<_> = rows.map(|row| &row.second_login_name).collect();
    assert_eq!(names, ["mary@firm.example", "", "", ""]);
}

#[test]
fn skipped_row_takes_its_findings_with_it() {
    let text = "id,name,Enabled,leaving_date\nA,A,False,2027-06-30\nB,B,False,\n";
    let mut files = read_at(text, "UTC", NOW);
    files.skip(&BTreeSet::from([2]));
    assert_findings(&files, &["suspended: B"]);
    assert!(files.findings.iter().all(|one| one.about == "B"));
}

#[test]
fn rounded_expiry_is_blamed_on_the_spreadsheet() {
    let files = read_at(&table("accountExpires", "1.34588E+17"), "UTC", NOW);
    assert!(files.problems[0].text.contains("a spreadsheet has rounded"));
}
