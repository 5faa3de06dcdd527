//! A TCP port that is bound early in a node's start-up, but listens only once the node can serve.
//!
//! If the socket listened earlier, callers would wait in its backlog while the node loads its data.
//! A refused connection instead makes them try the next node at once.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

use super::Error;

/// The maximum number of connections waiting to be accepted.
const BACKLOG: u32 = 1024;

/// A bound port that refuses connections.
#[derive(Debug)]
pub(crate) struct Port {
    socket: TcpSocket,
    address: SocketAddr,
}

impl Port {
    /// Binds the address. Port 0 selects any free port.
    pub(crate) fn reserve(address: SocketAddr) -> io::Result<Self> {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // Try without SO_REUSEADDR first, because it would let another socket bind the port before
        // this one listens. It is needed only if the previous process's connections are still in
        // TIME_WAIT.
        if socket.bind(address).is_err() {
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
        }
        let address = socket.local_addr()?;
        Ok(Self { socket, address })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts to accept connections.
    pub(crate) fn listen(self) -> Result<TcpListener, Error> {
        let Self { socket, address } = self;
        // Set SO_REUSEADDR now, so that accepted connections inherit it. Otherwise their TIME_WAIT
        // state would keep a restarted node from binding the port.
        socket
            .set_reuseaddr(true)
            .and_then(|()| socket.listen(BACKLOG))
            .map_err(|source| Error::Listen { address, source })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpStream;

    use super::*;

    fn any_port() -> Port {
        Port::reserve("127.0.0.1:0".parse().unwrap()).unwrap()
    }

    #[tokio::test]
    async fn reserved_port_cannot_be_bound_again_and_refuses_connections_until_it_listens() {
        let port = any_port();
        let address = port.address();
        let second = Port::reserve(address).unwrap_err();
        assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
        let early = TcpStream::connect(address).await.unwrap_err();
        assert_eq!(early.kind(), io::ErrorKind::ConnectionRefused);

        let _listener = port.listen().unwrap();
        TcpStream::connect(address).await.unwrap();
    }

    #[tokio::test]
    async fn port_can_be_bound_again_while_old_connections_are_in_time_wait() {
        let port = any_port();
        let address = port.address();
        let listener = port.listen().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        // The side that closes first enters TIME_WAIT.
        drop(listener.accept().await.unwrap());
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        drop((client, listener));

        Port::reserve(address).unwrap().listen().unwrap();
    }
}
