//! Reports the data loss of a failover if the primary were lost now.

use proto::operator::v1::PromotionOutlook;

/// `lost_changes` is 0 if no loss is guaranteed, and null if the loss is unknown.
pub(super) fn document(of: &PromotionOutlook) -> serde_json::Value {
    let none = |claimed: bool| claimed.then_some(0);
    serde_json::json!({
        "if_lost": of.primary,
        "to": of.centre,
        "nodes": of.node_count,
        "reachable": of.reachable_count,
        "ready": of.ready,
        "lost_changes": none(of.loses_nothing),
        "lost_changes_if_fenced": none(of.loses_nothing_if_fenced),
        "reason": of.reason,
    })
}

/// For people.
pub(super) fn text(of: &PromotionOutlook) -> String {
    let ready = match of.ready {
        true => "ready".to_owned(),
        false => "NOT ready".to_owned(),
    };
    let loss = match (of.loses_nothing, of.loses_nothing_if_fenced) {
        (true, _) => "no data loss".to_owned(),
        (false, true) => format!(
            "no data loss if {} acknowledges fencing, otherwise unknown",
            of.primary
        ),
        (false, false) => "data loss unknown".to_owned(),
    };
    let mut text = format!(
        "PROMOTION if {} is lost now: {} {ready} ({}/{} nodes), {loss}",
        of.primary, of.centre, of.reachable_count, of.node_count
    );
    if !of.loses_nothing && !of.loses_nothing_if_fenced {
        text.push_str(&format!("\n  {}", of.reason));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_is_told_only_where_it_can_be_claimed() {
        let sync = PromotionOutlook {
            primary: "east".to_owned(),
            centre: "west".to_owned(),
            node_count: 3,
            reachable_count: 3,
            ready: true,
            loses_nothing: false,
            loses_nothing_if_fenced: true,
            reason: "why".to_owned(),
        };
        let strict = PromotionOutlook {
            loses_nothing: true,
            ..sync.clone()
        };
        let few = PromotionOutlook {
            reachable_count: 1,
            ready: false,
            loses_nothing_if_fenced: false,
            ..sync.clone()
        };
        for (of, wanted, claimed) in [
            (&strict, "west ready (3/3 nodes), no data loss", Some(0)),
            (
                &sync,
                "no data loss if east acknowledges fencing, otherwise unknown",
                None,
            ),
            (&few, "west NOT ready (1/3 nodes), data loss unknown", None),
        ] {
            assert!(text(of).contains(wanted), "{}", text(of));
            assert_eq!(document(of)["lost_changes"].as_u64(), claimed);
        }
    }
}
