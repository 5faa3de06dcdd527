//! Helpers for key files and key rotation.

use std::path::PathBuf;

use crate::calls::call;
use client::{Endpoint, request};
use credential::keys::key_file::{self, Purpose};
use domain::{NodeId, UnixMs};
use proto::operator::v1::key_service_client::KeyServiceClient;
use proto::operator::v1::{
    AnnounceKeyRequest, Key, KeyStage, ListKeysRequest, ListKeysResponse, RetireKeyRequest,
    UseKeyRequest,
};
use proto::peer::v1::peer_service_client::PeerServiceClient;
use tonic::transport::Channel;
use tonic::{Response, Status};
use zeroize::Zeroizing;

use crate::cluster::{Cluster, until};

impl Cluster {
    /// A node's key file.
    #[must_use]
    pub fn key_file(&self, node: u64) -> PathBuf {
        self.folder().join(format!("nodes/{node}/keys.toml"))
    }

    /// Returns the text of node 1's key file with a new key added. Changes no file.
    ///
    /// # Panics
    /// If the file cannot be read.
    #[must_use]
    pub fn with_new_key(&self, id: u32, purpose: Purpose) -> String {
        let text = std::fs::read_to_string(self.key_file(1)).unwrap();
        let mut text = Zeroizing::new(text);
        let entropy = credential::SystemEntropy::new();
        key_file::add(&mut text, id, UnixMs(1), purpose, &entropy);
        text.to_string()
    }

    /// Installs a key file on these nodes, with a write and an atomic rename.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn install_key_file(&self, text: &str, nodes: impl IntoIterator<Item = u64>) {
        for node in nodes {
            let path = self.key_file(node);
            let partial = path.with_extension("new");
            std::fs::write(&partial, text).unwrap();
            std::fs::rename(partial, path).unwrap();
        }
    }

    /// Operator 1's endpoint at one node.
    #[must_use]
    pub fn operator_at(&self, node: u64) -> Vec<Endpoint> {
        let endpoints = self.operators(1).iter();
        endpoints
            .filter(|endpoint| endpoint.node == node)
            .cloned()
            .collect()
    }

    /// Calls the key service of one node.
    async fn call_key_service<T, F>(
        &self,
        node: u64,
        rpc_call: impl Fn(KeyServiceClient) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let endpoints = self.operator_at(node);
        call(&endpoints, |channel| {
            rpc_call(KeyServiceClient::new(channel))
        })
        .await
    }

    /// Lists the keys that one node knows.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn keys_at(&self, node: u64) -> Result<ListKeysResponse, Status> {
        self.call_key_service(node, |mut keys| async move {
            keys.list_keys(request(ListKeysRequest {})).await
        })
        .await
    }

    /// Returns one key, as reported by the first running node.
    ///
    /// # Panics
    /// If there is no such key.
    pub async fn key(&self, id: u32) -> Key {
        let node = self.running().next().unwrap();
        let keys = self.keys_at(node).await.unwrap().keys;
        keys.into_iter().find(|key| key.key_id == id).unwrap()
    }

    /// Announces a key, at a node whose key file has it.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn announce_key(&self, node: u64, key_id: u32) -> Result<(), Status> {
        let message = AnnounceKeyRequest {
            request_id: self.id(),
            key_id,
            dry_run: false,
        };
        let response = self.call_key_service(node, |mut keys| {
            let message = message.clone();
            async move { keys.announce_key(request(message)).await }
        });
        response.await.map(|_| ())
    }

    /// Retries announcing the key until the node has reloaded its key file.
    ///
    /// # Panics
    /// At the deadline.
    pub async fn announced(&self, node: u64, key_id: u32) {
        until("the key is announced", async || {
            self.announce_key(node, key_id).await.ok()
        })
        .await;
    }

    /// Makes a key the current one.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn use_key(&self, key_id: u32) -> Result<Key, Status> {
        let message = UseKeyRequest {
            request_id: self.id(),
            key_id,
            dry_run: false,
        };
        let node = self.running().next().unwrap();
        let response = self.call_key_service(node, |mut keys| {
            let message = message.clone();
            async move { keys.use_key(request(message)).await }
        });
        Ok(response.await?.key.unwrap())
    }

    /// Waits until every node has proved the key, and then makes it the current one.
    ///
    /// # Panics
    /// At the deadline, or if the request is rejected.
    pub async fn put_to_use(&self, key_id: u32) {
        until("every node proved the key", async || {
            self.key(key_id)
                .await
                .missing_node_ids
                .is_empty()
                .then_some(())
        })
        .await;
        let key = self.use_key(key_id).await.unwrap();
        assert_eq!(key.stage(), KeyStage::InUse);
    }

    /// Adds a key to every node's file, announces it, and makes it the current one.
    pub async fn rotate(&self, key_id: u32, purpose: Purpose) {
        let text = self.with_new_key(key_id, purpose);
        self.install_key_file(&text, 1..=6);
        let node = self.running().next().unwrap();
        self.announced(node, key_id).await;
        self.put_to_use(key_id).await;
    }

    /// Waits until all values are re-encrypted with the current key.
    pub async fn wait_for_re_encryption(&self) {
        until("everything is re-encrypted", async || {
            let node = self.running().next()?;
            let keys = self.keys_at(node).await.ok()?;
            (keys.waiting_count == 0).then_some(())
        })
        .await;
    }

    /// Retires a key.
    ///
    /// # Errors
    /// If the request is rejected.
    pub async fn retire_key(&self, key_id: u32) -> Result<Key, Status> {
        let message = RetireKeyRequest {
            request_id: self.id(),
            key_id,
            dry_run: false,
        };
        let node = self.running().next().unwrap();
        let response = self.call_key_service(node, |mut keys| {
            let message = message.clone();
            async move { keys.retire_key(request(message)).await }
        });
        Ok(response.await?.key.unwrap())
    }

    /// Connects to the peer listener of node `to`, with the certificate of node `from`.
    ///
    /// # Panics
    /// If the nodes' files cannot be read.
    #[must_use]
    pub fn peer(&self, from: u64, to: u64) -> PeerServiceClient<Channel> {
        let config = |node: u64| {
            let path = self.folder().join(format!("nodes/{node}/node.toml"));
            server::Config::read(&path).unwrap()
        };
        let (own, other) = (config(from), config(to));
        let text = |path: &std::path::Path| std::fs::read_to_string(path).unwrap();
        let name = server::peer_name(NodeId(to));
        let tls = client::Tls::from_pem(
            &text(&own.anchors.peer),
            &text(&own.certificate),
            &text(&own.private_key),
            &name,
        );
        PeerServiceClient::new(tls.channel(&other.listen.peer.to_string()).unwrap())
    }
}
