//! Measures how long a node and the witness have been in contact.
//!
//! While either was frozen or cut off, another site's silence says nothing about that site.

use std::time::Duration;

use tokio::time::Instant;

/// A node calls twice a second, so a longer time between two responses is a break.
const BREAK: Duration = Duration::from_secs(3);

/// The first and the last response since the last break.
#[derive(Debug, Default)]
pub(super) struct Responses(Option<(Instant, Instant)>);

impl Responses {
    pub(super) fn note(&mut self, has_responded: bool, now: Instant) {
        self.0 = has_responded.then(|| (self.first(now).unwrap_or(now), now));
    }

    pub(super) fn unbroken_for(&self, now: Instant) -> Duration {
        self.first(now).map_or(Duration::ZERO, |first| now - first)
    }

    fn first(&self, now: Instant) -> Option<Instant> {
        let (first, last) = self.0?;
        (now - last < BREAK).then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_or_a_freeze_starts_the_contact_again() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut responses = Responses::default();
        for second in 0..=5 {
            responses.note(true, at(second));
        }
        assert_eq!(responses.unbroken_for(at(6)).as_secs(), 6);
        assert_eq!(responses.unbroken_for(at(35)), Duration::ZERO);
        responses.note(true, at(35));
        assert_eq!(responses.unbroken_for(at(36)).as_secs(), 1);
        responses.note(false, at(36));
        responses.note(true, at(37));
        assert_eq!(responses.unbroken_for(at(37)), Duration::ZERO);
    }
}
