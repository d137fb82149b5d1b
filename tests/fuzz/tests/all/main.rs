//! Runs every decoder on mutated inputs for a bounded time. No decoder may panic, overflow its stack or use
//! memory out of proportion to its input. [`driver`] runs the decoders on the output of [`mutate`], under the
//! allocator in [`memory`]. [`regressions`] contains inputs that failed in the past.
//!
//! The driver also bounds the total of all allocations, a deterministic measure of work, and tries inputs
//! with long repetitions. [`amplification`] has handwritten inputs of that kind.
//!
//! - `TOLLGATE_FUZZ_SECONDS=n` sets the time per decoder. The default is one second, or ten in nightly runs.
//! - `TOLLGATE_SEED=n` sets the random seed, which determines the sequence of inputs.
//! - `TOLLGATE_FUZZ_TRACE=FILE` saves each input before running it, to debug crashes that abort the process.
//! - `TOLLGATE_FUZZ_CORPUS=DIRECTORY` writes a seed corpus for libFuzzer instead of fuzzing.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod amplification;
mod driver;
mod memory;
mod mutate;
mod offline_memory;
mod regressions;

/// Defines one test per decoder, so that each has its own time budget and failures are reported by name.
macro_rules! tests {
    ($($name:ident),* $(,)?) => {
        $(#[test]
        fn $name() {
            driver::run(tollgate_fuzz::find(stringify!($name)));
        })*

        #[test]
        fn every_decoder_has_a_test() {
            let tested = [$(stringify!($name)),*];
            let known: Vec<&str> = tollgate_fuzz::DECODERS.iter().map(|decoder| decoder.name).collect();
            assert_eq!(known, tested);
        }
    };
}

tests![
    volt_frames,
    volt_login,
    volt_call,
    volt_response,
    system_call,
    procedure_call,
    kafka_records,
    kafka_request,
    kafka_group_state,
    kafka_sasl,
    kafka_csv_record,
    kafka_json_record,
    kafka_avro_record,
    kafka_avro_schema,
    kafka_protobuf_record,
    kafka_protobuf_schema,
    kafka_json_schema,
    postgres_message,
    postgres_value,
    value_text,
    ddl_text,
    sql_text,
    store_effects,
    store_sections,
    block,
    round,
    peer_frame,
    peer_greeting,
    log_segments,
    snapshot_file,
    raft_message,
    http_body,
    oidc_token,
    traceparent,
    csv_lines,
    tfl_lines,
    config_text,
    backup_text,
    rule_text,
    rule_pack,
    iso8583_message,
    iso20022_message,
];

/// `tests/libfuzzer` has exactly one target for each decoder.
#[test]
fn libfuzzer_has_every_decoder() {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../libfuzzer/fuzz_targets");
    let mut targets: Vec<String> = std::fs::read_dir(directory)
        .expect("readable fuzz_targets directory")
        .map(|entry| {
            entry.expect("readable directory entry").file_name().into_string().expect("ASCII file name")
        })
        .collect();

    targets.sort();
    let mut expected: Vec<String> =
        tollgate_fuzz::DECODERS.iter().map(|decoder| format!("{}.rs", decoder.name)).collect();
    expected.sort();
    assert_eq!(targets, expected);
}
