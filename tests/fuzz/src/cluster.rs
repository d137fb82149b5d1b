//! Fuzz targets for replication and on-disk formats: blocks, rounds, peer messages, write-ahead log segments
//! and snapshot files.

use crate::{ACCEPTED, Decoder, checksums, outcome_of};
use bytes::Bytes;
use serde_json::json;
use std::{path::Path, sync::Arc};
use tollgate_cluster::{
    DatabaseId,
    consensus::{Digest, Frame, Heartbeat, Ineligibility},
    faulty_disk::FaultyDisk,
    log::{self, CopiedLog, GroupAppend, LogBatch, LogConfig, LogError, LogStart, Membership, SnapshotMeta},
    replica::{GroupConfig, Outbox, RaftMessage, Replica},
    snapshot::{self, SnapshotHeader, SnapshotWriter},
};
use tollgate_disk::Disk;
use tollgate_engine::{
    block,
    forwarding::Receipt,
    round::{self, RoundWriter},
};
use tollgate_node::peers;

pub(super) const BLOCK: Decoder = Decoder {
    name: "block",
    target: |bytes| {
        let bytes = Bytes::copy_from_slice(bytes);
        let decoded = block::decode(&bytes);
        if let Ok(block) = &decoded {
            let mut encoded = Vec::new();
            block::begin(&mut encoded);
            encoded.extend_from_slice(&block.effects);
            block::finish(&mut encoded, block.catalog, block.timestamp_us, block.transactions);
            assert_eq!(encoded, bytes, "a block must round-trip");
        }

        outcome_of(decoded)
    },
    seeds: || {
        let mut bytes = Vec::new();
        block::begin(&mut bytes);
        bytes.extend_from_slice(b"effects");
        block::finish(&mut bytes, 1, 2, 3);
        vec![bytes]
    },
    dictionary: &[],
    memory_base_bytes: 64 << 10,
    memory_per_input_byte: 4,
};

pub(super) const ROUND: Decoder = Decoder {
    name: "round",
    target: |bytes| {
        let decoded = round::decode(&Bytes::copy_from_slice(bytes), 4);
        if let Ok(parts) = &decoded {
            let receipts = round::receipts(bytes);
            let mut written = Vec::new();
            for receipt in Receipt::read_all(receipts) {
                receipt.write(&mut written);
            }
            assert!(receipts.starts_with(&written), "receipts must round-trip");

            let mut encoded = RoundWriter::new(4, 0, receipts);
            for part in parts.iter() {
                encoded.add(part.partition, part.needs_digest, |out| out.extend(&part.block))
            }

            assert_eq!(encoded.finish(), bytes, "a round must round-trip");
        }

        outcome_of(decoded)
    },
    seeds: || {
        let mut round = RoundWriter::new(4, 0, &[]);
        for partition in 1..4 {
            round.add(partition, partition == 2, |out| out.extend(b"a block"));
        }

        let mut receipt = Vec::new();
        Receipt { request: 1, step: 2, reply: b"a reply" }.write(&mut receipt);
        vec![round.finish().into(), RoundWriter::new(4, 0, &receipt).finish().into()]
    },
    ..BLOCK
};

/// Peer frames other than Raft messages, which `RAFT_MESSAGE` covers.
pub(super) const PEER_FRAME: Decoder = Decoder {
    name: "peer_frame",
    target: |bytes| outcome_of(Frame::decode(&Bytes::copy_from_slice(bytes))),
    seeds: || {
        let heartbeat =
            Heartbeat { impediment: Some(Ineligibility::Disk), members: vec![1, 2], ..Heartbeat::default() };
        let digest = Digest { partition: 1, index: 2, tables: vec![("CARDS".to_string(), 3)] };
        let encode = |frame: Frame| {
            let mut bytes = Vec::new();
            frame.encode(&mut bytes);
            bytes
        };

        [Frame::Heartbeat(heartbeat), Frame::Digest(digest)].map(encode).into()
    },
    ..RAFT_MESSAGE
};

pub(super) const PEER_GREETING: Decoder = Decoder {
    name: "peer_greeting",
    target: |bytes| outcome_of(peers::read_first_message(bytes)),
    seeds: || {
        let port = json!({ "host": "::1", "port": 3021 });
        let retention =
            json!({ "stream_rows": 1, "sessions_us": 2, "exports": [], "webhook_backlog_rows": 1 });
        let profile = |member: u64| {
            json!({
                "member": member, "name": "a", "version": "1", "peers": port, "volt": port, "http": port,
                "kafka": port, "kafka_advertised": port, "schemas_edition": u64::MAX,
                "cluster_version": 10, "started_ms": 1, "schemas_given_us": 1, "config_checksum": 1,
                "settings": { "retention": retention, "checksums": { "schema and packs": member } },
            })
        };

        let sender = json!({
            "cluster": 7, "cluster_start_ms": 1, "profile": profile(1), "others": [profile(2)], "names_in_use": ["a"],
            "epoch": 0, "is_leaderless": false,
        });
        let greeting = json!({ "protocol": 10, "purpose": { "snapshot": 3 }, "sender": sender });
        let opening =
            json!({ "cluster": 7, "service": "volt", "voucher": { "address": "[::1]:1", "user": null } });

        [greeting, opening].map(|message| message.to_string().into_bytes()).into()
    },
    dictionary: &[b"null", b"[]", b"{}", b"-1", b"18446744073709551615", b"\"frames\""],
    memory_base_bytes: 256 << 10,
    memory_per_input_byte: 64,
};

fn write_file(disk: &FaultyDisk, path: &str, bytes: &[u8]) {
    let file = disk.create(Path::new(path)).expect("no disk faults are injected");
    file.write_at(0, bytes).expect("no disk faults are injected");
}

fn read_file(disk: &FaultyDisk, path: &str) -> Vec<u8> {
    disk.read(Path::new(path)).expect("no disk faults are injected").to_vec()
}

const LOG_CONFIG: LogConfig = LogConfig {
    segment_bytes: 1024,
    durability: log::Durability::Sync,
    spares_max: 0,
    spares_at_open: 0,
    replicated_group: None,
    database: DatabaseId::UNKNOWN,
};
const SEGMENTS: [&str; 2] = ["log/0000000000000001.log", "log/0000000000000002.log"];

/// Input: a flag byte that enables checksum repair, the length of the first segment (little-endian `u32`),
/// and two segments.
pub(super) const LOG_SEGMENTS: Decoder = Decoder {
    name: "log_segments",
    target: log_segments,
    seeds: log_seeds,
    dictionary: &[b"TOLLGLOG", b"TGLR", &[0xff; 8], &[0; 8], &[1, 0, 0, 0, 0, 0, 0, 0]],
    memory_base_bytes: 2 << 20,
    memory_per_input_byte: 64,
};

fn log_segments(input: &[u8]) -> String {
    let Some((head, rest)) = input.split_first_chunk::<5>() else { return "no segments".to_string() };
    let length = u32::from_le_bytes(head[1..5].try_into().expect("four bytes")) as usize;
    let (first, second) = rest.split_at(length.min(rest.len()));
    let disk = FaultyDisk::new(1);
    let mut copied = CopiedLog::default();

    for (path, bytes) in SEGMENTS.iter().zip([first, second]) {
        if !bytes.is_empty() {
            let chosen = [&head[..1], bytes].concat();
            let segment = checksums::repair_if_flagged(&chosen, checksums::log_segment);
            write_file(&disk, path, &segment);

            // Also exercise the backup reader. Its result is ignored because it may treat trailing bytes
            // differently.
            let _ = copied.read(&Bytes::from(segment.to_vec()), &mut |_, _| ());
        }
    }

    let verified = log::verify(&disk, Path::new("log")).map(|verification| verification.report);
    let mut opened = match log::open(Arc::new(disk), Path::new("log"), LOG_CONFIG) {
        Ok(opened) => opened,
        Err(error) => {
            assert!(matches!(error, LogError::Corrupt { .. } | LogError::Version { .. }), "{error}");
            assert!(verified.is_err(), "`verify` accepted a log that `open` rejected");
            return error.to_string();
        }
    };
    assert!(verified.is_ok(), "`verify` rejected a log that `open` accepted: {verified:?}");

    for group in opened.groups() {
        let recovered = opened.take_group(group);
        let mut last = recovered.start().map_or(0, |start| start.index);
        for (index, _, _) in recovered.entries() {
            assert_eq!(index, last + 1, "gap in the recovered entries");
            last = index;
        }

        assert_eq!(last, recovered.last_index());
    }

    ACCEPTED.to_string()
}

/// Builds seeds from a two-segment log with an overwritten entry, a group reset and a compaction.
fn log_seeds() -> Vec<Vec<u8>> {
    let disk = FaultyDisk::new(1);
    let mut opened =
        log::open(Arc::new(disk.clone()), Path::new("log"), LOG_CONFIG).expect("an empty log opens");
    let mut append =
        |groups| opened.writer.append(&LogBatch { groups }).expect("no disk faults are injected");
    let members = Membership::from_voters(&[1]);
    let start = |index, reset| LogStart { reset, index, term: 1, members: members.clone() };
    let blocks = |group, first, blocks: &[&'static [u8]]| {
        let blocks = blocks.iter().map(|block| Bytes::from_static(block)).collect();
        GroupAppend::from_blocks(group, 1, first, blocks)
    };

    append(vec![blocks(1, 2, &[b"two", b"three", b""]).with_start(start(1, true))]);
    append(vec![blocks(2, 8, &[b"eight"]).with_start(start(7, true)), blocks(1, 4, &[b"four"])]);
    append(vec![blocks(1, 5, &[&[0xee; 800]])]);
    append(vec![blocks(1, 6, &[b"six"]).with_start(start(2, false))]);

    let [first, second] = SEGMENTS.map(|path| read_file(&disk, path));
    let golden = include_bytes!("../../../cluster/tests/golden/log.segment").as_slice();
    let build_input = |repair_flag: u8, first: &[u8], second: &[u8]| {
        [&[repair_flag], &(first.len() as u32).to_le_bytes()[..], first, second].concat()
    };

    vec![
        build_input(0, &first, &second),
        build_input(1, &first, &second),
        build_input(1, &first, &[]),
        build_input(1, golden, &[]),
    ]
}

/// Input: a flag byte that enables checksum repair, followed by a snapshot file.
pub(super) const SNAPSHOT_FILE: Decoder = Decoder {
    name: "snapshot_file",
    target: |input| {
        let disk = FaultyDisk::new(1);
        let file = checksums::repair_if_flagged(input, checksums::snapshot);
        write_file(&disk, "snapshot", &file);

        let checked = snapshot::check(&mut &file[..]).expect("reading from memory cannot fail");
        let opened = snapshot::open_file(&disk, Path::new("snapshot"));
        assert_eq!(checked.is_ok(), opened.is_ok(), "{checked:?}, {opened:?}");
        outcome_of(opened)
    },
    seeds: || {
        let disk = FaultyDisk::new(1);
        let members = Membership { learners: vec![4], ..Membership::from_voters(&[1, 2, 3]) };
        let head = SnapshotHeader {
            database: DatabaseId::UNKNOWN,
            group: 3,
            meta: SnapshotMeta { index: 9, term: 2, members },
            created_us: 1,
            state_us: 2,
            manifest: Bytes::from_static(b"manifest"),
            files: Vec::new(),
        };

        let mut pace = |_| Ok(());
        let mut writer =
            SnapshotWriter::create(Arc::new(disk.clone()), Path::new("snapshots"), &head, &mut pace)
                .expect("no disk faults are injected");
        for kind in [1, 2] {
            writer.section(kind).expect("no disk faults are injected");
            writer.write(b"some rows").expect("no disk faults are injected");
        }

        let file = writer.finish().expect("no disk faults are injected").path;
        let file = read_file(&disk, file.to_str().expect("ASCII file name"));
        let golden = include_bytes!("../../../cluster/tests/golden/partition.snapshot");
        vec![[&[0], &file[..]].concat(), [&[1], &file[..]].concat(), [&[1], &golden[..]].concat()]
    },
    dictionary: &[b"TOLLSNAP", b"TSEC", b"TOLLDONE"],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 64,
};

pub(super) const RAFT_MESSAGE: Decoder = Decoder {
    name: "raft_message",
    target: |bytes| {
        let decoded = RaftMessage::decode(&Bytes::copy_from_slice(bytes));
        if let Ok(message) = &decoded {
            drop(message.snapshot());
            let mut encoded = Vec::new();
            message.encode(&mut encoded);
            assert_eq!(
                RaftMessage::decode(&Bytes::from(encoded)).as_ref(),
                Ok(message),
                "a message must round-trip"
            );
        }

        outcome_of(decoded)
    },
    seeds: raft_messages,
    dictionary: &[&[0x0b], &[0x13, 0x14], &[0xff; 10], &[0x3a, 0x02], &[0x4a, 0x02]],
    memory_base_bytes: 1 << 20,
    memory_per_input_byte: 256,
};

/// Records the messages that three members exchange during an election and one proposal.
fn raft_messages() -> Vec<Vec<u8>> {
    let mut members: Vec<Replica> = (1..=3)
        .map(|member| {
            let disk = Arc::new(FaultyDisk::new(member));
            let mut opened = log::open(disk, Path::new("log"), LOG_CONFIG).expect("an empty log opens");
            let config = GroupConfig::new(1, member, vec![1, 2, 3]);
            Replica::new(&config, opened.take_group(1), None, member).expect("valid group configuration")
        })
        .collect();

    members[0].campaign();
    let mut seen = Vec::new();
    for round in 0..12 {
        let mut messages = Vec::new();
        for member in &mut members {
            let mut out = Outbox::default();
            while member.poll(&mut out) {
                // Treat every append as immediately durable.
                for part in out.appends.drain(..) {
                    member.persisted(part.ready_number);
                }

                for entry in out.committed.drain(..) {
                    member.applied_to(entry.position.index);
                }
            }

            messages.append(&mut out.messages);
        }

        for message in messages {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            seen.push(bytes);
            members[message.to() as usize - 1].step(message).expect("valid Raft message");
        }

        if round == 8 && members[0].ready_to_lead() {
            members[0].propose(Bytes::from_static(b"a block")).expect("the first member is the leader");
        }
    }

    seen.sort();
    seen.dedup();
    assert!(seen.len() > 5, "too few distinct messages");
    seen
}
