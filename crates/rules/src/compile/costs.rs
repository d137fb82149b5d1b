//! Describes the cost of each rule for rule authors. Store reads dominate the run time, so the description
//! lists them. It does not estimate row counts.

use crate::model::{DataSources, Policy, Rule, RuleLogic, SideEffect};
use tollgate_cel::{ExpressionId, Read, format_duration};

/// A group of rules that perform the same reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cost<'a> {
    /// The names of the rules, followed by those of features and computed outputs.
    pub rules: Vec<&'a str>,
    /// The description, such as `a scan of 30d of user.payments`.
    pub text: String,
}

/// Returns the cost of each rule. This includes the values in its messages, which are read even if the rule
/// does not match.
pub fn rule_costs(policy: &Policy) -> Vec<Cost<'_>> {
    let mut costs: Vec<Cost<'_>> = Vec::new();
    let logic = &policy.logic;
    let sources = &policy.sources;
    let values = logic
        .value_expressions()
        .map(|(name, id)| (name, summarize(reads_of(logic, sources, [id].into_iter()))));

    for (name, text) in
        logic.rules.iter().map(|rule| (rule.name.as_str(), cost_of(logic, sources, rule))).chain(values)
    {
        match costs.iter_mut().find(|cost| cost.text == text) {
            Some(cost) => cost.rules.push(name),
            None => costs.push(Cost { rules: vec![name], text }),
        }
    }

    for follow_up in &policy.follow_ups {
        let delay = format_duration(follow_up.delay_us);
        let delayed_costs = rule_costs(&follow_up.rules).into_iter();
        costs.extend(
            delayed_costs
                .map(|cost| Cost { text: format!("{delay} after the response, {}", cost.text), ..cost }),
        );
    }

    costs
}

fn cost_of(logic: &RuleLogic, sources: &DataSources, rule: &Rule) -> String {
    let expressions = [Some(rule.condition), rule.reason, rule.customer, rule.severity].into_iter().flatten();
    let mut reads = reads_of(logic, sources, expressions);
    if rule.side_effects.iter().any(|effect| matches!(effect, SideEffect::List { .. })) {
        reads.push("a write, in all partitions".to_string());
    } else if !rule.side_effects.iter().all(|effect| effect.is_local(&sources.entities)) {
        reads.push("a write, in another partition".to_string());
    }

    summarize(reads)
}

fn reads_of(
    logic: &RuleLogic,
    sources: &DataSources,
    expressions: impl Iterator<Item = ExpressionId>,
) -> Vec<String> {
    logic.program.reads_of(expressions).into_iter().map(|read| describe(logic, sources, read)).collect()
}

fn summarize(reads: Vec<String>) -> String {
    if reads.is_empty() { "the event only".to_string() } else { reads.join("; ") }
}

fn describe(logic: &RuleLogic, sources: &DataSources, read: Read) -> String {
    let path = match read {
        Read::Totals { entity, history, .. }
        | Read::Summary { entity, history, .. }
        | Read::History { entity, history, .. } => Some(sources.entities[entity].histories[history]),
        _ => None,
    };

    let (entity, text) = match read {
        Read::List { list, is_nested } => {
            let frequency = if is_nested { " for each row" } else { "" };
            return format!("a lookup in lists.{}{frequency}", sources.lists[list].name);
        }
        Read::Ledger(entity) => {
            (entity, format!("a lookup in a ledger of {}", sources.entities[entity].name))
        }
        Read::Model(model) => {
            let (name, operations) = logic.program.model_cost(model);
            return format!("up to {operations} operations of model {name}");
        }
        Read::Row(entity) => (entity, format!("a row lookup for {}", sources.entities[entity].name)),
        Read::Totals { entity, history, reach_us } | Read::Summary { entity, history, reach_us } => {
            let method = if matches!(read, Read::Totals { .. }) { "running totals" } else { "a summary" };
            let extent = reach_us.map_or("the full history".to_string(), format_duration);
            let path = &sources.entities[entity];
            (entity, format!("{method} over {extent} of {}.{}", path.name, path.history_names[history]))
        }
        Read::History { entity, history, reach_us, rows, is_row_by_row, is_nested } => {
            let extent = match (rows, reach_us) {
                (Some(rows), _) => format!("the newest {rows}"),
                (None, Some(reach_us)) => format_duration(reach_us),
                (None, None) => "the full history".to_string(),
            };

            let manner = match (is_nested, is_row_by_row) {
                (true, _) => ", repeated for each row of an outer scan",
                (false, true) => ", row by row",
                (false, false) => "",
            };

            let path = &sources.entities[entity];
            let name = &path.name;
            let history = &path.history_names[history];
            let limit = rows.is_none().then(|| format!(", limited to {} rows", logic.program.scan_limit()));
            (entity, format!("a scan of {extent} of {name}.{history}{manner}{}", limit.unwrap_or_default()))
        }
    };

    match path.filter(|path| path.is_scattered || path.wants_copy) {
        Some(path) if path.wants_copy => format!("{text}, in an entity copy"),
        Some(_) => format!("{text}, in all partitions"),
        None if sources.entities[entity].is_home => text,
        None => format!("{text}, in another partition"),
    }
}
