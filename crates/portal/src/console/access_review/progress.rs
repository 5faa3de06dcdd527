//! Words the due date and the progress of the firm's access review, for any page.

use proto::admin::v1::ListAccessReviewsRequest;

use crate::console::accounts::Tag;
use crate::i18n::ReviewTexts;
use crate::web::{Failure, Login, Tone, Visit};

/// How far the review of the firm's users and machines has come.
pub(in crate::console) struct ReviewProgress {
    /// `Overdue`, `To do`, `Waiting for approval` or `Up to date`.
    pub(in crate::console) state: Tag,
    /// The due date, if there is one, and the counts, as sentences.
    pub(in crate::console) summary: String,
    /// Whether nothing is open, waiting or overdue.
    pub(in crate::console) is_done: bool,
    /// Whether the policy sets a due date, or a submission is waiting.
    pub(in crate::console) is_wanted: bool,
    /// The number of accounts that are open or waiting.
    pub(in crate::console) unconfirmed: u32,
    pub(in crate::console) tone: Tone,
}

impl ReviewProgress {
    pub(in crate::console) async fn read(v: &Visit, login: &Login) -> Result<Self, Failure> {
        let request = ListAccessReviewsRequest {
            parent: login.participant(),
            ..Default::default()
        };
        let mut found = v.call_as(&login.token, request).await?.access_reviews;
        let staff = found.pop().and_then(|one| one.staff).unwrap_or_default();
        let (language, r) = (v.language(), ReviewTexts::get(v.language()));
        let is_done = (staff.open_count, staff.waiting_count) == (0, 0) && !staff.overdue;
        let (state, tone) = if staff.overdue {
            (r.state_overdue, Tone::Bad)
        } else if is_done {
            (r.state_done, Tone::Good)
        } else if staff.open_count > 0 {
            (r.state_open, Tone::Warning)
        } else {
            (r.state_waiting, Tone::Warning)
        };
        let due = match staff.due_date.as_str() {
            "" => None,
            day if staff.overdue => Some(r.was_due(day)),
            day if is_done => Some(r.next_due(day)),
            day => Some(r.due(day)),
        };
        let [confirmed, open, waiting] =
            [staff.confirmed_count, staff.open_count, staff.waiting_count]
                .map(|count| language.number(count));
        let counts = r.counts(&confirmed, &open, &waiting);
        Ok(Self {
            state: Tag::new(state, tone),
            is_wanted: !staff.due_date.is_empty() || staff.waiting_count > 0,
            unconfirmed: staff.open_count.saturating_add(staff.waiting_count),
            tone,
            summary: language.sentences(&Vec::from_iter(due.into_iter().chain([counts]))),
            is_done,
        })
    }
}
