//! Test helpers for the VoltDB protocol.

use rand::{RngExt, SeedableRng, rngs::SmallRng};

/// Decodes hexadecimal digits, ignoring whitespace.
pub(super) fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    digits.chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

/// Calls `decode` with truncated samples, mutated samples and random bytes. `decode` returns whether it
/// accepted the input, and must reject more than 1,000 inputs.
pub(super) fn mutate(samples: &[Vec<u8>], decode: impl Fn(&[u8]) -> bool) {
    let mut rng = SmallRng::seed_from_u64(samples.len() as u64);
    let mut rejected = 0;
    for sample in samples {
        for end in 0..sample.len() {
            rejected += usize::from(!decode(&sample[..end]));
        }

        for _ in 0..5_000 {
            let mut bytes = sample.clone();
            for _ in 0..rng.random_range(1..4) {
                let index = rng.random_range(0..bytes.len());
                bytes[index] =
                    if rng.random() { rng.random() } else { *[0, 0x7f, 0x80, 0xff].get(index % 4).unwrap() };
            }
            rejected += usize::from(!decode(&bytes));
        }
    }

    for _ in 0..5_000 {
        let bytes: Vec<u8> = (0..rng.random_range(0..64)).map(|_| rng.random()).collect();
        rejected += usize::from(!decode(&bytes));
    }

    assert!(rejected > 1_000, "only {rejected} malformed messages were rejected");
}
