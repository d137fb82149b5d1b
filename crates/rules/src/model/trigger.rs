//! The ways to invoke a policy: procedure calls, HTTP, Kafka and schedules.

use super::{
    dialect::Dialect,
    ids::decision_id,
    input::{Input, OnError},
};
use std::collections::BTreeSet;
use tollgate_cel::Zone;
use tollgate_schema::catalog::TableId;

/// The entry points of a policy and its transaction scope.
#[derive(Debug)]
pub struct Trigger {
    /// The name of the procedure that runs the policy.
    pub procedure: String,
    /// Whether all reads and writes, including those of shadow rules, stay in the event's partition.
    pub is_local: bool,
    pub routing: Routing,
    /// Set if the policy runs periodically for each entity instead of on events.
    pub schedule: Option<Schedule>,
    pub http: Option<HttpEndpoint>,
    pub kafka: Option<KafkaEndpoint>,
}

/// The partitions that a decision needs. Indexes refer to the event's values.
#[derive(Debug, Default)]
pub struct Routing {
    /// Whether the rules are local and the event table has no derived tables in other partitions.
    pub is_single_partition: bool,
    /// Whether every decision locks all partitions, because a derived table is missing.
    pub needs_all: bool,
    /// The keys whose partitions a decision reads or writes.
    pub(crate) keys: BTreeSet<usize>,
    pub(crate) histories: BTreeSet<HistoryRead>,
    /// The entity and history of each read that uses an index unless it has a complete entity copy.
    pub(crate) indexed: Vec<(usize, usize)>,
    /// The table that records the decision IDs.
    pub(crate) decision_ids: Option<TableId>,
}

/// A history table or entity copy that rules read by key.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryRead {
    pub(crate) table: TableId,
    pub(crate) key: usize,
    /// The maximum lookback, or `None` if there is no fixed limit.
    pub(crate) reach_us: Option<i64>,
}

/// The HTTP endpoint of a policy.
#[derive(Debug, Default)]
pub struct HttpEndpoint {
    pub path: String,
    pub format: Format,
    /// The response code of each action in that format.
    pub(crate) codes: Vec<(String, String)>,
    /// The location of each parameter in the request body.
    pub inputs: Vec<Input>,
}

/// A topic whose records are events.
#[derive(Debug)]
pub struct KafkaEndpoint {
    pub topic: String,
    /// If `None`, the topic's properties apply.
    pub on_error: Option<OnError>,
    pub format: Format,
    /// The encoding of records that need a registered schema. Their fields are converted like JSON members,
    /// so `format` is then JSON.
    pub schema_format: Option<SchemaFormat>,
    /// The location of each parameter in the record.
    pub inputs: Vec<Input>,
}

/// A record format whose schemas are in the schema registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaFormat {
    Avro,
    Protobuf,
}

/// Path prefixes that policies cannot use. Packs compile without a server, so the list cannot come from the
/// HTTP routes. Instead, the route table rejects a route outside these prefixes.
const SERVER_PATHS: &[&str] = &[
    "/api/v1/session",
    "/api/v1/users",
    "/api/v1/roles",
    "/api/v1/api-keys",
    "/api/v1/audit",
    "/api/v1/procedures",
    "/api/v1/streams",
    "/api/v1/decisions",
    "/api/v1/packs",
    "/api/v1/model-files",
    "/api/v1/csv",
    "/api/v1/lists",
    "/api/v1/casework",
    "/api/v1/cases",
    "/api/v1/comments",
    "/api/v1/entities",
    "/api/v1/webhooks",
    "/api/v1/exports",
    "/api/v1/imports",
    "/api/v1/health",
    "/api/v1/status",
    "/api/v1/cluster",
    "/api/v1/admin",
    "/api/v1/tokens",
    "/api/v1/sql",
    "/mcp",
    "/api/1.0",
    "/api/2.0",
    "/openapi.json",
    "/console",
    "/metrics",
    "/subjects",
    "/schemas",
    "/config",
    "/mode",
    "/compatibility",
    "/contexts",
];

/// Returns whether the server reserves a path.
pub fn is_server_path(path: &str) -> bool {
    let mut rests = SERVER_PATHS.iter().filter_map(|root| path.strip_prefix(*root));
    path == "/" || rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The message format of an endpoint.
#[derive(Debug, Default)]
pub enum Format {
    #[default]
    Json,
    Iso8583(Dialect),
    Iso20022,
}

/// The schedule of a policy that runs periodically.
#[derive(Debug)]
pub struct Schedule {
    pub(crate) every_us: i64,
    /// The offset of the period start from midnight.
    pub(crate) offset_us: i64,
    pub(crate) zone: Option<Zone>,
    /// The schedule as text, such as `every 1d at 3h Europe/Vienna`. Completed runs are recorded under it.
    pub description: String,
}

/// The daylight saving time shift.
const HOUR_US: i64 = 3_600_000_000;

impl Schedule {
    /// Returns the start of the period that contains `now_us`. Periods longer than an hour use local time, so
    /// that a daily schedule runs once a day even when daylight saving time changes. Other periods use UTC,
    /// so that runs continue during the hour that repeats when clocks go back.
    pub fn period_us(&self, now_us: i64) -> i64 {
        let local_us = now_us + self.zone.as_ref().map_or(0, |zone| zone.offset_us(now_us));
        let elapsed_us = (local_us - self.offset_us).rem_euclid(self.every_us);
        if self.is_short() { now_us - elapsed_us } else { local_us - elapsed_us }
    }

    fn is_short(&self) -> bool {
        self.every_us <= HOUR_US
    }

    /// Returns an entity's *turn*: a timestamp within the period, derived from its key. A run processes
    /// entities in this order, so one timestamp records its progress.
    pub fn turn_us(&self, period_us: i64, key: &str) -> i64 {
        debug_assert!(self.every_us > 0, "a schedule has a positive period");
        period_us + (u128::from_be_bytes(decision_id("", key)) % self.every_us as u128) as i64
    }
}
