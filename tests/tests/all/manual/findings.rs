//! Checks the reference of findings against the catalogue. The link checks resolve its runbooks.

use proto::health::Code;

use super::read;

#[test]
fn the_reference_lists_every_code_in_order_with_its_runbook_and_check() {
    let page = read("docs/operate/findings.md");
    let rows: Vec<&str> = page
        .lines()
        .filter(|line| line.starts_with("| [`"))
        .collect();
    assert_eq!(rows.len(), Code::ALL.len());
    for (row, code) in rows.into_iter().zip(Code::ALL) {
        let runbook = code.runbook().replacen("docs/", "../", 1);
        let start = format!("| [`{code}`]({runbook}) | `{}` |", code.check());
        assert!(row.starts_with(&start), "{row}\nshould start with {start}");
        assert_eq!(Code::parse(code.as_str()), Some(*code));
    }
}
