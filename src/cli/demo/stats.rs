//! Statistics of the in-process server and of the metro rules.

use super::{exported::ExportProgress, node_stats::NodeStats};
use crate::cli::output::grouped;
use serde_json::{Map, Value as Json, json};
use tollgate_services::status::{calls::CallStatus, node_status::NodeStatus};

/// A sample of the demo's statistics.
#[derive(Clone, Debug, Default)]
pub(super) struct DemoStats {
    pub(super) node: NodeStats,
    /// The hit count of each rule that evaluates entries.
    pub(super) fraud_by_rule: Vec<(String, u64)>,
    pub(super) exported: Option<ExportProgress>,
}

/// Returns the hit count of each rule that `ValidateEntry` evaluates.
fn fraud_by_rule(calls: &CallStatus) -> Vec<(String, u64)> {
    let entry = calls.procedures.iter().find(|procedure| procedure.name == "ValidateEntry");
    let rules = entry.into_iter().flat_map(|procedure| &procedure.rules);
    rules.map(|rule| (rule.rule.clone(), rule.hits)).collect()
}

impl DemoStats {
    pub(super) fn from_status(status: &NodeStatus) -> DemoStats {
        DemoStats {
            node: NodeStats::from_status(status),
            fraud_by_rule: fraud_by_rule(&status.calls),
            exported: ExportProgress::from_partitions(&status.exports),
        }
    }

    pub(super) fn rules_text(&self) -> String {
        let rules = self.fraud_by_rule.iter();
        let texts: Vec<String> =
            rules.map(|(name, count)| format!("{} {}", name.replace('_', " "), grouped(*count))).collect();
        texts.join(", ")
    }

    /// Formats the rule, node and export lines of the final summary.
    pub(super) fn text(&self) -> String {
        let mut text = format!("fraud by rule: {}\n{}", self.rules_text(), self.node.text());
        if let Some(exported) = &self.exported {
            text.push_str(&format!("export: {}\n", exported.text()));
        }
        text
    }

    pub(super) fn json(&self) -> Map<String, Json> {
        let rules = self.fraud_by_rule.iter();
        let rules: Map<String, Json> = rules.map(|(name, count)| (name.clone(), json!(count))).collect();
        let mut fields = Map::from_iter([("fraud_by_rule".to_string(), Json::Object(rules))]);
        fields.extend(self.node.json());
        if let Some(exported) = &self.exported {
            fields.insert("export".to_string(), exported.json());
        }

        fields
    }
}
