//! Tests that the account index follows the state exactly, and frees its memory.

use std::collections::BTreeMap;

use domain::directory::account::{Account, Class, Status};
use domain::{AccountId, Row, UnixMs};

use super::*;

fn firm(number: u64) -> ParticipantId {
    ParticipantId::parse(&format!("C{number}")).unwrap()
}

/// A state with 300 accounts. The variants differ in which accounts exist, and in the firm, name
/// and last login of some.
fn state(variant: u64) -> State {
    let account = |number: u64| {
        let value = number + variant * u64::from(number.is_multiple_of(7));
        Row::Account(Box::new(Account {
            id: AccountId::parse(&format!("U{number}")).unwrap(),
            participant: firm(value % 2),
            class: Class::User,
            title: format!("Name {}", value % 13),
            email: None,
            status: Status::Active,
            card: None,
            otp: None,
            attempts: BTreeMap::new(),
            passwords_set: 0,
            last_login: Some(UnixMs(value % 17)),
            usage: Default::default(),
            taken_at: None,
            leaving: None,
            last_counters: None,
            lost: Default::default(),
            suspensions: Vec::new(),
            import: None,
            review: None,
            refused_passwords: Vec::new(),
            transfer: None,
            methods: Default::default(),
            subject: None,
            roles: Default::default(),
            keys: None,
        }))
    };
    let header = Row::Header(Box::new(State::unfounded().header().clone()));
    let accounts = (variant * 5..variant * 5 + 300).map(account);
    State::from_rows(accounts.chain([header])).unwrap()
}

#[test]
fn updated_roster_equals_a_new_one_whichever_state_comes_next() {
    let mut rosters = Rosters::default();
    for variant in [0, 1, 4, 2, 2, 0] {
        let state = state(variant);
        for firm in [firm(0), firm(1)] {
            let built = Roster::build(&state, &firm);
            rosters.read(&state, &firm, |roster| assert_eq!(*roster, built));
        }
    }
}

#[test]
fn search_selects_accounts_with_a_passkey_or_without() {
    let holder = crate::convert::authenticator::tests::account_with_passkey();
    let other = Account {
        id: AccountId::parse("U2").unwrap(),
        otp: None,
        ..holder.clone()
    };
    let header = Row::Header(Box::new(State::unfounded().header().clone()));
    let accounts = [holder, other].map(|one| Row::Account(Box::new(one)));
    let state = State::from_rows(accounts.into_iter().chain([header])).unwrap();
    let roster = Roster::build(&state, &firm(1));
    let found = |has_passkey: Option<bool>| {
        let (ids, _) = roster.search(
            &state,
            UnixMs(0),
            &Search {
                query: String::new(),
                class: None,
                unused_since: None,
                only_warned: false,
                status: Default::default(),
                stages: Vec::new(),
                role: None,
                has_passkey,
                order: Default::default(),
                descending: false,
                page: 0..10,
            },
        );
        ids.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(found(Some(true)), ["U1"]);
    assert_eq!(found(Some(false)), ["U2"]);
    assert_eq!(found(None), ["U1", "U2"]);
}

#[test]
fn search_ignores_a_comma() {
    let roster = Roster::build(&state(0), &firm(0));
    let total = |query: &str| {
        let search = Search {
            query: query.to_owned(),
            class: None,
            unused_since: None,
            only_warned: false,
            status: Default::default(),
            stages: Vec::new(),
            role: None,
            has_passkey: None,
            order: Default::default(),
            descending: false,
            page: 0..10,
        };
        roster.search(&state(0), UnixMs(0), &search).1
    };
    assert_ne!(total("12, Name"), 0);
    assert_eq!(total("12, Name"), total("Name 12"));
}

#[test]
fn least_recently_read_firm_is_evicted() {
    let (mut rosters, state) = (Rosters::default(), state(0));
    for number in (0..).take(FIRMS_MAX + 1) {
        rosters.read(&state, &firm(number), |_| ());
        rosters.read(&state, &firm(0), |_| ());
    }
    let is_kept = |number| rosters.firms.iter().any(|(id, _)| *id == firm(number));
    assert_eq!((is_kept(0), is_kept(1), is_kept(2)), (true, false, true));
}

#[tokio::test(start_paused = true)]
async fn idle_index_releases_its_snapshot() {
    let (index, state) = (AccountIndex::default(), Arc::new(state(0)));
    for _ in 0..2 {
        index.read(&state, &firm(0), |_| ()).await.unwrap();
        tokio::time::sleep(IDLE_MAX * 3 / 2).await;
        assert!(index.0.lock().await.snapshot.is_some());
        tokio::time::sleep(IDLE_MAX).await;
        let rosters = index.0.lock().await;
        assert!(rosters.snapshot.is_none() && rosters.firms.is_empty());
    }
}
