//! Fuzzes the readers of other systems' exports. None may panic, or accept a name twice.

use std::collections::BTreeSet;

use tidemark::import::spreadsheet::Source;
use tidemark::import::{AccountOptions, ImportFiles};

use crate::Run;

const REALM: &str = include_str!("../../../crates/toolkit/tests/fixtures/import/keycloak-26.json");
const DIRECTORY: &str = "#TYPE ADUser
displayName,userPrincipalName,id,mail,accountEnabled,userAccountControl,accountExpires,totp_secret
Ann,a@firm.example,3f2b8c1e-5a47-4d09-9c3e-7b61a0d2e845,a@firm.example,True,512,0,MFRGGZDFMZTWQ2LKNNWG23TPOBYXE43U
\"Chan, Bo\",b@firm.example,bchan,,False,514,133000000000000000,
";

pub(crate) fn fuzz_keycloak(run: &mut Run) {
    fuzz(run, REALM, Some("login.example.com"));
}

pub(crate) fn fuzz_directories(run: &mut Run) {
    fuzz(run, DIRECTORY, None);
}

fn fuzz(run: &mut Run, sample: &str, rp_id: Option<&str>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let options = AccountOptions {
        participant: Some("F1".to_owned()),
        passkey_rp_id: rp_id.map(str::to_owned),
        ..AccountOptions::default()
    };
    while run.should_continue() {
        std::fs::write(&file, mutate(run, sample)).unwrap();
        let read = ImportFiles::read_with(Source::new(file.path()), None, &options);
        if let Ok(files) = &read {
            let mut known = BTreeSet::new();
            for row in &files.rows.accounts {
                for name in BTreeSet::from([row.user_id.clone(), row.login_name.to_uppercase()]) {
                    assert!(name.is_empty() || known.insert(name));
                }
            }
            assert!(
                files
                    .findings
                    .iter()
                    .all(|one| !one.to_string().contains(char::is_control))
            );
            // A node parses the rows again to hash them.
            std::hint::black_box(server::convert::import::part(&[], &files.rows.accounts));
        }
        run.count(read.is_ok_and(|files| files.problems.is_empty()));
    }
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
