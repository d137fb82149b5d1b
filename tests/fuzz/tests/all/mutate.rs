//! Input mutations: bit flips, boundary values, truncation, repetition, splicing and token replacement.

use rand::{RngExt, rngs::SmallRng, seq::IndexedRandom as _};

/// Maximum size of a mutated input.
pub(super) const INPUT_BYTES_MAX: usize = 64 << 10;

/// Values that commonly expose bugs in the handling of lengths and counts.
const BOUNDARY_VALUES: [i64; 22] = [
    0,
    1,
    -1,
    2,
    -2,
    4,
    7,
    8,
    0x7f,
    0x80,
    0xff,
    0x7fff,
    0x8000,
    0xffff,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_ffff,
    50 << 20,
    (50 << 20) + 1,
    i64::MAX,
    i64::MIN,
    1 << 32,
];

/// Returns a mutation of a corpus entry. The first `seeds` entries are valid inputs, and are used as the base
/// at least half of the time.
pub(super) fn mutated(rng: &mut SmallRng, corpus: &[Vec<u8>], seeds: usize, dictionary: &[&[u8]]) -> Vec<u8> {
    if rng.random_ratio(1, 64) {
        return (0..rng.random_range(0..256)).map(|_| rng.random()).collect();
    }

    let origins = if rng.random() { &corpus[..seeds] } else { corpus };
    let mut bytes = origins.choose(rng).expect("every decoder has seeds").clone();

    // Prefer one or two mutations, because the first error masks later ones.
    let changes = 1 << rng.random_range(0..4u32).min(rng.random_range(0..4));
    for _ in 0..changes {
        mutate_once(rng, &mut bytes, corpus, dictionary);
    }

    bytes.truncate(INPUT_BYTES_MAX);
    bytes
}

/// Returns a seed in which two short parts or words are repeated thousands of times. That exposes deep
/// recursion, and costs that grow with the product of two lengths.
pub(super) fn amplified(rng: &mut SmallRng, seeds: &[Vec<u8>], dictionary: &[&[u8]]) -> Vec<u8> {
    let mut bytes = seeds.choose(rng).expect("every decoder has seeds").clone();
    let mut end = bytes.len();
    for _ in 0..2 {
        let chosen = if rng.random() { token(rng, &bytes[..end]) } else { random_range(rng, &bytes[..end]) };
        end = chosen.start;
        let unit = match dictionary.choose(rng) {
            Some(word) if rng.random_ratio(1, 3) => *word,
            _ => &bytes[chosen],
        };
        let repeated = unit.repeat(INPUT_BYTES_MAX / 2 / unit.len().max(1));
        bytes.splice(end..end, repeated);
    }

    bytes
}

fn mutate_once(rng: &mut SmallRng, bytes: &mut Vec<u8>, corpus: &[Vec<u8>], dictionary: &[&[u8]]) {
    match rng.random_range(0..16) {
        0 | 1 => flip_bit(rng, bytes),
        2 => set_byte(rng, bytes),
        3 | 4 => set_number(rng, bytes),
        5 => bytes.truncate(rng.random_range(0..=bytes.len())),
        6 => remove(rng, bytes),
        7 => repeat_range(rng, bytes),
        8 => splice(rng, bytes, corpus),
        9 | 10 => put_word(rng, bytes, dictionary),
        11 => shift(rng, bytes),
        _ => replace_token(rng, bytes, corpus, dictionary),
    }
}

fn random_offset(rng: &mut SmallRng, bytes: &[u8]) -> usize {
    rng.random_range(0..=bytes.len())
}

/// Returns a random range of `bytes`, biased toward short ranges.
fn random_range(rng: &mut SmallRng, bytes: &[u8]) -> std::ops::Range<usize> {
    let start = random_offset(rng, bytes);
    let longest = (bytes.len() - start).min(1 << rng.random_range(0..12u32));
    start..start + rng.random_range(0..=longest)
}

fn flip_bit(rng: &mut SmallRng, bytes: &mut [u8]) {
    if !bytes.is_empty() {
        let offset = rng.random_range(0..bytes.len());
        bytes[offset] ^= 1 << rng.random_range(0..8);
    }
}

fn set_byte(rng: &mut SmallRng, bytes: &mut [u8]) {
    if !bytes.is_empty() {
        let offset = rng.random_range(0..bytes.len());
        bytes[offset] = rng.random();
    }
}

/// Overwrites a random position with an integer of random width and byte order, aiming to hit a length field.
fn set_number(rng: &mut SmallRng, bytes: &mut [u8]) {
    let number = match rng.random_range(0..4) {
        0 => bytes.len() as i64 + rng.random_range(-2..=2),
        1 => rng.random_range(0..300),
        _ => *BOUNDARY_VALUES.choose(rng).expect("the list is not empty"),
    };

    let width = *[1, 2, 4, 8].choose(rng).expect("the list is not empty");
    let encoded = if rng.random() {
        number.to_le_bytes()[..width].to_vec()
    } else {
        number.to_be_bytes()[8 - width..].to_vec()
    };
    if bytes.len() >= width {
        let offset = rng.random_range(0..=bytes.len() - width);
        bytes[offset..offset + width].copy_from_slice(&encoded);
    }
}

fn remove(rng: &mut SmallRng, bytes: &mut Vec<u8>) {
    let range = random_range(rng, bytes);
    bytes.drain(range);
}

/// Repeats a random range, occasionally thousands of times to produce deep nesting.
fn repeat_range(rng: &mut SmallRng, bytes: &mut Vec<u8>) {
    let chosen = random_range(rng, bytes);
    if chosen.is_empty() {
        return;
    }

    let times = if rng.random_ratio(1, 24) { rng.random_range(1..20_000) } else { rng.random_range(1..4) };
    let times = times.min(INPUT_BYTES_MAX / chosen.len());
    let repeated = bytes[chosen.clone()].repeat(times);
    bytes.splice(chosen.end..chosen.end, repeated);
}

fn splice(rng: &mut SmallRng, bytes: &mut Vec<u8>, corpus: &[Vec<u8>]) {
    let other = corpus.choose(rng).expect("every decoder has seeds");
    let replacement = other[random_range(rng, other)].to_vec();
    let replaced = random_range(rng, bytes);
    bytes.splice(replaced, replacement);
}

fn put_word(rng: &mut SmallRng, bytes: &mut Vec<u8>, dictionary: &[&[u8]]) {
    let Some(word) = dictionary.choose(rng) else { return };
    let offset = random_offset(rng, bytes);
    let replaced = if rng.random() { 0 } else { word.len().min(bytes.len() - offset) };
    bytes.splice(offset..offset + replaced, word.iter().copied());
}

/// Replaces a token with one from the dictionary or another input. This is the mutation most likely to keep
/// text syntactically valid.
fn replace_token(rng: &mut SmallRng, bytes: &mut Vec<u8>, corpus: &[Vec<u8>], dictionary: &[&[u8]]) {
    let other = corpus.choose(rng).expect("every decoder has seeds");
    let replacement = match dictionary.choose(rng) {
        Some(word) if rng.random() => word.to_vec(),
        _ => other[token(rng, other)].to_vec(),
    };
    let replaced = token(rng, bytes);
    bytes.splice(replaced, replacement);
}

/// Returns the range of the word at a random offset, or of a single byte if there is no word.
fn token(rng: &mut SmallRng, bytes: &[u8]) -> std::ops::Range<usize> {
    let offset = random_offset(rng, bytes);
    let is_name_byte = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let start = offset - bytes[..offset].iter().rev().take_while(|byte| is_name_byte(byte)).count();
    let end = offset + bytes[offset..].iter().take_while(|byte| is_name_byte(byte)).count();
    if start == end { offset..(offset + 1).min(bytes.len()) } else { start..end }
}

/// Inserts a few bytes at a random offset, shifting the rest of the input.
fn shift(rng: &mut SmallRng, bytes: &mut Vec<u8>) {
    let offset = random_offset(rng, bytes);
    let filler: u8 = rng.random();
    bytes.splice(offset..offset, std::iter::repeat_n(filler, rng.random_range(1..9)));
}
