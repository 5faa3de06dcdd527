//! The proofs that the demo and a live drill share. Each passes if all its values are equal.

use std::collections::BTreeMap;

use crate::drill::report::Proof;

/// Values that must be equal, keyed by their source.
pub(super) type Values = BTreeMap<String, String>;

/// I1.
pub(super) fn branch_starts_at_boundary(digests: Values) -> Proof {
    let claim = "each node starts the branch from the main line's state at the boundary";
    Proof::from_values("I1", claim, digests)
}

/// The full digests, then the account digests, of the nodes at one entry.
pub(super) fn nodes_agree(full: Values, account: Values) -> [Proof; 2] {
    [("full", full), ("account", account)].map(|(kind, digests)| {
        let claim = format!("all nodes have the same {kind} digest at one entry of the main line");
        Proof::from_values(&format!("nodes, {kind}"), &claim, digests)
    })
}

/// I4. `replay` describes what was replayed, and where.
pub(super) fn replay_agrees(replay: &str, digests: Values) -> Proof {
    let claim = format!("replaying {replay} gives every node's account digest");
    Proof::from_values("I4", &claim, digests)
}
