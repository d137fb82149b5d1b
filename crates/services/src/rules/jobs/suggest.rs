//! Learns rules from the stored history.

use super::Job;
use anyhow::Result;
use tollgate_analysis::{HistorySnapshot, Period, narrow, select_policy};
use tollgate_authoring::suggest::{Search, SuggestOptions, Suggestions};
use tollgate_node::calls::models;
use tollgate_registry::schema_change::SchemaChange;
use tollgate_schema::catalog::PackDef;
use tollgate_sys::clock;

impl Job {
    /// Suggests rules for the fraud that a policy of `pack` would accept.
    pub fn suggest(
        &mut self,
        pack: &PackDef,
        policy: Option<&str>,
        period: Period,
        options: &SuggestOptions,
    ) -> Result<Suggestions> {
        let _models = self.runtime.block_on(models::load(&self.service.router, pack))?;
        let (mut views, registry) = self.snapshot()?;
        let compile = |pack| anyhow::Ok(SchemaChange::by_pack(&registry, pack, 0)?.0.after().clone());

        let current = compile(pack)?;
        let search =
            Search::new(pack, select_policy(&current.policies(), &pack.name, policy)?, &current, options)?;
        let catalog = &compile(&search.pack)?;
        let policies = catalog.policies();
        narrow(&mut views, &pack.name, &[(registry.catalog(), registry.policies()), (catalog, &policies)]);

        let mut examples = search.examples(select_policy(&policies, &pack.name, policy)?)?;
        let history = HistorySnapshot::new(&views, self.scratch()).taken_at(clock::wall_us());
        let warnings = examples.read_history(&history, registry.policies(), catalog, period, self)?;

        // The snapshot keeps old pages and files alive, and learning does not need it.
        drop(history);
        drop(views);

        let mut suggestions = search.finish(&examples.finish(), self)?;
        suggestions.warnings.extend(warnings);
        Ok(suggestions)
    }
}
