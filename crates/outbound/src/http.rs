//! One HTTP/1.1 request to a server outside the cluster, on a connection of its own.
//!
//! No redirect is followed and no proxy is used. The caller limits the time and the response's body.

use std::io;

use axum::body::Body;
use http::header::{CONNECTION, HOST, USER_AGENT};
use http::uri::Scheme;
use http::{Method, Request, Response, Uri};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

const HEAD_BYTES_MAX: usize = 64 * 1024;

/// Runs the TLS handshake if the URL is `https`.
pub async fn secure(
    socket: TcpStream,
    url: &Uri,
    tls: &TlsConnector,
) -> io::Result<Either<TcpStream, Box<TlsStream<TcpStream>>>> {
    if url.scheme() != Some(&Scheme::HTTPS) {
        return Ok(Either::Left(socket));
    }
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = tls.connect(name, socket).await?;
    Ok(Either::Right(Box::new(stream)))
}

/// Starts a request for an absolute URL.
pub fn request(method: Method, url: &Uri) -> http::request::Builder {
    let query = url.query().map(|query| format!("?{query}"));
    Request::builder()
        .method(method)
        .uri(format!("{}{}", url.path(), query.unwrap_or_default()))
        .header(HOST, url.authority().map_or("", |host| host.as_str()))
        .header(USER_AGENT, "tidemark")
        .header(CONNECTION, "close")
}

/// Sends the request, and keeps the connection open until `read` has finished with the response.
pub async fn exchange<F: Future>(
    connection: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<impl Into<Body>>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, hyper::Error> {
    let request: Request<Body> = request.map(Into::into);
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .handshake(TokioIo::new(connection))
        .await?;
    let response = async move {
        let response = sender.send_request(request).await?;
        Ok::<_, hyper::Error>(read(response).await)
    };
    let drive = async move {
        // When the connection ends, let `response` finish. It may still have buffered data to read,
        // and it reports any failure itself.
        let _ended = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        result = response => result,
        never = drive => never,
    }
}
