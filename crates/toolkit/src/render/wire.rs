//! Converts and formats values of the gRPC API: timestamps, log ids, enums and resource names.

use domain::UnixMs;
use proto::line::v1::LogId;
use proto::operator::v1::{CentreRole, PlanStage};

/// Converts a time to a protobuf timestamp.
pub fn timestamp(at: UnixMs) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: i64::try_from(at.0 / 1_000).unwrap_or(i64::MAX),
        nanos: i32::try_from(at.0 % 1_000 * 1_000_000).unwrap_or(0),
    }
}

/// Converts a protobuf timestamp. A missing one is the epoch.
pub fn unix_ms(at: Option<&prost_types::Timestamp>) -> UnixMs {
    let Some(at) = at else {
        return UnixMs(0);
    };
    let seconds = u64::try_from(at.seconds).unwrap_or(0);
    let nanos = u64::try_from(at.nanos).unwrap_or(0);
    UnixMs(
        seconds
            .saturating_mul(1_000)
            .saturating_add(nanos / 1_000_000),
    )
}

/// Formats a timestamp in local time. A missing one is a dash.
pub fn local(at: Option<&prost_types::Timestamp>) -> String {
    at.map_or_else(
        || "-".to_owned(),
        |at| super::local_time::format(unix_ms(Some(at))),
    )
}

/// Formats a log id as `term-node-index`.
pub fn log_id(id: &LogId) -> String {
    format!("{}-{}-{}", id.term, id.node, id.index)
}

/// A centre's role in words.
pub fn centre_role(value: i32) -> &'static str {
    match CentreRole::try_from(value) {
        Ok(CentreRole::Primary) => "primary",
        Ok(CentreRole::Secondary) => "secondary",
        Ok(CentreRole::Unspecified) | Err(_) => "-",
    }
}

/// A plan's stage in words.
pub fn stage(value: i32) -> &'static str {
    match PlanStage::try_from(value) {
        Ok(PlanStage::Opening) => "opening",
        Ok(PlanStage::Open) => "open",
        Ok(PlanStage::Closed) => "closed",
        Ok(PlanStage::RolledOver) => "rolled over",
        Ok(PlanStage::Abandoned) => "abandoned",
        Ok(PlanStage::Unspecified) | Err(_) => "planned",
    }
}

/// The last part of a resource name: the user id of an account.
pub fn last(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// A log id, or nothing if there is none.
pub fn log_position(id: Option<proto::line::v1::LogId>) -> String {
    id.as_ref().map(log_id).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_survives_conversion_to_protobuf_and_back() {
        for at in [UnixMs(0), UnixMs(1_686_391_200_123)] {
            assert_eq!(unix_ms(Some(&timestamp(at))), at);
        }
    }
}
