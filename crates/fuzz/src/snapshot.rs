//! Fuzzes the state rows of snapshots, genesis files and backups. The rows must either be rejected,
//! or build a state that survives a round trip through rows.

use domain::primitives::encoding;
use domain::{Row, State};

use crate::tree;

pub(crate) fn read(bytes: &[u8]) -> bool {
    let rows = tree::values(bytes).filter_map(|(row, _)| encoding::decode::<Row>(row).ok());
    let Ok(state) = State::from_rows(rows) else {
        return false;
    };
    let again = State::from_rows(state.rows()).unwrap();
    assert_eq!(again.digests(), state.digests(), "rows make another state");
    true
}
