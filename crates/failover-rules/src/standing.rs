//! A node's stored promotion state: whether it is frozen, and which promotion order it accepted.

use std::sync::Arc;

use domain::topology::promotion::{FreezeId, PromotionOrder};
use domain::topology::witness::{Record, RecordError, SignedRecord, Tenure, Voter};
use serde::{Deserialize, Serialize};

/// A node's promise not to take part in any main line older than `epoch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    /// The epoch that the promotion will start.
    pub epoch: u64,
    /// The id by which a promotion order refers to this freeze.
    pub id: FreezeId,
}

/// A node's promotion state, which decides the epochs it may take part in. It is stored in the
/// `standing` file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStanding {
    /// Set if the node was frozen for a promotion. It remains set after the promotion order is
    /// accepted.
    #[serde(rename = "sealed")]
    pub freeze: Option<Freeze>,
    /// The last promotion order that the node accepted.
    pub accepted: Option<PromotionOrder>,
    /// A rival promotion order for the same epoch. The node stays stopped until operators sign a
    /// new one.
    pub conflicting: Option<PromotionOrder>,
    /// The epoch of a promotion that continued a different main line from this node's. Promotions
    /// up to this epoch fence the node, even if they promote its own centre.
    #[serde(rename = "apart", default)]
    pub diverged_epoch: u64,
    /// The epoch in which the node joined the cluster. Promotions up to this epoch do not fence it.
    #[serde(default)]
    pub joined: u64,
    /// The witness's latest record, and this node's promises about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<Arc<WitnessMemory>>,
    /// Whether a node of this witnessed cluster has reported a fence hook. After a restart, this
    /// node must then assume that it was fenced so that operators could override the witness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_be_fenced: bool,
}

/// A node's memory of the witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessMemory {
    voter: Voter,
    /// The latest record.
    pub last: SignedRecord,
}

impl EpochStanding {
    /// Applies a step of the witness's rules that uses this record. Changes nothing if it fails.
    pub(crate) fn use_record(
        &mut self,
        signed: &SignedRecord,
        step: impl FnOnce(&mut Voter, &Tenure, &Record) -> Result<(), RecordError>,
    ) -> Result<(), RecordError> {
        let tenure = signed.record.tenure.as_ref();
        let mut voter = match self.witness.as_deref() {
            Some(known) if known.last.witness == signed.witness => known.voter.clone(),
            // A new witness always has a later tenure than the one that it replaces.
            Some(known) if known.last.record.tenure.as_ref() >= tenure => {
                return Err(RecordError::Outdated);
            }
            Some(_) | None => Voter::default(),
        };
        let tenure = tenure.ok_or(RecordError::NotGranted)?;
        step(&mut voter, tenure, &signed.record)?;
        // The step ran on a copy of the voter, which replaces the stored one only after a success.
        let last = signed.clone();
        self.witness = Some(Arc::new(WitnessMemory { voter, last }));
        Ok(())
    }

    /// Whether the node is frozen under the witness's latest record.
    #[must_use]
    pub fn is_frozen_under_claim(&self) -> bool {
        self.witness.as_deref().is_some_and(|known| {
            let mut tenure = known.last.record.tenure.iter();
            tenure.any(|tenure| known.voter.is_frozen(tenure))
        })
    }

    /// The lowest epoch in which this node may take part.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        let frozen = self.freeze.map_or(0, |freeze| freeze.epoch);
        frozen.max(self.accepted_epoch())
    }

    /// The epoch of the accepted promotion order; 0 if there is none.
    #[must_use]
    pub fn accepted_epoch(&self) -> u64 {
        self.accepted.as_ref().map_or(0, |order| order.terms.epoch)
    }

    /// The node's freeze, if it can still be undone. It cannot once the promotion order is
    /// accepted, because the old main line must then never resume.
    #[must_use]
    pub fn releasable(&self) -> Option<Freeze> {
        self.freeze
            .filter(|freeze| self.accepted_epoch() < freeze.epoch)
    }

    /// Whether this node must keep a main line of `epoch` stopped.
    #[must_use]
    pub fn stops(&self, epoch: u64) -> bool {
        epoch < self.epoch() || self.is_contested(epoch)
    }

    /// Whether two conflicting promotion orders are known for `epoch` or a later epoch.
    #[must_use]
    pub fn is_contested(&self, epoch: u64) -> bool {
        let other = self.conflicting.as_ref();
        other.is_some_and(|other| other.terms.epoch >= epoch)
    }
}
