//! Reads import files in the forms that spreadsheets and people give them.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

use std::io::{Cursor, Write as _};

use zip::write::SimpleFileOptions;

use proto::account::v1::AccountClass;

use super::*;
use crate::spreadsheet::{FILE_BYTES_MAX, parse_encoding};

const HEADER: &str = "participant,id,class,name,email,card,card_password_phc";

pub(super) fn fixture(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    folder.join(name)
}

pub(super) fn read_as(
    bytes: impl AsRef<[u8]>,
    encoding: Option<&str>,
) -> Result<ImportFiles, Failure> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.csv");
    std::fs::write(&path, bytes).unwrap();
    let source = Source {
        encoding: encoding.map(|label| parse_encoding(label).unwrap()),
        ..Source::new(&path)
    };
    ImportFiles::read(source, None)
}

pub(super) fn read_bytes(bytes: impl AsRef<[u8]>) -> ImportFiles {
    read_as(bytes, None).unwrap()
}

fn read_fixture(name: &str) -> ImportFiles {
    read_bytes(std::fs::read(fixture(name)).unwrap())
}

fn clean_text() -> String {
    std::fs::read_to_string(fixture("accounts-clean.csv")).unwrap()
}

fn assert_same_as_clean(files: &ImportFiles, case: &str) {
    assert_eq!(files.problems, [], "{case}");
    let found = files.rows.accounts.iter().map(|row| {
        let texts = [
            &row.participant_id,
            &row.user_id,
            &row.title,
            &row.email,
            &row.card_number,
        ];
        (texts.map(String::as_str), row.account_class())
    });
    let expected = [
        (
            ["F1", "U1", "測試用戶", "u1@firm.example", ""],
            AccountClass::User,
        ),
        (
            ["F1", "U2", "Admin, Test", "u2@firm.example", ""],
            AccountClass::DelegatedAdmin,
        ),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected, "{case}");
}

pub(super) fn assert_contains(text: &str, expected: &[&str]) {
    for words in expected {
        assert!(text.contains(words), "no \"{words}\" in: {text}");
    }
}

pub(super) fn lines_of(files: &ImportFiles) -> Vec<u32> {
    files.rows.accounts.iter().map(|row| row.line).collect()
}

#[test]
fn demo_files_are_read_whole() {
    let demo = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/demo");
    let participants = demo.join("participants.csv");
    let rows = read(&demo.join("accounts.csv"), Some(&participants)).unwrap();
    assert_eq!((rows.participants.len(), rows.accounts.len()), (3, 11));
    assert!(rows.accounts[0].card_verifier.starts_with("$argon2id$"));
}

#[test]
fn spreadsheet_exports_import_like_the_clean_file_with_notes() {
    for (name, notes) in [
        ("accounts-clean.csv", &[][..]),
        ("accounts-semicolons.csv", &[]),
        ("accounts-utf16-tabs.txt", &[]),
        (
            "accounts-title-and-empty-rows.csv",
            &["above the header: line 1", "empty rows: lines 2, 6"],
        ),
        (
            "accounts-extra-column-no-cards.csv",
            &[
                "ignored unknown columns: \"desk\"",
                "card, card_password_phc",
            ],
        ),
    ] {
        let files = read_fixture(name);
        assert_same_as_clean(&files, name);
        assert_eq!(files.notes.len(), notes.len(), "{:?}", files.notes);
        assert_contains(&files.notes.join("\n"), notes);
    }
    let foreign = read_fixture("accounts-foreign-hashes.csv");
    assert_eq!(foreign.rows.accounts.len(), 5);
}

#[test]
fn hand_edited_files_import_like_the_clean_file() {
    let clean = clean_text();
    for text in [
        format!("\u{feff}{clean}"),
        format!("sep=,\r\n\"A title,\r\non two lines\"\r\n{clean}"),
        format!("{clean}   \r\n{HEADER}\r\n"),
        clean.replace("\r\n", "\r"),
        clean.replace("\r\n", ",\n"),
        clean.replace("phc", "phc,"),
        clean.replace("example,,", "example,,,"),
        clean.trim_end().to_owned(),
        clean.replace(',', ", ").replace(",  ", ", "),
        clean.replace(',', "|").replace("| ", ", "),
        clean.replace(
            HEADER,
            "Participant ID,User ID,Class ,NAME,E-mail,Card,\"Card password\n(PHC)\"",
        ),
        clean.replace("F1,U1,user", "f1\u{a0},Ｕ１\u{200b},ＵＳＥＲ"),
        clean.replace("U2", "=\"U2\"").replace(", ", ",\u{a0}"),
    ] {
        assert_same_as_clean(&read_bytes(&text), &text);
    }
}

#[test]
fn encoding_comes_from_the_mark_or_the_flag_and_is_never_guessed() {
    let big5 = std::fs::read(fixture("accounts-big5.csv")).unwrap();
    let failure = read_as(&big5, None).unwrap_err().to_string();
    assert_contains(&failure, &["a.csv:2: ", "not valid UTF-8", "--encoding"]);
    let files = read_as(&big5, Some("big5")).unwrap();
    assert_same_as_clean(&files, "big5");
    assert_contains(&files.notes.join("\n"), &["line 2 reads \"測試用戶\""]);

    let clean = clean_text();
    let gb18030 = encoding_rs::GB18030.encode(&clean).0;
    assert_same_as_clean(&read_as(gb18030, Some("GB18030")).unwrap(), "gb18030");
    let utf16be: Vec<u8> = clean.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let failure = read_as(&utf16be, None).unwrap_err().to_string();
    assert_contains(&failure, &["a.csv:1: ", "without a byte-order mark"]);
    assert_same_as_clean(&read_as(&utf16be, Some("utf-16be")).unwrap(), "utf-16be");
    let marked = format!("\u{feff}{clean}");
    let failure = read_as(&marked, Some("big5")).unwrap_err().to_string();
    assert_contains(&failure, &["is UTF-8, not Big5", "leave out --encoding"]);
    for (name, label, expected) in [
        (&b"Zo\xeb O\x92Neil"[..], "windows-1252", "Zoë O’Neil"),
        // These bytes are also valid UTF-8.
        (b"\xd6\xa3\xce\xb0", "gb18030", "郑伟"),
    ] {
        let bytes = [b"participant,id,class,name\nF1,U1,user,", name].concat();
        let files = read_as(bytes, Some(label)).unwrap();
        assert_eq!(files.rows.accounts[0].title, expected);
    }
}

#[test]
fn line_numbers_match_an_editor_for_every_line_end() {
    let text =
        "Title\n\nparticipant,id,class,name,note\nF1,U1,user,A,\"two\nlines\"\n\n\nF1,U2,user,B,\n";
    for line_end in ["\n", "\r\n", "\r"] {
        assert_eq!(lines_of(&read_bytes(text.replace('\n', line_end))), [4, 8]);
    }
}

#[test]
fn characters_and_line_ends_survive_chunk_boundaries() {
    // Rows have an odd length, so the boundaries fall on different bytes of a row.
    let rows: Vec<String> = (10_000..22_000)
        .map(|id| format!("F,{id},da,測試用戶測試\r\n"))
        .collect();
    let files = read_bytes(format!("participant,id,class,name\r\n{}", rows.concat()));
    assert_eq!(lines_of(&files), (2..12_002).collect::<Vec<_>>());
    assert!(
        files
            .rows
            .accounts
            .iter()
            .all(|row| row.title == "測試用戶測試")
    );
}

#[test]
fn ambiguous_or_broken_file_gets_one_message_that_names_the_cause() {
    let clean = clean_text();
    for (text, expected) in [
        (
            clean.replace("email", "Name"),
            "csv:1: ambiguous header: column name",
        ),
        (
            clean.replace("class", "role"),
            "csv:1: the header lacks required columns: class",
        ),
        (clean.replace(HEADER, ""), "csv: no header row"),
        (
            format!("{HEADER}\nF1;U1;user;A;;;\nF1;U2;user;B;;;\n"),
            "csv:2: mixed delimiters",
        ),
        (
            format!("{HEADER}\nF1,U1,user,\"A,,,\nF1,U2,user,B,,,\n"),
            "csv:2: a quote opens",
        ),
        (clean.replace("user,", "user,\""), "csv:2: a quote opens"),
        (
            format!("F1,U0,user,A,,,\n{clean}"),
            "csv:1: this row looks like data",
        ),
        (
            "participant,id,class,name,card\nF1,U1,da,A,K1\n".to_owned(),
            "no column card_password_phc",
        ),
    ] {
        let failure = read_as(&text, None).unwrap_err();
        assert_contains(&failure.what, &[expected]);
        assert_eq!(failure.what.lines().count(), 1, "{failure}");
    }
    let accounts = fixture("accounts-clean.csv");
    let swapped = read(&accounts, Some(&accounts)).unwrap_err();
    assert_contains(&swapped.what, &["not the participants table"]);
}

#[test]
fn all_bad_rows_are_listed_with_their_lines() {
    let files = read_bytes(format!(
        "{HEADER}\n\
         C1,U1,user,A,a@example.com,,\n\
         C1,ｕ1,user,A,a@example.com,,\n\
         C1,U2,boss,A,nowhere,,\n\
         C1,U 3,user,A,,K1,\n\
         C1,U4\n\
         C1,U5,da,A,,K2,plain words\n\
         C1,U6,da,A,,K2,plain words\n\
         C1,1.23457E+15,da,A,,,\n"
    ));
    let listed = refused(&files.problems).what;
    assert_contains(
        &listed,
        &[
            "csv:3: id: U1 is there twice",
            "csv:4: class: \"boss\"",
            "csv:4: email: \"nowhere\"",
            "csv:5: id: ",
            "csv:5: card and card_password_phc go together",
            "csv:6: 2 columns, not 7",
            "csv:7: card_password_phc",
            "csv:8: card: K2 is there twice",
            "csv:9: id: \"1.23457E+15\" is a number that a spreadsheet has rounded",
        ],
    );
    assert!(!listed.contains("plain words"), "{listed}");
    assert_eq!(lines_of(&files), [2]);
}

#[test]
fn participant_with_a_bad_row_is_kept_for_its_accounts() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("p.csv");
    std::fs::write(&path, "participant,name\nC1,One\nF1,Two, Limited\n").unwrap();
    let accounts = fixture("accounts-clean.csv");
    let files = ImportFiles::read(Source::new(&accounts), Some(Source::new(&path))).unwrap();
    let ids = files
        .rows
        .participants
        .iter()
        .map(|row| &row.participant_id);
    assert_eq!(ids.collect::<Vec<_>>(), ["C1", "F1"]);
    assert_eq!(files.problems.len(), 1);
    assert_contains(
        &files.problems[0].to_string(),
        &["p.csv:3: 3 columns, not 2"],
    );
}

#[test]
fn one_workbook_supplies_both_tables_with_its_row_numbers() {
    let path = fixture("workbook.xlsx");
    let files = ImportFiles::read(Source::new(&path), Some(Source::new(&path))).unwrap();
    assert_same_as_clean(&files, "workbook");
    assert_eq!(lines_of(&files), [4, 6]);
    assert_eq!(files.rows.participants[0].title, "Test Firm");
    assert_contains(
        &files.notes.join("\n"),
        &["read sheet \"Staff\"", "\"Joined\""],
    );
}

#[test]
fn numeric_cells_are_read_as_shown_or_refused() {
    let path = fixture("workbook.xlsx");
    let sheet = |name| {
        let sheet = Some(name);
        ImportFiles::read(
            Source {
                sheet,
                ..Source::new(&path)
            },
            None,
        )
    };
    let files = sheet("numbers").unwrap();
    let ids = files.rows.accounts.iter().map(|row| &row.user_id);
    assert_eq!(
        ids.collect::<Vec<_>>(),
        ["1001", "00042", "999999999999999", "U9"]
    );
    assert_contains(
        &refused(&files.problems).what,
        &[
            ":5: id: the cell is a number of more than 15 digits",
            ":6: id: the cell is a number with decimals",
            ":7: id: the cell is a date",
            ":8: id: the cell is a number in a format",
            ":9: id: the cell is a formula error",
        ],
    );
    assert_contains(
        &sheet("Other").unwrap_err().what,
        &["no sheet \"Other\"", "\"Staff\""],
    );
}

/// The workbook fixture with one part changed.
pub(super) fn edited_workbook(part: &str, edit: impl Fn(String) -> String) -> Vec<u8> {
    let file = std::fs::File::open(fixture("workbook.xlsx")).unwrap();
    let mut archive = zip::ZipArchive::new(file).unwrap();
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for index in 0..archive.len() {
        let entry = archive.by_index(index).unwrap();
        let name = String::from_utf8(entry.name_raw().to_vec()).unwrap();
        let text = std::io::read_to_string(entry).unwrap();
        let text = if name == part { edit(text) } else { text };
        writer
            .start_file(name, SimpleFileOptions::default())
            .unwrap();
        writer.write_all(text.as_bytes()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

#[test]
fn two_visible_sheets_with_accounts_are_ambiguous() {
    let bytes = edited_workbook("xl/workbook.xml", |xml| xml.replace("state=\"hidden\"", ""));
    let failure = read_as(bytes, None).unwrap_err().to_string();
    assert_contains(
        &failure,
        &["ambiguous", "\"Staff\", \"Numbers\"", "--sheet"],
    );
}

#[test]
fn zip_bomb_is_refused_even_if_it_declares_a_small_size() {
    const BOMB_BYTES: u32 = 4 << 20;
    let mut bomb = edited_workbook("xl/sharedStrings.xml", |_| "<".repeat(BOMB_BYTES as usize));
    assert_contains(
        &read_as(&bomb, None).unwrap_err().what,
        &["too large when unpacked"],
    );
    while let Some(at) = bomb
        .windows(4)
        .position(|bytes| bytes == BOMB_BYTES.to_le_bytes())
    {
        bomb[at..at + 4].copy_from_slice(&1000_u32.to_le_bytes());
    }
    let failure = read_as(&bomb, None).unwrap_err();
    assert_contains(&failure.what, &["damaged"]);
}

#[test]
fn oversized_and_endless_files_are_refused_without_reading_them() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(FILE_BYTES_MAX + 1).unwrap();
    assert_contains(
        &read(file.path(), None).unwrap_err().what,
        &["limit is 512 MiB"],
    );
    let endless = read(Path::new("/dev/zero"), None).unwrap_err();
    assert_contains(&endless.what, &["NUL character"]);
}

#[test]
fn roles_are_split_and_a_malformed_one_is_reported_with_its_line() {
    let text = "participant,id,class,name,roles\nC1,U1,user,A,b/y; a/x\nC1,U2,user,B,dealer\n";
    let files = read_bytes(text);
    assert_eq!(files.rows.accounts[0].roles, ["a/x", "b/y"]);
    assert_contains(
        &refused(&files.problems).what,
        &[":3: roles: \"dealer\" is not a role"],
    );
}
