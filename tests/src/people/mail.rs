//! Reads the mail in the nodes' outbox folders, and simulates a mail server outage.

use std::path::PathBuf;

use client::rpc;
use proto::operator::v1::GetStatusRequest;
use proto::operator::v1::cluster_service_client::ClusterServiceClient;

use crate::calls::send;
use crate::cast::Person;
use crate::cluster::{Cluster, until};

/// One mail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mail {
    /// The node that sent it.
    pub node: u64,
    /// Its recipient.
    pub to: String,
    /// The kind of mail: a type of code, or a notice.
    pub kind: String,
    /// The message id, which stays the same when the mail is sent again.
    pub id: String,
    /// Whether the mail is marked as part of a drill.
    pub drill: bool,
    /// The one-time code, unless it is a notice.
    pub code: Option<String>,
    /// The full text, including headers.
    pub text: String,
}

impl Mail {
    fn parse(node: u64, text: String) -> Self {
        let mail = input::mail::Mail::parse(text.as_bytes()).unwrap();
        Self {
            node,
            code: mail.code().map(str::to_owned),
            to: mail.to,
            kind: mail.kind,
            id: mail.id,
            drill: mail.is_drill,
            text,
        }
    }
}

impl Cluster {
    fn outbox(&self, node: u64) -> PathBuf {
        self.folder().join(format!("nodes/{node}/data/outbox"))
    }

    /// All mail in the nodes' outboxes.
    #[must_use]
    pub fn mails(&self) -> Vec<Mail> {
        let mut mails = Vec::new();
        for node in (1..=6).filter(|node| self.node_file(*node, "").exists()) {
            let Ok(entries) = std::fs::read_dir(self.outbox(node)) else {
                continue;
            };
            for entry in entries {
                let path = entry.unwrap().path();
                if path.extension().is_some_and(|ending| ending == "eml") {
                    mails.push(Mail::parse(node, std::fs::read_to_string(path).unwrap()));
                }
            }
        }
        mails
    }

    /// The notices to the user that contain `words`.
    #[must_use]
    pub fn notices(&self, person: &Person, words: &str) -> Vec<Mail> {
        let to = person.email.unwrap();
        let mut mails = self.mails();
        mails.retain(|mail| mail.kind == "notice" && mail.to == to && mail.text.contains(words));
        mails
    }

    /// Waits for a notice to the user that contains `words`.
    pub async fn notice(&self, person: &Person, words: &str) -> Mail {
        until(words, async || self.notices(person, words).pop()).await
    }

    /// Makes mail delivery fail at this node.
    pub fn mail_is_down_at(&self, node: u64) {
        let outbox = self.outbox(node);
        std::fs::rename(&outbox, outbox.with_extension("away")).unwrap();
        std::fs::write(&outbox, "").unwrap();
    }

    /// Restores mail delivery at this node.
    pub fn mail_is_up_at(&self, node: u64) {
        let outbox = self.outbox(node);
        std::fs::remove_file(&outbox).unwrap();
        std::fs::rename(outbox.with_extension("away"), &outbox).unwrap();
    }

    /// The problems that the cluster status reports.
    pub async fn warnings(&self) -> Vec<String> {
        let request = GetStatusRequest::default();
        let response = send(
            self.operators(1),
            &request,
            rpc!(ClusterServiceClient::get_status),
        );
        response.await.unwrap().reasons
    }

    /// The number of unsent notices in this node's main-line state.
    #[must_use]
    pub fn waiting_at(&self, node: u64) -> usize {
        self.node(node).lines().main().state().outbox().len()
    }
}
