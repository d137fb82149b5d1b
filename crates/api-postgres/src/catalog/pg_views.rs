//! The non-empty `pg_catalog` views, such as `pg_tables` and `pg_stat_activity`. The query text of other
//! sessions is never exposed.

use super::{
    CatalogContext, DATABASE_OID,
    relations::{Kind, Relation},
    table::{Row, Table, row, table},
};
use crate::settings::SETTINGS;
use tollgate_registry::privileges::Permission;
use tollgate_sql::Datum;

/// Columns of the table statistics views. Counters that Tollgate does not track are NULL.
const TABLE_STATISTICS: &str = "relid oid, schemaname, relname, seq_scan int8?, seq_tup_read int8?, idx_scan int8?, idx_tup_fetch \
     int8?, n_tup_ins int8?, n_tup_upd int8?, n_tup_del int8?, n_live_tup int8, n_dead_tup int8, \
     last_vacuum timestamptz, last_analyze timestamptz";

pub(super) const TABLES: &[Table] = &[
    table(
        "pg_tables",
        0,
        "schemaname, tablename, tableowner=pg_database_owner, tablespace, hasindexes bool, hasrules bool, \
         hastriggers bool, rowsecurity bool",
        |cx| {
            let row = |table: &Relation| {
                row! { schemaname: table.namespace.name, tablename: table.name.as_str(), hasindexes: cx.has_index(table) }
            };
            stored_tables(cx).map(row).collect()
        },
    ),
    table("pg_views", 0, "schemaname, viewname, viewowner=pg_database_owner, definition", |cx| {
        let rows = cx.relations().iter().filter_map(|view| {
            let Kind::View(query) = &view.kind else { return None };
            Some(row! { schemaname: view.namespace.name, viewname: view.name.as_str(), definition: query.as_deref() })
        });
        rows.collect()
    }),
    table("pg_indexes", 0, "schemaname=public, tablename, indexname, tablespace, indexdef", |cx| {
        let rows = cx.indexes().map(|(relation, index)| {
            let definition = relation.index_definition(false);
            row! { tablename: index.table_name.as_str(), indexname: relation.name.as_str(), indexdef: definition }
        });
        rows.collect()
    }),
    table("pg_stat_user_tables", 0, TABLE_STATISTICS, table_statistics),
    table("pg_stat_all_tables", 0, TABLE_STATISTICS, table_statistics),
    table(
        "pg_roles",
        0,
        "rolname, rolsuper bool, rolinherit bool=t, rolcreaterole bool, rolcreatedb bool, rolcanlogin bool, \
         rolreplication bool, rolconnlimit int4=-1, rolpassword=********, rolvaliduntil timestamptz, \
         rolbypassrls bool, rolconfig text[], oid oid",
        |cx| {
            let rows = cx.roles().into_iter().map(|role| {
                row! { rolname: role.name, rolsuper: role.is_admin, rolcanlogin: role.can_log_in, oid: role.oid }
            });
            rows.collect()
        },
    ),
    table(
        "pg_user",
        0,
        "usename, usesysid oid, usecreatedb bool, usesuper bool, userepl bool, usebypassrls bool, \
         passwd=********, valuntil timestamptz, useconfig text[]",
        |cx| {
            let users = cx.roles().into_iter().filter(|role| role.can_log_in);
            users
                .map(|user| row! { usename: user.name, usesysid: user.oid, usesuper: user.is_admin })
                .collect()
        },
    ),
    table(
        "pg_settings",
        0,
        "name, setting, unit, category, short_desc, extra_desc, context, vartype=string, source, min_val, \
         max_val, enumvals text[], boot_val, reset_val, sourcefile, sourceline int4?, pending_restart bool",
        |cx| {
            let rows = SETTINGS.iter().map(|setting| {
                row! { name: setting.name, setting: cx.viewer.settings.value(setting), boot_val: setting.default }
            });
            rows.collect()
        },
    ),
    table(
        "pg_stat_activity",
        0,
        "datid oid, datname, pid int4, usesysid oid?, usename, application_name, client_addr, \
         client_hostname, client_port int4, backend_start timestamptz, xact_start timestamptz, query_start \
         timestamptz, state_change timestamptz, wait_event_type, wait_event, state, query, \
         backend_type=client backend",
        activities,
    ),
];

fn stored_tables(cx: &CatalogContext) -> impl Iterator<Item = &Relation> {
    cx.relations().iter().filter(|relation| matches!(relation.kind, Kind::Table))
}

fn table_statistics(cx: &CatalogContext) -> Vec<Row> {
    let rows = stored_tables(cx).map(|table| {
        let rows = cx.usage(table).map_or(0, |usage| usage.rows as i64);
        row! { relid: table.oid, schemaname: table.namespace.name, relname: table.name.as_str(), n_live_tup: rows }
    });
    rows.collect()
}

/// Returns the rows of `pg_stat_activity`. Users without the MONITOR permission see only their own sessions.
fn activities(cx: &CatalogContext) -> Vec<Row> {
    let all = cx.sessions.activities().into_iter();
    let visible =
        all.filter(|(_, activity)| cx.has_permission(Permission::Monitor) || activity.user == cx.user());
    let rows = visible.map(|(process, activity)| {
        row! {
            datid: DATABASE_OID,
            datname: cx.database(),
            pid: i64::from(process),
            usename: activity.user,
            application_name: activity.application,
            client_addr: activity.address.ip().to_string(),
            client_port: i64::from(activity.address.port()),
            backend_start: Datum::Timestamp(activity.started_us),
            query_start: activity.statement_us.map(Datum::Timestamp),
            state: activity.state,
        }
    });

    rows.collect()
}
