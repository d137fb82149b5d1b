//! Runs a search across the partitions, one page at a time.

use super::parameters::{is_personal, selected};
use crate::{
    HttpContext,
    error::{ApiError, Result},
    masking::masked_for,
};
use std::sync::Arc;
use tollgate_casework::{
    explanation,
    responses::DecisionSummary,
    search::{
        EventSearch,
        filter::Filter,
        merge::{Hit, Merge, Position, Probe},
        scan::DecisionSearch,
    },
};
use tollgate_node::{calls::system::SystemCalls, runtime::mailbox::RunOn, security::Caller};
use tollgate_registry::{Registry, privileges::Permission};
use tollgate_rules::{Policy, PolicyName, runtime::stored_decision::StoredDecision};
use tollgate_schema::mask::STARS;

/// The work for which one call holds a partition, in decisions read.
const CALL_WORK: u32 = 4096;
/// The work after which a page ends early.
const PAGE_WORK: u32 = 200_000;

/// A search in progress.
pub(super) struct Search {
    context: Arc<HttpContext>,
    filter: Filter,
    /// Each partition, once for its stored decisions and once for each policy with unflagged ones.
    sources: Vec<(u16, Option<PolicyName>)>,
    merge: Merge,
    /// The earliest time at which a partition was read.
    pub(super) read_us: i64,
    /// The work of all pages so far.
    pub(super) work: u64,
}

impl Search {
    pub(super) fn new(context: Arc<HttpContext>, filter: Filter, cursor: Option<Position>) -> Search {
        let registry = context.router.registry();
        let partitions = context.router.ring().partitions();
        let unflagged = selected(&registry, &filter).filter(|policy| filter.includes_unflagged(policy));
        let kinds = unflagged.map(|policy| Some(PolicyName::from(&**policy))).chain([None]);
        let sources: Vec<_> =
            kinds.flat_map(|kind| (0..partitions).map(move |id| (id, kind.clone()))).collect();
        let merge = Merge::new(sources.len(), cursor);
        Search { context, filter, sources, merge, read_us: i64::MAX, work: 0 }
    }

    /// Returns a warning for each policy whose unflagged decisions the search cannot find.
    pub(super) fn warnings(&self) -> Vec<String> {
        let registry = self.context.router.registry();
        let skipped = selected(&registry, &self.filter).filter(|policy| {
            self.filter.includes_unflagged(policy)
                && !self.filter.can_search_unflagged(policy, registry.catalog())
        });

        let warning = |policy: &Arc<Policy>| {
            format!(
                "{} stores only flagged decisions; to find the others, filter by the 'entity' and \
                 'entity_type' of an indexed entity",
                policy.id.full_name
            )
        };
        skipped.map(warning).collect()
    }

    /// Returns the position at which the search continues, or `None` if it is complete.
    pub(super) fn cursor(&self) -> Option<Position> {
        self.merge.cursor()
    }

    /// Returns the next `limit` matches, or fewer if the search ends or reaches its work limit.
    pub(super) async fn next_page(&mut self, limit: usize) -> Result<Vec<Hit>> {
        let mut hits = Vec::new();
        let mut work = 0;

        // Matches are usually spread over the partitions. If they are not, the batches grow.
        let mut batch = limit / usize::from(self.context.router.ring().partitions()) + 2;
        loop {
            hits.extend(std::iter::from_fn(|| self.merge.pop()).take(limit - hits.len()));
            if hits.len() == limit || work >= PAGE_WORK || self.cursor().is_none() {
                return Ok(hits);
            }

            // The extra match shows whether a full page is the last one.
            batch = batch.min(limit - hits.len() + 1);
            work += self.probe(batch as u32).await?;
            batch *= 2;
        }
    }

    /// Continues the sources that have run out of matches, and returns their work.
    async fn probe(&mut self, limit: u32) -> Result<u32> {
        let mut calls = SystemCalls::new(&self.context.router);
        let mut handles = Vec::new();
        let mut work = 0;
        for (source, before) in self.merge.starved() {
            let (partition, policy) = self.sources[source].clone();
            let probe = Probe { filter: self.filter.clone(), partition, before, limit, work: CALL_WORK };
            let handle = match policy {
                Some(policy) => calls.add(Some(partition), &EventSearch { policy, probe }),
                None => calls.add(Some(partition), &DecisionSearch { probe }),
            };
            handles.push((source, handle?));
        }

        let mut results = calls.submit(RunOn::Executor).await?.results().await?;
        for (source, handle) in handles {
            let matches = results.take(handle)?;
            work += matches.work;
            self.read_us = self.read_us.min(matches.read_us);
            self.merge.supply(source, matches);
        }

        self.work += u64::from(work);
        Ok(work)
    }

    /// Formats and masks matches. `source` names the data in the audit log.
    pub(super) async fn summaries(
        &self,
        caller: &Caller,
        hits: Vec<Hit>,
        source: &str,
    ) -> Result<Vec<DecisionSummary>> {
        let registry = self.context.router.registry();
        let summaries = hits.into_iter().map(|hit| summarize(&registry, caller, hit));
        let summaries = summaries.collect::<Result<Vec<_>, _>>()?;
        let mut summaries = masked_for(&self.context, &registry, caller, summaries, source).await?;

        // A key can be personal in an earlier ruleset only. A match must not reveal it either.
        if let Some(entity) = &self.filter.entity
            && !caller.privileges().has(Permission::Personal)
        {
            summaries.retain(|DecisionSummary { decision, .. }| {
                registry.policies().get(&decision.pack, &decision.policy).is_some_and(|policy| {
                    let shown = |index: usize| decision.about.get(&policy.sources.entities[index].name);
                    entity
                        .keys(policy)
                        .iter()
                        .any(|(index, key)| shown(*index) == Some(&explanation::json_of(key)))
                })
            });
        }

        Ok(summaries)
    }
}

fn summarize(registry: &Registry, caller: &Caller, hit: Hit) -> Result<DecisionSummary> {
    let decision = StoredDecision::read(&hit.decision).map_err(ApiError::internal)?;
    let policy = registry.policies().get(&decision.pack, &decision.policy);
    let policy = policy.filter(|policy| policy.stores_decisions());
    let mut summary = explanation::summary(&hit.position.id, &decision, policy);

    summary.what = hit.description;
    summary.grounds = policy.and_then(|policy| explanation::effective_reasons_for(policy, &decision));
    summary.label = hit.label;
    summary.is_fraud = hit.is_fraud;
    if summary.label.is_some()
        && policy.is_none_or(|policy| is_personal(registry, policy, policy.event.label))
        && !caller.privileges().has(Permission::Personal)
    {
        summary.label = Some(STARS.to_string());
        summary.is_fraud = None;
    }

    Ok(summary)
}
