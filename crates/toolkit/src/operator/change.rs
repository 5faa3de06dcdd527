//! The steps that every change shares: the dry run, the signature, the request id and the retries.

use std::sync::atomic::Ordering;

use client::is_degraded;
use domain::access::approval::Act;
use domain::primitives::encoding::encode;
use proto::call::Connection;
use proto::operator::v1::{AccessChange, ListApprovalsRequest};
use proto::{ApprovedRpc, Rpc};
use tokio::time::Instant;
use tonic::{Code, Status};
use uuid::Uuid;

use super::approval::{self, LinePosition};
use super::{DEGRADED, MESSAGE_BYTES_MAX, Operator, clear_unconfirmed, protection};
use crate::args::Change;
use crate::exit::Failure;
use crate::render::Output;
use crate::render::refusal::{self, RequestKind};

impl Operator {
    /// Fills in the message's request id and dry-run flag from the command's flags, and sends it.
    ///
    /// # Errors
    /// The node's refusal. A dry run of an RPC that has none is refused before it is sent.
    pub async fn submit<M: Rpc>(
        &self,
        mut message: M,
        change: &Change,
    ) -> Result<M::Response, Failure> {
        let id = self.request_id(change);
        if let Some(field) = message.request_id_mut() {
            *field = id.to_string();
        }
        if change.dry_run {
            *message.dry_run_mut().ok_or_else(no_dry_run)? = true;
        }
        self.change(id, change, message).await
    }

    /// Returns the restrictions and roles of the record that `act` would replace, as the node reports
    /// them.
    ///
    /// # Errors
    /// The node's refusal.
    pub async fn access_changes(&self, act: &Act) -> Result<Vec<AccessChange>, Failure> {
        if !act.replaces_record() {
            return Ok(Vec::new());
        }
        let message = ListApprovalsRequest {
            id: act.id(),
            preview_act: encode(act),
        };
        let request = self.request(message, None);
        let response = self.approvals().list_approvals(request).await;
        Ok(response
            .map_err(refusal::read_failure)?
            .into_inner()
            .access_changes)
    }

    /// Prints the effect of `act` on access, unless `approval sign` has done so.
    async fn show_access(&self, act: &Act, output: Output) {
        if approval::is_restricted() {
            return;
        }
        match self.access_changes(act).await {
            Ok(changes) if changes.is_empty() => {}
            Ok(changes) => output.note(approval::access_lines(&changes, "").trim_start()),
            // The approval itself is retried, and reports a lasting failure.
            Err(failure) => output.note(&format!(
                "warning: the change in access could not be read: {}",
                failure.what
            )),
        }
    }

    /// Prints the effect and the statement of `act`, signs it unless this is a dry run, and submits
    /// the message.
    ///
    /// # Errors
    /// As `sign` and `submit`.
    pub async fn approve<M: ApprovedRpc>(
        &self,
        mut message: M,
        (act, seen): (&Act, &LinePosition),
        change: &Change,
        output: Output,
    ) -> Result<M::Response, Failure> {
        Box::pin(self.show_access(act, output)).await;
        if change.dry_run {
            output.note("dry run: nothing is signed; the statement would be:");
            approval::show(act, seen, output);
        } else {
            message.set_approval(Some(self.sign(act, seen, output)?));
        }
        self.submit(message, change).await
    }

    /// Sends a complete message, such as one part of an import. Retries it until the timeout, for as
    /// long as the node is unavailable and names a retry delay. Errors name `id`.
    ///
    /// # Errors
    /// The node's refusal.
    pub async fn change<M: Rpc>(
        &self,
        id: Uuid,
        change: &Change,
        message: M,
    ) -> Result<M::Response, Failure> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let request = self.request(message.clone(), change.reason.as_deref());
            let connection =
                Connection::new(self.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let answer = M::send(connection, request).await;
            clear_unconfirmed(&answer);
            match answer {
                Ok(response) => {
                    DEGRADED.fetch_or(!change.dry_run && is_degraded(&response), Ordering::Relaxed);
                    protection::note_lowered(response.metadata());
                    self.note_secondary_only(response.metadata());
                    return Ok(response.into_inner());
                }
                Err(status) => {
                    self.note_secondary_only(status.metadata());
                    wait_for_retry(status, id, deadline).await?;
                }
            }
        }
    }

    /// A command that chooses its lines reports each line's result itself.
    fn note_secondary_only(&self, headers: &tonic::metadata::MetadataMap) {
        if self.line.is_none() {
            protection::note_secondary_only(headers);
        }
    }
}

fn no_dry_run() -> Failure {
    Failure::usage("this change has no dry run; nothing was sent")
}

async fn wait_for_retry(status: Status, id: Uuid, deadline: Instant) -> Result<(), Failure> {
    let error = client::Error::from(&status);
    let wait = error
        .retry_delay()
        .filter(|wait| error.code() == Code::Unavailable && Instant::now() + *wait < deadline);
    let wait = wait.ok_or_else(|| refusal::failure(&status, RequestKind::Change(id)))?;
    tokio::time::sleep(wait).await;
    Ok(())
}
