//! The SQL views of decisions, reviews, labels, cases and totals (`docs/reference/system-views.md`).
//!
//! Views stream their rows from read snapshots. They mask values as they compute them, so that no condition
//! can see a personal value.

mod decision;
mod scans;

use rustc_hash::FxHashMap;
use std::{
    fmt,
    sync::{Arc, OnceLock},
};
use tollgate_rules::{
    Policies, Policy, deploy::versions::Versions, masking::PersonalNames, model::SystemTables,
};
use tollgate_schema::catalog::{Catalog, TableId};
use tollgate_sql::{
    ErrorKind, SqlError,
    SqlType::{Array, BigInt, Boolean, Decimal, Integer, Text, Timestamp},
    system_view::{SystemView, TokenRows, ViewDefinition, ViewFilter, ViewSink},
};
use tollgate_storage::ReadSnapshot;

const DECISIONS: ViewDefinition = ViewDefinition {
    name: "decisions",
    table: "TOLLGATE_TOTALS",
    columns: &[
        ("decision_id", Text),
        ("event_id", Text),
        ("decided_at", Timestamp),
        ("event_at", Timestamp),
        ("pack", Text),
        ("policy", Text),
        ("version", Integer),
        ("ruleset", Text),
        ("action", Text),
        ("outcome", Text),
        ("score", Integer),
        ("rules", Array(&Text)),
        ("entity", Text),
        ("entity_key", Text),
        ("amount", Decimal),
        ("currency", Text),
        ("label", Text),
        ("is_fraud", Boolean),
        ("imported", Boolean),
    ],
    keys: &["decision_id", "event_id"],
    time: Some("decided_at"),
};

const REVIEWS: ViewDefinition = ViewDefinition {
    name: "reviews",
    table: "TOLLGATE_REVIEWS",
    columns: &[
        ("decision_id", Text),
        ("event_id", Text),
        ("decided_at", Timestamp),
        ("pack", Text),
        ("policy", Text),
        ("entity_key", Text),
        ("amount", Decimal),
        ("currency", Text),
        ("case_id", Text),
        ("status", Text),
        ("reviewer", Text),
        ("claimed_at", Timestamp),
        ("closed_at", Timestamp),
        ("verdict", Text),
        ("is_fraud", Boolean),
        ("note", Text),
    ],
    keys: &["decision_id", "event_id"],
    time: None,
};

const LABELS: ViewDefinition = ViewDefinition {
    name: "labels",
    table: "TOLLGATE_TOTALS",
    columns: &[
        ("decision_id", Text),
        ("event_id", Text),
        ("pack", Text),
        ("policy", Text),
        ("column_name", Text),
        ("label", Text),
        ("is_fraud", Boolean),
        ("labeled_at", Timestamp),
        ("known_at", Timestamp),
    ],
    keys: &[],
    time: None,
};

const CASES: ViewDefinition = ViewDefinition {
    name: "cases",
    table: "TOLLGATE_CASES",
    columns: &[
        ("case_id", Text),
        ("pack", Text),
        ("policy", Text),
        ("entity_key", Text),
        ("status", Text),
        ("assignee", Text),
        ("reviews", Integer),
        ("pending_reviews", Integer),
        ("amount", Decimal),
        ("currency", Text),
        ("score", Integer),
        ("opened_at", Timestamp),
        ("closed_at", Timestamp),
        ("verdict", Text),
    ],
    keys: &["case_id"],
    time: None,
};

const DECISION_TOTALS: ViewDefinition = ViewDefinition {
    name: "decision_totals",
    table: "TOLLGATE_TOTALS",
    columns: &[
        ("minute", Timestamp),
        ("pack", Text),
        ("policy", Text),
        ("action", Text),
        ("outcome", Text),
        ("currency", Text),
        ("decisions", BigInt),
        ("amount", Decimal),
        ("labeled", BigInt),
        ("fraud", BigInt),
        ("fraud_amount", Decimal),
    ],
    keys: &[],
    time: Some("minute"),
};

const RULE_TOTALS: ViewDefinition = ViewDefinition {
    name: "rule_totals",
    table: "TOLLGATE_TOTALS",
    columns: &[
        ("minute", Timestamp),
        ("pack", Text),
        ("policy", Text),
        ("rule", Text),
        ("action", Text),
        ("outcome", Text),
        ("currency", Text),
        ("decisions", BigInt),
        ("amount", Decimal),
        ("labeled", BigInt),
        ("fraud", BigInt),
        ("fraud_amount", Decimal),
    ],
    keys: &[],
    time: Some("minute"),
};

type ScanFunction = fn(&Viewer, &[&ReadSnapshot], &ViewFilter<'_>, ViewSink<'_>) -> Result<(), SqlError>;

const VIEWS: [(&ViewDefinition, ScanFunction); 6] = [
    (&DECISIONS, scans::decisions),
    (&REVIEWS, scans::reviews),
    (&LABELS, scans::labels),
    (&CASES, scans::cases),
    (&DECISION_TOTALS, scans::totals::<false>),
    (&RULE_TOTALS, scans::totals::<true>),
];

/// Returns the definitions of all system views.
pub fn definitions() -> impl Iterator<Item = &'static ViewDefinition> {
    VIEWS.into_iter().map(|(definition, _)| definition)
}

/// Returns the system views for one SQL request. `policies` must have been compiled against `catalog`.
pub fn views(policies: &Policies, catalog: &Arc<Catalog>, masks_personal: bool) -> Vec<Arc<dyn SystemView>> {
    let viewer = Arc::new(Viewer {
        policies: policies.clone(),
        catalog: catalog.clone(),
        masks_personal,
        tables: OnceLock::new(),
        readers: OnceLock::new(),
        versions: OnceLock::new(),
    });

    VIEWS.map(|(definition, scan)| Arc::new(View { definition, scan, viewer: viewer.clone() }) as _).into()
}

/// The state that the views of a request share. It is computed on first use, because few requests need it.
struct Viewer {
    policies: Policies,
    catalog: Arc<Catalog>,
    masks_personal: bool,
    tables: OnceLock<SystemTables>,
    readers: OnceLock<Vec<PolicyReader>>,
    versions: OnceLock<FxHashMap<String, Versions>>,
}

/// An active policy, which determines the meaning of its decisions' values.
struct PolicyReader {
    policy: Arc<Policy>,
    /// The names that the caller may not see.
    masked: PersonalNames,
    masks_key: bool,
    masks_label: bool,
    /// The labels by partitioning key and event ID, if a read snapshot cannot look up the event's row.
    labels: OnceLock<FxHashMap<[String; 2], String>>,
}

impl Viewer {
    fn system_tables(&self) -> &SystemTables {
        self.tables.get_or_init(|| SystemTables::new(&self.catalog))
    }

    fn table(&self, table: TableId) -> TableId {
        self.system_tables().table_id(table)
    }

    fn readers(&self) -> &[PolicyReader] {
        let reader = |policy: &Arc<Policy>| {
            let masked = self.masks_personal.then(|| PersonalNames::for_policy(policy, &self.catalog));
            let masked = masked.unwrap_or_default();
            let event = &policy.event;

            PolicyReader {
                masks_key: masked.occurs_in(&event.names[policy.home()]),
                masks_label: event.label.is_some_and(|label| masked.occurs_in(&event.column_names[label])),
                policy: policy.clone(),
                masked,
                labels: OnceLock::new(),
            }
        };

        self.readers.get_or_init(|| {
            self.policies.iter().filter(|policy| policy.stores_decisions()).map(reader).collect()
        })
    }

    fn reader(&self, pack: &str, policy: &str) -> Option<&PolicyReader> {
        self.readers().iter().find(|reader| reader.policy.id.name == policy && reader.policy.id.pack == pack)
    }
}

struct View {
    definition: &'static ViewDefinition,
    scan: ScanFunction,
    viewer: Arc<Viewer>,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.definition.name)
    }
}

impl SystemView for View {
    fn definition(&self) -> &'static ViewDefinition {
        self.definition
    }

    fn tokens_in(&self, column: &str) -> TokenRows {
        if column != "entity_key" {
            return TokenRows::None;
        }

        let policies = self.viewer.readers().iter().map(|reader| &reader.policy);
        match policies.filter(|policy| policy.event.tokens.contains(&policy.home())).count() {
            0 => TokenRows::None,
            count if count == self.viewer.readers().len() => TokenRows::All,
            _ => TokenRows::Some,
        }
    }

    fn reveals_personal(&self) -> bool {
        !self.viewer.masks_personal && self.viewer.catalog.tables.iter().any(|table| table.has_personal())
    }

    /// The partition of a row is a hash of its entity's key. Totals are merged across partitions.
    fn hides_order(&self) -> bool {
        self.definition.table != DECISION_TOTALS.table
            && self.viewer.readers().iter().any(|reader| reader.masks_key)
    }

    fn tables(&self) -> Vec<TableId> {
        let system = (0..).zip(&self.viewer.catalog.tables).filter(|(_, table)| {
            table.is_internal() && table.copy_source().is_none() && table.decision_ids_source().is_none()
        });

        // Labels are read from the event rows.
        let events = self.viewer.readers().iter().map(|reader| reader.policy.event.table);
        system.map(|(id, _)| id).chain(events).collect()
    }

    fn scan(
        &self,
        partitions: &[&ReadSnapshot],
        filter: &ViewFilter<'_>,
        sink: ViewSink<'_>,
    ) -> Result<(), SqlError> {
        (self.scan)(&self.viewer, partitions, filter, sink)
    }
}

fn undecodable(error: impl fmt::Display) -> SqlError {
    SqlError::new(ErrorKind::Value, error.to_string())
}
