//! Checks and describes a bundle's RFC 3161 timestamp.

use credential::timestamp::{inspect, verify};
use data_encoding::{BASE64, HEXLOWER};
use domain::UnixMs;
use printed_text::duration;
use rustls_pki_types::CertificateDer;
use serde::Serialize;

use super::claims::{Basis, Claim};
use super::contents::{LocalTime, one_line};
use crate::bundle::{ClusterFacts, Imprint, TimestampRecord};

/// The largest difference between the authority's time and the node's that goes unmentioned.
const CLOCK_DIFFERENCE_MS_MAX: u64 = 5 * 60_000;

/// How far a timestamp can be trusted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TimestampStatus {
    /// The token covers this bundle, and its authority's certificate is from the given CA.
    Verified,
    /// The token covers this bundle, but no CA was given, so anybody may have made it.
    Unverified,
    /// The token is damaged, covers other bytes, or is not from the given CA.
    Failed,
    /// The node requested a token, and got none.
    #[default]
    Unavailable,
}

/// A bundle's timestamp.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Timestamp {
    /// How far it can be trusted.
    pub status: TimestampStatus,
    /// Why it failed, or is unavailable.
    pub reason: Option<String>,
    /// The authority's time, local.
    pub at: Option<String>,
    /// The authority's name.
    pub authority: Option<String>,
    /// The difference from the node's time, if that is over five minutes on a real clock.
    pub clock_difference_ms: Option<u64>,
    /// The token's DER encoding, in Base64.
    pub token: Option<String>,
    /// The number of bytes at the start of the bundle that a token must cover.
    pub bytes: u64,
    /// Their SHA-256 hash, in hexadecimal.
    pub sha256: String,
}

impl Timestamp {
    pub(super) fn check(
        record: &TimestampRecord,
        imprint: &Imprint,
        facts: &ClusterFacts,
        anchors: Option<&[CertificateDer<'static>]>,
    ) -> Self {
        let sha256 = imprint.sha256();
        let mut this = Self {
            bytes: imprint.length,
            sha256: HEXLOWER.encode(&sha256),
            ..Self::default()
        };
        let token = match record {
            TimestampRecord::Token(token) => token,
            TimestampRecord::Failed(reason) => {
                this.reason = Some(one_line(reason));
                return this;
            }
        };
        this.token = Some(BASE64.encode(token));
        let (status, checked) = match anchors {
            Some(anchors) => (TimestampStatus::Verified, verify(token, &sha256, anchors)),
            None => (TimestampStatus::Unverified, inspect(token, &sha256)),
        };
        match checked {
            Ok(stamp) => {
                this.status = status;
                this.at = Some(LocalTime::new(&facts.zone).full(stamp.at));
                this.authority = Some(one_line(&stamp.authority));
                this.clock_difference_ms =
                    clock_difference(stamp.at, facts.at, facts.simulated_clock);
            }
            Err(error) => {
                this.status = TimestampStatus::Failed;
                this.reason = Some(one_line(&error.to_string()));
            }
        }
        this
    }

    /// The claim for a verifier who gave a CA, and therefore requires a timestamp.
    pub(super) fn claim(timestamp: Option<&Self>) -> Claim {
        let found = match timestamp.map(|it| (it.status, it.line())) {
            None => Err("the bundle has no timestamp: its node requested none".to_owned()),
            Some((TimestampStatus::Verified, (_, value))) => Ok(value),
            Some((TimestampStatus::Unavailable, (_, why))) => {
                Err(format!("the node got none: {why}"))
            }
            Some((_, (_, why))) => Err(why),
        };
        let what = "A trusted authority timestamped this bundle";
        Claim::new("timestamp", what, Basis::Recomputed, found)
    }

    /// The timestamp as a labelled value for people.
    pub(super) fn line(&self) -> (&'static str, String) {
        let [at, authority, reason] = [&self.at, &self.authority, &self.reason]
            .map(|text| text.as_deref().unwrap_or_default());
        let (label, mut value) = match self.status {
            TimestampStatus::Verified => ("Timestamp", format!("verified, {at} by {authority}")),
            TimestampStatus::Unverified => (
                "Timestamp",
                format!("not verified, {at} by {authority}; --timestamp-ca FILE checks it"),
            ),
            TimestampStatus::Failed => ("Invalid timestamp", reason.to_owned()),
            TimestampStatus::Unavailable => ("No timestamp", reason.to_owned()),
        };
        if let Some(difference) = self.clock_difference_ms.map(duration) {
            value.push_str(&format!("; the node's clock differs by {difference}"));
        }
        (label, value)
    }
}

fn clock_difference(authority: UnixMs, node: UnixMs, is_simulated: bool) -> Option<u64> {
    let difference = authority.0.abs_diff(node.0);
    (difference > CLOCK_DIFFERENCE_MS_MAX && !is_simulated).then_some(difference)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_real_clock_that_differs_by_over_five_minutes_is_mentioned() {
        for (node, is_simulated, is_mentioned) in [
            (900_000, false, false),
            (960_000, false, true),
            (240_000, false, true),
            (960_000, true, false),
        ] {
            let timestamp = Timestamp {
                status: TimestampStatus::Verified,
                clock_difference_ms: clock_difference(UnixMs(600_000), UnixMs(node), is_simulated),
                ..Timestamp::default()
            };
            let (_, value) = timestamp.line();
            assert_eq!(value.ends_with("differs by 6 min"), is_mentioned, "{value}");
        }
    }
}
