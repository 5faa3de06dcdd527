//! Checks that the last passed drill is as recent as the policy requires.

use domain::UnixMs;
use domain::apply::rules;
use proto::operator::v1::{Drill, GetStatusResponse, ListDrillsResponse};

use super::{Check, Level};
use crate::commands::sessions::drill::list;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::wire;

const HOUR_MS: u64 = 3_600_000;

pub(super) async fn check(
    node: &Operator,
    status: &GetStatusResponse,
) -> Result<Vec<Check>, Failure> {
    if status.rules_version < rules::V3 {
        return Ok(Vec::new());
    }
    let now = wire::unix_ms(status.clock_time.as_ref());
    Ok(Vec::from_iter(assess(&list::recorded(node).await?, now)))
}

/// There is no check unless the policy sets an interval.
fn assess(recorded: &ListDrillsResponse, now: UnixMs) -> Option<Check> {
    const NAME: &str = "drills";
    let interval_ms = recorded.interval_ms?;
    let passed = |drill: &&Drill| drill.result.as_ref().is_some_and(|result| result.passed);
    let ended = |drill: &Drill| wire::unix_ms(drill.end_time.as_ref());
    let last = recorded.drills.iter().filter(passed).map(ended).max();
    let found = match last {
        Some(last) => format!("the last passed drill ended at {last}"),
        None => "no drill has passed yet".to_owned(),
    };
    if last.is_some_and(|last| now.since(last) <= interval_ms) {
        return Some(Check::ok(NAME, found));
    }
    let interval = match interval_ms / HOUR_MS {
        hours @ ..48 => format!("{hours} h"),
        hours => format!("{} days", hours / 24),
    };
    let found = format!("{found}, and the policy requires one every {interval}");
    let next = "run tidemark drill start; tidemark drill list shows earlier drills";
    Some(Check::problem(Level::Warning, NAME, found, next))
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::DrillResult;

    use super::*;

    #[test]
    fn only_a_passed_drill_within_the_interval_counts() {
        let level = |interval_ms, drills: &[(u64, bool)]| {
            let drills = drills.iter().map(|&(hour, passed)| Drill {
                result: Some(DrillResult {
                    passed,
                    ..DrillResult::default()
                }),
                end_time: Some(wire::timestamp(UnixMs(hour * HOUR_MS))),
                ..Drill::default()
            });
            let recorded = ListDrillsResponse {
                drills: drills.collect(),
                interval_ms,
                ..ListDrillsResponse::default()
            };
            assess(&recorded, UnixMs(100 * HOUR_MS)).map(|check| check.level)
        };
        let day = Some(24 * HOUR_MS);
        assert_eq!(level(None, &[]), None);
        assert_eq!(level(day, &[]), Some(Level::Warning));
        assert_eq!(level(day, &[(76, true), (10, true)]), Some(Level::Ok));
        assert_eq!(level(day, &[(75, true), (99, false)]), Some(Level::Warning));
    }
}
