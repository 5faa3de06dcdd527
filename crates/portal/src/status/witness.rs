//! The witness's panel on the status page.

use jiff::tz::TimeZone;
use proto::operator::v1::{WitnessGrant, WitnessMode, WitnessStatus};

use crate::i18n::StatusTexts;
use crate::web::{Tone, format};

pub(super) struct WitnessView<'a> {
    pub(super) class: &'static str,
    pub(super) text: &'static str,
    pub(super) facts: Vec<(&'static str, String)>,
    /// The node's explanation, in English. Empty if all is well.
    pub(super) hint: &'a str,
}

impl<'a> WitnessView<'a> {
    pub(super) fn new(t: &StatusTexts, zone: &TimeZone, witness: &'a WitnessStatus) -> Self {
        let (tone, text) = match witness.grant() {
            _ if !witness.problem.is_empty() => (Tone::Bad, t.witness_unusable),
            _ if witness.overridden => (Tone::Warning, t.witness_overridden),
            WitnessGrant::None => (Tone::Good, t.witness_in_sync),
            WitnessGrant::Degrade => (Tone::Warning, t.witness_may_degrade),
            WitnessGrant::Promote => (Tone::Warning, t.witness_may_promote),
            WitnessGrant::Unspecified => (Tone::Warning, t.witness_no_record),
        };
        let settings = witness.settings.clone().unwrap_or_default();
        let is_ready = witness.automatic_blocker.is_empty();
        let (mode, automatic) = match settings.mode() {
            WitnessMode::Automatic if is_ready => (t.mode_automatic, t.automatic_ready),
            WitnessMode::Automatic => (t.mode_automatic, t.not_ready),
            WitnessMode::Observe => (t.mode_observe, t.automatic_off),
            WitnessMode::Manual => (t.mode_manual, t.automatic_off),
            WitnessMode::Unspecified => (format::NONE, format::NONE),
        };
        let observed = witness.observed_time.map(|at| format::time(zone, Some(at)));
        let mut facts = vec![
            (t.witness_address, settings.address),
            (t.witness_mode, mode.to_owned()),
            (t.automatic_promotion, automatic.to_owned()),
            (t.standing_order, witness.standing_order_signers.join(", ")),
            (t.observed, observed.unwrap_or_default()),
        ];
        facts.retain(|(_, value)| !value.is_empty());
        Self {
            class: tone.class(),
            text,
            facts,
            hint: match witness.problem.is_empty() {
                true => &witness.automatic_blocker,
                false => &witness.problem,
            },
        }
    }
}
