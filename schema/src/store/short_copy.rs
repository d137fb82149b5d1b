//! Copies of a row's fixed part. Each write makes three: into the table, the undo and the effects. Most have
//! 16 to 32 bytes, for which two moves that may overlap take less time than a call of `memcpy`.

const MOVE: usize = 16;

/// The beginning and the end, if together they are all.
#[inline(always)]
fn ends(bytes: &[u8]) -> Option<(&[u8; MOVE], &[u8; MOVE])> {
    bytes.first_chunk().zip(bytes.last_chunk()).filter(|_| bytes.len() <= 2 * MOVE)
}

/// As `copy_from_slice`.
#[inline(always)]
pub(super) fn overwrite(target: &mut [u8], bytes: &[u8]) {
    let Some((first, last)) = ends(bytes) else { return target.copy_from_slice(bytes) };
    target[..MOVE].copy_from_slice(first);
    target[bytes.len() - MOVE..].copy_from_slice(last);
}

/// As `extend_from_slice`.
#[inline(always)]
pub(super) fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    let Some((first, last)) = ends(bytes) else { return out.extend_from_slice(bytes) };
    let last_at = out.len() + bytes.len() - MOVE;
    out.extend_from_slice(first);
    out.truncate(last_at);
    out.extend_from_slice(last);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_any_length_arrive() {
        for length in 0..70 {
            let bytes: Vec<u8> = (1..=length).collect();
            let (mut target, mut out) = (vec![0; bytes.len()], vec![99]);
            overwrite(&mut target, &bytes);
            append(&mut out, &bytes);
            assert_eq!((&target, out[0], &out[1..]), (&bytes, 99, &bytes[..]));
        }
    }
}
