//! Copies of a few bytes: the fixed parts of rows, keys, names and short texts. A decision makes dozens, and
//! two moves that may overlap spare each of them a call of `memcpy`. Never knows: what the bytes are.

#![allow(unsafe_code, reason = "no safe copy is made of moves that overlap")]

use std::ptr;

/// Copies bytes to a place.
///
/// # Safety
/// So many bytes may be written at `target`, and none of them is among `bytes`.
#[inline(always)]
unsafe fn copy(bytes: &[u8], target: *mut u8) {
    /// The same for at least as many bytes as a `T` has, and at most twice as many.
    #[inline(always)]
    unsafe fn copy_ends<T: Copy>(bytes: &[u8], target: *mut u8) {
        for at in [0, bytes.len().wrapping_sub(size_of::<T>())] {
            // SAFETY: a `T` at either end lies within the bytes and within their place, and `T` is made of
            // integers, for which all bits are values.
            unsafe {
                target
                    .add(at)
                    .cast::<T>()
                    .write_unaligned(bytes.as_ptr().add(at).cast::<T>().read_unaligned())
            }
        }
    }
    let length = bytes.len();
    // SAFETY: the caller's promise is the one that is asked for, and each `T` fits the lengths of its arm.
    // Moves of slices would be safe, but the compiler joins them into the very call that is to be spared.
    unsafe {
        if length < 16 {
            match length {
                8.. => copy_ends::<u64>(bytes, target),
                4.. => copy_ends::<u32>(bytes, target),
                2.. => copy_ends::<u16>(bytes, target),
                1 => copy_ends::<u8>(bytes, target),
                0 => {}
            }
        } else {
            match length {
                ..=32 => copy_ends::<u128>(bytes, target),
                33..=64 => copy_ends::<(u128, u128)>(bytes, target),
                _ => ptr::copy_nonoverlapping(bytes.as_ptr(), target, length),
            }
        }
    }
}

/// As `copy_from_slice`.
#[inline(always)]
pub fn overwrite(target: &mut [u8], bytes: &[u8]) {
    assert!(target.len() == bytes.len(), "a copy has the length of its place");
    // SAFETY: the target is as long, and nobody else has it.
    unsafe { copy(bytes, target.as_mut_ptr()) }
}

/// As `extend_from_slice`.
#[inline(always)]
pub fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    append_between(out, [], bytes, []);
}

/// Appends three parts, and asks for room once.
#[inline(always)]
pub fn append_between<const BEFORE: usize, const AFTER: usize>(
    out: &mut Vec<u8>,
    before: [u8; BEFORE],
    bytes: &[u8],
    after: [u8; AFTER],
) {
    // No slice is longer than `isize::MAX`, so this does not wrap.
    let added = bytes.len().wrapping_add(BEFORE + AFTER);
    out.reserve(added);
    // SAFETY: there is room for `added` bytes behind the length, which nobody else has, and the three parts
    // are written there one after the other before they count.
    unsafe {
        let (length, start) = (out.len().wrapping_add(added), out.as_mut_ptr().add(out.len()));
        start.cast::<[u8; BEFORE]>().write(before);
        copy(bytes, start.add(BEFORE));
        start.add(BEFORE).add(bytes.len()).cast::<[u8; AFTER]>().write(after);
        out.set_len(length);
    }
}

/// As `push_str`.
#[inline(always)]
pub fn append_text(out: &mut String, text: &str) {
    // SAFETY: all of a `str` is appended to UTF-8, or nothing if there is no room, so it stays UTF-8.
    append(unsafe { out.as_mut_vec() }, text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_length_arrive() {
        for length in 0..140 {
            let bytes: Vec<u8> = (1..=length).collect();
            let (mut target, mut out) = (vec![0; bytes.len()], vec![0]);
            overwrite(&mut target, &bytes);
            append_between(&mut out, [201, 202], &bytes, [203]);
            assert_eq!((&target, &out), (&bytes, &[&[0, 201, 202], &bytes[..], &[203]].concat()));
            let (mut text, more) = ("ä".to_string(), "é".repeat(usize::from(length)));
            append_text(&mut text, &more);
            assert_eq!(text, format!("ä{more}"));
        }
    }
}
