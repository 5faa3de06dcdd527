//! Reports a service's state to systemd (`Type=notify`).

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// A state that the service manager tracks.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ServiceState {
    /// The listeners are bound, or a reload has ended.
    Ready,
    /// A reload has begun.
    Reloading,
    /// The shutdown has begun.
    Stopping,
}

/// Sends the state to `NOTIFY_SOCKET`, if that is set. A failure is only logged.
pub(crate) fn notify(state: ServiceState) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return;
    };
    let message = match state {
        ServiceState::Ready => "READY=1".to_owned(),
        // `Type=notify-reload` uses the time to match this message to its reload request.
        ServiceState::Reloading => format!("RELOADING=1\nMONOTONIC_USEC={}", monotonic_us()),
        ServiceState::Stopping => "STOPPING=1".to_owned(),
    };
    if let Err(error) = send(&socket, &message) {
        let (socket, message) = (socket.display(), message.replace('\n', " "));
        tracing::warn!("cannot send {message} to NOTIFY_SOCKET {socket}: {error}");
    }
}

/// `CLOCK_MONOTONIC` in microseconds. `Instant` does not expose its value.
fn monotonic_us() -> i128 {
    let now = clock_gettime(ClockId::Monotonic);
    i128::from(now.tv_sec) * 1_000_000 + i128::from(now.tv_nsec) / 1_000
}

fn send(name: &OsStr, message: &str) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.send_to_addr(message.as_bytes(), &address(name)?)?;
    Ok(())
}

/// A path, or an abstract name after `@`.
fn address(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}
