//! Runs the test cases of a pack.
//!
//! A file such as `assess.test.toml` tests the policy in `assess.toml`. Each case starts with an empty
//! database and submits its events in order, using a simulated clock.

use crate::{
    Registry,
    testing::{Answer, Database},
};
use serde::Deserialize;
use serde_json::{Value as Json, value::RawValue};
use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
};
use tollgate_procedures::{Abort, json};
use tollgate_rules::{
    CompiledCatalog, Diagnostic, Policy, PolicyName,
    compile::{TEST_SUFFIX, recovery},
    formats::{
        json_event, json_response, prepare,
        tokens::{self, TokenKey},
    },
    runtime::{
        dry_run::DETAIL_COLUMNS,
        labels::{EventLabel, Label, LabelReport, LabelValue},
        lists::{self, EntryText},
        schedules::{ScheduleStep, entity_keys},
        timers::TimersFire,
    },
};
use tollgate_schema::{
    catalog::PackDef,
    codec::ParamReader,
    duration,
    record::default_value,
    suggest::did_you_mean,
    types::Type,
    value::{Value, timestamp},
};

/// The number of entities that a scheduled policy evaluates per step.
const SCHEDULE_BATCH: usize = 16;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CaseFile {
    #[serde(rename = "case")]
    cases: Vec<Case>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    /// Initial list entries, by list name.
    #[serde(default)]
    lists: BTreeMap<String, Vec<EntryText>>,
    /// Initial rows, by table name.
    #[serde(default)]
    rows: BTreeMap<String, Vec<BTreeMap<String, Json>>>,
    #[serde(rename = "event")]
    events: Vec<Event>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Event {
    /// The event time in UTC, such as `2026-03-02 10:00:00`.
    at: String,
    /// The number of times to submit the event, at intervals of `every`.
    #[serde(default = "once")]
    times: NonZeroU32,
    every: Option<String>,
    /// Scheduled policies to run before this event.
    #[serde(default)]
    run: Vec<String>,
    body: Json,
    /// Labels to apply before this event, keyed by column and then by event ID.
    #[serde(default)]
    labels: BTreeMap<String, BTreeMap<String, LabelValue>>,
    /// The expected number of alerts before this event.
    alerts: Option<usize>,
    /// The expected response fields. Other fields are not checked.
    #[serde(default)]
    expect: serde_json::Map<String, Json>,
    /// The expected values of features and scores of models.
    #[serde(default)]
    features: serde_json::Map<String, Json>,
}

/// The tolerance for a fractional feature, relative to values above 1.
const FEATURE_TOLERANCE: f64 = 1e-6;

/// Returns the syntax errors, unknown keys and wrong types in all test files of a pack.
pub fn errors(pack: &PackDef) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for (file, text) in pack.files.iter().filter(|(name, _)| name.ends_with(TEST_SUFFIX)) {
        recovery::parse::<CaseFile>(file, &tokens::expand(text), &mut found);
    }
    found
}

fn once() -> NonZeroU32 {
    NonZeroU32::MIN
}

/// The result of one test case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaseOutcome {
    pub file: String,
    pub name: String,
    /// The failure message, or `None` if the case passed.
    pub failure: Option<String>,
}

/// An error that prevents a test file from running.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {reason}")]
pub struct CasesError {
    pub file: String,
    pub reason: String,
}

/// Runs all test cases of `pack`. The registry must contain the pack and every table it uses.
///
/// # Errors
///
/// Fails if a test file is malformed or has no corresponding policy.
pub fn run(registry: &Registry, pack: &PackDef) -> Result<Vec<CaseOutcome>, CasesError> {
    run_interruptibly(registry, pack, &mut || Ok(()))
}

/// A callback that runs before each unit of work. To stop the tests, it must fail from then on.
pub type Step<'a> = &'a mut dyn FnMut() -> Result<(), String>;

/// Like [`run`], but also fails if `step` does.
pub fn run_interruptibly(
    registry: &Registry,
    pack: &PackDef,
    step: Step<'_>,
) -> Result<Vec<CaseOutcome>, CasesError> {
    let mut outcomes = Vec::new();
    let data = crate::schema_change::derived::with_derived_tables(
        registry.catalog(),
        CompiledCatalog::from(registry.catalog().clone()),
    );

    for (file, text) in pack.files.iter().filter(|(name, _)| name.ends_with(TEST_SUFFIX)) {
        let file_error = |reason: String| CasesError { file: file.clone(), reason };
        let CaseFile { cases } =
            toml::from_str(&tokens::expand(text)).map_err(|error| file_error(error.to_string()))?;
        for case in cases {
            let policy_file = format!("{}.toml", file.trim_end_matches(TEST_SUFFIX));
            let policy = policy_of(registry, pack, &policy_file);
            let policy = policy.ok_or_else(|| {
                file_error(format!("{policy_file} does not define a policy that accepts events"))
            })?;
            let failure = run_case(registry.bind(data.clone()), &policy, &case, step).err();

            step().map_err(file_error)?;
            outcomes.push(CaseOutcome { file: file.clone(), name: case.name, failure });
        }
    }

    Ok(outcomes)
}

fn policy_of(registry: &Registry, pack: &PackDef, file: &str) -> Option<Arc<Policy>> {
    let text = pack.text(file)?;
    let name = text.parse::<toml::Table>().ok()?.get("policy")?.as_str()?.to_string();
    let policies = registry.named().filter_map(|registered| registered.policy.clone());
    policies.into_iter().find(|policy| policy.id.name == name && policy.id.pack == pack.name)
}

fn run_case(registry: Registry, policy: &Policy, case: &Case, step: Step<'_>) -> Result<(), String> {
    let mut database = Database::new(registry);
    // The clock is monotonic, so the setup must run before the time of the first event.
    let first = case.events.first().ok_or("the test case has no events")?;
    database.now_us =
        timestamp::parse_iso8601(&first.at).map_or(database.now_us, |first_us| first_us - 1_000_000);

    for (list, entries) in &case.lists {
        let key = TokenKey::for_test_cases();
        let policies = database.registry().policies();
        let entries =
            entries.iter().map(|entry| lists::entry_normalizer(policies, list, Some(&key))(&entry.0));
        let entries: Vec<String> = entries.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        database.add_to_list(list, &entries).map_err(|error| error.to_string())?;
    }

    for (table, rows) in &case.rows {
        for row in rows {
            step()?;
            insert(&mut database, table, row)?;
        }
    }

    let mut latest_us = i64::MIN;
    let mut ids = BTreeSet::new();
    for (number, event) in case.events.iter().enumerate() {
        let at_us = timestamp::parse_iso8601(&event.at).ok_or_else(|| {
            format!(
                "event {}: invalid timestamp '{}'; expected a format like 2026-03-02 10:00:00",
                number + 1,
                event.at
            )
        })?;

        let every_us = event.every.as_deref().map_or(Ok(0), duration::parse_signed_us);
        let every_us = every_us.map_err(|reason| format!("event {}: every: {reason}", number + 1))?;
        for time in 0..event.times.get() {
            step()?;
            let location =
                if event.times.get() > 1 { format!(", repetition {}", time + 1) } else { String::new() };
            let location = format!("event {}{location}", number + 1);
            let at_us = i64::from(time).checked_mul(every_us).and_then(|offset| offset.checked_add(at_us));
            let at_us = at_us.ok_or_else(|| format!("{location}: the time is out of range"))?;

            if at_us < latest_us && !policy.event.is_time_given {
                return Err(format!(
                    "{location}: events must be in time order because this policy does not accept an event \
                     time"
                ));
            }

            latest_us = latest_us.max(at_us);
            fire_timers(&mut database, policy, at_us, step)
                .map_err(|error| format!("{location}: {error}"))?;
            if time == 0 {
                prepare(&mut database, policy, event, at_us, step)
                    .map_err(|error| format!("{location}: {error}"))?;
            }

            database.now_us = at_us;
            let response = submit_event(&mut database, policy, event, &mut ids)
                .map_err(|error| format!("{location}: {error}"))?;
            for (member, expected) in &event.expect {
                let Some(actual) = response.get(member) else {
                    let hint = did_you_mean(member, response.keys().map(String::as_str));
                    return Err(format!("{location}: the response has no field {member}{hint}"));
                };

                if !matches_expected(actual, expected) {
                    return Err(format!("{location}: {member} is {actual}, expected {expected}"));
                }
            }
        }
    }

    Ok(())
}

/// Applies the `labels`, `run` and `alerts` steps that precede an event.
fn prepare(
    database: &mut Database,
    policy: &Policy,
    event: &Event,
    at_us: i64,
    step: Step<'_>,
) -> Result<(), Abort> {
    // Each call advances the clock by a microsecond. Start early so that the event still runs at `at_us`.
    database.now_us = at_us - 1000;
    for (column, labels) in &event.labels {
        let labels = labels.iter().map(|(id, label)| EventLabel::new(id, Some(label)));
        let call = Label { policy: policy.into(), column: Some(column.clone()), labels: labels.collect() };
        let LabelReport { unknown, ambiguous, .. } = database.call_system(&call)?;
        if let Some(id) = unknown.first().or(ambiguous.first()) {
            return Err(Abort::user(format!("cannot label event {id}: the ID is unknown or ambiguous")));
        }
    }

    for name in &event.run {
        let policy = PolicyName { pack: policy.id.pack.clone(), policy: name.clone() };
        let keys = entity_keys(
            database.registry().policies().find(&policy)?,
            &database.read_snapshots(),
            &mut || (),
        )?;

        step().map_err(Abort::user)?;
        for keys in keys.chunks(SCHEDULE_BATCH) {
            step().map_err(Abort::user)?;
            let policy = policy.clone();
            let keys = keys.to_vec();
            database.call_system(&ScheduleStep {
                policy,
                period_us: at_us,
                keys,
                is_due: false,
                has_failed: false,
            })?;
        }
    }

    if let Some(expected) = event.alerts {
        let rows = |stream| database.table(&database.catalog().table(stream).name).rows.len();
        let pack_policies = database.registry().policies().of_pack(&policy.id.pack);
        let streams =
            BTreeSet::from_iter(pack_policies.filter_map(|policy| Some(policy.outputs.alerts.as_ref()?.0)));
        let alerts: usize = streams.into_iter().map(rows).sum();
        if alerts != expected {
            return Err(Abort::user(format!("expected {expected} alerts, found {alerts}")));
        }
    }

    Ok(())
}

/// Fires all timers that are due by `at_us`, advancing the clock to each due time in turn.
fn fire_timers(database: &mut Database, policy: &Policy, at_us: i64, step: Step<'_>) -> Result<(), Abort> {
    if !policy.has_follow_ups() {
        return Ok(());
    }

    loop {
        let fired = database.call_system(&TimersFire::default())?;
        if let Some(failure) = fired.failures.first() {
            return Err(Abort::user(failure));
        }

        let Some(due_us) = fired.next_us().filter(|due_us| *due_us <= at_us) else { return Ok(()) };
        database.now_us = due_us;
        step().map_err(Abort::user)?;
    }
}

/// Inserts a row, using defaults for omitted columns.
fn insert(database: &mut Database, table: &str, row: &BTreeMap<String, Json>) -> Result<(), String> {
    let catalog = database.catalog();
    let id = catalog.find(table).ok_or_else(|| format!("unknown table {table}"))?;
    let procedure = format!("{table}.insert");
    database.registry().find(&procedure).ok_or_else(|| format!("cannot insert rows into {table}"))?;

    let columns = catalog.table(id).visible();
    let is_column = |name: &String| columns.iter().any(|column| column.name.eq_ignore_ascii_case(name));
    if let Some(unknown) = row.keys().find(|name| !is_column(name)) {
        return Err(format!("{table} has no column {unknown}"));
    }

    let mut values = Vec::with_capacity(columns.len());
    for column in columns {
        let supplied = row.iter().find(|(name, _)| column.name.eq_ignore_ascii_case(name));
        values.push(match supplied {
            Some((name, value)) => json::value_of(&value.to_string(), column.column_type)
                .map_err(|reason| format!("{table}.{name}: {reason}"))?,
            None => default_value(column, database.now_us),
        });
    }

    database.call(&procedure, values).map(drop).map_err(|error| error.to_string())
}

/// Compares a response field with its expected value. Numbers must be exactly equal but may differ in
/// notation. TOML floats are 64-bit, so a test must write a number with more digits as a string.
fn matches_expected(actual: &RawValue, expected: &Json) -> bool {
    let parsed: Json = serde_json::from_str(actual.get()).expect("valid JSON");
    let Some(number) = parsed.as_f64() else { return parsed == *expected };
    let exact = |text: &str| json::value_of(text, Type::Decimal).ok();
    match expected.as_str() {
        Some(digits) => digits == actual.get(),
        None => expected.as_f64() == Some(number) && exact(actual.get()) == exact(&expected.to_string()),
    }
}

/// Submits an event and returns the response fields. The event time defaults to the database clock.
///
/// `ids` holds the event ID and first entity key of each earlier event, to detect retries.
fn submit_event(
    database: &mut Database,
    policy: &Policy,
    Event { body, features, .. }: &Event,
    ids: &mut BTreeSet<[String; 2]>,
) -> Result<BTreeMap<String, Box<RawValue>>, String> {
    let inputs = policy.trigger.http.as_ref().map(|http| &http.inputs);
    let inputs = inputs.or(policy.trigger.kafka.as_ref().map(|kafka| &kafka.inputs));
    let inputs =
        inputs.ok_or("the policy needs an [http] or [kafka] section to define its message format")?;

    let body = body.to_string();
    let event = &policy.event;
    let mut parameters = Vec::new();

    // A misspelled field fails the case, which could otherwise pass without exercising the rules.
    if let Err(error) | Ok(Some(error)) =
        json_event::read(body.as_bytes(), inputs, event.fields(), event.unknown_fields, &mut parameters)
    {
        return Err(error.to_string());
    }

    let parameters =
        prepare::parameters(&policy.event, &policy.trigger, Some(&TokenKey::for_test_cases()), &parameters)
            .map_err(|error| error.to_string())?;
    let parameters = ParamReader::new(&parameters).expect("the parameters were just encoded");
    let parameters = parameters.map(|value| value.ok().and_then(|value| value.to_value()));
    let mut parameters =
        Vec::from_iter(parameters.map(|value| value.expect("the parameters were just encoded")));

    // The database clock is strictly increasing, so it cannot supply the time of a simultaneous or late
    // event. Such an event gets an explicit time parameter. A retry does not, because it keeps the time of
    // the original call.
    let id = policy.event.id.filter(|id| !parameters[*id].is_null());
    let is_retry =
        id.is_some_and(|id| !ids.insert([id, policy.home()].map(|index| parameters[index].to_string())));
    if database.next_us() != database.now_us
        && !is_retry
        && let Some(time @ Value::Null) = parameters.get_mut(policy.event.time)
    {
        *time = Value::Timestamp(database.now_us);
    }

    if !features.is_empty() {
        let dry_run = database.peek(&policy.trigger.dry_run_procedure(), parameters.clone());
        check_features(&dry_run.map_err(|error| error.to_string())?.tables[0].rows[0], features)?;
    }

    let Answer { tables } =
        database.call_prepared(&policy.trigger.procedure, parameters).map_err(|error| error.to_string())?;
    let mut json = Vec::new();
    json_response::write_json(policy, &tables[0].rows[0], 0.0, &mut json);
    Ok(serde_json::from_slice(&json).expect("the response is a JSON object"))
}

/// Compares the features and model scores in the result row of a dry run with their expected values.
fn check_features(row: &[Value], expected: &serde_json::Map<String, Json>) -> Result<(), String> {
    let parse =
        |json: &Value| serde_json::from_str::<BTreeMap<String, Json>>(&json.to_string()).unwrap_or_default();
    let features = BTreeMap::from_iter(row.iter().rev().take(DETAIL_COLUMNS.len()).flat_map(parse));
    for (name, expected) in expected {
        let Some(actual) = features.get(name) else {
            let hint = did_you_mean(name, features.keys().map(String::as_str));
            return Err(format!("the policy has no feature or model {name}{hint}"));
        };

        let matches = match actual.as_f64().zip(expected.as_f64()) {
            Some((found, wanted)) if expected.is_f64() => {
                (found - wanted).abs() <= FEATURE_TOLERANCE * wanted.abs().max(1.0)
            }
            Some((found, wanted)) if actual.is_f64() => found == wanted,
            _ => actual == expected || actual.is_null() && expected == "?",
        };
        if !matches {
            return Err(format!("feature {name} is {actual}, expected {expected}"));
        }
    }

    Ok(())
}
