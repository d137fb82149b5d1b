//! Streams all matches of a search as CSV. Each page is read when the client has received the previous one.

use super::{
    pages::Search,
    parameters::{FilterParams, invalid, selected},
    stream::{self, Chunk, Producer},
};
use crate::{AppState, arguments::QueryParams, budget, error::Result, route, routing::Routes};
use axum::{
    extract::{Extension, State},
    http::header,
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tollgate_casework::responses::DecisionSummary;
use tollgate_formats::result_text::spreadsheet_field;
use tollgate_node::security::Caller;

const PAGE_ROWS: usize = 500;
const AUDIT_SOURCE: &str = "an export of decisions";
const COLUMNS: &str = "id,event_id,decided_at,event_at,pack,policy,ruleset,action,outcome,score,amount,\
                       currency,minor_units,label,rules,reasons,imported";

pub(super) fn routes() -> Routes {
    vec![route!(export_decisions, Read(Decisions), Leader, Retry)]
}

/// Export decisions as CSV
#[utoipa::path(
    get,
    path = "/api/v1/decisions/export",
    tag = "decisions",
    params(FilterParams),
    responses((
        status = 200,
        description = "All matches, newest first. If the export fails midway, the connection is aborted.",
        content((String = "text/csv")),
    )),
)]
async fn export_decisions(
    State(context): AppState,
    Extension(caller): Extension<Caller>,
    QueryParams(filter): QueryParams<FilterParams>,
) -> Result<Response> {
    budget::offload_handler().await;
    let (filter, warnings) = filter.resolve(&context, &caller, None).await?;
    let registry = context.router.registry();

    // A file has no place for warnings.
    if let Some(warning) = warnings.first() {
        return Err(match filter.entity {
            Some(_) => {
                invalid("entity", format!("{warning}; narrow the export with 'entity_type' or 'policy'"))
            }
            None => invalid("where", warning),
        });
    }

    let search = Search::new(context, filter.clone(), None);
    if let Some(warning) = search.warnings().first() {
        return Err(invalid("entity", format!("{warning}, or export only flagged ones with 'outcome'")));
    }

    // An export copies decisions in bulk, so it is audited even if it is masked.
    caller.audit_personal_read(AUDIT_SOURCE);

    let entities = selected(&registry, &filter).flat_map(|policy| &policy.sources.entities);
    let entities = BTreeSet::from_iter(entities.map(|entity| entity.name.clone()));
    let head = entities.iter().fold(COLUMNS.to_string(), |head, name| head + ",entity." + name) + "\r\n";
    let minor_units = selected(&registry, &filter)
        .map(|policy| ((policy.id.pack.clone(), policy.id.name.clone()), policy.event.has_minor_units))
        .collect();

    let body = stream::body(Export { search, caller, head, entities, minor_units }).await?;
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"decisions.csv\""),
    ];

    Ok((headers, body).into_response())
}

struct Export {
    search: Search,
    caller: Caller,
    /// The header row, until it is sent.
    head: String,
    /// The entities that have a column.
    entities: BTreeSet<String>,
    /// Whether amounts are in minor units, by pack and policy.
    minor_units: BTreeMap<(String, String), bool>,
}

impl Producer for Export {
    async fn next(mut self) -> Chunk<Export> {
        let mut out = std::mem::take(&mut self.head);
        let hits = self.search.next_page(PAGE_ROWS).await?;
        for summary in self.search.summaries(&self.caller, hits, AUDIT_SOURCE).await? {
            self.write_row(&summary, &mut out);
        }
        Ok((out, self.search.cursor().map(|_| self)))
    }
}

impl Export {
    fn write_row(&self, summary: &DecisionSummary, out: &mut String) {
        let decision = &summary.decision;
        let fields = json!([
            decision.id,
            decision.event,
            decision.at,
            decision.event_at,
            decision.pack,
            decision.policy,
            summary.version.ruleset,
            decision.action,
            decision.outcome,
            decision.score,
            summary.amount,
            summary.currency,
            self.minor_units.get(&(decision.pack.clone(), decision.policy.clone())),
            summary.label,
            summary.rules.join("; "),
            summary.grounds.as_ref().unwrap_or(&decision.reasons).join("; "),
            summary.imported,
        ]);

        let keys = self.entities.iter().map(|name| decision.about.get(name).unwrap_or(&Value::Null));
        let fields = fields.as_array().into_iter().flatten().chain(keys);
        out.push_str(&Vec::from_iter(fields.map(field)).join(","));
        out.push_str("\r\n");
    }
}

fn field(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => spreadsheet_field(text).into_owned(),
        other => other.to_string(),
    }
}
