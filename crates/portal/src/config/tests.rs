//! Tests of configuration errors, trusted proxies and the redirect allow-list.

use axum::http::HeaderMap;
use client::Pool;

use super::*;

fn config(listen: &str, public_url: &str) -> Config {
    let cluster = Cluster::new(&Pool::new([]), &Pool::new([]));
    let keys = CookieKeys::parse(&"ab".repeat(32)).unwrap();
    let (listen, public_url) = (listen.parse().unwrap(), public_url.parse().unwrap());
    Config::new(listen, public_url, cluster, keys)
}

pub(super) fn proxies(networks: &[&str]) -> TrustedProxies {
    let parse = |text: &&str| Network::try_from((*text).to_owned()).unwrap();
    TrustedProxies(networks.iter().map(parse).collect())
}

pub(super) fn with_application(url: &str) -> Config {
    let mut config = config("127.0.0.1:0", "https://login.example");
    config.trusted_proxies = proxies(&["127.0.0.1"]);
    config.applications.push(Application {
        id: "reports".to_owned(),
        name: Brand::default().name,
        url: url.parse().unwrap(),
        scope: "online-functions".to_owned(),
    });
    config
}

fn faulty_setting(config: &Config) -> Option<&'static str> {
    config.validate().err().map(|error| error.setting)
}

#[test]
fn plain_http_needs_loopback_or_a_trusted_proxy() {
    for (listen, url, fault) in [
        ("127.0.0.1:0", "http://localhost:1", None),
        ("0.0.0.0:0", "https://login.example", Some("listen")),
        ("[::1]:0", "https://login.example", Some("trusted_proxies")),
        ("127.0.0.1:0", "http://login.example", Some("public_url")),
        ("127.0.0.1:0", "http://localhost/login", Some("public_url")),
    ] {
        assert_eq!(faulty_setting(&config(listen, url)), fault, "{url}");
    }
    let mut proxied = config("0.0.0.0:0", "https://login.example");
    proxied.trusted_proxies = proxies(&["10.0.0.0/8"]);
    assert_eq!(faulty_setting(&proxied), None);
}

#[test]
fn cookies_without_secure_need_plain_http_on_loopback() {
    let fault = |mut config: Config, networks: &[&str]| {
        config.trusted_proxies = proxies(networks);
        assert_eq!(faulty_setting(&config), None);
        config.cookie_security = CookieSecurity::PlainLoopback;
        faulty_setting(&config)
    };
    let local = || config("127.0.0.1:0", "http://localhost:1");
    assert_eq!(fault(local(), &[]), None);

    let mut protecting = local();
    protecting.applications = with_application("http://localhost:2/").applications;
    assert_eq!(fault(protecting, &[]), None);
    for proxied in [
        local(),
        config("0.0.0.0:0", "http://localhost"),
        config("127.0.0.1:0", "https://localhost"),
        config("127.0.0.1:0", "https://login.example"),
    ] {
        assert_eq!(fault(proxied, &["127.0.0.1"]), Some("cookie_security"));
    }
}

/// Loads a `[brand]` table beside some font files.
fn brand(settings: &str) -> Result<Brand, ConfigError> {
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in [
        ("good.woff2", &b"wOF2\0\x01\0\0\0\0\0\x0c"[..]),
        ("cut.woff2", b"wOF2\0\x01\0\0\0\0\x10\0"),
        ("sheet.woff2", b".banner { display: none }"),
        ("large.woff2", &vec![0; (1 << 20) + 1]),
    ] {
        std::fs::write(folder.path().join(name), bytes).unwrap();
    }
    let section: file::BrandSection = toml::from_str(settings).unwrap();
    let brand = section.load(folder.path(), None)?;
    brand.validate().map(|()| brand)
}

fn links(count: usize, label: &str, url: &str) -> String {
    let link = format!("{{ label = {{ en = '{label}' }}, url = '{url}' }},");
    format!("links = [{}]", link.repeat(count))
}

#[test]
fn a_brand_may_have_a_light_colour_a_font_links_and_a_default_language() {
    let links = links(8, "Privacy", "https://a.example/privacy");
    let settings =
        format!("colour = '#FFCC00'\nfont = 'good.woff2'\nlanguage = 'zh-Hant'\n{links}");
    let brand = brand(&settings).unwrap();
    assert_eq!(brand.offered(None).negotiate("de").tag(), "zh-Hant");
    let assets = crate::web::Assets::new(brand);
    for part in [
        "--fill: #ffcc00; --on-fill: #000000",
        "url(\"data:font/woff2;base64,",
    ] {
        assert!(assets.standalone_stylesheet().contains(part), "{part}");
    }
}

#[test]
fn a_bad_brand_setting_is_reported_with_its_key() {
    let url = "https://a.example";
    for (settings, expected) in [
        ("colour = '#fff;}body{'", "brand.colour: expected a colour"),
        ("accent = 'red'", "brand.accent: expected a colour"),
        ("wordmark = 'mark.gif'", "brand.wordmark: "),
        ("font = 'missing.woff2'", "brand.font: cannot read"),
        ("font = 'cut.woff2'", "the font is damaged"),
        ("font = 'sheet.woff2'", "not a WOFF2 or WOFF font"),
        ("font = 'large.woff2'", "larger than 1 MiB"),
        ("language = 'fr'", "brand.language: \"fr\" has no catalogue"),
        (&links(9, "A", url), "brand.links: 9 links; at most 8"),
        (&links(1, " ", url), "brand.links: link 1: label"),
        (&links(1, "A", "http://a.example"), "link 1: url"),
        (&links(1, "A", "https://a.example@b.example"), "link 1: url"),
    ] {
        let error = brand(settings).unwrap_err().to_string();
        assert!(
            error.starts_with("brand.") && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn an_application_must_be_a_directory_on_the_portals_host() {
    for (url, fault) in [
        ("https://login.example:8443", None),
        ("https://login.example/reports/", None),
        ("https://login.example/reports", Some("application")),
        ("https://login.example", Some("application")),
        ("https://reports.example/", Some("application")),
    ] {
        assert_eq!(faulty_setting(&with_application(url)), fault, "{url}");
    }
}

#[test]
fn only_allow_listed_destinations_pass() {
    let config = with_application("https://login.example:8443/reports/");
    let long = format!(
        "https://login.example:8443/reports/?{}",
        "a=/&".repeat(2000)
    );
    for next in [
        "https://login.example:8443/reports/a?b=c",
        "/dms/users?q=1",
        &format!("/oauth2/resume?request={}", "a".repeat(12_000)),
        long.as_str(),
    ] {
        assert_eq!(config.allowed_destination(next).as_deref(), Some(next));
    }
    for next in [
        "",
        "//other.example/account",
        "/\\other.example/account",
        "/.//other.example",
        "https://login.example@other.example/account",
        "https://login.example.other.example/account",
        "https://login.example:8443/reports/../admin",
        "https://login.example:8443/reports/%2e%2e/admin",
        "https://login.example:8443/reports-old/",
        "javascript:alert(1)",
        "/oauth2/logout",
        "https://other.example/oauth2/resume",
        &format!("/account?{}", "a".repeat(9000)),
    ] {
        assert_eq!(config.allowed_destination(next), None, "{next}");
    }
}

#[test]
fn the_client_is_the_nearest_hop_that_is_not_a_trusted_proxy() {
    let proxies = proxies(&["10.0.0.0/24", "fd00::1"]);
    for (peer, header, client) in [
        ("192.0.2.1", "198.51.100.1", "192.0.2.1"),
        ("10.0.0.1", "203.0.113.9, 192.0.2.1, 10.0.0.2", "192.0.2.1"),
        ("::ffff:10.0.0.1", "192.0.2.1:4711", "192.0.2.1"),
        ("fd00::1", "é, 2001:db8::1", "2001:db8::1"),
        ("10.0.0.1", "192.0.2.1, unknown", "10.0.0.1"),
        ("10.0.1.1", "192.0.2.1", "10.0.1.1"),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-for", header.as_bytes().try_into().unwrap());
        let found = proxies.client_address(peer.parse().unwrap(), &headers);
        assert_eq!(found.to_string(), client, "{peer} {header}");
    }
    assert!(Network::try_from("0.0.0.0/0".to_owned()).is_err());
}

#[test]
fn a_misspelt_key_is_reported_with_its_line() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("portal.toml");
    std::fs::write(&path, "listen = \"127.0.0.1:0\"\npublik_url = \"\"").unwrap();
    let error = Config::load(&path).unwrap_err().to_string();
    assert!(
        error.contains("line 2: unknown field `publik_url`"),
        "{error}"
    );
}

#[test]
fn a_proxy_whose_clients_share_its_address_is_reported() {
    let proxies = proxies(&["10.0.0.1"]);
    let list = "x-forwarded-for";
    for (peer, name, value, reported) in [
        ("10.0.0.1", list, "192.0.2.1", None),
        ("192.0.2.1", "accept", "*/*", None),
        ("10.0.0.2", list, "192.0.2.1", Some("10.0.0.2")),
        ("10.0.0.1", list, "192.0.2.1, 10.0.0.2", Some("10.0.0.2")),
        ("10.0.0.1", list, "unknown", Some("10.0.0.1")),
        ("10.0.0.1", "accept", "*/*", Some("10.0.0.1")),
        ("10.0.0.2", "x-real-ip", "192.0.2.1", Some("10.0.0.2")),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        let found = proxies.problem(peer.parse().unwrap(), &headers);
        let found = found.map(|(proxy, _)| proxy.to_string());
        assert_eq!(found.as_deref(), reported, "{peer} {name} {value}");
    }
}

#[test]
fn an_unusable_tls_file_is_reported_with_its_cause() {
    let folder = tempfile::tempdir().unwrap();
    let pem =
        |kind: &str, text: &str| format!("-----BEGIN {kind}-----\n{text}\n-----END {kind}-----\n");
    let cert = pem("CERTIFICATE", "MAA=");
    for (cert, key, cause) in [
        (
            String::new(),
            String::new(),
            "certificates, but the file is empty",
        ),
        (pem("CERTIFICATE", "!!!!"), String::new(), "not base64"),
        (
            cert.replace("-----END CERTIFICATE-----", ""),
            String::new(),
            "has no END line",
        ),
        (
            cert.clone(),
            String::new(),
            "private key, but the file is empty",
        ),
        (
            cert.clone(),
            pem("ENCRYPTED PRIVATE KEY", "MAA="),
            "the private key is encrypted",
        ),
        (
            cert.clone(),
            pem("PRIVATE KEY", "MAA="),
            "failed to parse private key",
        ),
    ] {
        std::fs::write(folder.path().join("cert"), cert).unwrap();
        std::fs::write(folder.path().join("key"), key).unwrap();
        let tls: file::TlsSection = toml::from_str("cert = 'cert'\nkey = 'key'").unwrap();
        let error = tls.load(folder.path()).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn settings_and_joined_certificates_are_read_whole_from_utf8_and_utf16() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    let save = |text: &str, is_utf16: bool| {
        let marked = format!("\u{feff}{text}");
        let utf16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        let bytes = if is_utf16 { utf16 } else { marked.into_bytes() };
        std::fs::write(&path, bytes).unwrap();
    };
    let cert = "-----BEGIN CERTIFICATE-----\r\nMAA=\r\n-----END CERTIFICATE-----";
    for is_utf16 in [false, true] {
        save("name = '港'\r\n", is_utf16);
        let table: toml::Table = input::read_toml("--config", &path).unwrap();
        assert_eq!(table.get("name"), Some(&"港".into()));
        save(&format!("{cert}{cert}\r\n\u{feff}{cert}"), is_utf16);
        assert_eq!(file::certificates("tls.cert", &path).unwrap().len(), 3);
    }
}
