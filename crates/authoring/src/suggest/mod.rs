//! Suggests rules for the fraud that a policy misses.
//!
//! A [`Search`] adds `candidates` to a copy of the pack as features. The caller replays events with that
//! copy, so each value is what a live rule would have seen. The rules are then learned from the sample, and
//! `wording` turns them into text.

mod candidates;
mod wording;

use crate::{
    Files,
    editing::{self, PolicyEdit, RuleFields},
    names::Names,
};
use anyhow::{Context, Result, bail, ensure};
use candidates::{Candidate, Role};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_analysis::{
    Progress,
    examples::{Dataset, Examples},
    results::Accuracy,
};
use tollgate_learning::{
    Test,
    covering::{self, FRAUDS_MIN, Learner, Limits, Rule, count},
    estimates::Counts,
    sample::{Example, Scale},
};
use tollgate_procedures::transaction::Outcome;
use tollgate_rules::{Policy, model::iso};
use tollgate_schema::{
    catalog::{Catalog, PackDef},
    suggest::did_you_mean,
    value::Value,
};
use utoipa::ToSchema;
use wording::Phrase;

const RULES_DEFAULT: usize = 10;
const RULES_MAX: usize = 50;
pub(crate) const REVIEWS_DEFAULT: u32 = 100;

/// The share of the events that rules without labels may flag together.
const OUTLIER_SHARE: f64 = 0.01;

/// The number of values up to which a string column is a useful input of a model.
const MODEL_CATEGORIES_MAX: usize = 64;

/// The values of a status column that are known only after the decision. Values such as `failed` and `refund`
/// are absent, because they also describe earlier checks and kinds of events.
const OUTCOMES: &str =
    "chargeback chargedback declined denied disputed fraud fraudulent refunded reversed settled";

/// The scoring group that keeps rules for review from adding up to a decline.
pub(crate) const REVIEW_GROUP: &str = "suggested";

/// The limits on suggested rules.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SuggestOptions {
    /// The maximum number of rules, up to 50. The default is 10.
    pub max_rules: Option<usize>,
    /// The daily review capacity, including current reviews. The default is `a_day` in `[review]`, or 100.
    pub reviews_per_day: Option<u32>,
    /// The columns and features that rules must not test.
    #[serde(default)]
    pub exclude: Vec<String>,
    /// The columns that rules may test even though they are personal or seem to leak the label.
    #[serde(default)]
    pub include: Vec<String>,
}

/// Rules for the events that a policy accepts.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Suggestions {
    pub policy: String,
    pub rules: Vec<SuggestedRule>,
    /// The events that the rules were learned from, or null if too few are labeled as fraud.
    pub learning: Option<SamplePeriod>,
    /// The later events on which the rules were validated.
    pub validation: Option<SamplePeriod>,
    /// The accuracy of all rules together on those later events.
    pub accuracy: Option<Accuracy>,
    /// The estimated number of additional reviews per day.
    pub reviews_per_day: f64,
    /// The new features that the rules need, by name.
    pub features: BTreeMap<String, String>,
    /// The contents of the files that change if the rules are added.
    pub files: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

/// A period of events that the current rules accept. The counts are estimates if the events were sampled.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SamplePeriod {
    pub from: String,
    pub to: String,
    pub events: u64,
    pub frauds: u64,
}

/// A suggested rule. Its figures cover the events that no earlier suggestion matches.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SuggestedRule {
    pub rule: RuleFields,
    /// Whether it declines events instead of sending them to review.
    pub declines: bool,
    pub hits_per_day: f64,
    /// The accuracy in each period, or null if the rule comes from a quantile instead of from labels.
    pub learning: Option<Accuracy>,
    pub validation: Option<Accuracy>,
}

/// The way in which a new rule stops an event.
enum Effect {
    Action(String),
    /// The points that reach a level that reviews, and one that declines, if the policy has them.
    Points {
        review: Option<i64>,
        decline: Option<i64>,
        group: Option<ReviewGroup>,
    },
}

/// The scoring group of the rules for review, in a policy that can decline.
struct ReviewGroup {
    name: String,
    limit: i64,
    /// Whether the points of other rules can add to those of the group.
    is_stacked: bool,
}

impl Effect {
    fn of(Policy { id, logic, .. }: &Policy) -> Result<Effect> {
        let Some(scoring) = &logic.scoring else {
            let review = logic.actions.iter().find(|(_, outcome)| *outcome == Outcome::Review);
            return Ok(Effect::Action(review.map_or("REVIEW", |(action, _)| action).to_owned()));
        };

        let name = &id.name;
        ensure!(
            scoring.formula.as_ref().is_none_or(|formula| formula.text.replace(' ', "").ends_with("+points")),
            "cannot predict the effect of points on the score of {name}; end `value` in [score] with `+ points`"
        );

        let review = scoring.points_for(|action| logic.outcome(action) == Outcome::Review);
        let decline = scoring.points_for(|action| logic.outcome(action).is_declined());
        ensure!(review.or(decline).is_some(), "{name} accepts every score; add a [[level]] for reviews");

        let group = review.zip(decline).map(|(review, decline)| {
            let own = scoring.groups.iter().position(|(name, _)| name == REVIEW_GROUP);
            let is_stacked = scoring.formula.is_some()
                || own.is_some_and(|own| scoring.groups[own].1 != decline - 1)
                || logic
                    .rules
                    .iter()
                    .any(|rule| (1..decline).contains(&rule.points) && (own.is_none() || rule.group != own));

            // With the fewest points, an event that is accepted now is as far as possible from a decline.
            let mut names = Names::from_iter(scoring.groups.iter().map(|(name, _)| name));
            let name = if is_stacked { names.add(REVIEW_GROUP) } else { REVIEW_GROUP.to_owned() };
            ReviewGroup { name, limit: if is_stacked { review } else { decline - 1 }, is_stacked }
        });
        Ok(Effect::Points { review, decline, group })
    }

    fn group(&self) -> Option<&ReviewGroup> {
        match self {
            Effect::Points { group, .. } => group.as_ref(),
            Effect::Action(_) => None,
        }
    }

    /// Gives a rule its effect. More precise rules get more points, so that the score ranks the events.
    fn apply(&self, rule: &mut RuleFields, precision: f64, declines: bool) {
        let between = |low: i64, high: i64| low + ((high - low).max(0) as f64 * precision).round() as i64;
        match *self {
            Effect::Action(ref action) => rule.action = Some(action.clone()),
            Effect::Points { decline: Some(decline), .. } if declines => {
                rule.points = Some(between(0, decline + decline / 4).max(decline));
            }
            Effect::Points { review, ref group, .. } => {
                let review = review.expect("without a level for reviews, every rule declines");
                rule.points = Some(between(review, group.as_ref().map_or(2 * review, |group| group.limit)));
                rule.group = group.as_ref().map(|group| group.name.clone());
            }
        }
    }
}

/// A search for rules.
pub struct Search {
    /// The pack to replay events with, which has every candidate as a feature.
    pub pack: PackDef,
    original: Files,
    policy: String,
    candidates: Vec<Candidate>,
    options: SuggestOptions,
    reviews_per_day: u32,
    effect: Effect,
    rule_names: Names,
    /// Whether a condition that is unknown would count against the policy's required coverage.
    needs_guards: bool,
    /// Whether the rules are for a new pack, which also gets the standard features.
    is_new_pack: bool,
}

impl Search {
    /// Prepares a search for rules to add to `policy`, which was compiled from `pack` for `catalog`.
    ///
    /// # Errors
    ///
    /// Fails if an option is invalid, or if no new rule could change the policy's decisions.
    pub fn new(
        pack: &PackDef,
        policy: &Policy,
        catalog: &Catalog,
        options: &SuggestOptions,
    ) -> Result<Search> {
        ensure!(policy.event.label.is_some(), "{} has no labels; set `label` in [event]", policy.id.name);

        let max_rules = options.max_rules.unwrap_or(RULES_DEFAULT);
        ensure!(
            (1..=RULES_MAX).contains(&max_rules),
            "cannot suggest {max_rules} rules; use 1 to {RULES_MAX}"
        );

        let mut candidates = candidates::find(policy, catalog, &options.include);
        let known = || policy.event.names.iter().chain(candidates.iter().map(|candidate| &candidate.name));
        let mut named = options.exclude.iter().chain(&options.include);
        if let Some(name) = named.find(|name| known().all(|known| known != *name)) {
            let hint = did_you_mean(name, known().map(String::as_str));
            bail!("{} has no column or feature {name:.64}{hint}", policy.id.name);
        }

        // An excluded column must not come back through a definition, however indirectly.
        let mut excluded = BTreeSet::from_iter(options.exclude.iter().map(String::as_str));
        let mentions = |text: &str, names: &BTreeSet<&str>| {
            text.split(|it: char| !it.is_alphanumeric() && it != '_').any(|word| names.contains(word))
        };
        for (name, text) in &policy.logic.lets {
            if mentions(text, &excluded) {
                excluded.insert(name);
            }
        }
        candidates.retain(|it| !mentions(&it.name, &excluded) && !mentions(&it.expression, &excluded));

        let original = Files::from_iter(pack.files.iter().cloned());
        let mut files = original.clone();
        let new = candidates.iter().filter(|candidate| !candidate.exists);
        let features = new.map(|candidate| (&*candidate.name, &*candidate.expression));
        editing::add_definitions(&mut files, &policy.id.name, features, None)?;

        let outlines = editing::outline::policies(&pack.name, &original, &[], (&Default::default(), catalog));
        let rules = outlines.into_iter().flat_map(|outline| outline.rules).map(|outline| outline.rule.name);
        Ok(Search {
            pack: PackDef { name: pack.name.clone(), files: files.into_iter().collect() },
            original,
            policy: policy.id.name.clone(),
            candidates,
            options: options.clone(),
            reviews_per_day: options
                .reviews_per_day
                .or(policy.outputs.reviews_per_day)
                .unwrap_or(REVIEWS_DEFAULT),
            effect: Effect::of(policy)?,
            rule_names: rules.chain(policy.logic.rules.iter().map(|rule| rule.name.clone())).collect(),
            needs_guards: policy.logic.scoring.as_ref().is_some_and(|scoring| scoring.coverage_min > 1),
            is_new_pack: false,
        })
    }

    /// Makes the search fall back on quantiles if it learns nothing, and add the standard features.
    pub(crate) fn for_new_pack(self) -> Search {
        Search { is_new_pack: true, ..self }
    }

    /// Starts a sample for the policy as it was compiled from [`Search::pack`].
    ///
    /// # Errors
    ///
    /// Fails if the policy comes from another pack.
    pub fn examples<'p>(&self, policy: &'p Policy) -> Result<Examples<'p>> {
        let column = |Candidate { name, scale, .. }: &Candidate| {
            let index = policy.logic.features.iter().position(|feature| feature.name == *name);
            Ok((index.with_context(|| format!("the policy lacks the feature {name}"))?, *scale))
        };
        Ok(Examples::new(policy, self.candidates.iter().map(column).collect::<Result<_>>()?))
    }

    /// Learns the rules.
    ///
    /// # Errors
    ///
    /// Fails if `progress` cancels the work.
    pub fn finish(mut self, data: &Dataset, progress: &mut dyn Progress) -> Result<Suggestions> {
        let mut result = Suggestions { policy: self.policy.clone(), ..Suggestions::default() };
        let mut used = BTreeSet::new();

        let events = count(&data.examples).weight();
        let capacity = (f64::from(self.reviews_per_day) * data.days - data.reviews).max(0.0);
        let can_review = !matches!(self.effect, Effect::Points { review: None, .. });
        let review_share = if can_review { (capacity / events).min(1.0) } else { 0.0 };
        if capacity == 0.0 && can_review {
            let budget = self.reviews_per_day;
            result.warnings.push(format!("the current rules use up the budget of {budget} reviews per day"));
        }

        let scales = Vec::from_iter(self.candidates.iter().map(|candidate| candidate.scale));
        let learner = Learner::new(&data.examples, &scales);
        let leaks = self.find_leaks(learner.as_ref(), data, &mut result.warnings);

        if let Some(mut learner) = learner {
            for index in &leaks {
                learner.exclude(*index);
            }

            let limits = Limits {
                rules: self.options.max_rules.unwrap_or(RULES_DEFAULT),
                review_share,
                may_decline: matches!(self.effect, Effect::Points { decline: Some(_), .. }),
            };

            progress.begin("learning rules", None);
            let rules = learner.learn(limits, &mut || progress.step())?;
            self.add_learned(&learner, &rules, data, &mut result);
            used.extend(rules.iter().flat_map(|rule| &rule.conditions).map(|condition| condition.column));
        } else {
            result.warnings.push(too_little_data(&data.examples));
        }

        if self.is_new_pack && result.rules.is_empty() {
            used.extend(self.add_outliers(data, review_share.min(OUTLIER_SHARE), &mut result));
        }

        if data.exempt_frauds > 0.0 {
            result.warnings.push(format!(
                "{} frauds are left out because a rule accepts them or subtracts points, which a new rule \
                 would not override; check those rules in a backtest",
                data.exempt_frauds
            ));
        }
        if self.effect.group().is_some_and(|group| group.is_stacked)
            && result.rules.iter().any(|it| !it.declines)
        {
            result.warnings.push(
                "the rules for review add to the other points of an event, which can turn a review into a \
                 decline; backtest them before you deploy"
                    .to_owned(),
            );
        }

        let is_needed = |(index, candidate): &(usize, &Candidate)| {
            // XGBoost cannot save categories that are not ASCII.
            let texts = data.categories[*index].iter().filter(|value| matches!(value, Value::Varchar(_)));
            let has_usable_texts = texts.clone().count() <= MODEL_CATEGORIES_MAX
                && texts.clone().all(|text| text.to_string().is_ascii());
            let is_input = !leaks.contains(index)
                && candidate.role != Role::Extra
                && data.examples.iter().any(|example| !example.values[*index].is_nan())
                && has_usable_texts;
            let is_defined = candidate.exists || candidate.expression == candidate.name;
            used.contains(index) && !is_defined || self.is_new_pack && is_input
        };
        let needed = self.candidates.iter().enumerate().filter(is_needed);
        result.features = needed.map(|(_, it)| (it.name.clone(), it.expression.clone())).collect();

        let reviews = result.rules.iter().filter(|rule| !rule.declines).map(|rule| rule.hits_per_day);
        result.reviews_per_day = tenths(reviews.sum::<f64>() + 0.0);
        result.files = self.changed_files(&result)?;
        Ok(result)
    }

    /// Returns the indexes of the candidates that derive from columns that seem to reveal the label.
    fn find_leaks(
        &self,
        learner: Option<&Learner<'_>>,
        data: &Dataset,
        warnings: &mut Vec<String>,
    ) -> BTreeSet<usize> {
        let sources =
            self.candidates.iter().enumerate().filter_map(|(index, it)| Some((index, it.source.as_ref()?)));
        let suspects = sources.clone().filter(|(_, source)| !self.options.include.contains(source));

        let evidence = |index: usize| {
            if learner.is_some_and(|learner| learner.leaks_label(index)) {
                return Some("alone identifies fraud".to_owned());
            }

            let mut values = data.categories[index].iter().map(Value::to_string);
            let outcome = values.find(|value| is_outcome(value))?;
            Some(format!("has the value {outcome:?}, which is set after a decision"))
        };
        let leaking =
            BTreeMap::from_iter(suspects.filter_map(|(index, name)| Some((name, evidence(index)?))));

        warnings.extend(leaking.iter().map(|(name, evidence)| {
            format!(
                "{name} {evidence}, so it probably leaks the label and no rule tests it; if it is known at \
                 the time of the event, include it when you suggest rules (--include {name})"
            )
        }));

        sources.filter(|(_, source)| leaking.contains_key(source)).map(|(index, _)| index).collect()
    }

    fn add_learned(
        &mut self,
        learner: &Learner<'_>,
        rules: &[Rule],
        data: &Dataset,
        result: &mut Suggestions,
    ) {
        let learning = count(learner.learning);
        let validation = count(learner.validation);
        let events_per_day = count(&data.examples).weight() / data.days;

        for rule in rules {
            let mut conditions = rule.conditions.clone();
            conditions.sort_by_cached_key(|condition| std::cmp::Reverse(learner.relevance(condition)));

            let phrases = conditions.iter().map(|condition| {
                let candidate = &self.candidates[condition.column];
                let phrase = Phrase::new(candidate, condition.test, &data.categories[condition.column]);
                let needs_guard = self.needs_guards || data.has_faults[condition.column];
                if needs_guard && condition.test != Test::Missing {
                    phrase.guarded(candidate)
                } else {
                    phrase
                }
            });
            let phrase = Phrase::all(&Vec::from_iter(phrases));

            let hits = rule.learning.weight() + rule.validation.weight();
            result.rules.push(SuggestedRule {
                rule: self.fields(phrase, rule.precision, rule.declines),
                declines: rule.declines,
                hits_per_day: tenths(hits / (learning.weight() + validation.weight()) * events_per_day),
                learning: Some(accuracy(&rule.learning, &learning)),
                validation: Some(accuracy(&rule.validation, &validation)),
            });
        }

        let matched = learner.validation.iter().filter(|it| rules.iter().any(|rule| rule.matches(it)));
        result.accuracy = Some(accuracy(&count(matched), &validation));
        result.learning = period(learner.learning);
        result.validation = period(learner.validation);
        if rules.is_empty() {
            result.warnings.push(
                "no rule within the review budget also found fraud in the later events; add columns or \
                 entities, use more events, or raise the budget"
                    .to_owned(),
            );
        }
    }

    /// Adds rules that together flag `share` of the events, and returns the indexes of their candidates.
    fn add_outliers(&mut self, data: &Dataset, share: f64, result: &mut Suggestions) -> Vec<usize> {
        let floors =
            self.candidates.iter().enumerate().filter_map(|(index, candidate)| match candidate.role {
                Role::Outlier(floor) if candidate.scale == Scale::Number => Some((index, floor)),
                _ => None,
            });
        let floors = Vec::from_iter(floors.take(self.options.max_rules.unwrap_or(RULES_DEFAULT)));

        let mut remaining = Vec::from_iter(&data.examples);
        let mut used = Vec::new();
        for &(index, floor) in &floors {
            let threshold = covering::outlier_threshold(&data.examples, index, share / floors.len() as f64);
            let Some(threshold) = threshold.map(|threshold| threshold.max(floor)) else { continue };
            let hits = count(remaining.extract_if(.., |example| example.values[index] > threshold));

            let candidate = &self.candidates[index];
            let phrase = Phrase::above(candidate, threshold);
            let phrase =
                Phrase::all(&[if data.has_faults[index] { phrase.guarded(candidate) } else { phrase }]);
            let rule = self.fields(phrase, 0.0, false);
            let hits_per_day = tenths(hits.weight() / data.days);
            result.rules.push(SuggestedRule {
                rule,
                declines: false,
                hits_per_day,
                learning: None,
                validation: None,
            });
            used.push(index);
        }

        used
    }

    fn fields(
        &mut self,
        Phrase { name, when, reason }: Phrase,
        precision: f64,
        declines: bool,
    ) -> RuleFields {
        let name = self.rule_names.add(&format!("{name:.100}"));
        let mut rule = RuleFields { name, when, reason: Some(reason), ..RuleFields::default() };
        self.effect.apply(&mut rule, precision, declines);
        rule
    }

    fn changed_files(&self, result: &Suggestions) -> Result<Files> {
        let mut files = self.original.clone();
        let group = self.effect.group().map(|group| (&*group.name, group.limit));
        let group = group.filter(|_| result.rules.iter().any(|suggested| suggested.rule.group.is_some()));

        // A new pack is rendered with its rules instead.
        if !result.rules.is_empty() && !self.is_new_pack {
            let features = result.features.iter().map(|(name, expression)| (&**name, &**expression));
            editing::add_definitions(&mut files, &self.policy, features, group)?;
            for SuggestedRule { rule, .. } in &result.rules {
                let edit = PolicyEdit::AddRule { rule: rule.clone(), before: None };
                editing::apply(&mut files, &self.policy, &edit)?;
            }
        }

        files.retain(|name, text| self.original[name] != *text);
        Ok(files)
    }
}

/// Explains why no rules can be learned from the examples.
fn too_little_data(examples: &[Example]) -> String {
    let all = count(examples).frauds.count;
    let mature = count(covering::mature(examples)).frauds.count;
    if mature >= FRAUDS_MIN as u64 {
        return format!(
            "too little data to learn rules: too many of the {mature} frauds have the same time, so none are \
             left for validation"
        );
    }

    let recent =
        if all > mature { format!(", and {} more are too recent", all - mature) } else { String::new() };
    format!(
        "too little data to learn rules: at least {FRAUDS_MIN} frauds that the current rules accept must be \
         older than the label delay, but there are {mature}{recent}"
    )
}

/// Returns whether a value describes what became of an event, as in a status column.
fn is_outcome(value: &str) -> bool {
    let letters = value.chars().filter(char::is_ascii_alphabetic);
    let word = String::from_iter(letters).to_ascii_lowercase();
    OUTCOMES.split(' ').any(|outcome| outcome == word)
}

fn tenths(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

/// Returns the accuracy of part of a sample, with counts that are scaled to all events.
fn accuracy(matched: &Counts, all: &Counts) -> Accuracy {
    Accuracy {
        frauds: matched.frauds.weight.round() as u64,
        genuine: matched.genuine.weight.round() as u64,
        unknown: matched.unknown.weight.round() as u64,
        ..Accuracy::new(matched, all)
    }
}

fn period(examples: &[Example]) -> Option<SamplePeriod> {
    let counts = count(examples);
    Some(SamplePeriod {
        from: iso(examples.first()?.at_us),
        to: iso(examples.last()?.at_us),
        events: counts.weight().round() as u64,
        frauds: counts.frauds.weight.round() as u64,
    })
}
