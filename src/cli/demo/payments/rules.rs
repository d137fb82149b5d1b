//! Tracks a pack's rulesets and rule hit counts across the deployments of a demo run.

use std::{sync::Arc, time::Instant};
use tollgate_registry::Registry;
use tollgate_rules::{Policy, model::Ruleset};

/// Every version of a pack's policies that has been observed as active. Each version has its own hit
/// counters, so replaced versions are retained to keep their hits in the totals.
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

    /// Records the rules that are active at the start of the run. Earlier hits are excluded from the counts.
    pub(super) fn begin(&mut self, registry: &Registry, now: Instant) {
        self.observe(registry, now);
        self.earlier_hits = self.hits().into_iter().map(|(_, hits)| hits).collect();
    }

    /// Records the currently active rules.
    pub(super) fn observe(&mut self, registry: &Registry, now: Instant) {
        let policies = registry.named().filter_map(|registered| registered.decision_policy());
        for policy in policies.filter(|policy| policy.id.pack == self.pack) {
            if !self.versions.iter().any(|known| Arc::ptr_eq(known, policy)) {
                self.versions.push(policy.clone());
            }
            if self.rulesets.last().is_none_or(|(last, _)| *last != policy.id.ruleset) {
                self.rulesets.push((policy.id.ruleset, now));
            }
        }
    }

    /// Returns the hit count of each rule, summed over all versions.
    pub(super) fn hits(&self) -> Vec<(String, u64)> {
        let mut rules: Vec<(&str, &str, u64)> = Vec::new();
        for policy in &self.versions {
            for (rule, hits) in policy.logic.rules.iter().zip(policy.stats.counters.hits()) {
                let known = rules
                    .iter_mut()
                    .find(|(policy_name, name, _)| *policy_name == policy.id.name && *name == rule.name);
                match known {
                    Some((.., known)) => *known += hits,
                    None => rules.push((&policy.id.name, &rule.name, hits)),
                }
            }
        }

        for ((.., hits), earlier) in rules.iter_mut().zip(&self.earlier_hits) {
            *hits -= earlier;
        }

        rules.into_iter().map(|(_, rule, hits)| (rule.to_string(), hits)).collect()
    }

    /// Returns every ruleset that has been active, oldest first.
    pub(super) fn rulesets(&self) -> Vec<String> {
        self.rulesets.iter().map(|(ruleset, _)| ruleset.to_string()).collect()
    }

    pub(super) fn text(&self, now: Instant) -> String {
        match &self.rulesets[..] {
            [] => format!("{} is not active", self.pack),
            [(ruleset, _)] => format!("{} {ruleset}, unchanged", self.pack),
            [.., (before, _), (ruleset, since)] => {
                let seconds = now.duration_since(*since).as_secs();
                format!("{} {ruleset}, deployed {seconds} s ago, replacing {before}", self.pack)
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
        Registry::new().pack(&pack).expect("valid pack")
    }

    #[test]
    fn hits_are_counted_over_deployments() {
        let began = clock::now();
        let mut rules = ActiveRules::new("shop");
        let hit = |registry: &Registry, rule: u16| {
            let id = registry.find("AssessPayment").expect("the pack should define the procedure");
            let policy = registry.get(id).policy.clone().expect("the procedure should have a policy");
            policy.stats.counters.add(tollgate_procedures::transaction::Outcome::Accept, &[rule]);
        };

        let first = registry(("", ""));
        hit(&first, 3);
        rules.begin(&first, began);
        assert!(rules.text(began).ends_with("unchanged"));

        hit(&first, 3);
        // Remove the first row of the decision table, which shifts the indexes of the other rules.
        let second = registry(("> 50000,30,Very large amount,Manual review\n", ""));
        rules.observe(&second, began + Duration::from_secs(1));
        rules.observe(&second, began + Duration::from_secs(2));
        hit(&second, 2);
        hit(&first, 3);

        let hits: Vec<(String, u64)> = rules.hits().into_iter().filter(|(_, hits)| *hits > 0).collect();
        assert_eq!(hits, [("day_count".to_string(), 3)]);
        assert_eq!(rules.rulesets().len(), 2);

        let text = rules.text(began + Duration::from_secs(5));
        assert!(text.contains(&format!("deployed 4 s ago, replacing {}", rules.rulesets()[0])), "{text}");
    }
}
