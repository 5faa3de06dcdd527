//! Timing of logins with a password and a one-time code.

use domain::auth::factor::Method;
use proto::account::v1::AccountClass;
use proto::auth::v1::verify_factor_request::Factor;
use tests::cluster::refused;
use tests::{Cluster, Person};

use crate::login::{LoginMethod, begin, locked, new_address, tries_between_delays, verify};
use crate::{ResponseTimes, TRIES_PER_ACCOUNT, email, import, order};

/// Wrong codes per account, a little below the number that disables the channel.
const CODES_PER_ACCOUNT: usize = 90;
/// The number of locked accounts for each of the two kinds of attempt on them.
const LOCKED: usize = 4;

const UNKNOWN: usize = 0;
const WRONG_PASSWORD: usize = 1;
const WRONG_CODE: usize = 2;
const LOCKED_WRONG_PASSWORD: usize = 3;
const LOCKED_RIGHT_PASSWORD: usize = 4;
const KINDS: [&str; 5] = [
    "unknown user id",
    "wrong password",
    "wrong code",
    "locked account",
    "locked, right password",
];

/// Accounts that have set up an authenticator app.
pub(crate) struct People {
    /// Accounts for attempts with a wrong password.
    pub(crate) known: Vec<&'static Person>,
    /// Accounts for attempts with a wrong code.
    guessed: Vec<&'static Person>,
    /// Accounts whose password is locked.
    pub(crate) locked: Vec<&'static Person>,
}

/// Imports `count` accounts, and sets up an authenticator app for each.
async fn with_apps(cluster: &Cluster, letter: char, count: usize) -> Vec<&'static Person> {
    let ids = (0..count).map(|number| format!("O{letter}N{number:04}"));
    let ids: Vec<String> = ids.collect();
    import(cluster, &ids, true).await;
    let mut people = Vec::with_capacity(count);
    for id in ids {
        let email = Some(&*email(&id).leak());
        // Leaked because the accounts are needed until the process ends.
        let person: &'static Person = Box::leak(Box::new(Person {
            id: id.leak(),
            participant: "C00001",
            class: AccountClass::User,
            email,
            card: None,
        }));
        cluster.sets_up_app(person).await;
        people.push(person);
    }
    people
}

/// Returns the user id, the client address and the password for a round.
fn target(people: &People, kind: usize, round: usize) -> (String, String, &'static str) {
    let right = matches!(kind, WRONG_CODE | LOCKED_RIGHT_PASSWORD);
    let (some, others) = people.locked.split_at(LOCKED);
    let from = new_address(round);
    let (user_id, from) = match kind {
        UNKNOWN => (format!("OUN{:04}", round / TRIES_PER_ACCOUNT), from),
        WRONG_PASSWORD => (people.known[round / TRIES_PER_ACCOUNT].id.to_owned(), from),
        WRONG_CODE => (
            people.guessed[round / CODES_PER_ACCOUNT].id.to_owned(),
            from,
        ),
        LOCKED_WRONG_PASSWORD => locked(some, round),
        _ => locked(others, round),
    };
    (user_id, from, LoginMethod::Code.password(right))
}

/// Measures both calls of a login, for each kind of attempt.
pub(crate) async fn measure(cluster: &Cluster, tries: usize) -> (Vec<ResponseTimes>, People) {
    let people = People {
        known: with_apps(cluster, 'W', tries.div_ceil(TRIES_PER_ACCOUNT)).await,
        guessed: with_apps(cluster, 'C', tries.div_ceil(CODES_PER_ACCOUNT)).await,
        locked: with_apps(cluster, 'L', 2 * LOCKED).await,
    };
    cluster.lock(&people.locked, Method::Otp).await;
    let mut first = ResponseTimes::new("BeginLogin, by one-time code", &KINDS);
    let mut second = ResponseTimes::new("VerifyFactor, by one-time code", &KINDS);
    for round in 0..tries {
        if round.is_multiple_of(tries_between_delays(LOCKED)) {
            cluster.skip_login_delays().await;
        }
        for kind in order(round, KINDS.len()) {
            let (user_id, from, password) = target(&people, kind, round);
            let (begun, took) =
                begin(cluster, LoginMethod::Code, (&user_id, password), &from).await;
            first.record(kind, took);
            let code = Factor::Code("000000".to_owned());
            let (ended, took) = verify(cluster, &begun.login_id, code, &from).await;
            assert_eq!(refused(ended), "CREDENTIALS_REJECTED");
            second.record(kind, took);
        }
    }
    (vec![first, second], people)
}
