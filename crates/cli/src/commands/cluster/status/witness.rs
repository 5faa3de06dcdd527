//! Reports the witness: its mode, its grant, and whether the secondary would promote itself.

use proto::operator::v1::{WitnessGrant, WitnessMode, WitnessStatus};

use crate::commands::cluster::format::listed;
use crate::render::wire;

fn mode(witness: &WitnessStatus) -> &'static str {
    match witness.settings.as_ref().map(|settings| settings.mode()) {
        Some(WitnessMode::Manual) => "manual",
        Some(WitnessMode::Observe) => "observe",
        Some(WitnessMode::Automatic) => "automatic",
        Some(WitnessMode::Unspecified) | None => "unknown",
    }
}

/// Returns the grant's name in JSON, and its meaning.
fn grant(witness: &WitnessStatus) -> (&'static str, &'static str) {
    match witness.grant() {
        WitnessGrant::None => ("none", "secondary in sync"),
        WitnessGrant::Degrade => ("degrade", "primary may degrade"),
        WitnessGrant::Promote => ("promote", "secondary may promote"),
        WitnessGrant::Unspecified => ("unknown", "no current record"),
    }
}

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

pub(super) fn document(witness: &WitnessStatus) -> serde_json::Value {
    let settings = witness.settings.as_ref();
    serde_json::json!({
        "key": settings.map(|settings| &settings.key),
        "address": settings.map(|settings| &settings.address),
        "mode": mode(witness),
        "problem": non_empty(&witness.problem),
        "grant": grant(witness).0,
        "sequence": witness.sequence,
        "standing_order_signers": witness.standing_order_signers,
        "automatic_blocker": non_empty(&witness.automatic_blocker),
        "overridden": witness.overridden,
        "observed_time": witness.observed_time.as_ref().map(|at| wire::local(Some(at))),
    })
}

pub(super) fn text(witness: &WitnessStatus) -> String {
    let settings = witness.settings.as_ref();
    let address = settings.map_or("-", |settings| &settings.address);
    let state = match non_empty(&witness.problem) {
        Some(problem) => format!("UNUSABLE from this node: {problem}"),
        None => format!("{} (record {})", grant(witness).1, witness.sequence),
    };
    let overridden = if witness.overridden {
        ", OVERRIDDEN"
    } else {
        ""
    };
    let mode = mode(witness);
    let mut text = format!("WITNESS {address}, {mode}{overridden}, {state}");
    if let Some(blocker) = non_empty(&witness.automatic_blocker) {
        text.push_str(&format!("\n  not ready for automatic promotion: {blocker}"));
    } else if !witness.standing_order_signers.is_empty() {
        let signers = listed(&witness.standing_order_signers);
        text.push_str(&format!(
            "\n  automatic promotion is on, under the standing order of {signers}"
        ));
    }
    if let Some(at) = &witness.observed_time {
        let at = wire::local(Some(at));
        text.push_str(&format!(
            "\n  observe mode last recorded at {at} that it would have promoted"
        ));
    }
    text
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn automatic_promotion_is_shown_as_on_only_without_a_blocker() {
        let mut witness = WitnessStatus {
            grant: WitnessGrant::None.into(),
            standing_order_signers: vec!["alice".to_owned(), "bob".to_owned()],
            ..WitnessStatus::default()
        };
        assert!(text(&witness).ends_with("is on, under the standing order of alice, bob"));
        let json = document(&witness);
        assert_eq!(json["grant"], "none");
        assert!(json["problem"].is_null() && json["automatic_blocker"].is_null());

        witness.automatic_blocker = "replication is degraded".to_owned();
        assert!(!text(&witness).contains("is on"));
        assert_eq!(
            document(&witness)["automatic_blocker"],
            "replication is degraded"
        );
    }
}
