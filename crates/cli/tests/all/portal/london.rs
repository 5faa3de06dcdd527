//! Tests the example in `deploy/london` on the real clock, with logins by CLI, gRPC and the portal.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use proto::account::v1::Portal;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, ListLandingOptionsRequest, VerifyFactorRequest};
use proto::token::v1::IntrospectTokenRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use tidemark::operator::dial;
use tidemark::operator::mailbox::Mailbox;
use tidemark::profile::Profile;

use super::http::{Browser, Server, between, status_code};
use crate::cluster::{
    Cluster, TIDEMARK, code_and_text, free_ports, repository, tidemark, until, with,
};

const PASSWORD: &str = "tide pools at seven 42";
const OLIVIA: &str = "olivia@fleet.example";

fn example(name: &str) -> String {
    let path = repository("deploy/london").join(name);
    path.to_str().unwrap().to_owned()
}

fn init() -> Cluster {
    let cluster = Cluster::empty(Path::new(TIDEMARK));
    let flags = format!(
        "--nodes 1 --port {} --server-name login.thames.example --operators alice,bob,carol",
        free_ports()
    );
    let dir = cluster.parent().join("cluster");
    let (institution, timetable) = (example("institution.toml"), example("timetable.toml"));
    let mut init = vec!["init", "--dir", dir.to_str().unwrap()];
    init.extend(["--institution", &institution, "--timetable", &timetable]);
    init.extend(flags.split(' '));
    let (code, text) = code_and_text(&tidemark(&init));
    assert!(code == 0 && !text.contains("ccass"), "{text}");
    cluster
}

/// Runs `tidemark login` with these lines on stdin. Returns its exit code and all its output.
fn login(cluster: &Cluster, flags: &str, typed: &[&str]) -> (i32, String) {
    let mut child = Command::new(TIDEMARK)
        .args(["login", "--outbox", "--profile", &cluster.profile()])
        .args(flags.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let input: String = typed.iter().map(|line| format!("{line}\n")).collect();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
    drop(stdin);
    code_and_text(&child.wait_with_output().unwrap())
}

fn second_half(cluster: &Cluster, user: &str) -> String {
    let text = cluster.expect(&["account", "issue-code", user, "--as", "carol"], 0, &[]);
    between(&text, "by voice: ", "\n").unwrap().to_owned()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

/// Starts the example, in which nobody has a smartcard, and logs one person in.
pub(crate) fn start_with_a_login() -> Cluster {
    let cluster = Cluster::start_nodes(&[1, 2], init);
    let (accounts, firms) = (example("accounts.csv"), example("participants.csv"));
    cluster.import_with(&["account", "import", &accounts, "--participants", &firms]);
    let half = second_half(&cluster, "OLIVIA");
    login(
        &cluster,
        "OLIVIA --set-up --channel email",
        &[&half, PASSWORD],
    );
    assert_has(&login(&cluster, "OLIVIA", &[PASSWORD]).1, "scopes");
    cluster
}

fn check_cli_logins(cluster: &Cluster) {
    let set_up = "--set-up --channel email";
    for (user, flags, scopes) in [
        ("OLIVIA", "--application statements", "statements"),
        ("MEG", "--portal dms", "manage-users"),
    ] {
        let half = second_half(cluster, user);
        let typed = [half.as_str(), PASSWORD];
        let (_, text) = login(cluster, &format!("{user} {flags} {set_up}"), &typed);
        assert_has(&text, &format!("scopes   {scopes}\n"));
    }
    let (_, text) = login(cluster, "OLIVIA", &[PASSWORD]);
    assert_has(&text, "scopes   margin-calls, collateral-transfers\n");
    assert!(text.is_ascii() && !text.contains("+08:00"), "{text}");
    let (code, text) = login(cluster, "OLIVIA --option ccms-otp-online", &[]);
    assert_eq!(code, 2, "{text}");
    assert_has(&text, "statements-otp (application statements)");
    let (_, text) = login(cluster, "OLIVIA --application member-admin", &[PASSWORD]);
    assert_has(&text, "WRONG_PORTAL");
    let (_, text) = login(cluster, "MEG", &[PASSWORD]);
    assert_has(&text, "pass --portal administrators");
    let (_, text) = login(cluster, "MEG --portal administrators", &[PASSWORD]);
    assert_has(&text, "scopes   manage-users\n");
    let (_, text) = login(cluster, "RAVI --set-up", &[&second_half(cluster, "RAVI")]);
    assert_has(&text, "otpauth://totp/Thames%20Clearing:RAVI");
}

/// A front end and a back end at node 1.
struct Callers {
    auth: AuthServiceClient,
    tokens: TokenServiceClient,
    mailbox: Mailbox,
}

impl Callers {
    fn connect(cluster: &Cluster) -> Self {
        let profile = Profile::read(&cluster.path("profile.toml")).unwrap();
        let file = profile.file();
        let front = file.front_ends.values().next().unwrap();
        let back = file.back_ends.values().next().unwrap();
        Self {
            auth: AuthServiceClient::new(dial(&profile, front, &file.node[0].front).unwrap()),
            tokens: TokenServiceClient::new(dial(&profile, back, &file.node[0].back).unwrap()),
            mailbox: Mailbox::open(&profile),
        }
    }

    async fn log_in(&mut self, option: &str) -> Result<String, tonic::Status> {
        let ids = client::RequestIds::default();
        let begin = BeginLoginRequest {
            request_id: ids.mint().to_string(),
            user_id: "OLIVIA".to_owned(),
            option: option.to_owned(),
            password: PASSWORD.to_owned(),
            ..Default::default()
        };
        let begun = self.auth.begin_login(begin).await?.into_inner();
        let code = self.mailbox.code(OLIVIA, "login-code").await.unwrap();
        let verify = VerifyFactorRequest {
            request_id: ids.mint().to_string(),
            login_id: begun.login_id,
            factor: Some(Factor::Code(code)),
            ..Default::default()
        };
        let verified = self.auth.verify_factor(verify).await?;
        Ok(verified.into_inner().access_token)
    }

    /// Returns the token's active scopes, out of the example's scopes and one preset scope.
    async fn active_scopes(&mut self, token: &str) -> Vec<&'static str> {
        let mut active = Vec::new();
        for (portal, scope) in [
            (Portal::Ccms, "margin-calls"),
            (Portal::Ccms, "collateral-transfers"),
            (Portal::Ccms, "statements"),
            (Portal::Ccms, "online-functions"),
            (Portal::Dms, "manage-users"),
        ] {
            let request = IntrospectTokenRequest {
                access_token: token.to_owned(),
                portal: portal.into(),
                scope: scope.to_owned(),
                ..Default::default()
            };
            let response = self.tokens.introspect_token(request).await.unwrap();
            if response.into_inner().introspection.unwrap().active {
                active.push(scope);
            }
        }
        active
    }
}

fn start_portal(cluster: &Cluster) -> (Server, Browser) {
    let config = fs::read_to_string(example("portal.toml")).unwrap();
    let config = config.replace("127.0.0.1:8400", "127.0.0.1:0");
    fs::write(cluster.path("portal.toml"), config).unwrap();
    fs::write(cluster.path("portal.key"), "ab".repeat(32)).unwrap();
    let server = Server::start(&cluster.path(""), &["portal", "--config", "portal.toml"]);
    let port = server.port("portal listening on 127.0.0.1:", ";");
    (server, Browser::new(port))
}

async fn check_portal_login(browser: &mut Browser, mailbox: &mut Mailbox) {
    let landing = browser.open("/?lang=zh-Hant");
    for part in ["Thames Clearing", "Daily statements", "Europe/London"] {
        assert_has(landing, part);
    }
    for absent in ["中文", "Hong Kong", "Online Functions", "member-admin-otp"] {
        assert!(!landing.contains(absent), "{absent}: {landing}");
    }
    browser.open("/login?option=statements-otp");
    browser.submit(&[("user_id", "OLIVIA"), ("password", PASSWORD)]);
    let code = mailbox.code(OLIVIA, "login-code").await.unwrap();
    browser.submit(&[("step", "login"), ("code", &code)]);
    assert_has(&browser.page, ">Statements<");
    let allowed = browser.open("/forward-auth/statements");
    assert_has(allowed, "x-tidemark-scopes: statements\r\n");
    // The browser follows the rejection's `Location` to that application's login options.
    let landing = browser.open("/forward-auth/margin");
    assert_has(landing, "Margin calls only");
    assert!(!landing.contains("Daily statements"), "{landing}");
}

/// Two operators remove the application `statements`.
fn remove_statements(cluster: &Cluster) {
    let shown = cluster.expect(&["institution", "show"], 0, &[]);
    let mut parts: Vec<&str> = shown.split("[[application]]").collect();
    parts.retain(|part| !part.contains("statements-otp"));
    let path = cluster.path("institution.toml");
    fs::write(&path, parts.join("[[application]]")).unwrap();
    let set = ["institution", "set", path.to_str().unwrap()];
    let warning = "all logins through statements-otp will end";
    cluster.expect(&with(&set, &["--dry-run"]), 0, &[warning]);
    cluster.expect_two_approvals(&set, 0, "done, 2 of 2");
    cluster.expect(&set, 8, &["already"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_have_only_their_applications_scopes_and_end_when_it_is_removed() {
    let cluster = Cluster::start_nodes(&[1, 2], init);
    let (accounts, firms) = (example("accounts.csv"), example("participants.csv"));
    cluster.import_with(&["account", "import", &accounts, "--participants", &firms]);
    check_cli_logins(&cluster);

    let mut callers = Callers::connect(&cluster);
    let request = ListLandingOptionsRequest::default();
    let landing = callers.auth.list_landing_options(request).await.unwrap();
    let options = landing.into_inner().options;
    let applications: Vec<&str> = options.iter().map(|one| &*one.application).collect();
    assert_eq!(
        applications,
        ["margin", "margin", "statements", "member-admin"]
    );
    let margin = callers.log_in("margin-otp-view").await.unwrap();
    let statements = callers.log_in("statements-otp").await.unwrap();
    assert_eq!(callers.active_scopes(&margin).await, ["margin-calls"]);
    assert_eq!(callers.active_scopes(&statements).await, ["statements"]);

    let (_portal, mut browser) = start_portal(&cluster);
    check_portal_login(&mut browser, &mut callers.mailbox).await;

    let profile = Profile::read(&cluster.path("profile.toml")).unwrap();
    let outbox = fs::read_dir(cluster.path("").join(&profile.file().mailboxes[0])).unwrap();
    let paths = outbox.map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.extension().is_some_and(|ending| ending == "eml"));
    let mails: String = paths.flat_map(fs::read_to_string).collect();
    assert_has(&mails, "Subject: Thames Clearing: Your code to log in\r\n");
    assert!(mails.is_ascii() && !mails.contains("+08:00"), "{mails}");

    remove_statements(&cluster);
    assert_eq!(callers.active_scopes(&margin).await, ["margin-calls"]);
    assert!(callers.active_scopes(&statements).await.is_empty());
    let refused = callers.log_in("statements-otp").await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    until("the portal learns of the removal", || {
        status_code(browser.open("/forward-auth/statements")) == "503"
    });
    assert_has(browser.open("/account"), "Your login has ended");
}

#[test]
fn init_warns_of_the_default_server_name_only_on_the_real_clock() {
    let simulated = ["--simulated-clock", "2023-06-10T17:55"];
    for (flags, warns) in [(&[][..], true), (&simulated[..], false)] {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().to_str().unwrap();
        let init = with(&["init", "--nodes", "1", "--dir", dir], flags);
        let output = tidemark(&init);
        assert!(output.status.success(), "{}", code_and_text(&output).1);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(stderr.contains("--server-name"), warns, "{stderr}");
    }
}
