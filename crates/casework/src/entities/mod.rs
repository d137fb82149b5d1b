//! Entities across policies and packs. An entity is identified by its type, which is its name in the
//! `[entities]` of a policy, and by its key.

pub mod lists;
pub mod timeline;
pub mod totals;

use crate::histories::EntityScan;
use std::{collections::BTreeSet, sync::Arc};
use tollgate_rules::{
    masking::PersonalNames,
    model::{EntityPath, Policies, Policy},
};
use tollgate_schema::catalog::Catalog;

/// One policy's declaration of an entity type, as one user may see it.
#[derive(Clone)]
pub struct EntitySource {
    pub policy: Arc<Policy>,
    /// The index among the policy's entities.
    pub entity: usize,
    /// The statement that creates the entity's index, if there is none.
    pub missing_index: Option<String>,
    /// Whether the user may look up and see the keys.
    pub is_visible: bool,
    has_amounts: bool,
    has_labels: bool,
}

impl EntitySource {
    /// Returns the entities of all policies that decide events.
    pub fn all(policies: &Policies, catalog: &Catalog, may_see_personal: bool) -> Vec<EntitySource> {
        let mut sources = Vec::new();
        for policy in policies.iter().filter(|policy| policy.trigger.schedule.is_none()) {
            let personal = PersonalNames::for_policy(policy, catalog);
            let event = &policy.event;
            let has_personal_label =
                event.label.is_some_and(|column| personal.occurs_in(&event.column_names[column]));

            for (entity, path) in policy.sources.entities.iter().enumerate() {
                let has_personal_key = personal.entities.contains(&path.name);

                sources.push(EntitySource {
                    policy: policy.clone(),
                    entity,
                    missing_index: policy.missing_index(catalog, entity),
                    is_visible: may_see_personal || !has_personal_key,
                    has_amounts: may_see_personal || !personal.has_personal_money,
                    has_labels: may_see_personal || !has_personal_label,
                });
            }
        }

        sources
    }

    pub fn path(&self) -> &EntityPath {
        &self.policy.sources.entities[self.entity]
    }

    /// Returns the entity type.
    pub fn name(&self) -> &str {
        &self.path().name
    }

    /// Returns the canonical form of a key, or `None` if no entity of this source can have it.
    pub fn key(&self, text: &str) -> Option<String> {
        self.path().key(text).ok().map(|key| key.to_string()).filter(|key| !key.is_empty())
    }

    /// Returns the call that summarizes up to `rows_max` events of each key in a partition.
    pub fn scan(&self, keys: Vec<String>, rows_max: u32, neighbors: Vec<String>) -> EntityScan {
        let EntitySource { has_amounts, has_labels, .. } = *self;
        let policy = (&*self.policy).into();
        let entity = self.name().to_string();
        EntityScan { policy, entity, keys, rows_max, neighbors, has_amounts, has_labels }
    }

    /// Returns the warning for a partial read, if the entity has no index.
    pub fn index_warning(&self) -> Option<String> {
        Some(format!(
            "Events may be missing, because {} has no index for {}. Add this to the pack's schema.sql: {}",
            self.policy.id.full_name,
            self.name(),
            self.missing_index.as_ref()?
        ))
    }

    /// Returns the event table and key column. Policies that share both have the same events.
    pub(crate) fn events(&self) -> (&str, &str) {
        (&self.policy.event.table_name, &self.policy.event.names[self.path().value])
    }
}

/// Omits the sources that have the same type and events as an earlier one.
pub fn distinct_events(sources: &[EntitySource]) -> Vec<&EntitySource> {
    let mut seen = BTreeSet::new();
    sources.iter().filter(|source| seen.insert((source.name(), source.events()))).collect()
}
