//! The measured round trip between the centres, for `status`.

use proto::operator::v1::{GetStatusResponse, NodeStatus};

/// The round trip from the responding node to a reachable node, to a tenth of a millisecond.
pub(super) fn to_node_ms(node: &NodeStatus) -> Option<f64> {
    let micros = node.round_trip_us.filter(|_| node.reachable)?;
    let tenths = u32::try_from(micros.div_ceil(100)).unwrap_or(u32::MAX);
    Some(f64::from(tenths) / 10.0)
}

/// The median round trip from the responding node to the reachable nodes of the other centre. A
/// write waits for a majority of them, so one slow node does not count.
pub(super) fn between_centres_ms(status: &GetStatusResponse) -> Option<f64> {
    let nodes = status.nodes.iter();
    let remote = nodes.filter(|node| node.centre != status.node_centre);
    let mut times: Vec<f64> = remote.filter_map(to_node_ms).collect();
    times.sort_by(f64::total_cmp);
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reachable_nodes_of_the_other_centre_count() {
        let node = |centre: &str, reachable, round_trip_us| NodeStatus {
            centre: centre.to_owned(),
            reachable,
            round_trip_us,
            ..NodeStatus::default()
        };
        let mut status = GetStatusResponse {
            node_centre: "east".to_owned(),
            nodes: vec![
                node("east", true, Some(200)),
                node("west", false, Some(1_000)),
                node("west", true, None),
            ],
            ..GetStatusResponse::default()
        };
        assert_eq!(between_centres_ms(&status), None);
        let measured = [900_000, 30_000, 31_150].map(|us| node("west", true, Some(us)));
        status.nodes.extend(measured);
        assert_eq!(between_centres_ms(&status), Some(31.2));
    }
}
