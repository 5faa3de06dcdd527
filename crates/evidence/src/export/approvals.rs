//! Verifies the operators' signatures in an exported audit trail (S34).
//!
//! Each recorded approval must be signed by the named operator, for that kind of operation, and be
//! valid at that time. So a trail cannot be forged with the cluster's keys alone.
//!
//! Arguments are not checked, because a record holds only their digest. The trail does not list the
//! initial operators' keys, so each is taken from that operator's first approval.

use std::collections::{BTreeMap, BTreeSet};

use domain::Digest;
use domain::access::approval::{Approval, TTL_MS_MAX, is_executed_as, is_recorded_as};
use domain::audit::{Facts, Kind, Row, Verdict};
use domain::primitives::id::ClusterId;
use domain::topology::cluster::KeyPin;

use super::acts::TwoPersonVerifier;
use crate::detail;
use credential::approval;
use credential::pki::certificate::{self, Holder};

/// Verifies the approvals in a trail, row by row.
#[derive(Debug, Clone, Default)]
pub(super) struct ApprovalVerifier {
    /// The key that each operator signs with.
    keys: BTreeMap<String, KeyPin>,
    /// The operator, key and operation of each recorded approval that can open a session. An
    /// unplanned opening repeats its approvals, and an operator may have a new key by then.
    openings: BTreeSet<(String, KeyPin, Digest)>,
    /// The callers that are retired. A standing order does not expire, but ends with its signers.
    retired: BTreeSet<String>,
    cluster: Option<ClusterId>,
    count: u64,
    two_person: TwoPersonVerifier,
}

impl ApprovalVerifier {
    /// The number of approvals verified so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The cluster that the approvals so far are for.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Whether all approvals so far are for this cluster.
    pub(super) fn match_cluster(&self, cluster: ClusterId) -> bool {
        self.cluster.is_none_or(|own| own == cluster)
    }

    /// Verifies a row's approvals, and that none that it needs is missing.
    ///
    /// # Errors
    /// A description of the violation.
    pub(super) fn verify_row(&mut self, row: &Row) -> Result<(), &'static str> {
        let attached = row.approved.as_ref().map(|approved| approved.by.as_slice());
        let mut with = Vec::new();
        for signed in attached.unwrap_or_default() {
            let signer = self.signer(signed)?;
            let recorded = (signer.clone(), signed.key, signed.statement.arguments);
            if !self.openings.contains(&recorded) {
                self.check_key(&signer, signed)?;
            }
            if self.retired.contains(&signer) && detail::standing_order(row).is_some() {
                return Err("a signer of its standing order was retired");
            }
            with.push((signer, signed));
            self.count += 1;
        }
        self.own(row)?;
        self.two_person.verify_row(row, &with)?;
        self.note_registration(row);
        Ok(())
    }

    /// Verifies the approval that the row itself records, as opposed to attached ones.
    fn own(&mut self, row: &Row) -> Result<(), &'static str> {
        let counted = row.verdict == Verdict::Done && row.actor.starts_with("operator/");
        let Some(signed) = &row.approval else {
            return match counted && is_recorded_as(row.kind, "").is_some() {
                true => Err("it records an operator's approval without a signature"),
                false => Ok(()),
            };
        };
        self.check(row, signed)?;
        let statement = &signed.statement;
        match is_recorded_as(row.kind, &statement.act) {
            Some(false) => return Err("its approval is for a different operation"),
            // A repeated request: its approval was already counted.
            None => {}
            Some(true) => {
                let left = statement.expires_at.since(row.at);
                if row.at >= statement.expires_at || left > TTL_MS_MAX {
                    return Err("its approval was not valid at that time");
                }
                if is_executed_as(Kind::SessionAdopted, &statement.act) {
                    let recorded = (row.actor.clone(), signed.key, statement.arguments);
                    self.openings.insert(recorded);
                }
            }
        }
        self.count += 1;
        Ok(())
    }

    /// Verifies that the row's actor signed the approval.
    fn check(&mut self, row: &Row, signed: &Approval) -> Result<(), &'static str> {
        let signer = self.signer(signed)?;
        self.check_key(&signer, signed)?;
        match signer == row.actor {
            true => Ok(()),
            false => Err("its approval was signed by a different operator"),
        }
    }

    /// Verifies the signature, and returns the operator named in the approval's certificate.
    fn signer(&mut self, signed: &Approval) -> Result<String, &'static str> {
        approval::verify_signature(signed).map_err(|error| match error {
            approval::Error::OtherKey => "its approval's certificate has a different key",
            approval::Error::Certificate(_) => "its approval's certificate cannot be read",
            approval::Error::Signature
            | approval::Error::Key
            | approval::Error::Sign
            | approval::Error::Token(_)
            | approval::Error::Expired
            | approval::Error::TooLong => "its approval's signature is invalid",
        })?;
        let peer = certificate::peer(&signed.certificate)
            .map_err(|_| "its approval's certificate has no caller identity")?;
        let signer = match peer.identity.holder {
            Holder::Operator(id) => format!("operator/{id}"),
            Holder::FrontEnd(_) | Holder::BackEnd(_) | Holder::Script(_) | Holder::Node(_) => {
                return Err("its approval was not signed by an operator");
            }
        };
        let cluster = signed.statement.cluster;
        if peer.identity.cluster != cluster || !self.match_cluster(cluster) {
            return Err("its approval is for a different cluster");
        }
        self.cluster = Some(cluster);
        Ok(signer)
    }

    /// Checks that the approval was signed with the operator's current key.
    fn check_key(&mut self, signer: &str, signed: &Approval) -> Result<(), &'static str> {
        let known = self.keys.entry(signer.to_owned()).or_insert(signed.key);
        match *known == signed.key {
            true => Ok(()),
            false => Err("its approval was not signed with the operator's key"),
        }
    }

    /// If the row registers an operator, expects the registered key in their later approvals.
    fn note_registration(&mut self, row: &Row) {
        self.retired.extend(detail::retired_caller(row));
        if let Some(Facts::Registration { holder, key }) = row.read_facts() {
            if row.kind == Kind::CallerRegistered && row.verdict == Verdict::Done {
                self.retired.remove(&holder);
            }
            match key {
                Some(key) => self.keys.insert(holder, key),
                None => self.keys.remove(&holder),
            };
        }
    }
}
