//! The set of all deployed policies.

use super::{
    matching::Matching,
    policy::Policy,
    sources::{EntityPath, Ledger},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_procedures::{abort::Abort, system_call::message};
use tollgate_schema::{suggest::did_you_mean, types::Type};

/// The policies of all packs. Cheap to clone.
#[derive(Clone, Default)]
pub struct Policies(Arc<[Arc<Policy>]>);

message! {
    /// The qualified name of a policy.
    #[derive(serde::Deserialize, utoipa::IntoParams)]
    #[into_params(parameter_in = Path)]
    struct PolicyName {
        /// The pack name.
        pack: String,
        /// The policy name.
        policy: String,
    }
}

impl From<&Policy> for PolicyName {
    fn from(policy: &Policy) -> PolicyName {
        PolicyName { pack: policy.id.pack.clone(), policy: policy.id.name.clone() }
    }
}

impl FromIterator<Arc<Policy>> for Policies {
    fn from_iter<I: IntoIterator<Item = Arc<Policy>>>(policies: I) -> Policies {
        Policies(policies.into_iter().collect())
    }
}

impl Policies {
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Policy>> + Clone {
        self.0.iter()
    }

    pub fn of_pack(&self, pack: &str) -> impl Iterator<Item = &Arc<Policy>> {
        self.iter().filter(move |policy| policy.id.pack == pack)
    }

    pub fn get(&self, pack: &str, name: &str) -> Option<&Arc<Policy>> {
        self.iter().find(|policy| policy.id.pack == pack && policy.id.name == name)
    }

    /// Returns the named policy, or an error that suggests a similar name.
    pub fn find(&self, PolicyName { pack, policy }: &PolicyName) -> Result<&Arc<Policy>, Abort> {
        self.get(pack, policy).ok_or_else(|| {
            let name = format!("{pack}.{policy}");
            let hint = did_you_mean(&name, self.iter().map(|policy| policy.id.full_name.as_str()));
            Abort::user(format!("unknown policy {name}{hint}"))
        })
    }

    /// Returns the ledgers by full name. Policies of one pack may share a ledger.
    pub(crate) fn ledgers(&self) -> BTreeMap<&str, &Ledger> {
        let ledgers =
            self.iter().flat_map(|policy| &policy.sources.entities).flat_map(|entity| &entity.ledgers);
        ledgers.map(|ledger| (ledger.full_name.as_str(), ledger)).collect()
    }

    /// Returns each ledger with its entity, once per policy. The policies that use it come first, because
    /// only they must agree on the key type.
    pub(crate) fn ledger_holders(&self) -> impl Iterator<Item = (&EntityPath, &Ledger)> {
        let used = self.iter().flat_map(|policy| policy.with_follow_ups()).flat_map(|policy| {
            let entities = policy.sources.entities.iter().enumerate();
            entities.filter(move |(number, _)| policy.uses_ledgers_of(*number)).map(|(_, entity)| entity)
        });

        let entities = used.chain(self.iter().flat_map(|policy| &policy.sources.entities));
        entities.flat_map(|entity| entity.ledgers.iter().map(move |ledger| (entity, ledger)))
    }

    /// Returns the stored names of all ledgers in use, including suppression ledgers.
    pub fn ledger_names(&self) -> BTreeSet<&str> {
        self.ledgers()
            .into_keys()
            .chain(self.iter().map(|policy| policy.sources.suppressions.as_str()))
            .collect()
    }

    /// Returns a list's match mode and numeric type, or `None` if no policy uses the list.
    pub(crate) fn list_format(&self, list: &str) -> Option<(Matching, Option<Type>)> {
        let uses = self
            .iter()
            .flat_map(|policy| policy.sources.lists.iter().map(move |list_use| (policy, list_use)));
        let uses: Vec<_> = uses.filter(|(_, list_use)| list_use.name == list).collect();

        let mut matchings = uses.iter().map(|(_, list_use)| list_use.matching);
        let matching = matchings.find(|matching| *matching != Matching::Exact).unwrap_or_default();

        // The list has a numeric type only if all of its uses agree on it.
        let mut types = uses.iter().map(|(policy, list_use)| policy.event.number_type(&list_use.column));
        let number_type = types.next()?.filter(|first| types.all(|other| other == Some(*first)));

        Some((matching, number_type))
    }

    /// Returns whether a list holds tokenized values.
    pub fn is_list_tokenized(&self, list: &str) -> bool {
        self.iter().any(|policy| {
            policy
                .sources
                .lists
                .iter()
                .any(|list_use| list_use.name == list && policy.event.is_token(&list_use.column))
        })
    }
}
