//! Exports a training set from the stored history, as Parquet.

use super::Job;
use anyhow::Result;
use std::io::Write;
use tollgate_analysis::{
    HistorySnapshot, Period, narrow, select_policy,
    training::{HistoryExport, TrainingSet},
};
use tollgate_formats::columnar::{DatasetWriter, Field, RowGroup};
use tollgate_node::calls::models;
use tollgate_procedures::Abort;
use tollgate_registry::schema_change::SchemaChange;
use tollgate_rules::CompiledCatalog;
use tollgate_schema::catalog::PackDef;
use tollgate_sys::clock;

impl Job {
    /// Writes the training set of a policy in `candidate`, or in the deployed pack if it has no files.
    pub fn export_training_set(
        &mut self,
        candidate: &PackDef,
        policy: Option<&str>,
        period: Period,
        out: Box<dyn Write + Send>,
    ) -> Result<()> {
        let _models = self.runtime.block_on(models::load(&self.service.router, candidate))?;
        let (mut views, registry) = self.snapshot()?;
        let catalog = &if candidate.files.is_empty() {
            CompiledCatalog::from(registry.catalog().clone())
        } else {
            SchemaChange::by_pack(&registry, candidate, 0)?.0.after().clone()
        };

        let policies = catalog.policies();
        narrow(&mut views, &candidate.name, &[(catalog, &policies)]);

        let set = &TrainingSet::new(select_policy(&policies, &candidate.name, policy)?)?;
        let fields: Vec<_> =
            set.columns.iter().map(|(name, column_type)| Field::new(name, *column_type)).collect();
        let mut writer = DatasetWriter::new(&fields, out)?;
        let mut group = RowGroup::new(&fields);

        let export =
            HistoryExport { set, active: registry.policies(), catalog, period, now_us: clock::wall_us() };
        let history = HistorySnapshot::new(&views, self.scratch()).taken_at(export.now_us);
        let warnings = export.run(&history, self, &mut |row| {
            writer.push(&mut group, row).map_err(|error| Abort::user(error.to_string()))
        })?;

        self.check_revoked()?;
        writer.write(&mut group)?;
        Ok(writer.finish(set.metadata(&warnings))?)
    }
}
