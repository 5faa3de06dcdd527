//! Tests downloads from a scripted server on loopback.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use outbound::proxy::Proxy;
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
    let downloader = Downloader::new(client(None), timeout);
    let result = downloader.get(&url, None).await;
    let request = server.await.unwrap();
    assert!(
        request.starts_with("GET /a.crl?b=c HTTP/1.1\r\n"),
        "{request}"
    );
    assert!(
        request.contains(&format!("\nhost: {address}\r\n")),
        "{request}"
    );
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
    let downloader = Downloader::new(client(None), Duration::from_secs(60));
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
        (
            format!("{OK}X: {}\r\n\r\n", "x".repeat(1 << 16)),
            "too large",
        ),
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

/// Downloads with a login at the proxy.
async fn get_through(proxy: &ListUrl, except: &[String], url: &str) -> Result<Vec<u8>, String> {
    let proxy = Proxy::new(&proxy.text, except).unwrap();
    let proxy = proxy.with_login("BANK\\node", "p%41@:ss").unwrap();
    let downloader = Downloader::new(client(Some(&proxy)), Duration::from_secs(60));
    let url = ListUrl::try_from(url.to_owned()).unwrap();
    let result = downloader.get(&url, None).await;
    result.map(file).map_err(|error| error.to_string())
}

async fn echo() -> ListUrl {
    serve(|request| format!("{OK}\r\n{request}").into_bytes()).await
}

#[tokio::test]
async fn proxy_gets_the_login_and_an_excepted_server_does_not() {
    let (proxy, server) = (echo().await, echo().await.text);
    let login = data_encoding::BASE64.encode(b"BANK\\node:p%41@:ss");
    for (except, target, has_login) in [
        ("bank.example", &*server, true),
        ("127.0.0.0/8", "/", false),
    ] {
        let request = get_through(&proxy, &[except.to_owned()], &server).await;
        let request = String::from_utf8(request.unwrap()).unwrap();
        assert!(request.starts_with(&format!("GET {target} ")), "{request}");
        assert_eq!(request.contains(&login), has_login, "{request}");
    }
}

#[tokio::test]
async fn server_behind_a_local_proxy_cannot_redirect_to_loopback() {
    let server = echo().await.text;
    for (host, except) in [
        ("127.0.0.1", "bank.example"),
        ("localhost", "bank.example"),
        ("localhost", "localhost"),
    ] {
        let target = server.replace("127.0.0.1", host);
        let moved = format!("HTTP/1.1 302 Found\r\nLocation: {target}\r\n\r\n");
        let proxy = serve(move |_| moved.clone().into_bytes()).await;
        let error = get_through(&proxy, &[except.to_owned()], &server)
            .await
            .unwrap_err();
        assert!(error.contains("loopback or link-local"), "{error}");
    }
}

#[tokio::test]
async fn refusing_proxy_is_named_and_never_bypassed() {
    let server = echo().await.server;
    for (scheme, status, cause) in [
        ("http", 407, "proxy.password_file"),
        ("https", 407, "proxy.password_file"),
        ("https", 403, "see its log"),
    ] {
        let proxy = serve(move |_| format!("HTTP/1.1 {status} No\r\n\r\n").into_bytes()).await;
        let url = format!("{scheme}://{server}/secret");
        let error = get_through(&proxy, &[], &url).await.unwrap_err();
        assert!(
            error.contains(&format!("proxy {}", proxy.server)),
            "{error}"
        );
        assert!(
            error.contains(cause) && !error.contains("secret"),
            "{error}"
        );
    }
}

fn client(proxy: Option<&Proxy>) -> HttpClient {
    crate::tasks::trust::http_client("anchors", None, proxy).unwrap()
}
