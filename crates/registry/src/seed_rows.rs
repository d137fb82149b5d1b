//! Seed rows that a schema file writes with EXEC or with DML such as INSERT. They are written in the
//! transaction that first creates the file's tables, so they are applied atomically and at most once. Later
//! startups only check that they are unchanged.

use crate::{
    registry::{RegisteredProcedure, Registry},
    schema_change::stored_declarations,
};
use std::collections::BTreeSet;
use tollgate_procedures::{
    abort::Abort,
    parameter::partition_of,
    procedure::{Code, Kind, Procedure},
    results::Results,
    sql,
    transaction::{MultiTx, Tx},
};
use tollgate_rules::CompiledCatalog;
use tollgate_schema::{
    catalog::{Catalog, ProcedureDecl},
    codec::{ParamReader, ParamWriter},
    ddl::{self, Piece},
    ring::Ring,
    value::Value,
};
use tollgate_storage::Store;

/// Returns the key under which the declarations record a file's seed statements, if it has any.
pub(crate) fn declaration_key(source: &ddl::Source) -> Option<String> {
    let statements = Vec::from_iter(source.row_statements().into_iter().map(|statement| statement.text));
    let hash = xxhash_rust::xxh3::xxh3_64(statements.join(";").as_bytes());
    (!statements.is_empty()).then(|| format!("seed data {hash:016x}"))
}

/// Describes the first file whose seed statements have changed since the last start and will not run.
/// `store` must belong to the first partition.
pub fn ignored_change(registry: &Registry, store: &Store) -> Option<String> {
    let new = registry.new_sources(store.catalog()).into_iter().filter_map(declaration_key);
    let known = BTreeSet::from_iter(stored_declarations(store).into_keys().chain(new));

    let is_changed = |source: &&ddl::Source| declaration_key(source).is_some_and(|key| !known.contains(&key));
    let source = registry.sources().find(is_changed)?;
    let (file, _) = source.locate(source.row_statements()[0].at);
    Some(format!(
        "the seed statements of {file} have changed, but they run only when its tables are created; run the \
         new ones with `tollgate sql`"
    ))
}

/// Writes the seed rows of every schema that has no tables in `before`. `after` is the current catalog.
/// Returns warnings about skipped statements.
///
/// # Errors
///
/// Fails if a statement fails. The error names its file and line.
pub fn write(
    registry: &Registry,
    (before, after): (&Catalog, &CompiledCatalog),
    (stores, ring): (&mut [&mut Store], &Ring),
    now_us: i64,
) -> Result<Vec<String>, Abort> {
    let sources = registry.new_sources(before);
    if sources.is_empty() {
        return Ok(Vec::new());
    }

    let registry = &registry.bind(after.clone());
    let mut writer = Writer { registry, stores, ring, now_us, skipped: BTreeSet::new() };
    for source in sources {
        for statement in source.row_statements() {
            writer.run(&statement).map_err(|abort| {
                let reason = match abort {
                    Abort::Write(error) => error.message(registry.catalog()),
                    other => other.to_string(),
                };
                let (file, position) = source.locate(statement.at);
                Abort::Row(format!("schema {file}, statement on line {}: {reason}", position.line))
            })?;
        }
    }

    Ok(writer.skipped.into_iter().collect())
}

struct Writer<'a, 's> {
    registry: &'a Registry,
    stores: &'a mut [&'s mut Store],
    ring: &'a Ring,
    now_us: i64,
    skipped: BTreeSet<String>,
}

impl Writer<'_, '_> {
    fn run(&mut self, statement: &Piece<'_>) -> Result<(), Abort> {
        let registry = self.registry;
        if !statement.word().starts_with("EXEC") {
            let name = statement.word();
            let sql = Some(statement.text.to_string());
            let declaration = ProcedureDecl { name, sql, ..ProcedureDecl::default() };
            let procedure = sql::procedure(&declaration, registry.catalog(), &|name| {
                Err(sql::SqlError::syntax(format!("cannot call {name} here")))
            })
            .expect("the declaration contains SQL")?;
            return self.call(&procedure, None, &[]);
        }

        let (name, values) =
            ddl::parse_call(statement.rest()).map_err(|error| Abort::Row(error.to_string()))?;

        // A policy's parameters may need tokenization, which only the API layer performs.
        let is_plain = |found: &&RegisteredProcedure| !found.procedure.internal && found.policy.is_none();
        let found = registry.find(name).map(|id| registry.get(id));
        match found.filter(is_plain) {
            Some(found) => self.call(&found.procedure, Some(found), &values),
            None if name.starts_with('@') => {
                self.skipped.insert(format!(
                    "skipped EXEC {name}: this procedure can only be called on a running server"
                ));
                Ok(())
            }
            // Seed statements never run again, so skipping this one would lose its rows.
            None => Err(Abort::Row(match registry.unavailable_reason(name) {
                _ if found.is_some() => {
                    format!("{name} can only be called on a running server; remove this EXEC")
                }
                Some(reason) => format!("cannot run EXEC {name}: {reason}"),
                None => format!("unknown procedure {name}{}", registry.did_you_mean(name)),
            })),
        }
    }

    fn call(
        &mut self,
        procedure: &Procedure,
        registered: Option<&RegisteredProcedure>,
        values: &[Value],
    ) -> Result<(), Abort> {
        let mut parameters = Vec::new();
        let mut response = Vec::new();
        let mut writer = ParamWriter::new(&mut parameters);
        for value in values {
            writer.put_value(value);
        }
        writer.finish();

        // A schema file must not contain numbers, and no key is available to convert them.
        procedure.check_tokens(&parameters)?;

        let tables = registered.map_or(&[][..], |registered| &registered.tables);
        let callees = registered.map_or(&[][..], |registered| &registered.callees);
        let now_us = self.now_us;
        let seed = self.now_us as u64;
        let code = match &procedure.code {
            Code::Single(code) => code,
            Code::Multi(code) => {
                let stores = self.stores.iter_mut().map(|store| &mut **store).collect();
                let mut tx = MultiTx::new(stores, self.ring, tables, now_us, seed).with_policies(callees);
                return code(&mut tx, &parameters, &mut Results::new(&mut response));
            }
        };

        let partitions = match procedure.kind {
            Kind::Single { parameter } => {
                let key =
                    ParamReader::new(&parameters).ok().and_then(|mut reader| reader.nth(parameter)?.ok());
                let key = key.ok_or_else(|| {
                    Abort::Row(format!("{} takes {} parameters", procedure.name, procedure.parameters.len()))
                })?;
                let partition = partition_of(self.ring, procedure.parameters[parameter].column_type, &key);
                let partition = usize::from(partition.map_err(|error| Abort::Row(error.to_string()))?);

                partition..partition + 1
            }
            Kind::Directed => 0..self.stores.len(),
            Kind::Anywhere | Kind::Multi => 0..1,
        };

        for (partition, store) in partitions.clone().zip(&mut self.stores[partitions]) {
            // Prevent the procedure from writing to a replicated table.
            let scope = store.narrow_guard();
            let tx = Tx::new(store, tables, now_us, seed).in_partition(partition);
            let mut tx = tx.with_policies(callees);
            let outcome = code(&mut tx, &parameters, &mut Results::new(&mut response));
            if let Some(scope) = scope {
                store.guard(scope);
            }

            outcome?;
        }

        Ok(())
    }
}
