//! Fuzzes the readers of other systems' exports. None may panic, or accept a name twice.

use std::collections::BTreeSet;
use std::path::Path;

use domain::UnixMs;
use domain::schedule::calendar::Zone;
use import_files::spreadsheet::Source;
use import_files::{AccountOptions, ImportFiles, RoleSummary};

use crate::Run;

/// The files of one export, each with its name. A single file is read itself, and several as a folder.
type Sample = &'static [(&'static str, &'static str)];

const REALM: &str = include_str!("../../../crates/import-files/tests/fixtures/keycloak-26.json");
const AUTH0_CSV: &str = include_str!("../../../crates/import-files/tests/fixtures/auth0.csv");
const AUTH0_LINES: &str = include_str!("../../../crates/import-files/tests/fixtures/auth0.ndjson");
const DEFINITIONS: &str = r#"{"realm":"firm","loginWithEmailAllowed":true,
"organizations":[{"enabled":false,"members":[{"username":"bo","membershipType":"MANAGED"}]}],
"roles":{"realm":[{"name":"staff","composites":{"realm":["staff"],"client":{"books":["orders:read"]}}}],
"client":{"books":[{"name":"admin"},{"name":"viewer"},{"name":"orders:read"}]}},
"groups":[{"path":"/a~/b","clientRoles":{"books":["admin"]}},
{"path":"/a","realmRoles":["staff"],"subGroups":[{"path":"/a/b","clientRoles":{"books":["viewer"]}}]}]}"#;
const ODD_USERS: &str = r#"{"realm":"firm","users":[
{"username":"straße","enabled":true,"email":"s@firm.example","groups":["/a/b"]},
{"username":"strasse","email":"root@localhost","realmRoles":["staff"]},
{"username":"+85291234567","email":"phone@firm.example","clientConsents":[{}]}]}"#;
const OLD_USERS: &str = r#"{"realm":"firm","users":[{"username":"bo","enabled":true,"credentials":[
{"type":"password","algorithm":"pbkdf2","hashIterations":20000,"salt":"AAAAAAAAAAAAAAAAAAAAAA==",
"hashedSaltedValue":"AAAAAAAAAAAAAAAAAAAAAAAAAAA="},
{"type":"totp","hashedSaltedValue":"abcdefghijklmnopqrst","algorithm":"HmacSHA256","digits":8,"period":30}]}]}"#;
const DIRECTORY: &str = "#TYPE ADUser
displayName,userPrincipalName,id,mail,accountEnabled,userAccountControl,accountExpires,totp_secret
Ann,a@firm.example,3f2b8c1e-5a47-4d09-9c3e-7b61a0d2e845,a@firm.example,True,512,0,MFRGGZDFMZTWQ2LKNNWG23TPOBYXE43U
\"Chan, Bo\",b@firm.example,bchan,,False,514,133000000000000000,
";
const CSVDE: &str = "\
DN,objectClass,name,objectGUID,userAccountControl,sAMAccountName,isDeleted,AccountExpirationDate,employeeLeaveDateTime
CN=Z,user,X'5a6fc3ab',X'1e8c2b3f475a094d9c3e7b61a0d2e845',512,z.o'neil,,6/30/2027 12:00:00 AM,
CN=Y,user,Yan,,512,X'79c3a56e',TRUE,1/2/2020,2027-06-30T23:59:59Z
CN=G,group,Staff,,,staff,,,
";
const FOLDER: Sample = &[
    ("firm-realm.json", DEFINITIONS),
    ("firm-users-0.json", ODD_USERS),
    ("firm-users-1.json", OLD_USERS),
];

pub(crate) fn fuzz_keycloak(run: &mut Run) {
    let options = AccountOptions {
        passkey_rp_id: Some("login.example.com".to_owned()),
        realm_roles: Some("books".to_owned()),
        ..AccountOptions::default()
    };
    fuzz(run, [&[("realm.json", REALM)], FOLDER], options);
}

pub(crate) fn fuzz_directories(run: &mut Run) {
    let samples: [Sample; 4] = [
        &[("a.csv", DIRECTORY)],
        &[("a.csv", CSVDE)],
        &[("a.csv", AUTH0_CSV)],
        &[("a.json", AUTH0_LINES)],
    ];
    fuzz(run, samples, AccountOptions::default());
}

fn fuzz<const N: usize>(run: &mut Run, samples: [Sample; N], mut options: AccountOptions) {
    options.participant = Some("F1".to_owned());
    let folders = [(); N].map(|()| tempfile::tempdir().unwrap());
    for (sample, folder) in samples.iter().zip(&folders).cycle() {
        if !run.should_continue() {
            return;
        }
        let mut path = folder.path().to_owned();
        let changed = run.rng.below(sample.len());
        for (index, (name, text)) in sample.iter().enumerate() {
            let bytes = (index == changed).then(|| mutate(run, text));
            let bytes = bytes.unwrap_or_else(|| text.as_bytes().to_vec());
            std::fs::write(path.join(name), bytes).unwrap();
        }
        if let [(name, _)] = sample {
            path.push(name);
        }
        let read = ImportFiles::read_with(Source::new(&path), None, &options);
        run.count(read.is_ok_and(|files| check(files, &path)));
    }
}

/// Returns whether every row is valid.
fn check(mut files: ImportFiles, path: &Path) -> bool {
    files.set_leaving_dates(path, &Zone::default(), UnixMs(1_798_977_600_000));
    let mut known = BTreeSet::new();
    for row in &files.rows.accounts {
        let names = BTreeSet::from([row.user_id.clone(), row.login_name.to_uppercase()]);
        for name in names
            .into_iter()
            .chain([row.second_login_name.to_uppercase()])
        {
            assert!(name.is_empty() || known.insert(name));
        }
    }
    let findings = files.findings.iter().map(ToString::to_string);
    let origins = RoleSummary::all(&files).into_iter();
    for line in findings.chain(origins.map(|one| one.origin.to_owned())) {
        assert!(!line.contains(char::is_control));
    }
    // A node parses the rows again to hash them.
    std::hint::black_box(import_terms::part(&[], &files.rows.accounts));
    files.problems.is_empty()
}

/// Half of the inputs change only words, so that they get past the syntax.
fn mutate(run: &Run, sample: &str) -> Vec<u8> {
    if run.rng.below(2) == 0 {
        return run.rng.mutate(sample.as_bytes());
    }
    let words = sample.split_inclusive(['"', '\\', ',']).flat_map(|piece| {
        let (word, end) = piece.as_bytes().split_at(piece.len() - 1);
        let mut word = word.to_vec();
        if word.first().is_some_and(u8::is_ascii_alphanumeric) && run.rng.below(50) == 0 {
            word = run.rng.mutate(&word);
            word.retain(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(byte));
        }
        [&word, end].concat()
    });
    words.collect()
}
