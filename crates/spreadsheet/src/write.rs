//! Writes CSV cells that a spreadsheet program shows as the text that they hold.

/// Quotes a cell, and keeps spreadsheets from running it as a formula.
#[must_use]
pub fn text_cell(text: &str) -> String {
    let is_formula = text
        .trim_start()
        .starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    let guard = if is_formula { "'" } else { "" };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

/// Like `text_cell`. A spreadsheet would turn an id such as `007` into a number, so that one is
/// written as a text formula, which this crate's reader understands.
#[must_use]
pub fn id_cell(id: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    match id.starts_with(|c: char| c.is_ascii_digit()) && id.chars().all(is_plain) {
        true => format!("\"=\"\"{id}\"\"\""),
        false => text_cell(id),
    }
}
