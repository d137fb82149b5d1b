//! The rules of a pack as the server has them now and had them before: what each came to over all deployments
//! of a run.

use std::{sync::Arc, time::Instant};
use tollgate_registry::Registry;
use tollgate_rules::{Policy, model::Ruleset};

/// Every version of a pack's policies that has been observed as active. Each has its own counters, so no
/// counts are lost when it is replaced.
pub(super) struct ActiveRules {
    pack: String,
    versions: Vec<Arc<Policy>>,
    /// The rulesets, each with the time it was first observed.
    rulesets: Vec<(Ruleset, Instant)>,
    /// Each rule's hit count at the start of the run, in the order of [`ActiveRules::hits`].
    earlier_hits: Vec<u64>,
}

impl ActiveRules {
    pub(super) fn new(pack: &str) -> ActiveRules {
        ActiveRules {
            pack: pack.to_string(),
            versions: Vec::new(),
            rulesets: Vec::new(),
            earlier_hits: Vec::new(),
        }
    }

    /// Takes in what is in force when the run begins. What the rules did before does not count.
    pub(super) fn begin(&mut self, registry: &Registry, now: Instant) {
        self.look(registry, now);
        self.earlier_hits = self.hits().into_iter().map(|(_, hits)| hits).collect();
    }

    /// Takes in what is in force now.
    pub(super) fn look(&mut self, registry: &Registry, now: Instant) {
        let policies = registry.named().filter_map(|registered| registered.policy.as_ref());
        for policy in policies.filter(|policy| policy.id.pack == self.pack) {
            if !self.versions.iter().any(|known| Arc::ptr_eq(known, policy)) {
                self.versions.push(policy.clone());
            }
            if self.rulesets.last().is_none_or(|(last, _)| *last != policy.id.ruleset) {
                self.rulesets.push((policy.id.ruleset, now));
            }
        }
    }

    /// How often each rule hit.
    pub(super) fn hits(&self) -> Vec<(String, u64)> {
        let mut rules: Vec<(&str, &str, u64)> = Vec::new();
        for policy in &self.versions {
            for (rule, hits) in policy.logic.rules.iter().zip(policy.stats.counters.hits()) {
                let known =
                    rules.iter_mut().find(|(of, name, _)| *of == policy.id.name && *name == rule.name);
                match known {
                    Some((.., known)) => *known += hits,
                    None => rules.push((&policy.id.name, &rule.name, hits)),
                }
            }
        }
        rules.iter_mut().zip(&self.earlier_hits).for_each(|((.., hits), earlier)| *hits -= earlier);
        rules.into_iter().map(|(_, rule, hits)| (rule.to_string(), hits)).collect()
    }

    /// All that were in force, the first one first.
    pub(super) fn rulesets(&self) -> Vec<String> {
        self.rulesets.iter().map(|(ruleset, _)| ruleset.to_string()).collect()
    }

    pub(super) fn text(&self, now: Instant) -> String {
        match &self.rulesets[..] {
            [] => format!("{} is not in force", self.pack),
            [(ruleset, _)] => format!("{} {ruleset}, as at the start", self.pack),
            [.., (before, _), (ruleset, since)] => {
                let seconds = now.duration_since(*since).as_secs();
                format!("{} {ruleset}, deployed {seconds} s ago in place of {before}", self.pack)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tollgate_rules::bundled;
    use tollgate_schema::catalog::PackDef;
    use tollgate_sys::clock;

    fn registry(change: (&str, &str)) -> Registry {
        let files = bundled::PAYMENTS.iter().map(|(name, text)| {
            let text = text.replace(change.0, change.1);
            (name.to_string(), text)
        });
        let pack = PackDef { name: "shop".to_string(), files: files.collect() };
        Registry::new().pack(&pack).expect("a pack")
    }

    #[test]
    fn hits_are_counted_over_deployments() {
        let began = clock::now();
        let mut rules = ActiveRules::new("shop");
        let hit = |registry: &Registry, rule: u16| {
            let id = registry.find("AssessPayment").expect("the pack has it");
            let policy = registry.get(id).policy.clone().expect("it is a policy's");
            policy.stats.counters.add(tollgate_procedures::transaction::Outcome::Accept, &[rule]);
        };
        let first = registry(("", ""));
        hit(&first, 3);
        rules.begin(&first, began);
        assert!(rules.text(began).ends_with("as at the start"));
        hit(&first, 3);
        // The first rules of the table are gone, so that the others have moved up.
        let second = registry(("> 50000,30,Very large amount,Manual review\n", ""));
        rules.look(&second, began + Duration::from_secs(1));
        rules.look(&second, began + Duration::from_secs(2));
        hit(&second, 2);
        hit(&first, 3);
        let hits: Vec<(String, u64)> = rules.hits().into_iter().filter(|(_, hits)| *hits > 0).collect();
        assert_eq!(hits, [("day_count".to_string(), 3)]);
        assert_eq!(rules.rulesets().len(), 2);
        let text = rules.text(began + Duration::from_secs(5));
        assert!(text.contains(&format!("deployed 4 s ago in place of {}", rules.rulesets()[0])), "{text}");
    }
}
