//! Decides how much each app gets. Pure.

use flynn_sirenia::Disk;
use flynn_types::database::ReachedLimit;
use serde::{Deserialize, Serialize};

/// Roles with fewer connections are left alone on a crowded server. This bounds the number of roles that a pass alters.
const FEW_CONNECTIONS: u64 = 5;
/// The catalogues of a database do not shrink when its tables are dropped.
const CATALOGUE_SLACK_BYTES: u64 = 1 << 20;

/// Why a database takes no writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum WriteBlock {
    Size,
    Disk { until_size_bytes: u64 },
}

/// The size of a database.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    pub(super) bytes: u64,
    /// The smallest size since the disk was last above its reserve.
    pub(super) baseline_bytes: u64,
    /// 0 for no limit.
    pub(super) limit_bytes: u64,
}

impl WriteBlock {
    pub(super) fn limit(self) -> ReachedLimit {
        match self {
            Self::Size => ReachedLimit::Size,
            Self::Disk { .. } => ReachedLimit::Disk,
        }
    }
}

pub(super) fn write_block(current: Option<WriteBlock>, size: Size, disk: Disk) -> Option<WriteBlock> {
    if let Some(allowance) = disk.allowance() {
        if matches!(current, Some(WriteBlock::Disk { until_size_bytes }) if size.bytes > until_size_bytes) {
            return current;
        }
        if size.bytes.saturating_sub(size.baseline_bytes) > allowance {
            return Some(WriteBlock::Disk { until_size_bytes: size.baseline_bytes + CATALOGUE_SLACK_BYTES });
        }
    }
    (size.limit_bytes > 0 && size.bytes > size.limit_bytes).then_some(WriteBlock::Size)
}

/// Returns the most that the largest consumers may each have if all stay within the budget, and the smaller ones keep what
/// they use. This is max-min fairness.
pub(super) fn fair_share(mut amounts: Vec<u64>, mut budget: u64) -> u64 {
    amounts.sort_unstable();
    let mut remaining = amounts.len() as u64;
    for amount in amounts {
        if remaining == 1 || amount > budget / remaining {
            return budget / remaining;
        }
        budget -= amount;
        remaining -= 1;
    }
    budget
}

/// Returns the connection limit of a role that has `used` connections. `limit` is its setting, or 0.
pub(super) fn connection_limit(used: u64, limit: u64, fair_share: u64, budget: u64) -> u64 {
    let available = if used < FEW_CONNECTIONS { budget } else { fair_share.max(FEW_CONNECTIONS) };
    // The share changes with every connection. A role that is far below its share need not follow.
    let available = if used.saturating_mul(2) < available { budget } else { available };
    if limit == 0 { available } else { limit.min(available) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn only_the_largest_consumers_give_way() {
        for (amounts, expected) in [
            (vec![], 400),
            (vec![10, 20], 390),
            (vec![10, 400], 390),
            (vec![10, 390], 390),
            (vec![20, 100, 100, 100, 100, 100], 76),
            (vec![20, 76, 76, 76, 76, 76], 76),
        ] {
            assert_eq!(fair_share(amounts.clone(), 400), expected, "{amounts:?}");
        }
    }

    #[test]
    fn a_role_keeps_its_limit_unless_it_crowds_the_server() {
        for (used, limit, share, expected) in
            [(3, 100, 76, 100), (100, 100, 390, 100), (100, 100, 76, 76), (350, 0, 390, 390), (20, 0, 390, 400)]
        {
            assert_eq!(connection_limit(used, limit, share, 400), expected, "{used} of {limit}");
        }
    }

    #[test]
    fn a_small_disk_is_protected_while_a_large_one_is_below_its_reserve_too() {
        let large = Disk { free_bytes: 18_000 * MB, reserve_bytes: 20_000 * MB };
        let small = Disk { free_bytes: 800 * MB, reserve_bytes: 512 * MB };

        assert_eq!(large.tighter(small).allowance(), Some(2250 * MB));
        assert_eq!(large.tighter(small.after_replaying(200 * MB)).allowance(), Some(50 * MB));
    }

    #[test]
    fn writes_are_refused_for_growth_into_the_reserve_and_not_for_size_alone() {
        let blocked = Some(WriteBlock::Disk { until_size_bytes: 9001 * MB });
        for (case, current, megabytes, free, expected) in [
            ("the disk has room", None, 20_000, 5000, None),
            ("a large database grows slowly", None, 9010, 800, None),
            ("a database grows fast", None, 9101, 800, blocked),
            ("a little was dropped", blocked, 9050, 850, blocked),
            ("the new rows were dropped", blocked, 9000, 900, None),
            ("the disk was enlarged", blocked, 9101, 5000, None),
        ] {
            let size = Size { bytes: megabytes * MB, baseline_bytes: 9000 * MB, limit_bytes: 0 };
            let disk = Disk { free_bytes: free * MB, reserve_bytes: 1000 * MB };
            assert_eq!(write_block(current, size, disk), expected, "{case}");
        }
    }
}
