//! Signs and verifies an access report: a CSV file whose last row signs all bytes before it.

use std::io::{self, BufRead as _, BufReader, Read};

use credential::keys::attestation::{is_access_report_signature, sign_access_report};
use credential::keys::checkpoint::PublicKey;
use credential::keys::keyring::Keyring;
use data_encoding::HEXLOWER;
use domain::Digest;
use sha2::{Digest as _, Sha256};

/// The first columns. Excel reads the file as UTF-8 only with a byte order mark.
pub const COLUMNS: &str = "\u{feff}type,value,user_id,name,participant,status,blocked,since,\
                           requested_by,approved_by,event,record";
/// The same for the view with one row for each person.
pub const PERSON_COLUMNS: &str = "\u{feff}type,value,user_id,name,participant,status,since,methods,\
                                  roles,login_name,second_login_name,leaving_date";
/// The columns that follow in both views.
pub const REVIEW_COLUMNS: &str = ",last_review,reviewed_by,review_approved_by";
/// The last column of a report of the present.
pub const LOGIN_COLUMN: &str = ",last_login";
const SIGNATURE: &str = "signature,";
const LINE_BYTES_MAX: u64 = 8_192;
const HEADING_ROWS_MAX: usize = 100;

/// Returns the end of a row that has only a type and a value, in a file with this first row.
/// Strict CSV parsers refuse a file whose rows differ in length.
#[must_use]
pub fn padding(first_row: &str) -> String {
    let columns = first_row.split(',').count();
    ",".repeat(columns.saturating_sub(2)) + "\r\n"
}

/// Whether a report that begins with these bytes has the columns of access reviews.
#[must_use]
pub fn has_reviews(beginning: &[u8]) -> bool {
    let first_row = beginning.split(|byte| *byte == b'\r').next();
    String::from_utf8_lossy(first_row.unwrap_or_default()).contains(REVIEW_COLUMNS)
}

/// Hashes a report as it is written.
#[derive(Debug, Default)]
pub struct ReportSigner(Sha256);

impl ReportSigner {
    /// Adds the next bytes of the file.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the last row, or `None` if the active key is not loaded.
    #[must_use]
    pub fn finish(self, keyring: &Keyring, first_row: &str) -> Option<String> {
        let signature = sign_access_report(keyring, &Digest(self.0.finalize().into()))?;
        Some(format!(
            "{SIGNATURE}{}{}",
            HEXLOWER.encode(&signature),
            padding(first_row)
        ))
    }
}

/// Whether a file starts like an access report, even after another program has saved it again.
#[must_use]
pub fn is_report(beginning: &[u8]) -> bool {
    let start = beginning.iter().take(256).copied();
    let letters: Vec<u8> = start.filter(u8::is_ascii_lowercase).collect();
    letters.starts_with(b"typevalueuserid")
}

/// Returns the type and value of the rows above the accounts, or `None` unless one of the keys
/// signed exactly this file.
///
/// # Errors
/// If the file cannot be read.
pub fn verify(file: impl Read, keys: &[PublicKey]) -> io::Result<Option<Vec<(String, String)>>> {
    let (mut file, mut hash) = (BufReader::new(file), Sha256::new());
    let (mut heading, mut line) = (Vec::new(), Vec::new());
    let mut row_end = String::new();
    for number in 0..usize::MAX {
        line.clear();
        file.by_ref()
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line)?;
        if file.fill_buf()?.is_empty() {
            break;
        }
        hash.update(&line);
        if number == 0 {
            row_end = padding(&String::from_utf8_lossy(&line));
        }
        // The heading is unbroken, so that a line within a person's name cannot pose as part of it.
        if number == heading.len() + 1 && number <= HEADING_ROWS_MAX {
            let text = String::from_utf8_lossy(&line);
            let row = text
                .strip_suffix(&row_end)
                .and_then(|row| row.split_once(','));
            let row = row.filter(|(kind, _)| *kind != "account");
            heading.extend(
                row.map(|(kind, value)| (kind.to_owned(), value.trim_matches('"').to_owned())),
            );
        }
    }
    let content = Digest(hash.finalize().into());
    let signature = (line.strip_prefix(SIGNATURE.as_bytes()))
        .and_then(|rest| HEXLOWER.decode(rest.strip_suffix(row_end.as_bytes())?).ok())
        .unwrap_or_default();
    let is_signed = keys
        .iter()
        .any(|key| is_access_report_signature(key, &content, &signature));
    Ok(is_signed.then_some(heading))
}
