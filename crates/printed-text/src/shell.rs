//! Quotes the words of a suggested command.

use shlex::Quoter;

/// Returns text that a shell reads as exactly this word. In `--flag=value`, only the value gets
/// quotes. Control characters stay, so escape them first if the text is for a terminal.
#[must_use]
pub fn shell_word(word: &str) -> String {
    // A NUL is the only thing that the library would refuse.
    let quoter = Quoter::new().allow_nul(true);
    let quote = |text| quoter.quote(text).unwrap_or_default();
    match word.split_once('=').filter(|_| word.starts_with("--")) {
        Some((flag, value)) => format!("{}={}", quote(flag), quote(value)),
        None => quote(word).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn quotes_are_only_where_they_are_needed() {
        for (word, expected) in [
            ("cluster/profile.toml", "cluster/profile.toml"),
            ("--accept-loss=unknown", "--accept-loss=unknown"),
            ("--reason=east is lost", "--reason='east is lost'"),
            ("east is lost", "'east is lost'"),
            ("", "''"),
        ] {
            assert_eq!(shell_word(word), expected);
        }
    }

    #[test]
    fn a_shell_reads_each_word_back() {
        for word in [
            "",
            "Kay's $HOME",
            "--reason=\"a\" `true` \\ !",
            "--a b=c=d",
            "~/陳 *.{a,b}",
            "# a;\nb",
        ] {
            let line = format!("printf '[%s]' {}", shell_word(word));
            let output = Command::new("sh").args(["-c", &line]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[{word}]"));
        }
    }
}
