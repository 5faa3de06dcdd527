//! Workbooks and exports that hide or damage values get a warning or an error.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]

use std::io::Write as _;

use super::tests::{assert_contains, edited_workbook, fixture, lines_of, read_as, read_bytes};
use super::*;

const SHEET: &str = "xl/worksheets/sheet3.xml";
/// The id and the address in row 6, the last row of the fixture's accounts.
const ID_CELL: &str = r#"<c r="C6" t="s"><v>14</v></c>"#;
const EMAIL_CELL: &str = r#"<c r="F6" t="s"><v>17</v></c>"#;

fn with_sheet(from: &str, to: &str) -> ImportFiles {
    read_bytes(edited_workbook(SHEET, |xml| {
        assert!(xml.contains(from), "{from}");
        xml.replace(from, to)
    }))
}

#[test]
fn formula_that_was_never_calculated_is_an_error_for_its_row() {
    for (from, to, column) in [
        (ID_CELL, r#"<c r="C6"><f>A1</f><v>0</v></c>"#, "id"),
        (EMAIL_CELL, r#"<c r="F6"><f>A1</f><v/></c>"#, "email"),
        (EMAIL_CELL, r#"<c><f t="shared" si="0"/></c>"#, "email"),
        (
            EMAIL_CELL,
            r#"<c r="F6" t="str"><f>A1</f><v></v></c>"#,
            "email",
        ),
    ] {
        let files = with_sheet(from, to);
        let expected = format!(":6: {column}: its formula was never calculated");
        assert_contains(&refused(&files.problems).what, &[&expected]);
        assert_eq!(lines_of(&files), [4]);
    }
    let row = r#"<row r="7"><c r="C7"><f>A1</f><v/></c></row></sheetData>"#;
    assert_eq!(with_sheet("</sheetData>", row).problems[0].line, 7);
    let array = r#"<c r="F4"><f t="array" ref="F4:F6">A1:A3</f><v>0</v></c>"#;
    let files = with_sheet(r#"<c r="F4" t="s"><v>13</v></c>"#, array);
    assert_eq!((files.problems.len(), lines_of(&files)), (2, Vec::new()));
    // The column "Joined" is not read.
    let files = with_sheet("<v>45000</v>", "<f>A1</f><v/>");
    assert_eq!(lines_of(&files), [4, 6]);
}

#[test]
fn merged_cell_is_an_error_only_where_it_covers_a_value() {
    let merged = |area: &str| {
        let cells = format!(r#"</sheetData><mergeCells><mergeCell ref="{area}"/></mergeCells>"#);
        with_sheet("</sheetData>", &cells)
    };
    assert_contains(
        &refused(&merged("F4:F6").problems).what,
        &[":6: email: the cell is merged"],
    );
    for harmless in ["B1:G1", "F6:G6", "B5:G5"] {
        assert_eq!(lines_of(&merged(harmless)), [4, 6], "{harmless}");
    }
}

#[test]
fn hidden_and_doubtful_parts_of_a_workbook_are_read_with_a_warning() {
    let filter = "</sheetData><autoFilter><filterColumn><filters/></filterColumn></autoFilter>";
    let columns = r#"<cols><col min="6" max="7" hidden="1"/></cols><sheetData>"#;
    let formula = r#"<c r="C6" t="str"><f>A1</f><v>U2</v></c>"#;
    for (from, to, warning) in [
        (r#"<row r="6""#, r#"<row r="6" hidden="1""#, "hidden row 6:"),
        (r#"<row r="4""#, r#"<row r="4" ht="0""#, "hidden row 4:"),
        ("<sheetData>", columns, "hidden column \"E-mail\":"),
        ("</sheetData>", filter, "has a filter"),
        (ID_CELL, formula, "formulas on line 6 may be out of date"),
        (
            ID_CELL,
            ID_CELL,
            "not read: \"Read me\", \"Firms\", \"Numbers\" (hidden)",
        ),
    ] {
        let files = with_sheet(from, to);
        assert_eq!(lines_of(&files), [4, 6], "{warning}");
        assert_contains(&files.notes.join("\n"), &[warning]);
    }
    let path = fixture("workbook.xlsx");
    let both = ImportFiles::read(Source::new(&path), Some(Source::new(&path))).unwrap();
    let notes = both.notes.join("\n");
    assert_eq!(
        notes.matches("not read: \"Read me\", \"Numbers\"").count(),
        2,
        "{notes}"
    );
}

fn notes_on(ids: &[&str], name: &str) -> String {
    let rows: Vec<String> = ids
        .iter()
        .map(|id| format!("F1,{id},user,{name}\n"))
        .collect();
    let files = read_bytes(format!("participant,id,class,name\n{}", rows.concat()));
    files.notes.join("\n")
}

#[test]
fn values_that_an_export_has_damaged_get_a_warning() {
    for (id, warning) in [
        ("1.23457E15", "rounded or reformatted"),
        ("1001.0", "rounded or reformatted"),
        ("1234567890123450000", "only zeros after 15 digits"),
        ("42", "leading zeros"),
        ("1-Mar", "date"),
        ("Sep-02", "date"),
        ("2028-03-01", "date"),
        ("NULL", "placeholder"),
    ] {
        assert_contains(&notes_on(&["00017", id], "A"), &["id on line 3", warning]);
    }
    assert_contains(
        &notes_on(&["10017", "10018", "9019"], "A"),
        &["id on line 4"],
    );
    for name in [
        "#N/A",
        "#WERT!",
        "#####",
        "=B2",
        "???",
        "Zo? Li",
        "Zo\u{fffd}",
        "ZoÃ«",
        "3/1/28",
    ] {
        assert_contains(&notes_on(&["U1"], name), &["warning: name on line 2"]);
    }
}

#[test]
fn ordinary_values_get_no_warning() {
    let ids = [
        "1",
        "20",
        "1000",
        "1001",
        "12E3",
        "MAR1",
        "U-1.0",
        "1234567890123456",
    ];
    for name in [
        "Zoë O’Neil",
        "陳大文",
        "May Nan",
        "Jan Null",
        "José Muñoz",
        "#1 Desk",
    ] {
        let notes = notes_on(&ids, name);
        assert!(!notes.contains("warning"), "{name}: {notes}");
    }
}

/// The fixture with one bit flipped at this offset in each local ZIP header.
fn with_local_headers_changed(offset: usize, bit: u8) -> Vec<u8> {
    let mut bytes = std::fs::read(fixture("workbook.xlsx")).unwrap();
    let mut archive = zip::ZipArchive::new(std::io::Cursor::new(bytes.clone())).unwrap();
    for index in 0..archive.len() {
        let start = archive.by_index_raw(index).unwrap().header_start();
        bytes[usize::try_from(start).unwrap() + offset] ^= bit;
    }
    bytes
}

#[test]
fn local_zip_headers_may_differ_from_the_directory_only_harmlessly() {
    // The data descriptor flag, the time and the date.
    for (offset, bit) in [(6, 8), (10, 1), (12, 2)] {
        let files = read_bytes(with_local_headers_changed(offset, bit));
        assert_eq!(lines_of(&files), [4, 6], "{offset}");
    }
    // The checksum and the name.
    for offset in [14, 31] {
        let failure = read_as(with_local_headers_changed(offset, 1), None).unwrap_err();
        assert_contains(&failure.what, &["damaged"]);
    }
}

#[test]
fn workbook_is_read_from_a_pipe() {
    let bytes = std::fs::read(fixture("workbook.xlsx")).unwrap();
    let (reader, mut writer) = std::io::pipe().unwrap();
    let writing = std::thread::spawn(move || writer.write_all(&bytes));
    let file = std::fs::File::from(std::os::fd::OwnedFd::from(reader));
    let mut lines = Vec::new();
    ::spreadsheet::read_file(
        ::spreadsheet::OpenFile::new(file).unwrap(),
        None,
        None,
        &columns::accounts_layout(),
        &mut |record| {
            lines.push(record.line);
            Ok(())
        },
    )
    .unwrap();
    writing.join().unwrap().unwrap();
    assert_eq!(lines, [4, 6]);
}
