//! `@SystemCatalog(selector)`, which describes the schema in the format of JDBC's `DatabaseMetaData`.

mod jdbc;
mod procedures;
mod tables;
mod types;

use super::{
    info::ProcedureInfo,
    read_params,
    tables::{Column, INTEGER, ResultTables, STRING, TINYINT},
};
use tollgate_node::calls::volt::SystemError;
use tollgate_schema::{
    catalog::{Catalog, TopicSource},
    ddl,
};

/// The part of the catalog to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Selector {
    Tables,
    Columns,
    IndexInfo,
    PrimaryKeys,
    Procedures,
    ProcedureColumns,
    Functions,
    TypeInfo,
    Classes,
    Roles,
    Users,
    Tasks,
    Topics,
    Config,
    /// The DDL of all objects visible to clients. This is a Tollgate extension.
    Schema,
}

const NAMES: [(&str, Selector); 15] = [
    ("TABLES", Selector::Tables),
    ("COLUMNS", Selector::Columns),
    ("INDEXINFO", Selector::IndexInfo),
    ("PRIMARYKEYS", Selector::PrimaryKeys),
    ("PROCEDURES", Selector::Procedures),
    ("PROCEDURECOLUMNS", Selector::ProcedureColumns),
    ("FUNCTIONS", Selector::Functions),
    ("TYPEINFO", Selector::TypeInfo),
    ("CLASSES", Selector::Classes),
    ("ROLES", Selector::Roles),
    ("USERS", Selector::Users),
    ("TASKS", Selector::Tasks),
    ("TOPICS", Selector::Topics),
    ("CONFIG", Selector::Config),
    ("SCHEMA", Selector::Schema),
];

impl Selector {
    /// Decodes the selector from a call's parameter set, ignoring case.
    pub fn read(params: &[u8]) -> Result<Selector, SystemError> {
        let params = read_params("@SystemCatalog", params)?;
        let [name] = params[..] else {
            return Err(SystemError::graceful("@SystemCatalog takes one parameter, the selector"));
        };

        let name = name.as_str().unwrap_or(name.type_name());
        NAMES
            .into_iter()
            .find(|(known, _)| name.eq_ignore_ascii_case(known))
            .map(|(_, selector)| selector)
            .ok_or_else(|| {
                SystemError::graceful(format!(
                    "Invalid @SystemCatalog selector {name}. Supported selectors: {}.",
                    NAMES.map(|(known, _)| known).join(", ")
                ))
            })
    }
}

/// Builds the result table for `selector`.
///
/// `procedures` includes the default procedures of tables but not system procedures. `config` holds the name,
/// value and description of each setting.
pub fn respond(
    selector: Selector,
    catalog: &Catalog,
    procedures: &[ProcedureInfo],
    config: &[(String, String, String)],
) -> ResultTables {
    match selector {
        Selector::Tables => tables::tables(catalog),
        Selector::Columns => tables::columns(catalog),
        Selector::IndexInfo => tables::index_info(catalog),
        Selector::PrimaryKeys => tables::primary_keys(catalog),
        Selector::Procedures => procedures::procedures(procedures),
        Selector::ProcedureColumns => procedures::procedure_columns(procedures),
        Selector::TypeInfo => types::type_info(),
        Selector::Topics => topics(catalog),
        Selector::Config => {
            let columns = [("CONFIG_NAME", STRING), ("CONFIG_VALUE", STRING), ("CONFIG_DESCRIPTION", STRING)];
            ResultTables::new().with(&columns, config, |row, (name, value, description)| {
                row.put_str(name).put_str(value).put_str(description);
            })
        }
        Selector::Schema => {
            ResultTables::new().with(&[("DDL", STRING)], ddl::public_statements(catalog), |row, text| {
                row.put_str(&text);
            })
        }
        // Java classes and user-defined functions are not supported. Users and roles are omitted because any
        // client can make this call.
        Selector::Functions => empty_table(&[
            ("FUNCTION_TYPE", STRING),
            ("FUNCTION_NAME", STRING),
            ("CLASS_NAME", STRING),
            ("METHOD_NAME", STRING),
        ]),
        Selector::Classes => {
            empty_table(&[("CLASS_NAME", STRING), ("VOLT_PROCEDURE", TINYINT), ("ACTIVE_PROC", TINYINT)])
        }
        Selector::Roles => empty_table(&[("ROLE", STRING), ("PERMISSIONS", STRING)]),
        Selector::Users => empty_table(&[("USER", STRING), ("ROLES", STRING)]),
        Selector::Tasks => ResultTables::new().with(
            &[
                ("TASK_NAME", STRING),
                ("SCHEDULER_CLASS", STRING),
                ("SCHEDULER_PARAMETERS", STRING),
                ("ACTIONS_CLASS", STRING),
                ("ACTIONS_PARAMETERS", STRING),
                ("SCHEDULE_CLASS", STRING),
                ("SCHEDULE_PARAMETERS", STRING),
                ("ON_ERROR", STRING),
                ("RUN_LOCATION", STRING),
                ("USER", STRING),
                ("ENABLED", STRING),
            ],
            &catalog.tasks,
            |row, task| {
                row.put_str(&task.name).put_null().put_null().put_null().put_str(&task.procedure);
                row.put_null()
                    .put_str(&task.schedule.to_string())
                    .put_str(task.on_error.word())
                    .put_str(task.scope.word());
                row.put_null().put_str(if task.is_enabled { "true" } else { "false" });
            },
        ),
    }
}

fn empty_table(columns: &[Column]) -> ResultTables {
    ResultTables::new().with(columns, [(); 0], |_, ()| ())
}

fn topics(catalog: &Catalog) -> ResultTables {
    let columns = [
        ("TOPIC_NAME", STRING),
        ("IS_SINGLE", INTEGER),
        ("IS_OPAQUE", INTEGER),
        ("STREAM_NAME", STRING),
        ("PROCEDURE_NAME", STRING),
    ];

    ResultTables::new().with(&columns, &catalog.topics, |row, topic| {
        let (opaque, stream, procedure) = match &topic.source {
            TopicSource::Stream(stream) => (false, Some(stream.as_str()), None),
            TopicSource::Procedure(procedure) => (false, None, Some(procedure.as_str())),
            TopicSource::Opaque { .. } => (true, None, None),
        };

        let single = matches!(topic.source, TopicSource::Opaque { partitioned: false });
        row.put_str(&topic.name).put_i32(i32::from(single)).put_i32(i32::from(opaque));
        row.put_opt_str(stream).put_opt_str(procedure);
    })
}

#[cfg(test)]
mod tests {
    use super::{super::testing::*, *};

    #[test]
    fn selectors() {
        for (name, selector) in NAMES {
            assert_eq!(Selector::read(&string_params(&[&name.to_lowercase()])), Ok(selector));
            let result = respond(selector, &Catalog::default(), &[], &[]);
            assert_eq!(result.tables().count, 1, "{name}");
        }

        assert!(Selector::read(&string_params(&["MOON"])).unwrap_err().text.contains("MOON"));
        assert!(Selector::read(&string_params(&[])).is_err());
    }
}
