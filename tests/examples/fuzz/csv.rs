//! Fuzzes the CSV import. A mutated file must either parse, or fail with an error message.

use std::path::Path;

use crate::Run;

const ACCOUNTS: &str = include_str!("../../../deploy/demo/accounts.csv");
const PARTICIPANTS: &str = include_str!("../../../deploy/demo/participants.csv");

pub(crate) fn fuzz_csv(run: &mut Run) {
    let folder = tempfile::tempdir().unwrap();
    let accounts = folder.path().join("accounts.csv");
    let participants = folder.path().join("participants.csv");
    let whole = [(&accounts, ACCOUNTS), (&participants, PARTICIPANTS)];
    while run.should_continue() {
        for (path, text) in whole {
            let altered = match run.rng.below(4) {
                0 => text.as_bytes().to_vec(),
                _ => run.rng.mutate(text.as_bytes()),
            };
            std::fs::write(path, altered).unwrap();
        }
        let read = read(&accounts, &participants);
        run.count(read);
    }
}

fn read(accounts: &Path, participants: &Path) -> bool {
    match import_files::read(accounts, Some(participants)) {
        Ok(_) => true,
        Err(failure) => {
            assert!(
                !failure.to_string().is_empty(),
                "the import error has no message"
            );
            false
        }
    }
}
