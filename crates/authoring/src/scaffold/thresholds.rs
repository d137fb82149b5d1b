//! Measures the thresholds of the starter rules. Labels are not used, so a backtest of the same file does not
//! benefit from knowing them.

use super::{
    Row, Source, counted,
    design::Design,
    profile::{cell, formatted_amount, hash, number},
    roles::Roles,
};
use anyhow::Result;
use tollgate_analysis::times::{parse_time, parse_with};

/// The number of leading rows to measure, which bounds memory use.
const ROWS_MAX: usize = 2_000_000;

/// The candidate windows for a velocity rule with their lengths in seconds, in order of preference.
const WINDOWS: [(&str, i64); 3] = [("1d", 86_400), ("1h", 3600), ("1m", 60)];
/// The highest velocity threshold. A busier entity gets a shorter window.
const VELOCITY_MAX: usize = 20;

pub(super) struct Thresholds {
    /// An unusually large amount, with two significant digits.
    pub(super) amount: f64,
    /// For each entity, a window and an unusually high number of earlier events in it.
    pub(super) velocities: Vec<Option<(&'static str, usize)>>,
}

impl Thresholds {
    /// Reads the file again, and adds a warning to `design` if event IDs repeat.
    pub(super) fn measure(data: &dyn Source, design: &mut Design) -> Result<Thresholds> {
        let roles = &design.roles;
        let separators = roles.amount.and_then(|index| design.file.columns[index].separators());
        let amount = |text: &str| match separators {
            Some(separators) => formatted_amount(text, separators),
            None => number(text),
        };
        let mut ids = Vec::new();
        let mut amounts = Vec::new();
        let mut rows = 0;
        let mut histories = vec![Vec::new(); roles.entities.len()];

        data.scan(&mut |row| {
            let Some(at_us) = time_us(row, roles) else { return true };
            rows += 1;
            ids.extend(roles.id.and_then(|index| cell(row, index)).map(hash));
            amounts.extend(roles.amount.and_then(|index| amount(cell(row, index)?)).map(f64::abs));

            for (events, index) in histories.iter_mut().zip(&roles.entities) {
                events.extend(cell(row, *index).map(|key| (hash(key), at_us)));
            }

            rows < ROWS_MAX
        })?;

        ids.sort_unstable();
        if let repeats @ 1.. = ids.array_windows().filter(|[left, right]| left == right).count() {
            let name = &design.id.name;
            let rows = counted(repeats, "row");
            let option = roles.style.name("id");
            design
                .warnings
                .push(format!("{name} repeats in {rows}; if they are separate events, set {option} to none"));
        }

        let amount = high_percentile(amounts).filter(|amount| *amount > 0.0).unwrap_or(100.0);
        let amount = format!("{:.1e}", amount.clamp(1e-6, 1e12)).parse()?;
        Ok(Thresholds { amount, velocities: histories.into_iter().map(velocity).collect() })
    }
}

fn time_us(row: Row<'_>, roles: &Roles) -> Option<i64> {
    let text = cell(row, roles.time)?;
    match (roles.time_unit_us, roles.clock, &roles.time_format) {
        (Some(unit_us), ..) => Some((number(text)? * unit_us as f64) as i64),
        (_, Some(clock), _) => parse_time(&format!("{text} {}", cell(row, clock)?)),
        (.., Some(format)) => parse_with(format, text),
        _ => parse_time(text),
    }
}

/// Returns the 99.5th percentile.
fn high_percentile(mut values: Vec<f64>) -> Option<f64> {
    let index = values.len().checked_sub(1)? * 995 / 1000;
    Some(*values.select_nth_unstable_by(index, f64::total_cmp).1)
}

/// Selects the window and threshold for events that are given as a key's hash and a timestamp.
fn velocity(mut events: Vec<(u64, i64)>) -> Option<(&'static str, usize)> {
    events.sort_unstable();
    WINDOWS.into_iter().find_map(|(window, seconds)| {
        let mut start = 0;
        let counts = events.iter().enumerate().map(|(index, (key, at_us))| {
            let edge = (*key, at_us.saturating_sub(seconds * 1_000_000));
            start += events[start..index].iter().take_while(|event| **event <= edge).count();
            (index - start) as f64
        });

        let threshold = high_percentile(counts.collect())? as usize + 1;
        (threshold <= VELOCITY_MAX).then_some((window, threshold.max(3)))
    })
}
