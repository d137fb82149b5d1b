//! Draws a sample of a policy's stored decisions that represents a period by volume.
//!
//! The totals determine the quota of each hour and then of each minute, so the cost depends on the size of
//! the sample and not on the number of decisions.

use super::{
    cells::{self, MINUTE_US, Measure},
    filter::Filter,
    partition::Partition,
    totals::{self, TotalsQuery, TotalsRead},
};
use bytes::Bytes;
use std::ops::Range;
use tollgate_procedures::{abort::Abort, system_call::system_call, transaction::Tx};
use tollgate_rules::{Policies, PolicyName, runtime::stored_decision::DecisionHeader};
use tollgate_schema::decision_tables::{DecisionRow, DecisionTable};
use tollgate_storage::tier::Direction;

pub const HOUR_US: i64 = 60 * MINUTE_US;

/// The largest average distance between the decisions that are sampled from one minute.
const STRIDE_MAX: i64 = 8;
/// The number of rows per minute that may be read in addition, because policies can share a table.
const EXTRA_ROWS_MAX: i64 = 256;
/// The limit on the average size of the sampled decisions.
const DECISION_BYTES_MAX: usize = 16 << 10;

system_call! {
    /// Returns the number of a policy's decisions in each hour of a range of whole hours.
    HourlyCounts("@DecisionsPerHour") -> Vec<i64> {
        policy: PolicyName,
        from_us: i64,
        to_us: i64,
    }
}

system_call! {
    /// Returns up to `size` of a policy's decisions in one hour, encoded.
    HourSample("@SampleDecisions") -> Vec<Bytes> {
        policy: PolicyName,
        hour_us: i64,
        size: i64,
    }
}

/// Divides a sample of `size` among groups in proportion to their `counts`. `seed` determines the rounding.
pub fn allocate(counts: &[i64], size: i64, seed: i64) -> Vec<i64> {
    let total = counts.iter().sum::<i64>().max(1);
    let size = size.min(total);

    let mut remainder = scatter(seed, total);
    let quotas = counts.iter().map(|count| {
        let share = remainder + count * size;
        remainder = share % total;
        share / total
    });
    quotas.collect()
}

/// Maps consecutive seeds to numbers that are spread evenly below `bound`, by Fibonacci hashing.
fn scatter(seed: i64, bound: i64) -> i64 {
    let fraction = seed.cast_unsigned().wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((i128::from(fraction) * i128::from(bound)) >> 64) as i64
}

pub(super) fn count_hours(
    policies: &Policies,
    tx: &mut Tx<'_>,
    call: HourlyCounts,
) -> Result<Vec<i64>, Abort> {
    count(policies, tx, &call.policy, call.from_us..call.to_us, HOUR_US)
}

fn count(
    policies: &Policies,
    tx: &mut Tx<'_>,
    name: &PolicyName,
    times: Range<i64>,
    interval_us: i64,
) -> Result<Vec<i64>, Abort> {
    let filter = Filter {
        from_us: times.start,
        to_us: times.end,
        pack: Some(name.pack.clone()),
        policy: Some(name.policy.clone()),
        ..Filter::default()
    };
    let query = TotalsQuery { filter, interval_us, by_action: false, by_outcome: false, by_rule: false };
    let part = totals::read(policies, tx, TotalsRead { query, from_us: times.start, work: u32::MAX })?;

    let mut counts = vec![0; ((times.end - times.start) / interval_us) as usize];
    for cell in cells::decode(&part.cells)?.iter().filter(|cell| cell.measure == Measure::Decisions) {
        if let Some(count) = counts.get_mut(((cell.start_us - times.start) / interval_us) as usize) {
            *count += cell.count;
        }
    }

    Ok(counts.into_iter().map(|count| count.max(0)).collect())
}

pub(super) fn draw(policies: &Policies, tx: &mut Tx<'_>, call: HourSample) -> Result<Vec<Bytes>, Abort> {
    let HourSample { policy: name, hour_us, size } = call;

    // Imported events can be older than the totals per minute.
    let width_us = if hour_us < totals::minutes_start_us(tx.now_us()) { HOUR_US } else { MINUTE_US };
    let counts = count(policies, tx, &name, hour_us..hour_us + HOUR_US, width_us)?;
    let quotas = allocate(&counts, size, hour_us / HOUR_US + counts.iter().sum::<i64>());

    let partition = Partition::new(tx);
    let events = &policies.find(&name)?.event.table_name;
    let Some(table) = partition.store.catalog().decision_table_of(DecisionTable::Decisions, events) else {
        return Ok(Vec::new());
    };

    let mut sample = Vec::new();
    let mut bytes_left = size as usize * DECISION_BYTES_MAX;
    for (bucket, (count, quota)) in (hour_us / width_us..).zip(counts.into_iter().zip(quotas)) {
        if quota == 0 {
            continue;
        }

        // The scan may cover only a part of the bucket, so it starts anywhere and wraps around.
        let start_us = bucket * width_us + scatter(bucket, width_us);
        let parts = [start_us..(bucket + 1) * width_us, bucket * width_us..start_us];
        let rows =
            parts.into_iter().flat_map(|times| partition.range(table, None, times, Direction::Forward));

        // A varying position within each stride avoids resonance with periodic traffic.
        let stride = (count / quota).min(STRIDE_MAX);
        let mut taken = 0;
        for (index, row) in (0..2 * STRIDE_MAX * quota + EXTRA_ROWS_MAX).zip(rows) {
            if index < taken * stride + scatter(bucket + count + taken, stride) {
                continue;
            }

            let header = DecisionHeader::from_row(DecisionRow(row.row()), partition.store)?;
            let bytes: usize = header.parts.iter().map(|part| part.len()).sum();
            if header.pack == name.pack && header.policy == name.policy && bytes <= bytes_left {
                sample.push(header.parts.concat().into());
                bytes_left -= bytes;
                taken += 1;
            }

            if taken == quota {
                break;
            }
        }
    }

    Ok(sample)
}

#[cfg(test)]
mod tests {
    use super::allocate;

    #[test]
    fn quotas_are_proportional_and_add_up() {
        let counts = [0, 1, 7, 1_000_000_000, 30, 500_000_000, 0];
        for seed in 0..100 {
            let quotas = allocate(&counts, 3000, seed);
            assert_eq!(quotas.iter().sum::<i64>(), 3000);
            assert!((1999..=2000).contains(&quotas[3]) && quotas[0] + quotas[6] == 0, "{quotas:?}");
            assert_eq!(allocate(&counts[..3], 3000, seed), counts[..3]);
        }

        let firsts: i64 = (0..1000).map(|seed| allocate(&[1, 3], 1, seed)[0]).sum();
        assert!((245..=255).contains(&firsts), "{firsts}");
        assert_eq!(allocate(&[0, 0], 10, 1), [0, 0]);
    }
}
