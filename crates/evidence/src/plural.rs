//! Formats a count with its noun in the singular or plural.

use std::fmt::Display;

/// Returns `1 change` or `2 changes`. The noun's plural must end in a plain `s`.
#[must_use]
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let plural = if count == N::from(1) { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_count_of_one_is_singular() {
        let texts = [0_u64, 1, 2].map(|count| counted(count, "change"));
        assert_eq!(texts, ["0 changes", "1 change", "2 changes"]);
    }
}
