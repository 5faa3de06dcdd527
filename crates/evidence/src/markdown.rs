//! Escapes users' text for Markdown reports.

use domain::primitives::text::is_misleading;

/// Escapes text so that Markdown shows it as it is, on one line.
#[must_use]
pub fn markdown_text(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    let mut previous = None;
    for letter in text.chars() {
        let is_markup = match letter {
            // Within a word, as in an error reason, an underscore cannot start emphasis.
            '_' => !previous.is_some_and(char::is_alphanumeric),
            '-' | '+' | '=' => previous.is_none() && text != "-",
            _ => "\\`*[]<>|&~#$".contains(letter),
        };
        if letter == '\n' {
            safe.push(' ');
        } else if is_misleading(letter) {
            safe.extend(letter.escape_default());
        } else {
            safe.extend(is_markup.then_some('\\'));
            safe.push(letter);
        }
        previous = Some(letter);
    }
    safe
}

/// Converts a plain-text report with `#` headings to Markdown in which only those are markup.
#[must_use]
pub fn markdown_document(text: &str) -> String {
    let line = |line: &str| {
        let heading = ["# ", "## "]
            .into_iter()
            .find(|marks| line.starts_with(marks));
        let (heading, rest) = line.split_at(heading.map_or(0, str::len));
        format!("{heading}{}\n", markdown_text(rest))
    };
    text.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped_and_ordinary_text_is_not() {
        for (text, expected) in [
            ("<img src=x> [a](b) `c`", r"\<img src=x\> \[a\](b) \`c\`"),
            ("a\\|b\n# c _d_", r"a\\\|b \# c \_d_"),
            ("- a\r\u{202e}", r"\- a\r\u{202e}"),
            ("SESSION_CLOSED S2-2023 陳", "SESSION_CLOSED S2-2023 陳"),
        ] {
            assert_eq!(markdown_text(text), expected);
        }
        assert_eq!(markdown_document("## A\n\n<b>"), "## A\n\n\\<b\\>\n");
    }
}
