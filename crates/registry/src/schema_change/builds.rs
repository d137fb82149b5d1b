//! Pending deployments, and the state of the indexes and derived tables for which they wait.
//!
//! A pending deployment is a row in partition 0, so any leader can finish it. A pack has at most one.

use crate::stored_models;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{
    TEST_SUFFIX,
    deploy::deployments::{DeploymentKind, DeploymentProgress, DeploymentTerms},
    model::{Ruleset, SystemTables, iso},
    model_store,
    runtime::backfill,
};
use tollgate_schema::{
    catalog::{PackDef, TableDef, TableId, TableKind},
    ddl,
    derived::PENDING_DEPLOYMENTS,
    value::Value,
};
use tollgate_storage::{Store, dynamic, tier::SMALL_TABLE_ROWS};

/// The effect that a schema change is meant to have on a pack's pending deployment.
pub enum Request {
    /// Replaces it with a deployment of `pack`. `resumes` is its request time if this is its activation.
    Deploy {
        pack: PackDef,
        options: DeployOptions,
        resumes: Option<i64>,
    },
    Cancel {
        pack: String,
    },
    /// Records that it cannot be activated, and drops what was built for it.
    Fail {
        pending: PendingDeployment,
        error: String,
    },
}

/// The parts of an authorized request that its activation needs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DeployOptions {
    pub is_shadow: bool,
    pub author: Option<String>,
    pub note: Option<String>,
    pub terms: DeploymentTerms,
    /// Whether the request was authorized to change the schema.
    pub changes_schema: bool,
}

/// A deployment that has been accepted but not activated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PendingDeployment {
    pub pack: String,
    pub ruleset: i64,
    pub options: DeployOptions,
    pub requested_us: i64,
    /// The reason that the activation failed.
    pub error: Option<String>,
    pub(super) needs: Vec<Need>,
}

impl PendingDeployment {
    /// Returns whether the deployment waits for a derived table.
    pub fn needs_table(&self, table: TableId) -> bool {
        self.needs.iter().any(|need| need.derived == Some(table))
    }

    /// Returns whether the deployment is going to replace the active rules.
    pub(super) fn is_release(&self) -> bool {
        !self.options.is_shadow && self.error.is_none()
    }
}

/// A derived table or an index that rules read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Need {
    /// The table whose rows the build processes.
    pub(super) input: TableId,
    /// The columns of the index on `input`. Empty for a decision ID table.
    pub(super) index: Vec<String>,
    /// The derived table, or `None` if the rules read the index itself.
    pub(super) derived: Option<TableId>,
}

/// Returns the column names of an index.
pub(super) fn index_columns(table: &TableDef, index: usize) -> Vec<String> {
    table.indexes[index].columns.iter().map(|column| table.columns[*column].name.clone()).collect()
}

/// The state of all builds on this node.
#[derive(Debug)]
pub struct Builds {
    pub pending: Vec<PendingDeployment>,
    /// The table size up to which a deployment does its builds in its own transaction.
    pub inline_rows_max: u64,
    /// Whether a member that could become the leader is still building an index.
    pub is_follower_indexing: bool,
    /// The number of processed rows for each incomplete derived table.
    pub backfills: BTreeMap<TableId, u64>,
    /// The estimated size of each table.
    rows: BTreeMap<TableId, u64>,
    pub(super) on_disk: BTreeSet<TableId>,
    /// Whether each index is usable.
    indexes: BTreeMap<(TableId, Vec<String>), bool>,
    /// The processed and total rows of the incomplete indexes.
    index_progress: (u64, u64),
}

impl Builds {
    /// Reads the state without I/O. `stores` must hold all partitions.
    pub fn read(stores: &[&mut Store]) -> Builds {
        let stored = stored_models::rows(&*stores[0], PENDING_DEPLOYMENTS);
        let mut builds = Builds {
            pending: stored.filter_map(|row| serde_json::from_slice(row.tail_value(1)?).ok()).collect(),
            inline_rows_max: SMALL_TABLE_ROWS,
            is_follower_indexing: false,
            backfills: backfill::progress(stores),
            rows: BTreeMap::new(),
            on_disk: BTreeSet::new(),
            indexes: BTreeMap::new(),
            index_progress: (0, 0),
        };
        builds.pending.sort_by(|left, right| left.pack.cmp(&right.pack));

        for (done, total) in stores.iter().map(|store| store.index_progress()) {
            builds.index_progress.0 += done;
            builds.index_progress.1 += total;
        }

        for (id, table) in (0..).zip(&stores[0].catalog().tables) {
            if !matches!(table.kind, TableKind::Table(_)) {
                continue;
            }

            builds.rows.insert(id, stores.iter().map(|store| store.estimated_count(id)).sum());
            if stores.iter().any(|store| store.has_disk_rows(id)) {
                builds.on_disk.insert(id);
            }

            for index in 0..table.indexes.len() {
                let is_usable = !stores.iter().any(|store| backfill::needs_scan(store, id, index));
                builds.indexes.insert((id, index_columns(table, index)), is_usable);
            }
        }

        builds
    }

    /// Returns the pending or failed deployment of a pack.
    pub fn find(&self, pack: &str) -> Option<&PendingDeployment> {
        self.pending.iter().find(|pending| pending.pack.eq_ignore_ascii_case(pack))
    }

    pub(super) fn rows(&self, table: TableId) -> u64 {
        self.rows.get(&table).copied().unwrap_or(0)
    }

    /// Returns whether the index of `need` is usable, or `None` if it does not exist.
    pub(super) fn index_state(&self, need: &Need) -> Option<bool> {
        self.indexes.get(&(need.input, need.index.clone())).copied()
    }

    pub(super) fn is_building(&self, need: &Need) -> bool {
        match need.derived {
            Some(table) => self.backfills.contains_key(&table),
            None => self.index_state(need) == Some(false) || self.is_follower_indexing,
        }
    }

    /// Returns whether a deployment should be planned again. That activates it, unless a schema change has
    /// invalidated one of its builds.
    pub fn is_ready(&self, pending: &PendingDeployment) -> bool {
        pending.error.is_none() && !pending.needs.iter().any(|need| self.is_building(need))
    }

    /// Returns a deployment as the HTTP API shows it.
    pub fn describe(&self, pending: &PendingDeployment) -> DeploymentProgress {
        let mut copied = (0, 0);
        for need in &pending.needs {
            let Some(table) = need.derived else { continue };
            let rows = self.rows(need.input);
            copied.0 += self.backfills.get(&table).map_or(rows, |done| rows.min(*done));
            copied.1 += rows;
        }

        let awaits_index = |need: &Need| {
            self.is_building(need) && (need.derived.is_none() || self.index_state(need) == Some(false))
        };
        let (phase, (rows_done, rows_total)) = match pending.error {
            Some(_) => ("failed", copied),
            None if self.is_ready(pending) => ("activating", copied),
            None if pending.needs.iter().any(awaits_index) => ("building indexes", self.index_progress),
            None => ("building entity copies", copied),
        };

        let kind = match &pending.options {
            options if options.is_shadow => DeploymentKind::Shadow,
            options if options.terms.is_rollback => DeploymentKind::Rollback,
            _ => DeploymentKind::Deployment,
        };

        DeploymentProgress {
            pack: pending.pack.clone(),
            ruleset: Ruleset(pending.ruleset).to_string(),
            kind: kind.name().to_string(),
            author: pending.options.author.clone(),
            requested_at: iso(pending.requested_us),
            phase: phase.to_string(),
            rows_done,
            rows_total,
            error: pending.error.clone(),
        }
    }
}

/// Returns the `CREATE PACK` statement of a pending deployment. `store` must be partition 0.
pub fn pending_ddl(store: &Store, pack: &str) -> Option<String> {
    let row = stored_models::rows(store, PENDING_DEPLOYMENTS)
        .find(|row| row.tail_value(0) == Some(pack.as_bytes()))?;
    String::from_utf8(row.tail_value(2)?.to_vec()).ok()
}

/// The changes that a schema change makes to the builds.
#[derive(Default)]
pub(super) struct Staged {
    /// See [`Builds::inline_rows_max`].
    pub(super) inline_rows_max: u64,
    /// The packs whose pending deployments end.
    pub(super) ended: Vec<String>,
    pub(super) deferred: Vec<(PendingDeployment, PackDef)>,
    pub(super) failed: Option<PendingDeployment>,
}

impl Staged {
    /// Writes the changes to partition 0.
    pub(super) fn persist(&self, store: &mut Store, now_us: i64) -> Result<(), Abort> {
        let Some(table) = store.catalog().find(PENDING_DEPLOYMENTS) else { return Ok(()) };
        for pack in &self.ended {
            dynamic::delete(store, table, &[Value::from(pack.as_str())])?;
        }

        let insert = |store: &mut Store, pending: &PendingDeployment, files: Value| {
            let details = serde_json::to_vec(pending).expect("all map keys are strings");
            let row = [Value::from(pending.pack.as_str()), Value::Varbinary(details), files];
            dynamic::insert(store, table, &row, now_us)
        };
        if let Some(failed) = &self.failed {
            insert(store, failed, Value::Null)?;
        }

        for (pending, pack) in &self.deferred {
            let mut pack = pack.clone();
            pack.files.retain(|(name, _)| pending.options.is_shadow || !name.ends_with(TEST_SUFFIX));
            insert(store, pending, Value::Varbinary(ddl::pack_text(&pack).into_bytes()))?;

            let tables = SystemTables::new(store.catalog());
            for (_, hash) in model_store::references(&pack) {
                stored_models::retain(&mut tables.tx(store, now_us), hash)?;
            }
        }

        Ok(())
    }
}
