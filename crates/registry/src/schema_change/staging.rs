//! Defers a deployment until the indexes and derived tables that its rules read are complete.
//!
//! A change is first planned as if it took effect at once. Staging may then replace it with one that only
//! starts the builds and stores a [`PendingDeployment`]. Once they are complete, the deployment is planned
//! again, and takes them over. Planning drops whatever the resulting rules do not read, so staging also
//! restores the builds of the deployments that remain pending.

use super::{
    SchemaChange, SchemaChangeError,
    builds::{Builds, DeployOptions, Need, PendingDeployment, Request, Staged, index_columns},
    derived::with_derived_tables,
};
use crate::registry::Registry;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_rules::{
    CompiledCatalog, Policies, Policy, compile::routing::indexed_reads, model::Ruleset, runtime::backfill,
};
use tollgate_schema::{
    catalog::{Catalog, ColumnDef, IndexDef, PackDef, TableDef, TableId, TableKind, TableOrganization},
    ddl, derived,
};

/// The name prefix of an index that stands in for one of a pending deployment. Storage matches indexes by
/// their columns, so the declared index inherits the entries.
const TEMPORARY_PREFIX: &str = "TOLLGATE_PENDING_";

pub(super) fn remove_temporary_indexes(table: &mut TableDef) {
    table.indexes.retain(|index| !index.name.starts_with(TEMPORARY_PREFIX));
}

impl SchemaChange {
    /// Plans a change that has no effect other than that of `request`.
    pub fn by_request(
        registry: &Registry,
        request: Request,
        now_us: i64,
    ) -> Result<SchemaChange, SchemaChangeError> {
        Ok(SchemaChange { request: Some(request), ..SchemaChange::unchanged(registry, now_us)? })
    }

    fn unchanged(registry: &Registry, now_us: i64) -> Result<SchemaChange, SchemaChangeError> {
        let before = registry.catalog();
        SchemaChange::new(registry, before.clone(), Catalog::clone(before), None, now_us)
    }

    /// States the purpose of the change. Only a [`Request::Deploy`] can be deferred.
    pub fn request(&mut self, request: Request) {
        self.request = Some(request);
    }

    /// Returns the deployments that this change leaves pending instead of activating them.
    pub fn deferred(&self) -> impl Iterator<Item = &PendingDeployment> {
        self.staged.deferred.iter().map(|(pending, _)| pending)
    }

    /// Returns the packs whose pending deployments this change activates, replaces or cancels.
    pub fn ended(&self) -> &[String] {
        &self.staged.ended
    }

    /// Returns the change to run now. No other schema change may have run since `builds` was read.
    ///
    /// # Errors
    ///
    /// Fails if the change conflicts with a pending deployment, or would make rules use an incomplete index.
    pub fn stage(mut self, registry: &Registry, builds: &Builds) -> Result<SchemaChange, SchemaChangeError> {
        let future = self.after.clone();
        let mut ended = Vec::new();
        let mut deferred = Vec::new();

        match self.request.take() {
            None => self.require_indexes(builds)?,
            Some(Request::Cancel { pack }) => ended.push(pack),
            Some(Request::Fail { pending, error }) => {
                require_current(builds, &pending.pack, pending.requested_us)?;
                ended.push(pending.pack.clone());
                self.staged.failed =
                    Some(PendingDeployment { error: Some(error), needs: Vec::new(), ..pending });
            }
            Some(Request::Deploy { pack, options, resumes }) => {
                if let Some(requested_us) = resumes {
                    require_current(builds, &pack.name, requested_us)?;
                }

                // A shadow needs no approval, so it must not displace a deployment.
                let release = builds.find(&pack.name).filter(|other| options.is_shadow && other.is_release());
                match (self.deferral(&pack, options, builds), release) {
                    (None, Some(_)) => {}
                    (None, None) => ended.push(pack.name),
                    (Some(pending), None) => {
                        deferred.push((pending, pack));
                        self = SchemaChange::unchanged(registry, self.now_us)?;
                    }
                    (Some(_), Some(release)) => {
                        return Err(SchemaChangeError::Declaration(format!(
                            "ruleset {} of pack {} is being deployed; wait for it, or cancel it first",
                            Ruleset(release.ruleset),
                            pack.name
                        )));
                    }
                }
            }
        }

        self.reserve(registry, builds, ended, deferred, &future)
    }

    /// Returns whether the change adds or drops a pack, or replaces its rules.
    pub(super) fn changes_ruleset(&self, name: &str) -> bool {
        let [old, new] = [&self.before.packs, &self.after.packs]
            .map(|packs| packs.iter().find(|pack| pack.name.eq_ignore_ascii_case(name)));
        old != new && old.map(tollgate_rules::ruleset) != new.map(tollgate_rules::ruleset)
    }

    /// Returns the pending deployment of `pack`, or `None` if its rules need not wait. Its table IDs refer to
    /// the resulting catalog of this change.
    pub(super) fn deferral(
        &self,
        pack: &PackDef,
        options: DeployOptions,
        builds: &Builds,
    ) -> Option<PendingDeployment> {
        let policies = self.after.policies();
        let mut needs = reads(&self.after, policies.of_pack(&pack.name));

        for policy in policies.of_pack(&pack.name).filter(|policy| policy.event.id.is_some()) {
            if let Some(ids) = self.after.decision_ids_of(policy.event.table)
                && let Some(input) = backfill::input_of(&self.after, ids)
            {
                needs.insert(Need { input, index: Vec::new(), derived: Some(ids) });
            }
        }

        needs.retain(|need| is_reserved(need, builds) || self.is_missing(need, builds));
        if needs.iter().any(|need| need.index.is_empty()) {
            // IDs can be recorded in advance only if the active rules keep recording them.
            let active = CompiledCatalog::from(self.before.clone()).policies();
            needs.retain(|need| !need.index.is_empty() || records_ids(&active, need.input));
        }

        // A shadow without files ends the shadow mode.
        let must_wait = !pack.files.is_empty() && needs.iter().any(|need| self.is_missing(need, builds));
        must_wait.then(|| PendingDeployment {
            pack: pack.name.clone(),
            ruleset: tollgate_rules::ruleset(pack).0,
            options,
            requested_us: self.now_us,
            error: None,
            needs: Vec::from_iter(needs),
        })
    }

    /// Returns whether `need` is incomplete, takes long to build, and can be built before this change.
    fn is_missing(&self, need: &Need, builds: &Builds) -> bool {
        match need.derived {
            // If the active rules already do without the table, waiting gains nothing.
            Some(id) if usize::from(id) < self.before.tables.len() => {
                return builds.is_building(need) && is_reserved(need, builds);
            }
            Some(id) if backfill::starts_empty(&self.before, &self.after, id) => return false,
            None if !builds.on_disk.contains(&need.input) || builds.index_state(need) == Some(true) => {
                return false;
            }
            _ if builds.rows(need.input) <= builds.inline_rows_max => return false,
            _ => {}
        }

        // In the other cases, the change itself rewrites the table and its indexes in memory.
        let old = self.before.table(need.input);
        let new = self.after.table(need.input);
        let keeps_type = |name: &String| {
            let positions = old.column(name).zip(new.column(name));
            positions.is_none_or(|(from, to)| derived::has_same_keys(&old.columns[from], &new.columns[to]))
        };

        old.kind != TableKind::Table(TableOrganization::Heap) && need.index.iter().all(keeps_type)
    }

    /// Rejects a change after which rules would depend on an unfinished index or copy of a table on disk.
    pub(super) fn require_indexes(&self, builds: &Builds) -> Result<(), SchemaChangeError> {
        let active = reads(&self.before, self.policies_before.iter());
        for need in reads(&self.after, self.after.policies().iter()).difference(&active) {
            if !builds.on_disk.contains(&need.input) || !self.is_missing(need, builds) {
                continue;
            }

            if need.derived.is_some() {
                return Err(SchemaChangeError::Declaration(format!(
                    "the rules need a new entity copy of {}; use `tollgate rules deploy`, which builds it \
                     before it activates them",
                    self.after.table(need.input).name
                )));
            }

            if self.is_missing(&Need { derived: None, ..need.clone() }, builds) {
                return Err(SchemaChangeError::Declaration(format!(
                    "rules would use the index on {} ({}) before it is built; create the index first and try \
                     again later, or use `tollgate rules deploy`, which waits for it",
                    self.after.table(need.input).name,
                    need.index.join(", ")
                )));
            }
        }

        Ok(())
    }

    /// Adds the builds of the remaining pending deployments and of the `deferred` ones, whose needs refer to
    /// the catalog `future`. The pending deployments of the `ended` packs are removed.
    pub(super) fn reserve(
        mut self,
        registry: &Registry,
        builds: &Builds,
        mut ended: Vec<String>,
        mut deferred: Vec<(PendingDeployment, PackDef)>,
        future: &Catalog,
    ) -> Result<SchemaChange, SchemaChangeError> {
        ended.extend(deferred.iter().map(|(pending, _)| pending.pack.clone()));
        let (ended, remaining): (Vec<_>, Vec<_>) = builds.pending.iter().partition(|pending| {
            ended.iter().any(|pack| pack.eq_ignore_ascii_case(&pending.pack))
                || self.changes_ruleset(&pending.pack)
        });

        self.staged.inline_rows_max = builds.inline_rows_max;
        self.staged.ended = ended.iter().map(|pending| pending.pack.clone()).collect();
        if deferred.is_empty() && remaining.is_empty() {
            return Ok(self);
        }

        let mut after = Catalog::clone(&self.after);
        for need in deferred.iter().flat_map(|(pending, _)| &pending.needs) {
            add_columns(&mut after, need, future)?;
        }
        if after.tables != self.after.tables {
            after = Catalog::clone(&with_derived_tables(&self.before, Arc::new(after).into()));
        }

        derived::add_system_tables(&mut after);
        let policies = self.after.policies();
        let all = remaining.into_iter().chain(deferred.iter().map(|(pending, _)| pending));
        for need in all.flat_map(|pending| &pending.needs) {
            add_index(&mut after, need);

            // A table that cannot be reused is rebuilt when its deployment is planned again.
            if let Some(id) = need.derived
                && usize::from(id) < self.before.tables.len()
                && after.table(id).is_dropped()
                && (!need.index.is_empty() || records_ids(&policies, need.input))
            {
                derived::carry_over(&self.before, &mut after, id, &BTreeSet::new());
            }
        }

        let mut added = BTreeMap::new();
        for need in deferred.iter_mut().flat_map(|(pending, _)| &mut pending.needs) {
            if let Some(id) = need.derived.filter(|id| usize::from(*id) >= self.before.tables.len()) {
                need.derived =
                    *added.entry(id).or_insert_with(|| derived::anticipate(&mut after, future.table(id)));
                if need.derived.is_none() {
                    let table = &future.table(need.input).name;
                    return Err(SchemaChangeError::Declaration(format!(
                        "cannot build an entity copy of {table} in advance; alter the table first"
                    )));
                }
            }
        }

        let SchemaChange { before, declared, now_us, rules, emptied_logs, retained_packs, staged, .. } = self;
        let change = SchemaChange::validated(registry, before, Arc::new(after).into(), declared, now_us)?;
        Ok(SchemaChange {
            rules,
            emptied_logs,
            retained_packs,
            staged: Staged { deferred, ..staged },
            ..change
        })
    }
}

impl Builds {
    /// Returns whether active rules read an index that this node has yet to build.
    pub fn blocks_decisions(&self, catalog: &Catalog, policies: &Policies) -> bool {
        let needs = reads(catalog, policies.iter());
        needs.iter().any(|need| need.derived.is_none() && self.index_state(need) == Some(false))
    }
}

/// Returns the indexes and entity copies that policies read.
fn reads<'p>(catalog: &Catalog, policies: impl Iterator<Item = &'p Arc<Policy>>) -> BTreeSet<Need> {
    let mut needs = BTreeSet::new();
    for rules in policies.flat_map(|policy| policy.with_follow_ups().chain(policy.shadow.as_deref())) {
        for (entity, history) in indexed_reads(rules) {
            let path = rules.sources.entities[entity].histories[history];
            let index = path.index.map(|index| index_columns(catalog.table(path.table), index));
            needs.extend(index.map(|index| Need { input: path.table, index, derived: path.copy }));
        }
    }

    needs
}

/// Returns whether a policy would maintain the decision ID table of the table `decisions`.
fn records_ids(policies: &Policies, decisions: TableId) -> bool {
    let mut writers = policies.iter().filter(|policy| policy.stores_decisions() && policy.event.id.is_some());
    writers.any(|policy| policy.sources.records.decisions == decisions)
}

fn is_reserved(need: &Need, builds: &Builds) -> bool {
    let mut reserved = builds.pending.iter().flat_map(|pending| &pending.needs);
    reserved.any(|other| other == need || need.derived.is_some() && other.derived == need.derived)
}

fn require_current(builds: &Builds, pack: &str, requested_us: i64) -> Result<(), SchemaChangeError> {
    match builds.find(pack) {
        Some(pending) if pending.requested_us == requested_us => Ok(()),
        _ => {
            Err(SchemaChangeError::Declaration(format!("the deployment of {pack} was canceled or replaced")))
        }
    }
}

/// Adds the columns of an index that exist only in the catalog `future`.
fn add_columns(catalog: &mut Catalog, need: &Need, future: &Catalog) -> Result<(), SchemaChangeError> {
    let table = future.table(need.input);
    for column in table.columns.iter().filter(|column| need.index.contains(&column.name)) {
        if catalog.table(need.input).column(&column.name).is_none() {
            let column = ddl::column_text(&ColumnDef { added: 0, ..column.clone() });
            let text = format!("ALTER TABLE {} ADD COLUMN {column}", table.name);
            ddl::change(catalog, ddl::Input::from(text.as_str()))?;
        }
    }

    Ok(())
}

/// Adds a temporary index, unless the table has an equivalent one or has lost one of the columns.
fn add_index(catalog: &mut Catalog, need: &Need) {
    let table = &mut catalog.tables[usize::from(need.input)];
    let columns: Option<Vec<usize>> = need.index.iter().map(|name| table.column(name)).collect();

    if let Some(columns) = columns
        && !columns.is_empty()
        && table.kind != TableKind::Table(TableOrganization::Heap)
        && table.indexes.iter().all(|index| index.columns != columns)
    {
        let name = format!("{TEMPORARY_PREFIX}{}_{}", need.input, table.indexes.len());
        table.indexes.push(IndexDef { name, columns, unique: false, nulls_distinct: false });
    }
}
