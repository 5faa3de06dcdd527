//! Tests downloads from a scripted server on loopback.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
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
    let downloader = Downloader::new(public_roots(), timeout);
    let result = downloader.get(&url, None).await;
    let request = server.await.unwrap();
    let expected = format!("GET /a.crl?b=c HTTP/1.1\r\nhost: {address}\r\n");
    assert!(request.starts_with(&expected), "{request}");
    result.map(file).map_err(|error| error.to_string())
}

fn file(download: Download) -> Vec<u8> {
    match download {
        Download::File(file, _) => file,
        Download::Unchanged => panic!("the request was not conditional"),
    }
}

/// Starts a server that computes each response from the request's head. Returns its URL.
async fn serve(respond: impl Fn(&str) -> Vec<u8> + Send + 'static) -> ListUrl {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let (mut socket, mut request) = (BufReader::new(socket), String::new());
            while !request.ends_with("\r\n\r\n") {
                assert!(socket.read_line(&mut request).await.unwrap() > 0);
            }
            let response = respond(&request);
            let _client_left = socket.write_all(&response).await;
        }
    });
    ListUrl::try_from(format!("http://{address}/")).unwrap()
}

async fn get(url: &ListUrl, known: Option<&Version>) -> Result<Download, String> {
    let downloader = Downloader::new(public_roots(), Duration::from_secs(60));
    let result = downloader.get(url, known).await;
    result.map_err(|error| error.to_string())
}

fn gzip(file: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(file).unwrap();
    encoder.finish().unwrap()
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
        ("HTTP/1.1 302 Found\r\n\r\n".to_owned(), "HTTP 302"),
        ("HTTP/1.1 304 Not Modified\r\n\r\n".to_owned(), "HTTP 304"),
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

#[tokio::test]
async fn crl_download_follows_five_redirects_but_not_six() {
    for redirects in [REDIRECTS_MAX, REDIRECTS_MAX + 1] {
        let url = serve(move |request| {
            // Each redirect makes the path one letter longer.
            let path = request.split(' ').nth(1).unwrap();
            let response = if path.len() > redirects {
                format!("{OK}\r\nlist")
            } else {
                format!("HTTP/1.1 307 Moved\r\nLocation: {path}a\r\n\r\n")
            };
            response.into_bytes()
        });
        let result = get(&url.await, None).await.map(file);
        if redirects == REDIRECTS_MAX {
            assert_eq!(result.unwrap(), b"list");
        } else {
            assert!(result.unwrap_err().contains("more than 5 times"));
        }
    }
}

#[tokio::test]
async fn gzip_is_inflated_up_to_the_size_limit() {
    let fetch = async |body: Vec<u8>| {
        let url = serve(move |request| {
            assert!(request.contains("accept-encoding: gzip\r\n"), "{request}");
            let head = format!("{OK}Content-Encoding: gzip\r\n\r\n");
            [head.into_bytes(), body.clone()].concat()
        });
        get(&url.await, None).await.map(file)
    };
    let mut small = gzip(b"list");
    assert_eq!(fetch(small.clone()).await.unwrap(), b"list");
    small.pop();
    assert!(fetch(small).await.unwrap_err().contains("damaged gzip"));
    let bomb = gzip(&vec![0; 1 << 20]).repeat(33);
    assert!(fetch(bomb).await.unwrap_err().contains("32 MiB"));
}

#[tokio::test]
async fn crl_download_is_conditional_on_a_tag_or_on_a_date_in_the_past() {
    const DAY: &str = "Sat, 10 Jun 2023 10:00:00 GMT";
    for (headers, condition) in [
        ("ETag: \"a\"".to_owned(), Some("if-none-match: \"a\"")),
        (
            format!("Last-Modified: {DAY}"),
            Some("if-modified-since: Sat"),
        ),
        (format!("Last-Modified: {DAY}\r\nDate: {DAY}"), None),
    ] {
        let url = serve(move |request| {
            let response = if request.contains(condition.unwrap_or("\nif-")) {
                "HTTP/1.1 304 Not Modified\r\n\r\n".to_owned()
            } else {
                format!("{OK}{headers}\r\n\r\nlist")
            };
            response.into_bytes()
        });
        let url = url.await;
        let Ok(Download::File(_, version)) = get(&url, None).await else {
            panic!("the first download failed");
        };
        let again = get(&url, Some(&version)).await.unwrap();
        assert_eq!(matches!(again, Download::Unchanged), condition.is_some());
    }
}

fn public_roots() -> TlsConnector {
    let roots = webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect();
    outbound::tls::tls_connector(roots, Vec::new()).unwrap()
}
