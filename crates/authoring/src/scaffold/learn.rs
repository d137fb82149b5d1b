//! Replays a file with a provisional pack, to learn the rules of the real one.

use super::{Source, check, counted, design::Design, render};
use crate::{
    editing::RuleFields,
    suggest::{Search, SuggestOptions, SuggestedRule, Suggestions},
};
use anyhow::{Result, anyhow};
use tollgate_analysis::{
    MemoryScratch, Period, Progress,
    mapping::{ColumnMapping, PastEvent},
    offline::{EventLog, Location, OfflineRun},
    select_policy,
};
use tollgate_registry::Registry;
use tollgate_rules::{Policy, formats::tokens::TokenKey, model::ImportDefaults};
use tollgate_schema::timestamp::MICROS_PER_DAY;

/// The number of labels from which their delay is measured.
const DELAYS_MAX: usize = 100_000;

/// Returns the features and rules for a design, to which it adds the measured label delay and warnings.
pub(super) fn suggest(
    name: &str,
    source: &dyn Source,
    design: &mut Design,
    period: &Period,
    now_us: i64,
    progress: &mut dyn Progress,
) -> Result<Suggestions> {
    // A score needs a rule that can reach its levels. This one never matches.
    let rule = RuleFields {
        name: "none".into(),
        when: "now.getHours() > 23".into(),
        points: Some(100),
        ..RuleFields::default()
    };
    let rule = SuggestedRule { rule, declines: true, hits_per_day: 0.0, learning: None, validation: None };
    let placeholder = Suggestions { rules: vec![rule], ..Suggestions::default() };

    if design.roles.label_time.is_some() {
        let (registry, _) = check(&render::pack(name, design, &placeholder)?)?;
        design.measured_delay_us = label_delay_us(source, &registry, policy_in(&registry, name)?)?;
    }

    // Some exports fill the label time with the event time, which would reveal each label at once.
    if design.measured_delay_us == Some(0) {
        let option = design.roles.style.name("label_delay");
        design.warnings.push(format!("the label times equal the event times, so {option} applies instead"));
        design.ignore_label_times();
    }

    let pack = render::pack(name, design, &placeholder)?;
    let (registry, _) = check(&pack)?;
    let search =
        Search::new(&pack, policy_in(&registry, name)?, registry.catalog(), &SuggestOptions::default())?;
    let search = search.for_new_pack();

    let (registry, _) = check(&search.pack)?;
    let policy = policy_in(&registry, name)?;
    let mut log = EventLog::new(&MemoryScratch::unlimited());
    let mut future_rows = 0;
    progress.begin("reading events", Some(design.file.rows));
    read(source, &registry, policy, &mut |event, line| {
        // A local time that is read as UTC can be less than a day ahead.
        future_rows += u64::from(event.at_us > now_us + MICROS_PER_DAY);
        log.add(policy, event, Location { file: 0, line: line.into() });
        progress.step().is_ok()
    })?;

    if future_rows > 0 && !design.roles.time.is_empty() {
        let style = design.roles.style;
        let option = if design.roles.time_unit_us.is_some() { "time_unit" } else { "time_format" };
        design.warnings.push(format!(
            "the event time is in the future in {}; if it is misread, {} or another {}",
            counted(future_rows, "row"),
            style.instruction(option),
            style.name("time")
        ));
    }

    let mut conflicts = 0;
    let run =
        OfflineRun::new(log, registry.policies(), registry.catalog(), period, &mut |_, _| conflicts += 1)?;
    if let repeats @ 1.. = run.retries() + conflicts {
        let name = &design.id.name;
        let rows = counted(repeats, "row");
        let option = design.roles.style.name("id");
        design
            .warnings
            .push(format!("{name} repeats in {rows}; if they are separate events, set {option} to none"));
    }

    let mut examples = search.examples(policy)?;
    run.sample(&mut examples, progress, &mut |_, _| {})?;
    let suggestions = search.finish(&examples.finish(), progress)?;
    if design.roles.label.is_some() {
        design.warnings.extend(suggestions.warnings.iter().cloned());
    }

    Ok(suggestions)
}

fn policy_in<'r>(registry: &'r Registry, pack: &str) -> Result<&'r Policy> {
    Ok(select_policy(registry.policies(), pack, None)?)
}

/// Visits the valid events and their row numbers while `visit` returns true. Fails if there are none.
fn read(
    source: &dyn Source,
    registry: &Registry,
    policy: &Policy,
    visit: &mut dyn FnMut(&PastEvent<'_>, u32) -> bool,
) -> Result<()> {
    let defaults = ImportDefaults::default();
    let mapping =
        ColumnMapping::new(policy, registry.policies(), registry.catalog(), source.headers(), &defaults)?;

    // The tokens only group events, and are discarded with them.
    let key = TokenKey::for_test_cases();
    let mut number = 0_u32;
    let mut buffer = Vec::new();
    let mut first_error = None;
    let mut has_events = false;

    source.scan(&mut |row| {
        number = number.saturating_add(1);
        match mapping.read(policy, Some(&key), number.into(), row, std::mem::take(&mut buffer)) {
            Ok(event) => {
                let proceeds = visit(&event, number);
                has_events = true;
                buffer = event.values;
                proceeds
            }
            Err(error) => {
                first_error.get_or_insert(error);
                true
            }
        }
    })?;

    first_error
        .filter(|_| !has_events)
        .map_or(Ok(()), |error| Err(anyhow!("no row is a valid event: {error}")))
}

/// Returns the time, in whole days, within which nine in ten frauds got their label.
fn label_delay_us(source: &dyn Source, registry: &Registry, policy: &Policy) -> Result<Option<i64>> {
    let mut delays_us = Vec::new();
    read(source, registry, policy, &mut |event, _| {
        let known_us = event.label_known_us.filter(|_| policy.event.is_fraud(event.label.as_deref()));
        delays_us.extend(known_us.map(|known_us| known_us - event.at_us));
        delays_us.len() < DELAYS_MAX
    })?;

    delays_us.sort_unstable();
    let delay_us = delays_us.get(delays_us.len() * 9 / 10);
    Ok(delay_us.map(|delay_us| ((delay_us + MICROS_PER_DAY - 1) / MICROS_PER_DAY).min(3650) * MICROS_PER_DAY))
}
