//! Tests downloads from a scripted server on loopback.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\n";

/// Downloads from a server that sends `start`, and then `repeated` until the client hangs up.
async fn download(start: String, repeated: Vec<u8>, pause: Duration) -> Result<Vec<u8>, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move {
        let mut socket = BufReader::new(listener.accept().await.unwrap().0);
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            assert!(socket.read_line(&mut request).await.unwrap() > 0);
        }
        let mut sent = socket.write_all(start.as_bytes()).await;
        while sent.is_ok() && !repeated.is_empty() {
            tokio::time::sleep(pause).await;
            sent = socket.write_all(&repeated).await;
        }
        request
    });
    let url = ListUrl::try_from(format!("http://{address}/a.crl?b=c")).unwrap();
    let timeout = Duration::from_secs(if pause.is_zero() { 30 } else { 1 });
    let downloader = Downloader::new(RootCertStore::empty(), timeout);
    let result = downloader.get(&url).await;
    let request = server.await.unwrap();
    let expected = format!("GET /a.crl?b=c HTTP/1.1\r\nhost: {address}\r\n");
    assert!(request.starts_with(&expected), "{request}");
    result.map_err(|error| error.to_string())
}

#[tokio::test]
async fn crl_download_reads_fixed_length_chunked_and_close_delimited_bodies() {
    for rest in [
        "Content-Length: 4\r\n\r\nlist",
        "Transfer-Encoding: chunked\r\n\r\n2\r\nli\r\n2\r\nst\r\n0\r\n\r\n",
        "\r\nlist",
    ] {
        let body = download(format!("{OK}{rest}"), Vec::new(), Duration::ZERO).await;
        assert_eq!(body.unwrap(), b"list");
    }
}

#[tokio::test]
async fn bad_http_response_to_a_crl_download_is_rejected_with_the_cause() {
    for (response, cause) in [
        ("HTTP/1.1 404 Not Found\r\n\r\n".to_owned(), "HTTP 404"),
        (
            "HTTP/1.1 302 Found\r\nLocation: /b.crl\r\n\r\n".to_owned(),
            "redirects to \"/b.crl\"",
        ),
        (format!("{OK}Content-Length: 9\r\n\r\nlist"), "incomplete"),
        (format!("{OK}Content-Length: 33554433\r\n\r\n"), "32 MiB"),
        ("220 mail server\r\n".to_owned(), "not HTTP"),
        (String::new(), "incomplete"),
    ] {
        let error = download(response, Vec::new(), Duration::ZERO).await;
        let error = error.unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test]
async fn crl_download_aborts_on_endless_headers_or_an_endless_body() {
    for (start, cause) in [("\r\n", "32 MiB"), ("Server: ", "too large")] {
        let error = download(format!("{OK}{start}"), vec![b'x'; 1 << 20], Duration::ZERO).await;
        let error = error.unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test]
async fn crl_download_times_out_even_if_the_server_keeps_sending_slowly() {
    let pause = Duration::from_millis(50);
    let error = download(format!("{OK}\r\n"), vec![b'x'], pause).await;
    assert!(error.unwrap_err().contains("longer than 1 s"));
}
