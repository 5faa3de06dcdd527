//! Tests the parsing of `node.toml`.

use super::*;

const NODE: &str = r#"
node = 1
data = "data"
founding = "founding.json"
keys = "/etc/tidemark/keys.toml"
certificate = "node.pem"
private_key = "node.key"

[listen]
front = "127.0.0.1:0"
back = "127.0.0.1:0"
operator = "127.0.0.1:0"
peer = "127.0.0.1:0"

[anchors]
front = "front.pem"
back = "back.pem"
operator = "operator.pem"
peer = "peer.pem"
cards = "cards.pem"
"#;

fn parse(text: &str) -> Result<Config, Error> {
    Config::parse(text, Path::new("/srv/n1/node.toml"))
}

#[test]
fn relative_paths_resolve_against_the_config_folder() {
    let config = parse(NODE).unwrap();
    assert_eq!(config.data, Path::new("/srv/n1/data"));
    assert_eq!(config.keys, Path::new("/etc/tidemark/keys.toml"));
    assert_eq!(config.breached_passwords, None);
    let listed = parse(&format!("breached_passwords = \"pwned.txt\"\n{NODE}")).unwrap();
    let list = listed.breached_passwords.unwrap();
    assert_eq!(list, Path::new("/srv/n1/pwned.txt"));
    let MailTransport::Folder(outbox) = config.mail.transport else {
        panic!("a folder is the default");
    };
    assert_eq!(outbox, Path::new("/srv/n1/data/outbox"));
}

#[test]
fn smtp_file_paths_resolve_against_the_config_folder() {
    let smtp = "smtp = { host = \"m\", port = 465, security = \"tls\", anchors = \"mail.pem\" }";
    let config = parse(&format!("{NODE}\n[mail]\n{smtp}")).unwrap();
    let MailTransport::Smtp(smtp) = config.mail.transport else {
        panic!("a mail server was named");
    };
    assert_eq!(smtp.security, SmtpSecurity::Tls);
    assert_eq!(smtp.anchors.unwrap(), Path::new("/srv/n1/mail.pem"));
}

#[test]
fn smtp_oauth_replaces_the_password_and_needs_a_user() {
    let with = |keys: &str| {
        let oauth = "token_url = 'u', client_id = 'i', client_secret_file = 's', scope = 'c'";
        parse(&format!(
            "{NODE}[mail.smtp]\nhost = 'm'\nport = 25\n{keys}\noauth = {{ {oauth} }}"
        ))
    };
    assert!(with("").is_err() && with("user = 'u'\npassword_file = 'p'").is_err());
    let MailTransport::Smtp(smtp) = with("user = 'u'").unwrap().mail.transport else {
        panic!("a mail server was named");
    };
    let file = smtp.oauth.unwrap().client_secret_file;
    assert_eq!(file, Path::new("/srv/n1/s"));
}

#[test]
fn unknown_field_in_the_node_config_is_rejected_with_the_file_path() {
    for text in [
        format!("tls = false\n{NODE}"),
        format!("{NODE}\n[hashing]\nthread = 4"),
        NODE.replace("peer = \"127", "peers = \"127"),
    ] {
        let message = parse(&text).unwrap_err().to_string();
        assert!(message.contains("unknown field"), "{message}");
        assert!(message.contains("/srv/n1/node.toml"), "{message}");
    }
}

#[test]
fn invalid_values_are_rejected_with_the_key_name() {
    for (text, named) in [
        (NODE.replace("node = 1", "node = 0"), "node"),
        (format!("web_origins = [\"*\"]\n{NODE}"), "web_origins"),
        (format!("{NODE}[hashing]\nqueue = 0"), "hashing.queue"),
        (
            format!("{NODE}[peer_addresses]\n1005 = 'a:1'"),
            "peer_addresses.1005",
        ),
        (
            format!("{NODE}[peer_addresses]\n5 = '0.0.0.0:1'"),
            "peer_addresses.5",
        ),
        (
            format!("{NODE}[hashing]\nthreads = 1000"),
            "hashing.threads",
        ),
        (
            format!("{NODE}[mail]\nfolder = \"a\"\nsmtp = {{ host = \"m\", port = 25 }}"),
            "mail.folder",
        ),
        (
            format!("{NODE}[mail]\nsmtp = {{ host = \"m\", port = 25, user = \"u\" }}"),
            "mail.smtp.user",
        ),
    ] {
        let message = parse(&text).unwrap_err().to_string();
        assert!(message.contains(named), "{message}");
    }
}

#[test]
fn error_for_a_missing_file_names_its_path() {
    let error = Config::read(Path::new("/nowhere/node.toml")).unwrap_err();
    assert!(error.to_string().contains("/nowhere/node.toml"));
}
