//! The `tollgate` schema: catalog tables for features with no PostgreSQL equivalent. Each table returns rows
//! only to users who may read the same information over HTTP.

use super::{
    CatalogContext,
    table::{Row, Table, row, table},
};
use tollgate_registry::privileges::Permission;

pub(super) const TABLES: &[Table] = &[
    table("partitions", 0, "partition_id int4, table_name, row_count int8, bytes int8", partitions),
    table("rules", 0, "pack, policy, rule, condition, points int8, action", rules),
];

fn partitions(cx: &CatalogContext) -> Vec<Row> {
    if !cx.has_permission(Permission::Monitor) {
        return Vec::new();
    }

    let mut rows = Vec::new();
    for partition in &cx.storage().partitions {
        for usage in &partition.tables {
            let relation = cx.relations().iter().find(|relation| relation.table == Some(usage.id));
            if let Some(relation) = relation {
                rows.push(row! {
                    partition_id: i64::from(partition.partition),
                    table_name: relation.name.as_str(),
                    row_count: usage.rows as i64,
                    bytes: (usage.row_bytes + usage.tail_bytes + usage.index_bytes) as i64,
                });
            }
        }
    }

    rows
}

fn rules(cx: &CatalogContext) -> Vec<Row> {
    if !cx.has_permission(Permission::Decisions) {
        return Vec::new();
    }

    let rows = cx.registry.policies().iter().flat_map(|policy| {
        policy.logic.rules.iter().map(|rule| {
            row! {
                pack: policy.id.pack.as_str(),
                policy: policy.id.name.as_str(),
                rule: rule.name.as_str(),
                condition: rule.when.as_str(),
                points: rule.points,
                action: rule.action.as_deref(),
            }
        })
    });

    rows.collect()
}
