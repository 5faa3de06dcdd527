//! The typed facts of an audit record, which verifiers read instead of its English text.

use serde::{Deserialize, Serialize};

use crate::primitives::digest::Digest;
use crate::topology::cluster::KeyPin;
use crate::topology::promotion::Loss;

/// The facts of one record. Records have them from rules version 5.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Facts {
    /// A switchover completed.
    Switchover {
        /// The new primary centre.
        primary: String,
    },
    /// A promotion started a new main line.
    Promotion {
        /// The new primary centre.
        primary: String,
        /// The loss that the operators accepted.
        loss: Loss,
    },
    /// An old primary was reinstated, and the operators signed the list of its dropped records.
    Reinstatement {
        /// The old main line's epoch.
        epoch: u64,
        /// The number of dropped records.
        records: u64,
        /// The hash of the old primary's last record.
        head: Digest,
        /// Whether a majority of the old primary's nodes was read, so that the list is complete.
        complete: bool,
    },
    /// A change request was made or decided.
    ChangeRequest {
        /// The request's id.
        id: String,
    },
    /// A caller was registered.
    Registration {
        /// The caller, such as `operator/alice`.
        holder: String,
        /// The caller's key. `None` only where an older record's text does not give it.
        key: Option<KeyPin>,
    },
}
