//! Whether the time of an answer tells who exists, is suspended or is locked (S23): interleaved
//! tries of each kind, at what a password costs in service, through the gRPC API of six nodes.
//! `cargo run --release -p tests --example timing -- [TRIES] [--assert]` prints for each pair the
//! chance that a classifier on time tells them apart: of logins by card, of logins by one-time
//! code, and of asking for an activation code. With `--assert` it ends with 1 if one is outside
//! 0.45 to 0.55.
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

/// Tries of each kind, if it is not said.
const TRIES: usize = 1_000;
/// Tries at one account before its guesses are slowed, and a little room.
const TRIES_AN_ACCOUNT: usize = 8;
/// Within which the chance must be.
const AUC_BOUNDS: [f64; 2] = [0.45, 0.55];

/// How long the answers to an rpc took, of each kind of try.
struct Answers {
    rpc: &'static str,
    kinds: Vec<(&'static str, Vec<Duration>)>,
}

impl Answers {
    fn of(rpc: &'static str, kinds: &[&'static str]) -> Self {
        Self {
            rpc,
            kinds: kinds.iter().map(|kind| (*kind, Vec::new())).collect(),
        }
    }

    fn note(&mut self, kind: usize, took: Duration) {
        self.kinds[kind].1.push(took);
    }

    /// Prints what was found; whether each pair is within the bounds.
    fn told(&self) -> bool {
        println!(
            "answers to {}, {} tries of each kind, interleaved",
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

/// The order of a round, drawn so that no kind comes more often after one than after another: what
/// the nodes do after an answer makes the next one wait.
fn order(round: usize, kinds: usize) -> Vec<usize> {
    let drawn = Digest::of("order", &[&round.to_le_bytes()]);
    let mut order: Vec<usize> = (0..kinds).collect();
    for (last, chance) in (1..kinds).rev().zip(drawn.0.chunks(4)) {
        let chance = chance
            .iter()
            .fold(0, |sum: usize, byte| sum * 256 + usize::from(*byte));
        order.swap(last, chance % (last + 1));
    }
    order
}

/// How often a try of the one kind took longer than one of the other, ties as halves.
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

/// The address of an account that is made for this.
fn email(user_id: &str) -> String {
    format!("{}@harbour.example", user_id.to_lowercase())
}

/// Makes users with a card each, and with an address where they are to have one.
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
    assert!(tries > 0, "nothing would be tried");

    let cluster = Box::pin(Cluster::with_cost(TIMETABLE, Params::STANDARD)).await;
    // Ordinary days have the hours that the waits of the locked take.
    cluster.shut_at("2023-06-10 20:01").await;
    cluster.serves_at("2023-06-12 08:00").await;
    let mut answers = card::tried(&cluster, tries).await;
    cluster.shut_at("2023-06-12 20:01").await;
    cluster.serves_at("2023-06-13 08:00").await;
    // What was accepted up to the opening is not accepted again: no code of that minute.
    cluster.serves_at("2023-06-13 08:05").await;
    let (by_code, people) = code::tried(&cluster, tries).await;
    answers.extend(by_code);
    answers.push(activation::tried(&cluster, tries, &people).await);
    cluster.end().await;
    let outside = answers.iter().filter(|answers| !answers.told()).count();
    if asserts && outside > 0 {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
