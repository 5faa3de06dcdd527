//! TCP connections to the mail server.

use std::io;
use std::time::Duration;

use rustls_pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};

use crate::mail::{DeliveryError, DeliveryStep, FailureCause};

/// How many of the host's addresses are tried.
const ADDRESSES_MAX: usize = 4;

/// Runs the I/O of one step with a timeout.
pub(super) async fn run_step<T>(
    step: DeliveryStep,
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, DeliveryError> {
    match tokio::time::timeout(timeout, work).await {
        Ok(result) => result.map_err(|error| step.failed_io(&error)),
        Err(_) => Err(step.failed(FailureCause::Timeout)),
    }
}

/// Tries each address with its own timeout, so that a dead address does not block the others.
pub(super) async fn connect(
    host: &ServerName<'static>,
    port: u16,
    timeout: Duration,
) -> Result<TcpStream, DeliveryError> {
    let step = DeliveryStep::Connect;
    let lookup = lookup_host((host.to_str().into_owned(), port));
    let addresses = run_step(step, timeout, lookup).await?;
    let mut failure = step.failed(FailureCause::Io("the host has no address".to_owned()));
    for address in addresses.take(ADDRESSES_MAX) {
        let connect = async {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            Ok(socket)
        };
        match run_step(step, timeout, connect).await {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
