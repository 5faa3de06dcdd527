//! Measures how performance scales with the number of accounts, on one node per centre.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use domain::apply::outcome;
use domain::directory::account;

use crate::harness::until;
use crate::resident;
use crate::world::{World, account, proposal};

const WRITERS: u32 = 64;
/// A counter that makes every change unique.
static NEXT: AtomicU32 = AtomicU32::new(0);

/// Changes account titles until `stop` is set, and returns the sorted latencies.
pub(crate) async fn run_writers(
    world: &World,
    accounts: u32,
    stop: Arc<AtomicBool>,
) -> Vec<Duration> {
    let line = world.cluster.main(1);
    let writers = (0..WRITERS).map(|_| {
        let (line, stop) = (line.clone(), Arc::clone(&stop));
        tokio::spawn(async move {
            let mut took = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let number = NEXT.fetch_add(1, Ordering::Relaxed);
                let command = domain::Command::Account(account::Command::SetTitle {
                    // Spread the changes over all accounts, as real traffic does.
                    account: account(number.wrapping_mul(7_919) % accounts).id,
                    token: None,
                    title: format!("Person {number} anew"),
                    seen: None,
                });
                let began = Instant::now();
                let outcome = line.propose(proposal("op1", command)).await.unwrap();
                took.push(began.elapsed());
                assert!(
                    matches!(outcome.result, outcome::Result::Done(_)),
                    "{outcome:?}"
                );
            }
            took
        })
    });
    let writers: Vec<_> = writers.collect();
    let mut all = Vec::new();
    for writer in writers {
        all.extend(writer.await.unwrap());
    }
    all.sort_unstable();
    all
}

pub(crate) fn print_latencies(label: &str, took: &[Duration], lasted: Duration) {
    let at = |part: usize| took[(took.len() - 1) * part / 100].as_secs_f64() * 1_000.0;
    println!(
        "  {label}: {:.0} a second, median {:.1} ms, 99 % {:.1} ms, worst {:.1} ms",
        took.len() as f64 / lasted.as_secs_f64(),
        at(50),
        at(99),
        at(100)
    );
}

async fn measure_throughput(world: &World, accounts: u32, duration: Duration, label: &str) {
    let stop = Arc::new(AtomicBool::new(false));
    let stopper = {
        let stop = Arc::clone(&stop);
        tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            stop.store(true, Ordering::Relaxed);
        })
    };
    let began = Instant::now();
    let took = run_writers(world, accounts, stop).await;
    stopper.await.unwrap();
    print_latencies(label, &took, began.elapsed());
}

/// Prints the write throughput for each number of accounts in `sizes`.
pub(crate) async fn flat(sizes: &[u32], duration: Duration) {
    println!("one node in each centre, changes by {WRITERS} writers");
    for accounts in sizes {
        let world = Box::pin(World::with(1, *accounts)).await;
        measure_throughput(&world, *accounts, duration, &format!("{accounts} accounts")).await;
    }
}

/// Resets this process's peak memory counter (`clear_refs` in `proc(5)`).
fn reset_peak() {
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
}

/// The peak resident memory since the last reset, in bytes.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kibibytes: u64 = line.unwrap().trim_end_matches("kB").trim().parse().unwrap();
    kibibytes << 10
}

/// Measures write latency and memory while a snapshot is taken.
async fn during_a_snapshot(world: &World, accounts: u32) {
    let line = world.cluster.main(1);
    let applied = line.applied().borrow().map_or(0, |at| at.index);
    let stop = Arc::new(AtomicBool::new(false));
    let stopper = {
        let (line, stop) = (line.clone(), Arc::clone(&stop));
        tokio::spawn(async move {
            line.trigger_snapshot().await.unwrap();
            while line.snapshot_index() < Some(applied) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            stop.store(true, Ordering::Relaxed);
        })
    };
    let before = resident();
    reset_peak();
    let began = Instant::now();
    let took = run_writers(world, accounts, stop).await;
    stopper.await.unwrap();
    let lasted = began.elapsed();
    print_latencies("changes while a snapshot is taken", &took, lasted);
    println!(
        "  the snapshot took {:.1} s; both nodes together had {} MiB before it and {} MiB at most",
        lasted.as_secs_f64(),
        before >> 20,
        peak() >> 20
    );
}

/// Runs all measurements. Each throughput measurement runs for `duration`.
pub(crate) async fn measure(accounts: u32, duration: Duration) {
    println!("one node in each centre, {accounts} accounts with a card and its password");
    let began = Instant::now();
    let mut world = World::with(1, accounts).await;
    let took = began.elapsed().as_secs_f64();
    println!(
        "  imported and at both nodes after {took:.1} s, {:.0} accounts a second",
        f64::from(accounts) / took
    );
    measure_throughput(&world, accounts, duration, "changes by 64 writers").await;
    during_a_snapshot(&world, accounts).await;
    measure_throughput(&world, accounts, duration, "changes after it").await;

    let entries = world.cluster.main(1).applied().borrow().unwrap().index;
    let snapshot = world.cluster.main(1).snapshot_index().unwrap_or(0);
    world.cluster.stop(1).await;
    let began = Instant::now();
    world.cluster.start(1).await;
    let opened = began.elapsed().as_secs_f64();
    until("the node has all again and leads", async || {
        let main = world.cluster.main(1);
        let applied = main.applied().borrow().map_or(0, |at| at.index);
        main.is_leader() && applied >= entries
    })
    .await;
    println!(
        "  a restart: open after {opened:.1} s, leads after {:.1} s, with {} entries after the snapshot",
        began.elapsed().as_secs_f64(),
        entries - snapshot
    );

    let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
    let (entry, runs) = world.open().await;
    let (finalised, gone) = world.roll_over().await;
    println!(
        "  session at the secondary: entry {:.0} ms, branch runs {:.0} ms; rollover: entry {:.0} ms, branch gone {:.0} ms",
        ms(entry),
        ms(runs),
        ms(finalised),
        ms(gone)
    );
}
