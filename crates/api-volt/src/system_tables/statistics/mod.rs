//! The parameters and result tables of `@Statistics(selector [, delta_flag])`.

mod load;
mod procedures;
mod storage;
mod topology;

use super::{
    info::{ClusterInfo, NodeStats},
    read_params,
    tables::{BIGINT, Column, INTEGER, ResultTables, STRING},
};
use serde::{Deserialize, Serialize};
use tollgate_node::calls::volt::SystemError;
use tollgate_schema::{codec::RowWriter, ring::Ring};

/// The category of statistics to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Selector {
    Topo,
    PartitionCount,
    Table,
    Index,
    Memory,
    CommandLog,
    SnapshotStatus,
    Ttl,
    Procedure,
    ProcedureProfile,
    Initiator,
    Latency,
    LiveClients,
    Limits,
    IoStats,
    Cpu,
    Queue,
    IdleTime,
    /// Several of the other categories in one response.
    Management,
}

impl Selector {
    /// Returns whether each node contributes its own rows to the result.
    pub fn is_per_node(self) -> bool {
        !matches!(self, Selector::Topo | Selector::PartitionCount)
    }
}

const NAMES: [(&str, Selector); 20] = [
    ("TOPO", Selector::Topo),
    ("PARTITIONCOUNT", Selector::PartitionCount),
    ("TABLE", Selector::Table),
    ("INDEX", Selector::Index),
    ("MEMORY", Selector::Memory),
    ("COMMANDLOG", Selector::CommandLog),
    ("SNAPSHOTSTATUS", Selector::SnapshotStatus),
    ("TTL", Selector::Ttl),
    ("PROCEDURE", Selector::Procedure),
    ("PROCEDUREPROFILE", Selector::ProcedureProfile),
    ("INITIATOR", Selector::Initiator),
    ("LATENCY", Selector::Latency),
    ("LIVECLIENTS", Selector::LiveClients),
    ("LIMITS", Selector::Limits),
    ("IOSTATS", Selector::IoStats),
    ("CPU", Selector::Cpu),
    ("QUEUE", Selector::Queue),
    ("STARVATION", Selector::IdleTime),
    ("IDLETIME", Selector::IdleTime),
    ("MANAGEMENT", Selector::Management),
];

/// The decoded parameters of an `@Statistics` call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub selector: Selector,
    /// Requests the change in each counter since the last call that set this flag. For [`Selector::Topo`], it
    /// instead requests the hash ring as compressed JSON.
    pub flag: bool,
}

impl Request {
    /// Decodes a call's parameter set. The selector is case-insensitive.
    pub fn read(params: &[u8]) -> Result<Request, SystemError> {
        let params = read_params("@Statistics", params)?;
        let (selector, flag) = match params[..] {
            [selector] => (selector, None),
            [selector, flag] => (selector, Some(flag)),
            _ => {
                return Err(SystemError::graceful(format!(
                    "Incorrect number of arguments to @Statistics (expects 2, received {})",
                    params.len()
                )));
            }
        };

        let name = selector.as_str().unwrap_or(selector.type_name());
        let Some((_, selector)) = NAMES.into_iter().find(|(known, _)| name.eq_ignore_ascii_case(known))
        else {
            let text = format!(
                "First argument to @Statistics must be a valid STRING selector, instead was {name}. \
                 Supported selectors: {}.",
                NAMES.map(|(known, _)| known).join(", ")
            );
            return Err(SystemError::graceful(text));
        };

        Ok(Request { selector, flag: flag.and_then(|flag| flag.as_integer()) == Some(1) })
    }
}

/// Builds the result tables for one node from the `stats` that it collected for this request.
pub fn respond(request: Request, cluster: &ClusterInfo, ring: &Ring, stats: &NodeStats) -> ResultTables {
    match request.selector {
        Selector::Topo => topology::topo(cluster, ring, request.flag),
        Selector::PartitionCount => topology::partition_count(cluster, stats),
        Selector::Table => storage::table(stats),
        Selector::Index => storage::index(stats),
        Selector::Memory => storage::memory(stats),
        Selector::CommandLog => storage::command_log(stats),
        Selector::SnapshotStatus => storage::snapshot_status(stats),
        Selector::Ttl => storage::ttl(stats),
        Selector::Procedure => procedures::procedure(stats),
        Selector::ProcedureProfile => procedures::profile(stats),
        Selector::Initiator => procedures::initiator(stats),
        Selector::Latency => procedures::latency(stats),
        Selector::LiveClients => load::live_clients(stats).and(load::limits(stats)),
        Selector::Limits => load::limits(stats),
        Selector::IoStats => load::io(stats),
        Selector::Cpu => load::cpu(stats),
        Selector::Queue => load::queue(stats),
        Selector::IdleTime => load::idle_time(stats),
        Selector::Management => storage::memory(stats)
            .and(procedures::initiator(stats))
            .and(procedures::procedure(stats))
            .and(load::io(stats))
            .and(storage::table(stats))
            .and(storage::index(stats))
            .and(load::idle_time(stats))
            .and(load::queue(stats))
            .and(load::cpu(stats)),
    }
}

/// The leading columns of most statistics tables.
const PREFIX: [Column; 3] = [("TIMESTAMP", BIGINT), ("HOST_ID", INTEGER), ("HOSTNAME", STRING)];

/// Builds a table that starts with the `PREFIX` columns. `fill` writes the remaining cells of each row.
fn prefixed<I>(
    stats: &NodeStats,
    columns: &[Column],
    items: impl IntoIterator<Item = I>,
    mut fill: impl FnMut(&mut RowWriter<'_>, I),
) -> ResultTables {
    let all: Vec<Column> = PREFIX.iter().chain(columns).copied().collect();
    ResultTables::new().with(&all, items, |row, item| {
        row.put_i64(stats.now_ms).put_i32(stats.host_id).put_str(&stats.hostname);
        fill(row, item);
    })
}

/// Converts a count to a BIGINT, saturating on overflow.
fn big(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Converts a count to an INTEGER, saturating on overflow.
fn int(count: impl TryInto<i32>) -> i32 {
    count.try_into().unwrap_or(i32::MAX)
}

/// Converts bytes to kilobytes, rounding up.
fn kilobytes(bytes: u64) -> i64 {
    big(bytes.div_ceil(1024))
}

#[cfg(test)]
mod tests {
    use super::{super::testing::*, *};
    use tollgate_schema::codec::status::Status;

    #[test]
    fn selector_is_case_insensitive_and_flag_is_optional() {
        let read = |values: &[&str]| Request::read(&string_params(values));
        assert_eq!(read(&["topo"]), Ok(Request { selector: Selector::Topo, flag: false }));
        assert_eq!(read(&["StarVation"]), Ok(Request { selector: Selector::IdleTime, flag: false }));

        let mut params = Vec::new();
        let mut writer = tollgate_schema::codec::ParamWriter::new(&mut params);
        writer.put_str("TOPO").put_i32(1);
        writer.finish();
        assert_eq!(Request::read(&params), Ok(Request { selector: Selector::Topo, flag: true }));
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        let check = |values: &[&str], prefix: &str| {
            let error = Request::read(&string_params(values)).unwrap_err();
            assert_eq!(error.status, Status::GracefulFailure);
            assert!(error.text.starts_with(prefix), "{}", error.text);
        };

        check(&[], "Incorrect number of arguments to @Statistics (expects 2, received 0)");
        check(&["A", "B", "C"], "Incorrect number of arguments to @Statistics (expects 2, received 3)");
        check(&["XDCR"], "First argument to @Statistics must be a valid STRING selector, instead was XDCR");
    }

    #[test]
    fn every_selector_handles_empty_stats() {
        let ring = Ring::new(1);
        for (name, selector) in NAMES {
            for flag in [false, true] {
                let request = Request { selector, flag };
                let result = respond(request, &ClusterInfo::default(), &ring, &NodeStats::default());
                assert!(!render(&result).is_empty(), "{name}");
            }
        }

        let request = Request { selector: Selector::Management, flag: false };
        let management = respond(request, &ClusterInfo::default(), &ring, &NodeStats::default());
        assert_eq!(management.tables().count, 9);
    }
}
