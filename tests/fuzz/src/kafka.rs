//! Fuzz targets for the Kafka port: requests, record batches and formats, SASL, and consumer group state.

use crate::{ACCEPTED, Decoder, checksums, outcome_of};
use bytes::Bytes;
use std::sync::OnceLock;
use tollgate_config::Mechanism;
use tollgate_formats::{fuzz, schema::SchemaType};
use tollgate_node::security::sasl::{Exchange, NONCE_BYTES, Step, testing::OneUser};
use tollgate_protocol::kafka::{
    groups::{Config, Effect, Groups, Identity, JoinGroup, SyncGroup},
    messages::{Out, Reader, Request, RequestHeader, read_any, read_header, seeds},
    records::{BatchWriter, Batches, Compression, NewRecord, RecordsError},
};

/// Maximum decompressed size of one batch.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 20;

/// Input: a flag byte that enables checksum repair, followed by record batches.
pub(super) const RECORDS: Decoder = Decoder {
    name: "kafka_records",
    target: |input| {
        let bytes = checksums::repair_if_flagged(input, checksums::record_batches);
        outcome_of(read(bytes.into()))
    },
    seeds: || {
        Compression::ALL
            .into_iter()
            .flat_map(|compression| [seed(compression, 1), seed(compression, 3)])
            .collect()
    },
    dictionary: &[
        &[0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0],
        &[0xff, 0xff, 0xff, 0x7f],
        &[0x28, 0xb5, 0x2f, 0xfd],
    ],
    // Twice the output limit to allow for vector growth, plus a decompression window and an LZ4 block.
    memory_base_bytes: 2 * DECOMPRESSED_BYTES_MAX + (16 << 20),
    memory_per_input_byte: 64,
};

fn read(bytes: Bytes) -> Result<(), RecordsError> {
    for batch in Batches::new(bytes) {
        let batch = batch?;
        let mut count = 0;
        let mut payload_bytes = 0;
        for record in batch.records(DECOMPRESSED_BYTES_MAX)? {
            let record = record?;
            count += 1;
            payload_bytes +=
                record.key.map_or(0, |key| key.len()) + record.value.map_or(0, |value| value.len());
        }

        assert_eq!(count, batch.head.record_count, "record count differs from the batch header");
        assert!(payload_bytes <= DECOMPRESSED_BYTES_MAX, "{payload_bytes} bytes of keys and values");
    }

    Ok(())
}

fn seed(compression: Compression, batches: usize) -> Vec<u8> {
    let mut seed = vec![1];
    for _ in 0..batches {
        let mut writer = BatchWriter::new();
        for (timestamp_ms, key) in [(1000, None), (999, Some(&b"key"[..]))] {
            let headers: &[(&str, Option<&[u8]>)] = &[("h", Some(b"1")), ("h", None)];
            writer.push(&NewRecord { timestamp_ms, key, value: Some(b"value value value"), headers });
        }
        seed.extend_from_slice(&writer.finish(compression, None).expect("compression succeeds"));
    }

    seed
}

/// Input: a request frame without its length prefix.
pub(super) const REQUEST: Decoder = Decoder {
    name: "kafka_request",
    target: request,
    seeds: || seeds::seeds().into_iter().map(|(_, frame)| frame).collect(),
    dictionary: &[
        &[0xff; 4],
        &[0xff, 0xff],
        &[0x7f, 0xff, 0xff, 0xff],
        &[0xff, 0xff, 0xff, 0xff, 0x0f],
        &[0, 1],
    ],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 128,
};

fn request(frame: &[u8]) -> String {
    let frame = Bytes::copy_from_slice(frame);
    let request = match read_any(frame.clone()) {
        Ok(request) => request,
        Err(error) => return error.to_string(),
    };
    let (head, _) = read_header(frame).expect("the header was already parsed");
    assert_eq!(head.api, request.api());

    // The request must round-trip if its API version can encode it.
    let mut out = Out::default();
    if head.api.served().contains(head.version) && request.write(head.version, &mut out).is_ok() {
        let decoded = read_body(&head, out.into_vec());
        assert_eq!(decoded, request);
    }

    ACCEPTED.to_string()
}

fn read_body(head: &RequestHeader, body: Vec<u8>) -> Request {
    let flexible = head.api.is_flexible(head.version);
    let mut reader = Reader::new(body.into(), head.version, flexible);
    Request::read(head.api, &mut reader).expect("an encoded request is decodable")
}

/// Input: the persisted state of a consumer group.
pub(super) const GROUP_STATE: Decoder = Decoder {
    name: "kafka_group_state",
    target: group_state,
    seeds: || vec![group_seed(None), group_seed(Some("instance"))],
    dictionary: &[&[0xff; 4], &[0, 0, 0, 1], &[0, 0, 0, 2], &[0x7f, 0xff, 0xff, 0xff], b"\x01\x00\x05range"],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 64,
};

fn groups() -> Groups {
    Groups::new(Config { initial_rebalance_delay_ms: 0, ..Config::default() })
}

fn group_state(state: &[u8]) -> String {
    let mut groups = groups();
    if let Err(error) = groups.restore("g", state, 1000) {
        assert!(groups.list().is_empty(), "a failed restore must not create a group");
        return error.to_string();
    }

    // The coordinator drops a group that has never had a member.
    let Some(description) = groups.describe("g") else { return ACCEPTED.to_string() };

    // Exercise the restored group: send heartbeats, add a member, and let all sessions expire.
    for member in &description.members {
        let identity = Identity {
            group: "g".to_string(),
            generation: 1,
            member_id: member.member_id.clone(),
            instance_id: None,
        };
        groups.heartbeat(&identity, 1, 1001);
    }

    groups.join(join(None), 7, 2, 1002);
    let mut now_ms = 1002;
    for _ in 0..20 {
        let Some(deadline_ms) = groups.next_deadline_ms() else { break };
        now_ms = deadline_ms.max(now_ms);
        groups.tick(now_ms);
        for effect in groups.drain() {
            if let Effect::Persist { group, change, .. } = effect {
                groups.persisted(&group, change, true, now_ms);
            }
        }
    }

    ACCEPTED.to_string()
}

fn join(instance_id: Option<&str>) -> JoinGroup {
    JoinGroup {
        group: "g".to_string(),
        member_id: String::new(),
        instance_id: instance_id.map(str::to_string),
        protocol_type: "consumer".to_string(),
        protocols: vec![("range".to_string(), Bytes::from_static(b"topics"))],
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        client_id: "c".to_string(),
        client_host: "h".to_string(),
        requires_known_member_id: false,
        supports_skip_assignment: false,
    }
}

fn group_seed(instance_id: Option<&str>) -> Vec<u8> {
    let mut groups = groups();
    groups.join(join(instance_id), 0xabc, 1, 0);
    let joined = groups.drain().into_iter().find_map(|effect| match effect {
        Effect::Joined { result, .. } => result.ok(),
        _ => None,
    });
    let joined = joined.expect("a single member joins immediately");

    let sync = SyncGroup {
        group: "g".to_string(),
        generation: joined.generation,
        member_id: joined.member_id.clone(),
        instance_id: None,
        protocol_type: None,
        protocol_name: None,
        assignments: vec![(joined.member_id, Bytes::from_static(b"p0"))],
    };

    groups.sync(sync, 2, 0);
    let state = groups.drain().into_iter().find_map(|effect| match effect {
        Effect::Persist { state, .. } => state,
        _ => None,
    });
    state.expect("the assignment is persisted")
}

/// Input: one byte that selects the mechanism, followed by messages with two-byte length prefixes.
pub(super) const SASL: Decoder = Decoder {
    name: "kafka_sasl",
    target: sasl,
    seeds: || {
        let text: Vec<u8> = vec![b'x'; 2];
        let messages = |mechanism: u8, messages: &[&[u8]]| {
            let mut seed = vec![mechanism];
            for message in messages {
                seed.extend((message.len() as u16).to_be_bytes());
                seed.extend(*message);
            }
            seed
        };

        vec![
            messages(0, &[b"\0user\0pencil"]),
            messages(0, &[b"user\0user\0pencil", &text]),
            messages(1, &[SCRAM_FIRST, SCRAM_FINAL_256]),
            messages(2, &[SCRAM_FIRST, SCRAM_FINAL_512]),
        ]
    },
    dictionary: &[b"n,,", b"y,,", b"p=", b",r=", b"=2C", b"=3D", b"c=biws", b"m=", b"a=user", b"\0"],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 16,
};

const SCRAM_FIRST: &[u8] = b"n,,n=user,r=client";
/// The proofs were computed by an independent SCRAM implementation from the password and salt in `sasl`.
const SCRAM_FINAL_256: &[u8] = b"c=biws,r=clientBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH,\
    p=sxqFQkVGW0Wfe4A/zwpleffHiTzChii5Hing5mKPG8Y=";
const SCRAM_FINAL_512: &[u8] = b"c=biws,r=clientBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH,\
    p=YoETPtPLOt5+pKnpEN8JOHnc7KdWYsEylA2iVIS6X1Hj5NdqDLMuC0N6m8IjtrWtum5z1jtkpsQxXJusHD5Urw==";

fn sasl(input: &[u8]) -> String {
    static USERS: OnceLock<OneUser> = OnceLock::new();

    let users = USERS.get_or_init(|| OneUser::new("user", "pencil", b"salt of the fuzzer"));
    let Some((mechanism, mut rest)) = input.split_first() else { return "empty input".to_string() };
    let mechanism = Mechanism::ALL[usize::from(*mechanism) % Mechanism::ALL.len()];
    let mut exchange = Exchange::new(mechanism, [7; NONCE_BYTES]);
    let mut status = "no message".to_string();

    while let Some((length, after)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes(*length)).min(after.len());
        let (message, next) = after.split_at(length);
        rest = next;
        match exchange.step(users, message) {
            Step::Done { user, .. } => {
                assert_eq!(user, "user", "authenticated as an unknown user");
                // A completed exchange must reject further messages.
                assert!(matches!(exchange.step(users, message), Step::Refused { .. }));
                return ACCEPTED.to_string();
            }
            Step::Continue(challenge) => status = format!("more: {} bytes", challenge.len()),
            Step::Refused { reason, .. } => {
                let retry = exchange.step(users, b"\0user\0pencil");
                assert!(matches!(retry, Step::Refused { .. }), "a failed exchange must not allow a retry");
                return reason.to_string();
            }
        }
    }

    status
}

/// Input: one CSV record, which is decoded into procedure parameters.
pub(super) const CSV_RECORD: Decoder = Decoder {
    name: "kafka_csv_record",
    target: |message| outcome_of(fuzz::csv(message)),
    seeds: || {
        vec![
            b"1,2,3".to_vec(),
            b"-7,\\N,3".to_vec(),
            b"1,,2,,3,,4,,5.5,,6.25,,\"a \"\"b\"\"\",,00FF,,2026-01-02 03:04:05.678,".to_vec(),
        ]
    },
    dictionary: &[
        b"\\N",
        b"\"\"",
        b"nil",
        b"1e308",
        b"NaN",
        b"2026-01-02",
        b"9223372036854775808",
        b"\t",
        b"\n",
    ],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 64,
};

pub(super) const JSON_RECORD: Decoder = Decoder {
    name: "kafka_json_record",
    target: |message| outcome_of(fuzz::json(message)),
    seeds: || vec![b"{\"tiny\":1,\"maybe_tiny\":null,\"small\":3}".to_vec(), b"[1, null, 3]".to_vec()],
    dictionary: &[
        b"null",
        b"\\u0000",
        b"\\ud83d\\ude00",
        b"\"small\"",
        b"1e400",
        b"-0",
        b"true",
        b"[[",
        b"{\"\":",
    ],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 64,
};

/// Input: a schema ID and an Avro record. The schema has a field of every type.
pub(super) const AVRO_RECORD: Decoder = Decoder {
    name: "kafka_avro_record",
    target: |message| outcome_of(fuzz::avro(message)),
    seeds: || vec![fuzz::avro_example()],
    dictionary: &[&[0; 5], &[0xff; 9], &[0x80; 9], &[0xff, 0xff, 0xff, 0xff, 0x0f], &[1], &[2]],
    memory_base_bytes: 256 << 10,
    memory_per_input_byte: 64,
};

pub(super) const AVRO_SCHEMA: Decoder = Decoder {
    name: "kafka_avro_schema",
    target: |text| outcome_of(fuzz::schema(SchemaType::Avro, text)),
    seeds: || vec![fuzz::AVRO_SCHEMA.as_bytes().to_vec(), b"\"string\"".to_vec()],
    dictionary: &[
        b"\"type\":",
        b"\"record\"",
        b"\"fields\":[",
        b"{\"name\":\"a\",",
        b"\"r\"",
        b"\"default\":",
        b"[[",
    ],
    memory_base_bytes: 256 << 10,
    memory_per_input_byte: 256,
};

/// Input: a schema ID, message indexes and a Protobuf message. The base memory covers compiling the schema.
pub(super) const PROTOBUF_RECORD: Decoder = Decoder {
    name: "kafka_protobuf_record",
    target: |message| outcome_of(fuzz::protobuf(message)),
    seeds: || vec![fuzz::PROTOBUF_EXAMPLE.to_vec()],
    dictionary: &[&[0xff; 9], &[0x62, 0], &[0x52, 0], &[0x5a, 2], &[0x53], &[0x54]],
    memory_base_bytes: 2 << 20,
    memory_per_input_byte: 8,
};

pub(super) const PROTOBUF_SCHEMA: Decoder = Decoder {
    name: "kafka_protobuf_schema",
    target: |text| outcome_of(fuzz::schema(SchemaType::Protobuf, text)),
    seeds: || vec![fuzz::PROTOBUF_SCHEMA.as_bytes().to_vec(), b"Ig4KAU0SCQoBYRgBIAEoBQ==".to_vec()],
    dictionary: &[b"message M {", b"}", b"map<int32, R>", b"reserved 1;", b"option (a) = {", b"a.", b"/*"],
    memory_base_bytes: 2 << 20,
    memory_per_input_byte: 512,
};

pub(super) const JSON_SCHEMA: Decoder = Decoder {
    name: "kafka_json_schema",
    target: |text| outcome_of(fuzz::schema(SchemaType::Json, text)),
    seeds: || {
        vec![br##"{"type":"object","properties":{"a":{"oneOf":[{"$ref":"#"},{"enum":[1]}]}}}"##.to_vec()]
    },
    dictionary: &[b"{\"$ref\":\"#\"},", b"\"allOf\":[", b"\"items\":", b"\"required\":[\"a\"],", b"true"],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 256,
};
