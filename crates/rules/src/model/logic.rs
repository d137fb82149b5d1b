//! The rules of a policy and the meaning of their actions.

use super::{
    evaluation::ObservedEvent,
    event::EventTable,
    features::{ComputedOutput, Feature},
    rule::{Precedence, Rule, SideEffect},
    scoring::{SCORE_MAX, Scoring},
};
use tollgate_cel::{ExpressionId, Fault, Program, Read, RequiredFields, RuleInputs};
use tollgate_procedures::transaction::Outcome;
use tollgate_schema::value::Value;

/// The compiled rules, scoring and actions of a policy.
#[derive(Debug)]
pub struct RuleLogic {
    pub rules: Vec<Rule>,
    /// Maps the index of a condition in `program` to the index of its rule.
    pub(crate) rule_positions: Vec<u16>,
    pub program: Program,
    /// `None` for delayed and scheduled rules, which decide nothing.
    pub(crate) required: Option<RequiredFields>,
    pub features: Vec<Feature>,
    pub computed: Vec<ComputedOutput>,
    pub scoring: Option<Scoring>,
    /// The action when no rule with an action matches, or no score can be computed.
    pub otherwise: String,
    /// The action returned when the caller's deadline has passed.
    pub(crate) past_deadline: String,
    /// `None` for delayed and scheduled rules, which decide nothing.
    pub(crate) past_scan_limit: Option<ScanLimitAction>,
    /// The outcome of each action.
    pub actions: Vec<(String, Outcome)>,
    /// The names and source texts of `[let]` definitions, features and models.
    pub lets: Vec<(String, String)>,
    /// The side effects when no rule matches.
    pub(crate) otherwise_side_effects: Vec<SideEffect>,
}

/// The mildest action of a decision that depends on a scan beyond the scan limit.
#[derive(Debug)]
pub(crate) struct ScanLimitAction {
    pub(crate) action: String,
    pub(crate) outcome: Outcome,
    /// Whether the policy names the action. If not, the scan is also handled like an arithmetic overflow.
    pub(crate) is_declared: bool,
}

impl RuleLogic {
    /// Returns whether an expression counts as an overflow because it exceeds the scan limit.
    pub fn overflows_scan_limit(&self, id: ExpressionId, observed: &ObservedEvent<'_>) -> bool {
        self.past_scan_limit.as_ref().is_none_or(|action| !action.is_declared)
            && self.program.exceeds_scan_limit(id, observed.event, observed.at_us, observed.observations)
    }

    /// Returns whether a rule is unknown because of an overflow, which makes an adverse rule match.
    pub fn overflows(&self, rule: &Rule, observed: &ObservedEvent<'_>) -> bool {
        self.program.overflows(rule.condition, observed.event, observed.at_us, observed.observations)
            || self.overflows_scan_limit(rule.condition, observed)
    }

    /// Returns the fault of the event that leaves an expression without a value. It makes an adverse rule
    /// match, and gives a score formula the highest score.
    #[inline]
    pub fn fault(&self, id: ExpressionId, observed: &ObservedEvent<'_>) -> Option<Fault> {
        let ObservedEvent { event, at_us, observations } = *observed;
        self.program.fault(id, event, at_us, observations, self.required.as_ref()?)
    }

    /// Returns the fault that gave the score formula the highest score. `hits` are the matched rules.
    pub fn score_fault<'r>(
        &self,
        observed: &ObservedEvent<'_>,
        score: Option<i16>,
        hits: impl Iterator<Item = &'r Rule>,
    ) -> Option<Fault> {
        let scoring = self.scoring.as_ref().filter(|_| score.map(i64::from) == Some(SCORE_MAX))?;
        let formula = scoring.formula.as_ref()?;
        let event = &formula.event(observed.event, scoring.points(hits));
        self.fault(formula.expression, &ObservedEvent { event, ..*observed })
    }

    /// Returns the names of the required fields that callers can omit, which makes rules match.
    pub fn omittable_required_fields<'l>(&'l self, event: &EventTable) -> Vec<&'l str> {
        let name = |field: usize| self.required.as_ref()?.names[field].as_deref();
        self.omittable_fields(event).into_iter().filter_map(name).collect()
    }

    /// Returns the names of the fields in `optional_fields` without which an adverse rule cannot match.
    pub fn needed_optional_fields<'e>(&self, event: &'e EventTable) -> Vec<&'e str> {
        let is_optional =
            |field: &usize| self.required.as_ref().is_some_and(|required| required.optional.contains(field));
        let fields = self.omittable_fields(event).into_iter().filter(is_optional);
        fields.map(|field| event.parameters[field].name.as_str()).collect()
    }

    /// Returns the fields that adverse rules need and callers can omit.
    fn omittable_fields(&self, event: &EventTable) -> Vec<usize> {
        let Some(required) = &self.required else { return Vec::new() };
        let conditions = self.rules.iter().filter(|rule| self.is_adverse(rule)).map(|rule| rule.condition);
        let formula = self.scoring.as_ref().and_then(|scoring| Some(scoring.formula.as_ref()?.expression));
        let read = self.program.fields_needed(conditions.chain(formula), &required.keys);

        let can_be_null = |field: &&usize| {
            event.parameters[**field].nullable
                && event.defaults[**field].is_null()
                && !event.now_values.contains(field)
        };
        read.range(..event.parameters.len()).filter(can_be_null).copied().collect()
    }

    /// Returns false if no rule can match an event. This is much cheaper than evaluating them.
    #[inline]
    pub(crate) fn may_match(&self, event: &[Value], at_us: i64, inputs: &impl RuleInputs) -> bool {
        self.program.may_match(at_us, inputs)
            || self.required.as_ref().is_some_and(|required| required.are_missing_from(event))
    }

    /// Returns whether any rule has an active guard.
    pub fn is_guarded(&self, now_us: i64) -> bool {
        self.rules.iter().any(|rule| rule.active_guard(now_us).is_some())
    }

    pub fn has_side_effects(&self) -> bool {
        self.side_effects().next().is_some()
    }

    /// Returns all possible side effects.
    pub(crate) fn side_effects(&self) -> impl Iterator<Item = &SideEffect> {
        self.rules.iter().flat_map(|rule| &rule.side_effects).chain(&self.otherwise_side_effects)
    }

    /// Returns whether any rule reads or writes a ledger of the entity.
    pub(crate) fn uses_ledgers_of(&self, entity: usize) -> bool {
        self.side_effects()
            .any(|effect| matches!(effect, SideEffect::AddPoints { entity: holder, .. } if *holder == entity))
            || self.reads_ledgers_of(entity)
    }

    pub(crate) fn reads_ledgers_of(&self, entity: usize) -> bool {
        let values = self.value_expressions().map(|(_, expression)| expression);
        self.program
            .reads_of(self.rules.iter().map(|rule| rule.condition).chain(values))
            .contains(&Read::Ledger(entity))
    }

    pub fn gives_rewards(&self) -> bool {
        self.side_effects().any(SideEffect::is_reward)
    }

    /// Returns whether a rule may be *muted*, that is, suppressed for a customer or demoted by a guard.
    /// Muting must not make a decision stricter or bypass a final rule.
    pub fn may_mute(&self, rule: &Rule) -> bool {
        let accepts = rule.action.as_ref().is_some_and(|action| self.outcome(action) == Outcome::Accept);
        let only_rewards = !self.is_adverse(rule)
            && !rule.side_effects.is_empty()
            && rule.side_effects.iter().all(SideEffect::is_reward);
        rule.precedence == Precedence::Plain && rule.points >= 0 && !accepts && !only_rewards
    }

    /// Returns whether a rule adds risk points or has an action that does not accept.
    pub fn is_adverse(&self, rule: &Rule) -> bool {
        rule.points > 0 || rule.action.as_ref().is_some_and(|action| self.outcome(action) != Outcome::Accept)
    }

    #[inline]
    pub(crate) fn rule_position(&self, condition: ExpressionId) -> usize {
        usize::from(self.rule_positions[condition.position()])
    }

    /// Returns the outcome of an action.
    pub fn outcome(&self, action: &str) -> Outcome {
        self.actions.iter().find(|(known, _)| known == action).map_or(Outcome::None, |(_, outcome)| *outcome)
    }
}

/// Builds [`RuleLogic::rule_positions`]. The rules must be in compilation order.
pub(crate) fn rule_positions(rules: &[Rule]) -> Vec<u16> {
    debug_assert!(rules.len() <= usize::from(u16::MAX), "rule indexes must fit in 16 bits");
    debug_assert!(
        rules.is_sorted_by_key(|rule| rule.condition.position()),
        "the rules are not in compilation order"
    );

    let mut positions = Vec::new();
    for (position, rule) in rules.iter().enumerate() {
        positions.resize(rule.condition.position() + 1, position as u16);
    }
    positions
}
