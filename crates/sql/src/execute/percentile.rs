//! The ordered-set aggregates. They receive a group's sorted rows, each of which starts with the value.

use crate::{Datum, SqlError, budget::Budget, error::Result};

/// Returns the first of the most frequent values.
pub(super) fn mode(rows: &[&[Datum]]) -> Datum {
    let runs = rows.chunk_by(|left, right| left[0] == right[0]);
    runs.rev().max_by_key(|run| run.len()).map(|run| run[0][0].clone()).into()
}

/// Returns the percentile for the fraction, or the array of fractions, in the second column.
pub(super) fn percentiles(rows: &[&[Datum]], interpolates: bool, budget: &mut Budget<'_>) -> Result<Datum> {
    let fractions = &rows[0][1];
    budget.spend(rows.len() * fractions.steps())?;
    if rows.iter().any(|row| row[1] != *fractions) {
        return Err(SqlError::coded("42803", "the fraction of a percentile must be constant within a group"));
    }

    let evaluate = |fraction: &Datum| match fraction {
        Datum::Null => Ok(Datum::Null),
        _ => percentile(rows, fraction.float(), interpolates),
    };

    match fractions {
        Datum::Array(all) => all.iter().map(evaluate).collect::<Result<_>>().map(Datum::Array),
        fraction => evaluate(fraction),
    }
}

pub(super) fn percentile(rows: &[&[Datum]], fraction: f64, interpolates: bool) -> Result<Datum> {
    if !(0.0..=1.0).contains(&fraction) {
        return Err(SqlError::coded("22003", "percentile must be between 0 and 1"));
    }
    if !interpolates {
        return Ok(rows[((fraction * rows.len() as f64).ceil() as usize).saturating_sub(1)][0].clone());
    }

    let rank = fraction * (rows.len() - 1) as f64;
    Ok(match (&rows[rank.floor() as usize][0], &rows[rank.ceil() as usize][0]) {
        (exact, _) if rank.fract() == 0.0 => exact.clone(),
        (Datum::Interval(below), Datum::Interval(above)) => {
            Datum::Interval(above.minus(*below)?.times(rank.fract())?.plus(*below)?)
        }
        (below, above) => Datum::Float(below.float() + (above.float() - below.float()) * rank.fract()),
    })
}
