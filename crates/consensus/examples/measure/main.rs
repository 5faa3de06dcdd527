//! Measures what `docs/operate/performance.md` states about lines: six nodes in two centres in this
//! process, real sockets on loopback, real disks.
//!
//! ```text
//! cargo run --release --package consensus --example measure
//! cargo run --release --package consensus --example measure -- large [ACCOUNTS [SECONDS]]
//! cargo run --release --package consensus --example measure -- flat
//! cargo run --release --package consensus --example measure -- disk [CHANGES]
//! cargo run --package consensus --example measure -- short
//! ```
//!
//! With `large`, one node in each centre and a million accounts, or as many as are said, and ten
//! seconds for each figure. With `flat`, changes a second by the number of accounts; with `disk`, what
//! a million changes leave on it. With `short`, all of it with few accounts: that it works.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::wildcard_enum_match_arm,
    clippy::cast_precision_loss,
    reason = "a measurement prints what it measured and fails loudly"
)]

mod disk;
#[path = "../../tests/all/harness/mod.rs"]
mod harness;
mod large;
mod world;

use std::time::{Duration, Instant};

use domain::apply::{apply, outcome};
use domain::auth::factor::{Channel, Otp};
use domain::directory::account;
use domain::{Actor, Ciphertext, LineId, LogId, OperatorId, Row, State};
use harness::{Cluster, signed};
use world::{TWENTY, World, account, imports, proposal};

/// The same allocator as in the `tidemark` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const WRITERS: u32 = 64;
const WRITES_EACH: u32 = 50;

async fn sessions(sizes: &[u32]) {
    println!("session at the secondary, six nodes, milliseconds");
    println!("accounts  open: entry  open: branch runs  rollover: entry  rollover: branch gone");
    for accounts in sizes {
        let world = Box::pin(World::with(3, *accounts)).await;
        let (entry, runs) = world.open().await;
        let (finalised, gone) = world.roll_over().await;
        let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
        println!(
            "{accounts:>8}  {:>11.1}  {:>17.1}  {:>15.1}  {:>21.1}",
            ms(entry),
            ms(runs),
            ms(finalised),
            ms(gone)
        );
    }
}

async fn syncs() {
    let world = Box::pin(World::with(3, WRITERS * WRITES_EACH)).await;
    let leader = world.cluster.wait_leader().await;
    let line = world.cluster.main(leader);
    let before = world.cluster.node(leader).syncs();
    let began = Instant::now();
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let line = line.clone();
            tokio::spawn(async move {
                for write in 0..WRITES_EACH {
                    let id = account(writer * WRITES_EACH + write).id;
                    let command = domain::Command::Account(account::Command::Suspend {
                        account: id,
                        token: None,
                        reason: "measured".to_owned(),
                    });
                    line.propose(proposal("op1", command)).await.unwrap();
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    let took = began.elapsed().as_secs_f64();
    let changes = f64::from(WRITERS * WRITES_EACH);
    let synced = world.cluster.node(leader).syncs() - before;
    println!("committed changes with {WRITERS} concurrent writers at the leader's node");
    println!("changes {changes}, changes a second {:.0}", changes / took);
    println!(
        "log syncs on the leader {synced}, for each change {:.4}",
        synced as f64 / changes
    );
}

/// This process's resident memory, in bytes.
fn resident() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = statm.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4_096
}

/// The growth of resident memory per account, in bytes. Zero if the memory has shrunk.
fn growth_per_account(before: u64, accounts: u32) -> u64 {
    resident().saturating_sub(before) / u64::from(accounts)
}

/// Replaces an account's card with an authenticator app. Other rows are returned unchanged.
fn with_authenticator(mut row: Row) -> Row {
    if let Row::Account(person) = &mut row {
        person.otp = person.card.take().map(|card| {
            let seed = Ciphertext {
                key: 1,
                nonce: [0; 12],
                bytes: vec![0; 36],
            };
            Box::new(Otp {
                password: card.password,
                channel: Channel::Authenticator { seed, last_step: 0 },
                failures: 0,
                initiated_at: TWENTY,
                changed_at: TWENTY,
                reset: None,
                spent_steps: None,
                inventory: Default::default(),
            })
        });
    }
    row
}

/// Prints the memory per account, and the extra cost of a branch that changes a tenth of them.
fn memory(accounts: u32) {
    let mut state = State::unfounded();
    let mut at = LogId::default();
    let mut envelope = |state: &mut State, operator: &str, command| {
        at.index += 1;
        let envelope = domain::Envelope {
            at: TWENTY,
            actor: match command {
                domain::Command::Cluster(_) => Actor::Node(domain::NodeId(1)),
                _ => Actor::Operator(OperatorId::parse(operator).unwrap()),
            },
            line: LineId::Main,
            request: None,
            command: signed(state, at.index - 1, operator, command),
            address: None,
        };
        let applied = apply(state, &LineId::Main, at, &envelope);
        assert!(matches!(applied.outcome.result, outcome::Result::Done(_)));
    };
    let founding = tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(Cluster::six())
        .founding;
    envelope(
        &mut state,
        "",
        domain::Command::Cluster(domain::topology::cluster::Command::Found(Box::new(
            founding,
        ))),
    );
    let before = resident();
    for (approve, entries) in imports(accounts) {
        for operator in ["op1", "op2"] {
            envelope(&mut state, operator, approve.clone());
        }
        for command in entries {
            envelope(&mut state, "op1", command);
        }
    }
    let each = growth_per_account(before, accounts);
    println!(
        "memory for an account with card, password and e-mail, at {} accounts: {each} bytes",
        state.accounts_count()
    );
    let (before, mut branch) = (resident(), state.clone());
    for number in (0..accounts).step_by(10) {
        let command = domain::Command::Account(account::Command::Suspend {
            account: account(number).id,
            token: None,
            reason: "measured".to_owned(),
        });
        envelope(&mut branch, "op1", command);
    }
    let more = growth_per_account(before, accounts);
    println!("  with a copy in which a tenth was suspended: {more} bytes more");
    let before = resident();
    let restored = State::from_rows(state.rows().map(with_authenticator)).unwrap();
    let each = growth_per_account(before, accounts);
    println!(
        "  with password, authenticator and e-mail, as a restart brings {} back: {each} bytes",
        restored.accounts_count()
    );
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |position: usize, default: u32| {
        let argument = arguments.get(position);
        argument.map_or(default, |text| text.parse().unwrap())
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    match arguments.first().map(String::as_str) {
        Some("memory") => memory(number(1, 1_000_000)),
        Some("large") => {
            let accounts = number(1, 1_000_000);
            // Use a separate process, so that leftover memory does not distort later measurements.
            let itself = std::env::current_exe().unwrap();
            let alone = std::process::Command::new(itself)
                .args(["memory", &accounts.to_string()])
                .status();
            assert!(alone.unwrap().success());
            let duration = Duration::from_secs(number(2, 10).into());
            runtime.block_on(large::measure(accounts, duration));
        }
        Some("flat") => {
            let sizes = [100, 10_000, 1_000_000];
            runtime.block_on(large::flat(&sizes, Duration::from_secs(10)));
        }
        Some("disk") => runtime.block_on(disk::measure(10_000, number(1, 1_000_000).into())),
        Some("short") => {
            memory(1_000);
            runtime.block_on(disk::measure(100, 1_000));
            runtime.block_on(sessions(&[100]));
            runtime.block_on(large::measure(1_000, Duration::from_secs(1)));
        }
        _ => {
            memory(100_000);
            runtime.block_on(syncs());
            runtime.block_on(sessions(&[100, 100_000, 100, 100_000]));
        }
    }
}
