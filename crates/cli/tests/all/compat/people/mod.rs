//! Scenario directives that call the gRPC API: logins, 2FA setup, password changes, machines,
//! the clock, digests and audit exports.

mod machines;
mod openid;
mod passkeys;

use std::collections::BTreeMap;
use std::path::Path;

use credential::pki::authority::Validity;
use domain::LogId;
use proto::account::v1::Channel;
use proto::audit::v1::ExportAuditRequest;
use proto::audit::v1::audit_service_client::AuditServiceClient;
use proto::auth::v1::VerifyFactorResponse;
use proto::auth::v1::begin_initiation_request::Proof;
use proto::auth::v1::verify_factor_request::Factor;
use proto::operator::v1::GetStatusRequest;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;
use tests::cast::{self, APP, CARD, OTP, Person};
use tests::cluster::{refused, settled};
use tests::{By, Token};
use tokio::runtime::Runtime;
use tonic::Status;

use super::stored::LineDigests;

const DAY_MS: u64 = 86_400_000;

pub(super) type Variables = BTreeMap<String, String>;

/// The clients of a scenario. Authenticator seeds and the last token are kept in its variables, so
/// that a later scenario can use what a release issued.
pub(super) struct People {
    clients: Option<tests::Cluster>,
    pub(super) runtime: Runtime,
}

impl People {
    pub(super) fn new() -> Self {
        Self {
            clients: None,
            runtime: Runtime::new().unwrap(),
        }
    }

    fn clients(&self) -> &tests::Cluster {
        self.clients.as_ref().expect("@connect comes first")
    }

    /// The digests of every line at these nodes.
    pub(super) fn digests(&self, nodes: &[u64]) -> Vec<LineDigests> {
        let mut lines = Vec::new();
        let endpoints = self.clients().operators(1).iter();
        for endpoint in endpoints.filter(|endpoint| nodes.contains(&endpoint.node)) {
            let mut client = ClusterServiceClient::new(endpoint.channel.clone());
            let status = client.get_status(GetStatusRequest::default());
            for line in self.runtime.block_on(status).unwrap().into_inner().lines {
                let (reference, digests) = (line.line.unwrap(), line.digests.unwrap());
                let applied = line.applied_log_id.unwrap();
                lines.push(LineDigests {
                    node: endpoint.node,
                    line: reference.line,
                    applied: LogId {
                        term: applied.term,
                        node: applied.node,
                        index: applied.index,
                    },
                    account: digests.account,
                    full: digests.full,
                });
            }
        }
        lines
    }

    /// Runs a directive.
    pub(super) fn run_directive(
        &mut self,
        words: &[&str],
        folder: &Path,
        variables: &mut Variables,
    ) {
        let cluster = folder.join("cluster");
        let clients = match words {
            ["@connect"] => self.runtime.block_on(tests::Cluster::attach(&cluster)),
            ["@connect", "and-import"] => {
                let connected = Box::pin(tests::Cluster::external(&cluster));
                self.runtime.block_on(connected)
            }
            _ => {
                let action = run_directive(self.clients(), words, folder, variables);
                return self.runtime.block_on(Box::pin(action));
            }
        };
        for (name, seed) in &*variables {
            if let Some(id) = name.strip_prefix("SEED_") {
                clients.authenticators().enrol_app(person(id), APP, seed);
            }
        }
        self.clients = Some(clients);
    }
}

async fn run_directive(
    clients: &tests::Cluster,
    words: &[&str],
    folder: &Path,
    variables: &mut Variables,
) {
    match *words {
        ["@clock", time] => clients.at(time).await,
        ["@serving", centre, time] => {
            clients.send_to(centre);
            clients.serves_at(time).await;
        }
        ["@initiate", id, channel] => {
            let person = person(id);
            let proof = if person.card.is_some() {
                Proof::CardPassword(CARD.to_owned())
            } else {
                let issued = clients.issue_half(&token(variables), person).await;
                Proof::SecondHalf(issued.unwrap().second_half)
            };
            let channel = match channel {
                "app" => Channel::Authenticator,
                "email" => Channel::Email,
                _ => panic!("unknown channel: {channel}"),
            };
            clients.initiate(person, proof, channel, OTP).await.unwrap();
            if channel == Channel::Authenticator {
                let seed = clients.authenticators().seeds().last().unwrap().clone();
                variables.insert(format!("SEED_{id}"), seed);
            }
        }
        ["@login", id, factor, password] => {
            let token = log_in(clients, id, factor, password, variables)
                .await
                .unwrap();
            assert!(clients.is_valid(&token, token.scope()).await, "{words:?}");
            variables.insert("TOKEN_SCOPE".to_owned(), token.scope().to_owned());
            variables.insert("TOKEN_OWNER".to_owned(), id.to_owned());
            variables.insert("TOKEN".to_owned(), token.text);
        }
        ["@login", id, factor, password, "refused", reason] => {
            let result = log_in(clients, id, factor, password, variables).await;
            assert_eq!(refused(result), reason, "{words:?}");
        }
        ["@login-by-name", name, id, password] => {
            let (owner, front) = (person(id), clients.front());
            let id = name.to_owned().leak();
            let named = Person { id, ..*owner };
            let begun = settled(|| clients.begin(&front, &named, owner.otp_option(), password));
            let login = begun.await.unwrap().login_id;
            let code = Factor::Code(clients.app_code(owner, APP).await);
            let verified = clients.verify(&front, &login, code).await.unwrap();
            assert_ne!(verified.access_token, "", "{words:?}");
        }
        ["@add-passkey"] => {
            let token = token(variables);
            Box::pin(passkeys::add(clients, &token, variables)).await;
        }
        ["@recovery-code", name] => {
            let token = token(variables);
            let code = Box::pin(passkeys::create_recovery_code(clients, &token)).await;
            variables.insert(name.to_owned(), code);
        }
        ["@recover", id, code] => passkeys::begin_recovery(clients, person(id), code).await,
        ["@authorize" | "@refresh", ..] => openid::run_directive(clients, words, variables).await,
        ["@add-machine" | "@add-key" | "@assert" | "@present", ..] => {
            Box::pin(machines::run_directive(clients, words, variables)).await;
        }
        ["@change-password", current, new, "refused", reason] => {
            let token = token(variables);
            let changed = clients.change_password(&token, current, new).await;
            assert_eq!(refused(changed), reason, "{words:?}");
        }
        ["@token-is-active"] => {
            let token = token(variables);
            assert!(clients.is_valid(&token, token.scope()).await, "{words:?}");
        }
        ["@change-password", current, new] => {
            let token = token(variables);
            clients.change_password(&token, current, new).await.unwrap();
        }
        ["@revocation-list", file] => {
            let now = clients.now().await;
            let validity = Validity {
                not_before: now.minus(DAY_MS),
                not_after: now.plus(90 * DAY_MS),
            };
            let list = clients.card_authority().revoke(1, &[], validity).unwrap();
            std::fs::write(folder.join(file), list).unwrap();
        }
        // `audit export` stops at a row that its own release rejects. This saves every row.
        ["@export-audit", line, file] => {
            let request = ExportAuditRequest {
                line: line.to_owned(),
            };
            let mut client = AuditServiceClient::new(clients.operators(1)[0].channel.clone());
            let mut parts = client.export_audit(request).await.unwrap().into_inner();
            let mut bytes = Vec::new();
            while let Some(part) = parts.message().await.unwrap() {
                bytes.extend(part.chunk);
            }
            std::fs::write(folder.join(file), bytes).unwrap();
        }
        _ => panic!("unknown directive: {words:?}"),
    }
}

async fn log_in(
    clients: &tests::Cluster,
    id: &str,
    factor: &str,
    password: &str,
    variables: &mut Variables,
) -> Result<Token, Status> {
    let person = person(id);
    let (option, by) = match factor {
        "card" => (person.card_option(), By::Card),
        "app" => (person.otp_option(), By::App(APP)),
        "email" => (person.otp_option(), By::Mail),
        "passkey" => return Box::pin(passkeys::log_in(clients, person, password, variables)).await,
        _ => panic!("unknown factor: {factor}"),
    };
    settled(|| clients.log_in(person, option, password, by.clone())).await
}

/// The token of the last login.
fn token(variables: &Variables) -> Token {
    Token {
        person: person(&variables["TOKEN_OWNER"]),
        text: variables["TOKEN"].clone(),
        response: VerifyFactorResponse {
            scopes: vec![variables["TOKEN_SCOPE"].clone()],
            ..VerifyFactorResponse::default()
        },
    }
}

fn person(id: &str) -> &'static Person {
    let found = cast::ALL.into_iter().find(|person| person.id == id);
    found.unwrap_or_else(|| panic!("{id} is not in the cast"))
}
