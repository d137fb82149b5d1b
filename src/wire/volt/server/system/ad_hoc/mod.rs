//! `@AdHoc(sql [, values of its ?])`. Queries read frozen views; what changes rows goes through the router as
//! a transaction; DDL is compared with what is there.
//!
//! A text of several statements is answered with a table for each. Queries that stand next to each other see
//! one moment; changes that stand next to each other are one transaction. Between such groups
//! others may come: when a later group fails, the refusal says how many statements are done.

mod deadline;
mod found;
mod read;
mod transaction;
mod write;

use super::front::Front;
use crate::{
    calls::schema_change::SchemaRefusal,
    limits,
    os::clock,
    security::{Caller, Denial},
    sql::{self, Plan, SelectPlan, SqlError, WritePlan},
    wire::volt::system::{ResultTables, SystemError},
};
use std::{sync::Arc, time::Duration};
use tollgate_procedures::{parameter::is_null, rights::Permission, schema_change::SchemaChangeError};
use tollgate_schema::{
    catalog::Catalog,
    codec::{ParamReader, frame::FRAME_BYTES_MAX, status::Status},
    ddl,
    types::VARCHAR_DEFAULT,
    value::Value,
};

/// Statements that are done together.
enum Group {
    Read(Vec<SelectPlan>),
    Write(Vec<WritePlan>),
    /// The whole text.
    Ddl(String),
}

impl Group {
    fn statements(&self) -> usize {
        match self {
            Group::Read(plans) => plans.len(),
            Group::Write(plans) => plans.len(),
            Group::Ddl(_) => 1,
        }
    }
}

/// `params`: the call's parameter set; `timeout_ms`: how long reading may take, if the caller says so.
pub(super) async fn answer(
    front: &Arc<Front>,
    caller: &Caller,
    params: &[u8],
    timeout_ms: Option<i32>,
) -> Result<ResultTables, SystemError> {
    let (text, values) = read_params(params)?;
    let shared = &front.shared;
    // The time that statements ask for is close to their transactions' own.
    let now_us = clock::wall_us();
    let catalog = shared.router.registry().catalog().clone();
    let planned_by = catalog.clone();
    let planned = move || sql::plan(&text, &values, &planned_by, now_us);
    let plans = front.slots.clone().run(planned).await?.map_err(|error| refused(&error))?;
    if plans.len() > limits::QUERY_STATEMENTS_MAX {
        let most = limits::QUERY_STATEMENTS_MAX;
        return Err(SystemError::graceful(format!("@AdHoc: {} statements, {most} are allowed", plans.len())));
    }
    plans.iter().try_for_each(|plan| check(caller, &catalog, plan))?;
    let mut answered = ResultTables::new();
    let (mut done, mut has_written) = (0, false);
    for group in groups(plans) {
        let (statements, writes) = (group.statements(), !matches!(group, Group::Read(_)));
        let outcome = match group {
            Group::Read(plans) => read::run(front, caller, plans, catalog.clone(), longest(timeout_ms)).await,
            Group::Write(plans) => {
                let record = record_of(caller, &catalog, &plans);
                let written = write::run(front, plans, (catalog.clone(), now_us), longest(timeout_ms));
                match record {
                    Some(subject) => caller.begin_change(subject).around(written).await,
                    None => written.await,
                }
            }
            Group::Ddl(text) => caller.begin_change(text.clone()).around(change_schema(front, &text)).await,
        };
        // Clients send a call again that was "not applied", and a part of this one is.
        let outcome = outcome.map_err(|error| match error.status {
            Status::ServerUnavailable if has_written => SystemError::graceful(error.text),
            _ => error,
        });
        has_written |= writes;
        answered = answered.and(outcome.map_err(|error| after(done, error))?);
        if answered.tables().bytes.len() > FRAME_BYTES_MAX - HEAD_BYTES_MAX {
            let text = "the results together are longer than 50 MiB: narrow them by WHERE or LIMIT";
            return Err(after(done, refused(&SqlError { position: None, message: text.to_string() })));
        }
        done += statements;
    }
    Ok(answered)
}

/// No statement of a text is done unless the caller may do all of them.
fn check(caller: &Caller, catalog: &Catalog, plan: &Plan) -> Result<(), Denial> {
    match plan {
        Plan::Select(plan) if caller.rights().is_kept_from(catalog, plan.table()) => {
            Err(caller.deny_reading(&catalog.table(plan.table()).name))
        }
        Plan::Select(_) => Ok(()),
        Plan::Ddl(_) => caller.require(Permission::Admin, "change the schema"),
        Plan::Write(plan) => {
            caller.require(Permission::Sql, "change rows by SQL")?;
            match plan {
                // A condition would tell a personal value, and SET would copy it to where it is not masked.
                WritePlan::Change(plan) if catalog.table(plan.table()).has_personal() => {
                    let table = &catalog.table(plan.table()).name;
                    caller.require(
                        Permission::Personal,
                        format_args!("UPDATE or DELETE in {table}, which has personal columns"),
                    )
                }
                _ => Ok(()),
            }
        }
    }
}

/// What the audit trail says of a transaction that updates or deletes: not its text, which may have personal
/// values. Programs insert all day, so that is only counted.
fn record_of(caller: &Caller, catalog: &Catalog, plans: &[WritePlan]) -> Option<String> {
    let mut changed = std::collections::BTreeSet::new();
    for plan in plans {
        match plan {
            WritePlan::Insert(plan) => {
                caller.note_change(format_args!("INSERT in {}", catalog.table(plan.table).name))
            }
            WritePlan::Change(plan) => drop(changed.insert(catalog.table(plan.table()).name.as_str())),
        }
    }
    (!changed.is_empty()).then(|| format!("UPDATE or DELETE in {}", Vec::from_iter(changed).join(", ")))
}

/// What a response has besides its tables.
const HEAD_BYTES_MAX: usize = 1024;

/// How long reading may take: a caller may ask for less than the server allows, not for more.
fn longest(timeout_ms: Option<i32>) -> Duration {
    let asked = timeout_ms.and_then(|ms| u64::try_from(ms).ok()).filter(|&ms| ms > 0);
    Duration::from_millis(asked.map_or(limits::QUERY_MAX_MS, |ms| ms.min(limits::QUERY_MAX_MS)))
}

/// The text, and the values of its `?`.
fn read_params(params: &[u8]) -> Result<(String, Vec<Value>), SystemError> {
    let malformed = |error| SystemError::graceful(format!("@AdHoc: {error}"));
    let mut reader = ParamReader::new(params).map_err(malformed)?;
    let values = reader.total().saturating_sub(1);
    if values > limits::QUERY_PARAMETERS_MAX {
        let most = limits::QUERY_PARAMETERS_MAX;
        return Err(SystemError::graceful(format!("@AdHoc: {values} values were given, {most} are allowed")));
    }
    let text = match reader.next_param().map_err(malformed)? {
        Some(param) => param.as_str().map(str::to_string),
        None => None,
    };
    let text = text.ok_or_else(|| SystemError::graceful("@AdHoc takes a statement of SQL as text"))?;
    let mut values = Vec::with_capacity(values);
    while let Some(param) = reader.next_param().map_err(malformed)? {
        let value = if is_null(&param, VARCHAR_DEFAULT) { Some(Value::Null) } else { param.to_value() };
        values.push(value.ok_or_else(|| {
            let position = values.len() + 1;
            SystemError::graceful(format!("@AdHoc: parameter {position} can't be {}", param.type_name()))
        })?);
    }
    reader.finish().map_err(malformed)?;
    Ok((text, values))
}

/// Puts neighbours of a kind together.
fn groups(plans: Vec<Plan>) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for plan in plans {
        match (plan, groups.last_mut()) {
            (Plan::Select(plan), Some(Group::Read(plans))) => plans.push(*plan),
            (Plan::Write(plan), Some(Group::Write(plans))) => plans.push(plan),
            (Plan::Select(plan), _) => groups.push(Group::Read(vec![*plan])),
            (Plan::Write(plan), _) => groups.push(Group::Write(vec![plan])),
            (Plan::Ddl(text), _) => groups.push(Group::Ddl(text)),
        }
    }
    groups
}

/// DDL that says what is there already succeeds: scripts that create their tables first can be run.
async fn change_schema(front: &Front, text: &str) -> Result<ResultTables, SystemError> {
    let refused =
        |reason: String| Err(SystemError::graceful(format!("[Ad Hoc DDL Input:1]: DDL Error: \"{reason}\"")));
    let difference = match ddl::difference(front.shared.router.registry().catalog(), text) {
        Ok(None) => {
            return Ok(front.shared.schema_changes.confirm().await.map(|()| ResultTables::status_ok())?);
        }
        Ok(Some(difference)) => difference,
        Err(error) => return refused(error.to_string()),
    };
    match front.shared.schema_changes.by_ddl(text).await {
        Ok(warnings) => {
            warnings.iter().for_each(|warning| tracing::warn!("a change of the schema, {warning}"));
            Ok(ResultTables::status_ok())
        }
        // Why it is not the one that is there already helps who runs a script again.
        Err(SchemaRefusal::Change(SchemaChangeError::Ddl(error))) if error.message.contains(" already") => {
            refused(format!("{error}: {difference}"))
        }
        Err(SchemaRefusal::Call(error)) if error.is_temporary() => Err(error.into()),
        Err(error) => refused(error.to_string()),
    }
}

/// Whether what was planned by the one catalogue can go on with rows under the other.
fn is_same(planned: &Arc<Catalog>, present: &Arc<Catalog>) -> bool {
    Arc::ptr_eq(planned, present) || planned == present
}

/// Why what was planned is not done.
const SCHEMA_CHANGED: &str = "the schema was changed meanwhile; please try again";

fn refused(error: &SqlError) -> SystemError {
    SystemError::graceful(format!("VOLTDB ERROR: SQL ERROR\n  {error}"))
}

/// A refusal after statements of the same text were done.
fn after(done: usize, error: SystemError) -> SystemError {
    match done {
        0 => error,
        1 => SystemError { text: format!("{} (the statement before this one is done)", error.text), ..error },
        _ => SystemError {
            text: format!("{} (the {done} statements before this one are done)", error.text),
            ..error
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tollgate_schema::codec::ParamWriter;

    #[test]
    fn a_caller_may_ask_for_less_time_but_not_for_more() {
        let ms = |timeout| longest(timeout).as_millis() as u64;
        assert_eq!(ms(None), limits::QUERY_MAX_MS);
        assert_eq!(ms(Some(0)), limits::QUERY_MAX_MS);
        assert_eq!(ms(Some(-5)), limits::QUERY_MAX_MS);
        assert_eq!(ms(Some(1500)), 1500);
        assert_eq!(ms(Some(i32::MAX)), limits::QUERY_MAX_MS);
    }

    #[test]
    fn values_follow_the_text() {
        let params = |fill: &dyn Fn(&mut ParamWriter<'_>)| {
            let mut out = Vec::new();
            let mut writer = ParamWriter::new(&mut out);
            fill(&mut writer);
            writer.finish();
            read_params(&out)
        };
        let read = params(&|p| {
            p.put_str("SELECT ?").put_i32(7).put_null().put_str("\\N");
        });
        assert_eq!(read, Ok(("SELECT ?".to_string(), vec![Value::Integer(7), Value::Null, Value::Null])));
        assert!(params(&|_| ()).is_err());
        let number = params(&|p| {
            p.put_i32(1);
        });
        assert!(number.unwrap_err().text.contains("as text"));
        let array = params(&|p| {
            p.put_str("SELECT ?").put_i64_array(&[1]);
        });
        assert!(array.unwrap_err().text.contains("parameter 1"));
        let many = params(&|p| {
            p.put_str("SELECT ?");
            (0..=limits::QUERY_PARAMETERS_MAX).for_each(|_| {
                p.put_i8(1);
            });
        });
        assert!(many.unwrap_err().text.contains("1026 values"));
    }
}
