//! The fuzzing loop, which runs a decoder on mutated inputs for a fixed time.
//!
//! Inputs that produce a new error message join the corpus. The random seed determines the sequence of
//! inputs, and the clock only determines how many are tried.

use crate::{memory, mutate};
use rand::{SeedableRng as _, rngs::SmallRng};
use rustc_hash::{FxHashSet, FxHasher};
use std::{
    hash::{Hash as _, Hasher as _},
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    time::Duration,
};
use tollgate_fuzz::{ACCEPTED, Decoder};
use tollgate_sys::clock;

const SECONDS: f64 = 1.0;
const NIGHTLY_SECONDS: f64 = 10.0;
/// Maximum number of inputs added to the corpus.
const CORPUS_ADDITIONS_MAX: usize = 512;
/// Size limit for additions to the corpus. Larger inputs would dominate the run time.
const CORPUS_INPUT_BYTES_MAX: usize = 4 << 10;
/// Number of inputs with long repetitions to try on each decoder.
const AMPLIFIED_INPUTS: usize = 48;
/// Limit on total allocations, as a multiple of the memory bound. Quadratic copying exceeds it.
const TOTAL_ALLOCATION_FACTOR: usize = 16;
/// Maximum number of attempts to shrink a failing input.
const SHRINKS_MAX: usize = 2_000;

fn env_number(variable: &str) -> Option<f64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("valid number"))
}

pub(super) fn run(decoder: &Decoder) {
    if let Some(directory) = std::env::var_os("TOLLGATE_FUZZ_CORPUS") {
        write_seeds(decoder, Path::new(&directory));
        return;
    }

    let seed = env_number("TOLLGATE_SEED").map_or(0, |seed| seed as u64);
    let default_seconds =
        if std::env::var_os("TOLLGATE_NIGHTLY").is_some() { NIGHTLY_SECONDS } else { SECONDS };
    let time = Duration::from_secs_f64(env_number("TOLLGATE_FUZZ_SECONDS").unwrap_or(default_seconds));
    let mut corpus = (decoder.seeds)();
    for input in &corpus {
        let outcome = attempt(decoder, input).unwrap_or_else(|error| fail(decoder, "a seed", input, &error));
        assert_eq!(outcome, ACCEPTED, "{} rejected one of its seeds", decoder.name);
    }

    let mut rng = SmallRng::seed_from_u64(seed);
    for number in 0..AMPLIFIED_INPUTS {
        let input = mutate::amplified(&mut rng, &corpus, decoder.dictionary);
        if let Err(error) = attempt(decoder, &input) {
            fail(decoder, &format!("amplified input {number} of seed {seed}"), &input, &error);
        }
    }

    let mut fingerprints = FxHashSet::default();
    let mut tried = 0u64;
    let mut accepted = 0u64;
    let seeds = corpus.len();
    let start = clock::now();

    // The minimum count ensures that some inputs are rejected, even on a busy machine.
    while tried < 200 || start.elapsed() < time {
        let input = mutate::mutated(&mut rng, &corpus, seeds, decoder.dictionary);
        let outcome = attempt(decoder, &input)
            .unwrap_or_else(|error| fail(decoder, &format!("input {tried} of seed {seed}"), &input, &error));
        tried += 1;
        accepted += u64::from(outcome == ACCEPTED);

        if fingerprints.insert(fingerprint(&outcome))
            && corpus.len() < seeds + CORPUS_ADDITIONS_MAX
            && input.len() < CORPUS_INPUT_BYTES_MAX
        {
            corpus.push(input);
        }
    }

    println!(
        "{}: {tried} inputs, {accepted} accepted, {} distinct outcomes",
        decoder.name,
        fingerprints.len()
    );
    assert!(accepted < tried, "{} accepted every input", decoder.name);
}

/// Runs the decoder on one input. Returns an error if it panics or exceeds its memory limits.
pub(super) fn attempt(decoder: &Decoder, input: &[u8]) -> Result<String, String> {
    if let Some(file) = std::env::var_os("TOLLGATE_FUZZ_TRACE") {
        std::fs::write(&file, format!("{}\n{}\n", decoder.name, hex(input)))
            .expect("the trace can be written");
    }

    let mut outcome = Err(String::new());
    let memory::Cost { peak_bytes: peak, total_bytes } = memory::measure(input, || {
        outcome = catch_unwind(AssertUnwindSafe(|| (decoder.target)(input))).map_err(|panic| {
            let text = panic.downcast_ref::<&str>().map(|text| (*text).to_string());
            let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
            format!("panicked: {}", text.unwrap_or_default())
        });
    });

    let limit = decoder.memory_limit(input.len());
    if outcome.is_ok() && peak > limit {
        return Err(format!("peak of {peak} bytes for {} bytes of input; the limit is {limit}", input.len()));
    }
    if outcome.is_ok() && total_bytes > TOTAL_ALLOCATION_FACTOR * limit {
        return Err(format!("allocated {total_bytes} bytes in total for {} bytes of input", input.len()));
    }

    outcome
}

/// Hashes a message, ignoring numbers and quoted input.
fn fingerprint(outcome: &str) -> u64 {
    let mut hasher = FxHasher::default();
    let unquoted = outcome.split(['\'', '"', '`']).step_by(2);
    for word in unquoted.flat_map(|part| part.split(' ')).take(40) {
        if !word.contains(|letter: char| letter.is_ascii_digit()) {
            word.hash(&mut hasher);
        }
    }

    hasher.finish()
}

fn fail(decoder: &Decoder, label: &str, input: &[u8], error: &str) -> ! {
    let minimized = shrink(decoder, input.to_vec(), fingerprint(error));
    panic!("{}, {label}: {error}\n{} bytes:\n{}", decoder.name, minimized.len(), hex(&minimized));
}

/// Removes parts of a failing input for as long as the failure keeps the `expected` fingerprint.
fn shrink(decoder: &Decoder, mut input: Vec<u8>, expected: u64) -> Vec<u8> {
    let mut attempts = 0;
    let mut length = input.len() / 2;
    while length > 0 {
        let mut start = 0;
        while start < input.len() {
            let mut shorter = input.clone();
            shorter.drain(start..(start + length).min(input.len()));
            attempts += 1;
            if attempts > SHRINKS_MAX {
                return input;
            }

            match attempt(decoder, &shorter) {
                Err(error) if fingerprint(&error) == expected => input = shorter,
                _ => start += length,
            }
        }

        length /= 2;
    }

    input
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn write_seeds(decoder: &Decoder, directory: &Path) {
    let directory = directory.join(decoder.name);
    std::fs::create_dir_all(&directory).expect("the corpus directory can be created");
    for (number, seed) in (decoder.seeds)().iter().enumerate() {
        std::fs::write(directory.join(format!("seed-{number}")), seed).expect("a seed can be written");
    }
}

/// Tests the driver with a deliberately faulty decoder.
#[cfg(test)]
mod tests {
    use super::*;

    fn target(bytes: &[u8]) -> String {
        match bytes {
            [b'p', ..] => panic!("for example"),
            [b'm', ..] => format!("{}", std::hint::black_box(vec![0u8; 10 << 20]).len()),
            [b'w', ..] => {
                (0..40).map(|_| std::hint::black_box(vec![0u8; 500_000]).len()).sum::<usize>().to_string()
            }
            _ => "no".to_string(),
        }
    }

    const FAULTY: Decoder = Decoder {
        name: "wrong",
        target,
        seeds: Vec::new,
        dictionary: &[],
        memory_base_bytes: 1 << 20,
        memory_per_input_byte: 1,
    };

    #[test]
    fn detects_and_shrinks_panics_and_excessive_allocations() {
        let attempt = |bytes: &[u8]| attempt(&FAULTY, bytes).map_err(|error| error[..16].to_string());
        assert_eq!(attempt(b"x"), Ok("no".to_string()));
        assert_eq!(attempt(b"p and more"), Err("panicked: for ex".to_string()));
        assert_eq!(attempt(b"m"), Err("peak of 10485768".to_string()));
        assert_eq!(attempt(b"w"), Err("allocated 200000".to_string()));

        let error = super::attempt(&FAULTY, b"m and p").expect_err("the memory limit is exceeded");
        let failure = catch_unwind(|| fail(&FAULTY, "here", b"m and p", &error)).expect_err("`fail` panics");
        let failure = failure.downcast_ref::<String>().expect("the panic payload is a string");
        assert!(failure.ends_with("\n1 bytes:\n6d"), "{failure}");
    }

    #[test]
    fn fingerprint_ignores_numbers_and_quoted_input() {
        assert_eq!(fingerprint("byte 7 of 'abc' is wrong"), fingerprint("byte 12 of 'd' is wrong"));
        assert_ne!(fingerprint("byte 7 is wrong"), fingerprint("bit 7 is wrong"));
    }
}
