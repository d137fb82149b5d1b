//! Lists the policies, review queues, ledgers and lists, for analysts who lack permission to read the rules.

use crate::policy_metadata::PolicyMetadata;
use serde::Serialize;
use std::collections::BTreeMap;
use tollgate_rules::{
    masking::MaskContext,
    model::{LedgerKind, Matching},
};
use utoipa::ToSchema;

/// The policies, review queues, ledgers and lists that the active packs declare.
#[derive(Debug, Serialize, ToSchema)]
pub struct CaseworkOverview {
    pub policies: Vec<PolicyMetadata>,
    pub queues: Vec<ReviewQueueDeclaration>,
    pub ledgers: Vec<LedgerDeclaration>,
    pub lists: Vec<ListDeclaration>,
}

/// The settings of a policy's review queue.
#[derive(Debug, Serialize, ToSchema)]
pub struct ReviewQueueDeclaration {
    pub pack: String,
    pub policy: String,
    /// The review capacity per day.
    pub a_day: u32,
    /// The time from a decision until its review is due, in seconds.
    pub within_s: i64,
    /// The event column that holds the amount.
    pub money: Option<String>,
    /// The verdicts that count as fraud.
    pub fraud: Vec<String>,
}

/// The settings of a penalty, reward or tag.
#[derive(Debug, Serialize, ToSchema)]
pub struct LedgerDeclaration {
    pub pack: String,
    pub ledger: String,
    pub kind: LedgerKind,
    /// The entity that holds the entries.
    #[serde(rename = "of")]
    pub entity: String,
    /// The default lifetime of an entry, in seconds.
    pub lasts_s: i64,
    /// Whether an entry's points decay linearly to zero over its lifetime.
    pub decays: bool,
    /// The maximum balance.
    pub most: i64,
}

/// A policy's use of a list.
#[derive(Debug, Serialize, ToSchema)]
pub struct ListDeclaration {
    pub list: String,
    /// The event column whose values the list holds.
    #[serde(rename = "of")]
    pub column: String,
    #[serde(rename = "match")]
    pub matching: Matching,
    pub pack: String,
    pub policy: String,
}

impl CaseworkOverview {
    /// Collects the declarations of the active packs.
    pub fn collect(context: MaskContext<'_>) -> CaseworkOverview {
        let mut queues = Vec::new();
        let mut ledgers = BTreeMap::new();
        let mut lists = Vec::new();
        for policy in context.policies.iter() {
            let id = &policy.id;
            let event = &policy.event;
            if let Some(a_day) = policy.outputs.reviews_per_day {
                queues.push(ReviewQueueDeclaration {
                    pack: id.pack.clone(),
                    policy: id.name.clone(),
                    a_day,
                    within_s: policy.outputs.review_within_us / 1_000_000,
                    money: event.money.map(|money| event.names[money].clone()),
                    fraud: event.fraud.clone(),
                });
            }

            for ledger in policy.sources.entities.iter().flat_map(|entity| &entity.ledgers) {
                let declaration = LedgerDeclaration {
                    pack: id.pack.clone(),
                    ledger: ledger.name.clone(),
                    kind: ledger.kind,
                    entity: ledger.entity.clone(),
                    lasts_s: ledger.duration_us / 1_000_000,
                    decays: ledger.decays,
                    most: ledger.max_points,
                };

                // Several policies of a pack may use one ledger.
                ledgers.insert(&ledger.full_name, declaration);
            }

            lists.extend(policy.sources.lists.iter().map(|list| ListDeclaration {
                list: list.name.clone(),
                column: list.column.clone(),
                matching: list.matching,
                pack: id.pack.clone(),
                policy: id.name.clone(),
            }));
        }

        let policies = context.policies.iter().map(|policy| PolicyMetadata::new(context, policy)).collect();
        CaseworkOverview { policies, queues, ledgers: ledgers.into_values().collect(), lists }
    }
}
