//! Finds rule numbers such as R4, I13 and S27 in a Markdown page, and links them to their rules.

/// In the manual, a bare "S3" is the object store.
fn is_rule(word: &str) -> bool {
    let number = word.strip_prefix(['R', 'I', 'S']).unwrap_or_default();
    matches!(number.len(), 1 | 2) && number.bytes().all(|it| it.is_ascii_digit()) && word != "S3"
}

/// A hyphen does not end a word, so that a session id such as `S2-2023-06-10` is no rule.
fn ends_word(letter: char) -> bool {
    !letter.is_alphanumeric() && letter != '-' && letter != '_'
}

/// Returns each rule number that should be a link, with its byte offset. It skips code, headings,
/// the text of links, and the line that has the rule's own anchor.
#[must_use]
pub fn unlinked(page: &str) -> Vec<(usize, &str)> {
    let (mut found, mut offset, mut in_block) = (Vec::new(), 0, false);
    for line in page.split_inclusive('\n') {
        in_block ^= line.trim_start().starts_with("```");
        let is_prose = !in_block && !line.starts_with('#');
        let defines = |rule: &str| line.contains(&format!("<a id=\"{}\"", rule.to_lowercase()));
        let (mut in_code, mut in_link) = (false, false);
        for piece in line.split_inclusive(ends_word) {
            let word = piece.trim_end_matches(ends_word);
            if is_prose && !in_code && !in_link && is_rule(word) && !defines(word) {
                found.push((offset, word));
            }
            in_code ^= piece.ends_with('`');
            if !in_code && piece.ends_with(['[', ']']) {
                in_link = piece.ends_with('[');
            }
            offset += piece.len();
        }
    }
    found
}

/// Links the rule numbers of a generated page. `path` is the page's path below `docs`.
#[must_use]
pub fn add(page: &str, path: &str) -> String {
    let up = "../".repeat(path.matches('/').count());
    let mut linked = page.to_owned();
    for (offset, rule) in unlinked(page).into_iter().rev() {
        let file = if rule.starts_with('S') {
            "STANDARDS"
        } else {
            "REQUIREMENTS"
        };
        let link = format!("[{rule}]({up}rules/{file}.md#{})", rule.to_lowercase());
        linked.replace_range(offset..offset + rule.len(), &link);
    }
    linked
}
