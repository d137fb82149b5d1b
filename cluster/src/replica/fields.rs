//! Validates the wire format of a Raft message before the protobuf library parses it.
//!
//! The library allocates memory based on untrusted lengths and recurses into protobuf groups without a limit.
//! This check therefore rejects groups and any length that exceeds the input.

/// The numbers of the fields that contain nested messages, each with its own nested fields.
struct Nested(&'static [(u32, Nested)]);

const LEAF: Nested = Nested(&[]);
/// `Snapshot.metadata.conf_state`.
const SNAPSHOT: Nested = Nested(&[(2, Nested(&[(1, LEAF)]))]);
/// `Message.entries` and `Message.snapshot`.
const MESSAGE: Nested = Nested(&[(7, LEAF), (9, SNAPSHOT)]);
/// `ConfChangeV2.changes`.
const CONF_CHANGE: Nested = Nested(&[(2, LEAF)]);

const WIRE_VARINT: u32 = 0;
const WIRE_FIXED_64: u32 = 1;
const WIRE_BYTES: u32 = 2;
const WIRE_FIXED_32: u32 = 5;

/// Validates an encoded `eraftpb.Message`.
pub(super) fn check_message(bytes: &[u8]) -> Result<(), &'static str> {
    check(bytes, &MESSAGE)
}

/// Validates an encoded `eraftpb.ConfChangeV2`.
pub(super) fn check_conf_change(bytes: &[u8]) -> Result<(), &'static str> {
    check(bytes, &CONF_CHANGE)
}

fn check(mut bytes: &[u8], message: &Nested) -> Result<(), &'static str> {
    while !bytes.is_empty() {
        // The library truncates a longer tag, and would then parse a nested message that was not checked.
        let tag = u32::try_from(varint(&mut bytes)?).map_err(|_| "tag is longer than 32 bits")?;
        match tag & 7 {
            WIRE_VARINT => {
                varint(&mut bytes)?;
            }
            WIRE_FIXED_64 => {
                take(&mut bytes, 8)?;
            }
            WIRE_FIXED_32 => {
                take(&mut bytes, 4)?;
            }
            WIRE_BYTES => {
                let length = varint(&mut bytes)?;
                let content = take(&mut bytes, length)?;
                if let Some((_, nested)) = message.0.iter().find(|(field, _)| *field == tag >> 3) {
                    check(content, nested)?;
                }
            }
            _ => return Err("unsupported protobuf wire type"),
        }
    }

    Ok(())
}

fn varint(bytes: &mut &[u8]) -> Result<u64, &'static str> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first().ok_or("truncated varint")?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }

    Err("varint is longer than 64 bits")
}

fn take<'a>(bytes: &mut &'a [u8], length: u64) -> Result<&'a [u8], &'static str> {
    let length = usize::try_from(length).map_err(|_| "a field is longer than the message")?;
    let (taken, rest) = bytes.split_at_checked(length).ok_or("a field is longer than the message")?;
    *bytes = rest;
    Ok(taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_lengths_and_groups_are_rejected() {
        let longer = Err("a field is longer than the message");
        assert_eq!(check_message(&[0x3a, 1]), longer, "an entry");
        assert_eq!(check_message(&[0x3a, 2, 0x22, 1]), longer, "an entry's data");
        assert_eq!(check_message(&[0x4a, 4, 0x12, 2, 0x0a, 1]), longer, "the members in a snapshot");
        assert_eq!(check_message(&[0x62, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]), longer);
        assert_eq!(check_message(&[0x08]), Err("truncated varint"));
        assert_eq!(check_message(&[0xff; 20]), Err("varint is longer than 64 bits"));

        let group = Err("unsupported protobuf wire type");
        assert_eq!(check_message(&[0x0b; 100_000]), group);
        assert_eq!(check_message(&[0x3a, 1, 0x0b]), group);
        assert_eq!(check_conf_change(&[0x12, 1, 0x0b]), group);
        assert_eq!(
            check_message(&[0xba, 0x80, 0x80, 0x80, 0x10, 1, 0x0b]),
            Err("tag is longer than 32 bits")
        );
        assert_eq!(check_message(&[0x08, 3, 0x22, 1, 0xff, 0x09, 1, 2, 3, 4, 5, 6, 7, 8]), Ok(()));
    }
}
