//! Finds the people whom a caller to the help desk may be, by their name.

use std::sync::Arc;

use domain::directory::account::{Account, Class};
use domain::{AccountId, ParticipantId, State};
use proto::audit::v1::NameMatch;
use typed_text::search_key;

use crate::convert::status::Refusal;

/// Enough to ask a caller which of them they are, and too few to copy a directory.
const MATCHES_MAX: usize = 20;

/// The people whose names match.
#[derive(Default)]
pub(super) struct NameMatches {
    pub(super) people: Vec<NameMatch>,
    pub(super) has_more: bool,
}

impl NameMatches {
    /// Searches one firm, or all. `shown` is the account that the query names exactly.
    pub(super) async fn find(
        state: &Arc<State>,
        firm: Option<ParticipantId>,
        query: &str,
        shown: Option<AccountId>,
    ) -> Result<Self, Refusal> {
        // `Smith, John` must find John Smith.
        let (state, query) = (Arc::clone(state), search_key(query).replace(',', " "));
        // Names have no index across firms, and reading all would hold up the calls on this thread.
        let search = move || Self::search(&state, firm.as_ref(), &query, shown.as_ref());
        let found = tokio::task::spawn_blocking(search).await;
        found.map_err(Refusal::internal)
    }

    fn search(
        state: &State,
        firm: Option<&ParticipantId>,
        query: &str,
        shown: Option<&AccountId>,
    ) -> Self {
        let words: Vec<&str> = query.split_whitespace().collect();
        let accounts: Box<dyn Iterator<Item = &Account>> = match firm {
            Some(firm) => Box::new(state.accounts_of(firm, &AccountId::first())),
            None => Box::new(state.accounts()),
        };
        let mut people: Vec<_> = accounts
            .filter(|one| one.class != Class::Machine && !one.id.is_canary())
            .filter(|one| shown != Some(&one.id))
            .filter_map(|one| describe_match(state, one, &words))
            .take(MATCHES_MAX + 1)
            .collect();
        let has_more = people.len() > MATCHES_MAX;
        people.truncate(MATCHES_MAX);
        people.sort_by_cached_key(|one| search_key(&one.title));
        Self { people, has_more }
    }
}

/// At least one word must be in the person's own name, so a firm's name alone lists nobody.
fn describe_match(state: &State, account: &Account, words: &[&str]) -> Option<NameMatch> {
    let name = search_key(&account.title);
    if !words.iter().any(|word| name.contains(word)) || state.is_deleted(account) {
        return None;
    }
    let firm = state.firm(&account.participant)?;
    let text = format!(
        "{name}\n{}",
        search_key(&format!("{} {}", firm.title, firm.id))
    );
    words
        .iter()
        .all(|word| text.contains(word))
        .then(|| NameMatch {
            user_id: account.id.to_string(),
            user_name: account.known_name().to_owned(),
            title: account.title.clone(),
            participant_title: firm.title.clone(),
        })
}
