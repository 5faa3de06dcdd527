//! Loopback addresses and ports that tests running in parallel do not take from each other.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::sync::Mutex;

/// The ports for fixed ranges. They are below the operating system's ephemeral range.
const PORTS: std::ops::Range<u32> = 10_000..32_000;
/// The number of ports in one range, which is enough for one cluster.
const PORTS_PER_RANGE: u32 = 64;

/// This process's two loopback addresses, one per centre. No other test uses them, so a node's
/// ports stay free while it is stopped.
#[must_use]
pub fn loopbacks() -> [IpAddr; 2] {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    [64, 128].map(|group| Ipv4Addr::new(127, group + high % 64, middle, low).into())
}

/// Returns a free port on this process's first loopback address. Never returns a port twice.
///
/// # Panics
/// If no port is free.
#[must_use]
pub fn free_address() -> SocketAddr {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let [ip, _] = loopbacks();
    loop {
        let address = TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap();
        // The OS can return a port again that was assigned to a node but is not bound yet.
        if GIVEN.lock().unwrap().insert(address.port()) {
            return address;
        }
    }
}

/// Returns the first port of a free range on 127.0.0.1, for `tidemark init --port`. The search
/// starts at a random range, so that parallel tests rarely collide.
///
/// # Panics
/// If no range is free.
#[must_use]
pub fn free_ports() -> u32 {
    let ranges = (PORTS.end - PORTS.start) / PORTS_PER_RANGE;
    let random = uuid::Uuid::new_v4().as_u128();
    let first = u32::try_from(random % u128::from(ranges)).unwrap();
    (0..ranges)
        .map(|step| PORTS.start + (first + step) % ranges * PORTS_PER_RANGE)
        .find(|base| {
            (*base..base + PORTS_PER_RANGE).all(|port| {
                let port = u16::try_from(port).unwrap();
                TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
            })
        })
        .expect("free ports")
}
