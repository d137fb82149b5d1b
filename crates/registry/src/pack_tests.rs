//! Test cases of a pack: files such as `assess.test.toml`, for the policy in `assess.toml`. Each case begins
//! with nothing known; its events come one after another, each at its time.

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
use tollgate_cel::span_us;
use tollgate_procedures::{Abort, json};
use tollgate_rules::{
    CompiledCatalog, Policy, PolicyName,
    compile::TEST_SUFFIX,
    formats::{
        json_event::{self, MessageError},
        json_response,
        tokens::{self, TokenKey},
    },
    runtime::{
        labels::{EventLabel, Label, LabelReport},
        lists::{self, EntryText},
        schedules::{ScheduleStep, entity_keys},
        timers::TimersFire,
    },
};
use tollgate_schema::{
    catalog::PackDef,
    codec::ParamReader,
    record::default_value,
    suggest::{did_you_mean, nearest},
    types::Type,
    value::{Value, timestamp},
};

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
    /// Entries of lists.
    #[serde(default)]
    lists: BTreeMap<String, Vec<EntryText>>,
    /// Rows that are there before the first event.
    #[serde(default)]
    rows: BTreeMap<String, Vec<BTreeMap<String, Json>>>,
    #[serde(rename = "event")]
    events: Vec<Event>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Event {
    /// `2026-03-02 10:00:00`, UTC.
    at: String,
    /// So many like it, so far apart.
    #[serde(default = "once")]
    times: NonZeroU32,
    every: Option<String>,
    /// Scheduled policies that run before it.
    #[serde(default)]
    run: Vec<String>,
    body: Json,
    /// Labels that earlier events get before it: by column, then by id.
    #[serde(default)]
    labels: BTreeMap<String, BTreeMap<String, String>>,
    /// How many alerts there are before it.
    alerts: Option<usize>,
    /// Members of the answer. What it does not name is not looked at.
    #[serde(default)]
    expect: serde_json::Map<String, Json>,
}

fn once() -> NonZeroU32 {
    NonZeroU32::MIN
}

/// What became of one test case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaseOutcome {
    pub file: String,
    pub name: String,
    /// Why it failed.
    pub failure: Option<String>,
}

/// Why there is no outcome.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {reason}")]
pub struct CasesError {
    pub file: String,
    pub reason: String,
}

/// Runs all test cases of a pack. `registry`: has the pack, and the tables it needs besides its own.
pub fn run(registry: &Registry, pack: &PackDef) -> Result<Vec<CaseOutcome>, CasesError> {
    let mut outcomes = Vec::new();
    let data = CompiledCatalog::from(registry.catalog().clone());
    for (file, text) in pack.files.iter().filter(|(name, _)| name.ends_with(TEST_SUFFIX)) {
        let wrong = |reason: String| CasesError { file: file.clone(), reason };
        let CaseFile { cases } =
            toml::from_str(&tokens::expand(text)).map_err(|error| wrong(error.to_string()))?;
        for case in cases {
            let policy_file = format!("{}.toml", file.trim_end_matches(TEST_SUFFIX));
            let policy = policy_of(registry, pack, &policy_file);
            let policy =
                policy.ok_or_else(|| wrong(format!("{policy_file} has no policy that takes events")))?;
            let failure = run_case(registry.over(data.clone()), &policy, &case).err();
            outcomes.push(CaseOutcome { file: file.clone(), name: case.name, failure });
        }
    }
    Ok(outcomes)
}

fn policy_of(registry: &Registry, pack: &PackDef, file: &str) -> Option<Arc<Policy>> {
    let text = pack.text(file)?;
    let name = toml::from_str::<toml::Table>(text).ok()?.get("policy")?.as_str()?.to_string();
    let policies = registry.named().filter_map(|registered| registered.policy.clone());
    policies.into_iter().find(|policy| policy.id.name == name && policy.id.pack == pack.name)
}

fn run_case(registry: Registry, policy: &Policy, case: &Case) -> Result<(), String> {
    let mut database = Database::new(registry);
    // Time never goes back, so what is there before has to be earlier than the first event.
    let first = case.events.first().ok_or("it has no event")?;
    database.now_us =
        timestamp::parse_moment(&first.at).map_or(database.now_us, |first_us| first_us - 1_000_000);
    for (list, entries) in &case.lists {
        let (key, policies) = (TokenKey::of_cases(), database.registry().policies());
        let entries = entries.iter().map(|entry| lists::entry_form(policies, list, Some(&key))(&entry.0));
        let entries: Vec<String> = entries.collect::<Result<_, _>>()?;
        database.put_on_list(list, &entries).map_err(|error| error.to_string())?;
    }
    for (table, rows) in &case.rows {
        for row in rows {
            insert(&mut database, table, row)?;
        }
    }
    let (mut latest_us, mut ids) = (i64::MIN, BTreeSet::new());
    for (number, event) in case.events.iter().enumerate() {
        let at_us = timestamp::parse_moment(&event.at)
            .ok_or_else(|| format!("event {}: '{}' is no time: 2026-03-02 10:00:00", number + 1, event.at))?;
        let every_us = event.every.as_deref().map_or(Ok(0), span_us);
        let every_us = every_us.map_err(|reason| format!("event {}: every: {reason}", number + 1))?;
        for time in 0..event.times.get() {
            let place = if event.times.get() > 1 { format!(", time {}", time + 1) } else { String::new() };
            let place = format!("event {}{place}", number + 1);
            let at_us = at_us + i64::from(time) * every_us;
            if at_us < latest_us && !policy.event.is_time_given {
                return Err(format!("{place}: it cannot come late, for callers give this policy no time"));
            }
            latest_us = latest_us.max(at_us);
            fire_timers(&mut database, policy, at_us).map_err(|error| format!("{place}: {error}"))?;
            if time == 0 {
                prepare(&mut database, policy, event, at_us).map_err(|error| format!("{place}: {error}"))?;
            }
            database.now_us = at_us;
            let answer = answer(&mut database, policy, &event.body, &mut ids)
                .map_err(|error| format!("{place}: {error}"))?;
            for (member, expected) in &event.expect {
                let Some(got) = answer.get(member) else {
                    let hint = did_you_mean(member, answer.keys().map(String::as_str));
                    return Err(format!("{place}: the answer has no member {member}{hint}"));
                };
                if !is_same(got, expected) {
                    return Err(format!("{place}: {member} is {got}, not {expected}"));
                }
            }
        }
    }
    Ok(())
}

/// Does what an event says is to happen before it.
fn prepare(database: &mut Database, policy: &Policy, event: &Event, at_us: i64) -> Result<(), Abort> {
    // Each call takes a microsecond, and the event is to have its own time.
    database.now_us = at_us - 1000;
    for (column, labels) in &event.labels {
        let labels =
            labels.iter().map(|(id, label)| EventLabel { id: id.clone(), label: Some(label.clone()) });
        let call = Label { policy: policy.into(), column: Some(column.clone()), labels: labels.collect() };
        let LabelReport { unknown, ambiguous } = database.call_own(&call)?;
        if let Some(id) = unknown.first().or(ambiguous.first()) {
            return Err(Abort::user(format!("there is no event {id} to label, or more than one")));
        }
    }
    for name in &event.run {
        let policy = PolicyName { pack: policy.id.pack.clone(), policy: name.clone() };
        let keys =
            entity_keys(database.registry().policies().find(&policy)?, &database.freeze(), &mut || ())?;
        database.call_own(&ScheduleStep { policy, period_us: at_us, keys, is_due: false })?;
    }
    if let Some(expected) = event.alerts {
        let rows = |stream| database.table(&database.catalog().table(stream).name).rows.len();
        let of_pack = database.registry().policies().of_pack(&policy.id.pack);
        let streams =
            BTreeSet::from_iter(of_pack.filter_map(|policy| Some(policy.outputs.alerts.as_ref()?.0)));
        let alerts: usize = streams.into_iter().map(rows).sum();
        if alerts != expected {
            return Err(Abort::user(format!("there are {alerts} alerts, not {expected}")));
        }
    }
    Ok(())
}

/// Fires each timer at its time, up to that one.
fn fire_timers(database: &mut Database, policy: &Policy, at_us: i64) -> Result<(), Abort> {
    if !policy.has_follow_ups() {
        return Ok(());
    }
    loop {
        let fired = database.call_own(&TimersFire::default())?;
        if let Some(failure) = fired.failures.first() {
            return Err(Abort::user(failure));
        }
        let Some(due_us) = fired.next_us.filter(|due_us| *due_us <= at_us) else { return Ok(()) };
        database.now_us = due_us;
    }
}

/// Inserts a row; columns that are left out get their defaults.
fn insert(database: &mut Database, table: &str, row: &BTreeMap<String, Json>) -> Result<(), String> {
    let catalog = database.catalog();
    let id = catalog.find(table).ok_or_else(|| format!("there is no table {table}"))?;
    let procedure = format!("{table}.insert");
    database.registry().find(&procedure).ok_or_else(|| format!("no row can be inserted into {table}"))?;
    let columns = catalog.table(id).visible();
    let is_column = |name: &String| columns.iter().any(|column| column.name.eq_ignore_ascii_case(name));
    if let Some(unknown) = row.keys().find(|name| !is_column(name)) {
        return Err(format!("{table} has no column {unknown}"));
    }
    let mut values = Vec::with_capacity(columns.len());
    for column in columns {
        let given = row.iter().find(|(name, _)| column.name.eq_ignore_ascii_case(name));
        values.push(match given {
            Some((name, value)) => json::value_of(&value.to_string(), column.column_type)
                .map_err(|reason| format!("{table}.{name}: {reason}"))?,
            None => default_value(column, database.now_us),
        });
    }
    database.call(&procedure, values).map(drop).map_err(|error| error.to_string())
}

/// Numbers are the same in whatever form, but to their last digit. TOML keeps only those of a FLOAT, so a
/// longer one is expected as a text.
fn is_same(got: &RawValue, expected: &Json) -> bool {
    let parsed: Json = serde_json::from_str(got.get()).expect("it is JSON");
    let Some(number) = parsed.as_f64() else { return parsed == *expected };
    let exact = |text: &str| json::value_of(text, Type::Decimal).ok();
    match expected.as_str() {
        Some(digits) => digits == got.get(),
        None => expected.as_f64() == Some(number) && exact(got.get()) == exact(&expected.to_string()),
    }
}

/// A message may have members that nobody reads. One that is nearly called like a member which is read, and
/// is not there, is rather a typing error: the case would pass without trying the rules on it.
fn check_spelling(object: &Json, paths: &[&[String]]) -> Result<(), String> {
    let Some(members) = object.as_object() else { return Ok(()) };
    let paths = || paths.iter().filter_map(|path| path.split_first());
    for (name, member) in members {
        let inner = Vec::from_iter(paths().filter(|(first, _)| *first == name).map(|(_, rest)| rest));
        let absent = paths().map(|(first, _)| first.as_str()).filter(|first| !members.contains_key(*first));
        if let Some(meant) = nearest(name, absent).filter(|_| inner.is_empty()) {
            return Err(format!("the policy reads no member {name} of a body; did you mean {meant}?"));
        }
        check_spelling(member, &inner)?;
    }
    Ok(())
}

/// To an event at the database's time, unless its body has one. `ids`: those of the events so far, each with
/// its first entity.
fn answer(
    database: &mut Database,
    policy: &Policy,
    body: &Json,
    ids: &mut BTreeSet<[String; 2]>,
) -> Result<BTreeMap<String, Box<RawValue>>, String> {
    let inputs = policy.trigger.http.as_ref().map(|http| &http.inputs);
    let inputs = inputs.or(policy.trigger.kafka.as_ref().map(|kafka| &kafka.inputs));
    let inputs = inputs.ok_or("the policy has neither [http] nor [kafka], so nobody knows its messages")?;
    check_spelling(body, &Vec::from_iter(inputs.iter().map(|input| &input.path[..])))?;
    let mut parameters = Vec::new();
    json_event::read(body.to_string().as_bytes(), inputs, &policy.event.parameters, &mut parameters)
        .map_err(|error: MessageError| error.to_string())?;
    let parameters =
        tokens::tokenize(&policy.event, &policy.trigger, Some(&TokenKey::of_cases()), &parameters)
            .map_err(|e| e.to_string())?;
    let parameters = ParamReader::new(&parameters).expect("it was written just now");
    let parameters = parameters.map(|value| value.ok().and_then(|value| value.to_value()));
    let mut parameters = Vec::from_iter(parameters.map(|value| value.expect("it was written just now")));
    // The clock neither stands still nor goes back, so such an event has to bring its time. One that comes
    // again has that of the first call.
    let id = policy.event.id.filter(|id| !parameters[*id].is_null());
    let is_retry = id.is_some_and(|id| !ids.insert([id, policy.home()].map(|it| parameters[it].to_string())));
    let own_us = Some(database.now_us).filter(|at_us| database.next_us() != *at_us && !is_retry);
    if let Some((time @ Value::Null, own_us)) = parameters.get_mut(policy.event.time).zip(own_us) {
        *time = Value::Timestamp(own_us);
    }
    let Answer { tables } =
        database.call(&policy.trigger.procedure, parameters).map_err(|error| error.to_string())?;
    let mut json = Vec::new();
    json_response::write_json(&policy.outputs, &tables[0].rows[0], 0.0, &mut json);
    Ok(serde_json::from_slice(&json).expect("an answer is an object"))
}
