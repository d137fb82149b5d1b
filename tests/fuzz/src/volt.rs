//! Fuzz targets for the VoltDB wire protocol: frames, logins, invocations, procedure parameters and
//! responses.

use crate::{ACCEPTED, Decoder, outcome_of, store};
use std::{
    cell::Cell,
    sync::{Arc, OnceLock},
};
use tollgate_api_volt::system_tables::{
    catalog as catalog_of, information, partition_keys, statistics, subscribe,
};
use tollgate_client::CallResponse;
use tollgate_procedures::{
    Abort, MultiTx, Results, Tx,
    builtin::{
        groups::{CommittedOffset, GroupCommit},
        logs::{LogAppend, LogTrim},
        topics::IdsAllocate,
    },
    parameter::partition_of,
    procedure::Code,
    system_call::SystemCall,
};
use tollgate_protocol::volt::{
    invocation::Invocation,
    login::{LoginReply, LoginRequest},
};
use tollgate_registry::{Registry, registry::RegisteredProcedure};
use tollgate_schema::{
    catalog::Catalog,
    codec::{
        ParamReader, ParamWriter, RawParam, TableHeader, TableReader, TableWriter,
        frame::{self, Frame},
        response::{self, Response, Tables},
        status::Status,
    },
    ring::Ring,
    types::Type,
    value::{Decimal, Value},
};
use tollgate_storage::Store;

pub(super) const FRAMES: Decoder = Decoder {
    name: "volt_frames",
    target: frames,
    seeds: || {
        let mut out = Vec::new();
        LoginRequest::write(&mut out, "user", "password");
        Invocation::new("@Ping", 1, &[0, 0]).write(&mut out);
        vec![out]
    },
    dictionary: &[],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 1,
};

fn frames(bytes: &[u8]) -> String {
    let mut rest = bytes;
    loop {
        match frame::split(rest) {
            Ok(Frame::Whole { body, rest: after }) => {
                assert!(
                    !body.is_empty() && body.len() + after.len() + 4 == rest.len(),
                    "splitting a frame lost bytes"
                );
                rest = after;
            }
            Ok(Frame::Partial { missing }) if rest.is_empty() && missing == 4 => return ACCEPTED.to_string(),
            Ok(Frame::Partial { missing }) => {
                assert!(
                    (1..=frame::FRAME_BYTES_MAX).contains(&missing),
                    "the missing byte count is out of range"
                );
                return "the last frame is incomplete".to_string();
            }
            Err(error) => return error.to_string(),
        }
    }
}

/// Splits a buffer into frames and strips their length prefixes.
fn bodies(written: &[u8]) -> Vec<Vec<u8>> {
    let mut bodies = Vec::new();
    let mut rest = written;
    while let Ok(Frame::Whole { body, rest: after }) = frame::split(rest) {
        bodies.push(body.to_vec());
        rest = after;
    }

    bodies
}

pub(super) const LOGIN: Decoder = Decoder {
    name: "volt_login",
    target: |bytes| {
        // Try the input both as a login reply, which the client parses, and as a login request.
        let reply = LoginReply::read(bytes);
        if reply.is_ok() { ACCEPTED.to_string() } else { outcome_of(LoginRequest::read(bytes)) }
    },
    seeds: || {
        let mut out = Vec::new();
        LoginRequest::write(&mut out, "", "");
        LoginRequest::write(&mut out, "bob", "secret");
        LoginReply {
            host_id: 1,
            connection_id: 2,
            cluster_start_ms: 3,
            leader_address: [127, 0, 0, 1],
            build: "b",
        }
        .write(&mut out);

        bodies(&out)
    },
    dictionary: &[b"database", b"kerberos", &[0, 0, 0, 8]],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 1,
};

pub(super) const CALL: Decoder = Decoder {
    name: "volt_call",
    target: call,
    seeds: || {
        let params = every_param();
        let plain = Invocation::new("ValidateEntry", 7, &params);
        let with_all = Invocation {
            destination: Some(3),
            all_partitions: true,
            batch: true,
            priority: 1,
            request_timeout_us: Some(1_000_000),
            query_timeout_ms: Some(1500),
            ..plain
        };

        let mut out = Vec::new();
        plain.write(&mut out);
        with_all.write(&mut out);
        Invocation::new("@Ping", i64::MAX, &[0, 0]).write(&mut out);
        bodies(&out)
    },
    dictionary: &[&[0x9d], &[0x15], &[0xff, 0xff, 0xff, 0xff], &[0x99, 0x03], &[0x99, 0x09], &[0x99, 0x99]],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 64,
};

fn call(bytes: &[u8]) -> String {
    let call = match Invocation::read(bytes) {
        Ok(call) => call,
        Err(error) => return error.to_string(),
    };
    let mut params = match ParamReader::new(call.params) {
        Ok(params) => params,
        Err(error) => return error.to_string(),
    };

    // The integer fast path must agree with the general decoder.
    let mut fast = params;
    loop {
        let param = match params.next_param() {
            Ok(None) => return outcome_of(params.finish()),
            Ok(Some(param)) => param,
            Err(error) => return error.to_string(),
        };

        match fast.take_integer() {
            Some(integer) => assert_eq!(param.as_integer(), Some(integer)),
            None => {
                let _ = fast.next_param();
            }
        }

        assert_eq!(params.rest(), fast.rest(), "both paths must consume the same bytes");

        let value = param.to_value();
        if let RawParam::Table(body) = param
            && value.is_none()
            && let Err(error) = TableReader::new(body).and_then(|table| table.to_values())
        {
            return format!("table: {error}");
        }

        if let RawParam::Array(array) = param {
            let length = array.len();
            assert_eq!(array.count(), length, "array length differs from its header");
        }
    }
}

/// Encodes a parameter set that contains every parameter type.
fn every_param() -> Vec<u8> {
    let mut out = Vec::new();
    let mut params = ParamWriter::new(&mut out);
    params.put_null().put_i8(1).put_i16(-2).put_i32(3).put_i64(1 << 40).put_f64(0.5);
    params.put_decimal(Decimal::from_integer(7)).put_timestamp(1_700_000_000_000_000);
    params.put_str("text").put_bytes(&[1, 2, 3]).put_table(&small_table());
    params.put_i64_array(&[1, 2, 3]).put_str_array(&[Some("a"), None]).put_value(&Value::Integer(5));
    params.finish();

    out
}

fn small_table() -> Vec<u8> {
    let mut out = Vec::new();
    let columns = [
        ("ID", Type::Integer),
        ("TEXT", Type::Varchar { max: 10, in_bytes: false }),
        ("BYTES", Type::Varbinary { max: 10 }),
        ("WORTH", Type::Decimal),
        ("AT", Type::Timestamp),
        ("RATE", Type::Float),
    ];

    let header = TableHeader::new(columns);
    let mut table = TableWriter::new(&mut out, &header);
    for id in 0..2 {
        table.row(|row| {
            row.put_i32(id).put_opt_str(Some("a")).put_bytes(&[1]).put_decimal(Decimal::from_integer(1));
            row.put_timestamp(5).put_f64(1.5);
        });
    }

    table.row(|row| {
        for _ in 0..6 {
            row.put_null();
        }
    });
    table.finish();
    out
}

pub(super) const RESPONSE: Decoder = Decoder {
    name: "volt_response",
    target: |bytes| match Response::read(bytes) {
        Ok(response) => outcome_of(CallResponse::decode(&response)),
        Err(error) => error.to_string(),
    },
    seeds: || {
        let table = small_table();
        let tables = [table.as_slice(), &table].concat();
        let mut out = Vec::new();
        response::write_success(&mut out, 9, Tables { count: 2, bytes: &tables });
        response::write_failure(&mut out, 9, Status::UserAbort, "VOLTDB ERROR: no");
        bodies(&out)
    },
    dictionary: &[&[0x7f, 0xff, 0xff, 0xff], &[0x20], &[0x80]],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 256,
};

pub(super) const SYSTEM_CALL: Decoder = Decoder {
    name: "system_call",
    target: system_call,
    seeds: || {
        let texts = |texts: &[&str]| {
            let mut out = Vec::new();
            let mut params = ParamWriter::new(&mut out);
            for text in texts.iter() {
                params.put_str(text);
            }
            params.finish();
            out
        };

        let all = [
            texts(&["OVERVIEW"]),
            texts(&["TABLES"]),
            texts(&["TOPO"]),
            texts(&["INTEGER"]),
            texts(&["TOPOLOGY"]),
        ];

        (0..).zip(all).map(|(selector, params)| [&[selector], params.as_slice()].concat()).collect()
    },
    dictionary: &[b"STRING", b"VARBINARY", b"DEPLOYMENT", b"COLUMNS", b"MANAGEMENT", b"PROCEDURE"],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 256,
};

/// Returns the two-partition hash ring, which is cached because it is expensive to build.
fn ring() -> &'static Ring {
    static RING: OnceLock<Ring> = OnceLock::new();
    RING.get_or_init(|| Ring::new(2))
}

fn system_call(bytes: &[u8]) -> String {
    let Some((selector, params)) = bytes.split_first() else { return "no procedure".to_string() };
    match selector % 5 {
        0 => outcome_of(information::Selector::read(params)),
        1 => outcome_of(catalog_of::Selector::read(params)),
        2 => outcome_of(statistics::Request::read(params)),
        3 => outcome_of(partition_keys::respond(params, ring())),
        _ => outcome_of(subscribe::respond(params)),
    }
}

/// Input: one byte that selects the procedure, followed by its parameters. The target checks that the effects
/// reproduce the call's changes and that a rollback undoes them.
pub(super) const PROCEDURE_CALL: Decoder = Decoder {
    name: "procedure_call",
    target: procedure_call,
    seeds: procedure_seeds,
    dictionary: &[
        &[0x80, 0, 0, 0],
        &[0x7f, 0xff, 0xff, 0xff],
        &[0x80, 0, 0, 0, 0, 0, 0, 0],
        b"CARDS",
        b"STATIONS",
    ],
    memory_base_bytes: 32 << 20,
    memory_per_input_byte: 256,
};

pub(super) fn registry() -> &'static Registry {
    static REGISTRY: OnceLock<Registry> = OnceLock::new();
    REGISTRY.get_or_init(tollgate_metro::registry)
}

/// Returns the input byte that selects the named procedure.
pub(super) fn selector_of(name: &str) -> u8 {
    let id = registry().find(name).unwrap_or_else(|| panic!("unknown procedure {name}"));
    u8::try_from(id).expect("procedure IDs fit in a byte")
}

/// Returns the procedure selected by an input's first byte.
pub(super) fn procedure(number: u8) -> &'static RegisteredProcedure {
    let procedures = registry().procedures();
    &procedures[usize::from(number) % procedures.len()]
}

/// A callback that writes the parameters of a call.
type WriteParams<'a> = &'a dyn Fn(&mut ParamWriter<'_>);

fn procedure_seeds() -> Vec<Vec<u8>> {
    let tap = |out: &mut ParamWriter<'_>| {
        out.put_i32(1).put_i64(1_700_000_000_000).put_i32(1).put_i8(1).put_i32(250);
    };
    let loaded = |out: &mut ParamWriter<'_>| {
        let columns = ["STATION_ID", "NAME", "FARE", "WEIGHT"];
        let name = Type::Varchar { max: 25, in_bytes: true };
        let types = [Type::SmallInt, name, Type::SmallInt, Type::Integer];
        let mut table = Vec::new();
        TableHeader::new(columns.into_iter().zip(types)).one_row(&mut table, |row| {
            row.put_i16(9).put_str("Nine").put_i16(250).put_i32(1);
        });
        out.put_str("STATIONS").put_i8(1).put_table(&table);
    };

    let calls: [(&str, WriteParams<'_>); 8] = [
        ("ValidateEntry", &tap),
        ("ProcessExit", &tap),
        ("RechargeCard", &|out| {
            out.put_i32(1).put_i32(2000).put_i32(1);
        }),
        ("CARDS.insert", &|out| {
            out.put_i32(77)
                .put_i8(1)
                .put_i8(0)
                .put_i32(5)
                .put_null()
                .put_str("Ann")
                .put_null()
                .put_null()
                .put_i8(2);
        }),
        ("CARDS.delete", &|out| {
            out.put_i32(1);
        }),
        ("CARDS.select", &|out| {
            out.put_i32(1);
        }),
        ("STATIONS.upsert", &|out| {
            out.put_i16(1).put_str("One").put_i16(300).put_i32(5);
        }),
        ("@LoadMultipartitionTable", &loaded),
    ];

    let seed = |(name, fill): (&str, WriteParams<'_>)| {
        let mut bytes = vec![selector_of(name)];
        let mut params = ParamWriter::new(&mut bytes);
        fill(&mut params);
        params.finish();
        bytes
    };

    calls.into_iter().map(seed).chain(system_call_seeds()).collect()
}

/// Returns seeds for system procedures, which use a different parameter encoding.
fn system_call_seeds() -> [Vec<u8>; 4] {
    fn seed<C: SystemCall>(call: &C) -> Vec<u8> {
        let mut bytes = vec![selector_of(C::NAME)];
        call.write(&mut bytes);
        bytes
    }

    let name = "g".to_string();
    let topic = "t".to_string();
    let read = CommittedOffset { topic, part: 1, offset: 5, leader_epoch: 0, metadata: String::new() };

    [
        seed(&LogAppend {
            topic: 1,
            part: 0,
            count: 2,
            max_time_us: 1,
            producer: 7,
            epoch: 0,
            sequence: 0,
            batch: b"two records".to_vec().into(),
        }),
        seed(&LogTrim { topic: 1, part: 0, before_offset: 1, before_us: 1, retention_bytes: 1 }),
        seed(&IdsAllocate { name: name.clone(), count: 10 }),
        seed(&GroupCommit { group: name, committed: read }),
    ]
}

/// Two partitions that are rolled back after every call.
struct Harness {
    catalog: Arc<Catalog>,
    stores: [Store; 2],
    digests: [u64; 2],
}

impl Harness {
    fn new() -> Harness {
        let catalog = registry().catalog().clone();
        let stores = [store::metro_store(&catalog), store::metro_store(&catalog)];
        let digests = stores.each_ref().map(Store::state_digest);
        Harness { catalog, stores, digests }
    }
}

thread_local! {
    /// The harness, which is cached because it is expensive to build. It is discarded if a call panics.
    static HARNESS: Cell<Option<Harness>> = const { Cell::new(None) };
}

fn procedure_call(bytes: &[u8]) -> String {
    let Some((selector, params)) = bytes.split_first() else { return "no procedure".to_string() };
    let registered = procedure(*selector);
    if let Ok(Some(raw)) = ParamReader::new(params).and_then(|mut reader| reader.next_param())
        && let Some(parameter) = registered.procedure.parameters.first()
    {
        let _ = partition_of(ring(), parameter.column_type, &raw);
    }

    let mut harness = HARNESS.take().unwrap_or_else(Harness::new);
    let marks = harness.stores.each_ref().map(Store::mark);
    let outcome = invoke(registered, params, &mut harness.stores);

    // A write to a replicated table shares it, but each store is checked on its own.
    for store in harness.stores.iter_mut().rev() {
        store.unshare();
    }
    for ((store, before), mark) in harness.stores.iter_mut().zip(harness.digests).zip(marks) {
        if outcome.is_ok() {
            let mut follower = store::metro_store(&harness.catalog);
            follower.apply(&store.take_effects()).expect("the effects apply on a follower");
            assert_eq!(
                follower.state_digest(),
                store.state_digest(),
                "the follower diverged from the leader"
            );
        }

        store.rollback_to(mark);
        assert_eq!(store.state_digest(), before, "rollback must restore the previous state");
    }

    HARNESS.set(Some(harness));
    outcome_of(outcome)
}

fn invoke(registered: &RegisteredProcedure, params: &[u8], stores: &mut [Store; 2]) -> Result<(), Abort> {
    let mut tables = Vec::new();
    let mut results = Results::new(&mut tables);
    let now_us = 1_700_000_000_000_000;
    match &registered.procedure.code {
        Code::Single(code) => {
            let tx = Tx::new(&mut stores[0], &registered.tables, now_us, 1);
            code(&mut tx.with_policies(&registered.callees), params, &mut results)
        }
        Code::Multi(code) => {
            let mut tx = MultiTx::new(stores.iter_mut().collect(), ring(), &registered.tables, now_us, 1);
            code(&mut tx, params, &mut results)
        }
    }
}
