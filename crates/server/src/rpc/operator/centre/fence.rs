//! Fences the secondary, so that the primary can continue without it.

use domain::CentreName;
use domain::schedule::session::Fencing;

use crate::convert::status::{Field, Refusal};
use crate::edge::{Edge, WriteMode};
use crate::failover;

/// Reads a request's `fence` and `accept_split_brain` fields.
pub(crate) fn read_fencing(
    fence: bool,
    accept_split_brain: bool,
) -> Result<Option<Fencing>, Refusal> {
    match (fence, accept_split_brain) {
        (false, false) => Ok(None),
        (true, false) => Ok(Some(Fencing::Hook)),
        (false, true) => Ok(Some(Fencing::SplitBrainAccepted)),
        (true, true) => {
            let should_be = "unset if accept_split_brain is set";
            Err(Refusal::malformed(Field::Other("fence"), should_be))
        }
    }
}

/// Fences `centre` by running the executable configured on this node (the fence hook). A dry run
/// only checks that the hook could be run. `instead` is the operators' next step if it fails.
pub(crate) async fn fence_secondary(
    edge: &Edge,
    centre: &CentreName,
    write_mode: WriteMode,
    instead: &str,
) -> Result<(), Refusal> {
    let node = edge.node();
    let failed = |why: String| {
        let message = format!("{centre} is not fenced: {why}. The primary has not resumed");
        let next = format!("stop {centre}'s nodes yourself; then {instead}");
        let centre = centre.clone();
        Refusal::NotFenced { centre, stopped: 0 }.explained(Some(message), next)
    };
    if node.is_at(centre) {
        let refusal = failed(format!("node {} would fence itself", node.id()));
        return Err(refusal.explained(None, "choose a node of the primary with --node"));
    }
    let Some(hook) = edge.parts().fence_hook.as_deref() else {
        return Err(failed(format!("node {} has no fence hook", node.id())));
    };
    if write_mode == WriteMode::ValidateOnly {
        return Ok(());
    }
    let result = failover::run_fence_hook(hook, centre).await;
    result.map_err(|error| {
        tracing::error!(%error, "the fence hook did not stop the secondary");
        failed(format!("the fence hook failed ({error})"))
    })
}
