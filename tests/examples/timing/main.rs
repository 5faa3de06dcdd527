//! Tests whether response times reveal that an account exists, is suspended or is locked (S23).
//!
//! `cargo run --release -p tests --example timing -- [TRIES] [--assert]` interleaves card logins,
//! OTP logins and activation requests of each kind against six nodes, at the production hashing
//! cost. For each pair of kinds it prints the AUC: the probability that timing tells them apart.
//! With `--assert`, it exits with 1 if an AUC is outside 0.45 to 0.55.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a benchmark may fail loudly, and prints"
)]

mod activation;
mod card;
mod code;
mod login;

use std::process::ExitCode;
use std::time::Duration;

use credential::password::phc::Params;
use domain::Digest;
use domain::directory::account::IMPORT_ROWS_MAX;
use proto::account::v1::AccountClass;
use proto::admin::v1::AccountRow;
use tests::Cluster;
use tests::cast::CARD;
use tests::cluster::TIMETABLE;
use tests::import::verifier;

/// The default number of attempts of each kind.
const TRIES: usize = 1_000;
/// Attempts per account, a little below the number that triggers a delay.
const TRIES_PER_ACCOUNT: usize = 8;
/// The acceptable range of the AUC.
const AUC_BOUNDS: [f64; 2] = [0.45, 0.55];

/// The response times of one RPC, by kind of attempt.
struct ResponseTimes {
    rpc: &'static str,
    kinds: Vec<(&'static str, Vec<Duration>)>,
}

impl ResponseTimes {
    fn new(rpc: &'static str, kinds: &[&'static str]) -> Self {
        Self {
            rpc,
            kinds: kinds.iter().map(|kind| (*kind, Vec::new())).collect(),
        }
    }

    fn record(&mut self, kind: usize, took: Duration) {
        self.kinds[kind].1.push(took);
    }

    /// Prints the results, and returns whether every pair's AUC is within `AUC_BOUNDS`.
    fn report(&self) -> bool {
        println!(
            "responses to {}, {} tries of each kind, interleaved",
            self.rpc,
            self.kinds[0].1.len()
        );
        for (kind, times) in &self.kinds {
            println!("{kind:<26} median {:?}", median(times));
        }
        let mut within = true;
        for (at, (one, times)) in self.kinds.iter().enumerate() {
            for (other, others) in &self.kinds[at + 1..] {
                let found = auc(times, others);
                let good = (AUC_BOUNDS[0]..=AUC_BOUNDS[1]).contains(&found);
                within &= good;
                let mark = if good { ' ' } else { '!' };
                println!("AUC {found:.3}{mark} {one} against {other}");
            }
        }
        within
    }
}

/// Shuffles the kinds for a round. A node's work after one response delays the next, so no kind may
/// follow any other more often.
fn order(round: usize, kinds: usize) -> Vec<usize> {
    let hash = Digest::of("order", &[&round.to_le_bytes()]);
    let mut order: Vec<usize> = (0..kinds).collect();
    for (last, chance) in (1..kinds).rev().zip(hash.0.chunks(4)) {
        let chance = chance
            .iter()
            .fold(0, |sum: usize, byte| sum * 256 + usize::from(*byte));
        order.swap(last, chance % (last + 1));
    }
    order
}

/// The share of pairs in which the time from `one` is longer. A tie counts as a half.
fn auc(one: &[Duration], other: &[Duration]) -> f64 {
    let mut wins = 0.0;
    for a in one {
        for b in other {
            wins += match a.cmp(b) {
                std::cmp::Ordering::Greater => 1.0,
                std::cmp::Ordering::Equal => 0.5,
                std::cmp::Ordering::Less => 0.0,
            };
        }
    }
    let pairs = one.len() * other.len();
    wins / f64::from(u32::try_from(pairs).unwrap())
}

fn median(times: &[Duration]) -> Duration {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}

/// The e-mail address of a generated account.
fn email(user_id: &str) -> String {
    format!("{}@harbour.example", user_id.to_lowercase())
}

/// Imports users with a card each and, optionally, an e-mail address.
async fn import(cluster: &Cluster, user_ids: &[String], with_email: bool) {
    let verifier = verifier(CARD, cluster.params());
    let row = |user_id: &String| AccountRow {
        line: 1,
        user_id: user_id.clone(),
        participant_id: "C00001".to_owned(),
        account_class: AccountClass::User.into(),
        title: "Somebody".to_owned(),
        email: if with_email {
            email(user_id)
        } else {
            String::new()
        },
        card_number: format!("K{user_id}"),
        card_verifier: verifier.clone(),
        roles: Vec::new(),
        ..AccountRow::default()
    };
    for part in user_ids.chunks(IMPORT_ROWS_MAX) {
        cluster
            .imports(Vec::new(), part.iter().map(row).collect())
            .await;
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let asserts = arguments.iter().any(|word| word == "--assert");
    let tries = arguments.iter().find(|word| !word.starts_with("--"));
    let tries = tries.map_or(TRIES, |text| text.parse().unwrap());
    assert!(tries > 0, "TRIES must be at least 1");

    let cluster = Box::pin(Cluster::with_cost(TIMETABLE, Params::STANDARD)).await;
    // Use business days, whose sessions are long enough for the delays of locked accounts.
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.serves_at("2023-06-12 08:00").await;
    let mut timings = card::measure(&cluster, tries).await;
    cluster.shut_at("2023-06-12 20:01").await;
    cluster.serves_at("2023-06-13 08:00").await;
    // Move past the session's opening minute, whose TOTP codes are rejected as possible replays.
    cluster.serves_at("2023-06-13 08:05").await;
    let (by_code, people) = code::measure(&cluster, tries).await;
    timings.extend(by_code);
    timings.push(activation::measure(&cluster, tries, &people).await);
    cluster.end().await;
    let outside = timings.iter().filter(|timings| !timings.report()).count();
    if asserts && outside > 0 {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
