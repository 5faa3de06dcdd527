//! Remembers the rows of an upload that are skipped, so that the preview can name them.
//!
//! A downloaded list can have 50,000 of them. The first ones get a row in the preview, and the rest
//! are named by ranges of line numbers.

const LISTED_MAX: usize = 100;
/// Each of a batch's 500 rows can end a range, and so can an empty row.
const RANGES_MAX: usize = 2_000;

#[derive(Default)]
pub(super) struct SkippedRows<T> {
    pub(super) count: usize,
    /// The line and the contents of the first ones.
    pub(super) first: Vec<(u32, T)>,
    /// The first and the last line of each later run.
    later: Vec<(u32, u32)>,
    is_truncated: bool,
}

impl<T> SkippedRows<T> {
    pub(super) fn push(&mut self, line: u32, row: T) {
        self.count += 1;
        if self.first.len() < LISTED_MAX {
            self.first.push((line, row));
        } else if let Some(run) = self.later.last_mut().filter(|run| run.1 + 1 == line) {
            run.1 = line;
        } else if self.later.len() < RANGES_MAX {
            self.later.push((line, line));
        } else {
            self.is_truncated = true;
        }
    }

    /// The lines that `first` omits, such as `102–340, 342`.
    pub(super) fn later_lines(&self) -> Option<String> {
        let runs = self.later.iter().map(|(first, last)| {
            if first == last {
                first.to_string()
            } else {
                format!("{first}–{last}")
            }
        });
        let end = self.is_truncated.then(|| "…".to_owned());
        let runs: Vec<_> = runs.chain(end).collect();
        (!runs.is_empty()).then(|| runs.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_beyond_the_table_are_named_by_ranges() {
        let mut blank = SkippedRows::default();
        for line in (2..=340).chain([342]) {
            blank.push(line, format!("U{line}"));
        }
        assert_eq!((blank.count, blank.first.len()), (340, LISTED_MAX));
        assert_eq!(blank.later_lines().as_deref(), Some("102–340, 342"));
    }
}
