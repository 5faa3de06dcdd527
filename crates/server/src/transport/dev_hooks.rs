//! The hooks that `tidemark dev` injects into its nodes.
//!
//! No configuration key or RPC sets them, so `tidemark serve` cannot have them. A node also ignores
//! them unless its cluster has a simulated clock.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use domain::UnixMs;
use domain::apply::request::AHEAD_MS_MAX;
use domain::primitives::id::RequestId;
use proto::Method;

/// How many moves of the clock are remembered. An id from before them is refused as too old.
const OFFSETS_MAX: usize = 4_096;

/// The hooks of one cluster. All its nodes must get clones of the same value.
#[derive(Debug, Clone, Default)]
pub struct DevHooks(Arc<Mutex<HookState>>);

#[derive(Debug, Default)]
struct HookState {
    /// How far the cluster's clock was ahead of the machine's, from each machine time on.
    offsets: VecDeque<(UnixMs, u64)>,
    /// The latest machine time that is known to belong to the last of `offsets`.
    dated_through: UnixMs,
    armed_drop: Option<DropTarget>,
}

#[derive(Debug, Clone, Copy)]
enum DropTarget {
    AnyWrite,
    Method(&'static Method),
}

impl DevHooks {
    /// Discards the next successful response to a front end's call of `method`, or of any write.
    pub fn drop_next_response(&self, method: Option<&'static Method>) {
        self.state().armed_drop = Some(method.map_or(DropTarget::AnyWrite, DropTarget::Method));
    }

    /// Whether this response must be discarded. That happens once.
    pub(crate) fn takes_response(&self, method: &Method) -> bool {
        let is_target = |target: &mut DropTarget| match target {
            DropTarget::AnyWrite => method.writes,
            DropTarget::Method(wanted) => wanted.path == method.path,
        };
        self.state().armed_drop.take_if(is_target).is_some()
    }

    /// Records that the cluster's clock is `offset_ms` ahead at the machine's time `now`. Nodes
    /// apply a move at different moments, so a smaller offset than the latest is ignored.
    pub(crate) fn observe_clock(&self, now: UnixMs, offset_ms: u64) {
        let mut state = self.state();
        match state.offsets.back() {
            Some((_, latest)) if *latest > offset_ms => return,
            Some((_, latest)) if *latest == offset_ms => {}
            Some(_) => {
                let from = state.dated_through.plus(1);
                state.offsets.push_back((from, offset_ms));
            }
            None => state.offsets.push_back((UnixMs(0), offset_ms)),
        }
        if state.offsets.len() > OFFSETS_MAX {
            state.offsets.pop_front();
        }
        state.dated_through = state.dated_through.max(now);
    }

    /// Converts an id that is dated by the machine's clock to one that is dated by the cluster's.
    ///
    /// It adds the offset that applied when the id was created, not the present one. A retry
    /// therefore gets the same id, also after the clock has moved, and is never executed twice.
    pub(crate) fn redate(&self, id: RequestId, now: UnixMs) -> RequestId {
        let Some(minted) = id.minted_at() else {
            return id;
        };
        let mut state = self.state();
        if minted <= now.plus(AHEAD_MS_MAX) {
            state.dated_through = state.dated_through.max(minted);
        }
        let offset = state.offsets.iter().rev().find(|(from, _)| *from <= minted);
        let dated = offset.map_or(UnixMs(0), |(_, offset_ms)| minted.plus(*offset_ms));
        // A UUIDv7 begins with 48 bits of time.
        let time = dated.0.min((1 << 48) - 1).to_be_bytes();
        let mut bytes = id.0;
        for (byte, from) in bytes.iter_mut().zip(time.iter().skip(2)) {
            *byte = *from;
        }
        RequestId(bytes)
    }

    fn state(&self) -> MutexGuard<'_, HookState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use proto::Rpc as _;
    use proto::auth::v1::{BeginLoginRequest, ListLandingOptionsRequest, VerifyFactorRequest};

    use super::*;

    fn id(minted: u8) -> RequestId {
        RequestId([0, 0, 0, 0, 0, minted, 0x70, 1, 0x80, 2, 3, 4, 5, 6, 7, 8])
    }

    #[test]
    fn an_id_keeps_its_date_when_the_clock_moves_again() {
        let hooks = DevHooks::default();
        hooks.observe_clock(UnixMs(10), 0);
        // This caller's clock is ahead of the machine's.
        assert_eq!(hooks.redate(id(14), UnixMs(11)), id(14));
        hooks.observe_clock(UnixMs(12), 100);
        assert_eq!(hooks.redate(id(20), UnixMs(20)), id(120));
        hooks.observe_clock(UnixMs(21), 0);
        hooks.observe_clock(UnixMs(30), 200);
        let dated = [14, 20, 30].map(|minted| hooks.redate(id(minted), UnixMs(31)));
        assert_eq!(dated, [id(14), id(120), id(230)]);
    }

    #[test]
    fn one_response_is_dropped_and_only_of_the_armed_kind() {
        let hooks = DevHooks::default();
        let takes = || {
            let methods = [
                ListLandingOptionsRequest::METHOD,
                BeginLoginRequest::METHOD,
                VerifyFactorRequest::METHOD,
            ];
            methods.map(|method| hooks.takes_response(method))
        };
        assert_eq!(takes(), [false, false, false]);
        hooks.drop_next_response(None);
        assert_eq!(takes(), [false, true, false]);
        hooks.drop_next_response(Some(VerifyFactorRequest::METHOD));
        assert_eq!(takes(), [false, false, true]);
        assert_eq!(takes(), [false, false, false]);
    }
}
