//! Decides when a person resends a used authenticator code to another line, which must refuse it
//! (I6).

use crate::people::Secrets;

/// The line that a person expects to reach, as far as it is known before the login.
#[derive(PartialEq, Eq)]
pub(super) struct Venue {
    pub(super) session: String,
    pub(super) is_main: bool,
    pub(super) epoch: u64,
}

/// The last authenticator app code with which the person logged in.
pub(super) struct AcceptedCode {
    key: String,
    step: u64,
    /// The line that accepted the code, and the lines that later refused it.
    venues: Vec<Venue>,
}

impl AcceptedCode {
    /// Returns `None` if the person's codes come by e-mail. A mailed code is tied to one login, so
    /// it cannot be reused in another.
    pub(super) fn new(secrets: &Secrets, step: u64, venue: Venue) -> Option<Self> {
        Some(Self {
            key: secrets.app.clone()?,
            step,
            venues: vec![venue],
        })
    }

    /// Returns the code's TOTP time step, if the code is still valid at time step `now` and has not
    /// been tried on the line `venue`.
    pub(super) fn step_to_replay(&self, secrets: &Secrets, venue: &Venue, now: u64) -> Option<u64> {
        let is_valid = secrets.app.as_ref() == Some(&self.key) && now <= self.step + 1;
        (is_valid && !self.venues.contains(venue)).then_some(self.step)
    }

    pub(super) fn refused_at(&mut self, venue: Venue) {
        self.venues.push(venue);
    }

    /// Forgets which lines have seen the code. A restored cluster reuses session ids and epochs, so
    /// its lines would otherwise look as if they had already been tried.
    pub(super) fn forget_venues(&mut self) {
        self.venues.clear();
    }
}
