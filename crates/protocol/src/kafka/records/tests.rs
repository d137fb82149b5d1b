//! Tests of record batch round trips and of malformed batches.

use super::{batch::HEADER_BYTES, cursor::Cursor, *};
use bytes::{Bytes, BytesMut};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

const BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Debug, PartialEq)]
struct OwnedRecord {
    timestamp_ms: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

fn write(records: &[OwnedRecord], compression: Compression, producer: Option<Producer>) -> BytesMut {
    let mut writer = BatchWriter::new();
    for record in records {
        let headers: Vec<(&str, Option<&[u8]>)> =
            record.headers.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
        writer.push(&NewRecord {
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
        });
    }

    let batch = writer.finish(compression, producer).expect("compression succeeds");
    BytesMut::from(&batch[..])
}

fn read(bytes: &[u8]) -> Result<(BatchHeader, Vec<OwnedRecord>), RecordsError> {
    let batches: Vec<Batch> = Batches::new(Bytes::copy_from_slice(bytes)).collect::<Result<_, _>>()?;
    let [batch] = &batches[..] else { panic!("one batch, not {}", batches.len()) };
    batch.check_dense()?;

    let to_vec = |bytes: Option<Bytes>| bytes.map(|bytes| bytes.to_vec());
    let records = batch.records(BYTES_MAX)?.map(|record| {
        let record = record?;
        let text = |key: Bytes| String::from_utf8(key.to_vec()).expect("header keys are valid UTF-8");
        Ok(OwnedRecord {
            timestamp_ms: batch.head.base_timestamp_ms.wrapping_add(record.timestamp_delta_ms),
            key: to_vec(record.key),
            value: to_vec(record.value),
            headers: record
                .headers
                .into_iter()
                .map(|header| (text(header.key), to_vec(header.value)))
                .collect(),
        })
    });

    Ok((batch.head, records.collect::<Result<_, _>>()?))
}

fn random_bytes(rng: &mut SmallRng) -> Option<Vec<u8>> {
    let length = rng.random_range(0..200);
    let letter = rng.random_range(b'a'..b'e');
    // Mix compressible and incompressible bytes.
    let byte = |rng: &mut SmallRng| if rng.random_ratio(1, 2) { letter } else { rng.random() };
    rng.random_ratio(4, 5).then(|| (0..length).map(|_| byte(rng)).collect())
}

fn random_records(rng: &mut SmallRng) -> Vec<OwnedRecord> {
    let random_record = |rng: &mut SmallRng| OwnedRecord {
        timestamp_ms: rng.random_range(0..i64::MAX),
        key: random_bytes(rng),
        value: random_bytes(rng),
        // Use few distinct keys so that some repeat.
        headers: (0..rng.random_range(0..4))
            .map(|_| (format!("h{}", rng.random_range(0..2)), random_bytes(rng)))
            .collect(),
    };

    (0..rng.random_range(1..40)).map(|_| random_record(rng)).collect()
}

#[test]
fn batches_round_trip() {
    let mut rng = SmallRng::seed_from_u64(1);
    for round in 0..200 {
        let records = random_records(&mut rng);
        let compression = Compression::ALL[round % Compression::ALL.len()];
        let producer = Producer { id: rng.random(), epoch: rng.random(), base_sequence: rng.random() };
        let mut batch = write(&records, compression, Some(producer));
        let offset = rng.random();
        let epoch = rng.random();
        set_log_position(&mut batch, offset, epoch);

        let (head, decoded) = read(&batch).unwrap_or_else(|error| panic!("{compression:?}: {error}"));
        assert_eq!(decoded, records);
        assert_eq!((head.base_offset, head.leader_epoch), (offset, epoch));
        assert_eq!(head.compression(), Ok(compression));

        let decoded_producer =
            Producer { id: head.producer_id, epoch: head.producer_epoch, base_sequence: head.base_sequence };
        assert_eq!(decoded_producer, producer);
        assert_eq!(
            head.max_timestamp_ms,
            records.iter().map(|record| record.timestamp_ms).max().expect("the batch is not empty")
        );
    }
}

/// Uses value sizes near varint boundaries, so that `push_with` both over- and underestimates the prefix
/// size.
#[test]
fn push_with_matches_push() {
    let mut rng = SmallRng::seed_from_u64(3);
    for _ in 0..300 {
        let mut whole = BatchWriter::new();
        let mut in_place = BatchWriter::new();
        for _ in 0..rng.random_range(1..20) {
            let edge = [0, 1 << 6, 1 << 13, 1 << 20][rng.random_range(0..4)];
            let length = (edge + rng.random_range(0_usize..24)).saturating_sub(12);
            let value = vec![rng.random(); length];
            let key = random_bytes(&mut rng);
            let timestamp_ms = rng.random::<i64>() >> rng.random_range(0..64);
            let key = key.as_deref();
            let headers = &[][..];

            whole.push(&NewRecord { timestamp_ms, key, value: Some(&value), headers });
            in_place.push_with(timestamp_ms, key, |out| out.extend_from_slice(&value));
        }

        let finish = |writer: BatchWriter| writer.finish(Compression::None, None).expect("not compressed");
        assert!(finish(whole) == finish(in_place));
    }
}

/// The expected bytes are derived by hand from the format specification.
#[test]
fn encoding_matches_golden_bytes() {
    let record = OwnedRecord {
        timestamp_ms: 1000,
        key: Some(b"k".to_vec()),
        value: Some(b"v".to_vec()),
        headers: vec![("h".to_string(), None)],
    };
    let batch = write(&[record], Compression::None, None);

    let mut expected = Vec::new();
    expected.extend([0; 8]); // base offset
    expected.extend([0, 0, 0, 61]); // length: 49 header bytes and 12 record bytes
    expected.extend([0; 4]); // leader epoch
    expected.push(2); // magic
    expected.extend([0; 4]); // checksum, filled in below
    expected.extend([0; 2]); // attributes
    expected.extend([0; 4]); // last offset delta
    expected.extend([0, 0, 0, 0, 0, 0, 3, 232, 0, 0, 0, 0, 0, 0, 3, 232]); // base and max timestamp
    expected.extend([255; 8 + 2 + 4]); // no producer
    expected.extend([0, 0, 0, 1]); // records

    // In zigzag encoding, a length n becomes 2n, and null (-1) becomes 1.
    expected.extend([22, 0, 0, 0, 2, b'k', 2, b'v', 2, 2, b'h', 1]);

    let crc = crc32c::crc32c(&expected[21..]);
    expected[17..21].copy_from_slice(&crc.to_be_bytes());
    assert_eq!(&batch[..], &expected[..]);
}

#[test]
fn reads_concatenated_batches() {
    let mut rng = SmallRng::seed_from_u64(2);
    let mut bytes = Vec::new();
    for base_offset in [7, 100, 1000] {
        let mut batch = write(&random_records(&mut rng), Compression::Zstd, None);
        set_log_position(&mut batch, base_offset, 1);
        bytes.extend_from_slice(&batch);
    }

    let offsets = Batches::new(bytes.into()).map(|batch| batch.expect("valid batch").head.base_offset);
    assert_eq!(offsets.collect::<Vec<_>>(), [7, 100, 1000]);
    assert!(Batches::new(Bytes::new()).next().is_none());
}

/// Every bit flip must be detected, except in the base offset and leader epoch, which have no checksum.
#[test]
fn bit_flips_are_detected() {
    let records = random_records(&mut SmallRng::seed_from_u64(3));
    for compression in Compression::ALL {
        let batch = write(&records, compression, None);
        for bit in 0..batch.len() * 8 {
            let mut flipped = batch.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let is_unchecked = (0..8).contains(&(bit / 8)) || (12..16).contains(&(bit / 8));
            match read(&flipped) {
                Ok((_, decoded)) => {
                    assert!(is_unchecked && decoded == records, "bit {bit} of {compression:?}")
                }
                Err(_) => assert!(!is_unchecked, "bit {bit} of {compression:?}"),
            }
        }
    }
}

#[test]
fn truncated_batch_is_rejected() {
    let batch = write(&random_records(&mut SmallRng::seed_from_u64(4)), Compression::Lz4, None);
    for length in 1..batch.len() {
        let error = read(&batch[..length]).map(|_| ()).expect_err("the batch is truncated");
        assert!(matches!(error, RecordsError::Truncated { field: "batch", .. }), "{length}: {error}");
    }
}

/// Wraps arbitrary record bytes in a batch with a valid header and checksum.
fn batch_with_body(compression: Compression, count: i32, body: &[u8]) -> Batch {
    let record = OwnedRecord { timestamp_ms: 0, key: None, value: None, headers: Vec::new() };
    let mut bytes = write(&[record], Compression::None, None);
    bytes.truncate(HEADER_BYTES);
    bytes.extend_from_slice(body);

    let length = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] = compression as u8;
    bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());

    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Batches::new(bytes.freeze()).next().expect("one batch").expect("valid header")
}

fn first_error(batch: &Batch, bytes_max: usize) -> String {
    let records = batch.records(bytes_max).and_then(|records| records.collect::<Result<Vec<_>, _>>());
    records.map(|records| format!("{} records", records.len())).unwrap_or_else(|error| error.to_string())
}

#[test]
fn decompression_bomb_is_rejected() {
    let zeros = vec![0; 8 << 20];
    for compression in Compression::ALL {
        let bomb = batch_with_body(
            compression,
            1,
            &compress::compress(compression, &zeros).expect("compression succeeds"),
        );

        let error = bomb.records(1 << 20).map(|_| ()).expect_err("the limit is exceeded");
        assert_eq!(error, RecordsError::TooLarge { bytes_max: 1 << 20 }, "{compression:?}");
        assert_eq!(error.kind(), RecordsErrorKind::TooLarge);
    }
}

/// Returns LZ4 frames for every combination of block mode, checksums and content size.
fn lz4_frames(plain: &[u8]) -> Vec<Vec<u8>> {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

    let make = |choice: u32| {
        let mut info = FrameInfo::new().block_size(BlockSize::Max64KB);
        info.block_mode = if choice & 1 == 0 { BlockMode::Independent } else { BlockMode::Linked };
        info.block_checksums = choice & 2 != 0;
        info.content_checksum = choice & 4 != 0;
        info.content_size = (choice & 8 != 0).then_some(plain.len() as u64);

        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        std::io::Write::write_all(&mut encoder, plain).expect("compression succeeds");
        encoder.finish().expect("compression succeeds")
    };

    (0..16).map(make).collect()
}

#[test]
fn truncated_compressed_data_is_rejected() {
    let mut rng = SmallRng::seed_from_u64(6);
    let plain: Vec<u8> = (0..2000).map(|_| rng.random_range(b'a'..b'e')).collect();
    for compression in Compression::ALL.into_iter().filter(|&codec| codec != Compression::None) {
        for plain in [&plain[..], &plain[..1]] {
            let whole = Bytes::from(compress::compress(compression, plain).expect("compression succeeds"));
            let decoded = compress::decompress(compression, whole.clone(), BYTES_MAX).expect("valid input");
            assert_eq!(decoded, plain);

            for length in 0..whole.len() {
                let cut = compress::decompress(compression, whole.slice(..length), BYTES_MAX);
                assert!(cut.is_err(), "{length} of {} bytes of {compression:?}", whole.len());
            }
        }
    }
}

#[test]
fn lz4_frame_truncated_between_blocks_is_rejected() {
    let mut rng = SmallRng::seed_from_u64(7);
    // Generate three blocks, the first of which is incompressible.
    let mut plain: Vec<u8> = (0..(64 << 10)).map(|_| rng.random()).collect();
    plain.extend((0..(80 << 10)).map(|_| rng.random_range(b'a'..b'c')));

    for (choice, frame) in lz4_frames(&plain).into_iter().enumerate() {
        let frame = Bytes::from(frame);
        let decoded = compress::decompress(Compression::Lz4, frame.clone(), BYTES_MAX).expect("valid frame");
        assert_eq!(decoded, plain, "choice {choice}");

        for length in 0..frame.len() {
            let error = lz4::check_complete(&frame[..length]).expect_err("the frame is truncated");
            assert!(matches!(error, RecordsError::Truncated { .. }), "{length} of choice {choice}: {error}");
        }
    }

    let error = lz4::check_complete(&[0x02, 0x21, 0x4c, 0x18, 0, 0, 0, 0]).expect_err("legacy frame format");
    assert_eq!(error, RecordsError::Value { field: "lz4 magic", value: 0x184c_2102 });
}

#[test]
fn snappy_accepts_raw_and_xerial_framing() {
    let plain = [12, 0, 0, 0, 1, 1, 0];
    let raw = snap::raw::Encoder::new().compress_vec(&plain).expect("compression succeeds");
    let plain_read = |body: &[u8]| first_error(&batch_with_body(Compression::Snappy, 1, body), BYTES_MAX);
    assert_eq!(plain_read(&raw), "1 records");

    let mut blocks = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1].to_vec();
    for part in [&plain[..3], &plain[3..]] {
        let block = snap::raw::Encoder::new().compress_vec(part).expect("compression succeeds");
        blocks.extend((block.len() as i32).to_be_bytes());
        blocks.extend(block);
    }

    assert_eq!(plain_read(&blocks), "1 records");
    for (cut, expected) in [(9, "snappy block: expected 16 bytes"), (18, "snappy block: expected 4 bytes")] {
        let error = plain_read(&blocks[..cut]);
        assert!(error.starts_with(expected), "{error}");
    }

    // This block declares an uncompressed size of 16 MiB.
    let error = plain_read(&[0x80, 0x80, 0x80, 0x08, 0]);
    assert_eq!(
        error,
        "records: cannot decompress with snappy: a block of 5 bytes cannot decompress to 16777216 bytes"
    );
}

#[test]
fn malformed_record_error_names_field() {
    let check = |count, body: &[u8], expected: &str| {
        assert_eq!(first_error(&batch_with_body(Compression::None, count, body), BYTES_MAX), expected);
    };

    check(1, &[12, 0, 0, 0, 1, 1, 0], "1 records");
    check(0, &[12, 0, 0, 0, 1, 1, 0], "records: 7 unexpected trailing bytes");
    check(1, &[12, 0, 0, 0, 1, 1, 0, 9], "records: 1 unexpected trailing bytes");
    check(i32::MAX, &[12, 0, 0, 0, 1, 1, 0], "record count: expected 15032385529 bytes, found 7");
    check(-5, &[], "record count: invalid value -5");
    check(1, &[13, 0, 0, 0, 1, 1, 0], "record length: invalid value -7");
    check(1, &[14, 0, 0, 0, 1, 1, 0], "record length: expected 7 bytes, found 6");
    check(1, &[14, 0, 0, 0, 1, 1, 0, 0], "record: 1 unexpected trailing bytes");
    check(1, &[12, 0, 0, 2, 1, 1, 0], "offset delta: invalid value 1");
    check(1, &[12, 0, 0, 0, 3, 1, 0], "key: invalid value -2");
    check(1, &[12, 0, 0, 0, 1, 8, 0], "value: expected 4 bytes, found 1");
    check(1, &[14, 0, 0, 0, 1, 1, 2, 0], "header count: expected 2 bytes, found 1");
    check(1, &[18, 0, 0, 0, 1, 1, 2, 2, 255, 1], "header key: not valid UTF-8");
    check(1, &[16, 0, 0, 0, 1, 1, 2, 1, 1], "header key: invalid value -1");

    let two = [12, 0, 0, 0, 1, 1, 0, 12, 0, 0, 0, 1, 1, 0];
    check(2, &two, "offset delta: invalid value 0");
}

#[test]
fn unsupported_version_and_codec_are_rejected() {
    let mut batch = write(&random_records(&mut SmallRng::seed_from_u64(5)), Compression::None, None);
    batch[16] = 1;
    let error = read(&batch).map(|_| ()).expect_err("unsupported version");
    assert_eq!((error.kind(), error), (RecordsErrorKind::Version, RecordsError::Magic(1)));

    let unknown = batch_with_body(Compression::None, 1, &[]).head;
    let unknown = BatchHeader { attributes: 5, ..unknown };
    let error = unknown.compression().expect_err("unknown codec");
    assert_eq!((error.kind(), error), (RecordsErrorKind::Compression, RecordsError::Compression(5)));
}

/// Compaction leaves offset gaps, but producers must not send them.
#[test]
fn offset_gaps_are_readable_but_not_dense() {
    let body = [12, 0, 0, 2, 1, 1, 0];
    let mut batch = batch_with_body(Compression::None, 1, &body);
    batch.head.last_offset_delta = 3;

    let records =
        batch.records(BYTES_MAX).expect("valid batch").collect::<Result<Vec<_>, _>>().expect("valid records");
    assert_eq!(records[0].offset_delta, 1);
    assert_eq!(batch.head.base_offset + i64::from(batch.head.last_offset_delta), 3);
    assert!(batch.check_dense().is_err());
}

#[test]
fn varint_boundaries() {
    let number = |bytes: &[u8]| Cursor::new(bytes).varlong("n").ok();
    let most = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
    let mut least = most;
    least[0] = 0xfe;
    assert_eq!((number(&most), number(&least)), (Some(i64::MIN), Some(i64::MAX)));
    assert_eq!(number(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2]), None, "65 bits");
    assert_eq!(number(&[0x80; 11]), None);
    assert_eq!((number(&[0]), number(&[1]), number(&[2])), (Some(0), Some(-1), Some(1)));
    assert_eq!((number(&[0x80, 1]), number(&[0x80])), (Some(64), None));

    let mut wide = Cursor::new(&[0x80, 0x80, 0x80, 0x80, 0x20]);
    assert!(wide.varint("n").is_err(), "33 bits");
}

#[test]
fn log_append_time_applies_to_all_records() {
    let mut writer = BatchWriter::new();
    for timestamp_ms in [5, 9] {
        writer.push(&NewRecord { timestamp_ms, value: Some(b"v"), ..NewRecord::default() });
    }

    let bytes = Bytes::from(writer.finish(Compression::Gzip, None).unwrap());
    let sent = Batches::new(bytes).next().unwrap().unwrap();
    assert_eq!([sent.head.time_ms(0), sent.head.time_ms(4)], [5, 9]);

    let appended = sent.appended_at(77);
    let read = Batches::new(appended.bytes.clone()).next().unwrap().expect("valid checksum");
    assert_eq!(read, appended);
    assert!(read.head.is_log_append_time());
    assert_eq!([read.head.time_ms(0), read.head.time_ms(4)], [77, 77]);
    assert_eq!(read.head.compression().unwrap(), Compression::Gzip);
    assert_eq!(read.records(1 << 20).unwrap().count(), 2);
}
