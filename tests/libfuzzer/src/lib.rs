//! Connects the decoders of `tests/fuzz` to libFuzzer.

/// Defines a libFuzzer target for the named decoder.
#[macro_export]
macro_rules! fuzz {
    ($name:literal) => {
        libfuzzer_sys::fuzz_target!(
            init: {
                assert!(!tollgate_fuzz::find($name).name.is_empty());
            },
            |input: &[u8]| {
                (tollgate_fuzz::find($name).target)(input);
            }
        );
    };
}
